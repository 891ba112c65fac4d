//! A task is stopped only after every reachable node's load balancer and HTTP proxy have stopped routing to it.

use std::time::Duration;

use manager::nodes::assignment::assignments;
use model::{ContainerPhase, NodeState, PublishMode, ServiceEndpoint, TaskState};

use super::{Invariant, Observation};
use crate::world::World;

/// Minimum age of a session or container before the check applies to it. Load balancer updates may not have reached a
/// younger one yet.
const SETTLE_TIME: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub struct DrainedBeforeStop;

impl Invariant for DrainedBeforeStop {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::StopRequested(id) = *observation else { return Ok(()) };
        let state = world.state();
        let runs = |task: &model::Task| {
            let container = task.status.container.as_ref();
            task.status.state == TaskState::Running && container.is_some_and(|it| it.phase == ContainerPhase::Running)
        };

        // A container that has just restarted may not have been announced to any node yet.
        let is_new = |task: &model::Task| {
            let container = task.status.container.as_ref();
            let shim = container.and_then(|it| world.node(task.node?)?.shims.get(&it.id));
            shim.is_none_or(|shim| shim.since + SETTLE_TIME > world.now())
        };

        let is_routed = |task: &model::Task| state.routed_services().any(|service| service.id == task.service);
        let is_balanced =
            |task: &model::Task| (!task.spec.has_own_endpoint || is_routed(task)) && runs(task) && !is_new(task);
        let Some(task) = state.tasks.get(&id).filter(|task| is_balanced(task)) else { return Ok(()) };
        for (index, session) in &world.manager.sessions {
            let node = &world.nodes[*index];
            let is_ready = state.nodes.get(&node.id).is_some_and(|node| node.state == NodeState::Ready);
            let is_reachable = node.alive && !node.partitioned && session.since + SETTLE_TIME <= world.now();
            if is_ready && is_reachable && node.backends.contains(&id) {
                // A node that is not on the service's network, or has just left it, can route there only through an
                // ingress port or its proxy.
                let assigned = assignments(state, node.id);
                let is_routable = |endpoint: &ServiceEndpoint| {
                    endpoint.ports.iter().any(|port| port.mode == PublishMode::Ingress)
                        || !endpoint.routes.is_empty()
                        || endpoint.networks.iter().any(|on| assigned.networks.contains_key(&on.network))
                };
                if assigned.endpoints.get(&task.service).is_some_and(is_routable) {
                    return Err(format!("{} was stopped while node {index} still routes to it", task.name));
                }
            }
        }
        Ok(())
    }
}
