//! Unpacks one layer into an empty directory, converting OCI whiteouts to overlayfs whiteouts.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use image_io::create::stat_at;
use image_io::ids::{check_acl, check_owner, is_foreign_capability};
use image_io::lookup::proc_path;
use rustix::fs::{AtFlags, FileType, Gid, Mode, OFlags, Uid, XattrFlags};
use rustix::io::Errno;

use super::safe_path::{DirOpener, without_dot_dots};
use super::{Digests, Layer, UnpackStats};
use super::{c_string, components, remove_at};
use crate::archive::{Decoder, Entry, Kind, LimitedReader, Limits, TarReader, max_uncompressed_size, read_ahead};
use crate::content::{DiskBudget, VerifiedReader};
use crate::create::{self, open_dir, set_owner_and_mode, times};
use crate::error::{Error, Result};
use crate::hashing::{HashingReader, drain};
use crate::rootfs::is_whiteout;
use crate::xattr::{belongs_to_file, is_overlay, opaque_xattr, replace_device};

const COPY_BUFFER: usize = 256 << 10;
const WHITEOUT: &[u8] = b".wh.";
const OPAQUE: &[u8] = b".wh..wh..opq";
const WHITEOUT_META: &[u8] = b".wh..wh.";

/// Unpacks `layer` into the empty directory `into`, and checks its digests while reading if they are unverified.
///
/// # Errors
/// The [`Error`] names the invalid entry, the exceeded limit, or the mismatched digests. Files already written are left
/// in place, so the caller must remove `into`.
pub(crate) fn unpack_layer(layer: &Layer<'_>, into: &Path, limits: Limits) -> Result<UnpackStats> {
    let read_failed = |error| Error::io("read layer", layer.digest, error);
    let file = File::open(&layer.blob).map_err(|error| Error::io("open", layer.blob.display(), error))?;
    let limits = Limits { bytes: limits.bytes.min(max_uncompressed_size(layer.size)), ..limits };
    if layer.digests == Digests::Verified {
        let content = LimitedReader::new(Decoder::detect(file).map_err(read_failed)?, limits.bytes, "bytes");
        let (entries, rest) = unpack(TarReader::new(content, limits), layer, into)?;
        return Ok(UnpackStats { entries, bytes: rest.bytes_read() });
    }

    let mut source = VerifiedReader::new(file, layer.digest, layer.size);
    let decoder = Decoder::detect(&mut source).map_err(read_failed)?;

    // For an uncompressed layer, verifying the blob's digest also verifies the diff ID.
    let is_plain = decoder.is_plain() && layer.digest == layer.diff_id;
    let limited = LimitedReader::new(decoder, limits.bytes, "bytes");
    let unpacked = read_ahead(limited, |content| -> Result<_> {
        if is_plain {
            return Ok((unpack(TarReader::new(content, limits), layer, into)?.0, (layer.diff_id, layer.size)));
        }
        let (entries, content) = unpack(TarReader::new(HashingReader::new(content), limits), layer, into)?;
        Ok((entries, content.finish()))
    });

    let (entries, (diff_id, size)) = unpacked.map_err(read_failed)??;
    // The digest is verified at the end of the blob.
    drain(&mut source).map_err(read_failed)?;
    oci::verify(&format!("layer {} uncompressed", layer.digest), &layer.diff_id, size, &diff_id, size)?;
    Ok(UnpackStats { entries, bytes: size })
}

