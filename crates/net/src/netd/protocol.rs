//! The protocol between the agent and netd.
//!
//! A frame is a 4-byte big-endian length (at most [`MAX_FRAME`]) followed by that many bytes of JSON. Each side sends
//! its version in the first frame. Golden files cover every message of every version.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;

use model::{Firewall, MeshKey, Protocol};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::peers::{Mesh, PathMtu, PeerState};
use crate::plan::{Family, NodePlan, PortPlan};
use crate::resolve;
use crate::{Error, NodeNetns};

/// The netd protocol version.
pub const VERSION: u32 = 1;
/// Maximum size of a frame in bytes. 100,000 DNS names take about 10 MB.
pub const MAX_FRAME: usize = 64 << 20;

/// The complete configuration that netd serves.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tables {
    /// The DNS zones and the containers that may query them.
    pub dns: resolve::Tables,
    /// The published ports to reserve.
    pub ports: Vec<Reservation>,
    /// The reserved TCP ports whose IPv6 socket is proxied in userspace, because nftables cannot forward the traffic.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub proxied_tcp_ports: Vec<ProxiedPort>,
    /// The reserved UDP ports whose IPv6 socket is proxied in userspace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub proxied_udp_ports: Vec<ProxiedPort>,
    /// The configuration of the WireGuard mesh, if the node has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mesh: Option<Mesh>,
    /// The rules for the clients of proxied ports, if nftables does not see these clients.
    #[serde(default, skip_serializing_if = "Firewall::is_empty")]
    pub firewall: Firewall,
}

/// A reserved port whose IPv6 socket is proxied to containers. With a private node namespace, all its sockets are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxiedPort {
    pub reservation: Reservation,
    /// The addresses to which connections or datagrams are forwarded.
    pub backends: Vec<SocketAddr>,
    /// Whether backends see the node's address even if netd could keep the client's.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub snat: bool,
    /// Whether all connections from one client address go to the same backend.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub affinity: bool,
}

/// A host port that netd binds so that no other process can use it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Reservation {
    pub protocol: Protocol,
    pub port: u16,
    /// The host address to bind, or `None` for all addresses.
    pub host_ip: Option<std::net::IpAddr>,
}

impl Reservation {
    /// Returns the reservation of the same port on all addresses.
    pub(super) fn on_all_addresses(self) -> Self {
        Self { host_ip: None, ..self }
    }

    /// Returns the reservation that holds the IPv6 socket of `port`. A TCP port published on all addresses uses one
    /// reservation for both IPv4 and IPv6. Other protocols use a separate IPv6 reservation.
    fn on_ipv6(port: &PortPlan) -> Self {
        let is_separate = port.protocol != Protocol::Tcp && port.host_ip.is_none();
        Self { host_ip: if is_separate { Some(Family::V6.unspecified()) } else { port.host_ip }, ..port.into() }
    }
}

impl From<&PortPlan> for Reservation {
    fn from(plan: &PortPlan) -> Self {
        let PortPlan { protocol, published, host_ip, backends: _, snat: _, affinity: _ } = plan;
        Self { protocol: *protocol, port: *published, host_ip: *host_ip }
    }
}

impl Tables {
    /// Builds the tables from the DNS entries and from the published ports and mesh of `plan`.
    pub fn new(dns: resolve::Tables, plan: &NodePlan) -> Self {
        let mut ports: Vec<Reservation> = plan.ports.iter().map(Reservation::from).collect();
        let needs_ipv6_socket = |port: &&PortPlan| match port.protocol {
            Protocol::Tcp => false,
            Protocol::Udp => port.host_ip.is_none() && !port.backends.is_empty(),
            Protocol::Sctp => port.host_ip.is_none() && !port.backends_of(Family::V6).is_empty(),
        };

        ports.extend(plan.ports.iter().filter(needs_ipv6_socket).map(Reservation::on_ipv6));
        let mesh = plan.mesh.as_ref().map(|plan| plan.mesh.clone());
        let proxied = |protocol| {
            let ports = plan.ports.iter().filter(move |port| port.protocol == protocol);
            ports.filter_map(|port| proxied_port(plan, port)).collect()
        };
        Self {
            dns,
            ports,
            proxied_tcp_ports: proxied(Protocol::Tcp),
            proxied_udp_ports: proxied(Protocol::Udp),
            mesh,
            firewall: Firewall::default(),
        }
    }

