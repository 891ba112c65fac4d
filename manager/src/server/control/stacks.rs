//! Lists, applies and removes stacks.

use api::control::{
    ApplyStackRequest, ApplyStackResponse, ListStacksResponse, Recreate as WireRecreate, RemoveStackRequest,
    RemoveStackResponse,
};
use tonic::Status;

use super::pull_credentials::with_credentials;
use super::{ControlApi, Overrides, releases, to_status};
use crate::raft::store::id_source;
use crate::stacks::commands::deploy::changed_services;
use crate::state::{ApplyStack, Command, Recreate, State};

/// Lists the stacks that have releases, or only the one with this `name`.
pub fn list(state: &State, name: Option<&str>) -> ListStacksResponse {
    let names = state.releases.keys().filter(|stack| name.is_none_or(|name| name == *stack));
    ListStacksResponse { stacks: names.filter_map(|stack| state.stack_summary(stack)).map(Into::into).collect() }
}

fn recreate(number: i32) -> Result<Recreate, Status> {
    match WireRecreate::try_from(number) {
        Ok(WireRecreate::Changed) => Ok(Recreate::Changed),
        Ok(WireRecreate::Force) => Ok(Recreate::Force),
        Ok(WireRecreate::Never) => Ok(Recreate::Never),
        Err(_) => Err(Status::invalid_argument(format!("invalid recreate policy {number}"))),
    }
}

/// Converts the request to a state machine command.
pub fn parse_apply_request(api: &ControlApi, request: ApplyStackRequest) -> Result<ApplyStack, Status> {
    let stack = request
        .stack
        .ok_or_else(|| Status::invalid_argument("invalid ApplyStack request: the request has no stack"))?;
    let mut stack = model::Stack::try_from(stack).map_err(Status::from)?;

    let state = api.store.snapshot();
    let is_swarm = state.cluster.as_ref().is_some_and(|cluster| cluster.identity.is_some());
    if is_swarm && stack.services.iter().any(model::ServiceSpec::belongs_to_node) {
        return Err(Status::failed_precondition("a swarm does not store Compose projects: run `orca up` on the node"));
    }
    if let Some(swarm) = &*api.swarm.lock() {
        state.copy_external_files(&swarm.snapshot(), &mut stack);
    }

    stack.services.iter().try_for_each(super::services::validate)?;
    let stale_tasks: Result<Vec<model::TaskId>, _> = request.stale_tasks.iter().map(|id| id.parse()).collect();
    Ok(ApplyStack {
        recreate: recreate(request.recreate)?,
        remove_orphans: request.remove_orphans,
        start_stopped: request.start_stopped,
        no_start: request.no_start,
        force: request.force,
        orphans: request.orphans,
        deferred: request.deferred,
        stale_tasks: stale_tasks.map_err(|error| Status::invalid_argument(error.to_string()))?,
        renew_volumes: request.renew_volumes,
        keep_replicas: request.keep_replicas,
        expected_version: None,
        ids: id_source().map_err(|error| to_status(&error))?,
        stack,
    })
}

pub async fn apply(api: &ControlApi, mut request: ApplyStackRequest) -> Result<ApplyStackResponse, Status> {
    let credentials = std::mem::take(&mut request.registry_credentials);
    let overrides = Overrides::of_deployment(&request);
    let apply = parse_apply_request(api, request)?;
    let commands = with_credentials(Command::ApplyStack(Box::new(apply.clone())), &credentials)?;

    let applied = api.propose_all(overrides.with(commands)).await?;
    let changes = changed_services(&applied.before, &applied.after, &apply);
    Ok(ApplyStackResponse {
        created: changes.created,
        updated: changes.updated,
        unchanged: changes.unchanged,
        removed: changes.removed,
        version: applied.after.version,
        release: releases::newest_number(&applied.after, &apply.stack.name),
    })
}

pub async fn remove(api: &ControlApi, request: RemoveStackRequest) -> Result<RemoveStackResponse, Status> {
    let RemoveStackRequest { stack, services } = request;
    let command = Command::RemoveStack { stack: stack.clone(), services };
    let applied = api.propose(command).await?;
    let removed = newly_removed(&applied.before, &applied.after, &stack);
    Ok(RemoveStackResponse { removed, version: applied.after.version })
}

fn newly_removed(before: &State, after: &State, stack: &str) -> Vec<String> {
    let was = |service: &model::Service| before.services.get(&service.id).is_some_and(|before| before.removing);
    let removing = after.services_of_stack(stack).filter(|service| service.removing && !was(service));
    removing.map(|service| service.spec.key().to_owned()).collect()
}
