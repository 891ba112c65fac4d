//! Finds the services that run inside the tasks of another service, as its sidecars or init steps.

use std::collections::BTreeMap;

use model::{Dependency, DependencyCondition, TaskGroup};

use crate::node::{Map, Node};
use crate::project::Project;
use crate::service::{Service, dependency};

/// The attribute that makes a service an init step.
pub const INIT_STEP: &str = "x-orca-init-step";

/// The main service of each member, by the member's key.
pub type Mains = BTreeMap<String, String>;

/// Returns whether a service asks to be an init step.
pub fn is_init_step(service: &Node) -> bool {
    service.get(INIT_STEP).and_then(Node::scalar_text).as_deref() == Some("true")
}

/// Finds the members in a canonical model. Only a stack has sidecars. A service that joins a member belongs to the same
/// group, and services that join each other in a cycle form no group.
pub fn find(model: &Node, is_stack: bool) -> Mains {
    let runnable = |name: &str| model.get_path(&["services", name]).filter(|node| node.get("provider").is_none());
    let joined = |name: &String| {
        let service = runnable(name).filter(|node| is_stack || is_init_step(node))?;
        let other = service.get("network_mode")?.as_str()?.strip_prefix("service:")?;
        (service.entries("networks").next().is_none() && runnable(other).is_some()).then(|| other.to_owned())
    };

    let with_main = |name: &String| {
        let last = std::iter::successors(joined(name), joined).take(TaskGroup::MAX_MEMBERS + 1).last()?;
        joined(&last).is_none().then(|| (name.clone(), last))
    };
    model.entries("services").filter_map(|(name, _)| with_main(name)).collect()
}

impl Project {
    pub(crate) fn set_groups(&mut self, mains: Mains) {
        for (member, main) in &mains {
            self.members.entry(main.clone()).or_default().push(member.clone());
        }
        self.mains = mains;
    }

    /// Returns the service in whose tasks `name` runs, or `None` if `name` is not a sidecar or an init step.
    pub fn main_of(&self, name: &str) -> Option<&str> {
        self.mains.get(name).map(String::as_str)
    }

    /// Returns the enabled sidecars and init steps of a service, sorted by name.
    pub(crate) fn members_of(&self, main: &str) -> Vec<Service<'_>> {
        self.members.get(main).into_iter().flatten().filter_map(|name| self.service(name)).collect()
    }

    /// Returns what a service and its members depend on outside their group. A main service stands for its members.
    pub fn group_dependencies(&self, main: Service) -> BTreeMap<String, Dependency> {
        self.outer_dependencies(main).into_iter().map(|(name, node)| (name, dependency(&node))).collect()
    }

    /// Like [`group_dependencies`](Self::group_dependencies), but returns the entries of `depends_on`.
    pub(crate) fn outer_dependencies(&self, main: Service) -> Map {
        let strictness = |node: &Node| {
            let Dependency { condition, required, restart, .. } = dependency(node);
            (condition != DependencyCondition::ServiceStarted, required, restart)
        };

        let mut found = Map::new();
        let group = std::iter::once(main).chain(self.members_of(main.name));
        for (name, entry) in group.flat_map(|service| service.map("depends_on")) {
            let target = self.main_of(name).unwrap_or(name);
            if target == main.name {
                continue;
            }

            let mut entry = entry.clone();
            if target != name && !self.can_stand_in(target, name, dependency(&entry).condition) {
                entry.remove_path(&["condition"]);
            }
            if found.get(target).is_none_or(|other| strictness(other) < strictness(&entry)) {
                found.insert(target.to_owned(), entry);
            }
        }
        found
    }

    /// Returns whether `main` can meet a condition on its `member`. If not, dependents wait for it to start.
    fn can_stand_in(&self, main: &str, member: &str, condition: DependencyCondition) -> bool {
        if condition == DependencyCondition::ServiceHealthy {
            let has = |key: &str| self.service(main).is_some_and(|service| service.node.get(key).is_some());
            return has("healthcheck") || has("x-orca-probes");
        }
        self.service(member).is_some_and(|service| !is_init_step(service.node))
    }
}
