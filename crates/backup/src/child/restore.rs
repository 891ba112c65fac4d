//! Reads snapshots. Several threads fetch and check the data ahead of the one that writes it.

use std::collections::HashMap;
use std::fs::File;

use image_io::archive::{Entry, Kind};
use volume::exact::Mirror;

use super::{BATCH_BYTES, ITEM_BYTES};
use crate::error::{Error, ErrorKind};
use crate::id::Id;
use crate::job::{Label, ListSnapshots, ListStreams, Progress, ReadStream, Restore, Restored, Snapshot};
use crate::layout::FileKind;
use crate::remote::FRAME_BYTES;
use crate::repository::index::Index;
use crate::repository::listing::{self, Listing};
use crate::repository::pack::BlobKind;
use crate::repository::reader::Reader;
use crate::repository::tree::{HOLE, HOLE_BYTES, Node, NodeKind, malformed};
use crate::repository::{Files, Repository, if_intact};
use crate::{link, parallel, store};

pub fn list_snapshots(files: &Files, job: &ListSnapshots) -> Result<Vec<Snapshot>, Error> {
    let repository = Repository::open(files, &job.password)?;
    let ids = files.list(FileKind::Snapshot)?.into_keys();
    let described = parallel::try_map(ids, |id| if_intact(describe(&repository, id.to_string())))?;

    let mut snapshots: Vec<Snapshot> = described.into_iter().flatten().collect();
    snapshots.sort_by_key(|snapshot| snapshot.label.unix_seconds);
    Ok(snapshots)
}

fn describe(repository: &Repository, id: String) -> Result<Snapshot, Error> {
    let file = repository.snapshot(&id)?;
    let summary = file.summary.unwrap_or_default();
    let label =
        Label { unix_seconds: file.time.as_second(), hostname: file.hostname, tags: file.tags.into_iter().collect() };
    Ok(Snapshot { id, label, files: summary.total_files_processed, bytes: summary.total_bytes_processed })
}

fn root_listing(reader: &mut Reader<'_>, snapshot: &str) -> Result<Listing, Error> {
    let root = listing::root(reader, snapshot)?;
    Listing::new(reader, root.subtree.ok_or_else(malformed)?)
}

pub fn list_streams(files: &Files, job: &ListStreams) -> Result<Vec<store::Entry>, Error> {
    let repository = Repository::open(files, &job.password)?;
    let index = Index::load(&repository)?;
    let mut reader = Reader::new(&repository, &index);
    let mut listing = root_listing(&mut reader, &job.snapshot)?;

    let mut streams = Vec::new();
    while let Some(node) = listing.next_node(&mut reader)? {
        streams.push(store::Entry { name: String::from_utf8_lossy(&node.name()).into_owned(), size: node.size });
        store::check_count(streams.len())?;
    }
    Ok(streams)
}

pub fn stream(files: &Files, job: &ReadStream) -> Result<(), Error> {
    let repository = Repository::open(files, &job.password)?;
    let index = Index::load(&repository)?;
    let mut reader = Reader::new(&repository, &index);
    let node = root_listing(&mut reader, &job.snapshot)?.seek(&mut reader, job.name.as_bytes())?;
    let missing = || Error::new(ErrorKind::NotFound, format!("snapshot {} has no file {}", job.snapshot, job.name));
    let blobs = node.and_then(|node| node.content).ok_or_else(missing)?;

    let fetch = |id: Id| Reader::new(&repository, &index).blob((BlobKind::Data, id));
    parallel::map(blobs, fetch, |fetched| {
        for data in fetched {
            for part in data?.chunks(FRAME_BYTES) {
                files.wait_for_stream(|| files.host.write(link::OUTPUT, part.to_vec().into()))?;
                files.advance(0, part.len() as u64);
            }
        }
        Ok(())
    })
}

