//! Mistakes that a server can make on purpose, one at a time: the simulators have to notice them. In all other builds
//! [`makes`] is constantly false, and the mistakes are not compiled in. The numbers are ZOOKEEPER tickets.

macro_rules! mistakes {
    ($($list:ident { $($(#[$doc:meta])+ $name:ident,)+ })+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mistake {
            $($($(#[$doc])+ $name,)+)+
        }

        impl Mistake {
            $(pub const $list: &[Mistake] = &[$(Mistake::$name),+];)+
        }
    };
}

mistakes! {
    OF_PROTOCOL {
        /// A follower acknowledges a proposal before its disk has it (4646, 4785).
        AckBeforeDurable,
        /// The current epoch is written before the history that it stands for (4643).
        EpochBeforeHistory,
        /// NEWLEADER is acknowledged before the history is durable (3911, 3023).
        JoinBeforeDurable,
        /// ACKEPOCH leaves before the promise is durable.
        PromiseBeforeDurable,
        /// An epoch that was promised is promised once more.
        PromiseTwice,
        /// A leader's new epoch is above those that were led, but not above those that were promised.
        EpochReused,
        /// A DIFF leaves out its first transaction (2846, 4925).
        DiffSkipsOne,
        /// A transaction is committed as soon as the leader's disk has it.
        CommitWithoutQuorum,
        /// A transaction is delivered as soon as it is durable, committed or not (4882).
        UncommittedDelivered,
        /// A new leader offers what it has delivered, and forgets the rest of its log (2845).
        LeaderForgetsTail,
        /// A vote tells the end of the tree, not of the log (2845, 4712).
        VoteOfTheTree,
        /// TRUNC is taken for a DIFF.
        TruncIgnored,
        /// A snapshot is installed before its stream is complete (3642).
        SnapshotInPart,
        /// The leader serves as soon as its own disk has its history, without a quorum.
        LeadsAlone,
        /// The answer to a sync overtakes the transactions that it has to follow.
        SyncOvertakes,
        /// A new configuration is in force when a quorum of the old members has it.
        MembersByOldQuorum,
        /// The new members alone decide about the configuration that makes them members.
        MembersByNewQuorum,
        /// A new configuration is acknowledged before its file is written, which tells that two quorums are needed.
        MembersForgotten,
        /// The new members alone commit what was proposed behind a reconfiguration and ahead of its commit.
        OverlapByNewQuorum,
    }
    // Only the simulator of whole servers notices these.
    OF_SERVERS {
        /// A read does not wait for the writes that its session sent before.
        ReadOvertakesWrite,
        /// A client is let in that has seen more than the server has.
        WelcomeFromTheFuture,
        /// Answers leave before the events of the same transactions.
        EventsLate,
        /// The watches that a client brings along are forgotten.
        WatchesLeftBehind,
        /// A new leader does not end the sessions of clients that are gone.
        SessionsForgotten,
        /// A learner does not tell the leader which clients it heard of: sessions end while their clients are there.
        TouchesLost,
        /// A server answers its own clients' sync at once.
        SyncIsARead,
        /// A session ends as a local one while its upgrade is on the way (3471).
        StaleUpgrade,
        /// Transactions are reported as durable before they are written.
        DurableTooSoon,
        /// A learner recognizes the answer to a write by the client's own number, which may begin anew.
        NumbersOfClients,
        /// The file `initialize` counts for every start: a member that lost its disk votes.
        InitializeStays,
        /// The end of a session may be longer than members read.
        SessionEndsTooLong,
        /// A server that is not among the members does not start.
        RemovedMemberRefused,
        /// A leader that has become a follower goes on removing containers, into the groups that it is sent.
        ExLeaderWrites,
        /// A standalone server goes on removing containers while a restore replaces its tree.
        WritesDuringRestore,
        /// The log is purged while a learner needs it, and the learner gets the rest.
        PurgedLogSkipped,
        /// The delete of a node that a snapshot lacks leaves the parent alone.
        ParentMissesDelete,
        /// A follower writes its log in the task of its link, and says nothing while the disk hangs.
        LinkWaitsForDisk,
        /// A follower tells an observer of later commits before it passes on the answer to a sync.
        ObserverSyncLate,
        /// A follower's time to acknowledge begins before the proposal has reached it.
        LateFromProposal,
        /// A leader that goes on leading does not look whether its quorum port changed.
        LeaderKeepsOldPort,
        /// Silent connections keep their places at the election port.
        SilenceKeepsPlaces,
        /// A zxid after the counter 0xffffffff is taken for one behind a hole.
        CounterMayNotWrap,
        /// A transaction may be longer than members read.
        TxnTooLong,
        /// A connection may have more identities than a leader reads.
        ManyIdentities,
        /// Any number of reads may wait behind a write, and all are answered at once.
        ReadsPileUp,
        /// The pings of a client are not read while its answers wait.
        SlowReaderUnheard,
        /// After its session a connection stays until its client closes it.
        UntakenAnswersStay,
        /// The free space is looked at once a second, however much is written.
        SpaceLookedAtRarely,
        /// A new session is refused like a write when the disk is nearly full.
        SessionsNeedSpace,
        /// No space is kept for a restart.
        NoBallast,
        /// A store whose creation was cut short is taken for a damaged one.
        HalfMadeStoreRefused,
        /// The log is purged before `autopurge.purgeInterval` is over.
        PurgedTooYoung,
        /// Only the first 4 KiB of a backup's manifest are read.
        ManifestReadInPart,
        /// A restore does not look whether the backup reaches the time that it is asked for.
        RestoreBeyondBackup,
    }
    // Only tests that choose the order of two threads notice these.
    OF_THREADS {
        /// Whether a session is closing is asked before the turn of its request.
        ClosingAskedEarly,
    }
}

impl Mistake {
    /// Only tests that change the members notice these.
    pub fn is_about_members(self) -> bool {
        use Mistake::{
            MembersByNewQuorum, MembersByOldQuorum, MembersForgotten, OverlapByNewQuorum,
        };
        matches!(
            self,
            MembersByOldQuorum | MembersByNewQuorum | MembersForgotten | OverlapByNewQuorum
        )
    }

    /// Finds a mistake that a simulator notices.
    pub fn named(name: &str) -> Option<Mistake> {
        let mut all = Mistake::OF_PROTOCOL.iter().chain(Mistake::OF_SERVERS);
        all.find(|mistake| format!("{mistake:?}") == name).copied()
    }
}

#[cfg(any(test, feature = "sim"))]
mod switch {
    use super::Mistake;
    use std::cell::Cell;

    thread_local! {
        static MADE: Cell<Option<Mistake>> = const { Cell::new(None) };
    }

    /// From now on the servers of this thread make this mistake, or none.
    pub fn make(mistake: Option<Mistake>) {
        MADE.set(mistake);
    }

    /// The mistake that this thread makes.
    pub fn made() -> Option<Mistake> {
        MADE.get()
    }

    pub fn makes(mistake: Mistake) -> bool {
        MADE.get() == Some(mistake)
    }
}

#[cfg(any(test, feature = "sim"))]
pub use switch::{made, make, makes};

#[cfg(not(any(test, feature = "sim")))]
pub const fn makes(_: Mistake) -> bool {
    false
}
