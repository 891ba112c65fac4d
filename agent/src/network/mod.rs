//! Node networking: the desired state ([`plan`]) and the single loop that applies it.
//!
//! Every change requests another apply pass, and changes that arrive during a pass are coalesced into the next one. A
//! pass applies the full plan, unless the only change is new containers that affect nothing else (see the `incremental`
//! module).

mod address_space;
mod apply;
mod attachments;
mod blocked;
pub mod claims;
mod closed_ports;
mod config_only;
mod conflicts;
mod doctor;
mod drift;
mod egress;
mod endpoints;
mod gateway;
mod host_ports;
mod incremental;
pub mod inputs;
pub mod ip_allocator;
mod local;
mod mesh;
mod names;
mod plan;
pub(crate) mod ports;
mod recent_backends;
mod rejected;
mod remote_names;
pub mod resolved;
mod state;
mod status;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;

use model::ipam::LocalNetworkConfig;
use model::shim::IdMap;
use model::{
    Assignments, Attachment, AttachmentSpec, ContainerId, LocalNetwork, MacAddress, NetworkId, NetworkMode, NodeId,
    PortSpec, WireGuardEndpoint,
};
use net::NodeNetns;
use net::netlink::{netns, userns};
use net::plan::{NetworkPlan, NodeKey};
use parking_lot::Mutex;
use sys::keyed_lock::KeyedLocks;
use tokio::sync::watch;

use crate::mounts::etc_files;
use crate::paths::Paths;
use crate::record::{ContainerRecord, round_sandbox};
use crate::{Error, Reexec, Result};

pub(crate) use address_space::used_by;
pub use address_space::{address_space, default_network, host_address_in};
pub use attachments::HeldAddresses;
pub use conflicts::{firewall_remedy, overlap_remedy};
pub use doctor::{Diagnosis, Finding, check_conntrack};
pub use drift::DriftReporter;
use gateway::{sort_by_preference, takes_default_route};
use inputs::{Inputs, Sandbox, SandboxAttachment, Sandboxes, interface_names};
pub use local::{NetworkView, mode_network};
pub use names::dns_tables;
use plan::service_ports;
pub use remote_names::remote_containers;
use resolved::ResolvedNetwork;
use state::State;
pub use status::ApplyResult;
use status::NetworkStatus;

/// Name of the node's default network, as in Docker.
pub const BRIDGE: &str = "bridge";

/// Manages the node's networks, container network namespaces, published ports and DNS records.
///
/// # Locking
/// Callers write the plan's inputs to `state` and request a pass. The apply loop owns everything that a pass produces,
/// and is the only writer of `status` and `mesh_endpoint`.
///
/// The `state` lock and a borrow of `status` are innermost and not re-entrant. While holding either, do not await,
/// perform I/O, take the other, or call a method of the controller. The remaining locks protect no data and only
/// serialize slow operations. A container's lock may be held while waiting for a pass, so a pass never takes one.
pub struct NetworkController {
    /// The ID from which local names and addresses are derived. It does not change when the node joins a cluster.
    local_id: NodeId,
    key: NodeKey,
    /// The default network, as it is listed and as it is planned.
    default_network: LocalNetwork,
    bridge: ResolvedNetwork,
    config: LocalNetworkConfig,
    paths: Paths,
    programs: Arc<dyn Reexec>,
    kernel: Arc<net::Network>,
    state: Mutex<State>,
    /// Per-container locks, held while the container's network namespace is created or removed.
    locks: KeyedLocks<ContainerId, tokio::sync::Mutex<()>>,
    apply_requests: watch::Sender<u64>,
    status: watch::Sender<NetworkStatus>,
    /// This node's WireGuard endpoint, while the mesh is up. It is separate from `status` so that its subscribers are
    /// not woken by every pass.
    mesh_endpoint: watch::Sender<Option<WireGuardEndpoint>>,
    /// Signals that a local network was created or removed.
    local_changes: watch::Sender<()>,
    /// Held while choosing the subnet of a new network.
    creating: Mutex<()>,
    /// Held while the plan is applied to the kernel or compared with it, and during teardown.
    applying: tokio::sync::Mutex<()>,
    /// Reports changes that other programs made to the node's network.
    drift: DriftReporter,
}