pub fn directory(files: &Files, job: &Restore) -> Result<Restored, Error> {
    let failed = |error: std::io::Error| Error::io(format!("restore into {}", job.directory.display()), error);
    // syncfs(2) reports the write errors since the descriptor was opened.
    let destination = File::open(&job.directory).map_err(failed)?;
    if std::fs::read_dir(&job.directory).map_err(failed)?.next().is_some() {
        return Err(failed(std::io::ErrorKind::DirectoryNotEmpty.into()));
    }

    let repository = Repository::open(files, &job.password)?;
    let index = Index::load(&repository)?;
    let mut plan = Plan::new(&repository, &index, job)?;
    let mut mirror = Mirror::new(&job.directory)?;

    parallel::map(
        std::iter::from_fn(|| plan.next_batch().transpose()),
        |batch| fetch(Reader::new(&repository, &index), batch?),
        |batches| write(files, &mut mirror, &mut Steps { batches, current: Vec::new().into_iter() }),
    )?;

    let warning = mirror.omissions().warning();
    mirror.finish()?;
    rustix::fs::syncfs(&destination).map_err(|error| failed(error.into()))?;

    let Progress { files, bytes } = files.activity.lock().progress;
    Ok(Restored { files, bytes, warning })
}

/// A part of a restore. The data and holes of a regular file follow its entry.
enum Step<D> {
    Entry(Box<Entry>),
    Data(D),
    Hole(u64),
}

type Fetched = Step<Vec<u8>>;

/// Lists the steps of a snapshot, depth first.
struct Plan<'a> {
    index: &'a Index,
    reader: Reader<'a>,
    /// As in [`Restore::paths`].
    selected: &'a [String],
    /// The path of the latest node.
    path: Vec<u8>,
    /// The unfinished directories, with the lengths of their paths.
    open: Vec<(Listing, usize)>,
    /// The first path of each file with several names, by device and inode.
    linked: HashMap<(u64, u64), Vec<u8>>,
    /// The remaining steps of the latest node.
    pending: std::vec::IntoIter<Step<Id>>,
}

impl<'a> Plan<'a> {
    fn new(repository: &'a Repository, index: &'a Index, job: &'a Restore) -> Result<Self, Error> {
        let mut reader = Reader::new(repository, index);
        let root = listing::root(&mut reader, &job.snapshot)?;
        if root.kind != NodeKind::Dir {
            return Err(malformed());
        }
        job.paths.iter().try_for_each(|path| check_exists(&mut reader, root.subtree, path))?;

        let mut plan = Self {
            index,
            reader,
            selected: &job.paths,
            path: Vec::new(),
            open: Vec::new(),
            linked: HashMap::new(),
            pending: Vec::new().into_iter(),
        };
        plan.visit(root)?;
        Ok(plan)
    }

    /// Returns whether the latest node is a selected path, or is above or below one.
    fn is_selected(&self) -> bool {
        let is_related = |path: &String| contains(path.as_bytes(), &self.path) || contains(&self.path, path.as_bytes());
        self.selected.is_empty() || self.selected.iter().any(is_related)
    }

    fn next_batch(&mut self) -> Result<Option<Vec<Step<Id>>>, Error> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && let Some(step) = self.next_step()?
        {
            bytes += ITEM_BYTES + self.size_of(&step);
            batch.push(step);
        }
        Ok((bytes > 0).then_some(batch))
    }

    fn size_of(&self, step: &Step<Id>) -> usize {
        match step {
            Step::Entry(entry) => entry.path.len() + entry.xattrs.iter().map(|(_, value)| value.len()).sum::<usize>(),
            Step::Data(id) => {
                self.index.copies((BlobKind::Data, *id)).map(|(_, blob)| blob.plain_bytes()).max().unwrap_or(0)
            }
            Step::Hole(_) => 0,
        }
    }

    fn next_step(&mut self) -> Result<Option<Step<Id>>, Error> {
        loop {
            if let Some(step) = self.pending.next() {
                return Ok(Some(step));
            }

            let Some((listing, length)) = self.open.last_mut() else { return Ok(None) };
            self.path.truncate(*length);
            let Some(node) = listing.next_node(&mut self.reader)? else {
                self.open.pop();
                continue;
            };

            let name = node.name();
            if matches!(name.as_slice(), b"" | b"." | b"..") || name.contains(&b'/') {
                return Err(malformed());
            }
            if !self.path.is_empty() {
                self.path.push(b'/');
            }
            self.path.extend(name);
            if self.is_selected() {
                self.visit(node)?;
            }
        }
    }

    fn visit(&mut self, node: Node) -> Result<(), Error> {
        let mut entry = node.entry(self.path.clone())?;
        if node.kind == NodeKind::Dir {
            self.open.push((Listing::new(&mut self.reader, node.subtree.ok_or_else(malformed)?)?, self.path.len()));
        } else if node.links > 1 {
            let first = self.linked.entry((node.device_id, node.inode)).or_insert_with(|| entry.path.clone());
            if *first != entry.path {
                entry.kind = Kind::HardLink(first.clone());
                entry.xattrs.clear();
            }
        }

        let mut steps = if matches!(entry.kind, Kind::File(_)) { content_steps(node) } else { Vec::new() };
        steps.insert(0, Step::Entry(Box::new(entry)));
        self.pending = steps.into_iter();
        Ok(())
    }
}

