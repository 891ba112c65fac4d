//! One-off tasks: a command that runs once, as a job that is derived from another service.

use crate::model::{ContainerSpec, ServiceId, ServiceMode, ServiceSpec};

/// The container label of a one-off task. Its value is the ID of the service that the task is derived from.
pub const ORIGIN_LABEL: &str = "io.orca.one-off";

/// The container label of a one-off task that runs only while its client is attached.
pub const CLIENT_LABEL: &str = "io.orca.one-off.client";

/// The mode of a one-off task's job.
pub const MODE: ServiceMode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };

impl ContainerSpec {
    /// Returns the service that this one-off task is derived from, or `None` for any other container.
    pub fn origin(&self) -> Option<ServiceId> {
        self.labels.get(ORIGIN_LABEL)?.parse().ok()
    }

    /// Returns whether this is a one-off task that runs only while its client is attached.
    pub fn needs_client(&self) -> bool {
        self.labels.contains_key(CLIENT_LABEL) && self.origin().is_some()
    }
}

impl ServiceSpec {
    /// Returns whether this is the job of a one-off task.
    pub fn is_derived(&self) -> bool {
        self.container.origin().is_some()
    }
}
