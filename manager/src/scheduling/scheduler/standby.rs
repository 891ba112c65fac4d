//! Decides which volumes have a standby, which node holds it, and which copy is promoted.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use model::{
    ClusterVolume, Failover, MoveId, MovePhase, Node, NodeDescription, NodeId, NodeState, Service, SlotVolume, Standby,
    StandbyCopy, StandbyPolicy, StandbyPromotion, StandbySettings, Task, TaskNeeds, VolumeClaims, VolumeMove,
};

use super::anti_affinity::Neighbours;
use super::volume_move::{self, bind_sources, check_target, host_ports};
use crate::state::{Command, State};

/// Volumes that move together, at least one of which has `x-orca-standby`.
pub struct Group {
    /// Those that a task has started on.
    pub volumes: VolumeClaims,
    pub services: BTreeSet<String>,
    pub settings: StandbySettings,
}

/// Returns the policies that the users of `volume` have for it.
fn policies(state: &State, volume: &ClusterVolume) -> Vec<StandbyPolicy> {
    let slots = volume.users.iter().filter_map(|user| Some((state.service_named(&user.service)?, user.slot)));
    let mounts = slots.flat_map(|(service, slot)| SlotVolume::of_slot(service, slot));
    mounts.filter(|it| it.matches(volume)).filter_map(|it| it.standby_policy()).collect()
}

/// Combines the policies of `volumes` on `node`. Returns `None` if there are none.
pub fn settings(state: &State, volumes: &VolumeClaims, node: NodeId) -> Option<StandbySettings> {
    let records = volumes.keys().filter_map(|name| state.volumes.get(name, node));
    let all = Vec::from_iter(records.flat_map(|volume| policies(state, volume)));
    Some(StandbySettings {
        interval: all.iter().map(|it| it.interval).min()?,
        max_pause: all.iter().map(|it| it.max_pause).min()?,
        max_loss: all.iter().map(StandbyPolicy::loss_limit).min()?,
        is_automatic: all.iter().any(|it| it.failover == Failover::Auto),
    })
}

/// Returns the group of the volume `name` on `node`, if it needs a standby.
pub fn group(state: &State, name: &str, node: &Node) -> Option<Group> {
    let mut volumes = volume_move::group(state, name, node);
    // A template can put a worker's hostname into a name, which becomes a path on the standby node.
    volumes.retain(|name, _| model::check_object_name("volume", name).is_ok());
    // The data of a stack that was removed and deployed again has only its released identity until a task starts.
    volumes.retain(|name, id| {
        id.is_some()
            && state
                .volumes
                .get(name, node.id)
                .is_some_and(|it| it.id.is_some() || it.released_id == *id && state.is_volume_in_use(it))
    });

    let settings = settings(state, &volumes, node.id)?;
    let records = volumes.keys().filter_map(|name| state.volumes.get(name, node.id));
    let services = records.flat_map(|it| state.volume_users(it)).map(|user| user.service.clone()).collect();
    Some(Group { volumes, services, settings })
}

/// Returns the source of `standby`, or a substitute if it was removed.
fn source<'a>(state: &'a State, standby: &Standby) -> Cow<'a, Node> {
    if let Some(node) = state.nodes.get(&standby.source) {
        return Cow::Borrowed(node);
    }
    let description = NodeDescription { hostname: state.source_name(standby), ..NodeDescription::default() };
    Cow::Owned(Node::new(standby.source, Default::default(), description, NodeState::Down))
}

fn services<'a>(state: &'a State, standby: &Standby) -> Vec<&'a Service> {
    standby.services.iter().filter_map(|name| state.service_named(name)).collect()
}

/// Returns one task for each slot that uses the volumes of `standby` and should run.
pub fn tasks<'a>(state: &'a State, standby: &Standby) -> Vec<&'a Task> {
    volume_move::tasks(state, &standby.volumes, &source(state, standby)).collect()
}

/// Returns what the standby nodes prepare and check, so that the tasks could start there.
pub fn needs(state: &State, standby: &Standby) -> TaskNeeds {
    let services = services(state, standby);
    let tasks = tasks(state, standby);
    let standby_node = standby.live_copies().next_back().and_then(|copy| state.nodes.get(&copy.node));

    TaskNeeds {
        images: services.iter().flat_map(|it| it.stable_spec().images()).map(String::from).collect(),
        confined_stacks: services.iter().filter_map(|it| it.confined_to()).map(String::from).collect(),
        bind_sources: tasks
            .iter()
            .filter_map(|task| Some(bind_sources(state, task, standby_node?)))
            .flatten()
            .collect(),
        host_ports: tasks.iter().flat_map(|task| host_ports(state, task)).collect(),
    }
}

