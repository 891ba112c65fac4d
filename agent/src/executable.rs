//! Keeps containers from changing the daemon's executable (CVE-2019-5736).
//!
//! A container can open the executable of any process that enters it. Shims therefore run the executable through a
//! read-only overlay, and `--init` mounts a copy.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use image::permissions::ensure_dir;
use sys::fs::{AtomicFile, Durability};

use crate::paths::Paths;
use crate::{Error, Result};

/// The file that this process runs, even after its replacement on disk.
pub const OWN: &str = "/proc/self/exe";

/// Opens `executable` through a read-only overlay. If its directory cannot be a layer, the overlay shows a copy in the
/// data directory, which the caller has locked. Containers need overlays on that file system anyway.
///
/// # Errors
/// Fails if the copy cannot be written, or the kernel refuses both overlays.
pub fn seal(executable: &Path, paths: &Paths) -> Result<OwnedFd> {
    let directory = paths.shim_executable();
    let filler = paths.shim_states();

    match sys::sealed::overlay(executable, &filler) {
        Ok(sealed) => {
            // Shims that run an earlier copy keep it.
            let _ = fs::remove_dir_all(&directory);
            return Ok(sealed);
        }
        Err(error) => tracing::info!(%error, "cannot mount an overlay on the executable; shims run a copy on disk"),
    }

    let copy = directory.join("orca");
    ensure_dir(&directory, 0o700).map_err(Error::io("create the private directory", &directory))?;
    refresh_copy(executable, &copy).map_err(Error::io("copy the executable to", &copy))?;
    sys::sealed::overlay(&copy, &filler).map_err(Error::io("mount a read-only overlay on", &directory))
}

/// Makes `path` a copy of `executable`, unless it has the same size and modification time. The copy is synced, because
/// a power loss during writeback can leave a file that has both, but contains zeros.
///
/// # Errors
/// Fails if the executable cannot be read, or the copy cannot be written.
pub fn refresh_copy(executable: &Path, path: &Path) -> io::Result<()> {
    let mut source = File::open(executable)?;
    let version = |file: fs::Metadata| file.modified().map(|time| (file.len(), time));
    let (size, modified) = version(source.metadata()?)?;
    if fs::metadata(path).and_then(version).is_ok_and(|copy| copy == (size, modified)) {
        return Ok(());
    }

    // Running processes keep the old file.
    let staged = AtomicFile::create(path, 0o555, Durability::Synced)?;
    let mut file = staged.as_file();
    io::copy(&mut source, &mut file)?;
    file.set_permissions(Permissions::from_mode(0o555))?;
    file.set_modified(modified)?;
    staged.commit()
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd;
    use std::path::PathBuf;
    use std::process::Command;

    use tempfile::TempDir;

    use super::*;

    /// Returns a node's directories, and a copy of true(1) at `name` next to them.
    fn install(name: &str) -> (TempDir, Paths, PathBuf) {
        let root = tempfile::tempdir().unwrap();
        let paths = Paths::new(&root.path().join("data"), &root.path().join("run"));
        fs::create_dir_all(paths.data()).unwrap();
        fs::create_dir_all(paths.shim_states()).unwrap();

        // Another process copies it, because a child forked by a parallel test could hold it open for writing.
        let executable = root.path().join(name);
        assert!(Command::new("install").args(["-D", "/bin/true"]).arg(&executable).status().unwrap().success());
        (root, paths, executable)
    }

    fn link(file: &impl AsRawFd) -> PathBuf {
        format!("/proc/self/fd/{}", file.as_raw_fd()).into()
    }

    fn assert_runs_and_cannot_change(sealed: &OwnedFd) {
        let write = File::options().write(true).open(link(sealed)).unwrap_err();
        assert_eq!(write.kind(), io::ErrorKind::ReadOnlyFilesystem);

        let chmod = fs::set_permissions(link(sealed), Permissions::from_mode(0o000)).unwrap_err();
        assert_eq!(chmod.kind(), io::ErrorKind::ReadOnlyFilesystem);

        assert!(Command::new(link(sealed)).status().unwrap().success());
    }

    #[test]
    fn overlay_needs_no_copy_and_outlasts_an_upgrade() {
        let (_root, paths, executable) = install("bin/true");
        fs::create_dir(paths.shim_executable()).unwrap();

        let sealed = seal(&executable, &paths).unwrap();
        assert!(!paths.shim_executable().exists());

        fs::remove_file(&executable).unwrap();
        fs::copy("/bin/false", &executable).unwrap();
        assert_runs_and_cannot_change(&sealed);
    }

    #[test]
    fn directory_that_cannot_be_a_layer_gets_a_copy_on_disk() {
        // The kernel rejects layers that contain each other.
        let (_root, paths, executable) = install("true");

        assert_runs_and_cannot_change(&seal(&executable, &paths).unwrap());
        assert!(paths.shim_executable().join("orca").exists());
    }

    #[test]
    fn executable_that_was_already_replaced_is_not_confused_with_its_successor() {
        let (_root, paths, executable) = install("bin/true");
        let running = File::open(&executable).unwrap();
        fs::remove_file(&executable).unwrap();
        fs::copy("/bin/false", &executable).unwrap();

        assert_runs_and_cannot_change(&seal(&link(&running), &paths).unwrap());
    }
}
