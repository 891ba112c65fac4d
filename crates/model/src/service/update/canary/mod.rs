//! Canary releases, in which a new version runs alongside the stable one before it replaces it.

mod config;
mod status;
mod values;

pub use config::*;
pub use status::*;
pub use values::*;

use serde::{Deserialize, Serialize};

use crate::{CANARY_SLOT_BASE, Service, Task, UpdateState};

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

/// The division of a service's requests between its stable tasks and its canary tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficSplit {
    /// Identifies the canary release. The proxy restarts its counts when this value changes.
    pub release: u64,
    /// The percentage of requests that the canary tasks receive, from 0 to 100.
    pub weight: u8,
    /// The header value that selects the canary whatever the weight.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preview: Option<crate::PreviewValue>,
}
