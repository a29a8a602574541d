#![allow(clippy::unwrap_used)]

use std::assert_matches;
use std::sync::atomic::Ordering::Relaxed;

use base::ids::{Epoch, SessionId, Zxid};
use base::time::{SessionTime, WallTime};
use base::version;
use pipeline::testing::{Rig, Shorthand, Wire, create, request, settings};
use proto::OpCode;

use super::*;
use crate::report::{Report, ReportedRole};
use crate::testing::status_of;

struct Server {
    status: Status,
    rig: Rig,
    dir: tempfile::TempDir,
}

const TELNET_CLOSE: [u8; 4] = [0xff, 0xf4, 0xff, 0xfd];
const ALLOW_ALL: &str = "4lw.commands.whitelist=*";

fn server() -> Server {
    Server::new(Rig::new(), ALLOW_ALL)
}

impl Server {
    fn new(rig: Rig, settings: &str) -> Server {
        let dir = tempfile::tempdir().unwrap();
        let status = status_of(&rig, dir.path(), settings);
        Server { status, rig, dir }
    }

    fn ask(&self, bytes: impl AsRef<[u8]>) -> String {
        let (word, argument) = bytes.as_ref().split_at(Command::LEN);
        let command = Command::decode(word).unwrap();
        self.status
            .respond(command, argument, ([127, 0, 0, 1], 1).into())
    }

    fn ask_as(&self, role: Option<ReportedRole>, word: &str) -> String {
        let mut text = String::new();
        let command = Command::parse(word).unwrap();
        render::reply(&self.status, role, command, &[], &mut text).unwrap();
        text
    }

    /// A session that owns the ephemeral `/e`, and watches `/e2`.
    fn session(&self) -> SessionId {
        let peer = self.rig.connected();
        self.rig
            .send(&peer, &request(1, OpCode::EXISTS, &("/e2", true)));
        self.rig.send(&peer, &create(2, "/e", 1));
        self.rig.disk();
        peer.client.session().unwrap().id
    }
}

fn words() -> Vec<&'static str> {
    let names = Command::ALL.iter().map(|command| command.name());
    names.filter(|name| name.len() == Command::LEN).collect()
}

#[test]
fn commands_parse_from_their_bytes() {
    let server = server();
    for word in words() {
        assert_eq!(Command::decode(word.as_bytes()).unwrap().name(), word);
        assert!(
            word == "hash" || !server.ask(word.repeat(3)).is_empty(),
            "{word}"
        );
    }
    assert_eq!(Command::decode(&TELNET_CLOSE), Some(Command::TelnetClose));
    for bytes in [*b"RUOK", *b"kill", *b"reqs", [0, 0, 0, 45]] {
        assert_eq!(Command::decode(&bytes), None);
    }
}

#[test]
fn whitelists() {
    let mut by_wildcard = words();
    by_wildcard.retain(|word| !matches!(*word, "rqld" | "ydld"));
    for (setting, allowed) in [
        ("", vec![]),
        ("\nreadonlymode.enabled=true", vec!["isro"]),
        (" stat, ruok ,nope,,", vec!["ruok", "stat"]),
        ("STAT", vec![]),
        ("stat, *", by_wildcard),
        ("*, rqld, ydld", words()),
    ] {
        let server = Server::new(Rig::new(), &format!("4lw.commands.whitelist={setting}"));
        for word in words() {
            assert_eq!(
                server.status.allows(Command::parse(word).unwrap()),
                allowed.contains(&word) || matches!(word, "srvr" | "alrm" | "rprt" | "mbrs"),
                "{setting:?} {word}"
            );
        }
    }
}

#[test]
fn commands_outside_the_whitelist_are_refused() {
    let strict = Server::new(Rig::new(), "");
    let refusal = "is not executed because it is not in the whitelist.\n";
    assert_eq!(strict.ask("stat"), format!("stat {refusal}"));
    assert_eq!(strict.ask(TELNET_CLOSE), format!("telnet close {refusal}"));
    assert_matches!(
        strict.status.detect(b"stmk"),
        Detection::Command(Command::Stmk)
    );
    assert_eq!(server().ask(TELNET_CLOSE), "");
}

