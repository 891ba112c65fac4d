//! Looks up standbys, and checks whether their sources are available or fenced.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{
    Availability, Failover, Mount, MovePhase, Node, NodeId, NodeState, Service, SlotVolume, Standby, Task, VolumeMove,
};

use super::State;

fn writes_to_volumes<'a>(mut mounts: impl Iterator<Item = &'a Mount>) -> bool {
    mounts.any(|mount| mount.writable_volume().is_some())
}

fn uses(standby: &Standby, task: &Task) -> bool {
    task.node.is_some_and(|node| task.volumes.keys().any(|name| standby.covers(name, node)))
}

/// Returns whether `task` would keep writing to the volumes of `standby` if its node were cut off.
pub(super) fn is_unleased_writer(standby: &Standby, task: &Task) -> bool {
    task.fencing_token.is_none() && uses(standby, task) && writes_to_volumes(task.spec.mounts())
}

impl State {
    /// Returns the standby of the volume `name` on `node`.
    pub fn standby_of(&self, name: &str, node: NodeId) -> Option<&Standby> {
        self.standbys.values().map(Arc::as_ref).find(|it| it.covers(name, node))
    }

    /// Returns the standby of the volumes of a move. It stays with the source until the target has activated them.
    pub fn standby_of_move(&self, moving: &VolumeMove) -> Option<&Standby> {
        moving.volumes.keys().find_map(|name| self.standby_of(name, moving.source))
    }

    /// Returns the move that is taking the volumes of `standby` away from its source.
    pub fn move_of_standby(&self, standby: &Standby) -> Option<&VolumeMove> {
        let mut moves = standby.volumes.keys().filter_map(|name| self.move_of(name, standby.source));
        moves.find(|it| it.phase < MovePhase::Cleaning)
    }

    /// Returns the source of `standby` if it is up and has the data.
    ///
    /// # Errors
    /// Returns what has happened to it, as the rest of a sentence about the node.
    pub fn available_source(&self, standby: &Standby) -> Result<&Node, &'static str> {
        let node = self.nodes.get(&standby.source).filter(|node| !self.has_left(node)).ok_or("has left the cluster")?;
        if node.state == NodeState::Down {
            Err("is down")
        } else if node.has_failed_disk() {
            Err("has a failed disk")
        } else if standby.volumes.iter().any(|(name, id)| node.description.volume_ids.get(name) != id.as_ref()) {
            Err("no longer has the data")
        } else {
            Ok(node)
        }
    }

    /// Returns whether a member of the cluster other than `node` has a complete copy for `standby`.
    pub fn has_copy_elsewhere(&self, standby: &Standby, node: NodeId) -> bool {
        let mut others = standby.live_copies().filter(|copy| copy.node != node && standby.is_complete(copy));
        others.any(|copy| self.nodes.get(&copy.node).is_some_and(|other| !self.has_left(other)))
    }

    /// Returns whether the source of `standby` is lost, and the copy on `node` may be all that is left of its data.
    pub fn has_last_copy(&self, standby: &Standby, node: NodeId) -> bool {
        standby.live_copies().any(|copy| copy.node == node && copy.report.as_of.is_set())
            && self.available_source(standby).is_err()
            && !self.has_copy_elsewhere(standby, node)
    }

    /// Returns the availability of `node` for `task`. A drain moves volumes that have a standby, and only that move
    /// stops their tasks. The node stays active for them until it has succeeded.
    pub fn availability_for(&self, task: &Task, node: &Node) -> Availability {
        let Some(service) = self.services.get(&task.service) else { return node.spec.availability };
        let awaits_move = |wanted: SlotVolume<'_>| {
            let volume = self.volumes.bound(&wanted).filter(|it| it.node == node.id);
            let standby = volume.and_then(|it| self.standby_of(&it.name, node.id));
            standby.is_some_and(|it| self.available_source(it).is_ok())
        };

        match service.placement_for(task.spec_version).availability(node) {
            Availability::Drain if SlotVolume::of_task(service, task).any(awaits_move) => Availability::Active,
            availability => availability,
        }
    }

    /// Returns the hostname of the source of `standby`, even if the node was removed.
    pub fn source_name(&self, standby: &Standby) -> String {
        let record = standby.volumes.keys().find_map(|name| self.volumes.get(name, standby.source));
        let name = self.nodes.get(&standby.source).map(Node::name).or(record.map(|it| it.hostname.clone()));
        name.unwrap_or_else(|| standby.source.to_string())
    }

    /// Returns the tasks on the source that use the volumes of `standby` and have not terminated.
    pub fn source_tasks<'a>(&'a self, standby: &'a Standby) -> impl Iterator<Item = &'a Task> {
        let tasks = self.tasks_on(standby.source).map(Arc::as_ref);
        tasks.filter(move |task| !task.status.state.is_terminal() && uses(standby, task))
    }

    /// Returns one of the [`source_tasks`](Self::source_tasks) that writes without a lease.
    pub fn unleased_writer<'a>(&'a self, standby: &'a Standby) -> Option<&'a Task> {
        self.source_tasks(standby).find(|task| is_unleased_writer(standby, task))
    }

    /// Returns whether only an operator can confirm that nothing writes on the source. A node that is up reports that.
    pub fn is_unfenced(&self, standby: &Standby) -> bool {
        let is_silent = self.nodes.get(&standby.source).is_none_or(|node| node.state == NodeState::Down);
        is_silent && (standby.is_unfenced || self.unleased_writer(standby).is_some())
    }

    /// Returns whether a task of `service` needs a lease, because it writes to volumes that fail over automatically.
    /// The policy may be on another volume of the group, and in another service.
    pub fn needs_failover_lease<'a>(&self, service: &Service, mounts: impl Iterator<Item = &'a Mount>) -> bool {
        if !writes_to_volumes(mounts) {
            return false;
        }

        let mut seen = BTreeSet::from([service.id]);
        let mut pending = vec![service];
        while let Some(next) = pending.pop() {
            for volume in SlotVolume::of_slot(next, 1) {
                if volume.standby_policy().is_some_and(|policy| policy.failover == Failover::Auto) {
                    return true;
                }
                pending.extend(self.services_sharing(&volume.sharing_key()).filter(|other| seen.insert(other.id)));
            }
        }
        false
    }
}
