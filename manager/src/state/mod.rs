//! The replicated state: the desired state, plus the status reported by agents. It uses persistent maps, so cloning is
//! cheap and each reader works on a private snapshot.
//!
//! This module has the data, its indexes, the lookups that several modules share, and [`Command`]. The rules that
//! change an object belong in the module of that object. They work on a `Draft`, and [`codec`] turns the result into a
//! log entry, which all managers apply.

mod anonymous_volumes;
pub(crate) mod audit;
pub(crate) mod backup_authorship;
pub mod backups;
pub mod certificates;
pub mod codec;
mod command;
mod dedup;
pub(crate) mod draft;
pub(crate) mod error;
mod grants;
mod ids;
mod index;
pub mod invariants;
mod nodes;
mod objects;
mod previews;
mod pull_credentials;
pub mod rebuild;
pub(crate) mod releases;
mod restore;
mod ring;
pub(crate) mod running;
pub mod size;
mod standbys;
mod tasks;
mod users;
mod view;
mod volumes;

use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, Vector};
use model::{
    AddressClaim, Cluster, ClusterVolume, Config, ConfigId, ContainerId, IpSubnet, MoveId, Network, NetworkId, Node,
    NodeId, Release, Secret, SecretId, Service, ServiceId, ServiceSpec, SlotKey, SlotVolume, Task, TaskId, VolumeMove,
};

pub use audit::AuditLog;
pub(crate) use audit::changed_stack;
pub use command::{
    ApplyStack, Command, Entry, ForceNewCluster, InitSwarm, IntentAction, NodeVolumes, Recreate, ScaleService,
    ScheduleStep, UpdateUser, Verdict,
};
pub use dedup::AppliedRequests;
pub(crate) use draft::{Draft, MAX_CLOCK_SKEW, check_owner, check_version};
pub use error::{ApplyError, DecryptError};
pub use ids::IdSource;
pub(crate) use ids::ids_with_prefix;
use index::{Index, NameKey, remove_name};
pub use index::{Load, ServiceProperty, uses_routing_mesh};
pub use nodes::Nodes;
pub use objects::Objects;
pub use previews::VolumeCopy;
pub use pull_credentials::PullCredentials;
pub use releases::MAX_RELEASES;
pub(crate) use releases::is_same_revision;
pub use restore::Restore;
pub use tasks::Tasks;
pub use users::{UserCa, UserRejection, Users};
pub use volumes::Volumes;

/// Name of the default network for standalone containers. Each node has a separate instance.
pub const BRIDGE: &str = "bridge";

/// The cluster state that all managers replicate through Raft.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct State {
    /// Incremented by every entry that changes the state.
    pub version: u64,
    /// The cluster object, once it has been created. It is in an `Arc` so that its keys, firewall rules and removed
    /// nodes are not copied for every entry.
    pub cluster: Option<Arc<Cluster>>,
    pub nodes: Nodes,
    pub services: Objects<ServiceId, Service>,
    pub tasks: Tasks,
    pub networks: Objects<NetworkId, Network>,
    pub secrets: OrdMap<SecretId, Arc<Secret>>,
    pub configs: OrdMap<ConfigId, Arc<Config>>,
    /// The registry credentials of services, newest first. They are apart from the services, which clients read.
    pub pull_credentials: OrdMap<ServiceId, Vec<PullCredentials>>,
    pub volumes: Volumes,
    /// The volume moves in progress and the most recently finished ones, oldest first.
    pub moves: Vector<Arc<VolumeMove>>,
    pub standbys: OrdMap<model::StandbyId, Arc<model::Standby>>,
    /// The audit log of changes and who made them.
    pub audit_log: AuditLog,
    /// The release history of each stack, by stack name, oldest first.
    pub releases: OrdMap<String, Vector<Arc<Release>>>,
    /// The previews that have not ended, by the name of their stack.
    pub previews: OrdMap<String, Arc<model::preview::Preview>>,
    /// The grants of each stack for which they differ from the defaults. They outlive the stack.
    pub grants: OrdMap<String, Arc<model::grants::Grants>>,
    pub alerts: Arc<model::Alerts>,
    /// IDs of recently applied requests, used to deduplicate retries.
    pub requests: AppliedRequests,
    /// The images that the last backup needs, each with the name of one service that used it.
    pub backup_images: OrdMap<String, String>,
    /// The services of projects that were recently removed with their last container, by name. A copy of that container
    /// restores the service.
    pub former_services: OrdMap<String, Arc<Service>>,
    pub backups: backups::Backups,
    pub restore: Restore,
    pub users: Users,
    pub certificates: certificates::Certificates,
    pub(crate) index: Index,
    pub(crate) sizes: size::KnownSizes,
    /// For the result of [`State::view`], the state that it was taken from.
    pub(crate) whole: Option<Arc<State>>,
}

