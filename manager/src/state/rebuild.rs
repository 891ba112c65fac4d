//! What remains to be done after the cluster was rebuilt on new servers.
//!
//! Each copy of a volume that was lost keeps a record on its old node. Tasks wait until a restore or an operator
//! removes that record.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    Backup, BackupChoice, BackupId, BackupOperation, BackupOwner, BackupRepository, ClusterId, ClusterVolume, Node,
    NodeId, RepositoryId, Service, SlotVolume, Task, Timestamp, data_volumes, volume_name,
};

use super::State;

/// The number of names in one note.
const NAMES_MAX: usize = 100;
/// The number of notes from which incomplete restores share one.
const NOTES_MAX: usize = 200;

/// The origin of a rebuilt cluster, and its plan.
#[derive(Debug, Clone, PartialEq)]
pub struct Rebuild {
    /// The cluster that made the backup.
    pub source: ClusterId,
    /// The name of the source's repository that had the backup, as `--cluster` takes it: `SOURCE-SUFFIX`.
    pub history: String,
    pub saved_at: Timestamp,
    /// The name of the target that had the backup.
    pub target: String,
    /// Managers first, and otherwise in the order in which they had joined.
    pub old_nodes: Vec<OldNode>,
    /// The lost copies by name and old node, each with the backup to restore.
    pub volumes: BTreeMap<(String, NodeId), Option<(RepositoryId, BackupId)>>,
    /// The hostnames of the servers that will join. No other node replaces the old nodes with these names.
    pub hostnames: Vec<String>,
    /// How many nodes must have joined before tasks start. They then share the remaining old nodes, and this becomes 0.
    pub awaited_nodes: u32,
    /// What the operator should know.
    pub notes: Vec<String>,
}

impl Rebuild {
    /// Returns whether the source's ID, or the name of its chosen history, starts with `prefix`.
    pub fn is_from(&self, prefix: &str) -> bool {
        self.history.starts_with(prefix)
    }

    /// Adds a note that ends with a list of `names`, unless there are none.
    pub fn note(&mut self, text: &str, names: impl IntoIterator<Item = String>) {
        let names = BTreeSet::from_iter(names);
        if !names.is_empty() {
            let rest = if names.len() > NAMES_MAX { " and more" } else { "" };
            self.notes.push(format!("{text}: {}{rest}.", Vec::from_iter(names.into_iter().take(NAMES_MAX)).join(", ")));
        }
    }

    /// Adds a note with a node's `warning` about the files that a restore has left out.
    pub(crate) fn note_omission(&mut self, warning: &str) {
        let note = if self.notes.len() < NOTES_MAX {
            format!("A restore is incomplete: {warning}.")
        } else {
            "Further restores are incomplete. The leader's log names them.".to_owned()
        };

        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    /// Returns the time of the backup that is chosen for a lost copy, or [`Timestamp::NEVER`] if there is none.
    pub(crate) fn backup_time(&self, saved: &State, copy: &ClusterVolume) -> Timestamp {
        let chosen = self.volumes.get(&(copy.name.clone(), copy.node)).copied().flatten();
        let backup = chosen.and_then(|(repository, id)| {
            saved.backups.repositories.get(&repository)?.backups.iter().find(|backup| backup.id == id)
        });
        backup.map_or(Timestamp::NEVER, |backup| backup.at)
    }

    pub(crate) fn is_replacement(&self, node: NodeId) -> bool {
        self.old_nodes.iter().any(|it| it.replacement == Some(node))
    }
}

/// A node of the old cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct OldNode {
    pub node: Node,
    /// The new node that stands in for it.
    pub replacement: Option<NodeId>,
}

/// Returns whether `repository` has the backups of `copy`.
pub(crate) fn is_backup_of(repository: &BackupRepository, copy: &ClusterVolume) -> bool {
    repository.volume == copy.name
        && match &repository.owner {
            BackupOwner::Cluster => false,
            BackupOwner::Slot(user) => copy.users.contains(user),
            BackupOwner::Node(node) => *node == copy.node,
        }
}

/// Returns the volumes that a global service or a project mounts on `node`. No slot is bound to them.
pub(crate) fn pinned_volumes(service: &Service, node: &Node) -> BTreeSet<String> {
    if service.spec.belongs_to_node() {
        return data_volumes(&service.spec).map(str::to_owned).collect();
    }
    model::global_volumes(service, node)
}

impl State {
    /// Returns whether the cluster was rebuilt, and no operator has confirmed that it replaces the original.
    pub fn is_unconfirmed(&self) -> bool {
        let target = self.backups.rebuild.as_ref().and_then(|rebuild| self.backups.targets.get(&rebuild.target));
        target.is_some_and(|stored| stored.target.is_held)
    }

    /// Returns the copies that were lost with the old cluster, and are neither restored nor given up.
    pub fn lost_volumes(&self) -> impl Iterator<Item = &ClusterVolume> {
        let keys = self.backups.rebuild.iter().flat_map(|rebuild| rebuild.volumes.keys());
        keys.filter_map(|(name, node)| self.volumes.get(name, *node))
    }

    /// Returns whether nodes may still replace the old ones.
    pub(crate) fn has_open_rebuild(&self) -> bool {
        self.is_unconfirmed() || self.lost_volumes().next().is_some()
    }

