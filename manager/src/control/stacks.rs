//! Applies and removes stacks.

use std::collections::BTreeMap;

use api::control::{
    ApplyStackReply, ApplyStackRequest, Recreate as WireRecreate, RemoveStackReply, RemoveStackRequest,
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
const HASH: &str = "com.docker.compose.config-hash";
/// The Docker Compose labels that record where the Compose files are.
const PLACE: [&str; 2] = ["com.docker.compose.project.working_dir", "com.docker.compose.project.config_files"];

/// Converts the request to a state machine command.
pub fn declared(state: &State, request: ApplyStackRequest) -> Result<ApplyStack, Status> {
    let stack = request.stack.ok_or_else(|| Status::invalid_argument("the request has no stack"))?;
    let mut stack = model::Stack::try_from(stack).map_err(Status::from)?;
    for spec in &mut stack.services {
        let before = state.service_named(&spec.name).map(|before| &before.spec.container);
        if let Some(before) = before {
            keep_place(&mut spec.container.labels, &before.labels);
        }
        if !state.is_at(2) || before.is_some_and(|before| is_older(before, &spec.container)) {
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
        seen: None,
        ids: id_source().map_err(|error| to_status(&error))?,
        stack,
    })
}

/// Keeps the previous path labels if the service definition is unchanged. Deploying the same file from another
/// directory, such as a new CI checkout, then changes nothing.
fn keep_place(labels: &mut BTreeMap<String, String>, before: &BTreeMap<String, String>) {
    if labels.get(HASH).is_none_or(|hash| before.get(HASH) != Some(hash)) {
        return;
    }
    for key in PLACE {
        if let (Some(place), Some(known)) = (labels.get_mut(key), before.get(key)) {
            place.clone_from(known);
        }
    }
}

/// Returns whether the same definition was last deployed before managers supported `unset_env`. That difference alone
/// must not recreate containers.
fn is_older(before: &ContainerSpec, now: &ContainerSpec) -> bool {
    let is_same = before.labels.get(HASH).is_some_and(|hash| now.labels.get(HASH) == Some(hash));
    is_same && before.env == now.env && before.unset_env.is_empty()
}

pub async fn apply(api: &ControlApi, request: ApplyStackRequest) -> Result<ApplyStackReply, Status> {
    let apply = declared(&api.store.snapshot(), request)?;
    let applied = api.change(Command::ApplyStack(Box::new(apply.clone()))).await?;
    let changes = changed_services(&applied.before, &applied.after, &apply);
    Ok(ApplyStackReply {
        created: changes.created,
        updated: changes.updated,
        unchanged: changes.unchanged,
        removed: changes.removed,
        version: applied.after.version,
    })
}

pub async fn remove(api: &ControlApi, request: RemoveStackRequest) -> Result<RemoveStackReply, Status> {
    let RemoveStackRequest { stack, services } = request;
    let command = Command::RemoveStack { stack: stack.clone(), services };
    let applied = api.change(command).await?;
    let removed = newly_removed(&applied.before, &applied.after, &stack);
    Ok(RemoveStackReply { removed, version: applied.after.version })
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
    fn the_same_file_in_another_place_changes_nothing() {
        let labels = |hash: &str, place: &str| {
            BTreeMap::from(
                [(HASH, hash), (PLACE[0], place), ("own", place)].map(|(key, value)| (key.into(), value.into())),
            )
        };
        let kept = |hash| {
            let mut moved = labels(hash, "/checkout/2");
            keep_place(&mut moved, &labels("a", "/checkout/1"));
            (moved[PLACE[0]].clone(), moved["own"].clone())
        };
        assert_eq!(kept("a"), ("/checkout/1".into(), "/checkout/2".into()));
        assert_eq!(kept("b"), ("/checkout/2".into(), "/checkout/2".into()));
        let container = |hash: &str, unset: &[&str]| ContainerSpec {
            labels: labels(hash, "/checkout"),
            unset_env: unset.iter().map(|name| (*name).to_owned()).collect(),
            ..ContainerSpec::default()
        };
        assert!(is_older(&container("a", &[]), &container("a", &["B"])));
        assert!(!is_older(&container("a", &[]), &container("b", &["B"])));
        assert!(!is_older(&container("a", &["B"]), &container("a", &["B"])));
    }
}