/// Identifies an object that a log entry has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    /// The cluster object changed.
    Cluster,
    /// The leader has found or sent alerts.
    Alerts,
    /// A node was added, updated or removed.
    Node(NodeId),
    /// A service was created, updated or removed.
    Service(ServiceId),
    /// A task was created, updated or removed.
    Task(TaskId),
    /// A network was created, updated or removed.
    Network(NetworkId),
    /// A secret was created, updated or removed.
    Secret(SecretId),
    /// A config was created, updated or removed.
    Config(ConfigId),
    /// A backup target was created, updated or removed.
    BackupTargets,
    /// The record of a repository of backups changed.
    Repository(model::RepositoryId),
    /// A user has given up the data of volumes on this node.
    VolumesAbandoned(NodeId),
    /// A volume move has started or changed its phase.
    Move(MoveId),
    /// A standby was created, updated or removed.
    Standby(model::StandbyId),
    /// The certificates of routes or the ACME settings changed.
    Certificates,
}

fn is_attached(mode: &model::NetworkMode, network: &Network) -> bool {
    mode.attachments().iter().any(|on| !on.local && on.network == network.spec.name)
}

impl State {
    /// Returns the current spec of every service, and the earlier ones to which it can return.
    pub fn service_specs(&self) -> impl Iterator<Item = &ServiceSpec> {
        self.services.values().flat_map(Service::specs)
    }

    /// Returns the service specs stored in stack releases. A rollback restores their configs and secrets.
    pub fn release_specs(&self) -> impl Iterator<Item = &ServiceSpec> {
        self.releases.values().flatten().flat_map(|release| &release.services)
    }

    /// Returns the deployed services on which `service` depends.
    pub fn dependencies_of(&self, service: &Service) -> impl Iterator<Item = &Service> {
        let find = move |key: &String| self.service_of_stack(&service.spec.stack.as_ref()?.stack, key);
        service.spec.depends_on.keys().filter_map(find)
    }

    /// Returns the tasks of a service, ordered by slot.
    pub fn tasks_of(&self, service: ServiceId) -> impl Iterator<Item = &Task> {
        let ids = self.index.tasks_by_service.get(&service).into_iter().flatten();
        ids.filter_map(|(_, id)| self.task(*id))
    }

    /// Returns the tasks of a service that follow the task `after` of a slot, ordered by slot.
    pub fn tasks_after(&self, service: ServiceId, after: (SlotKey, TaskId)) -> impl Iterator<Item = &Task> {
        let ids = self.index.tasks_by_service.get(&service).into_iter();
        ids.flat_map(move |ids| ids.range((Bound::Excluded(after), Bound::Unbounded)))
            .filter_map(|(_, id)| self.task(*id))
    }

    /// Returns the creation time of a service's newest task.
    pub(crate) fn last_task_creation(&self, service: ServiceId) -> Option<model::Timestamp> {
        let ((owner, at), _) = self.index.creation_times.get_prev(&(service, model::Timestamp(i64::MAX)))?;
        (*owner == service).then_some(*at)
    }

