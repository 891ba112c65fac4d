//! Writes secrets and configs as files. Secrets are written only to a tmpfs or ramfs in the run directory.

use std::ffi::OsStr;
use std::fs;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, fchown, lchown, symlink};
use std::path::{Path, PathBuf};

use model::file_tree::{self, Entry, Kind};
use model::{ContainerSpec, FileTarget, SecretData, Setting};
use nix::mount::{MsFlags, mount};
use rustix::fs::{Mode, fchmod};
use sys::fs::{AtomicFile, Durability};
use volume::remount::remount;

use super::relabel::has_selinux;
use crate::{Error, Result};

const RAMFS_MAGIC: i128 = 0x8584_58f6;

/// Mounts the tmpfs for secrets, unless a previous daemon has already mounted it. Swapping is disabled if the kernel
/// supports that (`noswap`, Linux 6.4).
///
/// A user namespace may not use `noswap`, so it gets a ramfs, which is never swapped. SELinux rules that out, because
/// containers can read only files with their own label.
pub fn mount_secrets(dir: &Path) -> Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(Error::io("create", dir))?;
    let fs = rustix::fs::statfs(dir).map_err(Error::io("inspect", dir))?;
    let parent = dir.parent().and_then(|parent| rustix::fs::stat(parent).ok()).map(|stat| stat.st_dev);
    let own = rustix::fs::stat(dir).map_err(Error::io("inspect", dir))?.st_dev;

    // A project's scripts run from here. An earlier release has mounted it with `noexec`.
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    if [i128::from(libc::TMPFS_MAGIC), RAMFS_MAGIC].contains(&i128::from(fs.f_type)) && parent != Some(own) {
        return remount(dir, flags).map_err(Error::io("remount", dir));
    }

    let with = |kind: &str, options: &str| mount(Some("orca-secrets"), dir, Some(kind), flags, Some(options));
    let unswappable = if sys::userns::is_initial() || has_selinux() {
        with("tmpfs", "mode=0700,noswap")
    } else {
        with("ramfs", "mode=0700")
    };
    unswappable.or_else(|_| with("tmpfs", "mode=0700")).map_err(Error::io("mount a tmpfs on", dir))
}

/// The payloads of a container's secrets and configs, in the order of its spec.
#[derive(Debug, Clone, Default)]
pub struct SecretPayloads {
    pub secrets: Vec<SecretData>,
    pub configs: Vec<Vec<u8>>,
}

impl SecretPayloads {
    /// Returns whether there are no payloads.
    pub fn is_empty(&self) -> bool {
        self.secrets.is_empty() && self.configs.is_empty()
    }

    /// Checks that the number of secret payloads is zero or matches `spec`, and likewise for configs.
    pub fn check(&self, spec: &ContainerSpec) -> Result<()> {
        for (kind, given, wanted) in [
            (Setting::Secrets, self.secrets.len(), spec.secrets.len()),
            (Setting::Configs, self.configs.len(), spec.configs.len()),
        ] {
            if given > 0 && given != wanted {
                let reason =
                    format!("the container has {wanted} entries in its spec, but {given} payloads were provided");
                return Err(Error::Spec { key: kind, value: given.to_string(), reason });
            }
        }
        Ok(())
    }
}

/// Sets the final owner and mode of a file that was written before its owner was known.
pub fn fix_ownership(path: &Path, target: &FileTarget, owner: (u32, u32)) -> Result<PathBuf> {
    let apply = || -> io::Result<()> {
        image::check_owner(owner.0, owner.1)?;
        std::os::unix::fs::chown(path, Some(owner.0), Some(owner.1))?;
        rustix::fs::chmod(path, Mode::from_raw_mode(target.mode & 0o7777))?;
        Ok(())
    };
    apply().map_err(Error::io("set the owner of", path))?;
    Ok(path.to_path_buf())
}

/// Writes a secret or config file atomically, so that it is never visible partially written or with the wrong
/// permissions.
pub fn write_payload(
    dir: &Path,
    name: &str,
    content: &[u8],
    target: &FileTarget,
    owner: (u32, u32),
) -> Result<PathBuf> {
    let path = dir.join(name);
    let write = || -> io::Result<()> {
        image::check_owner(owner.0, owner.1)?;
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;

        let mut file = AtomicFile::create(&path, 0o600, Durability::Unsynced)?;
        file.write_all(content)?;
        fchown(file.as_file(), Some(owner.0), Some(owner.1))?;
        fchmod(file.as_file(), Mode::from_raw_mode(target.mode & 0o7777))?;
        file.commit()
    };

    write().map_err(Error::io("write", &path))?;
    Ok(path)
}

/// Unpacks the directory that the secret file `packed` holds next to it, unless an earlier run has, and returns its
/// path. `to_host_ids` maps the owners of its entries.
pub fn unpack_directory(packed: &Path, to_host_ids: impl Fn((u32, u32)) -> Result<(u32, u32)>) -> Result<PathBuf> {
    let path = packed.with_extension("d");
    if path.exists() {
        return Ok(path);
    }

    let data = SecretData::new(fs::read(packed).map_err(Error::io("read", packed))?);
    let entries = file_tree::decode(data.reveal()).ok_or_else(|| io::Error::other("the secret holds no directory"));
    let entries = entries.map_err(Error::io("unpack", packed))?;

    let staged = packed.with_extension("partial");
    if staged.exists() {
        fs::remove_dir_all(&staged).map_err(Error::io("remove", &staged))?;
    }
    fs::create_dir(&staged).map_err(Error::io("create", &staged))?;

    for entry in &entries {
        let owner = to_host_ids((entry.access.uid, entry.access.gid))?;
        let inner = staged.join(OsStr::from_bytes(entry.path));
        create_entry(&inner, entry, owner).map_err(Error::io("create", &inner))?;
    }

    sys::fs::rename(&staged, &path).map_err(Error::io("rename", &staged))?;
    Ok(path)
}

fn create_entry(path: &Path, entry: &Entry<'_>, (uid, gid): (u32, u32)) -> io::Result<()> {
    image::check_owner(uid, gid)?;
    match entry.kind {
        Kind::File => fs::File::create_new(path)?.write_all(entry.content)?,
        Kind::Directory => fs::create_dir(path)?,
        Kind::Symlink => symlink(OsStr::from_bytes(entry.content), path)?,
    }

    lchown(path, Some(uid), Some(gid))?;
    if entry.kind != Kind::Symlink {
        rustix::fs::chmod(path, Mode::from_raw_mode(entry.access.mode))?;
    }
    Ok(())
}
