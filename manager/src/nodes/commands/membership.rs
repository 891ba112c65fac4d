//! Commands that admit, register, update and remove nodes.

use std::collections::BTreeSet;

use model::{Availability, Node, NodeDescription, NodeId, NodeRole, NodeSpec, NodeState, RaftMember, Timestamp};

use super::replacements;
use crate::services::commands::{conflicts, lifecycle, tasks};
use crate::services::networks::addresses;
use crate::state::{ApplyError, Draft, Event, ForceNewCluster, MAX_CLOCK_SKEW, NodeVolumes, State, check_version};
use crate::volumes::commands::moves;
use crate::volumes::commands::records::{self, abandon_volume, follow_data, global_data};

/// Amount added to the state version when forcing a new cluster. It exceeds the number of changes that the old cluster
/// can have made since the backup, or since the surviving manager lost contact.
const RECOVERY_VERSION_JUMP: u64 = 1 << 32;

/// Marks a node as ready and stores its description. In a swarm the node must have been admitted first. A
/// standalone node is created on registration.
pub(crate) fn register_node(draft: &mut Draft, id: NodeId, description: &NodeDescription) -> Result<(), ApplyError> {
    // The description was in flight when the node left.
    if draft.state.nodes.get(&id).is_some_and(|node| draft.state.has_left(node)) {
        return Ok(());
    }

    conflicts::check_mesh_key(&draft.state, id, description)?;
    let is_swarm = draft.state.cluster.as_ref().is_some_and(|cluster| cluster.identity.is_some());
    let is_new = draft.state.nodes.get(&id).is_none_or(|node| node.state != NodeState::Ready);
    let had_conditions = draft.state.nodes.get(&id).is_some_and(|node| node.description.conditions.is_impaired());
    let has_booted = draft.state.nodes.get(&id).is_some_and(|node| node.description.boot_id != description.boot_id);
    let node = match draft.state.nodes.get(&id) {
        Some(node) => Node {
            description: description.clone(),
            state: NodeState::Ready,
            removed_replicas: crate::services::commands::removed_replicas::still_stored(node, description),
            ..node.clone()
        },
        None if is_swarm => return Err(ApplyError::NotFound { kind: "node", name: id.to_string() }),
        None => Node::new(id, draft.new_meta(), description.clone(), NodeState::Ready),
    };
    draft.put_node(node);
    addresses::update_claims(draft, id, &description.claims);
    records::observe_node_volumes(draft, id);
    moves::follow_handovers(draft, id)?;
    if has_booted {
        tasks::start_with_node(draft, id);
    }
    if is_new || had_conditions && !description.conditions.is_impaired() {
        lifecycle::trigger_auto_rebalance(draft);
    }
    Ok(())
}

pub(crate) fn set_node_state(draft: &mut Draft, id: NodeId, state: NodeState) -> Result<(), ApplyError> {
    let node = draft.node(id)?;
    if node.state != state && !draft.state.has_left(&node) {
        draft.put_node(Node { state, ..node });
        if state == NodeState::Ready {
            lifecycle::trigger_auto_rebalance(draft);
        }
    }
    Ok(())
}

pub(crate) fn node_lost_in_outage(draft: &mut Draft, id: NodeId) -> Result<(), ApplyError> {
    let node = draft.node(id)?;
    draft.put_node(Node { lost_in_outage: true, ..node });
    Ok(())
}

pub(crate) fn node_caught_up(draft: &mut Draft, id: NodeId) -> Result<(), ApplyError> {
    let node = draft.node(id)?;
    if node.state == NodeState::Ready && node.stale_since.is_some() {
        draft.put_node(Node { stale_since: None, ..node });
    }
    Ok(())
}

pub(crate) fn set_agent_key(draft: &mut Draft, id: NodeId, key: &[u8]) -> Result<(), ApplyError> {
    let node = draft.node(id)?;
    draft.put_node(Node { agent_key: key.to_vec(), ..node });
    Ok(())
}

pub(crate) fn admit_node(
    draft: &mut Draft,
    id: NodeId,
    key: &[u8],
    role: NodeRole,
    address: &str,
    availability: Availability,
) -> Result<(), ApplyError> {
    let cluster = draft.cluster()?;
    if cluster.identity.is_none() {
        return Err(ApplyError::NotInSwarm);
    }

    let key = key.to_vec();
    let address = address.to_owned();
    let gone = || ApplyError::NotFound { kind: "node", name: id.to_string() };
    let node = match draft.state.nodes.get(&id).cloned() {
        // An address change that was in flight must not bring back a node that has left or was removed.
        Some(node) if node.key.is_empty() => return Err(gone()),
        None if cluster.removed.contains_key(&id) => return Err(gone()),
        Some(node) if node.key == key => Node { address, ..node },
        Some(_) => return Err(ApplyError::KeyMismatch { node: id }),
        None => {
            let spec = NodeSpec { role, availability, ..NodeSpec::default() };
            let node = Node::new(id, draft.new_meta(), NodeDescription::default(), NodeState::Unknown);
            Node { key, address, spec, ..node }
        }
    };

    draft.put_node(node);
    Ok(())
}

