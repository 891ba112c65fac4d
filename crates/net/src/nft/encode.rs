//! Encodes nftables tables, sets, chains and rules as netlink messages.

use std::net::IpAddr;

use model::IpSubnet;

use super::expression::{IFNAME_LEN, protocol_number, rule_expressions};
use super::set_types::typeof_user_data;
use super::{NEWTABLE, SUBSYSTEM, TABLE_NAME, family_name, nfgenmsg, nfproto};
use crate::netlink::message::{Attributes, Batch, NLM_F_APPEND, NLM_F_CREATE, Received, attribute, octets, read_text};
use crate::plan::Family;
use crate::ruleset::{Chain, Datum, Element, Hook, Ruleset, Set, SetDelta, Type, is_balancer_map};

pub(super) const NEWCHAIN: u16 = SUBSYSTEM | 3;
pub(super) const DELCHAIN: u16 = SUBSYSTEM | 5;
const NEWRULE: u16 = SUBSYSTEM | 6;
const DELRULE: u16 = SUBSYSTEM | 8;
const NEWSET: u16 = SUBSYSTEM | 9;
const DELSET: u16 = SUBSYSTEM | 11;
const NEWSETELEM: u16 = SUBSYSTEM | 12;
const DELSETELEM: u16 = SUBSYSTEM | 14;

const SET_INTERVAL: u32 = 4;
const SET_MAP: u32 = 8;
const ELEMENT_INTERVAL_END: u32 = 1;
/// `NFT_DATA_VERDICT`.
const VERDICT_TYPE: u32 = 0xffff_ff00;
const NFT_JUMP: i32 = -3;
/// Number of set elements per message. An element takes up to 100 bytes, so this many stay below the 64 KiB limit of a
/// netlink attribute.
const ELEMENTS_PER_MESSAGE: usize = 500;
/// `NFTNL_UDATA_RULE_COMMENT`.
pub(super) const RULE_COMMENT: u8 = 0;
/// `NFTNL_UDATA_CHAIN_COMMENT`.
pub(super) const CHAIN_COMMENT: u8 = 0;
/// `NFTNL_UDATA_SET_KEYBYTEORDER`.
const SET_KEY_BYTE_ORDER: u8 = 0;
/// `NFTNL_UDATA_SET_DATABYTEORDER`.
const SET_VALUE_BYTE_ORDER: u8 = 1;
/// `BYTEORDER_HOST_ENDIAN` in the source of `nft`.
const HOST_ENDIAN: u32 = 1;
/// `NFTNL_UDATA_SET_COMMENT`.
const SET_COMMENT: u8 = 7;
/// Maximum length in bytes of a comment that `nft` accepts.
const COMMENT_LEN: usize = 127;
/// Adds a table with all its contents. `flags` are extra netlink flags for the message that creates the table.
pub(super) fn table(batch: &mut Batch, ruleset: &Ruleset, flags: u16) {
    add_table(batch, ruleset, flags);
    add_contents(batch, ruleset, &[]);
}

