//! The client's build context. Paths and metadata are held in memory. Contents are appended to one file as they are
//! received, because a file for each would cost more than the transfer.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fs::File;
use std::io::{self, BufWriter, Read, Write};

use build_client::entry::{ContextEntry, ContextKind, ContextLimits, is_context_xattr};
use image::archive::Kind;
use image::content::Spool;
use image::snapshot::components;
use image::{Error, Result};
use oci::{Digest, Hasher};
use parking_lot::Mutex;

use super::cache_key::KeyWriter;
use super::context_cache::{BUFFER_BYTES, ContextCache, Index, Place};
use super::files::{FileInfo, FileTree};

/// The files of a client's build context.
pub struct Context {
    pub(crate) limits: ContextLimits,
    files: HashMap<Vec<u8>, (u32, FileInfo)>,
    children: HashMap<Vec<u8>, BTreeSet<Vec<u8>>>,
    /// The directories that the client has no permission to read.
    unreadable: BTreeSet<Vec<u8>>,
    /// Holds the file contents if there is no cache.
    spool: File,
    cache: Option<ContextCache>,
    /// What identifies a file across builds, by file number.
    fingerprints: Vec<(u32, Digest)>,
    digests: Mutex<HashMap<u32, Digest>>,
    /// The files whose digest the client has reported in this build, if it checks that they stay unchanged.
    checked_by_client: Option<Mutex<HashSet<u32>>>,
    received: Mutex<HashMap<u32, Place>>,
}

impl Context {
    /// Creates an empty context. `spool` must be an empty file that only this context uses.
    pub fn new(spool: File) -> Context {
        Context {
            limits: ContextLimits::default(),
            files: HashMap::new(),
            children: HashMap::new(),
            unreadable: BTreeSet::new(),
            spool,
            cache: None,
            fingerprints: Vec::new(),
            digests: Mutex::default(),
            checked_by_client: None,
            received: Mutex::default(),
        }
    }

    /// Adds a file. `number` is its position in the order of arrival, starting at 0. Parent directories may be added
    /// after their children, or not at all.
    ///
    /// # Errors
    /// Returns [`Error::InvalidEntry`] or [`Error::ContextTooLarge`].
    pub fn add(&mut self, number: u32, mut entry: ContextEntry) -> Result<()> {
        let parts = components(&entry.path)?;
        if parts.is_empty() {
            return Ok(());
        }

        entry.xattrs.retain(|(name, _)| is_context_xattr(name));
        self.limits.consume(entry.heap_bytes())?;
        let path = parts.join(&b'/');
        let mut number = number;
        let mut content = None;
        let kind = match entry.kind {
            ContextKind::Directory => Kind::Directory,
            ContextKind::File(size) => Kind::File(size),
            ContextKind::Symlink(target) => Kind::Symlink(target),
            ContextKind::HardLink(target) => {
                let target = components(&target)?.join(&b'/');
                let Some((first, info)) = self.files.get(&target).filter(|(_, info)| info.is_file()) else {
                    return Err(Error::entry(
                        &entry.path,
                        "the hard link target is not a regular file in the build context",
                    ));
                };
                number = *first;
                content = Some(info.kind.clone());
                Kind::Fifo
            }
        };

        let kind = content.unwrap_or(kind);
        let mode = entry.mode & 0o7777;
        let uid = entry.uid;
        let gid = entry.gid;
        let mtime = entry.mtime;
        let info = FileInfo { kind, mode, uid, gid, mtime, xattrs: entry.xattrs, inode: None };

        let name = parts[parts.len() - 1];
        let parent = &path[..(path.len() - name.len()).saturating_sub(1)];
        if !info.is_dir() && self.children.contains_key(&path) {
            return Err(Error::entry(&entry.path, "the path is used for both a directory and a non-directory"));
        }

        if let Some(siblings) = self.children.get_mut(parent) {
            siblings.insert(name.to_vec());
        } else {
            self.add_parents(&parts, &entry.path)?;
            self.children.insert(parent.to_vec(), BTreeSet::from([name.to_vec()]));
        }
        self.files.insert(path, (number, info));
        Ok(())
    }

    /// Adds the missing directories above the file `path`, which has the components `parts`.
    fn add_parents(&mut self, parts: &[&[u8]], path: &[u8]) -> Result<()> {
        for depth in 1..parts.len() {
            let dir = parts[..depth].join(&b'/');
            match self.files.get(&dir) {
                Some((_, info)) if info.is_dir() => continue,
                Some(_) => return Err(Error::entry(path, "its parent is not a directory")),
                None => self.limits.consume(dir.len())?,
            }

            self.files.insert(dir, (u32::MAX, implicit_directory()));
            self.children.entry(parts[..depth - 1].join(&b'/')).or_default().insert(parts[depth - 1].to_vec());
        }
        Ok(())
    }

