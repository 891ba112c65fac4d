//! Trees: the JSON listing of one directory, sorted by name. Nodes are parsed one at a time, to save memory.
//!
//! Fields that start with `orca_` hold what restic cannot express, and restic ignores them.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use image_io::archive::{Entry, Kind};
use jiff::Timestamp;
use rustix::fs::{Stat, major, makedev, minor};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use volume::exact::ChangeMarks;

use super::escape::{escape, unescape};
use crate::error::Error;
use crate::id::Id;

const START: &[u8] = br#"{"nodes":["#;
const END: &[u8] = b"]}\n";

/// The size of the blob of zeros that stands for holes.
pub const HOLE_BYTES: u64 = 8 << 20;
/// The ID of that blob. Computing it would take longer than a backup of a few unchanged files.
pub const HOLE: Id = Id([
    0x2d, 0xae, 0xb1, 0xf3, 0x60, 0x95, 0xb4, 0x4b, 0x31, 0x84, 0x10, 0xb3, 0xf4, 0xe8, 0xb5, 0xd9, 0x89, 0xdc, 0xc7,
    0xbb, 0x02, 0x3d, 0x14, 0x26, 0xc4, 0x92, 0xda, 0xb0, 0xa3, 0x05, 0x3e, 0x74,
]);

/// The years 1 to 9999, which Go can parse, less a margin for time zones.
const EARLIEST_SECOND: i64 = -62_135_000_000;
const LATEST_SECOND: i64 = 253_402_000_000;

/// Setuid, setgid and sticky, in Linux and in Go's `fs.FileMode`.
const SPECIAL_MODES: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeKind {
    #[default]
    File,
    Dir,
    Symlink,
    Dev,
    Chardev,
    Fifo,
}

#[derive(Serialize, Deserialize)]
struct Attribute {
    name: String,
    /// Base64.
    value: Option<String>,
    /// Base64, for a name that is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    orca_name: Option<String>,
}

/// A file of any kind.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Node {
    /// Escaped like a string of Go.
    name: String,
    #[serde(rename = "type")]
    pub kind: NodeKind,
    mode: u32,
    mtime: Timestamp,
    #[serde(skip_deserializing)]
    atime: Timestamp,
    pub ctime: Timestamp,
    uid: u32,
    gid: u32,
    pub inode: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub device_id: u64,
    /// The total size of `content`.
    pub size: u64,
    pub links: u64,
    #[serde(skip_serializing_if = "String::is_empty")]
    linktarget: String,
    /// Base64, for a target that is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    linktarget_raw: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    extended_attributes: Vec<Attribute>,
    #[serde(skip_serializing_if = "is_zero")]
    device: u64,
    pub content: Option<Vec<Id>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subtree: Option<Id>,
    #[serde(skip_serializing_if = "Option::is_none")]
    orca_mtime: Option<(i64, u32)>,
    /// Holes that `content` omits: the position in `content` that each precedes, and its size.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub orca_holes: Vec<(usize, u64)>,
    /// Whether the files of `subtree` belong to the directory that contains this node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub orca_part: bool,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Returns the nearest time that restic can read.
pub fn timestamp((seconds, nanoseconds): (i64, u32)) -> Timestamp {
    let seconds = i128::from(seconds.clamp(EARLIEST_SECOND, LATEST_SECOND));
    Timestamp::from_nanosecond(seconds * 1_000_000_000 + i128::from(nanoseconds)).unwrap_or_default()
}

/// Returns bytes as text, and also as Base64 if they are not UTF-8.
fn encode_text(bytes: &[u8]) -> (String, Option<String>) {
    (String::from_utf8_lossy(bytes).into_owned(), str::from_utf8(bytes).is_err().then(|| BASE64_STANDARD.encode(bytes)))
}

fn decode_text(text: &str, exact: Option<&String>) -> Result<Vec<u8>, Error> {
    exact.map_or_else(|| Ok(text.as_bytes().to_vec()), |exact| BASE64_STANDARD.decode(exact).map_err(|_| malformed()))
}

pub fn malformed() -> Error {
    Error::damaged("a directory in the snapshot is malformed")
}

