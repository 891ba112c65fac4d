//! The operations on a repository. IDs of snapshots and keys are restic's: 64 hexadecimal digits.
//!
//! Jobs take no locks. The caller must not run [`Init`], [`Repair`], [`Rekey`], [`Abandon`] or [`Prune`] together with
//! another job on the same repository.

use std::path::PathBuf;
use std::{fmt, io};

use bytes::Bytes;
use futures::stream::BoxStream;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use volume::exact::FileVersion;

use crate::error::Error;
use crate::random::random_bytes;
use crate::store::Entry;

/// The directory in a snapshot that holds the files or streams, as in `restic restore latest:/data`.
pub const ROOT: &str = "data";
/// The name of the only file of [`BackupDump`], as in `restic dump latest /data/dump`.
pub const DUMP_FILE: &str = "dump";
/// The tag that marks the snapshot of a volume as a dump.
pub const DUMP_TAG: &str = "orca-content=dump";

/// A password of a repository. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Password(pub String);

impl Password {
    /// Generates a password of 256 bits.
    pub fn random() -> Result<Self, Error> {
        Ok(Self(hex::encode(random_bytes::<32>()?)))
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

/// The work that a job has done so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub files: u64,
    pub bytes: u64,
}

/// Creates the repository unless it exists, and makes `password` open it. Can be repeated after an interruption.
///
/// `operator_password` must open an existing repository. Keys of earlier random passwords stay valid.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Init {
    pub operator_password: Password,
    /// Must come from [`Password::random`], because its key file does not slow down guessing.
    pub password: Password,
}

/// The result of [`Init`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Initialized {
    /// The key file that the random password opens, for [`Confined`](crate::Confined).
    pub key_id: String,
}

/// Restores the config and the keys of both passwords from either key. Can be killed at any time. Needs an unconfined
/// store.
///
/// Returns `None`, and changes nothing, if no key is left or the repository does not exist.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Repair {
    pub passwords: Init,
    /// Whether to do the slow steps too: trying the operator's password, and repairing the index, which restic needs.
    pub is_thorough: bool,
}

/// The result of [`Repair`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repaired {
    /// As in [`Initialized`].
    pub key_id: String,
    /// What was repaired, such as "the index".
    pub parts: Vec<String>,
}

/// Makes `password` open the repository. Can be killed at any time, and repeated. Needs an unconfined store.
///
/// Fails with [`WrongPassword`](crate::ErrorKind::WrongPassword), and changes nothing, unless `password` or one of
/// `known` opens it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Rekey {
    pub password: Password,
    pub known: Vec<Password>,
    pub former_keys: FormerKeys,
}

/// What [`Rekey`] does with the keys that Orca has written for other passwords of the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FormerKeys {
    Keep,
    Delete,
}

/// Prepares a repository without keys for [`Init`]. Its packs stay, and its config, keys and snapshots move to `lost/`.
/// [`Prune`] deletes all of them when it keeps no damaged snapshot.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Abandon;

/// What a snapshot says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Label {
    pub unix_seconds: i64,
    pub hostname: String,
    /// Stored as a sorted set.
    pub tags: Vec<String>,
}

/// Who can write to the directory of a [`Backup`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// Only the caller, and not during the job.
    Copy,
    /// Any process. Files may change or vanish during the job, which stores what it reads.
    Original,
}

/// Backs up a directory. Fails at an I/O error.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Backup {
    pub password: Password,
    pub directory: PathBuf,
    pub origin: Origin,
    /// Patterns of the paths to skip, as in a `.dockerignore` file.
    pub exclude: Vec<String>,
    /// Files with the same inode, size, mtime and ctime as in this snapshot are not read. It may be missing or damaged.
    pub parent: Option<String>,
    /// The files that belong to the snapshot although `directory` lacks them. They replace `parent` for comparisons.
    pub quiet: Option<QuietFiles>,
    pub label: Label,
}

/// Uploads the regular files of a directory that nothing is writing to, so that a copy for [`Backup`] need not contain
/// them. Writes no snapshot. The fields are as in [`Backup`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UploadQuiet {
    pub password: Password,
    pub directory: PathBuf,
    pub exclude: Vec<String>,
    pub parent: Option<String>,
}

/// The result of [`UploadQuiet`]. It is valid until the next [`Prune`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct QuietFiles {
    /// The ID of the tree that has the files.
    pub tree: String,
    /// The caller removes those that have changed by the moment of the backup.
    pub versions: Vec<FileVersion>,
    /// The growth of the repository.
    pub added_bytes: u64,
}

/// Backs up byte streams as the files of one snapshot.
#[derive(Serialize, Deserialize)]
pub struct BackupStreams {
    pub password: Password,
    pub streams: Vec<NamedStream>,
    /// The snapshot for [`NamedStream::immutable`]. It may be missing or damaged.
    pub parent: Option<String>,
    pub label: Label,
}

