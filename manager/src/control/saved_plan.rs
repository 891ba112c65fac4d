//! Saved plans, which a user can apply later or from another machine. A plan contains the whole stack definition
//! including secrets, so it is encrypted with a key that only the managers have.

use std::collections::BTreeSet;

use api::control::{
    ApplyPlanResponse, ApplyStackRequest, PlanAction, PlanKind, PlanResponse, PlanStep, SavedPlan, ServicePlan,
};
use model::RootCa;
use prost::Message;
use ring::hmac;
use tonic::{Code, Status};

use super::pull_credentials::with_credentials;
use super::{ControlApi, Overrides, plan, releases, stacks};
use crate::raft::encryption::{ClusterCipher, RecordAad};
use crate::state::{ApplyStack, Command, State};
use crate::store::Store;

/// The saved plan format that this release writes.
const FORMAT: u32 = 1;
/// How many times to recheck and retry a plan when the state changes concurrently.
const MAX_RETRIES: u32 = 5;

/// Returns a secret that only the cluster's managers share: the CA key or, with an external CA, the manager join
/// secret.
fn shared_secret(identity: &RootCa) -> &[u8] {
    if identity.signer.is_empty() { identity.ca_key.reveal() } else { identity.manager_secret.reveal() }
}

/// Returns the cipher for saved plans. Before `swarm init`, its key is derived from the Raft log key.
fn plan_cipher(store: &Store) -> Result<ClusterCipher, Status> {
    let state = store.snapshot();
    let identity = state.cluster.as_ref().and_then(|cluster| cluster.identity.as_ref());
    let secret = identity.map_or_else(|| store.raft().secret(), shared_secret);
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), b"orca saved plan");
    let key = tag.as_ref().try_into().map_err(|_| Status::internal("the derived plan key has the wrong length"))?;
    ClusterCipher::new(key, store.cluster()).map_err(|flaw| Status::internal(flaw.to_string()))
}

/// Encodes and encrypts a plan for the user to save.
pub fn encrypt(store: &Store, request: ApplyStackRequest, reply: &PlanResponse) -> Result<Vec<u8>, Status> {
    let saved = SavedPlan {
        format: FORMAT,
        request: Some(request),
        services: reply.services.clone(),
        objects: non_container_steps(&reply.steps),
        version: reply.version,
    };
    plan_cipher(store)?
        .encrypt(RecordAad::Plan, &saved.encode_to_vec())
        .map_err(|flaw| Status::internal(flaw.to_string()))
}

fn decrypt(store: &Store, encrypted: &[u8]) -> Result<SavedPlan, Status> {
    let plain = plan_cipher(store)?.decrypt(RecordAad::Plan, encrypted).map_err(|_| {
        Status::failed_precondition(
            "cannot decrypt the plan: it is corrupt, belongs to another cluster, or was created before `orca swarm init` or a CA rotation. Create a new plan",
        )
    })?;

    let saved = SavedPlan::decode(plain.as_slice()).map_err(|error| Status::invalid_argument(error.to_string()))?;
    match saved.format {
        FORMAT => Ok(saved),
        found => Err(Status::invalid_argument(format!(
            "the plan has format {found}, but this version of Orca reads format {FORMAT}: create a new plan"
        ))),
    }
}

/// Returns the steps that affect objects other than containers.
fn non_container_steps(steps: &[PlanStep]) -> Vec<PlanStep> {
    steps.iter().filter(|step| step.kind() != PlanKind::Container).cloned().collect()
}

/// Applies a saved plan, provided that it would still have the same effects.
pub async fn apply(api: &ControlApi, encrypted: &[u8]) -> Result<ApplyPlanResponse, Status> {
    let saved = decrypt(&api.store, encrypted)?;
    let request =
        saved.request.clone().ok_or_else(|| Status::invalid_argument("invalid saved plan: the plan has no stack"))?;
    let credentials = request.registry_credentials.clone();
    let overrides = Overrides::of_deployment(&request);
    let declared = stacks::parse_apply_request(api, request)?;
    let stack = declared.stack.name.clone();
    let response = |state: &State| ApplyPlanResponse {
        stack: stack.clone(),
        services: saved.services.clone(),
        declared: declared.stack.services.iter().map(|service| service.name.clone()).collect(),
        version: state.version,
        release: releases::newest_number(state, &stack),
    };

    if api.is_already_applied() {
        return Ok(response(&api.store.snapshot()));
    }

    let mut tries = 0;
    loop {
        let state = api.store.snapshot();
        let apply = ApplyStack { expected_version: Some(state.version), ..declared.clone() };
        let command = Command::ApplyStack(Box::new(apply));
        let now = {
            let state = state.clone();
            let stack = stack.clone();
            let mut commands = overrides.with(vec![command.clone()]);
            let dry_run = move |api: &ControlApi| {
                api.admit(&state, &mut commands)?;
                plan::dry_run_reply(&state, api.scope.as_ref(), &stack, commands)
            };
            plan::simulate(api.clone(), dry_run).await?
        };

        let drift = describe_drift(&state, &saved, &now);
        if !drift.is_empty() {
            let drift = drift.join("; ");
            return Err(Status::failed_precondition(format!(
                "the plan was not applied because the cluster has changed since it was created: {drift}. Create a new plan"
            )));
        }

        match api.propose_all(overrides.with(with_credentials(command, &credentials)?)).await {
            Ok(applied) => return Ok(response(&applied.after)),
            // The stack has changed since the snapshot.
            Err(status) if status.code() == Code::Aborted && tries < MAX_RETRIES => tries += 1,
            Err(status) => return Err(status),
        }
    }
}

