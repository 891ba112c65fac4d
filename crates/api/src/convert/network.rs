//! Conversions for networks, attachments and ports.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::encoding::{Encoding, Enum, List, Map, Message, Narrow, OmitDefault, Optional, Same, Text, Time, messages};
use super::{from_wire_list, parse_field, port, to_wire_list};
use crate::{Error, types};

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

    LocalNetwork as "network" {
        id: Text,
        name,
        created_at: Time,
        labels,
        driver,
        options,
        internal,
        attachable,
        pools: List<Message>,
        ipam_options,
        config_from,
    }

    AddressRange as "pool" {
        subnet: Text,
        range: Optional<Text>,
        gateway: Text,
        auxiliary: Map<Same, Text>,
        has_implied_gateway,
    }

    AttachmentSpec as "attachment" {
        network,
        aliases,
        links,
        ipv4_address: Optional<Text>,
        ipv6_address: Optional<Text>,
        mac_address: Optional<Text>,
        interface_name,
        sysctls: Sysctls,
        link_local: List<LinkLocal>,
        gateway_priority,
        local,
    }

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

/// The kernel parameters of an interface, which are checked when they are decoded.
struct Sysctls;

impl Encoding<BTreeMap<String, String>, BTreeMap<String, String>> for Sysctls {
    fn encode(value: BTreeMap<String, String>) -> BTreeMap<String, String> {
        value
    }

    fn decode(field: &'static str, wire: BTreeMap<String, String>) -> Result<BTreeMap<String, String>, Error> {
        for (key, value) in &wire {
            model::check_endpoint_sysctl(key, value).map_err(|error| Error::invalid(field, error))?;
        }
        Ok(wire)
    }
}

/// An address that must be link-local.
struct LinkLocal;

impl Encoding<IpAddr, String> for LinkLocal {
    fn encode(value: IpAddr) -> String {
        value.to_string()
    }

    fn decode(field: &'static str, wire: String) -> Result<IpAddr, Error> {
        let address = parse_field(field, wire)?;
        model::check_link_local(address).map_err(|error| Error::invalid(field, error))?;
        Ok(address)
    }
}
