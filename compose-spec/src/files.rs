//! File access for the loader. The caller provides it, so loading depends only on its arguments.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;
use std::path::{Component, Path, PathBuf};

use model::SecretData;
use model::file_tree::Access;

use crate::budget::{Budget, ENTRY_BYTES, TooLarge};
use crate::dotenv::EnvFile;
use crate::error::Error;
use crate::node::Span;

/// The reason why an existing file cannot be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileError {
    /// Whether the path is a directory.
    pub is_directory: bool,
    /// The error message from the operating system.
    pub reason: String,
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

/// A file or directory in the form in which a [secret stores it](model::file_tree).
#[derive(Debug)]
pub struct Packed {
    pub access: Access,
    pub data: SecretData,
}

/// The reason why a file or directory cannot be stored in a secret.
#[derive(Debug, PartialEq, Eq)]
pub enum PackError {
    Missing,
    TooLarge,
    /// This path is a socket, pipe or device.
    Special(PathBuf),
    Unreadable {
        path: PathBuf,
        reason: String,
    },
}

/// The loader's interface to the file system.
pub trait Files {
    /// Reads a file. Returns `None` if it does not exist.
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, FileError>;

    /// Decrypts the `bytes` of the env file at `path`, if they are encrypted.
    fn decrypt_env(&self, _path: &Path, bytes: Vec<u8>) -> Result<EnvFile, Error> {
        Ok(EnvFile::Plain(bytes))
    }

    /// Returns the plain text of a secret or config. Returns `None` unless the file is readable and encrypted.
    fn read_decrypted(&self, _path: &Path) -> Result<Option<Vec<u8>>, Error> {
        Ok(None)
    }

    /// Returns whether `path` is a directory, or a symbolic link to one.
    fn is_directory(&self, _path: &Path) -> bool {
        false
    }

    /// Reads a file or directory that a stack sends to a remote daemon.
    fn pack(&self, _path: &Path) -> Result<Packed, PackError> {
        Err(PackError::Missing)
    }

    /// Resolves the symbolic links in `path`. Returns `None` if it contains none.
    fn resolve_symlinks(&self, _path: &Path) -> Option<PathBuf> {
        None
    }

    /// Fetches a remote `include` or `extends` reference, such as `oci://…`, and returns the path of the local copy.
    /// Returns `None` if the reference is not remote.
    fn fetch_remote(&self, _remote: &str) -> Option<Result<PathBuf, FileError>> {
        None
    }

    /// Decides whether the Compose file `from` may include or extend `path`, which was built from the values of
    /// `variables`. Called before `path` is read or fetched.
    ///
    /// # Errors
    /// Returns the reason for rejecting the reference, which aborts the load.
    fn check_reference(&self, _from: &Path, _path: &str, _variables: &BTreeSet<String>) -> Result<(), String> {
        Ok(())
    }
}

/// A [`Files`] wrapper that records which files are read.
pub struct RecordingFiles<'a> {
    pub files: &'a dyn Files,
    pub read: RefCell<BTreeSet<PathBuf>>,
}

impl Files for RecordingFiles<'_> {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, FileError> {
        Ok(self.files.read(path)?.inspect(|_| {
            self.read.borrow_mut().insert(path.to_owned());
        }))
    }

    fn decrypt_env(&self, path: &Path, bytes: Vec<u8>) -> Result<EnvFile, Error> {
        self.files.decrypt_env(path, bytes)
    }

    fn read_decrypted(&self, path: &Path) -> Result<Option<Vec<u8>>, Error> {
        self.files.read_decrypted(path)
    }

    fn resolve_symlinks(&self, path: &Path) -> Option<PathBuf> {
        self.files.resolve_symlinks(path)
    }

    fn fetch_remote(&self, remote: &str) -> Option<Result<PathBuf, FileError>> {
        self.files.fetch_remote(remote)
    }

    fn check_reference(&self, from: &Path, path: &str, variables: &BTreeSet<String>) -> Result<(), String> {
        self.files.check_reference(from, path, variables)
    }
}

/// A [`Files`] wrapper that charges each file to a budget whenever it is read, and reads no more once that is used up.
pub struct ChargedFiles<'a> {
    files: &'a dyn Files,
    budget: RefCell<Budget>,
    /// Whether the files have a variable or label in each line.
    has_entries: bool,
}

impl<'a> ChargedFiles<'a> {
    /// Wraps `files` for reading secrets, configs and profiles.
    pub fn new(files: &'a dyn Files) -> Self {
        Self { files, budget: RefCell::default(), has_entries: false }
    }

