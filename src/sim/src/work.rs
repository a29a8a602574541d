//! The workload of the protocol simulator: a serving leader generates writes, and learners send
//! syncs. Only [`real`](crate::real) serves clients, with the server's own code.

use std::collections::VecDeque;

use base::ids::{Epoch, SessionId, Zxid};
use base::rng::Rng;
use base::time::{PeerTime, WallTime};
use bytes::Bytes;
use datatree::auth::Id;
use datatree::ops::members::Members;
use datatree::ops::outstanding::Pending;
use datatree::ops::{self, Rules, WriteContext};
use datatree::tree::Tree;
use proto::OpCode;
use proto::quorum::{ForwardedRequest, PacketKind, QuorumPacket};
use zab::{Input, Txn};

use crate::checkers::violated;
use crate::network::NodeIx;
use crate::requests;
use crate::workload::MS;
use crate::world::{Event, Phase, World};

/// The state of a member while it serves.
pub(crate) struct Serving {
    pub epoch: Epoch,
    pub leader: Option<Leader>,
    /// When the leader of a later epoch began to serve, on this member's clock.
    pub superseded_at: Option<PeerTime>,
    /// For each outstanding sync, the number of committed transactions when the sync was sent.
    syncs: VecDeque<usize>,
}

pub(crate) struct Leader {
    pub members: Members,
    pending: Pending,
    last: Zxid,
    /// No transaction may have this zxid.
    end: Zxid,
    is_paused: bool,
}

impl Serving {
    pub(crate) fn new(epoch: Epoch, leader: Option<Leader>) -> Serving {
        Serving {
            epoch,
            leader,
            superseded_at: None,
            syncs: VecDeque::new(),
        }
    }

    pub(crate) fn applied(&mut self, zxid: Zxid) {
        if let Some(leader) = &mut self.leader {
            leader.pending.on_applied(zxid);
        }
    }
}

impl Leader {
    pub(crate) fn new(epoch: Epoch, counter_end: u32, members: Members) -> Leader {
        Leader {
            members,
            pending: Pending::default(),
            last: Zxid::new(epoch, 0),
            end: Zxid::new(epoch, counter_end),
            is_paused: false,
        }
    }

    /// Turns a sessionless request into a transaction. Returns `None` if paused, or if the epoch
    /// has no zxid left.
    fn write(
        &mut self,
        tree: &Tree,
        rules: &Rules,
        time: WallTime,
        (op, body): (ops::Write, &[u8]),
    ) -> Option<Txn> {
        let zxid = self.last.next();
        if self.last == self.end || self.is_paused {
            return None;
        }
        self.last = zxid;

        let mut bytes = Vec::new();
        // The transaction at `end` is never used. It only signals to the core that the epoch is
        // exhausted.
        if zxid != self.end {
            let mut context = WriteContext {
                is_remote: true,
                members: Some(&mut self.members),
                tree,
                pending: &mut self.pending,
                rules,
                session: SessionId::NONE,
                session_error: None,
                ephemeral_error: None,
                ids: &[Id::new("super", "")],
                zxid,
                time,
                work_meter: Default::default(),
            };
            ops::write(&mut context, 0, op, body, &mut bytes);
        }
        Some(Txn {
            zxid,
            bytes: Bytes::from(bytes),
        })
    }
}

/// A random write to one of a few znodes. Some writes fail, and become error transactions.
fn random_write(rng: &mut Rng) -> (ops::Write, Vec<u8>) {
    let path = format!("/{}", rng.below(20));
    let data = rng.next_u64().to_be_bytes();
    match rng.below(10) {
        0..4 => {
            let body = requests::create(&path, &data, requests::PERSISTENT);
            (ops::Write::Create, body)
        }
        4 => (ops::Write::Delete, requests::delete(&path, -1)),
        _ => (ops::Write::SetData, requests::set(&path, &data, -1)),
    }
}

