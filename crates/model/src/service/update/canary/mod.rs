//! Canary releases, in which a new version runs alongside the stable one before it replaces it (ADR 71).

mod config;
mod status;
mod values;

pub use config::*;
pub use status::*;
pub use values::*;

use crate::proxy::TrafficSplit;
use crate::{Service, Task, UpdateState};

/// Canary tasks occupy the slots above this number, which is far above the largest replica count.
pub const CANARY_SLOT_BASE: u32 = 1_000_000;

/// Returns a slot number as it appears in task names, such as `3` or `canary1`.
pub fn slot_name(slot: u32) -> String {
    match slot.saturating_sub(CANARY_SLOT_BASE) {
        0 => slot.to_string(),
        number => format!("canary{number}"),
    }
}

impl Task {
    /// Returns whether a canary release started the task in addition to the service's replicas.
    pub fn is_canary(&self) -> bool {
        self.slot > CANARY_SLOT_BASE
    }
}

impl Service {
    /// Returns the canary release of the current or most recent update.
    pub fn canary(&self) -> Option<&CanaryStatus> {
        self.update.as_ref()?.canary.as_deref()
    }

    /// Returns the canary release if its update has neither completed nor been rolled back.
    pub fn unfinished_canary(&self) -> Option<&CanaryStatus> {
        let state = self.update.as_ref()?.state;
        self.canary().filter(|_| matches!(state, UpdateState::Updating | UpdateState::Paused))
    }

    /// Returns whether the replicas must stay stable, because the target's canary has not been promoted.
    pub fn is_in_canary(&self) -> bool {
        self.unfinished_canary().is_some_and(|canary| canary.phase != CanaryPhase::Promoted) && self.has_new_target()
    }

    /// Returns whether the canary has been promoted, and its rolling update is in progress.
    pub fn is_promoting(&self) -> bool {
        !self.is_paused() && self.unfinished_canary().is_some_and(|canary| canary.phase == CanaryPhase::Promoted)
    }

    /// Returns whether a blue-green release has been promoted, so that old tasks get no traffic.
    /// After any other promotion both versions serve, as in a rolling update.
    pub fn has_switched(&self) -> bool {
        self.is_promoting() && self.spec.canary().is_some_and(|config| config.is_blue_green())
    }

    /// Returns the number of canary tasks that the current step of the release needs.
    pub fn wanted_canaries(&self) -> u32 {
        let step = self.canary().map_or(0, |canary| canary.step.saturating_add(canary.is_growing.into()));
        self.spec.canary_replicas_at(step)
    }

    /// Returns how proxies divide the requests. The canary gets its share once all of its tasks are ready.
    pub fn traffic_split(&self) -> Option<TrafficSplit> {
        let canary = self.canary().filter(|_| self.is_in_canary())?;
        Some(match self.spec.canary().filter(|_| canary.phase.is_observed()) {
            Some(config) => {
                TrafficSplit { release: canary.release, weight: config.weight_at(canary.step), preview: config.preview }
            }
            None => TrafficSplit { release: 0, weight: 0, preview: None },
        })
    }
}
