//! How the data of a volume is protected: `x-orca-backup` and `x-orca-standby`.
//!
//! A policy is part of each service that mounts the volume, outside its container, so a change replaces no task
//! unless it adds or removes a lease.

mod method;
mod settings;
#[cfg(test)]
mod tests;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Schedule;
pub use settings::VolumeSettings;

/// The key of a top-level volume that holds a [`BackupPolicy`].
pub const BACKUP_ATTRIBUTE: &str = "x-orca-backup";
/// The key of a top-level volume that holds a [`StandbyPolicy`].
pub const STANDBY_ATTRIBUTE: &str = "x-orca-standby";

/// The maximum number of volumes with a policy in one service.
pub(crate) const POLICIES_MAX: usize = 64;

/// The backups and the standby copy of one volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumePolicy {
    pub backup: Option<BackupPolicy>,
    pub standby: Option<StandbyPolicy>,
}

/// Where and when a volume is backed up (`x-orca-backup`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
    #[serde(default)]
    pub method: BackupMethod,
    /// Patterns of the paths that are left out, as in a `.dockerignore` file at the volume's root.
    #[serde(default)]
    pub exclude: Vec<String>,
}

/// How a backup gets the data of a volume that containers write to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BackupMethod {
    /// Copies the files as they are at one instant, for which the writers are paused.
    #[default]
    Pause,
    /// Reads the files while they may change (`pause: false`).
    Live,
    /// Stores the output of a command instead of the files.
    Dump(DumpCommands),
}

/// The commands that save and load a dump. They run without a shell, in the same container as the hooks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DumpCommands {
    /// Writes the dump to its standard output.
    pub dump: Vec<String>,
    /// Reads the dump from its standard input.
    pub restore: Vec<String>,
}

/// How many backups to keep. As in `restic forget`, each field keeps the newest backup of that many periods that have
/// one. The newest backup is always kept.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Retention {
    pub last: u32,
    pub hourly: u32,
    pub daily: u32,
    pub weekly: u32,
    pub monthly: u32,
    pub yearly: u32,
}

/// Shell commands that run in a container that mounts the volume. An empty command is skipped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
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
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Failover {
    /// An operator, with `orca volume promote`.
    #[default]
    Manual,
    /// The leader, once the lease of the lost node has expired.
    Auto,
}

/// The default of both `max_pause` settings.
pub const DEFAULT_MAX_PAUSE: Duration = Duration::from_secs(5);

impl BackupPolicy {
    /// Creates a policy with one backup each day and the default retention.
    pub fn new(target: impl Into<String>) -> Self {
        Self {
            target: target.into(),
            schedule: "@daily".into(),
            timezone: "UTC".into(),
            keep: Retention::DEFAULT,
            hooks: BackupHooks::default(),
            max_pause: DEFAULT_MAX_PAUSE,
            method: BackupMethod::Pause,
            exclude: Vec::new(),
        }
    }

    /// Returns the schedule in the form that computes its occurrences.
    pub fn to_schedule(&self) -> Schedule {
        Schedule { timezone: self.timezone.clone(), ..Schedule::new(&self.schedule) }
    }
}

impl Retention {
    /// What a policy without `keep` keeps.
    pub const DEFAULT: Self = Self { last: 0, hourly: 24, daily: 14, weekly: 8, monthly: 12, yearly: 0 };
    /// The upper limit of the sum of the fields.
    pub const MAX: u32 = 1000;
}

impl Default for BackupHooks {
    fn default() -> Self {
        Self { service: String::new(), before: String::new(), after: String::new(), timeout: Duration::from_secs(600) }
    }
}

impl Default for StandbyPolicy {
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(60),
            failover: Failover::Manual,
            max_loss: None,
            max_pause: DEFAULT_MAX_PAUSE,
        }
    }
}

impl StandbyPolicy {
    /// Returns `max_loss`, which defaults to three intervals and at least five minutes.
    pub fn loss_limit(&self) -> Duration {
        self.max_loss.unwrap_or(self.interval.saturating_mul(3).max(Duration::from_secs(300)))
    }
}