/// Checks that all tasks of `standby` could run on `standby_node`.
///
/// # Errors
/// Returns the reason why they could not.
pub fn check_standby_node(state: &State, standby: &Standby, standby_node: &Node) -> Result<(), String> {
    check_target(state, &standby.volumes, &source(state, standby), standby_node)?;

    // A service may have no task at the moment, and its data must still stay on the nodes that it allows.
    let excluded = services(state, standby).into_iter().find(|service| !service.may_run_on(standby_node));
    excluded.map_or(Ok(()), |service| Err(format!("service {} may not run there", service.spec.name)))
}

/// Chooses the node for another copy: a suitable one with the fewest copies, and then the fewest tasks.
///
/// # Errors
/// Returns the reason why no node suits.
pub fn choose_standby_node(state: &State, standby: &Standby) -> Result<NodeId, String> {
    let mut counts: BTreeMap<NodeId, usize> = BTreeMap::new();
    for copy in state.standbys.values().flat_map(|it| &it.copies) {
        *counts.entry(copy.node).or_default() += 1;
    }
    let count = |node: NodeId| counts.get(&node).copied().unwrap_or_default();

    let is_other = |node: &&Node| node.id != standby.source && standby.copies.iter().all(|it| it.node != node.id);
    let mut candidates = Vec::from_iter(state.nodes.values().filter(is_other));

    // Anti-affinity only ranks, because it must prevent neither a copy nor a failover.
    let neighbours = Vec::from_iter(tasks(state, standby).into_iter().map(|task| (task, Neighbours::of(state, task))));
    candidates.sort_by_cached_key(|node| {
        let penalty: usize = neighbours.iter().map(|(task, it)| it.penalty(task, node.id)).sum();
        (node.description.conditions.is_impaired(), penalty, count(node.id), state.load_of(node.id).tasks)
    });

    let mut reasons = BTreeMap::new();
    for node in candidates {
        let reason = match check_standby_node(state, standby, node) {
            Ok(()) if count(node.id) < StandbyCopy::MAX_PER_NODE => return Ok(node.id),
            Ok(()) => format!("holds {} standby copies, which is the limit", StandbyCopy::MAX_PER_NODE),
            Err(reason) => reason,
        };
        *reasons.entry(reason).or_default() += 1;
    }
    Err(if reasons.is_empty() { "there is no other node".into() } else { super::explain(&reasons) })
}

/// Returns the newest complete copy on a node that can run the tasks.
///
/// # Errors
/// Returns the reason why no copy can be promoted.
pub fn promotable<'a>(state: &State, standby: &'a Standby) -> Result<&'a StandbyCopy, String> {
    let mut without = state.clone();
    if let Some(moving) = state.move_of_standby(standby) {
        if moving.phase >= MovePhase::Releasing {
            return Err(format!(
                "a move has already copied all data, and ends when its source returns or is removed with \
                 `orca node rm --keep-volumes {}`",
                moving.source
            ));
        }
        without.moves.retain(|other| other.id != moving.id);
    }

    let mut copies = Vec::from_iter(standby.live_copies().filter(|copy| copy.report.as_of.is_set()));
    copies.sort_by_key(|copy| Reverse(copy.report.as_of));

    let mut reasons = Vec::new();
    for copy in copies {
        let Some(standby_node) = state.nodes.get(&copy.node) else { continue };
        if state.has_left(standby_node) {
            reasons.push(format!("the standby node {} has left the cluster with its copy", standby_node.name()));
            continue;
        }

        let missing = standby.volumes.keys().find(|name| !copy.report.volumes.contains(*name));
        reasons.push(match (missing, check_standby_node(&without, standby, standby_node)) {
            (None, Ok(())) => return Ok(copy),
            (None, Err(reason)) => format!("the standby node {} is not suitable: {reason}", standby_node.name()),
            (Some(name), _) => format!("the standby copy on {} lacks the new volume {name}", standby_node.name()),
        });
    }
    Err(if reasons.is_empty() { "there is no complete standby copy".into() } else { reasons.join("; ") })
}

/// Builds the move that promotes the copy on `target` without the source.
pub fn promotion(standby: &Standby, id: MoveId, target: NodeId, promotion: StandbyPromotion) -> VolumeMove {
    let TaskNeeds { images, confined_stacks, bind_sources, host_ports } = standby.needs.clone();
    VolumeMove {
        id,
        source: standby.source,
        target,
        volumes: standby.volumes.clone(),
        images,
        confined_stacks,
        bind_sources,
        host_ports,
        standby: standby.live_copies().find(|copy| copy.node == target).map(|copy| copy.report.id),
        promotion: Some(promotion),
        phase: MovePhase::Stopping,
        step: 0,
        error: String::new(),
    }
}

/// Returns the commands that start `new`, in place of a move that waits for the lost source.
pub fn start(state: &State, standby: &Standby, new: VolumeMove) -> Vec<Command> {
    let replaced = state.move_of_standby(standby).map(|it| it.failed("the standby copy was promoted instead".into()));
    replaced.into_iter().chain([new]).map(|it| Command::PutMove(Box::new(it))).collect()
}