/// A snapshot of the mutable parts of [`Inputs`].
struct InputsSnapshot {
    node: NodeId,
    assigned: Arc<Assignments>,
    local: Arc<BTreeMap<NetworkId, LocalNetwork>>,
    excluded: Arc<BTreeMap<NetworkId, String>>,
    sandboxes: Sandboxes,
    mtu: u32,
    daemon_ports: BTreeSet<u16>,
}

/// The user namespace that owns a network namespace, if it is not the host's.
#[derive(Debug)]
pub enum OwningUserns {
    /// A new user namespace with this ID mapping.
    New(IdMap),
    /// The existing user namespace bound at this path.
    Existing(PathBuf),
}

impl OwningUserns {
    fn as_owner(&self) -> userns::Owner<'_> {
        match self {
            Self::New(map) => userns::Owner::New(map),
            Self::Existing(path) => userns::Owner::Existing(path),
        }
    }
}

/// The network namespace and name resolution files of a container whose network another container joins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetnsOwner {
    /// Path at which the network namespace is bind-mounted.
    pub netns: PathBuf,
    /// Directory that contains the container's `hosts`, `hostname` and `resolv.conf`.
    pub files: PathBuf,
}

impl NetworkController {
    /// Creates the controller. `assigned` and `local` are the assignments and local-scope networks that the previous
    /// daemon stored.
    pub fn new(
        (local_id, node): (NodeId, NodeId),
        (paths, netns): (Paths, NodeNetns),
        programs: Arc<dyn Reexec>,
        (config, default_network): (LocalNetworkConfig, LocalNetwork),
        assigned: Assignments,
        local: BTreeMap<NetworkId, LocalNetwork>,
        drift: DriftReporter,
    ) -> Arc<Self> {
        let key = NodeKey::from_node_id(local_id);
        let bridge = ResolvedNetwork::from(&default_network);
        let closed = closed_ports::load(&paths.closed_ports());
        Arc::new(Self {
            local_id,
            kernel: Arc::new(net::Network::in_netns(key.clone(), netns)),
            key,
            default_network,
            bridge,
            config,
            paths,
            programs,
            state: Mutex::new(State::new(node, assigned, local, closed)),
            locks: KeyedLocks::default(),
            apply_requests: watch::Sender::new(0),
            status: watch::Sender::default(),
            mesh_endpoint: watch::Sender::new(None),
            local_changes: watch::Sender::new(()),
            creating: Mutex::default(),
            applying: tokio::sync::Mutex::default(),
            drift,
        })
    }

    /// Returns this node's ID as used in the current assignments.
    pub fn node(&self) -> NodeId {
        self.state.lock().node
    }

    /// Returns the namespace of the node's bridges, from which containers can be reached.
    pub fn netns(&self) -> &NodeNetns {
        self.kernel.netns()
    }

    /// Returns the current and maximum number of conntrack entries in that namespace.
    pub fn conntrack_usage(&self) -> Option<(u64, u64)> {
        self.kernel.conntrack_usage()
    }

    /// Returns the reporter for changes that other programs made to the node's network.
    pub fn drift(&self) -> &DriftReporter {
        &self.drift
    }

    /// Returns the latest assignments received from the managers.
    pub fn assignments(&self) -> Arc<Assignments> {
        self.state.lock().assigned.clone()
    }

    /// Stores new assignments and requests an update of DNS records and firewall rules.
    pub fn set_assignments(&self, node: NodeId, assigned: Arc<Assignments>) {
        self.state.lock().assign(node, assigned);
        self.request_apply();
    }

