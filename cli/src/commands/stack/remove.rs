//! `orca stack rm`.

use std::collections::{BTreeMap, BTreeSet};

use client::secrets::{self, Kind};
use compose::Progress;
use compose::lifecycle::Lifecycle;
use model::{Node, NodeId, NodeState, Task, TaskState};

use crate::client::{Client, DaemonTarget, services};
use crate::error::{Error, Result};
use crate::output::{format, options, reporter};

/// Arguments of `orca stack rm`.
#[derive(Debug, clap::Args)]
pub struct RemoveArgs {
    /// Return without waiting for the stack to be gone
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    detach: Option<bool>,
    /// Remove only the preview with this name of each stack
    #[arg(long, value_name = "NAME")]
    preview: Option<String>,
    /// Names of the stacks
    #[arg(required = true)]
    stacks: Vec<String>,
}

pub async fn remove(host: &DaemonTarget, args: RemoveArgs) -> Result<()> {
    if let Some(blank) = args.stacks.iter().find(|name| name.trim().is_empty()) {
        return Err(Error::Usage(format!("invalid stack name: {blank:?}")));
    }

    let mut client = Client::connect(host).await?;
    for stack in args.stacks {
        let stack = args.preview.as_ref().map_or(Ok(stack.clone()), |name| super::preview::stack_name(&stack, name))?;
        let services = services::list_all(&mut client, Some(stack.clone())).await?;
        let objects = labelled_objects(&mut client, &stack).await?;
        // Outside a swarm, the same manager has the Compose projects, which are not stacks.
        let exists = match services.first() {
            Some(service) => !service.spec.belongs_to_node(),
            None => !objects.is_empty(),
        };
        if !exists {
            eprintln!("Nothing found in stack: {stack}");
            continue;
        }

        let keys: Vec<String> = services.iter().map(|service| service.spec.key().to_owned()).collect();
        let session = reporter::session(&client);
        let mut before = session.watch(&stack).await?.next().await?;
        let since = client::services::remove_stack(&client, &stack, Vec::new()).await?;
        for service in &services {
            format::write(&format!("Removing service {}\n", service.spec.name))?;
        }
        for object in objects {
            format::write(&format!("Removing {object}\n"))?;
        }

        let tasks = before.tasks.clone();
        if args.detach != Some(true) {
            if let Ok(nodes) = client.control.nodes().await {
                before.tasks.retain(|task| task.node.is_none_or(|node| confirms_removals(&nodes, node)));
            }

            let lifecycle = Lifecycle::new(&session, &stack);
            let mut progress = Progress::new(&session);
            compose::down::wait_until_gone(lifecycle, &before, &keys, since, &mut progress).await?;
        }

        for node in down_nodes(&mut client, &tasks).await.values() {
            options::warn(&format!("node {node} is down, so containers of {stack} may run there until it reconnects"));
        }
    }
    Ok(())
}

/// Returns whether the node `id` can confirm that its containers are gone.
fn confirms_removals(nodes: &[Node], id: NodeId) -> bool {
    nodes.iter().any(|node| node.id == id && node.state != NodeState::Down)
}

/// Returns the names of the down nodes on which `tasks` may still run. A failed request must not fail the removal.
async fn down_nodes(client: &mut Client, tasks: &[Task]) -> BTreeMap<NodeId, String> {
    let may_run = |task: &&Task| !task.status.state.is_terminal() || task.status.state == TaskState::Orphaned;
    let used = BTreeSet::from_iter(tasks.iter().filter(may_run).filter_map(|task| task.node));

    let nodes = client.control.nodes().await.unwrap_or_default();
    let down = nodes.iter().filter(|node| node.state == NodeState::Down && used.contains(&node.id));
    down.map(|node| (node.id, node.name())).collect()
}

/// Returns the kind and name of the secrets, configs and networks with the stack's label. They remain when services are
/// removed one by one.
async fn labelled_objects(client: &mut Client, stack: &str) -> Result<Vec<String>> {
    let is_member = |labels: &BTreeMap<String, String>| labels.get(model::STACK_LABEL).is_some_and(|it| it == stack);
    let mut objects = Vec::new();
    for kind in [Kind::Secret, Kind::Config] {
        let members = secrets::list_all(client, kind).await?.into_iter().filter(|it| is_member(&it.labels));
        objects.extend(BTreeSet::from_iter(members.map(|it| format!("{} {}", kind.as_str(), it.name))));
    }

    let members = services::networks(client).await?.into_iter().filter(|it| is_member(&it.spec.labels));
    objects.extend(BTreeSet::from_iter(members.map(|it| format!("network {}", it.spec.name))));
    Ok(objects)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn down_and_removed_nodes_confirm_no_removal() {
        let [ready, down, removed] = [1, 2, 3].map(NodeId::from_random);
        let node = |id, state| Node::new(id, Default::default(), Default::default(), state);
        let nodes = [node(ready, NodeState::Ready), node(down, NodeState::Down)];

        assert!(confirms_removals(&nodes, ready));
        assert!(!confirms_removals(&nodes, down));
        assert!(!confirms_removals(&nodes, removed));
    }
}
