//! What the managers know about the last restore from a backup.

use std::collections::BTreeSet;

use imbl::OrdSet;
use model::{
    Availability, ClusterVolume, Node, NodeId, NodeState, Service, ServiceSpec, SlotVolume, Task, TaskId, TaskState,
    Timestamp,
};

use super::State;

/// The maximum number of differences that are recorded.
const DIFFERENCES_MAX: usize = 1000;
/// The maximum number of unreported nodes that are named for each volume.
const UNREPORTED_LISTED: usize = 5;

/// The progress and the findings of the last restore. Empty if there was none.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Restore {
    /// When the cluster was last restored, or forced to a single manager.
    pub at: Timestamp,
    /// The nodes of the backup that have not reported their tasks yet.
    pub unreported: OrdSet<NodeId>,
    /// The tasks of the backup whose node still has one of their volumes, but no longer mounts it for their slot.
    pub unmounted: OrdSet<TaskId>,
    /// The tasks of the backup whose successor, on any node, has another volume in place of one of theirs.
    pub superseded: OrdSet<TaskId>,
    /// How the nodes' tasks differed from the backup, for the operator.
    pub differences: OrdSet<String>,
}

impl Restore {
    pub(crate) fn note(&mut self, difference: String) {
        let is_full = self.differences.len() >= DIFFERENCES_MAX;
        self.differences.insert(if is_full { "there are more differences".into() } else { difference });
    }
}

impl State {
    /// Activates the nodes of this backup that `activate` names, before it is restored on the node `seed`.
    ///
    /// # Errors
    /// Returns a message if a name is unknown or ambiguous, or another node is drained or paused and `keep_others`
    /// is not set. Such a node may run tasks by now, and only the operator can be trusted to know.
    pub fn choose_availability(&mut self, seed: NodeId, activate: &[String], keep_others: bool) -> Result<(), String> {
        for name in activate {
            let is_named = |node: &&Node| node.id.to_string() == *name || node.name() == *name && !self.has_left(node);
            let named = Vec::from_iter(self.nodes.values().filter(is_named).cloned());
            let [mut node] = <[Node; 1]>::try_from(named).map_err(|named| {
                format!("cannot activate {name}: the backup has {} nodes of that name; use a node ID", named.len())
            })?;

            node.spec.availability = Availability::Active;
            self.nodes.insert(node.id, node);
        }

        // A restore removes the other managers.
        let members = self.nodes.values().filter(|it| (it.id == seed || self.is_worker(it.id)) && !self.has_left(it));
        let inactive = members.filter(|node| node.spec.availability != Availability::Active);
        let inactive = Vec::from_iter(inactive.map(|node| format!("{} ({})", node.name(), node.id)));
        if inactive.is_empty() || keep_others {
            return Ok(());
        }

        Err(format!(
            "these nodes are drained or paused in the backup, so services that now depend on them would stop: {}. \
             Nothing was changed. Add `--activate NODE` for each node that may run tasks, and --keep-availability to \
             leave the others as they were",
            inactive.join(", ")
        ))
    }

    /// Returns whether a node has neither reported its tasks since a restore nor been marked as down. The leader plans
    /// nothing until then, because that node may have newer data.
    pub fn awaits_task_reports(&self) -> bool {
        self.unreported_nodes().any(|node| node.state == NodeState::Ready)
    }

    /// Returns the members that have not reported their tasks since a restore.
    pub fn unreported_nodes(&self) -> impl Iterator<Item = &Node> {
        self.restore.unreported.iter().filter_map(|id| self.nodes.get(id)).filter(|node| !self.has_left(node))
    }

    /// Returns whether a service has yet to show that its image is available.
    pub fn is_preparing_tasks(&self) -> bool {
        let starts_now = |it: &&Service| it.wants_containers() && !it.spec.mode.is_job() && !it.spec.needs_lease();
        self.services.values().filter(starts_now).any(|service| {
            let mut live = self.tasks_of(service.id).filter(|task| task.is_live());
            let had_tasks = self.tasks_of(service.id).next().is_some();
            had_tasks && live.all(|task| task.node.is_some() && task.status.state < TaskState::Ready)
        })
    }

