//! Measures what takes the space on the disk of the data directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use image_io::tree::size::allocated_size;
use sys::mountinfo::MountTable;

/// A use of disk space.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Use {
    Images,
    Containers,
    Logs,
    Volumes,
    Snapshots,
    ShadowCopies,
    Standbys,
    Transfers,
    RaftLog,
    Other,
    Outside,
}

impl Use {
    const ALL: [Self; 11] = [
        Self::Images,
        Self::Containers,
        Self::Logs,
        Self::Volumes,
        Self::Snapshots,
        Self::ShadowCopies,
        Self::Standbys,
        Self::Transfers,
        Self::RaftLog,
        Self::Other,
        Self::Outside,
    ];

    /// Returns the name that users see.
    pub fn name(self) -> &'static str {
        match self {
            Self::Images => "images and build cache",
            Self::Containers => "containers",
            Self::Logs => "logs",
            Self::Volumes => "volumes",
            Self::Snapshots => "snapshots",
            Self::ShadowCopies => "shadow copies",
            Self::Standbys => "standby copies",
            Self::Transfers => "moves and restores",
            Self::RaftLog => "Raft log",
            Self::Other => "other files of Orca",
            Self::Outside => "files outside Orca",
        }
    }

    /// Returns how to free the space, or nothing if Orca has no way.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Images => "`orca builder prune` and `orca image prune -a` remove unused ones",
            Self::Containers => "`orca ps -a -s` lists them, and `orca container prune` removes stopped ones",
            Self::Logs => "lower their limits",
            Self::Volumes => "`orca system df -v` lists them, and `orca volume rm VOLUME` deletes one",
            Self::Snapshots => {
                "`orca volume snapshot ls` lists them, and `orca volume snapshot rm VOLUME NAME` deletes one"
            }
            Self::ShadowCopies => "Orca deletes them under disk pressure",
            Self::Standbys => "keep them on another node",
            Self::Transfers => "Orca deletes them when they end",
            Self::RaftLog | Self::Other | Self::Outside => "",
        }
    }
}

/// The disk space of one snapshot, in bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotUsage {
    pub volume: String,
    pub name: String,
    pub size: u64,
}

/// What takes the space on the disk of the data directory, in bytes. Blocks that reflinks share count for each file.
#[derive(Debug, Clone, Default)]
pub struct Usage {
    pub sizes: BTreeMap<Use, u64>,
    pub snapshots: Vec<SnapshotUsage>,
    /// The space that every user can write.
    pub free: u64,
}

impl Usage {
    /// Measures every file in `data_dir`. Blocks the thread.
    pub fn measure(data_dir: &Path) -> Self {
        let root = fs::canonicalize(data_dir).unwrap_or_else(|_| data_dir.to_owned());
        let table = MountTable::read();
        let mounts = BTreeSet::from_iter(table.iter().flat_map(|table| table.mounts()).map(|mount| mount.point()));

        let mut usage = Self { sizes: Use::ALL.map(|kind| (kind, 0)).into(), ..Self::default() };
        usage.add_directory(&root, &[], &mounts);

        if let Ok(disk) = rustix::fs::statvfs(&root) {
            let used = disk.f_blocks.saturating_sub(disk.f_bfree).saturating_mul(disk.f_frsize);
            let own = usage.sizes.values().copied().fold(0, u64::saturating_add);
            usage.add(Use::Outside, used.saturating_sub(own));
            usage.free = disk.f_bavail.saturating_mul(disk.f_frsize);
        }
        usage
    }

    fn add(&mut self, kind: Use, size: u64) {
        let total = self.sizes.entry(kind).or_default();
        *total = total.saturating_add(size);
    }

    /// Adds the entries of `directory`, which is at the components `parents` below the data directory.
    fn add_directory(&mut self, directory: &Path, parents: &[&str], mounts: &BTreeSet<PathBuf>) {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let path = entry.path();
            let name = entry.file_name().to_string_lossy().into_owned();
            let components = [parents, &[name.as_str()]].concat();

            // These are other disks, or second views of the same files. A file server may not even respond.
            if components == ["mounts"] || mounts.contains(&path) {
                continue;
            }

            let Ok(metadata) = entry.metadata() else { continue };
            let own = metadata.blocks().saturating_mul(512);
            let Some(kind) = classify(&components) else {
                self.add(Use::Other, own);
                if metadata.is_dir() {
                    self.add_directory(&path, &components, mounts);
                }
                continue;
            };

            let size = own.saturating_add(if metadata.is_dir() { allocated_size(&path) } else { 0 });
            self.add(kind, size);
            if let (Use::Snapshots, [_, volume, _, name]) = (kind, components.as_slice()) {
                self.snapshots.push(SnapshotUsage { volume: (*volume).to_owned(), name: (*name).to_owned(), size });
            }
        }
    }
}

/// Returns the use of a path in the data directory, or `None` for a directory whose entries differ.
fn classify(components: &[&str]) -> Option<Use> {
    Some(match components {
        ["image"] => Use::Images,
        ["logs" | "audit" | "proxy"] => Use::Logs,
        ["raft" | "projects"] => Use::RaftLog,

        ["containers"] | ["containers", _] => return None,
        ["containers", _, file] if file.contains("-json.log") => Use::Logs,
        ["containers", ..] => Use::Containers,

        ["volumes", ".shadows"] => Use::ShadowCopies,
        ["volumes", name] if name.starts_with(".standby-") => Use::Standbys,
        ["volumes", name] if name.starts_with('.') => Use::Transfers,
        ["volumes"] | ["volumes", _] | ["volumes", _, "snapshots"] => return None,
        ["volumes", _, "snapshots", _] => Use::Snapshots,
        ["volumes", ..] => Use::Volumes,

        _ => Use::Other,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_counts_for_one_use() {
        let dir = tempfile::tempdir().unwrap();
        let files = [
            ("image/blobs/sha256/a", Use::Images),
            ("containers/c/upper/file", Use::Containers),
            ("containers/c/c-json.log.1", Use::Logs),
            ("logs/task/file", Use::Logs),
            ("volumes/data/_data/snapshots/file", Use::Volumes),
            ("volumes/data/snapshots/old/_data/file", Use::Snapshots),
            ("volumes/.shadows/backup/data/_data/file", Use::ShadowCopies),
            ("volumes/.standby-1/a/data/_data/file", Use::Standbys),
            ("volumes/.incoming-1/data/_data/file", Use::Transfers),
            ("projects/raft/log.redb", Use::RaftLog),
            ("unknown", Use::Other),
        ];

        for (name, kind) in files {
            let before = Usage::measure(dir.path()).sizes[&kind];
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, vec![1; 1 << 20]).unwrap();

            let growth = Usage::measure(dir.path()).sizes[&kind] - before;
            assert_eq!(growth >> 20, 1, "{name}");
        }

        let snapshots = Usage::measure(dir.path()).snapshots;
        assert_eq!(Vec::from_iter(snapshots.iter().map(|it| (&*it.volume, &*it.name))), [("data", "old")]);
    }
}
