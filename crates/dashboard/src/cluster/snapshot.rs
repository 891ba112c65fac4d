//! One consistent version of the cluster state, and how updates and outages change it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::str::FromStr;
use std::sync::Arc;

use api::control::{ClusterUpdate, ListRoutesResponse, ProxyFailure, ServiceRoutes, TlsNode};
use client::routes::RouteTable;
use explain::ClusterState;
use model::{CertificateStatus, Network, NetworkId, NodeId, ParseIdError, Service, Timestamp};
use tonic::Status;

use super::status::{ConnectionState, ConnectionStatus, Notice};

/// How long a recovery or a leader change is announced, in seconds.
const NOTICE_SECONDS: i64 = 60;

/// The cluster state, with the lookups of [`ClusterState`]. During an outage, it is the last known state.
#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    pub status: ConnectionStatus,
    /// Whether the managers have sent the state. If not, the lookups find nothing.
    pub loaded: bool,
    /// The time at which the snapshot was published.
    pub now: Timestamp,
    pub version: u64,
    /// The node that the dashboard is connected to. It is also known on a worker.
    pub local_node: Option<NodeId>,
    /// What that node reports about its certificate or its session with the managers. Empty if all is well.
    pub local_error: String,
    pub is_swarm: bool,
    pub cluster: Option<Arc<model::Cluster>>,
    pub leader: Option<NodeId>,
    /// The managers that the leader has not reached recently.
    pub unreachable: BTreeSet<NodeId>,
    /// The certificates of routes, by host.
    pub certificates: Arc<BTreeMap<String, CertificateStatus>>,
    pub networks: Arc<BTreeMap<NetworkId, Arc<Network>>>,
    pub state: ClusterState,
}

impl Deref for Snapshot {
    type Target = ClusterState;

    fn deref(&self) -> &ClusterState {
        &self.state
    }
}

impl Snapshot {
    /// Returns the snapshot if it has a state to show.
    ///
    /// # Errors
    /// Returns `UNAVAILABLE` with the reason, for example on a worker or a locked manager.
    pub fn require(&self) -> Result<&Self, Status> {
        if self.loaded { Ok(self) } else { Err(Status::unavailable(self.status.message.clone())) }
    }

    /// Returns the role of `node`. A node outside a swarm manages itself, whatever its spec says.
    pub fn role_of(&self, node: &model::Node) -> model::NodeRole {
        if self.is_swarm { node.spec.role } else { model::NodeRole::Manager }
    }

    /// Returns whether the first attempt to load the state is still in progress.
    pub fn is_connecting(&self) -> bool {
        self.status.state == ConnectionState::Connecting
    }

    /// Returns the cluster networks, ordered by ID.
    pub fn networks(&self) -> impl Iterator<Item = &Network> {
        self.networks.values().map(Arc::as_ref)
    }

    /// Returns the routes of `services`, as `orca route ls` would.
    pub fn route_table<'a>(&self, services: impl Iterator<Item = &'a Service>) -> RouteTable {
        let mut reply = ListRoutesResponse::default();
        for service in services.filter(|service| !service.removing && service.is_routed()) {
            let tasks = self.tasks_of(service.id).map(|task| (task, self.node_of(task)));
            reply.services.push(ServiceRoutes::new(service, tasks));
            let found = service.active_routes().filter_map(|route| self.certificates.get_key_value(&route.host));
            reply.certificates.extend(found.map(|(host, status)| (host.clone(), status.clone().into())));
        }

        if !reply.services.is_empty() {
            reply.failures = self.nodes().filter_map(ProxyFailure::of).collect();
            reply.tls_nodes = self.nodes().filter_map(TlsNode::of).collect();
            reply.ports = self.cluster.as_ref().map(|cluster| cluster.spec.proxy_ports.into());
        }

        // Values that came from the model always convert back.
        RouteTable::try_from(reply).unwrap_or_default()
    }

    /// Applies one message of the watch. Returns `false` if it was only a heartbeat.
    pub(super) fn apply(&mut self, mut update: ClusterUpdate) -> Result<bool, Status> {
        let unreachable: BTreeSet<NodeId> = parse_ids(&update.unreachable)?.into_iter().collect();
        let has_changed = !self.loaded
            || update.version != self.version
            || unreachable != self.unreachable
            || !update.tasks.is_empty();
        (self.loaded, self.version) = (true, update.version);
        (self.leader, self.unreachable) = (update.leader.parse().ok(), unreachable);
        self.apply_removals(&update)?;

        if let Some(cluster) = update.cluster {
            self.is_swarm = cluster.identity.is_some();
            self.cluster = Some(Arc::new(cluster.try_into()?));
        }

        for node in update.nodes {
            self.state.put_node(node.try_into()?);
        }

        for service in update.services {
            self.state.put_service(service.try_into()?);
        }

        for task in update.tasks {
            let waiting = update.waiting.remove(&task.id);
            self.state.put_task(task.try_into()?, waiting);
        }

        for network in update.networks {
            let network = Network::try_from(network)?;
            Arc::make_mut(&mut self.networks).insert(network.id, Arc::new(network));
        }

        for (host, status) in update.certificates {
            Arc::make_mut(&mut self.certificates).insert(host, status.try_into()?);
        }

        update.events.into_iter().for_each(|event| self.state.push_event(event));
        Ok(has_changed)
    }

    fn apply_removals(&mut self, update: &ClusterUpdate) -> Result<(), Status> {
        parse_ids(&update.removed_nodes)?.into_iter().for_each(|id| self.state.remove_node(id));
        parse_ids(&update.removed_services)?.into_iter().for_each(|id| self.state.remove_service(id));
        parse_ids(&update.removed_tasks)?.into_iter().for_each(|id| self.state.remove_task(id));
        for id in parse_ids::<NetworkId>(&update.removed_networks)? {
            Arc::make_mut(&mut self.networks).remove(&id);
        }
        for host in &update.removed_certificates {
            Arc::make_mut(&mut self.certificates).remove(host);
        }
        Ok(())
    }

    /// Takes over the cluster state of `current`, and announces a recovery or a new leader.
    pub(super) fn connected(&mut self, current: Self) {
        let recovery = match self.status.state {
            ConnectionState::Unreachable => Some("Reconnected to the daemon.".to_owned()),
            ConnectionState::NoLeader => Some("Reconnected to the cluster.".to_owned()),
            _ => None,
        };

        let elected = current.leader.filter(|new| self.leader.is_some_and(|old| old != *new));
        let elected = elected.and_then(|id| current.node(id)).map(|it| format!("The leader changed to {}.", it.name()));
        let message = Vec::from_iter(recovery.into_iter().chain(elected)).join(" ");
        let notice = (!message.is_empty()).then_some(Notice { at: self.now.0 / 1_000_000, message });
        let notice = notice.or(self.status.notice.take());
        self.replace_state(current);
        self.status = ConnectionStatus { notice, ..ConnectionStatus::new(ConnectionState::Connected, "") };
    }

    /// Records why the state is no longer current. Forgets the state if the client may no longer read it.
    pub(super) fn disconnected(&mut self, status: ConnectionStatus) {
        if !matches!(status.state, ConnectionState::Unreachable | ConnectionState::NoLeader) {
            self.replace_state(Self { is_swarm: self.is_swarm, ..Self::default() });
        }
        self.status = status;
    }

    fn replace_state(&mut self, other: Self) {
        let local_error = std::mem::take(&mut self.local_error);
        *self = Self { now: self.now, local_node: self.local_node, local_error, ..other };
    }

    /// Advances the time, which expires the notice.
    pub(super) fn set_time(&mut self, now: Timestamp) {
        self.now = now;
        self.status.notice.take_if(|notice| now.unix_seconds() - notice.at / 1000 > NOTICE_SECONDS);
    }
}

