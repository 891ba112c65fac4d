//! The sockets and servers that netd runs, and the logic that updates them when the agent sends new tables.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use model::{ContainerId, MeshKey, NodeId, Protocol};
use tokio::task::JoinHandle;

use super::backends::{Backends, Dialer};
use super::persist::PersistedMesh;
use super::ports;
use super::protocol::{
    self, ContainerFailure, Handover, MeshReport, PortFailure, ProxiedPort, Report, Reservation, Tables,
};
use super::tcp_proxy::{self, ConnectionLimit, Proxy};
use crate::dns::{self, SharedState, Sockets};
use crate::mesh::{MeshBackend, MeshHandover};
use crate::peers::Mesh;
use crate::resolve;
use crate::{Error, NodeNetns};

/// The tables that netd serves, and the sockets, proxies and mesh created from them.
#[derive(Debug, Default)]
pub(super) struct State {
    tables: Arc<Tables>,
    dns: Arc<SharedState>,
    servers: BTreeMap<ContainerId, DnsServer>,
    // Declared before `ports`, so that the proxies are dropped before their sockets.
    proxies: BTreeMap<Reservation, Vec<Proxy>>,
    ports: BTreeMap<Reservation, Vec<Arc<OwnedFd>>>,
    /// Whether some ports could not be reserved. They are retried and reported on every update.
    has_failed_ports: bool,
    connection_limit: ConnectionLimit,
    dialer: Arc<Dialer>,
    /// Messages about repaired DNS redirects, for the next report.
    dns_repairs: Vec<String>,
    mesh: Option<MeshBackend>,
    persisted: PersistedMesh,
    /// The mesh state received from the previous netd. It is not used until the previous netd has stopped its mesh.
    adopted: Option<(MeshHandover, Vec<OwnedFd>)>,
}

#[derive(Debug)]
struct DnsServer {
    namespace: (u64, u64),
    /// Duplicates of the UDP and TCP sockets, kept for a handover.
    sockets: [OwnedFd; 2],
    task: JoinHandle<()>,
}

impl Drop for DnsServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Returns the device and inode numbers of the namespace mounted at `path`. A restarted container has a new namespace
/// at the same path.
fn namespace_id(path: &Path) -> Result<(u64, u64), Error> {
    let metadata = fs::metadata(path);
    let metadata = metadata.map_err(|source| Error::Netns { step: "open", path: path.into(), source })?;
    Ok((metadata.dev(), metadata.ino()))
}

/// Returns this node's ID, if the mesh configuration contains it.
fn local_node_id(mesh: &Mesh) -> Option<NodeId> {
    mesh.ingress.as_ref().map(|ingress| ingress.node)
}

impl State {
    /// Creates an empty state, apart from the mesh state that an earlier netd saved in `run_dir`.
    pub(super) fn new(run_dir: &Path) -> Self {
        let dialer = Arc::new(Dialer::new(NodeNetns::find(run_dir)));
        Self { persisted: PersistedMesh::open(run_dir), dialer, ..Self::default() }
    }

    /// Applies new tables: closes the sockets that are no longer needed and opens new ones. Each failure is reported
    /// separately.
    pub(super) fn set_tables(&mut self, tables: Tables) -> Report {
        let changed = self.changed_containers(&tables.dns);
        self.dns.set_tables(Arc::new(tables.dns.clone()));
        self.servers.retain(|container, _| tables.dns.clients.contains_key(container));
        let desired: BTreeSet<Reservation> = tables.ports.iter().copied().collect();
        let relayed = tables.proxied_tcp_ports.iter().chain(&tables.proxied_udp_ports);
        let served: BTreeSet<Reservation> = relayed.map(|relayed| relayed.reservation).collect();
        self.proxies.retain(|reservation, _| served.contains(reservation));
        self.ports.retain(|reservation, _| desired.contains(reservation));
        *self.dialer.firewall.lock() = tables.firewall.clone();
        self.tables = Arc::new(tables);
        self.reconcile(&changed, None)
    }

    /// Returns the containers in `names` that are new or whose namespace path has changed.
    fn changed_containers(&self, names: &resolve::Tables) -> BTreeSet<ContainerId> {
        let known = |container| self.tables.dns.clients.get(container).map(|known| &known.netns);
        let changed = names.clients.iter().filter(|(container, client)| known(*container) != Some(&client.netns));
        changed.map(|(container, _)| *container).collect()
    }

