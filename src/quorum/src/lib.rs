//! An ensemble member: feeds socket, disk and timer events to the ZAB state machine
//! ([`zab::Peer::step`]), and executes the outputs. Corresponds to the threads of Java's
//! `QuorumPeer`.
//!
//! This crate decides only what depends on the contents of the tree or the stores. No thread owns
//! the state machine: whichever thread has an input takes the lock around it (the **core**), steps,
//! and puts packets and writes into the outbox. Slow work, such as applying, is deferred:
//! it runs in order after the core is released (`run_action` in `driver`).
//!
//! Each part is a folder, and owns its state. [`QuorumPeer::new`] wires the parts, and `driver`
//! calls them. A part reaches the driver only through a `DriverHandle`. `status` only observes.
//!
//! | Folder | Owns |
//! |---|---|
//! | `driver` | the core, the outbox and the timer |
//! | `role` | what exists in one role only, as an enum; what members exchange about sessions and extensions |
//! | `election`, `links` | the election port; the open links, accepting and dialling |
//! | `forwarding` | the route of requests to the leader, and the learners' backlogs |
//! | `sync` | the snapshots and log ranges that are sent, and the snapshot that is arriving |
//! | `records` | the stores, the epochs, the member record and the configuration files |
//! | `status` | metrics, events and alarms |
//!
//! Every packet enters in `driver/inputs.rs` and passes through the state machine, whose outputs
//! are the arms of `execute` in `driver/mod.rs`. These are the packets of a write:
//!
//! | Event | In `zab` | Output | Then, on [`Replica`] |
//! |---|---|---|---|
//! | REQUEST | passed on unread | `Forwarded`, deferred to `Forwarding::receive` | `prepare_forwarded` |
//! | a leader has a group | `leader/broadcast.rs` | `Send` of PROPOSAL, and `Persist` | `append_own` |
//! | PROPOSAL | `follower.rs` | `Persist` | `append` |
//! | a follower's fsync | `follower.rs` | `Send` of ACK | |
//! | ACK, or a leader's fsync | `leader/broadcast.rs` | `Send` of COMMIT, and `Deliver`, deferred | `deliver` |
//! | COMMIT | `follower.rs` | `Deliver`, deferred | `deliver` |
//!
//! **The tree holds only committed transactions.** A proposal stays in the log until a leader
//! commits it, even across a restart, so truncating the log never undoes anything in the tree. The
//! exception is read-only mode, in which a member without a leader serves reads in local
//! sessions. Files from Java or from a copy do not say what was committed, so in that mode the
//! member applies their whole log, as Java does, and may need a snapshot later.

#![forbid(unsafe_code)]

mod driver;
mod election;
mod forwarding;
mod jitter;
mod links;
mod records;
mod role;
mod settings;
mod status;
mod sync;

use std::fmt::Display;
use std::sync::{Arc, OnceLock};

use base::atomics::AtomicBool;
use base::ids::ServerId;
use base::locks::{Condvar, Mutex, Rank};
use base::time::{self, Clock};
use config::Config;
use context::Context;
use driver::{CombiningLock, Core, Deferred, DriverHandle};
use election::ElectionPort;
use forwarding::Forwarding;
use links::Links;
use net::election::ElectionInbox;
use net::peer_auth::PeerAuth;
use net::peer_stream::PeerSecurity;
use pipeline::{Pipeline, Replica};
use proto::membership::{ListenAddress, ServerLine};
use records::Records;
pub use records::{Stores, forget_initialize, recovery, start_standalone};
use role::HandOvers;
use settings::Settings;
pub use settings::election_config;
pub use status::{MemberView, health, view};
use storage::StorageError;
use sync::Synchroniser;
pub use zab::DataDirHealth;
use zab::Peer;

