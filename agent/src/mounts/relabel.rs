//! Applies SELinux labels to bind mount sources (`:z`, `:Z`) in the same way as Docker (selinux(8),
//! container_selinux(8)).

use std::ffi::OsStr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use model::{ContainerId, Relabel, Setting};
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, XattrFlags, openat};
use rustix::io::Errno;

use crate::bundle::selinux::{self, Labels};
use crate::record::ContainerRecord;
use crate::{Error, Result};

/// The file below `/sys` that exists if SELinux is enabled.
const SELINUX: &str = "fs/selinux/enforce";
/// The extended attribute that holds a file's label.
const ATTRIBUTE: &str = "security.selinux";
/// System directories that must not be relabeled, because that would break the host.
const SYSTEM_DIRS: [&str; 14] =
    ["/", "/bin", "/boot", "/dev", "/etc", "/home", "/lib", "/lib64", "/proc", "/root", "/run", "/sys", "/usr", "/var"];
/// The maximum directory depth for relabeling.
const DEPTH_MAX: usize = 1024;

/// Returns whether SELinux is enabled on this node.
pub fn has_selinux() -> bool {
    is_active(Path::new("/sys"))
}

fn is_active(sys: &Path) -> bool {
    sys.join(SELINUX).exists()
}

/// Returns the labels of a container's processes and files, or `None` if SELinux does not confine it.
pub fn labels(record: &ContainerRecord) -> Option<Labels> {
    let confined = has_selinux() && !record.spec.privileged;
    confined.then(|| selinux::labels(&record.spec.security.labels, record.id)).flatten()
}

/// Returns the SELinux file label for a `:z` (shared) or `:Z` (private) mount. A private label uses the container's own
/// level.
fn label(relabel: Relabel, own: Option<&Labels>, container: ContainerId) -> String {
    match (relabel, own) {
        (Relabel::Shared, Some(own)) => selinux::shared_label(&own.mount),
        (Relabel::Shared, None) => selinux::file_label(selinux::SHARED),
        (Relabel::Private, Some(own)) => own.mount.clone(),
        (Relabel::Private, None) => selinux::file_label(&selinux::level(container)),
    }
}

/// Recursively applies the requested label to a bind mount source.
///
/// # Errors
/// Returns [`Error::Spec`] for a system directory, or [`Error::Io`].
pub fn relabel(path: &Path, relabel: Relabel, record: &ContainerRecord) -> Result<()> {
    may_be_relabelled(path, relabel)?;
    set(path, &label(relabel, labels(record).as_ref(), record.id))
}

fn may_be_relabelled(path: &Path, relabel: Relabel) -> Result<()> {
    let real = std::fs::canonicalize(path).map_err(Error::io("find", path))?;
    if SYSTEM_DIRS.iter().any(|own| real == Path::new(own)) {
        let reason = format!("option {} would change the SELinux label of a host system directory", relabel.as_str());
        return Err(Error::Spec { key: Setting::BindSource, value: path.display().to_string(), reason });
    }
    Ok(())
}

/// Applies SELinux labels to a container's layers, so that a confined container can memory-map the files in them.
///
/// When a process changes the protection of mapped memory, the kernel checks the label of the file in its layer, not
/// the label of the overlay mount.
///
/// # Errors
/// Returns [`Error::Io`] if a label cannot be set.
pub fn label_layers(labels: &Labels, lower: &[PathBuf], upper: &Path) -> Result<()> {
    let shared = selinux::shared_label(&labels.mount);
    lower.iter().try_for_each(|layer| set_once(layer, &shared))?;
    set_once(upper, &labels.mount)
}

/// Labels `path` recursively like [`set`], but does nothing if `path` itself already has the label. Files added since
/// then were created by processes that may use that label.
///
/// # Errors
/// Returns [`Error::Io`] if a label cannot be set.
pub fn set_once(path: &Path, label: &str) -> Result<()> {
    let mut now = vec![0; label.len() + 1];
    match rustix::fs::lgetxattr(path, ATTRIBUTE, &mut now) {
        // The stored label may or may not end in a NUL byte.
        Ok(length) if now[..length].strip_suffix(&[0]).unwrap_or(&now[..length]) == label.as_bytes() => Ok(()),
        _ => set(path, label),
    }
}

/// Recursively applies `label` to `path`. Symlinks are labeled but not followed.
///
/// # Errors
/// Returns [`Error::Io`] if a label cannot be set.
pub fn set(path: &Path, label: &str) -> Result<()> {
    let real = std::fs::canonicalize(path).map_err(Error::io("find", path))?;
    let (parent, name) = match (real.parent(), real.file_name()) {
        (Some(parent), Some(name)) => (parent, name),
        _ => return Ok(()),
    };
    let parent = open(rustix::fs::CWD, parent.as_os_str()).map_err(Error::io("open", parent))?;
    label_entry(&parent, name, ATTRIBUTE, label, 0).map_err(Error::io("relabel", path))
}

