//! The backup and standby policies of a service, and which of its volumes can have them.

use std::collections::BTreeSet;

use crate::{
    BackupPolicy, Failover, MountSource, POLICIES_MAX, ProjectBackup, Service, ServiceSpec, VolumePolicy,
    VolumeSettings, VolumeSpec, data_volumes, is_per_task,
};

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
    fn select_volume(&self, wanted: Option<&str>) -> Result<&str, String> {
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

    fn volume_mounts(&self) -> impl Iterator<Item = (&str, &VolumeSpec)> {
        self.mounts().filter_map(|mount| match &mount.source {
            MountSource::Volume { name: Some(name), spec, .. } => Some((name.as_str(), spec)),
            _ => None,
        })
    }

    /// Removes the policies that are empty, or whose volume is no longer mounted.
    pub fn drop_unused_volume_policies(&mut self) {
        let mut policies = std::mem::take(&mut self.volume_policies);
        policies.retain(|name, policy| *policy != VolumePolicy::default() && self.mounts_volume(name));
        self.volume_policies = policies;
    }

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

impl Service {
    /// Returns the policies in effect, by the volume's name before its templates are expanded. The newest spec decides,
    /// except for a volume that only the stable revision mounts.
    pub fn volume_policies(&self) -> impl Iterator<Item = (&String, &VolumePolicy)> {
        let serving = self.earlier_stable().into_iter().flat_map(|it| &it.spec.volume_policies);
        self.spec.volume_policies.iter().chain(serving.filter(|(name, _)| !self.spec.mounts_volume(name)))
    }

    /// Returns the backup policies in effect, by the volume's unexpanded name.
    pub fn backup_policies(&self) -> impl Iterator<Item = (&String, &BackupPolicy)> {
        self.volume_policies().filter_map(|(name, policy)| Some((name, policy.backup.as_ref()?)))
    }

    /// Returns the backup policy of the volume with this unexpanded name.
    pub fn backup_policy(&self, volume: &str) -> Option<&BackupPolicy> {
        self.backup_policies().find(|(name, _)| *name == volume).map(|(_, policy)| policy)
    }

    /// Returns the backup policies, if the service belongs to a Compose project.
    pub fn project_backups(&self) -> impl Iterator<Item = ProjectBackup> {
        let policies = self.backup_policies().filter(move |_| self.spec.belongs_to_node() && !self.removing);
        policies.map(move |(volume, policy)| ProjectBackup {
            volume: volume.clone(),
            service: self.spec.name.clone(),
            project: self.spec.container.project_or_stack().map(str::to_owned),
            policy: policy.clone(),
        })
    }
}

impl VolumeSettings {
    /// Parses comma-separated pairs, or `true` for none. `volume` is optional if `service` mounts only one.
    ///
    /// # Errors
    /// Fails if the text is malformed, or does not select one of the service's named volumes.
    pub fn parse(text: &str, service: &ServiceSpec) -> Result<Self, String> {
        Self::parse_with(text, |wanted| service.select_volume(wanted).map(str::to_owned))
    }
}
