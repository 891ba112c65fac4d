//! The files and directories that a project bind-mounts, as a stack's secrets store them for a remote daemon.
//!
//! The secret of a file holds its content. That of a directory holds `MAGIC`, the number of entries, and the entries,
//! parents first. An entry is its type, mode, UID and GID, then its path and its content, each after its length. All
//! numbers are 32 bits, little-endian. Unlike a tar archive, this has no times, so equal trees are equal secrets.

use std::collections::BTreeMap;

use crate::{SecretFile, SecretSpec};

/// The label of a secret that holds a project's file or directory.
pub const LABEL: &str = "io.orca.project-file";
/// The bit of [`FileTarget::mode`](crate::FileTarget::mode) that marks a directory (`S_IFDIR`).
pub const DIRECTORY_MODE: u32 = 0o040_000;
/// The maximum number of entries in a directory and its subdirectories.
pub const ENTRIES_MAX: usize = 1000;

/// Names the format and its version.
const MAGIC: &[u8] = b"orca-tree-1\n";
/// The memory that a tmpfs needs for an entry in addition to its content, in bytes.
const ENTRY_OVERHEAD: usize = 4096;

impl SecretFile {
    /// Returns whether the secret holds a directory, which the node unpacks.
    pub fn is_directory(&self) -> bool {
        self.file.mode & DIRECTORY_MODE != 0 && !self.template
    }
}

impl SecretSpec {
    /// Returns whether the secret holds a file or directory that a project bind-mounts.
    pub fn is_project_file(&self) -> bool {
        self.labels.contains_key(LABEL)
    }
}

/// The type of an entry. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    File = 0,
    Directory = 1,
    Symlink = 2,
}

/// The permission bits and the owner of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Access {
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
}

impl Access {
    /// Returns the access that the copy of a file gets. It belongs to root if the owner makes no difference to a
    /// reader, so that a deployment by another user or from another machine changes nothing.
    pub fn of_copy(mode: u32, uid: u32, gid: u32) -> Self {
        let mode = mode & 0o777;
        let read_and_execute = |shift: u32| (mode >> shift) & 0o5;
        if read_and_execute(6) == read_and_execute(0) && read_and_execute(3) == read_and_execute(0) {
            return Self { mode, uid: 0, gid: 0 };
        }
        Self { mode, uid, gid }
    }
}

/// A file, subdirectory or symbolic link in a directory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Entry<'a> {
    pub kind: Kind,
    pub access: Access,
    /// The path relative to the directory.
    pub path: &'a [u8],
    /// The content of a file, or the target of a link.
    pub content: &'a [u8],
}

/// The directory does not fit into a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooLarge;

/// Encodes a directory.
#[derive(Default)]
pub struct Encoder {
    count: usize,
    entries: Vec<u8>,
}

impl Encoder {
    /// Adds an entry, whose parent must have been added.
    ///
    /// # Errors
    /// Fails beyond [`ENTRIES_MAX`] or [`SecretSpec::MAX_SIZE`].
    pub fn push(&mut self, entry: &Entry<'_>) -> Result<(), TooLarge> {
        let Access { mode, uid, gid } = entry.access;
        for number in [entry.kind as u32, mode, uid, gid] {
            self.entries.extend(number.to_le_bytes());
        }
        for bytes in [entry.path, entry.content] {
            self.entries.extend(u32::try_from(bytes.len()).map_err(|_| TooLarge)?.to_le_bytes());
            self.entries.extend_from_slice(bytes);
        }
        self.count += 1;

        let size = MAGIC.len() + size_of::<u32>() + self.entries.len();
        if self.count > ENTRIES_MAX || size > SecretSpec::MAX_SIZE {
            return Err(TooLarge);
        }
        Ok(())
    }

    /// Returns the content of the secret.
    pub fn finish(self) -> Vec<u8> {
        [MAGIC, (self.count as u32).to_le_bytes().as_slice(), self.entries.as_slice()].concat()
    }
}

