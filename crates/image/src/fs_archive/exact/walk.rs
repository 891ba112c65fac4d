//! Visits the files of a tree, depth first and sorted by name.

use std::collections::HashMap;
use std::path::Path;

use super::inode::{describe, open_root};
use crate::archive::{Entry, Kind, PATH_LIMIT};
use crate::error::{Error, Result};
use crate::fs_archive::node::Node;
use crate::fs_archive::pack::{check_depth, read_error};

/// Maximum memory for the files whose other names have not all been seen yet, in bytes.
const LINKS_MAX: usize = 256 << 20;

/// Calls `visit` for `root`, which has an empty path, and for everything below it. The second and later names of a file
/// are hard links. `is_included` selects the root's children by name.
pub(super) fn walk(
    root: &Path,
    is_included: fn(&[u8]) -> bool,
    mut visit: impl FnMut(Entry, &Node) -> Result<()>,
) -> Result<()> {
    Walk { links: HashMap::new(), links_size: 0, is_included, visit: &mut visit }.tree(&open_root(root)?, b"", 0)
}

/// Widens `st_nlink`, which has 64 bits on x86-64 and 32 bits on aarch64.
fn link_count(count: impl Into<u64>) -> u64 {
    count.into()
}

struct Walk<'a> {
    /// The first path of each file with several names, and how many names are still to come, by device and inode.
    links: HashMap<(u64, u64), (Vec<u8>, u64)>,
    links_size: usize,
    is_included: fn(&[u8]) -> bool,
    visit: &'a mut dyn FnMut(Entry, &Node) -> Result<()>,
}

impl Walk<'_> {
    fn tree(&mut self, node: &Node, path: &[u8], depth: usize) -> Result<()> {
        if !self.file(node, path)? {
            return Ok(());
        }

        check_depth(path, depth)?;
        let names = match node.names(path) {
            Err(Error::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            names => names?,
        };

        for name in names {
            if depth == 0 && !(self.is_included)(name.to_bytes()) {
                continue;
            }
            let path = if depth == 0 { name.to_bytes().to_vec() } else { [path, name.to_bytes()].join(&b'/') };
            if let Some(child) = node.child(&name).map_err(|error| read_error(&path, error))? {
                self.tree(&child, &path, depth + 1)?;
            }
        }
        Ok(())
    }

    /// Returns the first path of a file that has been visited before.
    fn earlier_name(&mut self, node: &Node, path: &[u8]) -> Result<Option<Vec<u8>>> {
        let Some(id) = node.hard_link_id() else { return Ok(None) };
        let size = |path: &[u8]| path.len() + 96;
        let known = self.links.remove(&id).inspect(|(first, _)| self.links_size -= size(first));
        let (first, names) = known.clone().unwrap_or_else(|| (path.to_vec(), link_count(node.stat.st_nlink)));
        if names > 1 {
            self.links_size += size(&first);
            self.links.insert(id, (first, names - 1));
        }

        if self.links_size > LINKS_MAX {
            return Err(Error::Rootfs {
                path: String::from_utf8_lossy(path).into_owned(),
                reason: "the tree has too many hard-linked files".into(),
            });
        }
        Ok(known.map(|(first, _)| first))
    }

    /// Visits one file, and returns whether it is a directory.
    fn file(&mut self, node: &Node, path: &[u8]) -> Result<bool> {
        // An archive adds up to three bytes, and must stay readable.
        if path.len() + 3 > PATH_LIMIT {
            return Err(Error::Rootfs {
                path: String::from_utf8_lossy(&path[..256]).into_owned(),
                reason: format!("a path that starts like this exceeds {} bytes; shorten or delete it", PATH_LIMIT - 3),
            });
        }

        let Some(mut entry) = describe(node, path).map_err(|error| read_error(path, error))? else { return Ok(false) };
        if let Some(first) = self.earlier_name(node, path)? {
            (entry.kind, entry.xattrs) = (Kind::HardLink(first), Vec::new());
        }

        let is_directory = entry.kind == Kind::Directory;
        (self.visit)(entry, node).map(|()| is_directory)
    }
}
