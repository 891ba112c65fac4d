//! Simulates container processes. They start and exit under their shims, whether or not the daemon is running.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use agent::addresses;
use agent::health::Probe;
use agent::task::{Action, Event as TaskEvent, Exit, HookEnd, Turn};
use model::{ContainerId, Timestamp};

use super::World;
use crate::event::Event;
use crate::invariants::Moment;
use crate::mutant::Mutant;
use crate::stacks::Behaviour;

/// A simulated container shim.
#[derive(Debug, Clone)]
pub struct Shim {
    /// The run generation of the container.
    pub generation: u64,
    pub pid: u32,
    pub started_at: Timestamp,
    /// The virtual time at which the process started.
    pub since: Duration,
    /// The exit record, or `None` while the process is running.
    pub exit: Option<Exit>,
}

impl Shim {
    pub fn runs(&self) -> bool {
        self.exit.is_none()
    }
}

impl World {
    pub(super) fn perform(&mut self, node: usize, id: ContainerId, action: Action) {
        if self.mutant.is_some_and(|mutant| !mutant.performs(&action)) {
            return;
        }
        if self.chaos && self.random.below(300) == 0 {
            self.trace.note(self.queue.now(), "killed before an action");
            self.kill(node);
            return;
        }
        match action {
            Action::Prepare => {
                let failed = self.fails(4);
                let event = if failed { TaskEvent::PrepareFailed("no image".into()) } else { TaskEvent::Prepared };
                self.later(node, id, 10, 400, event);
            }
            Action::Start { generation } => self.start(node, id, generation),
            Action::Signal(_) => self.signal(node, id),
            Action::Kill => self.end(node, id, 1, 10, 137),
            Action::Probe(_) => self.probe(node, id),
            Action::Hook { turn, index, .. } => self.hook(node, id, turn, index),
            Action::Remove { .. } => self.remove(node, id),
            // The simulator never pauses containers, so resuming has no effect.
            Action::Resume => {}
        }
    }

    fn fails(&mut self, percent: u64) -> bool {
        self.chaos && self.random.chance(percent)
    }

    fn later(&mut self, node: usize, container: ContainerId, least: u64, most: u64, event: TaskEvent) {
        let (delay, life) = (self.random.millis(least, most), self.nodes[node].life);
        self.queue.after(delay, Event::Happened { node, life, container, event });
    }

    fn behaviour(&self, node: usize, id: ContainerId) -> Behaviour {
        self.nodes[node].containers.get(&id).map_or(Behaviour::Serves, |record| Behaviour::of(&record.spec))
    }

    fn start(&mut self, node: usize, id: ContainerId, generation: u64) {
        if self.fails(3) {
            let error = "exec format error".to_owned();
            self.later(node, id, 1, 50, TaskEvent::StartFailed { generation, code: 126, error });
            return;
        }
        let now = self.queue.now();
        let agent = &self.nodes[node];
        let leased = agent.containers.get(&id).filter(|record| record.fence.is_some());
        let end = leased.map(|record| agent.lease + agent.clock.takes(record.spec.stop_grace()));
        if end.is_some_and(|end| end <= now) && self.mutant != Some(Mutant::OutlivesLease) {
            self.hold_without_lease(node, id);
            let error = "no lease".to_owned();
            return self.later(node, id, 1, 5, TaskEvent::StartFailed { generation, code: 125, error });
        }
        if let Some(end) = end {
            self.queue.at(end, Event::Lapse { node, container: id, generation });
        }
        let pid = 100 + u32::try_from(self.random.below(30_000)).unwrap_or_default();
        let (started_at, since) = (self.wall_of(node), now);
        if self.nodes[node].shims.get(&id).is_some_and(Shim::runs) {
            self.violate(format!("container {} is started while its process runs", id.short()));
        }
        self.attach(node, id);
        self.nodes[node].shims.insert(id, Shim { generation, pid, started_at, since, exit: None });
        self.judge(&Moment::Begins { node, container: id });
        self.later(node, id, 1, 60, TaskEvent::Started { generation, pid, started_at });
        match self.behaviour(node, id) {
            Behaviour::Finishes => self.end(node, id, 500, 2500, 0),
            Behaviour::Fails => self.end(node, id, 200, 1500, 1),
            Behaviour::Serves | Behaviour::Stubborn | Behaviour::Sick => {}
        }
    }

