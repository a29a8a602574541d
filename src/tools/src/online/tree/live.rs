//! Walks a server's tree in pre-order, with pipelined reads.
//!
//! The znodes that are yet to be visited form a stack. Each round takes a window from the top, and
//! reads in two steps: the ACL and stat, then data and children as far as the stats say that a
//! budget allows. So a narrow tree is pipelined as well as a wide one, and the tool holds only a
//! few megabytes for each level, and the names of pending siblings.
//!
//! A child list is read whole, because the server scans all children for each page of a paged list.

use client::{Client, Response, path};
use datatree::tree::Kind;
use proto::ErrorCode;

use super::source::{Scope, Visit, WalkEntry, Znode};
use super::{retry, sync};
use crate::common::error::Result;

const WINDOW_ZNODES: usize = 256;
/// The budget of a round for data and children. The first znode of a round is read whatever its
/// size.
const ROUND_BYTES: usize = 4 << 20;
/// What a child costs of the budget: reading ahead by more than a few windows gains nothing.
const CHILD_BYTES: usize = ROUND_BYTES / (4 * WINDOW_ZNODES);

enum Slot {
    /// The path and the depth.
    Named(String, usize),
    /// The data or the children are yet to be read.
    Partial(Box<Znode>),
    Ready(WalkEntry),
}

pub(super) fn walk(client: &Client, top: &str, scope: Scope, visit: Visit<'_>) -> Result<()> {
    sync(client)?;

    let mut stack = vec![Slot::Named(top.to_owned(), 0)];
    while !stack.is_empty() {
        let mut window = stack.split_off(stack.len().saturating_sub(WINDOW_ZNODES));
        window.reverse();
        let window = read_stats(client, window)?;
        let window = read_contents(client, window, scope)?;
        stack.extend(window.into_iter().rev());

        while let Some(Slot::Ready(entry)) = stack.pop_if(|slot| matches!(slot, Slot::Ready(_))) {
            visit(entry)?;
        }
    }
    Ok(())
}

/// The result of reading a znode, if the server could tell.
pub(super) enum Found<T> {
    Readable(T),
    Unreadable,
    Missing,
}

impl<T> Found<T> {
    pub(crate) fn of(result: Result<T, ErrorCode>) -> Result<Found<T>, ErrorCode> {
        match result {
            Ok(value) => Ok(Found::Readable(value)),
            Err(ErrorCode::NO_AUTH) => Ok(Found::Unreadable),
            Err(ErrorCode::NO_NODE) => Ok(Found::Missing),
            Err(code) => Err(code),
        }
    }
}

/// Turns the `Named` slots into `Partial` ones, and drops znodes that were deleted since they were
/// listed.
fn read_stats(client: &Client, window: Vec<Slot>) -> Result<Vec<Slot>> {
    let responses: Vec<_> = retry(client, || {
        let begin = |slot: &Slot| match slot {
            Slot::Named(path, _) => Some(client.begin_get_acl(path)),
            _ => None,
        };
        let pending: Vec<_> = window.iter().map(begin).collect();

        let wait = |response: Response<_>| Found::of(response.wait());
        pending
            .into_iter()
            .map(|response| response.map(wait).transpose())
            .collect()
    })?;

    let advance = |pair| match pair {
        (Slot::Named(path, depth), Some(Found::Readable((acl, stat)))) => {
            let mut stat: proto::Stat = stat;
            let kind = Kind::of(stat.ephemeral_owner, Kind::is_ttl(stat.ephemeral_owner));
            if matches!(kind, Kind::Container | Kind::Ttl(_)) {
                stat.ephemeral_owner = 0;
            }
            let data = None;
            Some(Slot::Partial(Box::new(Znode {
                path,
                depth,
                stat,
                kind,
                acl,
                data,
            })))
        }
        (Slot::Named(path, _), Some(Found::Unreadable)) => {
            Some(Slot::Ready(WalkEntry::Unreadable(path)))
        }
        (_, Some(Found::Missing)) => None,
        (slot, _) => Some(slot),
    };

    Ok(window
        .into_iter()
        .zip(responses)
        .filter_map(advance)
        .collect())
}

