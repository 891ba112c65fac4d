//! The records of backups.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::{BackupId, BackupPolicy, NodeId, RepositoryId, Timestamp, VolumeId, VolumeUser, string_enum};

/// A place that stores backups, without its credentials.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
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
    pub content: TargetContent,
    /// Whether it is a directory on the file system of its node's volumes.
    pub is_on_data_disk: bool,
    pub created_at: Timestamp,
}

/// What a target receives.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum TargetContent {
    /// The volumes that name the target, and the cluster's state with all its secrets.
    #[default]
    VolumesAndCluster,
    Volumes,
}

impl BackupTarget {
    /// Returns the argument of `restic -r` for a repository of this target.
    pub fn location_of(&self, repository: &BackupRepository) -> String {
        format!("{}/{}", self.location.trim_end_matches('/'), repository.path)
    }
}

/// Distinguishes the copies of a volume that have the same name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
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
    type Err = crate::ParseIdError;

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
#[derive(Debug, Clone, PartialEq, Eq)]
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
    /// The services whose policies ask for the backups, or last did if `due_at` is not set.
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
    /// When a backup found the volume replaced or much smaller. [`Timestamp::NEVER`] once that is settled.
    pub replaced_at: Timestamp,
    /// Empty in responses to clients.
    pub upkeep: RepositoryUpkeep,
}

impl BackupRepository {
    /// What the repository of the cluster has in place of a volume's name. No volume can have this name.
    pub const CLUSTER: &str = "(cluster)";

    /// How long a backup may be due before it is overdue.
    pub const OVERDUE_AFTER: Duration = Duration::from_secs(6 * 3600);
    /// The most repositories of one stack, or of the other volumes of one node.
    pub const MAX_PER_TENANT: usize = 512;
    /// The most repositories of a cluster.
    pub const MAX: usize = 8192;

    /// Returns the backups that are not known to be damaged, oldest first.
    pub fn good(&self) -> impl DoubleEndedIterator<Item = &Backup> {
        self.backups.iter().filter(|backup| !backup.is_damaged)
    }

    /// Returns the newest backup that is not known to be damaged.
    pub fn last_good(&self) -> Option<&Backup> {
        self.good().next_back()
    }

    /// Returns the last good backup from before the volume was replaced, unless the replacement is settled.
    pub fn last_before_replacement(&self) -> Option<&Backup> {
        self.candidates().rfind(|backup| self.precedes_replacement(backup))
    }

    /// Returns whether `backup` is from before a replacement that is not settled.
    pub fn precedes_replacement(&self, backup: &Backup) -> bool {
        self.replaced_at.is_set() && backup.at < self.replaced_at
    }

    /// Returns the backup to restore if the user names none, among those made until `until`. It needs the whole record.
    pub fn choose(&self, until: Timestamp) -> Option<BackupChoice<'_>> {
        let newest = self.candidates().rfind(|backup| backup.at <= until)?;
        match self.last_before_replacement() {
            Some(earlier) if newest.at >= self.replaced_at => Some(BackupChoice::InDoubt { earlier, newest }),
            _ => Some(BackupChoice::Clear(newest)),
        }
    }

    /// Returns the good backups that a restore may choose without their ID, oldest first.
    pub fn candidates(&self) -> impl DoubleEndedIterator<Item = &Backup> {
        self.good()
            .filter(|backup| backup.kind != BackupKind::BeforeRestore && !self.upkeep.rejected.contains(&backup.id))
    }

    /// Returns the error of the last attempt at `operation`, if it failed.
    pub fn failure(&self, operation: BackupOperation) -> Option<&BackupFailure> {
        self.failures.iter().find(|failure| failure.operation == operation)
    }

    /// Returns whether a scheduled backup has been missing for [`Self::OVERDUE_AFTER`], for whatever reason.
    pub fn is_overdue(&self, now: Timestamp) -> bool {
        self.due_at.is_set() && now.since(self.due_at) > Self::OVERDUE_AFTER
    }

    /// Turns a record from a saved state into one that is kept only to restore from it.
    pub fn inherit(&mut self) {
        self.services.clear();
        self.failures.clear();
        self.due_at = Timestamp::NEVER;
        self.upkeep.is_inherited = true;
        self.upkeep.is_outdated = false;
        self.upkeep.restore = None;
        self.upkeep.prune_at = Timestamp::NEVER;
    }

    /// Names the copy for users: its slot, or its node's hostname.
    pub fn copy_name(&self) -> String {
        match &self.owner {
            BackupOwner::Node(_) => self.hostname.clone(),
            owner => owner.to_string(),
        }
    }

    /// Returns the record as clients get it, with only the backups that `is_included` accepts.
    pub fn public(&self, is_included: impl Fn(&Backup) -> bool) -> Self {
        let mut public = Self { upkeep: RepositoryUpkeep::default(), ..self.clone() };
        public.backups.retain(is_included);
        public
    }

    /// Returns the record as watchers get it, with only the last backup that a restore may choose, the last damaged
    /// one, and the last one from before a replacement.
    pub fn summary(&self) -> Self {
        let last_damaged = self.backups.iter().rfind(|backup| backup.is_damaged);
        let kept = [self.candidates().next_back(), last_damaged, self.last_before_replacement()];
        self.public(|backup| kept.iter().flatten().any(|it| it.id == backup.id))
    }

    /// Returns the record as clients get it, with only the last good backup.
    pub fn status(&self) -> Self {
        let last = self.last_good().map(|backup| backup.id);
        self.public(|backup| Some(backup.id) == last)
    }
}