    /// Builds the tables like [`Self::new`]. If `netns` is private, netd carries all traffic of published ports.
    pub fn for_netns(netns: &NodeNetns, dns: resolve::Tables, plan: &NodePlan) -> Self {
        let mut tables = Self::new(dns, plan);
        if netns.is_private() {
            tables.proxied_tcp_ports = all_proxied(plan, Protocol::Tcp);
            tables.proxied_udp_ports = all_proxied(plan, Protocol::Udp);
            tables.firewall = plan.firewall.clone();
        }
        tables
    }

    /// Adds DNS entries and ports. The mesh configuration and the firewall are not changed.
    pub(super) fn extend(
        &mut self,
        Self { dns, ports, proxied_tcp_ports, proxied_udp_ports, mesh: _, firewall: _ }: Self,
    ) {
        self.dns.extend(dns);
        self.ports.extend(ports);
        self.proxied_tcp_ports.extend(proxied_tcp_ports);
        self.proxied_udp_ports.extend(proxied_udp_ports);
    }

    /// Returns the DNS entries added since `before`, or `None` if anything else has changed.
    pub(super) fn names_since(&self, before: &Self) -> Option<resolve::Tables> {
        let Self { dns, ports, proxied_tcp_ports, proxied_udp_ports, mesh, firewall } = self;
        let is_same = (ports, proxied_tcp_ports, proxied_udp_ports, mesh)
            == (&before.ports, &before.proxied_tcp_ports, &before.proxied_udp_ports, &before.mesh);
        dns.added_since(&before.dns).filter(|_| is_same && *firewall == before.firewall)
    }
}

fn all_proxied(plan: &NodePlan, protocol: Protocol) -> Vec<ProxiedPort> {
    let mut proxied = Vec::new();
    for port in plan.ports.iter().filter(|port| port.protocol == protocol && !port.backends.is_empty()) {
        for reservation in BTreeSet::from([Reservation::from(port), Reservation::on_ipv6(port)]) {
            let backends = port.backends.clone();
            proxied.push(ProxiedPort { reservation, backends, snat: port.snat, affinity: port.affinity });
        }
    }
    proxied
}

fn proxied_port(plan: &NodePlan, port: &PortPlan) -> Option<ProxiedPort> {
    let v4 = port.backends_of(Family::V4);
    let v6 = port.backends_of(Family::V6);
    let is_remote = |backend: &SocketAddr| {
        plan.ingress().is_some_and(|(_, ingress)| ingress.remote_backends.contains_key(&backend.ip()))
    };
    let backends = if port.host_ip.is_none() && !v4.is_empty() && port.backends.iter().any(is_remote) {
        // Connect to the published port on IPv4 loopback, so that the routing mesh forwards the traffic to other nodes.
        vec![SocketAddr::from((std::net::Ipv4Addr::LOCALHOST, port.published))]
    } else if v6.is_empty() {
        v4
    } else {
        v6
    };

    let is_proxied = port.serves_family(Family::V6) && !backends.is_empty();
    is_proxied.then(|| ProxiedPort { reservation: Reservation::on_ipv6(port), backends, snat: false, affinity: false })
}

/// A request from a client to netd.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Starts a connection. Must be the first request.
    Hello {
        /// The client's [`VERSION`].
        version: u32,
    },
    /// Replaces all tables.
    SetTables(Box<Tables>),
    /// Adds DNS names and clients, replacing entries with the same keys.
    AddNames(Box<resolve::Tables>),
    /// Adds DNS entries like `AddNames`, and also new ports.
    AddTables(Box<Tables>),
    /// Reserves exactly these ports, ahead of the `SetTables` request that lists them. The response is
    /// [`Reply::Report`].
    Reserve(Vec<Reservation>),
    /// Asks the running netd to hand its state over to the sender, a new netd. The response is [`Reply::Handover`],
    /// followed by the file descriptors. The sender confirms receipt with a second `TakeOver`, after which the old netd
    /// drains its connections and exits.
    TakeOver,
    /// Shuts netd down.
    Shutdown,
    /// Pings all mesh peers. The response is [`Reply::Peers`].
    Peers,
    /// Requests the last known state of the mesh peers, without pinging them. The response is [`Reply::Peers`].
    KnownPeers,
    /// Sends an echo request to each of these mesh peers. The response is [`Reply::Echo`].
    Echo(BTreeSet<MeshKey>),
    /// Probes the path MTU to the mesh peers. The response is [`Reply::Lengths`].
    ProbeMtu {
        /// The largest packet size to probe, in bytes.
        max_packet_bytes: u32,
    },
    /// Replaces this node's WireGuard key, because another node has the same key.
    RenewKey,
}

