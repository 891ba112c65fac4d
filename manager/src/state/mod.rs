//! The replicated state: what is desired, and what agents have reported. Persistent maps make a copy cost nothing, so readers
//! work on a version of their own.
//!
//! [`apply`] is the only way to change it; [`codec`] writes commands and states as protobuf.

mod apply;
mod approval;
pub mod codec;
mod command;
mod ids;
mod index;
pub mod invariants;
mod journal;
mod recent;
mod requests;
mod tasks;

use std::sync::Arc;

use imbl::{OrdMap, Vector};
use model::{
    AddressClaim, Cluster, Config, ConfigId, ContainerId, DependencyCondition, Network, NetworkId, Node, NodeId, Place,
    Projects, Release, Secret, SecretId, Service, ServiceId, ServiceSpec, Task, TaskId,
};

pub use apply::{BRIDGE, Refusal, StackChanges, apply, changed_services, successor};
pub use approval::ImportApproval;
pub use command::{ApplyStack, Command, Entry, IntentAction, OpenCluster, Recreate, Refound};
pub use ids::IdSource;
use index::{Index, NameKey};
pub use index::{Load, answers_everywhere};
pub use journal::Journal;
pub use requests::Requests;
pub use tasks::Tasks;

/// Everything that managers agree on.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct State {
    /// Goes up by one with every entry that changes anything.
    pub version: u64,
    /// The cluster, once it has been made. Shared, for its keys, its firewall and its removed nodes would be copied with every entry.
    pub cluster: Option<Arc<Cluster>>,
    /// Nodes by id.
    pub nodes: OrdMap<NodeId, Node>,
    /// Services by id.
    pub services: OrdMap<ServiceId, Service>,
    /// Tasks by id.
    pub tasks: Tasks,
    /// Networks by id.
    pub networks: OrdMap<NetworkId, Network>,
    /// Secrets by id.
    pub secrets: OrdMap<SecretId, Arc<Secret>>,
    /// Configs by id.
    pub configs: OrdMap<ConfigId, Arc<Config>>,
    /// Who changed what, and what has happened.
    pub journal: Journal,
    /// What stacks were, by name, the oldest first.
    pub releases: OrdMap<String, Vector<Arc<Release>>>,
    /// What was asked for and is done.
    pub requests: Requests,
    /// Approvals of `swarm join --import`, by import id.
    pub import_approvals: OrdMap<String, ImportApproval>,
    index: Index,
}

/// What an entry has touched.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    /// The cluster.
    Cluster,
    /// A node.
    Node(NodeId),
    /// A service, which may be gone.
    Service(ServiceId),
    /// A task, which may be gone.
    Task(TaskId),
    /// A network, which may be gone.
    Network(NetworkId),
    /// A secret, which may be gone.
    Secret(SecretId),
    /// A config, which may be gone.
    Config(ConfigId),
}

impl State {
    /// What services are, and what they can be again by themselves.
    pub fn declared(&self) -> impl Iterator<Item = &ServiceSpec> {
        self.services.values().flat_map(|service| [Some(&service.spec), service.previous_spec()]).flatten()
    }

    /// What services were in releases. Stacks can be so again with the configs of then, and with the secrets that have the names now:
    /// one that was rotated stays so.
    pub fn released(&self) -> impl Iterator<Item = &ServiceSpec> {
        self.releases.values().flatten().flat_map(|release| &release.services)
    }

    /// Whether managers keep a journal, releases and requests: all of them have to know what these are, or their states would part.
    pub fn keeps_history(&self) -> bool {
        self.is_at(1)
    }

