//! The changes to a container's files that Docker makes once, when it creates the container.

use std::fs::File;
use std::sync::Arc;

use image::MergedRoot;
use image::store::Image;
use model::{ContainerSpec, MountSource, Setting};

use super::Executor;
use crate::mounts::inherit::{self, Inheritance};
use crate::mounts::{check_user, hidden_files, image_volumes, populate, volume_copies};
use crate::offload::on_dedicated_thread;
use crate::record::ContainerRecord;
use crate::{Error, Result, bundle};

impl Executor {
    /// Checks the paths in the spec of a new container against the host and the image.
    ///
    /// # Errors
    /// Fails if the source of a bind mount is missing, or the image has a file at the working directory or at the
    /// target of a volume.
    pub async fn check_paths(self: &Arc<Self>, spec: &ContainerSpec, image: Image) -> Result<()> {
        let run = &image.config.config;
        let mut directories = vec![(Setting::WorkingDirectory, bundle::working_dir(spec, run))];
        directories.retain(|(_, path)| path != "/");
        directories.extend(image_volumes(spec, run).into_iter().map(|target| (Setting::ImageVolume, target)));
        for mount in &spec.mounts {
            // A subpath or a host path may be a file.
            if let MountSource::Volume { name, no_copy: false, subpath: None, spec } = &mount.source
                && spec.driver_opts.is_empty()
                && !name.as_ref().is_some_and(|name| self.volumes.is_host_path(name))
            {
                directories.push((Setting::VolumeTarget, mount.target.clone()));
            }
        }

        if directories.is_empty() && spec.mounts.is_empty() {
            return Ok(());
        }

        let executor = self.clone();
        let spec = spec.clone();
        on_dedicated_thread("checking a container's paths", move || {
            super::check_bind_sources(&executor.paths, &spec)?;
            let root = MergedRoot::new(executor.images.prepare(&image, &executor.unpacker)?);
            let is_file = |path: &str| root.metadata(path).is_ok_and(|found| found.is_some_and(|found| !found.is_dir));
            match directories.into_iter().find(|(_, path)| is_file(path)) {
                None => Ok(()),
                Some((key, value)) => {
                    let reason = format!("it is not a directory in image {}; choose another path", spec.image);
                    Err(Error::Spec { key, value, reason })
                }
            }
        })
        .await
    }

    /// Checks that the image has the user and the groups that the spec names. See [`check_user`].
    ///
    /// # Errors
    /// Fails if a name is unknown or a layer is corrupt.
    pub async fn check_user(self: &Arc<Self>, spec: &ContainerSpec, image: Image) -> Result<()> {
        if spec.user.is_none() && spec.group_add.is_empty() {
            return Ok(());
        }
        let executor = self.clone();
        let spec = spec.clone();
        on_dedicated_thread("checking a container's user", move || {
            check_user(&MergedRoot::new(executor.images.prepare(&image, &executor.unpacker)?), &spec)
        })
        .await
    }

    /// Creates a container's working directory and then populates its empty volumes. Does nothing once it has
    /// succeeded, so a start does not undo what containers have done to a volume since.
    ///
    /// # Errors
    /// Fails if a layer is corrupt, a volume cannot be mounted, or the disk is full.
    pub async fn initialize(self: &Arc<Self>, record: &ContainerRecord, image: Image) -> Result<()> {
        if !needs_initialization(record, &image) {
            return Ok(());
        }
        let executor = self.clone();
        let record = record.clone();
        on_dedicated_thread("populating volumes", move || executor.initialize_once(&record, &image)).await
    }

    /// Checks that a replica's new container hides neither the replica's data nor its own image's files. The slot's
    /// last task still runs then. Blocks the thread.
    pub(crate) fn check_replica_volumes(&self, record: &ContainerRecord, image: &Image) -> Result<()> {
        let Some(task) = record.task.filter(|task| task.is_replica) else { return Ok(()) };
        for inheritance in self.inheritances(record) {
            inherit::check_inheritance(&self.volumes, &inheritance)?;
        }

        let is_anonymous = |name: &str| record.volumes.iter().any(|volume| volume.anonymous && volume.name == name);
        let copies = Vec::from_iter(volume_copies(record).filter(|copy| is_anonymous(copy.volume)));

        // An image may drop its `VOLUME`, but one that moves it would start on an empty directory.
        let is_mounted = |path: &str| {
            record.volumes.iter().any(|it| it.target == path) || record.spec.mounts.iter().any(|it| it.target == path)
        };
        if let Some(new) = copies.iter().find(|copy| hidden_files::is_unchecked(&self.volumes, copy.volume))
            && let Some(old) = inherit::abandoned_path(&self.volumes, task, record.member_name(), is_mounted)
        {
            return Err(Error::MovedVolume { old, new: new.target.into() });
        }

        for copy in copies {
            let root = MergedRoot::new(self.images.prepare(image, &self.unpacker)?);
            hidden_files::check_hides_nothing(&self.volumes, copy, &record.image_id, &root)?;
        }
        Ok(())
    }

