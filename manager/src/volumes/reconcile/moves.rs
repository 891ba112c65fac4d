//! Takes volume moves from one phase to the next, and stops their tasks.

use std::collections::BTreeSet;

use model::{
    MoveId, MoveOutcome, MovePhase, Node, NodeId, NodeState, StandbyPromotion, Task, TaskState, Timestamp,
    VolumeClaims, VolumeMove,
};

use crate::scheduling::scheduler::volume_move::{identity, revalidate};
use crate::services::reconcile::budget::Budget;
use crate::services::reconcile::task::{is_available, remove, shut_down};
use crate::services::reconcile::{Plan, slots};
use crate::state::{Command, IdSource, State};

/// The step from which an interrupted move fails instead of starting over. Each attempt takes up to three steps, and
/// restarts the tasks.
const MAX_STEPS: u32 = 13;

/// Reconciles all unfinished moves.
pub fn reconcile(state: &State, now: Timestamp, ids: &mut IdSource, plan: &mut Plan) {
    for current in state.moves.iter().filter(|it| it.phase <= MovePhase::Cleaning) {
        let next = match next_step(state, current) {
            Some(next) if next.phase == MovePhase::Stopping => within_budget(state, current, now, plan),
            next => next,
        };

        let phase = next.as_ref().map_or(current.phase, |next| next.phase);
        plan.commands.extend(next.map(|next| Command::PutMove(Box::new(next))));
        if current.phase == MovePhase::Returning && phase == MovePhase::Failed {
            plan.commands.push(Command::PutMove(Box::new(clean_target(current, ids))));
        }
        if phase == MovePhase::Stopping {
            writers(state, current).filter(|task| task.is_live()).for_each(|task| stop(state, task, plan));
        }
    }
}

/// Lets a move stop its tasks if the budgets of their services allow that. Otherwise it waits, and fails at a service's
/// progress deadline. Replicas that share a volume can only move together, so they count as one.
fn within_budget(state: &State, current: &VolumeMove, now: Timestamp, plan: &mut Plan) -> Option<VolumeMove> {
    // The commands so far may have spent a budget. Another round follows them.
    if !plan.commands.is_empty() {
        return None;
    }

    // Nothing would replace the stopped tasks.
    let quarantine = |task: &Task| state.services.get(&task.service)?.describe_quarantine();
    if let Some(reason) = writers(state, current).find_map(quarantine) {
        return Some(current.failed(reason));
    }

    let serving = writers(state, current).filter(|task| is_available(state, task) && !task.is_compose_container());
    let services = BTreeSet::from_iter(serving.map(|task| task.service));
    for service in services.iter().filter_map(|id| state.services.get(id)).filter(|it| !it.spec.mode.is_job()) {
        let mut scratch = plan.scratch();
        let budget = Budget::new(service, &slots::replicas(state, service, &mut scratch));
        let Some(reason) = budget.refusal() else { continue };

        let deadline = service.active_config().progress_deadline;
        if budget.last_progress(now).is_none_or(|since| scratch.has_elapsed(since, deadline, now)) {
            return Some(current.failed(reason));
        }
        plan.other_wake = plan.other_wake.into_iter().chain(scratch.wake_at).min();
        return None;
    }
    Some(current.next(MovePhase::Stopping))
}

/// Returns the tasks on the source that use the volumes and have not terminated.
fn writers<'a>(state: &'a State, current: &'a VolumeMove) -> impl Iterator<Item = &'a Task> {
    let active = state.tasks_on(current.source).filter(|task| !task.status.state.is_terminal());
    active.filter(|task| task.volumes.keys().any(|name| current.volumes.contains_key(name))).map(AsRef::as_ref)
}

/// Shuts a task down. Its replacement stays pending until the move has ended.
fn stop(state: &State, task: &Task, plan: &mut Plan) {
    // A service that is being removed stops anyway, in the order of its dependencies.
    let Some(service) = state.services.get(&task.service).filter(|service| !service.removing) else { return };
    if plan.commands.iter().any(|it| matches!(it, Command::SetDesired { task: id, .. } if *id == task.id)) {
        return;
    }
    plan.commands.push(if service.spec.is_swarm() { shut_down(task) } else { remove(task) });
}

