//! The files of stopped servers, and memberships, for tests.

#![allow(clippy::unwrap_used)]

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};

use base::ids::Zxid;
use config::{Config, SystemProperties};
use datatree::ops::{self, Unwatched};
use datatree::tree::Tree;
use proto::membership::Membership;
use storage::{Storage, group};

pub(crate) type Txns = [(Zxid, Vec<u8>)];

pub(crate) fn config(dir: &Path) -> Config {
    // `recover` binds the client port to see that it is free, so tests that run at the same time
    // need their own addresses.
    static SERVERS: AtomicU32 = AtomicU32::new(0);
    let address = Ipv4Addr::from(0x7f01_0001 + SERVERS.fetch_add(1, Ordering::Relaxed));

    let file = dir.join("zoo.cfg");
    let text = format!(
        "dataDir={}\nclientPortAddress={address}\nclientPort=1\nextendedTypesEnabled=true\n",
        dir.display()
    );
    fs::write(&file, text).unwrap();
    Config::load(&file, &SystemProperties::default()).unwrap().0
}

pub(crate) fn start(config: &Config) -> (Storage, Tree) {
    storage::open(&server::storage_config(config)).unwrap()
}

pub(crate) fn open(config: &Config) -> Storage {
    start(config).0
}

pub(crate) fn tree_of(txns: &Txns) -> Tree {
    let mut tree = Tree::new(true);
    for (_, txn) in txns {
        ops::apply(&mut tree, txn, &mut Unwatched).unwrap();
    }
    tree
}

/// Writes a new log file.
pub(crate) fn append(config: &Config, txns: &Txns) {
    let mut store = open(config);
    for (zxid, txn) in txns {
        let mut bytes = Vec::new();
        group::push(&mut bytes, txn);
        store.log.append(*zxid, &bytes).unwrap();
    }
}

/// The data of a server that installed a snapshot of `txns[..installed]` and logged the rest.
pub(crate) fn installed(dir: &Path, txns: &Txns, installed: usize) -> Config {
    let config = config(dir);
    storage::java::write_snapshot(dir, &tree_of(&txns[..installed])).unwrap();
    append(&config, &txns[installed..]);
    config
}

/// Voters with the ids from 1 to `count`, on the hosts `zk1` and so on.
pub(crate) fn voters(count: i64) -> Membership {
    let lines = (1..=count).map(|id| format!("server.{id}=zk{id}:2888:3888\n"));
    lines.collect::<String>().parse().expect("valid lines")
}
