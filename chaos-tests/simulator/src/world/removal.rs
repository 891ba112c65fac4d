//! Simulates `orca node rm`, and the removed node's reaction.

use std::time::Duration;

use agent::worker;
use manager::state::{Command, NodeVolumes};

use super::World;
use super::observation::Observation;
use crate::event::{Author, Event};
use crate::mutant::Mutant;

/// A node's relation to the cluster. It survives a reboot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Membership {
    Member,
    /// The managers have removed the node, which does not know yet.
    Removed,
    /// The node has recorded its removal.
    Retired,
}

impl World {
    /// Tries to remove `node` by force.
    pub(crate) fn remove_node(&mut self, node: usize) {
        let id = self.nodes[node].id;
        if !self.manager.is_leader || !self.state().nodes.contains_key(&id) {
            return;
        }
        self.commit(Author::User, vec![Command::RemoveNode { node: id, force: true, volumes: NodeVolumes::Keep }]);
        if !self.state().nodes.contains_key(&id) {
            self.trace.record(self.queue.now(), format!("node {node} is removed"));
            self.nodes[node].membership = Membership::Removed;
            self.end_session(node);
        }
    }

    /// Records the removal that a manager has reported. During chaos, the node may lose power before its agent reacts,
    /// and then boots without a network.
    pub(super) fn retire(&mut self, node: usize) {
        self.nodes[node].membership = Membership::Retired;
        self.check_invariants(&Observation::RemovalReported(node));
        self.queue.after(Duration::from_millis(5), Event::Connect { node, incarnation: self.nodes[node].incarnation });
        if self.chaos && self.random.chance(50) {
            self.nodes[node].partitioned = true;
            self.kill_daemon(node);
            for container in Vec::from_iter(self.nodes[node].shims.keys().copied()) {
                self.schedule_exit(node, container, 0, 1, 255);
            }
        }
    }

    pub(super) fn drop_cluster_tasks(&mut self, node: usize) {
        if self.mutant != Some(Mutant::IgnoresRemoval) {
            let agent = &mut self.nodes[node];
            agent.saved_assignments = agent.saved_assignments.as_ref().map(worker::after_removal);
            agent.daemon.assignments = agent.saved_assignments.clone();
            self.schedule_reconcile(node);
        }
    }
}