/// A member of an ensemble: the ZAB state machine, and the parts that execute its outputs.
pub struct QuorumPeer {
    settings: Arc<Settings>,
    context: Arc<Context>,
    /// The request pipeline.
    replica: Arc<dyn Replica>,
    /// The state machine, and the role that is being served.
    core: Mutex<Core>,
    election: ElectionPort,
    links: Arc<Links>,
    /// Clients' requests on their way to the leader's prep.
    forwarding: Arc<Forwarding>,
    /// What the member keeps on disk.
    records: Arc<Records>,
    /// Receives a leader's snapshot.
    sync: Arc<Synchroniser>,
    hand_overs: HandOvers,
    /// The client ports. Set by [`QuorumPeer::begin`].
    listeners: OnceLock<Box<dyn Listeners>>,
    /// The handle through which tasks and jobs pass inputs to this member.
    feed: DriverHandle,
    clock: Clock<time::PeerClock>,
    /// Runs deferred work outside the core lock.
    deferred: CombiningLock<Deferred>,
    /// Wakes the timer thread. Used with the core.
    timer: Condvar,
    /// Set at shutdown.
    leaving: AtomicBool,
}

impl QuorumPeer {
    /// Opens the election port and attaches to the pipeline. [`QuorumPeer::begin`] starts the
    /// election.
    pub async fn new(
        config: &Config,
        id: ServerId,
        pipeline: &Pipeline,
        stores: Stores,
        security: PeerSecurity,
        auth: Option<Arc<PeerAuth>>,
    ) -> Result<(Arc<QuorumPeer>, ElectionInbox), JoinError> {
        let unversioned = records::without_discarded_version(config, &stores);
        let config = unversioned.as_ref().unwrap_or(config);

        let settings = Arc::new(Settings::new(config, id, security, auth));
        let (election, inbox) = ElectionPort::open(config, &settings).await?;

        let clock = Clock::since(pipeline.context().started_at());
        let ran_out_of_space = stores.ran_out_of_space;
        let (records, durable) =
            Records::open(config, id, pipeline, stores, unversioned.is_some())?;
        let peer_config = settings::peer_config(config, id);
        let mut peer = Peer::new(clock.now(), peer_config, durable);
        if ran_out_of_space {
            peer.mark_log_out_of_space();
        }

        let links = Links::new(&settings, pipeline.context(), records.log.clone());
        let member = Arc::new_cyclic(|member| {
            let feed = DriverHandle::new(member.clone());
            QuorumPeer {
                core: Rank::Core.mutex(Core::new(peer, &settings, pipeline, &links, clock)),
                forwarding: Forwarding::new(pipeline, &links, &feed),
                sync: Synchroniser::new(config, id, pipeline, &records),
                hand_overs: HandOvers::new(&feed),
                context: pipeline.context().clone(),
                replica: pipeline.replica(),
                settings,
                election,
                links,
                records,
                feed,
                clock,
                listeners: OnceLock::new(),
                deferred: CombiningLock::default(),
                timer: Condvar::new(),
                leaving: AtomicBool::new(false),
            }
        });

        let log = member.records.log.clone();
        pipeline.join(member.clone(), member.forwarding.clone(), log);
        pipeline.serve_hand_overs(Box::new(member.hand_overs.clone()));
        member.sync.publish_repairs();
        Ok((member, inbox))
    }
}

/// The client ports of this server. A reconfiguration can move them. `Display` gives the text for
/// the log line at the start of serving.
pub trait Listeners: Display + Send + Sync {
    /// The addresses without and with TLS. `None` while a port is closed.
    fn addresses(&self) -> [Option<ListenAddress>; 2];

    /// Applies the client ports of this server's `server.N` line.
    fn follow(&self, own: &ServerLine);
}

/// Why a member cannot start.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("invalid configuration: {0}")]
    Config(String),
    #[error("cannot join the ensemble: {0}")]
    Ensemble(String),
    #[error("cannot start: {0}")]
    Start(#[from] std::io::Error),
}

#[cfg(test)]
mod tests;
