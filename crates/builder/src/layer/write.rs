//! Writes the layer for a COPY, ADD or WORKDIR instruction.

use std::collections::{BTreeSet, HashMap};
use std::io::{self, Read, Write};

use image::archive::{Decoder, Entry, Kind, Limits, TarReader, TarWriter, decode_xz_or_bzip2};
use image::rootfs::MergedRoot;
use image::{Error, Result};

use super::chmod::Chmod;
use super::files::{FileInfo, FileTree, resolve};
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
    /// Whether to write the layer without reading the base layers (`--link`).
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
    pub content: String,
}

struct LayerWriter<'a, W> {
    tar: TarWriter<W>,
    lower: &'a dyn FileTree,
    options: &'a CopyOptions,
    /// Paths already written to this layer.
    written: BTreeSet<Vec<u8>>,
    /// Maps the device and inode of each hard-linked file to its first path in this layer.
    links: HashMap<(u64, u64), Vec<u8>>,
}

/// Writes the layer for a COPY or ADD of `selection` and `inline_files` on top of the tree `below`.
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
) -> Result<()> {
    let mut writer = LayerWriter::new(below, options, out);
    let requested = options.destination.trim_matches('/').as_bytes().to_vec();
    let destination = if options.link { requested } else { resolve(below, &requested, true)? };
    let several = selection.items.len() + inline_files.len() > 1;
    let is_existing_dir = !options.link && below.stat(&destination)?.is_some_and(|info| info.is_dir());
    let into_dir = several || is_existing_dir || options.destination.ends_with('/');
    for item in &selection.items {
        writer.copy_item(from, item, &destination, into_dir)?;
    }

    for text in inline_files {
        let path = if into_dir { join(&destination, text.name.as_bytes()) } else { destination.clone() };
        writer.create_parents(&path)?;
        let kind = Kind::File(text.content.len() as u64);
        let mtime = options.now;
        let info = FileInfo { kind, mode: 0o644, uid: 0, gid: 0, mtime, xattrs: Vec::new(), inode: None };
        writer.write_entry(&path, &info, &mut text.content.as_bytes())?;
    }

    writer.tar.finish()?;
    Ok(())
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
pub fn pack_trees(trees: &[(String, MergedRoot)], max_mtime: Option<i64>, out: impl Write) -> Result<()> {
    let options = CopyOptions { link: true, max_mtime, ..CopyOptions::default() };
    let nothing = MergedRoot::new(Vec::new());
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
        LayerWriter { tar: TarWriter::new(out), lower, options, written: BTreeSet::new(), links: HashMap::new() }
    }

    fn copy_item(&mut self, from: &dyn FileTree, item: &SourceItem, destination: &[u8], into_dir: bool) -> Result<()> {
        let keeps_parents = item.parents.is_some();
        let base = join(destination, item.parents.as_deref().unwrap_or_default());
        let Some((_, first, info)) = item.files.first() else { return self.create_parents(&join(&base, b"x")) };
        if !item.is_dir {
            if self.options.unpack && info.is_file() && self.try_extract(from, first, &base)? {
                return Ok(());
            }
            let path = if into_dir || keeps_parents { join(&base, &item.name) } else { base };
            self.create_parents(&path)?;
            return self.copy(from, first, &path, info);
        }

        let base = if keeps_parents { join(&base, &item.name) } else { base };
        // The directory's contents are copied. The directory itself is only created, without its metadata.
        self.create_parents(&base)?;
        self.ensure_dir(&base, self.options.chmod.as_ref().map_or(0o755, |chmod| chmod.apply(0o755, true)))?;
        for (below, path, info) in item.files.iter().skip(1) {
            self.copy(from, path, &join(&base, below), info)?;
        }
        Ok(())
    }

    fn copy(&mut self, from: &dyn FileTree, source: &[u8], path: &[u8], info: &FileInfo) -> Result<()> {
        // Two sources may contain the same path. The later file wins, but a directory is written only once.
        if self.written.contains(path) && info.is_dir() {
            return Ok(());
        }
        self.check_type_conflict(path, info.is_dir())?;
        match info.kind {
            Kind::File(_) => self.write_entry(path, info, &mut from.open(source)?),
            _ => self.write_entry(path, info, &mut std::io::empty()),
        }
    }

    /// Fails if a directory would replace a non-directory, or vice versa.
    fn check_type_conflict(&self, path: &[u8], is_dir: bool) -> Result<()> {
        if self.options.link {
            return Ok(());
        }
        let reason = match self.lower.stat(path)? {
            Some(old) if is_dir && !old.is_dir() => "cannot copy to non-directory",
            Some(old) if !is_dir && old.is_dir() => "cannot replace to directory with file",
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
        if info.kind.is_forbidden_device() {
            return Err(Error::entry(path, "device nodes are not allowed in an image"));
        }

        let is_dir = info.is_dir();
        let (uid, gid) = owner.unwrap_or((info.uid, info.gid));
        let is_link = matches!(info.kind, Kind::Symlink(_));
        let mode = match &self.options.chmod {
            Some(chmod) if !is_link => chmod.apply(info.mode, is_dir),
            _ => info.mode,
        };
        let mtime = self.options.max_mtime.map_or(info.mtime, |max_mtime| info.mtime.min(max_mtime));
        let mut name = path.to_vec();
        if is_dir {
            name.push(b'/');
        }

        if !self.written.insert(path.to_vec()) {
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

        let entry = Entry { path: name, kind, mode, uid, gid, mtime: (mtime, 0), xattrs };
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
        // With `--link` the base layers are not read, so the directory's owner is unknown. The unpacker creates it if
        // needed.
        if self.written.contains(dir) || dir.is_empty() || self.options.link {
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
        self.written.insert(path.to_vec());
        Ok(())
    }

    /// Extracts the file `source` into `base` if it is an archive. Returns whether it was an archive.
    fn try_extract(&mut self, from: &dyn FileTree, source: &[u8], base: &[u8]) -> Result<bool> {
        if !is_archive(from, source)? {
            return Ok(false);
        }

        self.create_parents(&join(base, b"x"))?;
        let failed = |error| Error::io("read", "the archive", error);
        let decoder = decode_xz_or_bzip2(from.open(source)?).and_then(Decoder::detect).map_err(failed)?;
        let mut tar = TarReader::new(decoder, Limits::default());
        while let Some(entry) = tar.next_entry()? {
            let parts = image::snapshot::components(&entry.path)?;
            let Some(name) = parts.last() else { continue };
            if name.starts_with(b".wh.") {
                return Err(Error::entry(
                    &entry.path,
                    "names that start with .wh. are reserved for whiteouts in a layer",
                ));
            }

            let path = self.entry_destination(base, &parts)?;
            self.create_parents(&path)?;
            // As in Docker, a directory in the archive replaces a symlink.
            if entry.kind != Kind::Directory {
                self.check_type_conflict(&path, false)?;
            }

            let mut kind = entry.kind.clone();
            if let Kind::HardLink(target) = &mut kind {
                *target = self.entry_destination(base, &image::snapshot::components(target)?)?;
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
        let is_in_layer = (1..=dirs.len()).any(|depth| self.written.contains(&join(base, &dirs[..depth].join(&b'/'))));
        let dir = join(base, &dirs.join(&b'/'));
        let dir = if is_in_layer || self.options.link { dir } else { resolve(self.lower, &dir, true)? };
        Ok(join(&dir, name))
    }
}

/// Returns whether a file is a tar archive, compressed or not.
fn is_archive(from: &dyn FileTree, source: &[u8]) -> Result<bool> {
    let decoder = match decode_xz_or_bzip2(from.open(source)?).and_then(Decoder::detect) {
        Ok(decoder) => decoder,
        Err(error) if error.kind() == io::ErrorKind::OutOfMemory => return Err(Error::entry(source, error)),
        Err(_) => return Ok(false),
    };
    let mut tar = TarReader::new(decoder, Limits::default());
    Ok(matches!(tar.next_entry(), Ok(Some(_))))
}