    /// Returns the volumes in use of which a node has a spare copy that may be newer than the restored records. Only a
    /// copy on which a task has run has an identity. Any worker can claim one, so the result is for display only.
    pub fn volume_conflicts(&self) -> BTreeSet<&String> {
        let mut names = BTreeSet::new();
        for node in self.nodes.values().filter(|node| self.restore.at.is_set() && !self.has_left(node)) {
            for (name, &id) in &node.description.volume_ids {
                let is_as_new = |copy: &ClusterVolume| copy.id.is_some_and(|own| own == id || own.supersedes(id));
                if self.volumes.is_spare(name, node)
                    && self.volumes.named(name).any(|copy| self.is_volume_in_use(copy))
                    && !self.volumes.named(name).any(is_as_new)
                {
                    names.insert(name);
                }
            }
        }
        names
    }

    /// Returns the services that cannot run as the restored backup defines them, each with the reason.
    pub fn stopped_by_restore(&self) -> impl Iterator<Item = (&String, String)> {
        let is_stopped = |task: &&Task| match task.status.state {
            TaskState::Rejected => task.meta.created_at >= self.restore.at,
            TaskState::Failed => task.is_live() && self.restore.superseded.contains(&task.id),
            _ => false,
        };
        self.services.values().filter_map(move |service| {
            let error = self.tasks_of(service.id).filter(is_stopped).find_map(|task| task.status.error.as_deref());
            let moved = self.excluded_data_nodes(service, service.stable_spec()).next();
            let moved = moved.map(|node| format!("its data is on {}, which its constraints exclude", node.name()));
            Some((&service.spec.name, error.map(str::to_owned).or(moved)?))
        })
    }

    /// Returns the nodes that have data of the service's replicas, and that the constraints of `spec` exclude.
    pub(crate) fn excluded_data_nodes(&self, service: &Service, spec: &ServiceSpec) -> impl Iterator<Item = &Node> {
        let slots = service.slots.numbers(service.spec.max_slots().unwrap_or(0));
        let copies = slots.flat_map(|slot| SlotVolume::of_slot(service, slot)).filter_map(|it| self.volumes.bound(&it));
        copies.filter_map(|copy| self.nodes.get(&copy.node)).filter(|node| spec.placement.unmet(node).is_some())
    }

    /// Describes how the cluster differs from the restored backup, one line for each finding.
    pub fn restore_differences(&self) -> Vec<String> {
        let mut lines = Vec::from_iter(self.restore.differences.iter().cloned());

        lines.extend(self.stopped_by_restore().map(|(name, error)| format!("service {name}: cannot start: {error}")));

        let inactive = self.nodes.values().filter(|node| node.spec.availability != Availability::Active);
        for node in inactive.filter(|node| !self.has_left(node)) {
            let name = node.name();
            lines.push(format!(
                "node {name}: its availability is {}, as in the backup; to let it run tasks, run \
                 `orca node update --availability active {name}`",
                node.spec.availability
            ));
        }

        let silent = Vec::from_iter(self.unreported_nodes());
        for node in &silent {
            lines.push(format!("node {}: has not reconnected, and may have newer tasks and volumes", node.name()));
        }

        for volume in self.volumes.values() {
            let name = &volume.name;
            let holders = self.nodes.values().filter(|node| node.description.volumes.contains(name));
            let holders = holders.filter(|node| !node.description.handovers.contains_key(name));
            let others = holders.filter(|node| self.volumes.get(name, node.id).is_none()).map(Node::name);
            let others = Vec::from_iter(others).join(", ");
            let is_present = self.nodes.get(&volume.node).is_some_and(|node| self.holds_volume(node, volume));
            let unseen = silent.iter().filter(|node| node.id != volume.node).take(UNREPORTED_LISTED);
            let unseen = Vec::from_iter(unseen.map(|node| node.name())).join(", ");

            let finding = if !others.is_empty() {
                format!("the copy on {others} may be newer")
            } else if volume.id.is_some() && !is_present {
                "that copy is not available".to_owned()
            } else if !unseen.is_empty() {
                format!("a node that has not reconnected ({unseen}) may have a newer one")
            } else {
                continue;
            };
            let home = &volume.hostname;
            lines.push(format!(
                "volume {name}: the backup uses the copy on {home}, but {finding}; see `orca volume ls --cluster`"
            ));
        }

        lines
    }
}