/// Updates a table in place to match `ruleset`. `existing` lists its current chains and sets. Chains that are still
/// needed and the sets in `retained` are kept.
pub(super) fn update_in_place(batch: &mut Batch, ruleset: &Ruleset, existing: &ObjectNames, retained: &[SetDelta<'_>]) {
    let header = nfgenmsg(nfproto(ruleset.table_family), 0);
    let table = ruleset.table.as_str();
    add_table(batch, ruleset, 0);
    batch.message(format!("flush table {table}"), DELRULE, 0, &header, |a| a.text(1, table));
    for set in existing.sets.iter().filter(|set| retained.iter().all(|delta| delta.set != *set)) {
        batch.message(format!("delete set {set}"), DELSET, 0, &header, |a| {
            a.text(1, table);
            a.text(2, set);
        });
    }

    retained.iter().for_each(|change| remove_elements(batch, &header, table, change));
    for chain in existing.chains.iter().filter(|name| ruleset.chains.iter().all(|chain| chain.name != **name)) {
        batch.message(format!("delete chain {chain}"), DELCHAIN, 0, &header, |a| {
            a.text(1, table);
            a.text(3, chain);
        });
    }
    add_contents(batch, ruleset, retained);
}

fn add_table(batch: &mut Batch, ruleset: &Ruleset, flags: u16) {
    let label = format!("add table {} {}", family_name(ruleset.table_family), ruleset.table);
    batch.message(label, NEWTABLE, NLM_F_CREATE | flags, &nfgenmsg(nfproto(ruleset.table_family), 0), |a| {
        a.text(TABLE_NAME, &ruleset.table);
        a.be32(2, 0); // table flags: clear the dormant flag if it was set
    });
}

/// Adds the chains, sets and rules of a table. Existing chains are not recreated.
fn add_contents(batch: &mut Batch, ruleset: &Ruleset, retained: &[SetDelta<'_>]) {
    let family = ruleset.table_family.family();
    let table = ruleset.table.as_str();
    let header = nfgenmsg(nfproto(ruleset.table_family), 0);

    // Verdict maps refer to chains and rules refer to sets, so add chains first, then sets, then rules.
    let comment = |name: &String, kind| ruleset.comments.get(name).map(|text| user_data(kind, text));
    for chain in &ruleset.chains {
        add_chain(batch, &header, table, chain, comment(&chain.name, CHAIN_COMMENT));
    }

    for (set, id) in ruleset.sets.iter().zip(1u32..) {
        if let Some(change) = retained.iter().find(|change| change.set == set.name) {
            add_elements(batch, &header, table, &set.name, &change.added);
            continue;
        }
        add_set(batch, &header, (family, table), (set, id), comment(&set.name, SET_COMMENT));
        let elements: Vec<&Element> = set.elements.iter().collect();
        add_elements(batch, &header, table, &set.name, &elements);
    }

    for chain in &ruleset.chains {
        for (index, rule) in chain.rules.iter().enumerate() {
            let label = format!("add rule {} of chain {}", index + 1, chain.name);
            batch.message(label, NEWRULE, NLM_F_CREATE | NLM_F_APPEND, &header, |a| {
                a.text(1, table);
                a.text(2, &chain.name);
                a.nest(4, |a| rule_expressions(a, family, rule));
                a.bytes(7, &user_data(RULE_COMMENT, rule.comment));
            });
        }
    }
}

/// Encodes a comment as nftables user data, which the kernel stores without interpreting it. Uses the format that `nft`
/// reads: type, length and a NUL-terminated string.
pub(super) fn user_data(kind: u8, text: &str) -> Vec<u8> {
    let text = text.as_bytes().get(..COMMENT_LEN).unwrap_or(text.as_bytes());
    [&[kind, text.len() as u8 + 1], text, &[0]].concat()
}

fn add_chain(batch: &mut Batch, header: &[u8], table: &str, chain: &Chain, comment: Option<Vec<u8>>) {
    let label = format!("add chain {}", chain.name);
    batch.message(label, NEWCHAIN, NLM_F_CREATE, header, |a| {
        a.text(1, table);
        a.text(3, &chain.name);
        if let Some(hook) = chain.hook {
            let (kind, number, priority) = hook_parameters(hook);
            a.nest(4, |a| {
                a.be32(1, number);
                a.be32(2, priority as u32);
            });
            a.be32(5, 1); // policy: NF_ACCEPT
            a.text(7, kind);
        }

        if let Some(comment) = comment {
            a.bytes(12, &comment);
        }
    });
}

/// Returns the chain type, hook number and priority of a hook (`linux/netfilter_ipv4.h`).
const fn hook_parameters(hook: Hook) -> (&'static str, u32, i32) {
    match hook {
        Hook::RawPrerouting | Hook::BridgePrerouting => ("filter", 0, -300),
        Hook::BridgeInput => ("filter", 1, -200),
        Hook::RawOutput => ("filter", 3, -300),
        Hook::ManglePrerouting => ("filter", 0, -150),
        // NAT chains must follow connection tracking, which has the priority -200.
        Hook::FirstNatPrerouting => ("nat", 0, -199),
        Hook::NatPrerouting => ("nat", 0, -100),
        Hook::LastPrerouting => ("filter", 0, 300),
        Hook::RouteBeforeDnat => ("route", 3, -110),
        Hook::RouteAfterDnat => ("route", 3, -90),
        Hook::ManglePostrouting => ("filter", 4, -150),
        Hook::FilterInput => ("filter", 1, 0),
        // Run before conntrack confirms the connection, which for IPv6 happens at `i32::MAX - 1`. A confirmed
        // connection is never translated.
        Hook::LastInput => ("filter", 1, i32::MAX - 2),
        Hook::BeforeLastInput => ("filter", 1, i32::MAX - 3),
        Hook::FilterForward => ("filter", 2, 0),
        Hook::NatOutput => ("nat", 3, -100),
        Hook::FilterOutput => ("filter", 3, 0),
        Hook::NatPostrouting => ("nat", 4, 100),
        Hook::LastPostrouting => ("filter", 4, 300),
    }
}

fn add_set(
    batch: &mut Batch,
    header: &[u8],
    (family, table): (Family, &str),
    (set, id): (&Set, u32),
    comment: Option<Vec<u8>>,
) {
    let interval = set.key.contains(&Type::Prefix);
    let is_map = !set.value.is_empty();
    let length = |types: &[Type]| match types {
        [one] => width(family, *one),
        // Each field of a concatenation is aligned to 4 bytes.
        all => all.iter().map(|part| width(family, *part).next_multiple_of(4)).sum(),
    };

    batch.message(format!("add set {}", set.name), NEWSET, NLM_F_CREATE, header, |a| {
        a.text(1, table);
        a.text(2, &set.name);
        a.be32(3, if interval { SET_INTERVAL } else { 0 } | if is_map { SET_MAP } else { 0 });
        a.be32(4, type_number(family, &set.key));
        a.be32(5, length(&set.key));

        if is_map {
            a.be32(6, type_number(family, &set.value));
            a.be32(7, length(&set.value));
        }

        if !interval {
            a.nest(9, |a| a.be32(1, set.capacity));
        }

        a.be32(10, id);
        let key_order = byte_order(SET_KEY_BYTE_ORDER, &set.key);
        let value_order = byte_order(SET_VALUE_BYTE_ORDER, &set.value);
        let fields = [key_order, value_order, typeof_user_data(family, set), comment];
        let data: Vec<u8> = fields.into_iter().flatten().flatten().collect();
        if !data.is_empty() {
            a.bytes(13, &data);
        }
    });
}

/// Returns the user data that declares a key or value to be in host byte order, if it needs any. `nft` assumes network
/// byte order unless there are several parts, and would list interface names as empty strings and marks reversed.
fn byte_order(kind: u8, types: &[Type]) -> Option<Vec<u8>> {
    matches!(types, [Type::IfName | Type::Mark]).then(|| [&[kind, 4][..], &HOST_ENDIAN.to_ne_bytes()].concat())
}

/// Returns the `nft` data type ID, with six bits per field for a concatenation. The kernel does not interpret the ID;
/// it is used only by `nft list`.
fn type_number(family: Family, types: &[Type]) -> u32 {
    let address = match family {
        Family::V4 => 7,
        Family::V6 => 8,
    };
    types.iter().fold(0, |number, part| match part {
        Type::Verdict => VERDICT_TYPE,
        Type::Address | Type::Prefix => number << 6 | address,
        Type::Protocol => number << 6 | 12,
        Type::Port => number << 6 | 13,
        // A slot is an integer, but nft 0.9.8 aborts when it lists one in a concatenation.
        Type::Slot(_) | Type::Mark => number << 6 | 19,
        Type::IfName => number << 6 | 41,
    })
}

/// Returns the size in bytes of one field of a set key or value.
const fn width(family: Family, part: Type) -> u32 {
    match part {
        Type::IfName | Type::Verdict => IFNAME_LEN as u32,
        Type::Address | Type::Prefix => family.width() as u32 / 8,
        Type::Slot(_) | Type::Mark => 4,
        Type::Port => 2,
        Type::Protocol => 1,
    }
}

/// Adds the messages that remove and add set elements.
pub(super) fn changes(batch: &mut Batch, ruleset: &Ruleset, changes: &[SetDelta<'_>]) {
    let header = nfgenmsg(nfproto(ruleset.table_family), 0);
    let table = ruleset.table.as_str();
    for change in changes {
        remove_elements(batch, &header, table, change);
        add_elements(batch, &header, table, change.set, &change.added);
    }
}

/// Returns whether a message adds or removes the slots of load balancers.
pub(super) fn changes_slots(message: Received<'_>) -> bool {
    let set = message.payload.get(4..).and_then(|attributes| attribute(attributes, 2));
    [NEWSETELEM, DELSETELEM].contains(&message.kind) && set.is_some_and(|name| is_balancer_map(&read_text(name)))
}

fn remove_elements(batch: &mut Batch, header: &[u8], table: &str, change: &SetDelta<'_>) {
    for chunk in change.removed.chunks(ELEMENTS_PER_MESSAGE) {
        batch.message(format!("delete elements of set {}", change.set), DELSETELEM, 0, header, |a| {
            a.text(1, table);
            a.text(2, change.set);
            a.nest(3, |a| chunk.iter().for_each(|element| a.nest(1, |a| add_key(a, element))));
        });
    }
}

fn add_elements(batch: &mut Batch, header: &[u8], table: &str, set: &str, elements: &[&Element]) {
    for chunk in elements.chunks(ELEMENTS_PER_MESSAGE) {
        let label = format!("add elements of set {set}");
        batch.message(label, NEWSETELEM, NLM_F_CREATE, header, |a| {
            a.text(1, table);
            a.text(2, set);
            a.nest(3, |a| chunk.iter().for_each(|element| add_element(a, element)));
        });
    }
}

fn add_key(a: &mut Attributes, element: &Element) {
    a.nest(1, |a| a.bytes(1, &data(&element.key, element.key.len() > 1)));
}

pub(super) fn add_element(a: &mut Attributes, element: &Element) {
    if let [Datum::Prefix(subnet)] = element.key.as_slice() {
        return add_prefix(a, *subnet);
    }

    a.nest(1, |a| {
        add_key(a, element);
        match element.value.as_slice() {
            [] => {}
            [Datum::Jump(chain)] => a.nest(2, |a| {
                a.nest(2, |a| {
                    a.be32(1, NFT_JUMP as u32);
                    a.text(2, chain);
                });
            }),
            value => a.nest(2, |a| a.bytes(1, &data(value, value.len() > 1))),
        }
    });
}

/// Adds a prefix to an interval set as two elements: its first address, and an end marker just past its last address.
/// The marker is omitted if the prefix reaches the end of the address space.
fn add_prefix(a: &mut Attributes, subnet: IpSubnet) {
    a.nest(1, |a| a.nest(1, |a| a.bytes(1, &octets(subnet.network()))));
    let end = match subnet.network() {
        IpAddr::V4(first) => {
            u32::try_from(u128::from(u32::from(first)) + subnet.size()).ok().map(|n| n.to_be_bytes().to_vec())
        }
        IpAddr::V6(first) => u128::from(first).checked_add(subnet.size()).map(|n| n.to_be_bytes().to_vec()),
    };

    if let Some(end) = end {
        a.nest(1, |a| {
            a.be32(3, ELEMENT_INTERVAL_END);
            a.nest(1, |a| a.bytes(1, &end));
        });
    }
}

/// Encodes the fields of a key or value in register layout. Each field of a concatenation is aligned to 4 bytes.
fn data(parts: &[Datum], concatenated: bool) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(32);
    for part in parts {
        match part {
            Datum::IfName(name) => {
                let mut padded = name.as_bytes().to_vec();
                padded.resize(IFNAME_LEN, 0);
                bytes.extend(padded);
            }
            Datum::Address(address) => bytes.extend(octets(*address)),
            Datum::Protocol(protocol) => bytes.push(protocol_number(*protocol)),
            Datum::Port(port) => bytes.extend(port.to_be_bytes()),
            Datum::Slot(number) | Datum::Mark(number) => bytes.extend(number.to_ne_bytes()),
            // Verdicts and prefixes never occur in a concatenation (see `Ruleset::new`).
            Datum::Prefix(_) | Datum::Jump(_) => {}
        }

        if concatenated {
            bytes.resize(bytes.len().next_multiple_of(4), 0);
        }
    }
    bytes
}

/// The names of a table's chains and sets.
pub(super) struct ObjectNames {
    pub(super) chains: Vec<String>,
    pub(super) sets: Vec<String>,
}
