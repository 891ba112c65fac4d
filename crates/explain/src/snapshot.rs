//! One consistent version of the cluster state, and how the messages of `WatchCluster` change it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::str::FromStr;
use std::sync::Arc;

use api::control::{ClusterUpdate, ListRoutesResponse, ProxyFailure, ServiceRoutes, TlsNode};
use client::routes::RouteTable;
use model::{BackupTarget, CertificateStatus, Network, NetworkId, NodeId, ParseIdError, Service, Task, Timestamp};
use tonic::Status;

use crate::state::ClusterState;

/// The cluster state, with the lookups of [`ClusterState`].
#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    /// Whether the managers have sent the state. If not, the lookups find nothing.
    pub loaded: bool,
    /// The time at which the snapshot was published.
    pub now: Timestamp,
    pub version: u64,
    /// The node that the reader is connected to. It is also known on a worker.
    pub local_node: Option<NodeId>,
    /// What that node reports about its certificate or its session with the managers. Empty if all is well.
    pub local_error: String,
    pub is_swarm: bool,
    /// Whether the reader sees only some stacks, and their backup targets.
    pub is_scoped: bool,
    pub cluster: Option<Arc<model::Cluster>>,
    pub leader: Option<NodeId>,
    /// The managers that the leader has not reached recently.
    pub unreachable: BTreeSet<NodeId>,
    /// The certificates of routes, by host.
    pub certificates: Arc<BTreeMap<String, CertificateStatus>>,
    pub networks: Arc<BTreeMap<NetworkId, Arc<Network>>>,
    /// By name.
    pub backup_targets: Arc<BTreeMap<String, BackupTarget>>,
    /// The stacks that have releases, by name.
    pub stacks: Arc<BTreeMap<String, model::StackSummary>>,
    pub state: ClusterState,
}

impl Deref for Snapshot {
    type Target = ClusterState;

    fn deref(&self) -> &ClusterState {
        &self.state
    }
}

impl Snapshot {
    /// Returns the role of `node`. A node outside a swarm manages itself, whatever its spec says.
    pub fn role_of(&self, node: &model::Node) -> model::NodeRole {
        if self.is_swarm { node.spec.role } else { model::NodeRole::Manager }
    }

    /// Returns the cluster networks, ordered by ID.
    pub fn networks(&self) -> impl Iterator<Item = &Network> {
        self.networks.values().map(Arc::as_ref)
    }

    /// Returns the routes of `services`, as `orca route ls` would.
    pub fn route_table<'a>(&self, services: impl Iterator<Item = &'a Service>) -> RouteTable {
        let mut reply = ListRoutesResponse::default();
        let mut listed = BTreeSet::new();
        for service in services.filter(|service| !service.removing && service.is_routed()) {
            let tasks = self.tasks_of(service.id).map(|task| (task, self.node_of(task)));
            listed.insert(service.id);
            reply.services.push(ServiceRoutes::new(service, tasks));
            let found = service.claimed_routes().filter_map(|route| self.certificates.get_key_value(&route.host));
            reply.certificates.extend(found.map(|(host, status)| (host.clone(), status.clone().into())));
        }

        if !reply.services.is_empty() {
            reply.failures = self.nodes().filter_map(ProxyFailure::of).collect();
            reply.warnings = api::route_status::proxy_warnings(self.nodes(), |id| listed.contains(&id));
            reply.tls_nodes = self.nodes().filter_map(TlsNode::of).collect();
            reply.ports = self.cluster.as_ref().map(|cluster| cluster.spec.proxy_ports.into());
        }

        // Values that came from the model always convert back.
        RouteTable::try_from(reply).unwrap_or_default()
    }

    /// Adds the services, tasks and certificates of the connected node's `projects`, whose manager may know the node by
    /// another ID.
    pub fn add_projects(&mut self, projects: &Self) {
        let node = self.local_node;
        self.now = self.now.max(projects.now);

        for service in projects.services().filter(|service| service.spec.belongs_to_node()) {
            for task in projects.tasks_of(service.id) {
                let waiting = projects.waiting(task.id).map(str::to_owned);
                self.state.put_task(Task { node: task.node.and(node), ..task.clone() }, waiting);
            }
            let mut service = service.clone();
            service.spec.placement.node = node;
            self.state.put_service(service);
        }
        for (host, status) in projects.certificates.iter() {
            Arc::make_mut(&mut self.certificates).entry(host.clone()).or_insert_with(|| status.clone());
        }
    }

    /// Applies one message of the watch. Returns `false` if it was only a heartbeat.
    pub fn apply(&mut self, mut update: ClusterUpdate) -> Result<bool, Status> {
        let unreachable: BTreeSet<NodeId> = parse_ids(&update.unreachable)?.into_iter().collect();
        let has_changed = !self.loaded
            || update.version != self.version
            || unreachable != self.unreachable
            || !update.tasks.is_empty();
        (self.loaded, self.version) = (true, update.version);
        (self.leader, self.unreachable) = (update.leader.parse().ok(), unreachable);
        self.is_scoped = update.is_scoped;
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

        for standby in update.standbys {
            self.state.put_standby(standby.try_into()?);
        }
        for repository in update.repositories {
            self.state.put_repository(repository.try_into()?);
        }
        for target in update.backup_targets {
            Arc::make_mut(&mut self.backup_targets).insert(target.name.clone(), target.try_into()?);
        }

        for stack in update.stacks {
            Arc::make_mut(&mut self.stacks).insert(stack.name.clone(), stack.try_into()?);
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
        parse_ids(&update.removed_standbys)?.into_iter().for_each(|id| self.state.remove_standby(id));
        parse_ids(&update.removed_repositories)?.into_iter().for_each(|id| self.state.remove_repository(id));

        for name in &update.removed_backup_targets {
            Arc::make_mut(&mut self.backup_targets).remove(name);
        }
        for id in parse_ids::<NetworkId>(&update.removed_networks)? {
            Arc::make_mut(&mut self.networks).remove(&id);
        }
        for name in &update.removed_stacks {
            Arc::make_mut(&mut self.stacks).remove(name);
        }
        for host in &update.removed_certificates {
            Arc::make_mut(&mut self.certificates).remove(host);
        }
        Ok(())
    }
}

fn parse_ids<T: FromStr<Err = ParseIdError>>(ids: &[String]) -> Result<Vec<T>, Status> {
    let invalid = |error: ParseIdError| Status::invalid_argument(format!("the managers sent an invalid ID: {error}"));
    ids.iter().map(|id| id.parse().map_err(invalid)).collect()
}
