//! Translates `x-orca-update` into the service's labels.

use model::{ImageUpdates, ServiceSpec};

use super::diagnostics::Diagnostics;
use super::fields::Fields;
use crate::Project;
use crate::service::Service;

const KEY: &str = "x-orca-update";

/// Applies the key to `spec`, which must already have its mounts and their policies.
pub fn apply(
    project: &Project,
    service: Service,
    fields: &Fields,
    spec: &mut ServiceSpec,
    diagnostics: &mut Diagnostics,
) {
    let Some(update) = fields.mapping(KEY, "{schedule: \"0 4 * * *\"}", diagnostics) else { return };
    if !spec.is_swarm() {
        return fields.no_effect(KEY, "only a stack has releases; use `orca up --pull always`", diagnostics);
    }

    let obstacle = if project.main_of(service.name).is_some() {
        Some("a sidecar or an init step cannot follow its tag")
    } else if service.node.get("build").is_some() {
        Some("the image is built, so no registry moves its tag")
    } else {
        spec.container.image.contains('@').then_some("the image is pinned to a digest: name only its tag")
    };
    if let Some(reason) = obstacle {
        return fields.invalid(KEY, reason, diagnostics);
    }

    let set = |key: &str, value: &str| {
        spec.labels.insert(ImageUpdates::label(key), value.to_owned());
        Ok(())
    };
    update.read_each(&ImageUpdates::KEYS, set, diagnostics);
    update.reject_unknown(&ImageUpdates::KEYS, diagnostics);

    match spec.validate_image_updates() {
        Err((key, reason)) => update.invalid(key, reason, diagnostics),
        Ok(()) if !spec.follows_tag() => update.invalid("schedule", "a schedule is required", diagnostics),
        Ok(()) => {}
    }
}
