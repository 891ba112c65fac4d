//! Conversions for store objects.

use model::{SlotHistory, SlotKey, StorageStart, Timestamp};

use super::encoding::{
    Encoding, Enum, List, Map, Message, Narrow, OmitDefault, Optional, OrDefault, Required, Same, Subnets, Text, Texts,
    Time, messages,
};
use super::parse_optional;
use crate::{Error, types};

messages! {
    Meta as "meta" { version, created_at: Time, updated_at: Time }

    Service as "service" {
        id: Text,
        meta: OrDefault,
        spec: Required,
        spec_version,
        volumes_since,
        anonymous_volume_since,
        runs: OmitDefault,
        removing,
        create_only,
        endpoint: OrDefault,
        former: Optional<Boxed>,
        previous: Optional<Boxed>,
        update: Optional<Message>,
        retiring,
        yielded: OmitDefault,
        maintenance: Optional<Message>,
        inherited_hosts: List<Same>,
        stable,
        revisions: List<Message>,
        needs: Map<Text, Message>,
        started_on: List<Start>,
        is_new,
        started_version,
        revised_at: Time,
        quarantine: Optional<Message>,
        scaling: OmitDefault,
        image_check: OmitDefault,
        rebalances,
        granted_nodes: List<Text>,
        slots as skipped_slots & added_slots: Slots,
    }

    AddressPool as "address_pool" { prefix: Narrow, base: Text }

    Quarantine as "quarantine" { build, is_unpublished }

    Traffic as "traffic" { routes: List<Message>, ports: List<Message> }

    Revision as "revision" { spec: Required, spec_version }

    Need as "need" { spec_version, kind: Enum }

    UpdateStatus as "update_status" {
        state: Enum,
        started_at: Time,
        completed_at: Time,
        message & public_message: Texts,
        reason & public_reason: Texts,
        canary: Optional<Boxed>,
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

/// The skipped slots and the added slots of a service.
struct Slots;

impl Encoding<SlotHistory, (Vec<u32>, Vec<u32>)> for Slots {
    fn encode(SlotHistory { skipped, added }: SlotHistory) -> (Vec<u32>, Vec<u32>) {
        (Vec::from_iter(skipped), Vec::from_iter(added))
    }

    fn decode(_: &'static str, (skipped, added): (Vec<u32>, Vec<u32>)) -> Result<SlotHistory, Error> {
        Ok(SlotHistory { skipped: skipped.into_iter().collect(), added: added.into_iter().collect() })
    }
}

/// A slot and its [`StorageStart`], in one message.
struct Start;

impl Encoding<(SlotKey, StorageStart), types::StorageStart> for Start {
    fn encode((slot, start): (SlotKey, StorageStart)) -> types::StorageStart {
        let StorageStart { spec_version, first_task, earlier_version, stable_until } = start;
        let (slot, node) = match slot {
            SlotKey::Slot(number) => (number, None),
            SlotKey::Node(node) => (0, Some(node.to_string())),
        };

        types::StorageStart {
            slot,
            node,
            spec_version,
            first_task: first_task.map(|task| task.to_string()),
            earlier_version,
            stable_until: stable_until.0,
        }
    }

    fn decode(_: &'static str, wire: types::StorageStart) -> Result<(SlotKey, StorageStart), Error> {
        let types::StorageStart { slot, node, spec_version, first_task, earlier_version, stable_until } = wire;
        let slot = parse_optional("started_on.node", node)?.map_or(SlotKey::Slot(slot), SlotKey::Node);
        let first_task = parse_optional("started_on.first_task", first_task)?;

        Ok((slot, StorageStart { spec_version, first_task, earlier_version, stable_until: Timestamp(stable_until) }))
    }
}