/// Unpacks all entries and drains the underlying reader. Returns the number of entries and the reader.
fn unpack<R: Read>(mut tar: TarReader<R>, layer: &Layer<'_>, into: &Path) -> Result<(u64, R)> {
    let root = rustix::fs::open(into, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
        .map_err(|error| Error::io("open", into.display(), error))?;
    // If the layer has no entry for the root, the root inherits owner and mode from the layer below, or defaults to
    // root:root and 0755.
    let mut writer = LayerWriter::new(DirOpener::new(root, layer.parents), into);
    writer.inherit_root(layer.parents)?;
    while let Some(entry) = tar.next_entry()? {
        writer.apply(&fit_user_namespace(neutralize(entry)), &mut tar)?;
    }
    writer.dirs.close_parent()?;

    let entries = tar.entries();
    let mut rest = tar.into_inner();
    drain(&mut rest).map_err(|error| Error::io("read layer", layer.digest, error))?;
    Ok((entries, rest))
}

/// Makes an entry harmless. Docker unpacks all of these, and published images contain them.
fn neutralize(mut entry: Entry) -> Entry {
    entry.path = without_dot_dots(&entry.path);
    if let Kind::HardLink(target) = &mut entry.kind {
        *target = without_dot_dots(target);
    }

    // These xattrs would let a layer redirect lookups.
    entry.xattrs.retain(|(name, _)| !is_overlay(name));

    // An empty file still hides a file of a lower layer, and can be the target of a hard link. Device 0:0 is a
    // whiteout, which a layer can also create by name.
    if entry.kind.is_forbidden_device() && entry.kind != Kind::CharDevice(0, 0) {
        entry.kind = Kind::File(0);
    }

    // Docker resets a time that is negative or overflows 64-bit nanoseconds.
    if !(0..=i64::MAX / 1_000_000_000).contains(&entry.mtime.0) {
        entry.mtime = (0, 0);
    }
    entry
}

/// Replaces what only the host's root can create. Anyone can create a whiteout.
fn fit_user_namespace(mut entry: Entry) -> Entry {
    if sys::userns::is_initial() {
        return entry;
    }

    entry.xattrs.retain(|xattr| !is_foreign_capability(xattr));
    if entry.kind != Kind::CharDevice(0, 0) {
        replace_device(&mut entry);
    }
    entry
}

fn check_ids(entry: &Entry) -> Result<()> {
    check_owner(entry.uid, entry.gid)
        .and_then(|()| entry.xattrs.iter().try_for_each(check_acl))
        .map_err(|error| unpack_error(entry, error))
}

struct LayerWriter<'a> {
    dirs: DirOpener,
    contents: ContentWriter<'a>,
}

/// Writes file contents, and fails if the disk of `into` runs low on space.
struct ContentWriter<'a> {
    into: &'a Path,
    disk_budget: DiskBudget,
    buffer: Vec<u8>,
}

impl ContentWriter<'_> {
    fn copy(&mut self, entry: &Entry, content: &mut impl Read, mut file: &File) -> Result<()> {
        loop {
            let count = match content.read(&mut self.buffer) {
                Ok(0) => return Ok(()),
                Ok(count) => count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(Error::io("read content of", String::from_utf8_lossy(&entry.path), error)),
            };
            self.disk_budget.consume(file, self.into, count as u64)?;
            file.write_all(&self.buffer[..count]).map_err(|error| unpack_error(entry, error))?;
        }
    }
}

impl<'a> LayerWriter<'a> {
    fn new(dirs: DirOpener, into: &'a Path) -> Self {
        LayerWriter {
            dirs,
            contents: ContentWriter { into, disk_budget: DiskBudget::default(), buffer: vec![0; COPY_BUFFER] },
        }
    }

    fn inherit_root(&self, parents: &[std::path::PathBuf]) -> Result<()> {
        let root = self.dirs.root();
        let (mode, uid, gid) = match parents.first() {
            Some(parent) => {
                let stat = rustix::fs::stat(parent).map_err(|error| Error::io("stat", parent.display(), error))?;
                (stat.st_mode & 0o7777, stat.st_uid, stat.st_gid)
            }
            None => (0o755, 0, 0),
        };
        set_owner_and_mode(root, Some((Uid::from_raw(uid), Gid::from_raw(gid))), mode)
            .map_err(|error| Error::io("set the owner of", "the layer's root", error))
    }

    fn apply(&mut self, entry: &Entry, content: &mut impl Read) -> Result<()> {
        let parts = components(&entry.path)?;
        let Some((name, dirs)) = parts.split_last() else {
            return self.apply_root(entry);
        };
        if name.starts_with(WHITEOUT) {
            return self.whiteout(entry, dirs, name);
        }

        check_ids(entry)?;
        let name = c_string(name)?;
        let existing = self.remove_existing(entry, dirs, &name)?;
        if let Kind::HardLink(target) = &entry.kind {
            return self.hard_link(entry, target, dirs, &name);
        }

        let parent = self.dirs.parent(&entry.path, dirs)?;
        let created = match &entry.kind {
            Kind::Directory => create_dir(parent, &name, entry, existing),
            Kind::File(_) => {
                create_file(parent, &name, entry, |file| self.contents.copy(entry, content, file))?;
                Ok(())
            }
            _ => create_special(parent, &name, entry),
        };
        created.map_err(|error| unpack_error(entry, error))
    }

