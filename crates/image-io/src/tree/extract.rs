//! Extracts an archive into a tree that other processes may modify concurrently.

use std::ffi::CStr;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{AtFlags, FileType, Gid, Mode, Stat, Uid, XattrFlags};
use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};

use super::IdMap;
use crate::archive::{CountingReader, Decoder, Entry, Kind, Limits, RatioLimited, TarReader};
use crate::create::{self, open_dir, set_owner_and_mode, stat_at, times};
use crate::entry_path::{c_string, components};
use crate::error::{Error, Result};
use crate::ids::{check_acl, check_owner, creator_as_root, is_foreign_capability};
use crate::remove::remove_at;
use crate::xattr::{is_on_fuse, is_overlay};

/// Maximum number of entries in one archive. A copy may have more entries than an image layer.
const ENTRIES_MAX: u64 = 20_000_000;
const COPY_BUFFER: usize = 256 << 10;

/// The clock that file systems use for timestamps.
#[cfg(target_os = "linux")]
const FILE_CLOCK: ClockId = ClockId::RealtimeCoarse;
#[cfg(not(target_os = "linux"))]
const FILE_CLOCK: ClockId = ClockId::Realtime;

/// Selects the owner of extracted files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Owner {
    /// Preserve the archive's owners, interpreted as IDs in the given user namespace. Also preserves setuid bits and
    /// capabilities.
    Preserve(IdMap),
    /// Use this user ID and group ID, as seen by the host.
    Fixed(u32, u32),
    /// Use the calling user. Drops setuid bits and privileged xattrs, because the archive may be untrusted.
    Caller,
}

/// The action to take when a directory and a non-directory have the same path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnConflict {
    /// Fail the extraction, as `cp` does.
    Fail,
    /// Replace the existing file with the archive's entry.
    Replace,
}

/// A directory that an archive is extracted into. It decides how symlinks in paths are resolved.
pub trait Destination {
    /// Opens the directory `path` for reading. The result must not be outside the destination.
    fn open_dir(&self, path: &[u8]) -> Result<OwnedFd, Errno>;

    /// Truncates the regular file `name` and opens it for writing. Fails with `EBUSY` for other types.
    fn truncate(&self, parent: &OwnedFd, name: &CStr) -> Result<File, Errno>;
}

/// Options for [`extract`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExtractOptions {
    /// The owner of the extracted files.
    pub owner: Owner,
    /// The action to take when a directory and a non-directory have the same path.
    pub on_conflict: OnConflict,
    /// Whether existing directories keep their owner, mode and mtime. A symlink to a directory is kept too.
    pub keep_directories: bool,
    /// If set, a pair `(from, to)`: the only top-level name that the archive may contain, and the name to extract it
    /// as. `.` stands for the directory itself. Other entries are rejected, so that the sender cannot overwrite files
    /// next to the requested one.
    pub rename: Option<(Vec<u8>, Vec<u8>)>,
}

/// Statistics about an extraction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ExtractStats {
    /// Number of entries extracted.
    pub entries: u64,
    /// Total size of file contents, in bytes.
    pub bytes: u64,
    /// Number of xattrs that were dropped because the destination filesystem does not support them.
    pub dropped_attributes: u64,
}

/// Extracts an archive (compressed or not) into the existing directory `at` under `root`. The metadata of that
/// directory is not changed.
///
/// # Errors
/// Returns [`Error::NoSuchPath`] or [`Error::Rootfs`] if `at` is not a directory, [`Error::InvalidArchive`],
/// [`Error::InvalidEntry`], [`Error::LimitExceeded`] for a decompression bomb, or [`Error::Io`]. Files extracted before
/// the error are left in place.
pub fn extract(source: impl Read, root: &dyn Destination, at: &[u8], options: ExtractOptions) -> Result<ExtractStats> {
    let mut extraction = Extraction::new(root, at, options)?;
    let (source, bytes_read) = CountingReader::new(source);
    let decoder = Decoder::detect(source).map_err(|error| Error::io("read", "the archive", error))?;
    let mut tar =
        TarReader::new(RatioLimited::new(decoder, bytes_read), Limits { entries: ENTRIES_MAX, bytes: u64::MAX });
    while let Some(entry) = tar.next_entry()? {
        let entry = extraction.renamed(entry)?;
        extraction.apply(&entry, &mut tar)?;
        extraction.stats.entries += 1;
    }

    extraction.flush_mtimes(None)?;
    // Drain the padding that the sender writes after the last entry.
    let mut rest = tar.into_inner();
    io::copy(&mut rest, &mut io::sink()).map_err(|error| Error::io("read", "the archive", error))?;
    Ok(extraction.stats)
}