/// The result of [`BackupRepository::choose`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupChoice<'a> {
    Clear(&'a Backup),
    /// The volume was replaced after `earlier`. Only a person knows which of the two has the data.
    InDoubt {
        earlier: &'a Backup,
        newest: &'a Backup,
    },
}

/// What only the leader needs to know about a repository.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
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
    /// The volume's identity at the last backup or restore. Without an ID, it derives from the creation time.
    pub volume_id: Option<VolumeId>,
    /// Whether an operator has given up the copy since then, so that the next one has other data.
    pub is_abandoned: bool,
    /// The size of what was restored since the last backup.
    pub restored_bytes: Option<u64>,
    /// The backups of a replacement that a restore has undone. They are restored only by their ID.
    pub rejected: Vec<BackupId>,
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
    /// The dump that an empty or partly loaded copy of the volume waits for.
    pub unloaded: Option<UnloadedDump>,
}

/// A dump whose restore has begun. Until it has succeeded, the volume gets no backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnloadedDump {
    pub backup: BackupId,
    /// The node that has the volume.
    pub node: NodeId,
}

/// A restore that an admin has ordered onto a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreIntent {
    pub backup: BackupId,
    /// The first of the only volumes to restore. `None` for all volumes of the backup.
    pub volume: Option<String>,
    pub other_volumes: Vec<String>,
    pub node: NodeId,
    pub accepts_data_loss: bool,
    /// Whether slots follow the volumes to the node.
    pub moves_slots: bool,
}

/// A snapshot that the leader has found complete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backup {
    /// The same for all volumes that were backed up at one moment.
    pub id: BackupId,
    /// The start of the run, by the leader's clock.
    pub at: Timestamp,
    /// restic's ID.
    pub snapshot: String,
    pub kind: BackupKind,
    pub content: BackupContent,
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
    pub headroom: BackupHeadroom,
}

/// How close a backup came to the limits of its pause and of its node's disk. All zero without a shadow copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BackupHeadroom {
    pub pause: Duration,
    /// The limit of `pause`.
    pub max_pause: Duration,
    /// The disk space of the shadow copies of all volumes that were backed up together.
    pub copy_bytes: u64,
    /// How much more the disk could have held before the backup would have failed.
    pub spare_bytes: u64,
}

impl Backup {
    /// Returns the ID as lists and commands show it.
    pub fn short_id(&self) -> String {
        self.id.to_string().chars().take(12).collect()
    }
}

/// What a snapshot holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum BackupContent {
    /// The files of the volume.
    #[default]
    Files,
    /// One file with the output of the policy's `dump` command.
    Dump,
}

string_enum!(BackupContent, "files or dump", Files = "files", Dump = "dump");

/// Why a backup was made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupKind {
    Scheduled,
    /// Another volume of the service was due. It does not count towards `keep.last`.
    Companion,
    /// A user asked for it. It never expires.
    Manual,
    /// It has the data that the restore of a dump has replaced. It never expires, and is restored only by its ID.
    BeforeRestore,
}

string_enum!(
    BackupKind,
    "a kind of backup",
    Scheduled = "scheduled",
    Companion = "companion",
    Manual = "manual",
    BeforeRestore = "before-restore"
);

impl BackupKind {
    /// Returns whether a schedule makes such backups, so that they expire.
    pub fn is_automatic(self) -> bool {
        matches!(self, Self::Scheduled | Self::Companion)
    }
}

/// Something that the leader does with a repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupFailure {
    pub operation: BackupOperation,
    pub at: Timestamp,
    /// The length of the series.
    pub count: u32,
    /// May name files or quote a hook, so only admins and the stack's deployers read it.
    pub error: String,
}

/// The policy of a volume that a service of a Compose project mounts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProjectBackup {
    pub volume: String,
    /// The service's full name.
    pub service: String,
    /// The project, in whose containers the hooks run.
    pub project: Option<String>,
    pub policy: BackupPolicy,
}
