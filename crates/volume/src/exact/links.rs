//! Remembers the first path of each file whose other names are still to come.

use std::collections::HashMap;

use image_io::tree::node::Node;

use super::omissions::Omissions;

/// Maximum memory for the paths, in bytes.
const MEMORY_MAX: usize = 256 << 20;
/// The memory that a file or directory takes in addition to its name, in bytes.
const OVERHEAD: usize = 96;
/// An upper bound for the number of files that are remembered at the same time.
pub(super) const LINKS_MAX: usize = MEMORY_MAX / OVERHEAD;

/// The end of a path. Paths share their directories, so a deep file takes no more memory than another.
struct Suffix {
    /// The index of the directory that precedes it.
    parent: Option<usize>,
    bytes: Box<[u8]>,
}

#[derive(Default)]
pub(super) struct Links {
    /// The first path of each file and the number of its remaining names, by device and inode.
    files: HashMap<(u64, u64), (Suffix, u64)>,
    directories: Vec<Suffix>,
    /// The index and path length of the stored directories that contain the latest file, outermost first.
    open: Vec<(usize, usize)>,
    size: usize,
}

impl Links {
    /// Returns the first path of a file that has been visited before. Call it for every file of a walk.
    pub(super) fn earlier_name(&mut self, node: &Node, path: &[u8], omissions: &mut Omissions) -> Option<Vec<u8>> {
        let name_start = path.iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1);
        while self.open.pop_if(|(_, length)| *length > name_start).is_some() {}

        let id = node.hard_link_id()?;
        let Some((first, remaining)) = self.files.remove(&id) else {
            if self.size < MEMORY_MAX {
                let first = self.store(path, name_start);
                self.files.insert(id, (first, node.link_count() - 1));
            } else {
                omissions.add(path, "a hard link (there are too many, so it became a separate file)");
            }
            return None;
        };

        let path = self.path(&first);
        if remaining > 1 {
            self.files.insert(id, (first, remaining - 1));
        } else {
            self.size -= first.bytes.len() + OVERHEAD;
        }
        Some(path)
    }

    fn store(&mut self, path: &[u8], name_start: usize) -> Suffix {
        let mut length = self.open.last().map_or(0, |(_, length)| *length);
        for name in path[length..name_start].split_inclusive(|byte| *byte == b'/') {
            let directory = self.suffix(name);
            length += name.len();
            self.open.push((self.directories.len(), length));
            self.directories.push(directory);
        }
        self.suffix(&path[name_start..])
    }

    fn suffix(&mut self, bytes: &[u8]) -> Suffix {
        self.size += bytes.len() + OVERHEAD;
        Suffix { parent: self.open.last().map(|(index, _)| *index), bytes: bytes.into() }
    }

    fn path(&self, end: &Suffix) -> Vec<u8> {
        let suffixes = std::iter::successors(Some(end), |suffix| self.directories.get(suffix.parent?));
        let mut parts: Vec<&[u8]> = suffixes.map(|suffix| &*suffix.bytes).collect();
        parts.reverse();
        parts.concat()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn links_beyond_the_memory_become_separate_files_and_are_reported() {
        let dir = tempfile::tempdir().unwrap();
        let [kept, split] = ["kept", "split"].map(|name| {
            let path = dir.path().join(name);
            let file = fs::File::create(&path).unwrap();
            fs::hard_link(&path, path.with_extension("link")).unwrap();
            Node::new(file.into()).unwrap()
        });

        let mut links = Links { size: MEMORY_MAX - 1, ..Links::default() };
        let mut omissions = Omissions::default();
        assert_eq!(links.earlier_name(&kept, b"a/b/c", &mut omissions), None);
        assert_eq!(links.earlier_name(&split, b"a/d", &mut omissions), None);
        assert_eq!(links.earlier_name(&split, b"e", &mut omissions), None);
        assert_eq!(links.earlier_name(&kept, b"f", &mut omissions).unwrap(), b"a/b/c");
        assert_eq!(omissions.count, 2);
    }
}