    /// Whether all managers know the fields that have come with this level of the log.
    pub fn is_at(&self, level: u32) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.level >= level)
    }

    /// The tasks of a service, place by place.
    pub fn tasks_of(&self, service: ServiceId) -> impl Iterator<Item = &Task> {
        let ids = self.index.tasks_by_service.get(&service).into_iter().flatten();
        ids.filter_map(|(_, id)| self.task(*id))
    }

    /// The tasks of one place of a service.
    pub fn tasks_at(&self, service: ServiceId, place: Place) -> impl Iterator<Item = &Task> {
        let ids = self.index.tasks_by_service.get(&service).into_iter();
        ids.flat_map(move |ids| ids.range(index::of_place(place))).filter_map(|(_, id)| self.task(*id))
    }

    /// The tasks on a node, in the order of their ids.
    pub fn tasks_on(&self, node: NodeId) -> impl Iterator<Item = &Arc<Task>> {
        let held = self.index.tasks_by_node.get(&node).into_iter();
        held.flat_map(|held| &held.tasks).filter_map(|id| self.tasks.get(id))
    }

    /// The tasks whose status names this container.
    pub fn tasks_with_container(&self, container: ContainerId) -> impl Iterator<Item = &Task> {
        let range = (container, TaskId::from_random(0))..=(container, TaskId::from_random(u128::MAX));
        self.index.containers.range(range).filter_map(|(_, id)| self.task(*id))
    }

    /// What the tasks on a node take of it.
    pub fn load_of(&self, node: NodeId) -> Load {
        self.index.tasks_by_node.get(&node).map(|held| held.load).unwrap_or_default()
    }

    /// The tasks that wait for a node.
    pub fn waiting_tasks(&self) -> impl Iterator<Item = &Task> {
        self.index.waiting.iter().filter_map(|id| self.task(*id))
    }

    /// The tasks on nodes that have an address of a user's choice.
    pub fn addressed_tasks(&self) -> impl Iterator<Item = &Task> {
        self.index.addressed.iter().filter_map(|id| self.task(*id))
    }

    /// The claims of nodes that stand, on all networks.
    pub fn claims(&self) -> impl Iterator<Item = &AddressClaim> {
        self.networks.values().flat_map(|network| &network.claims).filter(|claim| claim.stands())
    }

    fn task(&self, id: TaskId) -> Option<&Task> {
        self.tasks.get(&id).map(Arc::as_ref)
    }

    /// The services on the network of this name.
    pub fn services_on(&self, network: &str) -> impl Iterator<Item = &Service> {
        let ids = self.index.services_by_network.get(network).into_iter().flatten();
        ids.filter_map(|id| self.services.get(id))
    }

    /// The services that answer on every node.
    pub fn publishing_services(&self) -> impl Iterator<Item = &Service> {
        self.index.publishing.iter().filter_map(|id| self.services.get(id))
    }

    /// The services whose tasks move to nodes that have less to do.
    pub fn rebalancing_services(&self) -> impl Iterator<Item = &Service> {
        self.index.rebalancing.iter().filter_map(|id| self.services.get(id))
    }

    /// The service of this full name.
    pub fn service_named(&self, name: &str) -> Option<&Service> {
        self.services.get(self.index.services_by_name.get(name)?)
    }

    /// The network of this name.
    pub fn network_named(&self, name: &str) -> Option<&Network> {
        self.networks.get(self.index.networks_by_name.get(name)?)
    }

    /// Returns whether standalone containers on `node` may join `network`, so that the node serves it even without a task there.
    ///
    /// That lets the node into the network. The networks of `up`, which runs on managers, are therefore closed to workers.
    pub fn may_attach(&self, network: &Network, node: NodeId) -> bool {
        let is_shared = network.spec.stack.is_none() || network.spec.driver == "overlay";
        network.spec.attachable && (is_shared || !self.is_worker(node))
    }

    /// Returns whether `node` is a worker of a swarm. The only node of a standalone daemon is not.
    pub fn is_worker(&self, node: NodeId) -> bool {
        let is_swarm = self.cluster.as_ref().is_some_and(|cluster| cluster.identity.is_some());
        is_swarm && self.nodes.get(&node).is_some_and(|node| node.spec.role == model::NodeRole::Worker)
    }

    /// Returns the cluster network of an attachment. A node-local network has none, even if a cluster network has its name.
    pub fn network_of(&self, attachment: &model::AttachmentSpec) -> Option<&Network> {
        self.network_named(&attachment.network).filter(|_| !attachment.local)
    }

    /// The secret of this id.
    pub fn secret(&self, id: SecretId) -> Option<&Secret> {
        self.secrets.get(&id).map(Arc::as_ref)
    }

    /// The config of this id.
    pub fn config(&self, id: ConfigId) -> Option<&Config> {
        self.configs.get(&id).map(Arc::as_ref)
    }

    /// The secret of this name.
    pub fn secret_named(&self, name: &str) -> Option<&Secret> {
        self.secrets.get(self.index.secrets_by_name.get(&NameKey::of(name))?).map(Arc::as_ref)
    }

    /// The config of this name.
    pub fn config_named(&self, name: &str) -> Option<&Config> {
        self.configs.get(self.index.configs_by_name.get(&NameKey::of(name))?).map(Arc::as_ref)
    }

    /// The services of a stack, in the order of their keys.
    pub fn services_of_stack(&self, stack: &str) -> impl Iterator<Item = &Service> {
        let ids = self.index.services_by_stack.get(stack);
        ids.into_iter().flat_map(OrdMap::values).filter_map(|id| self.services.get(id))
    }

    /// Everything that users have declared, with the tasks that came of it.
    pub fn projects(&self) -> Projects {
        Projects {
            networks: self.networks.values().filter(|network| network.spec.name != BRIDGE).cloned().collect(),
            secrets: self.secrets.values().map(|secret| Secret::clone(secret)).collect(),
            configs: self.configs.values().map(|config| Config::clone(config)).collect(),
            services: self.services.values().cloned().collect(),
            tasks: self.tasks.in_order().cloned().collect(),
            firewall: self.cluster.as_ref().map(|cluster| cluster.firewall.clone()).unwrap_or_default(),
            releases: self.releases.values().flatten().map(|release| Release::clone(release)).collect(),
        }
    }

    /// The service of this key in a stack.
    pub fn service_of_stack(&self, stack: &str, key: &str) -> Option<&Service> {
        self.services.get(self.index.services_by_stack.get(stack)?.get(key)?)
    }

    /// Whether others of its stack wait until the service has done its work and ended, as for a migration.
    pub fn is_awaited(&self, service: &Service) -> bool {
        let Some(member) = &service.spec.stack else { return false };
        let waits = |other: &Service| {
            let dependency = other.spec.depends_on.get(&member.key);
            dependency.is_some_and(|on| on.condition == DependencyCondition::ServiceCompletedSuccessfully)
        };
        self.services_of_stack(&member.stack).any(waits)
    }

    fn put_service(&mut self, service: Service) {
        self.drop_service(service.id);
        self.index.add_service(&service);
        self.services.insert(service.id, service);
    }

    fn drop_service(&mut self, id: ServiceId) {
        if let Some(service) = self.services.remove(&id) {
            self.index.remove_service(&service);
        }
    }

    pub(crate) fn put_task(&mut self, mut task: Task) {
        let (id, at) = (task.id, index::Position::of(&task));
        if !self.tasks.contains_key(&id) {
            self.share_spec(&mut task);
        }
        let before = self.tasks.insert(task).map(|before| index::Position::of(&before));
        match before {
            Some(before) => self.index.move_task(id, &before, &at),
            None => self.index.add_task(id, &at),
        }
    }

    /// Most tasks of a service have one spec: it is kept once. Those that were made last are at one of the ends.
    fn share_spec(&self, task: &mut Task) {
        let Some(ids) = self.index.tasks_by_service.get(&task.service) else { return };
        let ends = ids.get_min().into_iter().chain(ids.get_max());
        if let Some(same) = ends.filter_map(|(_, id)| self.task(*id)).find(|other| other.spec == task.spec) {
            task.spec = same.spec.clone();
        }
    }

    fn drop_task(&mut self, id: TaskId) {
        if let Some(task) = self.tasks.remove(&id) {
            self.index.remove_task(id, &index::Position::of(&task));
        }
    }

    fn put_network(&mut self, network: Network) {
        self.index.networks_by_name.insert(network.spec.name.clone(), network.id);
        self.networks.insert(network.id, network);
    }

    fn drop_network(&mut self, id: NetworkId) {
        if let Some(network) = self.networks.remove(&id) {
            self.index.networks_by_name.remove(&network.spec.name);
        }
    }

    fn put_secret(&mut self, secret: Secret) {
        let name = NameKey::of(&secret.spec.name);
        if !secret.superseded {
            self.index.secrets_by_name.insert(name, secret.id);
        } else if self.index.secrets_by_name.get(&name) == Some(&secret.id) {
            self.index.secrets_by_name.remove(&name);
        }
        self.secrets.insert(secret.id, Arc::new(secret));
    }

    fn drop_secret(&mut self, id: SecretId) {
        if let Some(secret) = self.secrets.remove(&id).filter(|secret| !secret.superseded) {
            self.index.secrets_by_name.remove(&NameKey::of(&secret.spec.name));
        }
    }

    fn put_config(&mut self, config: Config) {
        let name = NameKey::of(&config.spec.name);
        if !config.superseded {
            self.index.configs_by_name.insert(name, config.id);
        } else if self.index.configs_by_name.get(&name) == Some(&config.id) {
            self.index.configs_by_name.remove(&name);
        }
        self.configs.insert(config.id, Arc::new(config));
    }

    fn drop_config(&mut self, id: ConfigId) {
        if let Some(config) = self.configs.remove(&id).filter(|config| !config.superseded) {
            self.index.configs_by_name.remove(&NameKey::of(&config.spec.name));
        }
    }
}
