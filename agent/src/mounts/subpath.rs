//! Creates directories in a volume that a container may be changing at the same time (CVE-2017-1002101).

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use nix::sched::{CloneFlags, unshare};
use rustix::fs::{Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

/// Creates the missing directories of `subpath`, with the owner and permissions of `base`. The kernel resolves each
/// parent below `base`.
pub fn create(base: &Path, subpath: &str) -> io::Result<()> {
    // Any other error is reported when the subpath is mounted.
    if !matches!(open_subpath(base, subpath), Err(Errno::NOENT)) {
        return Ok(());
    }

    let root = std::fs::metadata(base)?;
    let mut parent = String::from(".");
    for name in subpath.split('/').filter(|name| !name.is_empty()) {
        create_directory(&open_subpath(base, &parent)?, name, root.mode() & 0o1777, (root.uid(), root.gid()))?;
        parent.extend(["/", name]);
    }
    Ok(())
}

/// Creates a directory unless `name` exists. It has `mode` from the start, so that neither a crash nor a container that
/// starts at the same time finds it without its permissions.
pub fn create_directory(parent: &OwnedFd, name: &str, mode: u32, (uid, gid): (u32, u32)) -> io::Result<()> {
    match without_umask(|| Ok(rustix::fs::mkdirat(parent, name, Mode::from_raw_mode(mode))?)) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
        created => created?,
    }

    // A container may have replaced the directory with a symlink already.
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match fchown(rustix::fs::openat(parent, name, flags, Mode::empty())?, Some(uid), Some(gid)) {
        // A file server that squashes root chooses the owner itself.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        changed => changed,
    }
}

/// Runs `work` on a thread with its own umask of 0.
fn without_umask(work: impl FnOnce() -> io::Result<()> + Send) -> io::Result<()> {
    let isolated = || -> io::Result<()> {
        unshare(CloneFlags::CLONE_FS)?;
        rustix::process::umask(Mode::empty());
        work()
    };

    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, isolated)?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Opens `subpath` below `base` with `O_PATH`. Fails with `EXDEV` if the path or a symlink in it leads outside.
pub(super) fn open_subpath(base: &Path, subpath: &str) -> rustix::io::Result<OwnedFd> {
    let base = rustix::fs::open(base, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    let rules = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
    image_io::lookup::resolve_at(&base, subpath.as_bytes(), OFlags::PATH, rules)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn directories_get_the_mode_of_the_root_and_files_stay() {
        let base = tempfile::tempdir().unwrap();
        fs::set_permissions(base.path(), fs::Permissions::from_mode(0o2777)).unwrap();
        fs::write(base.path().join("file"), "").unwrap();

        create(base.path(), "a//b/").unwrap();
        create(base.path(), "file").unwrap();
        assert_eq!(fs::metadata(base.path().join("a/b")).unwrap().mode() & 0o7777, 0o2777);
        assert!(base.path().join("file").is_file());
    }

    #[test]
    fn nothing_is_created_outside() {
        let outside = tempfile::tempdir().unwrap();
        let base = outside.path().join("volume");
        fs::create_dir(&base).unwrap();
        symlink(outside.path(), base.join("out")).unwrap();
        symlink("../x", base.join("dangling")).unwrap();

        for subpath in ["out/x", "a/../out/x", "b/../../x", "c/../dangling"] {
            let _ = create(&base, subpath);
            assert!(!outside.path().join("x").exists(), "{subpath}");
        }
    }
}
