//! Translates `deploy.x-orca-autoscale`, which applies in stacks and under `up`.

use model::{Autoscale, RestartCondition, ServiceMode, ServiceSpec, setting_label};

use super::diagnostics::Diagnostics;
use super::fields::Fields;

const KEY: &str = "x-orca-autoscale";

/// Reads the settings. Returns `None` if there are none, or if they are malformed.
pub fn read(deploy: &Fields, diagnostics: &mut Diagnostics) -> Option<Autoscale> {
    let fields = deploy.mapping(KEY, "{max: 10, cpu: 70%}", diagnostics)?;
    let earlier_errors = diagnostics.rejected.len();

    let mut autoscale = Autoscale::default();
    fields.read_each(&Autoscale::KEYS, |key, value| autoscale.set(key, value).map_err(str::to_owned), diagnostics);
    fields.reject_unknown(&Autoscale::KEYS, diagnostics);
    (diagnostics.rejected.len() == earlier_errors).then_some(autoscale)
}

/// Checks the settings against the rest of `spec`, and sets the first replica count. `is_scaled` says whether `--scale`
/// overrides them.
pub fn finish(service: &Fields, is_scaled: bool, spec: &mut ServiceSpec, diagnostics: &mut Diagnostics) {
    let Some((autoscale, deploy)) = spec.autoscale.zip(service.nested("deploy")) else { return };

    // A stack's service may still get routes and resources from its sidecars, so the managers check the rest.
    let checked = if spec.is_swarm() { autoscale.violation().map_or(Ok(()), Err) } else { spec.validate_autoscale() };
    match (checked, spec.mode) {
        (Err(reason), _) if deploy.has_key(KEY) => deploy.invalid(KEY, reason, diagnostics),
        (Err(reason), _) => super::setting_labels::invalid(service, setting_label::AUTOSCALE, reason, diagnostics),
        (Ok(()), mode) if is_scaled => {
            deploy.no_effect(KEY, "the service is scaled by hand until the next `orca up`", diagnostics);
            *spec = spec.manually_scaled(mode);
        }
        // Without a replica, the service's `pre_start` steps would not run.
        (Ok(()), ServiceMode::Replicated { replicas: 0 }) => spec.mode = ServiceMode::default(),
        (Ok(()), _) => {}
    }

    // A container that stayed down would keep its slot, so that no request could start another one.
    if autoscale.min == 0 && !spec.is_swarm() && spec.container.restart.condition != RestartCondition::Always {
        spec.container.restart.condition = RestartCondition::UnlessStopped;
        spec.container.restart.max_attempts = None;
    }
}