/// A response from netd to a client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// Response to [`Request::Hello`].
    Hello {
        /// netd's [`VERSION`].
        version: u32,
        /// netd's process ID.
        pid: u32,
    },
    /// Response to [`Request::SetTables`], [`Request::AddNames`] and [`Request::AddTables`].
    Report(Report),
    /// Response to [`Request::TakeOver`].
    Handover(Box<Handover>),
    /// The request succeeded.
    Done,
    /// Response to [`Request::Peers`] and [`Request::KnownPeers`].
    Peers(Vec<PeerState>),
    /// The peers that have responded since the previous [`Request::Echo`].
    Echo(BTreeSet<MeshKey>),
    /// Response to [`Request::Measure`].
    PathMtu(PathMtu),
}

/// The failures and repairs from applying tables. Everything not listed as failed was applied.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Ports that could not be reserved.
    pub ports: Vec<PortFailure>,
    /// Containers whose DNS server could not be started.
    pub containers: Vec<ContainerFailure>,
    /// The status of the WireGuard mesh, if the tables configure one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mesh: Option<MeshReport>,
    /// User-facing messages about external changes to the mesh that were repaired.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub repairs: Vec<String>,
    /// User-facing messages about DNS redirects that were repaired since the last report.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
    /// The PID of pasta or a user-facing error message, if the node has a private namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pasta: Option<Result<u32, String>>,
}

/// The status of a node's WireGuard endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MeshReport {
    /// The mesh is running, with this public key.
    Up(MeshKey),
    /// The mesh is not running. Contains a user-facing error message.
    Down(String),
}

/// A port that could not be reserved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortFailure {
    pub reservation: Reservation,
    /// A user-facing error message.
    pub message: String,
}

/// A container whose DNS server could not be started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerFailure {
    pub container: model::ContainerId,
    /// A user-facing error message.
    pub message: String,
}

/// The state that netd sends to its successor: the tables, and a description of the descriptors that follow.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    /// The current tables.
    pub tables: Tables,
    /// The resources, in the order of their descriptors. A container has two descriptors (UDP, then TCP), and a port
    /// has one per socket.
    pub handover_items: Vec<HandoverItem>,
}

/// A resource whose file descriptors are passed in a handover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HandoverItem {
    /// A container's DNS server, with two descriptors.
    Container {
        container: model::ContainerId,
        /// The device and inode numbers of the container's network namespace.
        namespace: (u64, u64),
    },
    /// A reserved port.
    Port {
        reservation: Reservation,
        /// The number of descriptors: one, or two if there is a separate IPv6 socket.
        descriptors: usize,
    },
    /// This node's WireGuard endpoint. The descriptors are the TUN queues, then the UDP sockets, then the ingress
    /// queues.
    Mesh {
        /// The WireGuard private key.
        secret: Secret,
        /// The number of queues of the mesh interface.
        queues: usize,
        /// The number of UDP sockets.
        sockets: usize,
        /// The number of queues of the ingress interface.
        #[serde(default, skip_serializing_if = "is_zero")]
        ingress: usize,
    },
}

#[allow(clippy::trivially_copy_pass_by_ref)]
fn is_zero(number: &usize) -> bool {
    *number == 0
}

/// A WireGuard private key. It is sent only to a successor netd, and is redacted in `Debug` output.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(pub [u8; 32]);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}

/// Encodes a message as a length-prefixed frame.
pub fn frame<T: Serialize>(message: &T) -> Result<Vec<u8>, Error> {
    let body = serde_json::to_vec(message).map_err(|error| Error::NetdMessage { reason: error.to_string() })?;
    if body.len() > MAX_FRAME {
        return Err(too_long(body.len()));
    }
    Ok([&(body.len() as u32).to_be_bytes()[..], &body].concat())
}

