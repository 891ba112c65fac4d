//! Conversions for networks, attachments and ports.

use super::encoding::{Encoding, Enum, List, Map, Message, Narrow, OmitDefault, Optional, Same, Text, messages};
use super::{from_wire_list, parse_field, parse_optional, port, to_wire_list};
use crate::api::{Error, types};
use crate::model;

messages! {
    NetworkSpec as "network" {
        name,
        labels,
        stack,
        internal,
        attachable,
        subnets: List<Text>,
        driver,
        options,
        ipam: OmitDefault,
        config_from,
        ingress,
    }

    Ipam as "ipam" { no_ipv4, ipv6, ranges: List<Text>, gateways: List<Text>, auxiliary: Map<Same, Text>, options }

    StandaloneEndpoint as "attached" { network: Text, names, addresses: List<Text> }



    Attachment as "attachment" { addresses: List<Text>, network: Text }

    NamedEndpoint as "endpoint" { names, ports: List<Message>, headless, include_unready, affinity, external, slot }

    EndpointPort as "endpoint" { name, port: Narrow, target: Narrow, protocol: Enum }

    PortSpec as "port" {
        host_ip: Optional<Text>,
        published: Optional<Narrow>,
        target: Narrow,
        protocol: Enum,
        mode: Enum,
        choose_from: Optional<Ports>,
        name,
        snat,
    }
}

/// A range of ports.
pub(super) struct Ports;

impl Encoding<model::PortRange, types::PortRange> for Ports {
    fn encode(value: model::PortRange) -> types::PortRange {
        types::PortRange { first: value.first.into(), last: value.last.into() }
    }

    fn decode(field: &'static str, wire: types::PortRange) -> Result<model::PortRange, Error> {
        Ok(model::PortRange { first: port(field, wire.first)?, last: port(field, wire.last)? })
    }
}

impl From<model::AddressClaim> for types::AddressClaim {
    fn from(claim: model::AddressClaim) -> Self {
        let granted = claim.is_granted();
        let model::AddressClaim { network, address, node, container, ticket, since, status } = claim;
        let holder = if let model::ReservationStatus::Taken(holder) = status { Some(holder) } else { None };
        let network = network.to_string();
        let address = address.to_string();
        let node = node.to_string();
        Self { network, address, node, container, ticket, since, granted, holder }
    }
}

impl TryFrom<types::AddressClaim> for model::AddressClaim {
    type Error = Error;

    fn try_from(claim: types::AddressClaim) -> Result<Self, Error> {
        let types::AddressClaim { network, address, node, container, ticket, since, granted, holder } = claim;
        let status = match holder {
            Some(holder) => model::ReservationStatus::Taken(holder),
            None if granted => model::ReservationStatus::Granted,
            None => model::ReservationStatus::Open,
        };
        let network = parse_field("claim.network", network)?;
        let address = parse_field("claim.address", address)?;
        Ok(Self { network, address, node: parse_field("claim.node", node)?, container, ticket, since, status })
    }
}

impl From<model::NetworkMode> for types::NetworkMode {
    fn from(mode: model::NetworkMode) -> Self {
        use types::network_mode::Mode;
        let mode = match mode {
            model::NetworkMode::None => Mode::None(true),
            model::NetworkMode::Host => Mode::Host(true),
            model::NetworkMode::Networks(attachments) => {
                Mode::Networks(types::AttachmentSpecs { attachments: to_wire_list(attachments) })
            }
            model::NetworkMode::Container(name) => Mode::Container(name),
            model::NetworkMode::Service(key) => Mode::Service(key),
        };
        Self { mode: Some(mode) }
    }
}

impl TryFrom<types::NetworkMode> for model::NetworkMode {
    type Error = Error;

    fn try_from(types::NetworkMode { mode }: types::NetworkMode) -> Result<Self, Error> {
        use types::network_mode::Mode;
        Ok(match mode.ok_or(Error::Missing("network.mode"))? {
            Mode::None(true) => Self::None,
            Mode::Host(true) => Self::Host,
            Mode::None(false) => return Err(Error::invalid("network.none", false)),
            Mode::Host(false) => return Err(Error::invalid("network.host", false)),
            Mode::Networks(types::AttachmentSpecs { attachments }) => Self::Networks(from_wire_list(attachments)?),
            Mode::Container(name) => Self::Container(name),
            Mode::Service(key) => Self::Service(key),
        })
    }
}

impl From<model::AttachmentSpec> for types::AttachmentSpec {
    fn from(spec: model::AttachmentSpec) -> Self {
        let model::AttachmentSpec {
            network,
            aliases,
            links,
            ipv4_address,
            ipv6_address,
            mac_address,
            interface_name,
            sysctls,
            link_local,
            gateway_priority,
            local,
        } = spec;

        let address = |address: Option<std::net::IpAddr>| address.map(|address| address.to_string());
        Self {
            network,
            aliases,
            links,
            ipv4_address: address(ipv4_address),
            ipv6_address: address(ipv6_address),
            mac_address: mac_address.map(|address| address.to_string()),
            interface_name,
            sysctls: sysctls.into_iter().collect(),
            link_local: link_local.iter().map(ToString::to_string).collect(),
            gateway_priority,
            local,
        }
    }
}

impl TryFrom<types::AttachmentSpec> for model::AttachmentSpec {
    type Error = Error;

    fn try_from(spec: types::AttachmentSpec) -> Result<Self, Error> {
        let types::AttachmentSpec {
            network,
            aliases,
            ipv4_address,
            ipv6_address,
            mac_address,
            interface_name,
            local,
            links,
            sysctls,
            link_local,
            gateway_priority,
        } = spec;

        let ipv4_address = parse_optional("attachment.ipv4_address", ipv4_address)?;
        let ipv6_address = parse_optional("attachment.ipv6_address", ipv6_address)?;
        let mac_address = parse_optional("attachment.mac_address", mac_address)?;
        if let Some(error) = sysctls.iter().find_map(|(key, value)| model::check_endpoint_sysctl(key, value).err()) {
            return Err(Error::invalid("attachment.sysctls", error));
        }

        let link_local: Vec<std::net::IpAddr> = link_local
            .into_iter()
            .map(|address| parse_field("attachment.link_local", address))
            .collect::<Result<_, _>>()?;
        if let Some(error) = link_local.iter().find_map(|address| model::check_link_local(*address).err()) {
            return Err(Error::invalid("attachment.link_local", error));
        }

        Ok(Self {
            network,
            aliases,
            links,
            ipv4_address,
            ipv6_address,
            mac_address,
            interface_name,
            sysctls,
            link_local,
            gateway_priority,
            local,
        })
    }
}
