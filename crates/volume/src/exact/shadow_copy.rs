//! Keeps a copy of a tree on the same machine up to date.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use image_io::archive::{Entry, Kind};
use image_io::content::DiskBudget;
use image_io::tree::node::Node;
use image_io::{Error, Result};
use model::dockerignore::IgnoreRules;
use rustix::fs::{Mode, OFlags, SeekFrom, Stat};
use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};
use sys::extents::{clone_range, write_back};

use super::chunks::{BLOCK, CHUNK, Content, differing_runs};
use super::inode::{mtime, open_root, set_metadata};
use super::mirror::Mirror;
use super::omissions::Omissions;
use super::version::{ChangeMarks, FileVersion};
use super::walk::{MIN_AGE, TRACKS_MAPPED_WRITES, Unopened, Walk, Writers};

/// Maximum number of stamps, which take 34 MiB. Further files are compared in every pass.
const STAMPS_MAX: usize = 1_800_000;
/// The number of bytes that one call clones. A call blocks the file's writers and cannot be abandoned, and it could
/// take minutes for a whole fragmented file.
const CLONE_STEP: u64 = 16 << 20;
/// Below this size in bytes, comparing a file is preferred to waiting for the disk, as a clone does.
const SMALL_FILE: u64 = 1 << 20;
/// Maximum number of files that a pass keeps open to write them back again.
const BUSY_FILES_MAX: usize = 64;

/// A copy that is updated in place. It continues from whatever its directory contains, and trusts only the files that
/// it has written or compared itself. Nothing is flushed to disk.
pub struct ShadowCopy {
    root: PathBuf,
    /// The stamp of the original that each file is known to equal, by the inode number of the copy.
    stamps: HashMap<u64, u64>,
    hasher: RandomState,
    has_cloned: bool,
    exclusions: IgnoreRules,
    size: u64,
    /// The files that the reader of the copy has already.
    unneeded: Arc<HashSet<FileVersion>>,
    skipped: Skipped,
}

/// The files that a pass has not copied, because the reader of the copy has them already.
#[derive(Default)]
pub struct Skipped {
    pub versions: Vec<FileVersion>,
    /// The disk space that their copies would take.
    pub bytes: u64,
}

/// Visits the files of a walk, except those that are `unneeded`.
fn visit_needed(
    walk: &mut Walk,
    unneeded: &HashSet<FileVersion>,
    mut visit: impl FnMut(Entry, &Node) -> Result<()>,
) -> Result<Skipped> {
    let mut skipped = Skipped::default();
    let mut skips = |file: &Unopened<'_>| -> Result<bool> {
        let stat = if unneeded.is_empty() { None } else { file.stat() };
        let Some(stat) = stat else { return Ok(false) };
        let version = ChangeMarks::of(&stat).version(file.directory, file.name.to_bytes());
        if !unneeded.contains(&version) {
            return Ok(false);
        }

        skipped.versions.push(version);
        skipped.bytes = skipped.bytes.saturating_add(disk_bytes(&stat));
        Ok(true)
    };

    while let Some((entry, inode)) = walk.next_unless(&mut skips)? {
        visit(entry, &inode.node)?;
    }
    Ok(skipped)
}

fn disk_bytes(stat: &Stat) -> u64 {
    stat.st_blocks.cast_unsigned().saturating_mul(512)
}

/// Adds up the disk space that the copies of files take.
#[derive(Default)]
struct Usage {
    has_reflinks: Option<bool>,
    bytes: u64,
}

impl Usage {
    fn add(&mut self, shadow_copy: &ShadowCopy, entry: &Entry, original: &Node) {
        let is_shared = match entry.kind {
            Kind::File(1..) => *self.has_reflinks.get_or_insert_with(|| shadow_copy.can_clone(original)),
            Kind::HardLink(_) => true,
            _ => false,
        };
        if !is_shared {
            self.bytes = self.bytes.saturating_add(disk_bytes(&original.stat));
        }
    }
}

impl ShadowCopy {
    /// Creates a shadow copy that writes to the directory `root`, which must exist before it is used.
    pub fn new(root: PathBuf) -> Self {
        Self {
            root,
            stamps: HashMap::new(),
            hasher: RandomState::new(),
            has_cloned: false,
            exclusions: IgnoreRules::default(),
            size: 0,
            unneeded: Arc::default(),
            skipped: Skipped::default(),
        }
    }

    /// Makes the next passes skip the paths that `exclusions` match, and delete their copies.
    pub fn exclude(&mut self, exclusions: IgnoreRules) {
        self.exclusions = exclusions;
    }

    /// Makes the next passes skip each of these files for as long as it is unchanged, and delete its copy.
    pub fn skip(&mut self, unneeded: Arc<HashSet<FileVersion>>) {
        self.unneeded = unneeded;
    }

