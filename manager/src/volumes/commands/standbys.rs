//! Records standbys, the reports of their standby nodes, and their part in moves.

use std::time::Duration;

use model::{
    ClusterVolume, FailoverRecord, MovePhase, Node, NodeId, NodeState, Standby, StandbyCopy, StandbyReport, Timestamp,
    VolumeId, VolumeMove,
};

use crate::services::commands::tasks;
use crate::state::draft::standbys::{standbys_where, store_standby};
use crate::state::{ApplyError, Draft, State};

/// How far the date of a copy may be ahead of the leader's clock because of drift.
const MAX_DRIFT: Duration = Duration::from_secs(5);

/// Stores the leader's decisions. It keeps what was observed meanwhile, so that no report makes a plan stale.
pub(crate) fn put_standby(draft: &mut Draft, next: &Standby) -> Result<(), ApplyError> {
    let current = draft.state.standbys.get(&next.id);
    let revision = current.map_or(0, |it| it.revision);
    if next.revision != revision {
        return Err(ApplyError::Stale {
            kind: "standby",
            id: next.names(),
            expected_version: next.revision,
            current_version: revision,
        });
    }

    let mut next = Standby { revision: revision + 1, ..next.clone() };
    if let Some(current) = current {
        next.move_failed_at = current.move_failed_at;
        next.replaced_at = current.replaced_at;
        next.is_unfenced |= current.is_unfenced && draft.state.available_source(&next).is_err();
        for copy in &mut next.copies {
            let Some(known) = current.copies.iter().find(|it| it.report.id == copy.report.id) else { continue };
            *copy = StandbyCopy { failing_since: copy.failing_since, is_retired: copy.is_retired, ..known.clone() };
        }
    }
    store_standby(draft, next);
    Ok(())
}

/// Stores a report, unless it is about the copy of another node.
pub(crate) fn report_standby(draft: &mut Draft, node: NodeId, report: &StandbyReport) {
    let is_own = |copy: &StandbyCopy| copy.node == node && copy.report.id == report.id;
    let Some(mut standby) = standbys_where(&draft.state, |it| it.copies.iter().any(is_own)).pop() else { return };

    // Activation uses up the copy, whose date is still needed for the record of the failover.
    if draft.state.move_of_standby(&standby).is_some_and(|it| it.target == node && it.phase == MovePhase::Activating) {
        return;
    }
    let Some(copy) = standby.copies.iter_mut().find(|copy| is_own(copy)) else { return };

    // The loss window must be measured on one clock, so a later leader's dates do not change it.
    let is_settled = !standby.is_unfenced && copy.report.as_of.is_set() && copy.report.as_of <= standby.lost_at;
    let as_of = if is_settled && report.as_of.is_set() {
        copy.report.as_of
    } else if report.as_of > draft.now.plus(MAX_DRIFT) {
        // The age is unknown, so the copy counts as old.
        standby.since.min(draft.now)
    } else {
        report.as_of.min(draft.now)
    };

    let volumes = report.volumes.iter().filter(|name| standby.volumes.contains_key(*name)).cloned().collect();
    copy.report = StandbyReport { as_of, volumes, ..report.clone() };
    copy.reported_at = draft.now;

    // A copy without a date may still be receiving the earlier files.
    if standby.live_copies().all(|copy| copy.report.as_of >= standby.replaced_at) {
        standby.replaced_at = Timestamp::NEVER;
    }
    store_standby(draft, standby);
}

/// Applies a step of a move to the standby of its volumes. The step must not be stored yet.
pub(super) fn move_standby(draft: &mut Draft, next: &VolumeMove) -> Result<(), ApplyError> {
    let Some(standby) = draft.state.standby_of_move(next).cloned() else { return Ok(()) };
    let was_activating = draft.state.volume_move(next.id).is_some_and(|it| it.phase == MovePhase::Activating);
    let is_promotion = next.promotion.is_some();

    match next.phase {
        // The source has returned since the promotion was decided, so nothing needs to be lost.
        MovePhase::Stopping | MovePhase::Activating
            if is_promotion && draft.state.available_source(&standby).is_ok() =>
        {
            return Err(ApplyError::Stale {
                kind: "volume",
                id: next.names(),
                expected_version: next.step.into(),
                current_version: draft.state.version,
            });
        }
        MovePhase::Stopping if is_promotion => give_up_unleased_tasks(draft, &standby),
        MovePhase::Cleaning if was_activating => follow_move(draft, standby, next),
        MovePhase::Failed if is_promotion && was_activating => undo_promotion(draft, standby, next),
        MovePhase::Failed if completes_return(&draft.state, next) => follow_return(draft, standby, next),
        MovePhase::Failed => store_standby(draft, Standby { move_failed_at: draft.now, ..standby }),
        _ => {}
    }
    Ok(())
}

