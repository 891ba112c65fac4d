//! Task groups: the init steps and sidecars that run with a task's main container.

use std::collections::BTreeMap;

use crate::model::{
    ConfigFile, ContainerPhase, ContainerSpec, ContainerStatus, Mount, Reservations, SecretFile, ServiceSpec, TaskSpec,
    TaskStatus,
};

/// The containers that each task of a service runs besides its main container. They share its network namespace,
/// hostname and scratch volumes.
///
/// A group's containers start one after another and stop in the reverse order. Each waits until the previous one has
/// started or, if that is an init step, has succeeded.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TaskGroup {
    /// The members that start before the main container, in order.
    pub before: Vec<GroupMember>,
    /// The sidecars that start after the main container, in order.
    pub after: Vec<GroupMember>,
    /// Whether those in `after` wait until the main container is healthy.
    pub awaits_main_health: bool,
    /// Whether the group stops like a pod: all `pre_stop` hooks overlap, and the completing sidecars and those in
    /// `after` stop at the same time as the main container.
    pub stops_together: bool,
}

/// An init step or a sidecar.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct GroupMember {
    /// The member's key under `services:`. It is unique in the stack.
    pub name: String,
    pub role: MemberRole,
    /// Whether the next container waits until this sidecar is healthy.
    pub is_health_awaited: bool,
    pub container: ContainerSpec,
}

/// Whether a member of a group runs to completion or keeps running.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum MemberRole {
    /// Runs to completion.
    InitStep,
    /// Runs for as long as the task does.
    #[default]
    Sidecar,
    /// A sidecar that runs until it succeeds. The task is not complete before that.
    CompletingSidecar,
}

/// The statuses of the containers of a task's members, by the members' names. Their `attachments` are empty.
pub type MemberStatuses = BTreeMap<String, ContainerStatus>;

impl TaskGroup {
    /// Returns the members in the order in which they start.
    pub fn members(&self) -> impl Iterator<Item = &GroupMember> + Clone {
        self.before.iter().chain(&self.after)
    }

    /// Like [`members`](Self::members), for changing them.
    pub fn members_mut(&mut self) -> impl Iterator<Item = &mut GroupMember> {
        self.before.iter_mut().chain(&mut self.after)
    }

    /// Returns the members that can change files which outlast them, or which another container reads.
    pub(crate) fn writers(&self) -> impl Iterator<Item = &GroupMember> {
        let is_writable = |mount: &crate::model::Mount| {
            !mount.read_only && !matches!(mount.source, crate::model::MountSource::Tmpfs { .. })
        };
        self.members().filter(move |member| member.container.mounts.iter().any(is_writable))
    }

    /// Returns the member with this name.
    pub fn member(&self, name: &str) -> Option<&GroupMember> {
        self.members().find(|member| member.name == name)
    }

    /// Returns the sidecars in the order in which they start.
    pub fn sidecars(&self) -> impl Iterator<Item = &GroupMember> + Clone {
        self.members().filter(|member| member.is_sidecar())
    }
}

impl GroupMember {
    /// Returns whether the member runs at the same time as the main container.
    pub fn is_sidecar(&self) -> bool {
        self.role != MemberRole::InitStep
    }

    /// Returns whether the member is a sidecar that runs until it succeeds.
    pub fn is_completing(&self) -> bool {
        self.role == MemberRole::CompletingSidecar
    }

    /// Returns the role and the name for messages, such as `sidecar proxy`.
    pub fn describe(&self) -> String {
        format!("{} {}", self.role.as_str(), self.name)
    }
}

impl MemberRole {
    /// Returns the role's name in messages.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::InitStep => "init step",
            Self::Sidecar => "sidecar",
            Self::CompletingSidecar => "completing sidecar",
        }
    }
}

/// Implements the queries that cover all containers, for a spec with the fields `container` and `group`.
macro_rules! impl_group_queries {
    ($spec:ty) => {
        impl $spec {
            /// Returns the main container, followed by those of the group's members.
            pub fn containers(&self) -> impl Iterator<Item = &ContainerSpec> + Clone {
                std::iter::once(&self.container).chain(self.group.members().map(|member| &member.container))
            }

            /// Returns the mounts of all containers. Several of them may have the same volume.
            pub fn mounts(&self) -> impl Iterator<Item = &Mount> + Clone {
                self.containers().flat_map(|container| &container.mounts)
            }

            /// Returns the highest total `cost` of containers that run together: the main container with all sidecars,
            /// or an init step with the sidecars before it.
            pub fn peak(&self, cost: impl Fn(&ContainerSpec) -> u64) -> u64 {
                let mut sidecars = 0_u64;
                let mut highest = 0_u64;
                for member in self.group.members() {
                    let total = sidecars.saturating_add(cost(&member.container));
                    highest = highest.max(total);
                    if member.is_sidecar() {
                        sidecars = total;
                    }
                }
                highest.max(sidecars.saturating_add(cost(&self.container)))
            }

            /// Returns the [`peak`](Self::peak) of each reserved resource.
            pub fn reservations(&self) -> Reservations {
                let kinds = self.containers().flat_map(|it| it.resources.reservations.generic.keys());
                let count = |kind: &str| self.peak(|it| it.resources.reservations.generic.get(kind).map_or(0, |n| *n));
                Reservations {
                    nano_cpus: self.peak(|it| it.resources.reservations.nano_cpus),
                    memory: self.peak(|it| it.resources.reservations.memory),
                    generic: kinds.map(|kind| (kind.clone(), count(kind))).collect(),
                }
            }
        }
    };
}

impl_group_queries!(ServiceSpec);
impl_group_queries!(TaskSpec);

impl ServiceSpec {
    /// Like [`containers`](Self::containers), for changing them.
    pub fn containers_mut(&mut self) -> impl Iterator<Item = &mut ContainerSpec> {
        std::iter::once(&mut self.container).chain(self.group.members_mut().map(|member| &mut member.container))
    }

    /// Returns the secrets of all containers.
    pub fn secret_files(&self) -> impl Iterator<Item = &SecretFile> + Clone {
        self.containers().flat_map(|container| &container.secrets)
    }

    /// Returns the configs of all containers.
    pub fn config_files(&self) -> impl Iterator<Item = &ConfigFile> + Clone {
        self.containers().flat_map(|container| &container.configs)
    }

    /// Returns the image that each container runs.
    pub fn container_images(&self) -> impl Iterator<Item = &str> + Clone {
        self.containers().map(|container| container.image.as_str())
    }

    /// Returns whether both specs have the same main container and the same group.
    pub fn has_same_containers(&self, other: &Self) -> bool {
        self.container == other.container && self.group == other.group
    }
}

impl TaskStatus {
    /// Returns the status of the main container, followed by those of the members.
    pub fn containers(&self) -> impl Iterator<Item = &ContainerStatus> + Clone {
        self.container.iter().chain(self.members.values())
    }

    /// Returns the highest number of restarts of any container.
    pub fn restart_count(&self) -> u32 {
        self.containers().map(|container| container.restart_count).max().unwrap_or(0)
    }

    /// Returns whether an init step or a sidecar runs, or waits for its restart.
    pub fn has_active_member(&self) -> bool {
        use ContainerPhase::{Paused, Restarting, Running};
        self.members.values().any(|member| matches!(member.phase, Running | Paused | Restarting))
    }
}
