//! The role that is being served, and what members tell each other in a role beside ZAB: when
//! clients were heard (`sessions`), and what the members support (`extensions`). Both keep some
//! knowledge for the next role.

mod extensions;
mod hand_over;
mod sessions;

use std::collections::BTreeMap;
use std::time::Instant;

use base::ids::{LinkId, ServerId, SessionId};
use context::Context;
pub(crate) use extensions::{Extensions, Served};
pub(crate) use hand_over::HandOvers;
pub(crate) use sessions::Sessions;
use zab::Status;

use crate::driver::Task;
use crate::links::LearnerPort;
use crate::settings::Settings;
use crate::status::Acks;

/// The driver's state that exists in one role only. Replaced at each [`zab::Output::Became`]. A
/// role's tasks end with the role.
pub(crate) enum DriverRole {
    Looking {
        /// Starts read-only mode if no leader is found in time.
        read_only_timer: Option<Task>,
    },
    Leading {
        since: Instant,
        learners: Learners,
        acks: Acks,
        /// The sessions that are being closed because the data was restored from a backup.
        restored: Option<Vec<SessionId>>,
    },
    Following {
        /// The latest connection attempt.
        dialing: Option<Task>,
        observers: Learners,
    },
    Observing {
        dialing: Option<Task>,
    },
}

/// The members that learn from this one.
#[derive(Default)]
pub(crate) struct Learners {
    pub port: LearnerPort,
    /// The link on which each learner has last served.
    last_links: BTreeMap<ServerId, LinkId>,
}

impl DriverRole {
    pub(crate) fn new(status: Status, settings: &Settings, context: &Context) -> DriverRole {
        let metrics = &context.stats.metrics;
        match status {
            Status::Looking => DriverRole::Looking {
                read_only_timer: None,
            },
            Status::Leading => DriverRole::Leading {
                since: Instant::now(),
                learners: Learners::default(),
                acks: Acks::new(settings.ack_logging_frequency, settings.id, metrics),
                restored: None,
            },
            Status::Following(_) => DriverRole::Following {
                dialing: None,
                observers: Learners::default(),
            },
            Status::Observing(_) => DriverRole::Observing { dialing: None },
        }
    }

    pub(crate) fn learners(&mut self) -> Option<&mut Learners> {
        match self {
            DriverRole::Leading { learners, .. } => Some(learners),
            DriverRole::Following { observers, .. } => Some(observers),
            DriverRole::Looking { .. } | DriverRole::Observing { .. } => None,
        }
    }

    /// Records that a learner serves on this link. Returns the learner's previous link.
    pub(crate) fn on_joined(&mut self, server: ServerId, link: LinkId) -> Option<LinkId> {
        self.learners()?.last_links.insert(server, link)
    }

    /// Handles a link that is down. Returns the learner that served on the link, unless the learner
    /// has a newer link.
    pub(crate) fn on_left(&mut self, link: LinkId) -> Option<ServerId> {
        if let DriverRole::Leading { acks, .. } = self {
            acks.on_left(link);
        }
        let mut last_links = self.learners()?.last_links.iter();
        last_links.find_map(|(server, last)| (*last == link).then_some(*server))
    }
}