impl World {
    /// Makes a member write or sync, and schedules the member's next action.
    pub(crate) fn work(&mut self, node: NodeIx, incarnation: u32) {
        if !self.alive(node, incarnation) {
            return;
        }

        let next = self.now + self.rng.between(1, self.scenario.pause_of_work);
        self.schedule(next, Event::Work(node, incarnation));

        if self.phase == Phase::Settling {
            return;
        }
        let serving = self.servers[node].process.as_ref();
        match serving.and_then(|process| process.serving.as_ref()) {
            Some(serving) if serving.leader.is_some() => self.write_something(node),
            Some(_) => self.ask_for_sync(node),
            None => {}
        }
    }

    pub(crate) fn write_something(&mut self, node: NodeIx) {
        let (op, body) = random_write(&mut self.rng);
        self.write(node, op, &body);
    }

    /// Prepares a write if this server is a serving leader. The transaction is proposed a little
    /// later, as part of a group.
    pub(crate) fn write(&mut self, node: NodeIx, op: ops::Write, body: &[u8]) {
        let server = &mut self.servers[node];
        let incarnation = server.incarnation;
        let time = server.clock(self.now);
        let Some(process) = &mut server.process else {
            return;
        };
        let leader = process.serving.as_mut().and_then(|s| s.leader.as_mut());
        let Some(leader) = leader else { return };

        let txn = leader.write(&process.tree, &self.rules, time, (op, body));
        let is_first = process.group.is_empty();
        process.group.extend(txn);
        if is_first && !process.group.is_empty() {
            let at = self.now + self.rng.below(2 * MS);
            self.schedule(at, Event::Flush(node, incarnation));
        }
    }

    /// Pauses or resumes a leader's writes. Returns the last prepared zxid.
    pub(crate) fn pause_prep(&mut self, node: NodeIx, is_paused: bool) -> Option<Zxid> {
        let serving = self.servers[node].process.as_mut()?.serving.as_mut()?;
        let leader = serving.leader.as_mut()?;
        leader.is_paused = is_paused;
        Some(leader.last)
    }

    fn ask_for_sync(&mut self, node: NodeIx) {
        let committed = self.oracle.truth.committed.len();
        let Some(process) = &mut self.servers[node].process else {
            return;
        };

        if let (Some(serving), Some(upstream)) = (&mut process.serving, process.upstream) {
            serving.syncs.push_back(committed);
            let request = ForwardedRequest {
                session_id: SessionId::NONE,
                cxid: 0,
                op: OpCode::SYNC,
                record: Bytes::from(requests::sync("/")),
            };
            let packet = QuorumPacket::with_data(PacketKind::REQUEST, Zxid::NONE, request.encode());
            self.send(upstream, &packet);
        }
    }

    /// Handles a packet that the core forwards to the driver: a learner's sync request, or the
    /// response to one.
    pub(super) fn handle_forwarded(
        &mut self,
        node: NodeIx,
        link: base::ids::LinkId,
        packet: &QuorumPacket,
        inputs: &mut VecDeque<Input>,
    ) {
        let serving = self.servers[node].process.as_mut();
        let serving = serving.and_then(|process| process.serving.as_mut());

        match (packet.kind, serving) {
            (PacketKind::REQUEST, Some(serving)) if serving.leader.is_some() => {
                // A sync covers everything that was prepared before it.
                self.propose_group(node, inputs);
                inputs.push_back(Input::Sync(link, Zxid::ZERO));
            }
            (PacketKind::SYNC, Some(serving)) if serving.leader.is_none() => {
                let Some(committed) = serving.syncs.pop_front() else {
                    let what =
                        format!("server {node} has the response to a sync that it did not ask for");
                    return self.oracle.fail("sync", what);
                };

                let has = self.oracle.delivery.position(node);
                if has < committed {
                    let what =
                        format!("server {node} has {has} of {committed} transactions after a sync");
                    self.oracle.note(violated("sync", what));
                }
            }
            (kind, _) => {
                let what = format!("server {node} has {kind}, which it cannot serve");
                self.oracle.fail("serving", what);
            }
        }
    }
}