    /// Records which image's files the anonymous volumes of a running container have.
    ///
    /// # Errors
    /// Fails if the image cannot be read.
    pub async fn adopt_replica_volumes(self: Arc<Self>, record: ContainerRecord) -> Result<()> {
        let check = move || self.check_replica_volumes(&record, &self.images.get(&record.image_id)?);
        on_dedicated_thread("reading the files below a volume", check).await
    }

    /// Fills the named volumes that replace a replica's anonymous ones. Only a start may call this, because the slot's
    /// last writer still runs while the container is prepared. Blocks the thread.
    pub(super) fn inherit_volumes(&self, record: &ContainerRecord) -> Result<()> {
        if !record.task.is_some_and(|task| task.is_replica) {
            return Ok(());
        }

        for volume in record.volumes.iter().filter(|volume| volume.anonymous) {
            inherit::mark_current(&self.volumes, &volume.name)?;
        }

        // Both volumes are plain, so no mount has to be released.
        let consumer = format!("inherit-{}", record.id);
        self.inheritances(record)
            .iter()
            .try_for_each(|inheritance| inherit::inherit(&self.volumes, inheritance, &consumer))
    }

    /// Returns the container's volumes that have yet to take over from an anonymous one. An init step or a sidecar may
    /// start first, so it also takes over for the main container.
    fn inheritances(&self, record: &ContainerRecord) -> Vec<Inheritance> {
        let Some(task) = record.task else { return Vec::new() };
        let assignments = self.contents.borrow().clone();
        let main = assignments.tasks.get(&task.task).filter(|_| record.is_member());

        let own = record.spec.mounts.iter().map(|mount| (record.member_name(), mount));
        let of_main = main.into_iter().flat_map(|main| &main.spec.container.mounts).map(|mount| (None, mount));
        own.chain(of_main)
            .filter_map(|(member, mount)| inherit::inheritance(&self.volumes, task, member, mount))
            .filter(|found| record.spec.mounts.contains(&found.mount) || mounts_volume_of(record, found))
            .collect()
    }

    /// The blocking form of [`initialize`](Self::initialize). It leaves the volumes that
    /// [`inherit_volumes`](Self::inherit_volumes) will fill to a later call.
    pub(super) fn initialize_once(&self, record: &ContainerRecord, image: &Image) -> Result<()> {
        let marker = self.paths.initialized_marker(record.id);
        if !needs_initialization(record, image) || marker.exists() {
            return Ok(());
        }

        let root = self.create_working_dir(record, image)?;

        // A host directory has host IDs, so it cannot take the files of a container with a user namespace.
        let is_remapped = bundle::userns::id_map(&record.spec, &self.host).is_some();
        let consumer = format!("populate-{}", record.id);
        let awaited = self.inheritances(record);
        let populated = volume_copies(record)
            .filter(|copy| awaited.iter().all(|it| it.mount.writable_volume() != Some(copy.volume)))
            .filter(|copy| !(is_remapped && self.volumes.is_host_path(copy.volume)))
            .try_for_each(|copy| populate(&self.volumes, copy, &root, &consumer));
        self.volumes.release_mounts(&consumer);
        populated?;

        if !awaited.is_empty() {
            return Ok(());
        }
        File::create(&marker).map(drop).map_err(Error::io("create", &marker))
    }

    /// Gives a stopped container the writable layer of a new one. Its volumes are not populated again.
    ///
    /// Every start does this, so an interrupted reset needs no recovery.
    pub(super) fn reset_writable_layer(&self, record: &ContainerRecord, image: &Image) -> Result<()> {
        super::remove_tree(&self.paths.upper(record.id))?;
        super::remove_tree(&self.paths.work(record.id))?;
        super::create_dirs(&self.paths, record.id)?;

        if let Some(kept) = bundle::KeepId::of(&record.spec, &self.host) {
            self.set_root_owner(record, &kept)?;
        }
        if needs_initialization(record, image) {
            self.create_working_dir(record, image)?;
        }
        Ok(())
    }

    /// Creates the container's working directory, and returns its root file system.
    fn create_working_dir(&self, record: &ContainerRecord, image: &Image) -> Result<MergedRoot> {
        let mut layers = self.container_layers(record, image)?;
        layers.insert(0, self.paths.upper(record.id));
        let root = MergedRoot::new(layers);
        let cwd = bundle::working_dir(&record.spec, &image.config.config);
        let resolved = root.canonicalize(cwd.as_bytes())?;

        // The runtime mounts kernel file systems on these directories.
        if !matches!(resolved.split(|byte| *byte == b'/').nth(1), Some(b"dev" | b"proc" | b"sys")) {
            root.create_directory(&cwd)?;
        }
        Ok(root)
    }
}

fn mounts_volume_of(record: &ContainerRecord, inheritance: &Inheritance) -> bool {
    record.volumes.iter().any(|volume| inheritance.mount.writable_volume() == Some(volume.name.as_str()))
}

fn needs_initialization(record: &ContainerRecord, image: &Image) -> bool {
    !record.volumes.is_empty() || bundle::working_dir(&record.spec, &image.config.config) != "/"
}