impl Node {
    /// Describes `entry` without its content. Every name of a file has a full node, so it must not be a hard link.
    pub fn new(name: &[u8], entry: &Entry) -> Self {
        let (kind, type_bits, device): (NodeKind, u32, u64) = match entry.kind {
            Kind::File(_) | Kind::HardLink(_) => (NodeKind::File, 0, 0),
            Kind::Directory => (NodeKind::Dir, 1 << 31, 0),
            Kind::Symlink(_) => (NodeKind::Symlink, 1 << 27, 0),
            Kind::Fifo => (NodeKind::Fifo, 1 << 25, 0),
            Kind::BlockDevice(major, minor) => (NodeKind::Dev, 1 << 26, makedev(major, minor)),
            Kind::CharDevice(major, minor) => (NodeKind::Chardev, (1 << 26) | (1 << 21), makedev(major, minor)),
        };
        let special: u32 = SPECIAL_MODES.iter().filter(|(linux, _)| entry.mode & linux != 0).map(|(_, go)| go).sum();
        let (linktarget, linktarget_raw) = match &entry.kind {
            Kind::Symlink(target) => encode_text(target),
            _ => (String::new(), None),
        };
        let attributes = entry.xattrs.iter().map(|(name, value)| {
            let (name, orca_name) = encode_text(name);
            Attribute { name, value: Some(BASE64_STANDARD.encode(value)), orca_name }
        });

        Self {
            name: escape(name),
            kind,
            mode: type_bits | special | (entry.mode & 0o777),
            mtime: timestamp(entry.mtime),
            atime: timestamp(entry.mtime),
            uid: entry.uid,
            gid: entry.gid,
            size: if let Kind::File(size) = entry.kind { size } else { 0 },
            links: 1,
            linktarget,
            linktarget_raw,
            extended_attributes: attributes.collect(),
            device,
            orca_mtime: (!(EARLIEST_SECOND..=LATEST_SECOND).contains(&entry.mtime.0)).then_some(entry.mtime),
            ..Self::default()
        }
    }

    /// Describes a file that exists only in the snapshot.
    pub fn synthetic(name: &str, kind: Kind, mode: u32) -> Self {
        let entry = Entry { path: Vec::new(), kind, mode, uid: 0, gid: 0, mtime: (0, 0), xattrs: Vec::new() };
        Self::new(name.as_bytes(), &entry)
    }

    /// Describes a part of a directory that is too large for one tree. restic restores it as a subdirectory. All files
    /// of such a directory are in parts, so the name cannot collide.
    pub fn part(number: usize, tree: Id) -> Self {
        let directory = Self::synthetic(&format!("orca-part-{number:010}"), Kind::Directory, 0o700);
        Self { subtree: Some(tree), orca_part: true, ..directory }
    }

    /// Reverses [`Self::new`].
    pub fn entry(&self, path: Vec<u8>) -> Result<Entry, Error> {
        let kind = match self.kind {
            NodeKind::File => Kind::File(self.full_size()),
            NodeKind::Dir => Kind::Directory,
            NodeKind::Symlink => Kind::Symlink(decode_text(&self.linktarget, self.linktarget_raw.as_ref())?),
            NodeKind::Fifo => Kind::Fifo,
            NodeKind::Dev => Kind::BlockDevice(major(self.device), minor(self.device)),
            NodeKind::Chardev => Kind::CharDevice(major(self.device), minor(self.device)),
        };

        let mut xattrs = Vec::new();
        for Attribute { name, value, orca_name } in &self.extended_attributes {
            xattrs.push((decode_text(name, orca_name.as_ref())?, decode_text("", value.as_ref())?));
        }

        Ok(Entry { path, kind, mode: self.permissions(), uid: self.uid, gid: self.gid, mtime: self.modified(), xattrs })
    }

    pub fn name(&self) -> Vec<u8> {
        unescape(&self.name).unwrap_or_else(|| self.name.clone().into_bytes())
    }

    /// Returns the file's size, including omitted holes.
    pub fn full_size(&self) -> u64 {
        self.orca_holes.iter().fold(self.size, |size, (_, hole)| size.saturating_add(*hole))
    }