    /// Returns what the last complete pass has [skipped](Self::skip). The tree consisted of that and the copy.
    pub fn skipped(&self) -> &Skipped {
        &self.skipped
    }

    /// Returns what [`Self::space_needed`] was at the last complete pass with [`Writers::Running`].
    pub fn size(&self) -> u64 {
        self.size
    }

    fn walk(&self, from: &Path) -> Result<Walk> {
        Ok(Walk::new(from)?.excluding(self.exclusions.clone()))
    }

    /// Estimates the disk space that a first copy of the tree at `from` takes, in bytes.
    ///
    /// # Errors
    /// Fails if the tree cannot be read.
    pub fn space_needed(&self, from: &Path) -> Result<u64> {
        let mut usage = Usage::default();
        visit_needed(&mut self.walk(from)?, &self.unneeded, |entry, original| {
            usage.add(self, &entry, original);
            Ok(())
        })?;
        Ok(usage.bytes)
    }

    fn can_clone(&self, original: &Node) -> bool {
        let probe = rustix::fs::open(&self.root, OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC, Mode::RUSR);
        let (Ok(from), Ok(to)) = (original.content(), probe) else { return false };
        clone_range(&from, &File::from(to), 0..original.stat.st_size.cast_unsigned().min(SMALL_FILE)).is_ok()
    }

    /// Runs one pass over the tree at `from`. If nothing writes to it meanwhile, the copy is exact afterwards. A pass
    /// with [`Writers::Running`] also waits for the disk, so that the next pass has less to do.
    ///
    /// `proceed` is called before each step, with the most bytes that the step adds to the disk.
    ///
    /// # Errors
    /// Returns [`Error::DiskFull`] or [`Error::Io`], the latter also if `proceed` returns `false`. The next pass
    /// repairs what a failed one has left.
    pub fn update(&mut self, from: &Path, writers: Writers, proceed: &mut dyn FnMut(u64) -> bool) -> Result<Omissions> {
        let top = open_root(from)?;
        let own = open_root(&self.root)?.id();
        let has_stamps =
            rustix::fs::fstatfs(&top.fd).is_ok_and(|it| TRACKS_MAPPED_WRITES.contains(&(it.f_type as u32)));
        let mut mirror = Mirror::new(&self.root)?;
        let mut walk = self.walk(from)?;
        let unneeded = Arc::clone(&self.unneeded);
        let mut usage = Usage::default();
        let mut pass = Update {
            unvisited: std::mem::take(&mut self.stamps),
            shadow_copy: self,
            writers,
            stamped_device: has_stamps.then_some(top.stat.st_dev),
            started_at: clock_gettime(ClockId::RealtimeCoarse).tv_sec,
            proceed,
            busy: Vec::new(),
            omissions: Omissions::default(),
            budget: DiskBudget::default(),
            buffers: [vec![0; CHUNK], vec![0; CHUNK]],
        };

        let walked = visit_needed(&mut walk, &unneeded, |entry, original| {
            step(pass.proceed, BLOCK)?;
            if original.id() == own {
                let reason = "it contains the directory that it is copied to".into();
                return Err(Error::Rootfs { path: from.display().to_string(), reason });
            }

            // The test for reflinks waits for the disk, which must not happen in a pause.
            if writers == Writers::Running {
                usage.add(pass.shadow_copy, &entry, original);
            }

            let Some((copy, size)) = mirror.put(&entry)? else { return Ok(()) };
            pass.file(&entry, original, copy, size)
        });

        if walked.is_err() {
            let room = STAMPS_MAX.saturating_sub(pass.shadow_copy.stamps.len());
            pass.shadow_copy.stamps.extend(pass.unvisited.into_iter().take(room));
        }

        pass.shadow_copy.skipped = walked?;
        if pass.shadow_copy.has_cloned || usage.has_reflinks == Some(true) {
            pass.shadow_copy.skipped.bytes = 0;
        }

        let mut omissions = walk.omissions().clone();
        omissions.merge(&pass.omissions);
        omissions.merge(mirror.omissions());
        mirror.finish()?;
        if writers == Writers::Running {
            pass.shadow_copy.size = usage.bytes;
        }

        // The next pass may run in a pause, and its clones would wait for every page that became dirty during this one.
        for file in &pass.busy {
            step(pass.proceed, 0)?;
            // After a failure, the clone writes the pages back.
            let _ = write_back(file);
        }
        Ok(omissions)
    }
}

fn step(proceed: &mut dyn FnMut(u64) -> bool, bytes: usize) -> Result<()> {
    if proceed(bytes as u64) { Ok(()) } else { Err(Error::io("copy", "the files", Errno::CANCELED)) }
}