    /// Looks up a network by name or ID. If a swarm network and a local network have the same name, returns the local
    /// network if `standalone` is true and the swarm network otherwise.
    pub fn get_by_name(&self, name: &str, standalone: bool) -> Option<ResolvedNetwork> {
        if name == BRIDGE || name == "default" {
            return Some(self.bridge.clone());
        }
        let state = self.state.lock();
        let is = |id: NetworkId, other: &str| other == name || id.to_string() == name;
        let local = || state.local.values().find(|network| is(network.id, &network.name)).map(ResolvedNetwork::from);
        let assigned = || {
            state.permitted.networks.values().find(|network| is(network.id, &network.name)).map(ResolvedNetwork::from)
        };
        if standalone { local().or_else(assigned) } else { assigned().or_else(local) }
    }

    /// Looks up a network by ID.
    pub fn get_by_id(&self, id: NetworkId) -> Option<ResolvedNetwork> {
        if id == self.bridge.id {
            return Some(self.bridge.clone());
        }
        let state = self.state.lock();
        let local = state.local.get(&id).map(ResolvedNetwork::from);
        local.or_else(|| state.permitted.networks.get(&id).map(ResolvedNetwork::from))
    }

    /// Returns the plan for the network with this ID.
    pub fn network_plan(&self, id: NetworkId) -> Option<NetworkPlan> {
        self.get_by_id(id).and_then(|network| network.plan())
    }

    /// Resolves the networks that a container requests. An empty list selects the default `bridge` network.
    pub fn resolve(&self, mode: &NetworkMode, standalone: bool) -> Result<Vec<(AttachmentSpec, ResolvedNetwork)>> {
        let NetworkMode::Networks(specs) = mode else { return Ok(Vec::new()) };
        let local = [AttachmentSpec { network: BRIDGE.into(), ..AttachmentSpec::default() }];
        let specs = if specs.is_empty() { &local[..] } else { specs };
        let find = |spec: &AttachmentSpec| {
            let missing = || self.not_found(&spec.network, standalone);
            let network = self.get_by_name(&spec.network, standalone || spec.local).ok_or_else(missing)?;
            if standalone && !network.attachable {
                return Err(Error::NotAttachable(spec.network.clone()));
            }
            Ok((spec.clone(), network))
        };
        specs.iter().map(find).collect()
    }

    /// Explains why a container finds no network of this name.
    fn not_found(&self, name: &str, standalone: bool) -> Error {
        let state = self.state.lock();
        if state.configs.values().any(|config| config.name == name) {
            let reason = "containers cannot join a configuration network; create one from it with --config-from";
            Error::Network { name: name.into(), reason: reason.into() }
        } else if standalone && state.assigned.data_path_port.is_some() {
            Error::NetworkNotOnNode(name.into())
        } else {
            Error::NoSuchNetwork(name.into())
        }
    }

    /// Returns a copy of `mode` in which network IDs, ID prefixes and the implicit default network are replaced by
    /// network names. Fails if a network appears twice.
    pub fn canonicalize(&self, mode: &NetworkMode) -> Result<NetworkMode> {
        let NetworkMode::Networks(given) = mode else { return Ok(mode.clone()) };
        let mode = NetworkMode::Networks(given.iter().map(|spec| self.expand_id_prefix(spec)).collect::<Result<_>>()?);
        let mut specs: Vec<AttachmentSpec> = Vec::new();
        for (spec, network) in self.resolve(&mode, true)? {
            if specs.iter().any(|other| other.network == network.name) {
                return Err(Error::Network {
                    name: network.name,
                    reason: "the network is specified more than once".into(),
                });
            }
            specs.push(AttachmentSpec { network: network.name, ..spec });
        }
        Ok(NetworkMode::Networks(specs))
    }

    /// Returns a container's published ports, including the host port chosen for each.
    pub fn published_ports(&self, record: &ContainerRecord) -> Vec<PortSpec> {
        match record.task.filter(|_| record.is_balanced()) {
            None => record.ports.clone(),
            Some(_) if record.is_member() => Vec::new(),
            Some(owner) => {
                let assigned = self.assignments();
                assigned.endpoints.get(&owner.service).map(|endpoint| endpoint.ports.clone()).unwrap_or_default()
            }
        }
    }

