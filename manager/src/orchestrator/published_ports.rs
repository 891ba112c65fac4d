//! Fails a release whose published ports cannot answer, before its progress deadline (ADR 59).

use std::time::Duration;

use model::{ErrorText, NodeState, PortSpec, Service, Task, Timestamp};

use super::Plan;
use crate::state::State;

/// What a node adds to the status of a task that has passed its health check, if any, and listens on other ports.
const LISTENS_ELSEWHERE: &str = "; it listens on ";
/// How long such a task has to open a published port too. The old task may have stopped for it.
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

    state.nodes.values().filter(|node| node.state == NodeState::Ready).find_map(|node| {
        let reason = node.description.port_conflicts.get(&service.id)?;
        added.iter().any(|port| reason.contains(port)).then(|| {
            ErrorText::public(format!(
                "node {} cannot publish its port: {reason}. With `mode: host`, only the nodes of its tasks do",
                node.name()
            ))
        })
    })
}

/// Returns whether `task` has kept listening on other ports than those that its revision publishes.
pub fn is_misdirected(task: &Task, now: Timestamp, plan: &mut Plan) -> bool {
    task.spec.required_ports.is_empty()
        && task.status.message.contains(LISTENS_ELSEWHERE)
        && plan.has_elapsed(task.meta.updated_at, ELSEWHERE_MAX, now)
}
