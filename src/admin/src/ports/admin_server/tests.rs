//! Tests of the AdminServer over a real socket.
#![allow(clippy::unwrap_used)]

use std::net::SocketAddr;

use net::FourLetterHandler;
use net::fair_semaphore::{FairSemaphore, Permit};
use proto::four_letter::Command::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::*;
use crate::testing::{MOMENT, standalone};

/// Starts an AdminServer, and returns its status and address.
fn start(dir: &std::path::Path) -> (Arc<Status>, SocketAddr) {
    let status = standalone(dir);
    let port = AdminServer::open(None, &status);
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
    assert!(response.starts_with("HTTP/1.0 200"), "{response}");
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
    assert!(status.pool(Ruok).is_none() && status.pool(Srvr).is_none());
}

#[test]
fn four_letter_commands_share_the_pools() {
    let dir = tempfile::tempdir().unwrap();
    let status = standalone(dir.path());
    for (pool, words) in [
        (&status.pools.cheap, [Mntr, Stat, Cons].as_slice()),
        (
            &status.pools.expensive,
            &[Conf, Dirs, Dump, Wchc, Wchp, Wchs],
        ),
    ] {
        for word in words {
            assert!(Arc::ptr_eq(pool, &status.pool(*word).unwrap()), "{word}");
        }
    }
}
