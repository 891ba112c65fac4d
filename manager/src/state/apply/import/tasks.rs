//! Imports tasks. The import approval does not cover tasks, so each task's spec is derived from its approved service.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use model::{LocalState, NetworkId, NodeId, Service, ServiceId, ServiceSpec, Task, TaskSpec, TaskStatus};

use super::{already_exists, check_counters, invalid};
use crate::state::apply::tasks::check_desired;
use crate::state::apply::{ApplyError, Draft};

/// Maximum number of characters in a status message or user name.
const TEXT_MAX: usize = 1024;
/// Maximum number of network attachments per container.
const ATTACHMENTS_MAX: usize = 64;

/// Truncates free text from the node, and replaces control characters.
pub(super) fn sanitize_text(text: &str) -> String {
    text.chars().take(TEXT_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// Returns the service's current or previous spec, whichever the task was created from. Returns `None` if the task
/// matches neither.
fn spec_of<'a>(service: &'a Service, task: &Task) -> Option<&'a ServiceSpec> {
    // A run outlives updates of its job, and would be repeated if its task were dropped.
    let is_of_run = service.is_scheduled() && task.run.is_some() && task.spec_version <= service.newest_version();
    if task.spec_version == service.spec_version || is_of_run {
        return Some(&service.spec);
    }
    let previous = service.previous.as_ref().filter(|previous| previous.spec_version == task.spec_version);
    previous.map(|previous| &previous.spec)
}

/// Returns whether the task's name follows the orchestrator's naming scheme for its service. The check matters because
/// `exec` and `logs` find tasks by name.
fn has_valid_name(spec: &ServiceSpec, task: &Task) -> bool {
    let is_generated = || {
        task.name.strip_prefix(&spec.name).is_some_and(|rest| rest.matches('.').count() == 2 && rest.starts_with('.'))
    };
    task.name == spec.container_name_of(task.slot)
        || task.run.is_some_and(|run| task.name == spec.run_container_name(task.slot, run))
        || spec.uses_rolling_updates() && is_generated() && model::check_object_name("task", &task.name).is_ok()
}

impl Draft<'_> {
    /// Imports the tasks that can keep running. The orchestrator replaces the others.
    pub(super) fn import_tasks(
        &mut self,
        node: NodeId,
        projects: &LocalState,
        renumbered: &BTreeSet<&str>,
    ) -> Result<(), ApplyError> {
        let services: BTreeSet<ServiceId> = projects.services.iter().map(|service| service.id).collect();
        let networks: BTreeSet<NetworkId> = projects.networks.iter().map(|network| network.id).collect();
        let mut specs: BTreeMap<(ServiceId, u64), Arc<TaskSpec>> = BTreeMap::new();
        let mut live = BTreeMap::new();
        let container_id = |task: &Task| task.status.container.as_ref().map(|container| container.id);
        let existing_containers: BTreeSet<_> =
            self.state.tasks.values().filter_map(|task| container_id(task)).collect();
        for task in projects.tasks.iter().filter(|task| services.contains(&task.service)) {
            if self.state.tasks.contains_key(&task.id) {
                return already_exists("task", &task.id.to_string());
            }
            let Some(service) = self.state.services.get(&task.service) else { continue };
            let Some(spec) = spec_of(service, task).filter(|spec| has_valid_name(spec, task)) else { continue };
            // Keep terminated tasks even if their network was renumbered, so that a job does not run twice.
            let is_moved = spec.network.attachments().iter().any(|on| renumbered.contains(on.network.as_str()));
            if is_moved && !task.status.state.is_terminal() {
                continue;
            }
            if container_id(task).is_some_and(|id| existing_containers.contains(&id)) {
                return already_exists("container of task", &task.name);
            }
            check_desired(task.id, task.desired)?;
            check_counters("task", &task.name, &[task.intent.restarts])?;
            let derived = specs.entry((task.service, task.spec_version)).or_insert_with(|| {
                let mut derived = TaskSpec::from(spec);
                derived.container.restart.ends_unhealthy = spec.uses_rolling_updates();
                Arc::new(derived)
            });
            let own = Task {
                meta: self.imported_meta(task.meta),
                spec: derived.clone(),
                node: Some(node),
                pinned_node: spec.mode.is_global().then_some(node),
                predecessor: task
                    .predecessor
                    .filter(|id| self.state.tasks.get(id).is_none_or(|it| it.node == Some(node))),
                fencing_token: None,
                volumes: Default::default(),
                status: self.imported_status(&task.status, &networks),
                ..task.clone()
            };
            let count: &mut usize = live.entry((own.service, own.slot_key())).or_default();
            *count += usize::from(own.is_live());
            if *count > 1 + usize::from(service.spec.uses_rolling_updates()) {
                return invalid("service", &spec.name, format!("it has too many tasks in slot {}", own.slot));
            }
            self.put_task(own);
        }
        Ok(())
    }

    /// Limits the size of a status, and removes addresses on networks that were not imported.
    fn imported_status(&self, status: &TaskStatus, imported: &BTreeSet<NetworkId>) -> TaskStatus {
        let (message, error) = (sanitize_text(&status.message), status.error.as_deref().map(sanitize_text));
        let mut status = TaskStatus { message, error, at: self.imported_time(status.at), ..status.clone() };
        status.volumes.clear();
        // Leave room for the higher revision that managers need to orphan the task.
        status.revision = status.revision.min(u64::MAX / 2);
        let Some(container) = &mut status.container else { return status };
        container.attachments.truncate(ATTACHMENTS_MAX);
        for attachment in &mut container.attachments {
            // One address for each IP family.
            attachment.addresses.truncate(2);
            let is_inside =
                |network: &model::Network, at: IpAddr| network.subnets.iter().any(|subnet| subnet.contains(at));
            let known = self.state.networks.get(&attachment.network);
            attachment.addresses.retain(|at| match known {
                Some(network) => imported.contains(&network.id) && is_inside(network, *at),
                // A network that exists only on the node.
                None => !self.state.networks.values().any(|network| is_inside(network, *at)),
            });
        }
        status
    }
}
