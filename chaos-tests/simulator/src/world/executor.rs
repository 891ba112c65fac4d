//! Simulates container processes. They start and exit under their shims, whether or not the daemon is running.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use agent::health::Probe;
use agent::network::ip_allocator;
use agent::task::{Action, Event as TaskEvent, Exit, HookPhase, HookResult, MainEvent};
use model::{ContainerId, Timestamp};

use super::World;
use super::observation::Observation;
use crate::event::Event;
use crate::mutant::Mutant;
use crate::stacks::{Behaviour, MISSING_TAG};

/// A simulated container shim.
#[derive(Debug, Clone)]
pub struct Shim {
    /// Identifies which run of the container this shim belongs to.
    pub generation: u64,
    pub pid: u32,
    pub started_at: Timestamp,
    /// The virtual time at which the process started.
    pub since: Duration,
    /// The exit record, or `None` while the process is running.
    pub exit: Option<Exit>,
}

impl Shim {
    pub fn is_running(&self) -> bool {
        self.exit.is_none()
    }
}

impl World {
    pub(super) fn execute_action(&mut self, node: usize, id: ContainerId, action: Action) {
        if self.mutant.is_some_and(|mutant| !mutant.allows_action(&action)) {
            return;
        }

        if self.chaos && self.random.below(300) == 0 {
            self.trace.record(self.queue.now(), "killed before an action");
            self.kill_daemon(node);
            return;
        }

        match action {
            Action::Prepare => {
                let record = self.nodes[node].containers.get(&id);
                let failed = record.is_some_and(|it| it.spec.image.ends_with(MISSING_TAG)) || self.inject_failure(4);
                let event = if failed { TaskEvent::PrepareFailed("no image".into()) } else { TaskEvent::Prepared };
                self.emit_later(node, id, 10, 400, event);
            }
            Action::Start { generation } => self.start(node, id, generation),
            Action::Signal(_) => self.signal(node, id),
            Action::Kill => self.schedule_exit(node, id, 1, 10, 137),
            Action::Probe(check) => self.probe(node, id, check.kind),
            Action::Hook { phase, index, .. } => self.hook(node, id, phase, index),
            Action::Remove { .. } => self.remove(node, id),
            // The simulator never pauses containers, so resuming has no effect.
            Action::Resume => {}
        }
    }

    fn inject_failure(&mut self, percent: u64) -> bool {
        self.chaos && self.random.chance(percent)
    }

    fn emit_later(&mut self, node: usize, container: ContainerId, min_ms: u64, max_ms: u64, event: TaskEvent) {
        let delay = self.random.millis(min_ms, max_ms);
        let incarnation = self.nodes[node].incarnation;
        self.queue.after(delay, Event::Container { node, incarnation, container, event });
    }

    fn behaviour(&self, node: usize, id: ContainerId) -> Behaviour {
        self.nodes[node].containers.get(&id).map_or(Behaviour::Serves, |record| Behaviour::from_spec(&record.spec))
    }

