//! Leaves a container alone: it gets no health probes or `post_start` hooks, and stops only on request (ADR 91).

use super::StateMachine;

const QUARANTINED: &str = "quarantined, because this node's daemon crashed twice on this container or its service; it \
                           gets no health checks or restarts until it is replaced or Orca is upgraded";

impl StateMachine {
    /// Sets whether the container is quarantined. The caller must then fail its preparations and starts.
    pub fn set_quarantined(&mut self, is_quarantined: bool) {
        self.is_quarantined = is_quarantined;
    }

    /// Leaves preparations and starts to the next daemon.
    pub fn enter_safe_mode(&mut self) {
        self.is_in_safe_mode = true;
        self.suspend_starts();
    }

    /// Returns why the container is left alone, if it is.
    pub fn passive_reason(&self) -> Option<&'static str> {
        self.is_quarantined.then_some(QUARANTINED).or(self.is_in_safe_mode.then_some(model::NodeConditions::SAFE_MODE))
    }

    pub(super) fn is_passive(&self) -> bool {
        self.passive_reason().is_some()
    }

    /// Returns whether the current run must end for a restart. It does not if no run could follow it.
    pub(super) fn stops_for_rerun(&self) -> bool {
        self.rerun && (!self.is_passive() || self.is_held() || self.is_killed() || self.is_stopping())
    }
}