fn is_last_manager(state: &State, id: NodeId) -> bool {
    let is_other = |node: &&Node| node.id != id && node.manager.is_some() && node.spec.role == NodeRole::Manager;
    !state.nodes.values().any(|node| is_other(&node))
}

pub(crate) fn update_node(draft: &mut Draft, id: NodeId, spec: &NodeSpec, seen: u64) -> Result<(), ApplyError> {
    let node = draft.node(id)?;
    check_version("node", id, node.meta, seen, draft.version)?;
    let is_demoted = node.spec.role == NodeRole::Manager && spec.role == NodeRole::Worker;
    if is_demoted && is_last_manager(&draft.state, id) {
        return Err(ApplyError::LastManager { node: id });
    }

    let is_activated = node.spec.availability != Availability::Active && spec.availability == Availability::Active;
    if node.spec != *spec {
        draft.put_node(Node { spec: spec.clone(), ..node });
    }
    if is_activated {
        lifecycle::trigger_auto_rebalance(draft);
    }
    Ok(())
}

pub(crate) fn remove_node(draft: &mut Draft, id: NodeId, force: bool) -> Result<(), ApplyError> {
    let node = draft.node(id)?;
    if node.spec.role == NodeRole::Manager || node.manager.is_some() {
        return Err(ApplyError::IsManager { node: id });
    }
    if node.state != NodeState::Down && !force {
        return Err(ApplyError::NodeIsUp { node: id });
    }

    let tasks: Vec<_> = draft.state.tasks_on(id).filter(|task| !task.status.state.is_terminal()).cloned().collect();
    tasks.into_iter().for_each(|task| tasks::mark_orphaned(draft, model::Task::clone(&task)));
    let leased: Vec<_> = draft
        .state
        .networks
        .values()
        .filter(|network| network.leases.contains_key(&id) || network.claims.iter().any(|it| it.node == id))
        .cloned()
        .collect();

    for mut network in leased {
        network.leases.remove(&id);
        network.claims.retain(|claim| claim.node != id);
        draft.put_network(network);
    }

    // This returns the node's firewall rules to the old node that it replaces, before they are deleted.
    replacements::unassign(draft, id);
    draft.state.nodes.remove(&id);
    draft.events.insert(Event::Node(id));
    let mut cluster = draft.cluster()?;
    let now = draft.now;
    let expiry = cluster.spec.certificate_expiry;

    // Keep removed nodes blocked past their certificates' expiry, because another manager's clock may be behind.
    cluster.removed.retain(|_, until| until.plus(MAX_CLOCK_SKEW) > now);
    cluster.removed.entry(id).or_insert(cluster.certificates_expire_by.max(now.plus(expiry)));
    let rules = cluster.firewall.rules().iter().filter(|rule| rule.clients.node != Some(id)).copied();
    cluster.firewall = rules.collect();
    draft.put_cluster(cluster);
    Ok(())
}

pub(crate) fn set_manager(draft: &mut Draft, id: NodeId, manager: Option<&RaftMember>) -> Result<(), ApplyError> {
    let node = draft.node(id)?;
    if node.manager.as_ref() != manager {
        draft.put_node(Node { manager: manager.cloned(), ..node });
    }
    Ok(())
}

/// Marks a node as having left. It stays in the node list, without a key, until an operator removes it. Its ID is
/// never reused.
pub(crate) fn node_left(draft: &mut Draft, id: NodeId) -> Result<(), ApplyError> {
    let node = draft.node(id)?;
    if node.spec.role == NodeRole::Manager && is_last_manager(&draft.state, id) {
        return Err(ApplyError::LastManager { node: id });
    }
    let spec = NodeSpec { role: NodeRole::Worker, ..node.spec.clone() };
    draft.put_node(Node { key: Vec::new(), agent_key: Vec::new(), state: NodeState::Down, spec, ..node });
    // If the machine joins again, its containers claim the same addresses as a new node.
    addresses::update_claims(draft, id, &[]);
    Ok(())
}