/// Returns the plan without the nodes of its tasks. They are a prediction, which any other deployment can change.
/// Whether a task fits on some node remains part of the plan.
fn without_placement(service: &ServicePlan) -> ServicePlan {
    let mut service = service.clone();
    for task in &mut service.tasks {
        if task.action() == PlanAction::Moved {
            task.set_action(PlanAction::Replaced);
        }
        task.from.clear();
        task.to.clear();
        task.pending_reason.iter_mut().for_each(String::clear);
    }
    service
}

/// Removes what depends on the current replica count from the plan of an autoscaled service.
fn without_count(state: &State, mut plan: ServicePlan) -> ServicePlan {
    if state.service_named(&plan.name).is_some_and(|service| service.spec.autoscale.is_some()) {
        plan.differences.retain(|difference| !matches!(difference.key.as_str(), "deploy.replicas" | "canary"));
        plan.tasks.clear();
        plan.kept = 0;
    }
    plan
}

/// Describes how the plan's effects now differ from the saved ones.
fn describe_drift(state: &State, saved: &SavedPlan, now: &PlanResponse) -> Vec<String> {
    let mut drift = Vec::new();
    let names = |services: &[ServicePlan]| services.iter().map(|service| service.name.clone()).collect::<BTreeSet<_>>();
    for name in names(&saved.services).union(&names(&now.services)) {
        let of =
            |services: &[ServicePlan]| services.iter().find(|service| service.name == *name).map(without_placement);
        let then = of(&saved.services).map(|plan| without_count(state, plan));
        let now = of(&now.services).map(|plan| without_count(state, plan));
        if then == now {
            continue;
        }

        let is_other = match (&then, &now) {
            (Some(then), Some(now)) => (then.action, &then.differences) != (now.action, &now.differences),
            _ => true,
        };
        drift.push(match (is_other, state.service_named(name)) {
            (true, None) => format!("service {name} no longer exists"),
            (true, Some(service)) => {
                format!("service {name} was modified at {}", service.meta.updated_at.to_rfc3339())
            }
            (false, _) => format!("service {name} would now start, stop or leave pending other tasks"),
        });
    }

    let objects = non_container_steps(&now.steps);
    if drift.is_empty() && objects != saved.objects {
        let differing = objects
            .iter()
            .chain(&saved.objects)
            .filter(|step| !(objects.contains(step) && saved.objects.contains(step)));
        let names: BTreeSet<&str> = differing.map(|step| step.name.as_str()).collect();
        drift.push(format!("{} changed", names.into_iter().collect::<Vec<_>>().join(", ")));
    }
    drift
}

#[cfg(test)]
mod tests {
    use api::control::TaskPlan;
    use model::{ClusterId, SECRET_LEN, SecretData};

    use super::*;
    use crate::state::ScaleService;
    use crate::test_fixture::{STACK, TestCluster, rolling, stack};

    #[test]
    fn autoscaling_is_no_drift_but_other_bounds_are() {
        let mut web = rolling("web", |_| ());
        web.autoscale = Some("max=8,cpu=1".parse().unwrap());
        let mut world = TestCluster::new(1);
        world.up(stack([web.clone()])).unwrap();
        world.finish();

        web.container.image = "next".into();
        let command = world.apply_command(stack([web]), |_| ());
        let planned = |state: &State| plan::dry_run_reply(state, None, STACK, vec![command.clone()]).unwrap();
        let PlanResponse { services, steps, .. } = planned(&world.state);
        let saved = SavedPlan { services, objects: non_container_steps(&steps), ..SavedPlan::default() };

        let service = world.service("web").id;
        let expected_version = world.service("web").meta.version;
        let change = ScaleService { service, expected_version, from: 1, to: 3, reason: String::new() };
        world.apply([Command::ScaleService(change)]);
        world.finish();
        assert_eq!(world.live("web").len(), 3);
        assert_eq!(describe_drift(&world.state, &saved, &planned(&world.state)), Vec::<String>::new());

        world.update("web", |spec| spec.autoscale = Some("max=9,cpu=1".parse().unwrap()));
        assert_eq!(describe_drift(&world.state, &saved, &planned(&world.state)).len(), 1);
    }

    #[test]
    fn another_node_is_no_drift_but_no_node_is() {
        let services = |to: &str, pending_reason| {
            let tasks = vec![TaskPlan { to: to.into(), pending_reason, ..TaskPlan::default() }];
            vec![ServicePlan { name: "web".into(), tasks, ..ServicePlan::default() }]
        };
        let saved = SavedPlan { services: services("a", None), ..SavedPlan::default() };
        let drift =
            |services| describe_drift(&State::default(), &saved, &PlanResponse { services, ..Default::default() });

        assert_eq!(drift(services("b", None)).len(), 0);
        assert_eq!(drift(services("", Some("no node has enough memory".into()))).len(), 1);
    }

    #[test]
    fn replacement_on_another_node_is_no_drift() {
        let compared = |action: PlanAction| {
            let tasks = vec![TaskPlan { action: action.into(), ..TaskPlan::default() }];
            without_placement(&ServicePlan { tasks, ..ServicePlan::default() })
        };

        assert_eq!(compared(PlanAction::Moved), compared(PlanAction::Replaced));
        assert_ne!(compared(PlanAction::Moved), compared(PlanAction::Stopped));
    }

    #[test]
    fn plan_key_uses_manager_secret_with_external_ca() {
        let own = crate::ca::new_identity(ClusterId::from_random(1), crate::store::now()).unwrap();
        assert_eq!(shared_secret(&own), own.ca_key.reveal());
        let external = RootCa { ca_key: SecretData::default(), signer: "https://ca".into(), ..own };
        assert_eq!(shared_secret(&external).len(), SECRET_LEN);
    }
}
