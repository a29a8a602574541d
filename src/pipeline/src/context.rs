//! The state that all stages share: the tree, the sessions, the role, and what is fixed at startup. Corresponds to the
//! fields of Java's `ZooKeeperServer`. This module knows no stage and no connection.

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use base::ids::SessionId;
use base::locks::{Mutex, Rank, RwLock};
use base::time::{self, Clock, SessionTime, WallTime};
use datatree::auth::Id;
use datatree::ops::{Rules, TreeLimit};
use datatree::session::Sessions;
use datatree::tree::Tree;
use leases::Leases;
use telemetry::events::{Events, ServerEvent};
use telemetry::slow_log::SlowLog;

use crate::admin::Administration;
use crate::drain::Drain;
use crate::flow::admission::Admission;
use crate::flow::connection_throttle::ConnectionThrottle;
use crate::flow::gate::Gate;
use crate::flow::input_budget::InputBudget;
use crate::flow::liveness::Liveness;
use crate::flow::pacer::Limits;
use crate::flow::throttle::{LargeRequests, RequestThrottle};
use crate::hand_over::Leadership;
use crate::role::{CurrentRole, Role};
use crate::sasl::SaslPool;
use crate::settings::Settings;
use crate::stats::Stats;

pub struct Context {
    pub(crate) tree: RwLock<Tree>,
    pub(crate) sessions: Sessions,
    pub liveness: Liveness,
    /// The ensemble's driver steps this machine. No request takes the lock.
    pub leases: Mutex<Leases>,
    pub(crate) role: CurrentRole,
    pub(crate) rules: Rules,
    pub(crate) settings: Settings,
    pub(crate) clock: Clock<time::Sessions>,
    pub gate: Arc<Gate>,
    pub drain: Drain,
    /// Unset on a standalone server.
    pub(crate) leadership: OnceLock<Box<dyn Leadership>>,
    pub(crate) administration: OnceLock<Box<dyn Administration>>,
    pub(crate) sasl_pool: OnceLock<Box<dyn SaslPool>>,
    pub slow_log: SlowLog,
    pub limits: Limits,
    pub stats: Arc<Stats>,
    pub events: Arc<Events>,
}

impl Context {
    /// Starts in the standalone role, and gives each session of `tree` its whole timeout.
    pub(crate) fn new(tree: Tree, mut rules: Rules, settings: Settings) -> Context {
        tree.charge_to(&settings.memory.tree);
        let stats = Arc::<Stats>::default();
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
            gate: Arc::new(Gate::new(clock)),
            drain: Drain::default(),
            slow_log: SlowLog::default(),
            limits: limits(&settings),
            tree: Rank::Tree.rw_lock(tree),
            sessions,
            liveness: Liveness::new(settings.tick),
            leases: Rank::AboveLeaves.mutex(Leases::default()),
            role: CurrentRole::new(Role::Standalone),
            rules,
            settings,
            clock,
            leadership: OnceLock::new(),
            administration: OnceLock::new(),
            sasl_pool: OnceLock::new(),
            stats,
            events,
        }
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
    pub fn role(&self) -> Role {
        self.role.get()
    }

    /// Whether the current role accepts clients.
    pub fn serves_clients(&self) -> bool {
        match self.role() {
            Role::Looking => false,
            Role::Leading => self.settings.leader_serves,
            Role::Standalone | Role::Learner | Role::ReadOnly => true,
        }
    }

    /// Whether this server expires global sessions.
    pub(crate) fn owns_sessions(&self) -> bool {
        matches!(self.role(), Role::Standalone | Role::Leading)
    }

    /// Whether a connection with these identities satisfies `enforce.auth.schemes`.
    #[inline]
    pub(crate) fn accepts_identities(&self, ids: &[Id]) -> bool {
        let schemes = &self.settings.enforced_schemes;
        schemes.is_empty() || self.rules.providers.satisfies_enforcement(schemes, ids)
    }

    /// On a leader: whether an unknown session may be a local session of another server.
    pub(crate) fn may_be_local_elsewhere(&self, id: SessionId) -> bool {
        let from = id.server_byte();
        self.settings.local_sessions && from != self.sessions.server()
    }
}

fn limits(settings: &Settings) -> Limits {
    let admission = Admission::new(
        settings.outstanding_max,
        settings.memory.outstanding.clone(),
    );
    Limits {
        input: InputBudget::new(settings.memory.input.clone()),
        admission: Arc::new(admission),
        throttle: settings.request_throttle.map(RequestThrottle::new),
        large_requests: LargeRequests::new(
            settings.large_request.threshold_bytes,
            settings.large_request.in_flight_bytes_max,
        ),
        connection_throttle: settings
            .connection_throttle
            .map(|settings| Mutex::new(ConnectionThrottle::new(settings, SessionTime::ZERO))),
    }
}
