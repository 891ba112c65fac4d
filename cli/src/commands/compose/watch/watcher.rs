//! A recursive file watcher built on inotify(7).
//!
//! The watcher keeps a list of the existing files. This lets it report the contents of a removed directory, and find
//! missed changes by rescanning after the kernel's event queue overflows.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsStr;
use std::mem::MaybeUninit;
use std::ops::Bound;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, Reader, WatchFlags};
use rustix::io::Errno;

use crate::error::{Error, Result};

/// The size of the buffer for reading inotify events, in bytes.
const BUFFER_BYTES: usize = 64 << 10;

/// A predicate that returns `true` for the directories whose contents should be watched.
pub type DirFilter = Box<dyn Fn(&Path) -> bool + Send>;

/// Watches a set of files and directory trees for changes.
pub struct FileWatcher {
    inotify: OwnedFd,
    roots: Vec<PathBuf>,
    filter: DirFilter,
    /// Maps each inotify watch descriptor to the paths of its directory. A directory can have several paths if a root
    /// is a symlink.
    watches: HashMap<i32, BTreeSet<PathBuf>>,
    known: BTreeMap<PathBuf, FileStamp>,
}

/// The file metadata that is compared to detect a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FileStamp {
    inode: u64,
    mode: u32,
    size: u64,
    modified: (i64, i64),
}

/// An inotify event.
struct InotifyEvent {
    watch: i32,
    flags: ReadFlags,
    name: Option<PathBuf>,
}

impl FileWatcher {
    /// Starts watching these files and directories, which need not exist yet. Descends only into directories that
    /// `filter` accepts.
    pub fn new(roots: BTreeSet<PathBuf>, filter: DirFilter) -> Result<Self> {
        let inotify =
            inotify::init(CreateFlags::CLOEXEC).map_err(|error| watch_error("watch files under", "/", error))?;
        let roots: Vec<PathBuf> = roots.into_iter().collect();
        let mut tree = Self { inotify, roots: roots.clone(), filter, watches: HashMap::new(), known: BTreeMap::new() };
        let mut present = BTreeSet::new();
        for root in &roots {
            tree.watch_root(root, &mut present)?;
        }
        Ok(tree)
    }

