//! The draft of the next state, which the commands of an entry change. It has only the primitives that all commands
//! share.

pub(crate) mod standbys;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::{
    AuditEvent, Cluster, ClusterSpec, Meta, Network, NetworkId, Node, NodeId, NodeState, Service, ServiceId, Task,
    TaskId, Timestamp,
};

use super::{ApplyError, Event, State};

/// Maximum assumed clock skew between two managers. Certificates use the same bound.
pub(crate) const MAX_CLOCK_SKEW: Duration = Duration::from_secs(2 * 24 * 3600);

/// The next version of the state while an entry is being applied.
pub(crate) struct Draft {
    pub(crate) state: State,
    pub(crate) now: Timestamp,
    /// The user who requested the change. Empty for changes made by the managers.
    pub(crate) actor: String,
    pub(crate) events: BTreeSet<Event>,
    /// The state version that this entry produces.
    pub(crate) version: u64,
    /// The service and creation time of the task that the previous command created, if any. Caches the service's latest
    /// task creation time for the next `CreateTask` command.
    pub(crate) newest_task: Option<(ServiceId, Timestamp)>,
}

impl Draft {
    /// Starts the version that follows `before`.
    pub(crate) fn new(before: &State, now: Timestamp, actor: &str) -> Self {
        Self {
            state: before.clone(),
            now,
            actor: actor.to_owned(),
            events: BTreeSet::new(),
            version: before.version + 1,
            newest_task: None,
        }
    }

    /// Returns the services that the entry has changed, or whose tasks it has changed.
    pub(crate) fn changed_services(&self, before: &State) -> BTreeSet<ServiceId> {
        BTreeSet::from_iter(self.events.iter().filter_map(|event| match event {
            Event::Service(id) => Some(*id),
            Event::Task(id) => before.tasks.get(id).map(|task| task.service),
            _ => None,
        }))
    }

    /// Changes a service but not its version, so that a client's concurrent update stays valid.
    pub(crate) fn amend_service(&mut self, id: ServiceId, change: impl FnOnce(&mut Service)) {
        let Some(mut service) = self.state.services.get(&id).cloned() else { return };
        change(&mut service);
        if self.state.services.get(&id) != Some(&service) {
            self.events.insert(Event::Service(id));
            self.state.put_service(service);
        }
    }

    /// Returns the metadata for an object created by this entry.
    pub(crate) fn new_meta(&self) -> Meta {
        Meta { version: self.version, created_at: self.now, updated_at: self.now }
    }

    /// Returns `meta` updated for an object changed by this entry.
    pub(crate) fn updated_meta(&self, meta: Meta) -> Meta {
        Meta { version: self.version, updated_at: self.now, ..meta }
    }

    pub(crate) fn cluster(&self) -> Result<Cluster, ApplyError> {
        self.state.cluster.as_deref().cloned().ok_or(ApplyError::NotInSwarm)
    }

    pub(crate) fn put_cluster(&mut self, mut cluster: Cluster) {
        let now = self.now;
        // Remember how long leases and certificates issued under the old, longer settings stay valid.
        if let Some(before) = &self.state.cluster {
            let ClusterSpec { heartbeat, certificate_expiry, .. } = before.spec;
            if cluster.spec.heartbeat < heartbeat {
                cluster.outstanding_leases.retain(|until, lease| *until > now && *lease > heartbeat);
                cluster.outstanding_leases.insert(now.plus(heartbeat + MAX_CLOCK_SKEW), heartbeat);
            }
            if cluster.spec.certificate_expiry < certificate_expiry {
                cluster.certificates_expire_by = cluster.certificates_expire_by.max(now.plus(certificate_expiry));
            }
        }

        self.state.cluster = Some(Cluster { meta: self.updated_meta(cluster.meta), ..cluster }.into());
        self.events.insert(Event::Cluster);
    }

    pub(crate) fn node(&self, id: NodeId) -> Result<Node, ApplyError> {
        let node = self.state.nodes.get(&id).cloned();
        node.ok_or_else(|| ApplyError::NotFound { kind: "node", name: id.to_string() })
    }

    /// Stores a changed node, and updates the standbys that it serves or stores.
    pub(crate) fn put_node(&mut self, node: Node) {
        standbys::observe_standby_node(self, &node);
        standbys::observe_source(self, &node);
        self.events.insert(Event::Node(node.id));
        let stale_since = node.stale_since.or((node.state == NodeState::Down).then_some(self.version));
        let lost_in_outage = node.lost_in_outage && node.state == NodeState::Down;
        self.state
            .nodes
            .insert(node.id, Node { meta: self.updated_meta(node.meta), stale_since, lost_in_outage, ..node });
    }

    pub(crate) fn put_network(&mut self, mut network: Network) {
        network.meta = self.updated_meta(network.meta);
        self.events.insert(Event::Network(network.id));
        self.state.put_network(network);
    }

    pub(crate) fn network_at_version(&self, id: NetworkId, expected_version: u64) -> Result<Network, ApplyError> {
        let network = self.state.networks.get(&id).cloned();
        let network = network.ok_or_else(|| ApplyError::NotFound { kind: "network", name: id.to_string() })?;
        check_version("network", id, network.meta, expected_version, self.version)?;
        Ok(network)
    }

    pub(crate) fn service_at_version(&self, id: ServiceId, expected_version: u64) -> Result<Service, ApplyError> {
        let service = self.state.services.get(&id).cloned();
        let service = service.ok_or_else(|| ApplyError::NotFound { kind: "service", name: id.to_string() })?;
        check_version("service", id, service.meta, expected_version, self.version)?;
        Ok(service)
    }

    pub(crate) fn task(&self, id: TaskId) -> Result<Task, ApplyError> {
        let found = self.state.tasks.get(&id);
        found.map(|task| Task::clone(task)).ok_or_else(|| ApplyError::NotFound { kind: "task", name: id.to_string() })
    }

    pub(crate) fn task_at_version(&self, id: TaskId, expected_version: u64) -> Result<Task, ApplyError> {
        let task = self.task(id)?;
        check_version("task", id, task.meta, expected_version, self.version)?;
        Ok(task)
    }

    /// Records a change to something that no [`Event`] identifies.
    pub(crate) fn audit_setting(&mut self, kind: &str, action: &str, name: &str, attributes: BTreeMap<String, String>) {
        self.events.insert(Event::Cluster);
        self.state.audit_log.add(AuditEvent {
            version: self.version,
            at: self.now,
            actor: self.actor.clone(),
            kind: kind.into(),
            action: action.into(),
            id: name.into(),
            name: name.into(),
            attributes,
            stack: None,
        });
    }
}

/// Rejects a command that was based on an outdated version of an object. Changes made earlier in the same entry do not
/// make a command stale.
pub(crate) fn check_version(
    kind: &'static str,
    id: impl ToString,
    meta: Meta,
    expected_version: u64,
    version: u64,
) -> Result<(), ApplyError> {
    if meta.version == expected_version || meta.version == version {
        Ok(())
    } else {
        Err(ApplyError::Stale { kind, id: id.to_string(), expected_version, current_version: meta.version })
    }
}

/// Rejects a request for an object that belongs to another stack, or to none.
pub(crate) fn check_owner(
    kind: &'static str,
    name: &str,
    owner: Option<&str>,
    requester: Option<&str>,
) -> Result<(), ApplyError> {
    if owner == requester {
        return Ok(());
    }
    let owner = owner.map_or_else(|| "no stack".to_owned(), |stack| format!("stack {stack}"));
    Err(ApplyError::NameConflict { kind, name: name.to_owned(), owner })
}
