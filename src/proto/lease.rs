//! The packet with which a Ferrokeeper leader or observer master renews a learner's lease. Java has no such packet, and
//! is never sent one. `zab` decides what the fields mean for the learner.

use bytes::{Buf, BufMut};

use crate::quorum::{NO_ZXID, PacketKind, QuorumPacket};

impl PacketKind {
    pub const LEASE: PacketKind = PacketKind(1010);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// How often the sender pings.
    pub interval_ms: u64,
    /// How many responses to pings the sender has received on this link.
    pub responses: u64,
    /// The arrival of the last of these responses, minus the sender's contact with the quorum. At least 0.
    pub lag_ms: u64,
}

impl Lease {
    pub fn to_packet(self) -> QuorumPacket {
        let mut data = Vec::with_capacity(size_of::<Lease>());
        data.put_u64(self.interval_ms);
        data.put_u64(self.responses);
        data.put_u64(self.lag_ms);
        QuorumPacket::with_data(PacketKind::LEASE, NO_ZXID, data)
    }

    /// A packet that renews nothing, and only shows that the sender is alive.
    pub fn keepalive() -> QuorumPacket {
        QuorumPacket::new(PacketKind::LEASE, NO_ZXID)
    }

    /// `None` for a keepalive, and for malformed data. Later releases may append fields.
    pub fn from_packet(packet: &QuorumPacket) -> Option<Lease> {
        let mut data = packet.data_or_empty();
        Some(Lease {
            interval_ms: data.try_get_u64().ok()?,
            responses: data.try_get_u64().ok()?,
            lag_ms: data.try_get_u64().ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_round_trips_and_a_keepalive_is_no_lease() {
        let lease = Lease {
            interval_ms: 100,
            responses: 7,
            lag_ms: 3,
        };
        assert_eq!(Lease::from_packet(&lease.to_packet()), Some(lease));
        assert_eq!(Lease::from_packet(&Lease::keepalive()), None);
    }
}
