//! Makes snapshots. One thread reads, cuts and hashes, and others compress, encrypt and upload.
//!
//! The snapshot is written last, so an interrupted backup leaves only packs, which the next one uses.

pub mod dump;
pub mod quiet;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::File;
use std::io::{self, Read, Seek};
use std::ops::Range;
use std::sync::mpsc::{SyncSender, sync_channel};

use bytes::Bytes;
use image_io::archive::{Entry, Kind};
use jiff::Timestamp;
use rustix::fs::SeekFrom;
use rustix::io::Errno;
use volume::exact::{ChangeMarks, FileVersion, IgnoreRules, Inode, Omissions, Unopened, Walk};

use super::{BATCH_BYTES, ITEM_BYTES};
use crate::error::Error;
use crate::id::Id;
use crate::job::{Backup, BackupStreams, Label, Origin, ROOT, Saved};
use crate::layout::FileKind;
use crate::repository::chunker::Chunker;
use crate::repository::documents::{SnapshotFile, Summary};
use crate::repository::index::{self, Index};
use crate::repository::listing::Listing;
use crate::repository::pack::{self, BlobKind, BlobName, Packer};
use crate::repository::reader::Reader;
use crate::repository::tree::{HOLE, HOLE_BYTES, Node, NodeKind, TreeBuilder, malformed, timestamp};
use crate::repository::{Files, Repository, if_intact};
use crate::{link, parallel};

/// The holes that a snapshot lists as zeros. A container can create exabytes of them at no cost.
const MAX_HOLE_BYTES: u64 = 4 << 40;

/// The memory for the trees along one path, which a backup or restore holds together. Each tree may take a quarter of
/// what the others leave, so it fits into a pack even if it does not compress.
const PATH_TREE_BYTES: usize = if cfg!(test) { 32 << 10 } else { 400 << 20 };
/// The size that a tree may always have. It must hold several parts.
const MIN_TREE_BYTES: usize = 4 << 10;
/// The most blobs and holes of a file. Its node cannot be split, and must fit into a pack after compression.
const MAX_FILE_PIECES: usize = if cfg!(test) { 1000 } else { 3_000_000 };

type Batch = Vec<(BlobName, Vec<u8>)>;

pub fn directory(files: &Files, job: &Backup) -> Result<Saved, Error> {
    let exclusions = IgnoreRules::from_patterns(&job.exclude).map_err(Error::invalid)?;
    let repository = Repository::open(files, &job.password)?;
    let old = match &job.quiet {
        Some(quiet) => Id::parse(&quiet.tree),
        None => parent_tree(&repository, job.parent.as_deref())?,
    };

    let mut omissions = Omissions::default();
    let tree = save_tree(&repository, old, |archiver| {
        archiver.quiet.extend(job.quiet.iter().flat_map(|quiet| &quiet.versions));
        let mut walk = Walk::new(&job.directory)?.excluding(exclusions);
        while let Some((entry, inode)) = walk.next_unless(|file| archiver.add_unchanged(file).map(|it| it.is_some()))? {
            archiver.add_inode(&entry, &inode, job.origin, &mut omissions)?;
        }
        omissions.merge(walk.omissions());
        Ok(())
    })?;

    files.activity.lock().written_bytes += job.quiet.as_ref().map_or(0, |quiet| quiet.added_bytes);
    let saved = save_snapshot(&repository, tree, job.parent.as_deref(), &job.label)?;
    Ok(Saved { warning: omissions.warning(), ..saved })
}

