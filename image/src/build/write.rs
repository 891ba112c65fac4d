//! Writes the layer for a COPY, ADD or WORKDIR instruction.

use std::collections::{BTreeSet, HashMap};
use std::io::{self, Read, Write};

use super::chmod::Chmod;
use super::files::{Files, Seen, resolve};
use super::select::{Item, Selection};
use crate::archive::{Decoder, Entry, Kind, Limits, TarReader, TarWriter, familiar};
use crate::error::{Error, Result};
use crate::rootfs::MergedRoot;

/// The destination and options for copying files into an image.
#[derive(Clone, Debug, Default)]
pub struct CopyTo {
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
    pub newest: Option<i64>,
}

/// A file whose content is given inline in an instruction (a heredoc).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Text {
    pub name: String,
    pub content: String,
}

struct Writer<'a, W> {
    tar: TarWriter<W>,
    below: &'a dyn Files,
    to: &'a CopyTo,
    /// Paths already written to this layer.
    made: BTreeSet<Vec<u8>>,
    /// Maps the device and inode of each hard-linked file to its first path in this layer.
    links: HashMap<(u64, u64), Vec<u8>>,
}

/// Writes the layer for a COPY or ADD of `selection` and `texts` on top of the tree `below`.
///
/// # Errors
/// Fails if a file would replace a directory or vice versa, if an archive is invalid, or with [`Error::Io`].
pub fn write(
    from: &dyn Files,
    selection: &Selection,
    texts: &[Text],
    below: &dyn Files,
    to: &CopyTo,
    out: impl Write,
) -> Result<()> {
    let mut writer = Writer::new(below, to, out);
    let wanted = to.destination.trim_matches('/').as_bytes().to_vec();
    let landing = if to.link { wanted } else { resolve(below, &wanted, true)? };
    let several = selection.items.len() + texts.len() > 1;
    let there = !to.link && below.look(&landing)?.is_some_and(|seen| seen.is_dir());
    let into_dir = several || there || to.destination.ends_with('/');
    for item in &selection.items {
        writer.item(from, item, &landing, into_dir)?;
    }
    for text in texts {
        let path = if into_dir { join(&landing, text.name.as_bytes()) } else { landing.clone() };
        writer.parents(&path)?;
        let (kind, mtime) = (Kind::File(text.content.len() as u64), to.now);
        let seen = Seen { kind, mode: 0o644, uid: 0, gid: 0, mtime, xattrs: Vec::new(), identity: None };
        writer.node(&path, &seen, &mut text.content.as_bytes())?;
    }
    writer.tar.finish()?;
    Ok(())
}

/// Writes a layer that creates the directory `path` and its missing parents. Returns whether any directory was created.
///
/// # Errors
/// Returns [`Error::Rootfs`] if a component is not a directory, or [`Error::Io`].
pub fn make_dirs(below: &dyn Files, path: &str, to: &CopyTo, out: impl Write) -> Result<bool> {
    let landing = resolve(below, path.trim_matches('/').as_bytes(), true)?;
    let mut writer = Writer::new(below, to, out);
    writer.parents(&join(&landing, b"x"))?;
    let made = !writer.made.is_empty();
    writer.tar.finish()?;
    Ok(made)
}

/// Writes several trees as one archive, each in a directory with its name. A tree with an empty name is written at the
/// root.
pub fn pack_trees(trees: &[(String, MergedRoot)], newest: Option<i64>, out: impl Write) -> Result<()> {
    let to = CopyTo { link: true, newest, ..CopyTo::default() };
    let nothing = MergedRoot::new(Vec::new());
    let mut writer = Writer::new(&nothing, &to, out);
    for (name, files) in trees {
        // Trees may share layers, but each must be self-contained, so hard links must not cross trees.
        writer.links.clear();
        let selection = super::select::select(files, &["/".to_owned()], false, &crate::dockerfile::Ignore::default())?;
        if !name.is_empty() {
            writer.directory(name.as_bytes(), 0o755)?;
        }
        let files_below = selection.items.iter().flat_map(|item| &item.files).filter(|(below, _, _)| !below.is_empty());
        for (_, path, seen) in files_below {
            let place = join(name.as_bytes(), path);
            match seen.kind {
                Kind::File(_) => writer.node(&place, seen, &mut files.open(path)?)?,
                _ => writer.node(&place, seen, &mut std::io::empty())?,
            }
        }
    }
    writer.tar.finish()?;
    Ok(())
}

