//! The releases of a stack. Each is a whole snapshot, and succeeds or fails as one change.

use std::collections::BTreeMap;

use crate::{ErrorText, NetworkSpec, SecretId, ServiceSpec, Timestamp, string_enum};

/// One deployment of a stack.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Release {
    /// The stack's name.
    pub stack: String,
    /// The release number, starting at 1.
    pub number: u64,
    pub at: Timestamp,
    /// The user who deployed the release, in the format of [`crate::AuditEvent::actor`].
    pub actor: String,
    /// The number of the earlier release that this one restores, or 0 if it is not a rollback.
    pub rollback_of: u64,
    /// All services of the stack, with their secrets and configs resolved.
    pub services: Vec<ServiceSpec>,
    pub networks: Vec<NetworkSpec>,
    /// The versions of the stack's own secrets that its containers and routes use, by name.
    pub secrets: BTreeMap<String, SecretId>,
    /// The keys of services whose replica count is managed by scaling, not by the stack file.
    pub keep_replicas: Vec<String>,
    /// Whether only the hooks that precede the workloads have been deployed. The next release takes its place.
    pub is_partial: bool,
    pub status: ReleaseStatus,
    /// Which service has failed, and why. The release keeps running while the nodes check its storage.
    pub failure: Option<ErrorText>,
    pub failed_at: Timestamp,
    /// The names of the services that the managers did not roll back, because the release may have changed their data.
    pub kept: Vec<String>,
}

/// How far a release has got.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReleaseStatus {
    #[default]
    Running,
    /// All its services have succeeded.
    Succeeded,
    /// It has failed, and needs a person: a service still has it, or there is no release to return to.
    Paused,
    /// It has failed, and the managers have returned the stack to the last release that succeeded.
    RolledBack,
    /// Another change came before it had succeeded.
    Replaced,
}

string_enum!(
    ReleaseStatus,
    "a release status",
    Running = "running",
    Succeeded = "succeeded",
    Paused = "paused",
    RolledBack = "rolled back",
    Replaced = "replaced"
);

/// What a rollback does with the secrets that have changed since its release.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RollbackSecrets {
    /// It restores those of the last release that succeeded. Going back further is refused, because an old value may
    /// have been revoked.
    #[default]
    Auto,
    Restore,
    Keep,
}

impl Release {
    pub fn has_succeeded(&self) -> bool {
        self.status == ReleaseStatus::Succeeded
    }

    /// Returns the spec that the release gives the service with this full name.
    pub fn service(&self, name: &str) -> Option<&ServiceSpec> {
        self.services.iter().find(|spec| spec.name == name)
    }

    /// Returns whether both releases define the same stack, ignoring the replica counts of services in
    /// `other.keep_replicas` and of autoscaled services, and the restart counters.
    pub fn is_equivalent_to(&self, other: &Self) -> bool {
        let is_same = |(one, two): (&ServiceSpec, &ServiceSpec)| {
            let keeps_count = two.autoscale.is_some() || other.keep_replicas.iter().any(|key| key == two.key());
            let mode = if keeps_count && one.mode.as_str() == two.mode.as_str() { two.mode } else { one.mode };
            one == two || ServiceSpec { mode, force_update: two.force_update, ..one.clone() } == *two
        };

        self.services.len() == other.services.len()
            && self.networks == other.networks
            && self.secrets == other.secrets
            && self.services.iter().zip(&other.services).all(is_same)
    }
}
