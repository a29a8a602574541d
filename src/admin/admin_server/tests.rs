//! Tests of the AdminServer over a real socket.
#![allow(clippy::unwrap_used)]

use pipeline::checkpoint::recovery::Restoring;
use pipeline::testing::Rig;
use std::net::SocketAddr;
use storage::StorageConfig;
use storage::snapshot::Limits;

use net::FourLetterHandler;
use net::fair_semaphore::{FairSemaphore, Permit};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::*;
use crate::status::status;

/// Long enough for a response that is not blocked to arrive.
pub(super) const MOMENT: Duration = Duration::from_millis(100);

/// The parts of a standalone server with its data in `dir`.
pub(super) fn parts(dir: &std::path::Path) -> (Config, Arc<Status>, Backup) {
    let file = dir.join("zoo.cfg");
    let ports =
        "clientPort=1\n4lw.commands.whitelist=*\nadmin.serverAddress=127.0.0.1\nadmin.serverPort=0";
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

/// Starts an AdminServer, and returns its status and address.
fn start(dir: &std::path::Path) -> (Arc<Status>, SocketAddr) {
    let (config, status, backup) = parts(dir);
    let port = AdminServer::open(&config, None, status.clone(), Arc::new(backup));
    let port = port.unwrap().unwrap();
    let address = port.local_addr().unwrap();
    tokio::spawn(port.run());
    (status, address)
}

async fn get(address: SocketAddr, path: &str) {
    let mut client = tokio::net::TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.0\r\n\r\n");
    client.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    client.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}

fn exhaust(pool: &FairSemaphore) -> Vec<Permit> {
    std::iter::from_fn(|| pool.take([10, 0, 0, 1].into())).collect()
}

#[tokio::test]
async fn exhausted_pool_blocks_only_its_own_commands() {
    let dir = tempfile::tempdir().unwrap();
    let (status, address) = start(dir.path());
    let command = async |name: &str| get(address, &format!("/commands/{name}")).await;
    for (pool, waits, passes) in [
        (&status.pools.cheap, "mntr", "dirs"),
        (&status.pools.expensive, "dirs", "ruok"),
        (&status.pools.expensive, "srvr", "mntr"),
        (&status.pools.expensive, "wchp", "mntr"),
    ] {
        let permits = exhaust(pool);
        let mut waiting = std::pin::pin!(command(waits));
        assert!(timeout(MOMENT, &mut waiting).await.is_err(), "{waits}");
        command(passes).await;
        drop(permits);
        waiting.await;
    }
}

#[tokio::test]
async fn probes_bypass_both_pools() {
    let dir = tempfile::tempdir().unwrap();
    let (status, address) = start(dir.path());
    let _permits = [&status.pools.cheap, &status.pools.expensive].map(|pool| exhaust(pool));
    get(address, "/live").await;
    get(address, "/ready").await;
    assert!(status.pool(b"ruok").is_none() && status.pool(b"srvr").is_none());
}

#[test]
fn four_letter_commands_share_the_pools() {
    let dir = tempfile::tempdir().unwrap();
    let (_, status, _backup) = parts(dir.path());
    for (pool, words) in [
        (&status.pools.cheap, ["mntr", "stat", "cons"].as_slice()),
        (
            &status.pools.expensive,
            &["conf", "dirs", "dump", "wchc", "wchp", "wchs"],
        ),
    ] {
        for word in words {
            assert!(
                Arc::ptr_eq(pool, &status.pool(word.as_bytes()).unwrap()),
                "{word}"
            );
        }
    }
}
