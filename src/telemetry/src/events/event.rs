//! Defines the events of a server, and the text for each. Anybody who reaches the dashboard may
//! read an event, so an event names no path, user or client.

use std::fmt;
use std::time::Duration;

use base::ids::{Epoch, ServerId};
use base::time::Millis;
use serde::{Deserialize, Serialize};

use crate::client_log::Outage;

/// Longer texts are truncated.
const TEXT_BYTES_MAX: usize = 512;

/// Something that has happened to a server. Members exchange events: the previous release ignores a
/// new field, but drops all events of a member that sends a new variant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum ServerEvent {
    Started,
    /// Recorded at the end of the outage.
    Outage {
        outage: Outage,
        #[serde(rename = "length_ms")]
        length: Millis,
    },
    /// A role has ended for lack of contact with the others, right after a pause of this process.
    DroppedOut,
    LostLeader {
        leader: ServerId,
        why: Text,
    },
    SteppedDown {
        why: Text,
    },
    HandedOver {
        successor: ServerId,
    },
    Elected {
        epoch: Epoch,
    },
    JoinedLeader {
        leader: ServerId,
        epoch: Epoch,
    },
    LearnerJoined {
        member: ServerId,
    },
    Connected {
        member: ServerId,
    },
    Disconnected {
        member: ServerId,
    },
    PlannedStop {
        peer: Text,
    },
    Reconfigured {
        change: Text,
        /// The event concerns the settings, and not the membership.
        #[serde(default)]
        is_reload: bool,
    },
    Drained,
    Undrained,
    AlarmRaised {
        alarm: String,
        severity: Severity,
        why: Text,
    },
    AlarmEnded {
        alarm: String,
        member: Option<ServerId>,
    },
}

base::named_enum! {
    pub enum Severity {
        /// Clients are affected, or data is at risk.
        Critical = "critical",
        Warning = "warning",
    }
}

base::named_enum! {
    /// A group of events, for filters and for the dashboard's colours.
    pub enum EventKind {
        Start = "start",
        Pause = "pause",
        DiskStall = "disk_stall",
        NoLeader = "no_leader",
        /// An epoch has begun. A member that merely loses its leader cannot know whether the others
        /// have too.
        Election = "election",
        Join = "join",
        Departure = "departure",
        Reconfiguration = "reconfiguration",
        Maintenance = "maintenance",
        Critical = "critical",
        Warning = "warning",
        Resolved = "resolved",
    }
}

impl ServerEvent {
    pub fn kind(&self) -> EventKind {
        match self {
            ServerEvent::Started => EventKind::Start,
            ServerEvent::Outage { outage, .. } => match outage {
                Outage::Pause => EventKind::Pause,
                Outage::DiskStall => EventKind::DiskStall,
                Outage::Election => EventKind::NoLeader,
            },
            ServerEvent::Elected { .. } => EventKind::Election,
            ServerEvent::JoinedLeader { .. }
            | ServerEvent::LearnerJoined { .. }
            | ServerEvent::Connected { .. } => EventKind::Join,
            ServerEvent::DroppedOut
            | ServerEvent::LostLeader { .. }
            | ServerEvent::SteppedDown { .. }
            | ServerEvent::Disconnected { .. }
            | ServerEvent::PlannedStop { .. } => EventKind::Departure,
            ServerEvent::Reconfigured { is_reload, .. } if *is_reload => EventKind::Maintenance,
            ServerEvent::Reconfigured { .. } => EventKind::Reconfiguration,
            ServerEvent::HandedOver { .. } | ServerEvent::Drained | ServerEvent::Undrained => {
                EventKind::Maintenance
            }
            ServerEvent::AlarmRaised { severity, .. } => match severity {
                Severity::Critical => EventKind::Critical,
                Severity::Warning => EventKind::Warning,
            },
            ServerEvent::AlarmEnded { .. } => EventKind::Resolved,
        }
    }