    /// Records the stamp of a regular file. The client promises another stamp for any other content.
    pub fn set_stamp(&mut self, number: u32, path: &[u8], size: u64, stamp: &[u8]) {
        let mut fingerprint = KeyWriter::new("file");
        fingerprint.field(path).field(size.to_le_bytes()).field(stamp);
        self.fingerprints.push((number, fingerprint.finish()));
    }

    /// Uses what earlier builds have left in `cache`. Call this after adding all files, and before receiving any.
    /// Unless `trusts_stamps` is set, the client must still report every digest.
    pub fn use_cache(&mut self, cache: ContextCache, trusts_stamps: bool) {
        if trusts_stamps {
            let known = |(number, fingerprint): &(u32, Digest)| Some((*number, *cache.index.digests.get(fingerprint)?));
            self.digests.get_mut().extend(self.fingerprints.iter().filter_map(known));
        }
        self.cache = Some(cache);
    }

    /// Relies on the client to send no file that has changed since it reported the digest, which saves hashing it. A
    /// client that lies harms only its own part of the build cache.
    pub fn rely_on_client_checks(&mut self) {
        self.checked_by_client = Some(Mutex::default());
    }

    fn contents(&self) -> &File {
        self.cache.as_ref().map_or(&self.spool, |cache| &cache.contents)
    }

    /// Records that the client cannot read the directory `path`, so that looking into it fails.
    pub fn set_unreadable(&mut self, path: Vec<u8>) {
        self.unreadable.insert(path);
    }

    fn check_readable(&self, dir: &[u8]) -> Result<()> {
        if !self.unreadable.contains(dir) {
            return Ok(());
        }

        let reason = "permission denied in the build context: make it readable, or add it to .dockerignore";
        Err(Error::Rootfs { path: String::from_utf8_lossy(dir).into_owned(), reason: reason.to_owned() })
    }

    /// Returns the file numbers of the regular files in `paths` whose digest is not known yet.
    pub fn without_digest<'a>(&self, paths: impl IntoIterator<Item = &'a Vec<u8>>) -> Vec<u32> {
        let digests = self.digests.lock();
        self.numbers(paths).filter(|number| !digests.contains_key(number)).collect()
    }

    /// Returns the file number and size of each regular file in `paths` whose content has not been received yet.
    pub fn without_content<'a>(&self, paths: impl IntoIterator<Item = &'a Vec<u8>>) -> Vec<(u32, u64)> {
        let received = self.received.lock();
        let mut sizes: BTreeMap<u32, u64> = BTreeMap::new();
        for path in paths {
            if let Some((number, FileInfo { kind: Kind::File(size), .. })) = self.files.get(path)
                && !received.contains_key(number)
            {
                sizes.insert(*number, *size);
            }
        }
        sizes.into_iter().collect()
    }

    fn numbers<'a>(&self, paths: impl IntoIterator<Item = &'a Vec<u8>>) -> impl Iterator<Item = u32> {
        let files = paths.into_iter().filter_map(|path| self.files.get(path)).filter(|(_, info)| info.is_file());
        let numbers: BTreeSet<u32> = files.map(|(number, _)| *number).collect();
        numbers.into_iter()
    }

    /// Records the digest that the client reported for a file, unless its content has arrived in the meantime.
    pub fn set_digest(&self, number: u32, digest: Digest) {
        self.digests.lock().entry(number).or_insert(digest);
        if let Some(checked) = &self.checked_by_client {
            checked.lock().insert(number);
        }
    }

    /// Takes the contents of the `wanted` files from the cache, and returns the files that it lacks.
    pub fn restore(&self, mut wanted: Vec<(u32, u64)>) -> Vec<(u32, u64)> {
        let Some(cache) = &self.cache else { return wanted };
        let mut buffer = vec![0; BUFFER_BYTES];
        wanted.retain(|(number, size)| {
            let saved = self.digests.lock().get(number).and_then(|digest| cache.index.places.get(digest));
            let Some(place) = saved.filter(|it| it.size == *size && it.is_intact(&cache.contents, &mut buffer)) else {
                return true;
            };
            self.received.lock().insert(*number, *place);
            false
        });
        wanted
    }

    /// Leaves the known digests and contents in the cache, without those that the context no longer has. Call this
    /// once, when the build ends.
    ///
    /// # Errors
    /// Fails if the cache cannot be written.
    pub fn save(&self) -> io::Result<()> {
        let Some(cache) = &self.cache else { return Ok(()) };
        let digests = self.digests.lock().clone();
        let received = self.received.lock().clone();

        let known = |(number, fingerprint): &(u32, Digest)| Some((*fingerprint, *digests.get(number)?));
        let kept = digests.values().filter_map(|digest| Some((*digest, *cache.index.places.get(digest)?)));
        let added = received.iter().filter_map(|(number, place)| Some((*digests.get(number)?, *place)));
        cache.save(Index {
            digests: self.fingerprints.iter().filter_map(known).collect(),
            places: kept.chain(added).collect(),
        })
    }

    /// Reads the concatenated contents of the `wanted` files from `source`, and verifies them against the digests that
    /// are known. `wanted` lists each file's number and size. Calls must not overlap.
    ///
    /// # Errors
    /// Returns [`oci::Error::DigestMismatch`] if a file has changed in the meantime, or [`Error::Io`].
    pub fn receive(&self, wanted: &[(u32, u64)], source: &mut impl Read) -> Result<()> {
        let mut offset = self.contents().metadata().map_err(write_error)?.len();
        let mut writer = BufWriter::with_capacity(BUFFER_BYTES, Spool::new(self.contents()));
        let mut buffer = vec![0; BUFFER_BYTES];
        let mut places = Vec::with_capacity(wanted.len());
        for &(number, size) in wanted {
            let is_checked = self.checked_by_client.as_ref().is_some_and(|checked| checked.lock().contains(&number));
            let mut hasher = (!is_checked).then(Hasher::new);
            let mut checksum = crc32fast::Hasher::new();
            let mut left = size;
            while left > 0 {
                let chunk = &mut buffer[..usize::try_from(left).unwrap_or(usize::MAX).min(BUFFER_BYTES)];
                source.read_exact(chunk).map_err(|error| Error::io("read", "the context", error))?;
                if let Some(hasher) = &mut hasher {
                    hasher.update(chunk);
                }
                checksum.update(chunk);
                writer.write_all(chunk).map_err(write_error)?;
                left -= chunk.len() as u64;
            }

            if let Some(hasher) = hasher {
                self.check_digest(number, hasher.finish())?;
            }
            places.push((number, Place { offset, size, crc32: checksum.finalize() }));
            offset += size;
        }

        writer.flush().map_err(write_error)?;
        self.received.lock().extend(places);
        Ok(())
    }

    /// Records the digest of a received file, and fails if another one was expected.
    fn check_digest(&self, number: u32, actual: Digest) -> Result<()> {
        let reported = self.digests.lock().insert(number, actual);
        let Some(expected) = reported.filter(|reported| *reported != actual) else { return Ok(()) };

        let path = self.files.iter().filter(|(_, (own, _))| *own == number).map(|(path, _)| path.as_slice()).min();
        let name = String::from_utf8_lossy(path.unwrap_or_default());
        let what = format!("{name} in the build context (the file has changed while being read)");
        Err(Error::Oci(oci::Error::DigestMismatch { what, expected, actual }))
    }
}

