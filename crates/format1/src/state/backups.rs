//! Backup targets, and the records of what they hold.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::api::backup::S3Access;
use crate::model::{BackupRepository, BackupTarget, NodeId, RepositoryId, VolumeUser};
use imbl::OrdMap;

use super::rebuild::Rebuild;

/// The part of the state that describes backups. Cloning is cheap.
#[derive(Clone, Default, PartialEq)]
pub struct Backups {
    /// By name.
    pub targets: OrdMap<String, Arc<StoredTarget>>,
    pub repositories: OrdMap<RepositoryId, Arc<BackupRepository>>,
    /// The state version of the last change that calls for a backup of the cluster.
    pub changed_version: u64,
    /// Set if the cluster was rebuilt from a backup.
    pub rebuild: Option<Arc<Rebuild>>,
}

/// A target with its secrets.
#[derive(Clone, PartialEq)]
pub struct StoredTarget {
    pub target: BackupTarget,
    /// As the operator wrote it.
    pub url: String,
    pub s3: S3Access,
    /// The operator's password, which opens every repository.
    pub password: Password,
    /// The random value from which the passwords for nodes are derived.
    pub seed: Password,
    /// The passwords of the repositories that the location had before this target, by path. They have other seeds.
    pub adopted: BTreeMap<String, Password>,
    /// The state version of the last change.
    pub version: u64,
}

/// A change to [`Backups`]. A record carries the version that it replaces, or 0 if it is new.
#[derive(Clone, PartialEq)]
pub enum BackupChange {
    PutTarget(Box<StoredTarget>),
    /// Also forgets the target's repositories.
    RemoveTarget(String),
    PutRepository(Box<BackupRepository>),
    /// Forgets a repository, unless it has backups.
    RemoveRepository(RepositoryId),
    /// Lets a restored volume take the place of the copy that was lost before a rebuild, if there is one.
    Restored {
        repository: RepositoryId,
        volume: String,
        node: NodeId,
    },
    /// Sets [`Rebuild::awaited_nodes`].
    AwaitNodes(u32),
    /// Adds what a restore has left out to [`Rebuild::notes`].
    NoteOmission(String),
    /// Gives up the lost copy of `user`, and binds its slots to the restored copy on `node`.
    Rebind {
        volume: String,
        user: VolumeUser,
        node: NodeId,
    },
}

impl Backups {
    /// Returns all repositories, ordered by ID.
    pub fn all(&self) -> impl Iterator<Item = &BackupRepository> {
        self.repositories.values().map(Arc::as_ref)
    }
}

/// A password of a repository. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(pub String);
