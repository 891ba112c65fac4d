//! Simulated users who deploy, update, scale, stop, start, restart and remove stacks. They do not retry failed
//! requests.

use std::collections::BTreeSet;

use manager::state::{ApplyStack, Command, IdSource, IntentAction, Recreate};
use model::{Availability, NodeId, NodeSpec, TaskId};

use super::World;
use crate::event::{Author, Event};
use crate::stacks;

const NAMES: [&str; 3] = ["shop", "blog", "jobs"];
/// The maximum number of users. Beyond this, larger clusters get larger services instead.
const MAX_USERS: u32 = 16;

impl World {
    fn user_count(&self) -> u32 {
        self.scale_factor().min(MAX_USERS)
    }

    pub(super) fn user_action(&mut self) {
        if !self.chaos {
            return;
        }

        let delay = self.random.millis(500, 6000) / self.user_count();
        self.queue.after(delay, Event::User);
        if self.manager.state.volumes.values().next().is_some() && self.random.chance(30) {
            self.move_random_volume();
        }
        if self.random.chance(10) {
            return self.update_random_node();
        }

        let kind = self.random.pick(&NAMES).unwrap_or_default();
        let number = self.random.below(self.user_count().into());
        let name = &format!("{kind}{number}");
        let command = match self.random.below(10) {
            _ if !self.stacks.contains_key(name) => {
                self.generate_stack(name);
                self.apply_stack(name, Recreate::Changed)
            }
            0..3 => {
                if let Some(stack) = self.stacks.get_mut(name) {
                    stacks::change(stack, &mut self.random);
                }
                self.apply_stack(name, Recreate::Changed)
            }
            3 => self.apply_stack(name, Recreate::Force),
            4 => {
                self.stacks.remove(name);
                Some(Command::RemoveStack { stack: name.into(), services: Vec::new() })
            }
            5 => {
                self.generate_stack(name);
                self.apply_stack(name, Recreate::Changed)
            }
            6..8 => self.intent_command(IntentAction::Stop),
            8 => self.intent_command(IntentAction::Start),
            _ => self.intent_command(IntentAction::Restart),
        };
        if let Some(command) = command {
            self.propose(Author::User, vec![command]);
        }
    }

    fn generate_stack(&mut self, name: &str) {
        let users = self.user_count();
        let stack = stacks::stack(name, users, &mut self.random);
        self.stacks.insert(name.into(), stack);
    }

    /// Simulates an operator who changes the availability or the zone label of a random node.
    fn update_random_node(&mut self) {
        let nodes: Vec<NodeId> = self.manager.state.nodes.keys().copied().collect();
        if self.random.chance(40) {
            let zone = self.random.pick(&["a", "b"]).unwrap_or_default().to_owned();
            let labels = [("zone".to_owned(), zone)];
            return self.random.pick(&nodes).into_iter().for_each(|node| {
                self.update_node(node, |spec| spec.labels = labels.clone().into());
            });
        }

        let availability = self.random.pick(&[Availability::Active, Availability::Pause, Availability::Drain]);
        if let (Some(node), Some(availability)) = (self.random.pick(&nodes), availability) {
            self.set_availability(node, availability);
        }
    }

    pub(crate) fn set_availability(&mut self, node: NodeId, availability: Availability) {
        self.update_node(node, |spec| spec.availability = availability);
    }

    fn update_node(&mut self, node: NodeId, change: impl FnOnce(&mut NodeSpec)) {
        let Some(known) = self.manager.state.nodes.get(&node) else { return };
        let mut spec = known.spec.clone();
        let expected_version = known.meta.version;
        change(&mut spec);
        self.commit(Author::User, vec![Command::UpdateNode { node, spec, expected_version }]);
    }

    fn apply_stack(&mut self, name: &str, recreate: Recreate) -> Option<Command> {
        let stack = stacks::scaled(self.stacks.get(name)?.clone(), self.scale_factor() / self.user_count());
        let start_stopped = self.random.chance(70);
        let ids = IdSource::new(self.random.next_u128());

        // Some deployments find that the second replicas run an old image.
        let state = &self.manager.state;
        let tasks = state.services_of_stack(name).flat_map(|service| state.tasks_of(service.id));
        let stale_tasks = tasks.filter(|task| task.slot == 2 && !start_stopped).map(|task| task.id).collect();
        Some(Command::ApplyStack(Box::new(ApplyStack {
            stack,
            recreate,
            remove_orphans: true,
            start_stopped,
            no_start: false,
            force: Vec::new(),
            stale_tasks,
            orphans: Vec::new(),
            deferred: Vec::new(),
            renew_volumes: false,
            keep_replicas: Vec::new(),
            expected_version: None,
            ids,
        })))
    }

    /// Returns a command that applies `action` to one random task, or to all tasks of its service.
    fn intent_command(&mut self, action: IntentAction) -> Option<Command> {
        let all: Vec<TaskId> = self.manager.state.tasks.in_order().map(|task| task.id).collect();
        let task = self.random.pick(&all)?;
        let service = self.manager.state.tasks.get(&task)?.service;
        let tasks = match self.random.chance(50) {
            true => vec![task],
            false => self.manager.state.tasks_of(service).map(|task| task.id).collect(),
        };
        Some(Command::SetIntent { tasks, action, ids: IdSource::new(self.random.next_u128()) })
    }

    /// Removes all stacks.
    pub fn remove_everything(&mut self) {
        let stacks: BTreeSet<String> = self
            .manager
            .state
            .services
            .values()
            .filter_map(|service| service.spec.stack.as_ref().map(|member| member.stack.clone()))
            .collect();
        for stack in stacks {
            self.commit(Author::User, vec![Command::RemoveStack { stack, services: Vec::new() }]);
        }
    }
}
