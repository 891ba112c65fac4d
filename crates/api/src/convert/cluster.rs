//! Conversions for the cluster, its nodes, its users, its CA and its firewall rules.

use std::fmt;
use std::time::Duration;

use model::proxy::ProxyStatus;

use super::encoding::{
    Encoding, Enum, List, Map, Message, Nanos, OmitDefault, Optional, OrDefault, Required, Revealed, Same, Text, Time,
    messages,
};
use super::secret::Redacted;
use super::{WireEnum, parse_field, parse_optional, port, to_wire_list};
use crate::{Error, control, types};

messages! {
    Cluster as "cluster" {
        id: Text,
        meta: OrDefault,
        address_pools: List<Message>,
        spec: OmitDefault,
        identity: Optional<Message>,
        removed: Map<Text, Time>,
        data_path_port: DataPathPort,
        level,
        firewall: Rules,
        outstanding_leases: Map<Time, Nanos>,
        certificates_expire_by: Time,
    }

    ClusterSpec as "cluster_spec" {
        task_history,
        heartbeat: Nanos,
        certificate_expiry: Nanos,
        rebalance,
        proxy_ports: OmitDefault,
        edge: OmitDefault,
        recorded: OmitDefault,
    }

    EdgeSettings as "edge" {
        trusted_proxies: List<Text>,
        protocol_sources: List<Text>,
        default_host,
        stop_delay: Nanos,
    }

    RecordedSettings as "recorded" {
        snapshot_interval,
        keep_old_snapshots,
        log_entries_for_slow_followers,
        force_rotate,
        labels,
        election_tick,
        heartbeat_tick,
    }

    Node as "node" {
        id: Text,
        meta: OrDefault,
        description: OrDefault,
        state: Enum,
        spec: OmitDefault,
        key,
        manager: Optional<Message>,
        address,
        agent_key,
        stale_since,
        lost_in_outage,
        removed_replicas: List<Message>,
    }

    RemovedReplica as "removed_replica" { service: Text, stack, name, slot }

    NodeSpec as "node_spec" { role: Enum, availability: Enum, labels, name }

    ProjectBackup as "project_backup" { volume, service, project, policy: Required }

    ProjectMount as "project_mount" { volume, project, service, is_exempt }

    NodeDescription as "node_description" {
        hostname,
        architecture,
        os,
        engine_version,
        nano_cpus,
        memory,
        mesh: Optional<Message>,
        conditions: OmitDefault,
        unreachable_peers: List<Text>,
        rejected_clone,
        assignment_error,
        boot_id,
        labels,
        generic,
        authority,
        devices: List<Same>,
        previews: List<Same>,
        volume_plugins: List<Same>,
        missing_volume_plugins: List<Same>,
        volumes: List<Same>,
        project_backups: List<Message>,
        project_mounts: List<Message>,
        volume_ids: Map<Same, Text>,
        anonymous_volume_owners: List<Text>,
        handovers: Map<Same, Text>,
        replaced_volumes: Map<Same, Time>,
        proxy: OmitDefault,
        port_conflicts: Map<Text, Same>,
        move_reports: List<Message>,
        standby_reports: List<Message>,
        is_exiting,
        subnets: Map<NodeSubnet, Same>,
        attached: List<Message>,
        address_demand: Map<Text, Same>,
        claims: List<Message>,
        images: List<Same>,
    }

    NodeConditions as "conditions" {
        disk_pressure,
        memory_pressure,
        mesh_unreachable,
        raft_stalled,
        disk_failed,
        assignments_failed,
        peer_unreachable,
        cloned,
        stopping,
        safe_mode,
    }

    RaftMember as "raft_member" { raft, address }

    ApiUser as "ApiUser" {
        name,
        role: Text,
        stacks: List<Same>,
        read_all,
        certificate,
        created_at: Time,
        created_by,
        expires_at: Time,
        previous: List<Message>,
    }

    UserCertificate as "user_certificate" { pem, expires_at: Time }

    RootCa as "root_ca" {
        ca,
        ca_key: Revealed,
        signer,
        worker_secret: Revealed,
        manager_secret: Revealed,
        unlock_key: Revealed,
        next: Optional<Message>,
    }

    RootRotation as "root_rotation" { ca, ca_key: Revealed, cross, signer }
}

messages! {
    ProxyStatus => types::ProxyStatus as "proxy" { error, warnings: Map<Text, Same>, project_hosts: List<Same> }
}

/// The data path port. The default port is sent as 0.
struct DataPathPort;

impl Encoding<u16, u32> for DataPathPort {
    fn encode(value: u16) -> u32 {
        if value == model::MESH_PORT { 0 } else { value.into() }
    }

    fn decode(_: &'static str, wire: u32) -> Result<u16, Error> {
        if wire == 0 { Ok(model::MESH_PORT) } else { port("data_path_port", wire) }
    }
}

/// A firewall as the list of its rules.
struct Rules;

impl Encoding<model::Firewall, Vec<types::FirewallRule>> for Rules {
    fn encode(value: model::Firewall) -> Vec<types::FirewallRule> {
        to_wire_list(value.rules().iter().copied())
    }

    fn decode(_: &'static str, wire: Vec<types::FirewallRule>) -> Result<model::Firewall, Error> {
        wire.into_iter().map(model::FirewallRule::try_from).collect()
    }
}

/// A subnet that is in use on a node.
struct NodeSubnet;

impl Encoding<model::IpSubnet, String> for NodeSubnet {
    fn encode(value: model::IpSubnet) -> String {
        value.to_string()
    }

    fn decode(_: &'static str, wire: String) -> Result<model::IpSubnet, Error> {
        parse_field("node.subnets", wire)
    }
}

