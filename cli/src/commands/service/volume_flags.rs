//! The `--volume-backup` and `--volume-standby` flags of `orca service create` and `orca service update`.

use model::{ServiceSpec, VolumeSettings};

use crate::error::Result;
use crate::opts::invalid;

/// Flags that add or change the backups and standby copies of volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
pub struct VolumePolicyFlags {
    /// Back up a volume, such as volume=data,target=offsite,schedule=@hourly,keep-daily=14
    #[arg(long, value_name = "SETTINGS")]
    volume_backup: Vec<String>,
    /// Keep a copy of a volume on another node, such as volume=data,interval=30s
    #[arg(long, value_name = "SETTINGS")]
    volume_standby: Vec<String>,
}

impl VolumePolicyFlags {
    /// Changes the settings that the flags name, and keeps the others.
    pub fn apply(&self, spec: &mut ServiceSpec) -> Result<()> {
        for text in &self.volume_backup {
            let refuse = |reason: String| invalid("--volume-backup", text)(reason.into());
            let given = VolumeSettings::parse(text, spec).map_err(refuse)?;
            let policy = spec.volume_policies.entry(given.volume.clone()).or_default();
            policy.backup = Some(given.backup(policy.backup.take()).map_err(refuse)?);
        }

        for text in &self.volume_standby {
            let refuse = |reason: String| invalid("--volume-standby", text)(reason.into());
            let given = VolumeSettings::parse(text, spec).map_err(refuse)?;
            let policy = spec.volume_policies.entry(given.volume.clone()).or_default();
            policy.standby = Some(given.standby(policy.standby).map_err(refuse)?);
        }
        Ok(())
    }
}

/// Flags that turn the backups and standby copies of volumes off.
#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
pub struct VolumePolicyRemovals {
    /// Stop the scheduled backups of a volume
    #[arg(long, value_name = "VOLUME")]
    volume_backup_rm: Vec<String>,
    /// Stop keeping a standby copy of a volume
    #[arg(long, value_name = "VOLUME")]
    volume_standby_rm: Vec<String>,
}

impl VolumePolicyRemovals {
    /// Removes policies from `spec`. `before` is the spec without any flag applied, and must have them.
    pub fn apply(&self, spec: &mut ServiceSpec, before: &ServiceSpec) -> Result<()> {
        let missing = format!(
            "the service has no such setting for this volume: see `orca service inspect --pretty {}`",
            before.name
        );
        for name in &self.volume_backup_rm {
            if before.volume_policies.get(name).is_none_or(|policy| policy.backup.is_none()) {
                return Err(invalid("--volume-backup-rm", name)(missing.into()));
            }
            spec.volume_policies.entry(name.clone()).or_default().backup = None;
        }

        for name in &self.volume_standby_rm {
            if before.volume_policies.get(name).is_none_or(|policy| policy.standby.is_none()) {
                return Err(invalid("--volume-standby-rm", name)(missing.into()));
            }
            spec.volume_policies.entry(name.clone()).or_default().standby = None;
        }

        spec.drop_unused_volume_policies();
        Ok(())
    }
}