    /// The length, if this event is a pause.
    pub fn pause(&self) -> Option<Duration> {
        match self {
            ServerEvent::Outage {
                outage: Outage::Pause,
                length,
            } => Some(length.0),
            _ => None,
        }
    }

    /// Whether this event says why the server has left a role.
    pub fn ends_role(&self) -> bool {
        matches!(
            self,
            ServerEvent::DroppedOut
                | ServerEvent::LostLeader { .. }
                | ServerEvent::SteppedDown { .. }
                | ServerEvent::HandedOver { .. }
        )
    }

    /// Logs a pause, the loss of a leader or of leadership, and a reload. The other events have a
    /// line from the code that detects them, with the addresses, paths or users.
    pub(super) fn log(&self) {
        match self {
            ServerEvent::Outage {
                outage: Outage::Pause,
                ..
            } => tracing::warn!(
                "this server {self}: the process itself did not run. Look for SIGSTOP, swapping, a CPU limit or a \
                 suspended machine"
            ),
            ServerEvent::DroppedOut
            | ServerEvent::LostLeader { .. }
            | ServerEvent::SteppedDown { .. } => {
                tracing::warn!("this server {self}");
            }
            ServerEvent::Reconfigured { is_reload, .. } if *is_reload => {
                tracing::info!("this server {self}");
            }
            _ => {}
        }
    }
}

/// Completes "server 2 ...".
impl fmt::Display for ServerEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ServerEvent::Started => write!(f, "started"),
            ServerEvent::Outage { outage, length } => f.write_str(&outage.describe(*length)),
            ServerEvent::DroppedOut => {
                write!(f, "dropped out of the ensemble because of its own pause")
            }
            ServerEvent::LostLeader { leader, why } => {
                write!(f, "lost the leader, server {leader}: {}", why.0)
            }
            ServerEvent::SteppedDown { why } => write!(f, "gave up leadership: {}", why.0),
            ServerEvent::HandedOver { successor } => {
                write!(f, "took part in a hand-over to server {successor}")
            }
            ServerEvent::Elected { epoch } => write!(f, "became the leader of epoch {epoch}"),
            ServerEvent::JoinedLeader { leader, epoch } => {
                write!(f, "joined server {leader}, the leader of epoch {epoch}")
            }
            ServerEvent::LearnerJoined { member } => {
                write!(f, "brought server {member} up to date")
            }
            ServerEvent::Connected { member } => write!(f, "connected to server {member}"),
            ServerEvent::Disconnected { member } => {
                write!(f, "lost the connection to server {member}")
            }
            ServerEvent::PlannedStop { peer } => {
                write!(f, "learned of a planned stop of {}", peer.0)
            }
            ServerEvent::Reconfigured { change, is_reload } if *is_reload => f.write_str(&change.0),
            ServerEvent::Reconfigured { change, .. } => {
                write!(f, "applied a reconfiguration that {}", change.0)
            }
            ServerEvent::Drained => write!(f, "was drained, and takes no new clients"),
            ServerEvent::Undrained => write!(f, "takes clients again"),
            ServerEvent::AlarmRaised { alarm, why, .. } => {
                write!(f, "raised the alarm {alarm}: {}", why.0)
            }
            ServerEvent::AlarmEnded { alarm, member } => {
                write!(f, "cleared the alarm {alarm}")?;
                member.map_or(Ok(()), |id| write!(f, " about server {id}"))
            }
        }
    }
}

/// A text of bounded length.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Text(String);

impl Text {
    pub fn new(whole: &str) -> Text {
        Text(crate::logging::abridged(whole, TEXT_BYTES_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_text_is_cut_between_characters() {
        let Text(text) = Text::new(&format!("x{}", "é".repeat(TEXT_BYTES_MAX)));
        assert!(text.len() < TEXT_BYTES_MAX + 4 && text.ends_with("é…"));
    }
}
