//! Computes the size of a directory.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Returns the total size in bytes of the files under a directory. Counts hard-linked files once and ignores unreadable
/// ones. Does not follow symlinks or cross into other filesystems.
pub fn dir_size(directory: &Path) -> u64 {
    let Ok(top) = fs::symlink_metadata(directory) else { return 0 };
    let mut seen = BTreeSet::new();
    let mut pending: Vec<PathBuf> = vec![directory.to_path_buf()];
    let mut total = 0;
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let Ok(data) = entry.metadata() else { continue };
            if data.is_dir() && data.dev() == top.dev() {
                pending.push(entry.path());
            } else if data.is_file() && (data.nlink() == 1 || seen.insert((data.dev(), data.ino()))) {
                total += data.len();
            }
        }
    }
    total
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hard_linked_files_are_counted_once() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("a")).unwrap();
        fs::write(dir.path().join("a/one"), [0; 100]).unwrap();
        fs::hard_link(dir.path().join("a/one"), dir.path().join("two")).unwrap();
        std::os::unix::fs::symlink("/etc", dir.path().join("link")).unwrap();
        fs::write(dir.path().join("three"), [0; 11]).unwrap();
        assert_eq!(dir_size(dir.path()), 111);
        assert_eq!(dir_size(&dir.path().join("nothing")), 0);
    }
}
