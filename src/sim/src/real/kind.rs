//! The kinds of scenario.
//!
//! In most worlds anything may fail, so servers may stop serving and clients may lose their
//! sessions. The other kinds are calm: there is one kind of disturbance, which must not cost any
//! server its role or any client its session. In a failover, only the survivors' clients have that
//! promise.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Faults,
    /// One member at a time fails, or hands over its leadership.
    Failover,
    /// Links and disks misbehave, and members may lose their roles: see `sessions`.
    Sessions,
    /// The network, disks and machines are slow at times.
    Slow,
    /// Hostile clients flood, never read, read slowly, or send oversized requests.
    HostileClients,
    /// The bandwidth to a follower is below the write rate.
    LowBandwidth,
    /// A follower's disk stalls for longer than a session timeout, but less than `syncLimit`.
    StalledDisk,
    /// The operator changes the quorum port of a single-member ensemble.
    NewPort,
    /// The operator takes backups, and restores one elsewhere.
    Backups,
    /// The operator restores an earlier snapshot on a standalone server, through the AdminServer.
    Restore,
    /// A client fills the disk of a standalone server. Then another program takes the remaining
    /// space, and the server restarts.
    SmallDisk,
}
