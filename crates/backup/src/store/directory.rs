//! A target in a local directory, which may be a mounted disk or a network share.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rustix::fs::{AtFlags, Mode, OFlags, RenameFlags, ResolveFlags};
use rustix::io::Errno;
use tokio::sync::Semaphore;

use super::{Entry, Store, blocking, check_count, check_directory, check_name, check_size, compare_existing, join};
use crate::error::{Error, ErrorKind};
use crate::random::random_bytes;

/// Holds unfinished files. Only [`Directory::initialize`] creates it, so it is absent below an unused mount point.
const STAGING: &str = ".orca-backup-target";

/// The age at which an unfinished file must be left from a crash.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);
const TIMEOUT: Duration = Duration::from_secs(300);
const THREADS_PER_TARGET: usize = 8;

/// Limits the threads of each target, so that a hung share cannot use up those of the process.
static THREADS: Mutex<BTreeMap<PathBuf, Arc<Semaphore>>> = Mutex::new(BTreeMap::new());

/// A store in a directory. It follows no symlinks below that directory.
pub struct Directory {
    path: PathBuf,
    threads: Arc<Semaphore>,
}

impl Directory {
    /// Refers to an initialized directory. Every call fails while it is not there, as when its disk is not mounted.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        let mut all = THREADS.lock();
        all.retain(|_, threads| Arc::strong_count(threads) > 1);
        let threads = all.entry(path.clone()).or_insert_with(|| Arc::new(Semaphore::new(THREADS_PER_TARGET))).clone();
        Self { path, threads }
    }

    /// Creates the directory if necessary, and marks it as a target. Call it only when an operator adds the target.
    pub async fn initialize(path: impl Into<PathBuf>) -> Result<Self, Error> {
        let directory = Self::new(path);
        directory.on_thread("create", "", create_root).await?;
        Ok(directory)
    }

    async fn on_thread<T: Send + 'static>(
        &self,
        action: &str,
        name: &str,
        work: impl FnOnce(&Path, &str) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let path = self.path.clone();
        let owned_name = name.to_owned();
        let threads = self.threads.clone();
        let done = tokio::time::timeout(TIMEOUT, async move {
            let permit = threads.acquire_owned().await;
            blocking(move || {
                let _permit = permit;
                work(&path, &owned_name)
            })
            .await
        });

        let silent = || Error::new(ErrorKind::Unavailable, "the file system does not respond");
        let result = done.await.unwrap_or_else(|_| Ok(Err(silent().into())))?;
        result.map_err(|error| Error::io(format!("{action} {}", self.path.join(name).display()), error))
    }
}

#[tonic::async_trait]
impl Store for Directory {
    async fn list(&self, directory: &str) -> Result<Vec<Entry>, Error> {
        check_directory(directory)?;
        self.on_thread("list", directory, list).await
    }

    async fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, Error> {
        check_name(name)?;
        self.on_thread("read", name, move |path, name| read(path, name, range.unwrap_or(0..u64::MAX))).await
    }

    async fn write(&self, name: &str, data: Bytes) -> Result<(), Error> {
        check_name(name)?;
        check_size(name, data.len() as u64)?;

        let content = data.clone();
        let is_new = self.on_thread("write", name, move |path, name| write(path, name, &content)).await?;
        if is_new { Ok(()) } else { compare_existing(self, name, &data).await }
    }

    async fn delete(&self, name: &str) -> Result<(), Error> {
        check_name(name)?;
        self.on_thread("delete", name, delete).await
    }
}

fn create_root(path: &Path, _name: &str) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path.join(STAGING))?;
    path.ancestors().take(2).try_for_each(|directory| sync_directory(&File::open(directory)?))
}

fn open_root(path: &Path) -> io::Result<File> {
    let root = File::open(path.join(".")).and_then(|root| open(&root, STAGING, OFlags::DIRECTORY).map(|_| root));
    if_found(root)?.ok_or_else(|| {
        let advice = "mount the target's disk, or create that directory to start with an empty one";
        Error::new(ErrorKind::Unavailable, format!("{} is missing; {advice}", path.join(STAGING).display())).into()
    })
}

fn open(directory: &File, name: &str, flags: OFlags) -> io::Result<File> {
    let name = if name.is_empty() { "." } else { name };
    let mode = if flags.contains(OFlags::CREATE) { Mode::RUSR | Mode::WUSR } else { Mode::empty() };
    let rules = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    // Without `NONBLOCK`, opening a FIFO would wait.
    Ok(rustix::fs::openat2(directory, name, flags | OFlags::CLOEXEC | OFlags::NONBLOCK, mode, rules)?.into())
}

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn sync_directory(directory: &File) -> io::Result<()> {
    match rustix::fs::fsync(directory) {
        // Some network and FUSE file systems cannot sync a directory.
        Err(Errno::INVAL | Errno::NOTSUP) => Ok(()),
        result => Ok(result?),
    }
}