fn open(dir: impl std::os::fd::AsFd, name: &OsStr) -> rustix::io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC | OFlags::NONBLOCK;
    openat(dir, name, flags, Mode::empty())
}

/// Labels one directory entry. A directory's contents are labeled first, so a labeled directory implies labeled
/// contents.
fn label_entry(dir: &OwnedFd, name: &OsStr, attribute: &str, label: &str, depth: usize) -> rustix::io::Result<()> {
    let stat = match rustix::fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::NOENT) => return Ok(()),
        stat => stat?,
    };
    if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
        label_children(dir, name, attribute, label, depth)?;
    }

    // Go through the open directory descriptor, so that a container cannot redirect the path in the meantime.
    let path = Path::new("/proc/self/fd").join(dir.as_raw_fd().to_string()).join(name);
    match rustix::fs::lsetxattr(&path, attribute, label.as_bytes(), XattrFlags::empty()) {
        // Filesystems without label support get a single label when they are mounted.
        Ok(()) | Err(Errno::OPNOTSUPP | Errno::NOENT) => Ok(()),
        Err(errno) => Err(errno),
    }
}

fn label_children(dir: &OwnedFd, name: &OsStr, attribute: &str, label: &str, depth: usize) -> rustix::io::Result<()> {
    if depth > DEPTH_MAX {
        return Err(Errno::NAMETOOLONG);
    }

    let below = open(dir, name)?;
    for entry in Dir::read_from(&below)? {
        let entry = entry?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if name != "." && name != ".." {
            label_entry(&below, name, attribute, label, depth + 1)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(byte: u8) -> ContainerId {
        ContainerId::from_random([byte; 32])
    }

    #[test]
    fn private_label_uses_container_level_and_shared_label_uses_s0() {
        let shared = "system_u:object_r:container_file_t:s0";
        assert_eq!(label(Relabel::Shared, None, id(1)), shared);
        let private = label(Relabel::Private, None, id(1));
        assert_eq!(private, format!("{shared}:c257,c258"));
        assert_ne!(private, label(Relabel::Private, None, id(2)));
        // File labels follow the container's custom level, so that its processes can access the files.
        let own = selinux::labels(&["level:s0:c1,c2".into(), "filetype:own_t".into()], id(1));
        assert_eq!(label(Relabel::Private, own.as_ref(), id(1)), "system_u:object_r:own_t:s0:c1,c2");
        assert_eq!(label(Relabel::Shared, own.as_ref(), id(1)), "system_u:object_r:own_t:s0");
    }

    #[test]
    fn selinux_is_detected_from_enforce_file() {
        let sys = tempfile::tempdir().unwrap();
        // The mount point exists whenever SELinux is compiled in, even if it is disabled.
        std::fs::create_dir_all(sys.path().join("fs/selinux")).unwrap();
        assert!(!is_active(sys.path()));
        std::fs::write(sys.path().join("fs/selinux/enforce"), "0").unwrap();
        assert!(is_active(sys.path()));
    }

    #[test]
    fn system_directories_cannot_be_relabeled() {
        for own in ["/etc", "/usr/", "/"] {
            assert!(may_be_relabelled(Path::new(own), Relabel::Shared).is_err(), "{own}");
        }
    }

    #[test]
    fn relabel_is_recursive_and_does_not_follow_symlinks() {
        let dir = tempfile::tempdir().unwrap();
        let outside = dir.path().join("outside");
        std::fs::write(&outside, "").unwrap();
        let tree = dir.path().join("tree");
        std::fs::create_dir_all(tree.join("deep/er")).unwrap();
        std::fs::write(tree.join("deep/er/file"), "").unwrap();
        std::os::unix::fs::symlink(&outside, tree.join("link")).unwrap();

        let top = open(rustix::fs::CWD, dir.path().as_os_str()).unwrap();
        // Use an attribute that root can set on every file type.
        label_entry(&top, OsStr::new("tree"), "trusted.orca", "label", 0).unwrap();
        let has = |path: &Path| {
            let mut value = [0; 16];
            rustix::fs::lgetxattr(path, "trusted.orca", &mut value).is_ok_and(|length| &value[..length] == b"label")
        };
        assert!(["", "deep", "deep/er", "deep/er/file", "link"].iter().all(|path| has(&tree.join(path))));
        assert!(!has(&outside));
    }
}
