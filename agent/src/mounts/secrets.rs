//! Writes secrets and configs as files. Secrets are written only to a tmpfs or ramfs in the run directory.

use std::fs;
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, fchown};
use std::path::{Path, PathBuf};

use model::{ContainerSpec, FileTarget, SecretData, Setting};
use nix::mount::{MsFlags, mount};
use rustix::fs::{Mode, fchmod};
use sys::fs::{AtomicFile, Durability};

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
    if [i128::from(libc::TMPFS_MAGIC), RAMFS_MAGIC].contains(&i128::from(fs.f_type)) && parent != Some(own) {
        return Ok(());
    }

    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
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
    let apply = || -> std::io::Result<()> {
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
    let write = || -> std::io::Result<()> {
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
