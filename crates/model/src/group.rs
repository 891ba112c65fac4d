//! Task groups: the init steps and sidecars that run with a task's main container (ADR 129).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{ContainerSpec, ContainerStatus, ServiceSpec, TaskSpec};

/// The containers that each task of a service runs besides its main container. They share its network namespace,
/// hostname and scratch volumes.
///
/// A group's containers start one after another and stop in the reverse order. Each waits until the previous one has
/// started or, if that is an init step, has succeeded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskGroup {
    /// The members that start before the main container, in order.
    pub before: Vec<GroupMember>,
    /// The sidecars that start after the main container, in order.
    pub after: Vec<GroupMember>,
    /// Whether those in `after` wait until the main container is healthy.
    pub awaits_main_health: bool,
}

/// An init step or a sidecar.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupMember {
    /// The member's key under `services:`. It is unique in the stack.
    pub name: String,
    pub role: MemberRole,
    /// Whether the next container waits until this sidecar is healthy.
    pub is_health_awaited: bool,
    pub container: ContainerSpec,
}

/// Whether a member of a group runs to completion or keeps running.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MemberRole {
    /// Runs to completion.
    InitStep,
    /// Runs for as long as the task does.
    #[default]
    Sidecar,
}

/// The statuses of the containers of a task's members, by the members' names. Their `attachments` are empty.
pub type MemberStatuses = BTreeMap<String, ContainerStatus>;

impl TaskGroup {
    /// The maximum number of members.
    pub const MAX_MEMBERS: usize = 32;

    /// Returns whether the tasks have only their main container.
    pub fn is_empty(&self) -> bool {
        self.before.is_empty() && self.after.is_empty()
    }

    /// Returns the members in the order in which they start.
    pub fn members(&self) -> impl Iterator<Item = &GroupMember> + Clone {
        self.before.iter().chain(&self.after)
    }

    /// Like [`members`](Self::members), for changing them.
    pub fn members_mut(&mut self) -> impl Iterator<Item = &mut GroupMember> {
        self.before.iter_mut().chain(&mut self.after)
    }
}

impl ServiceSpec {
    /// Returns the main container, followed by those of the group's members.
    pub fn containers(&self) -> impl Iterator<Item = &ContainerSpec> + Clone {
        std::iter::once(&self.container).chain(self.group.members().map(|member| &member.container))
    }

    /// Like [`containers`](Self::containers), for changing them.
    pub fn containers_mut(&mut self) -> impl Iterator<Item = &mut ContainerSpec> {
        std::iter::once(&mut self.container).chain(self.group.members_mut().map(|member| &mut member.container))
    }
}

impl TaskSpec {
    /// Returns the main container, followed by those of the group's members.
    pub fn containers(&self) -> impl Iterator<Item = &ContainerSpec> + Clone {
        std::iter::once(&self.container).chain(self.group.members().map(|member| &member.container))
    }

    /// Like [`containers`](Self::containers), for changing them.
    pub fn containers_mut(&mut self) -> impl Iterator<Item = &mut ContainerSpec> {
        std::iter::once(&mut self.container).chain(self.group.members_mut().map(|member| &mut member.container))
    }
}
