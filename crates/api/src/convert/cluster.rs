//! Conversions for the cluster, its nodes, its CA and its firewall rules.

use std::fmt;
use std::time::Duration;

use model::SecretData;

use super::secret::Redacted;
use super::volume::{ids_from_wire, ids_to_wire};
use super::{WireEnum, from_wire_list, nanos, or_default, parse_field, parse_optional, port, to_wire_list};
use crate::{Error, control, types};

impl From<model::Cluster> for types::Cluster {
    fn from(cluster: model::Cluster) -> Self {
        let model::Cluster {
            id,
            meta,
            address_pools,
            spec,
            identity,
            removed,
            data_path_port,
            level,
            firewall,
            outstanding_leases,
            certificates_expire_by,
        } = cluster;

        Self {
            id: id.to_string(),
            meta: Some(meta.into()),
            address_pools: to_wire_list(address_pools),
            // Omit a default spec, so that a standalone node's state encodes as it did in releases without clustering.
            spec: (spec != model::ClusterSpec::default()).then(|| spec.into()),
            identity: identity.map(Into::into),
            removed: removed.into_iter().map(|(node, until)| (node.to_string(), until.0)).collect(),
            data_path_port: encode_data_path_port(data_path_port),
            level,
            firewall: to_wire_list(firewall.rules().iter().copied()),
            outstanding_leases: outstanding_leases.into_iter().map(|(until, lease)| (until.0, nanos(lease))).collect(),
            certificates_expire_by: certificates_expire_by.0,
        }
    }
}

impl TryFrom<types::Cluster> for model::Cluster {
    type Error = Error;

