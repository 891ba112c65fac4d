//! Fails a release whose published ports cannot answer, before its progress deadline.

use std::time::Duration;

use model::{ErrorText, NodeState, PortSpec, PublishMode, Service, Task, Timestamp};

use super::Plan;
use crate::state::State;

/// How long a task that listens on other ports has to open a published one. The old task may have stopped for it.
const ELSEWHERE_MAX: Duration = Duration::from_secs(15);

/// Returns why a node cannot publish a port that the unfinished revision of `service` adds.
pub fn conflict(state: &State, service: &Service) -> Option<ErrorText> {
    let earlier = match service.earlier_stable() {
        Some(stable) => stable.spec.ports.as_slice(),
        None if service.is_new => &[],
        None => return None,
    };
    let name = |port: &PortSpec| Some(format!("port {}/{}", port.published?, port.protocol));
    let is_added = |port: &&PortSpec| earlier.iter().all(|old| name(old) != name(port));
    let added = Vec::from_iter(service.spec.ports.iter().filter(is_added).filter_map(name));
    if added.is_empty() {
        return None;
    }

    let has_ingress = service.spec.ports.iter().any(|port| port.mode == PublishMode::Ingress);
    let advice = if has_ingress { ". To publish it only where the service runs, use `mode: host`" } else { "" };

    state.nodes.values().filter(|node| node.state == NodeState::Ready).find_map(|node| {
        let reason = node.description.port_conflicts.get(&service.id)?;
        let text = || ErrorText::public(format!("node {} cannot publish its port: {reason}{advice}", node.name()));
        added.iter().any(|port| reason.contains(port)).then(text)
    })
}

/// Returns whether `task` has kept listening on other ports than those that its revision publishes.
pub fn listens_on_wrong_port(task: &Task, now: Timestamp, plan: &mut Plan) -> bool {
    task.spec.required_ports.is_empty()
        && task.status.listens_elsewhere()
        && plan.has_elapsed(task.meta.updated_at, ELSEWHERE_MAX, now)
}
