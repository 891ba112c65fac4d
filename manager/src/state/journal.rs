//! The audit log: who changed what, and what happened to nodes and services. Events are derived by comparing the state
//! before and after each entry, so no command can forget to record one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{Access, Clients, Cluster, ClusterIdentity, Firewall, Node, NodeState, Note, Service, Task, Timestamp};

use super::recent::Recent;
use super::{Event, State};

/// The most recent audit events. User events and manager events have separate buffers of equal size, so frequent node
/// events cannot evict user events.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Journal {
    people: Recent<Arc<Note>>,
    managers: Recent<Arc<Note>>,
}

impl Journal {
    /// Adds an event. If its buffer is full, the oldest event in that buffer is evicted.
    pub fn add(&mut self, note: Note) {
        let notes = if note.by.is_empty() { &mut self.managers } else { &mut self.people };
        notes.add(Arc::new(note));
    }

    /// Returns all events, oldest first.
    pub fn notes(&self) -> impl Iterator<Item = &Note> {
        let mut notes: Vec<&Note> = self.people.iter().chain(self.managers.iter()).map(Arc::as_ref).collect();
        notes.sort_by_key(|note| note.version);
        notes.into_iter()
    }
}

/// Changed attributes, recorded as `key.old` and `key.new` as in Docker's events.
#[derive(Default)]
struct Changes(BTreeMap<String, String>);

impl Changes {
    fn note(&mut self, key: &str, old: impl ToString, new: impl ToString) {
        let (old, new) = (old.to_string(), new.to_string());
        if old != new {
            self.0.insert(format!("{key}.old"), old);
            self.0.insert(format!("{key}.new"), new);
        }
    }

    /// Lists changed attributes by name only, without revealing their values.
    fn name(&mut self, keys: &[&str]) {
        if !keys.is_empty() {
            let known = self.0.entry("changed".into()).or_default();
            let all: Vec<&str> = known.split(", ").filter(|key| !key.is_empty()).chain(keys.iter().copied()).collect();
            *known = all.join(", ");
        }
    }
}