/// Reads and decodes one frame. Returns `None` if the connection was closed between frames.
pub(crate) async fn read<T: DeserializeOwned>(stream: &mut (impl AsyncRead + Unpin)) -> Result<Option<T>, Error> {
    let length = match stream.read_u32().await {
        Ok(length) => length as usize,
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(Error::NetdMessage { reason: error.to_string() }),
    };
    if length > MAX_FRAME {
        return Err(too_long(length));
    }

    // Grow the buffer as data arrives, so that a length prefix alone cannot allocate 64 MiB.
    let mut body = Vec::new();
    let read = stream.take(length as u64).read_to_end(&mut body).await;
    read.map_err(|error| Error::NetdMessage { reason: error.to_string() })?;
    if body.len() != length {
        return Err(Error::NetdMessage { reason: "the frame is truncated".into() });
    }
    serde_json::from_slice(&body).map(Some).map_err(|error| Error::NetdMessage { reason: error.to_string() })
}

/// Encodes a message and writes it as one frame.
pub(crate) async fn write<T: Serialize>(stream: &mut (impl AsyncWrite + Unpin), message: &T) -> Result<(), Error> {
    let written = stream.write_all(&frame(message)?).await;
    written.map_err(|error| Error::NetdMessage { reason: error.to_string() })
}