/// A file of [`BackupStreams`].
#[derive(Serialize, Deserialize)]
pub struct NamedStream {
    /// A file name, without `/`.
    pub name: String,
    /// The exact length of `data`.
    pub size: u64,
    /// Whether the name determines the content. Then `data` is not polled if the parent has the file.
    pub immutable: bool,
    /// Not polled before its turn, so it can open its source lazily.
    #[serde(skip, default = "no_data")]
    pub data: BoxStream<'static, io::Result<Bytes>>,
}

pub(crate) fn no_data() -> BoxStream<'static, io::Result<Bytes>> {
    Box::pin(futures::stream::empty())
}

/// Backs up the output of a command as the file [`DUMP_FILE`]. If `data` yields an error, no snapshot is written.
#[derive(Serialize, Deserialize)]
pub struct BackupDump {
    pub password: Password,
    pub label: Label,
    /// May be silent for any time.
    #[serde(skip, default = "no_data")]
    pub data: BoxStream<'static, io::Result<Bytes>>,
}

/// Sends the file of [`BackupDump`] to `output`. The data is complete only if the job succeeds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReadDump {
    pub password: Password,
    pub snapshot: String,
    /// May be full for any time.
    #[serde(skip, default = "no_output")]
    pub output: mpsc::Sender<Bytes>,
}

/// The result of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    pub snapshot: String,
    pub files: u64,
    /// The total size of the files.
    pub bytes: u64,
    /// The growth of the repository.
    pub added_bytes: u64,
    /// What exceeds a limit and was left out. The caller must report it.
    pub warning: Option<String>,
}

/// Lists the readable snapshots, oldest first. A node with append access may have forged any of them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListSnapshots {
    pub password: Password,
}

/// An element of the result of [`ListSnapshots`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    pub id: String,
    pub label: Label,
    pub files: u64,
    /// The total size of the files.
    pub bytes: u64,
}

/// Lists the files of a snapshot that [`BackupStreams`] made.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListStreams {
    pub password: Password,
    pub snapshot: String,
}

/// Sends one file of [`BackupStreams`] to `output`. The data is complete only if the job succeeds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReadStream {
    pub password: Password,
    pub snapshot: String,
    pub name: String,
    #[serde(skip, default = "no_output")]
    pub output: mpsc::Sender<Bytes>,
}

fn no_output() -> mpsc::Sender<Bytes> {
    mpsc::channel(1).0
}

/// Restores a snapshot of [`Backup`] durably. After a failure, the caller deletes the directory.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Restore {
    pub password: Password,
    pub snapshot: String,
    /// An empty directory whose parent is private. It gets the owner and mode of the directory that was backed up.
    pub directory: PathBuf,
    /// Unless it is empty, only these relative paths and their parent directories are restored. The job fails with
    /// [`Invalid`](crate::ErrorKind::Invalid), before it writes anything, if the snapshot lacks one.
    pub paths: Vec<String>,
}

/// The result of [`Restore`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    pub files: u64,
    pub bytes: u64,
    /// What the file system could not store, such as a large xattr. The caller must show it.
    pub warning: Option<String>,
}

/// Checks that snapshots can be restored, and marks damaged packs, so that the next backup uploads their data again.
/// Needs an unconfined store.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Verify {
    pub password: Password,
    pub snapshots: Vec<String>,
    /// Whether to read the content of all files, besides the directories.
    pub read_data: bool,
}

/// A snapshot that cannot be restored completely.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Damage {
    pub snapshot: String,
    pub reason: String,
}

/// The result of [`Verify`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verified {
    pub damaged: Vec<Damage>,
}

/// Deletes every snapshot that is not in `keep`, and the data that the others do not need. Can be killed at any time.
/// Needs an unconfined store.
///
/// Fails with [`Damaged`](crate::ErrorKind::Damaged), and deletes no snapshot or data, if all of `keep` are damaged.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Prune {
    pub password: Password,
    pub keep: Vec<String>,
}

/// The result of [`Prune`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pruned {
    pub freed_bytes: u64,
    /// The size of the data that remains.
    pub stored_bytes: u64,
    /// The damaged snapshots of `keep`. What can be reached of them is kept.
    pub damaged: Vec<Damage>,
}

/// An operation for [`run`](crate::run()).
pub trait Job: Into<AnyJob> + Send {
    /// The result of a success.
    type Output: DeserializeOwned + Send;
}

macro_rules! jobs {
    ($($job:ident -> $output:ty,)+) => {
        /// A job as the helper process receives it.
        #[derive(Serialize, Deserialize)]
        pub enum AnyJob {
            $($job($job),)+
        }

        $(
            impl Job for $job {
                type Output = $output;
            }

            impl From<$job> for AnyJob {
                fn from(job: $job) -> Self {
                    Self::$job(job)
                }
            }
        )+
    };
}

jobs! {
    Init -> Initialized,
    Repair -> Option<Repaired>,
    Rekey -> (),
    Abandon -> (),
    Backup -> Saved,
    UploadQuiet -> QuietFiles,
    BackupStreams -> Saved,
    BackupDump -> Saved,
    ReadDump -> (),
    ListSnapshots -> Vec<Snapshot>,
    ListStreams -> Vec<Entry>,
    ReadStream -> (),
    Restore -> Restored,
    Verify -> Verified,
    Prune -> Pruned,
}