/// The change to an object, if any: the action, the object's name and the changed attributes.
type Found = Option<(&'static str, String, Changes)>;

/// Derives the audit events for an entry from the states before and after it.
pub fn notes(before: &State, after: &State, events: &BTreeSet<Event>, now: Timestamp, by: &str) -> Vec<Note> {
    let note = |event: &Event| {
        let (kind, id, found) = match event {
            Event::Cluster => {
                let id = after.cluster.as_ref().map(|cluster| cluster.id.to_string());
                ("cluster", id.unwrap_or_default(), cluster(before.cluster.as_deref(), after.cluster.as_deref()))
            }
            Event::Node(id) => ("node", id.to_string(), node(before.nodes.get(id), after.nodes.get(id))),
            Event::Service(id) => {
                ("service", id.to_string(), service(before.services.get(id), after.services.get(id), !by.is_empty()))
            }
            // Task changes that no user requested are reported by the task's node.
            Event::Task(id) if !by.is_empty() => (
                "task",
                id.to_string(),
                task(before.tasks.get(id).map(AsRef::as_ref), after.tasks.get(id).map(AsRef::as_ref)),
            ),
            Event::Task(_) => return None,
            Event::Network(id) => {
                let spec = |state: &State| state.networks.get(id).map(|network| network.spec.clone());
                ("network", id.to_string(), plain(spec(before), spec(after), |spec| spec.name.clone()))
            }
            Event::Secret(id) => {
                let named = |state: &State| state.secrets.get(id).filter(|secret| !secret.superseded).cloned();
                let found = plain(named(before), named(after), |secret| secret.spec.name.clone());
                (
                    "secret",
                    id.to_string(),
                    renewed(found, before, after, |state, name| state.secret_named(name).is_some()),
                )
            }
            Event::Config(id) => {
                let named = |state: &State| state.configs.get(id).filter(|config| !config.superseded).cloned();
                let found = plain(named(before), named(after), |config| config.spec.name.clone());
                (
                    "config",
                    id.to_string(),
                    renewed(found, before, after, |state, name| state.config_named(name).is_some()),
                )
            }
        };
        let (action, name, Changes(attributes)) = found?;
        let (kind, action, by) = (kind.to_owned(), action.to_owned(), by.to_owned());
        Some(Note { version: after.version, at: now, by, kind, action, id, name, attributes })
    };
    events.iter().filter_map(note).collect()
}

/// Classifies the change to an object as a create, remove or update, without listing attributes.
fn plain<T: PartialEq>(old: Option<T>, new: Option<T>, name: impl Fn(&T) -> String) -> Found {
    let (action, object) = match (old, new) {
        (None, Some(new)) => ("create", new),
        (Some(old), None) => ("remove", old),
        (Some(old), Some(new)) if old != new => ("update", new),
        _ => return None,
    };
    Some((action, name(&object), Changes::default()))
}

/// Reports a replaced secret or config as one update. New data is stored as a new object with the same name.
fn renewed(found: Found, before: &State, after: &State, has: impl Fn(&State, &str) -> bool) -> Found {
    let (action, name, changes) = found?;
    match action {
        "create" if has(before, &name) => Some(("update", name, changes)),
        "remove" if has(after, &name) => None,
        _ => Some((action, name, changes)),
    }
}

fn service(old: Option<&Service>, new: Option<&Service>, is_asked: bool) -> Found {
    // Removal is logged when it is requested, not when the last task is gone.
    let new = new?;
    let mut changes = Changes::default();
    let name = new.spec.name.clone();
    let Some(old) = old else {
        changes.0.insert("image".into(), new.spec.container.image.clone());
        return Some(("create", name, changes));
    };
    if new.removing {
        return (!old.removing).then_some(("remove", name, changes));
    }
    if old.spec != new.spec {
        changes.note("image", &old.spec.container.image, &new.spec.container.image);
        changes.note("replicas", old.spec.mode.size(), new.spec.mode.size());
        let differences = old.spec.differences(&new.spec);
        changes.name(&differences.iter().map(|difference| difference.key).collect::<Vec<_>>());
    } else if old.spec_version != new.spec_version {
        changes.name(&["force"]);
    }
    // A joining node may start a rebalance of all services. The node's own event covers that.
    if is_asked && new.rebalances && !old.rebalances {
        changes.name(&["rebalance"]);
    }
    let state = |service: &Service| service.update.as_ref().map_or("none", |update| update.state.word());
    changes.note("updatestate", state(old), state(new));
    (!changes.0.is_empty()).then_some(("update", name, changes))
}

fn node(old: Option<&Node>, new: Option<&Node>) -> Found {
    let name = |node: &Node| node.description.hostname.clone();
    // An admitted node counts as created once it has reported its description.
    let is_there = |node: &&Node| node.state != NodeState::Unknown || !node.description.hostname.is_empty();
    let (old, new) = match (old.filter(is_there), new.filter(is_there)) {
        (Some(old), Some(new)) => (old, new),
        (None, Some(new)) => return Some(("create", name(new), Changes::default())),
        (Some(old), None) => return Some(("remove", name(old), Changes::default())),
        (None, None) => return None,
    };
    let mut changes = Changes::default();
    let state = |node: &Node| match node.state {
        NodeState::Ready => "ready",
        NodeState::Down => "down",
        NodeState::Unknown => "unknown",
    };
    changes.note("state", state(old), state(new));
    changes.note("availability", old.spec.availability, new.spec.availability);
    changes.note("role", old.spec.role, new.spec.role);
    if old.spec.labels != new.spec.labels {
        changes.name(&["labels"]);
    }
    (!changes.0.is_empty()).then(|| ("update", name(new), changes))
}

/// Returns the start, stop or restart that a user requested for a task's container.
fn task(old: Option<&Task>, new: Option<&Task>) -> Found {
    let new = new?;
    let action = match old {
        None if new.continues.is_some() => "start",
        Some(old) if new.intent.stopped && !old.intent.stopped => "stop",
        Some(old) if !new.intent.stopped && old.intent.stopped => "start",
        Some(old) if new.intent.restarts > old.intent.restarts => "restart",
        _ => return None,
    };
    Some((action, new.name.clone(), Changes::default()))
}

fn cluster(old: Option<&Cluster>, new: Option<&Cluster>) -> Found {
    let (old, new) = (old?, new?);
    let mut changes = Changes::default();
    changes.note("task-history-limit", old.spec.task_history, new.spec.task_history);
    changes.note("dispatcher-heartbeat", format!("{:?}", old.spec.heartbeat), format!("{:?}", new.spec.heartbeat));
    let expiry = |cluster: &Cluster| format!("{}h", cluster.spec.certificate_expiry.as_secs() / 3600);
    changes.note("cert-expiry", expiry(old), expiry(new));
    changes.note("rebalance", old.spec.rebalance, new.spec.rebalance);
    firewall(&old.firewall, &new.firewall, &mut changes);
    match (&old.identity, &new.identity) {
        (Some(old), Some(new)) => changes.name(&identity(old, new)),
        (None, Some(_)) => changes.name(&["open to other nodes"]),
        _ => {}
    }
    (!changes.0.is_empty()).then(|| ("update", new.id.to_string(), changes))
}

/// Records each changed rule separately, in the syntax of `orca firewall`. The full rule set may have a thousand rules.
fn firewall(old: &Firewall, new: &Firewall, changes: &mut Changes) {
    let rules = |firewall: &Firewall| -> BTreeMap<Clients, Access> {
        firewall.rules().iter().map(|rule| (rule.clients, rule.access)).collect()
    };
    let (old, new) = (rules(old), rules(new));
    for clients in old.keys().chain(new.keys()) {
        let access = |rules: &BTreeMap<Clients, Access>| match rules.get(clients) {
            Some(Access::Allow) => "allow",
            Some(Access::Deny) => "deny",
            None => "none",
        };
        let Clients { source, port, node } = clients;
        let source = source.map_or_else(|| "any".to_owned(), |source| source.to_string());
        let port = port.map(|(protocol, port)| format!(" --port {port}/{protocol}")).unwrap_or_default();
        let node = node.map(|node| format!(" --node {node}")).unwrap_or_default();
        changes.note(&format!("firewall {source}{port}{node}"), access(&old), access(&new));
    }
}

fn identity(old: &ClusterIdentity, new: &ClusterIdentity) -> Vec<&'static str> {
    let differing = [
        (old.ca != new.ca || old.next != new.next, "CA"),
        (old.worker_secret != new.worker_secret, "join token of workers"),
        (old.manager_secret != new.manager_secret, "join token of managers"),
        (old.unlock_key != new.unlock_key, "unlock key"),
    ];
    differing.into_iter().filter(|(differs, _)| *differs).map(|(_, what)| what).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::recent::KEPT;
    use crate::state::{Command, Entry, IdSource, IntentAction, apply};
    use crate::world::{World, node as node_id, replicas, rolling, secret, secret_file, stack};
    use model::{Availability, ClusterSpec, NodeSpec, Protocol};

    fn by(world: &mut World, by: &str, command: Command) -> Vec<String> {
        let entry = Entry { by: by.into(), ..Entry::new(Timestamp(77), vec![command]) };
        apply(&mut world.state, &entry).unwrap();
        let version = world.state.version;
        let text = |note: &Note| {
            let attributes: Vec<String> = note.attributes.iter().map(|(key, value)| format!("{key}={value}")).collect();
            format!("{} {} {} {} [{}]", note.by, note.action, note.kind, note.name, attributes.join(" "))
        };
        world.state.journal.notes().filter(|note| note.version == version).map(text).collect()
    }

    #[test]
    fn it_says_who_changed_what_and_nothing_secret() {
        let mut world = World::new(2);
        let web = |image: &str, count: u32, password: &str| {
            let mut web = rolling("web", |_| ());
            (web.mode, web.container.image) = (replicas(count), image.into());
            web.container.secrets.push(secret_file("key"));
            web.container.env.insert("PASSWORD".into(), password.into());
            model::Stack { secrets: vec![secret("key", password)], ..stack([web]) }
        };
        let first = world.apply_command(web("a", 1, "tiger"), |_| ());
        let created = by(&mut world, "ann", first);
        let expected =
            ["ann create service shop-web [image=a]", "ann create network shop_default []", "ann create secret key []"];
        assert_eq!(created, expected);
        world.finish();
        let second = world.apply_command(web("b", 2, "lion"), |_| ());
        let updated = by(&mut world, "ann", second);
        assert_eq!(updated.len(), 2, "{updated:?}");
        assert!(updated[0].contains("image.new=b image.old=a replicas.new=2 replicas.old=1"), "{updated:?}");
        assert!(updated[0].contains("changed=deploy.replicas, image, environment, secrets"), "{updated:?}");
        assert_eq!(updated[1], "ann update secret key []");
        world.finish();
        assert!(!format!("{:?}", world.state.journal).contains("lion"));
        let task = world.live("web").remove(0);
        let stop = Command::SetIntent { tasks: vec![task.id], action: IntentAction::Stop, ids: IdSource::new(1) };
        assert_eq!(by(&mut world, "bob", stop), [format!("bob stop task {} []", task.name)]);
        let seen = world.state.nodes[&node_id(1)].meta.version;
        let spec = NodeSpec { availability: Availability::Drain, ..NodeSpec::default() };
        let drain = Command::UpdateNode { node: node_id(1), spec, seen };
        assert_eq!(by(&mut world, "bob", drain), ["bob update node  [availability.new=drain availability.old=active]"]);
        let down = Command::SetNodeState { node: node_id(1), state: NodeState::Down };
        assert_eq!(by(&mut world, "", down), [" update node  [state.new=down state.old=ready]"]);
    }

    #[test]
    fn it_says_who_lets_clients_in_and_who_has_tasks_move() {
        let mut world = World::new(1);
        let id = world.state.cluster.as_ref().unwrap().id;
        let clients = Clients { source: "10.0.0.0/8".parse().ok(), port: Some((Protocol::Tcp, 5432)), node: None };
        for (access, old, new) in
            [(Some(Access::Allow), "none", "allow"), (Some(Access::Deny), "allow", "deny"), (None, "deny", "none")]
        {
            let rule = "firewall 10.0.0.0/8 --port 5432/tcp";
            let told = by(&mut world, "ann", Command::SetFirewallRule { clients, access });
            assert_eq!(told, [format!("ann update cluster {id} [{rule}.new={new} {rule}.old={old}]")]);
        }
        let spec = ClusterSpec { rebalance: true, ..ClusterSpec::default() };
        let told = by(&mut world, "ann", Command::UpdateCluster { spec });
        assert_eq!(told, [format!("ann update cluster {id} [rebalance.new=true rebalance.old=false]")]);
        world.up(stack([rolling("web", |_| ())])).unwrap();
        world.finish();
        for (who, expected) in [("ann", vec!["ann update service shop-web [changed=rebalance]"]), ("", vec![])] {
            let service = world.service("web").clone();
            let rebalance = |on, seen| Command::SetRebalance { service: service.id, on, seen };
            assert_eq!(by(&mut world, who, rebalance(true, service.meta.version)), expected);
            let seen = world.service("web").meta.version;
            world.take([rebalance(false, seen)]);
        }
    }

    #[test]
    fn it_is_bounded_and_nodes_drive_nobody_out() {
        let mut journal = Journal::default();
        let note = |version, by: &str| Note { version, by: by.into(), ..Note::default() };
        journal.add(note(1, "ann"));
        (2..3 * KEPT as u64).for_each(|version| journal.add(note(version, "")));
        let all: Vec<u64> = journal.notes().map(|note| note.version).collect();
        assert_eq!((all.len(), all[0], all[1]), (KEPT + 1, 1, 2 * KEPT as u64));
    }
}
