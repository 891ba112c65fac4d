//! Lets a client read a service's spec, change it and write it back. Pure.
//!
//! Neither format can express everything in the other. [`merge`] keeps the settings that only Orca has, and
//! [`verbatim`] keeps what only Docker's format can express.

mod edit;
mod merge;
mod normalize;
mod order;
#[cfg(test)]
mod properties;
#[cfg(test)]
mod tests;
mod verbatim;

use std::collections::BTreeMap;

use model::access::Role;
use model::{FailureAction, Network, UpdateConfig};
use serde_json::{Value, json};

use self::order::Orders;
pub use self::verbatim::omits_platforms;
use crate::convert;
use crate::parse::ValueError;
use crate::parse::service::service_spec;
use crate::types::ServiceSpec;

/// Describes a service for a client with the role `reader`. `networks` lists the cluster's networks.
pub fn show(service: &model::Service, networks: &[Network], reader: Role) -> Value {
    let mut shown = json!(convert::service(service, networks));
    let restore = |stored| verbatim::restore(stored, networks, reader);

    // Each `docker stack deploy` makes the spec of an unchanged service its previous one too.
    let current = restore(&service.spec);
    let previous = service.former_spec().and_then(|it| if *it == service.spec { current.clone() } else { restore(it) });

    for (key, written) in [("Spec", current), ("PreviousSpec", previous)] {
        if let Some(written) = written {
            shown[key] = written;
        }
    }
    shown
}

/// Gives tasks the template that a client wrote for their revision.
pub struct TaskTemplates {
    reader: Role,
    /// By service and spec version. Restoring a template for every task would slow long lists down.
    known: BTreeMap<(model::ServiceId, u64), Option<Value>>,
}

impl TaskTemplates {
    /// Bounds the memory that a list of tasks needs.
    const KNOWN_MAX: usize = 16;

    /// Prepares to describe tasks for a client with the role `reader`.
    pub fn new(reader: Role) -> Self {
        Self { reader, known: BTreeMap::new() }
    }

    /// Describes a task of `service`.
    pub fn show(
        &mut self,
        task: &model::Task,
        service: &model::Service,
        networks: &[Network],
        now: model::Timestamp,
    ) -> Value {
        if self.known.len() > Self::KNOWN_MAX {
            self.known.pop_first();
        }
        let entry = self.known.entry((service.id, task.spec_version));
        let template = entry.or_insert_with(|| task_template(task, service, networks, self.reader));

        let mut shown = json!(convert::swarm_task(task, service, networks, now));
        if let Some(template) = template {
            shown["Spec"] = template.clone();
        }
        shown
    }
}

fn task_template(task: &model::Task, service: &model::Service, networks: &[Network], reader: Role) -> Option<Value> {
    let stored = service.revision(task.spec_version)?;
    verbatim::restore(stored, networks, reader)?.get_mut("TaskTemplate").map(Value::take)
}

/// Fills in the settings that `shown`, the `Spec` that [`show`] returned for `stored`, leaves to their defaults.
pub fn insert_defaults(shown: &mut Value, stored: &model::ServiceSpec) {
    let mut spec = convert::service_spec(stored, &[]);
    if spec.update_config.is_some() {
        spec.rollback_config
            .get_or_insert_with(|| convert::update_config(stored.with_default_order(UpdateConfig::default())));
    }
    let strategies = normalize::document(&spec, &Value::Null);

    let container = json!({"StopGracePeriod": convert::nanos(stored.container.stop_grace()), "DNSConfig": {}});
    let restart = spec.task_template.restart_policy;
    let defaults = json!({
        "TaskTemplate": {"ContainerSpec": container, "Resources": {}, "RestartPolicy": restart, "Placement": {}},
        "UpdateConfig": strategies["UpdateConfig"],
        "RollbackConfig": strategies["RollbackConfig"],
    });
    insert_missing(shown, &defaults);
}

