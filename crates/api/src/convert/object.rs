//! Conversions for store objects.

use model::Timestamp;

use super::{WireEnum, from_wire_list, or_default, parse_field, parse_list, required, strings, to_wire_list};
use crate::{Error, types};

impl From<model::Meta> for types::Meta {
    fn from(model::Meta { version, created_at, updated_at }: model::Meta) -> Self {
        Self { version, created_at: created_at.0, updated_at: updated_at.0 }
    }
}

impl TryFrom<types::Meta> for model::Meta {
    type Error = Error;

    fn try_from(types::Meta { version, created_at, updated_at }: types::Meta) -> Result<Self, Error> {
        Ok(Self { version, created_at: Timestamp(created_at), updated_at: Timestamp(updated_at) })
    }
}

impl From<model::AddressPool> for types::AddressPool {
    fn from(model::AddressPool { base, prefix }: model::AddressPool) -> Self {
        Self { base: base.to_string(), prefix: prefix.into() }
    }
}

impl TryFrom<types::AddressPool> for model::AddressPool {
    type Error = Error;

    fn try_from(types::AddressPool { base, prefix }: types::AddressPool) -> Result<Self, Error> {
        let prefix = u8::try_from(prefix).map_err(|_| Error::invalid("address_pool.prefix", prefix))?;
        Ok(Self { base: parse_field("address_pool.base", base)?, prefix })
    }
}

impl From<model::Traffic> for types::Traffic {
    fn from(model::Traffic { routes, ports }: model::Traffic) -> Self {
        Self { routes: to_wire_list(routes), ports: to_wire_list(ports) }
    }
}

impl TryFrom<types::Traffic> for model::Traffic {
    type Error = Error;

    fn try_from(types::Traffic { routes, ports }: types::Traffic) -> Result<Self, Error> {
        Ok(Self { routes: from_wire_list(routes)?, ports: from_wire_list(ports)? })
    }
}

impl From<model::Service> for types::Service {
    fn from(service: model::Service) -> Self {
        let model::Service {
            id,
            meta,
            spec,
            spec_version,
            volumes_since,
            runs,
            removing,
            create_only,
            endpoint,
            previous,
            update,
            retiring,
            incoming,
            outgoing,
            is_candidate,
            started_version,
            revised_at,
            rebalances,
            slots,
        } = service;

        Self {
            id: id.to_string(),
            meta: Some(meta.into()),
            spec: Some(spec.into()),
            spec_version,
            volumes_since,
            runs: (!runs.is_unused()).then(|| runs.into()),
            removing,
            endpoint: Some(endpoint.into()),
            create_only,
            previous: previous.map(|previous| (*previous).into()),
            update: update.map(Into::into),
            retiring,
            incoming: (!incoming.is_empty()).then(|| incoming.into()),
            outgoing: (!outgoing.is_empty()).then(|| outgoing.into()),
            is_candidate,
            started_version,
            revised_at: revised_at.0,
            rebalances,
            skipped_slots: slots.skipped.into_iter().collect(),
            added_slots: slots.added.into_iter().collect(),
        }
    }
}

impl TryFrom<types::Service> for model::Service {
    type Error = Error;

    fn try_from(service: types::Service) -> Result<Self, Error> {
        let types::Service {
            id,
            meta,
            spec,
            spec_version,
            removing,
            endpoint,
            create_only,
            volumes_since,
            runs,
            previous,
            update,
            retiring,
            incoming,
            outgoing,
            is_candidate,
            started_version,
            revised_at,
            rebalances,
            skipped_slots,
            added_slots,
        } = service;

        Ok(Self {
            id: parse_field("service.id", id)?,
            meta: or_default(meta)?,
            spec: required(spec, "service.spec")?,
            spec_version,
            volumes_since,
            runs: or_default(runs)?,
            removing,
            create_only,
            endpoint: or_default(endpoint)?,
            previous: previous.map(TryInto::try_into).transpose()?.map(Box::new),
            update: update.map(TryInto::try_into).transpose()?,
            retiring,
            incoming: or_default(incoming)?,
            outgoing: or_default(outgoing)?,
            is_candidate,
            started_version,
            revised_at: model::Timestamp(revised_at),
            rebalances,
            slots: model::SlotHistory {
                skipped: skipped_slots.into_iter().collect(),
                added: added_slots.into_iter().collect(),
            },
        })
    }
}