    /// Returns the published ports without which the container must not start. Another revision's port cannot keep a
    /// stable task from returning.
    fn needed_ports(&self, record: &ContainerRecord) -> Vec<PortSpec> {
        let mut ports = self.published_ports(record);
        let assigned = self.assignments();

        if let Some(task) = record.task.filter(|_| record.is_balanced())
            && let Some(endpoint) = assigned.endpoints.get(&task.service)
        {
            let declared = crate::revisions::ports(endpoint, task.spec_version);
            ports.retain(|port| {
                declared
                    .iter()
                    .any(|own| own.protocol == port.protocol && own.published.or(port.published) == port.published)
            });
        }
        ports
    }

    /// Gives each port for which the user named no host IP the current default of the container's first network.
    pub fn apply_host_binding(&self, record: &mut ContainerRecord) {
        let networks = self.resolve(&record.network, record.task.is_none()).unwrap_or_default();
        let Some((_, network)) = networks.first() else { return };

        for (index, port) in (0..).zip(&mut record.ports) {
            if port.host_ip.is_none() || record.ports_with_default_ip.contains(&index) {
                port.host_ip = network.link.host_binding;
                record.ports_with_default_ip.insert(index);
            }
        }
    }

    /// Returns the name of the first network if all the networks bypass the host (macvlan, ipvlan). A network that does
    /// not exist yet counts as routed through the host.
    pub fn first_if_none_host_routed(&self, network: &NetworkMode) -> Option<String> {
        let attachments = network.attachments();
        let bypasses_host = |on: &AttachmentSpec| {
            let served = self.find(&on.network).ok().and_then(|view| self.get_by_id(view.network.id));
            served.is_some_and(|served| served.link.link.parent().is_some())
        };
        let first = attachments.first().filter(|_| attachments.iter().all(bypasses_host))?;
        Some(first.network.clone())
    }

    /// Returns the lock that must be held to create or remove a container's network namespace.
    pub fn lock(&self, id: ContainerId) -> Arc<tokio::sync::Mutex<()>> {
        self.locks.get(id)
    }

    /// Forgets which network namespace a container shares. Called when the container is removed.
    pub fn clear_netns_owner(&self, id: ContainerId) {
        self.state.lock().shared_netns.remove(&id);
    }

    /// Records the network namespace that the container's next run will share.
    pub fn set_netns_owner(&self, id: ContainerId, partner: NetnsOwner) {
        self.state.lock().shared_netns.insert(id, partner);
    }

    /// Returns the owner of the network namespace that the container shares, if any.
    pub fn netns_owner(&self, id: ContainerId) -> Option<NetnsOwner> {
        self.state.lock().shared_netns.get(&id).cloned()
    }

    /// Creates the network namespace for a container run. If `owner` is given, that user namespace owns the network
    /// namespace and is also bind-mounted.
    ///
    /// # Errors
    /// Returns [`Error::PortAllocated`] if a published port is in use, or the kernel's error. Nothing is left behind on
    /// failure.
    pub async fn create_sandbox(
        &self,
        record: &ContainerRecord,
        generation: u64,
        owner: Option<OwningUserns>,
    ) -> Result<()> {
        let owner = match owner {
            Some(owner) if record.network == NetworkMode::Host => {
                let path = self.paths.userns(&self.paths.netns(record.id, generation));
                let create = move || Ok(userns::create_without_network(&path, owner.as_owner())?);
                return crate::offload::blocking("creating a user namespace", create).await;
            }
            owner => owner,
        };
        if !record.has_own_network() {
            return Ok(());
        }

        let lock = self.lock(record.id);
        let _making = lock.lock().await;
        self.register_sandbox(record, generation)?;
        let netns = self.paths.netns(record.id, generation);
        let userns = self.paths.userns(&netns);
        let created = tokio::task::spawn_blocking(move || match &owner {
            None => netns::create(&netns),
            Some(owner) => userns::create(&netns, &userns, owner.as_owner()),
        })
        .await;

        let created =
            created.map_err(|_| Error::Thread("creating a network namespace")).and_then(|created| Ok(created?));
        if created.is_err() {
            self.remove_sandbox(record.id, generation).await;
        }
        created
    }

