//! netd's sockets and servers, and their reconciliation with new tables.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use model::{ContainerId, MeshKey, NodeId};
use tokio::task::JoinHandle;

use super::kept::Kept;
use super::ports;
use super::protocol::{
    self, ContainerFailure, Handover, MeshReport, PortFailure, Relayed, Report, Reservation, Tables,
};
use super::relay::{self, Relay, Room};
use crate::Error;
use crate::dns::{self, Shared, Sockets};
use crate::mesh::{End, Held};
use crate::peers::Mesh;
use crate::resolve;

/// The tables that netd serves, and the sockets, proxies and mesh created from them.
#[derive(Debug, Default)]
pub(super) struct State {
    tables: Arc<Tables>,
    shared: Arc<Shared>,
    servers: BTreeMap<ContainerId, Server>,
    // Declared before `ports`, so that the proxies are dropped before their sockets.
    relays: BTreeMap<Reservation, Relay>,
    ports: BTreeMap<Reservation, Vec<OwnedFd>>,
    /// Whether some ports could not be reserved. They are retried and reported on every update.
    lacks_ports: bool,
    room: Room,
    /// Messages about repaired DNS redirects, for the next report.
    mended: Vec<String>,
    mesh: Option<End>,
    kept: Kept,
    /// The mesh state received from the previous netd. It is not used until that process has stopped its mesh.
    adopted: Option<(Held, Vec<OwnedFd>)>,
}

#[derive(Debug)]
struct Server {
    namespace: (u64, u64),
    /// Duplicates of the UDP and TCP sockets, kept for a handover.
    sockets: [OwnedFd; 2],
    task: JoinHandle<()>,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Returns the device and inode numbers of the namespace mounted at `path`. A restarted container has a new namespace
/// at the same path.
fn namespace(path: &Path) -> Result<(u64, u64), Error> {
    let metadata = fs::metadata(path);
    let metadata = metadata.map_err(|source| Error::Netns { step: "open", path: path.into(), source })?;
    Ok((metadata.dev(), metadata.ino()))
}

/// Returns this node's ID, if the mesh configuration contains it.
fn node_of(mesh: &Mesh) -> Option<NodeId> {
    mesh.ingress.as_ref().map(|ingress| ingress.node)
}

impl State {
    /// Creates an empty state. `persisted` is the mesh state that an earlier netd saved.
    pub(super) fn new(kept: Kept) -> Self {
        Self { kept, ..Self::default() }
    }

    /// Applies new tables: closes the sockets that are no longer needed and opens new ones. Each failure is reported
    /// separately.
    pub(super) fn set_tables(&mut self, tables: Tables) -> Report {
        let moved = self.moved(&tables.dns);
        self.shared.set_tables(Arc::new(tables.dns.clone()));
        self.servers.retain(|container, _| tables.dns.askers.contains_key(container));
        let wanted: BTreeSet<Reservation> = tables.ports.iter().copied().collect();
        let relayed = tables.relayed.iter().chain(&tables.datagrams);
        let served: BTreeSet<Reservation> = relayed.map(|relayed| relayed.reservation).collect();
        self.relays.retain(|reservation, _| served.contains(reservation));
        self.ports.retain(|reservation, _| wanted.contains(reservation));
        self.tables = Arc::new(tables);
        self.follow(&moved, None)
    }

    /// Returns the containers in `names` that are new or whose namespace path has changed.
    fn moved(&self, names: &resolve::Tables) -> BTreeSet<ContainerId> {
        let known = |container| self.tables.dns.askers.get(container).map(|known| &known.netns);
        let moved = names.askers.iter().filter(|(container, asker)| known(*container) != Some(&asker.netns));
        moved.map(|(container, _)| *container).collect()
    }

    /// Opens everything that the tables require and that is not open yet. `added` holds the new entries if the update
    /// only added entries.
    fn follow(&mut self, moved: &BTreeSet<ContainerId>, added: Option<&Tables>) -> Report {
        let (mut report, tables) = (Report::default(), Arc::clone(&self.tables));
        self.shared.set_servers(host_servers());
        // Skip unchanged containers, or adding one container would mean checking all others. Both maps are sorted, and
        // every server has an entry in the DNS tables.
        let mut servers = self.servers.iter().peekable();
        let is_due = |(container, _): &(&ContainerId, _)| {
            let server = servers.next_if(|(served, _)| served == container);
            server.is_none_or(|(_, server)| server.task.is_finished()) || moved.contains(container)
        };
        let due: Vec<_> = tables.dns.askers.iter().filter(is_due).collect();
        for (&container, asker) in due {
            if let Err(error) = self.ensure_server(container, &asker.netns) {
                report.containers.push(ContainerFailure { container, message: error.to_string() });
            }
        }
        let to_hold = added.filter(|_| !self.lacks_ports).unwrap_or(&tables);
        let wanted: BTreeSet<Reservation> = to_hold.ports.iter().copied().collect();
        for &reservation in &wanted {
            if self.ports.contains_key(&reservation) {
                continue;
            }
            match ports::reserve(reservation) {
                Ok(held) => {
                    self.ports.insert(reservation, held);
                }
                // On a host without IPv6, the IPv4 socket covers all addresses.
                Err(error) if ports::is_no_family(&error) && wanted.contains(&reservation.of_all()) => {}
                Err(error) => report.ports.push(PortFailure { reservation, message: error.to_string() }),
            }
        }
        for Relayed { reservation, backends } in to_hold.relayed.iter().chain(&to_hold.datagrams) {
            if let Err(error) = self.ensure_relay(*reservation, backends) {
                report.ports.push(PortFailure { reservation: *reservation, message: error.to_string() });
            }
        }
        self.lacks_ports = !report.ports.is_empty();
        (report.mesh, report.mended) = self.follow_mesh(tables.mesh.as_ref());
        report.names = std::mem::take(&mut self.mended);
        report
    }

