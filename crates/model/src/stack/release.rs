//! The releases of a stack. Each is a whole snapshot, and succeeds or fails as one change.

use std::collections::BTreeMap;

use crate::preview::{Preview, PreviewSettings};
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
    /// The commit that was last deployed with these specs.
    pub source: Option<ReleaseSource>,
    pub previews: Option<PreviewSettings>,
}

/// The Git commit that a release was made from, as its client reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReleaseSource {
    /// The full object name, in hexadecimal.
    pub commit: String,
    /// The first line of the commit's message.
    pub subject: String,
    /// Whether the checkout had changes that the commit lacks.
    pub is_dirty: bool,
}

impl ReleaseSource {
    /// The most characters of a subject.
    const SUBJECT_MAX: usize = 200;

    /// Describes a commit, with as much of its `subject` as can be shown on a line.
    pub fn new(commit: &str, subject: &str, is_dirty: bool) -> Self {
        let subject = subject.chars().filter(|it| !it.is_control()).take(Self::SUBJECT_MAX).collect();
        Self { commit: commit.to_owned(), subject, is_dirty }
    }

    /// Returns whether the commit is a SHA-1 or SHA-256 name, and the subject is as [`Self::new`] leaves it.
    pub fn is_valid(&self) -> bool {
        matches!(self.commit.len(), 40 | 64)
            && self.commit.bytes().all(|it| it.is_ascii_hexdigit())
            && *self == Self::new(&self.commit, &self.subject, self.is_dirty)
    }

    /// Abbreviates the commit as `git describe --always --dirty` does.
    pub fn short(&self) -> String {
        format!("{:.7}{}", self.commit, if self.is_dirty { "-dirty" } else { "" })
    }
}

/// What lists show of a stack with releases.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StackSummary {
    pub name: String,
    /// The commit of the newest release that was not undone.
    pub source: Option<ReleaseSource>,
    /// The commit of the newest release, if that has failed.
    pub failed_source: Option<ReleaseSource>,
    /// The domain of the stack's previews. Empty if it allows none.
    pub preview_domain: String,
    /// Set if the stack is a preview.
    pub preview: Option<Preview>,
    /// The URL of a preview's main route.
    pub url: String,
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
