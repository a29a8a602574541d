//! Chooses the next random request of a worker client.

use proto::OpCode;

use super::{Action, Client, EPHEMERALS_MAX, History, KEYS, LOCK_KEY, RequestKind, Time, path_of};
use crate::checkers::linearizability::Call;
use crate::requests;

impl Client {
    /// A unique value for the next write.
    fn value(&mut self, history: &mut History) -> u64 {
        self.values += 1;
        let value = self.number << 32 | self.values;
        history.effects.sent(value, self.session, self.connection);
        value
    }

    fn create_ephemeral(&mut self, now: Time, acts: &mut Vec<Action>) {
        let name = self.rng.below(EPHEMERALS_MAX);
        let path = self.ephemeral(name);
        let body = requests::create(&path, b"", requests::EPHEMERAL);
        let op = if self.has_extensions && self.rng.chance(500) {
            OpCode::CREATE_IF_NOT_EXISTS
        } else {
            OpCode::CREATE
        };
        self.send(RequestKind::Ephemeral, op, body, now, acts);
    }

    pub(super) fn send_random_request(
        &mut self,
        now: Time,
        history: &mut History,
        acts: &mut Vec<Action>,
    ) {
        if self.look_again && self.ticket.is_some() {
            self.look_again = false;
            let body = requests::children("/lock", true);
            self.send(RequestKind::Rank, OpCode::GET_CHILDREN, body, now, acts);
            return;
        }

        if self.behaviour.many_ephemerals && self.rng.chance(200) {
            return self.create_ephemeral(now, acts);
        }
        if self.rng.chance(self.behaviour.large_nodes) {
            return self.send_large_node_request(now, acts);
        }

        let key = self.rng.below(u64::from(KEYS)) as u32;
        let path = path_of(key);
        let watch = self.rng.chance(500);
        match self.rng.below(100) {
            0..28 => {
                let value = self.value(history);
                let expected = if self.rng.chance(300) {
                    self.rng.below(6) as i32
                } else {
                    -1
                };
                let at = history.begin(key, Call::Set { value, expected }, now);
                let body = requests::set(&path, &value.to_be_bytes(), expected);
                self.send(RequestKind::Write(at), OpCode::SET_DATA, body, now, acts);
            }
            28..42 => {
                let key = if self.rng.chance(200) { LOCK_KEY } else { key };
                let path = path_of(key);
                let value = self.value(history);
                let at = history.begin(key, Call::Create { value }, now);
                let body = requests::create(&path, &value.to_be_bytes(), requests::PERSISTENT);
                self.send(RequestKind::Write(at), OpCode::CREATE, body, now, acts);
            }
            42..46 => {
                let expected = -1;
                let at = history.begin(key, Call::Delete { expected }, now);
                let body = requests::delete(&path, expected);
                self.send(RequestKind::Write(at), OpCode::DELETE, body, now, acts);
            }
            46..50 => {
                let other = (key + 1) % KEYS;
                let first = self.value(history);
                let second = self.value(history);
                let set = |value| Call::Set {
                    value,
                    expected: -1,
                };
                let a = history.begin(key, set(first), now);
                let b = history.begin(other, set(second), now);
                let body = requests::multi(&[
                    (&path, &first.to_be_bytes()),
                    (&path_of(other), &second.to_be_bytes()),
                ]);
                self.send(RequestKind::Pair(a, b), OpCode::MULTI, body, now, acts);
            }
            50..62 => {
                let body = requests::get(&path, watch);
                let what = RequestKind::Read {
                    path,
                    watch,
                    counts: None,
                };
                self.send(what, OpCode::GET_DATA, body, now, acts);
            }
            62..74 => {
                let at = history.begin(key, Call::Read, now);
                self.send(
                    RequestKind::Sync,
                    OpCode::SYNC,
                    requests::sync(&path),
                    now,
                    acts,
                );
                let body = requests::get(&path, false);
                let what = RequestKind::Read {
                    path,
                    watch: false,
                    counts: Some(at),
                };
                self.send(what, OpCode::GET_DATA, body, now, acts);
            }
            74..80 => {
                let body = requests::exists(&path, watch);
                self.send(
                    RequestKind::Exists { path, watch },
                    OpCode::EXISTS,
                    body,
                    now,
                    acts,
                );
            }
            80..86 => {
                let body = requests::children("/lock", watch);
                self.send(
                    RequestKind::Children { watch },
                    OpCode::GET_CHILDREN,
                    body,
                    now,
                    acts,
                );
            }
            86..90 => self.create_ephemeral(now, acts),
            _ => match self.ticket.take() {
                // The client already has a znode in the lock queue, and releases that one first.
                Some(ticket) => {
                    let (op, body) = match self.rng.below(3) {
                        0 if self.has_extensions => {
                            let body = requests::remove_recursive(&ticket);
                            (OpCode::REMOVE_RECURSIVE, body)
                        }
                        1 if self.has_extensions => {
                            (OpCode::TRY_REMOVE, requests::delete(&ticket, -1))
                        }
                        _ => (OpCode::DELETE, requests::delete(&ticket, -1)),
                    };
                    self.send(RequestKind::Release, op, body, now, acts);
                }
                None => {
                    let flags = requests::EPHEMERAL_SEQUENTIAL;
                    let body = requests::create("/lock/n-", b"", flags);
                    self.send(RequestKind::Queue, OpCode::CREATE, body, now, acts);
                }
            },
        }
    }
}