    /// Returns the containers that have a DNS server, with the paths of their network namespaces.
    pub(super) fn askers(&self) -> Vec<(ContainerId, PathBuf)> {
        let served = self.tables.dns.askers.iter().filter(|(container, _)| self.servers.contains_key(container));
        served.map(|(container, asker)| (*container, asker.netns.clone())).collect()
    }

    /// Restarts the DNS servers of containers that lost their port 53 redirect. Skips containers that were removed in
    /// the meantime.
    pub(super) fn reopen(&mut self, cut_off: Vec<(ContainerId, PathBuf)>) {
        for (container, netns) in cut_off {
            if self.tables.dns.askers.get(&container).is_none_or(|asker| asker.netns != netns) {
                continue;
            }
            self.servers.remove(&container);
            // A failure is retried and reported on the next table update.
            if self.ensure_server(container, &netns).is_ok() {
                let container = container.short();
                self.mended
                    .push(format!("container {container} had lost the nftables table that redirects its DNS queries"));
            }
        }
    }

    /// Adds DNS entries and ports to the current tables and applies them.
    pub(super) fn add(&mut self, more: Tables) -> Report {
        let moved = self.moved(&more.dns);
        self.shared.add_names(more.dns.clone());
        Arc::make_mut(&mut self.tables).extend(more.clone());
        self.follow(&moved, Some(&more))
    }

    /// Starts, updates or stops the mesh to match `desired`. If a mesh is configured, returns its status and messages
    /// about repaired external changes.
    fn follow_mesh(&mut self, wanted: Option<&Mesh>) -> (Option<MeshReport>, Vec<String>) {
        if self.adopted.is_some() {
            return (None, Vec::new());
        }
        let Some(wanted) = wanted else {
            self.mesh = None;
            self.kept.forget();
            return (None, Vec::new());
        };
        match self.carry_mesh(wanted) {
            Ok((key, mended)) => (Some(MeshReport::Up(key)), mended),
            Err(error) => (Some(MeshReport::Down(error.to_string())), Vec::new()),
        }
    }

    fn carry_mesh(&mut self, wanted: &Mesh) -> Result<(MeshKey, Vec<String>), Error> {
        let is_running = self.mesh.as_ref().is_some_and(|end| end.carries(wanted));
        let (secret, elsewhere) = self.kept.past(node_of(wanted), is_running)?;
        let goes_on = |end: &End| is_running && secret.is_none_or(|secret| secret == end.secret());
        // Drop a backend that cannot be reused before opening a new one, because it may hold the UDP port.
        let (end, mended) = match self.mesh.take().filter(goes_on) {
            Some(end) => {
                let mended = end.set_peers(wanted);
                (end, mended)
            }
            None => (End::open(wanted, secret, &elsewhere)?, Ok(Vec::new())),
        };
        let key = end.key();
        self.mesh = Some(end);
        self.keep_mesh(wanted);
        Ok((key, mended?))
    }

    /// Saves the mesh state that the next netd needs.
    fn keep_mesh(&mut self, wanted: &Mesh) {
        if let Some(end) = &self.mesh {
            self.kept.keep(node_of(wanted), end.secret(), end.elsewhere());
        }
    }

    /// Replaces the WireGuard key and restarts the mesh. Called when another node has the same key.
    pub(super) fn renew_key(&mut self) -> Result<(), Error> {
        self.kept.renew()?;
        let tables = Arc::clone(&self.tables);
        self.follow_mesh(tables.mesh.as_ref());
        Ok(())
    }

    /// Returns the mesh backend, if one is running.
    pub(super) fn mesh(&self) -> Option<&End> {
        self.mesh.as_ref()
    }

    /// Resumes the mesh from the state of the previous netd, after that process has stopped its mesh.
    pub(super) fn take_mesh(&mut self) {
        let Some((held, descriptors)) = self.adopted.take() else { return };
        let tables = Arc::clone(&self.tables);
        let Some(wanted) = &tables.mesh else { return };
        match End::adopt(wanted, &held, descriptors, &self.kept.elsewhere()) {
            Ok(end) => {
                self.mesh = Some(end);
                self.keep_mesh(wanted);
            }
            Err(error) => {
                tracing::warn!(%error, "failed to adopt the mesh of the previous netd");
                if let (Some(MeshReport::Down(reason)), _) = self.follow_mesh(Some(wanted)) {
                    tracing::error!(reason, "failed to start the mesh");
                }
            }
        }
    }

