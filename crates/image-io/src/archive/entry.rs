//! The metadata of an archive entry.

/// The file type of an archive entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    Directory,
    /// A regular file with its size in bytes.
    File(u64),
    /// A symlink with its target, which is not validated.
    Symlink(Vec<u8>),
    /// A hard link to the earlier entry with this path.
    HardLink(Vec<u8>),
    Fifo,
    CharDevice(u32, u32),
    BlockDevice(u32, u32),
}

/// The path and metadata of an archive entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The path as stored in the archive. It is untrusted and not yet validated.
    pub path: Vec<u8>,
    pub kind: Kind,
    /// Permission bits, including setuid, setgid and sticky.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    /// Modification time as seconds and nanoseconds since the Unix epoch.
    pub mtime: (i64, u32),
    /// Extended attributes as pairs of name (such as `security.capability`) and value.
    pub xattrs: Vec<(Vec<u8>, Vec<u8>)>,
}

/// Character devices that grant no privileges: null, zero, full, random, urandom, tty, console and ptmx (see Linux's
/// `devices.txt`). Root filesystems built by distributions contain them.
const ALLOWED_DEVICES: [(u32, u32); 8] = [(1, 3), (1, 5), (1, 7), (1, 8), (1, 9), (5, 0), (5, 1), (5, 2)];

impl Kind {
    /// Returns whether this is a device node that archives may not create, such as a disk, memory, or 0:0 (the
    /// overlayfs whiteout).
    pub fn is_forbidden_device(&self) -> bool {
        match self {
            Kind::CharDevice(major, minor) => !ALLOWED_DEVICES.contains(&(*major, *minor)),
            Kind::BlockDevice(..) => true,
            _ => false,
        }
    }
}
