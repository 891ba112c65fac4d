//! Everything that the proxy needs to answer requests.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::{EdgeSettings, Firewall, ProxyPorts, RouteSpec, RouteState, SecretData, ServiceId, TaskId, TrafficSplit};

/// The complete configuration of one node's proxy. It contains private keys and must not be written to disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProxyConfig {
    pub ports: ProxyPorts,
    /// The network interface that leads to the tasks of other nodes.
    pub ingress_device: String,
    pub services: Vec<RoutedService>,
    /// The credentials of each host, keyed by [`RouteSpec::host`].
    pub hosts: BTreeMap<String, HostCredentials>,
    pub relay: Box<RelayConfig>,
    pub edge: Box<EdgeSettings>,
    /// The rules for clients, if nftables does not apply them.
    #[serde(skip_serializing_if = "Firewall::is_empty")]
    pub firewall: Firewall,
    /// Set while the health check must fail. The proxy still serves what it can.
    pub outage: Option<Outage>,
}

/// The reason why a load balancer should avoid a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
pub enum Outage {
    #[error("the node is stopping")]
    Stopping,
    #[error("the node needs a manager before it can serve all routes")]
    Starting,
    #[error("the node cannot reach any task")]
    Isolated,
}

/// How TLS connections pass from nodes without a host's key to nodes that have it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RelayConfig {
    /// The hosts whose connections may be relayed, from or to this node.
    pub hosts: BTreeSet<String>,
    /// The `HOST[/PATH]` of each route of this node's projects, and of those that it withholds for them. The
    /// terminator must not answer in their place.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub project_routes: BTreeSet<String>,
    /// The routes that each service would have without those projects. Connections from other nodes get only these.
    /// It is empty if they can use the node's own routes.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub swarm_routes: BTreeMap<ServiceId, Vec<RouteSpec>>,
    pub terminators: Vec<TlsTerminator>,
    /// The address from which the proxies of other nodes connect to a loopback address. They name their clients.
    pub trusted_source: Option<IpAddr>,
}

/// The proxy of another node that terminates TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TlsTerminator {
    pub address: SocketAddr,
    /// See [`ProxyBackend::source`].
    pub source: Option<Ipv4Addr>,
    /// Whether the node is down or has outdated routes. It is tried last, because its proxy may still work.
    pub is_stale: bool,
}

/// A service with routes, and the tasks that may receive its requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutedService {
    pub id: ServiceId,
    pub name: String,
    /// The routes that this node serves, of all revisions.
    pub routes: Vec<RouteSpec>,
    /// The routes that each revision declares, beginning with the stable one, which also applies to a revision that is
    /// not listed. Empty if all have `routes`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revisions: Vec<crate::RevisionTraffic>,
    #[serde(default, skip_serializing_if = "RouteState::is_empty")]
    pub route_state: RouteState,
    pub backends: Vec<ProxyBackend>,
    /// Set while a canary release is being evaluated.
    pub canary: Option<TrafficSplit>,
}

/// A task that may receive requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyBackend {
    pub task: TaskId,
    /// The revision of the task.
    #[serde(default)]
    pub spec_version: u64,
    pub address: IpAddr,
    /// For a task on another node, the source address that selects that node. A connection must be bound to this
    /// address and to [`ProxyConfig::ingress_device`], because several nodes may have a container at `address`.
    pub source: Option<Ipv4Addr>,
    /// Whether the task runs the version under evaluation.
    pub is_canary: bool,
}

/// The secret material that the proxy needs for one host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostCredentials {
    /// `None` until a certificate has been issued, and on a node that does not terminate TLS.
    pub certificate: Option<KeyedCertificate>,
    pub challenge: Option<AcmeChallenge>,
    /// The htpasswd files, keyed by [`RouteSpec::basic_auth`]. A route whose file is missing denies every request.
    pub htpasswd: BTreeMap<String, SecretData>,
    /// The content of the routes' [public files](crate::RouteOptions::public_files), keyed by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub public_files: BTreeMap<String, SecretData>,
}

/// A certificate chain, leaf first, and its private key, both in PEM format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyedCertificate {
    pub chain: String,
    pub key: SecretData,
}

/// The response to a pending ACME challenge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AcmeChallenge {
    /// The body of `/.well-known/acme-challenge/TOKEN` (RFC 8555, section 8.3).
    Http { token: String, key_authorization: String },
    /// The certificate for handshakes that negotiate `acme-tls/1` (RFC 8737).
    TlsAlpn(KeyedCertificate),
}