    fn start(&mut self, node: usize, id: ContainerId, generation: u64) {
        if self.nodes[node].daemon.machines.get(&id).is_some_and(|machine| machine.needs_admission()) {
            return self.emit_later(node, id, 1, 30, TaskEvent::Main(MainEvent::Opened));
        }

        let image = self.nodes[node].containers.get(&id).map(|record| &record.spec.image);
        let cannot_start = self.nodes[node].fails_starts || image.is_some() && image == self.unstartable_image.as_ref();
        if self.inject_failure(3) || cannot_start || !self.mount_volumes(node, id) {
            let error = "the container cannot start".into();
            self.emit_later(node, id, 1, 50, TaskEvent::StartFailed { generation, code: 126, error });
            return;
        }

        let now = self.queue.now();
        let agent = &self.nodes[node];
        let leased = agent.containers.get(&id).filter(|record| record.fencing_token.is_some());
        let end = leased.map(|record| agent.lease + agent.clock.to_real(record.spec.stop_grace()));
        if end.is_some_and(|end| end <= now) && self.mutant != Some(Mutant::OutlivesLease) {
            self.hold_without_lease(node, id);
            let error = "no lease".into();
            return self.emit_later(node, id, 1, 5, TaskEvent::StartFailed { generation, code: 125, error });
        }

        if let Some(end) = end {
            self.queue.at(end, Event::CheckLease { node, container: id, generation });
        }

        let pid = 100 + u32::try_from(self.random.below(30_000)).unwrap_or_default();
        let started_at = self.node_wall_time(node);
        let since = now;
        if self.nodes[node].shims.get(&id).is_some_and(Shim::is_running) {
            self.record_violation(format!(
                "container {} was started while its previous process was still running",
                id.short()
            ));
        }

        self.assign_addresses(node, id);
        self.nodes[node].shims.insert(id, Shim { generation, pid, started_at, since, exit: None });
        if let Some(record) = self.nodes[node].containers.get_mut(&id) {
            record.runs += u64::from(record.fencing_token.is_none());
            *self.starts.entry(record.spec.image.clone()).or_default() += 1;
        }

        self.write_volumes(node, id);
        self.check_invariants(&Observation::Started { node, container: id });
        self.emit_later(node, id, 1, 60, TaskEvent::Started { generation, pid, started_at });
        match self.behaviour(node, id) {
            Behaviour::Finishes => self.schedule_exit(node, id, 500, 2500, 0),
            Behaviour::Fails => self.schedule_exit(node, id, 200, 1500, 1),
            Behaviour::Serves | Behaviour::IgnoresStopSignal | Behaviour::Unhealthy => {}
        }
    }

    /// Allocates unused addresses for a container from the node's address blocks. A container that already has
    /// addresses keeps them.
    fn assign_addresses(&mut self, node: usize, id: ContainerId) {
        let agent = &self.nodes[node];
        let (Some(record), Some(assigned)) = (agent.containers.get(&id), &agent.daemon.assignments) else { return };
        if !record.addresses.is_empty() {
            return;
        }

        let mut used: BTreeSet<IpAddr> = agent.containers.values().flat_map(|other| other.addresses.clone()).collect();
        let mut addresses = Vec::new();
        for network in assigned.networks.values() {
            if record.networks.iter().all(|on| on.network != network.name) {
                continue;
            }
            let blocks =
                if self.mutant == Some(Mutant::IgnoresAddressBlocks) { &network.subnets } else { &network.blocks };
            for subnet in &network.subnets {
                used.extend(ip_allocator::gateway(*subnet, &network.blocks, &BTreeSet::new()));
                addresses.extend(ip_allocator::allocate(&[*subnet], blocks, &used, None).ok());
            }
        }

        if let Some(record) = self.nodes[node].containers.get_mut(&id) {
            record.addresses = addresses;
        }
    }

    /// Simulates the shim's lease check, which kills the container once the lease has expired, even if the daemon is
    /// down.
    pub(super) fn check_lease(&mut self, node: usize, container: ContainerId, generation: u64) {
        let agent = &self.nodes[node];
        let now = self.queue.now();
        let runs = agent.shims.get(&container).is_some_and(|shim| shim.is_running() && shim.generation == generation);
        let grace = agent.containers.get(&container).map(|record| record.spec.stop_grace()).unwrap_or_default();
        let end = agent.lease + agent.clock.to_real(grace);
        match end > now {
            _ if !runs || self.mutant == Some(Mutant::OutlivesLease) => {}
            true => self.queue.at(end, Event::CheckLease { node, container, generation }),
            false => self.schedule_exit(node, container, 1, 10, 137),
        }
    }

    fn signal(&mut self, node: usize, id: ContainerId) {
        if self.behaviour(node, id) != Behaviour::IgnoresStopSignal {
            // Some processes take longer to stop than their successors take to start.
            let max_ms = if self.random.chance(30) { 5000 } else { 300 };
            self.schedule_exit(node, id, 5, max_ms, 143);
        }
    }