fn too_long(length: usize) -> Error {
    Error::NetdMessage { reason: format!("frame of {length} bytes exceeds the limit of {MAX_FRAME} bytes") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{ContainerId, NetworkId};
    use proptest::prelude::*;

    fn requests() -> Vec<Request> {
        let network = NetworkId::from_random(1);
        let mut zone = resolve::Zone::new("front");
        zone.add("web", std::net::IpAddr::from([10, 1, 0, 2]));
        zone.set_reverse([10, 1, 0, 5].into(), "web-1.front");
        let client = resolve::DnsClient {
            netns: "/run/orca/netns/1".into(),
            networks: vec![network],
            has_egress: true,
            servers: vec!["9.9.9.9:53".parse().unwrap()],
            ..Default::default()
        };

        let reservation = Reservation { protocol: Protocol::Tcp, port: 8080, host_ip: None };
        let dns = resolve::Tables {
            zones: [(network, zone)].into(),
            clients: [(ContainerId::from_random([1; 32]), client)].into(),
        };
        let tables = Tables { dns, ports: vec![reservation], ..Tables::default() };
        vec![Request::Hello { version: 1 }, Request::SetTables(Box::new(tables)), Request::TakeOver, Request::Shutdown]
    }

    fn replies() -> Vec<Reply> {
        let reservation = Reservation { protocol: Protocol::Udp, port: 53, host_ip: Some([192, 0, 2, 1].into()) };
        let container = ContainerId::from_random([1; 32]);
        let handover_items = vec![
            HandoverItem::Container { container, namespace: (4, 7) },
            HandoverItem::Port { reservation, descriptors: 1 },
        ];

        vec![
            Reply::Hello { version: 1, pid: 7 },
            Reply::Report(Report {
                ports: vec![PortFailure { reservation, message: "in use".into() }],
                containers: vec![ContainerFailure { container, message: "gone".into() }],
                ..Report::default()
            }),
            Reply::Handover(Box::new(Handover { tables: Tables::default(), handover_items })),
            Reply::Done,
        ]
    }

    fn golden<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(name: &str, messages: &[T]) {
        let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src/netd/golden").join(name);
        let text = std::fs::read_to_string(&path).unwrap();
        assert_eq!(
            serde_json::from_str::<Vec<T>>(&text).unwrap(),
            messages,
            "{name} no longer deserializes to the same messages"
        );
        assert_eq!(
            serde_json::to_string_pretty(messages).unwrap() + "\n",
            text,
            "serialized messages no longer match {name}"
        );
    }

    #[test]
    fn v1_base_messages_match_golden_files() {
        golden("requests-v1.json", &requests());
        golden("replies-v1.json", &replies());
    }

    #[test]
    fn v1_add_names_messages_match_golden_files() {
        let names = requests().into_iter().find_map(|request| match request {
            Request::SetTables(tables) => Some(Request::AddNames(Box::new(tables.dns))),
            _ => None,
        });
        golden("names-requests-v1.json", &[names.unwrap()]);
        let report = Report { names: vec!["a container had flushed its table".into()], ..Report::default() };
        golden("names-replies-v1.json", &[Reply::Report(report)]);
    }

    #[test]
    fn v1_add_tables_request_matches_golden_file() {
        let ports = vec![Reservation { protocol: Protocol::Tcp, port: 8080, host_ip: None }];
        golden("ports-requests-v1.json", &[Request::AddTables(Box::new(Tables { ports, ..Tables::default() }))]);
    }

    #[test]
    fn v1_mesh_messages_match_golden_files() {
        let plan = crate::plan::fixtures::mesh_plan();
        let tables = Tables { mesh: plan.mesh.map(|plan| plan.mesh), ..Tables::default() };
        golden("mesh-requests-v1.json", &[Request::SetTables(Box::new(tables))]);
        let report = |mesh| Reply::Report(Report { mesh: Some(mesh), ..Report::default() });
        let handover_items = vec![HandoverItem::Mesh { secret: Secret([3; 32]), queues: 2, sockets: 2, ingress: 0 }];
        let replies = [
            report(MeshReport::Up(MeshKey::new([7; 32]))),
            report(MeshReport::Down("the port is taken".into())),
            Reply::Handover(Box::new(Handover { tables: Tables::default(), handover_items })),
        ];
        assert!(!format!("{replies:?}").contains("3, 3"), "Debug output must not contain the private key");
        golden("mesh-replies-v1.json", &replies);
    }

    #[test]
    fn v1_ingress_messages_match_golden_files() {
        let plan = crate::plan::fixtures::ingress_plan();
        let tables = Tables { mesh: plan.mesh.map(|plan| plan.mesh), ..Tables::default() };
        golden("ingress-requests-v1.json", &[Request::SetTables(Box::new(tables))]);
        let handover_items = vec![HandoverItem::Mesh { secret: Secret([3; 32]), queues: 2, sockets: 2, ingress: 2 }];
        golden(
            "ingress-replies-v1.json",
            &[Reply::Handover(Box::new(Handover { tables: Tables::default(), handover_items }))],
        );
    }

    #[test]
    fn v1_udp_proxy_request_matches_golden_file() {
        let mut plan = crate::plan::fixtures::plan();
        plan.ports.retain(|port| port.protocol == Protocol::Udp);
        plan.ports.iter_mut().for_each(|port| port.host_ip = None);
        let tables = Tables::new(resolve::Tables::default(), &plan);
        golden("datagrams-requests-v1.json", &[Request::SetTables(Box::new(tables))]);
    }

    #[test]
    fn v1_reserve_request_matches_golden_file() {
        let port = Reservation { protocol: Protocol::Tcp, port: 80, host_ip: None };
        golden("reserve-requests-v1.json", &[Request::Reserve(vec![port])]);
    }

    #[test]
    fn v1_peer_messages_match_golden_files() {
        golden("peers-requests-v1.json", &[Request::Peers]);
        golden("known-peers-requests-v1.json", &[Request::KnownPeers]);
        golden("echo-requests-v1.json", &[Request::Echo([MeshKey::new([7; 32])].into())]);
        golden("echo-replies-v1.json", &[Reply::Echo([MeshKey::new([7; 32])].into())]);
        let state = |last_handshake_age_ms| PeerState {
            key: MeshKey::new([7; 32]),
            endpoint: "192.0.2.2:2378".parse().unwrap(),
            last_handshake_age_ms,
            responded: last_handshake_age_ms.is_some(),
        };
        golden("peers-replies-v1.json", &[Reply::Peers(vec![state(Some(1200)), state(None)])]);
    }

    #[test]
    fn v1_mtu_probe_and_repair_messages_match_golden_files() {
        golden("measure-requests-v1.json", &[Request::ProbeMtu { max_packet_bytes: 1420 }, Request::RenewKey]);
        let report = Report { repairs: vec!["a peer was removed".into()], ..Report::default() };
        let lengths = |max_packet_bytes| Reply::PathMtu(PathMtu { max_packet_bytes, unresponsive_peers: 1 });
        golden("measure-replies-v1.json", &[Reply::Report(report), lengths(Some(1380)), lengths(None)]);
    }

    proptest! {
        #[test]
        fn reading_frame_from_arbitrary_bytes_does_not_panic(bytes: Vec<u8>) {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let _ = runtime.block_on(read::<Request>(&mut bytes.as_slice()));
        }
    }
}