    /// Starts the DNS servers, port reservations, proxies and mesh that the tables require and that are not running
    /// yet. `changed` lists the containers whose namespace may have changed. `added` holds the new entries if the
    /// update only added entries.
    fn reconcile(&mut self, changed: &BTreeSet<ContainerId>, added: Option<&Tables>) -> Report {
        let mut report = Report::default();
        let tables = Arc::clone(&self.tables);
        self.dns.set_servers(host_servers());

        // Skip unchanged containers, so that adding one container does not check the namespaces of all others. Both
        // maps are sorted, and every server has an entry in the DNS tables.
        let mut servers = self.servers.iter().peekable();
        let is_due = |(container, _): &(&ContainerId, _)| {
            let server = servers.next_if(|(served, _)| served == container);
            server.is_none_or(|(_, server)| server.task.is_finished()) || changed.contains(container)
        };
        let due: Vec<_> = tables.dns.clients.iter().filter(is_due).collect();

        for (&container, client) in due {
            if let Err(error) = self.ensure_server(container, &client.netns) {
                report.containers.push(ContainerFailure { container, message: error.to_string() });
            }
        }

        let to_reserve = added.filter(|_| !self.has_failed_ports).unwrap_or(&tables);
        let desired: BTreeSet<Reservation> = to_reserve.ports.iter().copied().collect();
        self.bind_ports(&desired, &mut report);
        for port in to_reserve.proxied_tcp_ports.iter().chain(&to_reserve.proxied_udp_ports) {
            if let Err(error) = self.ensure_proxy(port) {
                report.ports.push(PortFailure { reservation: port.reservation, message: error.to_string() });
            }
        }

        self.has_failed_ports = !report.ports.is_empty();
        (report.mesh, report.repairs) = self.reconcile_mesh(tables.mesh.as_ref());
        report.names = std::mem::take(&mut self.dns_repairs);
        report
    }

    /// Reserves the `desired` ports. The others are released first, because a port may have changed its address.
    pub(super) fn reserve(&mut self, desired: &BTreeSet<Reservation>) -> Report {
        self.proxies.retain(|reservation, _| desired.contains(reservation));
        self.ports.retain(|reservation, _| desired.contains(reservation));
        let mut report = Report::default();
        self.bind_ports(desired, &mut report);
        report
    }

    fn bind_ports(&mut self, desired: &BTreeSet<Reservation>, report: &mut Report) {
        for &reservation in desired {
            if self.ports.contains_key(&reservation) {
                continue;
            }

            let reserved = if reservation.protocol == Protocol::Sctp && self.dialer.netns.is_private() {
                Err(Error::NeedsRoot { what: "published SCTP ports" })
            } else {
                ports::reserve(reservation)
            };

            match reserved {
                Ok(held) => {
                    self.ports.insert(reservation, held.into_iter().map(Arc::new).collect());
                }
                // On a host without IPv6, the IPv4 socket covers all addresses.
                Err(error)
                    if ports::is_family_unavailable(&error) && desired.contains(&reservation.on_all_addresses()) => {}
                Err(error) => report.ports.push(PortFailure { reservation, message: error.to_string() }),
            }
        }
    }

    /// Returns the containers that have a DNS server, with the paths of their network namespaces.
    pub(super) fn dns_clients(&self) -> Vec<(ContainerId, PathBuf)> {
        let served = self.tables.dns.clients.iter().filter(|(container, _)| self.servers.contains_key(container));
        served.map(|(container, client)| (*container, client.netns.clone())).collect()
    }

    /// Restarts the DNS servers of containers that lost their port 53 redirect. Skips containers that were removed in
    /// the meantime.
    pub(super) fn restart_dns(&mut self, broken: Vec<(ContainerId, PathBuf)>) {
        for (container, netns) in broken {
            if self.tables.dns.clients.get(&container).is_none_or(|client| client.netns != netns) {
                continue;
            }
            self.servers.remove(&container);
            // A failure is retried and reported on the next table update.
            if self.ensure_server(container, &netns).is_ok() {
                let container = container.short();
                self.dns_repairs
                    .push(format!("container {container} had lost the nftables table that redirects its DNS queries"));
            }
        }
    }

    /// Adds DNS entries and ports to the current tables and applies them.
    pub(super) fn add(&mut self, more: Tables) -> Report {
        let changed = self.changed_containers(&more.dns);
        self.dns.add_names(more.dns.clone());
        Arc::make_mut(&mut self.tables).extend(more.clone());
        self.reconcile(&changed, Some(&more))
    }

    /// Starts, updates or stops the mesh to match `desired`. If a mesh is configured, returns its status and messages
    /// about repaired external changes.
    fn reconcile_mesh(&mut self, desired: Option<&Mesh>) -> (Option<MeshReport>, Vec<String>) {
        if self.adopted.is_some() {
            return (None, Vec::new());
        }

        let Some(desired) = desired else {
            self.mesh = None;
            self.persisted.clear();
            return (None, Vec::new());
        };

        match self.ensure_mesh(desired) {
            Ok((key, repairs)) => (Some(MeshReport::Up(key)), repairs),
            Err(error) => (Some(MeshReport::Down(error.to_string())), Vec::new()),
        }
    }

