//! Runs a dry run of a change and converts the result to protobuf.

use std::collections::{BTreeMap, BTreeSet};

use api::control::plan_request::Change;
use api::control::{
    MoveVolumeRequest, PlanAction, PlanKind, PlanRequest, PlanResponse, PlanStep, ServicePlan, TaskPlan,
};
use model::NodeSpec;
use tonic::Status;

use super::releases::{self, diff_to_proto};
use super::{ControlApi, Overrides, intent_command, parse, routes, saved_plan, services, stacks, to_status, volumes};
use crate::raft::store::{id_source, now};
use crate::rules::apply::apply;
use crate::rules::dry_run::{Action, DryRunResult, ObjectKind, ServiceDiff, Step, TaskChange, dry_run_all};
use crate::scheduling::scheduler::volume_move;
use crate::state::{Command, Entry, State};
use crate::users::deployer::{Refusal, Scope};

/// The number of plans that are computed at the same time. Each holds several copies of the state.
pub const MAX_CONCURRENT: usize = 2;

/// Computes the effects of a change on the current state without applying it.
pub async fn plan(api: ControlApi, request: PlanRequest) -> Result<PlanResponse, Status> {
    simulate(api, |api| compute(api, request)).await
}

/// Runs a dry run on a blocking thread, because a large one takes seconds and must not delay the agents' heartbeats.
pub async fn simulate(
    api: ControlApi,
    work: impl FnOnce(&ControlApi) -> Result<PlanResponse, Status> + Send + 'static,
) -> Result<PlanResponse, Status> {
    let permits = (api.account.turn().await, api.plan_slots.clone().acquire_owned().await);
    let task = tokio::task::spawn_blocking(move || {
        let _permits = permits;
        api.account.measure(|| work(&api)).0
    });
    task.await.unwrap_or_else(|_| Err(Status::unavailable("this manager has stopped")))
}

fn compute(api: &ControlApi, request: PlanRequest) -> Result<PlanResponse, Status> {
    let PlanRequest { change, save } = request;
    let state = api.store.snapshot();
    let change = change.ok_or_else(|| Status::invalid_argument("the request has no change to plan"))?;
    let saved = match &change {
        Change::ApplyStack(request) if save => Some(request.clone()),
        _ if save => return Err(Status::invalid_argument("only the plan of a stack can be saved")),
        _ => None,
    };

    let overrides = match &change {
        Change::ApplyStack(request) => Overrides::of_deployment(request),
        Change::UpdateService(request) => Overrides::of_service(request.allow_public),
        Change::RollbackStack(request) => Overrides::of_rollback(request),
        _ => Overrides::default(),
    };

    let (stack, command) = match change {
        Change::ApplyStack(request) => {
            let declared = stacks::parse_apply_request(api, request)?;
            (declared.stack.name.clone(), Command::ApplyStack(Box::new(declared)))
        }
        Change::RemoveStack(request) => {
            let command = Command::RemoveStack { stack: request.stack.clone(), services: request.services };
            (request.stack, command)
        }
        Change::ControlTasks(request) => {
            let command = intent_command(request)?;
            (stack_of(&state, &command).unwrap_or_default(), command)
        }
        Change::UpdateService(request) => (String::new(), services::update_command(request)?),
        Change::RunJob(request) => (String::new(), Command::RunJob { service: parse(&request.service)?, request: 0 }),
        Change::RollbackStack(request) => {
            api.check_stack(&request.stack)?;
            let Some(release) = releases::rollback_target(&state, &request)? else {
                return Ok(PlanResponse { version: state.version, ..PlanResponse::default() });
            };
            (request.stack.clone(), releases::rollback_command(&request, release)?)
        }
        Change::UpdateNode(request) => {
            let spec = request.spec.ok_or_else(|| Status::invalid_argument("the request has no node spec"))?;
            let node = parse(&request.node)?;
            let spec = NodeSpec::try_from(spec)?;
            (String::new(), Command::UpdateNode { node, spec, expected_version: request.expected_version })
        }
        Change::MoveVolume(request) => return plan_move(api, &state, request),
        Change::CancelVolumeMove(request) => {
            require_admin(api)?;
            return validate(api, &state, Vec::from_iter(volumes::cancel_command(&state, &request)?));
        }
        Change::SetMaintenance(request) => return validate(api, &state, vec![routes::maintenance_command(request)?]),
    };

    let mut commands = overrides.with(vec![command]);
    api.admit(&state, &mut commands)?;
    let mut reply = dry_run_reply(&state, api.scope.as_ref(), &stack, commands)?;
    if let Some(request) = saved {
        reply.saved = saved_plan::encrypt(&api.store, request, &reply)?;
    }
    Ok(reply)
}