    /// Connects a container whose namespace already exists to its networks. Firewall rules and DNS records are in
    /// effect on return.
    ///
    /// # Errors
    /// Returns the error reported by the kernel or netd.
    pub async fn connect(&self, record: &ContainerRecord) -> Result<()> {
        if !record.has_own_network() {
            return Ok(());
        }

        let lock = self.lock(record.id);
        let _making = lock.lock().await;
        if let Some(active) = self.state.lock().sandboxes.get_mut(&record.id) {
            Arc::make_mut(active).ready = true;
        }
        if record.attachments.is_empty() {
            return Ok(());
        }

        let applied = self.apply_now().await;
        applied.check_container(record.id, &self.needed_ports(record))
    }

    /// Registers a running container whose network was set up before the daemon restarted. Call
    /// [`Self::finish_restore`] once all such containers are registered.
    pub fn adopt(&self, record: &ContainerRecord, generation: u64) {
        if record.has_own_network() {
            let mut active = self.build_sandbox(record, generation);
            active.ready = true;
            active.has_embedded_dns |= !self.paths.direct_resolv_conf(record.id).exists();
            self.state.lock().sandboxes.insert(record.id, Arc::new(active));
        }
    }

    /// Removes a running container's interfaces on networks that it is no longer connected to. Such interfaces remain
    /// if the previous daemon was killed mid-operation.
    pub async fn remove_stale_interfaces(&self, record: &ContainerRecord, generation: u64) {
        let Some(active) = self.state.lock().sandboxes.get(&record.id).cloned() else { return };
        let wanted = active.attachments.iter().map(|on| on.interface.clone()).collect();
        let key = self.key.clone();
        let netns = self.paths.netns(record.id, generation);
        let done =
            tokio::task::spawn_blocking(move || net::netlink::remove_stale_interfaces(&key, &netns, &wanted)).await;
        if let Ok(Err(error)) = done {
            tracing::warn!(container = %record.name, %error, "failed to remove the container's interface on a disconnected network");
        }
    }

    /// Changes a container's DNS name. The new name resolves on return.
    ///
    /// # Errors
    /// Fails if the node's DNS records cannot be updated.
    pub async fn rename(&self, id: ContainerId, name: &str) -> Result<()> {
        match self.state.lock().sandboxes.get_mut(&id) {
            Some(active) => Arc::make_mut(active).name = name.into(),
            None => return Ok(()),
        }
        self.apply_now().await.check_container(id, &[])
    }

    fn sandbox_attachments(&self, record: &ContainerRecord) -> Vec<SandboxAttachment> {
        let networks = self.resolve(&record.network, !record.is_balanced()).unwrap_or_default();
        let find = |id: NetworkId| networks.iter().find(|(_, network)| network.id == id);
        let naming =
            |id| find(id).map(|(spec, on)| (spec.interface_name.as_deref(), on.link.interface_prefix.as_deref()));
        let given: Vec<_> = record.attachments.iter().map(|on| naming(on.network).unwrap_or_default()).collect();
        let on = |(attachment, interface): (&Attachment, String)| {
            let first = *attachment.addresses.first()?;
            let spec = find(attachment.network).map(|(spec, _)| spec);
            Some(SandboxAttachment {
                network: attachment.network,
                addresses: attachment.addresses.clone(),
                aliases: spec.map(|spec| spec.aliases.clone()).unwrap_or_default(),
                links: spec.map(|spec| spec.links.clone()).unwrap_or_default(),
                mac: spec.and_then(|spec| spec.mac_address).unwrap_or_else(|| MacAddress::from_ip(first)),
                link_local: spec.map(|spec| spec.link_local.clone()).unwrap_or_default(),
                sysctls: spec.map(|spec| spec.sysctls.clone()).unwrap_or_default(),
                interface,
                takes_default_route: takes_default_route(attachment.network, &networks),
            })
        };

        let mut attachments: Vec<_> = record.attachments.iter().zip(interface_names(&given)).filter_map(on).collect();
        sort_by_preference(&mut attachments, &networks);
        attachments
    }