    fn ensure_mesh(&mut self, desired: &Mesh) -> Result<(MeshKey, Vec<String>), Error> {
        if self.dialer.netns.is_private() {
            return Err(Error::NeedsRoot { what: "networks between nodes" });
        }

        let is_running = self.mesh.as_ref().is_some_and(|backend| backend.can_serve(desired));
        let (secret, roamed) = self.persisted.restore(local_node_id(desired), is_running)?;
        let is_reusable = |backend: &MeshBackend| is_running && secret.is_none_or(|secret| secret == backend.secret());

        // Drop a backend that cannot be reused before opening a new one, because it may hold the UDP port.
        let (backend, repairs) = match self.mesh.take().filter(is_reusable) {
            Some(backend) => {
                let repairs = backend.set_peers(desired);
                (backend, repairs)
            }
            None => (MeshBackend::open(desired, secret, &roamed)?, Ok(Vec::new())),
        };

        let key = backend.key();
        self.mesh = Some(backend);
        self.save_mesh(desired);
        Ok((key, repairs?))
    }

    /// Saves the mesh state that the next netd needs.
    fn save_mesh(&mut self, desired: &Mesh) {
        if let Some(backend) = &self.mesh {
            self.persisted.save(local_node_id(desired), backend.secret(), backend.roamed_endpoints());
        }
    }

    /// Replaces the WireGuard key and restarts the mesh. Called when another node has the same key.
    pub(super) fn renew_key(&mut self) -> Result<(), Error> {
        self.persisted.renew()?;
        let tables = Arc::clone(&self.tables);
        self.reconcile_mesh(tables.mesh.as_ref());
        Ok(())
    }

    /// Returns the mesh backend, if one is running.
    pub(super) fn mesh(&self) -> Option<&MeshBackend> {
        self.mesh.as_ref()
    }

    /// Resumes the mesh from the state of the previous netd, after that process has stopped its mesh.
    pub(super) fn resume_mesh(&mut self) {
        let Some((held, descriptors)) = self.adopted.take() else { return };
        let tables = Arc::clone(&self.tables);
        let Some(desired) = &tables.mesh else { return };
        match MeshBackend::adopt(desired, &held, descriptors, &self.persisted.roamed_endpoints()) {
            Ok(backend) => {
                self.mesh = Some(backend);
                self.save_mesh(desired);
            }
            Err(error) => {
                tracing::warn!(%error, "failed to adopt the mesh of the previous netd");
                if let (Some(MeshReport::Down(reason)), _) = self.reconcile_mesh(Some(desired)) {
                    tracing::error!(reason, "failed to start the mesh");
                }
            }
        }
    }

    /// Starts or updates the proxies on those sockets of a reservation whose traffic nftables cannot forward.
    fn ensure_proxy(&mut self, port: &ProxiedPort) -> Result<(), Error> {
        let reservation = port.reservation;
        if let Some(proxies) = self.proxies.get(&reservation) {
            proxies.iter().for_each(|proxy| proxy.set_backends(port.clone()));
            return Ok(());
        }

        let Some(sockets) = self.ports.get(&reservation) else { return Ok(()) };
        let backends = Backends::new(port.clone(), Arc::clone(&self.dialer));
        let proxies = sockets
            .iter()
            .filter(|socket| self.dialer.netns.is_private() || tcp_proxy::is_ipv6(socket))
            .map(|socket| Proxy::start(reservation, Arc::clone(socket), backends.clone(), &self.connection_limit))
            .collect::<Result<Vec<_>, _>>()?;
        self.proxies.insert(reservation, proxies);
        Ok(())
    }

    /// Stops serving after a new netd has received the sockets. Existing proxied connections stay open. Use the
    /// returned [`ConnectionLimit`] to wait for them to close.
    pub(super) fn finish_handover(&mut self) -> ConnectionLimit {
        self.proxies.values_mut().flatten().for_each(Proxy::hand_over);
        std::mem::take(self).connection_limit
    }

    fn ensure_server(&mut self, container: ContainerId, netns: &Path) -> Result<(), Error> {
        let namespace = namespace_id(netns)?;
        if self.servers.get(&container).is_some_and(|s| s.namespace == namespace && !s.task.is_finished()) {
            return Ok(());
        }
        self.servers.remove(&container);
        let sockets = Sockets::open(netns)?;
        self.start_server(container, namespace, sockets)
    }

