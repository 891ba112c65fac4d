//! What startup, readiness and liveness probes mean for the life of a container (ADR 130).

use model::{ProbeKind, Timestamp};

use super::{ContainerState, Policy, StateMachine};
use crate::clock::Now;
use crate::health::Monitor;

impl Policy {
    /// Returns whether a health check or a probe decides when the container gets traffic.
    pub(super) fn checks_readiness(&self) -> bool {
        self.health.is_some() || self.probes.iter().any(|it| it.kind != Some(ProbeKind::Liveness))
    }

    /// Returns whether a run that has failed a probe restarts in place. Only a swarm task needs a restart
    /// condition for that, but the limit always applies.
    pub(super) fn restarts_after_probe(&self, restarts: u64) -> bool {
        if self.restart.ends_unhealthy {
            return self.should_restart(true, restarts);
        }
        self.restart.max_attempts.is_none_or(|max| restarts < max)
    }

    fn has_startup_probe(&self) -> bool {
        self.probes.iter().any(|it| it.kind == Some(ProbeKind::Startup))
    }
}

impl StateMachine {
    /// Returns whether the current run has passed its startup probe, or the container has none.
    pub fn has_started_up(&self) -> bool {
        !self.policy.has_startup_probe() || self.has_passed_startup_probe()
    }

    /// Says which probe keeps traffic away from the current run, or has ended the last one. The text is public.
    pub fn probe_message(&self) -> Option<String> {
        let wait = self.monitor.as_ref().and_then(Monitor::wait_message);
        let restart = self.failed_probe.as_ref().map(|reason| format!("restarted because {reason}"));
        wait.into_iter().chain(restart).reduce(|wait, restart| format!("{wait}; {restart}"))
    }

    /// Returns whether a failed probe is ending the current run, or the run after it has yet to start.
    pub fn is_recovering_from_probe(&self) -> bool {
        match self.state {
            ContainerState::Running { .. } => !self.policy.probes.is_empty() && self.must_stop_unhealthy(),
            ContainerState::Waiting { .. } | ContainerState::Starting => self.failed_probe.is_some(),
            _ => false,
        }
    }

    pub(super) fn has_passed_startup_probe(&self) -> bool {
        self.policy.has_startup_probe() && self.monitor.as_ref().map_or(self.restored_startup, Monitor::has_started_up)
    }

    /// Returns whether checks may run. Unlike Docker's health check, probes wait for the `post_start` hooks.
    pub(super) fn may_probe(&self) -> bool {
        !self.is_stopping() && (self.policy.probes.is_empty() || self.is_post_start_done())
    }

    /// Starts to monitor a new run, or one that the previous daemon started.
    pub(super) fn start_monitor(&mut self, is_adopted: bool, started_at: Timestamp, now: Now) {
        self.monitor = Monitor::new(self.policy.health.iter().chain(&self.policy.probes).cloned(), now);
        if let Some(monitor) = self.monitor.as_mut().filter(|_| is_adopted) {
            monitor.adopt(self.restored_health, self.restored_startup, now.wall.since(started_at), now);
        }
    }

    pub(super) fn set_paused(&mut self, paused: bool) {
        self.paused = paused;
        if let Some(monitor) = self.monitor.as_mut().filter(|_| paused) {
            monitor.discard_running();
        }
    }
}
