//! The working directory, as the user's shell names it.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

/// Returns `$PWD` if it is an absolute name of the working directory, and otherwise the name without symlinks.
///
/// # Errors
/// Fails if the directory has been removed.
///
/// Source: Go's `os.Getwd`.
#[allow(clippy::disallowed_methods, reason = "this is the replacement")]
pub fn working_dir() -> io::Result<PathBuf> {
    let named = std::env::var_os("PWD").and_then(|name| verified_name(Path::new(&name), Path::new(".")));
    named.map_or_else(std::env::current_dir, Ok)
}

/// Joins a relative path to [`working_dir`]. It keeps `..`, so the result names the same file as `path`.
///
/// # Errors
/// Fails if the path is relative and the working directory has been removed.
pub fn absolute(path: impl AsRef<Path>) -> io::Result<PathBuf> {
    let path = path.as_ref();
    let base = if path.is_absolute() { PathBuf::new() } else { working_dir()? };
    Ok(base.join(path).components().collect())
}

/// Returns `name` without `.` and `..`, if that is an absolute name of `directory`.
fn verified_name(name: &Path, directory: &Path) -> Option<PathBuf> {
    let mut clean = PathBuf::new();
    for component in name.components() {
        if component == Component::ParentDir {
            clean.pop();
        } else {
            clean.push(component);
        }
    }

    let identity = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
    (clean.is_absolute() && identity(&clean)? == identity(directory)?).then_some(clean)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pwd_counts_only_if_it_names_the_directory() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        std::fs::create_dir_all(at("releases/1/sub")).unwrap();
        std::os::unix::fs::symlink("releases/1", at("current")).unwrap();

        for (name, expected) in [
            ("current", Some("current")),
            ("current/./sub/..", Some("current")),
            ("releases/1", Some("releases/1")),
            ("current/../1", None),
            ("releases", None),
            ("missing", None),
        ] {
            assert_eq!(verified_name(&at(name), &at("releases/1")), expected.map(at), "{name}");
        }
        assert_eq!(verified_name(Path::new("."), Path::new(".")), None);
    }
}
