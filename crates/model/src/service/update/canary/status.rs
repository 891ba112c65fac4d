//! The progress of a canary release, and the evidence on which it is judged.

use serde::{Deserialize, Serialize};

use crate::{ErrorText, LATENCY_BOUNDS_MICROS, RequestCounts, Timestamp, UpdateState, UpdateStatus, string_enum};

/// The status of a canary release.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CanaryStatus {
    /// The state version at which the evaluation started, plus the step. Counts with another number are ignored.
    pub release: u64,
    pub phase: CanaryPhase,
    /// The step whose share the canary receives, counted from 0. The evidence belongs to this step.
    pub step: u8,
    /// Whether the step has passed, and the tasks for the next one are starting.
    pub is_growing: bool,
    /// The time at which all canary tasks of the step were ready.
    pub observed_since: Timestamp,
    pub evidence: CanaryEvidence,
    /// Why the release entered its phase. Empty until there is a verdict.
    pub reason: ErrorText,
}

/// The phase of a canary release.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CanaryPhase {
    /// Some canary tasks are not ready yet, and none receives requests.
    #[default]
    Starting,
    /// The canary receives its share of the requests.
    Observing,
    /// The canary is waiting for manual promotion.
    Waiting,
    /// There was too little traffic to judge the canary. It waits for more requests, or for a user.
    Inconclusive,
    /// A rolling update replaces, or has replaced, the stable tasks.
    Promoted,
    /// Orca rejected the canary.
    Failed,
    /// A user rolled the canary back.
    Aborted,
}

string_enum!(
    CanaryPhase,
    "a canary phase",
    Starting = "starting",
    Observing = "observing",
    Waiting = "waiting",
    Inconclusive = "inconclusive",
    Promoted = "promoted",
    Failed = "failed",
    Aborted = "aborted"
);

impl CanaryPhase {
    /// Returns whether the canary receives its share of the requests, and may be promoted.
    pub fn is_observed(self) -> bool {
        matches!(self, Self::Observing | Self::Waiting | Self::Inconclusive)
    }

    /// Returns whether Orca or a user decided against the canary.
    pub fn is_rejected(self) -> bool {
        matches!(self, Self::Failed | Self::Aborted)
    }
}

impl UpdateStatus {
    /// Moves the update's canary to `phase`. The update is paused if the canary is inconclusive.
    pub fn with_canary_phase(mut self, phase: CanaryPhase, reason: impl Into<ErrorText>) -> Self {
        let reason: ErrorText = reason.into();
        self.state = if phase == CanaryPhase::Inconclusive { UpdateState::Paused } else { UpdateState::Updating };
        self.reason = None;
        self.message = match phase {
            CanaryPhase::Observing => "canary in progress".into(),
            CanaryPhase::Waiting => "canary waiting for promotion".into(),
            CanaryPhase::Inconclusive => reason.quote(|reason| format!("update paused: {reason}")),
            _ => ErrorText::public(format!("canary {phase}, update in progress")),
        };
        if let Some(canary) = &mut self.canary {
            (canary.phase, canary.reason) = (phase, reason);
        }
        self
    }
}

/// The requests that each version answered during a canary release.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CanaryEvidence {
    pub stable: RequestCounts,
    pub canary: RequestCounts,
}

impl CanaryEvidence {
    /// Returns the number of requests to both versions.
    pub fn requests(&self) -> u64 {
        self.stable.requests().saturating_add(self.canary.requests())
    }
}

impl RequestCounts {
    /// Returns the number of requests.
    pub fn requests(&self) -> u64 {
        self.responses.into_iter().fold(0, u64::saturating_add)
    }

    /// Returns the number of 5xx responses.
    pub fn errors(&self) -> u64 {
        self.responses[4]
    }

    /// Returns the number of 4xx responses.
    pub fn client_errors(&self) -> u64 {
        self.responses[3]
    }

    /// Returns the fraction of 4xx responses, or 0 if there were no requests.
    pub fn client_error_rate(&self) -> f64 {
        self.client_errors() as f64 / self.requests().max(1) as f64
    }

    /// Returns the fraction of 5xx responses, or 0 if there were no requests.
    pub fn error_rate(&self) -> f64 {
        self.errors() as f64 / self.requests().max(1) as f64
    }

    /// Returns the mean latency in microseconds, or 0 if there were no requests.
    pub fn mean_micros(&self) -> u64 {
        self.latency_sum_micros / self.requests().max(1)
    }

    /// Returns the upper bound of the bucket with the 95th percentile, or `None` if it is above all bounds.
    pub fn p95_bound_micros(&self) -> Option<u64> {
        let mut left = self.requests() - self.requests() / 20;
        LATENCY_BOUNDS_MICROS.into_iter().zip(self.latencies).find_map(|(bound, count)| {
            left = left.saturating_sub(count);
            (left == 0).then_some(bound)
        })
    }
}
