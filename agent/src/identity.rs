//! The node's identity, and the exclusive lock on its data directory.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use model::NodeId;
use net::plan::NodeKey;
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};
use sys::fs::{Durability, write_atomic};

use crate::paths::Paths;
use crate::{Error, Result, random};

/// Name of the identity file in the data directory.
pub const FILE: &str = "node.json";
/// Name of the lock file in the data directory.
pub(crate) const LOCK: &str = "daemon.lock";
/// The format version of `node.json`. Version 1 has the same content, and marks a node whose logs may have format 1.
pub(crate) const FORMAT: u32 = 2;
/// The name of that format in `orca formats`.
pub const FORMAT_NAME: &str = "node-identity";
/// Name of the file on the secrets tmpfs in which `system stop` leaves a random number for the next daemon.
const NEXT_BOOT: &str = "next-boot";
/// Name of that file once a daemon has started with it.
const CURRENT_BOOT: &str = "current-boot";

#[derive(Serialize, Deserialize)]
struct IdentityFile {
    format: u32,
    id: NodeId,
}

/// The version of an [`IdentityFile`], which determines its other fields.
#[derive(Deserialize)]
struct Versioned {
    format: u32,
}

/// The identity of this node. Holds the lock on the data directory until it is dropped.
#[derive(Debug)]
pub struct Identity {
    /// The node's local ID, generated at the first start. When the node joins a cluster, the managers assign it a
    /// separate ID.
    pub id: NodeId,
    /// The prefix for the names of the node's network interfaces, cgroups and nftables tables.
    pub key: NodeKey,
    _lock: File,
}

impl Identity {
    /// Locks the data directory and loads the node's ID. Creates the directory and the ID if they do not exist.
    ///
    /// # Errors
    /// Returns [`Error::DataDirInUse`] if another daemon holds the lock. Returns [`Error::Format`], [`Error::Damaged`]
    /// or [`Error::Io`] if the identity file cannot be loaded.
    pub fn open(data_dir: &Path) -> Result<Self> {
        crate::directories::secure_data_dir(data_dir)?;
        let lock_path = data_dir.join(LOCK);
        let lock = OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(&lock_path);
        let lock = lock.map_err(Error::io("open", &lock_path))?;
        match flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::WOULDBLOCK) => return Err(Error::DataDirInUse { path: data_dir.into() }),
            Err(errno) => return Err(Error::io("lock", &lock_path)(errno)),
        }
        let id = read_id(data_dir)?.map_or_else(|| create_id(&data_dir.join(FILE)), Ok)?;
        Ok(Self { id, key: NodeKey::from_node_id(id), _lock: lock })
    }
}

/// Returns a number that survives a restart of the daemon, and that no other running machine has.
///
/// Nodes in containers share the kernel's boot ID, so the device number of the node's own `tmpfs` is mixed in. So is
/// its creation time, because the next boot often gets the same device number. [`end_boot`] also changes it.
pub(crate) fn boot_id(tmpfs: &Path) -> Result<u64> {
    let root = fs::metadata(tmpfs).map_err(Error::io("inspect", tmpfs))?;
    let created = root.created().ok().and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
    // A ramfs has no creation time, and a new one may get the device number of the last.
    if created.is_none() && !tmpfs.join(CURRENT_BOOT).exists() {
        write_salt(&tmpfs.join(CURRENT_BOOT))?;
    }

    let own = root.dev() ^ u64::try_from(created.unwrap_or_default().as_nanos()).unwrap_or_default();
    let salt = fs::read_to_string(tmpfs.join(CURRENT_BOOT)).unwrap_or_default().parse::<u64>().unwrap_or_default();

    let kernel = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let digits = kernel.chars().filter_map(|digit| digit.to_digit(16));
    Ok(digits.fold(0, |bits: u64, digit| bits << 4 | u64::from(digit)) ^ own ^ salt)
}

/// Makes the next start of the daemon count as a boot.
pub(crate) fn end_boot(paths: &Paths) -> Result<()> {
    write_salt(&paths.secrets().join(NEXT_BOOT))
}

fn write_salt(path: &Path) -> Result<()> {
    let salt = (random::bits128()? >> 64).to_string();
    write_atomic(path, salt.as_bytes(), 0o600, Durability::Unsynced).map_err(Error::io("write", path))
}

/// Changes the boot ID and discards the lease, as a reboot does, if the last daemon has called [`end_boot`].
pub(crate) fn begin_boot_if_ended(paths: &Paths) -> Result<()> {
    let next = paths.secrets().join(NEXT_BOOT);
    if !next.exists() {
        return Ok(());
    }

    // The managers let the old boot's lease expire, which would kill the singletons that had started under it.
    let lease = paths.lease();
    if lease.exists() {
        fs::remove_file(&lease).map_err(Error::io("remove", &lease))?;
    }
    sys::fs::rename(&next, paths.secrets().join(CURRENT_BOOT)).map_err(Error::io("rename", &next))
}

/// A file that holds its own inode number and creation time, and so reveals that the data directory is a copy.
#[derive(Debug, Clone)]
pub(crate) struct Origin(PathBuf);

impl Origin {
    /// Returns the file if `data_dir` was copied since the last [`confirm`](Self::confirm), as from a backup.
    pub fn if_copied(data_dir: &Path) -> Option<Self> {
        let origin = Self(data_dir.join("origin"));
        let recorded = fs::read_to_string(&origin.0).unwrap_or_default();
        if recorded.is_empty() {
            origin.confirm();
            return None;
        }
        origin.stamp().is_ok_and(|stamp| stamp != recorded).then_some(origin)
    }

