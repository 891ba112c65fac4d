//! Moves through a tree of any shape without recursion, and with bounded memory and descriptors.

use std::collections::BinaryHeap;
use std::ffi::{CStr, CString};

use rustix::fs::{Dir, FileType, OFlags};
use rustix::io::Errno;

use super::node::Node;

/// Maximum length of a path in bytes. Linux has no limit, but one is needed to bound memory.
pub const PATH_MAX: usize = 128 << 10;
/// The number of outer directories that stay open. Deeper ones are opened again on the way up.
const OPEN_MAX: usize = 32;
/// Maximum memory for the names of one directory in bytes. A larger directory is read several times.
const WINDOW: usize = 32 << 20;

/// A current directory and its ancestors, each with a position among its sorted names.
pub struct Cursor {
    /// The directories, outermost first.
    levels: Vec<Level>,
    path: Vec<u8>,
    window: usize,
    /// The memory that the names of all levels take, in bytes.
    names_size: usize,
}

#[derive(Default)]
struct Level {
    /// `None` if the directory is closed, or has disappeared while it was closed.
    node: Option<Node>,
    id: (u64, u64),
    path_length: usize,
    position: CString,
    /// The names that follow `position`, last first.
    names: Vec<CString>,
    names_size: usize,
    /// Whether `names` reaches the end of the directory.
    has_all_names: bool,
}

impl Level {
    /// Reads as many of the next names as fit into `window` bytes.
    fn read(&mut self, window: usize) -> Result<(), Errno> {
        let size = |name: &CStr| name.count_bytes() + 40;
        self.has_all_names = true;
        let Some(node) = &self.node else { return Ok(()) };

        let mut names = BinaryHeap::new();
        let mut end: Option<CString> = None;
        for entry in Dir::new(node.reopen(OFlags::RDONLY | OFlags::DIRECTORY)?)? {
            let entry = entry?;
            let name = entry.file_name();
            let is_in_window = name > self.position.as_c_str() && end.as_deref().is_none_or(|end| name < end);
            if !is_in_window || matches!(name.to_bytes(), b"." | b"..") {
                continue;
            }

            self.names_size += size(name);
            names.push(name.to_owned());
            while self.names_size > window
                && let Some(largest) = names.pop()
            {
                self.names_size -= size(&largest);
                end = Some(largest);
            }
        }

        self.has_all_names = end.is_none();
        self.names = names.into_vec();
        self.names.sort_unstable_by(|left, right| right.cmp(left));
        // A name that is deleted and created again meanwhile may be listed twice.
        self.names.dedup();
        Ok(())
    }

    /// Frees the names, and returns the memory that they took.
    fn forget(&mut self) -> usize {
        self.has_all_names &= self.names.is_empty();
        self.names = Vec::new();
        std::mem::take(&mut self.names_size)
    }
}

impl Default for Cursor {
    /// Creates a cursor that has yet to [`enter`](Self::enter) its root.
    fn default() -> Self {
        Self { levels: Vec::new(), path: Vec::new(), window: WINDOW, names_size: 0 }
    }
}

impl Cursor {
    /// Returns the path of the current directory, which is empty for the root.
    pub fn path(&self) -> &[u8] {
        &self.path
    }

    /// Returns the current directory.
    pub fn directory(&self) -> Result<&Node, Errno> {
        self.levels.last().and_then(|level| level.node.as_ref()).ok_or(Errno::NOENT)
    }

    /// Returns the name that was last passed in the current directory, or `None` outside the root.
    pub fn position(&self) -> Option<&CStr> {
        self.levels.last().map(|level| level.position.as_c_str())
    }

    /// Descends into `directory`, which must be the root or the file at the current position.
    pub fn enter(&mut self, directory: Node) {
        let depth = self.levels.len();
        if let Some(parent) = self.levels.last_mut() {
            if depth > 1 {
                self.path.push(b'/');
            }
            self.path.extend_from_slice(parent.position.to_bytes());
            if depth > OPEN_MAX {
                parent.node = None;
            }
        }

        let id = directory.id();
        self.levels.push(Level { node: Some(directory), id, path_length: self.path.len(), ..Level::default() });
    }