    /// Schedules the container's current process to exit with `code` after a random delay.
    pub(crate) fn schedule_exit(&mut self, node: usize, container: ContainerId, min_ms: u64, max_ms: u64, code: i32) {
        let Some(generation) = self.nodes[node].shims.get(&container).map(|shim| shim.generation) else { return };
        let delay = self.random.millis(min_ms, max_ms);
        self.queue.after(delay, Event::Exited { node, container, generation, code });
    }

    pub(super) fn on_exit(&mut self, node: usize, container: ContainerId, generation: u64, code: i32) {
        let finished_at = self.node_wall_time(node);
        let agent = &mut self.nodes[node];
        let alive = agent.alive;
        let incarnation = agent.incarnation;
        let Some(shim) = agent.shims.get_mut(&container) else { return };
        if shim.generation != generation || shim.exit.is_some() {
            return;
        }

        let exit = Exit { code, oom_killed: false, started_at: shim.started_at, finished_at };
        shim.exit = Some(exit);
        self.write_volumes(node, container);
        self.check_invariants(&Observation::Exited { node, container, code });
        if alive {
            self.hold_without_lease(node, container);
            // Deliver the exit after the start event, because both come from the same shim.
            let event = TaskEvent::Exited { generation, exit };
            self.queue.after(Duration::from_millis(61), Event::Container { node, incarnation, container, event });
        }
    }

    fn probe(&mut self, node: usize, id: ContainerId, kind: Option<model::ProbeKind>) {
        let start = self.node_wall_time(node);
        let runs = self.nodes[node].shims.get(&id).is_some_and(Shim::is_running);
        let works = self.behaviour(node, id) != Behaviour::Unhealthy;
        // Faults spare liveness probes, so that a working container with probes is never unhealthy.
        let is_liveness = kind == Some(model::ProbeKind::Liveness);
        let image = self.nodes[node].containers.get(&id).map(|record| &record.spec.image);
        let peers = || self.nodes.iter().flat_map(|it| it.running()).filter(|(_, it)| Some(&it.spec.image) == image);
        let is_broken = self.fails_health_checks
            || image.is_some() && image == self.broken_image.as_ref()
            || peers().take(self.quorum).count() < self.quorum;
        let passes = works && (is_liveness || runs && !is_broken && !self.inject_failure(10));
        if passes && !is_liveness {
            self.check_invariants(&Observation::HealthCheckPassed { node, container: id });
        }
        let end = start.plus(Duration::from_millis(20));
        let probe = Probe { kind, start, end, exit_code: i32::from(!passes), output: String::new() };
        self.emit_later(node, id, 5, 50, TaskEvent::Probed(probe));
    }

    /// Runs a lifecycle hook for the current run. The container may exit before the hook finishes.
    fn hook(&mut self, node: usize, id: ContainerId, phase: HookPhase, index: u32) {
        let Some(generation) = self.nodes[node].shims.get(&id).map(|shim| shim.generation) else { return };
        let result = match self.inject_failure(5) {
            true => HookResult::Failed("exited with status 1".into()),
            false => HookResult::Passed,
        };
        self.emit_later(node, id, 5, 500, TaskEvent::HookFinished { generation, phase, index, result });
    }

    fn remove(&mut self, node: usize, id: ContainerId) {
        if self.nodes[node].shims.get(&id).is_some_and(Shim::is_running) {
            self.record_violation(format!("container {} was removed while its process was still running", id.short()));
        }
        if self.inject_failure(5) {
            self.emit_later(node, id, 5, 100, TaskEvent::RemoveFailed("device or resource busy".into()));
            return;
        }
        self.nodes[node].shims.remove(&id);
        self.emit_later(node, id, 5, 100, TaskEvent::Removed);
    }
}