/// Orphans the tasks that would wait for a source that is down. Those with a lease are orphaned when it expires.
fn give_up_unleased_tasks(draft: &mut Draft, standby: &Standby) {
    let is_down = draft.state.nodes.get(&standby.source).is_some_and(|node| node.state == NodeState::Down);
    let tasks = draft.state.source_tasks(standby).filter(|task| is_down && task.fencing_token.is_none());
    for task in Vec::from_iter(tasks.cloned()) {
        tasks::mark_orphaned(draft, task);
    }
}

/// Makes the target of a move the new source.
fn follow_move(draft: &mut Draft, mut standby: Standby, moved: &VolumeMove) {
    let used = standby.copies.iter().find(|copy| copy.node == moved.target);
    if let Some(promotion) = moved.promotion {
        standby.last_failover = Some(FailoverRecord {
            id: moved.id,
            at: draft.now,
            from: draft.state.source_name(&standby),
            to: draft.state.nodes.get(&moved.target).map(Node::name).unwrap_or_default(),
            as_of: used.map_or(Timestamp::NEVER, |copy| copy.report.as_of),
            // A task that was only cut off keeps writing after its node is marked as down.
            lost_at: draft.now,
            is_automatic: promotion.is_automatic,
        });
    }

    standby.copies.iter_mut().for_each(|copy| copy.is_retired |= copy.node == moved.target);
    standby.volumes.iter_mut().for_each(|(name, id)| *id = moved.volumes.get(name).copied().flatten());
    store_standby(
        draft,
        Standby {
            revision: standby.revision + 1,
            source: moved.target,
            since: draft.now,
            replaced_at: Timestamp::NEVER,
            lost_at: Timestamp::NEVER,
            is_unfenced: false,
            waiting: String::new(),
            ..standby
        },
    );
}

/// Records the new identities of volumes that stay on their source. The standby copies remain valid.
fn follow_return(draft: &mut Draft, mut standby: Standby, failed: &VolumeMove) {
    standby.volumes.iter_mut().for_each(|(name, id)| *id = failed.volumes.get(name).copied().flatten());
    store_standby(draft, Standby { revision: standby.revision + 1, move_failed_at: draft.now, ..standby });
}

/// Binds the slots to the source's data again, which still has its identity.
fn undo_promotion(draft: &mut Draft, mut standby: Standby, failed: &VolumeMove) {
    for (name, id) in &standby.volumes {
        rebind(draft, name, failed.target, failed.source, *id);
    }

    for copy in standby.copies.iter_mut().filter(|copy| copy.node == failed.target) {
        if failed.promotion.is_some_and(|it| it.is_automatic) {
            // The standby node may have a damaged copy, which an operator can still promote.
            copy.report.obstacle = format!("the automatic failover was refused: {}", failed.error);
        } else {
            copy.report = StandbyReport { error: failed.error.clone(), ..StandbyReport::new(copy.report.id) };
        }
    }
    store_standby(draft, standby);
}

/// Returns whether `failed` has the identities that the source gave its copies in `Returning`. The step must not be
/// stored yet.
pub(super) fn completes_return(state: &State, failed: &VolumeMove) -> bool {
    let current = state.volume_move(failed.id);
    current.is_some_and(|it| it.phase == MovePhase::Returning && it.volumes != failed.volumes)
}

/// Moves a volume's record to the node `to`, where its data has the identity `id`.
pub(super) fn rebind(draft: &mut Draft, name: &str, from: NodeId, to: NodeId, id: Option<VolumeId>) {
    let Some(volume) = draft.state.volumes.get(name, from).cloned() else { return };
    let hostname = draft.state.nodes.get(&to).map_or_else(|| to.to_string(), |it| it.description.hostname.clone());
    let released_id = volume.released_id.map(|old| id.unwrap_or(old));
    draft.state.volumes.remove(name, from);
    draft.state.volumes.insert(ClusterVolume { node: to, hostname, id: volume.id.and(id), released_id, ..volume });
}
