//! The audit log: who changed what, and what happened to nodes and services. Events are derived by comparing the state
//! before and after each entry, so no command can forget to record one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{
    AuditEvent, Cluster, Firewall, FirewallAction, FirewallMatch, Node, NodeState, RootCa, Service, Task, Timestamp,
};

use super::ring::RingBuffer;
use super::{Event, State};

/// The most recent audit events. Events caused by users and events caused by the managers have separate buffers of
/// equal size, so frequent node events cannot evict user actions.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AuditLog {
    users: RingBuffer<Arc<AuditEvent>>,
    managers: RingBuffer<Arc<AuditEvent>>,
}

impl AuditLog {
    /// Adds an event. If its buffer is full, the oldest event in that buffer is evicted.
    pub fn add(&mut self, note: AuditEvent) {
        let audit_events = if note.actor.is_empty() { &mut self.managers } else { &mut self.users };
        audit_events.add(Arc::new(note));
    }

    /// Returns the events that were added since the log was `earlier`: those of users, then those of the managers.
    pub fn added_since(&self, earlier: &Self) -> impl Iterator<Item = &AuditEvent> {
        self.users.added_since(&earlier.users).chain(self.managers.added_since(&earlier.managers)).map(Arc::as_ref)
    }

    /// Returns all events, oldest first.
    pub fn events(&self) -> impl Iterator<Item = &AuditEvent> {
        self.events_from(0)
    }

    /// Returns the events of state version `version` and later, oldest first.
    pub fn events_from(&self, version: u64) -> impl Iterator<Item = &AuditEvent> {
        let all = self.users.iter().chain(self.managers.iter()).map(Arc::as_ref);
        let mut audit_events: Vec<&AuditEvent> = all.filter(|event| event.version >= version).collect();
        audit_events.sort_by_key(|note| note.version);
        audit_events.into_iter()
    }
}

/// Changed attributes, recorded as `key.old` and `key.new` as in Docker's events.
#[derive(Default)]
struct Changes(BTreeMap<String, String>);

impl Changes {
    fn record(&mut self, key: &str, old: impl ToString, new: impl ToString) {
        let old = old.to_string();
        let new = new.to_string();
        if old != new {
            self.0.insert(format!("{key}.old"), old);
            self.0.insert(format!("{key}.new"), new);
        }
    }

    /// Lists changed attributes by name only, without revealing their values.
    fn record_names(&mut self, keys: &[&str]) {
        if !keys.is_empty() {
            let known = self.0.entry("changed".into()).or_default();
            let all: Vec<&str> = known.split(", ").filter(|key| !key.is_empty()).chain(keys.iter().copied()).collect();
            *known = all.join(", ");
        }
    }
}

