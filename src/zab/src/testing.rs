//! Drives a peer's [`leases`] machine for tests and the protocol simulator, as `quorum` does for
//! the server.

use base::ids::{LinkId, Zxid};
use base::time::{PeerTime, SessionTime, millis};
use leases::{Context, Input, Leases, PlainTable};
use proto::quorum::{PacketKind, QuorumPacket, Touch};

use crate::{Output, Peer};

/// A lease machine with a session table in memory.
#[derive(Debug, Default)]
pub struct PlainLeases {
    pub machine: Leases,
    pub sessions: PlainTable,
}

impl PlainLeases {
    pub fn contact(&self) -> Option<PeerTime> {
        Some(PeerTime::from_millis(self.machine.contact()?.as_millis()))
    }

    /// Steps the machine with one of the peer's outputs, and returns the packets to send. `None` if
    /// that output is not for the machine.
    pub fn execute(
        &mut self,
        now: PeerTime,
        peer: &Peer,
        output: &Output,
    ) -> Option<Vec<(LinkId, QuorumPacket)>> {
        let input = match output {
            Output::Leases(input) => input.clone(),
            Output::AnswerPing(_, zxid) => Input::Report {
                is_response: *zxid != Zxid::NONE,
            },
            Output::Forwarded(link, packet)
                if matches!(packet.kind, PacketKind::PING | PacketKind::SESSIONS) =>
            {
                Input::from_packet(*link, packet)?
            }
            _ => return None,
        };

        let mut out = Vec::new();
        let mut ctx = Context {
            now: SessionTime::from_millis(now.as_millis()),
            settings: &peer.lease_settings(millis(i32::MAX), usize::MAX),
            voters: peer,
            sessions: &mut self.sessions,
            out: &mut out,
        };
        self.machine.step(input, &mut ctx);

        let packets = out.into_iter().filter_map(|action| match (action, output) {
            (leases::Output::Lease(link, lease), _) => Some((link, lease.to_packet())),
            (leases::Output::Update(link, update), _) => Some((link, update.to_packet())),
            (leases::Output::Report(touches), Output::AnswerPing(link, zxid)) => {
                let data = Touch::encode_all(&touches);
                Some((
                    *link,
                    QuorumPacket::with_data(PacketKind::PING, *zxid, data),
                ))
            }
            _ => None,
        });
        Some(packets.collect())
    }
}
