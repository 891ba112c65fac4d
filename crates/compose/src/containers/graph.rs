//! The services that a command operates on, and the dependencies between them. Pure.

use std::collections::{BTreeMap, BTreeSet};

use client::projects::ProjectState;
use compose_spec::Project;
use model::{Dependency, ServiceSpec};

/// A set of services and their `depends_on` edges. A `pre_start` step is a separate service, and is selected together
/// with the service that owns it.
#[derive(Debug, Clone, Default)]
pub struct ServiceGraph(BTreeMap<String, Node>);

#[derive(Debug, Clone)]
struct Node {
    owner: String,
    depends_on: BTreeMap<String, Dependency>,
}

impl ServiceGraph {
    /// Returns the graph of these services. Dependencies on other services are dropped.
    pub fn from_specs<'a>(specs: impl IntoIterator<Item = &'a ServiceSpec>) -> Self {
        let node = |spec: &ServiceSpec| Node { owner: spec.owner().to_owned(), depends_on: spec.depends_on.clone() };
        Self(specs.into_iter().map(|spec| (spec.key().to_owned(), node(spec))).collect()).without_dangling_edges()
    }

    /// Returns the graph of all deployed services, for commands that have no Compose file.
    pub fn deployed(view: &ProjectState) -> Self {
        Self::from_specs(view.services.iter().map(|service| &service.spec))
    }

    /// Returns the graph of the enabled services of a Compose file, whether or not they are deployed. Providers are
    /// omitted, and the deployed `pre_start` steps are added.
    pub fn declared(project: &Project, view: &ProjectState) -> Self {
        let mut graph = Self::default();
        for service in project.services().filter(|service| service.node.get("provider").is_none()) {
            // A service that has become an init step may still be deployed on its own.
            if project.main_of(service.name).is_none() || view.service(service.name).is_some() {
                graph.insert(service.name, project.group_dependencies(service));
            }
        }

        let declared = graph.clone();
        let is_step = |key: &str| view.service(key).is_some_and(|service| service.spec.step_of.is_some());
        for spec in view.services.iter().map(|service| &service.spec) {
            let Some(mut node) = declared.0.get(spec.owner()).cloned() else { continue };
            node.depends_on.extend(spec.depends_on.clone().into_iter().filter(|(key, _)| is_step(key)));
            graph.0.insert(spec.key().to_owned(), node);
        }
        graph.without_dangling_edges()
    }

    /// Adds the `deployed` services and their dependencies, which their containers may still need while they stop. A
    /// dependency that would close a cycle is left out.
    pub(crate) fn merged_with(mut self, deployed: Self) -> Self {
        for (key, Node { owner, mut depends_on }) in deployed.0 {
            let known = self.0.get(&key).map(|node| node.depends_on.clone()).unwrap_or_default();
            depends_on.retain(|other, _| !known.contains_key(other) && !self.needs(other).contains(key.as_str()));
            depends_on.extend(known);
            self.0.insert(key, Node { owner, depends_on });
        }
        self
    }

    /// Returns the services that a service depends on, directly or transitively.
    pub(crate) fn needs(&self, key: &str) -> BTreeSet<&str> {
        let mut found = BTreeSet::new();
        let mut pending = Vec::from_iter(self.dependencies(key));
        while let Some((other, _)) = pending.pop() {
            if found.insert(other.as_str()) {
                pending.extend(self.dependencies(other));
            }
        }
        found
    }

    /// Adds a service, or replaces its dependencies.
    pub(crate) fn insert(&mut self, key: &str, depends_on: BTreeMap<String, Dependency>) {
        self.0.insert(key.to_owned(), Node { owner: key.to_owned(), depends_on });
    }

    /// Adds the `deployed` services with these keys, unless it has them. Each waits only until its dependencies have
    /// started.
    pub(crate) fn with_followers(mut self, deployed: &Self, keys: &[String]) -> Self {
        for key in keys {
            let started = deployed.dependencies(key).map(|(on, _)| (on.clone(), Dependency::new(Default::default())));
            self.0.entry(key.clone()).or_insert_with(|| Node { owner: key.clone(), depends_on: started.collect() });
        }
        self.without_dangling_edges()
    }

    fn without_dangling_edges(mut self) -> Self {
        let keys: BTreeSet<String> = self.0.keys().cloned().collect();
        self.0.values_mut().for_each(|node| node.depends_on.retain(|key, _| keys.contains(key)));
        self
    }

    /// Returns whether the graph has a service with this key.
    pub fn contains(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    /// Returns the keys of the named services and of their `pre_start` steps, or all keys if no service is named.
    pub fn keys(&self, named: &[String]) -> Vec<String> {
        let selected = self.0.iter().filter(|(_, node)| named.is_empty() || named.contains(&node.owner));
        selected.map(|(key, _)| key.clone()).collect()
    }

    /// Returns the direct dependencies of a service.
    pub(crate) fn dependencies(&self, key: &str) -> impl Iterator<Item = (&String, &Dependency)> {
        self.0.get(key).into_iter().flat_map(|node| &node.depends_on)
    }

    /// Removes the services with these keys, and the dependencies on them.
    pub(crate) fn without<'a>(mut self, keys: impl IntoIterator<Item = &'a str>) -> Self {
        for key in keys {
            self.0.remove(key);
        }
        self.without_dangling_edges()
    }

    /// Keeps only the named services.
    pub fn only(self, named: &[String]) -> Self {
        self.keep_related(named, |_, _, _| false)
    }

    /// Keeps the named services and the services that they depend on, directly or transitively.
    pub fn with_dependencies(self, named: &[String]) -> Self {
        self.keep_related(named, |graph, kept, other| graph.dependencies(kept).any(|(key, _)| key == other))
    }

    /// Keeps the named services and the services that depend on them, directly or transitively.
    pub fn with_dependents(self, named: &[String]) -> Self {
        self.keep_related(named, |graph, kept, other| graph.dependencies(other).any(|(key, _)| key == kept))
    }

    /// Keeps only the edges with `restart: true`.
    pub fn restart_edges(mut self) -> Self {
        self.0.values_mut().for_each(|node| node.depends_on.retain(|_, on| on.restart));
        self
    }

    fn keep_related(mut self, named: &[String], is_related: impl Fn(&Self, &str, &str) -> bool) -> Self {
        let mut pending = self.keys(named);
        let mut kept: BTreeSet<String> = pending.iter().cloned().collect();
        while let Some(key) = pending.pop() {
            let related = self.0.keys().filter(|other| is_related(&self, &key, other));
            pending.extend(related.filter(|other| kept.insert((*other).clone())).cloned());
        }
        self.0.retain(|key, _| kept.contains(key));
        self.without_dangling_edges()
    }

    /// Groups the keys into levels, each of which depends only on earlier levels. Services blocked by a dependency
    /// cycle form the last level.
    pub(crate) fn levels(&self) -> Vec<Vec<String>> {
        let mut left: BTreeSet<&String> = self.0.keys().collect();
        let mut levels = Vec::new();
        while !left.is_empty() {
            let is_ready = |key: &&String| !self.dependencies(key).any(|(other, _)| left.contains(other));
            let mut level: Vec<String> = left.iter().copied().filter(is_ready).cloned().collect();
            if level.is_empty() {
                level = left.iter().copied().cloned().collect();
            }
            left.retain(|key| !level.contains(key));
            levels.push(level);
        }
        levels
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn graph(edges: &[(&str, &str)]) -> ServiceGraph {
        let mut graph = ServiceGraph::default();
        for (key, others) in edges {
            let on = |other: &str| (other.to_owned(), Dependency::new(Default::default()));
            graph.insert(key, others.split_whitespace().map(on).collect());
        }
        graph
    }

    #[test]
    fn deployed_dependencies_count_unless_the_file_has_reversed_them() {
        let file = graph(&[("a", "b"), ("b", ""), ("c", "a")]);
        let deployed = graph(&[("a", "b"), ("b", "c orphan"), ("c", ""), ("orphan", "")]);
        assert_eq!(file.merged_with(deployed).levels(), [["orphan"], ["b"], ["a"], ["c"]]);
    }

    #[test]
    fn selection_follows_edges_in_the_requested_direction() {
        let mut graph = ServiceGraph::default();
        let on = |key: &str, restart| {
            [(key.to_owned(), Dependency { condition: Default::default(), restart, required: true, skipped: false })]
                .into()
        };
        graph.insert("db", BTreeMap::new());
        graph.insert("api", on("db", true));
        graph.insert("web", on("api", false));
        graph.insert("alone", BTreeMap::new());

        let named = |key: &str| [key.to_owned()];
        assert_eq!(graph.levels(), [vec!["alone", "db"], vec!["api"], vec!["web"]]);
        assert_eq!(graph.clone().with_dependencies(&named("web")).keys(&[]), ["api", "db", "web"]);
        assert_eq!(graph.clone().with_dependents(&named("api")).keys(&[]), ["api", "web"]);
        assert_eq!(graph.clone().restart_edges().with_dependents(&named("db")).keys(&[]), ["api", "db"]);
        assert_eq!(graph.only(&named("api")).levels(), [["api"]]);
    }
}
