//! Combines a health check, or the startup, readiness and liveness probes, into one status. Pure.

use std::time::Duration;

use model::ProbeKind::{Liveness, Readiness, Startup};
use model::{ErrorText, Health, ProbeKind};

use super::{Check, Probe, Tracker};
use crate::clock::Now;

/// Tracks the health of one run of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Monitor {
    trackers: Vec<Tracker>,
    /// Whether a startup or liveness probe has failed. That is final for the run.
    has_failed: bool,
}

impl Monitor {
    /// Creates a monitor for a run that has just started, or returns `None` if there are no checks.
    pub fn new(checks: impl Iterator<Item = Check>, now: Now) -> Option<Self> {
        let trackers = Vec::from_iter(checks.map(|check| Tracker::new(check, now)));
        (!trackers.is_empty()).then_some(Self { trackers, has_failed: false })
    }

    /// Restores what the previous daemon saved about a run of this `age`.
    pub fn adopt(&mut self, saved: Health, has_started_up: bool, age: Duration, now: Now) {
        for tracker in &mut self.trackers {
            let own = match (tracker.check.kind, saved) {
                (None, _) | (Some(Readiness), Health::Healthy) => saved,
                (Some(Readiness), Health::Unready) => Health::Unhealthy,
                (Some(Startup), _) if has_started_up => Health::Healthy,
                (Some(_), _) => Health::Starting,
            };
            tracker.adopt(own, age, now);
        }
        self.has_failed = saved == Health::Unhealthy && self.find(None).is_none();
    }

    /// Returns the current health status.
    pub fn health(&self) -> Health {
        if let Some(check) = self.find(None) {
            return check.health;
        }

        match self.find(Some(Readiness)).map_or(Health::Healthy, |it| it.health) {
            _ if self.has_failed => Health::Unhealthy,
            _ if !self.has_started_up() => Health::Starting,
            Health::Unhealthy => Health::Unready,
            readiness => readiness,
        }
    }

    /// Returns whether the startup probe has passed, or there is none.
    pub fn has_started_up(&self) -> bool {
        self.find(Some(Startup)).is_none_or(|it| it.health == Health::Healthy)
    }

    /// Returns the longest current series of failures, excluding those ignored during the start period.
    pub fn failures(&self) -> u32 {
        self.trackers.iter().map(|it| it.failures).max().unwrap_or_default()
    }

    /// Returns the most recent results of each check, oldest first. The output of a probe starts with its kind.
    pub fn log(&self) -> Vec<Probe> {
        let mut log = Vec::from_iter(self.trackers.iter().flat_map(|it| &it.log).cloned());
        for probe in &mut log {
            if let Some(kind) = probe.kind {
                probe.output = format!("{kind} probe: {}", probe.output);
            }
        }

        if self.trackers.len() > 1 {
            log.sort_by_key(|probe| probe.end);
        }
        log
    }

    /// Says which check has made the container unhealthy, and how. Only the output of a command is private.
    pub fn failure_message(&self) -> ErrorText {
        let failed = self.trackers.iter().find(|it| it.check.kind != Some(Readiness) && it.health == Health::Unhealthy);
        ErrorText::with_detail(&self.failure_summary(), &failed.map(Tracker::last_line).unwrap_or_default())
    }

    /// Returns the public part of the [`failure_message`](Self::failure_message).
    pub fn failure_summary(&self) -> String {
        let kind = if self.has_started_up() { Liveness } else { Startup };
        match self.find(Some(kind)) {
            Some(tracker) => tracker.with_cause(format!("its {kind} probe failed")),
            None => "its health check fails".into(),
        }
    }

    /// Says which probe keeps traffic away, if one does. The text is public.
    pub fn wait_message(&self) -> Option<String> {
        let kind = if self.has_started_up() { Readiness } else { Startup };
        let tracker = self.find(Some(kind)).filter(|it| it.health != Health::Healthy && !self.has_failed)?;
        Some(tracker.with_cause(format!("waiting for its {kind} probe to pass")))
    }

    /// Returns the time at which [`begin`](Self::begin) should next be called.
    pub fn deadline(&self) -> Option<Duration> {
        let has_started_up = self.has_started_up();
        self.trackers.iter().filter(|it| is_active(it, has_started_up)).filter_map(|it| it.next).min()
    }

    /// Returns the checks that are due. The caller must pass each result to [`finish`](Self::finish).
    pub fn begin(&mut self, now: Now) -> Vec<Check> {
        let has_started_up = self.has_started_up();
        self.trackers.iter_mut().filter(|it| is_active(it, has_started_up)).filter_map(|it| it.begin(now)).collect()
    }

    /// Records a result and schedules the next run of its check.
    pub fn finish(&mut self, probe: Probe, now: Now) {
        let is_vital = matches!(probe.kind, Some(Startup | Liveness));
        let Some(tracker) = self.trackers.iter_mut().find(|it| it.check.kind == probe.kind) else { return };

        tracker.finish(probe, now);
        self.has_failed |= is_vital && tracker.health == Health::Unhealthy;
    }

    /// Ignores the results of the checks that are running, because a paused container cannot respond.
    pub fn discard_running(&mut self) {
        for tracker in &mut self.trackers {
            tracker.is_discarded = tracker.next.is_none();
        }
    }

    fn find(&self, kind: Option<ProbeKind>) -> Option<&Tracker> {
        self.trackers.iter().find(|it| it.check.kind == kind)
    }
}

/// The startup probe runs until it has passed, and the other checks run afterwards.
fn is_active(tracker: &Tracker, has_started_up: bool) -> bool {
    (tracker.check.kind == Some(Startup)) != has_started_up
}
