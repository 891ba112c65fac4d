//! Decides the replica counts of autoscaled services from the nodes' load reports.
//!
//! - `sample`: what the state and the reports say about one service now
//! - `history`: turns a service's samples into a count
//! - `previews`: stops and starts the services of a preview together

mod history;
pub(crate) mod previews;
mod sample;
#[cfg(test)]
mod tests;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::load::LoadReport;
use model::{NodeId, Service, ServiceId, Task};

use crate::state::{ScaleService, State};
use history::History;

/// The latest report of each node that has a recent one.
pub type Reports = BTreeMap<NodeId, Arc<LoadReport>>;

/// What one leader has seen of the load. A new leader starts without it, and so waits before it scales down.
#[derive(Debug, Default)]
pub struct Autoscaler {
    services: BTreeMap<ServiceId, History>,
    previews: previews::Activity,
}

impl Autoscaler {
    /// Takes a sample of each autoscaled service, and returns the changes to propose. Call it once per report interval,
    /// with the time of a monotonic clock.
    pub fn step(&mut self, state: &State, reports: &Reports, now: Duration) -> Vec<ScaleService> {
        let mut known = std::mem::take(&mut self.services);
        let mut changes = wake(state, reports);
        changes.extend(self.previews.step(state, reports, now));
        let authenticators = LazyCell::new(|| authenticators(state));

        for service in state.autoscaled_services().filter(|it| it.spec.preview().is_none() && may_scale(state, it)) {
            // Requests to its own routes do not show that a service is needed for these.
            let is_needed = service.wakes_on_request()
                && (service.has_new_target()
                    || service.is_paused()
                    || service.is_new
                    || authenticators.contains(&service.id));
            let least = service.spec.min_slots().max(is_needed.into());

            let mut history = known.remove(&service.id).unwrap_or_default();
            history.observe(state, service, reports, now);
            changes.extend(history.decide(service, least, now).map(|(to, reason)| change(service, to, reason)));
            self.services.insert(service.id, history);
        }
        changes
    }
}

/// Returns the changes that start a replica of each idle service for which requests are waiting.
pub fn wake(state: &State, reports: &Reports) -> Vec<ScaleService> {
    let is_awaited = |service: &&Service| {
        reports.values().filter_map(|report| report.services.get(&service.id)).any(|load| load.waiting > 0)
    };

    let idle = state.autoscaled_services().filter(|service| service.is_idle() && may_scale(state, service));
    let (of_previews, others): (Vec<_>, Vec<_>) = idle.filter(is_awaited).partition(|it| it.spec.preview().is_some());
    let stacks = BTreeSet::from_iter(of_previews.iter().filter_map(|service| service.spec.preview()));

    let woken = others.into_iter().chain(stacks.into_iter().flat_map(|stack| previews::next_to_start(state, stack)));
    woken.map(|service| change(service, 1, "a request arrived".into())).collect()
}

fn change(service: &Service, to: u32, reason: String) -> ScaleService {
    let from = service.spec.mode.slots().unwrap_or(0);
    ScaleService { service: service.id, expected_version: service.meta.version, from, to, reason }
}

fn may_scale(state: &State, service: &Service) -> bool {
    let mut live = state.tasks_of(service.id).filter(|task| task.is_live() && service.has_slot(task.slot)).peekable();
    let has_stopped = !service.spec.is_swarm() && live.peek().is_some() && live.all(Task::is_down);

    let is_stopped = has_stopped || service.scaling.is_stopped || service.create_only;
    !is_stopped && !service.removing && service.quarantine.is_none()
}

/// Returns the services that authenticate the requests of routes.
fn authenticators(state: &State) -> BTreeSet<ServiceId> {
    let mut found = BTreeSet::new();
    for user in state.routed_services() {
        found.extend(user.auth_service_names().iter().filter_map(|name| Some(state.auth_service(user, name)?.id)));
    }
    found
}