/// The change to an object, if any: the action, the object's name and the changed attributes.
type ObjectChange = Option<(&'static str, String, Changes)>;

/// Derives the audit events for an entry from the states before and after it.
pub fn derive_events(
    before: &State,
    after: &State,
    events: &BTreeSet<Event>,
    now: Timestamp,
    actor: &str,
) -> Vec<AuditEvent> {
    let note = |event: &Event| {
        let (kind, id, found) = match event {
            Event::Cluster => {
                let id = after.cluster.as_ref().map(|cluster| cluster.id.to_string());
                ("cluster", id.unwrap_or_default(), cluster(before.cluster.as_deref(), after.cluster.as_deref()))
            }
            Event::Node(id) => ("node", id.to_string(), node(before.nodes.get(id), after.nodes.get(id))),
            Event::Service(id) => {
                let found = service(before.services.get(id), after.services.get(id), !actor.is_empty());
                ("service", id.to_string(), found.or_else(|| new_credentials(before, after, *id)))
            }
            Event::BackupTargets => ("backup-target", String::new(), backup_target(before, after)),
            Event::Repository(id) => ("backup", id.to_string(), repository(before, after, *id, !actor.is_empty())),
            // Task changes that no user requested are reported by the task's node.
            Event::Task(id) if !actor.is_empty() => (
                "task",
                id.to_string(),
                task(before.tasks.get(id).map(AsRef::as_ref), after.tasks.get(id).map(AsRef::as_ref)),
            ),
            Event::Task(_) | Event::Alerts | Event::Standby(_) => return None,
            Event::VolumesAbandoned(id) => ("volume", id.to_string(), abandoned_volumes(before, after, *id)),
            Event::Move(id) => ("volume", id.to_string(), volume_move(after, *id)),
            Event::Certificates if actor.is_empty() => return None,
            Event::Certificates => ("certificate", String::new(), certificates(before, after)),
            Event::Network(id) => {
                let spec = |state: &State| state.networks.get(id).map(|network| network.spec.clone());
                ("network", id.to_string(), simple_change(spec(before), spec(after), |spec| spec.name.clone()))
            }
            Event::Secret(id) => {
                let named = |state: &State| state.secrets.get(id).filter(|secret| !secret.superseded).cloned();
                let found = simple_change(named(before), named(after), |secret| secret.spec.name.clone());
                (
                    "secret",
                    id.to_string(),
                    merge_replacement(found, before, after, |state, name| state.secret_named(name).is_some()),
                )
            }
            Event::Config(id) => {
                let named = |state: &State| state.configs.get(id).filter(|config| !config.superseded).cloned();
                let found = simple_change(named(before), named(after), |config| config.spec.name.clone());
                (
                    "config",
                    id.to_string(),
                    merge_replacement(found, before, after, |state, name| state.config_named(name).is_some()),
                )
            }
        };

        let (action, name, Changes(attributes)) = found?;
        let kind = kind.to_owned();
        let action = action.to_owned();
        let actor = actor.to_owned();
        let stack = changed_stack(after, event).or_else(|| changed_stack(before, event)).map(str::to_owned);
        Some(AuditEvent { version: after.version, at: now, actor, kind, action, id, name, attributes, stack })
    };
    events.iter().filter_map(note).collect()
}

/// Returns the stack of the object that has changed.
pub fn changed_stack<'a>(state: &'a State, event: &Event) -> Option<&'a str> {
    match event {
        Event::Service(id) => state.services.get(id)?.spec.owning_stack(),
        Event::Task(id) => changed_stack(state, &Event::Service(state.tasks.get(id)?.service)),
        Event::Network(id) => state.networks.get(id)?.spec.owning_stack(),
        Event::Secret(id) => state.secret(*id)?.spec.owning_stack(),
        Event::Config(id) => state.config(*id)?.spec.owning_stack(),
        Event::Repository(id) => state.backups.repositories.get(id)?.stack.as_deref(),
        _ => None,
    }
}

fn backup_target(before: &State, after: &State) -> ObjectChange {
    let old = &before.backups.targets;
    let new = &after.backups.targets;
    let name = old.keys().chain(new.keys()).find(|name| old.get(*name) != new.get(*name))?;
    let (action, name, mut changes) = simple_change(old.get(name), new.get(name), |_| name.clone())?;

    if let Some((old, new)) = old.get(&name).zip(new.get(&name)) {
        changes.record("held", old.target.is_held, new.target.is_held);
        changes.record("node-limit", old.target.node_limit_bytes, new.target.node_limit_bytes);
        changes.record_names((old.s3 != new.s3).then_some("credentials").as_slice());
        changes.record_names((old.target.node != new.target.node).then_some("node").as_slice());
        changes.record_names((old.url != new.url).then_some("url").as_slice());
        changes.record_names((old.password != new.password).then_some("password").as_slice());
        changes.record("cluster-state", before.backups.receives_cluster(&name), after.backups.receives_cluster(&name));
    }
    Some((action, name, changes))
}

/// Describes a user's operation on backups, or the first of a series of failures. Scheduled backups would soon fill
/// the log.
fn repository(before: &State, after: &State, id: model::RepositoryId, by_user: bool) -> ObjectChange {
    let old = before.backups.repositories.get(&id)?;
    let new = after.backups.repositories.get(&id)?;
    let mut attributes = BTreeMap::from([("backup_target".to_owned(), new.target.clone())]);

    let failure = new.failures.iter().find(|it| !old.failures.contains(it) && (by_user || it.count == 1));
    let action = if let Some(failure) = failure {
        attributes.insert("operation".into(), failure.operation.to_string());
        attributes.insert("error".into(), failure.error.clone());
        "fail"
    } else {
        let actions = [
            ("create", new.backups.len() > old.backups.len()),
            ("remove", new.backups.len() < old.backups.len()),
            ("restore", new.restored_at != old.restored_at),
            ("verify", new.verified_at != old.verified_at),
            ("settle", old.replaced_at.is_set() && !new.replaced_at.is_set()),
        ];
        actions.into_iter().find(|(_, has_happened)| by_user && *has_happened)?.0
    };
    Some((action, new.volume.clone(), Changes(attributes)))
}