struct Extraction<'a> {
    root: &'a dyn Destination,
    at: Vec<u8>,
    options: ExtractOptions,
    /// The most recently opened parent directory, cached because entries usually arrive grouped by directory.
    cached: Option<(Vec<u8>, OwnedFd)>,
    /// The stack of nested directories being populated, with their mtimes. A directory's mtime is set only after its
    /// last entry is extracted, because adding entries changes the mtime.
    pending_mtimes: Vec<(Vec<u8>, (i64, u32))>,
    /// The start time of the extraction, from [`FILE_CLOCK`].
    started_at: (i64, i64),
    buffer: Vec<u8>,
    stats: ExtractStats,
}

impl<'a> Extraction<'a> {
    fn new(root: &'a dyn Destination, at: &[u8], options: ExtractOptions) -> Result<Extraction<'a>> {
        let now = clock_gettime(FILE_CLOCK);
        let extraction = Extraction {
            root,
            at: at.to_vec(),
            options,
            cached: None,
            pending_mtimes: Vec::new(),
            started_at: (now.tv_sec, now.tv_nsec),
            buffer: vec![0; COPY_BUFFER],
            stats: ExtractStats::default(),
        };

        match extraction.open(b"") {
            Ok(_) => Ok(extraction),
            Err(Errno::NOENT) => Err(Error::NoSuchPath { path: String::from_utf8_lossy(at).into_owned() }),
            Err(Errno::NOTDIR) => Err(Error::Rootfs {
                path: String::from_utf8_lossy(at).into_owned(),
                reason: "extraction point is not a directory".to_owned(),
            }),
            Err(error) => Err(Error::io("open", String::from_utf8_lossy(at), error)),
        }
    }

    fn renamed(&self, mut entry: Entry) -> Result<Entry> {
        let Some((from, to)) = &self.options.rename else { return Ok(entry) };
        let prefix = components(from)?;
        let rename = |path: &[u8]| -> Result<Vec<u8>> {
            let parts = components(path)?;
            let Some(rest) = parts.strip_prefix(prefix.as_slice()) else {
                return Err(Error::entry(path, format!("only {:?} was requested", String::from_utf8_lossy(from))));
            };
            Ok([&[to.as_slice()][..], rest].concat().join(&b'/'))
        };

        entry.path = rename(&entry.path)?;
        if let Kind::HardLink(target) = &mut entry.kind {
            *target = rename(target)?;
        }
        Ok(entry)
    }

    /// Opens the directory `path`, relative to the destination directory.
    fn open(&self, path: &[u8]) -> Result<OwnedFd, Errno> {
        let path = match (self.at.is_empty(), path.is_empty()) {
            (_, true) => self.at.clone(),
            (true, false) => path.to_vec(),
            (false, false) => [self.at.as_slice(), b"/", path].concat(),
        };
        self.root.open_dir(&path)
    }

    /// Opens an entry's parent directory, creating it and its ancestors if they are missing.
    fn parent(&mut self, entry: &Entry, dirs: &[&[u8]]) -> Result<OwnedFd> {
        let path = dirs.join(&b'/');
        self.flush_mtimes(Some(&path))?;
        if let Some((cached, fd)) = &self.cached
            && *cached == path
        {
            return fd.try_clone().map_err(|error| write_error(entry, error));
        }

        let fd = match self.open(&path) {
            Err(Errno::NOENT) => self.create_parents(entry, dirs)?,
            opened => opened.map_err(|error| parent_error(entry, error))?,
        };
        let copy = fd.try_clone().map_err(|error| write_error(entry, error))?;
        let stat = rustix::fs::fstat(&fd).map_err(|error| write_error(entry, error))?;

        // An archive may revisit a directory whose final mtime was already set. Save that mtime so that it can be
        // restored afterwards.
        let changed = (stat.st_ctime, stat.st_ctime_nsec as i64);
        let modified = (stat.st_mtime, stat.st_mtime_nsec as i64);
        if changed >= self.started_at
            && changed != modified
            && self.pending_mtimes.last().is_none_or(|(last, _)| *last != path)
        {
            self.pending_mtimes.push((path.clone(), (stat.st_mtime, stat.st_mtime_nsec as u32)));
        }

        self.cached = Some((path, fd));
        Ok(copy)
    }

    /// Sets the mtimes of the pending directories that do not contain `next`, or of all of them if `next` is `None`.
    fn flush_mtimes(&mut self, next: Option<&[u8]>) -> Result<()> {
        let is_in = |dir: &[u8]| {
            let rest = next.and_then(|next| next.strip_prefix(dir));
            rest.is_some_and(|rest| dir.is_empty() || rest.is_empty() || rest[0] == b'/')
        };
        while let Some((path, mtime)) = self.pending_mtimes.pop_if(|(path, _)| !is_in(path)) {
            // Another process may have removed the directory.
            if let Ok(dir) = self.open(&path) {
                let set = rustix::fs::futimens(&dir, &times(mtime));
                set.map_err(|error| Error::io("set the mtime of", String::from_utf8_lossy(&path), error))?;
            }
        }
        Ok(())
    }

    fn create_parents(&self, entry: &Entry, dirs: &[&[u8]]) -> Result<OwnedFd> {
        let mut current = self.open(b"").map_err(|error| parent_error(entry, error))?;
        for depth in 1..=dirs.len() {
            let path = dirs[..depth].join(&b'/');
            current = match self.open(&path) {
                Err(Errno::NOENT) => {
                    let name = c_string(dirs[depth - 1])?;
                    match rustix::fs::mkdirat(&current, &name, Mode::from_raw_mode(0o755)) {
                        Err(Errno::EXIST) => {
                            return Err(Error::entry(&entry.path, "a parent is a dangling symlink"));
                        }
                        created => created.map_err(|error| write_error(entry, error))?,
                    }
                    self.open(&path).map_err(|error| parent_error(entry, error))?
                }
                opened => opened.map_err(|error| parent_error(entry, error))?,
            };
        }
        Ok(current)
    }

    fn apply(&mut self, entry: &Entry, content: &mut impl Read) -> Result<()> {
        if entry.kind.is_forbidden_device() {
            return Err(Error::entry(
                &entry.path,
                "device nodes cannot be copied: create the device with mknod instead",
            ));
        }
        if matches!(entry.kind, Kind::CharDevice(..)) && !sys::userns::is_initial() {
            return Err(Error::entry(&entry.path, "a user namespace cannot create devices: use --device instead"));
        }

        let parts = components(&entry.path)?;
        // An entry for the destination directory itself is ignored.
        let Some((name, dirs)) = parts.split_last() else { return Ok(()) };
        let name = c_string(name)?;
        let parent = self.parent(entry, dirs)?;
        let old = stat_at(&parent, &name).map_err(|error| write_error(entry, error))?;
        self.check_conflict(entry, old.as_ref())?;

        if entry.kind == Kind::Directory {
            if self.options.keep_directories && self.open(&parts.join(&b'/')).is_ok() {
                return Ok(());
            }
            self.directory(&parent, &name, entry, old.as_ref())?;
            self.pending_mtimes.push((parts.join(&b'/'), entry.mtime));
            return Ok(());
        }

        if let Kind::HardLink(target) = &entry.kind
            && components(target)? == parts
        {
            return Err(Error::entry(&entry.path, "it is a hard link to itself"));
        }

        if old.is_some() {
            self.cached = None;
            match remove_at(&parent, &name) {
                // The file is a mount point, such as `/etc/hosts`, so overwrite it in place.
                Err(Errno::BUSY) if matches!(entry.kind, Kind::File(_)) => {
                    return self.overwrite(&parent, &name, entry, content);
                }
                removed => removed.map_err(|error| write_error(entry, error))?,
            }
        }

        match &entry.kind {
            Kind::File(_) => self.file(&parent, &name, entry, content),
            Kind::HardLink(target) => self.hard_link(&parent, &name, entry, target),
            _ => self.special(&parent, &name, entry),
        }
    }

    fn check_conflict(&self, entry: &Entry, old: Option<&Stat>) -> Result<()> {
        let Some(old) = old.filter(|_| self.options.on_conflict == OnConflict::Fail) else { return Ok(()) };
        // `docker compose watch` matches these messages.
        match (FileType::from_raw_mode(old.st_mode) == FileType::Directory, entry.kind == Kind::Directory) {
            (true, false) => Err(Error::entry(&entry.path, "cannot overwrite directory with non-directory")),
            (false, true) => Err(Error::entry(&entry.path, "cannot overwrite non-directory with directory")),
            _ => Ok(()),
        }
    }

    fn directory(&mut self, parent: &OwnedFd, name: &CStr, entry: &Entry, old: Option<&Stat>) -> Result<()> {
        if old.is_some_and(|old| FileType::from_raw_mode(old.st_mode) != FileType::Directory) {
            remove_at(parent, name).map_err(|error| write_error(entry, error))?;
            self.cached = None;
        }
        match rustix::fs::mkdirat(parent, name, Mode::RWXU) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(error) => return Err(write_error(entry, error)),
        }
        let dir = open_dir(parent, name).map_err(|error| write_error(entry, error))?;
        self.apply_metadata(&dir, entry)
    }