    /// Starts or updates the proxy on the IPv6 socket of a reservation. Does nothing on a host without IPv6.
    fn ensure_relay(&mut self, reservation: Reservation, backends: &[SocketAddr]) -> Result<(), Error> {
        if let Some(relay) = self.relays.get(&reservation) {
            relay.lead_to(backends.to_vec());
            return Ok(());
        }
        let sockets = self.ports.get(&reservation).map(Vec::as_slice).unwrap_or_default();
        let Some(socket) = sockets.iter().find(|socket| relay::is_ipv6(socket)) else { return Ok(()) };
        let relay = Relay::start(reservation, socket.as_fd(), backends.to_vec(), &self.room)?;
        self.relays.insert(reservation, relay);
        Ok(())
    }

    /// Stops serving after a successor has received the sockets. Existing proxied connections stay open, and the
    /// returned limit tracks them.
    pub(super) fn hand_over(&mut self) -> Room {
        self.relays.values_mut().for_each(Relay::hand_over);
        std::mem::take(self).room
    }

    fn ensure_server(&mut self, container: ContainerId, netns: &Path) -> Result<(), Error> {
        let namespace = namespace(netns)?;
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
        let shared = Arc::clone(&self.shared);
        let task = tokio::spawn(async move {
            if let Err(error) = dns::serve(container, sockets, shared).await {
                tracing::warn!(%container, %error, "DNS server of a container failed");
            }
        });
        self.servers.insert(container, Server { namespace, sockets: held, task });
        Ok(())
    }

    /// Returns the complete state for a successor, and the descriptors in the order in which the state lists them.
    pub(super) fn handover(&mut self) -> (Handover, Vec<BorrowedFd<'_>>) {
        let tables = Arc::clone(&self.tables);
        tables.mesh.iter().for_each(|wanted| self.keep_mesh(wanted));
        let mut held = Vec::new();
        let mut descriptors = Vec::new();
        for (&container, server) in &self.servers {
            held.push(protocol::Held::Container { container, namespace: server.namespace });
            descriptors.extend(server.sockets.iter().map(AsFd::as_fd));
        }
        for (&reservation, sockets) in &self.ports {
            held.push(protocol::Held::Port { reservation, descriptors: sockets.len() });
            descriptors.extend(sockets.iter().map(AsFd::as_fd));
        }
        if let Some((of_mesh, more)) = self.mesh.as_ref().map(End::held) {
            let Held { secret, queues, sockets, ingress } = of_mesh;
            held.push(protocol::Held::Mesh { secret: protocol::Secret(secret), queues, sockets, ingress });
            descriptors.extend(more);
        }
        (Handover { tables: Tables::clone(&tables), held }, descriptors)
    }

    /// Builds the state from the handover of the previous netd.
    pub(super) fn adopt(handover: Handover, descriptors: Vec<OwnedFd>, kept: Kept) -> Result<Self, Error> {
        let mut state = Self::new(kept);
        let mut descriptors = descriptors.into_iter();
        let mut next =
            || descriptors.next().ok_or(Error::Malformed { what: "the file descriptors of the previous netd" });
        for held in handover.held {
            match held {
                protocol::Held::Container { container, namespace } => {
                    let sockets = Sockets { udp: next()?.into(), tcp: next()?.into() };
                    state.start_server(container, namespace, sockets)?;
                }
                protocol::Held::Mesh { secret: protocol::Secret(secret), queues, sockets, ingress } => {
                    let count = queues.saturating_add(sockets).saturating_add(ingress);
                    let descriptors = (0..count).map(|_| next()).collect::<Result<_, _>>()?;
                    state.adopted = Some((Held { secret, queues, sockets, ingress }, descriptors));
                }
                protocol::Held::Port { reservation, descriptors } => {
                    let sockets = (0..descriptors).map(|_| next()).collect::<Result<_, _>>()?;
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
    fn a_container_that_flushes_its_packet_filter_can_ask_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("net");
        netns::create(&path).unwrap();
        let asker = resolve::Asker {
            netns: path.clone(),
            networks: Vec::new(),
            forward: false,
            servers: Vec::new(),
            links: Default::default(),
        };
        let names =
            resolve::Tables { askers: [(ContainerId::from_random([1; 32]), asker)].into(), ..Default::default() };
        let tables = Tables { dns: names, ..Tables::default() };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let mut state = State::default();
            assert_eq!(state.set_tables(tables.clone()), Report::default());
            assert!(dns::is_led(&path).unwrap());
            let Ruleset { sight, table, .. } = Ruleset::name_server(0, 0);
            netns::within(&path, || nft::remove(sight, &table)).unwrap();
            assert!(!dns::is_led(&path).unwrap());
            state.reopen(state.askers());
            assert!(dns::is_led(&path).unwrap());
            assert_eq!(state.set_tables(tables.clone()).names.len(), 1);
            assert_eq!(state.set_tables(tables), Report::default(), "the repair is reported only once");
        });
        netns::remove(&path).unwrap();
    }
}
