//! The calls to volume plugins that precede a change of the node's records. They happen outside the container state
//! lock, and can be repeated after a crash.

use std::path::Path;

use model::confinement::CONFINED_LABEL;
use model::{ContainerId, ContainerSpec, MountSource, VolumeSpec};
use volume::Volumes;
use volume::plugins::{PluginVolume, SOCKET_DIR};

use super::{ContainerManager, ContainerManagerInner, State};
use crate::record::ContainerRecord;
use crate::{Error, Result};

impl ContainerManagerInner {
    /// Finds or creates the plugin volumes of a new container, so that a wrong driver or option leaves no record.
    /// Anonymous volumes have no name yet, and are created by their first mount.
    pub(super) async fn prepare_plugin_volumes(&self, container: &ContainerSpec) -> Result<()> {
        if container.labels.contains_key(CONFINED_LABEL) {
            return Ok(());
        }

        let volumes = self.executor.volumes();
        for mount in &container.mounts {
            let MountSource::Volume { name, spec, .. } = &mount.source else { continue };
            match name {
                Some(name) if spec.is_plain() => drop(volumes.look_up(name).await),
                Some(name) => self.create_in_plugin(name, spec).await?,
                None => self.check_plugin(&mount.target, spec).await?,
            }
        }
        Ok(())
    }

    async fn check_plugin(&self, name: &str, spec: &VolumeSpec) -> Result<()> {
        let Some(volume) = PluginVolume::of(name, spec) else { return Ok(()) };
        Ok(self.executor.volumes().plugins.check(&volume).await?)
    }

    /// Creates a volume in the plugin that `spec` names, if any, unless the node has a complete record of that name.
    pub(super) async fn create_in_plugin(&self, name: &str, spec: &VolumeSpec) -> Result<()> {
        let volumes = self.executor.volumes();
        let is_needed = volumes.get(name).is_none_or(|known| known.lacks_options_of(spec));
        let Some(volume) = PluginVolume::of(name, spec).filter(|_| is_needed) else { return Ok(()) };

        Volumes::check(name, spec)?;
        self.db.create_volume_key()?;
        Ok(volumes.plugins.create(&volume, spec).await?)
    }

    /// Removes a volume from its old plugin, and creates it in that of `spec`. Either may be the local driver.
    pub(super) async fn recreate_in_plugins(&self, name: &str, spec: &VolumeSpec) -> Result<()> {
        let volumes = self.executor.volumes();
        let old = volumes.get(name).ok_or_else(|| Error::NoSuchVolume(name.into()))?;
        self.check_plugin(name, spec).await?;

        if let Some(volume) = PluginVolume::of(name, &old.spec) {
            volumes.plugins.remove(&volume).await?;
        }
        let Some(volume) = PluginVolume::of(name, spec) else { return Ok(()) };
        Ok(volumes.plugins.create(&volume, spec).await?)
    }

    /// Removes an anonymous volume of the container `id` from its plugin, if it has one. Returns whether the record
    /// may be removed too. A failure must not keep the container from being removed.
    pub(super) async fn remove_anonymous_from_plugin(&self, name: &str, id: ContainerId) -> bool {
        let volumes = self.executor.volumes();
        let Some(volume) = volumes.get(name).and_then(|it| PluginVolume::of(name, &it.spec)) else { return true };
        if self.state.lock().check_volume_unused(name, Some(id)).is_err() {
            return false;
        }

        let removed = volumes.plugins.remove(&volume).await;
        removed.inspect_err(|error| tracing::warn!(%error, "keeping an anonymous volume")).is_ok()
    }

    /// Returns the containers that may serve the plugin volumes of `record`: those that mount the socket directory.
    pub(super) fn plugin_containers(&self, state: &State, record: &ContainerRecord) -> Vec<ContainerId> {
        if self.executor.volumes().get_all(record.volume_names()).iter().all(|volume| volume.spec.driver.is_none()) {
            return Vec::new();
        }

        let is_socket_dir = |path: &str| Path::new(path.trim_start_matches("/var")).starts_with(SOCKET_DIR);
        let records = state.entries.values().map(|entry| &entry.record);
        let plugins =
            records.filter(|it| it.spec.mounts.iter().any(|it| it.writable_path().is_some_and(is_socket_dir)));
        plugins.map(|it| it.id).collect()
    }
}

impl ContainerManager {
    /// Removes an unused volume from its plugin, if it has one, and then from this node. With `force`, a plugin that
    /// does not respond is skipped, and the result is a warning.
    ///
    /// # Errors
    /// Fails if the plugin does, or like [`remove_volume`](Self::remove_volume).
    pub async fn remove_volume_with_data(&self, name: &str, force: bool) -> Result<Option<String>> {
        let volumes = self.shared.executor.volumes();
        let spec = volumes.look_up(name).await.map(|record| record.spec).unwrap_or_default();
        let Some(volume) = PluginVolume::of(name, &spec) else {
            return self.remove_volume(name, force).await.map(|()| None);
        };
        volumes.check_not_bound(name)?;
        self.shared.state.lock().check_volume_unused(name, None)?;

        let warning = match volumes.plugins.remove(&volume).await {
            Ok(()) => None,
            Err(error) if volumes.plugins.is_active(spec.driver_name()) => return Err(error.into()),
            Err(error) if force => Some(format!("{error}; only this node's record of the volume was removed")),
            Err(_) => {
                let driver = spec.driver_name();
                let reason = format!("driver {driver} does not respond; start it, or use --force to forget the volume");
                return Err(Error::Volume { name: name.into(), reason });
            }
        };
        self.remove_volume(name, true).await.map(|()| warning)
    }
}
