//! Writes the layer for a COPY, ADD or WORKDIR instruction.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io::{self, Read, Write};

use image::archive::{Decoder, Entry, Kind, Limits, TarReader, TarWriter};
use image::{Error, Result};

use super::chmod::Chmod;
use super::files::{FileInfo, FileTree, LayerTree, resolve};
use super::select::{Selection, SourceItem, join};

/// The destination and options for copying files into an image.
#[derive(Clone, Debug, Default)]
pub struct CopyOptions {
    /// Absolute destination path. A trailing slash marks a directory.
    pub destination: String,
    /// UID and GID for the copied files. `None` preserves the source's owner.
    pub owner: Option<(u32, u32)>,
    /// Mode change for the copied files (`--chmod`).
    pub chmod: Option<Chmod>,
    /// Whether to extract archives.
    pub unpack: bool,
    /// UID and GID for extracted files. `None` preserves the owner from the archive.
    pub unpacked_owner: Option<(u32, u32)>,
    /// Whether files may replace directories of the base layers, and vice versa (`--link`).
    pub link: bool,
    /// Timestamp for newly created directories and files, in seconds since the Unix epoch.
    pub now: i64,
    /// Upper bound to which modification times are clamped.
    pub max_mtime: Option<i64>,
}

/// A file whose content is given inline in an instruction (a heredoc).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InlineFile {
    pub name: String,
    pub content: Vec<u8>,
}

