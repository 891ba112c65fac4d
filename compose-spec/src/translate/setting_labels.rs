//! Applies the labels that set routes, a schedule, a canary and volume policies.

use model::ServiceSpec;
use model::setting_label::{self, LabelError};

use super::diagnostics::Diagnostics;
use super::fields::Fields;

/// Applies `deploy.labels` to `spec`, whose `x-orca` keys must already be translated.
pub fn apply(service: &Fields, spec: &mut ServiceSpec, diagnostics: &mut Diagnostics) {
    for key in spec.container.labels.keys().filter(|key| setting_label::is_setting(key)) {
        service.no_effect(&format!("labels.{key}"), setting_label::SERVICES_ONLY, diagnostics);
    }

    if spec.labels.contains_key(setting_label::SCHEDULE) {
        spec.mode = spec.mode.to_job();
        spec.normalize_job_restart();
    }
    if let Err(LabelError { key, reason }) = spec.apply_labels() {
        invalid(service, &key, &reason, diagnostics);
    }
}

/// Reports the entry `key` of `deploy.labels` as invalid.
pub fn invalid(service: &Fields, key: &str, reason: &str, diagnostics: &mut Diagnostics) {
    if let Some(deploy) = service.nested("deploy") {
        deploy.invalid(&format!("labels.{key}"), reason, diagnostics);
    }
}
