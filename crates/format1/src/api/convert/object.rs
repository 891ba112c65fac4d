//! Conversions for store objects.

use super::encoding::{
    Encoding, Enum, List, Map, Message, Narrow, Optional, OrDefault, Required, Same, Subnets, Text, Time, messages,
};
use super::{or_default, parse_field, parse_list, required, strings};
use crate::api::{Error, types};
use crate::model;

messages! {
    Meta as "meta" { version, created_at: Time, updated_at: Time }

    AddressPool as "address_pool" { prefix: Narrow, base: Text }

    Quarantine as "quarantine" { build, is_unpublished }

    Traffic as "traffic" { routes: List<Message>, ports: List<Message> }

    Revision as "previous" { outcome: Enum, spec: Required, spec_version }

    UpdateStatus as "update_status" {
        state: Enum,
        started_at: Time,
        completed_at: Time,
        message & public_message,
        reason & public_reason,
        canary: Optional<Boxed>,
        repair: OrDefault,
    }

    Repair as "repair" {
        down_slots: List<Same>, serving_down_since: Optional<Time>, outage_since: Optional<Time>, stand_in,
        from_zero,
    }

    Endpoint as "endpoint" { vips: List<Message>, ports: List<Message> }

    Vip as "vip" { network: Text, address: Text, key }

    Network as "network" {
        id: Text,
        meta: OrDefault,
        spec: Required,
        subnets: List<Text>,
        leases: Map<Text, Subnets>,
        claims: List<Message>,
    }

    Config as "config" { id: Text, meta: OrDefault, spec: Required, superseded }

    ConfigSpec as "config" { name, labels, stack, data, template }
}

/// A submessage that the model keeps in a box.
struct Boxed;

impl<M: TryFrom<W, Error = Error>, W: From<M>> Encoding<Box<M>, W> for Boxed {
    fn encode(value: Box<M>) -> W {
        W::from(*value)
    }

    fn decode(_: &'static str, wire: W) -> Result<Box<M>, Error> {
        M::try_from(wire).map(Box::new)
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
            reserve,
            former,
            update,
            retiring,
            incoming,
            outgoing,
            maintenance,
            closed_routes,
            unfit_versions,
            inherited_hosts,
            served_before,
            guarded_version,
            has_old_rules,
            awaits_first_handshake,
            lone_version,
            leftovers,
            former_routes,
            former_endpoints,
            held_routes,
            interim_routes,
            is_candidate,
            started_version,
            proven_version,
            revised_at,
            quarantine,
            scaling,
            rebalances,
            granted_nodes,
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
            reserve: reserve.map(|reserve| (*reserve).into()),
            former: former.map(|former| (*former).into()),
            update: update.map(Into::into),
            retiring,
            incoming: (!incoming.is_empty()).then(|| incoming.into()),
            outgoing: (!outgoing.is_empty()).then(|| outgoing.into()),
            maintenance: maintenance.map(Into::into),
            closed_routes: closed_routes.into_iter().collect(),
            unfit_versions: unfit_versions.into_iter().collect(),
            inherited_hosts: inherited_hosts.into_iter().collect(),
            served_before,
            guarded_version,
            has_old_rules,
            awaits_first_handshake,
            lone_version,
            leftovers: super::to_wire_list(leftovers),
            former_endpoints: super::to_wire_list(former_endpoints),
            former_routes: former_routes.into_iter().map(Into::into).collect(),
            held_routes: held_routes.into_iter().map(|(name, held)| (name, held.into())).collect(),
            interim_routes: interim_routes.into_iter().map(Into::into).collect(),
            is_candidate,
            started_version,
            proven_version,
            revised_at: revised_at.0,
            quarantine: quarantine.map(Into::into),
            scaling: (scaling != model::Scaling::default()).then(|| scaling.into()),
            rebalances,
            granted_nodes: strings(granted_nodes),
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
            reserve,
            former,
            update,
            retiring,
            incoming,
            outgoing,
            maintenance,
            closed_routes,
            unfit_versions,
            inherited_hosts,
            served_before,
            guarded_version,
            has_old_rules,
            awaits_first_handshake,
            lone_version,
            leftovers,
            former_routes,
            former_endpoints,
            held_routes,
            interim_routes,
            is_candidate,
            started_version,
            proven_version,
            revised_at,
            quarantine,
            scaling,
            rebalances,
            granted_nodes,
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
            reserve: reserve.map(TryInto::try_into).transpose()?.map(Box::new),
            former: former.map(TryInto::try_into).transpose()?.map(Box::new),
            previous: previous.map(TryInto::try_into).transpose()?.map(Box::new),
            update: update.map(TryInto::try_into).transpose()?,
            retiring,
            incoming: or_default(incoming)?,
            outgoing: or_default(outgoing)?,
            maintenance: maintenance.map(TryInto::try_into).transpose()?,
            closed_routes: closed_routes.into_iter().collect(),
            unfit_versions: unfit_versions.into_iter().collect(),
            inherited_hosts: inherited_hosts.into_iter().collect(),
            served_before,
            guarded_version,
            has_old_rules,
            awaits_first_handshake,
            lone_version,
            leftovers: super::from_wire_list(leftovers)?,
            held_routes: held_routes
                .into_iter()
                .map(|(name, held)| model::HeldRoute::try_from(held).map(|held| (name, held)))
                .collect::<Result<_, _>>()?,
            interim_routes: interim_routes.into_iter().map(model::RouteSpec::try_from).collect::<Result<_, _>>()?,
            former_endpoints: super::from_wire_list(former_endpoints)?,
            former_routes: former_routes.into_iter().map(model::RouteSpec::try_from).collect::<Result<_, _>>()?,
            is_candidate,
            started_version,
            proven_version,
            revised_at: model::Timestamp(revised_at),
            quarantine: quarantine.map(TryInto::try_into).transpose()?,
            scaling: or_default(scaling)?,
            rebalances,
            granted_nodes: parse_list("service.granted_nodes", granted_nodes)?,
            slots: model::SlotHistory {
                skipped: skipped_slots.into_iter().collect(),
                added: added_slots.into_iter().collect(),
            },
        })
    }
}
