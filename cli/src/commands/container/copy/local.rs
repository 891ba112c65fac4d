//! Resolves the local side of a copy.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use super::paths::{self, CopyInfo};
use crate::error::{Error, Result};

/// The maximum number of symlinks to follow in a destination, the same as in Docker.
const MAX_SYMLINKS: usize = 10;

fn file_error(action: &'static str, path: &str) -> impl FnOnce(io::Error) -> Error {
    let path = PathBuf::from(path);
    move |source| Error::File { action, path, source }
}

/// Converts a path to text. If only the working directory's part is not UTF-8, the result is relative.
fn to_utf8(path: PathBuf) -> Result<String> {
    if path.to_str().is_none()
        && let Ok(working_dir) = fs::canonicalize(".")
        && let Some(relative) = path.strip_prefix(working_dir).ok().and_then(Path::to_str)
    {
        return Ok(format!("./{relative}"));
    }

    path.into_os_string().into_string().map_err(|path| Error::Unsupported {
        what: format!("the path {}", Path::new(&path).display()),
        instead: "its name is not valid UTF-8; rename it, or copy its parent directory".into(),
    })
}

/// Converts a path to an absolute path. It stays relative if the working directory has no name in UTF-8.
fn absolute(path: &str) -> String {
    let working_dir = sys::path::working_dir().ok();
    paths::absolute(working_dir.as_deref().and_then(Path::to_str).unwrap_or("."), path)
}

/// Resolves the source of a copy. A final symlink is followed only if `follow` is set or the path ends with a slash.
pub fn source(path: &str, follow: bool) -> Result<CopyInfo> {
    let path = absolute(path);
    let (resolved, name) = if follow {
        let resolved = to_utf8(fs::canonicalize(&path).map_err(file_error("open", &path))?)?;
        paths::rebase_resolved(&path, &resolved)
    } else {
        let (directory, base) = path.rsplit_once('/').unwrap_or((".", &path));
        let directory = if directory.is_empty() { "/" } else { directory };
        let directory = to_utf8(fs::canonicalize(directory).map_err(file_error("open", &path))?)?;
        let resolved = format!("{}/{base}", directory.trim_end_matches('/'));
        let given_name = paths::base_name(&path);
        let name = (path.ends_with('/') && given_name != paths::base_name(&resolved)).then_some(given_name);
        (resolved, name)
    };

    let found = fs::symlink_metadata(&resolved).map_err(file_error("open", &path))?;
    Ok(CopyInfo { path: resolved, exists: true, is_dir: found.is_dir(), name })
}

/// Resolves the destination of a copy, following symlinks. Its parent directory must exist.
pub fn target(path: &str) -> Result<CopyInfo> {
    let mut path = absolute(path);
    for _ in 0..=MAX_SYMLINKS {
        match fs::symlink_metadata(&path) {
            Ok(found) if found.file_type().is_symlink() => {
                let link =
                    to_utf8(fs::read_link(path.trim_end_matches('/')).map_err(file_error("read the symlink", &path))?)?;
                path = paths::absolute(&paths::split(&path).0, &link);
            }
            Ok(found) => {
                reject_special_file(&path, &found)?;
                return Ok(CopyInfo { exists: true, is_dir: found.is_dir(), name: None, path });
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let parent = paths::split(&path).0;
                let found = fs::metadata(&parent).map_err(|_| missing_directory(&parent))?;
                if !found.is_dir() {
                    return Err(missing_directory(&parent));
                }
                return Ok(CopyInfo { path, ..CopyInfo::default() });
            }
            Err(error) => return Err(file_error("open", &path)(error)),
        }
    }
    Err(file_error("resolve the symlinks in", &path)(io::ErrorKind::InvalidInput.into()))
}

fn reject_special_file(path: &str, found: &Metadata) -> Result<()> {
    let kind = found.file_type();
    if kind.is_char_device() || kind.is_block_device() || kind.is_fifo() || kind.is_socket() {
        let reason = "it must be a directory or a regular file".into();
        return Err(Error::Flag { flag: "the destination", value: path.into(), reason });
    }
    Ok(())
}

/// Returns the error for a missing parent directory, in Docker's wording.
pub fn missing_directory(parent: &str) -> Error {
    let reason = format!("directory {parent:?} does not exist");
    Error::Flag { flag: "the destination", value: parent.into(), reason }
}
