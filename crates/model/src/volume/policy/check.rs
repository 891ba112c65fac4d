//! Which volumes of a service can have backups and standby copies.

use std::collections::BTreeSet;

use super::POLICIES_MAX;
use crate::{MountSource, ServiceSpec, VolumeSpec, data_volumes, is_per_task};

impl ServiceSpec {
    /// Validates the policies, and checks that they suit their volumes.
    ///
    /// # Errors
    /// Names the first volume whose policy cannot apply, and the reason.
    pub fn validate_volume_policies(&self) -> Result<(), String> {
        if self.volume_policies.len() > POLICIES_MAX {
            return Err(format!("at most {POLICIES_MAX} volumes of a service can have backups or standby copies"));
        }

        for (name, policy) in &self.volume_policies {
            self.select_volume(Some(name.as_str()))?;
            if let Some(backup) = &policy.backup {
                backup.validate().map_err(|reason| format!("invalid backup of volume {name}: {reason}"))?;
                self.check_backup_volume(name)?;
            }
            if let Some(standby) = &policy.standby {
                standby.validate().map_err(|reason| format!("invalid standby of volume {name}: {reason}"))?;
                self.check_standby_volume(name)?;
            }
        }
        Ok(())
    }

    /// Checks that the mounted volume `name` can be backed up.
    ///
    /// # Errors
    /// Fails if the volume has no lasting data on a node.
    pub fn check_backup_volume(&self, name: &str) -> Result<(), String> {
        self.copy_obstacle(name).map_or(Ok(()), |reason| Err(format!("volume {name} cannot be backed up: {reason}")))
    }

    /// Checks that the mounted volume `name` can have a standby copy.
    ///
    /// # Errors
    /// Fails if the volume cannot move to another node with its tasks.
    pub fn check_standby_volume(&self, name: &str) -> Result<(), String> {
        let obstacle = self.copy_obstacle(name).or_else(|| self.standby_obstacle(name));
        obstacle.map_or(Ok(()), |reason| Err(format!("volume {name} cannot have a standby copy: {reason}")))
    }

    fn copy_obstacle(&self, name: &str) -> Option<&'static str> {
        if self.volume_mounts().any(|(own, spec)| own == name && !spec.is_local()) {
            return Some("its files are not on a disk of the node; use a local volume");
        }
        is_per_task(name).then_some("each task gets a new one; name it after {{.Task.Slot}} instead")
    }

    fn standby_obstacle(&self, name: &str) -> Option<&'static str> {
        if !self.is_swarm() || self.belongs_to_node() {
            Some("a Compose project stays on its node; deploy it as a stack, or set the key to false")
        } else if self.mode.is_global() {
            Some("a global service mounts it, and its tasks cannot change nodes; use a backup instead")
        } else if self.volume_mounts().any(|(own, spec)| own == name && !spec.driver_opts.is_empty()) {
            Some("a volume with driver options cannot move; remove them")
        } else if name.contains("{{") && name.contains(".Node.") {
            Some("its name depends on the node; name it after {{.Task.Slot}} instead")
        } else if !data_volumes(self).any(|own| own == name) {
            Some("it is a cache; remove the label io.orca.volume.cache")
        } else {
            None
        }
    }

    /// Returns the mounted volume `wanted`, or the only named volume if `wanted` is `None`.
    pub(super) fn select_volume(&self, wanted: Option<&str>) -> Result<&str, String> {
        let names = Vec::from_iter(BTreeSet::from_iter(self.volume_mounts().map(|(name, _)| name)));
        match (wanted, names.as_slice()) {
            (_, []) => Err("the service mounts no named volume: add one to back it up or copy it".into()),
            (None, [only]) => Ok(*only),
            (None, _) => Err(format!("add volume=NAME to choose one of {}", names.join(", "))),
            (Some(wanted), _) => {
                let found = names.iter().copied().find(|name| *name == wanted);
                found.ok_or_else(|| format!("the service does not mount volume {wanted}, only {}", names.join(", ")))
            }
        }
    }

    pub(super) fn volume_mounts(&self) -> impl Iterator<Item = (&str, &VolumeSpec)> {
        self.mounts().filter_map(|mount| match &mount.source {
            MountSource::Volume { name: Some(name), spec, .. } => Some((name.as_str(), spec)),
            _ => None,
        })
    }
}
