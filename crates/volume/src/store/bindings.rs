//! Applies the managers' volume bindings to the commands that run on a node.

use std::collections::BTreeMap;

use model::{Mount, MountSource, STACK_LABEL, Timestamp, VolumeBinding, VolumeSpec};

use super::Volumes;
use crate::error::{Error, Result};
use crate::layout::make_dir;
use crate::system::now;

fn services(binding: &VolumeBinding) -> Option<String> {
    (!binding.services.is_empty()).then(|| Vec::from_iter(binding.services.iter().cloned()).join(", "))
}

/// Marks a volume to which a swarm service has written.
const SERVICE_DATA: &str = "service-data";

impl Volumes {
    /// Stores the bindings, and returns whether they have changed. A copy that was given up loses its identity, so that
    /// managers that are restored from a backup cannot take it for the current one.
    pub fn set_bindings(&self, bindings: &BTreeMap<String, VolumeBinding>) -> bool {
        if *self.bindings.lock() == *bindings {
            return false;
        }

        for (name, id) in bindings.iter().filter_map(|(name, binding)| Some((name, binding.abandoned?))) {
            if let Err(error) = self.remove_id(name, id) {
                tracing::error!(volume = name, %error, "failed to remove the identity of an abandoned volume");
            }
        }
        self.bindings.lock().clone_from(bindings);
        true
    }

    pub(super) fn binding(&self, name: &str) -> VolumeBinding {
        self.bindings.lock().get(name).cloned().unwrap_or_default()
    }

    /// Checks that no service is bound to this node's copy of a volume.
    ///
    /// # Errors
    /// Returns [`Error::VolumeBound`].
    pub fn check_not_bound(&self, name: &str) -> Result<()> {
        let services = services(&self.binding(name)).filter(|_| self.get(name).is_some());
        services.map_or(Ok(()), |services| Err(Error::VolumeBound { name: name.into(), services }))
    }

    /// Returns whether a swarm service is bound to this node's copy, or has started on it. The identity or the marker
    /// that shows the latter outlives the service.
    pub fn has_service_data(&self, name: &str) -> bool {
        let has_identity = self.ids.lock().contains_key(name);
        has_identity || !self.binding(name).services.is_empty() || self.home(name).join(SERVICE_DATA).exists()
    }

    /// Records that a swarm service writes to a volume, unless its identity or a stack's label shows that already.
    /// Global services, caches and the volumes of plugins have no identity. Blocks the thread.
    ///
    /// # Errors
    /// Returns [`Error::Io`].
    pub fn mark_service_data(&self, name: &str) -> Result<()> {
        let is_labelled = self.get(name).is_none_or(|volume| volume.spec.labels.contains_key(model::STACK_LABEL));
        let marker = self.home(name).join(SERVICE_DATA);
        if is_labelled || self.ids.lock().contains_key(name) || marker.exists() {
            return Ok(());
        }

        make_dir(&self.home(name))?;
        sys::fs::write_atomic(&marker, b"", 0o600, sys::fs::Durability::Synced).map_err(Error::io("write", &marker))
    }

    /// Returns whether a task has written to this node's copy, although services are bound to another one and this one
    /// was not given up. After a restore, it may have the newest data.
    pub fn may_be_newer(&self, name: &str) -> bool {
        self.binding(name).elsewhere.is_some() && self.ids().contains_key(name)
    }

    /// Gives `stack` a volume without labels or options, if the managers have it on record as the data of that stack's
    /// services, or as its replacement. An import and a lost database both leave a volume without labels.
    pub fn restore_owner(&self, name: &str, stack: &str) {
        let binding = self.binding(name);
        let prefix = format!("{stack}_");
        // The service `shop_eu_db` with the volume `shop_eu_data` may belong to the stack `shop_eu`.
        let longer = name.match_indices('_').map(|(at, _)| &name[..=at]).find(|longer| longer.len() > prefix.len());
        let is_member =
            |service: &String| service.starts_with(&prefix) && longer.is_none_or(|it| !service.starts_with(it));
        let is_own = binding.id.or(binding.replaces).is_some() && binding.services.iter().all(is_member);

        let mut records = self.records.lock();
        if let Some(volume) = records.get_mut(name).filter(|volume| is_own && volume.spec == VolumeSpec::default()) {
            volume.spec.labels.insert(STACK_LABEL.into(), stack.into());
        }
    }

    /// Checks that a standalone container with `mount` would not get another copy than the one that services use.
    ///
    /// # Errors
    /// Returns [`Error::Volume`], which names the node with the data.
    pub fn check_not_elsewhere(&self, mount: &Mount) -> Result<()> {
        let MountSource::Volume { name: Some(name), .. } = &mount.source else { return Ok(()) };
        let binding = self.binding(name);
        let Some(host) = binding.elsewhere.as_ref().filter(|_| binding.services.is_empty()) else { return Ok(()) };

        let reason = format!(
            "services use it on {host}, and a container on this node would not see their data; run it on {host}, \
             use `orca service run SERVICE COMMAND` or `orca volume export -o FILE {name}` on a manager, or choose \
             another volume name"
        );
        Err(Error::Volume { name: name.clone(), reason })
    }

    /// Returns the warning for a standalone container with `mount`, if services use this node's copy of the volume.
    pub fn mount_warning(&self, mount: &Mount) -> Option<String> {
        let MountSource::Volume { name: Some(name), .. } = &mount.source else { return None };
        let binding = self.binding(name);
        let services = services(&binding)?;
        if self.missing().contains(name) {
            return Some(format!("the data of service {services} in volume {name} is missing on this node"));
        }

        let is_shared = self.get(name).is_some_and(|volume| model::has_shared_label(&volume.spec.labels));
        (!mount.read_only && !is_shared).then(|| {
            format!("volume {name} belongs to service {services}; mount it read-only unless the service is stopped")
        })
    }

    /// Returns the volumes that lacked the identity that their services require when they were last read.
    pub fn missing(&self) -> Vec<String> {
        let ids = self.ids();
        let bindings = self.bindings.lock();
        let missing =
            bindings.iter().filter(|(name, binding)| binding.id.is_some_and(|id| ids.get(*name) != Some(&id)));
        missing.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the warning for files that were restored on this node, if services use another node's copy.
    pub fn unused_copy_warning(&self, name: &str) -> Option<String> {
        let host = self.binding(name).elsewhere?;
        Some(format!(
            "services stay with the copy of volume {name} on {host} until you give it up, by removing that node or with \
             `orca volume rm --cluster --accept-data-loss --node {host} {name}`"
        ))
    }

    /// Returns when the files of the services' volumes were replaced, so that their standby copies follow.
    pub fn replaced(&self) -> BTreeMap<String, Timestamp> {
        let ids = self.ids();
        let mut replaced = self.replaced.lock().clone();
        replaced.retain(|name, _| ids.contains_key(name));
        replaced
    }

    /// Makes restored files the data of the services that are bound to this node's copy of the volume.
    ///
    /// # Errors
    /// Returns [`Error::Io`].
    pub fn accept_restored(&self, name: &str) -> Result<()> {
        self.replaced.lock().insert(name.to_owned(), now());
        self.clear_mixed(name)?;
        self.record_disk(name)?;
        self.reload_id(name);
        self.binding(name).id.map_or(Ok(()), |id| self.set_id(name, id))
    }
}