fn next_step(state: &State, current: &VolumeMove) -> Option<VolumeMove> {
    use MoveOutcome::{Done, Failed, Retrying};
    use MovePhase::{Activating, Cleaning, Complete, Copying, Releasing, Returning, Stopping, Verifying};

    let [source, target] =
        [current.source, current.target].map(|id| state.nodes.get(&id).filter(|node| !state.has_left(node)));
    let report = source.into_iter().chain(target).find_map(|node| current.report_of(node));
    let outcome = report.map(|it| it.outcome);
    let error = report.map_or("", |it| &it.error);
    let is_down = source.into_iter().chain(target).any(|node| node.state == NodeState::Down);
    let is_silent = |node: Option<&Node>| node.is_some_and(|node| may_be_ahead(state, node.id));
    let returned = later_identities(state, current, source);

    Some(match (current.phase, outcome) {
        (Stopping, _) if current.promotion.is_some() => match target {
            Some(target) if target.state != NodeState::Down => continue_promotion(state, current)?,
            _ => current.failed("the node of the standby copy is unavailable".into()),
        },
        (Activating, Some(Failed)) if current.promotion.is_some() => current.failed(error.to_owned()),
        (Copying | Stopping | Verifying, _) if source.is_none() || target.is_none() => {
            current.failed("one of the two nodes has left the cluster".into())
        }
        (Releasing, Some(Failed)) if is_silent(target) => return None,
        (Copying | Verifying | Releasing, Some(Failed)) => current.failed(error.to_owned()),
        (Copying, _) if has_lost_target(state, current) => current.failed("the target is down or unreachable".into()),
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
        (Verifying, Some(Done)) => VolumeMove { error: error.to_owned(), ..current.next(Releasing) },
        // A restored move may have ended on either node since the backup. Their identities show on which.
        (Activating, _) if !returned.is_empty() => current.next(Returning),
        (Activating, Some(Done)) if current.promotion.is_none() && is_silent(source) => return None,
        (Returning, _) if is_silent(source) || is_silent(target) => return None,
        (Returning, _) if source.is_some() && has_taken_over(state, current, target, &returned) => {
            take_over(state, current)?
        }
        // The source cannot repeat the step once its fence is gone.
        (Returning, _) if !returned.is_empty() && (outcome == Some(Retrying) || is_lost(source)) => {
            finish_return(current, returned)
        }
        (Activating, _) if is_lost(target) && can_return(state, current) => current.next(Returning),
        (Returning, Some(Done)) => finish_return(current, returned),
        (Returning, _) if source.is_none() || outcome == Some(Retrying) && !is_lost(target) => activate(current),
        (Releasing | Activating, _) if target.is_none() => current.failed("the target has left the cluster".into()),
        (Releasing, _) if source.is_none() || outcome == Some(Done) => activate(current),
        (Releasing | Returning, _) if is_lost(source) && !is_lost(target) => take_over(state, current)?,
        (Activating, Some(Done)) => current.next(Cleaning),
        (Cleaning, _) if source.is_none() || outcome == Some(Done) => current.next(Complete),
        _ => return None,
    })
}

fn is_lost(node: Option<&Node>) -> bool {
    node.is_none_or(|node| node.state == NodeState::Down || node.has_failed_disk())
}

/// Returns whether the source can take its volumes back. No task is assigned to the target's copy before `Cleaning`,
/// so that loses no write and needs no lease.
fn can_return(state: &State, current: &VolumeMove) -> bool {
    let source = state.nodes.get(&current.source);
    let has_copy = |name: &String| source.is_some_and(|node| node.description.volumes.contains(name));
    current.promotion.is_none()
        && !is_lost(source)
        && !may_be_ahead(state, current.target)
        && current.volumes.keys().all(has_copy)
}

/// Returns whether a node has not reported since the managers were restored. Its move may have ended after the backup,
/// so it may be running the tasks on the only current copy.
fn may_be_ahead(state: &State, node: NodeId) -> bool {
    state.restore.unreported.contains(&node)
}