    fn apply_root(&mut self, entry: &Entry) -> Result<()> {
        if entry.kind != Kind::Directory {
            return Ok(());
        }

        check_ids(entry)?;
        self.dirs.close_parent()?;
        let root = self.dirs.root();
        apply_metadata(root, entry)
            .and_then(|()| rustix::fs::futimens(root, &times(entry.mtime)))
            .map_err(|error| unpack_error(entry, error))
    }

    /// Removes whatever an earlier entry created at `name`, unless both entries are directories.
    fn remove_existing(&mut self, entry: &Entry, dirs: &[&[u8]], name: &CString) -> Result<Existing> {
        let parent = self.dirs.parent(&entry.path, dirs)?;
        let Some(old) = stat_at(parent, name).map_err(|error| unpack_error(entry, error))? else {
            return Ok(Existing::Nothing);
        };
        let is_dir = FileType::from_raw_mode(old.st_mode) == FileType::Directory;
        if is_dir && entry.kind == Kind::Directory {
            return Ok(Existing::Directory);
        }

        if let Kind::HardLink(target) = &entry.kind
            && components(target)?.split_last() == Some((&name.to_bytes(), dirs))
        {
            return Err(Error::entry(&entry.path, "it is a hard link to itself"));
        }

        remove_at(parent, name).map_err(|error| unpack_error(entry, error))?;
        self.dirs.close_parent()?;
        Ok(if is_whiteout(&old) { Existing::Whiteout } else { Existing::Nothing })
    }

    fn whiteout(&mut self, entry: &Entry, dirs: &[&[u8]], name: &[u8]) -> Result<()> {
        let parent = self.dirs.parent(&entry.path, dirs)?;
        if name == OPAQUE {
            return set_opaque(parent).map_err(|error| unpack_error(entry, error));
        }

        if name.starts_with(WHITEOUT_META) {
            // AUFS metadata. The layer format reserves this prefix, and Docker skips such entries.
            return Ok(());
        }

        let hidden = &name[WHITEOUT.len()..];
        if matches!(hidden, b"" | b"." | b"..") {
            return Err(Error::entry(&entry.path, "the whiteout has no valid target name"));
        }

        let hidden = c_string(hidden)?;
        let result = match stat_at(parent, &hidden).map_err(|error| unpack_error(entry, error))? {
            None => rustix::fs::mknodat(parent, &hidden, FileType::CharacterDevice, Mode::empty(), 0),
            // Whiteouts only hide entries of lower layers. This layer's directory stays, but is made opaque.
            Some(current) if FileType::from_raw_mode(current.st_mode) == FileType::Directory => {
                open_dir(parent, &hidden).and_then(|dir| set_opaque(&dir))
            }
            Some(_) => Ok(()),
        };
        result.map_err(|error| unpack_error(entry, error))
    }

    fn hard_link(&mut self, entry: &Entry, target: &[u8], dirs: &[&[u8]], name: &CString) -> Result<()> {
        let target_parts = components(target)?;
        let Some((target_name, target_dirs)) = target_parts.split_last() else {
            return Err(Error::entry(&entry.path, "it is a hard link to the root"));
        };
        let from = self.dirs.open_existing(&entry.path, target_dirs)?;
        let target_name = c_string(target_name)?;
        let parent = self.dirs.parent(&entry.path, dirs)?;

        rustix::fs::linkat(&from, &target_name, parent, name, AtFlags::empty()).map_err(|error| {
            let target = String::from_utf8_lossy(target);
            let reason = match error {
                Errno::NOENT => format!("its link target {target:?} is not in the layer"),
                Errno::PERM => format!("its link target {target:?} is a directory"),
                other => format!("cannot create a hard link to {target:?}: {other}"),
            };
            Error::entry(&entry.path, reason)
        })?;
        update_linked_file(parent, name, entry).map_err(|error| unpack_error(entry, error))
    }
}

/// The kind of file that previously existed at an entry's path.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Existing {
    Nothing,
    Whiteout,
    Directory,
}