    /// Returns the paths of all files and directories that currently exist under the roots, as far as the watcher
    /// knows.
    pub fn known_paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.known.keys()
    }

    /// Blocks until events arrive, and returns the paths that were created, modified or deleted.
    pub fn changes(&mut self) -> Result<BTreeSet<PathBuf>> {
        let mut changed = BTreeSet::new();
        for received in self.read()? {
            self.handle_event(&received, &mut changed)?;
        }
        Ok(changed)
    }

    fn read(&self) -> Result<Vec<InotifyEvent>> {
        let mut buffer = vec![MaybeUninit::uninit(); BUFFER_BYTES];
        let mut reader = Reader::new(&self.inotify, &mut buffer);
        let mut received = Vec::new();
        loop {
            match reader.next() {
                Ok(event) => received.push(InotifyEvent {
                    watch: event.wd(),
                    flags: event.events(),
                    name: event.file_name().map(|name| PathBuf::from(OsStr::from_bytes(name.to_bytes()))),
                }),
                Err(Errno::INTR) => continue,
                Err(error) => return Err(watch_error("watch files under", "/", error)),
            }
            if reader.is_buffer_empty() {
                return Ok(received);
            }
        }
    }

    fn handle_event(&mut self, received: &InotifyEvent, changed: &mut BTreeSet<PathBuf>) -> Result<()> {
        if received.flags.contains(ReadFlags::QUEUE_OVERFLOW) {
            return self.rescan(changed);
        }
        let dirs: Vec<PathBuf> = self.watches.get(&received.watch).into_iter().flatten().cloned().collect();
        if received.flags.contains(ReadFlags::IGNORED) {
            self.watches.remove(&received.watch);
        }
        let gone = ReadFlags::DELETE_SELF | ReadFlags::MOVE_SELF | ReadFlags::IGNORED | ReadFlags::UNMOUNT;
        for dir in dirs {
            match &received.name {
                Some(name) => self.on_path_event(&dir.join(name), received.flags, changed)?,
                None if received.flags.intersects(gone) => self.on_dir_removed(&dir, changed)?,
                None => {}
            }
        }
        Ok(())
    }

    /// Handles an event for a path in a watched directory.
    fn on_path_event(&mut self, path: &Path, event_flags: ReadFlags, changed: &mut BTreeSet<PathBuf>) -> Result<()> {
        let affected_roots: Vec<PathBuf> = self.roots.iter().filter(|root| root.starts_with(path)).cloned().collect();
        if event_flags.intersects(ReadFlags::DELETE | ReadFlags::MOVED_FROM) {
            self.remove_subtree(path, changed);
        } else if self.is_below_a_root(path) {
            self.scan(path, changed)?;
            changed.insert(path.to_owned());
        }
        for root in affected_roots {
            self.watch_root(&root, changed)?;
        }
        Ok(())
    }

    /// Handles a watched directory that was deleted, moved or unmounted.
    fn on_dir_removed(&mut self, dir: &Path, changed: &mut BTreeSet<PathBuf>) -> Result<()> {
        let affected_roots: Vec<PathBuf> = self.roots.iter().filter(|root| root.starts_with(dir)).cloned().collect();
        self.remove_subtree(dir, changed);
        for root in affected_roots {
            self.watch_root(&root, changed)?;
        }
        Ok(())
    }

    fn is_below_a_root(&self, path: &Path) -> bool {
        // For an excluded directory, only the directory itself is reported, not its contents.
        self.roots.iter().any(|root| path == root)
            || path
                .parent()
                .is_some_and(|parent| self.roots.iter().any(|root| parent.starts_with(root)) && (self.filter)(parent))
    }

    /// Watches a root and its contents. Also watches its nearest existing ancestor, to detect when the root is created
    /// or replaced.
    fn watch_root(&mut self, root: &Path, changed: &mut BTreeSet<PathBuf>) -> Result<()> {
        for above in root.ancestors().skip(1) {
            if self.watch(above, WatchFlags::empty())? {
                break;
            }
        }
        self.scan(root, changed)
    }

    /// Records the files at and under `path`, and watches the directories among them.
    fn scan(&mut self, path: &Path, changed: &mut BTreeSet<PathBuf>) -> Result<()> {
        let mut todo = vec![path.to_owned()];
        while let Some(path) = todo.pop() {
            // A root may be a symlink to a directory. Symlinks under a root are not followed.
            let is_root = self.roots.contains(&path);
            let found = if is_root { std::fs::metadata(&path) } else { std::fs::symlink_metadata(&path) };
            let Ok(found) = found else {
                self.remove_subtree(&path, changed);
                continue;
            };
            let stamp = FileStamp::from_metadata(&found);
            let old = self.known.insert(path.clone(), stamp);
            if old.is_none_or(|old| old.differs_from(stamp)) {
                changed.insert(path.clone());
            }
            if !found.is_dir() || !(self.filter)(&path) {
                continue;
            }
            // Add the watch before reading the directory, so that files created in the meantime produce events.
            let flags = if is_root { WatchFlags::empty() } else { WatchFlags::DONT_FOLLOW };
            if self.watch(&path, flags)?
                && let Ok(entries) = std::fs::read_dir(&path)
            {
                todo.extend(entries.flatten().map(|entry| entry.path()));
            }
        }
        Ok(())
    }

    /// Watches one directory. Returns `false` if it no longer exists or is not readable.
    fn watch(&mut self, dir: &Path, flags: WatchFlags) -> Result<bool> {
        let events = WatchFlags::CREATE
            | WatchFlags::DELETE
            | WatchFlags::MOVE
            | WatchFlags::MODIFY
            | WatchFlags::CLOSE_WRITE
            | WatchFlags::ATTRIB
            | WatchFlags::DELETE_SELF
            | WatchFlags::MOVE_SELF
            | WatchFlags::ONLYDIR;
        match inotify::add_watch(&self.inotify, dir, events | flags) {
            Ok(watch) => {
                self.watches.entry(watch).or_default().insert(dir.to_owned());
                Ok(true)
            }
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::ACCESS) => Ok(false),
            Err(error) => Err(watch_error("watch", dir, error)),
        }
    }

    /// Adds `path` and everything under it to `changed`, forgets those paths, and removes their inotify watches.
    fn remove_subtree(&mut self, path: &Path, changed: &mut BTreeSet<PathBuf>) {
        let from = (Bound::Included(path.to_owned()), Bound::Unbounded);
        let gone: Vec<PathBuf> = self
            .known
            .range(from)
            .map(|(known, _)| known)
            .take_while(|known| known.starts_with(path))
            .cloned()
            .collect();
        for path in gone {
            self.known.remove(&path);
            changed.insert(path);
        }
        let inotify = &self.inotify;
        self.watches.retain(|watch, dirs| {
            dirs.retain(|dir| !dir.starts_with(path));
            if dirs.is_empty() {
                // The kernel has already removed the watch if the directory was deleted.
                let _ = inotify::remove_watch(inotify, *watch);
            }
            !dirs.is_empty()
        });
    }

    /// Rescans all roots to find the changes that were lost in a queue overflow.
    fn rescan(&mut self, changed: &mut BTreeSet<PathBuf>) -> Result<()> {
        let gone: Vec<PathBuf> =
            self.known.keys().filter(|path| std::fs::symlink_metadata(path).is_err()).cloned().collect();
        for path in gone {
            self.remove_subtree(&path, changed);
        }
        for root in self.roots.clone() {
            self.watch_root(&root, changed)?;
        }
        Ok(())
    }
}

impl FileStamp {
    fn from_metadata(found: &std::fs::Metadata) -> Self {
        Self {
            inode: found.ino(),
            mode: found.mode(),
            size: found.size(),
            modified: (found.mtime(), found.mtime_nsec()),
        }
    }

    /// Returns whether the file has changed since this stamp. A directory counts as changed only if its inode differs.
    fn differs_from(self, now: FileStamp) -> bool {
        let is_dir = |stamp: FileStamp| stamp.mode & libc::S_IFMT == libc::S_IFDIR;
        if is_dir(self) && is_dir(now) { self.inode != now.inode } else { self != now }
    }
}

fn watch_error(action: &'static str, path: impl AsRef<Path>, error: Errno) -> Error {
    let path = path.as_ref().to_owned();
    let source = match error {
        Errno::NOSPC => std::io::Error::other(
            "the inotify watch limit is reached: raise it with sysctl fs.inotify.max_user_watches, or exclude more directories with `ignore` or .dockerignore",
        ),
        Errno::MFILE => std::io::Error::other(
            "the inotify instance limit is reached: raise it with sysctl fs.inotify.max_user_instances",
        ),
        error => error.into(),
    };
    Error::File { action, path, source }
}
