//! Reads the files of a build context for the daemon. The client sends the file list first, and sends a file's contents
//! when the daemon requests them.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{BufWriter, Read, Seek, SeekFrom, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use api::image::{BuildFile, BuildFileKind, BuildFileXattr, BuildFiles};
use image_io::content::Spool;
use model::dockerignore::{IgnoreRules, SIZE_LIMIT as IGNORE_SIZE_LIMIT};

use super::DOCKERFILE_SIZE_LIMIT;
use super::archive::{TarFile, hash_with, read_archive};
use super::entry::{ContextEntry, ContextKind, ContextLimits, is_context_xattr};
use super::error::{Error, Result};
use super::fetcher::Fetcher;
use super::spool::spool;
use super::stamp::Stamper;

/// The maximum number of bytes of file content in one message to the daemon.
const CHUNK_BYTES: usize = 256 << 10;

/// The maximum number of symlinks to follow when looking up a file, such as the Dockerfile, in an archive.
const MAX_SYMLINKS: usize = 8;

/// The maximum directory depth of a build context. `COPY` has the same limit.
const MAX_DEPTH: usize = 256;

/// The maximum size of the extended attributes of one file. ext4 has the same limit.
const MAX_XATTR_BYTES: usize = 4096;

/// The name that error messages use for the anonymous temporary file.
const SPOOL_NAME: &str = "the temporary file for the build context";

/// The files of a build context.
#[derive(Debug)]
pub enum BuildContext {
    /// A local directory.
    Directory {
        root: PathBuf,
        /// The `.dockerignore` rules.
        ignore: IgnoreRules,
        /// The path and size of each file, in the order in which they were listed to the daemon.
        listed: Vec<(PathBuf, u64)>,
        /// The CRC-32 that each file had when its digest was computed, by index.
        checksums: BTreeMap<usize, u32>,
    },
    /// An archive whose contents are stored in a temporary file.
    Archive {
        /// The concatenated contents of all files.
        spool: File,
        /// The archive entries, with their offsets into `spool`.
        files: Vec<TarFile>,
    },
}

/// A build context whose files may first have to be fetched.
pub trait LazyContext: Send {
    /// Returns the context, in which at least the files with the indexes `needed` can be read.
    fn load(&mut self, needed: &[u32]) -> Result<&mut BuildContext>;

    /// Lists all files. If they come from a directory, also identifies that directory.
    fn listing(&mut self) -> Result<BuildFiles>;
}

impl LazyContext for BuildContext {
    fn load(&mut self, _needed: &[u32]) -> Result<&mut BuildContext> {
        Ok(self)
    }

    fn listing(&mut self) -> Result<BuildFiles> {
        let directory = match self {
            BuildContext::Directory { root, .. } => root.canonicalize().ok(),
            BuildContext::Archive { .. } => None,
        };
        let context_id = directory.map(|path| path.display().to_string()).unwrap_or_default();
        Ok(BuildFiles { files: self.list()?, context_id })
    }
}

/// Reads the ignore rules. `<Dockerfile>.dockerignore` next to the Dockerfile takes precedence over the context's
/// `.dockerignore`.
pub fn ignore_rules(context: &Path, dockerfile: Option<&Path>) -> Result<IgnoreRules> {
    let specific = dockerfile.map(|path| {
        let mut name = path.as_os_str().to_owned();
        name.push(".dockerignore");
        PathBuf::from(name)
    });

    for path in specific.into_iter().chain([context.join(".dockerignore")]) {
        let file = match File::open(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            file => file.map_err(Error::file("open", &path))?,
        };
        let text = model::text::read_within(file, IGNORE_SIZE_LIMIT).map_err(Error::file("read", &path))?;
        return IgnoreRules::parse(&text).map_err(|reason| Error::Input(format!("{}: {reason}", path.display())));
    }
    Ok(IgnoreRules::default())
}

impl BuildContext {
    /// Creates a context from a local directory.
    pub fn from_directory(root: &Path, ignore: IgnoreRules) -> Result<BuildContext> {
        let metadata = std::fs::metadata(root).map_err(Error::file("read the build context", root))?;
        if !metadata.is_dir() {
            return Err(Error::Input(format!("the build context must be a directory: {}", root.display())));
        }
        Ok(BuildContext::Directory { root: root.to_path_buf(), ignore, listed: Vec::new(), checksums: BTreeMap::new() })
    }