#[test]
fn responses_while_not_serving() {
    let server = server();
    server.rig.pipeline.stop_serving();
    server.rig.pipeline.context().stats.received.add(5);
    for word in words() {
        let expected = match word {
            "alrm" => "Alarms: 0\n",
            "ruok" => "imok",
            "isro" => "null",
            "gtmk" => "306",
            "hash" => "This ZooKeeper instance is not currently serving requests",
            "stmk" | "envi" | "rprt" | "mbrs" | "rqld" | "ydld" => continue,
            _ => "This ZooKeeper instance is not currently serving requests\n",
        };
        // A leader may leave clients to the other members.
        for role in [None, Some(ReportedRole::Leader)] {
            assert_eq!(server.ask_as(role, word), expected, "{word}");
        }
    }
    assert!(
        server
            .ask("envi")
            .starts_with("Environment:\nzookeeper.version=3.9.")
    );
    let report: Report = serde_json::from_str(&server.ask("rprt")).unwrap();
    assert_eq!(report.requests, Some(5), "nothing was reset");
}

#[test]
fn srvr_and_stat() {
    let server = server();
    let pipeline = &server.rig.pipeline;
    let stats = &server.rig.pipeline.context().stats;
    let remote = "[::1]:36306".parse().unwrap();
    pipeline
        .connections()
        .add(remote, Vec::new(), Box::<Wire>::default(), Arc::default());
    stats.latency_ms.record_many(33, 0, 18, 8);
    stats.received.add(68);
    stats.sent.add(67);
    let text = |second: &str, mode: &str| {
        format!(
            "Zookeeper version: {}\n{second}Latency min/avg/max: 0/4.125/18\nReceived: 68\nSent: 67\n\
             Connections: 1\nOutstanding: 0\nZxid: 0x0\nMode: {mode}\nNode count: 5\n",
            version::FULL
        )
    };
    assert_eq!(server.ask("srvr"), text("", "standalone"));
    let clients = "Clients:\n /0:0:0:0:0:0:0:1:36306[0](queued=0,recved=0,sent=0)\n\n";
    assert_eq!(server.ask("stat"), text(clients, "standalone"));
    assert_eq!(format!("Clients:\n{}", server.ask("cons")), clients);
    let warning = "READ-ONLY mode; serving only read-only clients\n";
    assert_eq!(
        server.ask_as(Some(ReportedRole::ReadOnly), "srvr"),
        text(warning, "read-only")
    );
    let end =
        "Zxid: 0x100000000\nMode: leader\nNode count: 5\nProposal sizes last/min/max: 36/32/158\n";
    let text = leader().ask_as(Some(ReportedRole::Leader), "srvr");
    assert!(text.ends_with(end), "{text}");
}

fn leader() -> Server {
    let server = server();
    let pipeline = &server.rig.pipeline;
    pipeline.stop_serving();
    pipeline.lead(Epoch(1));
    for bytes in [32, 158, 36] {
        pipeline.context().stats.proposal_bytes.record(bytes);
    }
    server
}

#[test]
fn cons_and_crst() {
    let server = server();
    let client = server.rig.connected().client;
    let id = client.session().unwrap().id;
    let since = client.since.as_millis();
    let stats = &client.stats;
    assert_eq!(server.ask("crst"), "Connection stats reset.\n");
    stats
        .last_response_at
        .store(SessionTime::from_millis(1906447), Relaxed);
    assert_eq!(
        server.ask("cons"),
        format!(
            " /127.0.0.1:1000[1](queued=0,recved=0,sent=0,sid={id},lop=NA,est={since},to=4000,\
             lzxid=0xffffffffffffffff,lresp=1906447,llat=0,minlat=0,avglat=0,maxlat=0)\n\n"
        )
    );
    stats.received.store(5, Relaxed);
    stats.sent.store(4, Relaxed);
    stats.last_op.store(OpCode::PING.0, Relaxed);
    stats.last_xid.store(2, Relaxed);
    stats.last_zxid.store(Zxid(3), Relaxed);
    stats.total_latency_ms.store(1, Relaxed);
    stats.max_latency_ms.store(2, Relaxed);
    assert_eq!(
        server.ask("cons"),
        format!(
            " /127.0.0.1:1000[1](queued=0,recved=5,sent=4,sid={id},lop=PING,est={since},to=4000,\
             lcxid=0x2,lzxid=0x3,lresp=1906447,llat=0,minlat=0,avglat=1,maxlat=2)\n\n"
        )
    );
}

