//! Applies a saved plan, unless the cluster has changed so that it would have other effects.

use std::collections::BTreeSet;

use api::control::{ApplyPlanResponse, PlanAction, PlanResponse, SavedPlan, ServicePlan};
use tonic::{Code, Status};

use super::pull_credentials::with_credentials;
use super::saved_plan::{decrypt, non_container_steps};
use super::{ControlApi, Overrides, plan, releases, stacks};
use crate::state::{ApplyStack, Command, State};

/// How many times to recheck and retry a plan when the state changes concurrently.
const MAX_RETRIES: u32 = 5;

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
pub(super) fn without_placement(service: &ServicePlan) -> ServicePlan {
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
pub(super) fn describe_drift(state: &State, saved: &SavedPlan, now: &PlanResponse) -> Vec<String> {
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
