//! Populates a directory that other nodes may share, and that has no private place on its file system.
//!
//! The files are copied to `.orca-copies/ID/files` in the directory, and then moved up. Any node can finish the move.
//! The marker `pending` decides between the copy's owner, which renames it to `complete`, and a node that cancels the
//! copy by removing it. Containers may change the directory at any time, so no symlink is followed.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Mode, OFlags, RenameFlags};
use rustix::io::Errno;
use volume::layout::remove_tree;

use crate::random;

const COPIES: &str = ".orca-copies";
const FILES: &str = "files";
const PENDING: &str = "pending";
const COMPLETE: &str = "complete";
/// No copy of an image's directory is deeper.
const DEPTH_MAX: usize = 300;

/// An open directory in a volume.
pub struct Directory(File);

impl Directory {
    /// Opens a directory. Returns `None` if there is none at `path`, or if the file server denies access.
    pub fn open(path: &Path) -> io::Result<Option<Self>> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        match rustix::fs::open(path, flags, Mode::empty()) {
            Ok(opened) => Ok(Some(Self(opened.into()))),
            Err(Errno::NOENT | Errno::STALE | Errno::NOTDIR | Errno::LOOP | Errno::ACCESS) => Ok(None),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Returns whether the directory has nothing but incomplete copies.
    pub fn is_unused(&self) -> io::Result<bool> {
        if let Some(copies) = self.child(COPIES)? {
            for id in copies.names()? {
                let Some(copy) = copies.child(&id)? else { continue };
                if copy.has(COMPLETE)? {
                    return Ok(false);
                }
            }
        }

        for entry in fs::read_dir(self.path("."))? {
            if entry?.file_name() != COPIES {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Fills the directory with the files that `write` creates, unless someone else fills it in the meantime.
    pub fn fill(&self, write: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
        let staged = self.stage(write);
        // This also follows a failure, because abandoned copies may have filled the disk.
        self.finish_copies()?;

        // A node that was faster has cancelled this copy.
        if staged.is_err() && !self.is_unused()? {
            return Ok(());
        }
        staged
    }

    fn stage(&self, write: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
        let copy = self.create(COPIES)?.create(&random_name()?)?;
        // Some object stores drop empty files, and rclone opens a file either for reading or for writing.
        File::options().write(true).create_new(true).open(copy.path(PENDING))?.write_all(b"\n")?;

        let files = copy.create(FILES)?;
        write(&files.path("."))?;

        if self.is_unused()? {
            sys::fs::rename(copy.path(PENDING), copy.path(COMPLETE))?;
        }
        Ok(())
    }

    /// Moves the complete copies into place, and cancels the others. The next call retries what cannot be removed.
    pub fn finish_copies(&self) -> io::Result<()> {
        let Some(copies) = self.child(COPIES)? else { return Ok(()) };
        for id in copies.names()? {
            let Some(copy) = copies.child(&id)? else { continue };
            if self.finish(&copy)? {
                let _ = remove_tree(&copies.path(&id));
            } else {
                let _ = fs::remove_dir(copies.path(&id));
            }
        }

        let _ = fs::remove_dir(self.path(COPIES));
        Ok(())
    }

    /// Moves or cancels a copy, and returns whether its remaining files may be removed.
    fn finish(&self, copy: &Self) -> io::Result<bool> {
        // Until a copy has files, a missing marker may still appear.
        let has_started = copy.has(FILES)?;
        let is_decided = unless_gone(fs::remove_file(copy.path(PENDING))).is_ok();

        if copy.has(COMPLETE)? {
            copy.sync()?;
            if let Some(files) = copy.child(FILES)? {
                files.move_entries(self, copy, 0)?;
            }
            unless_gone(fs::remove_file(copy.path(COMPLETE)))?;
        }

        Ok(has_started && is_decided)
    }

    /// Moves the entries that `to` lacks.
    fn move_entries(&self, to: &Self, copy: &Self, depth: usize) -> io::Result<()> {
        for name in self.names()? {
            if !to.has(&name)? {
                let placed = match self.child(&name)? {
                    // With a write cache, rclone cannot read new files after their directory has been renamed.
                    Some(dir) if image::is_on_fuse(&dir.0) => dir.place_empty_twin(&to.path(&name), copy),
                    _ => self.move_new(&name, to).map_err(io::Error::from),
                };
                if placed.is_err() && !to.has(&name)? {
                    unless_gone(placed)?;
                }
            }

            // The owners must match, or a container's user could forge a copy to add files to another's directory.
            if depth < DEPTH_MAX
                && let Some(rest) = self.child(&name)?
                && let Some(moved) = to.child(&name)?
                && rest.0.metadata()?.uid() == moved.0.metadata()?.uid()
            {
                rest.move_entries(&moved, copy, depth + 1)?;
            }
        }
        to.sync()
    }

    /// Creates a directory at `path` that has this one's owner and mode from the start.
    fn place_empty_twin(&self, path: &Path, copy: &Self) -> io::Result<()> {
        let name = random_name()?;
        let twin = copy.create(&name)?;
        let original = self.0.metadata()?;
        fchown(&twin.0, Some(original.uid()), Some(original.gid()))?;
        twin.0.set_permissions(original.permissions())?;

        sys::fs::rename(copy.path(&name), path)
    }

    /// Moves an entry without replacing one that has just appeared, if the file system has a way to do so.
    fn move_new(&self, name: &OsStr, to: &Self) -> rustix::io::Result<()> {
        match rustix::fs::renameat_with(&self.0, name, &to.0, name, RenameFlags::NOREPLACE) {
            Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) => {}
            moved => return moved,
        }

        match rustix::fs::linkat(&self.0, name, &to.0, name, AtFlags::empty()) {
            Ok(()) => rustix::fs::unlinkat(&self.0, name, AtFlags::empty()),
            Err(Errno::EXIST) => Err(Errno::EXIST),
            Err(_) => rustix::fs::renameat(&self.0, name, &to.0, name),
        }
    }

    fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        PathBuf::from(format!("/proc/self/fd/{}", self.0.as_raw_fd())).join(name)
    }

    fn child(&self, name: impl AsRef<Path>) -> io::Result<Option<Self>> {
        Self::open(&self.path(name))
    }

    fn create(&self, name: &str) -> io::Result<Self> {
        match rustix::fs::mkdirat(&self.0, name, Mode::RWXU) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(errno) => return Err(errno.into()),
        }
        self.child(name)?.ok_or_else(|| io::Error::other(format!("cannot open the directory {name}")))
    }

    fn has(&self, name: impl AsRef<Path>) -> io::Result<bool> {
        unless_gone(fs::symlink_metadata(self.path(name)).map(|_| true))
    }

    fn names(&self) -> io::Result<Vec<OsString>> {
        let entries = fs::read_dir(self.path("."));
        unless_gone(entries.and_then(|all| all.map(|entry| entry.map(|it| it.file_name())).collect()))
    }

    fn sync(&self) -> io::Result<()> {
        match rustix::fs::fsync(&self.0) {
            // Not every file system can sync a directory.
            Err(Errno::INVAL | Errno::NOTSUP) => Ok(()),
            synced => unless_gone(synced.map_err(io::Error::from)),
        }
    }
}

fn random_name() -> io::Result<String> {
    Ok(format!("{:x}", random::bits128().map_err(io::Error::other)?))
}

/// Returns the default value if a file does not exist, for example because another node has removed it.
fn unless_gone<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::StaleNetworkFileHandle) => {
            Ok(T::default())
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{chown, symlink};

    use super::*;

    fn empty_volume() -> (tempfile::TempDir, Directory) {
        let dir = tempfile::tempdir().unwrap();
        let volume = Directory::open(dir.path()).unwrap().unwrap();
        (dir, volume)
    }

    fn write(dir: &Path, name: &str, content: &str) -> io::Result<()> {
        fs::create_dir_all(dir.join("sub"))?;
        fs::write(dir.join("sub").join(name), content)
    }

    fn read(volume: &Directory, name: &str) -> String {
        fs::read_to_string(volume.path("sub").join(name)).unwrap()
    }

    #[test]
    fn interrupted_copy_is_repeated() {
        let (_dir, volume) = empty_volume();
        volume.stage(|to| write(to, "a", "half").and(Err(io::Error::other("crash")))).unwrap_err();
        assert!(volume.is_unused().unwrap());

        volume.fill(|to| write(to, "a", "whole")).unwrap();

        assert_eq!(read(&volume, "a"), "whole");
        assert_eq!(volume.names().unwrap(), ["sub"]);
    }

    #[test]
    fn interrupted_move_is_finished_and_replaces_nothing() {
        let (dir, volume) = empty_volume();
        volume.stage(|to| write(to, "a", "image").and(write(to, "b", "image"))).unwrap();
        assert!(!volume.is_unused().unwrap());
        write(dir.path(), "a", "theirs").unwrap();

        volume.finish_copies().unwrap();

        assert_eq!(read(&volume, "a"), "theirs");
        assert_eq!(read(&volume, "b"), "image");
        assert_eq!(volume.names().unwrap(), ["sub"]);
    }

    #[test]
    fn copy_is_dropped_if_someone_else_writes_first() {
        let (dir, volume) = empty_volume();
        volume.fill(|to| write(to, "a", "image").and(fs::write(dir.path().join("theirs"), ""))).unwrap();
        assert_eq!(volume.names().unwrap(), ["theirs"]);
    }

    #[test]
    fn slower_node_accepts_the_copy_of_the_faster_one() {
        let (_dir, volume) = empty_volume();
        let faster = || volume.fill(|to| write(to, "a", "fast"));
        volume.fill(|to| faster().and(write(to, "a", "slow"))).unwrap();

        assert_eq!(read(&volume, "a"), "fast");
        assert_eq!(volume.names().unwrap(), ["sub"]);
    }

    #[test]
    fn cancelled_copy_fails_and_leaves_nothing() {
        let (_dir, volume) = empty_volume();
        volume.fill(|to| write(to, "a", "image").and(volume.finish_copies())).unwrap_err();
        assert!(volume.names().unwrap().is_empty());
    }

    #[test]
    fn move_enters_neither_a_symlink_nor_the_directory_of_another_user() {
        for is_symlink in [true, false] {
            let outside = tempfile::tempdir().unwrap();
            let (_dir, volume) = empty_volume();
            volume.stage(|to| write(to, "a", "forged")).unwrap();

            let sub = volume.path("sub");
            if is_symlink {
                symlink(outside.path(), &sub).unwrap();
            } else {
                fs::create_dir(&sub).unwrap();
                chown(&sub, Some(12), None).unwrap();
            }

            volume.finish_copies().unwrap();
            assert!(!sub.join("a").exists());
        }
    }
}
