//! Gives each group of volumes with `x-orca-standby` a copy on another node, and starts the moves that use it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::{
    Availability, ClusterVolume, MoveId, MoveOutcome, MovePhase, Node, NodeId, Standby, StandbyCopy, StandbyId,
    StandbyPromotion, Timestamp, VolumeClaims, VolumeId, VolumeMove,
};

use super::failover;
use crate::scheduling::scheduler::standby::{self as placement, Group};
use crate::scheduling::scheduler::volume_move::prepare;
use crate::services::reconcile::Plan;
use crate::state::{Command, IdSource, ServiceProperty, State};

/// How long a standby node may be unsuitable, as in a reboot, before another node starts a copy.
const UNSUITABLE_GRACE: Duration = Duration::from_secs(60);
/// How long a standby node may report errors before another node starts a copy.
const ERROR_GRACE: Duration = Duration::from_secs(600);
/// The most standby nodes that try at a time. If all of them fail, the cause is probably on the source.
const MAX_COPIES: usize = 3;
/// How long a drain waits after a failed move. Each further failure doubles it, because a move may restart the tasks.
const MOVE_RETRY: Duration = Duration::from_secs(10);
const MAX_MOVE_RETRY: Duration = Duration::from_secs(3600);

const AUTOMATIC: StandbyPromotion = StandbyPromotion { is_automatic: true, is_source_off: false };

/// One round over all standbys.
struct Round<'a> {
    /// The state with the standbys of this round, so that new copies spread over the nodes.
    state: State,
    now: Timestamp,
    ids: &'a mut IdSource,
    /// Collects the deadlines.
    timers: Plan,
    /// The volumes that have a standby.
    covered: BTreeSet<(NodeId, String)>,
}

/// Reconciles all standbys.
pub fn reconcile(state: &State, now: Timestamp, ids: &mut IdSource, plan: &mut Plan) {
    let services = state.services_with(ServiceProperty::Standby);
    let volumes = Vec::from_iter(services.flat_map(|service| state.volumes.of_service(&service.spec.name)));
    // The step of a move may change a standby. Another round follows it.
    if volumes.is_empty() && state.standbys.is_empty()
        || plan.commands.iter().any(|it| matches!(it, Command::PutMove(_)))
    {
        return;
    }

    let timers = plan.scratch();
    let mut round = Round { state: state.clone(), now, ids, timers, covered: BTreeSet::new() };
    let mut moves = None;
    for current in state.standbys.values() {
        let mut next = Standby::clone(current);
        let new_move = round.update(&mut next);
        // Two new moves could compete for a node, so a round starts only one.
        moves = moves.or_else(|| Some(placement::start(state, &next, new_move?)));
        round.put(next, plan);
    }

    for volume in volumes {
        if !plan.is_full()
            && let Some(new) = round.create(volume)
        {
            round.put(new, plan);
        }
    }

    plan.commands.extend(moves.into_iter().flatten());
    plan.other_wake = plan.other_wake.into_iter().chain(round.timers.wake_at).min();
}