    fn old_node_of(&self, copy: &ClusterVolume) -> Option<&OldNode> {
        self.backups.rebuild.as_ref()?.old_nodes.iter().find(|it| it.node.id == copy.node)
    }

    /// Returns the node that replaces a lost copy's node.
    pub fn replacement_node_of(&self, copy: &ClusterVolume) -> Option<NodeId> {
        self.old_node_of(copy)?.replacement
    }

    /// Returns the repository from which a lost copy is restored, with only the chosen backup.
    pub fn backup_of_lost(&self, copy: &ClusterVolume) -> Option<BackupRepository> {
        let (repository, backup) = (*self.backups.rebuild.as_ref()?.volumes.get(&(copy.name.clone(), copy.node))?)?;
        let chosen = self.backups.repositories.get(&repository)?.public(|it| it.id == backup);
        chosen.last_good().is_some().then_some(chosen)
    }

    /// Returns the last backup of `copy` from before its replacement and the newest one until `until`, if only a person
    /// can choose between them.
    pub(crate) fn doubt_about(&self, copy: &ClusterVolume, until: Timestamp) -> Option<(&Backup, &Backup)> {
        let own = self.backups.all().filter(|it| is_backup_of(it, copy) && !self.backups.is_adopted(it));
        let doubts = own.filter_map(|it| match it.choose(until)? {
            BackupChoice::InDoubt { earlier, newest } => Some((earlier, newest)),
            BackupChoice::Clear(_) => None,
        });
        doubts.max_by_key(|(earlier, _)| earlier.at)
    }

    /// Returns the name that a lost copy needs on `node`. It differs if the volume is named after its node.
    pub fn name_after_rebuild(&self, copy: &ClusterVolume, node: &Node) -> String {
        let renamed = |service: &Service| {
            let old = &self.old_node_of(copy)?.node;
            let slot = copy.users.iter().find(|user| user.service == service.spec.name).map_or(0, |user| user.slot);
            let spec = service.stable_spec();
            let mut templates = data_volumes(spec).filter(|name| name.contains("{{"));
            let template = templates.find(|it| volume_name(service, spec, it, slot, old) == copy.name)?;
            Some(volume_name(service, spec, template, slot, node))
        };
        self.services.values().find_map(renamed).unwrap_or_else(|| copy.name.clone())
    }

    /// Returns why the rebuild keeps `task` from getting a node.
    pub fn rebuild_obstacle(&self, task: &Task) -> Option<String> {
        let rebuild = self.backups.rebuild.as_ref()?;
        let nodes = rebuild.awaited_nodes;
        if nodes > 0 {
            return Some(format!(
                "the rebuild waits for {nodes} nodes: join them, or repeat `backup rebuild` with fewer"
            ));
        }

        let service = self.services.get(&task.service)?;
        let is_needed = |copy: &&ClusterVolume| match task.pinned_node.or(service.spec.placement.node) {
            Some(node) => self.old_node_of(copy).is_some_and(|old| {
                // A spare node may yet replace this one, so it must not create an empty volume.
                let may_replace = !rebuild.is_replacement(node) && self.backup_of_lost(copy).is_some();
                (may_replace || old.replacement == Some(node))
                    && pinned_volumes(service, &old.node).contains(&copy.name)
            }),
            None => SlotVolume::of_task(service, task).any(|it| copy.users.contains(&it.user()) && it.matches(copy)),
        };
        self.lost_volumes().find(is_needed).map(|copy| self.describe_lost(copy))
    }

    /// Says what a lost copy waits for. Viewers read this, so it quotes no error.
    pub fn describe_lost(&self, copy: &ClusterVolume) -> String {
        let ClusterVolume { name, hostname, .. } = copy;
        let replacement = self.replacement_node_of(copy).and_then(|id| self.nodes.get(&id));
        let owner = replacement.filter(|node| node.description.volumes.contains(name));
        let owner =
            owner.or_else(|| self.nodes.values().find(|node| self.volumes.is_spare(name, node))).map(Node::name);
        let has_backup = || self.backups.all().any(|it| is_backup_of(it, copy) && it.last_good().is_some());

        match self.backup_of_lost(copy) {
            None if let Some((earlier, newest)) = self.doubt_about(copy, Timestamp(i64::MAX)) => format!(
                "volume {name} of {hostname} is not restored, because it was replaced or emptied before its last \
                 backup: restore the earlier data with `orca backup restore --backup {} --node NODE`, or the \
                 replacement with `orca backup restore --backup {} --node NODE`",
                earlier.short_id(),
                newest.short_id()
            ),
            None if let Some(owner) = owner.as_ref().filter(|_| has_backup()) => format!(
                "volume {name} of {hostname} is not restored, because {owner} has its own: replace that with \
                 `orca backup restore --backup ID --node {owner} {name}`, or keep it with \
                 `orca volume rm --cluster --accept-data-loss --node {hostname} {name}`"
            ),
            None => format!(
                "volume {name} of {hostname} has no backup to restore: import its data if you have any, and then run \
                 `orca volume rm --cluster --accept-data-loss --node {hostname} {name}`"
            ),
            Some(repository) if repository.failure(BackupOperation::Restore).is_some() => {
                format!("the restore of volume {name} of {hostname} has failed: `orca backup ls {name}` shows why")
            }
            Some(_) => format!(
                "volume {name} of {hostname} awaits its restore onto a node that suits its services and has room for \
                 their tasks"
            ),
        }
    }
}
