//! The network between servers: a lane per pair for the election port, and links for the quorum
//! port. Data is transferred as bytes, as on a socket. Only a snapshot stream is transferred as a
//! tree.
//!
//! Like TCP, a blocked direction holds back data until the direction is unblocked or the link is
//! closed. Has no notion of time: the world decides when data arrives. Corresponds to Java's
//! `QuorumCnxManager` and the sockets.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use base::ids::LinkId;

use crate::image::Image;

/// The index of a server in the world.
pub(crate) type NodeIx = usize;

#[derive(Clone)]
pub(crate) enum Payload {
    Packet(Vec<u8>),
    /// The snapshot stream after a SNAP packet, including the end marker.
    Stream(Arc<Image>),
    /// The other end closed.
    Fin,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Side {
    Dialler,
    Listener,
}

impl Side {
    pub(crate) fn other(self) -> Side {
        match self {
            Side::Dialler => Side::Listener,
            Side::Listener => Side::Dialler,
        }
    }

    fn at(self) -> usize {
        self as usize
    }
}

/// Identifies a link in the world. Each end has its own [`LinkId`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct WireId(pub u64);

impl WireId {
    pub(crate) fn link(self, side: Side) -> LinkId {
        LinkId(self.0 * 2 + side.at() as u64)
    }

    pub(crate) fn of(link: LinkId) -> (WireId, Side) {
        let side = if link.0.is_multiple_of(2) {
            Side::Dialler
        } else {
            Side::Listener
        };
        (WireId(link.0 / 2), side)
    }
}

#[derive(Clone, Copy)]
pub(crate) struct End {
    pub node: NodeIx,
    pub open: bool,
}

/// One direction of a link.
#[derive(Default)]
pub(crate) struct Pipe {
    pub in_flight: VecDeque<Payload>,
    /// The arrival time of the last payload in flight. Later payloads never arrive earlier.
    pub last_at: u64,
}

pub(crate) struct Wire {
    pub ends: [End; 2],
    /// Indexed by the sending side.
    pub pipes: [Pipe; 2],
}

impl Wire {
    pub(crate) fn end(&self, side: Side) -> &End {
        &self.ends[side.at()]
    }

    pub(crate) fn end_mut(&mut self, side: Side) -> &mut End {
        &mut self.ends[side.at()]
    }

    pub(crate) fn pipe(&mut self, from: Side) -> &mut Pipe {
        &mut self.pipes[from.at()]
    }
}

/// One direction of an election connection. At most one message is queued, and a newer one replaces
/// the queued one.
#[derive(Default)]
pub(crate) struct Lane {
    pub waiting: Option<Vec<u8>>,
    /// The last message, which is resent after a reconnect unless a newer one is queued.
    pub last: Option<Vec<u8>>,
    /// Delivery of the queued message is already scheduled.
    pub busy: bool,
    pub broken: bool,
}

pub(crate) struct Network {
    nodes: usize,
    blocked: Vec<bool>,
    pub lanes: Vec<Lane>,
    pub wires: BTreeMap<WireId, Wire>,
    next_wire: u64,
}

impl Network {
    pub(crate) fn new(nodes: usize) -> Network {
        Network {
            nodes,
            blocked: vec![false; nodes * nodes],
            lanes: (0..nodes * nodes).map(|_| Lane::default()).collect(),
            wires: BTreeMap::new(),
            next_wire: 1,
        }
    }

    pub(crate) fn is_blocked(&self, from: NodeIx, to: NodeIx) -> bool {
        self.blocked[from * self.nodes + to]
    }

    pub(crate) fn block(&mut self, from: NodeIx, to: NodeIx) {
        if from != to {
            self.blocked[from * self.nodes + to] = true;
        }
    }

    pub(crate) fn heal(&mut self) {
        self.blocked.fill(false);
    }

    pub(crate) fn can_talk(&self, a: NodeIx, b: NodeIx) -> bool {
        !self.is_blocked(a, b) && !self.is_blocked(b, a)
    }

    pub(crate) fn lane(&mut self, from: NodeIx, to: NodeIx) -> &mut Lane {
        &mut self.lanes[from * self.nodes + to]
    }

    pub(crate) fn connect(&mut self, dialler: NodeIx, listener: NodeIx) -> WireId {
        let id = WireId(self.next_wire);
        self.next_wire += 1;
        let end = |node| End { node, open: true };
        self.wires.insert(
            id,
            Wire {
                ends: [end(dialler), end(listener)],
                pipes: Default::default(),
            },
        );
        id
    }

    /// Removes links that are closed at both ends.
    pub(crate) fn sweep(&mut self) {
        self.wires
            .retain(|_, wire| wire.ends.iter().any(|end| end.open));
    }

    /// The open link ends of a server, oldest first.
    pub(crate) fn ends_of(&self, node: NodeIx) -> Vec<(WireId, Side)> {
        let mut found = Vec::new();
        for (id, wire) in &self.wires {
            for side in [Side::Dialler, Side::Listener] {
                let end = wire.end(side);
                if end.open && end.node == node {
                    found.push((*id, side));
                }
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_id_names_its_wire_and_side() {
        let wire = WireId(9);
        for side in [Side::Dialler, Side::Listener] {
            assert_eq!(WireId::of(wire.link(side)), (wire, side));
        }
        assert_ne!(wire.link(Side::Dialler), wire.link(Side::Listener));
    }

    #[test]
    fn a_one_way_partition_blocks_one_way() {
        let mut network = Network::new(3);
        network.block(0, 2);
        assert!(network.is_blocked(0, 2) && !network.is_blocked(2, 0));
        assert!(!network.can_talk(0, 2) && network.can_talk(0, 1));
        network.heal();
        assert!(network.can_talk(0, 2));
    }
}
