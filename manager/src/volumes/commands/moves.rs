//! Records the steps of volume moves.

use std::collections::BTreeSet;

use model::{ClusterVolume, MoveId, MovePhase, NodeId, StandbyPromotion, VolumeId, VolumeMove};

use super::standbys::{self, completes_return, rebind};
use crate::services::commands::service_writes;
use crate::state::{ApplyError, Draft, Event, IdSource, State};

/// The number of finished moves that are kept, so that clients can read their results.
const HISTORY: usize = 32;

/// Returns the node and the identity that a move after the restored backup has given `volume`.
///
/// The node in the volume's record must name that node, directly or through later handovers, so no other node can claim
/// the volume. A description from the backup proves nothing, because its node may have used the copy since.
fn handed_to(state: &State, volume: &ClusterVolume) -> Option<(NodeId, VolumeId)> {
    let reported = |id: &NodeId| {
        state.nodes.get(id).filter(|node| !state.has_left(node) && !state.restore.unreported.contains(&node.id))
    };

    let mut current = reported(&volume.node)?;
    let mut seen = BTreeSet::new();
    while seen.insert(current.id) {
        if let Some(&id) = current.description.volume_ids.get(&volume.name) {
            return state.volumes.has_newer_copy(current, volume).then_some((current.id, id));
        }
        current = reported(current.description.handovers.get(&volume.name)?)?;
    }
    None
}

/// Starts a move or takes its next step. Rejects a step that was decided before the previous one was applied.
pub(crate) fn put_move(draft: &mut Draft, next: &VolumeMove) -> Result<(), ApplyError> {
    let step = draft.state.volume_move(next.id).map_or(0, |current| current.step + 1);
    let is_busy = |name: &String| [next.source, next.target].iter().any(|at| draft.state.move_of(name, *at).is_some());
    let is_on_target = |name: &String| draft.state.volumes.get(name, next.target).is_some();
    let is_start = step == 0 && next.phase != MovePhase::Cleaning;
    if next.step != step || is_start && next.volumes.keys().any(|name| is_busy(name) || is_on_target(name)) {
        let expected_version = next.step.into();
        let current_version = step.into();
        return Err(ApplyError::Stale { kind: "volume", id: next.names(), expected_version, current_version });
    }

    standbys::move_standby(draft, next)?;
    let phases = (draft.state.volume_move(next.id).map(|current| current.phase), next.phase);
    match phases {
        (_, MovePhase::Stopping) => relax_stable_constraints(draft, next),
        (Some(MovePhase::Returning), MovePhase::Activating) => {
            next.volumes.iter().for_each(|(name, id)| rebind(draft, name, next.target, next.target, *id))
        }
        (_, MovePhase::Activating) => {
            next.volumes.iter().for_each(|(name, id)| rebind(draft, name, next.source, next.target, *id))
        }
        (_, MovePhase::Failed) if completes_return(&draft.state, next) => {
            next.volumes.iter().for_each(|(name, id)| rebind(draft, name, next.target, next.source, *id))
        }
        (Some(MovePhase::Releasing | MovePhase::Activating | MovePhase::Returning), MovePhase::Failed)
            if next.promotion.is_none() =>
        {
            return_to_source(draft, next)
        }
        _ => {}
    }

    draft.events.insert(Event::Move(next.id));
    let moves = &mut draft.state.moves;
    moves.retain(|other| other.id != next.id);
    moves.push_back(next.clone().into());
    let finished = moves.iter().enumerate().rev().filter(|(_, it)| it.phase > MovePhase::Cleaning);
    if let Some(oldest) = finished.map(|(index, _)| index).nth(HISTORY) {
        moves.remove(oldest);
    }

    if phases == (Some(MovePhase::Releasing), MovePhase::Failed) {
        follow_handovers(draft, next.source)?;
    }
    Ok(())
}

/// Drops the constraints of stable revisions that exclude the destination, if the newest ones may run there.
fn relax_stable_constraints(draft: &mut Draft, moving: &VolumeMove) {
    let before = draft.state.clone();
    let Some(target) = before.nodes.get(&moving.target) else { return };
    let copies = moving.volumes.keys().filter_map(|name| before.volumes.get(name, moving.source));
    let users = copies.flat_map(|copy| &copy.users).filter_map(|user| before.service_named(&user.service));

    for mut service in users.filter(|it| it.has_new_target() && it.spec.placement.unmet(target).is_none()).cloned() {
        let stable = service.revisions.iter_mut().find(|it| Some(it.spec_version) == service.stable);
        if let Some(stable) = stable.filter(|it| it.spec.placement.unmet(target).is_some()) {
            stable.spec.placement.constraints.retain(|constraint| constraint.is_met(target));
            service_writes::put_service(draft, service);
        }
    }
}

