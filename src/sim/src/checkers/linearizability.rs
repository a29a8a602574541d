//! Writes, and reads after a sync, are linearizable per key: some order of the operations that
//! respects real time explains every response. Uses the Wing and Gong search with Lowe's
//! memoization. An operation without a response may have taken effect at any time after it was
//! sent, or never. Zxids only hint at which order to try first, so the check also catches servers
//! that are all wrong in the same way.

use std::collections::{BTreeMap, HashSet};

use super::{Violation, violated};

const NAME: &str = "linearizability";

/// The search for one key gives up after this many steps.
const STEPS_MAX: usize = 50_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    /// `expected` is the expected version, or -1.
    Set {
        value: u64,
        expected: i32,
    },
    Create {
        value: u64,
    },
    Delete {
        expected: i32,
    },
    Read,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Response {
    Done,
    NoNode,
    Exists,
    BadVersion,
    Found { value: u64, version: i32 },
}

#[derive(Clone, Debug)]
pub struct Operation {
    pub key: u32,
    pub call: Call,
    pub from: u64,
    /// The response, with its arrival time.
    pub response: Option<(u64, Response)>,
    /// Operations are tried in the order of their hints.
    pub hint: i64,
}

/// A key's value and version, or `None` if the key does not exist.
type Register = Option<(u64, i32)>;

fn apply(register: Register, call: Call) -> (Register, Response) {
    match (call, register) {
        (Call::Read, None) => (None, Response::NoNode),
        (Call::Read, Some((value, version))) => (register, Response::Found { value, version }),
        (Call::Create { value }, None) => (Some((value, 0)), Response::Done),
        (Call::Create { .. }, Some(_)) => (register, Response::Exists),
        (_, None) => (None, Response::NoNode),
        (Call::Set { expected, .. } | Call::Delete { expected }, Some((_, version)))
            if expected != -1 && expected != version =>
        {
            (register, Response::BadVersion)
        }
        (Call::Set { value, .. }, Some((_, version))) => {
            (Some((value, version + 1)), Response::Done)
        }
        (Call::Delete { .. }, Some(_)) => (None, Response::Done),
    }
}

/// Returns the number of keys for which the search gave up.
pub fn check(history: &[Operation]) -> Result<usize, Violation> {
    let mut keys: BTreeMap<u32, Vec<&Operation>> = BTreeMap::new();
    for operation in history {
        // A read without a response proves nothing.
        if operation.call != Call::Read || operation.response.is_some() {
            keys.entry(operation.key).or_default().push(operation);
        }
    }

    let mut undecided = 0;
    for (key, mut operations) in keys {
        operations.sort_by_key(|o| (o.response.is_none(), o.hint, o.from));
        match explain(&operations) {
            Some(true) => {}
            None => undecided += 1,
            Some(false) => {
                let mut text = String::new();
                operations.sort_by_key(|o| o.from);
                for o in operations {
                    text.push_str(&format!("\n    {o:?}"));
                }
                violated(NAME, format!("no order explains key {key}:{text}"))?;
            }
        }
    }
    Ok(undecided)
}