    /// Creates a context by reading an entire archive into a temporary file.
    pub fn from_archive(source: impl Read, fetcher: &Fetcher) -> Result<BuildContext> {
        let spool = spool(&fetcher.temp_dir)?;
        let mut writer = BufWriter::new(Spool::new(&spool));
        let files = read_archive(source, &mut writer, fetcher.context_limits())
            .map_err(|error| Error::Input(format!("cannot read the build context: {error}")))?;
        writer.flush().map_err(Error::file("write", Path::new(SPOOL_NAME)))?;
        drop(writer);
        Ok(BuildContext::Archive { spool, files })
    }

    /// Creates a context by copying the current contents of a directory into a temporary file.
    pub fn snapshot(root: &Path, temp_dir: &Path) -> Result<BuildContext> {
        let mut tree = BuildContext::from_directory(root, IgnoreRules::default())?;
        let spool = spool(temp_dir)?;
        let mut writer = BufWriter::new(Spool::new(&spool));
        let mut files = Vec::new();
        let mut offset = 0;
        for (index, file) in tree.list()?.into_iter().enumerate() {
            let kind = match file.kind() {
                BuildFileKind::Directory => ContextKind::Directory,
                BuildFileKind::UnreadableDirectory => {
                    let path = root.join(OsStr::from_bytes(&file.path));
                    return Err(Error::file("read", path)(std::io::ErrorKind::PermissionDenied.into()));
                }
                BuildFileKind::Symlink | BuildFileKind::HardLink => ContextKind::Symlink(file.target),
                BuildFileKind::File => {
                    let size = std::io::copy(&mut tree.open(index)?, &mut writer).map_err(Error::file("copy", root))?;
                    ContextKind::File(size)
                }
            };

            let size = if let ContextKind::File(size) = kind { size } else { 0 };
            let path = file.path;
            let mode = file.mode;
            let uid = file.uid;
            let gid = file.gid;
            let mtime = file.mtime;
            let xattrs = file.xattrs.into_iter().map(|xattr| (xattr.name, xattr.value)).collect();
            files.push(TarFile { entry: ContextEntry { path, kind, mode, uid, gid, mtime, xattrs }, offset });
            offset += size;
        }

        writer.flush().map_err(Error::file("write", Path::new(SPOOL_NAME)))?;
        drop(writer);
        Ok(BuildContext::Archive { spool, files })
    }

    /// Returns the entries of an archive context. A directory context has none.
    pub fn archive_files(&self) -> &[TarFile] {
        match self {
            BuildContext::Archive { files, .. } => files,
            BuildContext::Directory { .. } => &[],
        }
    }

    /// Reads a file from an archive context, following symlinks. Returns `None` if the file does not exist or the
    /// context is a directory.
    pub fn read_archive_file(&self, path: &str) -> Result<Option<Vec<u8>>> {
        let BuildContext::Archive { files, .. } = self else { return Ok(None) };
        let mut wanted = model::clean_container_path(&format!("/{path}"));
        for _ in 0..MAX_SYMLINKS {
            let clean_path = |file: &TarFile| {
                model::clean_container_path(&format!("/{}", String::from_utf8_lossy(&file.entry.path)))
            };
            let Some(index) = files.iter().position(|file| clean_path(file) == wanted) else { return Ok(None) };
            if let ContextKind::Symlink(target) = &files[index].entry.kind {
                let (dir, _) = wanted.rsplit_once('/').unwrap_or_default();
                let target = String::from_utf8_lossy(target);
                wanted = model::clean_container_path(&if target.starts_with('/') {
                    target.into()
                } else {
                    format!("{dir}/{target}")
                });
                continue;
            }

            let content = model::input::read(self.open(index)?, DOCKERFILE_SIZE_LIMIT as u64);
            return content.map(Some).map_err(Error::file("read", path));
        }
        Err(Error::Input(format!("cannot read {path} in the build context: too many levels of symlinks")))
    }

    /// Removes ignored files from an archive context. A directory context is returned unchanged.
    pub fn without_ignored(self, ignore: &IgnoreRules) -> BuildContext {
        match self {
            BuildContext::Archive { spool, files } => {
                BuildContext::Archive { spool, files: filter_ignored(files, ignore) }
            }
            directory => directory,
        }
    }

