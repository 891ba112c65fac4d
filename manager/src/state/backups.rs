//! Backup targets, and the records of what they hold.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::backup::S3Access;
pub use backup::Password;
use imbl::OrdMap;
use model::access::ReadScope;
use model::{
    BackupOwner, BackupRepository, BackupTarget, ClusterVolume, NodeId, ProjectBackup, RepositoryId, Service,
    TargetContent, VolumeUser,
};

use super::State;
use super::rebuild::Rebuild;

/// The part of the state that describes backups. Cloning is cheap.
#[derive(Debug, Clone, Default, PartialEq)]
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
#[derive(Debug, Clone, PartialEq)]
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

impl StoredTarget {
    /// Returns the password that opens only the repository at `path`.
    pub fn password_of(&self, path: &str) -> Password {
        if let Some(password) = self.adopted.get(path) {
            return password.clone();
        }

        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, self.seed.0.as_bytes());
        Password(hex::encode(ring::hmac::sign(&key, path.as_bytes())))
    }
}

/// A change to [`Backups`]. A record carries the version that it replaces, or 0 if it is new.
#[derive(Debug, Clone, PartialEq)]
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

    /// Returns whether `repository` must not change, because the cluster that wrote it may still be running.
    pub fn is_read_only(&self, repository: &BackupRepository) -> bool {
        repository.upkeep.is_inherited && (!self.may_prune(&repository.target) || self.is_adopted(repository))
    }

    /// Returns whether `repository` was found when its target was created. Any cluster may own it.
    pub fn is_adopted(&self, repository: &BackupRepository) -> bool {
        self.targets.get(&repository.target).is_some_and(|stored| stored.adopted.contains_key(&repository.path))
    }

    /// Returns whether the target `name` gets the cluster's state, with its secrets.
    pub fn receives_cluster(&self, name: &str) -> bool {
        self.targets.get(name).is_some_and(|stored| stored.target.content == TargetContent::VolumesAndCluster)
    }

    /// Returns whether backups in the target `name` may expire and be pruned.
    pub fn may_prune(&self, name: &str) -> bool {
        self.targets.get(name).is_some_and(|stored| !stored.target.is_held)
    }
}

impl State {
    /// Returns the copy that the slot of `repository` is bound to now.
    pub fn bound_copy<'a>(&'a self, repository: &'a BackupRepository) -> Option<&'a ClusterVolume> {
        let BackupOwner::Slot(user) = &repository.owner else { return None };
        self.volumes.named(&repository.volume).find(|copy| copy.users.contains(user))
    }

    /// Returns the backup policies of the Compose projects in this state, for [`model::NodeDescription`].
    pub fn project_backups(&self) -> Vec<ProjectBackup> {
        let former = self.former_services.values().flat_map(|service| self.continued_backups(service));
        self.services.values().flat_map(Service::project_backups).chain(former).collect()
    }

    /// Returns the policies of a former service whose volumes the container that took its place still writes to.
    /// Docker's own Compose creates such containers, and knows no `x-orca-backup`.
    pub(crate) fn continued_backups(&self, former: &Service) -> impl Iterator<Item = ProjectBackup> {
        let node = former.spec.placement.node.and_then(|node| self.nodes.get(&node));
        former.project_backups().filter(move |wanted| {
            let mut mounts = node.into_iter().flat_map(|node| &node.description.project_mounts);
            mounts.any(|mount| mount.volume == wanted.volume && mount.belongs_to(former))
        })
    }

    /// Returns the repositories of the stacks in `scope`, and the targets that they use or may use.
    pub(crate) fn visible_backups(&self, scope: &ReadScope) -> Backups {
        let mut visible = Backups::default();
        for (id, repository) in self.backups.repositories.iter().filter(|(_, it)| scope.includes(it.stack.as_deref())) {
            visible.repositories.insert(*id, Arc::clone(repository));
        }

        for (name, target) in &self.backups.targets {
            let is_granted = scope.any(|stack| self.grants_of(stack).backup_targets.contains(name));
            if is_granted || visible.all().any(|it| it.target == *name) {
                visible.targets.insert(name.clone(), Arc::clone(target));
            }
        }
        visible
    }
}
