//! Translates `deploy.update_config.x-orca-canary`.

use model::{CanaryConfig, ServiceSpec, setting_label};

use super::diagnostics::Diagnostics;
use super::fields::Fields;
use crate::node::Node;

const KEY: &str = "x-orca-canary";

/// Reads the canary settings of `update_config`, if there are any.
pub fn read(section: &Fields, diagnostics: &mut Diagnostics) -> Option<CanaryConfig> {
    if section.take(KEY)?.as_map().is_none() {
        section.invalid(KEY, "expected a mapping, such as {weight: 10, duration: 5m}", diagnostics);
        return None;
    }

    let fields = section.nested(KEY)?;
    let mut config = CanaryConfig::default();
    let mut is_valid = true;
    let known =
        Vec::from_iter(CanaryConfig::KEYS.into_iter().filter_map(|key| Some((key, text(key, fields.take(key)?)))));

    for (key, value) in known.into_iter().chain(fields.unread().into_iter().map(|key| (key, None))) {
        if let Err(reason) = config.set(key, &value.unwrap_or_default()) {
            fields.invalid(key, reason, diagnostics);
            is_valid = false;
        }
    }

    if config.steps.is_some() && fields.take("weight").is_some() {
        fields.invalid("steps", "set either weight or steps", diagnostics);
        return None;
    }
    is_valid.then_some(config)
}

/// Returns a value as `--update-canary` spells it.
fn text(key: &str, value: &Node) -> Option<String> {
    let Some(steps) = value.as_list().filter(|_| key == "steps") else { return value.scalar_text() };
    let steps: Option<Vec<String>> = steps.iter().map(Node::scalar_text).collect();
    Some(steps?.join("/"))
}

/// Checks the canary settings against the rest of the translated service.
pub fn check(service: &Fields, spec: &ServiceSpec, diagnostics: &mut Diagnostics) {
    let Err(reason) = spec.validate_canary() else { return };
    let is_in_rollback = spec.rollback.is_some_and(|config| config.canary.is_some());
    if !is_in_rollback && spec.labels.contains_key(setting_label::CANARY) {
        return super::setting_labels::invalid(service, setting_label::CANARY, reason, diagnostics);
    }

    let key = if is_in_rollback { "rollback_config" } else { "update_config" };
    if let Some(section) = service.nested("deploy").and_then(|deploy| deploy.nested(key)) {
        section.invalid(KEY, reason, diagnostics);
    }
}
