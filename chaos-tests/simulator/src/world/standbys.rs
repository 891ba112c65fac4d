//! Simulates the nodes' work on standby copies.

use std::time::Duration;

use manager::state::Command;
use model::{MoveOutcome, MovePhase, NodeDescription, StandbyAssignment, StandbyMode, StandbyReport, VolumeMove};

use super::{Node, World};
use crate::event::{Author, Event};
use crate::mutant::Mutant;

impl World {
    /// Stops a daemon on purpose, as for an upgrade. The next one starts after `downtime`.
    pub(crate) fn restart_daemon(&mut self, node: usize, downtime: Duration) {
        let is_exiting = self.mutant != Some(Mutant::ExitsSilently);
        let description = NodeDescription { is_exiting, ..self.node_description(node) };
        self.commit(Author::Nodes, vec![Command::RegisterNode { node: self.nodes[node].id, description }]);
        self.kill_daemon_for(node, downtime);
    }

    /// Restores the files of a node's volumes, and loses the node before the next transfer.
    pub(crate) fn lose_after_restore(&mut self, node: usize, downtime: Duration) {
        let mut description = self.node_description(node);
        if self.mutant != Some(Mutant::HidesRestore) {
            let at = self.leader_wall_time();
            description.replaced_volumes = description.volumes.iter().map(|name| (name.clone(), at)).collect();
        }

        self.commit(Author::Nodes, vec![Command::RegisterNode { node: self.nodes[node].id, description }]);
        self.lose_node(node, downtime);
    }

    /// Lets a node fall silent for `downtime`. Its containers run until their shims enforce the lease.
    pub(crate) fn lose_node(&mut self, node: usize, downtime: Duration) {
        self.trace.record(self.queue.now(), format!("node {node} is lost for {downtime:?}"));
        self.kill_daemon_for(node, downtime);
    }

    /// Applies the standby copies in a node's new assignments.
    pub(super) fn assign_standbys(&mut self, node: usize) {
        let daemon = &mut self.nodes[node].daemon;
        daemon.standbys = daemon.assignments.as_ref().map(|it| it.standbys.clone()).unwrap_or_default();
        self.schedule_transfer(node);
    }

    fn schedule_transfer(&mut self, node: usize) {
        let Node { id, daemon, incarnation, .. } = &mut self.nodes[node];
        let interval = daemon.standbys.iter().filter(|it| it.standby_node == *id).map(|it| it.interval).min();
        if let Some(interval) = interval.filter(|_| !daemon.transfer_due) {
            daemon.transfer_due = true;
            self.queue.after(interval, Event::CopyStandbys { node, incarnation: *incarnation });
        }
    }

    /// Refreshes or deletes the copies that a node holds, and reports on them.
    pub(super) fn work_on_standbys(&mut self, node: usize) {
        let id = self.nodes[node].id;
        let mut reports = Vec::new();
        for assigned in self.nodes[node].daemon.standbys.clone().into_iter().filter(|it| it.standby_node == id) {
            let mut report = StandbyReport::new(assigned.id);
            match assigned.mode {
                StandbyMode::Refresh => self.transfer(node, &assigned),
                StandbyMode::Keep => {}
                StandbyMode::Discard => {
                    self.nodes[node].standby_files.remove(&assigned.id);
                    report.is_discarded = true;
                }
            }

            if let Some(files) = self.nodes[node].standby_files.get(&assigned.id) {
                report.as_of = files.as_of;
                report.volumes = files.writes.keys().cloned().collect();
            }
            reports.push(report);
        }

        if self.nodes[node].daemon.session.is_some() {
            self.propose(Author::Reports, vec![Command::ReportStandbys { node: id, reports }]);
        }
        self.nodes[node].daemon.transfer_due = false;
        self.schedule_transfer(node);
    }

    fn transfer(&mut self, standby_node: usize, assigned: &StandbyAssignment) {
        let source = &self.nodes[self.indexes[&assigned.source]];
        let is_served = source.daemon.standbys.iter().any(|it| {
            let has_data = it.volumes.iter().all(|(name, id)| source.volume_ids.get(name) == id.as_ref());
            it.id == assigned.id && it.mode == StandbyMode::Refresh && has_data
        });
        if !is_served || source.partitioned || self.nodes[standby_node].partitioned {
            return;
        }

        let count = |name: &String| (name.clone(), source.volume_writes.get(name).copied().unwrap_or_default());
        let writes = assigned.volumes.keys().map(count).collect();
        let as_of = self.leader_wall_time();
        let files = self.nodes[standby_node].standby_files.entry(assigned.id).or_default();
        if !files.as_of.is_set() || self.mutant != Some(Mutant::SkipsTransfers) {
            files.writes = writes;
        }
        files.as_of = as_of;
    }

    /// Activates a standby copy, or preserves the copy that it has replaced.
    pub(super) fn take_promotion_step(&mut self, node: usize, step: &VolumeMove) -> MoveOutcome {
        let agent = &mut self.nodes[node];
        for (name, id) in &step.volumes {
            if step.phase == MovePhase::Activating {
                let files = step.standby.and_then(|copy| agent.standby_files.get(&copy));
                let Some(writes) = files.and_then(|it| it.writes.get(name)).copied() else {
                    return MoveOutcome::Failed;
                };
                agent.volumes.insert(name.clone());
                agent.move_files.handovers.remove(name);
                agent.volume_ids.extend(id.map(|id| (name.clone(), id)));
                agent.volume_writes.insert(name.clone(), writes);
            } else if agent.has_writer(name) {
                return MoveOutcome::Retrying;
            } else if self.mutant != Some(Mutant::KeepsReplacedCopy) {
                agent.volumes.remove(name);
                agent.move_files.handovers.remove(name);
                agent.volume_ids.remove(name);
                agent.volume_writes.remove(name);
                agent.move_files.released.remove(name);
            }
        }
        MoveOutcome::Done
    }
}
