//! The client's watches: which events to deliver, and which watches to re-register after a
//! reconnect. Corresponds to Java's `ZKWatchManager`.

use std::collections::BTreeSet;

use base::ids::Zxid;
use proto::client::SetWatches2;
use proto::{ErrorCode, EventType, Text};

/// Path bytes after which a setWatches packet is split, as in Java.
const PACKET_BYTES: usize = 128 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchKind {
    Data,
    Exists,
    Children,
    Persistent,
    Recursive,
}

/// How a successful request changes the watches.
pub(crate) enum Registration {
    /// Adds a watch. The path includes the chroot.
    Add(WatchKind, String),
    /// Adds a data watch if the znode exists, and an exists watch if not.
    AddExists(String),
    /// With `local` the watches are removed even without a connection.
    Remove {
        kinds: &'static [WatchKind],
        path: String,
        local: bool,
    },
}

#[derive(Default)]
pub(crate) struct Watches {
    sets: [BTreeSet<String>; 5],
}

impl Watches {
    fn set(&mut self, kind: WatchKind) -> &mut BTreeSet<String> {
        &mut self.sets[kind as usize]
    }

    /// Updates the watches when a request completes. Returns an event for each kind of watch
    /// removed. A removal that matches no watch fails with `NO_WATCHER`.
    pub(crate) fn on_response(
        &mut self,
        registration: Registration,
        result: ErrorCode,
    ) -> Result<Vec<(EventType, String)>, ErrorCode> {
        match registration {
            Registration::Add(kind, path) if result.is_ok() => {
                self.set(kind).insert(path);
            }
            Registration::AddExists(path) if result.is_ok() => {
                self.set(WatchKind::Data).insert(path);
            }
            Registration::AddExists(path) if result == ErrorCode::NO_NODE => {
                self.set(WatchKind::Exists).insert(path);
            }
            Registration::Remove { kinds, path, local }
                if result.is_ok() || (local && result == ErrorCode::CONNECTION_LOSS) =>
            {
                let mut told = Vec::new();
                for kind in kinds {
                    if self.set(*kind).remove(&path) {
                        let event = match kind {
                            WatchKind::Data | WatchKind::Exists => EventType::DATA_WATCH_REMOVED,
                            WatchKind::Children => EventType::CHILD_WATCH_REMOVED,
                            _ => EventType::PERSISTENT_WATCH_REMOVED,
                        };
                        told.push((event, path.clone()));
                    }
                }

                told.dedup();
                return if told.is_empty() {
                    Err(ErrorCode::NO_WATCHER)
                } else {
                    Ok(told)
                };
            }
            _ => {}
        }
        Ok(Vec::new())
    }

    /// Returns whether the event matches a watch of this client, and removes matching one-shot
    /// watches.
    pub(crate) fn fire(&mut self, kind: EventType, path: &str) -> bool {
        let once: &[WatchKind] = match kind {
            EventType::NODE_CREATED | EventType::NODE_DATA_CHANGED => {
                &[WatchKind::Data, WatchKind::Exists]
            }
            EventType::NODE_CHILDREN_CHANGED => &[WatchKind::Children],
            EventType::NODE_DELETED => &[WatchKind::Data, WatchKind::Exists, WatchKind::Children],
            _ => &[],
        };

        let mut is_watched = false;
        for kind in once {
            is_watched |= self.set(*kind).remove(path);
        }
        is_watched |= self.set(WatchKind::Persistent).contains(path);

        let mut tops = self.set(WatchKind::Recursive).iter();
        let is_below = tops.any(|top| crate::path::is_within(path, top));
        is_watched || (is_below && kind != EventType::NODE_CHILDREN_CHANGED)
    }

