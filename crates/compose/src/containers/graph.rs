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
        self.needed_by([key])
    }

    /// Returns the services that any of `keys` depends on, directly or transitively.
    fn needed_by<'a>(&self, keys: impl IntoIterator<Item = &'a str>) -> BTreeSet<&str> {
        let direct = |key: &str| Vec::from_iter(self.dependencies(key).map(|(other, _)| other.as_str()));
        reachable(keys.into_iter().flat_map(direct).collect(), direct)
    }

    /// Returns the services that depend on any of `keys`, directly or transitively.
    pub(crate) fn needing<'a>(&self, keys: impl IntoIterator<Item = &'a str>) -> BTreeSet<&str> {
        let dependents = self.dependents();
        let direct = |key: &str| dependents.get(key).cloned().unwrap_or_default();
        reachable(keys.into_iter().flat_map(direct).collect(), direct)
    }

    /// Returns the services that depend directly on each service.
    fn dependents(&self) -> BTreeMap<&str, Vec<&str>> {
        let mut dependents: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (key, node) in &self.0 {
            for other in node.depends_on.keys() {
                dependents.entry(other).or_default().push(key);
            }
        }
        dependents
    }

    /// Returns whether `other` has every direct dependency of this graph.
    pub(crate) fn is_covered_by(&self, other: &Self) -> bool {
        let has = |key: &str, on: &String| other.0.get(key).is_some_and(|node| node.depends_on.contains_key(on));
        self.0.iter().all(|(key, node)| node.depends_on.keys().all(|on| has(key, on)))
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
    pub(crate) fn dependencies<'a>(
        &'a self,
        key: &str,
    ) -> impl Iterator<Item = (&'a String, &'a Dependency)> + use<'a> {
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
        self.keep_related(named, |_, _| BTreeSet::new())
    }

    /// Keeps the named services and the services that they depend on, directly or transitively.
    pub fn with_dependencies(self, named: &[String]) -> Self {
        self.keep_related(named, |graph, keys| graph.needed_by(keys.iter().map(String::as_str)))
    }

    /// Keeps the named services and the services that depend on them, directly or transitively.
    pub fn with_dependents(self, named: &[String]) -> Self {
        self.keep_related(named, |graph, keys| graph.needing(keys.iter().map(String::as_str)))
    }

    /// Keeps only the edges with `restart: true`.
    pub fn restart_edges(mut self) -> Self {
        self.0.values_mut().for_each(|node| node.depends_on.retain(|_, on| on.restart));
        self
    }

    fn keep_related(mut self, named: &[String], related: for<'a> fn(&'a Self, &[String]) -> BTreeSet<&'a str>) -> Self {
        let keys = self.keys(named);
        let mut kept = BTreeSet::from_iter(related(&self, &keys).into_iter().map(str::to_owned));
        kept.extend(keys);

        self.0.retain(|key, _| kept.contains(key));
        self.without_dangling_edges()
    }

    /// Groups the keys into levels, each of which depends only on earlier levels. Services blocked by a dependency
    /// cycle form the last level.
    pub(crate) fn levels(&self) -> Vec<Vec<String>> {
        let dependents = self.dependents();
        let count = |node: &Node| node.depends_on.keys().filter(|other| self.contains(other)).count();
        let mut waiting = BTreeMap::from_iter(self.0.iter().map(|(key, node)| (key.as_str(), count(node))));
        let mut level = Vec::from_iter(waiting.extract_if(.., |_, count| *count == 0).map(|(key, _)| key));

        let mut levels = Vec::new();
        while !level.is_empty() {
            let mut next = Vec::new();
            for dependent in level.iter().filter_map(|key| dependents.get(key)).flatten() {
                let Some(count) = waiting.get_mut(dependent) else { continue };
                *count -= 1;
                if *count == 0 {
                    waiting.remove(dependent);
                    next.push(*dependent);
                }
            }

            next.sort_unstable();
            levels.push(std::mem::replace(&mut level, next));
        }

        levels.extend((!waiting.is_empty()).then(|| waiting.into_keys().collect()));
        levels.into_iter().map(|level| level.into_iter().map(str::to_owned).collect()).collect()
    }
}

/// Returns the `pending` keys, and all that can be reached from them through `next`.
fn reachable<'a>(mut pending: Vec<&'a str>, next: impl Fn(&str) -> Vec<&'a str>) -> BTreeSet<&'a str> {
    let mut found = BTreeSet::new();
    while let Some(key) = pending.pop() {
        if found.insert(key) {
            pending.extend(next(key));
        }
    }
    found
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
    fn services_behind_a_cycle_form_the_last_level() {
        let graph = graph(&[("a", "b z"), ("b", "a"), ("c", "b"), ("x", "y z absent"), ("y", "z"), ("z", "")]);
        assert_eq!(graph.levels(), [vec!["z"], vec!["y"], vec!["x"], vec!["a", "b", "c"]]);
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
