//! The state that all parts of one server share: the tree, the sessions, the role, the settings and
//! the telemetry. Corresponds to the fields of Java's `ZooKeeperServer`.
//!
//! This crate knows no connection and no stage. So code that holds only a [`Context`] cannot submit
//! a request.

#![forbid(unsafe_code)]

mod disk_space;
mod role;
pub mod settings;

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::atomics::{AtomicU64, Ordering};
use base::ids::SessionId;
use base::locks::{Mutex, Rank, RwLock};
use base::time::{self, Clock, SessionTime, WallTime};
use config::Reloadable;
use datatree::access::User;
use datatree::auth::Id;
use datatree::ops::{Rules, TreeLimit};
use datatree::session::Sessions;
use datatree::tree::Tree;
use leases::Leases;
use telemetry::alarms::Alarms;
use telemetry::events::{Events, ServerEvent};
use telemetry::hot_paths::HotPaths;
use telemetry::slow_log::SlowLog;
use telemetry::stats::Stats;

pub use crate::disk_space::DiskSpace;
use crate::role::CurrentRole;
pub use crate::role::PipelineRole;
pub use crate::settings::Settings;

/// The data, the settings and the telemetry of one server.
pub struct Context {
    /// Holds only committed transactions.
    pub tree: RwLock<Tree>,
    /// How often the whole tree was replaced. Changes under the tree's write lock.
    installs: AtomicU64,
    /// A member holds this lock while it applies transactions. That keeps deliveries in order, and
    /// keeps the transactions for an old tree from reaching its replacement.
    pub applying: Mutex<()>,
    pub sessions: Sessions,
    /// Decides when a global session may expire. The quorum peer steps this state machine, and no
    /// request takes the lock.
    pub leases: Mutex<Leases>,
    pub disk_space: DiskSpace,
    role: CurrentRole,
    pub rules: Rules,
    pub settings: Settings,
    pub clock: Clock<time::SessionClock>,
    pub stats: Box<Stats>,
    pub alarms: Alarms,
    pub events: Arc<Events>,
    pub slow_log: SlowLog,
    pub hot_paths: HotPaths,
}

impl Context {
    /// Creates the context in the standalone role, and gives each session of `tree` its whole
    /// timeout.
    pub fn new(tree: Tree, mut rules: Rules, settings: Settings) -> Context {
        tree.charge_to(&settings.memory.tree);
        let stats = Box::<Stats>::default();
        rules.metrics = stats.metrics.clone();
        rules.tree_limit = TreeLimit::new(settings.memory.tree.clone());

        let sessions = Sessions::new(settings.tick, settings.session_id_byte, WallTime::now());
        for (id, timeout) in tree.sessions() {
            sessions.track(id, timeout, SessionTime::ZERO);
        }

        let clock = Clock::start();
        let events = Arc::new(Events::default());
        events.record(ServerEvent::Started);

        Context {
            slow_log: SlowLog::default(),
            hot_paths: HotPaths::default(),
            tree: Rank::Tree.rw_lock(tree),
            installs: AtomicU64::new(0),
            applying: Rank::Applying.mutex(()),
            sessions,
            disk_space: DiskSpace::default(),
            leases: Rank::AboveLeaves.mutex(Leases::default()),
            role: CurrentRole::new(PipelineRole::Standalone),
            rules,
            settings,
            clock,
            alarms: Alarms::new(events.clone()),
            stats,
            events,
        }
    }

    /// Puts these settings in force, apart from those for SASL, which the pipeline has.
    pub fn reload(&self, new: &Reloadable) {
        self.settings.live.set(new);
        let Rules {
            providers,
            enforce_quota,
            ..
        } = &self.rules;
        providers.set_super_users(settings::super_users(new));
        enforce_quota.store(new.enforce_quota, Ordering::Relaxed);
    }

    /// The zero of the session clock.
    pub fn started_at(&self) -> Instant {
        self.clock.instant(SessionTime::ZERO)
    }

    #[inline]
    pub fn now(&self) -> SessionTime {
        self.clock.now()
    }

    #[inline]
    pub fn role(&self) -> PipelineRole {
        self.role.get()
    }

    /// Changes the role. The caller proves that it holds the tree's write lock.
    pub fn set_role(&self, role: PipelineRole, _locked: &mut Tree) {
        self.role.set(role);
    }

    /// Replaces the tree, whose write lock the caller holds, and returns the old one.
    pub fn replace_tree(&self, locked: &mut Tree, new: Tree) -> Tree {
        self.installs.fetch_add(1, Ordering::Relaxed);
        std::mem::replace(locked, new)
    }

    /// How often the tree was replaced. A reader that releases the tree's lock between its steps
    /// compares this number.
    pub fn installs(&self) -> u64 {
        self.installs.load(Ordering::Relaxed)
    }

    pub fn uptime(&self) -> Duration {
        self.now() - SessionTime::ZERO
    }

    /// Returns the user with these identities, for a check of administrative rights.
    pub fn user<'a>(&'a self, ids: &'a [Id]) -> User<'a> {
        let providers = &self.rules.providers;
        User { providers, ids }
    }

    pub fn local_session_count(&self) -> usize {
        if self.settings.local_sessions {
            self.sessions.local_len()
        } else {
            0
        }
    }

    /// Whether the current role accepts clients.
    pub fn serves_clients(&self) -> bool {
        match self.role() {
            PipelineRole::Looking => false,
            PipelineRole::Leading => self.settings.leader_serves,
            PipelineRole::Standalone | PipelineRole::Learner | PipelineRole::ReadOnly => true,
        }
    }

    /// Whether this server expires global sessions.
    pub fn owns_sessions(&self) -> bool {
        matches!(
            self.role(),
            PipelineRole::Standalone | PipelineRole::Leading
        )
    }

    /// Whether these identities satisfy the `schemes` that are enforced for their connection.
    #[inline]
    pub fn accepts_identities(&self, schemes: &[String], ids: &[Id]) -> bool {
        schemes.is_empty() || self.rules.providers.satisfies_enforcement(schemes, ids)
    }

    /// On a leader: whether an unknown session may be a local session of another server.
    pub fn may_be_local_elsewhere(&self, id: SessionId) -> bool {
        let from = id.server_byte();
        self.settings.local_sessions && from != self.sessions.server()
    }
}