/// Describes a change that only gives a service new registry credentials.
fn new_credentials(before: &State, after: &State, id: model::ServiceId) -> ObjectChange {
    let newest = after.pull_credentials.get(&id)?.first()?;
    if before
        .pull_credentials
        .get(&id)
        .into_iter()
        .flatten()
        .any(|known| known.data == newest.data && known.by_deployer == newest.by_deployer)
    {
        return None;
    }

    let mut changes = Changes::default();
    changes.record_names(&["registry-auth"]);
    Some(("update", after.services.get(&id)?.spec.name.clone(), changes))
}

/// Describes a user's request for a renewal or change of the ACME settings.
fn certificates(before: &State, after: &State) -> ObjectChange {
    let old = &before.certificates.acme;
    let new = &after.certificates.acme;
    let mut changes = Changes::default();
    if old == new {
        let (host, _) = after.certificates.hosts.iter().find(|(_, record)| record.version == after.version)?;
        return Some(("renew", host.clone(), changes));
    }

    if let Some(name) = old.zones.keys().chain(new.zones.keys()).find(|it| old.zones.get(*it) != new.zones.get(*it)) {
        return simple_change(old.zones.get(name), new.zones.get(name), |_| format!("zone {name}"));
    }

    changes.record("directory", old.directory_url(), new.directory_url());
    changes.record("email", &old.email, &new.email);
    if old.ca != new.ca {
        changes.record_names(&["ca"]);
    }
    Some(("update", "acme".into(), changes))
}

/// Classifies the change to an object as a create, remove or update, without listing attributes.
fn simple_change<T: PartialEq>(old: Option<T>, new: Option<T>, name: impl Fn(&T) -> String) -> ObjectChange {
    let (action, object) = match (old, new) {
        (None, Some(new)) => ("create", new),
        (Some(old), None) => ("remove", old),
        (Some(old), Some(new)) if old != new => ("update", new),
        _ => return None,
    };
    Some((action, name(&object), Changes::default()))
}

/// Reports a replaced secret or config as a single update. Without this, new data would appear as a remove and a
/// create, because it is stored as a new object with the same name.
fn merge_replacement(
    found: ObjectChange,
    before: &State,
    after: &State,
    has: impl Fn(&State, &str) -> bool,
) -> ObjectChange {
    let (action, name, changes) = found?;
    match action {
        "create" if has(before, &name) => Some(("update", name, changes)),
        "remove" if has(after, &name) => None,
        _ => Some((action, name, changes)),
    }
}

fn service(old: Option<&Service>, new: Option<&Service>, by_user: bool) -> ObjectChange {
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
        changes.record("image", &old.spec.container.image, &new.spec.container.image);
        changes.record("replicas", old.spec.mode.display_replicas(), new.spec.mode.display_replicas());
        let differences = old.spec.differences(&new.spec);
        changes.record_names(&differences.iter().map(|difference| &*difference.key).collect::<Vec<_>>());
    } else if old.spec_version != new.spec_version {
        changes.record_names(&["force"]);
    }

    if let Some(change) = new.scaling.changes.last().filter(|_| old.scaling.changes != new.scaling.changes) {
        changes.0.insert("detail".into(), format!("autoscaled because {}", change.reason));
    }
    changes.record("stopped", old.scaling.is_stopped, new.scaling.is_stopped);

    if by_user {
        changes.record("run", old.runs.last_number, new.runs.last_number);
        changes.record("paused", old.runs.paused, new.runs.paused);
    }

    // Log only rebalances that a user requested. A joining node may start a rebalance of all services, which the node's
    // own event already covers.
    if by_user && new.rebalances && !old.rebalances {
        changes.record_names(&["rebalance"]);
    }

    let state = |service: &Service| service.update.as_ref().map_or("none", |update| update.state.as_str());
    changes.record("updatestate", state(old), state(new));
    let canary = |service: &Service| service.canary().map_or("none", |canary| canary.phase.as_str());
    changes.record("canary", canary(old), canary(new));
    if let Some((old, new)) = old.canary().zip(new.canary()) {
        changes.record("canarystep", old.step.saturating_add(1), new.step.saturating_add(1));
    }

    let maintenance = |service: &Service| match &service.maintenance {
        None => "off".to_owned(),
        Some(order) => order.allow.iter().fold("on".to_owned(), |text, range| format!("{text} allow={range}")),
    };
    changes.record("maintenance", maintenance(old), maintenance(new));
    changes.record("quarantined", old.quarantine.is_some(), new.quarantine.is_some());
    (!changes.0.is_empty()).then_some(("update", name, changes))
}