fn create_dir(parent: &OwnedFd, name: &CStr, entry: &Entry, existing: Existing) -> Result<(), Errno> {
    if existing != Existing::Directory {
        rustix::fs::mkdirat(parent, name, Mode::RWXU)?;
    }
    let dir = open_dir(parent, name)?;
    if existing == Existing::Whiteout {
        set_opaque(&dir)?;
    }
    apply_metadata(&dir, entry)?;
    rustix::fs::futimens(&dir, &times(entry.mtime))
}

fn create_file(parent: &OwnedFd, name: &CStr, entry: &Entry, fill: impl FnOnce(&File) -> Result<()>) -> Result<()> {
    let file = create::file(parent, name).map_err(|error| unpack_error(entry, error))?;
    fill(&file)?;
    apply_metadata(&file, entry)
        .and_then(|()| rustix::fs::futimens(&file, &times(entry.mtime)))
        .map_err(|error| unpack_error(entry, error))
}

/// Creates a symlink, FIFO or device.
fn create_special(parent: &OwnedFd, name: &CStr, entry: &Entry) -> Result<(), Errno> {
    create::special(parent, name, &entry.kind, Mode::empty())?;
    apply_metadata_at(parent, name, entry)
}

/// Gives a regular file the owner and mode in the entry of a hard link to it, as Docker does.
fn update_linked_file(parent: &OwnedFd, name: &CStr, entry: &Entry) -> Result<(), Errno> {
    let file = rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)?;
    let is_unchanged = (file.st_uid, file.st_gid, file.st_mode & 0o7777) == (entry.uid, entry.gid, entry.mode);

    // A needless chown would clear capabilities, and chmod would follow a symlink (CVE-2021-32760).
    if is_unchanged || FileType::from_raw_mode(file.st_mode) != FileType::RegularFile {
        return Ok(());
    }
    apply_metadata_at(parent, name, entry)
}

/// Sets the metadata by path, because it cannot be set through a descriptor for special files. This is safe because no
/// other process writes to the directory.
fn apply_metadata_at(parent: &OwnedFd, name: &CStr, entry: &Entry) -> Result<(), Errno> {
    let (uid, gid) = owner(entry);
    rustix::fs::chownat(parent, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW)?;
    if !matches!(entry.kind, Kind::Symlink(_)) {
        rustix::fs::chmodat(parent, name, Mode::from_raw_mode(entry.mode), AtFlags::empty())?;
    }

    set_xattrs(entry, |key, value| rustix::fs::lsetxattr(proc_path(parent, name), key, value, XattrFlags::empty()))?;
    rustix::fs::utimensat(parent, name, &times(entry.mtime), AtFlags::SYMLINK_NOFOLLOW)
}

/// Sets the owner, mode and xattrs, in that order, because chown clears setuid bits and file capabilities.
fn apply_metadata(fd: impl AsFd, entry: &Entry) -> Result<(), Errno> {
    set_owner_and_mode(&fd, Some(owner(entry)), entry.mode)?;
    set_xattrs(entry, |key, value| rustix::fs::fsetxattr(&fd, key, value, XattrFlags::empty()))
}

/// Sets the xattrs, except those that Linux cannot store, such as `user.*` on a symlink or `com.apple.*`. Fails if only
/// the file system lacks support, because the image would silently lose its capabilities and ACLs.
fn set_xattrs(entry: &Entry, set: impl Fn(&[u8], &[u8]) -> Result<(), Errno>) -> Result<(), Errno> {
    entry.xattrs.iter().try_for_each(|(key, value)| match set(key, value) {
        Err(Errno::PERM) => Ok(()),
        Err(Errno::NOTSUP) if !belongs_to_file(key) => Ok(()),
        result => result,
    })
}

fn owner(entry: &Entry) -> (Uid, Gid) {
    (Uid::from_raw(entry.uid), Gid::from_raw(entry.gid))
}

fn set_opaque(dir: &OwnedFd) -> Result<(), Errno> {
    rustix::fs::fsetxattr(dir, opaque_xattr(), b"y", XattrFlags::empty())
}

fn unpack_error(entry: &Entry, error: impl Into<io::Error>) -> Error {
    Error::io("unpack", String::from_utf8_lossy(&entry.path), error)
}