fn contains(outer: &[u8], inner: &[u8]) -> bool {
    inner.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with(b"/"))
}

/// Looks up `path` in the directory `tree`. A symlink on the way is not followed.
fn check_exists(reader: &mut Reader<'_>, mut tree: Option<Id>, path: &str) -> Result<(), Error> {
    let advice = "give it from the volume's root and without symlinks, and check that `exclude` does not match it";
    let missing = || Error::invalid(format!("the backup has no path {path}; {advice}"));
    for name in path.split('/') {
        let mut listing = Listing::new(reader, tree.ok_or_else(missing)?)?;
        let node = listing.seek(reader, name.as_bytes())?.ok_or_else(missing)?;
        tree = node.subtree.filter(|_| node.kind == NodeKind::Dir);
    }
    Ok(())
}

fn content_steps(node: Node) -> Vec<Step<Id>> {
    let mut steps = Vec::new();
    let mut omitted = node.orca_holes.into_iter().peekable();
    for (position, id) in node.content.into_iter().flatten().enumerate() {
        while let Some((_, size)) = omitted.next_if(|(before, _)| *before <= position) {
            steps.push(Step::Hole(size));
        }
        steps.push(if id == HOLE { Step::Hole(HOLE_BYTES) } else { Step::Data(id) });
    }

    steps.extend(omitted.map(|(_, size)| Step::Hole(size)));
    steps
}

fn fetch(mut reader: Reader<'_>, batch: Vec<Step<Id>>) -> Result<Vec<Fetched>, Error> {
    let fetched = batch.into_iter().map(|step| match step {
        Step::Entry(entry) => Ok(Step::Entry(entry)),
        Step::Data(id) => reader.blob((BlobKind::Data, id)).map(Step::Data),
        Step::Hole(size) => Ok(Step::Hole(size)),
    });
    fetched.collect()
}

struct Steps<'a> {
    batches: &'a mut dyn Iterator<Item = Result<Vec<Fetched>, Error>>,
    current: std::vec::IntoIter<Fetched>,
}

impl Steps<'_> {
    fn next_step(&mut self) -> Result<Option<Fetched>, Error> {
        if self.current.as_slice().is_empty() {
            self.current = self.batches.next().transpose()?.unwrap_or_default().into_iter();
        }
        Ok(self.current.next())
    }
}

fn write(files: &Files, mirror: &mut Mirror, steps: &mut Steps<'_>) -> Result<(), Error> {
    while let Some(step) = steps.next_step()? {
        let Step::Entry(entry) = step else { return Err(malformed()) };
        let size = if let Kind::File(size) = entry.kind { size } else { 0 };

        // The mirror's errors cannot carry ours.
        let mut filled = None;
        mirror.write_with(&entry, |write| {
            filled = Some(fill(files, steps, size, write));
            Ok(())
        })?;

        // The mirror does not ask for the data of a file that it omits.
        filled.unwrap_or_else(|| fill(files, steps, size, |_, _| Ok(())))?;
        files.advance(u64::from(matches!(entry.kind, Kind::File(_) | Kind::HardLink(_))), 0);
    }
    Ok(())
}

fn fill(
    files: &Files,
    steps: &mut Steps<'_>,
    size: u64,
    mut write: impl FnMut(u64, &[u8]) -> image_io::Result<()>,
) -> Result<(), Error> {
    let mut offset = 0;
    while offset < size {
        let length = match steps.next_step()? {
            Some(Step::Data(data)) if data.len() as u64 <= size - offset => {
                write(offset, &data)?;
                data.len() as u64
            }
            Some(Step::Hole(length)) if length <= size - offset => length,
            _ => return Err(malformed()),
        };

        offset += length;
        files.advance(0, length);
    }
    Ok(())
}
