//! Builds the container's view of the file system, in runc's order: mounts, devices, and only then whatever is
//! read-only or hidden.
//!
//! All of it happens before pivot_root(2), through descriptors that [`Rootfs`] opens without following symlinks.

mod cgroups;
mod copy_up;
mod devices;
mod masks;
mod pivot;

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use cgroup::Cgroup;
use nix::mount::MsFlags;
use nix::sched::CloneFlags;
use rustix::fs::{FileType, Mode, XattrFlags};
use rustix::io::Errno;

use crate::config::Config;
use crate::descriptors::path_of;
use crate::error::{Error, Result};
use crate::mount::{BindSources, Mount, tree};
use crate::mount_targets;
use crate::rootfs::{Rootfs, file_type, is_within};

/// The longest value that fsconfig(2) accepts.
const OPTION_BYTES_MAX: usize = 255;

/// A container's file system while its init process builds it.
pub struct Filesystem<'a> {
    config: &'a Config<'a>,
    root: Rootfs,
    /// The sources that the caller has cloned.
    inherited: &'a BindSources,
    /// The sources that this process has cloned while it had the caller's IDs.
    opened: BindSources,
    /// The resolved targets of the mounts that no later mount covers.
    visible: Vec<(String, &'a Mount<'a>)>,
    tmpfs_mounts: Vec<Tmpfs>,
}

/// A tmpfs that was created for the container.
struct Tmpfs {
    target: String,
    tree: OwnedFd,
    /// Whether it becomes read-only once nothing more has to be created in it.
    is_read_only: bool,
}

impl<'a> Filesystem<'a> {
    /// Separates the mount namespace from the host's, and opens the root file system.
    pub fn open(config: &'a Config<'a>, inherited: &'a BindSources) -> Result<Self> {
        rustix::process::umask(Mode::from_raw_mode(0o022));
        let root = pivot::prepare(&config.root, config.root_propagation)
            .map_err(Error::io("mount root file system", &config.root))?;
        mount_targets::check_kernel_directories(&root)?;

        let mut opened = BindSources::default();
        if config.namespaces.has_user() {
            opened.open(&config.mounts, |mount| mount.is_bind() && mount.idmap.is_none())?;
        }
        Ok(Self { config, root, inherited, opened, visible: Vec::new(), tmpfs_mounts: Vec::new() })
    }

    /// Returns the root directory.
    pub fn root(&self) -> &Rootfs {
        &self.root
    }

    /// Makes the configured mounts. Each target is resolved in the mounts before it.
    pub fn mount_all(&mut self, cgroup: &Cgroup) -> Result<()> {
        let config = self.config;
        for (index, mount) in config.mounts.iter().enumerate() {
            let target = mount_targets::resolve(&self.root, mount)?;
            if mount.is_remount {
                self.remount(mount, &target).map_err(Error::io("remount", &target))?;
                continue;
            }

            let mounted = match mount.kind {
                "bind" => match self.opened.get(index).or(self.inherited.get(index)) {
                    Some(source) => self.mount_bind(mount, source, &target),
                    None => self.mount_bind(mount, &mount.clone_source()?, &target),
                },
                "cgroup" | "cgroup2" => self.mount_cgroups(mount, cgroup, &target),
                "tmpfs" => self.mount_tmpfs(mount, &target),
                kind => self.mount_new(kind, mount, &target),
            };
            mounted.map_err(Error::io("mount", &target))?;

            self.visible.retain(|(earlier, _)| !is_within(earlier, &target));
            self.visible.push((target, mount));
        }
        Ok(())
    }

    fn mount_bind(&self, mount: &Mount<'_>, source: &OwnedFd, target: &str) -> io::Result<()> {
        let is_directory = file_type(source)? == FileType::Directory;
        let point = self.root.create(target, is_directory)?;
        // move_mount(2) would only say "invalid argument", and Docker's exit code depends on the text.
        if !is_directory && file_type(&point)? == FileType::Directory {
            return Err(Errno::NOTDIR.into());
        }
        mount.attach_clone(source, &point)
    }

    fn mount_tmpfs(&mut self, mount: &Mount<'_>, target: &str) -> io::Result<()> {
        let mut options = self.options_of(mount);
        options.extend(mount_targets::inherited_mode(&self.root, mount, target));
        let tmpfs = tree::create("tmpfs", &mount.source, &options, mount.flags.set.difference(MsFlags::MS_RDONLY))?;

        let point = self.root.create(target, true)?;
        if mount.copies_up {
            copy_up::copy_contents(&point, &path_of(&tmpfs))?;
        }
        tree::attach(&tmpfs, &point)?;
        mount.finish(&tmpfs)?;

        let is_read_only = mount.flags.set.contains(MsFlags::MS_RDONLY);
        self.tmpfs_mounts.push(Tmpfs { target: target.to_owned(), tree: tmpfs, is_read_only });
        Ok(())
    }

    /// Changes an earlier tmpfs. Any other file system may be shared with the host, which would see the change.
    fn remount(&mut self, mount: &Mount<'_>, target: &str) -> io::Result<()> {
        let is_visible = self.visible.iter().any(|(path, earlier)| path == target && earlier.kind == "tmpfs");
        let tmpfs = self.tmpfs_mounts.iter_mut().rfind(|tmpfs| is_visible && tmpfs.target == target);
        let tmpfs = tmpfs.ok_or_else(|| io::Error::other("only a tmpfs can be remounted"))?;
        tmpfs.is_read_only = mount.flags.set.contains(MsFlags::MS_RDONLY);

        let flags = MsFlags::MS_REMOUNT | mount.flags.set.difference(MsFlags::MS_RDONLY);
        let data = mount.data.join(",");
        nix::mount::mount(None::<&str>, &path_of(&tmpfs.tree), None::<&str>, flags, Some(data.as_str()))?;
        mount.finish(&tmpfs.tree)
    }

