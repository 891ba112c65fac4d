//! Decides what health checks, probes and the wait for a listener mean for the life of a container.

use model::Health;

use super::StateMachine;
use crate::clock::Now;
use crate::health::Monitor;
use crate::task::readiness::{LISTEN_TIMEOUT, ListenWait};
use crate::task::state::ContainerState;

impl StateMachine {
    /// Returns the health of the current run, or `Unhealthy` if the last run was stopped for failing its health check.
    pub fn health(&self) -> Health {
        self.health.reported()
    }

    /// Returns the health to report to the managers. It is also `Starting` while the task does not listen yet.
    pub fn task_health(&self) -> Health {
        match self.health() {
            Health::None | Health::Healthy if self.is_awaiting_listener() => Health::Starting,
            health => health,
        }
    }

    /// Returns the health monitor of the current run.
    pub fn monitor(&self) -> Option<&Monitor> {
        self.health.monitor()
    }

    /// Returns whether the current run must be stopped because it is unhealthy. A user's stop or restart request takes
    /// precedence.
    pub fn must_stop_unhealthy(&self) -> bool {
        let ends_unhealthy = self.policy.restart.ends_unhealthy || !self.policy.probes.is_empty();
        let stays = self.should_run()
            && !self.is_restarting()
            && !self.interruption.is_pending()
            && !self.supervision.is_passive();
        ends_unhealthy && self.health.current() == Health::Unhealthy && stays
    }

    /// Returns whether the current run has passed its startup probe, or the container has none.
    pub fn has_started_up(&self) -> bool {
        !self.policy.has_startup_probe() || self.has_passed_startup_probe()
    }

    pub(super) fn has_passed_startup_probe(&self) -> bool {
        self.policy.has_startup_probe() && self.health.has_started_up()
    }

    /// Returns whether checks may run. Unlike Docker's health check, probes wait for the `post_start` hooks.
    pub(super) fn may_probe(&self) -> bool {
        !self.is_stopping() && (self.policy.probes.is_empty() || self.is_post_start_done())
    }

    /// Says which probe keeps traffic away from the current run, or has ended the last one. The text is public.
    pub fn probe_message(&self) -> Option<String> {
        let wait = self.health.monitor().and_then(Monitor::wait_message);
        let restart = self.health.failed_probe().map(|reason| format!("restarted because {reason}"));
        wait.into_iter().chain(restart).reduce(|wait, restart| format!("{wait}; {restart}"))
    }

    /// Returns whether a failed probe is ending the current run, or the run after it has yet to start.
    pub fn is_recovering_from_probe(&self) -> bool {
        match self.state {
            ContainerState::Running { .. } => !self.policy.probes.is_empty() && self.must_stop_unhealthy(),
            ContainerState::Waiting { .. } | ContainerState::Starting => self.health.failed_probe().is_some(),
            _ => false,
        }
    }

    /// Makes the run whose `Started` event comes next wait for a `Listening` event, for at most [`LISTEN_TIMEOUT`].
    /// Returns `false` if the container has a health check or a probe that decides instead.
    pub fn await_listener(&mut self, now: Now) -> bool {
        let deadline = Some(now.monotonic + LISTEN_TIMEOUT);
        self.listen_wait = (!self.policy.checks_readiness()).then_some(ListenWait { deadline, diagnosis: None });
        self.listen_wait.is_some()
    }

    /// Makes the run whose `Started` event comes next wait for a `Listening` event without a time limit, even if its
    /// health check passes.
    pub fn require_listener(&mut self) {
        self.listen_wait = Some(ListenWait::default());
    }

    /// Returns whether the container is running, but gets no traffic because it does not listen yet.
    pub fn is_awaiting_listener(&self) -> bool {
        self.listen_wait.is_some() && self.state.is_running()
    }

    /// Returns why the current run gets no traffic, once the node has looked into that. A server whose health check has
    /// not passed may still be opening its ports.
    pub fn listen_diagnosis(&self) -> Option<&str> {
        self.listen_wait.as_ref()?.diagnosis.as_deref().filter(|_| self.health() != Health::Starting)
    }
}
