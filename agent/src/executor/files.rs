//! Prepares the filesystem of a container that is not running: its secrets, volumes and layers.

use std::sync::Arc;

use image::MergedRoot;
use image::store::Image;
use model::shim::LOCK_FILE;
use model::{ContainerId, MountSource};
use tokio::sync::Mutex;

use super::{Executor, blocking, patiently};
use crate::Result;
use crate::containers::{Record, VolumeUse};
use crate::files::{Site, StoppedMount};
use crate::mounts::{self, Contents, Sources};

impl Executor {
    /// Returns the lock that is held while a container starts or its writable layer is modified.
    pub fn exclusive(&self, id: ContainerId) -> Arc<Mutex<()>> {
        self.exclusive.of(id)
    }

    /// Stores the secret and config payloads of a new container.
    ///
    /// # Errors
    /// Returns [`crate::Error::Spec`] if the number of payloads does not match the spec, or [`crate::Error::Io`].
    pub async fn hand_over(&self, record: &Record, contents: Contents) -> Result<()> {
        contents.check(&record.spec)?;
        if contents.is_empty() {
            return Ok(());
        }
        let (paths, record) = (self.paths.clone(), record.clone());
        blocking("storing secrets and configs", move || {
            // Create the bundle directory first, so that the next daemon can find and clean up the payloads if creation
            // is interrupted.
            super::make_dirs(&paths, record.id)?;
            mounts::hand_over(&paths, &record, &contents)
        })
        .await
    }

    /// Removes the stored payloads and the bundle of a container whose creation failed.
    pub async fn take_back(&self, id: ContainerId) {
        let dirs = [self.paths.secrets().join(id.to_string()), self.paths.bundle(id)];
        let remove = move || dirs.iter().try_for_each(|dir| super::remove_tree(dir));
        if let Err(error) = blocking("removing secrets and configs", remove).await {
            tracing::warn!(container = %id.short(), %error, "failed to remove the files of a container whose creation failed");
        }
    }

    /// Populates a new container's empty volumes with the image's files at their mount targets.
    ///
    /// As in Docker, other containers can then use the volumes before this container runs. Volumes that are separate
    /// filesystems are mounted and populated when it starts.
    ///
    /// # Errors
    /// Fails if a layer is corrupt or the disk is full.
    pub async fn fill_volumes(self: &Arc<Self>, record: &Record, image: Image) -> Result<()> {
        let stays = |mount: &model::Mount| match &mount.source {
            MountSource::Volume { no_copy, subpath, .. } => *no_copy || subpath.is_some(),
            _ => false,
        };
        let mut wanted = record.volumes.clone();
        wanted.retain(|volume| {
            let is_as_it_is = record.spec.mounts.iter().any(|mount| mount.target == volume.target && stays(mount));
            !is_as_it_is && self.volumes.directory(&volume.name).is_some()
        });
        if wanted.is_empty() {
            return Ok(());
        }
        let executor = self.clone();
        blocking("populating volumes", move || {
            let root = MergedRoot::new(executor.lower_dirs(&image)?);
            let fill = |VolumeUse { name, target, .. }: &VolumeUse| {
                executor.volumes.source(name, Some((&root, target.as_str())), "").map(drop)
            };
            wanted.iter().try_for_each(fill)
        })
        .await
    }

    /// Releases the mounts that were held for a container's run.
    pub async fn release_mounts(&self, id: ContainerId) {
        let volumes = self.volumes.clone();
        let release = move || {
            volumes.held().release(&id.to_string());
            Ok(())
        };
        if let Err(error) = patiently("unmounting volumes", release).await {
            tracing::warn!(container = %id.short(), %error, "failed to unmount the container's volumes");
        }
    }

    /// Registers the mounts in use by a container that the previous daemon started.
    pub fn adopt_mounts(&self, record: &Record) {
        let holder = record.id.to_string();
        self.volumes.adopt(record.volumes.iter().map(|volume| volume.name.as_str()), &holder);
        let held = self.volumes.held();
        for (index, mount) in record.spec.mounts.iter().enumerate() {
            use model::MountSource::{Image, Volume};
            if let Volume { subpath: Some(_), .. } | Image { subpath: Some(_), .. } = &mount.source {
                held.adopt(&held.part_point(record.id, index), &holder);
            }
            if let model::MountSource::Image { id: Some(id), .. } = &mount.source {
                held.adopt(&held.image_point(id), &holder);
            }
        }
    }

    /// Unmounts all volume and image mounts that no container uses.
    pub async fn settle_mounts(&self) {
        let volumes = self.volumes.clone();
        let settle = move || {
            volumes.settle();
            Ok(())
        };
        if let Err(error) = blocking("unmounting volumes", settle).await {
            tracing::warn!(%error, "failed to unmount unused volumes");
        }
    }

    /// Returns the command that runs the file helper.
    pub fn files_program(&self) -> std::process::Command {
        self.programs.files()
    }

    /// Describes how the file helper should mount a stopped container's layers. Changes persist only if `writable` is
    /// true. Volume filesystems are mounted on behalf of `holder`.
    ///
    /// # Errors
    /// Fails if a layer is corrupt or a bind mount source is missing.
    pub async fn stopped_site(
        self: Arc<Self>,
        record: Record,
        with_mounts: bool,
        lasting: bool,
        holder: String,
    ) -> Result<Site> {
        patiently("preparing a container's files", move || {
            let image = self.images.get(&record.image_id)?;
            let lower = self.container_layers(&record, &image)?;
            let upper = self.paths.upper(record.id);
            let root = MergedRoot::new(std::iter::once(upper.clone()).chain(lower.iter().cloned()).collect());
            let contents = self.contents.borrow().clone();
            let images = mounts::Images { store: &self.images, unpacker: &self.unpacker };
            let sources = Sources {
                paths: &self.paths,
                volumes: &self.volumes,
                images,
                root: &root,
                contents: &contents,
                kernel: self.host.kernel,
                hostname: &self.host.hostname,
                architecture: &self.host.architecture,
                holder: &holder,
                map: None,
            };
            let mut points = if with_mounts { mounts::lasting(&record, &sources)? } else { Vec::new() };
            points.sort_by_key(|point| point.target.split('/').filter(|part| !part.is_empty()).count());
            let mount = |point: crate::bundle::MountPoint| StoppedMount {
                read_only: point.options.iter().any(|option| option == "ro" || option == "rro"),
                source: point.source,
                target: point.target,
            };
            Ok(Site::Stopped {
                lower,
                upper,
                work: lasting.then(|| self.paths.work(record.id)),
                rootfs: self.paths.rootfs(record.id),
                lock: self.paths.bundle(record.id).join(LOCK_FILE),
                mounts: points.into_iter().map(mount).collect(),
                read_only: lasting && record.spec.read_only,
            })
        })
        .await
    }

    /// Returns a container's layer directories, for the file helper to read without mounting them.
    ///
    /// # Errors
    /// Fails if a layer is corrupt.
    pub async fn layers_site(self: Arc<Self>, record: Record) -> Result<Site> {
        blocking("preparing a container's layers", move || {
            let image = self.images.get(&record.image_id)?;
            let lower = self.container_layers(&record, &image)?;
            Ok(Site::Layers { lower, upper: self.paths.upper(record.id) })
        })
        .await
    }
}
