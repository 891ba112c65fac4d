//! Task groups: the init steps and sidecars that run with a task's main container.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    ConfigFile, ContainerPhase, ContainerSpec, ContainerStatus, Health, IpcMode, Mount, MountSource, PidMode,
    Reservations, SecretFile, ServiceSpec, Task, TaskSpec, TaskStatus,
};

/// The label of a member's container. Its value is the member's name.
pub const GROUP_MEMBER_LABEL: &str = "orca.group.member";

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
    /// Whether the group stops like a pod: all `pre_stop` hooks overlap, and the completing sidecars and those in
    /// `after` stop at the same time as the main container.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stops_together: bool,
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
    /// A sidecar that runs until it succeeds. The task is not complete before that.
    CompletingSidecar,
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

    /// Returns the members that can change files which outlast them, or which another container reads.
    pub(crate) fn writers(&self) -> impl Iterator<Item = &GroupMember> {
        let is_writable =
            |mount: &crate::Mount| !mount.read_only && !matches!(mount.source, crate::MountSource::Tmpfs { .. });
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

    /// Returns the name of the member's container in the task with this name.
    pub fn container_name(&self, task_name: &str) -> String {
        format!("{task_name}.{}", self.name)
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

            /// Like [`containers`](Self::containers), for changing them.
            pub fn containers_mut(&mut self) -> impl Iterator<Item = &mut ContainerSpec> {
                std::iter::once(&mut self.container).chain(self.group.members_mut().map(|member| &mut member.container))
            }

            /// Returns the mounts of all containers. Several of them may have the same volume.
            pub fn mounts(&self) -> impl Iterator<Item = &Mount> + Clone {
                self.containers().flat_map(|container| &container.mounts)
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

            /// Returns the total grace period of the containers, which stop one after another.
            pub fn stop_grace(&self) -> Duration {
                Duration::from_nanos(self.peak(|it| u64::try_from(it.stop_grace().as_nanos()).unwrap_or(u64::MAX)))
            }
        }
    };
}

impl_group_queries!(ServiceSpec);
impl_group_queries!(TaskSpec);

impl ServiceSpec {
    /// Returns whether both specs have the same main container and the same group.
    pub fn has_same_containers(&self, other: &Self) -> bool {
        self.container == other.container && self.group == other.group
    }

    /// Checks the number, names and order of the group's members.
    ///
    /// # Errors
    /// Describes the first violation.
    pub fn validate_group(&self) -> Result<(), String> {
        let count = self.group.members().count();
        if count > TaskGroup::MAX_MEMBERS {
            return Err(format!(
                "{count} sidecars and init steps are too many: use at most {}",
                TaskGroup::MAX_MEMBERS
            ));
        }

        let mut names = BTreeSet::from(["", self.key()]);
        for member in self.group.members() {
            crate::check_object_name("container", &member.container_name(&self.name)).map_err(|it| it.to_string())?;
            if !names.insert(member.name.as_str()) {
                return Err(format!("{}: give each container of the task its own name", member.describe()));
            }
            if member.container.origin().is_some() {
                return Err(format!("{}: remove the label that is reserved for `service run`", member.describe()));
            }
        }

        let late = self.group.after.iter().find(|member| member.role != MemberRole::Sidecar);
        late.map_or(Ok(()), |step| Err(format!("{} must start before the main container", step.describe())))
    }
}

impl ContainerSpec {
    /// Stops sharing namespaces and volumes with each `service:KEY` whose key is selected.
    pub fn stop_sharing_with(&mut self, is_selected: impl Fn(&str) -> bool) {
        let is_meant = |target: &str| target.strip_prefix("service:").is_some_and(&is_selected);
        if matches!(&self.pid, PidMode::Container(target) if is_meant(target)) {
            self.pid = PidMode::Private;
        }
        if matches!(&self.ipc, IpcMode::Container(target) if is_meant(target)) {
            self.ipc = IpcMode::Private;
        }
        self.mounts.retain(|it| !matches!(&it.source, MountSource::VolumesOf { container } if is_meant(container)));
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

impl Task {
    /// Returns the members that have a container, in the order in which they start.
    pub fn member_statuses(&self) -> impl Iterator<Item = (&GroupMember, &ContainerStatus)> {
        self.spec.group.members().filter_map(|member| Some((member, self.status.members.get(&member.name)?)))
    }

    /// Returns the first member that is unhealthy, has been restarted, or has failed to complete.
    pub fn failing_member(&self) -> Option<(&GroupMember, &ContainerStatus)> {
        self.member_statuses().find(|(member, status)| {
            let has_failed = member.role != MemberRole::Sidecar && status.exit_code.is_some_and(|code| code != 0);
            has_failed || status.restart_count > 0 || status.health == Health::Unhealthy
        })
    }
}

#[cfg(test)]
mod tests {
    use super::MemberRole::{InitStep, Sidecar};
    use super::*;

    fn member(name: &str, role: MemberRole, memory: u64) -> GroupMember {
        let mut member = GroupMember { name: name.into(), role, ..GroupMember::default() };
        member.container.resources.reservations.memory = memory;
        member
    }

    fn web(before: Vec<GroupMember>, after: Vec<GroupMember>) -> ServiceSpec {
        let group = TaskGroup { before, after, ..TaskGroup::default() };
        ServiceSpec { name: "web".into(), group, ..ServiceSpec::default() }
    }

    #[test]
    fn only_containers_that_run_together_are_added_up() {
        let mut spec = web(vec![member("a", Sidecar, 1), member("b", InitStep, 100)], vec![member("c", Sidecar, 10)]);
        assert_eq!(spec.reservations().memory, 101);
        assert_eq!(spec.stop_grace(), Duration::from_secs(30));

        spec.container.resources.reservations.memory = 1000;
        assert_eq!(spec.reservations().memory, 1011);
    }

    #[test]
    fn malformed_groups_are_rejected() {
        let check =
            |name: &str, role| web(vec![member("a", InitStep, 0)], vec![member(name, role, 0)]).validate_group();
        assert_eq!(check("b", Sidecar), Ok(()));
        assert!(check("b", InitStep).is_err());
        assert!(check("b", MemberRole::CompletingSidecar).is_err());
        for name in ["", "a", "web", "../b"] {
            assert!(check(name, Sidecar).is_err(), "{name}");
        }

        let many = (0..=TaskGroup::MAX_MEMBERS).map(|index| member(&index.to_string(), Sidecar, 0));
        assert!(web(many.collect(), Vec::new()).validate_group().is_err());
    }

    #[test]
    fn differences_name_the_member_without_its_values() {
        let before = web(vec![member("a", InitStep, 0), member("b", Sidecar, 0)], Vec::new());
        let mut after = web(Vec::new(), vec![member("b", Sidecar, 0)]);
        after.group.after[0].container.env.insert("PASSWORD".into(), "tiger".into());

        let found = before.differences(&after);
        let keys = Vec::from_iter(found.iter().map(|difference| &*difference.key));
        assert_eq!(keys, ["init step a", "b.environment", "start order"]);
        assert!(!format!("{found:?}").contains("tiger"));
    }
}