impl From<model::Revision> for types::Revision {
    fn from(model::Revision { spec, spec_version, outcome }: model::Revision) -> Self {
        Self { spec: Some(spec.into()), spec_version, outcome: outcome.number() }
    }
}

impl TryFrom<types::Revision> for model::Revision {
    type Error = Error;

    fn try_from(types::Revision { spec, spec_version, outcome }: types::Revision) -> Result<Self, Error> {
        let outcome = WireEnum::from_number("previous.outcome", outcome)?;
        Ok(Self { spec: required(spec, "previous.spec")?, spec_version, outcome })
    }
}

impl From<model::UpdateStatus> for types::UpdateStatus {
    fn from(
        model::UpdateStatus { state, started_at, completed_at, message, reason, canary }: model::UpdateStatus,
    ) -> Self {
        Self {
            state: state.number(),
            started_at: started_at.0,
            completed_at: completed_at.0,
            message,
            reason,
            canary: canary.map(|canary| (*canary).into()),
        }
    }
}

impl TryFrom<types::UpdateStatus> for model::UpdateStatus {
    type Error = Error;

    fn try_from(status: types::UpdateStatus) -> Result<Self, Error> {
        let types::UpdateStatus { state, started_at, completed_at, message, reason, canary } = status;
        let started_at = Timestamp(started_at);
        let completed_at = Timestamp(completed_at);
        Ok(Self {
            state: WireEnum::from_number("update_status.state", state)?,
            started_at,
            completed_at,
            message,
            reason,
            canary: canary.map(TryInto::try_into).transpose()?.map(Box::new),
        })
    }
}

impl From<model::Endpoint> for types::Endpoint {
    fn from(model::Endpoint { vips, ports }: model::Endpoint) -> Self {
        Self { vips: to_wire_list(vips), ports: to_wire_list(ports) }
    }
}

impl TryFrom<types::Endpoint> for model::Endpoint {
    type Error = Error;

    fn try_from(types::Endpoint { vips, ports }: types::Endpoint) -> Result<Self, Error> {
        Ok(Self { vips: from_wire_list(vips)?, ports: from_wire_list(ports)? })
    }
}

impl From<model::Vip> for types::Vip {
    fn from(model::Vip { network, address }: model::Vip) -> Self {
        Self { network: network.to_string(), address: address.to_string() }
    }
}

impl TryFrom<types::Vip> for model::Vip {
    type Error = Error;

    fn try_from(types::Vip { network, address }: types::Vip) -> Result<Self, Error> {
        Ok(Self { network: parse_field("vip.network", network)?, address: parse_field("vip.address", address)? })
    }
}

impl From<model::Network> for types::Network {
    fn from(network: model::Network) -> Self {
        let model::Network { id, meta, spec, subnets, leases, claims } = network;
        let lease = |(node, subnets): (model::NodeId, Vec<model::IpSubnet>)| {
            (node.to_string(), types::SubnetList { subnets: strings(subnets) })
        };
        Self {
            id: id.to_string(),
            meta: Some(meta.into()),
            spec: Some(spec.into()),
            subnets: strings(subnets),
            leases: leases.into_iter().map(lease).collect(),
            claims: to_wire_list(claims),
        }
    }
}

impl TryFrom<types::Network> for model::Network {
    type Error = Error;

    fn try_from(network: types::Network) -> Result<Self, Error> {
        let types::Network { id, meta, spec, subnets, leases, claims } = network;
        let lease = |(node, list): (String, types::SubnetList)| {
            Ok((parse_field("network.leases", node)?, parse_list("network.leases", list.subnets)?))
        };
        Ok(Self {
            id: parse_field("network.id", id)?,
            meta: or_default(meta)?,
            spec: required(spec, "network.spec")?,
            subnets: parse_list("network.subnets", subnets)?,
            leases: leases.into_iter().map(lease).collect::<Result<_, Error>>()?,
            claims: from_wire_list(claims)?,
        })
    }
}

impl From<model::Config> for types::Config {
    fn from(model::Config { id, meta, spec, superseded }: model::Config) -> Self {
        Self { id: id.to_string(), meta: Some(meta.into()), spec: Some(spec.into()), superseded }
    }
}

impl TryFrom<types::Config> for model::Config {
    type Error = Error;

    fn try_from(types::Config { id, meta, spec, superseded }: types::Config) -> Result<Self, Error> {
        let id = parse_field("config.id", id)?;
        let spec = required(spec, "config.spec")?;
        Ok(Self { id, meta: or_default(meta)?, spec, superseded })
    }
}
