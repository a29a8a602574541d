//! The broadcast phase of ZAB, without failures. A standalone server is a leader without followers.
//! Knows nothing of sockets, files, or what a write means.
//!
//! A packet has a length, a type, a zxid and padding. In a REQUEST and a PROPOSAL, the session and
//! the client's request follow. The padding makes each packet as long as Java's `QuorumPacket` for
//! a setData.

use anyhow::{Context, Result, bail};
use ferrokeeper_bench::wire;

use super::queue::Queue;

const REQUEST: i32 = 1;
const PROPOSAL: i32 = 2;
const ACK: i32 = 3;
const COMMIT: i32 = 4;

/// The length of a packet's type, zxid and padding.
const fn header_bytes(kind: i32) -> usize {
    match kind {
        // The client's address, as an identity.
        REQUEST => 16 + 19,
        // The transaction's zxid, time and digest.
        PROPOSAL => 16 + 28,
        _ => 16,
    }
}

enum Role {
    /// `acked` has the last zxid that each follower has acknowledged.
    Leader {
        acked: Vec<u64>,
    },
    Follower,
}

pub(crate) struct Replica {
    role: Role,
    /// Unsent packets, for each link.
    outboxes: Vec<Vec<u8>>,
    /// The link of the latest REQUEST. A client waits behind that link, so its packets are sent
    /// first.
    urgent_link: usize,
    /// The proposals after `durable`, as they go to the log.
    group: Vec<u8>,
    /// The session and the request of each proposal after `applied`.
    outstanding: Queue,
    proposed: u64,
    durable: u64,
    committed: u64,
    applied: u64,
}

impl Replica {
    pub(crate) fn leader(followers: usize) -> Replica {
        let acked = vec![0; followers];
        Replica::new(Role::Leader { acked }, followers)
    }

    pub(crate) fn follower() -> Replica {
        Replica::new(Role::Follower, 1)
    }

    fn new(role: Role, links: usize) -> Replica {
        Replica {
            role,
            outboxes: vec![Vec::new(); links],
            urgent_link: 0,
            group: Vec::new(),
            outstanding: Queue::default(),
            proposed: 0,
            durable: 0,
            committed: 0,
            applied: 0,
        }
    }

    /// Starts a write of one of this member's clients.
    pub(crate) fn submit(&mut self, session: u64, request: &[u8]) {
        let payload = [&session.to_be_bytes(), request];
        match self.role {
            Role::Leader { .. } => self.propose(&payload),
            Role::Follower => put_packet(&mut self.outboxes[0], REQUEST, 0, &payload),
        }
    }

    pub(crate) fn receive(&mut self, link: usize, packet: &[u8]) -> Result<()> {
        let kind = wire::i32_at(packet, 0)?;
        let parts = packet.split_at_checked(header_bytes(kind));
        let (header, payload) = parts.context("a packet is too short")?;
        let zxid = u64::from_be_bytes(header[4..12].try_into()?);
        match (&mut self.role, kind) {
            (Role::Leader { .. }, REQUEST) => {
                self.urgent_link = link;
                self.propose(&[payload]);
            }
            (Role::Leader { acked }, ACK) => {
                acked[link] = zxid;
                self.commit();
            }
            (Role::Follower, PROPOSAL) => {
                self.append(&[payload]);
            }
            (Role::Follower, COMMIT) => self.committed = zxid,
            _ => bail!("an unexpected packet of type {kind}"),
        }
        Ok(())
    }

    /// What must be written and synced before `synced` is called.
    pub(crate) fn group(&self) -> &[u8] {
        &self.group
    }

    pub(crate) fn synced(&mut self) {
        self.group.clear();
        let group = self.durable + 1..=self.proposed;
        self.durable = self.proposed;
        match self.role {
            Role::Leader { .. } => self.commit(),
            Role::Follower => {
                group.for_each(|zxid| put_packet(&mut self.outboxes[0], ACK, zxid, &[]));
            }
        }
    }

    /// Passes the session and the request of each write to `each`, once the write is committed and
    /// durable here.
    pub(crate) fn apply(&mut self, mut each: impl FnMut(u64, &[u8]) -> Result<()>) -> Result<()> {
        while self.applied < self.committed.min(self.durable) {
            self.applied += 1;
            let payload = self.outstanding.pop().and_then(<[u8]>::split_first_chunk);
            let (session, request) = payload.context("a proposal without a session")?;
            each(u64::from_be_bytes(*session), request)?;
        }
        Ok(())
    }

    /// Each link's index and unsent packets, in the order in which to send them.
    pub(crate) fn outboxes(&mut self) -> impl Iterator<Item = (usize, &mut Vec<u8>)> {
        let (others, urgent) = self.outboxes.split_at_mut(self.urgent_link);
        (self.urgent_link..).zip(urgent).chain((0..).zip(others))
    }

    fn propose(&mut self, payload: &[&[u8]]) {
        let start = self.append(payload);
        for outbox in &mut self.outboxes {
            outbox.extend_from_slice(&self.group[start..]);
        }
    }