/// Returns the identities on `node` that supersede those of a move that may come from a backup. A promotion has none,
/// because it never returns.
fn later_identities(state: &State, current: &VolumeMove, node: Option<&Node>) -> VolumeClaims {
    let node = node.filter(|_| state.restore.at.is_set() && current.promotion.is_none());
    let later = current.volumes.iter().filter_map(|(name, id)| {
        let own = *node?.description.volume_ids.get(name)?;
        own.supersedes((*id)?).then(|| (name.clone(), Some(own)))
    });
    later.collect()
}

/// Returns whether the target was activated after this `Returning` step, and `returned` has nothing newer.
fn has_taken_over(state: &State, current: &VolumeMove, target: Option<&Node>, returned: &VolumeClaims) -> bool {
    let activated = activate(current).volumes;
    let taken_back = current.next_identities();

    later_identities(state, current, target).iter().any(|(name, id)| activated.get(name) == Some(id))
        && returned.iter().all(|(name, id)| taken_back.get(name) == Some(id))
}

/// Ends a move on its source. The identities in `returned` take precedence over those that `Returning` gives.
fn finish_return(current: &VolumeMove, returned: VolumeClaims) -> VolumeMove {
    let mut volumes = current.next_identities();
    volumes.extend(returned);
    VolumeMove { volumes, ..current.failed("the target was lost after the verification".into()) }
}

/// Builds the move that makes a lost target preserve its copy whenever it comes back.
fn clean_target(returning: &VolumeMove, ids: &mut IdSource) -> VolumeMove {
    VolumeMove {
        id: MoveId::from_random(ids.next_id()),
        source: returning.target,
        target: returning.source,
        volumes: returning.next_identities(),
        standby: None,
        promotion: Some(StandbyPromotion { is_automatic: true, is_source_off: false }),
        phase: MovePhase::Cleaning,
        step: 0,
        error: String::new(),
        ..returning.clone()
    }
}

/// Returns whether volumes with a standby must stop waiting for their target, which is down or no longer the standby
/// node.
fn has_lost_target(state: &State, current: &VolumeMove) -> bool {
    let Some(standby) = state.standby_of_move(current) else { return false };
    let is_replaced = current.standby.is_some_and(|id| standby.live_copies().all(|copy| copy.report.id != id));
    is_replaced || state.nodes.get(&current.target).is_some_and(|node| node.state == NodeState::Down)
}

fn activate(current: &VolumeMove) -> VolumeMove {
    // The old identity may come back, with a machine that joins again or with a backup of its disk.
    let mut next = VolumeMove { volumes: current.next_identities(), ..current.next(MovePhase::Activating) };
    if current.phase == MovePhase::Returning {
        // The source may have taken that generation unnoticed.
        next.volumes = next.next_identities();
    }
    next
}

/// Activates the verified copy without the lost source. That needs no lease, because the source's copy has been fenced
/// on its disk since the verification.
fn take_over(state: &State, current: &VolumeMove) -> Option<VolumeMove> {
    let is_unfenced = state.standby_of_move(current).is_some_and(|standby| state.is_unfenced(standby));
    if is_unfenced || may_be_ahead(state, current.source) {
        return None;
    }

    let mut next = activate(current);
    if next.error.is_empty() {
        // The source has not confirmed that its copy is unchanged. A warning makes it keep the files.
        next.error = "the old node was lost after the copy was verified".into();
    }
    Some(next)
}

/// Activates a standby copy once nothing writes on its lost source.
fn continue_promotion(state: &State, current: &VolumeMove) -> Option<VolumeMove> {
    let Some(standby) = state.standby_of_move(current) else {
        return Some(current.failed("the volume no longer has a standby".into()));
    };

    if state.available_source(standby).is_ok() {
        // An ordinary move loses nothing.
        Some(VolumeMove { promotion: None, ..current.next(MovePhase::Copying) })
    } else if state.is_unfenced(standby) && !current.promotion?.is_source_off {
        Some(current.failed("a task without a lease may still be writing on the old node".into()))
    } else {
        writers(state, current).next().is_none().then(|| activate(current))
    }
}
