//! The bugs that can be injected into a server, one at a time, to check that the tests detect them.
//! Numbers refer to ZOOKEEPER tickets.
//!
//! This module has only their names and the switch. The wrong code is in `src/sim/bugs`, and
//! `compat-tests/with-bugs` puts it into a copy of the sources.

use std::cell::Cell;

macro_rules! injected_bugs {
    ($($list:ident { $($(#[$doc:meta])+ $name:ident,)+ })+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum InjectedBug {
            $($($(#[$doc])+ $name,)+)+
        }

        impl InjectedBug {
            $(pub const $list: &[InjectedBug] = &[$(InjectedBug::$name),+];)+
        }
    };
}

injected_bugs! {
    OF_PROTOCOL {
        /// A follower acknowledges a proposal that is not yet durable (4646, 4785).
        AckBeforeDurable,
        /// The current epoch is persisted before that epoch's history (4643).
        EpochBeforeHistory,
        /// NEWLEADER is acknowledged before the history is durable (3911, 3023).
        JoinBeforeDurable,
        /// ACKEPOCH is sent before the accepted epoch is durable.
        PromiseBeforeDurable,
        /// The same epoch is accepted twice.
        PromiseTwice,
        /// A leader derives the new epoch from the current epoch, ignoring accepted epochs.
        EpochReused,
        /// A DIFF omits the first transaction (2846, 4925).
        DiffSkipsOne,
        /// A transaction is committed as soon as it is durable on the leader.
        CommitWithoutQuorum,
        /// A transaction is delivered as soon as it is durable, committed or not (4882).
        UncommittedDelivered,
        /// A new leader offers only delivered transactions, and forgets the tail of the log (2845).
        LeaderForgetsTail,
        /// A vote carries the last applied zxid instead of the last logged one (2845, 4712).
        VoteByAppliedZxid,
        /// TRUNC is treated as DIFF.
        TruncIgnored,
        /// A snapshot is installed before its stream is complete (3642).
        SnapshotInPart,
        /// The leader serves as soon as the history is durable locally, without waiting for a
        /// quorum.
        LeadsWithoutQuorum,
        /// The response to a sync overtakes earlier transactions.
        SyncOvertakes,
        /// A new configuration takes effect with a quorum of the old members only.
        MembersByOldQuorum,
        /// A new configuration takes effect with a quorum of the new members only.
        MembersByNewQuorum,
        /// A new configuration is acknowledged without writing its file, which records that two
        /// quorums are needed.
        MembersForgotten,
        /// A quorum of the new members alone commits proposals made while a reconfiguration is
        /// pending.
        OverlapByNewQuorum,
        /// A follower gets early commits for proposals that are not on the leader's disk yet.
        EarlyCommitBeforeDurable,
        /// A follower gets early commits although it forms no quorum with the leader.
        EarlyCommitWithoutQuorum,
        /// A returning follower has to truncate its early commits.
        EarlyCommitsForgotten,
        /// Members do not compare identities, so the data of another ensemble counts like their
        /// own.
        IdentityIgnored,
        /// Members do not compare timelines, so a history from before a restore counts like their
        /// own.
        TimelinesIgnored,
        /// Members forget who has had data, so a member that lost its data votes like a new one.
        LostDataForgotten,
        /// A member that was restored from an earlier copy votes like one that has kept its data.
        OldCopyVotes,
        /// A lease lasts for half the session timeout.
        LeaseDoubled,
    }
    // Only the whole-server simulator detects these.
    OF_SERVERS {
        /// A read does not wait for earlier writes of its session.
        ReadOvertakesWrite,
        /// The server accepts a client that has seen a later zxid.
        ClientAheadAccepted,
        /// Responses are sent before the watch events of the same transactions.
        EventsLate,
        /// The watches of a reconnecting client are not restored.
        WatchesLeftBehind,
        /// Transactions are applied while watches are still queued for the watch table.
        QueuedWatchesIgnored,
        /// A new leader does not expire the sessions of clients that are gone.
        SessionsForgotten,
        /// A learner does not report session touches to the leader, so live sessions expire.
        TouchesLost,
        /// The sessions of a learner that falls silent expire by their last report, while the
        /// learner still responds.
        MissingReportsIgnored,
        /// An observer master that rejoins relays an observer's report, although a late touch was
        /// lost with the link.
        ReportsOutliveRole,
        /// The same, but the master repeats all touches, unless read-only mode has discarded them.
        ReportsOutliveReadOnlyMode,
        /// An observer master drops the touches of sessions that it does not know, and learns of a
        /// new session only after its own fsync.
        UnappliedSessionNotRelayed,
        /// A member that starts to serve reports all sessions as touched.
        RejoinTouchesSessions,
        /// A touch that is reported late, or again, starts the session's timeout anew.
        LateTouchCountsAsNew,
        /// Each new leader gives every session a full timeout.
        ElectionRestartsTimeouts,
        /// A new leader counts the time without a quorum against the sessions.
        OutageCountsAsSilence,
        /// A member closes its connections as early after a silence as after a broken link.
        ShortHoldInSilence,
        /// Pings and leases queue behind proposals.
        PingsBehindProposals,
        /// A leader writes the log on a thread that serves clients, which go unanswered while the
        /// disk stalls.
        LeaderWritesInline,
        /// A server responds to its own clients' sync immediately.
        SyncIsARead,
        /// A session is closed as a local session while its upgrade is in flight (3471).
        StaleUpgrade,
        /// Transactions are reported as durable before they are written.
        DurableTooSoon,
        /// The log is written, but not synced.
        LogNotSynced,
        /// A new file of the log is synced, but the directory with its name is not.
        DirectoryNotSynced,
        /// A learner matches transactions to forwarded writes by the client's xid, which can
        /// restart.
        ForwardedByXid,
        /// A write that was committed during an election is resent all the same.
        DeliveredWriteResent,
        /// A connection's undecided writes are resent newest first.
        ResentOutOfOrder,
        /// A member ignores fences, and so resends the writes of a session that has resumed
        /// elsewhere.
        MovedSessionResends,
        /// The `initialize` file is never removed, so a member that lost its disk votes.
        InitializeStays,
        /// A closeSession transaction can exceed the size that members accept.
        SessionEndsTooLong,
        /// A server that is not in the configuration refuses to start.
        RemovedMemberRefused,
        /// A member that has lost contact with the quorum keeps responding to its clients.
        LeaseIgnored,
        /// A former leader keeps deleting containers as a follower, mixing these writes into the
        /// groups from the new leader.
        ExLeaderWrites,
        /// A standalone server keeps deleting containers while a restore replaces the tree.
        WritesDuringRestore,
        /// The log is purged during a learner's sync, and the learner gets only the remainder.
        PurgedLogSkipped,
        /// Deleting a znode that is missing from a snapshot does not update the parent.
        ParentMissesDelete,
        /// A follower writes the log on the link's task, and goes silent while the disk stalls.
        LinkWaitsForDisk,
        /// A follower's ACK timeout starts before the proposal has reached the follower.
        LateFromProposal,
        /// A leader that stays leader does not check whether the quorum port changed.
        LeaderKeepsOldPort,
        /// Idle connections keep their slots on the election port.
        IdleConnectionsKeepSlots,
        /// The zxid after counter 0xffffffff is treated as a gap.
        CounterMayNotWrap,
        /// A transaction can exceed the size that members accept.
        TxnTooLong,
        /// A connection can have more identities than a leader accepts.
        ManyIdentities,
        /// Any number of reads can queue behind a write, and all are executed at once.
        ReadsPileUp,
        /// A client's pings are not read while responses are unsent.
        SlowReaderPingsIgnored,
        /// After the session ends, a connection stays open until the client closes it.
        ConnectionOutlivesSession,
        /// Free space is checked only once a second, regardless of the write rate.
        SpaceCheckedRarely,
        /// A new session is refused like a write when the disk is nearly full.
        SessionsNeedSpace,
        /// No disk space is reserved for a restart.
        NoBallast,
        /// The log is purged before `autopurge.purgeInterval` has elapsed.
        PurgedTooYoung,
        /// Only the first 4 KiB of a backup's manifest are read.
        ManifestReadInPart,
        /// A restore does not check that the backup covers the requested time.
        RestoreBeyondBackup,
    }
    // The model of sessions detects these.
    OF_MODEL {
        /// A learner's contact is the arrival of the LEASE.
        LeaseCountsFromItsArrival,
        /// A LEASE covers reports whose touches no quorum knows yet.
        LeaseBeforeQuorumKnows,
        /// A report counts as having all touches up to its arrival.
        ReportCompleteUpToItsArrival,
        /// A member that starts to serve does not repeat its unconfirmed touches.
        LostTouchesNotRepeated,
        /// A new leader does not wait for the silences of a quorum.
        NewLeaderTrustsItsOwnTimes,
        /// A new leader expires a session one timeout after the last touch that a quorum knows.
        EarlierLeasesIgnored,
        /// Only the leader of the time knows that a session has resumed.
        FenceIsNoTouch,
        /// A restarted member's reports replace those of its previous process.
        RestartKeepsLessee,
        /// A new leader trusts the silences from a mixed ensemble.
        TimeoutsContinueBesideJava,
        /// A member drops its lease beside a Java learner of which no quorum knows.
        LeaseWaivedEarly,
    }
    // Only tests that control the interleaving of two threads detect these.
    OF_THREADS {
        /// Whether a session is closing is checked before its request takes the prep lock.
        ClosingCheckedEarly,
        /// Admission looks for waiters before it releases a permit's bytes.
        WaitersCheckedEarly,
        /// The holder of the combining lock does not look for new work after it unlocks.
        CombinerLeavesEarly,
        /// A touch checks whether its session is queued for a report before it stores its time.
        TouchMarkCheckedEarly,
        /// The marks of the watch queues are cleared after the queues were emptied.
        WatchMarksClearedLate,
    }
}

/// Whether this build has the wrong code.
pub const HAS_BUGS: bool = false;
/// What to do if it has not.
pub const NO_BUGS: &str = "this build has no bugs to inject: run the command with `compat-tests/with-bugs` in place of `cargo`";

thread_local! {
    static ENABLED: Cell<Option<InjectedBug>> = const { Cell::new(None) };
}

/// Injects this bug, or none, into the servers on this thread.
pub fn inject(bug: Option<InjectedBug>) {
    assert!(HAS_BUGS || bug.is_none(), "{NO_BUGS}");
    ENABLED.set(bug);
}

/// The bug that is injected on this thread.
pub fn injected() -> Option<InjectedBug> {
    ENABLED.get()
}

pub fn is_enabled(bug: InjectedBug) -> bool {
    ENABLED.get() == Some(bug)
}

impl InjectedBug {
    /// Whether only tests with reconfigurations detect this bug.
    pub fn needs_reconfig(self) -> bool {
        use InjectedBug::{
            MembersByNewQuorum, MembersByOldQuorum, MembersForgotten, OverlapByNewQuorum,
        };
        matches!(
            self,
            MembersByOldQuorum | MembersByNewQuorum | MembersForgotten | OverlapByNewQuorum
        )
    }

    /// Looks up a bug by name, among those that the simulators detect.
    pub fn named(name: &str) -> Option<InjectedBug> {
        let mut all = InjectedBug::OF_PROTOCOL
            .iter()
            .chain(InjectedBug::OF_SERVERS);
        all.find(|bug| format!("{bug:?}") == name).copied()
    }
}
