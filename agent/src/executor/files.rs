//! Prepares the filesystem of a container that is not running: its secrets, volumes and layers.

use std::sync::Arc;

use image::MergedRoot;
use model::ContainerId;
use model::shim::LOCK_FILE;
use tokio::sync::Mutex;

use super::Executor;
use crate::Result;
use crate::archive::{RootfsSource, StoppedMount};
use crate::mounts::{self, MountContext, SecretPayloads};
use crate::offload::{blocking, on_dedicated_thread};
use crate::paths::Paths;
use crate::record::ContainerRecord;

impl Executor {
    /// Returns the lock that is held while a container starts or its writable layer is modified.
    pub fn start_lock(&self, id: ContainerId) -> Arc<Mutex<()>> {
        self.start_locks.get(id)
    }

    /// Stores the secret and config payloads of a new container.
    ///
    /// # Errors
    /// Returns [`crate::Error::Spec`] if the number of payloads does not match the spec, or [`crate::Error::Io`].
    pub async fn store_payloads(&self, record: &ContainerRecord, contents: SecretPayloads) -> Result<()> {
        contents.check(&record.spec)?;
        if contents.is_empty() {
            return Ok(());
        }

        let paths = self.paths.clone();
        let record = record.clone();
        blocking("storing secrets and configs", move || {
            // Create the bundle directory first, so that the next daemon can find and clean up the payloads if creation
            // is interrupted.
            super::create_dirs(&paths, record.id)?;
            mounts::store_payloads(&paths, &record, &contents)
        })
        .await
    }

    /// Removes the stored payloads and the bundle of a container whose creation failed.
    pub async fn discard_payloads(&self, id: ContainerId) {
        let dirs = [self.paths.memory_files(id), self.paths.bundle(id)];
        let remove = move || dirs.iter().try_for_each(|dir| super::remove_tree(dir));
        if let Err(error) = blocking("removing secrets and configs", remove).await {
            tracing::warn!(container = %id.short(), %error, "failed to remove the files of a container whose creation failed");
        }
    }

    /// Releases a container's references to shared mounts after a run, and unmounts those that are no longer used.
    pub async fn release_mounts(&self, id: ContainerId) {
        // A subpath keeps a plugin's file system busy, so it goes first.
        self.release_host_mounts(id).await;
        self.volumes.plugins.unmount(&id.to_string()).await;
    }

    async fn release_host_mounts(&self, id: ContainerId) {
        if !self.volumes.mounts().has_consumer(&id.to_string()) {
            return;
        }
        let volumes = self.volumes.clone();
        let release = move || {
            volumes.mounts().release(&id.to_string());
            Ok(())
        };
        if let Err(error) = on_dedicated_thread("unmounting volumes", release).await {
            tracing::warn!(container = %id.short(), %error, "failed to unmount the container's volumes");
        }
    }

    /// Returns the container whose scratch volumes `record` uses: the one whose network it joins, or else the main
    /// container of its group.
    pub(super) fn scratch_owner(&self, record: &ContainerRecord) -> ContainerId {
        let joined = record.network.is_shared().then(|| self.networks.netns_owner(record.id)).flatten();
        joined.and_then(|owner| Paths::container_of(&owner.files)).unwrap_or_else(|| record.group_main())
    }

    /// Removes the scratch volumes that belong to a container. Only logs a failure.
    pub async fn discard_scratch(&self, id: ContainerId) {
        let paths = self.paths.clone();
        if let Err(error) = blocking("removing scratch volumes", move || mounts::scratch::remove(&paths, id)).await {
            tracing::warn!(container = %id.short(), %error, "failed to remove the container's scratch volumes");
        }
    }

    /// Registers the mounts in use by a container that the previous daemon started.
    pub fn adopt_mounts(&self, record: &ContainerRecord) {
        let consumer = record.id.to_string();
        self.volumes.adopt(record.volumes.iter().map(|volume| volume.name.as_str()), &consumer);
        let held = self.volumes.mounts();
        for (index, mount) in record.spec.mounts.iter().enumerate() {
            use model::MountSource::{Image, Scratch, Volume};
            if let Volume { subpath: Some(_), .. } | Image { subpath: Some(_), .. } | Scratch { subpath: Some(_), .. } =
                &mount.source
            {
                held.adopt(&held.subpath_point(record.id, index), &consumer);
            }
            if let model::MountSource::Image { id: Some(id), .. } = &mount.source {
                held.adopt(&held.image_point(id), &consumer);
            }
        }
    }