fn insert_missing(shown: &mut Value, defaults: &Value) {
    let (Value::Object(fields), Value::Object(defaults)) = (shown, defaults) else { return };
    for (key, default) in defaults.iter().filter(|(_, default)| !default.is_null()) {
        insert_missing(fields.entry(key.as_str()).or_insert_with(|| default.clone()), default);
    }
}

/// Records in `spec`, which [`accept`] returned for `given`, how the client spelled it. `sent` is the request's body.
pub fn record(spec: &mut model::ServiceSpec, given: &ServiceSpec, sent: &Value, networks: &[Network]) {
    spec.verbatim = verbatim::record(given, sent, spec, networks);
}

/// Keeps the digest of `current` if `writer` only wrote back the tag that it read. As in Swarm, a tag that has moved
/// replaces no task, but applies if the tasks are replaced for another reason.
pub fn keep_pin(spec: &mut model::ServiceSpec, current: &model::ServiceSpec, writer: Role) {
    if !verbatim::hides_pin(&spec.container.image, current, writer) {
        return;
    }

    let tag = std::mem::replace(&mut spec.container.image, current.container.image.clone());
    if current.needs_recreate(spec) {
        spec.container.image = tag;
    }
}

/// Keeps the platforms of an unchanged image if the client could not read them, and names none.
pub fn keep_platforms(spec: &mut model::ServiceSpec, current: &model::ServiceSpec) {
    if spec.container.image == current.container.image && omits_platforms(current) && omits_platforms(spec) {
        spec.placement.platforms.clone_from(&current.placement.platforms);
    }
}

/// Adds the swap settings of `current` to the spec of a client whose API version has no fields for them.
pub fn keep_swap(given: &mut ServiceSpec, current: &model::ServiceSpec) {
    let stored = convert::service_spec(current, &[]).task_template.resources;
    let resources = &mut given.task_template.resources;
    resources.memory_swappiness = resources.memory_swappiness.or(stored.memory_swappiness);
    if resources.limits.memory_bytes.is_some_and(|bytes| bytes > 0) {
        resources.swap_bytes = resources.swap_bytes.or(stored.swap_bytes);
    }
}

/// Returns the spec to store when a client submits `given`, for a new service or in place of `current`.
///
/// # Errors
/// Fails if `given` is invalid.
pub fn accept(
    given: &ServiceSpec,
    current: Option<&model::ServiceSpec>,
    networks: &[Network],
    warnings: &mut Vec<String>,
) -> Result<model::ServiceSpec, ValueError> {
    let mut spec = service_spec(given, networks, warnings)?;
    let Some(current) = current else {
        spec.update_from_labels(None)?;
        return Ok(spec);
    };

    let shown = convert::service_spec(current, networks);
    // A client must be able to replace a value that it could not have submitted.
    let mut unchanged = service_spec(&shown, networks, &mut Vec::new()).unwrap_or_else(|_| current.clone());
    let written_orders = Orders::take(&mut spec);
    let shown_orders = Orders::take(&mut unchanged);

    spec = merge::service(current.clone(), &unchanged, spec);
    spec.singleton = given.singleton.unwrap_or(current.singleton);
    keep_extensions(spec.update_config_mut(), current.update_config());
    keep_extensions(spec.rollback.as_mut(), current.rollback);

    spec.update_from_labels(Some(current))?;
    written_orders.merge_into(&mut spec, current, shown_orders);
    Ok(spec)
}

/// Copies the settings for which Docker's format has no fields.
fn keep_extensions(config: Option<&mut UpdateConfig>, current: Option<UpdateConfig>) {
    if let Some((config, current)) = config.zip(current) {
        config.canary = current.canary;
        config.progress_deadline = current.progress_deadline;
        config.tolerate_restarts = current.tolerate_restarts;

        // Clients read `Auto` as `pause`.
        if current.failure_action == FailureAction::Auto && config.failure_action == FailureAction::Pause {
            config.failure_action = FailureAction::Auto;
        }
    }
}
