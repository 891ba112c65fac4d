//! Manager errors, with messages that say what the operator should do.

use std::io;
use std::path::{Path, PathBuf};

use model::NodeId;

use crate::state::Refusal;

/// An error from the manager.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The replicated state machine rejected the change. No part of it was applied.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The operation requires the leader.
    #[error("this manager is not the leader: try again on another one, or wait for the election to end")]
    NotLeader,
    /// Leadership changed during the proposal, so the change may or may not have been applied.
    #[error("the leader changed while the change was being made: look whether it is there before trying again")]
    Uncertain,
    /// The disk has no space for the Raft log.
    #[error("no change can be made: the disk of {} is full ({free} bytes free, {needed} needed); make room there", path.display())]
    DiskFull {
        /// A path on the full file system.
        path: PathBuf,
        /// Free space in bytes.
        free: u64,
        /// Required free space in bytes.
        needed: u64,
    },
    /// The change exceeds the size limit of a log entry.
    #[error("the change is {size} bytes long, more than the {limit} that fit into one: split it")]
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
        flaw: RecordFlaw,
    },
    /// The Raft snapshot cannot be read.
    #[error("cannot read the raft snapshot {}: {flaw}", path.display())]
    Snapshot { path: PathBuf, flaw: RecordFlaw },
    /// The Raft log belongs to another node.
    #[error("the raft log {} was written by node {found}, and this is node {expected}: was the data directory copied? \
        Give each node its own", path.display())]
    OtherNode {
        path: PathBuf,
        /// The node that wrote the log.
        found: String,
        /// The ID of this node.
        expected: NodeId,
    },
    /// A log entry or Raft snapshot contains data that this release does not support.
    #[error("cannot apply entry {index} of the raft log: {reason}; run a release that knows it")]
    UnknownEntry { index: u64, reason: String },
    /// Raft has stopped.
    #[error("this manager has stopped: {reason}")]
    Stopped { reason: String },
    /// The manager did not become ready in time.
    #[error(
        "the manager was not ready within {seconds} s of its start: see its log for what the disk or the log lacks"
    )]
    NotReady {
        /// The timeout that expired.
        seconds: u64,
    },
    /// A joining manager is still catching up on the log.
    #[error("manager {manager:x} lacks {entries} entries yet")]
    Behind {
        /// The manager's Raft ID.
        manager: u64,
        /// The number of log entries that the manager lacks.
        entries: u64,
    },
    /// A joining manager has not responded recently.
    #[error("manager {manager:x} does not answer: it gets a vote when it does")]
    Unheard {
        /// The manager's Raft ID.
        manager: u64,
    },
    /// Removing this manager would leave the others without a quorum.
    #[error(
        "{manager} has to stay a manager for now: {} not answer, and without it too few managers would be left to decide anything. \
        Bring back who does not answer, or demote it first (`orca node demote`)",
        do_not(silent)
    )]
    Needed {
        /// Display name of the manager that was to be removed.
        manager: String,
        /// Display names of the unreachable managers.
        silent: Vec<String>,
    },
    /// The Raft membership cannot be changed right now.
    #[error("the group of managers cannot be changed now: {reason}")]
    Members { reason: String },
    /// A certificate could not be issued.
    #[error("the cluster's CA cannot issue a certificate: {reason}")]
    Authority { reason: String },
    /// A node presented an invalid public key.
    #[error("the public key is no point on P-256: is the node of another version of Orca?")]
    PublicKey,
    /// The manager's state is locked, and no unlock key was given.
    #[error(
        "Swarm is encrypted and needs to be unlocked before it can be used. Please use \"orca swarm unlock\" to unlock it."
    )]
    Locked,
    /// The given unlock key does not decrypt the manager's state.
    #[error(
        "invalid key: it does not open this manager's state. Was it rotated since? `orca swarm unlock-key` on a manager that is not \
        locked prints the present one; a manager that was off meanwhile opens with the one of then"
    )]
    WrongKey,
    /// The node's private key, which is locked together with the state, cannot be encrypted or decrypted. The key or
    /// the state is corrupt.
    #[error("this node's own key cannot be sealed or opened: {0}")]
    NodeKey(RecordFlaw),
    /// A backup cannot be created or read.
    #[error("the backup cannot be used: {0}")]
    Backup(#[from] crate::backup::BackupError),
    /// The kernel provided no random bytes.
    #[error("the kernel gives no random numbers (getrandom(2) failed)")]
    Random,
    /// A thread could not be started.
    #[error("cannot start the thread {name}: {source}")]
    Thread { name: &'static str, source: io::Error },
}

/// The reason why an encrypted record cannot be read or written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordFlaw {
    /// The record ends prematurely.
    #[error("it is cut short; restore the file from a backup")]
    Truncated,
    /// The record has an unsupported format version.
    #[error("its format is version {0}, and this release knows only 1; run the release that wrote it")]
    Version(u8),
    /// Authentication failed: the record is corrupt, or belongs to another key, location or cluster.
    #[error(
        "it is damaged, or the key file beside it is not the one it was written with; restore both from one backup"
    )]
    Sealed,
    /// The decrypted content cannot be decoded.
    #[error("it is not understood ({0}); run the release that wrote it")]
    Content(String),
    /// The log has a gap at this record.
    #[error("it is missing while later ones are there; restore the file from a backup")]
    Missing,
    /// The encryption key is invalid.
    #[error("its key is not usable for AES-256-GCM")]
    Key,
    /// The kernel provided no random bytes.
    #[error("the kernel gives no random numbers (getrandom(2) failed)")]
    Random,
}

impl From<api::sealed::Flaw> for RecordFlaw {
    fn from(flaw: api::sealed::Flaw) -> Self {
        use api::sealed::Flaw;
        match flaw {
            Flaw::Truncated => Self::Truncated,
            Flaw::Version(version) => Self::Version(version),
            Flaw::Sealed => Self::Sealed,
            Flaw::Key => Self::Key,
            Flaw::Random => Self::Random,
        }
    }
}

/// Joins the names and appends the matching verb: "A does" or "A, B do".
fn do_not(who: &[String]) -> String {
    format!("{} {}", who.join(", "), if who.len() == 1 { "does" } else { "do" })
}

/// Returns whether an I/O error is `ENOSPC` or `EDQUOT`.
pub(crate) fn says_full(error: &io::Error) -> bool {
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

    /// Returns whether the error was caused by a full disk.
    pub fn is_full_disk(&self) -> bool {
        match self {
            Self::DiskFull { .. } => true,
            Self::File { source, .. } => says_full(source),
            Self::Database { source, .. } => matches!(&**source, redb::Error::Io(error) if says_full(error)),
            _ => false,
        }
    }
}