    /// Adds the next proposal to the group, and returns its offset there.
    fn append(&mut self, payload: &[&[u8]]) -> usize {
        let start = self.group.len();
        self.proposed += 1;
        put_packet(&mut self.group, PROPOSAL, self.proposed, payload);
        self.outstanding
            .push(&self.group[start + 4 + header_bytes(PROPOSAL)..]);
        start
    }

    /// Commits the proposals that a majority has synced.
    fn commit(&mut self) {
        let Role::Leader { acked } = &self.role else {
            return;
        };
        let members = acked.iter().chain([&self.durable]);
        let has_quorum = |zxid| {
            let synced = members.clone().filter(|last| **last >= zxid).count();
            2 * synced > acked.len() + 1
        };
        while has_quorum(self.committed + 1) {
            self.committed += 1;
            for outbox in &mut self.outboxes {
                put_packet(outbox, COMMIT, self.committed, &[]);
            }
        }
    }
}

fn put_packet(out: &mut Vec<u8>, kind: i32, zxid: u64, payload: &[&[u8]]) {
    let length = header_bytes(kind) + payload.iter().map(|part| part.len()).sum::<usize>();
    let header_end = out.len() + 4 + header_bytes(kind);
    out.extend_from_slice(&(length as i32).to_be_bytes());
    out.extend_from_slice(&kind.to_be_bytes());
    out.extend_from_slice(&zxid.to_be_bytes());
    out.resize(header_end, 0);
    payload.iter().for_each(|part| out.extend_from_slice(part));
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const NONE: [&str; 0] = [];

    /// Moves the packets of one outbox to the other end of its link, and returns their types.
    fn deliver(from: &mut Replica, outbox: usize, to: &mut Replica, link: usize) -> Vec<i32> {
        let bytes = std::mem::take(&mut from.outboxes[outbox]);
        let mut rest = &bytes[..];
        let mut kinds = Vec::new();
        while let Some((packet, after)) = wire::next_frame(rest).unwrap() {
            to.receive(link, packet).unwrap();
            kinds.push(wire::i32_at(packet, 0).unwrap());
            rest = after;
        }
        kinds
    }

    fn applied(replica: &mut Replica) -> Vec<String> {
        let mut writes = Vec::new();
        let each = |session, request: &[u8]| {
            writes.push(format!("{session} {}", request.escape_ascii()));
            Ok(())
        };
        replica.apply(each).unwrap();
        writes
    }

    fn sync(replica: &mut Replica) {
        assert!(!replica.group().is_empty());
        replica.synced();
    }

    /// With the client's request and its response, these are nine messages.
    #[test]
    fn write_at_follower_takes_seven_packets_and_three_syncs() {
        let mut leader = Replica::leader(2);
        let mut a = Replica::follower();
        let mut b = Replica::follower();
        a.submit(7, b"x");
        assert_eq!(deliver(&mut a, 0, &mut leader, 0), [REQUEST]);
        assert_eq!(deliver(&mut leader, 0, &mut a, 0), [PROPOSAL]);
        assert_eq!(deliver(&mut leader, 1, &mut b, 0), [PROPOSAL]);
        assert!(a.outboxes[0].is_empty(), "no ACK before the sync");
        [&mut leader, &mut a, &mut b].into_iter().for_each(sync);
        assert!(leader.outboxes[0].is_empty(), "no COMMIT without a quorum");
        assert_eq!(applied(&mut leader), NONE);
        assert_eq!(deliver(&mut a, 0, &mut leader, 0), [ACK]);
        assert_eq!(deliver(&mut b, 0, &mut leader, 1), [ACK]);
        assert_eq!(applied(&mut a), NONE);
        assert_eq!(deliver(&mut leader, 0, &mut a, 0), [COMMIT]);
        assert_eq!(deliver(&mut leader, 1, &mut b, 0), [COMMIT]);
        for member in [&mut leader, &mut a, &mut b] {
            assert_eq!(applied(member), ["7 x"]);
            assert!(member.group().is_empty());
            assert!(member.outboxes().all(|(_, outbox)| outbox.is_empty()));
        }
    }

    #[test]
    fn committed_writes_wait_for_the_local_sync() {
        let mut leader = Replica::leader(2);
        let mut slow = Replica::follower();
        let mut fast = Replica::follower();
        leader.submit(1, b"x");
        leader.submit(2, b"y");
        sync(&mut leader);
        deliver(&mut leader, 1, &mut fast, 0);
        sync(&mut fast);
        assert_eq!(deliver(&mut fast, 0, &mut leader, 1), [ACK, ACK]);
        let packets = deliver(&mut leader, 0, &mut slow, 0);
        assert_eq!(packets, [PROPOSAL, PROPOSAL, COMMIT, COMMIT]);
        assert_eq!(applied(&mut slow), NONE);
        sync(&mut slow);
        assert_eq!(applied(&mut slow), ["1 x", "2 y"]);
    }

    #[test]
    fn standalone_applies_after_the_sync() {
        let mut server = Replica::leader(0);
        server.submit(1, b"x");
        assert_eq!(applied(&mut server), NONE);
        sync(&mut server);
        assert_eq!(applied(&mut server), ["1 x"]);
    }
}