    /// Lists all files. Other methods identify a file by its index in this list.
    pub fn list(&mut self) -> Result<Vec<BuildFile>> {
        match self {
            BuildContext::Archive { files, .. } => Ok(files.iter().map(archive_build_file).collect()),
            BuildContext::Directory { root, ignore, listed, checksums } => {
                let mut files = Vec::new();
                listed.clear();
                checksums.clear();
                walk(root, Path::new(""), ignore, &mut ContextLimits::default(), &mut files, listed)?;
                Ok(files)
            }
        }
    }

    /// Opens the file at the given index for reading.
    pub fn open(&self, index: usize) -> Result<Box<dyn Read + Send>> {
        let missing =
            || Error::Input(format!("the daemon requested file {index} of the build context, which does not exist"));
        match self {
            BuildContext::Directory { root, listed, .. } => {
                let path = root.join(&listed.get(index).ok_or_else(missing)?.0);
                let flags = rustix::fs::OFlags::RDONLY
                    | rustix::fs::OFlags::NOFOLLOW
                    | rustix::fs::OFlags::CLOEXEC
                    | rustix::fs::OFlags::NONBLOCK;
                let file = rustix::fs::open(&path, flags, rustix::fs::Mode::empty());
                Ok(Box::new(File::from(file.map_err(|error| Error::file("open", &path)(error.into()))?)))
            }
            BuildContext::Archive { spool, files } => {
                let file = files.get(index).ok_or_else(missing)?;
                let size = if let ContextKind::File(size) = file.entry.kind { size } else { 0 };
                let path = Path::new("the build context");
                let mut spool = spool.try_clone().map_err(Error::file("read", path))?;
                spool.seek(SeekFrom::Start(file.offset)).map_err(Error::file("read", path))?;
                Ok(Box::new(spool.take(size)))
            }
        }
    }

    /// Returns the hex digest of a file's contents.
    ///
    /// # Errors
    /// Fails if the file is unreadable, or no longer has the size that was listed.
    pub fn digest(&mut self, index: usize) -> Result<String> {
        let mut checksum = crc32fast::Hasher::new();
        let mut size = 0;
        let digest = hash_with(self.open(index)?, |bytes| {
            checksum.update(bytes);
            size += bytes.len() as u64;
        });
        let digest = digest.map_err(|error| Error::Input(format!("{}: {error}", self.name(index))))?;
        if size != self.size(index) {
            return Err(self.changed_error(index));
        }

        if let BuildContext::Directory { checksums, .. } = self {
            checksums.insert(index, checksum.finalize());
        }
        Ok(digest.hex())
    }

    /// Fails if a file no longer has the contents from which its digest was computed. The daemon relies on this, and
    /// does not hash such a file again.
    fn check_unchanged(&self, index: usize, checksum: u32) -> Result<()> {
        match self {
            BuildContext::Directory { checksums, .. } if checksums.get(&index).is_some_and(|it| *it != checksum) => {
                Err(self.changed_error(index))
            }
            _ => Ok(()),
        }
    }

    fn changed_error(&self, index: usize) -> Error {
        Error::Input(format!("{} has changed while it was being read", self.name(index)))
    }

    /// Passes the concatenated contents of files to `send` in chunks, and stops early if `send` returns `false`. Each
    /// file has exactly the size that was listed.
    ///
    /// # Errors
    /// Fails if a file is unreadable, has shrunk, or has changed since its digest was computed.
    pub fn send_contents(&self, indexes: &[u32], mut send: impl FnMut(Vec<u8>) -> bool) -> Result<()> {
        let mut buffer = vec![0; CHUNK_BYTES];
        let mut filled = 0;
        for index in indexes.iter().map(|index| *index as usize) {
            let mut source = self.open(index)?;
            let mut checksum = crc32fast::Hasher::new();
            let mut left = self.size(index);
            while left > 0 {
                let count = usize::try_from(left).unwrap_or(usize::MAX).min(CHUNK_BYTES - filled);
                source.read_exact(&mut buffer[filled..filled + count]).map_err(|error| match error.kind() {
                    std::io::ErrorKind::UnexpectedEof => {
                        Error::Input(format!("{} was truncated while it was being read", self.name(index)))
                    }
                    _ => Error::Input(format!("{}: {error}", self.name(index))),
                })?;

                checksum.update(&buffer[filled..filled + count]);
                left -= count as u64;
                if left == 0 {
                    self.check_unchanged(index, checksum.clone().finalize())?;
                }

                filled = (filled + count) % CHUNK_BYTES;
                if filled == 0 && !send(buffer.clone()) {
                    return Ok(());
                }
            }
        }

        if filled > 0 {
            buffer.truncate(filled);
            send(buffer);
        }
        Ok(())
    }