pub fn streams(files: &Files, job: &BackupStreams) -> Result<Saved, Error> {
    let mut by_name = BTreeMap::new();
    for (number, stream) in job.streams.iter().enumerate() {
        let name = stream.name.as_str();
        if matches!(name, "" | "." | "..") || name.contains(['/', '\0']) || by_name.insert(name, number).is_some() {
            return Err(Error::invalid(format!("the stream name {name:?} is invalid or repeated")));
        }
    }

    snapshot(&Repository::open(files, &job.password)?, job.parent.as_deref(), &job.label, |archiver| {
        archiver.enter(Node::synthetic(ROOT, Kind::Directory, 0o700))?;
        for (name, number) in by_name {
            let stream = &job.streams[number];
            let file = Node::synthetic(name, Kind::File(stream.size), 0o600);
            let mut input = Input { files, name: format!("{}/{number}", link::INPUT), unread: Bytes::new() };

            let known = if stream.immutable { archiver.in_parent(&file) } else { None };
            let content =
                archiver.reuse(known, stream.size).map_or_else(|| archiver.read_stream(&mut input, stream.size), Ok);
            archiver.add_file(file, content.map_err(|error| Error::io(format!("back up {name}"), error))?)?;
        }
        Ok(())
    })
}

/// A stream that the daemon provides.
struct Input<'a> {
    files: &'a Files,
    name: String,
    unread: Bytes,
}

impl Read for Input<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() {
            self.unread = self.files.wait_for_stream(|| self.files.host.read(&self.name, None))?;
        }

        let length = buffer.len().min(self.unread.len());
        buffer[..length].copy_from_slice(&self.unread.split_to(length));
        Ok(length)
    }
}