impl Round<'_> {
    fn put(&mut self, next: Standby, plan: &mut Plan) {
        self.covered.extend(next.volumes.keys().map(|name| (next.source, name.clone())));
        if self.state.standbys.get(&next.id).is_none_or(|current| **current != next) {
            self.state.standbys.insert(next.id, Arc::new(next.clone()));
            plan.commands.push(Command::PutStandby(Box::new(next)));
        }
    }

    /// Returns the group of the volume `name` on `node`, if it needs a standby and has none.
    fn uncovered_group(&self, name: &str, node: NodeId) -> Option<Group> {
        let is_free =
            |name: &str| !self.covered.contains(&(node, name.to_owned())) && self.state.move_of(name, node).is_none();
        let source = self.state.nodes.get(&node).filter(|_| is_free(name))?;
        placement::group(&self.state, name, source).filter(|group| group.volumes.keys().all(|name| is_free(name)))
    }

    /// Creates the record for a volume's group. The next round chooses a standby node.
    fn create(&mut self, volume: &ClusterVolume) -> Option<Standby> {
        let Group { volumes, services, settings } = self.uncovered_group(&volume.name, volume.node)?;
        let id = StandbyId::from_random(self.ids.next_id());
        Some(Standby { services, settings, ..Standby::new(id, volume.node, volumes, self.now) })
    }

    /// Brings a record up to date, and returns the move that should start, if any.
    fn update(&mut self, standby: &mut Standby) -> Option<VolumeMove> {
        let state = &self.state;
        // The last copy stays on record after its standby node has left, so that `node rm` can refuse that node.
        let is_kept = |node: &Node| !state.has_left(node) || state.has_last_copy(standby, node.id);
        let kept = standby.copies.iter().filter(|copy| state.nodes.get(&copy.node).is_some_and(is_kept));
        standby.copies = kept.cloned().collect();
        standby.copies.retain(|copy| !(copy.is_retired && copy.report.is_discarded));

        let moving = state.move_of_standby(standby);
        if moving.is_some_and(|it| it.promotion.is_some() || it.phase >= MovePhase::Releasing) {
            standby.waiting.clear();
            return None;
        }

        follow_data(state, standby);
        if !standby.is_wanted() {
            return None;
        }

        match state.available_source(standby) {
            Ok(source) => standby.is_unfenced &= source.stale_since.is_some(),
            Err(loss) => return self.handle_loss(standby, loss),
        }
        standby.lost_at = Timestamp::NEVER;
        standby.waiting.clear();

        let Some(phase) = moving.map(|it| it.phase) else { return self.maintain(standby) };
        if phase == MovePhase::Copying {
            standby.problem = self.replace_standby_nodes(standby).unwrap_or_default();
        }
        None
    }

    /// Keeps all copies, whatever the services now ask for, and fails over if that is safe.
    fn handle_loss(&mut self, standby: &mut Standby, loss: &str) -> Option<VolumeMove> {
        if !standby.lost_at.is_set() {
            standby.lost_at = self.now;
        }
        match placement::settings(&self.state, &standby.volumes, standby.source) {
            Some(settings) => standby.settings = settings,
            None => standby.settings.is_automatic = false,
        }

        let decision = failover::decide(&self.state, standby, self.now, &mut self.timers);
        standby.waiting = match &decision {
            Ok(_) => String::new(),
            Err(reason) => format!("node {} {loss}, and {reason}", self.state.source_name(standby)),
        };

        let standby_node = decision.ok().flatten()?;
        Some(placement::promotion(standby, MoveId::from_random(self.ids.next_id()), standby_node, AUTOMATIC))
    }

    /// Follows the services' specs while the source is available. Only then may a copy be deleted.
    fn maintain(&mut self, standby: &mut Standby) -> Option<VolumeMove> {
        let Some(group) = standby.volumes.keys().find_map(|name| self.uncovered_group(name, standby.source)) else {
            standby.copies.iter_mut().for_each(|copy| copy.is_retired = true);
            standby.volumes.clear();
            standby.services.clear();
            return None;
        };
        standby.volumes = group.volumes;
        standby.services = group.services;
        standby.settings = group.settings;

        let problem = self.replace_standby_nodes(standby).or_else(|| missing_lease(&self.state, standby));
        standby.problem = problem.unwrap_or_default();
        standby.needs = placement::needs(&self.state, standby);

        let leaving = self.leave_drained_node(standby).unwrap_or_else(|reason| {
            standby.problem = format!("the tasks stay on their drained node until the volumes can move: {reason}");
            None
        });
        leaving.or_else(|| self.rename_outdated_copy(standby))
    }

    /// Adds a standby node if none works, and retires the others once one does. Returns what is wrong, if anything.
    fn replace_standby_nodes(&mut self, standby: &mut Standby) -> Option<String> {
        let before = standby.clone();
        let latest = before.live_copies().map(|copy| copy.report.as_of).max().filter(|at| at.is_set());
        let mut problems = Vec::new();
        let mut needs_node = true;

        for copy in standby.copies.iter_mut().filter(|copy| !copy.is_retired) {
            let Some(standby_node) = self.state.nodes.get(&copy.node) else { continue };
            let unsuitable = standby_node_problem(&self.state, &before, standby_node);
            let is_overdue = is_overdue(copy, standby_node, unsuitable.is_some(), self.now, &mut self.timers);

            needs_node &= is_overdue;
            copy.is_retired = is_overdue && unsuitable.is_some() && Some(copy.report.as_of) != latest;
            problems.extend(
                unsuitable.map(|reason| format!("the standby node {} is not suitable: {reason}", standby_node.name())),
            );
        }

        if let Some(working) = standby.newest().filter(|copy| !copy.failing_since.is_set()).map(|copy| copy.node) {
            standby.copies.iter_mut().for_each(|copy| copy.is_retired |= copy.node != working);
        } else if needs_node && standby.live_copies().count() < MAX_COPIES {
            match placement::choose_standby_node(&self.state, standby) {
                Ok(node) => standby.copies.push(StandbyCopy::new(StandbyId::from_random(self.ids.next_id()), node)),
                // The standby node's own error says more.
                Err(_) if problems.is_empty() && standby.standby_node().is_some() => {}
                Err(reason) => problems.push(format!("cannot place a standby copy: {reason}")),
            }
        }
        (!problems.is_empty()).then(|| problems.join("; "))
    }

    /// Moves the volumes off a drained node, if possible to their standby. An error says why they cannot move yet.
    fn leave_drained_node(&mut self, standby: &Standby) -> Result<Option<VolumeMove>, String> {
        let state = &self.state;
        let is_drained = state.nodes.get(&standby.source).is_some_and(|it| it.spec.availability == Availability::Drain);
        let Some(name) = standby.volumes.keys().next().filter(|_| is_drained) else { return Ok(None) };

        // The replicas of a service take turns, because they share its budget.
        let mut related = state
            .standbys
            .values()
            .filter(|it| it.source == standby.source && !it.services.is_disjoint(&standby.services));
        if related.any(|it| state.move_of_standby(it).is_some()) {
            return Ok(None);
        }

        let earlier =
            state.moves.iter().rev().filter(|it| it.source == standby.source && it.volumes.contains_key(name));
        let failures = earlier.take_while(|it| it.phase == MovePhase::Failed).count();
        let wait = (1..failures).fold(MOVE_RETRY, |wait, _| MAX_MOVE_RETRY.min(wait * 2));
        if standby.move_failed_at.is_set() && !self.timers.has_elapsed(standby.move_failed_at, wait, self.now) {
            return Err("the last move failed and will be repeated; see `orca volume ls --cluster`".into());
        }

        prepare(state, MoveId::from_random(self.ids.next_id()), name, standby.source, None).map(Some)
    }

    /// Makes a former source that has joined again as another node preserve its outdated copies.
    fn rename_outdated_copy(&mut self, standby: &Standby) -> Option<VolumeMove> {
        let state = &self.state;
        standby.last_failover.as_ref()?;
        let members = state.nodes.values().filter(|node| !state.has_left(node));
        let (source, volumes) =
            members.map(|it| (it.id, outdated(state, standby, it))).find(|(_, found)| !found.is_empty())?;

        let promoted =
            placement::promotion(standby, MoveId::from_random(self.ids.next_id()), standby.source, AUTOMATIC);
        Some(VolumeMove { source, volumes, phase: MovePhase::Cleaning, ..promoted })
    }
}