/// Decodes a directory. Returns `None` if the data is malformed, or an entry is not directly inside the directory or
/// one of its earlier subdirectories. Creating the entries in order therefore follows no symbolic link.
pub fn decode(data: &[u8]) -> Option<Vec<Entry<'_>>> {
    let (count, mut reader) = read_header(data)?;
    let mut kinds: BTreeMap<&[u8], Kind> = BTreeMap::new();
    let mut entries = Vec::new();
    for _ in 0..count {
        let entry = reader.entry()?;
        let (has_parent, name) = match entry.path.iter().rposition(|byte| *byte == b'/') {
            Some(at) => (kinds.get(&entry.path[..at]) == Some(&Kind::Directory), &entry.path[at + 1..]),
            None => (true, entry.path),
        };

        if !has_parent || matches!(name, b"" | b"." | b"..") || kinds.insert(entry.path, entry.kind).is_some() {
            return None;
        }
        entries.push(entry);
    }
    reader.0.is_empty().then_some(entries)
}

/// Estimates the memory that an encoded directory needs once it is unpacked, in bytes.
pub fn unpacked_size(data: &[u8]) -> usize {
    read_header(data).map_or(0, |(count, _)| data.len() + count * ENTRY_OVERHEAD)
}

/// Returns the number of entries, and a reader that is at the first one.
fn read_header(data: &[u8]) -> Option<(usize, Reader<'_>)> {
    let mut reader = Reader(data.strip_prefix(MAGIC)?);
    let count = reader.number()? as usize;
    (count <= ENTRIES_MAX).then_some((count, reader))
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn number(&mut self) -> Option<u32> {
        let (number, rest) = self.0.split_first_chunk::<4>()?;
        self.0 = rest;
        Some(u32::from_le_bytes(*number))
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.number()? as usize;
        let (bytes, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(bytes)
    }

    fn entry(&mut self) -> Option<Entry<'a>> {
        let number = self.number()?;
        let kind = [Kind::File, Kind::Directory, Kind::Symlink].into_iter().find(|kind| *kind as u32 == number)?;
        let access = Access { mode: self.number()? & 0o777, uid: self.number()?, gid: self.number()? };
        Some(Entry { kind, access, path: self.bytes()?, content: self.bytes()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(kind: Kind, path: &str) -> Entry<'_> {
        Entry { kind, access: Access { mode: 0o750, uid: 1, gid: 2 }, path: path.as_bytes(), content: b"x" }
    }

    fn encode(entries: &[Entry<'_>]) -> Vec<u8> {
        let mut encoder = Encoder::default();
        for entry in entries {
            encoder.push(entry).unwrap();
        }
        encoder.finish()
    }

    #[test]
    fn stored_form_is_stable() {
        let stored = b"orca-tree-1\n\x01\0\0\0\x02\0\0\0\xe8\x01\0\0\x01\0\0\0\x02\0\0\0\x01\0\0\0a\x01\0\0\0x";
        assert_eq!(encode(&[entry(Kind::Symlink, "a")]), stored);
    }

    #[test]
    fn only_whole_trees_decode() {
        let entries = [entry(Kind::Directory, "a"), entry(Kind::File, "a/b"), entry(Kind::Symlink, "c")];
        let data = encode(&entries);
        assert!(decode(&data).unwrap() == entries);

        for length in 0..data.len() {
            assert!(decode(&data[..length]).is_none(), "{length}");
        }
    }

    #[test]
    fn entries_stay_inside_the_directory() {
        for path in ["", "/etc", "..", "../x", "dir/..", "dir//x", "link/x", "link", "missing/x"] {
            let data = encode(&[entry(Kind::Directory, "dir"), entry(Kind::Symlink, "link"), entry(Kind::File, path)]);
            assert!(decode(&data).is_none(), "{path}");
        }
    }

    #[test]
    fn owner_is_kept_only_if_it_matters() {
        for (mode, uid) in [(0o644, 0), (0o775, 0), (0o600, 1000), (0o640, 1000), (0o744, 1000)] {
            assert_eq!(Access::of_copy(mode | 0o4000, 1000, 1000), Access { mode, uid, gid: uid });
        }
    }
}