/// The source of a file's content.
enum Content<'a> {
    /// A path in the source tree.
    Path(&'a [u8]),
    Inline(&'a [u8]),
}

struct LayerWriter<'a, W> {
    tar: TarWriter<W>,
    lower: &'a dyn FileTree,
    options: &'a CopyOptions,
    /// Paths already written to this layer, and whether each is a directory.
    written: BTreeMap<Vec<u8>, bool>,
    /// Whether a path has been written more than once.
    has_repeats: bool,
    /// Entries that a later source may still replace. Docker cannot load a layer that has a path twice.
    queued: BTreeMap<Vec<u8>, (FileInfo, Content<'a>)>,
    /// The directories that archives have listed. Several archives often list the same ones.
    extracted_dirs: HashSet<Vec<u8>>,
    /// Maps the device and inode of each hard-linked file to its first path in this layer.
    links: HashMap<(u64, u64), Vec<u8>>,
}

/// Writes the layer for a COPY or ADD of `selection` and `inline_files` on top of the tree `below`. Returns whether an
/// archive has caused a path to be written twice, which [`remove_repeats`](super::remove_repeats) repairs.
///
/// # Errors
/// Fails if a file would replace a directory or vice versa, if an archive is invalid, or with [`Error::Io`].
pub fn write(
    from: &dyn FileTree,
    selection: &Selection,
    inline_files: &[InlineFile],
    below: &dyn FileTree,
    options: &CopyOptions,
    out: impl Write,
) -> Result<bool> {
    let mut writer = LayerWriter::new(below, options, out);
    let destination = resolve(below, options.destination.as_bytes(), true)?;
    for item in &selection.items {
        writer.copy_item(from, item, &destination)?;
    }

    for text in inline_files {
        let path = writer.file_path(&destination, text.name.as_bytes())?;
        writer.create_parents(&path)?;
        let kind = Kind::File(text.content.len() as u64);
        let mtime = options.now;
        let info = FileInfo { kind, mode: 0o644, uid: 0, gid: 0, mtime, xattrs: Vec::new(), inode: None };
        writer.queue(path, &info, Content::Inline(&text.content))?;
    }

    writer.write_queued(from)?;
    writer.tar.finish()?;
    Ok(writer.has_repeats)
}

/// Returns what a plain copy to `destination` reads from the tree `below`: the path without symlinks, and the longest
/// part of it that is a directory.
///
/// # Errors
/// See [`resolve`].
pub fn locate_destination(below: &dyn FileTree, destination: &str) -> Result<[Vec<u8>; 2]> {
    let path = resolve(below, destination.as_bytes(), true)?;
    let mut existing = Vec::new();
    for name in path.split(|&b| b == b'/') {
        let next = join(&existing, name);
        if !below.stat(&next)?.is_some_and(|info| info.is_dir()) {
            break;
        }
        existing = next;
    }
    Ok([path, existing])
}

/// Writes a layer that creates the directory `path` and its missing parents. Returns whether any directory was created.
///
/// # Errors
/// Returns [`Error::Rootfs`] if a component is not a directory, or [`Error::Io`].
pub fn create_dirs(below: &dyn FileTree, path: &str, options: &CopyOptions, out: impl Write) -> Result<bool> {
    let destination = resolve(below, path.trim_matches('/').as_bytes(), true)?;
    let mut writer = LayerWriter::new(below, options, out);
    writer.create_parents(&join(&destination, b"x"))?;
    let created = !writer.written.is_empty();
    writer.tar.finish()?;
    Ok(created)
}

/// Writes several trees as one archive, each in a directory with its name. A tree with an empty name is written at the
/// root.
pub fn pack_trees(trees: &[(String, LayerTree)], max_mtime: Option<i64>, out: impl Write) -> Result<()> {
    let options = CopyOptions { max_mtime, ..CopyOptions::default() };
    let nothing = LayerTree::empty();
    let mut writer = LayerWriter::new(&nothing, &options, out);
    for (name, files) in trees {
        // Trees may share layers, but each must be self-contained, so hard links must not cross trees.
        writer.links.clear();
        let selection =
            super::select::select(files, &["/".to_owned()], false, &crate::dockerfile::IgnoreRules::default())?;
        if !name.is_empty() {
            writer.write_dir(name.as_bytes(), 0o755)?;
        }

        let files_below = selection.items.iter().flat_map(|item| &item.files).filter(|(below, _, _)| !below.is_empty());
        for (_, path, info) in files_below {
            let entry_path = join(name.as_bytes(), path);
            match info.kind {
                Kind::File(_) => writer.write_entry(&entry_path, info, &mut files.open(path)?)?,
                _ => writer.write_entry(&entry_path, info, &mut std::io::empty())?,
            }
        }
    }

    writer.tar.finish()?;
    Ok(())
}

impl<'a, W: Write> LayerWriter<'a, W> {
    fn new(lower: &'a dyn FileTree, options: &'a CopyOptions, out: W) -> LayerWriter<'a, W> {
        LayerWriter {
            tar: TarWriter::new(out),
            lower,
            options,
            written: BTreeMap::new(),
            has_repeats: false,
            queued: BTreeMap::new(),
            extracted_dirs: HashSet::new(),
            links: HashMap::new(),
        }
    }

    fn copy_item(&mut self, from: &dyn FileTree, item: &'a SourceItem, destination: &[u8]) -> Result<()> {
        let keeps_parents = item.parents.is_some();
        let base = join(destination, item.parents.as_deref().unwrap_or_default());
        let Some((_, first, info)) = item.files.first() else { return self.create_parents(&join(&base, b"x")) };
        if !item.is_dir {
            if self.options.unpack && info.is_file() && self.try_extract(from, first, &base)? {
                return Ok(());
            }
            let path = if keeps_parents { join(&base, &item.name) } else { self.file_path(&base, &item.name)? };
            self.create_parents(&path)?;
            return self.queue(path, info, Content::Path(first));
        }

        let base = if keeps_parents { join(&base, &item.name) } else { base };
        self.create_parents(&base)?;
        if base == destination {
            // The directory's contents are copied. The directory itself is only created, without its metadata.
            self.ensure_dir(&base, self.options.chmod.as_ref().map_or(0o755, |chmod| chmod.apply(0o755, true)))?;
            self.check_type_conflict(&base, true)?;
        } else {
            self.queue(base.clone(), info, Content::Path(first))?;
        }

        for (below, path, info) in item.files.iter().skip(1) {
            self.queue(join(&base, below), info, Content::Path(path))?;
        }
        Ok(())
    }

    /// Returns the path that the file `name` gets. As in BuildKit, several files replace each other unless the
    /// destination is a directory or ends with a slash.
    fn file_path(&self, destination: &[u8], name: &[u8]) -> Result<Vec<u8>> {
        let is_dir = self.options.destination.ends_with('/')
            || self.is_dir_in_layer(destination) == Some(true)
            || self.lower.stat(destination)?.is_some_and(|info| info.is_dir());
        Ok(if is_dir { join(destination, name) } else { destination.to_vec() })
    }

    /// Returns whether this layer's entry for `path` is a directory, or `None` if it has none.
    fn is_dir_in_layer(&self, path: &[u8]) -> Option<bool> {
        self.queued.get(path).map(|(info, _)| info.is_dir()).or_else(|| self.written.get(path).copied())
    }

    fn queue(&mut self, path: Vec<u8>, info: &FileInfo, content: Content<'a>) -> Result<()> {
        self.check_type_conflict(&path, info.is_dir())?;
        if self.written.get(&path) == Some(&true) {
            return Ok(());
        }

        let mode = match &self.options.chmod {
            Some(chmod) if !matches!(info.kind, Kind::Symlink(_)) => chmod.apply(info.mode, info.is_dir()),
            _ => info.mode,
        };
        self.queued.insert(path, (FileInfo { mode, ..info.clone() }, content));
        Ok(())
    }

    fn write_queued(&mut self, from: &dyn FileTree) -> Result<()> {
        for (path, (info, content)) in std::mem::take(&mut self.queued) {
            match content {
                Content::Inline(mut bytes) => self.write_entry(&path, &info, &mut bytes)?,
                Content::Path(source) if info.is_file() => self.write_entry(&path, &info, &mut from.open(source)?)?,
                Content::Path(_) => self.write_entry(&path, &info, &mut io::empty())?,
            }
        }
        Ok(())
    }

    /// Fails if a directory would replace a non-directory, or vice versa.
    fn check_type_conflict(&self, path: &[u8], is_dir: bool) -> Result<()> {
        let was_dir = match self.is_dir_in_layer(path) {
            None if !self.options.link => self.lower.stat(path)?.map(|old| old.is_dir()),
            known => known,
        };
        let reason = match was_dir {
            Some(false) if is_dir => "cannot copy to non-directory",
            Some(true) if !is_dir => "cannot replace to directory with file",
            _ => return Ok(()),
        };
        Err(Error::Rootfs { path: format!("/{}", String::from_utf8_lossy(path)), reason: reason.to_owned() })
    }

    fn write_entry(&mut self, path: &[u8], info: &FileInfo, content: &mut dyn Read) -> Result<()> {
        self.write_entry_as(path, info, self.options.owner, content)
    }

    fn write_entry_as(
        &mut self,
        path: &[u8],
        info: &FileInfo,
        owner: Option<(u32, u32)>,
        content: &mut dyn Read,
    ) -> Result<()> {
        // Archives of root filesystems often have disks in `/dev`, which a container's own `/dev` would hide anyway.
        if info.kind.is_forbidden_device() {
            return Ok(());
        }

        let is_dir = info.is_dir();
        let (uid, gid) = owner.unwrap_or((info.uid, info.gid));
        let mtime = self.options.max_mtime.map_or(info.mtime, |max_mtime| info.mtime.min(max_mtime));
        let mut name = path.to_vec();
        if is_dir {
            name.push(b'/');
        }

        if self.written.insert(path.to_vec(), is_dir).is_some() {
            self.has_repeats = true;
            // This path is being overwritten, so stop using it as the target for later hard links to the old file.
            self.links.retain(|_, first| first.as_slice() != path);
        }

        let mut kind = info.kind.clone();
        let mut xattrs = info.xattrs.clone();
        if let Some(identity) = info.inode.filter(|_| info.is_file()) {
            match self.links.get(&identity) {
                Some(first) => (kind, xattrs) = (Kind::HardLink(first.clone()), Vec::new()),
                None => drop(self.links.insert(identity, path.to_vec())),
            }
        }

        let entry = Entry { path: name, kind, mode: info.mode, uid, gid, mtime: (mtime, 0), xattrs };
        self.tar.entry(&entry)?;
        if let Kind::File(size) = entry.kind {
            self.tar.content(path, &mut { content }, size)?;
        }
        Ok(())
    }

    /// Creates the missing parent directories of `path`.
    fn create_parents(&mut self, path: &[u8]) -> Result<()> {
        let parts: Vec<&[u8]> = path.split(|&b| b == b'/').collect();
        // Intermediate directories ignore `--chmod`: other users must be able to traverse them even if the file is
        // private.
        (1..parts.len()).try_for_each(|depth| self.ensure_dir(&parts[..depth].join(&b'/'), 0o755))
    }

    /// Creates a directory if it is missing.
    fn ensure_dir(&mut self, dir: &[u8], mode: u32) -> Result<()> {
        if dir.is_empty() || self.is_dir_in_layer(dir).is_some() {
            return Ok(());
        }

        match self.lower.stat(dir)? {
            Some(info) if info.is_dir() => Ok(()),
            Some(_) => {
                let path = format!("/{}", String::from_utf8_lossy(dir));
                Err(Error::Rootfs { path, reason: "it is not a directory".to_owned() })
            }
            None => self.write_dir(dir, mode),
        }
    }

    /// Writes a directory entry with the requested owner.
    fn write_dir(&mut self, path: &[u8], mode: u32) -> Result<()> {
        let (uid, gid) = self.options.owner.unwrap_or((0, 0));
        let mtime = self.options.max_mtime.map_or(self.options.now, |max_mtime| self.options.now.min(max_mtime));
        let name = [path, b"/"].concat();
        let kind = Kind::Directory;
        self.tar.entry(&Entry { path: name, kind, mode, uid, gid, mtime: (mtime, 0), xattrs: Vec::new() })?;
        self.written.insert(path.to_vec(), true);
        Ok(())
    }

    /// Extracts the file `source` into `base` if it is an archive. Returns whether it was an archive.
    fn try_extract(&mut self, from: &dyn FileTree, source: &[u8], base: &[u8]) -> Result<bool> {
        if !is_archive(from, source)? {
            return Ok(false);
        }

        self.write_queued(from)?;
        self.create_parents(&join(base, b"x"))?;
        let failed = |error| Error::io("read", "the archive", error);
        let decoder = Decoder::detect(from.open(source)?).map_err(failed)?;
        let mut tar = TarReader::new(decoder, Limits::default());
        while let Some(entry) = tar.next_entry()? {
            let cleaned = clean_entry_path(&entry.path);
            let parts = image::snapshot::components(&cleaned)?;
            let Some(name) = parts.last() else { continue };
            // In a layer, such a name would delete a file of the base image.
            if name.starts_with(b".wh.") {
                continue;
            }

            let path = self.entry_destination(base, &parts)?;
            self.create_parents(&path)?;
            let is_repeated = entry.kind == Kind::Directory && !self.extracted_dirs.insert(path.clone());
            if is_repeated && self.written.get(&path) == Some(&true) {
                continue;
            }

            let mut kind = entry.kind.clone();
            if let Kind::HardLink(target) = &mut kind {
                *target = self.entry_destination(base, &image::snapshot::components(&clean_entry_path(target))?)?;
            }

            let info = FileInfo {
                kind,
                mode: entry.mode,
                uid: entry.uid,
                gid: entry.gid,
                mtime: entry.mtime.0,
                xattrs: entry.xattrs,
                inode: None,
            };
            self.write_entry_as(&path, &info, self.options.unpacked_owner, &mut tar)?;
        }
        Ok(true)
    }
}