/// Updates restored records from the moves that `node` has taken part in since the backup.
pub(crate) fn follow_handovers(draft: &mut Draft, node: NodeId) -> Result<(), ApplyError> {
    let before = draft.state.clone();
    let Some(node) = before.nodes.get(&node).filter(|_| before.restore.at.is_set()) else { return Ok(()) };
    let names = node.description.volume_ids.keys().chain(node.description.handovers.keys());

    for volume in names.flat_map(|name| before.volumes.named(name)) {
        let Some((target, id)) = handed_to(&draft.state, volume) else { continue };
        if let Some(restored) = draft.state.move_of(&volume.name, volume.node).cloned() {
            // From this phase on, the move itself decides between the copies.
            if restored.phase >= MovePhase::Releasing {
                continue;
            }
            put_move(draft, &restored.failed(format!("volume {} has already moved", volume.name)))?;
        }
        rebind(draft, &volume.name, volume.node, target, Some(id));
        rename_outdated_copy(draft, volume, target, Some(id))?;
    }
    Ok(())
}

/// Makes the node of `old` rename its files, which would keep a standby or a move from using that node. The data is
/// on `target` now, in the generation of `id`.
pub(super) fn rename_outdated_copy(
    draft: &mut Draft,
    old: &ClusterVolume,
    target: NodeId,
    id: Option<VolumeId>,
) -> Result<(), ApplyError> {
    let is_taken = |bits| draft.state.volume_move(MoveId::from_random(bits)).is_some();
    let bits = IdSource::new(draft.now.0.unsigned_abs().into()).next_unused(is_taken);

    put_move(
        draft,
        &VolumeMove {
            id: MoveId::from_random(bits),
            source: old.node,
            target,
            volumes: [(old.name.clone(), id)].into(),
            images: BTreeSet::new(),
            confined_stacks: BTreeSet::new(),
            bind_sources: BTreeSet::new(),
            host_ports: Vec::new(),
            standby: None,
            promotion: Some(StandbyPromotion { is_automatic: true, is_source_off: false }),
            phase: MovePhase::Cleaning,
            step: 0,
            error: String::new(),
        },
    )
}

/// Binds the slots to the source again. No task has run on the target, so the source's copy is current. It may have
/// lost its identity, and then gets a new one. A volume stays as it is if the target is ahead of restored records.
fn return_to_source(draft: &mut Draft, failed: &VolumeMove) {
    let source = draft.state.nodes.get(&failed.source).filter(|node| !draft.state.has_left(node));
    let is_there = |name: &&String| source.is_some_and(|node| node.description.volumes.contains(*name));
    let is_current = |name: &&String| {
        let record = draft.state.volumes.get(name, failed.source).filter(|_| draft.state.restore.at.is_set());
        let target = draft.state.nodes.get(&failed.target);
        record.zip(target).is_none_or(|(record, target)| !draft.state.volumes.has_newer_copy(target, record))
    };

    for name in Vec::from_iter(failed.volumes.keys().filter(is_there).filter(is_current)) {
        [failed.target, failed.source].into_iter().for_each(|from| rebind(draft, name, from, failed.source, None));
    }
}

/// Ends the moves to a node that is being removed, so that their volumes do not count as lost with it.
pub(crate) fn fail_moves_to(draft: &mut Draft, node: NodeId) -> Result<(), ApplyError> {
    let moves = draft.state.moves.clone();
    let mut incoming = moves.iter().filter(|it| it.target == node && it.involves(node));
    incoming.try_for_each(|it| put_move(draft, &it.failed("the target was removed from the cluster".into())))
}

/// Ends the move of a copy that an operator has given up. The source then keeps its files.
pub(super) fn abandon_move(draft: &mut Draft, name: &str, node: NodeId) -> Result<(), ApplyError> {
    let is_affected = |it: &&std::sync::Arc<VolumeMove>| {
        let is_released = matches!(it.phase, MovePhase::Activating | MovePhase::Returning);
        let is_needed = it.target == node || it.source == node && !is_released;
        is_needed && it.phase <= MovePhase::Cleaning && it.volumes.contains_key(name)
    };
    let moves = draft.state.moves.clone();
    moves
        .iter()
        .filter(is_affected)
        .try_for_each(|it| put_move(draft, &it.failed(format!("volume {name} was abandoned"))))
}