    fn build_sandbox(&self, record: &ContainerRecord, generation: u64) -> Sandbox {
        let dns = self.dns_config(record);
        Sandbox {
            name: record.name.clone(),
            hostname: record.spec.hostname.clone(),
            is_balanced: record.is_balanced(),
            task: record.task.map(|owner| owner.task),
            service: record.task.map(|owner| owner.service),
            stack: record.spec.labels.get(model::STACK_LABEL).cloned(),
            project: record.spec.labels.get(model::compose_label::PROJECT).cloned(),
            confined_to: record.spec.labels.get(model::confinement::CONFINED_LABEL).cloned(),
            generation,
            netns: self.paths.netns(record.id, generation),
            ready: false,
            attachments: self.sandbox_attachments(record),
            address_version: record.address_version,
            ports: record.ports.clone(),
            has_embedded_dns: self.needs_embedded_dns(record),
            has_ndots: etc_files::has_ndots(&dns),
            dns: dns.servers,
            host_access: inputs::host_access(&record.spec.extra_hosts),
        }
    }

    /// Registers a container's sandbox, unless another container or a service uses one of its published ports.
    fn register_sandbox(&self, record: &ContainerRecord, generation: u64) -> Result<()> {
        let active = self.build_sandbox(record, generation);
        let mut state = self.state.lock();
        // A swarm does not know the ports of its nodes' containers, and must not take them during a restart or a boot.
        let restarts = record.task.is_some() || record.spec.restart.condition != model::RestartCondition::No;
        let had_ports =
            generation > 1 && generation != round_sandbox(1) && restarts && state.assigned.data_path_port.is_some();
        let service_bound: Vec<_> = match active.ports.is_empty() || had_ports {
            true => Vec::new(),
            false => service_ports(&state.permitted, &state.sandboxes, state.node).collect(),
        };

        for port in &active.ports {
            // The replicas of a service may share a port, which then balances connections across them.
            let is_replica = |other: &Sandbox| active.service.is_some() && other.service == active.service;
            let others = state.sandboxes.iter().filter(|(id, other)| **id != record.id && !is_replica(other));
            let mut container_bound = others.flat_map(|(_, other)| other.ports.iter().map(|port| (&other.name, port)));
            let container = container_bound.find(|(_, other)| port.conflicts_with(other));
            let holder = container.map(|(name, _)| format!("container {name}")).or_else(|| {
                let service = service_bound.iter().find(|(_, other)| port.conflicts_with(other));
                service.map(|(service, _)| format!("service {}", service.name))
            });
            if let Some(holder) = holder {
                return Err(port_allocated_error(port, holder));
            }
        }

        state.sandboxes.insert(record.id, Arc::new(active));
        Ok(())
    }

    /// Frees the ports and addresses of a namespace immediately. [`Self::remove_sandbox`] must follow.
    pub fn unregister_sandbox(&self, id: ContainerId, generation: u64) {
        if self.take_sandbox(id, generation).is_some() {
            self.request_apply();
        }
    }

    fn take_sandbox(&self, id: ContainerId, generation: u64) -> Option<Arc<Sandbox>> {
        let mut state = self.state.lock();
        let ours = state.sandboxes.get(&id).is_some_and(|active| active.generation == generation);
        ours.then(|| state.sandboxes.remove(&id)).flatten()
    }

