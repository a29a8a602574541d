//! Tests of the AdminServer over a real socket.
#![allow(clippy::unwrap_used)]

use pipeline::checkpoint::recovery::Restoring;
use pipeline::testing::Rig;
use storage::StorageConfig;
use storage::snapshot::Limits;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::*;
use crate::status::status;

/// Long enough for a response that is not blocked to arrive.
pub(super) const MOMENT: Duration = Duration::from_millis(100);

/// The parts of a standalone server with its data in `dir`.
pub(super) fn parts(dir: &std::path::Path) -> (Config, Arc<Status>, Backup) {
    let file = dir.join("zoo.cfg");
    let ports = "clientPort=1\nadmin.serverAddress=127.0.0.1\nadmin.serverPort=0";
    std::fs::write(&file, format!("dataDir={}\n{ports}\n", dir.display())).unwrap();
    let config = Config::load(&file, &Default::default()).unwrap().0;
    let (storage, pipeline) = (StorageConfig::new(dir), Rig::new().pipeline);
    let store = storage::open(&storage, &mut Restoring::new(false, false)).unwrap();
    let status = status(&config, &pipeline, None, store.log.handle());
    let backup = Backup {
        pipeline,
        state: store.state.into(),
        storage,
        places: None,
        dir: dir.to_owned(),
        limits: Limits {
            field_bytes_max: config.field_bytes_max(),
        },
        extended_types: false,
        has_digest: false,
        is_busy: false.into(),
    };
    (config, Arc::new(status), backup)
}

#[tokio::test]
async fn commands_wait_for_permits_and_a_hung_disk_blocks_only_directory_commands() {
    let dir = tempfile::tempdir().unwrap();
    let (config, status, backup) = parts(dir.path());
    let port = AdminServer::open(&config, None, status.clone(), backup);
    let port = port.unwrap().unwrap();
    let address = port.local_addr().unwrap();
    tokio::spawn(port.run());
    let ask = async |name: &str| {
        let mut client = tokio::net::TcpStream::connect(address).await.unwrap();
        let request = format!("GET /commands/{name} HTTP/1.0\r\n\r\n");
        client.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    };
    for (turns, waits, passes) in [
        (&status.at_commands, "mntr", "dirs"),
        (&*status.at_directories, "dirs", "ruok"),
        (&*status.at_directories, "srvr", "mntr"),
    ] {
        let taken: Vec<_> = std::iter::from_fn(|| turns.take(address.ip())).collect();
        let mut waiting = std::pin::pin!(ask(waits));
        assert!(timeout(MOMENT, &mut waiting).await.is_err(), "{waits}");
        ask(passes).await;
        drop(taken);
        waiting.await;
    }
}
