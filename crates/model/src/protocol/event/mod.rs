//! Events in the format of `docker events`, and the filters that select them.

mod filter;

use std::collections::BTreeMap;

use crate::Timestamp;

pub use filter::{Filters, UnknownFilter};

/// The type of object that an event refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventType {
    Container,
    Image,
    Volume,
    Network,
    /// A service. Only managers emit service, node, secret and config events.
    Service,
    Node,
    Secret,
    Config,
    Daemon,
}

impl EventType {
    /// Returns Docker's name for this event type.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Container => "container",
            Self::Image => "image",
            Self::Volume => "volume",
            Self::Network => "network",
            Self::Service => "service",
            Self::Node => "node",
            Self::Secret => "secret",
            Self::Config => "config",
            Self::Daemon => "daemon",
        }
    }

    /// Parses Docker's name for an event type.
    pub fn from_name(name: &str) -> Option<Self> {
        let all = [
            Self::Container,
            Self::Image,
            Self::Volume,
            Self::Network,
            Self::Service,
            Self::Node,
            Self::Secret,
            Self::Config,
            Self::Daemon,
        ];
        all.into_iter().find(|kind| kind.as_str() == name)
    }

    /// Returns Docker's scope, `local` or `swarm`, for an event of this type with these attributes.
    pub fn scope(self, attributes: &BTreeMap<String, String>) -> &'static str {
        match self {
            // Managers and nodes both report networks. A node that names a network also gives its driver as `type`.
            Self::Network if attributes.contains_key("name") && !attributes.contains_key("type") => "swarm",
            Self::Container | Self::Image | Self::Volume | Self::Network | Self::Daemon => "local",
            Self::Service | Self::Node | Self::Secret | Self::Config => "swarm",
        }
    }
}

/// An event, as shown by `orca events`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeEvent {
    /// The time at which the event occurred.
    pub at: Timestamp,
    /// The type of the affected object.
    pub kind: EventType,
    /// The action, such as `start`, `die` or `health_status: healthy`.
    pub action: String,
    /// The ID of the affected object.
    pub id: String,
    /// The object's name, image and labels, plus attributes specific to the action.
    pub attributes: BTreeMap<String, String>,
}