    /// Returns to the parent of the current directory.
    pub fn leave(&mut self) -> Result<(), Errno> {
        let Some(child) = self.levels.pop() else { return Ok(()) };
        self.names_size -= child.names_size;
        self.path.truncate(self.levels.last().map_or(0, |parent| parent.path_length));
        let [Level { node: Some(root), .. }, .., parent] = self.levels.as_mut_slice() else { return Ok(()) };
        if parent.node.is_some() {
            return Ok(());
        }

        // If the child has been moved, `..` is another directory, and climbing on from there would leave the tree.
        let above = child.node.and_then(|node| node.child(c"..").ok()?).filter(|node| node.id() == parent.id);
        parent.node = match above.map_or_else(|| root.beneath(&self.path), Ok) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => None,
            found => Some(found?).filter(|node| node.kind() == FileType::Directory),
        };
        Ok(())
    }

    /// Passes the next name in the current directory and returns it. If no name is left before `end`, passes `end`,
    /// whether or not it exists, and returns `None`.
    pub fn next_name(&mut self, end: Option<&CStr>) -> Result<Option<CString>, Errno> {
        self.read_names()?;
        let Some(level) = self.levels.last_mut() else { return Ok(None) };
        let name = level.names.pop_if(|name| end.is_none_or(|end| name.as_c_str() <= end));
        if let Some(passed) = name.as_deref().or(end) {
            level.position = passed.to_owned();
        }
        Ok(name.filter(|name| Some(name.as_c_str()) != end))
    }

    fn read_names(&mut self) -> Result<(), Errno> {
        let Some((level, ancestors)) = self.levels.split_last_mut() else { return Ok(()) };
        if level.has_all_names || !level.names.is_empty() {
            return Ok(());
        }

        self.names_size -= level.forget();
        let read = level.read(self.window);
        self.names_size += level.names_size;

        // An ancestor is read again only after a whole window of other names, which bounds the repeated work.
        for ancestor in ancestors {
            if self.names_size <= 2 * self.window {
                break;
            }
            self.names_size -= ancestor.forget();
        }
        read
    }

    /// Opens the next file, and leaves the directories that have no more. After an error, it continues behind the file
    /// or directory that caused it.
    pub fn next_file(&mut self) -> Result<Option<(CString, Node)>, Errno> {
        self.next_file_if(|_, _| true)
    }

    /// Like [`next_file`](Self::next_file), but opens only the files whose directory and name `is_wanted` accepts.
    pub fn next_file_if(&mut self, is_wanted: impl Fn(&[u8], &CStr) -> bool) -> Result<Option<(CString, Node)>, Errno> {
        while !self.levels.is_empty() {
            let Some(name) = self.next_name(None)? else {
                self.leave()?;
                continue;
            };
            if is_wanted(&self.path, &name)
                && let Ok(directory) = self.directory()
                && let Some(node) = directory.child(&name)?
            {
                return Ok(Some((name, node)));
            }
        }
        Ok(None)
    }
}

/// Visits the regular files below `root`. Skips unreadable directories and other filesystems.
pub fn for_each_regular_file(root: Node, mut visit: impl FnMut(&Node)) {
    for_each_file(root, |node| {
        if node.kind() == FileType::RegularFile {
            visit(node);
        }
    });
}

/// Visits the files of all types below `root`. Skips unreadable directories and other filesystems.
pub fn for_each_file(root: Node, mut visit: impl FnMut(&Node)) {
    let device = root.stat.st_dev;
    let mut cursor = Cursor::default();
    cursor.enter(root);

    while let Some(found) = cursor.next_file().transpose() {
        let Ok((_, node)) = found else { continue };
        match node.kind() {
            FileType::Directory if node.stat.st_dev == device && cursor.path.len() < PATH_MAX => {
                visit(&node);
                cursor.enter(node);
            }
            FileType::Directory => {}
            _ => visit(&node),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    /// Returns the paths below `root`, and calls `visit` for each.
    fn paths(root: &Path, window: usize, visit: impl Fn(&Cursor, &CStr)) -> Vec<String> {
        let mut cursor = Cursor { window, ..Cursor::default() };
        cursor.enter(Node::new(fs::File::open(root).unwrap().into()).unwrap());

        let mut paths = Vec::new();
        while let Some((name, node)) = cursor.next_file().unwrap() {
            visit(&cursor, &name);
            paths.push(format!("{}/{}", cursor.path().escape_ascii(), name.to_string_lossy()));
            if node.kind() == FileType::Directory {
                cursor.enter(node);
            }
        }
        paths
    }

    #[test]
    fn directories_that_exceed_the_memory_are_listed_in_full_and_in_order() {
        let root = tempfile::tempdir().unwrap();
        for depth in 0..5 {
            for number in 0..40 {
                fs::create_dir(root.path().join("2/".repeat(depth)).join(number.to_string())).unwrap();
            }
        }

        let found = paths(root.path(), 300, |cursor, _| assert!(cursor.names_size <= 600));
        assert_eq!(found.len(), 200);
        assert_eq!(found, paths(root.path(), WINDOW, |_, _| ()));
    }

    #[test]
    fn moving_the_current_directory_does_not_mislead_the_way_up() {
        let root = tempfile::tempdir().unwrap();
        let parent = "d/".repeat(2 * OPEN_MAX);
        let deep = root.path().join(&parent);
        fs::create_dir_all(deep.join("moved/trigger")).unwrap();
        fs::write(deep.join("sibling"), "").unwrap();

        let found = paths(root.path(), WINDOW, |cursor, name| {
            assert!(cursor.levels.iter().filter(|level| level.node.is_some()).count() <= OPEN_MAX + 1);
            if name == c"trigger" {
                rustix::fs::rename(deep.join("moved"), root.path().join("a")).unwrap();
            }
        });
        assert_eq!(found.last(), Some(&format!("{parent}sibling")));
    }
}
