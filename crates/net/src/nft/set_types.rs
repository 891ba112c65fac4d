//! Describes the types of a load balancer's map to `nft`, so that it can load its own listing of the map. Pure.
//!
//! A slot is a plain integer, which `nft` accepts only in a declaration of the form `typeof EXPRESSION`. It keeps those
//! expressions in the set's user data, as nested type-length-value fields. The numbers here are from its source:
//! `enum expr_types`, `enum proto_desc_id`, and each expression's `build_udata` function.

use crate::plan::Family;
use crate::ruleset::{Set, Type};

/// `NFTNL_UDATA_SET_KEY_TYPEOF`.
const KEY_TYPEOF: u8 = 3;
/// `NFTNL_UDATA_SET_DATA_TYPEOF`.
const VALUE_TYPEOF: u8 = 4;

const PAYLOAD: u32 = 7;
const META: u32 = 9;
const CONCATENATION: u32 = 13;
const NUMGEN: u32 = 23;

/// Returns the user data that declares a map with `typeof`, or `None` if the set needs no such declaration.
pub(super) fn typeof_user_data(family: Family, set: &Set) -> Option<Vec<u8>> {
    if !set.has_slots() {
        return None;
    }

    let key = field(KEY_TYPEOF, &concatenation(family, &set.key)?);
    let value = field(VALUE_TYPEOF, &concatenation(family, &set.value)?);
    Some([key, value].concat())
}

fn concatenation(family: Family, parts: &[Type]) -> Option<Vec<u8>> {
    if let [one] = parts {
        return example(family, *one);
    }

    let mut fields = Vec::new();
    for (part, index) in parts.iter().zip(0..) {
        fields.extend(field(index, &example(family, *part)?));
    }
    Some(expression(CONCATENATION, &fields))
}

/// Encodes an expression that has the given type, or returns `None` for a type that load balancers do not use.
fn example(family: Family, part: Type) -> Option<Vec<u8>> {
    let (kind, parameters): (u32, &[u32]) = match (part, family) {
        (Type::Address, Family::V4) => (PAYLOAD, &[12, 12]), // ip daddr
        (Type::Address, Family::V6) => (PAYLOAD, &[13, 9]),  // ip6 daddr
        (Type::Protocol, _) => (META, &[16]),                // meta l4proto
        (Type::Port, _) => (PAYLOAD, &[11, 2]),              // th dport
        // `numgen random mod COUNT offset 0`, also for hashed slots, because user data cannot hold a hash's input.
        (Type::Slot(count), _) => (NUMGEN, &[1, count, 0]),
        (Type::IfName | Type::Prefix | Type::Mark | Type::Verdict, _) => return None,
    };

    let fields = parameters.iter().zip(0..).flat_map(|(number, index)| field(index, &number.to_ne_bytes()));
    Some(expression(kind, &fields.collect::<Vec<_>>()))
}

fn expression(kind: u32, parameters: &[u8]) -> Vec<u8> {
    [field(0, &kind.to_ne_bytes()), field(1, parameters)].concat()
}

/// Encodes one field. The longest value, a key of four parts, takes about 100 bytes.
fn field(kind: u8, value: &[u8]) -> Vec<u8> {
    [&[kind, value.len() as u8], value].concat()
}
