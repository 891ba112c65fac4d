//! Applies and removes stacks.

use std::collections::BTreeMap;

use api::control::{
    ApplyStackRequest, ApplyStackResponse, Recreate as WireRecreate, RemoveStackRequest, RemoveStackResponse,
};
use model::ContainerSpec;
use tonic::Status;

use super::{ControlApi, to_status};
use crate::state::{ApplyStack, Command, Recreate, State, changed_services};
use crate::store::id_source;

fn recreate(number: i32) -> Result<Recreate, Status> {
    match WireRecreate::try_from(number) {
        Ok(WireRecreate::Changed) => Ok(Recreate::Changed),
        Ok(WireRecreate::Force) => Ok(Recreate::Force),
        Ok(WireRecreate::Never) => Ok(Recreate::Never),
        Err(_) => Err(Status::invalid_argument(format!("invalid recreate policy {number}"))),
    }
}

/// The label that holds Docker Compose's hash of a service's definition.
const CONFIG_HASH_LABEL: &str = "com.docker.compose.config-hash";
/// The Docker Compose labels that record where the Compose files are.
const PATH_LABELS: [&str; 2] = ["com.docker.compose.project.working_dir", "com.docker.compose.project.config_files"];

/// Converts the request to a state machine command.
pub fn parse_apply_request(state: &State, request: ApplyStackRequest) -> Result<ApplyStack, Status> {
    let stack = request
        .stack
        .ok_or_else(|| Status::invalid_argument("invalid ApplyStack request: the request has no stack"))?;
    let mut stack = model::Stack::try_from(stack).map_err(Status::from)?;
    for spec in &mut stack.services {
        let before = state.service_named(&spec.name).map(|before| &before.spec.container);
        if let Some(before) = before {
            keep_path_labels(&mut spec.container.labels, &before.labels);
        }
        if !state.has_feature_level(2) || before.is_some_and(|before| predates_unset_env(before, &spec.container)) {
            spec.container.unset_env.clear();
        }
    }
    Ok(ApplyStack {
        recreate: recreate(request.recreate)?,
        remove_orphans: request.remove_orphans,
        start_stopped: request.start_stopped,
        no_start: request.no_start,
        force: request.force,
        renew_volumes: request.renew_volumes,
        keep_replicas: request.keep_replicas,
        expected_version: None,
        ids: id_source().map_err(|error| to_status(&error))?,
        stack,
    })
}

/// Keeps the previous values of [`PATH_LABELS`] if the service definition is unchanged. As a result, deploying the same
/// file from another directory, such as a new CI checkout, changes nothing.
fn keep_path_labels(labels: &mut BTreeMap<String, String>, before: &BTreeMap<String, String>) {
    if labels.get(CONFIG_HASH_LABEL).is_none_or(|hash| before.get(CONFIG_HASH_LABEL) != Some(hash)) {
        return;
    }
    for key in PATH_LABELS {
        if let (Some(path), Some(known)) = (labels.get_mut(key), before.get(key)) {
            path.clone_from(known);
        }
    }
}

/// Returns whether `before` is the same definition as `now`, but was deployed before managers supported `unset_env`. A
/// difference in `unset_env` alone must not recreate the containers.
fn predates_unset_env(before: &ContainerSpec, now: &ContainerSpec) -> bool {
    let is_same =
        before.labels.get(CONFIG_HASH_LABEL).is_some_and(|hash| now.labels.get(CONFIG_HASH_LABEL) == Some(hash));
    is_same && before.env == now.env && before.unset_env.is_empty()
}

pub async fn apply(api: &ControlApi, request: ApplyStackRequest) -> Result<ApplyStackResponse, Status> {
    let apply = parse_apply_request(&api.store.snapshot(), request)?;
    let applied = api.propose(Command::ApplyStack(Box::new(apply.clone()))).await?;
    let changes = changed_services(&applied.before, &applied.after, &apply);
    Ok(ApplyStackResponse {
        created: changes.created,
        updated: changes.updated,
        unchanged: changes.unchanged,
        removed: changes.removed,
        version: applied.after.version,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_file_in_another_directory_changes_nothing() {
        let labels = |hash: &str, path: &str| {
            BTreeMap::from(
                [(CONFIG_HASH_LABEL, hash), (PATH_LABELS[0], path), ("own", path)]
                    .map(|(key, value)| (key.into(), value.into())),
            )
        };
        let kept = |hash| {
            let mut moved = labels(hash, "/checkout/2");
            keep_path_labels(&mut moved, &labels("a", "/checkout/1"));
            (moved[PATH_LABELS[0]].clone(), moved["own"].clone())
        };
        assert_eq!(kept("a"), ("/checkout/1".into(), "/checkout/2".into()));
        assert_eq!(kept("b"), ("/checkout/2".into(), "/checkout/2".into()));
        let container = |hash: &str, unset: &[&str]| ContainerSpec {
            labels: labels(hash, "/checkout"),
            unset_env: unset.iter().map(|name| (*name).to_owned()).collect(),
            ..ContainerSpec::default()
        };
        assert!(predates_unset_env(&container("a", &[]), &container("a", &["B"])));
        assert!(!predates_unset_env(&container("a", &[]), &container("b", &["B"])));
        assert!(!predates_unset_env(&container("a", &["B"]), &container("a", &["B"])));
    }
}