/// Makes one node the only manager. The other managers may still be running, so they are removed and blocked from
/// rejoining.
pub(super) fn force_new_cluster(draft: &mut Draft, command: &ForceNewCluster) -> Result<(), ApplyError> {
    let ForceNewCluster { node: id, key, manager, address } = command.clone();
    if draft.cluster()?.identity.is_none() {
        return Err(ApplyError::NotInSwarm);
    }
    // Fencing tokens are state versions. Jump ahead so that all new tokens exceed any token that the old cluster
    // issued after this state was saved.
    draft.version = draft.version.saturating_add(RECOVERY_VERSION_JUMP);
    let is_manager = |node: &&Node| node.spec.role == NodeRole::Manager || node.manager.is_some();
    let others: Vec<Node> =
        draft.state.nodes.values().filter(|node| node.id != id).filter(is_manager).cloned().collect();
    // A manager that had joined has lost its ID with its state, but keeps its labels.
    let replaced = others.iter().find(|other| other.address == address && !draft.state.nodes.contains_key(&id));

    for other in &others {
        let spec = NodeSpec { role: NodeRole::Worker, ..other.spec.clone() };
        let demoted = Node { spec, manager: None, ..other.clone() };
        draft.put_node(demoted.clone());
        remove_node(draft, other.id, true)?;

        // Without this node's description, the task would start on another copy before an operator has chosen.
        if records::has_awaited_copy(draft, other) {
            draft.put_node(demoted);
            node_left(draft, other.id)?;
        }
    }
    let mut cluster = draft.cluster()?;
    // Block the removed managers permanently, because they have the CA key and can renew their certificates
    // forever.
    cluster.removed.extend(others.iter().map(|other| (other.id, Timestamp(i64::MAX))));
    cluster.removed.remove(&id);
    draft.put_cluster(cluster);
    let known = draft.state.nodes.get(&id).cloned().unwrap_or_else(|| {
        let mut node = Node::new(id, draft.new_meta(), NodeDescription::default(), NodeState::Unknown);
        node.spec.labels = replaced.map(|other| other.spec.labels.clone()).unwrap_or_default();
        node
    });
    let spec = NodeSpec { role: NodeRole::Manager, ..known.spec.clone() };
    draft.put_node(Node { spec, key, manager: Some(manager), address, ..known });
    Ok(())
}

/// Returns the error for the removal of a node whose `volumes` are in use.
fn removal_error(state: &State, id: NodeId, node: String, volumes: Vec<String>) -> ApplyError {
    let mut copied = volumes.clone();
    copied.retain(|name| state.standby_of(name, id).is_some_and(|it| state.has_copy_elsewhere(it, id)));

    if copied.is_empty() {
        ApplyError::NodeHasVolumes { node, volumes }
    } else {
        ApplyError::NodeHasCopiedVolumes { node, volumes, copied }
    }
}

/// Removes a node at a user's request, and applies `policy` to the records of its volumes.
pub(crate) fn remove_node_and_volumes(
    draft: &mut Draft,
    id: NodeId,
    force: bool,
    policy: NodeVolumes,
) -> Result<(), ApplyError> {
    let node = draft.state.nodes.get(&id).map(Node::name).unwrap_or_default();
    let singleton = draft.state.leased_tasks_on(id).next().map(|task| task.name.clone());
    let of_global = draft.state.nodes.get(&id).map(|node| global_data(&draft.state, node)).unwrap_or_default();
    let last = draft.state.standbys.values().filter(|standby| draft.state.has_last_copy(standby, id));
    let last = Vec::from_iter(last.flat_map(|standby| standby.volumes.keys().cloned()));

    remove_node(draft, id, force)?;
    moves::fail_moves_to(draft, id)?;
    let volumes: Vec<String> = draft.state.volumes.on(id).map(|volume| volume.name.clone()).collect();
    let used = draft.state.volumes.on(id).filter(|volume| draft.state.is_volume_in_use(volume));
    let used = Vec::from_iter(BTreeSet::from_iter(used.map(|volume| volume.name.clone()).chain(of_global)));

    match policy {
        NodeVolumes::Protect if !last.is_empty() => Err(ApplyError::NodeHasLastCopy { node, volumes: last }),
        NodeVolumes::Protect if !used.is_empty() => Err(removal_error(&draft.state, id, node, used)),
        NodeVolumes::Protect | NodeVolumes::Keep => {
            // The machine may already have joined again.
            draft.state.volumes.clone().on(id).for_each(|volume| follow_data(draft, volume));
            Ok(())
        }
        NodeVolumes::Abandon => volumes.iter().try_for_each(|name| abandon_volume(draft, name, id)),
    }?;

    // This check is last, so that its error shows that nothing else prevents the removal.
    singleton.map_or(Ok(()), |task| Err(ApplyError::MayStillRun { node: id, task }))
}