    /// Returns whether the file's content cannot have changed since `old`. A program cannot set the ctime.
    pub fn is_unchanged(&self, old: &Self) -> bool {
        self.kind == old.kind && self.marks() == old.marks()
    }

    /// Returns whether this node of a regular file is still complete and right for the file with `stat`.
    ///
    /// A change of an xattr changes the ctime. A node with xattrs may lack some, which only reading them shows.
    pub fn describes(&self, stat: &Stat) -> bool {
        self.marks() == ChangeMarks::of(stat)
            && (self.uid, self.gid) == (stat.st_uid, stat.st_gid)
            && self.permissions() == stat.st_mode & 0o7777
            && self.links == 1
            && self.extended_attributes.is_empty()
    }

    pub fn marks(&self) -> ChangeMarks {
        ChangeMarks { inode: self.inode, size: self.full_size(), mtime: self.modified(), ctime: split(self.ctime) }
    }

    pub fn blobs(&self) -> &[Id] {
        self.content.as_deref().unwrap_or_default()
    }

    /// Returns the mode as Linux has it, without the type.
    fn permissions(&self) -> u32 {
        let special: u32 = SPECIAL_MODES.iter().filter(|(_, go)| self.mode & go != 0).map(|(linux, _)| linux).sum();
        special | (self.mode & 0o777)
    }

    fn modified(&self) -> (i64, u32) {
        self.orca_mtime.unwrap_or_else(|| split(self.mtime))
    }
}

/// Reverses [`timestamp`].
fn split(time: Timestamp) -> (i64, u32) {
    let nanoseconds = time.subsec_nanosecond();
    (time.as_second() - i64::from(nanoseconds < 0), nanoseconds.rem_euclid(1_000_000_000).cast_unsigned())
}

/// The nodes of a tree that have not been read yet.
pub struct Tree {
    json: Vec<u8>,
    /// Where the latest node starts.
    start: usize,
    position: usize,
}

impl Tree {
    pub fn new(json: Vec<u8>) -> Result<Self, Error> {
        if json.starts_with(START) { Ok(Self { json, start: 0, position: START.len() }) } else { Err(malformed()) }
    }

    /// Parses the next node as `T`, which may have only some of the fields.
    pub fn next_node<T: DeserializeOwned>(&mut self) -> Result<Option<T>, Error> {
        match self.json.get(self.position) {
            Some(b']') => return Ok(None),
            Some(b',') => self.position += 1,
            _ => {}
        }

        let mut values = serde_json::Deserializer::from_slice(&self.json[self.position..]).into_iter::<T>();
        let node = values.next().and_then(Result::ok).ok_or_else(malformed)?;
        self.start = self.position;
        self.position += values.byte_offset();
        Ok(Some(node))
    }

    pub fn json(&self) -> &[u8] {
        &self.json
    }

    /// Returns the encoding of the node that was just parsed.
    pub fn last_json(&self) -> &[u8] {
        &self.json[self.start..self.position]
    }
}

/// Encodes a tree from nodes in ascending order.
pub struct TreeBuilder(Vec<u8>);

impl Default for TreeBuilder {
    fn default() -> Self {
        Self(START.to_vec())
    }
}

impl TreeBuilder {
    /// Returns the size of the nodes so far.
    pub fn bytes(&self) -> usize {
        self.0.len() - START.len()
    }

    /// Adds the JSON of a [`Node`].
    pub fn push(&mut self, node: &[u8]) {
        if self.bytes() > 0 {
            self.0.push(b',');
        }
        self.0.extend_from_slice(node);
    }

    pub fn finish(mut self) -> Vec<u8> {
        self.0.extend_from_slice(END);
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hole_is_the_blob_of_zeros() {
        assert_eq!(HOLE, Id::of(&vec![0; HOLE_BYTES as usize]));
    }

    #[test]
    fn times_before_and_after_the_epoch_are_kept() {
        for time in [(-2, 1), (-1, 999_999_999), (-1, 0), (0, 0), (1_800_000_000, 5)] {
            assert_eq!(split(timestamp(time)), time);
        }
    }
}
