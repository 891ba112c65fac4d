//! Combines the reports of all nodes into one sample of a service's load.

use std::collections::BTreeMap;
use std::time::Duration;

use model::load::{RequestLoad, TaskLoad};
use model::{Health, NodeState, Service, SlotKey, Task};

use super::Reports;
use crate::services::reconcile::task::is_available;
use crate::state::State;

/// The load of one replica that is exactly at its target.
pub const ONE_REPLICA: u64 = 1000;

/// The load of a service at one time. Loads are totals, in thousandths of what one replica should carry, and 0 without
/// a target. Unlike a mean per replica, a total does not ask for more replicas while new ones are starting.
#[derive(Debug, Default)]
pub struct Sample {
    pub cpu: u64,
    pub memory: u64,
    pub concurrency: u64,
    /// Whether a task or a proxy has not been reported, so that the load may be higher.
    pub is_partial: bool,
    /// The replicas that have had a node, but do not serve.
    pub unavailable: u32,
    /// The replicas that serve, but whose usage still shows their start.
    pub warming: u32,
    /// The highest slots, if no node has had room for them.
    pub unplaced: u32,
    /// The time since the last request, if it is known.
    pub idle: Option<Duration>,
}

impl Sample {
    /// Takes a sample. `is_warm` says whether a task's usage counts yet.
    pub fn take(state: &State, service: &Service, reports: &Reports, is_warm: impl Fn(&Task) -> bool) -> Self {
        let mut sample = Self::default();
        sample.count_slots(state, service);

        let Some(autoscale) = service.spec.autoscale else { return sample };
        if autoscale.cpu.or(autoscale.memory).is_some() {
            sample.add_usage(state, service, reports, is_warm);
        }
        if autoscale.concurrency.is_some() || autoscale.min == 0 {
            sample.add_requests(state, service, reports, autoscale.concurrency);
        }
        sample
    }

    fn count_slots(&mut self, state: &State, service: &Service) {
        for slot in service.slots.numbers(service.spec.mode.slots().unwrap_or(0)) {
            let tasks = || state.tasks_in_slot(service.id, SlotKey::Slot(slot));
            if tasks().all(|task| task.node.is_none()) {
                self.unplaced += 1;
            } else {
                let serves = tasks().any(|task| is_available(state, task));
                self.unavailable += std::mem::take(&mut self.unplaced) + u32::from(!serves);
            }
        }
    }

    fn add_usage(&mut self, state: &State, service: &Service, reports: &Reports, is_warm: impl Fn(&Task) -> bool) {
        // A slot counts once and a canary not at all, so that the extra tasks of a release do not look like load.
        let mut slots: BTreeMap<u32, TaskLoad> = BTreeMap::new();
        // Overload can make every replica unready, and that must not hide it.
        let counts = |task: &Task| is_available(state, task) || is_unready(task) && is_warm(task);
        for task in state.tasks_of(service.id).filter(|task| service.has_slot(task.slot) && counts(task)) {
            match task.node.and_then(|node| reports.get(&node)?.tasks.get(&task.id)) {
                None => self.is_partial = true,
                Some(_) if !is_warm(task) => self.warming += 1,
                Some(load) => {
                    let slot = slots.entry(task.slot).or_default();
                    slot.nano_cpus = slot.nano_cpus.max(load.nano_cpus);
                    slot.memory_bytes = slot.memory_bytes.max(load.memory_bytes);
                }
            }
        }

        self.cpu = total(slots.values().map(|load| load.nano_cpus), service.spec.cpu_target());
        self.memory = total(slots.values().map(|load| load.memory_bytes), service.spec.memory_target());
    }

    fn add_requests(&mut self, state: &State, service: &Service, reports: &Reports, target: Option<u32>) {
        let mut loads: Vec<RequestLoad> = Vec::new();
        for node in state.nodes.values().filter(|node| node.state == NodeState::Ready) {
            let load = reports.get(&node.id).and_then(|report| report.services.get(&service.id));
            self.is_partial |= load.is_none();
            loads.extend(load.copied());
        }

        let target = target.map(|requests| u64::from(requests) * 1000);
        self.concurrency = total(loads.iter().map(|load| load.milli_concurrency), target);
        self.idle = loads.iter().map(|load| if load.waiting > 0 { Duration::ZERO } else { load.idle }).min();
    }
}

/// Returns whether the task runs and is meant to stay, but is not ready for traffic.
pub fn is_unready(task: &Task) -> bool {
    let health = task.status.container.as_ref().map(|container| container.health);
    task.is_live() && !task.status.state.is_terminal() && health == Some(Health::Unready)
}

/// Returns the sum of `amounts` in thousandths of `target`.
fn total(amounts: impl Iterator<Item = u64>, target: Option<u64>) -> u64 {
    let sum = amounts.fold(0, u64::saturating_add).saturating_mul(ONE_REPLICA);
    target.and_then(|target| sum.checked_div(target)).unwrap_or(0)
}
