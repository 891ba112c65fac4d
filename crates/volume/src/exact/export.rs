//! Tar archives of a whole tree.
//!
//! Tar has no checksum for file contents. An exported archive therefore starts with a PAX comment that announces one,
//! and has a block with its SHA-256 digest after the end-of-archive marker. Other tar programs ignore both.

use std::io::{self, Read, Seek, Write};
use std::ops::Range;
use std::path::Path;

use image_io::archive::{self, Decoder, Entry, Kind, Limits, TarReader, TarWriter};
use image_io::content::DiskBudget;
use image_io::entry_path::{c_string, split};
use image_io::remove::remove_at;
use image_io::tree::cursor::PATH_MAX;
use image_io::tree::extract::{parent_error, write_error};
use image_io::tree::node::Node;
use image_io::{Error, Result};
use oci::Hasher;
use rustix::fs::{FileType, OFlags};
use rustix::io::Errno;

use super::chunks::{CHUNK, Content, is_zero};
use super::inode::{create, mtime, omit_unsupported, open_root, set_metadata, set_mtime};
use super::omissions::Omissions;
use super::walk::walk;

const BLOCK: usize = 512;
const ANNOUNCEMENT: &[u8] = b"25 comment=orca-volume/1\n";
/// The size of its holes from which a file is stored in the sparse format, which not every tar program can read.
const SPARSE_MIN: u64 = 16 << 20;
/// Maximum number of extents of a sparse file. The reader accepts a few more.
const EXTENTS_MAX: usize = 1_000_000;

fn padded(bytes: &[u8]) -> Vec<u8> {
    let mut block = bytes.to_vec();
    block.resize(BLOCK, 0);
    block
}

/// A reader or writer that hashes the bytes that pass through it.
struct Hashed<T>(T, Hasher);

impl<T> Hashed<T> {
    /// Returns the stream, and the block that holds the digest.
    fn finish(self) -> (T, Vec<u8>) {
        (self.0, padded(self.1.finish().to_string().as_bytes()))
    }
}

impl<T: Read> Read for Hashed<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).inspect(|count| self.1.update(&buffer[..*count]))
    }
}

impl<T: Write> Write for Hashed<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes).inspect(|count| self.1.update(&bytes[..*count]))
    }

    /// Does nothing, so that the digest is sent with the end-of-archive marker. `tar` closes its input after that.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes the tree at `root` as a tar archive. The archive gets its end only if `validate` succeeds after the last
/// file, so that [`import`] rejects it otherwise.
///
/// # Errors
/// Returns [`Error::Io`] or the error of `validate`.
pub fn export<E: From<Error>>(
    root: &Path,
    out: impl Write,
    validate: impl FnOnce() -> Result<(), E>,
) -> Result<Omissions, E> {
    let failed = |error| Error::io("write", "the archive", error);
    let mut header = archive::header(tar::EntryType::XGlobalHeader, 0o644, ANNOUNCEMENT.len() as u64);
    header.set_path("pax_global_header").map_err(failed)?;
    header.set_cksum();
    let mut out = Hashed(out, Hasher::new());
    out.write_all(&[padded(header.as_bytes()), padded(ANNOUNCEMENT)].concat()).map_err(failed)?;

    let mut tar = TarWriter::new(out);
    let omissions = walk(
        root,
        |_| true,
        |mut entry, node| {
            // Readers parse the digits without the sign.
            entry.mtime.0 = entry.mtime.0.max(-i64::MAX);
            match &mut entry.kind {
                Kind::Directory if !entry.path.is_empty() => entry.path.push(b'/'),
                Kind::HardLink(first) => drop(first.splice(..0, *b"./")),
                _ => {}
            }

            entry.path.splice(..0, *b"./");
            translate_names(&mut entry, [("%", "%25"), ("=", "%3D")]);
            let Kind::File(size) = entry.kind else { return tar.entry(&entry) };
            export_file(&mut tar, &entry, node, size)
        },
    )?;

    validate()?;
    let (mut out, digest) = tar.finish()?.finish();
    out.write_all(&digest).and_then(|()| out.flush()).map_err(failed)?;
    Ok(omissions)
}

