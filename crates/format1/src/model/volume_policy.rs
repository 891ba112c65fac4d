//! How the data of a volume is protected: `x-orca-backup` and `x-orca-standby`.
//!
//! A policy is part of each service that mounts the volume, outside its container, so a change replaces no task
//! unless it adds or removes a lease.

mod check;
mod settings;

use std::time::Duration;

use crate::model::Service;

/// The key of a top-level volume that holds a [`BackupPolicy`].
pub const BACKUP_ATTRIBUTE: &str = "x-orca-backup";
/// The key of a top-level volume that holds a [`StandbyPolicy`].
pub const STANDBY_ATTRIBUTE: &str = "x-orca-standby";

/// The backups and the standby copy of one volume.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct VolumePolicy {
    pub backup: Option<BackupPolicy>,
    pub standby: Option<StandbyPolicy>,
}

/// Where and when a volume is backed up (`x-orca-backup`).
#[derive(Clone, PartialEq, Eq)]
pub struct BackupPolicy {
    /// The name of a backup target.
    pub target: String,
    /// A cron expression, as in [`Schedule::cron`].
    pub schedule: String,
    /// An IANA time zone name, for the schedule and the periods of `keep`.
    pub timezone: String,
    pub keep: Retention,
    pub hooks: BackupHooks,
    /// How long the containers may be paused. An attempt that needs longer is abandoned.
    pub max_pause: Duration,
}

/// How many backups to keep. As in `restic forget`, each field keeps the newest backup of that many periods that have
/// one. The newest backup is always kept.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Retention {
    pub last: u32,
    pub hourly: u32,
    pub daily: u32,
    pub weekly: u32,
    pub monthly: u32,
    pub yearly: u32,
}

/// Shell commands that run in a container that mounts the volume. An empty command is skipped.
#[derive(Clone, PartialEq, Eq)]
pub struct BackupHooks {
    /// The key or name of the service whose container runs them. If empty, the oldest running writer does.
    pub service: String,
    /// Runs before the pause. If it fails, so does the backup.
    pub before: String,
    /// Runs after the pause and before the upload, even if an earlier step has failed.
    pub after: String,
    /// The time limit of each command.
    pub timeout: Duration,
}

/// How a volume's copy on another node is kept up to date and promoted (`x-orca-standby`).
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct StandbyPolicy {
    /// The time between the starts of two transfers.
    pub interval: Duration,
    pub failover: Failover,
    /// The longest span of writes that an automatic failover may lose. See [`Self::loss_limit`].
    pub max_loss: Option<Duration>,
    /// How long the containers may be paused. A transfer that needs longer is abandoned.
    pub max_pause: Duration,
}

/// Who promotes a standby copy.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Failover {
    /// An operator, with `orca volume promote`.
    #[default]
    Manual,
    /// The leader, once the lease of the lost node has expired.
    Auto,
}

impl Default for BackupHooks {
    fn default() -> Self {
        Self { service: String::new(), before: String::new(), after: String::new(), timeout: Duration::from_secs(600) }
    }
}

impl Service {
    /// Returns the policies in effect, by the volume's name before its templates are expanded. The newest spec decides,
    /// except for a volume that only the serving revision mounts.
    pub fn volume_policies(&self) -> impl Iterator<Item = (&String, &VolumePolicy)> {
        let serving = self.serving().into_iter().flat_map(|it| &it.spec.volume_policies);
        self.spec.volume_policies.iter().chain(serving.filter(|(name, _)| !self.spec.mounts_volume(name)))
    }
}

impl crate::model::ServiceSpec {
    /// Returns whether the service's own policies put its long-running tasks under a lease. A job gets one with its
    /// next run.
    pub(crate) fn has_failover_lease(&self) -> bool {
        let mut standbys = self.volume_policies.values().filter_map(|policy| policy.standby);
        standbys.any(|it| it.failover == Failover::Auto)
            && !self.mode.is_job()
            && self.mounts().any(|mount| mount.writable_volume().is_some())
    }

    /// Returns whether the container mounts the volume with this unexpanded name.
    pub fn mounts_volume(&self, name: &str) -> bool {
        self.volume_mounts().any(|(own, _)| own == name)
    }
}