impl<W: Write> LayerWriter<'_, W> {
    /// Returns the destination path of an archive entry. In the entry's parent path, symlinks from the image are
    /// followed, but symlinks from the archive are not.
    fn entry_destination(&self, base: &[u8], parts: &[&[u8]]) -> Result<Vec<u8>> {
        let (name, dirs) = parts.split_last().map_or((&b""[..], &[][..]), |(name, dirs)| (*name, dirs));
        let is_in_layer =
            (1..=dirs.len()).any(|depth| self.written.contains_key(&join(base, &dirs[..depth].join(&b'/'))));
        let dir = join(base, &dirs.join(&b'/'));
        let dir = if is_in_layer { dir } else { resolve(self.lower, &dir, true)? };
        Ok(join(&dir, name))
    }
}

/// Returns whether a file is a tar archive, compressed or not.
fn is_archive(from: &dyn FileTree, source: &[u8]) -> Result<bool> {
    let Ok(decoder) = Decoder::detect(from.open(source)?) else { return Ok(false) };
    let first = TarReader::new(decoder, Limits::default()).next_entry();
    match first {
        Err(Error::Io { source: error, .. }) if error.kind() == io::ErrorKind::OutOfMemory => {
            Err(Error::entry(source, error))
        }
        Err(limit @ Error::LimitExceeded { .. }) => Err(limit),
        first => Ok(matches!(first, Ok(Some(_)))),
    }
}

/// Turns `a/../b` into `b`, as Docker does. A leading `..` stays, so that the entry is rejected.
fn clean_entry_path(path: &[u8]) -> Vec<u8> {
    std::str::from_utf8(path).map_or_else(|_| path.to_vec(), |text| model::path::clean(text).into_bytes())
}
