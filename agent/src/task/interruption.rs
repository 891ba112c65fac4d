//! Ends a run because the node shuts down. Its exit code then says nothing about the program (ADR 86).

use std::time::Duration;

use super::{ContainerState, HookPhase, StateMachine};

/// The progress of interrupting a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Interruption {
    /// The run continues, because the next daemon would take its exit for the program's own.
    Unsaved,
    /// The run is being stopped. If the daemon is killed, the next one finishes the stop.
    Saved,
}

impl StateMachine {
    /// Leaves all further starts and restarts to the next daemon.
    pub fn suspend_starts(&mut self) {
        self.starts_suspended = true;
    }

    /// Returns whether starts are left to the next daemon.
    pub fn are_starts_suspended(&self) -> bool {
        self.starts_suspended
    }

    /// Returns whether a shutdown of the node is stopping the current run.
    pub fn is_interrupted(&self) -> bool {
        self.interruption == Some(Interruption::Saved)
    }

    /// Returns whether the exit of this Compose container is left for the next daemon to report, as after a power cut.
    /// At boot, the managers run a migration again only if they last saw it running.
    pub fn defers_exit_report(&self) -> bool {
        self.failed_by_shutdown && self.should_run() && !self.policy.standalone && self.policy.stops_on_user_signal()
    }

    /// Returns whether the container has a process, or is getting one.
    pub fn has_process(&self) -> bool {
        matches!(self.state, ContainerState::Starting | ContainerState::Running { .. })
    }

    pub(super) fn interrupt(&mut self) {
        if self.has_process() || self.awaits_completion() {
            self.interruption.get_or_insert(Interruption::Unsaved);
        }
    }

    pub(super) fn on_interrupt_saved(&mut self) {
        self.interruption = self.interruption.and(Some(Interruption::Saved));
        // The stop may make this hook fail, so its result is ignored.
        self.hook.take_if(|(phase, _)| *phase == HookPhase::PostStart);
    }

    /// Returns whether the container runs again after a shutdown, which uses up none of its attempts.
    pub(super) fn survives_shutdown(&self) -> bool {
        self.policy.should_restart(true, 0)
    }

    /// Returns whether a start that fails now is repeated by the next daemon. It may have needed another container.
    pub(super) fn defers_failed_start(&self) -> bool {
        self.starts_suspended && self.state == ContainerState::Starting && self.survives_shutdown()
    }

    /// Schedules a start by the restart policy that has no delay and is not counted.
    pub(super) fn await_next_daemon(&mut self) {
        self.attempts = 1;
        self.state = ContainerState::Waiting { until: Duration::ZERO };
    }
}