    /// Unmounts all volume and image mounts that no container uses.
    pub async fn unmount_unused(&self) {
        let volumes = self.volumes.clone();
        let cleanup = move || {
            volumes.clean_up();
            Ok(())
        };
        if let Err(error) = blocking("unmounting volumes", cleanup).await {
            tracing::warn!(%error, "failed to unmount unused volumes");
        }
    }

    /// Returns the command that runs the file helper.
    pub fn file_helper_command(&self) -> std::process::Command {
        self.programs.files()
    }

    /// Describes how the file helper should mount a stopped container's layers. Changes persist only if `writable` is
    /// true. Volume filesystems stay mounted until the name `consumer` is released.
    ///
    /// # Errors
    /// Fails if a layer is corrupt or a bind mount source is missing.
    pub async fn stopped_rootfs_source(
        self: Arc<Self>,
        record: ContainerRecord,
        with_mounts: bool,
        writable: bool,
        consumer: String,
    ) -> Result<RootfsSource> {
        let request = Arc::new(());
        let pending = Arc::downgrade(&request);
        on_dedicated_thread("preparing a container's files", move || {
            let image = self.images.get(&record.image_id)?;
            let lower = self.container_layers(&record, &image)?;
            let upper = self.paths.upper(record.id);
            let root = MergedRoot::new(std::iter::once(upper.clone()).chain(lower.iter().cloned()).collect());
            let contents = self.contents.borrow().clone();
            let images = mounts::Images { store: &self.images, unpacker: &self.unpacker };
            let sources = MountContext {
                paths: &self.paths,
                volumes: &self.volumes,
                images,
                root: &root,
                contents: &contents,
                kernel: self.host.kernel,
                hostname: &self.host.hostname,
                architecture: &self.host.architecture,
                consumer: &consumer,
                map: None,
                volumes_have_host_ids: false,
                scratch_owner: self.scratch_owner(&record),
            };

            let points = if with_mounts { mounts::prepare_persistent(&record, &sources) } else { Ok(Vec::new()) };
            // A request that was cancelled during a slow mount has released its consumer too early.
            if pending.strong_count() == 0 {
                self.volumes.release_mounts(&consumer);
            }

            let mut points = points?;
            points.sort_by_key(|point| point.target.split('/').filter(|part| !part.is_empty()).count());
            let mount = |point: crate::bundle::MountPoint| StoppedMount {
                read_only: point.options.iter().any(|option| option == "ro" || option == "rro"),
                source: point.source,
                target: point.target,
            };

            Ok(RootfsSource::Stopped {
                lower,
                upper,
                work: writable.then(|| self.paths.work(record.id)),
                rootfs: self.paths.rootfs(record.id),
                lock: self.paths.bundle(record.id).join(LOCK_FILE),
                mounts: points.into_iter().map(mount).collect(),
                read_only: writable && record.spec.read_only,
            })
        })
        .await
    }

    /// Returns a container's layer directories, for the file helper to read without mounting them.
    ///
    /// # Errors
    /// Fails if a layer is corrupt.
    pub async fn layers_source(self: Arc<Self>, record: ContainerRecord) -> Result<RootfsSource> {
        blocking("preparing a container's layers", move || {
            let image = self.images.get(&record.image_id)?;
            let lower = self.container_layers(&record, &image)?;
            Ok(RootfsSource::Layers { lower, upper: self.paths.upper(record.id) })
        })
        .await
    }

    /// Returns the UID and GID of a container's user, or `None` if neither the container nor its image sets one.
    pub async fn configured_user(self: Arc<Self>, record: ContainerRecord) -> Result<Option<(u32, u32)>> {
        blocking("resolving a container's user", move || {
            let image = self.images.get(&record.image_id)?;
            let name = crate::bundle::user(&record.spec, &image.config.config, &self.host);
            if name.is_empty() {
                return Ok(None);
            }
            let layers = std::iter::once(self.paths.upper(record.id)).chain(self.container_layers(&record, &image)?);
            let user = crate::mounts::user_database(&MergedRoot::new(layers.collect()))?.resolve(&name)?;
            Ok(Some((user.uid, user.gid)))
        })
        .await
    }
}
