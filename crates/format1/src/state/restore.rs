//! What the managers know about the last restore from a backup.

use crate::model::{Node, NodeId, Service, ServiceSpec, SlotVolume, TaskId, Timestamp};
use imbl::OrdSet;

use super::State;

/// The maximum number of differences that are recorded.
const DIFFERENCES_MAX: usize = 1000;

/// The progress and the findings of the last restore. Empty if there was none.
#[derive(Clone, Default, PartialEq)]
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
    pub(super) fn note(&mut self, difference: String) {
        let is_full = self.differences.len() >= DIFFERENCES_MAX;
        self.differences.insert(if is_full { "there are more differences".into() } else { difference });
    }
}

impl State {
    /// Returns the nodes that have data of the service's replicas, and that the constraints of `spec` exclude.
    pub(super) fn excluded_data_nodes(&self, service: &Service, spec: &ServiceSpec) -> impl Iterator<Item = &Node> {
        let slots = service.slots.numbers(service.spec.max_slots().unwrap_or(0));
        let copies = slots.flat_map(|slot| SlotVolume::of_slot(service, slot)).filter_map(|it| self.volumes.bound(&it));
        copies.filter_map(|copy| self.nodes.get(&copy.node)).filter(|node| spec.placement.unmet(node).is_some())
    }
}
