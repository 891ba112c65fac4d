//! Returns a service's spec as the client wrote it.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use model::Network;
use model::access::Role;
use model::confinement::{ADMIN_COMMANDS_LABEL, CONFINED_LABEL};
use oci::Reference;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::edit::Edit;
use super::{accept, normalize};
use crate::convert;
use crate::json::from_value;
use crate::types::{ContainerSpec, ServiceMode, ServiceSpec};

/// The maximum size of a record. Parsed JSON takes much more memory than its text.
const MAX_BYTES: usize = 64 << 10;

/// The content of [`model::ServiceSpec::verbatim`]. It is untrusted, because a deployer can write it over gRPC.
#[derive(Serialize, Deserialize)]
struct Verbatim {
    /// The image before Orca pinned it.
    image: String,
    /// Whether the client named no platforms, so that the stored ones come from the image.
    #[serde(default)]
    omits_platforms: bool,
    /// Turns Orca's rendering of the spec into the client's document.
    edit: Option<Edit>,
}

impl Verbatim {
    fn of(stored: &model::ServiceSpec) -> Option<Self> {
        if stored.verbatim.len() > MAX_BYTES { None } else { serde_json::from_str(&stored.verbatim).ok() }
    }
}

/// Encodes how `given`, which was read from `sent`, differs from the rendering of `stored`.
pub fn record(given: &ServiceSpec, sent: &Value, stored: &model::ServiceSpec, networks: &[Network]) -> String {
    let rendered = convert::service_spec(stored, networks);
    let mut completed = complete(given.clone(), &rendered);
    let configs = completed.update_config.iter_mut().chain(&mut completed.rollback_config);
    for config in configs.filter(|config| config.order.is_empty()) {
        config.order = stored.default_order().to_string();
    }
    let written = normalize::document(&completed, sent);

    let image = &given.task_template.container_spec.image;
    let omits_platforms = given.task_template.placement.platforms.is_empty();
    let encode = |edit| json!(Verbatim { image: image.clone(), omits_platforms, edit }).to_string();
    let record = encode(Edit::between(&json!(rendered), &written));
    if record.len() > MAX_BYTES { encode(None) } else { record }
}

/// Returns the client's document, or `None` if there is none or if writing it back would change the service.
pub fn restore(stored: &model::ServiceSpec, networks: &[Network], reader: Role) -> Option<Value> {
    let Verbatim { image, omits_platforms, edit } = Verbatim::of(stored)?;
    let mut declared = Cow::Borrowed(stored);
    if omits_platforms && !stored.placement.platforms.is_empty() {
        declared.to_mut().placement.platforms.clear();
    }

    let stored: &model::ServiceSpec = &declared;
    let rendered = convert::service_spec(stored, networks);
    let mut edited = json!(rendered);
    if let Some(edit) = edit {
        edit.apply(&mut edited);
    }

    let mut spec = complete(from_value(&edited).ok()?, &rendered);
    if accept(&spec, Some(stored), networks, &mut Vec::new()).ok()? != *stored {
        return None;
    }

    if stands_for_pin(&image, stored, reader) {
        spec.task_template.container_spec.image = image;
    }

    // The managers add these labels to what a deployer writes. An admin must write them back to keep them.
    if reader == Role::Deployer {
        spec.labels.remove(CONFINED_LABEL);
        spec.labels.remove(ADMIN_COMMANDS_LABEL);
    }
    Some(normalize::document(&spec, &edited))
}

/// Returns whether the client that wrote `spec` named no platforms. It then reads none back.
pub fn omits_platforms(spec: &model::ServiceSpec) -> bool {
    Verbatim::of(spec).is_some_and(|recorded| recorded.omits_platforms)
}

/// Returns whether `reader` reads `image` in place of the pinned image of `stored`.
pub fn hides_pin(image: &str, stored: &model::ServiceSpec, reader: Role) -> bool {
    Verbatim::of(stored).is_some_and(|recorded| recorded.image == image) && stands_for_pin(image, stored, reader)
}

fn stands_for_pin(image: &str, stored: &model::ServiceSpec, reader: Role) -> bool {
    // A deployer can write any digest after any tag, so others must see the digest.
    let is_trusted = reader == Role::Deployer || !stored.labels.contains_key(CONFINED_LABEL);

    let tagged = |name: &str| name.parse::<Reference>().ok().map(Reference::with_default_tag);
    let pinned = stored.container.image.split_once('@').and_then(|(name, _)| tagged(name));
    is_trusted && pinned.is_some() && pinned == tagged(image)
}

/// Takes from `rendered` what the daemon decides, and removes values that others override.
fn complete(mut spec: ServiceSpec, rendered: &ServiceSpec) -> ServiceSpec {
    // That label makes a job of a service that the client wrote as replicated.
    if spec.labels.contains_key(model::setting_label::SCHEDULE) {
        complete_mode(&mut spec.mode);
    } else {
        spec.mode.clone_from(&rendered.mode);
    }
    spec.routes.clone_from(&rendered.routes);
    spec.singleton = rendered.singleton;

    if !spec.networks.is_empty() {
        spec.networks = spec.attachments().to_vec();
        spec.task_template.networks.clone_from(&spec.networks);
    }

    complete_container(&mut spec.task_template.container_spec, &rendered.task_template.container_spec);
    spec
}

/// Adds dockerd's defaults. The Docker CLI panics without them.
fn complete_mode(mode: &mut ServiceMode) {
    if let Some(job) = &mut mode.replicated_job {
        job.max_concurrent = job.max_concurrent.or(Some(1));
        job.total_completions = job.total_completions.or(job.max_concurrent);
    } else if mode.global.is_none() && mode.global_job.is_none() {
        let size = mode.replicated.get_or_insert_default();
        size.replicas = size.replicas.or(Some(1));
    }
}

fn complete_container(container: &mut ContainerSpec, rendered: &ContainerSpec) {
    container.image.clone_from(&rendered.image);

    let secrets = BTreeMap::from_iter(rendered.secrets.iter().map(|it| (it.secret_name.as_str(), &it.secret_id)));
    for secret in &mut container.secrets {
        secret.secret_id = secrets.get(secret.secret_name.as_str()).copied().cloned().unwrap_or_default();
    }

    let configs = BTreeMap::from_iter(rendered.configs.iter().map(|it| (it.config_name.as_str(), &it.config_id)));
    for config in &mut container.configs {
        config.config_id = configs.get(config.config_name.as_str()).copied().cloned().unwrap_or_default();
    }

    // The edit would have to hold the value of an overridden variable.
    let mut effective = BTreeSet::from_iter(rendered.env.iter().map(String::as_str));
    container.env.retain(|entry| effective.remove(entry.as_str()));
}