fn parse_ids<T: FromStr<Err = ParseIdError>>(ids: &[String]) -> Result<Vec<T>, Status> {
    let invalid = |error: ParseIdError| Status::invalid_argument(format!("the managers sent an invalid ID: {error}"));
    ids.iter().map(|id| id.parse().map_err(invalid)).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::cluster::test_fixture::{cluster, node_id, running_task};

    fn notice(snapshot: &Snapshot) -> Option<&str> {
        snapshot.status.notice.as_ref().map(|notice| notice.message.as_str())
    }

    #[test]
    fn applies_changes_and_recognizes_heartbeats() {
        let mut snapshot = Snapshot::default();
        let task = running_task(1, 1);
        let at = |version| ClusterUpdate { version, ..ClusterUpdate::default() };
        let tasks = vec![task.clone().into()];
        let waiting = [(task.id.to_string(), "delayed".into())].into();
        assert!(snapshot.apply(at(1)).unwrap());
        assert!(snapshot.apply(ClusterUpdate { tasks, waiting, ..at(1) }).unwrap());
        assert!(!snapshot.apply(at(1)).unwrap());
        assert_eq!((snapshot.task(task.id), snapshot.waiting(task.id)), (Some(&task), Some("delayed")));
        assert!(snapshot.apply(ClusterUpdate { unreachable: vec![node_id(2).to_string()], ..at(1) }).unwrap());
        assert!(snapshot.apply(ClusterUpdate { removed_tasks: vec![task.id.to_string()], ..at(2) }).unwrap());
        assert_eq!(snapshot.tasks().count(), 0);
    }

    #[test]
    fn announces_a_new_leader_and_a_recovery_for_a_while() {
        let mut snapshot = Snapshot::default();
        snapshot.connected(cluster());
        assert_eq!(notice(&snapshot), None);
        for _ in 0..2 {
            snapshot.connected(Snapshot { leader: Some(node_id(2)), ..cluster() });
            assert_eq!(notice(&snapshot), Some("The leader changed to n2."));
        }

        snapshot.disconnected(ConnectionStatus::new(ConnectionState::Unreachable, "refused"));
        snapshot.connected(cluster());
        assert_eq!(notice(&snapshot), Some("Reconnected to the daemon. The leader changed to n1."));
        snapshot.set_time(snapshot.now.plus(Duration::from_secs(61)));
        assert_eq!(notice(&snapshot), None);
    }

    #[test]
    fn keeps_the_state_during_an_outage_but_not_after_a_demotion() {
        let mut snapshot = cluster();
        snapshot.disconnected(ConnectionStatus::new(ConnectionState::NoLeader, "no quorum"));
        assert_eq!(snapshot.require().unwrap().nodes().count(), 3);
        snapshot.disconnected(ConnectionStatus::new(ConnectionState::Worker, "not a manager"));
        assert_eq!(snapshot.require().unwrap_err().message(), "not a manager");
        assert_eq!((snapshot.nodes().count(), snapshot.local_node), (0, Some(node_id(1))));
    }
}