/// Saves the files that `fill` adds.
fn snapshot(
    repository: &Repository,
    parent: Option<&str>,
    label: &Label,
    fill: impl FnOnce(&mut Archiver<'_>) -> Result<(), Error>,
) -> Result<Saved, Error> {
    let tree = save_tree(repository, parent_tree(repository, parent)?, fill)?;
    save_snapshot(repository, tree, parent, label)
}

fn parent_tree(repository: &Repository, parent: Option<&str>) -> Result<Option<Id>, Error> {
    let snapshot = parent.map_or(Ok(None), |parent| if_intact(repository.snapshot(parent)))?;
    Ok(snapshot.map(|snapshot| snapshot.tree))
}

/// Uploads and indexes the files that `fill` adds, and returns their tree. Those of the tree `old` need not be read.
fn save_tree(
    repository: &Repository,
    old: Option<Id>,
    fill: impl FnOnce(&mut Archiver<'_>) -> Result<(), Error>,
) -> Result<Id, Error> {
    let index = Index::load(repository)?;
    let packer = Packer::new(repository);
    let upload = |batch: Batch| packer.add(pack::seal(&repository.key, batch)?);

    let tree = std::thread::scope(|scope| -> Result<Id, Error> {
        let (batches, received) = sync_channel::<Batch>(0);
        let uploads = scope.spawn(move || parallel::try_map(received, upload));
        let tree = Archiver::new(repository, &index, batches).run(old, fill);

        // A failed upload also stops the archiver, so its error comes first.
        uploads.join().map_err(|_| Error::failed("the upload has crashed"))??;
        tree
    })?;

    packer.flush()?;
    let adopted = index.packs.iter().filter(|pack| index.unindexed.contains(&pack.id));
    index::save(repository, adopted.chain(&packer.into_written()))?;
    Ok(tree)
}

fn save_snapshot(repository: &Repository, tree: Id, parent: Option<&str>, label: &Label) -> Result<Saved, Error> {
    let activity = *repository.files.activity.lock();
    let now = Timestamp::now();
    let summary = Summary {
        total_files_processed: activity.progress.files,
        total_bytes_processed: activity.progress.bytes,
        data_added_packed: activity.written_bytes,
        backup_start: now,
        backup_end: now,
        ..Summary::default()
    };
    let file = SnapshotFile {
        parent: parent.and_then(Id::parse),
        hostname: label.hostname.clone(),
        tags: label.tags.iter().cloned().collect(),
        summary: Some(summary),
        ..SnapshotFile::new(tree, timestamp((label.unix_seconds, 0)))
    };

    // Reading it back shows that it is within the limits, and that the target has stored it.
    let snapshot = repository.save(FileKind::Snapshot, &file)?.to_string();
    repository.snapshot(&snapshot)?;
    Ok(Saved {
        snapshot,
        files: activity.progress.files,
        bytes: activity.progress.bytes,
        added_bytes: activity.written_bytes,
        warning: None,
    })
}

/// The data of a regular file, as in a [`Node`].
#[derive(Clone, Default)]
struct Content {
    blobs: Vec<Id>,
    omitted_holes: Vec<(usize, u64)>,
    /// How much shorter the file became while it was read.
    missing_bytes: u64,
    /// Whether the file may have changed since, and kept its ctime.
    is_unsettled: bool,
}

/// A directory whose files are being added.
#[derive(Default)]
struct Level {
    node: Node,
    /// The files that follow those of `parts`.
    tree: TreeBuilder,
    parts: Vec<Id>,
    /// The size of the ancestors' unfinished trees.
    bytes_above: usize,
    /// The largest total size of the trees along a path that starts in a subdirectory.
    bytes_below: usize,
    /// The same for a path that starts in one of `parts`.
    path_bytes: usize,
    /// The same directory in the parent snapshot.
    old: Option<Listing>,
    /// How much of [`Archiver::path`] is this directory's path.
    path_length: usize,
}

impl Level {
    fn has_room(&self, node_bytes: usize) -> bool {
        let share = PATH_TREE_BYTES.saturating_sub(self.bytes_above + self.bytes_below) / 4;
        self.tree.bytes() == 0 || self.tree.bytes() + node_bytes <= share.max(MIN_TREE_BYTES)
    }
}

struct Archiver<'a> {
    files: &'a Files,
    index: &'a Index,
    reader: Reader<'a>,
    chunker: Chunker,
    current: Level,
    ancestors: Vec<Level>,
    /// The path of the directory that was entered last.
    path: Vec<u8>,
    /// The files that have yet to be taken from the old tree.
    quiet: HashSet<FileVersion>,
    /// The files with several names, by device, inode, size and ctime.
    linked: HashMap<(u64, u64, u64, i128), Content>,
    hole_bytes_left: u64,
    added: HashSet<BlobName>,
    batch: Batch,
    batch_bytes: usize,
    batches: SyncSender<Batch>,
}

impl<'a> Archiver<'a> {
    fn new(repository: &'a Repository, index: &'a Index, batches: SyncSender<Batch>) -> Self {
        Self {
            files: &repository.files,
            index,
            reader: Reader::new(repository, index),
            chunker: Chunker::new(&repository.key),
            current: Level::default(),
            ancestors: Vec::new(),
            path: Vec::new(),
            quiet: HashSet::new(),
            linked: HashMap::new(),
            hole_bytes_left: MAX_HOLE_BYTES,
            added: HashSet::new(),
            batch: Vec::new(),
            batch_bytes: 0,
            batches,
        }
    }

    /// Returns the snapshot's tree.
    fn run(mut self, old: Option<Id>, fill: impl FnOnce(&mut Self) -> Result<(), Error>) -> Result<Id, Error> {
        self.current.old = self.old_listing(old)?;
        fill(&mut self)?;
        self.leave_until(0)?;
        if !self.quiet.is_empty() {
            return Err(Error::damaged("the target has lost data that this backup needs; run `backup verify` first"));
        }

        let id = self.finish_directory()?;
        self.send_batch().map(|()| id)
    }

    fn old_listing(&mut self, id: Option<Id>) -> Result<Option<Listing>, Error> {
        id.map_or(Ok(None), |id| if_intact(Listing::new(&mut self.reader, id)))
    }

    fn old_node(&mut self, name: &[u8]) -> Option<Node> {
        // Without its old node, the file is read again.
        self.current.old.as_mut()?.seek(&mut self.reader, name).ok()?
    }

    fn enter(&mut self, node: Node) -> Result<(), Error> {
        let subtree = self.old_node(&node.name()).and_then(|old| old.subtree);
        let bytes_above = self.current.bytes_above + self.current.tree.bytes();
        let old = self.old_listing(subtree)?;
        let level = Level { node, bytes_above, old, path_length: self.path.len(), ..Level::default() };
        self.ancestors.push(std::mem::replace(&mut self.current, level));
        Ok(())
    }

    fn leave_until(&mut self, depth: usize) -> Result<(), Error> {
        while self.ancestors.len() > depth
            && let Some(parent) = self.ancestors.pop()
        {
            self.add_quiet(None)?;
            self.current.node.subtree = Some(self.finish_directory()?);
            let child = std::mem::replace(&mut self.current, parent);
            self.current.bytes_below = self.current.bytes_below.max(child.path_bytes);
            self.push(&child.node)?;
        }
        Ok(())
    }

    /// Adds a node to the current directory.
    fn push(&mut self, node: &Node) -> Result<(), Error> {
        let json = link::to_json(node)?;
        self.make_room(json.len())?;
        self.current.tree.push(&json);
        Ok(())
    }

    /// Adds the latest node of the old listing as it is, which saves encoding it.
    fn add_old_file(&mut self) -> Result<(), Error> {
        self.make_room(self.current.old.as_ref().map_or(0, |old| old.json().len()))?;
        self.current.tree.push(self.current.old.as_ref().ok_or_else(malformed)?.json());
        self.files.advance(1, 0);
        Ok(())
    }

    fn make_room(&mut self, node_bytes: usize) -> Result<(), Error> {
        if self.current.has_room(node_bytes) { Ok(()) } else { self.finish_part() }
    }

    fn finish_part(&mut self) -> Result<(), Error> {
        let tree = std::mem::take(&mut self.current.tree);
        self.current.path_bytes = self.current.path_bytes.max(tree.bytes() + self.current.bytes_below);

        let json = tree.finish();
        let id = self.current.old.as_ref().and_then(|old| old.id_of(&json)).unwrap_or_else(|| Id::of(&json));
        self.store_as((BlobKind::Tree, id), json)?;
        self.current.parts.push(id);
        Ok(())
    }

    /// Returns the current directory's tree: its only part, or else the list of its parts, which may be split too.
    fn finish_directory(&mut self) -> Result<Id, Error> {
        loop {
            self.finish_part()?;
            let parts = std::mem::take(&mut self.current.parts);
            if let [only] = parts[..] {
                return Ok(only);
            }

            self.current.bytes_below = self.current.path_bytes;
            for (number, tree) in parts.into_iter().enumerate() {
                self.push(&Node::part(number, tree))?;
            }
        }
    }

    /// Adds a file without opening it, if the old tree describes it. Returns its marks in that case.
    fn add_unchanged(&mut self, file: &Unopened<'_>) -> Result<Option<ChangeMarks>, Error> {
        // Seeking would pass the quiet files. The old tree then describes the original of this copy anyway.
        if !self.quiet.is_empty() {
            return Ok(None);
        }

        self.leave_until(components(file.directory).count() + 1)?;
        let Some(old) = self.old_node(file.name.to_bytes()) else { return Ok(None) };
        let is_unchanged = old.kind == NodeKind::File && file.stat().is_some_and(|stat| old.describes(&stat));
        if is_unchanged && self.has_content(&old) && self.account(old.blobs(), old.full_size()) {
            return self.add_old_file().map(|()| Some(old.marks()));
        }

        if let Some(listing) = &mut self.current.old {
            listing.put_back(old);
        }
        Ok(None)
    }

    /// Adds a file of any kind. Returns the marks that the node of a regular file has got.
    fn add_inode(
        &mut self,
        entry: &Entry,
        inode: &Inode,
        origin: Origin,
        omissions: &mut Omissions,
    ) -> Result<Option<ChangeMarks>, Error> {
        let entry = if matches!(entry.kind, Kind::HardLink(_)) { &inode.describe(&entry.path)? } else { entry };
        let name = components(&entry.path).next_back().unwrap_or(ROOT.as_bytes());
        self.leave_until(components(&entry.path).count())?;
        self.add_quiet(Some(name))?;

        let mut node = Node::new(name, entry);
        if node.kind == NodeKind::Dir {
            self.path.clone_from(&entry.path);
            return self.enter(node).map(|()| None);
        }

        let stat = inode.stat();
        node.inode = stat.st_ino;
        node.ctime = timestamp((stat.st_ctime, stat.st_ctime_nsec as u32));
        node.links = widen(stat.st_nlink);
        // Device numbers change between boots, and only hard links need them.
        node.device_id = if node.links > 1 { stat.st_dev } else { 0 };
        if node.kind != NodeKind::File {
            return self.push(&node).map(|()| None);
        }

        let failed = |error: io::Error| Error::io(format!("back up {}", String::from_utf8_lossy(&entry.path)), error);
        let mut content = self.content_of(&node, inode, origin).map_err(failed)?;
        if content.blobs.len() + content.omitted_holes.len() > MAX_FILE_PIECES {
            omissions.add(&entry.path, format_args!("a file of more than {MAX_FILE_PIECES} chunks and holes"));
            return Ok(None);
        }

        // Every backup must report the metadata that it lacks.
        content.is_unsettled |= !inode.is_complete();
        self.add_file(node, content).map(Some)
    }

    fn content_of(&mut self, node: &Node, inode: &Inode, origin: Origin) -> io::Result<Content> {
        let identity = (node.device_id, node.inode, node.size, node.ctime.as_nanosecond());
        let known = self.linked.get(&identity).cloned().or_else(|| self.in_parent(node));
        let content = match self.reuse(known, node.size) {
            Some(content) => content,
            None => {
                let file = inode.open()?;
                let is_unsettled = origin == Origin::Original && !inode.settle(&file);
                Content { is_unsettled, ..self.read_file(file, node.size)? }
            }
        };
        if origin == Origin::Copy {
            expect_all(&content)?;
        }

        if node.links > 1 {
            self.linked.insert(identity, content.clone());
        }
        Ok(content)
    }

    /// Returns the content of an unchanged file, if the repository still has all of it.
    fn in_parent(&mut self, node: &Node) -> Option<Content> {
        let old = self.old_node(&node.name()).filter(|old| node.is_unchanged(old) && self.has_content(old))?;
        Some(Content { blobs: old.content?, omitted_holes: old.orca_holes, ..Content::default() })
    }

    fn has_content(&self, node: &Node) -> bool {
        node.content.is_some() && node.blobs().iter().all(|id| self.index.has((BlobKind::Data, *id)))
    }

    fn reuse(&mut self, known: Option<Content>, size: u64) -> Option<Content> {
        known.filter(|content| self.account(&content.blobs, size))
    }

    /// Accounts for content that need not be read. Returns false if its holes no longer fit.
    fn account(&mut self, blobs: &[Id], size: u64) -> bool {
        let holes = blobs.iter().filter(|id| **id == HOLE).count() as u64;
        let Some(left) = self.hole_bytes_left.checked_sub(holes * HOLE_BYTES) else { return false };
        self.hole_bytes_left = left;
        self.files.advance(0, size);
        true
    }

    fn add_file(&mut self, mut node: Node, content: Content) -> Result<ChangeMarks, Error> {
        if content.is_unsettled {
            // No file has this ctime, so the next backup reads it again.
            node.ctime = timestamp((0, 0));
        }

        node.size -= content.missing_bytes;
        node.size -= content.omitted_holes.iter().map(|(_, size)| size).sum::<u64>();
        node.content = Some(content.blobs);
        node.orca_holes = content.omitted_holes;
        self.files.advance(1, 0);
        self.push(&node).map(|()| node.marks())
    }

    fn read_stream(&mut self, source: &mut dyn Read, size: u64) -> io::Result<Content> {
        let mut content = Content::default();
        content.missing_bytes = size - self.read_part(source, size, &mut content)?;
        expect_all(&content)?;
        expect_end(source).map(|()| content)
    }

    fn read_file(&mut self, mut file: File, size: u64) -> io::Result<Content> {
        let mut content = Content::default();
        let mut position = 0;
        while position < size {
            let hole = next_hole(&file, position, size)?;
            file.seek(io::SeekFrom::Start(position))?;
            position += self.read_part(&mut file, hole.start - position, &mut content)?;
            if position < hole.start {
                return Ok(Content { missing_bytes: size - position, ..content });
            }

            if !hole.is_empty() {
                self.add_hole(hole.end - hole.start, &mut content)?;
            }
            position = hole.end;
        }
        Ok(content)
    }

    /// Reads up to `size` bytes, and returns their number.
    fn read_part(&mut self, source: &mut dyn Read, size: u64, content: &mut Content) -> io::Result<u64> {
        let mut part = Read::take(source, size);
        while let Some(chunk) = self.chunker.next_chunk(&mut part)? {
            self.files.advance(0, chunk.len() as u64);
            content.blobs.push(self.store(chunk)?);
        }
        Ok(size - part.limit())
    }

    fn add_hole(&mut self, size: u64, content: &mut Content) -> Result<(), Error> {
        self.files.advance(0, size);
        let Some(left) = self.hole_bytes_left.checked_sub(size) else {
            content.omitted_holes.push((content.blobs.len(), size));
            return Ok(());
        };

        self.hole_bytes_left = left;
        content.blobs.extend(std::iter::repeat_n(HOLE, (size / HOLE_BYTES) as usize));
        if !self.has((BlobKind::Data, HOLE)) {
            self.store(vec![0; HOLE_BYTES as usize])?;
        }
        Ok(())
    }

    fn has(&self, name: BlobName) -> bool {
        self.added.contains(&name) || (self.index.has(name) && !self.reader.unreadable.contains(&name))
    }

    /// Uploads a piece of a file unless the repository has it.
    fn store(&mut self, data: Vec<u8>) -> Result<Id, Error> {
        let id = Id::of(&data);
        self.store_as((BlobKind::Data, id), data).map(|()| id)
    }

    fn store_as(&mut self, name: BlobName, data: Vec<u8>) -> Result<(), Error> {
        if !self.has(name) {
            self.added.insert(name);
            self.batch_bytes += data.len() + ITEM_BYTES;
            self.batch.push((name, data));
        }

        if self.batch_bytes >= BATCH_BYTES {
            self.send_batch()?;
        }
        Ok(())
    }

    fn send_batch(&mut self) -> Result<(), Error> {
        self.batch_bytes = 0;
        self.batches.send(std::mem::take(&mut self.batch)).map_err(|_| Error::failed("the upload has stopped"))
    }
}

fn components(path: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    path.split(|byte| *byte == b'/').filter(|name| !name.is_empty())
}

/// Widens `st_nlink`, whose type depends on the architecture.
fn widen(count: impl Into<u64>) -> u64 {
    count.into()
}

fn expect_all(content: &Content) -> io::Result<()> {
    if content.missing_bytes == 0 { Ok(()) } else { Err(io::Error::other("it is shorter than its stated size")) }
}

fn expect_end(source: &mut dyn Read) -> io::Result<()> {
    if source.read(&mut [0])? == 0 { Ok(()) } else { Err(io::Error::other("it is longer than its stated size")) }
}

/// Returns the next hole whose size is a multiple of [`HOLE_BYTES`], or the empty range at the end of the file.
fn next_hole(file: &File, mut position: u64, size: u64) -> io::Result<Range<u64>> {
    while size.saturating_sub(position) >= HOLE_BYTES {
        let start = match rustix::fs::seek(file, SeekFrom::Hole(position)) {
            // The file has shrunk.
            Err(Errno::NXIO) => break,
            start => start?.clamp(position, size),
        };
        let end = match rustix::fs::seek(file, SeekFrom::Data(start)) {
            Err(Errno::NXIO) if file.metadata()?.len() >= size => size,
            Err(Errno::NXIO) => break,
            end => end?.clamp(start, size),
        };

        if end - start >= HOLE_BYTES {
            return Ok(start..end - (end - start) % HOLE_BYTES);
        }
        position = end.max(position + 1);
    }
    Ok(size..size)
}
