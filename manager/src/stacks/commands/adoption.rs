//! Gives the slot of a project's replica to a copy of its container, as Watchtower creates one.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{RunRequest, Service, ServiceId, ServiceMode, Task, TaskState, compose_label};

use super::validate;
use crate::routes::checks;
use crate::services::commands::replicas::SERVICE_MAX;
use crate::services::commands::service_writes::{self, can_adopt};
use crate::services::commands::{conflicts, secrets, task_writes, tasks};
use crate::state::{ApplyError, Draft, IdSource, State};

impl State {
    /// Returns the current or former service of a project whose replica has this name and these labels, and the slot.
    pub fn slot_of_copy(&self, name: &str, labels: &BTreeMap<String, String>) -> Option<(&Service, u32)> {
        let current = self.service_of_stack(labels.get(compose_label::PROJECT)?, labels.get(compose_label::SERVICE)?);
        let former = self.former_services.values().map(Arc::as_ref).filter(|_| current.is_none());

        current.into_iter().chain(former).filter(|it| !it.removing && can_adopt(&it.spec)).find_map(|service| {
            let slot = compose_label::copied_replica(labels, &service.spec.container.labels)?;
            let highest = if service.spec.mode.is_global() { 1 } else { SERVICE_MAX };
            ((1..=highest).contains(&slot) && service.spec.container_name_of(slot) == name).then_some((service, slot))
        })
    }
}

/// Makes sure that the copy's slot exists and gets a new task. The node then finds the copy by the task's name.
pub(crate) fn adopt_container(
    draft: &mut Draft,
    name: &str,
    labels: &BTreeMap<String, String>,
    running: bool,
    mut ids: IdSource,
) -> Result<(), ApplyError> {
    let Some((service, slot)) = draft.state.slot_of_copy(name, labels) else { return Ok(()) };
    let service = service.clone();
    let id = service.id;

    let holder = live_task_in(&draft.state, id, slot);
    if holder.is_none() || !service.has_slot(slot) {
        restore_slot(draft, Service { create_only: !running, ..service }, slot)?;
    }

    if let Some(holder) = holder {
        tasks::continue_task(draft, holder, TaskState::Running, &mut ids);
    }
    if let Some(task) = live_task_in(&draft.state, id, slot) {
        task_writes::put_task(draft, Task { intent: RunRequest { stopped: !running, restarts: 0 }, ..task });
    }
    Ok(())
}

fn live_task_in(state: &State, service: ServiceId, slot: u32) -> Option<Task> {
    state.tasks_of(service).find(|task| task.slot == slot && task.is_live()).cloned()
}

fn restore_slot(draft: &mut Draft, mut service: Service, slot: u32) -> Result<(), ApplyError> {
    if !service.has_slot(slot)
        && let ServiceMode::Replicated { replicas } = &mut service.spec.mode
    {
        service.slots.insert(slot, *replicas);
        *replicas += 1;
    }

    secrets::check_secrets_and_configs(&draft.state, &service.spec)?;
    conflicts::check_service(&draft.state, &service.spec)?;
    let spec = service.spec.clone();
    service_writes::put_service(draft, service);

    checks::check_size_of_routes(&draft.state)?;
    spec.stack.iter().try_for_each(|member| validate::check_dependencies(&draft.state, &member.stack))?;
    conflicts::check_conflicts(&draft.state, &spec.name)
}
