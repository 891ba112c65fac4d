//! Finds the node that runs a task's container.

use api::control::LocateContainerResponse;
use model::{ContainerId, Task, TaskState};
use tonic::Status;

use crate::state::State;

/// Maximum number of characters of a name to include in an error message.
const MAX_NAME_IN_ERROR: usize = 300;
/// Minimum length of an ID prefix to match.
const MIN_ID_PREFIX: usize = 3;

/// Resolves `name` to a container and its node. Tries a full ID first, then a task or container name, then an ID
/// prefix. A sidecar or an init step is `TASK.MEMBER`, with the ID or any name of its task.
pub fn locate(state: &State, name: &str) -> Result<LocateContainerResponse, Status> {
    let bare = name.strip_prefix('/').unwrap_or(name);
    let tasks = || state.tasks.values().filter_map(|task| with_container(task));
    let by_task_id = bare.parse().ok().and_then(|id| with_container(state.tasks.get(&id)?));
    let by_container_id =
        || bare.parse::<ContainerId>().ok().and_then(|id| Some((state.tasks_with_container(id).next()?, id)));
    let named = || tasks().filter(|(task, _)| is_named(state, task, bare)).max_by_key(|(it, _)| (rank(it), it.id));
    let (task, container) =
        match by_task_id.or_else(by_container_id).or_else(named).or_else(|| find_member(state, bare)) {
            Some(found) => found,
            None => find_by_id_prefix(state, bare)?,
        };
    let node = task.node.and_then(|node| state.nodes.get(&node));
    let node = node.ok_or_else(|| Status::not_found(format!("the node of task {} no longer exists", task.id)))?;

    Ok(LocateContainerResponse {
        node: node.id.to_string(),
        hostname: node.description.hostname.clone(),
        container: container.to_string(),
        task: task.id.to_string(),
    })
}

fn with_container(task: &Task) -> Option<(&Task, ContainerId)> {
    Some((task, task.status.container.as_ref()?.id))
}

fn find_member<'a>(state: &'a State, name: &str) -> Option<(&'a Task, ContainerId)> {
    let in_task = |task: &'a Task| {
        task.status.members.iter().find_map(|(member, status)| {
            let rest = name.strip_suffix(member.as_str())?.strip_suffix('.')?;
            (is_named(state, task, rest) || rest == task.id.to_string()).then_some((task, status.id))
        })
    };
    state.tasks.values().map(|task| &**task).filter_map(in_task).max_by_key(|(task, _)| (rank(task), task.id))
}

/// Ranks tasks with the same name: running tasks first, then those that have yet to run, then the newest terminated
/// one.
fn rank(task: &Task) -> (bool, bool, model::Timestamp) {
    let state = task.status.state;
    (state == TaskState::Running, !state.is_terminal(), task.meta.created_at)
}

/// Returns whether `name` refers to `task`. Accepts the forms `shop-web-1`, `shop_web.1` and `shop_web.1.<TASK_ID>`.
fn is_named(state: &State, task: &Task, name: &str) -> bool {
    if task.name == name {
        return true;
    }
    let Some(service) = state.services.get(&task.service) else { return false };
    let rest = match &service.spec.stack {
        Some(member) => name.strip_prefix(&member.stack).and_then(|it| it.strip_prefix('_')?.strip_prefix(&member.key)),
        None => name.strip_prefix(&service.spec.name),
    };
    let Some(rest) = rest.and_then(|rest| rest.strip_prefix('.')) else { return false };
    let (slot, id) = rest.split_once('.').map_or((rest, None), |(slot, id)| (slot, Some(id)));
    slot == task.slot.to_string() && id.is_none_or(|id| id == task.id.to_string())
}

fn find_by_id_prefix<'a>(state: &'a State, prefix: &str) -> Result<(&'a Task, ContainerId), Status> {
    let has_prefix = |text: &str| prefix.len() >= MIN_ID_PREFIX && text.starts_with(prefix);
    let containers = state.tasks.values().flat_map(|task| task.status.containers().map(move |it| (&**task, it.id)));
    let mut found = containers.filter(|(task, container)| {
        let is_main = with_container(task).is_some_and(|(_, main)| main == *container);
        is_main && has_prefix(&task.id.to_string()) || has_prefix(&container.to_string())
    });
    match (found.next(), found.count()) {
        (Some(found), 0) => Ok(found),
        (Some(_), more) => {
            Err(Status::invalid_argument(format!("{prefix} is ambiguous: it matches {} containers", more + 1)))
        }
        (None, _) => {
            let truncated: String = prefix.chars().take(MAX_NAME_IN_ERROR).collect();
            Err(Status::not_found(format!("No such container: {truncated}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_fixture::{TestCluster, replicas, service, stack};

    #[test]
    fn member_is_found_by_id_and_through_its_task() {
        let mut world = TestCluster::new(1);
        world.up(stack([service("web")])).unwrap();
        world.converge();

        let task = world.task("web");
        let id = ContainerId::from_random([0xab; 32]);
        let member = model::ContainerStatus { id, ..task.status.container.clone().unwrap() };
        world.report(&task, TaskState::Running, |status| status.members = [("log".to_owned(), member)].into());

        for name in [id.to_string(), "ababab".into(), "shop_web.1.log".into(), format!("{}.log", task.name)] {
            assert_eq!(locate(&world.state, &name).unwrap().container, id.to_string(), "{name}");
        }
    }

    #[test]
    fn container_is_found_by_id_and_all_name_forms() {
        let mut world = TestCluster::new(2);
        let mut web = service("web");
        web.mode = replicas(2);
        world.up(stack([web])).unwrap();
        world.converge();

        let task = world.tasks("web").into_iter().find(|task| task.slot == 2).unwrap();
        let container = task.status.container.as_ref().unwrap().id.to_string();
        let member = world.service("web").spec.stack.as_ref().unwrap().stack.clone();
        let found = |name: &str| locate(&world.state, name);
        let dotted = format!("{member}_web.2");
        for name in [task.name.clone(), format!("/{}", task.name), dotted.clone(), format!("{dotted}.{}", task.id)] {
            assert_eq!(found(&name).unwrap().task, task.id.to_string(), "{name}");
        }

        for name in [task.id.to_string(), container.clone()] {
            let reply = found(&name).unwrap();
            assert_eq!((reply.node, reply.container), (task.node.unwrap().to_string(), container.clone()), "{name}");
        }

        for name in ["", "x", &format!("{member}_web.3"), &format!("{dotted}.x"), &"y".repeat(1 << 20)] {
            let error = found(name).unwrap_err();
            assert_eq!(error.code(), tonic::Code::NotFound, "{name:.9}");
            assert!(error.message().len() < 400);
        }
    }
}
