//! A container's place in a task group.

use std::sync::Arc;

use model::{ContainerId, Mount, NetworkMode, TaskGroup};

use super::ContainerRecord;

/// Separates the network namespaces of rounds from those of runs, so that the end of a run never removes one.
const FIRST_ROUND_SANDBOX: u64 = 1 << 32;

/// The part that a container has in its task's group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupRole {
    /// The main container. It has the members' expanded specs, so they can be created again without a manager.
    Main(Arc<TaskGroup>),
    /// An init step or a sidecar.
    Member { main: ContainerId, name: String },
}

impl GroupRole {
    /// Returns the role of a task's own container, or `None` if the task has no members.
    pub fn main_of(group: &TaskGroup) -> Option<Self> {
        (!group.is_empty()).then(|| Self::Main(Arc::new(group.clone())))
    }

    /// Returns the ID of the main container, for the container `own` that has this role.
    pub fn main(&self, own: ContainerId) -> ContainerId {
        match self {
            Self::Main(_) => own,
            Self::Member { main, .. } => *main,
        }
    }

    /// Returns the members of a main container.
    pub fn spec(&self) -> Option<&TaskGroup> {
        match self {
            Self::Main(group) => Some(group),
            Self::Member { .. } => None,
        }
    }

    /// Returns the name of a member.
    pub fn member_name(&self) -> Option<&str> {
        match self {
            Self::Main(_) => None,
            Self::Member { name, .. } => Some(name),
        }
    }
}

/// Returns the number that names the network namespace of a group's round.
pub fn round_sandbox(round: u64) -> u64 {
    FIRST_ROUND_SANDBOX.saturating_add(round)
}

impl ContainerRecord {
    /// Returns the ID of the group's main container, or the container's own ID outside a group.
    pub fn group_main(&self) -> ContainerId {
        self.group.as_ref().map_or(self.id, |role| role.main(self.id))
    }

    /// Returns the members of a main container.
    pub fn group_spec(&self) -> Option<&TaskGroup> {
        self.group.as_ref()?.spec()
    }

    /// Returns the name of an init step or a sidecar.
    pub fn member_name(&self) -> Option<&str> {
        self.group.as_ref()?.member_name()
    }

    /// Returns whether this is an init step or a sidecar.
    pub fn is_member(&self) -> bool {
        self.member_name().is_some()
    }

    /// Returns the container's mounts and, for a main container, those of its members.
    pub fn group_mounts(&self) -> impl Iterator<Item = &Mount> + Clone {
        let members = self.group_spec().into_iter().flat_map(|group| group.members());
        self.spec.mounts.iter().chain(members.flat_map(|member| &member.container.mounts))
    }

    /// Returns whether the container runs in a network namespace that belongs to its group. A group that uses the
    /// network of the host or of another container has none.
    pub fn uses_group_network(&self) -> bool {
        match (&self.group, &self.network) {
            (Some(GroupRole::Main(_)), NetworkMode::None | NetworkMode::Networks(_)) => true,
            (Some(GroupRole::Member { main, .. }), NetworkMode::Container(owner)) => *owner == main.to_string(),
            _ => false,
        }
    }

    /// Returns whether each run joins a network namespace that exists already.
    pub fn joins_network(&self) -> bool {
        self.network.is_shared() || self.uses_group_network()
    }

    /// Returns the number that names the network namespace of the container's run `generation`.
    pub fn sandbox_number(&self, generation: u64) -> u64 {
        self.lifecycle.round.filter(|round| round.number > 0).map_or(generation, |round| round_sandbox(round.number))
    }
}