    fn mount_new(&self, kind: &str, mount: &Mount<'_>, target: &str) -> io::Result<()> {
        let point = self.root.create(target, true)?;
        let options = self.options_of(mount);

        // The layers of an overlay can be too long for fsconfig(2).
        if options.iter().any(|option| option.len() > OPTION_BYTES_MAX) {
            let data = options.join(",");
            nix::mount::mount(Some(&mount.source), &path_of(&point), Some(kind), mount.flags.set, Some(data.as_str()))?;
            return mount.finish(&self.root.open_resolved(target)?);
        }

        let created = tree::create(kind, &mount.source, &options, mount.flags.set)?;
        tree::attach(&created, &point)?;
        // This file system is created with the IPC namespace, so it takes no `context` option.
        if let Some(label) = self.config.mount_label().filter(|_| kind == "mqueue") {
            rustix::fs::setxattr(path_of(&created), "security.selinux", label.as_bytes(), XattrFlags::empty())?;
        }
        mount.finish(&created)
    }

    fn mount_cgroups(&self, mount: &Mount<'_>, cgroup: &Cgroup, target: &str) -> io::Result<()> {
        let is_unified = cgroup::is_unified();
        if !is_unified && mount.kind == "cgroup" {
            return cgroups::mount_v1(mount, cgroup, &self.root.create(target, true)?, self.context_option());
        }

        // In the host's cgroup namespace, a new mount would reset options of the host's, such as `nsdelegate`.
        if is_unified && !self.config.namespaces.has(CloneFlags::CLONE_NEWCGROUP) {
            return self.mount_bind(mount, &tree::clone_path(Path::new(model::cgroup::ROOT), false)?, target);
        }
        self.mount_new("cgroup2", mount, target)
    }

    /// Returns the options for a new file system.
    fn options_of(&self, mount: &Mount<'_>) -> Vec<String> {
        let mut options: Vec<String> = mount.data.iter().copied().map(str::to_owned).collect();
        if matches!(mount.kind, "tmpfs" | "devpts" | "overlay") && !mount.has_value("context") {
            options.extend(self.context_option());
        }

        // A device must be opened read-only too. The kernel's own file systems may be shared with other containers.
        let is_device = mount.kind != "tmpfs" && mount.source.starts_with("/dev");
        if is_device && mount.flags.set.contains(MsFlags::MS_RDONLY) {
            options.push("ro".to_owned());
        }
        options
    }

    fn context_option(&self) -> Option<String> {
        self.config.mount_label().map(|label| format!("context=\"{label}\""))
    }

    /// Returns whether `/dev` is a directory of the host, which gets no devices or symlinks.
    fn is_dev_bound(&self) -> bool {
        self.visible.iter().any(|(target, mount)| target == "/dev" && mount.is_bind())
    }

    /// Creates the configured devices, and the standard devices and symlinks in `/dev`.
    pub fn create_devices(&self) -> Result<()> {
        for device in self.config.linux.devices().iter().flatten() {
            let path = self
                .root
                .resolve(&device.path().to_string_lossy())
                .map_err(Error::io("create device", device.path()))?;
            let is_provided = path == "/dev/ptmx" || (self.is_dev_bound() && is_within(&path, "/dev"));
            if !is_provided {
                devices::create(&self.root, &path, device).map_err(Error::io("create device", &path))?;
            }
        }

        if self.is_dev_bound() { Ok(()) } else { devices::create_standard(&self.root) }
    }

    /// Mounts `terminal` on `/dev/console`.
    pub fn mount_console(&self, terminal: &OwnedFd) -> Result<()> {
        if self.is_dev_bound() {
            return Ok(());
        }
        let mounted = self.root.create("/dev/console", false).and_then(|point| tree::bind(terminal, &point));
        mounted.map(drop).map_err(Error::io("mount", "/dev/console"))
    }

    /// Applies the read-only and masked paths, and makes the root and tmpfs mounts read-only as configured.
    pub fn protect(&self) -> Result<()> {
        let linux = self.config.linux;
        masks::make_read_only(self, linux.readonly_paths().as_deref().unwrap_or_default())?;
        masks::hide(self, linux.masked_paths().as_deref().unwrap_or_default(), self.context_option())?;

        for tmpfs in self.tmpfs_mounts.iter().filter(|tmpfs| tmpfs.is_read_only) {
            tree::make_read_only(&tmpfs.tree).map_err(Error::system("make a tmpfs read-only"))?;
        }
        if self.config.is_root_read_only {
            tree::make_read_only(&self.root).map_err(Error::system("make the root file system read-only"))?;
        }
        Ok(())
    }

    /// Makes the file system the root of the process, and closes every descriptor that was needed to build it.
    pub fn enter(self, no_pivot: bool) -> Result<()> {
        // Another container that shares a volume may have moved a mount away and left a symlink in its place.
        for (target, _) in &self.visible {
            if let Err(errno @ Errno::LOOP) = self.root.open_resolved(target) {
                return Err(Error::mount_target(target, errno));
            }
        }

        pivot::enter(&self.root, self.config.root_propagation, no_pivot)
            .map_err(Error::system("change the root directory"))
    }
}