fn export_file(tar: &mut TarWriter<impl Write>, entry: &Entry, node: &Node, size: u64) -> Result<()> {
    let mut content = Content::open(node, &entry.path, OFlags::RDONLY)?;
    if size >= SPARSE_MIN {
        let extents = extents(&content, size)?;
        if size - extents.iter().map(|extent| extent.end - extent.start).sum::<u64>() >= SPARSE_MIN {
            return tar.sparse_file(entry, &mut content.file, size, &extents);
        }
        content.file.rewind().map_err(|error| content.error("read", error))?;
    }

    tar.entry(entry)?;
    tar.content(&entry.path, &mut content.file, size)
}

/// Returns ranges that cover a file's data. If there are too many, they include the smallest holes.
fn extents(content: &Content, size: u64) -> Result<Vec<Range<u64>>> {
    let mut extents: Vec<Range<u64>> = Vec::new();
    let mut hole_min = BLOCK as u64;
    while let Some(extent) = content.next_extent(&(extents.last().map_or(0, |last| last.end)..size))? {
        // GNU tar reads each extent in whole blocks.
        extents.push(extent.start..extent.end.next_multiple_of(BLOCK as u64).min(size));
        while extents.len() > EXTENTS_MAX {
            hole_min = hole_min.saturating_mul(2);
            extents.dedup_by(|next, previous| {
                let is_close = next.start - previous.end < hole_min;
                if is_close {
                    previous.end = next.end;
                }
                is_close
            });
        }
    }
    Ok(extents)
}

/// Extracts a tar archive (compressed or not) into the empty directory `root`. The files are not flushed to
/// disk.
///
/// # Errors
/// Returns [`Error::InvalidArchive`] if the archive is truncated or corrupt, [`Error::InvalidEntry`] if a path leaves
/// `root`, [`Error::DiskFull`] or [`Error::Io`].
pub fn import(source: impl Read, root: &Path) -> Result<Omissions> {
    let failed = |error| Error::io("read", "the archive", error);
    let next = |source: &mut dyn Read, blocks: usize| {
        let mut bytes = Vec::new();
        source.take((blocks * BLOCK) as u64).read_to_end(&mut bytes).map(|_| bytes).map_err(failed)
    };
    let mut source = Decoder::detect(source).map_err(failed)?;
    let head = next(&mut source, 2)?;

    let limits = Limits { entries: u64::MAX, bytes: u64::MAX };
    let mut tar = TarReader::new(Hashed(head.as_slice().chain(source), Hasher::new()), limits);
    // Holes are skipped, so they cost nothing.
    tar.hole_limit = u64::MAX;
    // An export adds `./` and a trailing slash.
    tar.path_limit = PATH_MAX + 3;
    let mut omissions = Omissions::default();
    let root = open_root(root)?;
    let mut budget = DiskBudget::default();
    let mut buffer = vec![0; CHUNK];
    let disk = Content::open(&root, b"the files", OFlags::RDONLY)?;

    while let Some(mut entry) = tar.next_entry()? {
        translate_names(&mut entry, [("%25", "%"), ("%3D", "=")]);
        // Without its ACL, a file would grant its group the permissions of the mask.
        if tar.has_text_acl && !entry.xattrs.iter().any(|(name, _)| name.starts_with(b"system.posix_acl_")) {
            return Err(Error::entry(
                &entry.path,
                "its ACL is stored only as text: create the archive with `tar --xattrs` instead of `--acls`",
            ));
        }

        if let Kind::HardLink(first) = &mut entry.kind {
            *first = split(first)?.join(&b'/');
        }

        let parts = split(&entry.path)?;
        disk.reserve(4096 * parts.len(), &mut budget)?;
        let placed = omit_unsupported(place(&root, &parts, &entry.kind), &entry, &mut omissions);
        let Some(node) = placed.map_err(|error| parent_error(&entry, error))? else { continue };
        if let Kind::File(size) = entry.kind {
            let content = Content::open(&node, &entry.path, OFlags::WRONLY)?;
            content.set_len(size)?;
            let mut offset = 0;
            while offset < size {
                let (hole, data) = tar.skip_hole();
                let chunk = &mut buffer[..data.min(CHUNK as u64) as usize];
                tar.read_exact(chunk).map_err(|error| write_error(&entry, error))?;
                content.write_sparse(offset + hole, chunk, &mut budget)?;
                offset += hole + chunk.len() as u64;
            }
        }

        if !matches!(entry, Entry { kind: Kind::HardLink(_), .. }) {
            set_metadata(node, &entry, &mut omissions)?;
        }
    }

    let has_entries = tar.entries() > 0;
    if !tar.has_end_marker {
        return Err(Error::archive("it is truncated or corrupt: its end-of-archive marker is missing"));
    }

    let (mut source, digest) = tar.into_inner().finish();
    if head.ends_with(&padded(ANNOUNCEMENT)) && next(&mut source, 1)? != digest {
        return Err(Error::archive("its checksum does not match: it was damaged or changed after the export"));
    }

    // Zeroed blocks look like the end of the archive. Reading on also checks the checksum of a compression format.
    loop {
        match next(&mut source, 128)? {
            rest if rest.is_empty() && has_entries => return Ok(omissions),
            rest if rest.is_empty() => return Err(Error::archive("it has no entries")),
            rest if !is_zero(&rest) => {
                return Err(Error::archive("it is corrupt: data follows its end-of-archive marker"));
            }
            _ => {}
        }
    }
}

