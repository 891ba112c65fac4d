//! Runs the init steps and sidecars of tasks.

use agent::record::GroupRole;
use agent::task::{DesiredState, Event as TaskEvent, StateMachine};
use agent::worker::{Group, GroupAction, member_spec};
use model::{ContainerId, ContainerSpec, RunRequest, TaskGroup, TaskStatus};

use super::World;
use super::node::{ContainerRecord, Node, policy};

impl ContainerRecord {
    /// Returns the name of an init step or a sidecar.
    pub fn member_name(&self) -> Option<&str> {
        self.group.as_ref()?.member_name()
    }

    /// Returns the container's spec and, for a main container, those of its members.
    pub fn group_specs(&self) -> impl Iterator<Item = &ContainerSpec> {
        let members = self.group_spec().into_iter().flat_map(|group| group.members());
        std::iter::once(&self.spec).chain(members.map(|member| &member.container))
    }

    pub(super) fn group_spec(&self) -> Option<&TaskGroup> {
        self.group.as_ref()?.spec()
    }

    pub(super) fn is_member_of(&self, id: ContainerId) -> bool {
        matches!(self.group, Some(GroupRole::Member { main, .. }) if main == id)
    }
}

impl Node {
    fn group_actions(&self, main: ContainerId) -> Option<Vec<GroupAction>> {
        let find = |name: &str| {
            let mut members = self.containers.iter().filter(|(_, record)| record.is_member_of(main));
            let (id, _) = members.find(|(_, record)| record.member_name() == Some(name))?;
            Some((*id, self.daemon.machines.get(id)?))
        };
        let spec = self.containers.get(&main)?.group_spec()?;
        Some(Group::new(spec, self.daemon.machines.get(&main)?, find).next_actions())
    }
}

impl World {
    /// Lets the members of `main` follow it. Does nothing for any other container.
    pub(super) fn advance_group(&mut self, node: usize, main: ContainerId) {
        if std::mem::replace(&mut self.nodes[node].daemon.defers_groups, true) {
            return;
        }

        let is_stable = (0..Group::MAX_PASSES).any(|_| !self.step_group(node, main));
        self.nodes[node].daemon.defers_groups = false;
        if !is_stable {
            self.record_violation(format!("the group of container {} keeps changing", main.short()));
        }
    }

    /// Returns whether the group had to change.
    fn step_group(&mut self, node: usize, main: ContainerId) -> bool {
        let actions = self.nodes[node].group_actions(main).unwrap_or_default();
        let has_changed = !actions.is_empty();
        for action in actions {
            match action {
                GroupAction::Create(name) => self.create_member(node, main, name),
                GroupAction::Main(event) => self.on_container_event(node, main, TaskEvent::Main(event)),
                GroupAction::Member(id, event) => self.on_container_event(node, id, event),
            }
        }
        has_changed
    }

    fn create_member(&mut self, node: usize, main: ContainerId, name: String) {
        let id = self.new_container_id();
        let agent = &mut self.nodes[node];
        let Some(owner) = agent.containers.get(&main) else { return };
        let Some(member) = owner.group_spec().and_then(|group| group.member(&name)) else { return };

        let spec = member_spec(member);
        let machine = StateMachine::new(policy(&spec, None), DesiredState::Ready);
        let record = ContainerRecord {
            name: member.container_name(&owner.name),
            group: Some(GroupRole::Member { main, name }),
            spec,
            intent: RunRequest::default(),
            persisted: machine.save(),
            status: TaskStatus::default(),
            networks: Vec::new(),
            addresses: Vec::new(),
            ports: Vec::new(),
            must_listen: false,
            is_job: false,
            runs: 0,
            requested_runs: 0,
            ..owner.clone()
        };

        agent.containers.insert(id, record);
        agent.daemon.machines.insert(id, machine);
        self.on_container_event(node, id, TaskEvent::Tick);
    }
}