impl<'a, W: Write> Writer<'a, W> {
    fn new(below: &'a dyn Files, to: &'a CopyTo, out: W) -> Writer<'a, W> {
        Writer { tar: TarWriter::new(out), below, to, made: BTreeSet::new(), links: HashMap::new() }
    }

    fn item(&mut self, from: &dyn Files, item: &Item, landing: &[u8], into_dir: bool) -> Result<()> {
        let keeps = item.parents.is_some();
        let base = join(landing, item.parents.as_deref().unwrap_or_default());
        let Some((_, first, seen)) = item.files.first() else { return self.parents(&join(&base, b"x")) };
        if !item.is_dir {
            if self.to.unpack && seen.is_file() && self.archive(from, first, &base)? {
                return Ok(());
            }
            let path = if into_dir || keeps { join(&base, &item.name) } else { base };
            self.parents(&path)?;
            return self.copy(from, first, &path, seen);
        }
        let base = if keeps { join(&base, &item.name) } else { base };
        // The directory's contents are copied. The directory itself is only created, without its metadata.
        self.parents(&base)?;
        self.need(&base, self.to.chmod.as_ref().map_or(0o755, |chmod| chmod.apply(0o755, true)))?;
        for (below, path, seen) in item.files.iter().skip(1) {
            self.copy(from, path, &join(&base, below), seen)?;
        }
        Ok(())
    }

    fn copy(&mut self, from: &dyn Files, source: &[u8], path: &[u8], seen: &Seen) -> Result<()> {
        // Two sources may contain the same path. The later file wins, but a directory is written only once.
        if self.made.contains(path) && seen.is_dir() {
            return Ok(());
        }
        self.check(path, seen.is_dir())?;
        match seen.kind {
            Kind::File(_) => self.node(path, seen, &mut from.open(source)?),
            _ => self.node(path, seen, &mut std::io::empty()),
        }
    }

    /// Fails if a directory would replace a non-directory, or vice versa.
    fn check(&self, path: &[u8], is_dir: bool) -> Result<()> {
        if self.to.link {
            return Ok(());
        }
        let reason = match self.below.look(path)? {
            Some(old) if is_dir && !old.is_dir() => "cannot copy to non-directory",
            Some(old) if !is_dir && old.is_dir() => "cannot replace to directory with file",
            _ => return Ok(()),
        };
        Err(Error::Rootfs { path: format!("/{}", String::from_utf8_lossy(path)), reason: reason.to_owned() })
    }

    fn node(&mut self, path: &[u8], seen: &Seen, content: &mut dyn Read) -> Result<()> {
        self.owned(path, seen, self.to.owner, content)
    }

    fn owned(&mut self, path: &[u8], seen: &Seen, owner: Option<(u32, u32)>, content: &mut dyn Read) -> Result<()> {
        if seen.kind.is_refused_device() {
            return Err(Error::entry(path, "device nodes are not allowed in an image"));
        }
        let is_dir = seen.is_dir();
        let (uid, gid) = owner.unwrap_or((seen.uid, seen.gid));
        let is_link = matches!(seen.kind, Kind::Symlink(_));
        let mode = match &self.to.chmod {
            Some(chmod) if !is_link => chmod.apply(seen.mode, is_dir),
            _ => seen.mode,
        };
        let mtime = self.to.newest.map_or(seen.mtime, |newest| seen.mtime.min(newest));
        let mut name = path.to_vec();
        if is_dir {
            name.push(b'/');
        }
        if !self.made.insert(path.to_vec()) {
            // The path is overwritten, so later hard links must not point to it as the old file.
            self.links.retain(|_, first| first.as_slice() != path);
        }
        let (mut kind, mut xattrs) = (seen.kind.clone(), seen.xattrs.clone());
        if let Some(identity) = seen.identity.filter(|_| seen.is_file()) {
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
    fn parents(&mut self, path: &[u8]) -> Result<()> {
        let parts: Vec<&[u8]> = path.split(|&b| b == b'/').collect();
        // Intermediate directories ignore `--chmod`: other users must be able to traverse them even if the file is
        // private.
        (1..parts.len()).try_for_each(|depth| self.need(&parts[..depth].join(&b'/'), 0o755))
    }

    /// Creates a directory if it is missing.
    fn need(&mut self, dir: &[u8], mode: u32) -> Result<()> {
        // With `--link` the base layers are not read, so the directory's owner is unknown. The unpacker creates it if
        // needed.
        if self.made.contains(dir) || dir.is_empty() || self.to.link {
            return Ok(());
        }
        match self.below.look(dir)? {
            Some(seen) if seen.is_dir() => Ok(()),
            Some(_) => {
                let path = format!("/{}", String::from_utf8_lossy(dir));
                Err(Error::Rootfs { path, reason: "it is not a directory".to_owned() })
            }
            None => self.directory(dir, mode),
        }
    }

    /// Writes a directory entry with the requested owner.
    fn directory(&mut self, path: &[u8], mode: u32) -> Result<()> {
        let (uid, gid) = self.to.owner.unwrap_or((0, 0));
        let mtime = self.to.newest.map_or(self.to.now, |newest| self.to.now.min(newest));
        let (name, kind) = ([path, b"/"].concat(), Kind::Directory);
        self.tar.entry(&Entry { path: name, kind, mode, uid, gid, mtime: (mtime, 0), xattrs: Vec::new() })?;
        self.made.insert(path.to_vec());
        Ok(())
    }

    /// Extracts a file if it is an archive. Returns whether it was.
    fn archive(&mut self, from: &dyn Files, source: &[u8], base: &[u8]) -> Result<bool> {
        if !is_archive(from, source)? {
            return Ok(false);
        }
        self.parents(&join(base, b"x"))?;
        let failed = |error| Error::io("read", "the archive", error);
        let decoder = familiar(from.open(source)?).and_then(Decoder::detect).map_err(failed)?;
        let mut tar = TarReader::new(decoder, Limits::default());
        while let Some(entry) = tar.next_entry()? {
            let parts = crate::snapshot::components(&entry.path)?;
            let Some(name) = parts.last() else { continue };
            if name.starts_with(b".wh.") {
                return Err(Error::entry(
                    &entry.path,
                    "names that start with .wh. are reserved for whiteouts in a layer",
                ));
            }
            let path = self.place(base, &parts)?;
            self.parents(&path)?;
            // As in Docker, a directory in the archive replaces a symlink.
            if entry.kind != Kind::Directory {
                self.check(&path, false)?;
            }
            let mut kind = entry.kind.clone();
            if let Kind::HardLink(target) = &mut kind {
                *target = self.place(base, &crate::snapshot::components(target)?)?;
            }
            let seen = Seen {
                kind,
                mode: entry.mode,
                uid: entry.uid,
                gid: entry.gid,
                mtime: entry.mtime.0,
                xattrs: entry.xattrs,
                identity: None,
            };
            self.owned(&path, &seen, self.to.unpacked_owner, &mut tar)?;
        }
        Ok(true)
    }
}

impl<W: Write> Writer<'_, W> {
    /// Returns the destination of an archive entry. Symlinks of the image in its parent path are followed; symlinks
    /// from the archive are not.
    fn place(&self, base: &[u8], parts: &[&[u8]]) -> Result<Vec<u8>> {
        let (name, dirs) = parts.split_last().map_or((&b""[..], &[][..]), |(name, dirs)| (*name, dirs));
        let own = (1..=dirs.len()).any(|depth| self.made.contains(&join(base, &dirs[..depth].join(&b'/'))));
        let dir = join(base, &dirs.join(&b'/'));
        let dir = if own || self.to.link { dir } else { resolve(self.below, &dir, true)? };
        Ok(join(&dir, name))
    }
}

/// Returns whether a file is a tar archive, compressed or not.
fn is_archive(from: &dyn Files, source: &[u8]) -> Result<bool> {
    let decoder = match familiar(from.open(source)?).and_then(Decoder::detect) {
        Ok(decoder) => decoder,
        Err(error) if error.kind() == io::ErrorKind::OutOfMemory => return Err(Error::entry(source, error)),
        Err(_) => return Ok(false),
    };
    let mut tar = TarReader::new(decoder, Limits::default());
    Ok(matches!(tar.next_entry(), Ok(Some(_))))
}

fn join(dir: &[u8], name: &[u8]) -> Vec<u8> {
    match (dir.is_empty(), name.is_empty()) {
        (true, _) => name.to_vec(),
        (_, true) => dir.to_vec(),
        _ => [dir, b"/", name].concat(),
    }
}