    /// Returns the tasks in one slot of a service.
    pub fn tasks_in_slot(&self, service: ServiceId, slot: SlotKey) -> impl Iterator<Item = &Task> {
        let ids = self.index.tasks_by_service.get(&service).into_iter();
        ids.flat_map(move |ids| ids.range(index::slot_range(slot))).filter_map(|(_, id)| self.task(*id))
    }

    /// Returns the tasks on a node, ordered by ID.
    pub fn tasks_on(&self, node: NodeId) -> impl Iterator<Item = &Arc<Task>> {
        let held = self.index.tasks_by_node.get(&node).into_iter();
        held.flat_map(|held| &held.tasks).filter_map(|id| self.tasks.get(id))
    }

    /// Returns the tasks whose status refers to `container`.
    pub fn tasks_with_container(&self, container: ContainerId) -> impl Iterator<Item = &Task> {
        let range = (container, TaskId::from_random(0))..=(container, TaskId::from_random(u128::MAX));
        self.index.containers.range(range).filter_map(|(_, id)| self.task(*id))
    }

    /// Returns the task count and resource reservations of a node.
    pub fn load_of(&self, node: NodeId) -> Load {
        self.index.tasks_by_node.get(&node).map(|held| held.load).unwrap_or_default()
    }

    /// Returns the live tasks that have not been assigned to a node yet.
    pub fn unassigned_tasks(&self) -> impl Iterator<Item = &Task> {
        self.index.unassigned.iter().filter_map(|id| self.task(*id))
    }

    /// Returns the unassigned tasks whose service is not quarantined.
    pub fn schedulable_tasks(&self) -> impl Iterator<Item = &Task> {
        self.unassigned_tasks().filter(|task| self.is_schedulable(task))
    }

    /// Returns whether `task` is one of the [`schedulable_tasks`](Self::schedulable_tasks).
    pub fn is_schedulable(&self, task: &Task) -> bool {
        let is_unassigned = task.node.is_none() && task.is_live();
        is_unassigned && self.services.get(&task.service).is_none_or(|it| it.quarantine.is_none())
    }

    /// Returns the assigned, non-terminated tasks that have a static IP address.
    pub fn static_ip_tasks(&self) -> impl Iterator<Item = &Task> {
        self.index.static_ip.iter().filter_map(|id| self.task(*id))
    }

    /// Returns the active static IP reservations of all nodes on all networks.
    pub fn claims(&self) -> impl Iterator<Item = &AddressClaim> {
        self.networks.values().flat_map(|network| &network.claims).filter(|claim| claim.is_active())
    }

    pub(crate) fn task(&self, id: TaskId) -> Option<&Task> {
        self.tasks.get(&id).map(Arc::as_ref)
    }

    /// Returns the services attached to the named network.
    pub fn services_on(&self, network: &str) -> impl Iterator<Item = &Service> {
        let ids = self.index.services_by_network.get(network).into_iter().flatten();
        ids.filter_map(|id| self.services.get(id))
    }

    /// Returns the services that publish ports on every node through the routing mesh.
    pub fn publishing_services(&self) -> impl Iterator<Item = &Service> {
        self.index.publishing.iter().filter_map(|id| self.services.get(id))
    }

    /// Returns the services whose replica count follows their load.
    pub fn autoscaled_services(&self) -> impl Iterator<Item = &Service> {
        self.index.autoscaled.iter().filter_map(|id| self.services.get(id))
    }

    /// Returns the services that are being rebalanced.
    pub fn rebalancing_services(&self) -> impl Iterator<Item = &Service> {
        self.index.rebalancing.iter().filter_map(|id| self.services.get(id))
    }

