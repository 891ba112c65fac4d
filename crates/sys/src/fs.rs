//! Atomic file replacement: a reader sees either the old content or the new content.

use std::ffi::OsString;
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Whether a write must survive a power loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// The file is synced before the rename, and its directory after it.
    Synced,
    /// Nothing is synced. A power loss may leave the file empty or incomplete.
    Unsynced,
}

/// A temporary file that replaces its destination when it is committed, and is removed if it is dropped.
///
/// The file has its `mode`, less the umask, from the moment it is created.
#[derive(Debug)]
pub struct AtomicFile {
    file: File,
    staged: Staged,
    path: PathBuf,
    durability: Durability,
}

impl AtomicFile {
    /// Starts to replace a file that has one writer at a time. The temporary name is always [`staging_path`], so each
    /// write removes what an earlier crash left.
    pub fn create(path: &Path, mode: u32, durability: Durability) -> io::Result<Self> {
        Self::create_via(staging_path(path), path, mode, durability)
    }

    /// Starts to replace a file that may have concurrent writers. The last commit wins. The temporary name is random,
    /// so nothing removes it after a crash.
    pub fn create_concurrent(path: &Path, mode: u32, durability: Durability) -> io::Result<Self> {
        let random = RandomState::new().hash_one(std::process::id());
        Self::create_via(path.with_file_name(format!(".orca-{random:016x}.tmp")), path, mode, durability)
    }

    /// Starts to replace `path` through the temporary file `staged`, which must be on the same file system and have no
    /// other writer. An existing file at `staged` is removed.
    pub fn create_via(staged: PathBuf, path: &Path, mode: u32, durability: Durability) -> io::Result<Self> {
        let open = || File::options().write(true).create_new(true).mode(mode).open(&staged);
        let file = match open() {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => fs::remove_file(&staged).and_then(|()| open()),
            opened => opened,
        }?;

        Ok(Self { file, staged: Staged { path: staged, is_renamed: false }, path: path.into(), durability })
    }

    /// Returns the temporary file, for example to set its owner.
    pub fn as_file(&self) -> &File {
        &self.file
    }

    /// Returns the path of the temporary file.
    pub fn staged_path(&self) -> &Path {
        &self.staged.path
    }

    /// Replaces the destination.
    ///
    /// # Errors
    /// After an error the destination is unchanged, unless only the sync of its directory failed.
    pub fn commit(mut self) -> io::Result<()> {
        if self.durability == Durability::Synced {
            self.file.sync_all()?;
        }

        // A program cannot be executed while it is open for writing.
        drop(self.file);
        rename(&self.staged.path, &self.path)?;
        self.staged.is_renamed = true;

        match self.durability {
            Durability::Synced => sync_parent(&self.path),
            Durability::Unsynced => Ok(()),
        }
    }

    /// Writes `bytes` and then [commits](Self::commit).
    pub fn commit_with(mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_all(bytes)?;
        self.commit()
    }
}

impl Write for AtomicFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[derive(Debug)]
struct Staged {
    path: PathBuf,
    is_renamed: bool,
}

impl Drop for Staged {
    fn drop(&mut self) {
        if !self.is_renamed {
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Replaces a file that has one writer at a time. See [`AtomicFile::create`].
pub fn write_atomic(path: &Path, bytes: &[u8], mode: u32, durability: Durability) -> io::Result<()> {
    AtomicFile::create(path, mode, durability)?.commit_with(bytes)
}

/// Returns the temporary path that [`AtomicFile::create`] uses: `.NAME.new` in the same directory.
pub fn staging_path(path: &Path) -> PathBuf {
    let mut name = OsString::from(".");
    name.push(path.file_name().unwrap_or_default());
    name.push(".new");
    path.with_file_name(name)
}

/// Moves a directory, a socket or a finished file without syncing. To write a file, use [`AtomicFile`].
#[expect(clippy::disallowed_methods, reason = "this is the wrapper that other code must use")]
pub fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    fs::rename(from, to)
}

/// Moves `from` like [`rename`], then syncs the directory that contains `to`.
pub fn rename_synced(from: &Path, to: &Path) -> io::Result<()> {
    rename(from, to)?;
    sync_parent(to)
}

/// Removes a file if it exists, so that a power loss does not bring it back.
///
/// # Errors
/// Fails if the file cannot be removed or its directory cannot be synced.
pub fn remove_synced(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_parent(path)),
    }
}

fn sync_parent(path: &Path) -> io::Result<()> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    match File::open(dir).and_then(|dir| dir.sync_all()) {
        // A write-only directory cannot be opened, and some network file systems cannot sync a directory.
        Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidInput) => Ok(()),
        synced => synced,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, symlink};

    use super::*;

    #[test]
    fn uncommitted_file_is_private_and_leaves_the_old_content() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        fs::write(&path, "old").unwrap();

        let mut file = AtomicFile::create(&path, 0o600, Durability::Synced).unwrap();
        assert_eq!(file.as_file().metadata().unwrap().mode() & 0o777, 0o600);
        file.write_all(b"new").unwrap();
        drop(file);

        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert!(!staging_path(&path).exists());
    }

    #[test]
    fn leftover_is_removed_and_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        symlink("other", staging_path(&path)).unwrap();

        write_atomic(&path, b"new", 0o600, Durability::Synced).unwrap();

        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn failed_commit_removes_the_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("directory");
        fs::create_dir(&path).unwrap();

        assert!(write_atomic(&path, b"new", 0o600, Durability::Unsynced).is_err());
        assert!(!staging_path(&path).exists());
    }

    #[test]
    fn last_concurrent_commit_wins() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let first = AtomicFile::create_concurrent(&path, 0o600, Durability::Unsynced).unwrap();
        let second = AtomicFile::create_concurrent(&path, 0o600, Durability::Unsynced).unwrap();

        second.commit_with(b"second").unwrap();
        first.commit_with(b"first").unwrap();

        assert_eq!(fs::read(&path).unwrap(), b"first");
    }
}