/// Returns why `standby_node` is unsuitable. A move's target does not refresh its copy, so the move must make progress.
fn standby_node_problem(state: &State, standby: &Standby, standby_node: &Node) -> Option<String> {
    let Some(moving) = state.move_of_standby(standby).filter(|it| it.target == standby_node.id) else {
        return placement::check_standby_node(state, standby, standby_node).err();
    };
    let is_retrying = moving.report_of(standby_node).is_some_and(|it| it.outcome == MoveOutcome::Retrying);
    is_retrying.then(|| "the move to it was interrupted".into())
}

/// Updates since when a copy has been failing, and returns whether another node should take over.
fn is_overdue(copy: &mut StandbyCopy, node: &Node, is_unsuitable: bool, now: Timestamp, timers: &mut Plan) -> bool {
    if !is_unsuitable && copy.report.error.is_empty() && copy.report.obstacle.is_empty() {
        copy.failing_since = Timestamp::NEVER;
        return false;
    }

    if !copy.failing_since.is_set() {
        copy.failing_since = now;
    }
    let grace = if is_unsuitable { UNSUITABLE_GRACE } else { ERROR_GRACE };
    node.spec.availability == Availability::Drain || timers.has_elapsed(copy.failing_since, grace, now)
}

/// Follows the records of the volumes to another node, and drops the volumes whose data was given up.
fn follow_data(state: &State, standby: &mut Standby) {
    let home = |name: &str, id: Option<VolumeId>| {
        let homes = state.volumes.named(name).filter(|it| id.is_some() && it.id.or(it.released_id) == id);
        homes.map(|it| it.node).min_by_key(|node| *node != standby.source)
    };
    let source = standby.volumes.iter().find_map(|(name, id)| home(name, *id));
    let mut volumes = standby.volumes.clone();
    volumes.retain(|name, id| source.is_some() && home(name, *id) == source);

    standby.volumes = volumes;
    match source {
        Some(source) => standby.source = source,
        None => {
            // A standby node preserves a copy that is no longer assigned to it.
            standby.copies.retain(|copy| copy.is_retired);
            standby.services.clear();
        }
    }
}

/// Returns the volumes of `standby` of which `node` has an older generation that no move has dealt with.
fn outdated(state: &State, standby: &Standby, node: &Node) -> VolumeClaims {
    let is_outdated = |(name, id): &(&String, &Option<VolumeId>)| {
        id.zip(node.description.volume_ids.get(*name)).is_some_and(|(id, old)| id.supersedes(*old))
            && state.volumes.is_spare(name, node)
            && !state.moves.iter().any(|it| it.source == node.id && it.volumes.contains_key(*name))
    };
    standby.volumes.iter().filter(is_outdated).map(|(name, id)| (name.clone(), *id)).collect()
}

fn missing_lease(state: &State, standby: &Standby) -> Option<String> {
    let task = state.unleased_writer(standby).filter(|_| standby.settings.is_automatic)?;
    let service = state.services.get(&task.service)?;
    if service.update.as_ref().is_some_and(|it| it.state.is_in_progress()) {
        return None;
    }

    let name = &service.spec.name;
    Some(format!(
        "failover is not automatic yet, because service {name} has a task without a lease: run \
         `orca service update --force {name}`"
    ))
}