fn write_error(error: io::Error) -> Error {
    Error::io("write", "the build context", error)
}

/// Returns default metadata for a directory that the client did not list.
fn implicit_directory() -> FileInfo {
    FileInfo { kind: Kind::Directory, mode: 0o755, uid: 0, gid: 0, mtime: 0, xattrs: Vec::new(), inode: None }
}

impl FileTree for Context {
    fn stat(&self, path: &[u8]) -> Result<Option<FileInfo>> {
        if path.is_empty() {
            return Ok(Some(implicit_directory()));
        }
        if let Some(end) = path.iter().rposition(|byte| *byte == b'/') {
            self.check_readable(&path[..end])?;
        }
        Ok(self.files.get(path).map(|(_, info)| info.clone()))
    }

    fn read_dir(&self, path: &[u8]) -> Result<Vec<Vec<u8>>> {
        self.check_readable(path)?;
        Ok(self.children.get(path).map(|name_bytes| name_bytes.iter().cloned().collect()).unwrap_or_default())
    }

    fn open(&self, path: &[u8]) -> Result<Box<dyn Read + '_>> {
        let place = self.files.get(path).and_then(|(number, _)| self.received.lock().get(number).copied());
        let place =
            place.ok_or_else(|| Error::NotFoundInRootfs { path: String::from_utf8_lossy(path).into_owned() })?;
        Ok(Box::new(place.reader(self.contents())))
    }

    fn digest(&self, path: &[u8]) -> Result<Digest> {
        let number = self.files.get(path).map(|(number, _)| *number);
        let digests = self.digests.lock();
        let known = number.and_then(|number| digests.get(&number).copied());
        known.ok_or_else(|| Error::NotFoundInRootfs { path: String::from_utf8_lossy(path).into_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dockerfile::IgnoreRules;
    use crate::layer::select;

    #[test]
    fn unreadable_directory_fails_only_a_copy_that_looks_into_it() {
        let mut context = Context::new(tempfile::tempfile().unwrap());
        for (number, path) in [(0, "app"), (1, "pgdata")] {
            let kind = ContextKind::Directory;
            let entry =
                ContextEntry { path: path.into(), kind, mode: 0o700, uid: 0, gid: 0, mtime: 0, xattrs: Vec::new() };
            context.add(number, entry).unwrap();
        }
        context.set_unreadable("pgdata".into());

        let copy = |source: &str| select(&context, &[source.to_owned()], false, &IgnoreRules::default());
        assert_eq!(copy("app").unwrap().items.len(), 1);
        for source in [".", "pgdata", "pgdata/*", "pgdata/base"] {
            let error = copy(source).unwrap_err().to_string();
            assert!(error.starts_with("pgdata: permission denied"), "{source}: {error}");
        }
    }
}