impl From<model::FirewallRule> for types::FirewallRule {
    fn from(model::FirewallRule { clients, access }: model::FirewallRule) -> Self {
        let model::FirewallMatch { source, port, node } = clients;
        let (protocol, port) = port.unwrap_or_default();
        Self {
            source: source.map(|source| source.to_string()).unwrap_or_default(),
            port: port.into(),
            protocol: protocol.number(),
            node: node.map(|node| node.to_string()).unwrap_or_default(),
            allow: access == model::FirewallAction::Allow,
        }
    }
}

impl TryFrom<types::FirewallRule> for model::FirewallRule {
    type Error = Error;

    fn try_from(rule: types::FirewallRule) -> Result<Self, Error> {
        let types::FirewallRule { source, port: number, protocol, node, allow } = rule;
        let number = port("firewall.port", number)?;
        let protocol = WireEnum::from_number("firewall.protocol", protocol)?;
        let clients = model::FirewallMatch {
            source: parse_optional("firewall.source", Some(source).filter(|source| !source.is_empty()))?,
            port: (number != 0).then_some((protocol, number)),
            node: parse_optional("firewall.node", Some(node).filter(|node| !node.is_empty()))?,
        };
        Ok(Self { clients, access: if allow { model::FirewallAction::Allow } else { model::FirewallAction::Deny } })
    }
}

impl From<model::WireGuardEndpoint> for types::WireGuardEndpoint {
    fn from(endpoint: model::WireGuardEndpoint) -> Self {
        let model::WireGuardEndpoint { key, address, port, images, mtu, stale_since, terminates_tls } = endpoint;
        let images = images.map(|images| images.to_string()).unwrap_or_default();
        Self {
            key: key.bytes().to_vec(),
            address: address.to_string(),
            port: port.into(),
            images,
            mtu: mtu.unwrap_or_default(),
            stale_since,
            terminates_tls,
        }
    }
}

impl TryFrom<types::WireGuardEndpoint> for model::WireGuardEndpoint {
    type Error = Error;

    fn try_from(endpoint: types::WireGuardEndpoint) -> Result<Self, Error> {
        let types::WireGuardEndpoint { key, address, port: number, images, mtu, stale_since, terminates_tls } =
            endpoint;
        let bytes =
            key.try_into().map_err(|key: Vec<u8>| Error::invalid("mesh.key", format!("{} bytes", key.len())))?;
        let address = parse_field("mesh.address", address)?;
        let number = port("mesh.port", number)?;
        if number == 0 {
            return Err(Error::invalid("mesh.port", number));
        }
        let images = Some(images).filter(|images| !images.is_empty());
        let images = images.map(|images| parse_field("mesh.images", images)).transpose()?;
        let mtu = Some(mtu).filter(|mtu| *mtu != 0);
        Ok(Self { key: model::MeshKey::new(bytes), address, port: number, images, mtu, stale_since, terminates_tls })
    }
}

impl control::EdgeChange {
    /// Returns `before` with the given fields replaced.
    pub fn apply_to(self, before: types::EdgeSettings) -> types::EdgeSettings {
        types::EdgeSettings {
            trusted_proxies: self.trusted_proxies.map_or(before.trusted_proxies, |list| list.subnets),
            protocol_sources: self.protocol_sources.map_or(before.protocol_sources, |list| list.subnets),
            default_host: self.default_host.unwrap_or(before.default_host),
            stop_delay: self.stop_delay.unwrap_or(before.stop_delay),
        }
    }
}

impl control::UpdateClusterRequest {
    /// Applies the request to `before` and returns the new settings.
    ///
    /// A request carries either individual changes or a complete `spec`, which is ignored if any other field is set.
    ///
    /// # Errors
    /// Returns an error if `spec`, a port or a subnet is invalid.
    pub fn apply_to(self, before: model::ClusterSpec) -> Result<model::ClusterSpec, Error> {
        let has_changes = Self { spec: None, ..self.clone() } != Self::default();
        let Self {
            spec,
            task_history,
            heartbeat,
            certificate_expiry,
            rebalance,
            proxy_http_port,
            proxy_https_port,
            edge,
        } = self;
        let before = spec.filter(|_| !has_changes).map_or(Ok(before), TryInto::try_into)?;
        Ok(model::ClusterSpec {
            task_history: task_history.unwrap_or(before.task_history),
            heartbeat: heartbeat.map_or(before.heartbeat, Duration::from_nanos),
            certificate_expiry: certificate_expiry.map_or(before.certificate_expiry, Duration::from_nanos),
            rebalance: rebalance.unwrap_or(before.rebalance),
            proxy_ports: types::ProxyPorts {
                http: proxy_http_port.unwrap_or(before.proxy_ports.http.into()),
                https: proxy_https_port.unwrap_or(before.proxy_ports.https.into()),
            }
            .try_into()?,
            edge: edge.unwrap_or_default().apply_to(before.edge.into()).try_into()?,
            recorded: before.recorded,
        })
    }
}

impl fmt::Debug for types::RootCa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { ca, ca_key, worker_secret, manager_secret, unlock_key, next, signer } = self;
        f.debug_struct("RootCa")
            .field("ca", ca)
            .field("ca_key", &Redacted(ca_key))
            .field("worker_secret", &Redacted(worker_secret))
            .field("manager_secret", &Redacted(manager_secret))
            .field("unlock_key", &Redacted(unlock_key))
            .field("next", next)
            .field("signer", signer)
            .finish()
    }
}

impl fmt::Debug for types::RootRotation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { ca, ca_key, cross, signer } = self;
        let mut debug = f.debug_struct("RootRotation");
        debug.field("ca", ca).field("ca_key", &Redacted(ca_key)).field("cross", cross).field("signer", signer).finish()
    }
}