/// Completes the first `Partial` slots, and inserts their children behind them.
fn read_contents(client: &Client, mut window: Vec<Slot>, scope: Scope) -> Result<Vec<Slot>> {
    let later = window.split_off(within_budget(&window, scope));
    let responses: Vec<_> = retry(client, || {
        let begin = |slot: &Slot| match slot {
            Slot::Partial(znode) => (
                scope.with_data.then(|| client.begin_get_data(&znode.path)),
                is_listed(znode, scope).then(|| client.begin_get_children(&znode.path)),
            ),
            _ => (None, None),
        };
        let pending: Vec<_> = window.iter().map(begin).collect();

        let wait = |(data, names): (Option<Response<_>>, Option<Response<_>>)| {
            let data = data.map(Response::wait).transpose();
            let names = names.map(Response::wait).transpose();
            Found::of(data.and_then(|data| Ok((data, names?))))
        };
        pending.into_iter().map(wait).collect()
    })?;

    let mut slots = Vec::with_capacity(window.len());
    for pair in window.into_iter().zip(responses) {
        match pair {
            (Slot::Partial(mut znode), Found::Readable((data, names))) => {
                let mut names: Vec<String> = names.unwrap_or_default();
                names.sort_unstable();
                if let Some((data, stat)) = data {
                    znode.data = data;
                    znode.stat = stat;
                    // A load relies on this count, and children may have changed between the
                    // responses.
                    znode.stat.num_children = znode.stat.num_children.max(names.len() as i32);
                }

                let parent = znode.path.clone();
                let depth = znode.depth + 1;
                slots.push(Slot::Ready(WalkEntry::Znode(znode)));
                let children = names.iter().map(|name| path::child(&parent, name));
                slots.extend(children.map(|path| Slot::Named(path, depth)));
            }
            (Slot::Partial(znode), Found::Unreadable) => {
                slots.push(Slot::Ready(WalkEntry::Unreadable(znode.path)))
            }
            (Slot::Partial(_), Found::Missing) => {}
            (slot, _) => slots.push(slot),
        }
    }

    slots.extend(later);
    Ok(slots)
}

fn is_listed(znode: &Znode, scope: Scope) -> bool {
    znode.stat.num_children > 0 && znode.depth < scope.depth_max
}

/// How many of the first slots one round completes.
fn within_budget(window: &[Slot], scope: Scope) -> usize {
    let mut bytes = 0;
    let fits = |(at, slot): &(usize, &Slot)| {
        if let Slot::Partial(znode) = slot {
            let count = |number: i32| usize::try_from(number).unwrap_or(0);
            bytes += usize::from(scope.with_data) * count(znode.stat.data_length);
            bytes +=
                usize::from(is_listed(znode, scope)) * count(znode.stat.num_children) * CHILD_BYTES;
        }
        *at == 0 || bytes <= ROUND_BYTES
    };
    window.iter().enumerate().take_while(fits).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_is_bounded_but_always_advances() {
        let taken = |znodes: &[(i32, i32)], with_data| {
            let slot = |&(bytes, children): &(i32, i32)| {
                let mut znode = Znode::example("/a", bytes);
                znode.stat.num_children = children;
                Slot::Partial(Box::new(znode))
            };
            let depth_max = usize::MAX;
            within_budget(
                &Vec::from_iter(znodes.iter().map(slot)),
                Scope {
                    depth_max,
                    with_data,
                },
            )
        };
        assert_eq!(taken(&[(1 << 20, 0); 10], true), 4);
        assert_eq!(taken(&[(1 << 20, 0); 10], false), 10);
        assert_eq!(taken(&[(0, 1_000_000); 10], false), 1);
        assert_eq!(taken(&[(0, 3), (0, 3), (0, 1_000_000)], false), 2);
    }
}
