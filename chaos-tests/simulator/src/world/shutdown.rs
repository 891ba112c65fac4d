//! The steps in which a node shuts down.

use std::time::Duration;

use agent::task::Event as TaskEvent;
use manager::state::Command;

use super::World;
use crate::event::Author;

impl World {
    /// Suspends the node's starts, and reports that it is stopping. The first node also gives up the leadership.
    pub(crate) fn announce_shutdown(&mut self, node: usize) {
        self.trace.record(self.queue.now(), format!("node {node} announces its shutdown"));
        self.nodes[node].conditions.stopping = true;
        let register = Command::RegisterNode { node: self.nodes[node].id, description: self.node_description(node) };
        self.commit(Author::Nodes, vec![register]);

        if node == 0 {
            self.depose_leader();
        }
    }

    /// Lets the node disappear for `downtime`, while the managers have no quorum.
    pub(crate) fn lose_in_outage(&mut self, node: usize, downtime: Duration) {
        self.trace.record(self.queue.now(), format!("node {node} disappears in an outage"));
        self.depose_leader();
        self.kill_daemon_for(node, downtime);
        self.manager.liveness.end_outage(self.queue.now());
    }

    /// Begins to stop all containers of the node, without changing whether they should run.
    pub(crate) fn interrupt_containers(&mut self, node: usize) {
        self.trace.record(self.queue.now(), format!("node {node} interrupts its containers"));
        let containers = Vec::from_iter(self.nodes[node].containers.keys().copied());
        for id in containers {
            self.on_container_event(node, id, TaskEvent::Interrupt);
            self.on_container_event(node, id, TaskEvent::InterruptSaved);
        }
    }

    /// Ends the daemon of a node whose containers have stopped. The next one starts after `downtime`.
    pub(crate) fn power_off(&mut self, node: usize, downtime: Duration) {
        self.trace.record(self.queue.now(), format!("node {node} is off for {downtime:?}"));
        self.kill_daemon_for(node, downtime);
        self.nodes[node].conditions.stopping = false;
    }
}
