//! The jobs of one-off tasks. They have the label of their stack, but are not members, so releases ignore them.

use model::one_off::{MODE, ORIGIN_LABEL};
use model::{ContainerSpec, GroupMember, SHARED_VOLUME_LABEL, Service, ServiceId, ServiceSpec};

use super::service_writes;
use crate::state::{ApplyError, Draft, State};

/// The reason why a one-off task is not changed or started again.
pub(super) const RUNS_ONCE: &str =
    "a one-off task runs only once; start another with `orca service run SERVICE COMMAND`";

fn invalid(spec: &ServiceSpec, reason: String) -> ApplyError {
    ApplyError::Invalid { kind: "service", name: spec.name.clone(), reason }
}

fn has_same_inputs(one: &ContainerSpec, other: &ContainerSpec) -> bool {
    one.image == other.image && one.secrets == other.secrets && one.configs == other.configs
}

/// Rejects a change to the job of a one-off task, and any other service that has the label of one.
pub(super) fn check_one_off(state: &State, spec: &ServiceSpec) -> Result<(), ApplyError> {
    let stored = state.service_named(&spec.name);
    if stored.is_some_and(|stored| stored.spec.is_derived()) {
        return Err(invalid(spec, RUNS_ONCE.into()));
    }

    let is_new = stored.is_none() && spec.stack.is_none() && spec.is_swarm();
    let runs_once = spec.mode == MODE && spec.runs_at_most_once() && spec.schedule.is_none();
    let is_valid = is_new && runs_once && spec.ports.is_empty() && spec.routes.is_empty();
    if spec.is_derived() && !is_valid {
        return Err(invalid(spec, format!("the label {ORIGIN_LABEL} is reserved for `service run`; remove it")));
    }
    Ok(())
}

/// Checks a new job against the service that it is derived from, and gives it that service's registry credentials.
pub(super) fn derive_job(
    draft: &mut Draft,
    id: ServiceId,
    job: &ServiceSpec,
    origin: ServiceId,
) -> Result<(), ApplyError> {
    let is_usable =
        |it: &&Service| !it.removing && !it.spec.is_derived() && it.spec.owning_stack() == job.owning_stack();
    let found = draft.state.services.get(&origin).filter(is_usable);
    let service = found.ok_or_else(|| ApplyError::NotFound { kind: "service", name: origin.to_string() })?;

    // The names may already refer to the secrets and configs of a target, so they are not resolved again.
    let stable = service.stable_spec();
    let is_derived = |own: &GroupMember| {
        stable.group.member(&own.name).is_some_and(|it| has_same_inputs(&own.container, &it.container))
    };
    if !has_same_inputs(&job.container, &stable.container) || !job.group.members().all(is_derived) {
        let reason = "it has just been updated; try again";
        return Err(ApplyError::CannotRun { service: service.spec.name.clone(), reason });
    }

    if service.has_anonymous_volume() {
        let reason = format!(
            "its replicas keep files in an anonymous volume or an image's VOLUME, which would be empty in a \
             one-off task. Run the command in a running replica with `orca exec {} COMMAND`",
            service.spec.name
        );
        return Err(invalid(&service.spec, reason));
    }

    // The node would make the task wait for as long as the service runs.
    let writes_volume = !model::has_shared_label(&job.labels) && job.mounts().any(|it| it.exclusive_volume().is_some());
    if writes_volume && service.may_have_containers() && !service.spec.mode.is_job() {
        let reason = format!(
            "a one-off task would be a second writer of its volumes. Use `--volumes=ro`, scale the service to 0 \
             first, or allow both writers with the label {SHARED_VOLUME_LABEL}=true"
        );
        return Err(invalid(&service.spec, reason));
    }

    if job.has_exclusive_storage() && service.is_paused() && !service.started_on.is_empty() {
        let reason = format!(
            "its update is paused, so a one-off task would run the previous revision on volumes that the new one \
             may have written. Use `--volumes=ro`, complete the update, or run `orca service rollback {}` first",
            service.spec.name
        );
        return Err(invalid(&service.spec, reason));
    }

    if let Some(credentials) = draft.state.pull_credentials.get(&origin).cloned() {
        draft.state.pull_credentials.insert(id, credentials);
    }
    Ok(())
}

/// Starts to remove the one-off tasks whose job is selected.
pub(crate) fn withdraw_one_offs(draft: &mut Draft, is_selected: impl Fn(&Service) -> bool) {
    let jobs = draft.state.services.values().filter(|it| it.spec.is_derived() && !it.removing && is_selected(it));
    for job in Vec::from_iter(jobs.cloned()) {
        service_writes::put_service(draft, Service { removing: true, ..job });
    }
}

/// Unbinds a deleted job from the volumes that have other users, because its name is never used again.
pub(super) fn unbind_one_off(draft: &mut Draft, name: &str) {
    for mut volume in Vec::from_iter(draft.state.volumes.of_service(name).cloned()) {
        volume.users.retain(|user| user.service != name);
        if !volume.users.is_empty() {
            draft.state.volumes.insert(volume);
        }
    }
}
