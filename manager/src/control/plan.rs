//! Runs a dry run of a change and converts the result to protobuf.

use api::control::{
    Difference as WireDifference, PlanAction, PlanKind, PlanReply, PlanRequest, PlanStep, ServicePlan, TaskPlan,
    plan_request::Change,
};
use model::Difference;
use tonic::Status;

use super::{ControlApi, intent, saved, stacks, to_status};
use crate::foresee::{Action, Foreseen, Kind, Outlook, Step, Turn, foresee};
use crate::state::{Command, State};
use crate::store::{id_source, now};

/// Computes the effects of a change on the current state without applying it.
pub fn plan(api: &ControlApi, request: PlanRequest) -> Result<PlanReply, Status> {
    let PlanRequest { change, save } = request;
    let state = api.store.snapshot();
    let change = change.ok_or_else(|| Status::invalid_argument("the request has no change"))?;
    let saved = match &change {
        Change::ApplyStack(request) if save => Some(request.clone()),
        _ if save => return Err(Status::invalid_argument("only the plan of a stack can be saved")),
        _ => None,
    };
    let (stack, command) = match change {
        Change::ApplyStack(request) => {
            let apply = stacks::declared(&state, request)?;
            (apply.stack.name.clone(), Command::ApplyStack(Box::new(apply)))
        }
        Change::RemoveStack(request) => {
            let command = Command::RemoveStack { stack: request.stack.clone(), services: request.services };
            (request.stack, command)
        }
        Change::SetIntent(request) => {
            let command = intent(request)?;
            (stack_of(&state, &command).unwrap_or_default(), command)
        }
    };
    let mut reply = told(&state, &stack, command)?;
    if let Some(request) = saved {
        reply.saved = saved::seal(&api.store, request, &reply)?;
    }
    Ok(reply)
}

/// Returns the effects that `command` would have on `state`.
pub fn told(state: &State, stack: &str, command: Command) -> Result<PlanReply, Status> {
    let mut ids = id_source().map_err(|error| to_status(&error))?;
    let foreseen = foresee(state, stack, command, now(), &mut ids);
    let Foreseen { steps, services } = foreseen.map_err(|refusal| to_status(&refusal.into()))?;
    Ok(PlanReply {
        steps: steps.into_iter().map(step).collect(),
        version: state.version,
        services: services.into_iter().map(service).collect(),
        saved: Vec::new(),
    })
}

/// Returns the stack of the command's first task. All tasks in one request belong to the same stack.
fn stack_of(state: &State, command: &Command) -> Option<String> {
    let Command::SetIntent { tasks, .. } = command else { return None };
    let task = state.tasks.get(tasks.first()?)?;
    Some(state.services.get(&task.service)?.spec.stack.as_ref()?.stack.clone())
}

fn step(step: Step) -> PlanStep {
    let Step { kind, name, action: done } = step;
    let kind = match kind {
        Kind::Network => PlanKind::Network,
        Kind::Secret => PlanKind::Secret,
        Kind::Config => PlanKind::Config,
        Kind::Container => PlanKind::Container,
    };
    PlanStep { kind: kind.into(), name, action: action(done) }
}

fn service(outlook: Outlook) -> ServicePlan {
    let Outlook { name, action: done, differences, image, turns, kept } = outlook;
    let task = |Turn { name, action: done, from, to, waits }: Turn| {
        let node = |id: Option<model::NodeId>| id.map(|id| id.to_string()).unwrap_or_default();
        TaskPlan { name, action: action(done), from: node(from), to: node(to), waits }
    };
    let differences = differences.into_iter().map(difference).collect();
    let tasks = turns.into_iter().map(task).collect();
    ServicePlan { name, action: action(done), differences, image, tasks, kept }
}

/// Converts a field difference to protobuf.
pub fn difference(Difference { key, values }: Difference) -> WireDifference {
    let (before, after) = values.unzip();
    WireDifference { key: key.to_owned(), before, after }
}

fn action(action: Action) -> i32 {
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