    /// The packets that re-register the watches on a new connection.
    pub(crate) fn set_watches_packets(&self, zxid: Zxid) -> Vec<SetWatches2<'static>> {
        let mut packets = Vec::new();
        let mut lists: [Vec<Text<'static>>; 5] = Default::default();
        let mut bytes = 0;
        let pack = |lists: &mut [Vec<Text<'static>>; 5]| {
            let [data, exist, child, persistent, recursive] = std::mem::take(lists);
            SetWatches2 {
                relative_zxid: zxid,
                data_watches: Some(data),
                exist_watches: Some(exist),
                child_watches: Some(child),
                persistent_watches: Some(persistent),
                persistent_recursive_watches: Some(recursive),
            }
        };

        for (kind, paths) in self.sets.iter().enumerate() {
            for path in paths {
                lists[kind].push(Text::from(path.clone()));
                bytes += path.len();
                if bytes >= PACKET_BYTES {
                    packets.push(pack(&mut lists));
                    bytes = 0;
                }
            }
        }
        if lists.iter().any(|list| !list.is_empty()) {
            packets.push(pack(&mut lists));
        }
        packets
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn add(watches: &mut Watches, kind: WatchKind, path: &str) {
        let told = watches.on_response(Registration::Add(kind, path.to_owned()), ErrorCode::OK);
        assert_eq!(told, Ok(Vec::new()));
    }

    #[test]
    fn standard_watch_fires_once() {
        let mut watches = Watches::default();
        add(&mut watches, WatchKind::Data, "/a");
        assert!(!watches.fire(EventType::NODE_CHILDREN_CHANGED, "/a"));
        assert!(!watches.fire(EventType::NODE_DATA_CHANGED, "/b"));
        assert!(watches.fire(EventType::NODE_DATA_CHANGED, "/a"));
        assert!(!watches.fire(EventType::NODE_DATA_CHANGED, "/a"));
    }

    #[test]
    fn persistent_and_recursive_watches_keep_firing() {
        let mut watches = Watches::default();
        add(&mut watches, WatchKind::Persistent, "/p");
        add(&mut watches, WatchKind::Recursive, "/r");
        for _ in 0..2 {
            assert!(watches.fire(EventType::NODE_CHILDREN_CHANGED, "/p"));
            assert!(watches.fire(EventType::NODE_CREATED, "/r/a/b"));
            assert!(watches.fire(EventType::NODE_DELETED, "/r"));
        }
        assert!(!watches.fire(EventType::NODE_CREATED, "/p/a"));
        assert!(!watches.fire(EventType::NODE_CHILDREN_CHANGED, "/r"));
        assert!(!watches.fire(EventType::NODE_CREATED, "/rx"));
    }

    #[test]
    fn removal_reports_removed_watches() {
        let mut watches = Watches::default();
        let remove = |local| Registration::Remove {
            kinds: &[WatchKind::Data, WatchKind::Exists, WatchKind::Children],
            path: "/a".to_owned(),
            local,
        };
        assert_eq!(
            watches.on_response(remove(false), ErrorCode::OK),
            Err(ErrorCode::NO_WATCHER)
        );
        add(&mut watches, WatchKind::Data, "/a");
        add(&mut watches, WatchKind::Children, "/a");
        let lost = ErrorCode::CONNECTION_LOSS;
        assert_eq!(watches.on_response(remove(false), lost), Ok(Vec::new()));
        let told = watches.on_response(remove(true), lost).unwrap();
        let kinds: Vec<EventType> = told.iter().map(|(kind, _)| *kind).collect();
        assert_eq!(
            kinds,
            [
                EventType::DATA_WATCH_REMOVED,
                EventType::CHILD_WATCH_REMOVED
            ]
        );
        assert!(!watches.fire(EventType::NODE_DELETED, "/a"));
    }

    #[test]
    fn set_watches_packets_are_bounded() {
        let mut watches = Watches::default();
        assert!(watches.set_watches_packets(Zxid(7)).is_empty());
        let long = "x".repeat(1000);
        for i in 0..300 {
            add(&mut watches, WatchKind::Exists, &format!("/{long}{i}"));
        }
        add(&mut watches, WatchKind::Recursive, "/r");
        let packets = watches.set_watches_packets(Zxid(7));
        assert_eq!(packets.len(), 3);
        let paths = |packet: &SetWatches2<'_>| packet.exist_watches.as_ref().unwrap().len();
        assert_eq!(packets.iter().map(paths).sum::<usize>(), 300);
        let last = packets.last().unwrap();
        assert_eq!(last.persistent_recursive_watches.as_ref().unwrap().len(), 1);
    }
}