    /// Returns the file size that was reported to the daemon, in bytes.
    pub fn size(&self, index: usize) -> u64 {
        match self {
            BuildContext::Directory { listed, .. } => listed.get(index).map_or(0, |(_, size)| *size),
            BuildContext::Archive { files, .. } => match files.get(index).map(|file| &file.entry.kind) {
                Some(ContextKind::File(size)) => *size,
                _ => 0,
            },
        }
    }

    /// Returns a file's path for use in messages.
    pub fn name(&self, index: usize) -> String {
        match self {
            BuildContext::Directory { listed, .. } => {
                listed.get(index).map(|(path, _)| path.display().to_string()).unwrap_or_default()
            }
            BuildContext::Archive { files, .. } => {
                files.get(index).map(|file| String::from_utf8_lossy(&file.entry.path).into_owned()).unwrap_or_default()
            }
        }
    }
}

/// Removes ignored entries from an archive. If a hard link's target is ignored, the first remaining link takes over the
/// target's contents.
fn filter_ignored(files: Vec<TarFile>, ignore: &IgnoreRules) -> Vec<TarFile> {
    let name = |path: &[u8]| model::clean_container_path(&String::from_utf8_lossy(path));
    let mut kept = Vec::new();
    // Maps the path of each ignored file to the entry kind and offset that hard links to that file use instead.
    let mut replacements: BTreeMap<String, (ContextKind, u64)> = BTreeMap::new();
    for mut file in files {
        let path = name(&file.entry.path);
        let target = if let ContextKind::HardLink(target) = &file.entry.kind { Some(name(target)) } else { None };
        let target = target.filter(|target| replacements.contains_key(target));
        if let Some((kind, offset)) = target.as_ref().and_then(|target| replacements.get(target)) {
            (file.entry.kind, file.offset) = (kind.clone(), *offset);
        }

        if ignore.ignores(path.as_bytes()) {
            replacements.insert(path, (file.entry.kind, file.offset));
            continue;
        }

        if let Some(target) = target {
            replacements.insert(target, (ContextKind::HardLink(file.entry.path.clone()), 0));
        }
        kept.push(file);
    }
    kept
}

fn archive_build_file(file: &TarFile) -> BuildFile {
    let entry = file.entry.clone();
    let (kind, size, target) = match entry.kind {
        ContextKind::Directory => (BuildFileKind::Directory, 0, Vec::new()),
        ContextKind::File(size) => (BuildFileKind::File, size, Vec::new()),
        ContextKind::Symlink(target) => (BuildFileKind::Symlink, 0, target),
        ContextKind::HardLink(target) => (BuildFileKind::HardLink, 0, target),
    };

    let path = entry.path;
    let mode = entry.mode;
    let uid = entry.uid;
    let gid = entry.gid;
    let mtime = entry.mtime;
    let xattrs = xattrs_to_send(entry.xattrs);
    BuildFile { path, kind: kind.into(), mode, uid, gid, mtime, size, target, xattrs, stamp: Vec::new() }
}