    /// Wraps `files` for reading env files and label files.
    pub fn with_entries(files: &'a dyn Files) -> Self {
        Self { has_entries: true, ..Self::new(files) }
    }

    /// Fails if the budget is used up. The errors of the reads that it has stopped would only repeat this one.
    pub fn check(&self) -> Result<(), Error> {
        self.budget.borrow_mut().charge_at(Span::default(), 0)
    }

    fn charge(&self, bytes: usize) -> Result<(), TooLarge> {
        self.budget.borrow_mut().charge(bytes)
    }
}

impl Files for ChargedFiles<'_> {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, FileError> {
        let too_large = |error: TooLarge| FileError { is_directory: false, reason: error.to_string() };
        self.charge(0).map_err(too_large)?;

        let Some(bytes) = self.files.read(path)? else { return Ok(None) };
        let entries = if self.has_entries { bytes.split(|byte| *byte == b'\n').count() } else { 0 };
        self.charge(bytes.len() + entries * ENTRY_BYTES).map_err(too_large)?;
        Ok(Some(bytes))
    }

    fn decrypt_env(&self, path: &Path, bytes: Vec<u8>) -> Result<EnvFile, Error> {
        self.files.decrypt_env(path, bytes)
    }

    fn read_decrypted(&self, path: &Path) -> Result<Option<Vec<u8>>, Error> {
        self.check()?;
        let plain = self.files.read_decrypted(path)?;
        self.budget.borrow_mut().charge_at(Span::default(), plain.as_ref().map_or(0, Vec::len))?;
        Ok(plain)
    }

    fn is_directory(&self, path: &Path) -> bool {
        self.files.is_directory(path)
    }

    fn pack(&self, path: &Path) -> Result<Packed, PackError> {
        self.charge(0).map_err(|TooLarge| PackError::TooLarge)?;
        let packed = self.files.pack(path)?;
        self.charge(packed.data.reveal().len()).map_err(|TooLarge| PackError::TooLarge)?;
        Ok(packed)
    }

    fn resolve_symlinks(&self, path: &Path) -> Option<PathBuf> {
        self.files.resolve_symlinks(path)
    }

    fn fetch_remote(&self, remote: &str) -> Option<Result<PathBuf, FileError>> {
        self.files.fetch_remote(remote)
    }

    fn check_reference(&self, from: &Path, path: &str, variables: &BTreeSet<String>) -> Result<(), String> {
        self.files.check_reference(from, path, variables)
    }
}

/// Joins `path` to `base` and normalizes the result lexically (`a/./b/../c` becomes `a/c`), as Compose does for
/// relative paths.
pub fn join(base: &Path, path: &str) -> PathBuf {
    clean(&base.join(path))
}

/// Removes `.` and resolves `..` without accessing the file system.
pub fn clean(path: &Path) -> PathBuf {
    let mut out = PathBuf::new();
    for component in path.components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir => match out.components().next_back() {
                Some(Component::Normal(_)) => {
                    out.pop();
                }
                Some(Component::RootDir) => {}
                _ => out.push(".."),
            },
            other => out.push(other),
        }
    }

    if out.as_os_str().is_empty() {
        out.push(".");
    }
    out
}

/// Returns `path` relative to `base`. Both must be absolute and normalized.
pub fn relative(base: &Path, path: &Path) -> PathBuf {
    let shared = base.components().zip(path.components()).take_while(|(a, b)| a == b).count();
    let up = base.components().skip(shared).map(|_| Component::ParentDir);
    let found: PathBuf = up.chain(path.components().skip(shared)).collect();
    if found.as_os_str().is_empty() { ".".into() } else { found }
}

/// Converts a path to a string. Invalid UTF-8 is replaced, because it cannot come from a Compose file.
pub fn path_string(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computes_relative_paths() {
        for (base, path, expected) in
            [("/a", "/a/b", "b"), ("/a/b", "/a/c", "../c"), ("/a", "/a", "."), ("/", "/x", "x")]
        {
            assert_eq!(relative(Path::new(base), Path::new(path)), PathBuf::from(expected));
        }
    }

    #[test]
    fn cleans_paths_lexically() {
        for (given, expected) in
            [("/a/./b/../c", "/a/c"), ("/..", "/"), ("a/..", "."), ("../x", "../x"), ("/a//b/", "/a/b")]
        {
            assert_eq!(clean(Path::new(given)), PathBuf::from(expected), "{given}");
        }
    }
}
