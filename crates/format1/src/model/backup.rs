//! The records of backups.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::model::cluster::string_enum;
use crate::model::{BackupId, BackupPolicy, NodeId, RepositoryId, Timestamp, VolumeId, VolumeUser};

/// A place that stores backups, without its credentials.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct BackupTarget {
    pub name: String,
    /// A directory, or a bucket and prefix in restic's notation.
    pub location: String,
    /// The node that has the directory. `None` for S3.
    pub node: Option<NodeId>,
    /// Whether backups neither expire nor are pruned, until an operator allows it.
    pub is_held: bool,
    /// When an operator last started a hold.
    pub held_at: Timestamp,
    /// The space that the repositories of one node may take, or 0 for no limit.
    pub node_limit_bytes: u64,
    pub created_at: Timestamp,
}

/// Distinguishes the copies of a volume that have the same name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackupOwner {
    /// The cluster itself. The repository holds no volume.
    Cluster,
    /// The copy that this slot is bound to, on whichever node.
    Slot(VolumeUser),
    /// The copy on this node, which a global service, a project or a standalone container uses.
    Node(NodeId),
}

impl fmt::Display for BackupOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("cluster"),
            Self::Slot(user) => write!(f, "{}.{}", user.service, user.slot),
            Self::Node(node) => write!(f, "{node}"),
        }
    }
}

impl FromStr for BackupOwner {
    type Err = crate::model::ParseIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Some((service, slot)) = text.rsplit_once('.')
            && let Ok(slot) = slot.parse()
        {
            return Ok(Self::Slot(VolumeUser { service: service.to_owned(), slot }));
        }
        if text == "cluster" { Ok(Self::Cluster) } else { text.parse().map(Self::Node) }
    }
}

/// The backups of one copy of a volume in one target. It is recorded before the first attempt.
#[derive(Clone, PartialEq, Eq)]
pub struct BackupRepository {
    pub id: RepositoryId,
    /// The state version of the last change.
    pub version: u64,
    /// The target's name. A project's policy may name one that does not exist.
    pub target: String,
    /// The directory below the target. It never changes.
    pub path: String,
    pub volume: String,
    pub owner: BackupOwner,
    /// The stack whose users may see the backups. A project's volume has none.
    pub stack: Option<String>,
    /// The node on which the volume was last seen.
    pub node: NodeId,
    pub hostname: String,
    /// The services whose policies ask for the backups.
    pub services: BTreeSet<String>,
    /// In the order in which they were made, whatever the clock said.
    pub backups: Vec<Backup>,
    /// At most one for each operation. A success removes it.
    pub failures: Vec<BackupFailure>,
    /// When the next backup is or was due. Failures do not change it. [`Timestamp::NEVER`] without a policy.
    pub due_at: Timestamp,
    /// When all backups were last read.
    pub verified_at: Timestamp,
    pub restored_at: Timestamp,
    /// Empty in responses to clients.
    pub upkeep: RepositoryUpkeep,
}

impl BackupRepository {
    /// Returns the backups that are not known to be damaged, oldest first.
    pub fn good(&self) -> impl DoubleEndedIterator<Item = &Backup> {
        self.backups.iter().filter(|backup| !backup.is_damaged)
    }

    /// Returns the newest backup that is not known to be damaged.
    pub fn last_good(&self) -> Option<&Backup> {
        self.good().next_back()
    }

    /// Returns the record as clients get it, with only the backups that `is_included` accepts.
    pub fn public(&self, is_included: impl Fn(&Backup) -> bool) -> Self {
        let mut public = Self { upkeep: RepositoryUpkeep::default(), ..self.clone() };
        public.backups.retain(is_included);
        public
    }
}

/// What only the leader needs to know about a repository.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct RepositoryUpkeep {
    /// The key file that nodes may read. Empty until the repository exists in the target.
    pub key_id: String,
    /// The snapshots of expired, removed and unfinished backups. Pruning deletes no others.
    pub discarded: Vec<String>,
    /// When to prune. [`Timestamp::NEVER`] if nothing has changed since the last time.
    pub prune_at: Timestamp,
    pub verify_at: Timestamp,
    /// The schedule and the retention of the last automatic backup.
    pub policy: Option<BackupPolicy>,
    /// The volume's identity at the last automatic backup. Without an ID, it derives from the creation time.
    pub volume_id: Option<VolumeId>,
    /// The volume's labels at the last backup.
    pub labels: BTreeMap<String, String>,
    /// Whether a rebuild or a new target took it from a saved state. It then gets no further backups.
    pub is_inherited: bool,
    /// Whether the managers were restored since, so that the target may have other backups than the record.
    pub is_outdated: bool,
    /// For the repository of the cluster, the state version of the last backup.
    pub saved_version: u64,
    /// The restore that the leader has yet to finish. All its repositories have the same value.
    pub restore: Option<RestoreIntent>,
}

/// A restore that an admin has ordered onto a node.
#[derive(Clone, PartialEq, Eq)]
pub struct RestoreIntent {
    pub backup: BackupId,
    /// The only volume to restore. `None` for all volumes of the backup.
    pub volume: Option<String>,
    pub node: NodeId,
    pub accepts_data_loss: bool,
    /// Whether slots follow the volumes to the node.
    pub moves_slots: bool,
}

/// A snapshot that the leader has found complete.
#[derive(Clone, PartialEq, Eq)]
pub struct Backup {
    /// The same for all volumes that were backed up at one moment.
    pub id: BackupId,
    /// The start of the run, by the leader's clock.
    pub at: Timestamp,
    /// restic's ID.
    pub snapshot: String,
    pub kind: BackupKind,
    pub files: u64,
    /// The total size of the files.
    pub bytes: u64,
    /// The growth of the repository.
    pub added_bytes: u64,
    /// Whether the node has left out files of this volume, or of one that was backed up with it.
    pub is_incomplete: bool,
    /// Whether a later check has found data missing or corrupt.
    pub is_damaged: bool,
    /// How much longer the backup is kept regardless of the policy.
    pub grace: Duration,
}

/// Why a backup was made.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum BackupKind {
    Scheduled,
    /// Another volume of the service was due. It does not count towards `keep.last`.
    Companion,
    /// A user asked for it. It never expires.
    Manual,
}

string_enum!(BackupKind, "a kind of backup", Scheduled = "scheduled", Companion = "companion", Manual = "manual");

/// Something that the leader does with a repository.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum BackupOperation {
    Backup,
    Restore,
    Verify,
    Prune,
    /// Reads which backups the target has, because the record may be outdated.
    List,
}

string_enum!(
    BackupOperation,
    "an operation on backups",
    Backup = "backup",
    Restore = "restore",
    Verify = "verify",
    Prune = "prune",
    List = "list"
);

/// The last of a series of failed attempts.
#[derive(Clone, PartialEq, Eq)]
pub struct BackupFailure {
    pub operation: BackupOperation,
    pub at: Timestamp,
    /// The length of the series.
    pub count: u32,
    /// May name files or quote a hook, so only admins and the stack's deployers read it.
    pub error: String,
}

/// The policy of a volume that a service of a Compose project mounts.
#[derive(Clone, PartialEq, Eq)]
pub struct ProjectBackup {
    pub volume: String,
    /// The service's full name.
    pub service: String,
    /// The project, in whose containers the hooks run.
    pub project: Option<String>,
    pub policy: BackupPolicy,
}