fn walk(
    root: &Path,
    relative: &Path,
    ignore: &IgnoreRules,
    limits: &mut ContextLimits,
    files: &mut Vec<BuildFile>,
    listed: &mut Vec<(PathBuf, u64)>,
) -> Result<()> {
    let dir = root.join(relative);
    if relative.components().count() > MAX_DEPTH {
        return Err(Error::Input(format!("{}: nested more than {MAX_DEPTH} directories deep", dir.display())));
    }

    let mut names = Vec::new();
    for entry in std::fs::read_dir(&dir).map_err(Error::file("read", &dir))? {
        names.push(entry.map_err(Error::file("read", &dir))?.file_name());
    }

    names.sort();
    let stamper = Stamper::start();
    for name in names {
        let path = relative.join(&name);
        let bytes = path.as_os_str().as_bytes();
        let ignored = ignore.ignores(bytes);
        if ignored && ignore.prunes(bytes) {
            continue;
        }

        let full_path = root.join(&path);
        let metadata = match std::fs::symlink_metadata(&full_path) {
            // The file was deleted after the directory was read.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            metadata => metadata.map_err(Error::file("read", &full_path))?,
        };

        let kind = metadata.file_type();
        if (!ignored || kind.is_dir())
            && let Some(file) = build_file(&full_path, bytes, &metadata, stamper)?
        {
            let taken = limits.consume(file.path.len() + file.target.len());
            taken.map_err(|error| Error::Input(format!("{}: {error}", root.display())))?;
            files.push(file);
            listed.push((path.clone(), metadata.len()));
        }

        if kind.is_dir() {
            let count = files.len();
            match walk(root, &path, ignore, limits, files, listed) {
                // Only the daemon knows whether the Dockerfile uses this directory.
                Err(Error::File { source, .. }) if source.kind() == std::io::ErrorKind::PermissionDenied => {
                    files.truncate(count);
                    listed.truncate(count);
                    if let Some(directory) = files.last_mut() {
                        directory.set_kind(BuildFileKind::UnreadableDirectory);
                    }
                }
                walked => walked?,
            }

            // An ignored directory is needed only as the parent of an exception.
            if ignored && files.len() == count {
                files.pop();
                listed.pop();
            }
        }
    }
    Ok(())
}

/// Returns the metadata to send to the daemon, with root as the owner. Returns `None` for file types that cannot be
/// copied.
fn build_file(
    full_path: &Path,
    path: &[u8],
    metadata: &std::fs::Metadata,
    stamper: Stamper,
) -> Result<Option<BuildFile>> {
    let kind = metadata.file_type();
    let (kind, size, target) = if kind.is_dir() {
        (BuildFileKind::Directory, 0, Vec::new())
    } else if kind.is_file() {
        (BuildFileKind::File, metadata.len(), Vec::new())
    } else if kind.is_symlink() {
        let target = std::fs::read_link(full_path).map_err(Error::file("read", full_path))?;
        (BuildFileKind::Symlink, 0, OsStr::as_bytes(target.as_os_str()).to_vec())
    } else {
        return Ok(None);
    };

    Ok(Some(BuildFile {
        path: path.to_vec(),
        kind: kind.into(),
        mode: metadata.mode() & 0o7777,
        uid: 0,
        gid: 0,
        mtime: metadata.mtime(),
        size,
        target,
        xattrs: xattrs_to_send(read_xattrs(full_path)),
        stamp: if metadata.is_file() { stamper.stamp_local(metadata) } else { Vec::new() },
    }))
}

/// Reads the extended attributes of `path`, sorted by name. Skips those that are unreadable or too large to send.
fn read_xattrs(path: &Path) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut names = [0_u8; MAX_XATTR_BYTES];
    let mut value = [0_u8; MAX_XATTR_BYTES];
    let length = rustix::fs::llistxattr(path, &mut names[..]).unwrap_or(0);
    let read = |name: &[u8]| {
        let length = rustix::fs::lgetxattr(path, name, &mut value[..]).ok()?;
        Some((name.to_vec(), value[..length].to_vec()))
    };
    let names = names[..length].split(|byte| *byte == 0).filter(|name| is_context_xattr(name));
    let mut xattrs: Vec<_> = names.filter_map(read).collect();
    xattrs.sort();
    xattrs
}

/// Selects the attributes that a build keeps, up to [`MAX_XATTR_BYTES`].
fn xattrs_to_send(xattrs: Vec<(Vec<u8>, Vec<u8>)>) -> Vec<BuildFileXattr> {
    let mut bytes = 0;
    let fits = |xattr: &BuildFileXattr| {
        bytes += xattr.name.len() + xattr.value.len();
        bytes <= MAX_XATTR_BYTES
    };
    let kept = xattrs.into_iter().filter(|(name, _)| is_context_xattr(name));
    kept.map(|(name, value)| BuildFileXattr { name, value }).take_while(fits).collect()
}

