//! Takes volume moves from one phase to the next, and stops their tasks (ADR 61).

use model::{MoveOutcome, MovePhase, NodeState, Task, TaskState, Timestamp, VolumeId, VolumeMove};

use super::Plan;
use super::task::{create, new_task, remove, shut_down};
use crate::scheduler::volume_move::{identity, revalidate};
use crate::state::{Command, IdSource, State};

/// The step from which an interrupted move fails instead of starting over. Each attempt takes up to three steps, and
/// restarts the tasks.
const MAX_STEPS: u32 = 13;

/// Reconciles all unfinished moves.
pub fn reconcile(state: &State, now: Timestamp, ids: &mut IdSource, plan: &mut Plan) {
    for current in state.moves.iter().filter(|it| it.phase <= MovePhase::Cleaning) {
        if let Some(next) = next_step(state, current) {
            plan.commands.push(Command::PutMove(Box::new(next)));
        } else if current.phase == MovePhase::Stopping {
            writers(state, current).filter(|task| task.is_live()).for_each(|task| stop(state, task, now, ids, plan));
        }
    }
}

/// Returns the tasks on the source that use the volumes and have not terminated.
fn writers<'a>(state: &'a State, current: &'a VolumeMove) -> impl Iterator<Item = &'a Task> {
    let active = state.tasks_on(current.source).filter(|task| !task.status.state.is_terminal());
    active.filter(|task| task.volumes.keys().any(|name| current.volumes.contains_key(name))).map(AsRef::as_ref)
}

/// Shuts a task down. Its replacement stays pending until the move has ended.
fn stop(state: &State, task: &Task, now: Timestamp, ids: &mut IdSource, plan: &mut Plan) {
    // A service that is being removed stops anyway, in the order of its dependencies.
    let Some(service) = state.services.get(&task.service).filter(|service| !service.removing) else { return };
    if plan.commands.iter().any(|it| matches!(it, Command::SetDesired { task: id, .. } if *id == task.id)) {
        return;
    }
    plan.commands.push(if service.spec.uses_rolling_updates() { shut_down(task) } else { remove(task) });
    // The spec of a paused update is known to fail, so the task keeps the spec that it has.
    let is_paused = service.update.as_ref().is_some_and(|update| update.state.is_paused());
    if is_paused && task.spec_version != service.spec_version {
        let next = new_task(state, service, task.slot_key(), ids, now, TaskState::Ready);
        plan.commands.push(create(service, Task { spec: task.spec.clone(), spec_version: task.spec_version, ..next }));
    }
}

fn next_step(state: &State, current: &VolumeMove) -> Option<VolumeMove> {
    use MoveOutcome::{Done, Failed, Retrying};
    use MovePhase::{Activating, Cleaning, Complete, Copying, Releasing, Stopping, Verifying};

    let [source, target] =
        [current.source, current.target].map(|id| state.nodes.get(&id).filter(|node| !state.has_left(node)));
    let report = source.into_iter().chain(target).find_map(|node| current.report_of(node));
    let (outcome, error) = (report.map(|it| it.outcome), report.map_or("", |it| &it.error));
    let is_down = source.into_iter().chain(target).any(|node| node.state == NodeState::Down);
    Some(match (current.phase, outcome) {
        (Copying | Stopping | Verifying, _) if source.is_none() || target.is_none() => {
            current.failed("one of the two nodes has left the cluster".into())
        }
        (Copying | Verifying | Releasing, Some(Failed)) => current.failed(error.to_owned()),
        (Copying, Some(Done)) => {
            let (source, target) =
                source.zip(target).filter(|(source, target)| [source.state, target.state] == [NodeState::Ready; 2])?;
            // A job that is stopped would have to start from the beginning.
            let is_running_job = |task: &Task| {
                let is_job = state.services.get(&task.service).is_some_and(|service| service.spec.mode.is_job());
                is_job && task.desired == TaskState::Running && !task.intent.stopped
            };
            match revalidate(state, current, source, target) {
                Err(reason) => current.failed(reason),
                Ok(()) if writers(state, current).any(is_running_job) => return None,
                Ok(()) => current.next(Stopping),
            }
        }
        // The tasks run on the source again while the move waits.
        (Stopping | Verifying, _) if is_down || outcome == Some(Retrying) => match current.step < MAX_STEPS {
            true => current.next(Copying),
            false => current
                .failed(format!("it was interrupted too often: {}", if is_down { "a node is down" } else { error })),
        },
        (Stopping, _) if writers(state, current).next().is_none() => {
            // A task may have given a volume its identity since the move began.
            let source = source?;
            let volumes = current.volumes.keys().map(|name| (name.clone(), identity(state, name, source))).collect();
            VolumeMove { volumes, ..current.next(Verifying) }
        }
        (Verifying, Some(Done)) => current.next(Releasing),
        (Releasing | Activating, _) if target.is_none() => current.failed("the target has left the cluster".into()),
        (Releasing, Some(Done)) => current.next(Activating),
        (Releasing, _) if source.is_none() => {
            // The source's copy may still have the old identity, and its machine may join again.
            let renew = |name: &String| (name.clone(), Some(VolumeId::from_random(current.id.bits())));
            VolumeMove { volumes: current.volumes.keys().map(renew).collect(), ..current.next(Activating) }
        }
        (Activating, Some(Done)) => current.next(Cleaning),
        (Cleaning, _) if source.is_none() || outcome == Some(Done) => current.next(Complete),
        _ => return None,
    })
}