/// Fails if `commands` would be refused. Unlike a dry run, it predicts nothing about tasks.
fn validate(api: &ControlApi, state: &State, mut commands: Vec<Command>) -> Result<PlanResponse, Status> {
    api.admit(state, &mut commands)?;
    apply(&mut state.clone(), &Entry::new(now(), commands)).map_err(|refusal| to_status(&refusal.into()))?;

    Ok(PlanResponse { version: state.version, ..PlanResponse::default() })
}

/// Fails for a deployer. The errors of a move describe other stacks, so this must come first.
fn require_admin(api: &ControlApi) -> Result<(), Status> {
    if api.scope.is_some() { Err(Refusal::AdminOnly.into()) } else { Ok(()) }
}

/// Returns the move that would start, and the tasks that would follow the volumes.
fn plan_move(api: &ControlApi, state: &State, request: MoveVolumeRequest) -> Result<PlanResponse, Status> {
    require_admin(api)?;

    let planned = volumes::requested_move(state, request)?;
    let mut tasks: BTreeMap<String, Vec<TaskPlan>> = BTreeMap::new();
    let source = state.nodes.get(&planned.source);
    for task in source.into_iter().flat_map(|source| volume_move::tasks(state, &planned.volumes, source)) {
        let Some(service) = state.services.get(&task.service) else { continue };
        tasks.entry(service.spec.name.clone()).or_default().push(TaskPlan {
            name: format!("{}.{}", service.spec.name, task.slot),
            action: PlanAction::Moved.into(),
            from: planned.source.to_string(),
            to: planned.target.to_string(),
            pending_reason: None,
        });
    }

    let live_tasks =
        |name| state.service_named(name).map(|it| state.tasks_of(it.id).filter(|task| task.is_live()).count());
    let interrupted = tasks.iter().filter(|&(name, moved)| live_tasks(name.as_str()) == Some(moved.len()));
    let interrupted = interrupted.map(|(name, _)| name.clone()).collect();
    Ok(PlanResponse {
        interrupted,
        version: state.version,
        services: tasks.into_iter().map(|(name, tasks)| ServicePlan { name, tasks, ..Default::default() }).collect(),
        volume_move: Some(planned.into()),
        ..PlanResponse::default()
    })
}

/// Returns the effects that `commands` would have on `state`, without the services outside a deployer's `scope`.
pub fn dry_run_reply(
    state: &State,
    scope: Option<&Scope>,
    stack: &str,
    commands: Vec<Command>,
) -> Result<PlanResponse, Status> {
    let mut ids = id_source().map_err(|error| to_status(&error))?;
    let result = dry_run_all(state, stack, commands, now(), &mut ids);
    let DryRunResult { steps, mut services, restored, mut interrupted, warnings } =
        result.map_err(|refusal| to_status(&refusal.into()))?;

    // A changed secret can affect another stack's service, and the digest of its image gives access.
    if let Some(scope) = scope {
        let specs = state.services.values().map(|service| &service.spec);
        let foreign = specs.filter(|spec| spec.owning_stack().is_none_or(|owner| !scope.includes(owner)));
        let hidden = BTreeSet::from_iter(foreign.map(|spec| spec.name.as_str()));
        services.retain(|service| !hidden.contains(service.name.as_str()));
        interrupted.retain(|name| !hidden.contains(name.as_str()));
    }

    Ok(PlanResponse {
        steps: steps.into_iter().map(step_to_proto).collect(),
        version: state.version,
        services: services.into_iter().map(service_to_proto).collect(),
        saved: Vec::new(),
        specs: restored.into_iter().map(Into::into).collect(),
        volume_move: None,
        interrupted: interrupted.into_iter().collect(),
        warnings,
    })
}