    /// Records that the directory's contents are current.
    pub fn confirm(self) {
        if let Err(error) = File::create(&self.0).and_then(|mut file| file.write_all(self.stamp()?.as_bytes())) {
            tracing::warn!(%error, file = %self.0.display(), "failed to write; a restore will not be noticed");
        }
    }

    fn stamp(&self) -> std::io::Result<String> {
        let file = fs::metadata(&self.0)?;
        let created = file.created().ok().and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
        Ok(format!("{} {}\n", file.ino(), created.unwrap_or_default().as_nanos()))
    }
}

/// Reads the node's local ID without taking the lock. Returns `None` if no daemon has used the directory.
///
/// # Errors
/// Returns [`Error::Format`], [`Error::Damaged`] or [`Error::Io`] if the identity file cannot be loaded.
pub fn read_id(data_dir: &Path) -> Result<Option<NodeId>> {
    Ok(read(data_dir)?.map(|document| document.id))
}

/// Rewrites the identity file in the current format. An earlier release reads that file first, so it then refuses the
/// data directory before it changes anything.
///
/// # Errors
/// Fails if the file cannot be read or written.
pub fn upgrade_format(data_dir: &Path) -> Result<()> {
    let outdated = read(data_dir)?.filter(|document| document.format < FORMAT);
    outdated.map_or(Ok(()), |document| write(&data_dir.join(FILE), document.id))
}

fn read(data_dir: &Path) -> Result<Option<IdentityFile>> {
    let path = data_dir.join(FILE);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Error::io("read", &path)(error)),
    };

    let damaged = |error: serde_json::Error| Error::Damaged { path: path.clone(), reason: error.to_string() };
    let Versioned { format } = serde_json::from_slice(&bytes).map_err(damaged)?;
    if !(1..=FORMAT).contains(&format) {
        return Err(Error::Format { path, found: format, known: FORMAT });
    }

    serde_json::from_slice(&bytes).map(Some).map_err(damaged)
}

fn create_id(path: &Path) -> Result<NodeId> {
    let id = NodeId::from_random(random::bits128()?);
    write(path, id).map(|()| id)
}

fn write(path: &Path, id: NodeId) -> Result<()> {
    let text = serde_json::to_vec(&IdentityFile { format: FORMAT, id })
        .map_err(|error| Error::Damaged { path: path.into(), reason: error.to_string() })?;
    write_atomic(path, &text, 0o644, Durability::Synced).map_err(Error::io("write", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_changes_only_on_request_and_keeps_the_id() {
        let dir = tempfile::tempdir().unwrap();
        let stored = r#"{"format":1,"id":"0000000000000000000000007"}"#;
        fs::write(dir.path().join(FILE), stored).unwrap();
        let content = || fs::read_to_string(dir.path().join(FILE)).unwrap();

        assert_eq!(Identity::open(dir.path()).unwrap().id, NodeId::from_random(7));
        assert_eq!(content(), stored);

        upgrade_format(dir.path()).unwrap();
        assert_eq!(content(), stored.replace(":1,", ":2,"));
        assert_eq!(read_id(dir.path()).unwrap(), Some(NodeId::from_random(7)));
    }

    #[test]
    fn boot_id_changes_even_if_the_device_number_does_not() {
        let new_id = || boot_id(tempfile::tempdir().unwrap().path()).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let id = boot_id(dir.path()).unwrap();

        // The kernel's clock for files advances in ticks.
        std::thread::sleep(std::time::Duration::from_millis(50));
        fs::write(dir.path().join("secret"), "").unwrap();
        assert_eq!(boot_id(dir.path()).unwrap(), id);
        assert_ne!(new_id(), id);
    }

    #[test]
    fn only_the_first_start_after_a_stop_is_a_boot() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::new(dir.path(), dir.path());
        fs::create_dir(paths.secrets()).unwrap();
        let start = || {
            fs::write(paths.lease(), "").unwrap();
            begin_boot_if_ended(&paths).unwrap();
            boot_id(&paths.secrets()).unwrap()
        };

        for _ in 0..2 {
            let old = start();
            end_boot(&paths).unwrap();
            let new = start();
            assert_ne!(new, old);
            assert!(!paths.lease().exists());

            assert_eq!(start(), new);
            assert!(paths.lease().exists());
        }
    }

    #[test]
    fn id_persists_and_data_dir_is_locked() {
        let dir = tempfile::tempdir().unwrap();
        let first = Identity::open(dir.path()).unwrap();
        assert!(matches!(Identity::open(dir.path()), Err(Error::DataDirInUse { .. })));
        let id = first.id;
        drop(first);
        assert_eq!(Identity::open(dir.path()).unwrap().id, id);
    }

    #[test]
    fn newer_format_and_corrupt_file_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(FILE), r#"{"format":3}"#).unwrap();
        assert!(matches!(Identity::open(dir.path()), Err(Error::Format { found: 3, .. })));
        fs::write(dir.path().join(FILE), "{").unwrap();
        assert!(matches!(Identity::open(dir.path()), Err(Error::Damaged { .. })));
        // A valid file in format version 1.
        fs::write(dir.path().join(FILE), r#"{"format":1,"id":"0000000000000000000000001"}"#).unwrap();
        assert_eq!(Identity::open(dir.path()).unwrap().id, NodeId::from_random(1));
    }
}