/// Whether a linearization exists. `None` if the search gave up.
fn explain(operations: &[&Operation]) -> Option<bool> {
    struct Frame {
        done: Vec<u64>,
        register: Register,
        next: usize,
    }

    let answered = operations.iter().filter(|o| o.response.is_some()).count();
    let has = |done: &[u64], at: usize| done[at / 64] >> (at % 64) & 1 == 1;

    let mut seen: HashSet<(Vec<u64>, Register)> = HashSet::new();
    let mut stack = vec![Frame {
        done: vec![0; operations.len().div_ceil(64)],
        register: None,
        next: 0,
    }];
    let mut left = vec![answered];
    let mut steps = 0;

    while let Some(frame) = stack.last_mut() {
        let to_do = left[left.len() - 1];
        if to_do == 0 {
            return Some(true);
        }

        // An operation cannot come next if it began after another remaining operation had ended.
        let horizon = operations
            .iter()
            .enumerate()
            .filter(|(at, _)| !has(&frame.done, *at))
            .filter_map(|(_, o)| o.response.map(|(until, _)| until))
            .min()
            .unwrap_or(u64::MAX);

        let mut found = None;
        while frame.next < operations.len() {
            let at = frame.next;
            frame.next += 1;
            let o = operations[at];
            if has(&frame.done, at) || o.from > horizon {
                continue;
            }

            let (register, response) = apply(frame.register, o.call);
            match o.response {
                Some((_, seen)) if seen != response => continue,
                // An operation without a response may be left out, so it is only tried where it has
                // an effect.
                None if register == frame.register => continue,
                _ => {}
            }

            let mut done = frame.done.clone();
            done[at / 64] |= 1 << (at % 64);
            if seen.insert((done.clone(), register)) {
                found = Some((done, register, usize::from(o.response.is_some())));
                break;
            }
        }

        steps += 1;
        if steps > STEPS_MAX {
            return None;
        }

        match found {
            Some((done, register, answered)) => {
                stack.push(Frame {
                    done,
                    register,
                    next: 0,
                });
                left.push(to_do - answered);
            }
            None => {
                stack.pop();
                left.pop();
            }
        }
    }
    Some(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn op(call: Call, from: u64, response: Option<(u64, Response)>) -> Operation {
        Operation {
            key: 1,
            call,
            from,
            response,
            hint: 0,
        }
    }

    const CREATE: Call = Call::Create { value: 1 };

    fn set(value: u64) -> Call {
        Call::Set {
            value,
            expected: -1,
        }
    }

    fn found(value: u64, version: i32) -> Response {
        Response::Found { value, version }
    }

    #[test]
    fn concurrent_operations_may_take_effect_in_any_order() {
        let history = [
            op(CREATE, 0, Some((10, Response::Done))),
            op(set(2), 20, Some((50, Response::Done))),
            op(set(3), 20, Some((50, Response::Done))),
            op(Call::Read, 60, Some((70, found(2, 2)))),
        ];
        assert_eq!(check(&history), Ok(0));
    }

    #[test]
    fn stale_read_is_not_linearizable() {
        let history = [
            op(CREATE, 0, Some((10, Response::Done))),
            op(set(2), 20, Some((30, Response::Done))),
            op(Call::Read, 40, Some((50, found(1, 0)))),
        ];
        assert!(check(&history).is_err());
    }

    #[test]
    fn lost_acknowledged_write_is_not_linearizable() {
        let history = [
            op(CREATE, 0, Some((10, Response::Done))),
            op(set(2), 20, Some((30, Response::Done))),
            op(set(3), 40, Some((50, Response::Done))),
            op(Call::Read, 60, Some((70, found(3, 1)))),
        ];
        assert!(check(&history).is_err());
    }

    #[test]
    fn unanswered_write_takes_effect_late_or_never() {
        let mut history = vec![
            op(CREATE, 0, Some((10, Response::Done))),
            op(set(2), 20, None),
            op(Call::Read, 40, Some((50, found(1, 0)))),
            op(Call::Read, 60, Some((70, found(1, 0)))),
        ];
        assert_eq!(check(&history), Ok(0));
        history.push(op(Call::Read, 80, Some((90, found(2, 1)))));
        assert_eq!(check(&history), Ok(0));
        history.push(op(Call::Read, 100, Some((110, found(1, 0)))));
        assert!(check(&history).is_err());
    }

    #[test]
    fn only_one_compare_and_set_of_a_version_succeeds() {
        let cas = |value| Call::Set { value, expected: 0 };
        let history = [
            op(CREATE, 0, Some((10, Response::Done))),
            op(cas(2), 20, Some((50, Response::Done))),
            op(cas(3), 20, Some((50, Response::Done))),
        ];
        assert!(check(&history).is_err());
        let history = [
            op(CREATE, 0, Some((10, Response::Done))),
            op(cas(2), 20, Some((50, Response::BadVersion))),
            op(cas(3), 20, Some((50, Response::Done))),
        ];
        assert_eq!(check(&history), Ok(0));
    }
}