fn node(old: Option<&Node>, new: Option<&Node>) -> ObjectChange {
    let name = |node: &Node| node.description.hostname.clone();
    // An admitted node counts as created once it has reported its description.
    let has_reported = |node: &&Node| node.state != NodeState::Unknown || !node.description.hostname.is_empty();
    let (old, new) = match (old.filter(has_reported), new.filter(has_reported)) {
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

    changes.record("state", state(old), state(new));
    changes.record("availability", old.spec.availability, new.spec.availability);
    changes.record("role", old.spec.role, new.spec.role);
    if old.spec.labels != new.spec.labels {
        changes.record_names(&["labels"]);
    }
    (!changes.0.is_empty()).then(|| ("update", name(new), changes))
}

/// Names the volumes on `node` whose records were deleted.
fn abandoned_volumes(before: &State, after: &State, node: model::NodeId) -> ObjectChange {
    let gone: Vec<_> = before.volumes.on(node).filter(|it| after.volumes.get(&it.name, node).is_none()).collect();
    let attributes = [("node".to_owned(), gone.first()?.hostname.clone())];
    let names: Vec<&str> = gone.iter().map(|volume| volume.name.as_str()).collect();
    Some(("abandon", names.join(", "), Changes(attributes.into())))
}

/// Returns the start or the result of a volume move.
fn volume_move(state: &State, id: model::MoveId) -> ObjectChange {
    let current = state.volume_move(id)?;
    let action = match current.phase {
        model::MovePhase::Complete if current.promotion.is_some() && state.nodes.contains_key(&current.source) => {
            "set-aside"
        }
        model::MovePhase::Cleaning if current.step == 0 => return None,
        model::MovePhase::Cleaning if current.promotion.is_some() => "promote",
        _ if current.step == 0 => "move-start",
        model::MovePhase::Cleaning => "move",
        model::MovePhase::Failed => "move-fail",
        _ => return None,
    };
    let name = |id: &model::NodeId| state.nodes.get(id).map_or_else(|| id.to_string(), model::Node::name);
    let attributes = [("from", name(&current.source)), ("to", name(&current.target)), ("error", current.error.clone())];
    let attributes = attributes.into_iter().filter(|(_, value)| !value.is_empty());
    Some((action, current.names(), Changes(attributes.map(|(key, value)| (key.to_owned(), value)).collect())))
}

/// Returns the start, stop or restart that a user requested for a task's container.
fn task(old: Option<&Task>, new: Option<&Task>) -> ObjectChange {
    let new = new?;
    let action = match old {
        None if new.predecessor.is_some() => "start",
        Some(old) if new.intent.stopped && !old.intent.stopped => "stop",
        Some(old) if !new.intent.stopped && old.intent.stopped => "start",
        Some(old) if new.intent.restarts > old.intent.restarts => "restart",
        _ => return None,
    };
    Some((action, new.name.clone(), Changes::default()))
}

fn edge(old: &model::EdgeSettings, new: &model::EdgeSettings, changes: &mut Changes) {
    let list = |ranges: &[model::IpSubnet]| Vec::from_iter(ranges.iter().map(ToString::to_string)).join(",");
    changes.record("proxy-trusted", list(&old.trusted_proxies), list(&new.trusted_proxies));
    changes.record("proxy-protocol-from", list(&old.protocol_sources), list(&new.protocol_sources));
    changes.record("proxy-default-host", &old.default_host, &new.default_host);
    changes.record("proxy-stop-delay", format!("{:?}", old.stop_delay), format!("{:?}", new.stop_delay));
}

fn cluster(old: Option<&Cluster>, new: Option<&Cluster>) -> ObjectChange {
    let old = old?;
    let new = new?;
    let mut changes = Changes::default();
    changes.record("task-history-limit", old.spec.task_history, new.spec.task_history);
    changes.record("dispatcher-heartbeat", format!("{:?}", old.spec.heartbeat), format!("{:?}", new.spec.heartbeat));

    let expiry = |cluster: &Cluster| format!("{}h", cluster.spec.certificate_expiry.as_secs() / 3600);
    changes.record("cert-expiry", expiry(old), expiry(new));
    changes.record("rebalance", old.spec.rebalance, new.spec.rebalance);
    changes.record("proxy-http-port", old.spec.proxy_ports.http, new.spec.proxy_ports.http);
    changes.record("proxy-https-port", old.spec.proxy_ports.https, new.spec.proxy_ports.https);
    edge(&old.spec.edge, &new.spec.edge, &mut changes);
    firewall(&old.firewall, &new.firewall, &mut changes);

    match (&old.identity, &new.identity) {
        (Some(old), Some(new)) => changes.record_names(&identity(old, new)),
        (None, Some(_)) => changes.record_names(&["open to other nodes"]),
        _ => {}
    }
    (!changes.0.is_empty()).then(|| ("update", new.id.to_string(), changes))
}

/// Records each changed firewall rule separately, in the syntax of `orca firewall`. The full rule set is not recorded,
/// because it may have a thousand rules.
fn firewall(old: &Firewall, new: &Firewall, changes: &mut Changes) {
    let rules = |firewall: &Firewall| -> BTreeMap<FirewallMatch, FirewallAction> {
        firewall.rules().iter().map(|rule| (rule.clients, rule.access)).collect()
    };
    let old = rules(old);
    let new = rules(new);

    for clients in old.keys().chain(new.keys()) {
        let access = |rules: &BTreeMap<FirewallMatch, FirewallAction>| match rules.get(clients) {
            Some(FirewallAction::Allow) => "allow",
            Some(FirewallAction::Deny) => "deny",
            None => "none",
        };
        let FirewallMatch { source, port, node } = clients;
        let source = source.map_or_else(|| "any".to_owned(), |source| source.to_string());
        let port = port.map(|(protocol, port)| format!(" --port {port}/{protocol}")).unwrap_or_default();
        let node = node.map(|node| format!(" --node {node}")).unwrap_or_default();
        changes.record(&format!("firewall {source}{port}{node}"), access(&old), access(&new));
    }
}

fn identity(old: &RootCa, new: &RootCa) -> Vec<&'static str> {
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
    use model::{Availability, ClusterSpec, NodeSpec, Protocol};

    use super::*;
    use crate::rules::apply::apply;
    use crate::state::ring::CAPACITY;
    use crate::state::{Command, Entry, IdSource, IntentAction};
    use crate::test_fixture::{TestCluster, node as node_id, replicas, rolling, secret, secret_file, stack};

    fn apply_as(world: &mut TestCluster, actor: &str, command: Command) -> Vec<String> {
        let entry = Entry { actor: actor.into(), ..Entry::new(Timestamp(77), vec![command]) };
        apply(&mut world.state, &entry).unwrap();
        let version = world.state.version;
        let text = |note: &AuditEvent| {
            let attributes: Vec<String> = note.attributes.iter().map(|(key, value)| format!("{key}={value}")).collect();
            format!("{} {} {} {} [{}]", note.actor, note.action, note.kind, note.name, attributes.join(" "))
        };
        world.state.audit_log.events().filter(|note| note.version == version).map(text).collect()
    }

    #[test]
    fn audit_log_records_actor_and_changes_but_not_secret_values() {
        let mut world = TestCluster::new(2);
        let web = |image: &str, count: u32, password: &str| {
            let mut web = rolling("web", |_| ());
            (web.mode, web.container.image) = (replicas(count), image.into());
            web.container.secrets.push(secret_file("key"));
            web.container.env.insert("PASSWORD".into(), password.into());
            model::Stack { secrets: vec![secret("key", password)], ..stack([web]) }
        };

        let first = world.apply_command(web("a", 1, "tiger"), |_| ());
        let created = apply_as(&mut world, "ann", first);
        let expected =
            ["ann create service shop-web [image=a]", "ann create network shop_default []", "ann create secret key []"];
        assert_eq!(created, expected);

        world.finish();
        let second = world.apply_command(web("b", 2, "lion"), |_| ());
        let updated = apply_as(&mut world, "ann", second);
        assert_eq!(updated.len(), 2, "{updated:?}");
        assert!(updated[0].contains("image.new=b image.old=a replicas.new=2 replicas.old=1"), "{updated:?}");
        assert!(updated[0].contains("changed=deploy.replicas, image, environment, secrets"), "{updated:?}");
        assert_eq!(updated[1], "ann update secret key []");

        world.finish();
        assert!(!format!("{:?}", world.state.audit_log).contains("lion"));
        let task = world.live("web").remove(0);
        let stop = Command::SetIntent { tasks: vec![task.id], action: IntentAction::Stop, ids: IdSource::new(1) };
        assert_eq!(apply_as(&mut world, "bob", stop), [format!("bob stop task {} []", task.name)]);

        let expected_version = world.state.nodes[&node_id(1)].meta.version;
        let spec = NodeSpec { availability: Availability::Drain, ..NodeSpec::default() };
        let drain = Command::UpdateNode { node: node_id(1), spec, expected_version };
        assert_eq!(
            apply_as(&mut world, "bob", drain),
            ["bob update node  [availability.new=drain availability.old=active]"]
        );

        let down = Command::SetNodeState { node: node_id(1), state: NodeState::Down };
        assert_eq!(apply_as(&mut world, "", down), [" update node  [state.new=down state.old=ready]"]);
    }

    #[test]
    fn records_firewall_and_rebalance_changes() {
        let mut world = TestCluster::new(1);
        let id = world.state.cluster.as_ref().unwrap().id;
        let clients =
            FirewallMatch { source: "10.0.0.0/8".parse().ok(), port: Some((Protocol::Tcp, 5432)), node: None };
        for (access, old, new) in [
            (Some(FirewallAction::Allow), "none", "allow"),
            (Some(FirewallAction::Deny), "allow", "deny"),
            (None, "deny", "none"),
        ] {
            let rule = "firewall 10.0.0.0/8 --port 5432/tcp";
            let logged = apply_as(&mut world, "ann", Command::SetFirewallRule { clients, access });
            assert_eq!(logged, [format!("ann update cluster {id} [{rule}.new={new} {rule}.old={old}]")]);
        }

        let spec = ClusterSpec { rebalance: true, ..ClusterSpec::default() };
        let logged = apply_as(&mut world, "ann", Command::UpdateCluster { spec });
        assert_eq!(logged, [format!("ann update cluster {id} [rebalance.new=true rebalance.old=false]")]);
        world.up(stack([rolling("web", |_| ())])).unwrap();
        world.finish();

        for (who, expected) in [("ann", vec!["ann update service shop-web [changed=rebalance]"]), ("", vec![])] {
            let service = world.service("web").clone();
            let rebalance = |on, expected_version| Command::SetRebalance { service: service.id, on, expected_version };
            assert_eq!(apply_as(&mut world, who, rebalance(true, service.meta.version)), expected);
            let expected_version = world.service("web").meta.version;
            world.apply([rebalance(false, expected_version)]);
        }
    }

    #[test]
    fn manager_events_do_not_evict_user_events() {
        let mut journal = AuditLog::default();
        let note = |version, actor: &str| AuditEvent { version, actor: actor.into(), ..AuditEvent::default() };
        journal.add(note(1, "ann"));
        (2..3 * CAPACITY as u64).for_each(|version| journal.add(note(version, "")));
        let all: Vec<u64> = journal.events().map(|note| note.version).collect();
        assert_eq!((all.len(), all[0], all[1]), (CAPACITY + 1, 1, 2 * CAPACITY as u64));
    }
}
