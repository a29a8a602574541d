//! Owns the stages, and wires them. Corresponds to `setupRequestProcessors` of Java's servers.

use std::sync::Arc;

use base::ids::SessionId;
use base::locks::Mutex;
use base::time::{SessionTime, WallTime};
use connection::Connections;
use context::{Context, Settings};
use datatree::ops::{Rules, Write};
use datatree::tree::Tree;

use crate::commit::CommitProcessor;
use crate::finalize::FinalProcessor;
use crate::forward::{Forwarder, LearnerRequests};
use crate::group::GroupSource;
use crate::handlers::Handlers;
use crate::prep::{PrepProcessor, Wake, WriteRequest};
use crate::sync::SyncProcessor;

/// The stages of one server, and what they work on.
pub(crate) struct Stages {
    pub context: Arc<Context>,
    pub connections: Arc<Connections>,
    pub prep: Arc<PrepProcessor>,
    pub sync: SyncProcessor,
    pub commit: Arc<CommitProcessor>,
    pub finalize: Arc<FinalProcessor>,
    pub forwarder: Arc<Forwarder>,
    pub handlers: Handlers,
    /// The cost of the current election. `None` while the member serves, and before it first has.
    pub election_cost: Mutex<Option<ElectionCost>>,
}

/// What an election has cost this member's clients so far.
pub(crate) struct ElectionCost {
    /// When the outage began.
    pub since: SessionTime,
    /// The connections that were kept until the next role.
    pub held: u64,
    /// The connections with a session that were closed.
    pub closed: u64,
}

impl Stages {
    /// Wires the stages as a standalone server runs them. Each stage gets only those that it calls.
    pub(crate) fn new(tree: Tree, rules: Rules, settings: Settings) -> Stages {
        let last_zxid = tree.last_zxid();
        let context = Arc::new(Context::new(tree, rules, settings));
        let connections = Arc::new(Connections::new(&context));

        let admission = connections.limits.admission.clone();
        let prep = Arc::new(PrepProcessor::new(context.clone(), last_zxid, admission));
        let forwarder = Arc::new(Forwarder::new(context.clone()));
        let finalize = Arc::new(FinalProcessor::new(
            &context,
            &connections,
            &prep,
            &forwarder,
        ));
        let commit = Arc::new(CommitProcessor::new(context.clone(), finalize.clone()));
        let sync = SyncProcessor::new(
            context.clone(),
            connections.clone(),
            prep.clone(),
            commit.clone(),
        );

        Stages {
            context,
            connections,
            prep,
            sync,
            commit,
            finalize,
            forwarder,
            handlers: Handlers::default(),
            election_cost: Mutex::default(),
        }
    }

    pub(crate) fn learner_requests(&self) -> LearnerRequests<'_> {
        LearnerRequests {
            context: &self.context,
            prep: &self.prep,
            sync: &self.sync,
            forwarder: &self.forwarder,
        }
    }

    /// Prepares a write that the server itself issues, such as the closeSession of an expired
    /// session, and schedules the flush. Returns false if this server is neither leader nor
    /// standalone.
    pub(crate) fn submit_own(&self, session: SessionId, op: Write, body: &[u8]) -> bool {
        let tree = self.context.tree.read();
        let mut preparing = self.prep.lock();
        let Some(prep) = preparing.prep() else {
            return false;
        };

        let request = WriteRequest::internal(session, op, body);
        prep.submit(&tree, &self.context.rules, WallTime::now(), request);
        preparing.finish_batch(1, GroupSource::Many);

        drop(tree);
        self.sync.schedule_flush(Wake::SyncThread);
        true
    }
}