/// The state of one pass.
struct Update<'a> {
    shadow_copy: &'a mut ShadowCopy,
    /// The stamps from earlier passes of the files that this one has not reached.
    unvisited: HashMap<u64, u64>,
    writers: Writers,
    /// The device on which every write changes a file's ctime.
    stamped_device: Option<u64>,
    started_at: i64,
    proceed: &'a mut dyn FnMut(u64) -> bool,
    /// The cloned files that are probably still being written.
    busy: Vec<File>,
    omissions: Omissions,
    budget: DiskBudget,
    buffers: [Vec<u8>; 2],
}

impl Update<'_> {
    fn file(&mut self, entry: &Entry, original: &Node, copy: Node, size: u64) -> Result<()> {
        let stat = &original.stat;
        let stamp =
            self.shadow_copy.hasher.hash_one((stat.st_dev, stat.st_ino, size, stat.st_ctime, stat.st_ctime_nsec));
        let inode = copy.stat.st_ino;
        let old_size = copy.stat.st_size.cast_unsigned();
        // A new file may have the inode number of a deleted one.
        if self.unvisited.remove(&inode) == Some(stamp) && old_size == size && mtime(&copy) == entry.mtime {
            self.remember(inode, stamp);
            return Ok(());
        }

        let from = Content::open(original, &entry.path, OFlags::RDONLY)?;
        let to = Content::open(&copy, &entry.path, OFlags::RDWR)?;
        let is_live = self.writers == Writers::Running;
        let is_settled = self.is_settled(stat);
        let tries_clone = size >= SMALL_FILE || (is_live && old_size == 0);
        // Only a write to a clean mapped page changes the stamp. A clone would block writers while it cleans the pages.
        let is_clean =
            is_live && (is_settled || tries_clone && self.shadow_copy.has_cloned) && write_back(&from.file).is_ok();

        if old_size != size {
            to.set_len(size)?;
        }
        let cloned = if tries_clone { self.clone_blocks(&from, &to, size)? } else { 0 };
        self.write_differences(&from, &to, cloned..size, old_size)?;

        // An incomplete file gets no stamp, so that every pass reports it.
        let omitted = self.omissions.count;
        set_metadata(copy, entry, &mut self.omissions)?;
        if is_settled && is_clean && self.omissions.count == omitted {
            self.remember(inode, stamp);
        }

        if is_live && !is_settled && cloned >= SMALL_FILE && self.busy.len() < BUSY_FILES_MAX {
            self.busy.push(from.file);
        }
        Ok(())
    }

    /// Returns whether the next change of a file will give it another ctime.
    fn is_settled(&self, stat: &Stat) -> bool {
        self.stamped_device == Some(stat.st_dev) && stat.st_ctime <= self.started_at - MIN_AGE
    }

    fn remember(&mut self, inode: u64, stamp: u64) {
        if self.shadow_copy.stamps.len() < STAMPS_MAX {
            self.shadow_copy.stamps.insert(inode, stamp);
        }
    }

    /// Clones as much as possible, and returns the offset at which that has ended. The copy is not emptied first,
    /// because XFS skips the extents that are already shared.
    fn clone_blocks(&mut self, from: &Content, to: &Content, size: u64) -> Result<u64> {
        let next_data = |content: &Content, offset: u64| match rustix::fs::seek(&content.file, SeekFrom::Data(offset)) {
            Ok(found) => found - found % CLONE_STEP,
            Err(Errno::NXIO) => size,
            Err(_) => offset,
        };

        let mut offset = 0;
        while offset < size {
            step(self.proceed, BLOCK)?;
            let end = size.min(offset + CLONE_STEP);
            if clone_range(&from.file, &to.file, offset..end).is_err() {
                return Ok(offset);
            }

            self.shadow_copy.has_cloned = true;
            offset = next_data(from, end).min(next_data(to, end)).max(end);
        }
        Ok(size)
    }

    /// Makes `range` equal in both files. The copy has no data after `old_size`.
    fn write_differences(&mut self, from: &Content, to: &Content, range: Range<u64>, old_size: u64) -> Result<()> {
        let Self { buffers: [new, old], proceed, budget, .. } = self;
        let mut end = range.start;
        from.for_each_chunk(range.clone(), new, |offset, chunk| {
            step(&mut **proceed, chunk.len())?;
            to.clear(end..offset, old)?;
            end = offset + chunk.len() as u64;
            if offset >= old_size {
                return to.write(offset, chunk, budget);
            }

            let existing = &mut old[..chunk.len()];
            to.read(offset, existing)?;
            for run in differing_runs(chunk, existing) {
                to.write(offset + run.start as u64, &chunk[run], budget)?;
            }
            Ok(())
        })?;
        to.clear(end..range.end, old).map(drop)
    }
}
