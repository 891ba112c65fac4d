//! Finds the binaries of external OCI runtimes, which may be installed or removed while the daemon runs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Returns the binary at `path`, or the reason why there is none. As in Docker, a bare name is looked up in `$PATH`.
pub(crate) fn find(path: &Path) -> Result<PathBuf, String> {
    let search = std::env::var_os("PATH").unwrap_or_default();
    // Joining leaves an absolute path unchanged, and even an empty `$PATH` has one entry.
    let found = std::env::split_paths(&search).map(|dir| dir.join(path)).find(|it| it.is_absolute() && it.is_file());
    found.ok_or_else(|| {
        format!("its binary {} is missing; install it, or correct the daemon's configuration", path.display())
    })
}

/// Returns a warning for each runtime whose binary is missing now.
pub fn warnings(runtimes: &BTreeMap<String, PathBuf>) -> Vec<String> {
    let missing = runtimes.iter().filter_map(|(name, path)| Some((name, find(path).err()?)));
    missing.map(|(name, reason)| format!("containers cannot start with the runtime {name}: {reason}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_lasts_until_the_binary_exists() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("late");
        let runtimes = BTreeMap::from([("late".to_owned(), path.clone()), ("bare".to_owned(), "sh".into())]);
        assert_eq!(warnings(&runtimes).len(), 1);

        std::fs::write(path, "").unwrap();
        assert_eq!(warnings(&runtimes), Vec::<String>::new());
    }
}
