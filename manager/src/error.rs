//! Manager errors, with messages that say what the operator should do.

pub(crate) mod status;

use std::io;
use std::path::{Path, PathBuf};

use model::NodeId;

use crate::state::codec::CodecError;
use crate::state::{ApplyError, DecryptError};

/// An error from the manager.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The replicated state machine rejected the change. No part of it was applied.
    #[error(transparent)]
    Rejected(#[from] ApplyError),
    /// The operation requires the leader.
    #[error("this manager is not the leader: retry on another manager, or wait for the election to finish")]
    NotLeader,
    /// Leadership changed during the proposal, so the change may or may not have been applied.
    #[error("the leader changed while the change was being committed: check whether it was applied before retrying")]
    OutcomeUnknown,
    /// The log has format 1, in which this release cannot write, and not every manager can read format 2.
    #[error("this change must wait until the cluster's upgrade is complete{}", upgrade_advice(managers))]
    Upgrading {
        /// The names of the other managers that are not known to run this release.
        managers: Vec<String>,
    },
    /// The result of a change cannot be written to the log in a way that managers could read.
    #[error("cannot record the change, so nothing has changed: {reason}")]
    Unrecordable { reason: CodecError },
    /// The disk has no space for the Raft log.
    #[error("cannot apply changes: the disk holding {} is full ({free} bytes free, {needed} needed); free up some space", path.display())]
    DiskFull {
        /// A path on the full file system.
        path: PathBuf,
        /// Free space in bytes.
        free: u64,
        /// Required free space in bytes.
        needed: u64,
    },
    /// The change exceeds the size limit of a log entry.
    #[error("the change is {size} bytes, which exceeds the limit of {limit}: split it into smaller changes")]
    TooLarge {
        /// The size of the change in bytes.
        size: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// A file operation failed.
    #[error("cannot {action} {}: {source}", path.display())]
    File {
        /// The operation that failed, as a verb such as "read".
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// The Raft key file is unusable.
    #[error("cannot use the key file {}: {reason}", path.display())]
    Key {
        path: PathBuf,
        /// The problem and how to fix it.
        reason: String,
    },
    /// The Raft log database is unusable.
    #[error("cannot use the raft log {}: {source}", path.display())]
    Database { path: PathBuf, source: Box<redb::Error> },
    /// Another process has the Raft log open.
    #[error("the raft log {} is in use by another process: is another daemon running with this data directory?", path.display())]
    InUse { path: PathBuf },
    /// A record in the Raft log cannot be read.
    #[error("cannot read {record} of the raft log {}: {flaw}", path.display())]
    Record {
        path: PathBuf,
        /// A description of the record, for the error message.
        record: String,
        flaw: DecryptError,
    },
    /// The Raft snapshot cannot be read.
    #[error("cannot read the raft snapshot {}: {flaw}", path.display())]
    Snapshot { path: PathBuf, flaw: DecryptError },
    /// The Raft log belongs to another node.
    #[error("the raft log {} was written by node {found}, but this is node {expected}: was the data directory copied? Each node needs a separate data directory", path.display())]
    OtherNode {
        path: PathBuf,
        /// The node that wrote the log.
        found: String,
        /// The ID of this node.
        expected: NodeId,
    },
    /// The files of a manager are intact, but this release cannot read them.
    #[error(
        "this release cannot read the raft log in {}: {reason}. Nothing was changed, so start the release that wrote \
         it again. To move from an older one, run `orca swarm backup FILE` with it and `orca swarm restore FILE` with \
         this one",
        path.display()
    )]
    Unreadable { path: PathBuf, reason: CodecError },
    /// A log entry or Raft snapshot from the leader contains data that this release does not support.
    #[error("cannot apply entry {index} of the raft log: {reason}; run the same release as the other managers")]
    UnknownEntry { index: u64, reason: CodecError },
    /// Raft has stopped.
    #[error("this manager has stopped: {reason}")]
    Stopped { reason: String },
    /// The manager did not become ready in time.
    #[error("the manager did not become ready within {seconds} s: check the daemon log for disk or raft errors")]
    NotReady {
        /// The timeout that expired.
        seconds: u64,
    },
    /// A joining manager is still catching up on the log.
    #[error("manager {manager:x} is still {entries} entries behind the leader's raft log")]
    Behind {
        /// The manager's Raft ID.
        manager: u64,
        /// The number of log entries that the manager lacks.
        entries: u64,
    },
    /// A joining manager has not responded recently.
    #[error("manager {manager:x} is not responding: it becomes a voter once it responds")]
    Unreachable {
        /// The manager's Raft ID.
        manager: u64,
    },
    /// A joining manager cannot read the log.
    #[error("manager {manager:x} runs an earlier release than the cluster: it becomes a voter once it is upgraded")]
    OutdatedManager {
        /// The manager's Raft ID.
        manager: u64,
    },
    /// A node that is to become a manager could not read the log.
    #[error(
        "the node cannot become a manager, because it runs an earlier release than the cluster: run \
         `orca daemon upgrade` on it first"
    )]
    OutdatedNode,
    /// Removing this manager would leave the others without a quorum.
    #[error(
        "{manager} must remain a manager for now: {} not respond, so the remaining managers would lose quorum. Bring \
         the unreachable managers back, or demote them first (`orca node demote NODE`)",
        join_with_verb(silent)
    )]
    WouldLoseQuorum {
        /// Display name of the manager that was to be removed.
        manager: String,
        /// Display names of the unreachable managers.
        silent: Vec<String>,
    },
    /// The Raft membership cannot be changed right now.
    #[error("cannot change the raft membership right now: {reason}")]
    Membership { reason: String },
    /// A certificate could not be issued.
    #[error("the cluster's CA cannot issue a certificate: {reason}")]
    Ca { reason: String },
    /// A node presented an invalid public key.
    #[error("the public key is not a P-256 point: is the node running a different version of Orca?")]
    PublicKey,
    /// The manager's state is locked, and no unlock key was given.
    #[error("{}", model::SWARM_LOCKED_MESSAGE)]
    Locked,
    /// The given unlock key does not decrypt the manager's state.
    #[error(
        "invalid key: it does not unlock this manager. Was the key rotated? Run `orca swarm unlock-key` on an unlocked manager to print the current key. A manager that was offline during the rotation needs the previous key"
    )]
    WrongKey,
    /// The node's private key cannot be encrypted or decrypted, because the key or the manager's state is corrupt.
    /// Autolock locks this key together with the state.
    #[error("cannot encrypt or decrypt this node's private key: {0}")]
    NodeKey(DecryptError),
    /// A backup cannot be created or read.
    #[error("cannot use the backup: {0}")]
    Backup(#[from] BackupError),
    /// The kernel provided no random bytes.
    #[error("cannot get random bytes from the kernel (getrandom(2) failed)")]
    Random,
    /// A thread could not be started.
    #[error("cannot start the thread {name}: {source}")]
    Thread { name: &'static str, source: io::Error },
}

/// An error in reading or writing a backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is not in the backup format.
    #[error("the file is not a cluster backup: create one with `orca swarm backup FILE`")]
    InvalidFormat,
    /// The file ends prematurely.
    #[error("the file is truncated: it may not have been copied completely")]
    Truncated,
    /// The header cannot be decrypted.
    #[error("wrong backup key, or the file's header is corrupt")]
    WrongKey,
    /// The chunk with this index cannot be decrypted.
    #[error("the file is corrupt: cannot decrypt chunk {0}")]
    Damaged(u64),
    /// The state does not match the digest in the header.
    #[error("the state does not match the digest in the file's header")]
    DigestMismatch,
    /// This release cannot decode the backup's contents.
    #[error("this release cannot decode a backup created by release {release} ({reason}): use that release")]
    Decode {
        /// The release that created the backup.
        release: String,
        reason: String,
    },
    /// The file cannot be read.
    #[error(transparent)]
    Read(#[from] io::Error),
    /// The cipher cannot be set up, or encryption failed.
    #[error(transparent)]
    Cipher(DecryptError),
}

/// Joins the names and appends the matching verb: "A does" or "A, B do".
fn join_with_verb(names: &[String]) -> String {
    format!("{} {}", names.join(", "), if names.len() == 1 { "does" } else { "do" })
}

fn upgrade_advice(managers: &[String]) -> String {
    if managers.is_empty() {
        return ": wait for the upgrade that is running, or upgrade the remaining managers".into();
    }
    format!(
        ": {} not run this release yet. Upgrade each, or run `orca node demote NODE` for one that is lost",
        join_with_verb(managers)
    )
}

/// Returns whether an I/O error is `ENOSPC` or `EDQUOT`.
pub(crate) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

impl Error {
    pub(crate) fn file(action: &'static str, path: &Path, source: io::Error) -> Self {
        Self::File { action, path: path.to_owned(), source }
    }

    pub(crate) fn database(path: &Path, source: impl Into<redb::Error>) -> Self {
        match source.into() {
            redb::Error::DatabaseAlreadyOpen => Self::InUse { path: path.to_owned() },
            source => Self::Database { path: path.to_owned(), source: Box::new(source) },
        }
    }

    /// Copies the error of a write for one of the requests that shared it.
    pub(crate) fn for_another_request(&self) -> Self {
        match self {
            Self::NotLeader => Self::NotLeader,
            Self::OutcomeUnknown => Self::OutcomeUnknown,
            Self::DiskFull { path, free, needed } => {
                Self::DiskFull { path: path.clone(), free: *free, needed: *needed }
            }
            Self::TooLarge { size, limit } => Self::TooLarge { size: *size, limit: *limit },
            Self::File { action, path, source } => {
                Self::file(action, path, io::Error::new(source.kind(), source.to_string()))
            }
            Self::Stopped { reason } => Self::Stopped { reason: reason.clone() },
            other => Self::Stopped { reason: other.to_string() },
        }
    }

    /// Returns whether the leader cannot write for now, although it can serve reads and sessions.
    pub fn is_read_only(&self) -> bool {
        self.is_full_disk() || matches!(self, Self::Upgrading { .. })
    }

    /// Returns whether the error was caused by a full disk.
    pub fn is_full_disk(&self) -> bool {
        match self {
            Self::DiskFull { .. } => true,
            Self::File { source, .. } => is_out_of_space(source),
            Self::Database { source, .. } => matches!(&**source, redb::Error::Io(error) if is_out_of_space(error)),
            _ => false,
        }
    }
}
