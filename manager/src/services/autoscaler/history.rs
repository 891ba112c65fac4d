//! Turns the samples of one service into its replica count.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use model::load::REPORT_LIFETIME;
use model::{Autoscale, Service, TaskId};

use super::Reports;
use super::sample::{ONE_REPLICA, Sample, is_unready};
use crate::services::reconcile::task::{is_available, restart_count};
use crate::state::State;

/// The number of samples whose mean is the load.
const WINDOW: usize = 10;
/// How long a task serves before its usage counts.
const WARM_UP: Duration = Duration::from_secs(10);
/// The time after a change before replicas are added.
const GROWTH_INTERVAL: Duration = Duration::from_secs(5);
/// One change at most doubles the count, or adds this many replicas.
const GROWTH_STEP: u32 = 4;
/// The highest load that scaling down leaves to a replica. The gap to [`ONE_REPLICA`] prevents oscillation.
const SHRUNK_LOAD: u64 = 850;

/// A new replica count and its reason.
type Decision = Option<(u32, String)>;

/// The recent load of one service.
#[derive(Debug, Default)]
pub struct History {
    replicas: u32,
    changed_at: Duration,
    sampled_at: Duration,
    /// The last time at which the service had to keep a replica, even without requests.
    busy_at: Duration,
    /// Whether the running release has met replicas that fit on no node.
    lacks_room: bool,
    /// The latest samples, oldest first.
    samples: VecDeque<Sample>,
    /// The counts that were needed within the idle time, each with the last such time.
    needed: BTreeMap<u32, Duration>,
    /// When each running container, given by its task and restart count, was first seen to serve.
    serving_since: BTreeMap<(TaskId, u32), Duration>,
}

fn is_updating(service: &Service) -> bool {
    service.update.as_ref().is_some_and(|update| update.state.is_in_progress())
}

fn replicas_for(load: u64, per_replica: u64) -> u32 {
    u32::try_from(load.div_ceil(per_replica)).unwrap_or(u32::MAX)
}

impl History {
    /// Adds the sample for the time `now`.
    pub fn observe(&mut self, state: &State, service: &Service, reports: &Reports, now: Duration) {
        let Some(autoscale) = service.spec.autoscale else { return };
        // A leader that has stalled knows nothing about that time.
        if now.saturating_sub(self.sampled_at) >= REPORT_LIFETIME {
            self.samples.clear();
        }
        self.sampled_at = now;

        let replicas = service.spec.mode.slots().unwrap_or(0);
        if replicas != self.replicas || self.samples.is_empty() {
            self.replicas = replicas;
            self.changed_at = now;
            self.busy_at = now;
            self.needed.insert(replicas, now);
        }

        let sample = self.take_sample(state, service, reports, now);
        let is_settled = !sample.is_partial && sample.unavailable + sample.unplaced == 0 && !is_updating(service);
        if !is_settled || sample.cpu.max(sample.memory) > ONE_REPLICA {
            self.busy_at = now;
        }
        self.samples.push_back(sample);
        if self.samples.len() > WINDOW {
            self.samples.pop_front();
        }

        self.lacks_room = is_updating(service) && (self.lacks_room || self.unplaced() > 0);
        self.needed.insert(self.replicas_to_keep(service).min(replicas), now);
        self.needed.retain(|_, at| now.saturating_sub(*at) <= autoscale.idle);
    }

    fn take_sample(&mut self, state: &State, service: &Service, reports: &Reports, now: Duration) -> Sample {
        // An overloaded task may be unready at times, which does not make it new.
        let known = std::mem::take(&mut self.serving_since);
        for task in state.tasks_of(service.id).filter(|task| task.is_live()) {
            let key = (task.id, restart_count(task));
            // A new leader cannot know whether an unready task has served before.
            let has_served = is_available(state, task) || self.samples.is_empty() && is_unready(task);
            let since = known.get(&key).copied().or(has_served.then_some(now));
            self.serving_since.extend(since.map(|since| (key, since)));
        }

        Sample::take(state, service, reports, |task| {
            let since = self.serving_since.get(&(task.id, restart_count(task)));
            since.is_some_and(|since| now.saturating_sub(*since) >= WARM_UP)
        })
    }

