//! Takes part in the leader elections of an ensemble, and accepts neither clients nor learners.
//!
//! `election-peer ID FILE EPOCH ZXID`, with the members in FILE. Prints a line for each
//! notification (`heard FROM STATE LEADER`) and one for the outcome (`decided STATUS`), and runs
//! until it is killed.

use std::time::Duration;

use base::ids::{Epoch, ServerId, Zxid};
use base::time::{Clock, millis};
use net::election::{ElectionNet, ElectionNetConfig};
use proto::additions::standing::MemberStanding;
use proto::membership::Membership;
use zab::Output;
use zab::election::{Candidacy, Election, ElectionCtx, ElectionSettings, Outcome};

fn main() {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .init();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [id, file, epoch, zxid] = &arguments[..] else {
        panic!("usage: election-peer ID FILE EPOCH ZXID");
    };
    let text = std::fs::read_to_string(file).expect("the file of members");
    let committed: Membership = text.parse().expect("members");
    let number = |text: &str| text.parse::<i64>().expect("a number");
    let candidacy = Candidacy {
        standing: MemberStanding::Intact,
        zxid: Zxid(number(zxid)),
        current_epoch: Epoch(number(epoch)),
        abstains: false,
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.expect("a runtime");
    runtime.block_on(run(ServerId(number(id)), committed, candidacy));
}

async fn run(id: ServerId, committed: Membership, candidacy: Candidacy) {
    let settings = ElectionSettings {
        id,
        min_notification: millis(200),
        max_notification: millis(2000),
        finalize_wait: millis(200),
        reconfig_enabled: true,
        is_declared_new: false,
    };
    let mut election = Election::new(settings, candidacy, &committed, None);
    let net = ElectionNetConfig {
        id,
        committed,
        last_seen: None,
        unlisted: None,
        listen_on_all_addresses: false,
        connect_timeout: Duration::from_secs(5),
        handshake_timeout: Duration::from_secs(4),
        tcp_keepalive: false,
        bind_attempts_max: 3,
        multiple_addresses: false,
        reachability_check: None,
        family: Default::default(),
        security: Default::default(),
        auth: None,
    };
    let (net, mut inbox) = ElectionNet::start(net).await.expect("the election port");
    let clock = Clock::start();
    let mut out = Vec::new();
    election.look_for_leader(
        candidacy,
        None,
        &mut ElectionCtx::without_trailer(clock.now(), &mut out),
    );
    loop {
        for output in out.drain(..) {
            if let Output::Notify(to, notification) = output {
                net.send(to, &notification);
            }
        }
        let deadline = election.deadline();
        let silence = async {
            match deadline {
                Some(at) => tokio::time::sleep(at - clock.now()).await,
                None => std::future::pending().await,
            }
        };
        let outcome = tokio::select! {
            (from, notification) = inbox.recv() => {
                println!("heard {from} {:?} {}", notification.state, notification.leader);
                let ctx = &mut ElectionCtx::without_trailer(clock.now(), &mut out);
                election.on_notification(from, &notification.into(), ctx)
            }
            () = silence => {
                election.on_time(&mut ElectionCtx::without_trailer(clock.now(), &mut out))
            }
        };
        match outcome {
            Some(Outcome::Decided(status)) => println!("decided {status:?}"),
            Some(Outcome::NewerConfig(config)) => {
                println!("newer configuration {:x}", config.version);
                election.set_configs(&config, None);
                net.reconfigure(&config, None);
                election.look_for_leader(
                    candidacy,
                    None,
                    &mut ElectionCtx::without_trailer(clock.now(), &mut out),
                );
            }
            None => {}
        }
    }
}