/// Returns the stack of the command's first task. All tasks in one request belong to the same stack.
fn stack_of(state: &State, command: &Command) -> Option<String> {
    let Command::SetIntent { tasks, .. } = command else { return None };
    let task = state.tasks.get(tasks.first()?)?;
    Some(state.services.get(&task.service)?.spec.stack.as_ref()?.stack.clone())
}

fn step_to_proto(step: Step) -> PlanStep {
    let Step { kind, name, action: done } = step;
    let kind = match kind {
        ObjectKind::Network => PlanKind::Network,
        ObjectKind::Secret => PlanKind::Secret,
        ObjectKind::Config => PlanKind::Config,
        ObjectKind::Route => PlanKind::Route,
        ObjectKind::Container => PlanKind::Container,
    };
    PlanStep { kind: kind.into(), name, action: action_to_proto(done) }
}

fn service_to_proto(diff: ServiceDiff) -> ServicePlan {
    let ServiceDiff { name, action: done, differences, image, task_changes, unchanged_tasks } = diff;
    let task = |TaskChange { name, action: done, from, to, pending_reason }: TaskChange| {
        let node = |id: Option<model::NodeId>| id.map(|id| id.to_string()).unwrap_or_default();
        TaskPlan { name, action: action_to_proto(done), from: node(from), to: node(to), pending_reason }
    };
    let differences = differences.into_iter().map(diff_to_proto).collect();
    let tasks = task_changes.into_iter().map(task).collect();
    ServicePlan { name, action: action_to_proto(done), differences, image, tasks, kept: unchanged_tasks }
}

fn action_to_proto(action: Action) -> i32 {
    let action = match action {
        Action::Unchanged => PlanAction::Unchanged,
        Action::Created => PlanAction::Created,
        Action::Updated => PlanAction::Updated,
        Action::Started => PlanAction::Started,
        Action::Restarted => PlanAction::Restarted,
        Action::Replaced => PlanAction::Replaced,
        Action::Moved => PlanAction::Moved,
        Action::Healthy => PlanAction::Healthy,
        Action::Exited => PlanAction::Exited,
        Action::Stopped => PlanAction::Stopped,
        Action::Removed => PlanAction::Removed,
    };
    action.into()
}

#[cfg(test)]
mod tests {
    use model::{NetworkMode, ServiceSpec, Stack, StackMember};

    use super::*;
    use crate::test_fixture::{STACK, TestCluster, rolling, secret, secret_file, stack};

    #[test]
    fn plan_of_a_deployer_omits_the_services_of_other_stacks() {
        let mut own = rolling("web", |_| ());
        own.container.secrets = vec![secret_file("shop_key")];
        let release = |value| Stack { secrets: vec![secret("shop_key", value)], ..stack([own.clone()]) };
        let foreign = ServiceSpec {
            name: "blog_web".into(),
            stack: Some(StackMember { stack: "blog".into(), key: "web".into() }),
            network: NetworkMode::default(),
            ..own.clone()
        };

        let mut world = TestCluster::new(1);
        world.up(release("one")).unwrap();
        world.up(Stack { name: "blog".into(), services: vec![foreign], ..Stack::default() }).unwrap();

        // The new value updates every service that uses the secret.
        let command = world.apply_command(release("two"), |_| ());
        let listed = |scope: Option<&Scope>| {
            let reply = dry_run_reply(&world.state, scope, STACK, vec![command.clone()]).unwrap();
            Vec::from_iter(reply.services.into_iter().map(|service| service.name))
        };
        assert_eq!(listed(None), ["blog_web", "shop-web"]);
        assert_eq!(listed(Some(&Scope([STACK.into()].into()))), ["shop-web"]);
    }
}