/// Applies GNU tar's escapes to xattr names, or reverses them. An equals sign would end the key of a PAX record.
fn translate_names(entry: &mut Entry, escapes: [(&str, &str); 2]) {
    for (name, _) in &mut entry.xattrs {
        let original = std::mem::take(name);
        let mut rest = original.as_slice();
        while !rest.is_empty() {
            let escape = escapes.iter().find(|(from, _)| rest.starts_with(from.as_bytes()));
            let (length, bytes) = escape.map_or((1, &rest[..1]), |(from, to)| (from.len(), to.as_bytes()));
            name.extend_from_slice(bytes);
            rest = &rest[length..];
        }
    }
}

/// Creates a file and its missing parents. It replaces an existing file, unless both are directories.
fn place(root: &Node, parts: &[&[u8]], kind: &Kind) -> Result<Node, Errno> {
    let Some((name, parents)) = parts.split_last() else {
        return if *kind == Kind::Directory { root.try_clone() } else { Err(Errno::ISDIR) };
    };
    let parent = match root.beneath(&parents.join(&b'/')) {
        Err(Errno::NOENT) => create_parents(root, parents),
        opened => opened,
    }?;
    place_in(root, &parent, name, kind)
}

fn create_parents(root: &Node, names: &[&[u8]]) -> Result<Node, Errno> {
    names.iter().try_fold(root.beneath(b"")?, |parent, name| match parent.beneath(name) {
        Err(Errno::NOENT) => {
            let created = place_in(root, &parent, name, &Kind::Directory)?;
            rustix::fs::chmod(created.proc_path(), rustix::fs::Mode::from_raw_mode(0o755)).map(|()| created)
        }
        opened => opened,
    })
}

fn place_in(root: &Node, parent: &Node, name: &[u8], kind: &Kind) -> Result<Node, Errno> {
    let name = c_string(name).map_err(|_| Errno::INVAL)?;
    match parent.child(&name)? {
        Some(old) if old.kind() == FileType::Directory && *kind == Kind::Directory => return Ok(old),
        Some(_) => remove_at(&parent.fd, &name)?,
        None => {}
    }

    let created = create(root, parent, &name, kind);
    // The entry of the parent usually comes first.
    set_mtime(parent, mtime(parent)).and(created)
}
