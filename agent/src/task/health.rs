//! Tracks the health of the current run, and whether a failed check has ended the last one.

use std::time::Duration;

use model::{Health, Timestamp};

use super::policy::Policy;
use crate::clock::Now;
use crate::health::{Check, Monitor, Probe};

/// What is known about the health of the current run.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Current {
    /// There is no run, or it has no checks.
    Unchecked,
    /// The previous daemon has saved this, and no monitor has taken it over.
    Restored {
        health: Health,
        has_started_up: bool,
    },
    Monitored(Monitor),
}

/// The health of a container across its runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HealthState {
    current: Current,
    /// Whether the last run was stopped for being unhealthy. The next start clears it.
    stopped_unhealthy: bool,
    /// Says which probe has ended the last run, if one has. It lasts through the next run, and is not saved.
    failed_probe: Option<String>,
}

impl HealthState {
    /// Restores the health that the previous daemon saved.
    pub fn resume(health: Health, has_started_up: bool, stopped_unhealthy: bool) -> Self {
        Self { current: Current::Restored { health, has_started_up }, stopped_unhealthy, failed_probe: None }
    }

    pub fn monitor(&self) -> Option<&Monitor> {
        match &self.current {
            Current::Monitored(monitor) => Some(monitor),
            Current::Unchecked | Current::Restored { .. } => None,
        }
    }

    fn monitor_mut(&mut self) -> Option<&mut Monitor> {
        match &mut self.current {
            Current::Monitored(monitor) => Some(monitor),
            Current::Unchecked | Current::Restored { .. } => None,
        }
    }

    /// Returns the health of the current run, which may be the one that the previous daemon saved.
    pub fn current(&self) -> Health {
        match &self.current {
            Current::Unchecked => Health::None,
            Current::Restored { health, .. } => *health,
            Current::Monitored(monitor) => monitor.health(),
        }
    }

    /// Returns the health that the monitor reports, or else `Unhealthy` if the last run was stopped for that reason.
    pub fn reported(&self) -> Health {
        let last = if self.stopped_unhealthy { Health::Unhealthy } else { Health::None };
        self.monitor().map_or(last, Monitor::health)
    }

    /// Returns whether no startup probe holds back the other checks of the current run.
    pub fn has_started_up(&self) -> bool {
        match &self.current {
            Current::Unchecked => false,
            Current::Restored { has_started_up, .. } => *has_started_up,
            Current::Monitored(monitor) => monitor.has_started_up(),
        }
    }

    pub fn was_stopped_unhealthy(&self) -> bool {
        self.stopped_unhealthy
    }

    /// Says which probe has ended the last run, if one has.
    pub fn failed_probe(&self) -> Option<&str> {
        self.failed_probe.as_deref()
    }

    /// Returns the monotonic time at which the next check is due.
    pub fn deadline(&self) -> Option<Duration> {
        self.monitor()?.deadline()
    }

    /// Records that a new run is about to start.
    pub fn on_new_run(&mut self) {
        self.stopped_unhealthy = false;
    }

    /// Starts to monitor a new run, or one that the previous daemon started.
    pub fn start_monitor(&mut self, policy: &Policy, is_adopted: bool, started_at: Timestamp, now: Now) {
        let Some(mut monitor) = Monitor::new(policy.health.iter().chain(&policy.probes).cloned(), now) else { return };
        if is_adopted {
            monitor.adopt(self.current(), self.has_started_up(), now.wall.since(started_at), now);
        }
        self.current = Current::Monitored(monitor);
    }

    /// Returns the checks that are due. Each result must be passed to [`finish_check`](Self::finish_check).
    pub fn begin_checks(&mut self, now: Now) -> Vec<Check> {
        self.monitor_mut().map(|monitor| monitor.begin(now)).unwrap_or_default()
    }

    pub fn finish_check(&mut self, probe: Probe, now: Now) {
        if let Some(monitor) = self.monitor_mut() {
            monitor.finish(probe, now);
        }
    }

    /// Ignores the results of the checks that are running, because a paused container cannot respond.
    pub fn on_paused(&mut self) {
        if let Some(monitor) = self.monitor_mut() {
            monitor.discard_running();
        }
    }

    /// Records that the run has exited, and whether it was stopped for being unhealthy.
    pub fn on_exit(&mut self, stopped_unhealthy: bool, policy: &Policy) {
        let has_failed_probe = stopped_unhealthy && !policy.probes.is_empty();
        self.failed_probe = self.monitor().filter(|_| has_failed_probe).map(Monitor::failure_summary);
        self.stopped_unhealthy = stopped_unhealthy;
        self.current = Current::Unchecked;
    }
}
