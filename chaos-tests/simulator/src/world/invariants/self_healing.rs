//! Once faults stop, every service regains its replicas without an operator, or its status names a true cause.
//!
//! This property holds eventually, so a scenario waits for it. The scenario must keep one node active, and its services
//! must once have had a working release, which fits on any node that has its volumes.

use manager::scheduling::scheduler::schedule;
use model::{Availability, ContainerSpec, Service, SlotKey, Task};

use crate::stacks::{Behaviour, named_volumes};
use crate::world::{Node, World};

/// Describes a service that has not recovered, or returns `None` if all have.
pub fn outage(world: &World) -> Option<String> {
    world.state().services.values().filter(|service| !service.spec.mode.is_job()).find_map(|service| {
        let problem = problem(world, service)?;
        let status = service.update.as_ref().map(|update| &update.message);
        Some(format!("{} has not healed: {problem}; {status:?}; {}", service.spec.name, world.describe_tasks(service)))
    })
}

fn problem(world: &World, service: &Service) -> Option<String> {
    let slots: Vec<SlotKey> = match service.spec.mode.slots() {
        Some(count) => service.slots.numbers(count).map(SlotKey::Slot).collect(),
        None => usable_nodes(world).map(|node| SlotKey::Node(node.id)).collect(),
    };
    for slot in slots {
        let mut tasks = world.state().tasks_in_slot(service.id, slot).filter(|task| task.is_live());
        if !tasks.any(|task| serves(world, task) || awaits_volume(world, task) || awaits_rollback(world, service, task))
        {
            return Some(format!("nothing serves in {slot:?}"));
        }
    }

    if let Some(name) = service.auth_service_names().iter().find(|it| world.state().auth_service(service, it).is_none())
    {
        return Some(format!("its routes need the missing service {name}"));
    }

    let drained = world.nodes.iter().filter(|node| !node.partitioned && !is_active(world, node));
    if let Some((_, record)) = drained.flat_map(Node::running).find(|(_, record)| record.service == service.id) {
        return Some(format!("{} still runs on a drained node", record.name));
    }

    let is_updating = service.update.as_ref().is_some_and(|update| update.state.is_in_progress());
    is_updating.then(|| "its update never ends".into())
}

fn is_active(world: &World, node: &Node) -> bool {
    world.state().nodes.get(&node.id).is_some_and(|known| known.spec.availability == Availability::Active)
}

fn usable_nodes(world: &World) -> impl Iterator<Item = &Node> {
    world.nodes.iter().filter(|node| !node.partitioned && is_active(world, node))
}

fn works(spec: &ContainerSpec) -> bool {
    Behaviour::from_spec(spec) == Behaviour::Serves
}

fn all_work(task: &Task) -> bool {
    works(&task.spec.container) && task.spec.containers().all(|spec| Behaviour::from_spec(spec) != Behaviour::Fails)
}

fn volumes_of(task: &Task) -> impl Iterator<Item = String> {
    task.spec.containers().flat_map(|container| named_volumes(container, task.slot))
}

/// Returns whether the task has a working process, and the managers know it.
fn serves(world: &World, task: &Task) -> bool {
    let mut running = usable_nodes(world).flat_map(Node::running);
    task.status.is_serving()
        && all_work(task)
        && running.any(|(_, record)| record.task == task.id && record.member_name().is_none() && works(&record.spec))
}

/// Returns whether the task's status blames a volume, and no usable node has that volume's data.
fn awaits_volume(world: &World, task: &Task) -> bool {
    let state = world.state();
    volumes_of(task).any(|name| {
        let has_data = |node: &Node| {
            state
                .volumes
                .get(&name, node.id)
                .is_some_and(|copy| copy.id.is_some() && copy.id.as_ref() == node.volume_ids.get(&name))
        };
        !usable_nodes(world).any(has_data)
            && schedule(state).unschedulable.get(&task.id).is_some_and(|reason| reason.contains(&name))
    })
}

/// Returns whether the update is shown as paused, the task's revision cannot work, and that revision has started on the
/// slot's volume.
fn awaits_rollback(world: &World, service: &Service, task: &Task) -> bool {
    let placement = service.placement_for(task.spec_version);
    let fits_nowhere =
        world.state().nodes.values().all(|node| placement.unmet(node).or(service.unmet_grant(node)).is_some());
    let is_broken = fits_nowhere || !all_work(task);

    let stable = &service.stable_spec().container.image;
    let is_written = |name: String| world.last_writers.get(&name).is_some_and(|image| image != stable);
    let has_started = service.started_on(task.slot_key()) == Some(task.spec_version)
        && world.starts.contains_key(&task.spec.container.image);
    service.is_paused() && is_broken && (has_started || volumes_of(task).any(is_written))
}
