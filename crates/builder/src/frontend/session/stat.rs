//! Converts file metadata from and to the file transfer protocol, whose modes are Go's `fs.FileMode`. Pure.

use crate::frontend::proto::session::Stat;
use crate::layer::{ContextEntry, ContextKind};

const DIRECTORY: u32 = 1 << 31;
const SYMLINK: u32 = 1 << 27;
/// Devices, FIFOs, sockets and irregular files.
const SPECIAL: u32 = (1 << 26) | (1 << 25) | (1 << 24) | (1 << 21) | (1 << 19);
/// The setuid, setgid and sticky bits in Go and in Unix.
const MODE_BITS: [(u32, u32); 3] = [(1 << 23, 0o4000), (1 << 22, 0o2000), (1 << 20, 0o1000)];
const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// Returns the context entry of a client's file, owned by root. Returns `None` for a file that `COPY` never copies.
pub fn to_entry(stat: Stat) -> Option<ContextEntry> {
    let kind = match stat.mode {
        mode if mode & SPECIAL != 0 => return None,
        mode if mode & DIRECTORY != 0 => ContextKind::Directory,
        mode if mode & SYMLINK != 0 => ContextKind::Symlink(stat.target),
        _ if stat.target.is_empty() => ContextKind::File(stat.size),
        _ => ContextKind::HardLink(stat.target),
    };

    let bits = MODE_BITS.iter().filter(|(go, _)| stat.mode & go != 0);
    let mode = bits.fold(stat.mode & 0o777, |mode, (_, unix)| mode | unix);
    let xattrs = stat.xattrs.into_iter().map(|(name, value)| (name.into_bytes(), value)).collect();
    let mtime = stat.mtime_nanos.div_euclid(NANOS_PER_SECOND);
    Some(ContextEntry { path: stat.path, kind, mode, uid: 0, gid: 0, mtime, xattrs })
}

/// Returns the metadata with which the client creates `entry` at `path`.
pub fn from_entry(path: Vec<u8>, entry: &ContextEntry) -> Stat {
    let (kind, size, target) = match &entry.kind {
        ContextKind::Directory => (DIRECTORY, 0, Vec::new()),
        ContextKind::File(size) => (0, *size, Vec::new()),
        ContextKind::Symlink(target) => (SYMLINK, 0, target.clone()),
        ContextKind::HardLink(target) => (0, 0, target.clone()),
    };

    let bits = MODE_BITS.iter().filter(|(_, unix)| entry.mode & unix != 0);
    let mode = bits.fold(kind | (entry.mode & 0o777), |mode, (go, _)| mode | go);
    let xattrs =
        entry.xattrs.iter().filter_map(|(name, value)| Some((String::from_utf8(name.clone()).ok()?, value.clone())));
    Stat {
        path,
        mode,
        size,
        target,
        mtime_nanos: entry.mtime.saturating_mul(NANOS_PER_SECOND),
        xattrs: xattrs.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn go_modes_convert_in_both_directions() {
        for (go, kind, unix) in
            [(0x8010_01ff, ContextKind::Directory, 0o1777), (0x0080_01ed, ContextKind::File(0), 0o4755)]
        {
            let stat = Stat { mode: go, ..Stat::default() };
            let entry = to_entry(stat.clone()).unwrap();
            assert_eq!((&entry.kind, entry.mode, from_entry(Vec::new(), &entry)), (&kind, unix, stat));
        }
        assert_eq!(to_entry(Stat { mode: 0x0200_01a4, ..Stat::default() }), None);
    }
}