    /// Removes the network namespace of the container run `generation`, without affecting later runs. The run's
    /// interfaces are removed asynchronously by the next apply pass.
    ///
    /// The caller must hold the container's [`Self::lock`].
    pub async fn remove_sandbox(&self, id: ContainerId, generation: u64) {
        let ours = self.take_sandbox(id, generation);

        let netns = self.paths.netns(id, generation);
        let userns = self.paths.userns(&netns);
        let done = tokio::task::spawn_blocking(move || netns::remove(&netns).and(userns::remove(&userns)));
        match done.await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::warn!(container = %id.short(), %error, "failed to remove network namespace")
            }
            Err(_) => {
                tracing::warn!(container = %id.short(), "worker thread terminated while removing a network namespace")
            }
        }

        if ours.is_some_and(|active| active.has_embedded_dns || !active.attachments.is_empty()) {
            self.request_apply();
        }
    }

    /// Finishes startup after the previous daemon's containers have been adopted. Removes stale network namespaces and
    /// requests that the kernel and netd be reconciled. `used` is whether this node has ever had a container.
    pub async fn finish_restore(self: &Arc<Self>, used: bool) {
        let networks = self.clone();
        let swept = tokio::task::spawn_blocking(move || {
            let entries = std::fs::read_dir(networks.paths.netns_dir()).into_iter().flatten().flatten();
            // A run is registered before its namespace is created, so an unregistered namespace is stale.
            let is_used = |path: &PathBuf| networks.state.lock().sandboxes.values().any(|active| active.netns == *path);
            let paths = entries.map(|entry| entry.path());
            for path in paths.filter(|path| !Paths::is_pod_namespace(path) && !is_used(path)) {
                let userns = networks.paths.userns(&path);
                if let Err(error) = netns::remove(&path).and(userns::remove(&userns)) {
                    tracing::warn!(path = %path.display(), %error, "failed to remove stale network namespace");
                }
            }
            networks.kernel.is_clean()
        });

        let is_bare = match swept.await {
            Ok(Ok(is_bare)) => is_bare,
            Ok(Err(error)) => {
                tracing::warn!(%error, "failed to read network state left by the previous daemon");
                false
            }
            Err(_) => {
                tracing::warn!("worker thread terminated while removing stale network namespaces");
                false
            }
        };
        if is_bare {
            self.state.lock().clear_remote_endpoints();
        }
        // An earlier apply pass would make a boot look like a restart of the daemon.
        self.state.lock().mark_restored();

        let has_networks = !self.assignments().networks.is_empty() || !self.state.lock().local.is_empty();
        // Apply the plan even if no container is left: an interrupted removal may have left interfaces behind, and netd
        // keeps their namespaces open.
        if used || has_networks || !is_bare || net::netd::Client::connect(self.paths.run()).await.is_ok() {
            self.request_apply();
        }
    }

    fn snapshot_inputs(&self) -> InputsSnapshot {
        let excluded = self.status.borrow().excluded.clone();
        let (node, assigned, local, sandboxes, daemon_ports) = {
            let state = self.state.lock();
            (
                state.node,
                state.permitted.clone(),
                state.local.clone(),
                state.sandboxes.clone(),
                state.daemon_ports.clone(),
            )
        };

        let mtu = if assigned.data_path_port.is_some() { self.mesh_mtu() } else { net::peers::MTU };
        InputsSnapshot { node, assigned, local, excluded, sandboxes, mtu, daemon_ports }
    }

    fn borrow_inputs<'a>(&'a self, owned: &'a InputsSnapshot) -> Inputs<'a> {
        let InputsSnapshot { node, assigned, local, excluded, sandboxes, mtu, daemon_ports: _ } = owned;
        Inputs { mtu: *mtu, node: *node, key: &self.key, bridge: &self.bridge, local, assigned, excluded, sandboxes }
    }

    fn with_inputs<T>(&self, f: impl FnOnce(&Inputs<'_>) -> T) -> T {
        f(&self.borrow_inputs(&self.snapshot_inputs()))
    }
}

pub(crate) fn port_allocated_error(port: &PortSpec, holder: String) -> Error {
    Error::PortAllocated {
        address: port.host_ip.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)).to_string(),
        port: port.published.unwrap_or_default(),
        protocol: port.protocol,
        holder,
    }
}

/// Derives the ID of a predefined network. The ID is stable across restarts.
fn predefined_id(name: &str, node: NodeId) -> NetworkId {
    let digest = ring::digest::digest(&ring::digest::SHA256, format!("{name} {node}").as_bytes());
    let bits = digest.as_ref().iter().take(16).fold(0u128, |bits, byte| bits << 8 | u128::from(*byte));
    NetworkId::from_random(bits)
}
