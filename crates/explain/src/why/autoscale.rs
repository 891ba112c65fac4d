//! Explains the replica count of an autoscaled service.

use model::{ScalingChange, Service};

use super::Explainer;

impl Explainer<'_> {
    pub(super) fn describe_autoscaling(&self, service: &Service) -> Vec<String> {
        let Some(autoscale) = service.spec.autoscale else { return Vec::new() };
        let mut lines = vec![format!("The service is autoscaled ({autoscale}).")];

        if service.scaling.is_stopped {
            lines.push("It is stopped, so requests start no replica until `orca compose start`.".into());
        } else if service.is_idle() {
            lines.push("It is idle. The next request starts a replica.".into());
        } else if service.update.as_ref().is_some_and(|update| update.state.is_in_progress()) {
            lines.push("It is not scaled down until its update has ended.".into());
        } else if service.spec.mode.slots() == Some(autoscale.max) {
            lines.push("It has its maximum number of replicas.".into());
            if autoscale.memory.is_some() {
                lines.push("If it stays there without load, set the memory target well above its idle use.".into());
            }
        }

        for ScalingChange { at, from, to, reason } in service.scaling.changes.iter().rev() {
            lines.push(format!("Scaled from {from} to {to} ({}): {reason}.", self.ago(*at)));
        }
        lines
    }
}