    fn try_from(cluster: types::Cluster) -> Result<Self, Error> {
        let types::Cluster {
            id,
            meta,
            address_pools,
            spec,
            identity,
            removed,
            data_path_port,
            level,
            firewall,
            outstanding_leases,
            certificates_expire_by,
        } = cluster;

        let removed = removed
            .into_iter()
            .map(|(node, until)| Ok((parse_field("cluster.removed", node)?, model::Timestamp(until))));
        let outstanding_leases =
            outstanding_leases.into_iter().map(|(until, lease)| (model::Timestamp(until), Duration::from_nanos(lease)));

        Ok(Self {
            id: parse_field("cluster.id", id)?,
            meta: or_default(meta)?,
            address_pools: from_wire_list(address_pools)?,
            spec: or_default(spec)?,
            identity: identity.map(TryInto::try_into).transpose()?,
            removed: removed.collect::<Result<_, Error>>()?,
            data_path_port: decode_data_path_port(data_path_port)?,
            level,
            firewall: from_wire_list::<_, model::FirewallRule>(firewall)?.into_iter().collect(),
            outstanding_leases: outstanding_leases.collect(),
            certificates_expire_by: model::Timestamp(certificates_expire_by),
        })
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

/// Encodes the data path port. The default port is encoded as 0 (absent), as it was before the port became
/// configurable.
fn encode_data_path_port(port: u16) -> u32 {
    if port == model::MESH_PORT { 0 } else { port.into() }
}

/// Decodes the data path port. 0 means the default port.
fn decode_data_path_port(number: u32) -> Result<u16, Error> {
    Ok(Some(port("data_path_port", number)?).filter(|port| *port != 0).unwrap_or(model::MESH_PORT))
}

impl From<model::WireGuardEndpoint> for types::WireGuardEndpoint {
    fn from(
        model::WireGuardEndpoint { key, address, port, images, mtu, stale_since }: model::WireGuardEndpoint,
    ) -> Self {
        let images = images.map(|images| images.to_string()).unwrap_or_default();
        Self {
            key: key.bytes().to_vec(),
            address: address.to_string(),
            port: port.into(),
            images,
            mtu: mtu.unwrap_or_default(),
            stale_since,
        }
    }
}

impl TryFrom<types::WireGuardEndpoint> for model::WireGuardEndpoint {
    type Error = Error;

    fn try_from(
        types::WireGuardEndpoint { key, address, port: number, images, mtu, stale_since }: types::WireGuardEndpoint,
    ) -> Result<Self, Error> {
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
        Ok(Self { key: model::MeshKey::new(bytes), address, port: number, images, mtu, stale_since })
    }
}

impl From<model::NodeDescription> for types::NodeDescription {
    fn from(description: model::NodeDescription) -> Self {
        let model::NodeDescription {
            hostname,
            architecture,
            os,
            engine_version,
            nano_cpus,
            memory,
            conditions,
            unreachable_peers,
            rejected_clone,
            boot_id,
            mesh,
            labels,
            generic,
            authority,
            volumes,
            volume_ids,
            port_conflicts,
            proxy,
            move_reports,
            subnets,
            attached,
            images,
            claims,
        } = description;

        Self {
            hostname,
            architecture,
            os,
            engine_version,
            nano_cpus,
            memory,
            conditions: (!conditions.is_empty()).then(|| conditions.into()),
            unreachable_peers: unreachable_peers.iter().map(ToString::to_string).collect(),
            rejected_clone,
            boot_id,
            mesh: mesh.map(Into::into),
            labels,
            generic,
            authority,
            volumes: volumes.into_iter().collect(),
            volume_ids: ids_to_wire(volume_ids),
            proxy_error: proxy.error,
            port_conflicts: port_conflicts.into_iter().map(|(id, reason)| (id.to_string(), reason)).collect(),
            move_reports: to_wire_list(move_reports),
            subnets: subnets.into_iter().map(|(subnet, holder)| (subnet.to_string(), holder)).collect(),
            attached: to_wire_list(attached),
            claims: to_wire_list(claims),
            images: images.into_iter().collect(),
        }
    }
}

impl TryFrom<types::NodeDescription> for model::NodeDescription {
    type Error = Error;

    fn try_from(description: types::NodeDescription) -> Result<Self, Error> {
        let types::NodeDescription {
            hostname,
            architecture,
            os,
            engine_version,
            nano_cpus,
            memory,
            conditions,
            unreachable_peers,
            rejected_clone,
            boot_id,
            mesh,
            labels,
            generic,
            authority,
            volumes,
            volume_ids,
            port_conflicts,
            proxy_error,
            move_reports,
            subnets,
            attached,
            images,
            claims,
        } = description;

        let mesh = mesh.map(TryInto::try_into).transpose()?;
        let subnets = subnets.into_iter().map(|(subnet, holder)| Ok((parse_field("node.subnets", subnet)?, holder)));
        Ok(Self {
            hostname,
            architecture,
            os,
            engine_version,
            nano_cpus,
            memory,
            conditions: or_default(conditions)?,
            unreachable_peers: unreachable_peers
                .into_iter()
                .map(|id| parse_field("node_description.unreachable_peers", id))
                .collect::<Result<_, Error>>()?,
            rejected_clone,
            boot_id,
            mesh,
            labels,
            generic,
            authority,
            volumes: volumes.into_iter().collect(),
            volume_ids: ids_from_wire("node_description.volume_ids", volume_ids)?,
            proxy: model::proxy::ProxyStatus { error: proxy_error },
            port_conflicts: port_conflicts
                .into_iter()
                .map(|(id, reason)| Ok((parse_field("node_description.port_conflicts", id)?, reason)))
                .collect::<Result<_, Error>>()?,
            move_reports: from_wire_list(move_reports)?,
            subnets: subnets.collect::<Result<_, Error>>()?,
            attached: from_wire_list(attached)?,
            claims: from_wire_list(claims)?,
            images: images.into_iter().collect(),
        })
    }
}

impl From<model::ClusterSpec> for types::ClusterSpec {
    fn from(spec: model::ClusterSpec) -> Self {
        let model::ClusterSpec { task_history, heartbeat, certificate_expiry, rebalance, proxy_ports, recorded } = spec;
        let recorded = (recorded != model::RecordedSettings::default()).then(|| recorded.into());
        Self {
            task_history,
            heartbeat: nanos(heartbeat),
            certificate_expiry: nanos(certificate_expiry),
            rebalance,
            proxy_ports: (proxy_ports != Default::default()).then(|| proxy_ports.into()),
            recorded,
        }
    }
}

impl TryFrom<types::ClusterSpec> for model::ClusterSpec {
    type Error = Error;

    fn try_from(spec: types::ClusterSpec) -> Result<Self, Error> {
        let types::ClusterSpec { task_history, heartbeat, certificate_expiry, rebalance, proxy_ports, recorded } = spec;
        let heartbeat = Duration::from_nanos(heartbeat);
        let certificate_expiry = Duration::from_nanos(certificate_expiry);
        Ok(Self {
            task_history,
            heartbeat,
            certificate_expiry,
            rebalance,
            proxy_ports: or_default(proxy_ports)?,
            recorded: or_default(recorded)?,
        })
    }
}

impl control::UpdateClusterRequest {
    /// Applies the request to `before` and returns the new settings.
    ///
    /// A request carries either individual changes or a complete `spec`, which is ignored if any other field is set.
    ///
    /// # Errors
    /// Returns an error if `spec` or a port is invalid.
    pub fn apply_to(self, before: model::ClusterSpec) -> Result<model::ClusterSpec, Error> {
        let Self { spec, task_history, heartbeat, certificate_expiry, rebalance, proxy_http_port, proxy_https_port } =
            self;
        let has_changes = Self { spec: None, ..self } != Self::default();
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
            recorded: before.recorded,
        })
    }
}