    fn file(&mut self, parent: &OwnedFd, name: &CStr, entry: &Entry, content: &mut impl Read) -> Result<()> {
        let mut file = create::file(parent, name).map_err(|error| write_error(entry, error))?;
        self.write_content(&mut file, entry, content)?;
        self.apply_metadata(&file, entry)?;
        rustix::fs::futimens(&file, &times(entry.mtime)).map_err(|error| write_error(entry, error))
    }

    fn overwrite(&mut self, parent: &OwnedFd, name: &CStr, entry: &Entry, content: &mut impl Read) -> Result<()> {
        let mut file = self.root.truncate(parent, name).map_err(|error| write_error(entry, error))?;
        self.write_content(&mut file, entry, content)
    }

    fn write_content(&mut self, file: &mut File, entry: &Entry, content: &mut impl Read) -> Result<()> {
        loop {
            match content.read(&mut self.buffer) {
                Ok(0) => return Ok(()),
                Ok(count) => {
                    file.write_all(&self.buffer[..count]).map_err(|error| write_error(entry, error))?;
                    self.stats.bytes += count as u64;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(Error::io("read content of", String::from_utf8_lossy(&entry.path), error)),
            }
        }
    }

    fn hard_link(&mut self, parent: &OwnedFd, name: &CStr, entry: &Entry, target: &[u8]) -> Result<()> {
        let parts = components(target)?;
        let Some((last, dirs)) = parts.split_last() else {
            return Err(Error::entry(&entry.path, "it is a hard link to a directory"));
        };
        let from = self.open(&dirs.join(&b'/')).map_err(|error| parent_error(entry, error))?;
        let linked = rustix::fs::linkat(&from, &c_string(last)?, parent, name, AtFlags::empty());
        linked.map_err(|error| write_error(entry, error))
    }

    /// Creates a symlink, FIFO or allowed device node. Sets the mode at creation and never follows the new name,
    /// because another process may replace the file at any time.
    fn special(&mut self, parent: &OwnedFd, name: &CStr, entry: &Entry) -> Result<()> {
        let failed = |error: Errno| write_error(entry, error);
        let mode = Mode::from_raw_mode(self.mode(entry) as _);
        create::special(parent, name, &entry.kind, mode).map_err(failed)?;

        if let Some((uid, gid)) = self.owner(entry)? {
            rustix::fs::chownat(parent, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW).map_err(failed)?;
        }
        rustix::fs::utimensat(parent, name, &times(entry.mtime), AtFlags::SYMLINK_NOFOLLOW).map_err(failed)
    }

    /// Sets the owner, mode and xattrs, in that order, because chown clears setuid bits and capabilities.
    fn apply_metadata(&mut self, fd: impl AsFd, entry: &Entry) -> Result<()> {
        let failed = |error: Errno| write_error(entry, error);
        set_owner_and_mode(&fd, self.owner(entry)?, self.mode(entry)).map_err(failed)?;

        for xattr in &entry.xattrs {
            let (name, value) = xattr;
            if !self.allows_xattr(name) || is_foreign_capability(xattr) {
                continue;
            }

            check_acl(xattr).map_err(|error| write_error(entry, error))?;
            match rustix::fs::fsetxattr(&fd, name.as_slice(), value, XattrFlags::empty()) {
                Err(Errno::NOTSUP | Errno::PERM) => self.stats.dropped_attributes += 1,
                Err(Errno::IO) if is_on_fuse(&fd) => self.stats.dropped_attributes += 1,
                set => set.map_err(failed)?,
            }
        }
        Ok(())
    }

    fn mode(&self, entry: &Entry) -> u32 {
        match self.options.owner {
            Owner::Preserve(_) => entry.mode & 0o7777,
            // Drop setuid and setgid, so that the archive's author cannot plant an executable that runs as another
            // user.
            Owner::Fixed(..) | Owner::Caller => entry.mode & 0o1777,
        }
    }

    fn owner(&self, entry: &Entry) -> Result<Option<(Uid, Gid)>> {
        let (uid, gid) = match &self.options.owner {
            Owner::Caller => return Ok(None),
            Owner::Fixed(uid, gid) => (*uid, *gid),
            Owner::Preserve(ids) => ids.to_host((entry.uid, entry.gid)).ok_or_else(|| {
                let reason = format!(
                    "user {} or group {} is not mapped in the container's user namespace",
                    entry.uid, entry.gid
                );
                Error::entry(&entry.path, reason)
            })?,
        };
        let (uid, gid) = creator_as_root(uid, gid);
        check_owner(uid, gid).map_err(|error| Error::entry(&entry.path, error))?;
        Ok(Some((Uid::from_raw(uid), Gid::from_raw(gid))))
    }

    fn allows_xattr(&self, attribute: &[u8]) -> bool {
        !is_overlay(attribute) && (matches!(self.options.owner, Owner::Preserve(_)) || attribute.starts_with(b"user."))
    }
}

/// Converts a failure to write an entry into an error.
pub fn write_error(entry: &Entry, error: impl Into<io::Error>) -> Error {
    Error::io("write", String::from_utf8_lossy(&entry.path), error)
}

/// Converts a failure to open an entry's directory into an error.
pub fn parent_error(entry: &Entry, error: Errno) -> Error {
    let reason = match error {
        Errno::NOTDIR => "a parent is not a directory",
        Errno::LOOP => "a parent is a symlink",
        Errno::XDEV => "a parent escapes the destination directory",
        Errno::NOENT => "its link target does not exist",
        other => return write_error(entry, other),
    };
    Error::entry(&entry.path, reason)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn directory_mtimes_are_set_after_their_last_entry() {
        let dir = tempfile::tempdir().unwrap();
        let root = crate::tree::local::Directory::open(dir.path()).unwrap();
        let options = ExtractOptions {
            owner: Owner::Caller,
            on_conflict: OnConflict::Fail,
            keep_directories: false,
            rename: None,
        };

        std::fs::create_dir(dir.path().join("before")).unwrap();
        let modified = |name: &str| std::fs::metadata(dir.path().join(name)).unwrap().mtime();
        let mut extraction = Extraction::new(&root, b"", options).unwrap();
        let mut add = |path: &str, kind: Kind| {
            let entry =
                Entry { path: path.into(), kind, mode: 0o755, uid: 0, gid: 0, mtime: (1000, 0), xattrs: Vec::new() };
            extraction.apply(&entry, &mut io::empty()).unwrap();
            extraction.pending_mtimes.len()
        };

        let depths = (0..50).map(|number| {
            let name = format!("top/{number}");
            add("top", Kind::Directory)
                .max(add(&name, Kind::Directory))
                .max(add(&format!("{name}/file"), Kind::File(0)))
        });
        assert_eq!(depths.max(), Some(2), "only the current chain of nested directories may be pending");

        // An archive may return to an earlier directory, and may add files to a directory that already existed.
        add("top/7/later", Kind::File(0));
        add("before/file", Kind::File(0));
        extraction.flush_mtimes(None).unwrap();
        assert_eq!((modified("top"), modified("top/7"), modified("top/49")), (1000, 1000, 1000));
        assert!(modified("before") > 1000);
    }
}
