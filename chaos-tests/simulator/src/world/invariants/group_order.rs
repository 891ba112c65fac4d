//! A container of a group starts only after the init steps before it have succeeded, and the other containers before it
//! have started. No member outlasts its task.

use std::collections::BTreeSet;

use model::{ContainerId, TaskGroup};

use super::{Invariant, Observation};
use crate::world::{ContainerRecord, Node, World};

/// The containers that no longer hold back later ones, by main container and position in the start order.
#[derive(Debug, Default)]
pub struct GroupOrder(BTreeSet<(ContainerId, usize)>);

/// A container's place in its group.
struct Place {
    main: ContainerId,
    position: usize,
    is_step: bool,
}

impl Invariant for GroupOrder {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        match *observation {
            Observation::Started { node, container } => {
                let Some(Place { main, position, is_step }) = place(&world.nodes[node], container) else {
                    return Ok(());
                };
                if (0..position).any(|earlier| !self.0.contains(&(main, earlier))) {
                    return Err(format!("{} started before its turn", world.nodes[node].containers[&container].name));
                }
                self.0.extend((!is_step).then_some((main, position)));
            }
            Observation::Exited { node, container, code: 0 } => {
                self.0.extend(place(&world.nodes[node], container).map(|it| (it.main, it.position)));
            }
            Observation::Node(node) => check_members_have_tasks(&world.nodes[node])?,
            _ => {}
        }
        Ok(())
    }
}

fn place(node: &Node, id: ContainerId) -> Option<Place> {
    let role = node.containers.get(&id)?.group.as_ref()?;
    let main = role.main(id);
    let group: &TaskGroup = node.containers.get(&main)?.group.as_ref()?.spec()?;

    let order = group.before.iter().map(Some).chain([None]).chain(group.after.iter().map(Some));
    let (position, member) = order.enumerate().find(|(_, it)| it.map(|it| it.name.as_str()) == role.member_name())?;
    Some(Place { main, position, is_step: member.is_some_and(|it| !it.is_sidecar()) })
}

fn check_members_have_tasks(node: &Node) -> Result<(), String> {
    for (id, record) in node.running() {
        let Some(role) = &record.group else { continue };
        if node.containers.get(&role.main(id)).is_none_or(|main| main.status.state.is_terminal()) {
            return Err(format!("{} still runs although its task has ended", record.name));
        }
    }
    Ok(())
}

impl ContainerRecord {
    /// Returns whether `other` is another container of the same task group.
    pub(super) fn shares_group_with(&self, other: &Self) -> bool {
        self.task == other.task && self.member_name() != other.member_name()
    }
}
