//! A recursive file watcher built on the `notify` crate.
//!
//! The watcher keeps a list of the existing files. This lets it report the contents of a removed directory, and find
//! missed changes by rescanning after an event queue overflows. On macOS it only rescans, because kqueue needs a
//! descriptor for each file.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use notify::event::{ModifyKind, RenameMode};
use notify::{
    Config, ErrorKind, Event, EventKind, EventKindMask, RecommendedWatcher, RecursiveMode, WatchPathConfig, Watcher,
};

use crate::error::{Error, Result};

/// The number of unhandled events at which the queue overflows.
const MAX_QUEUED_EVENTS: usize = 4096;

/// The shortest pause between two scans when polling.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A predicate that returns `true` for the directories whose contents should be watched.
pub type DirFilter = Box<dyn Fn(&Path) -> bool + Send>;

/// Watches a set of files and directory trees for changes.
pub struct FileWatcher {
    /// `None` when polling.
    backend: Option<RecommendedWatcher>,
    /// The pause before the next scan when polling.
    pause: Duration,
    events: mpsc::Receiver<notify::Result<Event>>,
    /// Whether an event was dropped because `events` was full.
    overflowed: Arc<AtomicBool>,
    roots: Vec<PathBuf>,
    filter: DirFilter,
    /// The watched directories. Each has its own watch, because a recursive watch would include ignored directories.
    watches: BTreeSet<PathBuf>,
    known: BTreeMap<PathBuf, FileStamp>,
}

/// The file metadata that is compared to detect a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FileStamp {
    is_dir: bool,
    inode: u64,
    mode: u32,
    size: u64,
    modified: (i64, i64),
}

impl FileWatcher {
    /// Starts watching these files and directories, which need not exist yet. Descends only into directories that
    /// `filter` accepts.
    pub fn new(roots: BTreeSet<PathBuf>, filter: DirFilter) -> Result<Self> {
        Self::start(roots, filter, cfg!(target_os = "linux"))
    }

    /// Like [`Self::new`], but polls unless `use_events` is set.
    pub(super) fn start(roots: BTreeSet<PathBuf>, filter: DirFilter, use_events: bool) -> Result<Self> {
        let (sender, events) = mpsc::sync_channel(MAX_QUEUED_EVENTS);
        let overflowed = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&overflowed);
        // The handler must not block, because its thread also adds the watches.
        let handler = move |event: notify::Result<Event>| {
            if let Err(mpsc::TrySendError::Full(event)) = sender.try_send(event) {
                flag.store(true, Ordering::SeqCst);
                // Wake the receiver if it emptied the queue before the flag was set.
                let _ = sender.try_send(event);
            }
        };

        let config = Config::default().with_event_kinds(EventKindMask::CORE | EventKindMask::ACCESS_CLOSE);
        let backend =
            use_events.then(|| RecommendedWatcher::new(handler, config)).transpose().map_err(backend_error)?;

        let roots: Vec<PathBuf> = roots.into_iter().collect();
        let mut tree = Self {
            backend,
            pause: POLL_INTERVAL,
            events,
            overflowed,
            roots: roots.clone(),
            filter,
            watches: BTreeSet::new(),
            known: BTreeMap::new(),
        };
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
        if self.backend.is_none() {
            return self.poll();
        }

        let mut events = vec![self.events.recv().map_err(|error| backend_error(error.into()))?];
        events.extend(self.events.try_iter().take(MAX_QUEUED_EVENTS));

        let mut changed = BTreeSet::new();
        let mut missed_events = self.overflowed.swap(false, Ordering::SeqCst);
        for event in events {
            let event = event.map_err(backend_error)?;
            missed_events |= event.need_rescan();
            for path in &event.paths {
                self.on_path_event(path, event.kind, &mut changed)?;
            }
        }