    /// Allocates unused addresses for a container from the node's address blocks. A container that already has
    /// addresses keeps them.
    fn attach(&mut self, node: usize, id: ContainerId) {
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
            let blocks = if self.mutant == Some(Mutant::LeavesItsPart) { &network.subnets } else { &network.blocks };
            for subnet in &network.subnets {
                used.extend(addresses::gateway(*subnet, &network.blocks, &BTreeSet::new()));
                addresses.extend(addresses::choose(&[*subnet], blocks, &used, None).ok());
            }
        }
        if let Some(record) = self.nodes[node].containers.get_mut(&id) {
            record.addresses = addresses;
        }
    }

    /// Simulates the shim's lease check, which kills the container once the lease has expired, even if the daemon is
    /// down.
    pub(super) fn lapse(&mut self, node: usize, container: ContainerId, generation: u64) {
        let (agent, now) = (&self.nodes[node], self.queue.now());
        let runs = agent.shims.get(&container).is_some_and(|shim| shim.runs() && shim.generation == generation);
        let grace = agent.containers.get(&container).map(|record| record.spec.stop_grace()).unwrap_or_default();
        let end = agent.lease + agent.clock.takes(grace);
        match end > now {
            _ if !runs || self.mutant == Some(Mutant::OutlivesLease) => {}
            true => self.queue.at(end, Event::Lapse { node, container, generation }),
            false => self.end(node, container, 1, 10, 137),
        }
    }

    fn signal(&mut self, node: usize, id: ContainerId) {
        if self.behaviour(node, id) != Behaviour::Stubborn {
            self.end(node, id, 5, 300, 143);
        }
    }

    /// Schedules the container's current process to exit with `code` after a random delay.
    pub(super) fn end(&mut self, node: usize, container: ContainerId, least: u64, most: u64, code: i32) {
        let Some(generation) = self.nodes[node].shims.get(&container).map(|shim| shim.generation) else { return };
        let delay = self.random.millis(least, most);
        self.queue.after(delay, Event::Ended { node, container, generation, code });
    }

    pub(super) fn ended(&mut self, node: usize, container: ContainerId, generation: u64, code: i32) {
        let finished_at = self.wall_of(node);
        let agent = &mut self.nodes[node];
        let (alive, life) = (agent.alive, agent.life);
        let Some(shim) = agent.shims.get_mut(&container) else { return };
        if shim.generation != generation || shim.exit.is_some() {
            return;
        }
        let exit = Exit { code, oom_killed: false, started_at: shim.started_at, finished_at };
        shim.exit = Some(exit);
        self.judge(&Moment::Ends { node, container, code });
        if alive {
            self.hold_without_lease(node, container);
            // Deliver the exit after the start event, because both come from the same shim.
            let event = TaskEvent::Exited { generation, exit };
            self.queue.after(Duration::from_millis(61), Event::Happened { node, life, container, event });
        }
    }

    fn probe(&mut self, node: usize, id: ContainerId) {
        let start = self.wall_of(node);
        let runs = self.nodes[node].shims.get(&id).is_some_and(Shim::runs);
        let passes = runs && self.behaviour(node, id) != Behaviour::Sick && !self.fails(10);
        if passes {
            self.judge(&Moment::Passes { node, container: id });
        }
        let end = start.plus(Duration::from_millis(20));
        let probe = Probe { start, end, exit_code: i32::from(!passes), output: String::new() };
        self.later(node, id, 5, 50, TaskEvent::Probed(probe));
    }

    /// Runs a lifecycle hook for the current run. The container may exit before the hook finishes.
    fn hook(&mut self, node: usize, id: ContainerId, turn: Turn, index: u32) {
        let Some(generation) = self.nodes[node].shims.get(&id).map(|shim| shim.generation) else { return };
        let end = match self.fails(5) {
            true => HookEnd::Failed("exited with status 1".into()),
            false => HookEnd::Passed,
        };
        self.later(node, id, 5, 500, TaskEvent::Hooked { generation, turn, index, end });
    }

    fn remove(&mut self, node: usize, id: ContainerId) {
        if self.nodes[node].shims.get(&id).is_some_and(Shim::runs) {
            self.violate(format!("container {} is removed while its process runs", id.short()));
        }
        if self.fails(5) {
            self.later(node, id, 5, 100, TaskEvent::RemoveFailed("device or resource busy".into()));
            return;
        }
        self.nodes[node].shims.remove(&id);
        self.later(node, id, 5, 100, TaskEvent::Removed);
    }
}