    /// Returns the highest mean load, and the name of its metric. Samples that are not taken yet count as 0.
    fn load(&self) -> (u64, &'static str) {
        let mean = |of: fn(&Sample) -> u64| self.samples.iter().map(of).fold(0, u64::saturating_add) / WINDOW as u64;
        let usage = (mean(|it| it.cpu), "CPU use").max((mean(|it| it.memory), "memory use"));
        usage.max((mean(|it| it.concurrency), "concurrency"))
    }

    /// Returns the number of replicas that have fitted on no node for a whole window.
    fn unplaced(&self) -> u32 {
        self.samples.iter().map(|it| it.unplaced).min().filter(|_| self.samples.len() == WINDOW).unwrap_or(0)
    }

    /// Returns the count below which the service must not be scaled down now.
    fn replicas_to_keep(&self, service: &Service) -> u32 {
        let is_unknown = self.samples.len() < WINDOW || self.samples.iter().any(|it| it.is_partial);
        if is_unknown || is_updating(service) {
            return self.replicas;
        }

        // The replicas that remain must carry the load and meet the budget, whichever are removed.
        let serving = replicas_for(self.load().0, SHRUNK_LOAD).max(service.spec.min_available.unwrap_or(0)).max(1);
        let others = self.samples.iter().map(|it| it.unavailable + it.warming).max().unwrap_or(0);
        serving.saturating_add(others)
    }

    /// Returns the change that the samples call for. The service keeps `least` replicas.
    pub fn decide(&self, service: &Service, least: u32, now: Duration) -> Decision {
        let autoscale = service.spec.autoscale?;
        let bounded = self.replicas.max(least).min(autoscale.max);
        if bounded != self.replicas {
            return Some((bounded, format!("the service needs from {least} to {} replicas", autoscale.max)));
        }
        if self.replicas == 0 {
            return None;
        }

        let is_idle = self.samples.back()?.idle.is_some_and(|idle| idle >= autoscale.idle);
        if least == 0 && is_idle && now.saturating_sub(self.busy_at) >= autoscale.idle {
            Some((0, format!("there was no request for {}", autoscale.idle_text())))
        } else if self.lacks_room {
            self.remove_unplaced(least)
        } else {
            self.grow(autoscale, now).or_else(|| self.shrink(autoscale, least))
        }
    }

    /// Removes the replicas that fit nowhere, because a release would wait for them until its deadline.
    fn remove_unplaced(&self, least: u32) -> Decision {
        let to = self.replicas.saturating_sub(self.unplaced()).max(least).max(1);
        (to < self.replicas).then(|| (to, "no node had room for more replicas during an update".into()))
    }

    fn grow(&self, autoscale: Autoscale, now: Duration) -> Decision {
        if now.saturating_sub(self.changed_at) < GROWTH_INTERVAL || self.samples.back()?.unplaced > 0 {
            return None;
        }

        let (load, metric) = self.load();
        let limit = self.replicas.saturating_add(self.replicas.max(GROWTH_STEP)).min(autoscale.max);
        let to = replicas_for(load, ONE_REPLICA).min(limit);
        (to > self.replicas).then(|| (to, format!("{metric} was {}% of the target", self.percent(load))))
    }

    fn shrink(&self, autoscale: Autoscale, least: u32) -> Decision {
        let to = least.max(*self.needed.last_key_value()?.0);
        (to < self.replicas).then(|| {
            let percent = self.percent(self.load().0);
            (to, format!("the load was low for {}, most recently {percent}% of the target", autoscale.idle_text()))
        })
    }

    fn percent(&self, load: u64) -> u64 {
        load.div_ceil(u64::from(self.replicas.max(1)) * ONE_REPLICA / 100)
    }
}