        if missed_events {
            self.rescan(&mut changed)?;
        }
        Ok(changed)
    }

    /// Pauses, and scans once. A large tree gets longer pauses, so that scans take at most a fifth of the time.
    fn poll(&mut self) -> Result<BTreeSet<PathBuf>> {
        std::thread::sleep(self.pause);

        let began = Instant::now();
        let mut changed = BTreeSet::new();
        self.rescan(&mut changed)?;
        self.pause = POLL_INTERVAL.max(began.elapsed() * 4);
        Ok(changed)
    }

    /// Handles an event for a watched directory or a path in it.
    fn on_path_event(&mut self, path: &Path, kind: EventKind, changed: &mut BTreeSet<PathBuf>) -> Result<()> {
        match kind {
            // Each side of a rename also has a separate event.
            EventKind::Modify(ModifyKind::Name(RenameMode::Both)) => return Ok(()),
            EventKind::Remove(_) | EventKind::Modify(ModifyKind::Name(RenameMode::From)) => {
                self.remove_subtree(path, changed);
            }
            _ => {}
        }

        // Scan a removed path too, because it may exist again.
        if self.is_below_a_root(path) {
            self.scan(path, changed)?;
            changed.insert(path.to_owned());
        }

        let affected_roots: Vec<PathBuf> = self.roots.iter().filter(|root| root.starts_with(path)).cloned().collect();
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
            if above.is_dir() && self.watch(above, true)? {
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
            if self.watch(&path, is_root)?
                && let Ok(entries) = std::fs::read_dir(&path)
            {
                todo.extend(entries.flatten().map(|entry| entry.path()));
            }
        }
        Ok(())
    }

    /// Watches one directory. Returns `false` if it no longer exists or is not readable.
    fn watch(&mut self, dir: &Path, follow_symlink: bool) -> Result<bool> {
        let Some(backend) = &mut self.backend else { return Ok(true) };
        let config = WatchPathConfig::new(RecursiveMode::NonRecursive).with_dereference_symlinks(follow_symlink);
        match backend.watch_with(dir, config).map_err(|error| error.kind) {
            Ok(()) => {
                self.watches.insert(dir.to_owned());
                Ok(true)
            }
            Err(ErrorKind::PathNotFound) => Ok(false),
            Err(ErrorKind::Io(error))
                if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENOTDIR | libc::ELOOP | libc::EACCES)) =>
            {
                Ok(false)
            }
            Err(error) => Err(watch_error("watch", dir, error)),
        }
    }

    /// Adds `path` and everything under it to `changed`, forgets those paths, and removes their watches.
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

        let Some(backend) = &mut self.backend else { return };
        for dir in self.watches.extract_if(.., |dir| dir.starts_with(path)) {
            // The watch is already gone if the directory was deleted.
            let _ = backend.unwatch(&dir);
        }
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
            is_dir: found.is_dir(),
            inode: found.ino(),
            mode: found.mode(),
            size: found.size(),
            modified: (found.mtime(), found.mtime_nsec()),
        }
    }

    /// Returns whether the file has changed since this stamp. A directory counts as changed only if its inode differs.
    fn differs_from(self, now: FileStamp) -> bool {
        if self.is_dir && now.is_dir { self.inode != now.inode } else { self != now }
    }
}

fn backend_error(error: notify::Error) -> Error {
    watch_error("watch files under", "/", error.kind)
}

fn watch_error(action: &'static str, path: impl AsRef<Path>, error: ErrorKind) -> Error {
    let path = path.as_ref().to_owned();
    let source = match error {
        ErrorKind::MaxFilesWatch => io::Error::other(
            "the inotify watch limit is reached: raise it with sysctl fs.inotify.max_user_watches, or exclude more directories with `ignore` or .dockerignore",
        ),
        ErrorKind::Io(error) if error.raw_os_error() == Some(libc::EMFILE) => io::Error::other(
            "the inotify instance limit is reached: raise it with sysctl fs.inotify.max_user_instances",
        ),
        ErrorKind::Io(error) => error,
        kind => io::Error::other(notify::Error::new(kind)),
    };
    Error::File { action, path, source }
}
