//! Computes the size of a directory.

use std::collections::BTreeSet;
use std::path::Path;

use rustix::fs::FileType;

use super::cursor::for_each_file;
use super::node::Node;
use crate::create::open_dir;

/// Maximum number of hard-linked files that are remembered. Each name of a further one counts for its share.
const LINKS_MAX: usize = 1_000_000;
/// The largest result, 1 PiB. Sparse files can be large enough to overflow the sums of the callers.
const TOTAL_MAX: u64 = 1 << 50;

/// Returns the total size in bytes of the files under a directory. Counts hard-linked files once and ignores unreadable
/// ones. Does not follow symlinks or cross into other filesystems.
pub fn dir_size(directory: &Path) -> u64 {
    let length = |file: &Node| if file.kind() == FileType::RegularFile { file.stat.st_size.cast_unsigned() } else { 0 };
    sum(directory, length)
}

/// Like [`dir_size`], but counts the blocks that files and directories take on disk, as du(1) does.
pub fn allocated_size(directory: &Path) -> u64 {
    sum(directory, |file| file.stat.st_blocks.cast_unsigned().saturating_mul(512))
}

fn sum(directory: &Path, size_of: impl Fn(&Node) -> u64) -> u64 {
    let Ok(top) = open_dir(rustix::fs::CWD, directory.join(".")).and_then(Node::new) else { return 0 };
    let mut seen: BTreeSet<(u64, u64)> = BTreeSet::new();
    let mut total = 0;
    for_each_file(top, |file| {
        let mut size = size_of(file);
        match file.hard_link_id() {
            Some(id) if seen.contains(&id) => return,
            Some(_) if seen.len() == LINKS_MAX => size /= file.link_count(),
            id => seen.extend(id),
        }
        total = size.saturating_add(total).min(TOTAL_MAX);
    });
    total
}

#[cfg(test)]
mod tests {
    use std::fs;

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
