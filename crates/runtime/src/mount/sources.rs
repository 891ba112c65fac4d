//! The sources of bind mounts that must be cloned outside the container's mount namespace.
//!
//! All other sources are cloned inside it. Only there does the kernel lock their flags against a user namespace.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

use super::options::{Depth, Mount};
use super::tree::{self, FlagChange, UNCHANGED};
use crate::descriptors::path_of;
use crate::error::{Error, Result};
use crate::id_maps;

/// Detached mounts, by their position in the configuration.
#[derive(Default)]
pub struct BindSources(BTreeMap<usize, OwnedFd>);

impl BindSources {
    /// Clones the sources of shared bind mounts. They exchange mounts with the namespace that the caller is in now,
    /// whereas the container's namespace only receives mounts.
    ///
    /// # Errors
    /// Fails if a source does not exist.
    pub fn open_shared(&mut self, mounts: &[Mount<'_>]) -> Result<()> {
        self.open(mounts, |mount| mount.is_shared())
    }

    /// Clones the sources of idmapped mounts, which only the caller has the privileges to map.
    pub(crate) fn open_idmapped(&mut self, mounts: &[Mount<'_>]) -> Result<()> {
        self.open(mounts, |mount| mount.idmap.is_some())
    }

    /// Clones those selected sources that are not open yet.
    pub(crate) fn open(&mut self, mounts: &[Mount<'_>], select: impl Fn(&Mount<'_>) -> bool) -> Result<()> {
        for (index, mount) in mounts.iter().enumerate() {
            if select(mount)
                && let Entry::Vacant(entry) = self.0.entry(index)
            {
                entry.insert(mount.clone_source()?);
            }
        }
        Ok(())
    }

    /// Returns whether no source has been cloned.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the clone for the mount at `index`.
    #[must_use]
    pub fn get(&self, index: usize) -> Option<&OwnedFd> {
        self.0.get(&index)
    }

    /// Gives each idmapped mount its own mappings, or else those of process `init_pid`.
    pub(crate) fn map_ids(&self, mounts: &[Mount<'_>], init_pid: i32, has_user_namespace: bool) -> Result<()> {
        for (index, mount) in mounts.iter().enumerate() {
            let Some((depth, source)) = mount.idmap.zip(self.get(index)) else { continue };
            let namespace = if mount.id_maps.is_empty() {
                id_maps::namespace_of(init_pid)?
            } else {
                id_maps::new_namespace(mount.id_maps)?
            };

            let userns_fd = namespace.as_raw_fd().cast_unsigned().into();
            let idmap = libc::mount_attr { attr_set: libc::MOUNT_ATTR_IDMAP, userns_fd, ..UNCHANGED };
            let flags = if depth == Depth::Recursive { libc::AT_RECURSIVE } else { 0 };
            tree::set_attributes(source, flags, idmap)
                .map_err(Error::io("create an idmapped mount of", &mount.source))?;

            // The clone is still a peer of the caller's mount.
            if has_user_namespace || !mount.is_shared() {
                tree::set_attributes(
                    source,
                    libc::AT_RECURSIVE,
                    libc::mount_attr { propagation: libc::MS_SLAVE, ..UNCHANGED },
                )
                .map_err(Error::io("set mount propagation on", &mount.source))?;
            }
        }
        Ok(())
    }
}

impl Mount<'_> {
    pub(crate) fn clone_source(&self) -> Result<OwnedFd> {
        tree::clone_path(&self.source, self.bind == Some(Depth::Recursive)).map_err(|source| Error::BindSource {
            path: self.source.clone(),
            target: self.destination.clone(),
            source,
        })
    }

    /// Attaches the cloned `source` at `target`, and applies this mount's options. `/proc` must be the host's.
    pub(crate) fn attach_clone(&self, source: &OwnedFd, target: &OwnedFd) -> io::Result<()> {
        tree::attach(source, target)?;

        // Engines pass `rw` by default, which must not make a read-only mount of the host writable.
        let clear = self.flags.clear.difference(nix::mount::MsFlags::MS_RDONLY);
        tree::change_flags(source, FlagChange { clear, ..self.flags })?;
        self.finish(source)
    }

    /// Applies the propagation and the recursive flags.
    pub(crate) fn finish(&self, attached: &OwnedFd) -> io::Result<()> {
        for flags in &self.propagation {
            tree::modify(&path_of(attached), *flags)?;
        }
        tree::change_flags_recursively(attached, self.recursive_flags)
    }

    /// Applies this mount's flags to a clone that is still detached.
    ///
    /// # Errors
    /// Fails if the mount has flags and Linux is older than 5.12.
    pub fn restrict_detached(&self, source: &OwnedFd) -> io::Result<()> {
        let attr_set = tree::attributes(self.flags.set.difference(tree::ATIME_MODES));
        if attr_set != 0 {
            tree::set_attributes(source, 0, libc::mount_attr { attr_set, ..UNCHANGED })?;
        }
        tree::change_flags_recursively(source, self.recursive_flags)
    }
}
