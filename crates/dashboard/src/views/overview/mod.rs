//! The `overview` view: what needs attention, then capacity and recent events. Pure.

mod problem;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashSet};

use explain::{findings, protection};
use model::{Availability, Node, NodeState};
use serde::Serialize;

use super::rows::{EventRow, Health, NodeSummary, Reserved, ServiceSummary};
use crate::cluster::Snapshot;
pub use problem::Problem;

/// The maximum number of problems to explain.
const PROBLEMS_MAX: usize = 20;
const EVENTS_MAX: usize = 20;

/// The view. Its size does not depend on the size of the cluster.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Overview {
    /// False for a single node that is not in a swarm.
    swarm: bool,
    leader: Option<String>,
    /// The most urgent first.
    problems: Vec<Problem>,
    omitted_problems: usize,
    /// The number of volumes and host paths that have no backup, which alone is not a problem.
    without_backup: usize,
    nodes: Count,
    managers: Count,
    services: Count,
    tasks: Count,
    stacks: usize,
    /// Of the nodes that are ready and not drained.
    cpu: Reserved,
    memory: Reserved,
    /// The newest first.
    events: Vec<EventRow>,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Count {
    ok: usize,
    total: usize,
}

impl FromIterator<bool> for Count {
    fn from_iter<I: IntoIterator<Item = bool>>(objects: I) -> Self {
        objects.into_iter().fold(Self::default(), |sum, ok| Self { ok: sum.ok + usize::from(ok), total: sum.total + 1 })
    }
}

/// Builds the view.
pub fn overview(snapshot: &Snapshot) -> Overview {
    let services: Vec<ServiceSummary> = snapshot.services().map(|it| ServiceSummary::new(snapshot, it)).collect();
    let nodes: Vec<NodeSummary> = snapshot.nodes().map(|node| NodeSummary::new(snapshot, node)).collect();
    let usable = || nodes.iter().filter(|it| it.state == NodeState::Ready && it.availability != Availability::Drain);
    let active = || services.iter().filter(|service| service.health >= Health::Healthy);
    let managers = snapshot.nodes().filter(|node| node.manager.is_some());

    // The explanation of an object's most urgent finding covers its others.
    let mut listed = HashSet::new();
    let mut found = findings::all(snapshot);
    found.retain(|finding| !finding.is_side_effect(snapshot));
    found.retain(|finding| listed.insert((std::mem::discriminant(&finding.target), finding.target.id())));

    Overview {
        swarm: snapshot.is_swarm,
        leader: snapshot.current_leader().and_then(|id| snapshot.node(id)).map(Node::name),
        omitted_problems: found.len().saturating_sub(PROBLEMS_MAX),
        without_backup: protection::count_without_backup(snapshot),
        problems: found.into_iter().take(PROBLEMS_MAX).map(|finding| Problem::new(snapshot, finding)).collect(),
        nodes: nodes.iter().map(|node| node.state == NodeState::Ready).collect(),
        managers: managers.map(|node| !snapshot.unreachable.contains(&node.id)).collect(),
        services: services.iter().map(|service| service.health.is_ok()).collect(),
        tasks: Count {
            ok: active().map(|service| service.running).sum(),
            total: active().map(|service| service.desired.max(service.running)).sum(),
        },
        stacks: BTreeSet::from_iter(services.iter().filter_map(|service| service.stack.as_ref())).len(),
        cpu: usable().map(|node| node.cpu).sum(),
        memory: usable().map(|node| node.memory).sum(),
        events: snapshot.events().rev().take(EVENTS_MAX).map(EventRow::from).collect(),
    }
}
