//! Conversions for networks, attachments and ports.

use super::{WireEnum, from_wire_list, parse_field, parse_list, parse_optional, port, strings, to_wire_list};
use crate::{Error, types};

impl From<model::NetworkSpec> for types::NetworkSpec {
    fn from(spec: model::NetworkSpec) -> Self {
        let model::NetworkSpec { name, labels, stack, internal, attachable, subnets, driver, options, ipam } = spec;
        let ipam = (ipam != model::Ipam::default()).then(|| ipam.into());
        Self { name, labels, stack, internal, attachable, subnets: strings(subnets), driver, options, ipam }
    }
}

impl TryFrom<types::NetworkSpec> for model::NetworkSpec {
    type Error = Error;

    fn try_from(spec: types::NetworkSpec) -> Result<Self, Error> {
        let types::NetworkSpec { name, labels, stack, internal, attachable, subnets, driver, options, ipam } = spec;
        let subnets = parse_list("network.subnets", subnets)?;
        let ipam = ipam.map(TryInto::try_into).transpose()?;
        Ok(Self { name, labels, stack, internal, attachable, subnets, driver, options, ipam: ipam.unwrap_or_default() })
    }
}

impl From<model::Ipam> for types::Ipam {
    fn from(ipam: model::Ipam) -> Self {
        let model::Ipam { no_ipv4, ipv6, ranges, gateways, auxiliary, options } = ipam;
        let auxiliary = auxiliary.into_iter().map(|(name, address)| (name, address.to_string())).collect();
        Self { no_ipv4, ipv6, ranges: strings(ranges), gateways: strings(gateways), auxiliary, options }
    }
}

impl TryFrom<types::Ipam> for model::Ipam {
    type Error = Error;

    fn try_from(ipam: types::Ipam) -> Result<Self, Error> {
        let types::Ipam { no_ipv4, ipv6, ranges, gateways, auxiliary, options } = ipam;
        let address = |(name, address)| Ok((name, parse_field("ipam.auxiliary", address)?));
        Ok(Self {
            no_ipv4,
            ipv6,
            ranges: parse_list("ipam.ranges", ranges)?,
            gateways: parse_list("ipam.gateways", gateways)?,
            auxiliary: auxiliary.into_iter().map(address).collect::<Result<_, Error>>()?,
            options,
        })
    }
}

impl From<model::StandaloneEndpoint> for types::StandaloneEndpoint {
    fn from(model::StandaloneEndpoint { network, names, addresses }: model::StandaloneEndpoint) -> Self {
        Self { network: network.to_string(), names, addresses: strings(addresses) }
    }
}

impl TryFrom<types::StandaloneEndpoint> for model::StandaloneEndpoint {
    type Error = Error;

    fn try_from(
        types::StandaloneEndpoint { network, names, addresses }: types::StandaloneEndpoint,
    ) -> Result<Self, Error> {
        let network = parse_field("attached.network", network)?;
        let addresses = parse_list("attached.addresses", addresses)?;
        Ok(Self { network, names, addresses })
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

impl From<model::LocalNetwork> for types::LocalNetwork {
    fn from(network: model::LocalNetwork) -> Self {
        let model::LocalNetwork {
            id,
            name,
            created_at,
            labels,
            driver,
            options,
            internal,
            attachable,
            pools,
            ipam_options,
        } = network;

        Self {
            id: id.to_string(),
            name,
            created_at: created_at.0,
            labels,
            driver,
            options,
            internal,
            attachable,
            pools: to_wire_list(pools),
            ipam_options,
        }
    }
}

impl TryFrom<types::LocalNetwork> for model::LocalNetwork {
    type Error = Error;

    fn try_from(network: types::LocalNetwork) -> Result<Self, Error> {
        let types::LocalNetwork {
            id,
            name,
            created_at,
            labels,
            driver,
            options,
            internal,
            attachable,
            pools,
            ipam_options,
        } = network;

        Ok(Self {
            id: parse_field("network.id", id)?,
            name,
            created_at: model::Timestamp(created_at),
            labels,
            driver,
            options,
            internal,
            attachable,
            pools: from_wire_list(pools)?,
            ipam_options,
        })
    }
}

impl From<model::AddressRange> for types::AddressRange {
    fn from(pool: model::AddressRange) -> Self {
        let model::AddressRange { subnet, range, gateway, auxiliary } = pool;
        Self {
            subnet: subnet.to_string(),
            range: range.map(|range| range.to_string()),
            gateway: gateway.to_string(),
            auxiliary: auxiliary.into_iter().map(|(name, address)| (name, address.to_string())).collect(),
        }
    }
}

impl TryFrom<types::AddressRange> for model::AddressRange {
    type Error = Error;

    fn try_from(pool: types::AddressRange) -> Result<Self, Error> {
        let types::AddressRange { subnet, range, gateway, auxiliary } = pool;
        let address = |(name, address)| Ok((name, parse_field("pool.auxiliary", address)?));
        Ok(Self {
            subnet: parse_field("pool.subnet", subnet)?,
            range: parse_optional("pool.range", range)?,
            gateway: parse_field("pool.gateway", gateway)?,
            auxiliary: auxiliary.into_iter().map(address).collect::<Result<_, Error>>()?,
        })
    }
}

impl From<model::Attachment> for types::Attachment {
    fn from(model::Attachment { network, addresses }: model::Attachment) -> Self {
        Self { network: network.to_string(), addresses: strings(addresses) }
    }
}

impl TryFrom<types::Attachment> for model::Attachment {
    type Error = Error;

    fn try_from(types::Attachment { network, addresses }: types::Attachment) -> Result<Self, Error> {
        let addresses = parse_list("attachment.addresses", addresses)?;
        Ok(Self { network: parse_field("attachment.network", network)?, addresses })
    }
}

impl From<model::PortSpec> for types::PortSpec {
    fn from(spec: model::PortSpec) -> Self {
        let model::PortSpec { host_ip, published, target, protocol, mode, choose_from, name, snat } = spec;
        Self {
            host_ip: host_ip.map(|address| address.to_string()),
            published: published.map(u32::from),
            target: target.into(),
            protocol: protocol.number(),
            mode: mode.number(),
            choose_from: choose_from
                .map(|range| types::PortRange { first: range.first.into(), last: range.last.into() }),
            name,
            snat,
        }
    }
}

impl TryFrom<types::PortSpec> for model::PortSpec {
    type Error = Error;

    fn try_from(spec: types::PortSpec) -> Result<Self, Error> {
        let types::PortSpec { host_ip, published, target, protocol, mode, choose_from, name, snat } = spec;
        let range = |types::PortRange { first, last }| {
            let first = port("port.choose_from", first)?;
            let last = port("port.choose_from", last)?;
            Ok::<_, Error>(model::PortRange { first, last })
        };

        Ok(Self {
            host_ip: parse_optional("port.host_ip", host_ip)?,
            published: published.map(|number| port("port.published", number)).transpose()?,
            target: port("port.target", target)?,
            protocol: WireEnum::from_number("port.protocol", protocol)?,
            mode: WireEnum::from_number("port.mode", mode)?,
            choose_from: choose_from.map(range).transpose()?,
            name,
            snat,
        })
    }
}