#[test]
fn conf_and_dirs() {
    let mut server = Server::new(Rig::new(), &format!("{ALLOW_ALL}\ntickTime=2000"));
    let dir = server.dir.path();
    let config = &mut server.status.config;
    config.data_dir = dir.join("a");
    config.data_log_dir = dir.join("b");
    for (dir, bytes) in [(&config.data_dir, 671), (&config.data_log_dir, 672)] {
        std::fs::create_dir(dir).unwrap();
        std::fs::write(dir.join("file"), vec![0; bytes]).unwrap();
    }
    config.ensemble.init_limit_ticks = 10;
    config.ensemble.sync_limit_ticks = 5;
    assert_eq!(server.ask("dirs"), "datadir_size: 671\nlogdir_size: 672\n");
    assert_eq!(
        server.ask("conf").replace(dir.to_str().unwrap(), ""),
        "clientPort=2181\nsecureClientPort=-1\ndataDir=/a/version-2\ndataDirSize=671\n\
         dataLogDir=/b/version-2\ndataLogSize=672\ntickTime=2000\nmaxClientCnxns=60\nminSessionTimeout=4000\n\
         maxSessionTimeout=40000\nclientPortListenBacklog=-1\nserverId=0\n"
    );
    let members = "server.0=h:2888:3888|i:2889:3889:participant;0.0.0.0:2181\nversion=0";
    let mut text = String::new();
    render::write_ensemble(
        &server.status,
        Some(ReportedRole::Leader),
        &members.parse().unwrap(),
        &mut text,
    )
    .unwrap();
    assert_eq!(
        text,
        format!(
            "initLimit=10\nsyncLimit=5\nelectionAlg=3\nelectionPort=3888|3889\nquorumPort=2888|2889\n\
             peerType=0\nmembership: \n{members}"
        )
    );
}

#[test]
fn dump() {
    let mut text = String::new();
    let buckets = [(1795235424000, vec![]), (1795235426000, vec![1, -1])];
    let buckets = buckets.map(|(ms, items)| (WallTime::from_millis(ms), items));
    render::sets("Session", buckets.into(), SessionId, &mut text).unwrap();
    assert_eq!(
        text,
        "Session Sets (2)/(2):\n0 expire at Sat Nov 21 04:30:24 UTC 2026:\n\
         2 expire at Sat Nov 21 04:30:26 UTC 2026:\n\t0x1\n\t0xffffffffffffffff\n"
    );
    let begins = |server: &Server, expected: &str| {
        let text = server.ask("dump");
        let undated = text
            .split_inclusive('\n')
            .filter(|line| !line.starts_with("1 expire at "));
        let expected = format!("SessionTracker dump:\n{expected}");
        assert!(String::from_iter(undated).starts_with(&expected), "{text}");
    };
    let follow = |server: &Server| {
        server.rig.pipeline.stop_serving();
        server.rig.pipeline.learn(Epoch(1));
    };
    let server = server();
    let id = server.session();
    let whole = format!(
        "Session Sets (1)/(1):\n\t{id}\nephemeral nodes dump:\nSessions with Ephemerals (1):\n{id}:\n\t/e\n\
         Connections dump:\nConnections Sets (1)/(1):\n\tip: /127.0.0.1:1000 sessionId: {id}\n"
    );
    begins(&server, &whole);
    follow(&server);
    begins(&server, &format!("Global Sessions(1):\n{id}\t4000ms\n"));

    let mut with_local = settings();
    with_local.local_sessions = true;
    let server = Server::new(Rig::of(with_local), ALLOW_ALL);
    begins(
        &server,
        "Local Session Sets (0)/(0):\nGlobal Session Sets (0)/(0):\n",
    );
    follow(&server);
    begins(
        &server,
        "Local Session Sets (0)/(0):\nGlobal Sessions(0):\n",
    );
}

