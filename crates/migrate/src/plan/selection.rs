//! Separates the objects that move from those that stay in Docker. Pure.

use docker_types::container::{container_body, container_create};
use serde_json::Value;

use super::Facts;
use crate::document::{Container, Inventory, has_own_files, items, name, text};
use crate::request;

const BUILT_IN_NETWORKS: [&str; 4] = ["bridge", "host", "none", "docker_gwbridge"];

#[derive(Default)]
pub struct Selection<'a> {
    pub containers: Vec<&'a Container>,
    pub volumes: Vec<&'a Value>,
    pub networks: Vec<&'a Value>,
    /// The kind and the name of each object that stays, and the reason.
    pub left: Vec<(&'static str, &'a str, String)>,
    pub blockers: Vec<String>,
    /// The containers that stay and may run.
    active: Vec<&'a Container>,
}

impl<'a> Selection<'a> {
    pub fn new(facts: &Facts<'a>) -> Self {
        let docker = facts.docker;
        let mut selection = Self::default();
        for container in &docker.containers {
            match obstacle(facts, container) {
                Some(reason) => selection.leave(container, reason),
                None => selection.containers.push(container),
            }
        }
        selection.leave_dependents(docker);

        for volume in &docker.volumes {
            let title = name(volume);
            if !has_driver(facts.orca, volume) {
                selection.left.push(("Volume", title, format!("it {}", missing_driver(volume))));
            } else if !has_own_files(volume) || selection.claim("Volume", title, |it| docker.uses_volume(it, title)) {
                selection.volumes.push(volume);
            }
        }

        for network in docker.networks.iter().filter(|it| !BUILT_IN_NETWORKS.contains(&name(it))) {
            let title = name(network);
            if !is_movable(network) {
                selection.left.push(("Network", title, "it belongs to the swarm or to a plugin".into()));
            } else if selection.claim("Network", title, |it| it.is_on(title)) {
                selection.networks.push(network);
            }
        }
        selection
    }

    fn leave(&mut self, container: &'a Container, reason: String) {
        self.containers.retain(|it| it.id() != container.id());
        self.left.push(("Container", container.name(), reason));
        self.active.extend(container.is_active().then_some(container));
    }

    /// Leaves the containers that refer to one that stays, and reports the opposite case.
    fn leave_dependents(&mut self, docker: &Inventory) {
        while let Some((container, key)) = self.containers.iter().copied().find_map(|container| {
            container.references().into_iter().find(|key| !self.moves(docker, key)).map(|key| (container, key))
        }) {
            self.leave(container, format!("it needs container {key}"));
        }

        for container in &self.active {
            if let Some(key) = container.references().into_iter().find(|key| self.moves(docker, key)) {
                let title = container.name();
                self.blockers.push(format!("Container {title} stays in Docker, but needs container {key}: stop it."));
            }
        }
    }

    fn moves(&self, docker: &Inventory, key: &str) -> bool {
        docker.container(key).is_some_and(|found| self.containers.iter().any(|it| it.id() == found.id()))
    }

    /// Returns whether a volume or network can move. Its users must not end up with two separate copies.
    fn claim(&mut self, kind: &'static str, title: &'a str, is_user: impl Fn(&Container) -> bool) -> bool {
        let Some(holder) = self.active.iter().copied().find(|it| is_user(it)).map(Container::name) else { return true };

        self.left.push((kind, title, format!("container {holder} uses it")));
        if let Some(mover) = self.containers.iter().find(|it| is_user(it)) {
            self.blockers.push(format!(
                "{kind} {title} is used by container {}, which would move, and by {holder}, which cannot: stop {holder} and turn off its restart policy.",
                mover.name()
            ));
        }
        false
    }

    /// Returns the containers in the order in which they start, each with its level. Without a declared dependency,
    /// those that store data come first, so that they do not wait for the others to stop.
    pub fn levels(&self, docker: &Inventory) -> Vec<(usize, &'a Container)> {
        let mut edges = Vec::new();
        for (from, container) in self.containers.iter().enumerate() {
            let referenced = container.references().into_iter().filter_map(|key| docker.container(key));
            let ids: Vec<&str> = referenced.map(Container::id).collect();
            for (to, other) in self.containers.iter().enumerate() {
                if ids.contains(&other.id()) || container.condition_on(other).is_some() {
                    edges.push((from, to));
                }
            }
        }

        let mut levels: Vec<usize> = self.containers.iter().copied().map(lowest_level).collect();
        // The number of rounds is limited, because labels can describe a cycle.
        for _ in &self.containers {
            for &(from, to) in &edges {
                levels[from] = levels[from].max(levels[to] + 1);
            }
        }

        let mut ordered: Vec<_> = levels.into_iter().zip(self.containers.iter().copied()).collect();
        ordered.sort_by_key(|(level, _)| *level);
        ordered
    }
}

/// Puts the clients of a log collector last, because it may be another container and they cannot start without it.
fn lowest_level(container: &Container) -> usize {
    let is_stateless = container.mounts().all(|mount| mount["RW"] != true);
    let log = &container.host()["LogConfig"];
    let needs_collector = log["Type"] == "fluentd"
        || ["syslog-address", "gelf-address"].into_iter().any(|key| text(&log["Config"][key]).starts_with("tcp"));
    usize::from(is_stateless) + 2 * usize::from(needs_collector)
}

fn is_movable(network: &Value) -> bool {
    network["Scope"] == "local"
        && matches!(text(&network["Driver"]), "bridge" | "macvlan" | "ipvlan" | "host" | "null")
        && matches!(text(&network["IPAM"]["Driver"]), "" | "default")
}

/// Returns whether Orca has the driver of a volume or mount. Both daemons find the same plugins, except managed ones.
fn has_driver(orca: &Inventory, volume: &Value) -> bool {
    volume["Driver"] == "local" || items(&orca.info["Plugins"]["Volume"]).any(|driver| *driver == volume["Driver"])
}

fn missing_driver(volume: &Value) -> String {
    format!("needs the plugin {}, which is managed by Docker or does not respond", text(&volume["Driver"]))
}

/// Returns the reason why a container cannot move, regardless of the other containers.
fn obstacle(facts: &Facts<'_>, container: &Container) -> Option<String> {
    if container.label("com.docker.swarm.task.id").is_some() {
        return Some("it is a task of the swarm".into());
    }
    if container.host()["AutoRemove"] == true {
        return Some("stopping it would delete it (--rm)".into());
    }
    if matches!(text(&container.0["State"]["Status"]), "dead" | "removing") {
        return Some("it is being removed".into());
    }

    if let Some(mount) = container.mounts().find(|it| it["Type"] == "volume" && !has_driver(facts.orca, it)) {
        return Some(format!("volume {} {}", name(mount), missing_driver(mount)));
    }
    if let Some(network) = facts.docker.networks.iter().find(|it| container.is_on(name(it)) && !is_movable(it)) {
        return Some(format!("network {} cannot move", name(network)));
    }

    match container_body(&request::container(container, facts.docker, facts.orca)) {
        Ok(body) => container_create(body, &mut Vec::new()).err().map(|error| error.to_string()),
        Err(error) => Some(error.to_string()),
    }
}