/// Passes the contents of `source` to `send` in chunks, and stops early if `send` returns `false`. `name` identifies
/// the source in errors.
pub fn send_all(source: &mut dyn Read, name: &str, mut send: impl FnMut(Vec<u8>) -> bool) -> Result<()> {
    loop {
        let mut chunk = Vec::new();
        let read = source.take(CHUNK_BYTES as u64).read_to_end(&mut chunk);
        read.map_err(|error| Error::Input(format!("{name}: {error}")))?;
        if chunk.is_empty() || !send(chunk) {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dockerfile_specific_ignore_file_takes_precedence() {
        let dir = tempfile::tempdir().unwrap();
        for (name, rules) in [(".dockerignore", "all\n"), ("D.dockerignore", "own\n")] {
            std::fs::write(dir.path().join(name), rules).unwrap();
        }
        let ignored = |dockerfile: &str| {
            let rules = ignore_rules(dir.path(), Some(&dir.path().join(dockerfile))).unwrap();
            (rules.ignores(b"all"), rules.ignores(b"own"))
        };
        assert_eq!((ignored("D"), ignored("Dockerfile")), ((false, true), (true, false)));
    }

    #[test]
    fn files_share_chunks_and_are_sent_as_they_were_listed_and_hashed() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a"), "a").unwrap();
        std::fs::write(dir.path().join("b"), vec![b'b'; CHUNK_BYTES]).unwrap();
        std::fs::write(dir.path().join("c"), "c").unwrap();
        let mut context = BuildContext::from_directory(dir.path(), IgnoreRules::default()).unwrap();
        context.list().unwrap();

        std::fs::write(dir.path().join("c"), "c has grown").unwrap();
        let mut chunks = Vec::new();
        let send = |chunk| {
            chunks.push(chunk);
            true
        };
        context.send_contents(&[0, 1, 2], send).unwrap();
        assert_eq!(chunks.len(), 2);
        assert_eq!(chunks[1], b"bc");

        context.digest(2).unwrap_err();
        std::fs::write(dir.path().join("c"), "c").unwrap();
        context.digest(2).unwrap();
        context.send_contents(&[2], |_| true).unwrap();
        std::fs::write(dir.path().join("c"), "C").unwrap();
        let error = context.send_contents(&[2], |_| panic!("a changed file was sent")).unwrap_err();
        assert_eq!(error.to_string(), "c has changed while it was being read");

        std::fs::write(dir.path().join("c"), "").unwrap();
        let error = context.send_contents(&[2], |_| true).unwrap_err();
        assert_eq!(error.to_string(), "c was truncated while it was being read");
    }

    #[test]
    fn walk_enforces_file_count_name_and_depth_limits() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["a", "b"] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }

        let list = |files, names| {
            let ignore = IgnoreRules::default();
            let mut limits = ContextLimits::new(files, names);
            let root = Path::new("");
            walk(dir.path(), root, &ignore, &mut limits, &mut Vec::new(), &mut Vec::new()).is_ok()
        };
        assert_eq!((list(2, 2), list(1, 2), list(2, 1)), (true, false, false));

        std::fs::create_dir_all(dir.path().join("d/".repeat(MAX_DEPTH))).unwrap();
        assert!(list(999, 999_999));
        std::fs::create_dir_all(dir.path().join("d/".repeat(MAX_DEPTH + 1))).unwrap();
        assert!(!list(999, 999_999));
    }

    #[test]
    fn hard_link_to_ignored_archive_file_keeps_its_contents() {
        let file = |path: &str, kind: ContextKind, offset: u64| {
            let entry =
                ContextEntry { path: path.into(), kind, mode: 0o644, uid: 7, gid: 7, mtime: 0, xattrs: Vec::new() };
            TarFile { entry, offset }
        };

        let link = |target: &str| ContextKind::HardLink(target.into());
        let files = vec![
            file("./", ContextKind::Directory, 0),
            file("./no/", ContextKind::Directory, 0),
            file("./no/a", ContextKind::File(3), 5),
            file("./no/b", link("./no/a"), 8),
            file("./c", link("no/b"), 8),
            file("./d", link("./no/b"), 8),
            file("./e", link("./c"), 8),
        ];

        let kept = filter_ignored(files, &IgnoreRules::parse("no\n").unwrap());
        let expected = [
            file("./", ContextKind::Directory, 0),
            file("./c", ContextKind::File(3), 5),
            file("./d", link("./c"), 0),
            file("./e", link("./c"), 8),
        ];
        assert_eq!(kept, expected);
    }
}