    /// Returns the services that have `property`, ordered by ID.
    pub fn services_with(&self, property: ServiceProperty) -> impl Iterator<Item = &Service> {
        let range = (property, ServiceId::from_random(0))..=(property, ServiceId::from_random(u128::MAX));
        self.index.services_by_property.range(range).filter_map(|(_, id)| self.services.get(id))
    }

    /// Returns the services that belong to a stack or have its label, ordered by ID.
    pub fn services_owned_by<'a>(&'a self, stack: &str) -> impl Iterator<Item = &'a Service> + use<'a> {
        self.index.services_by_owner.get(stack).into_iter().flatten().filter_map(|id| self.services.get(id))
    }

    /// Returns the services whose main container has this image, ordered by ID.
    pub fn services_with_image<'a>(&'a self, image: &str) -> impl Iterator<Item = &'a Service> + use<'a> {
        self.index.services_by_image.get(image).into_iter().flatten().filter_map(|id| self.services.get(id))
    }

    /// Returns the services whose `depends_on` names `service`, ordered by ID.
    pub fn dependents_of<'a>(&'a self, service: &Service) -> impl Iterator<Item = &'a Service> + use<'a> {
        let key = service.spec.stack.as_ref().map(|member| (member.stack.clone(), member.key.clone()));
        let ids = key.and_then(|key| self.index.dependents.get(&key));
        ids.into_iter().flatten().filter_map(|id| self.services.get(id))
    }

    /// Returns the services that have `service` in their [`Service::needs`].
    pub fn services_needing(&self, service: ServiceId) -> impl Iterator<Item = &Service> {
        self.index.needed_by.get(&service).into_iter().flatten().filter_map(|id| self.services.get(id))
    }

    /// Returns the VIPs of a network from the address `first` on, in order, each with a service that has it.
    pub fn vips_from(&self, network: NetworkId, first: IpAddr) -> impl Iterator<Item = (IpAddr, ServiceId)> {
        let rest = self.index.vips.range((network, first, ServiceId::from_random(0))..);
        rest.take_while(move |(on, ..)| *on == network).map(|(_, address, service)| (*address, *service))
    }

    /// Returns whether a VIP of `network` lies in `block`.
    pub fn has_vip_in(&self, network: NetworkId, block: IpSubnet) -> bool {
        self.vips_from(network, block.network()).next().is_some_and(|(address, _)| block.contains(address))
    }

    /// Returns whether `node` may have a lease in `network`.
    ///
    /// A lease gives access to the whole network. A worker therefore has one only while it runs a task on the network,
    /// has a pinned service there, or may attach containers to it. Managers are trusted and keep their leases.
    pub fn may_hold_lease(&self, network: &Network, node: NodeId) -> bool {
        // Each node chooses the addresses on its own default bridge.
        if network.spec.name == BRIDGE {
            return false;
        }

        let is_pinned = |service: &Service| {
            !service.removing
                && service.spec.placement.node == Some(node)
                && is_attached(&service.spec.network, network)
        };

        !self.is_worker(node)
            || self.may_attach(network, node)
            || self.has_task_on(network, node)
            || self.services_on(&network.spec.name).any(is_pinned)
    }

    /// Returns whether `node` has a task that needs `network`.
    pub(crate) fn has_task_on(&self, network: &Network, node: NodeId) -> bool {
        self.tasks_on(node).any(|task| task.needs_networks() && is_attached(&task.spec.network, network))
    }

    /// Returns the services that mount the local volume with this [key](model::SlotVolume::sharing_key).
    pub fn services_sharing<'a>(&'a self, key: &str) -> impl Iterator<Item = &'a Service> + use<'a> {
        self.index.services_by_volume.get(key).into_iter().flatten().filter_map(|id| self.services.get(id))
    }

    /// Returns whether a service that is bound to `volume` still needs it.
    pub fn is_volume_in_use(&self, volume: &ClusterVolume) -> bool {
        self.volume_users(volume).next().is_some()
    }

    /// Returns the slots that are bound to `volume`, and whose service still exists and needs it.
    pub fn volume_users<'a>(&'a self, volume: &'a ClusterVolume) -> impl Iterator<Item = &'a model::VolumeUser> {
        volume.users.iter().filter(|user| {
            let service = self.service_named(&user.service);
            service.is_some_and(|service| SlotVolume::needed_by(service, user.slot).any(|it| it.matches(volume)))
        })
    }

    /// Returns whether the node of `volume` is up, and is not known to have lost the data.
    pub fn is_copy_available(&self, volume: &ClusterVolume) -> bool {
        let node = self.nodes.get(&volume.node).filter(|node| node.state != model::NodeState::Down);
        node.is_some_and(|node| volume.id.is_none() || self.holds_volume(node, volume))
    }

    /// Returns whether `node` is a member that last reported data with the identity of `volume`.
    pub fn holds_volume(&self, node: &Node, volume: &ClusterVolume) -> bool {
        !self.has_left(node) && volume.id.is_some_and(|id| node.description.volume_ids.get(&volume.name) == Some(&id))
    }

    /// Looks up a volume move by ID.
    pub fn volume_move(&self, id: MoveId) -> Option<&VolumeMove> {
        self.moves.iter().map(Arc::as_ref).find(|it| it.id == id)
    }

    /// Returns the unfinished move of the volume `name` from or to `node`.
    pub fn move_of(&self, name: &str, node: NodeId) -> Option<&VolumeMove> {
        self.moves.iter().map(Arc::as_ref).find(|it| it.involves(node) && it.volumes.contains_key(name))
    }

    /// Returns the move that keeps `task` from starting on `node`.
    pub fn blocking_move(&self, task: &Task, node: NodeId) -> Option<&VolumeMove> {
        task.spec.mounts().next()?;
        let service = self.services.get(&task.service)?;
        let host = self.nodes.get(&node)?;
        let mut names = SlotVolume::of_task(service, task).map(|it| it.name_on(host));
        names.find_map(|name| self.move_of(&name, node).filter(|it| it.blocks(&name, node)))
    }

    /// Returns whether `node` has left the swarm. It is listed until an operator removes it.
    pub fn has_left(&self, node: &Node) -> bool {
        node.key.is_empty() && node.state == model::NodeState::Down && self.is_worker(node.id)
    }

    /// Returns the singleton tasks that may be running on `node`.
    pub fn leased_tasks_on(&self, node: NodeId) -> impl Iterator<Item = &Task> {
        let tasks = self.tasks_on(node).map(|task| &**task);
        tasks.filter(|task| task.fencing_token.is_some() && !task.status.state.is_terminal())
    }

    /// Looks up a service by its full name.
    pub fn service_named(&self, name: &str) -> Option<&Service> {
        self.services.get(self.index.services_by_name.get(name)?)
    }

    /// Looks up a network by name.
    pub fn network_named(&self, name: &str) -> Option<&Network> {
        self.networks.get(self.index.networks_by_name.get(name)?)
    }

    /// Returns whether standalone containers on `node` may join `network`. If so, the network is set up on the node
    /// even if the node has no task on it.
    ///
    /// Attaching gives the node access to the network, so workers may not attach to the networks that `orca up` creates
    /// on managers.
    pub fn may_attach(&self, network: &Network, node: NodeId) -> bool {
        let is_shared = network.spec.stack.is_none() || matches!(network.spec.driver.as_str(), "overlay" | "bridge");
        network.spec.attachable && (is_shared || !self.is_worker(node))
    }

    /// Returns whether `node` is a worker in a swarm. Returns `false` for a standalone daemon's node.
    pub fn is_worker(&self, node: NodeId) -> bool {
        let is_swarm = self.cluster.as_ref().is_some_and(|cluster| cluster.identity.is_some());
        is_swarm && self.nodes.get(&node).is_some_and(|node| node.spec.role == model::NodeRole::Worker)
    }

    /// Returns the cluster network of an attachment. Returns `None` for a node-local network, even if a cluster network
    /// has the same name.
    pub fn network_of(&self, attachment: &model::AttachmentSpec) -> Option<&Network> {
        self.network_named(&attachment.network).filter(|_| !attachment.local)
    }

    /// Returns whether `mode` may put a container on one link with others, where nodes cannot tie it to its own
    /// addresses.
    pub fn is_on_shared_link(&self, mode: &model::NetworkMode) -> bool {
        let is_shared = |on: &model::AttachmentSpec| {
            on.network == BRIDGE || self.network_of(on).is_none_or(|it| it.spec.is_shared_link())
        };

        // An empty list means the default bridge.
        matches!(mode, model::NetworkMode::Networks(all) if all.is_empty() || all.iter().any(is_shared))
    }

    /// Looks up a secret by ID.
    pub fn secret(&self, id: SecretId) -> Option<&Secret> {
        self.secrets.get(&id).map(Arc::as_ref)
    }

    /// Looks up a config by ID.
    pub fn config(&self, id: ConfigId) -> Option<&Config> {
        self.configs.get(&id).map(Arc::as_ref)
    }

    /// Looks up the current version of a secret by name.
    pub fn secret_named(&self, name: &str) -> Option<&Secret> {
        self.secrets.get(self.index.secrets_by_name.get(&NameKey::new(name))?).map(Arc::as_ref)
    }

    /// Looks up the current version of a config by name.
    pub fn config_named(&self, name: &str) -> Option<&Config> {
        self.configs.get(self.index.configs_by_name.get(&NameKey::new(name))?).map(Arc::as_ref)
    }

    /// Returns the services of a stack, ordered by key (the service's name in the Compose file).
    pub fn services_of_stack(&self, stack: &str) -> impl Iterator<Item = &Service> {
        let ids = self.index.services_by_stack.get(stack);
        ids.into_iter().flat_map(OrdMap::values).filter_map(|id| self.services.get(id))
    }

    /// Looks up a service by its stack and its key (the service's name in the Compose file).
    pub fn service_of_stack(&self, stack: &str, key: &str) -> Option<&Service> {
        self.services.get(self.index.services_by_stack.get(stack)?.get(key)?)
    }

    /// Returns whether another service in the stack waits for this one to complete successfully, as with a database
    /// migration. A client that waits for a Helm hook counts too.
    pub fn has_completion_dependents(&self, service: &Service) -> bool {
        service.spec.stack.is_some() && service.spec.is_awaited(self.dependents_of(service).map(|other| &other.spec))
    }

    /// Returns whether the service is a job, or a swarm service that others expect to complete.
    pub fn is_one_off(&self, service: &Service) -> bool {
        service.spec.mode.is_job() || self.is_awaited_migration(service)
    }

    /// Returns whether a task of the service fails when its node is lost, because it may still be running there.
    pub fn runs_at_most_once(&self, service: &Service) -> bool {
        service.spec.runs_at_most_once() || self.is_awaited_migration(service) && !service.spec.mode.is_global()
    }

    fn is_awaited_migration(&self, service: &Service) -> bool {
        service.spec.is_swarm() && !service.is_scheduled() && self.has_completion_dependents(service)
    }

    pub(crate) fn put_node(&mut self, node: Node) {
        self.nodes.insert(node.id, node);
    }

    fn drop_node(&mut self, id: NodeId) {
        self.nodes.remove(&id);
    }

    pub(crate) fn put_service(&mut self, service: Service) {
        self.drop_service(service.id);
        self.index.add_service(&service);
        self.sizes.reset(service.id);
        self.services.insert(service.id, service);
    }

    pub(crate) fn drop_service(&mut self, id: ServiceId) {
        if let Some(service) = self.services.remove(&id) {
            self.index.remove_service(&service);
            self.sizes.remove(id);
        }
    }

    pub(crate) fn put_task(&mut self, mut task: Task) {
        let id = task.id;
        let at = index::TaskKeys::from_task(&task);
        match self.tasks.get(&id) {
            Some(old) if old.spec_version == task.spec_version && Arc::ptr_eq(&old.spec, &task.spec) => {}
            Some(_) => self.sizes.reset_known(task.service),
            None => {
                self.share_spec(&mut task);
                self.sizes.reset_known(task.service);
            }
        }

        let before = self.tasks.insert(task).map(|before| index::TaskKeys::from_task(&before));
        match before {
            Some(before) => self.index.move_task(id, &before, &at),
            None => self.index.add_task(id, &at),
        }
    }

    /// Saves memory by making `task` share an equal spec with an existing task of its service. Only the service's first
    /// and last tasks and those in nearby slots are compared, because updates proceed from slot to slot.
    fn share_spec(&self, task: &mut Task) {
        /// Enough to look past the history of one slot.
        const NEIGHBORS: usize = 12;
        let Some(ids) = self.index.tasks_by_service.get(&task.service) else { return };
        let ends = ids.get_min().into_iter().chain(ids.get_max());
        let key = (task.slot_key(), task.id);
        let nearby = ids.range(..key).rev().take(NEIGHBORS).chain(ids.range(key..).take(NEIGHBORS));
        if let Some(same) =
            ends.chain(nearby).filter_map(|(_, id)| self.task(*id)).find(|other| other.spec == task.spec)
        {
            task.spec = same.spec.clone();
        }
    }

    pub(crate) fn drop_task(&mut self, id: TaskId) {
        if let Some(task) = self.tasks.remove(&id) {
            self.index.remove_task(id, &index::TaskKeys::from_task(&task));
            self.sizes.reset_known(task.service);
        }
    }

    pub(crate) fn put_network(&mut self, network: Network) {
        self.index.networks_by_name.insert(network.spec.name.clone(), network.id);
        self.networks.insert(network.id, network);
    }

    pub(crate) fn drop_network(&mut self, id: NetworkId) {
        if let Some(network) = self.networks.remove(&id) {
            remove_name(&mut self.index.networks_by_name, &network.spec.name, &id);
        }
    }

    pub(crate) fn put_secret(&mut self, secret: impl Into<Arc<Secret>>) {
        let secret: Arc<Secret> = secret.into();
        let name = NameKey::new(&secret.spec.name);
        if !secret.superseded {
            self.index.secrets_by_name.insert(name, secret.id);
        } else {
            remove_name(&mut self.index.secrets_by_name, &name, &secret.id);
        }
        self.secrets.insert(secret.id, secret);
    }

    pub(crate) fn drop_secret(&mut self, id: SecretId) {
        if let Some(secret) = self.secrets.remove(&id) {
            remove_name(&mut self.index.secrets_by_name, &NameKey::new(&secret.spec.name), &id);
        }
    }

    pub(crate) fn put_config(&mut self, config: impl Into<Arc<Config>>) {
        let config: Arc<Config> = config.into();
        let name = NameKey::new(&config.spec.name);
        if !config.superseded {
            self.index.configs_by_name.insert(name, config.id);
        } else {
            remove_name(&mut self.index.configs_by_name, &name, &config.id);
        }
        self.configs.insert(config.id, config);
    }

    pub(crate) fn drop_config(&mut self, id: ConfigId) {
        if let Some(config) = self.configs.remove(&id) {
            remove_name(&mut self.index.configs_by_name, &NameKey::new(&config.spec.name), &id);
        }
    }

    /// Returns the listen addresses of the cluster's managers.
    pub fn manager_addresses(&self) -> Vec<String> {
        let managers = self.nodes.raft_members().filter(|node| node.spec.role == model::NodeRole::Manager);
        managers.filter_map(|node| node.manager.as_ref()).map(|manager| manager.address.clone()).collect()
    }
}