fn children(directory: &File) -> io::Result<fs::ReadDir> {
    fs::read_dir(format!("/proc/self/fd/{}", directory.as_raw_fd()))
}

fn split(name: &str) -> (&str, &str) {
    name.rsplit_once('/').unwrap_or(("", name))
}

fn list(path: &Path, directory: &str) -> io::Result<Vec<Entry>> {
    let root = open_root(path)?;
    let mut entries = Vec::new();
    let mut pending = vec![directory.to_owned()];

    while let Some(directory) = pending.pop() {
        let Some(opened) = if_found(open(&root, &directory, OFlags::DIRECTORY))? else { continue };
        for child in children(&opened)? {
            let child = child?;
            let name = child.file_name().to_str().map(|name| join(&directory, name));
            let Some(name) = name.filter(|name| check_name(name).is_ok()) else { continue };

            match if_found(child.metadata())? {
                Some(metadata) if metadata.is_dir() => pending.push(name),
                Some(metadata) if metadata.is_file() => entries.push(Entry { name, size: metadata.len() }),
                _ => {}
            }
            check_count(entries.len() + pending.len())?;
        }
    }
    Ok(entries)
}

fn read(path: &Path, name: &str, range: Range<u64>) -> io::Result<Bytes> {
    let file = if_found(open(&open_root(path)?, name, OFlags::RDONLY))?;
    let file = file.ok_or_else(|| Error::new(ErrorKind::NotFound, "the file does not exist"))?;
    let length = range.end.min(file.metadata()?.len()).saturating_sub(range.start);
    check_size(name, length)?;

    let mut data = vec![0; length as usize];
    file.read_exact_at(&mut data, range.start)?;
    Ok(data.into())
}

/// Returns false if the file exists.
fn write(path: &Path, name: &str, data: &[u8]) -> io::Result<bool> {
    let root = open_root(path)?;
    if if_found(open(&root, name, OFlags::RDONLY))?.is_some() {
        return Ok(false);
    }

    let staging = open(&root, STAGING, OFlags::DIRECTORY)?;
    remove_abandoned(&staging)?;

    let staged = hex::encode(random_bytes::<16>()?);
    let result = stage(&staging, &staged, data).and_then(|()| {
        // A concurrent deletion may remove the new directory while it is empty.
        let attempt = || publish(&staging, &staged, &root, name);
        if_found(attempt())?.map_or_else(attempt, Ok)
    });

    // The file is still there unless it was published.
    let _ = rustix::fs::unlinkat(&staging, staged.as_str(), AtFlags::empty());
    result
}

fn stage(staging: &File, staged: &str, data: &[u8]) -> io::Result<()> {
    let mut file = open(staging, staged, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)?;
    file.write_all(data)?;
    file.sync_all()
}

fn publish(staging: &File, staged: &str, root: &File, name: &str) -> io::Result<bool> {
    let (directory, name) = split(name);
    let mut parent = root.try_clone()?;
    for part in directory.split_terminator('/') {
        match rustix::fs::mkdirat(&parent, part, Mode::RWXU) {
            Ok(()) => sync_directory(&parent)?,
            Err(Errno::EXIST) => {}
            Err(error) => return Err(error.into()),
        }
        parent = open(&parent, part, OFlags::DIRECTORY)?;
    }

    match rustix::fs::renameat_with(staging, staged, &parent, name, RenameFlags::NOREPLACE) {
        Err(Errno::EXIST) => return Ok(false),
        // NFS lacks the flag. The caller has checked that the file does not exist.
        Err(Errno::INVAL) => rustix::fs::renameat(staging, staged, &parent, name)?,
        result => result?,
    }
    sync_directory(&parent).map(|()| true)
}

fn remove_abandoned(staging: &File) -> io::Result<()> {
    for child in children(staging)?.flatten() {
        let modified = child.metadata().and_then(|metadata| metadata.modified());
        if modified.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > ABANDONED_AFTER)) {
            // The next write tries again.
            let _ = fs::remove_file(child.path());
        }
    }
    Ok(())
}

fn delete(path: &Path, name: &str) -> io::Result<()> {
    let root = open_root(path)?;
    let unlink = |name: &str, flags: AtFlags| -> io::Result<()> {
        let (directory, name) = split(name);
        let parent = open(&root, directory, OFlags::DIRECTORY)?;
        rustix::fs::unlinkat(&parent, name, flags)?;
        sync_directory(&parent)
    };
    if_found(unlink(name, AtFlags::empty()))?;

    let mut directory = split(name).0;
    while !directory.is_empty() && unlink(directory, AtFlags::REMOVEDIR).is_ok() {
        directory = split(directory).0;
    }
    Ok(())
}