impl From<model::RootCa> for types::RootCa {
    fn from(identity: model::RootCa) -> Self {
        let model::RootCa { ca, ca_key, signer, worker_secret, manager_secret, unlock_key, next } = identity;
        let bytes = |data: SecretData| data.reveal().to_vec();
        let worker_secret = bytes(worker_secret);
        let manager_secret = bytes(manager_secret);
        Self {
            ca,
            ca_key: bytes(ca_key),
            worker_secret,
            manager_secret,
            unlock_key: bytes(unlock_key),
            next: next.map(Into::into),
            signer,
        }
    }
}

impl TryFrom<types::RootCa> for model::RootCa {
    type Error = Error;

    fn try_from(identity: types::RootCa) -> Result<Self, Error> {
        let types::RootCa { ca, ca_key, worker_secret, manager_secret, unlock_key, next, signer } = identity;
        let worker_secret = SecretData::new(worker_secret);
        let manager_secret = SecretData::new(manager_secret);
        let ca_key = SecretData::new(ca_key);
        let unlock_key = SecretData::new(unlock_key);
        let next = next.map(Into::into);
        Ok(Self { ca, ca_key, signer, worker_secret, manager_secret, unlock_key, next })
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

impl From<model::RootRotation> for types::RootRotation {
    fn from(model::RootRotation { ca, ca_key, cross, signer }: model::RootRotation) -> Self {
        Self { ca, ca_key: ca_key.reveal().to_vec(), cross, signer }
    }
}

impl From<types::RootRotation> for model::RootRotation {
    fn from(types::RootRotation { ca, ca_key, cross, signer }: types::RootRotation) -> Self {
        Self { ca, ca_key: SecretData::new(ca_key), cross, signer }
    }
}

impl fmt::Debug for types::RootRotation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { ca, ca_key, cross, signer } = self;
        let mut debug = f.debug_struct("RootRotation");
        debug.field("ca", ca).field("ca_key", &Redacted(ca_key)).field("cross", cross).field("signer", signer).finish()
    }
}

impl From<model::Node> for types::Node {
    fn from(node: model::Node) -> Self {
        let model::Node { id, meta, description, state, spec, key, manager, address, agent_key, stale_since } = node;
        Self {
            id: id.to_string(),
            meta: Some(meta.into()),
            description: Some(description.into()),
            state: state.number(),
            spec: (spec != model::NodeSpec::default()).then(|| spec.into()),
            key,
            manager: manager.map(Into::into),
            address,
            agent_key,
            stale_since,
        }
    }
}

impl TryFrom<types::Node> for model::Node {
    type Error = Error;

    fn try_from(node: types::Node) -> Result<Self, Error> {
        let types::Node { id, meta, description, state, spec, key, manager, address, agent_key, stale_since } = node;
        Ok(Self {
            id: parse_field("node.id", id)?,
            meta: or_default(meta)?,
            description: or_default(description)?,
            state: WireEnum::from_number("node.state", state)?,
            spec: or_default(spec)?,
            key,
            manager: manager.map(TryInto::try_into).transpose()?,
            address,
            agent_key,
            stale_since,
        })
    }
}

impl From<model::NodeSpec> for types::NodeSpec {
    fn from(model::NodeSpec { role, availability, labels }: model::NodeSpec) -> Self {
        Self { role: role.number(), availability: availability.number(), labels }
    }
}

impl TryFrom<types::NodeSpec> for model::NodeSpec {
    type Error = Error;

    fn try_from(types::NodeSpec { role, availability, labels }: types::NodeSpec) -> Result<Self, Error> {
        let role = WireEnum::from_number("node_spec.role", role)?;
        Ok(Self { role, availability: WireEnum::from_number("node_spec.availability", availability)?, labels })
    }
}