#[test]
fn short_responses() {
    let server = server();
    let id = server.session();
    assert_eq!(server.ask("ruok"), "imok");
    assert_eq!(server.ask("isro"), "rw");
    assert_eq!(server.ask_as(Some(ReportedRole::ReadOnly), "isro"), "ro");
    assert_eq!(server.ask("wchc"), format!("{id}\n\t/e2\n\n"));
    assert_eq!(server.ask("wchp"), format!("/e2\n\t{id}\n\n"));
    // With two transactions each, the sessions reach the first recorded digest.
    for _ in 1..64 {
        server.session();
    }
    assert_eq!(
        server.ask("wchs"),
        "64 connections watching 1 paths\nTotal watches:64\n"
    );
    let digest = server
        .rig
        .pipeline
        .context()
        .tree
        .read()
        .digest_sum()
        .unwrap();
    assert_eq!(server.ask("hash"), format!("80: {digest}\n"));
    assert_eq!(server.ask("srst"), "Server stats reset.\n");
    assert_eq!(server.rig.pipeline.context().stats.received.get(), 0);
}

#[test]
fn lists_of_watches_are_bounded() {
    let mut text = String::new();
    let groups = [("0x1", ["/p"; 100]); 2];
    render::write_watches(groups.into_iter(), 10, &mut text).unwrap();
    assert_eq!(text, "0x1\n\t/p\n\t/p\n\n");
}

#[test]
fn the_trace_mask() {
    let server = server();
    assert_matches!(server.status.detect(b"stmk"), Detection::More(12));
    assert_eq!(server.ask("stmk1234567"), "");
    assert_eq!(server.ask("gtmk"), "306");
    assert_eq!(server.ask("stmk\0\0\0\0\0\0\x01\x02"), "258");
    assert_eq!(server.ask("gtmk"), "258");
    assert_eq!(server.ask([*b"stmk", [0xff; 4], [0xff; 4]].concat()), "-1");
}

#[test]
fn mntr() {
    let leader = leader();
    let stats = &leader.rig.pipeline.context().stats;
    stats.metrics.fsynctime.record(3);
    stats.latency_ms.record_many(33, 0, 18, 8);
    let text = leader.ask_as(Some(ReportedRole::Leader), "mntr");
    let version = version::FULL;
    assert!(text.starts_with(&format!("zk_version\t{version}\nzk_server_state\tleader\n")));
    for line in [
        "zk_avg_latency\t4.125",
        "zk_znode_count\t5",
        "zk_connection_drop_probability\t0.0",
        "zk_min_client_response_size\t-1",
        "zk_max_proposal_size\t158",
        "zk_avg_fsynctime\t3.0",
        "zk_cnt_fsynctime\t1",
        "zk_p999_updatelatency\t0",
    ] {
        assert_eq!(
            text.lines().filter(|found| *found == line).count(),
            1,
            "{line}"
        );
    }
    // A monitoring agent that parses lines with a regex stops at the first line that does not
    // match.
    for line in text.lines() {
        let (key, value) = line.split_once('\t').unwrap();
        assert!(
            key.starts_with("zk_") && key.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_'),
            "{line}"
        );
        assert!(!value.is_empty() && !value.contains('\t'), "{line}");
    }
    let standalone = server().ask("mntr");
    assert!(!standalone.contains("proposal_size\t") && !standalone.contains("zk_peer_state"));
}

#[test]
fn envi() {
    let text = server().ask("envi");
    let keys: Vec<_> = text
        .lines()
        .skip(1)
        .map(|line| line.split_once('=').unwrap().0)
        .collect();
    assert_eq!(
        keys,
        [
            "zookeeper.version",
            "host.name",
            "java.version",
            "java.vendor",
            "java.home",
            "java.class.path",
            "java.library.path",
            "java.io.tmpdir",
            "java.compiler",
            "os.name",
            "os.arch",
            "os.version",
            "user.name",
            "user.home",
            "user.dir",
            "os.memory.free",
            "os.memory.max",
            "os.memory.total",
            "jvm.memory.free",
            "jvm.memory.max",
            "jvm.memory.total",
            "server.implementation",
        ]
    );
}

#[test]
fn version_string_has_the_format_that_clients_parse() {
    // Clients check the major and minor version; monitoring agents split the text at ", " and at
    // the first hyphen.
    let (version, built) = version::FULL.split_once(", built on ").unwrap();
    let (numbers, revision) = version.split_once('-').unwrap();
    let numbers: Vec<u32> = numbers.split('.').map(|n| n.parse().unwrap()).collect();
    assert_eq!(numbers.len(), 3);
    assert_eq!(numbers[..2], [3, 9]);
    assert!(!revision.is_empty());
    let pattern = "0000-00-00 00:00 UTC";
    let digits = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "0");
    assert_eq!(digits(built), pattern);
}
