//! A node has registry credentials only for its own unfinished tasks, and they are the service's current ones for the
//! registry of the task's image. No credentials outlive their service.

use model::{Assignments, NodeId};

use super::{Invariant, Observation};
use crate::world::World;

#[derive(Debug)]
pub struct PullCredentials;

impl Invariant for PullCredentials {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        match observation {
            Observation::Entry { .. } => {
                let state = world.state();
                let removed = state.pull_credentials.keys().find(|id| !state.services.contains_key(*id));
                removed.map_or(Ok(()), |id| Err(format!("the removed service {id} still has registry credentials")))
            }
            Observation::Dispatched(node) => {
                let Some(session) = world.manager.sessions.get(node) else { return Ok(()) };
                check_sent(world, world.nodes[*node].id, &session.sent)
            }
            _ => Ok(()),
        }
    }
}

fn check_sent(world: &World, node: NodeId, sent: &Assignments) -> Result<(), String> {
    let state = world.state();
    for (id, data) in &sent.pull_credentials {
        let task = state.tasks.get(id).filter(|task| task.node == Some(node) && !task.status.state.is_terminal());
        let task = task.ok_or_else(|| format!("node {node} has registry credentials without their task"))?;

        let registry = task.spec.container.image.split('/').next().unwrap_or_default();
        let data = api::task_credentials::find(data, &task.spec.container.image);
        let mut stored = state.pull_credentials.get(&task.service).into_iter().flatten();
        if !stored.any(|it| it.registry == registry && Some(&it.data) == data.as_ref()) {
            return Err(format!("task {} has outdated credentials, or those of another registry", task.name));
        }
    }
    Ok(())
}