    fn start_server(&mut self, container: ContainerId, namespace: (u64, u64), sockets: Sockets) -> Result<(), Error> {
        let duplicate = |fd: BorrowedFd<'_>| {
            fd.try_clone_to_owned().map_err(|source| Error::Socket { step: "duplicate a DNS socket", source })
        };
        let held = [duplicate(sockets.udp.as_fd())?, duplicate(sockets.tcp.as_fd())?];
        let shared = Arc::clone(&self.dns);
        let task = tokio::spawn(async move {
            if let Err(error) = dns::serve(container, sockets, shared).await {
                tracing::warn!(%container, %error, "DNS server of a container failed");
            }
        });

        self.servers.insert(container, DnsServer { namespace, sockets: held, task });
        Ok(())
    }

    /// Returns the complete state for a successor, and the descriptors in the order in which the state lists them.
    pub(super) fn handover(&mut self) -> (Handover, Vec<BorrowedFd<'_>>) {
        let tables = Arc::clone(&self.tables);
        tables.mesh.iter().for_each(|desired| self.save_mesh(desired));
        let mut held = Vec::new();
        let mut descriptors = Vec::new();
        for (&container, server) in &self.servers {
            held.push(protocol::HandoverItem::Container { container, namespace: server.namespace });
            descriptors.extend(server.sockets.iter().map(AsFd::as_fd));
        }

        for (&reservation, sockets) in &self.ports {
            held.push(protocol::HandoverItem::Port { reservation, descriptors: sockets.len() });
            descriptors.extend(sockets.iter().map(AsFd::as_fd));
        }

        if let Some((mesh_state, more)) = self.mesh.as_ref().map(MeshBackend::handover) {
            let MeshHandover { secret, queues, sockets, ingress } = mesh_state;
            held.push(protocol::HandoverItem::Mesh { secret: protocol::Secret(secret), queues, sockets, ingress });
            descriptors.extend(more);
        }
        (Handover { tables: Tables::clone(&tables), handover_items: held }, descriptors)
    }

    /// Builds the state from the handover of the previous netd.
    pub(super) fn adopt(handover: Handover, descriptors: Vec<OwnedFd>, run_dir: &Path) -> Result<Self, Error> {
        let mut state = Self::new(run_dir);
        let mut descriptors = descriptors.into_iter();
        let mut next =
            || descriptors.next().ok_or(Error::Malformed { what: "the file descriptors of the previous netd" });
        for held in handover.handover_items {
            match held {
                protocol::HandoverItem::Container { container, namespace } => {
                    let sockets = Sockets { udp: next()?.into(), tcp: next()?.into() };
                    state.start_server(container, namespace, sockets)?;
                }
                protocol::HandoverItem::Mesh { secret: protocol::Secret(secret), queues, sockets, ingress } => {
                    let count = queues.saturating_add(sockets).saturating_add(ingress);
                    let descriptors = (0..count).map(|_| next()).collect::<Result<_, _>>()?;
                    state.adopted = Some((MeshHandover { secret, queues, sockets, ingress }, descriptors));
                }
                protocol::HandoverItem::Port { reservation, descriptors } => {
                    let sockets = (0..descriptors).map(|_| next().map(Arc::new)).collect::<Result<_, _>>()?;
                    state.ports.insert(reservation, sockets);
                }
            }
        }

        let report = state.set_tables(handover.tables);
        if report != Report::default() {
            tracing::warn!(?report, "failed to restore some state of the previous netd");
        }
        Ok(state)
    }
}

/// Returns the host's DNS servers. They are read again on every update, so that a laptop can move between networks.
fn host_servers() -> Vec<std::net::SocketAddr> {
    fs::read_to_string("/etc/resolv.conf").map(|text| dns::parse_resolv_conf(&text)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::netlink::netns;
    use crate::nft;
    use crate::ruleset::Ruleset;

    #[test]
    fn dns_redirect_is_restored_after_nftables_flush() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("net");
        netns::create(&path).unwrap();
        let client = resolve::DnsClient { netns: path.clone(), ..Default::default() };
        let names =
            resolve::Tables { clients: [(ContainerId::from_random([1; 32]), client)].into(), ..Default::default() };
        let tables = Tables { dns: names, ..Tables::default() };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();

        runtime.block_on(async {
            let mut state = State::default();
            assert_eq!(state.set_tables(tables.clone()), Report::default());
            assert!(dns::is_redirected(&path).unwrap());
            let Ruleset { table_family, table, .. } = Ruleset::name_server(0, 0);
            netns::within(&path, || nft::remove(table_family, &table)).unwrap();
            assert!(!dns::is_redirected(&path).unwrap());
            state.restart_dns(state.dns_clients());
            assert!(dns::is_redirected(&path).unwrap());
            assert_eq!(state.set_tables(tables.clone()).names.len(), 1);
            assert_eq!(state.set_tables(tables), Report::default(), "the repair is reported only once");
        });
        netns::remove(&path).unwrap();
    }
}
