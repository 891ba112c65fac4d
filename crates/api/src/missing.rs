//! Says which kind of object a request failed to find, so that clients need not read the error's text.

use tonic::Status;
use tonic::metadata::MetadataValue;

const HEADER: &str = "orca-missing";

/// The kind of object that does not exist, for requests that name several kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Missing {
    Image,
    Network,
    /// A path in a container.
    File,
    /// The manager, on a node that is a worker.
    Manager,
}

impl Missing {
    /// Records this reason in `status`.
    pub fn add_to(self, status: &mut Status) {
        status.metadata_mut().insert(HEADER, MetadataValue::from_static(self.name()));
    }

    /// Returns whether `status` has this reason.
    pub fn is_cause_of(self, status: &Status) -> bool {
        status.metadata().get(HEADER).is_some_and(|value| value == self.name())
    }

    fn name(self) -> &'static str {
        match self {
            Self::Image => "image",
            Self::Network => "network",
            Self::File => "file",
            Self::Manager => "manager",
        }
    }
}
