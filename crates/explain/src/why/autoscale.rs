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
        } else if autoscale.min == 0 && service.is_paused() {
            lines.push("Its paused update keeps it from scaling to zero. Deploy a fix, or roll it back.".into());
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

#[cfg(test)]
mod tests {
    use model::{Meta, ServiceId, ServiceSpec, Timestamp, UpdateState, UpdateStatus};

    use super::*;
    use crate::state::ClusterState;

    #[test]
    fn paused_update_explains_why_a_service_is_not_idle() {
        let spec = ServiceSpec { autoscale: Some("min=0,max=1".parse().unwrap()), ..ServiceSpec::default() };
        let mut service = Service::new(ServiceId::from_random(1), Meta::default(), spec, false);
        service.update = Some(UpdateStatus::started(UpdateState::Paused, Timestamp(1)));

        let lines = Explainer::new(&ClusterState::default(), Timestamp(2)).describe_autoscaling(&service);
        assert!(lines[1].contains("paused update"), "{lines:?}");
    }
}
