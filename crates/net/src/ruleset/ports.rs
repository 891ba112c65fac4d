//! Sets of host ports. A port bound to one address does not affect the same port number on other addresses. Pure.

use model::Protocol;

use super::parts::{in_set, not_in_set, set};
use super::{Datum, Field, Match, Set, Type};
use crate::plan::PortPlan;

/// The protocols that a port can have.
pub(super) const PROTOCOLS: [Protocol; 3] = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];

/// The names of two sets: ports bound to one host address, and ports on all host addresses.
#[derive(Debug, Clone, Copy)]
pub(super) struct PortSets(pub(super) [&'static str; 2]);

impl PortSets {
    /// Returns each set's name and whether its ports are bound to an address.
    fn named(self) -> [(&'static str, bool); 2] {
        let [bound, all] = self.0;
        [(bound, true), (all, false)]
    }

    /// Builds the two sets from `ports`.
    pub(super) fn sets<'a>(self, ports: impl Iterator<Item = &'a PortPlan> + Clone) -> [Set; 2] {
        self.named().map(|(name, bound)| {
            let of_kind = ports.clone().filter(|port| port.host_address().is_some() == bound);
            set(name, &port_key_shape(bound).0, of_kind.map(port_key))
        })
    }

    /// Returns one match per set, for use in two separate rules. A packet to any of the ports satisfies at least one
    /// match.
    pub(super) fn either(self) -> [Match; 2] {
        self.named().map(|(name, bound)| in_set(&port_key_shape(bound).1, name))
    }

    /// Returns two matches for use in one rule. Both hold only if the packet is not addressed to any of the ports.
    pub(super) fn neither(self) -> [Match; 2] {
        self.named().map(|(name, bound)| not_in_set(&port_key_shape(bound).1, name))
    }

    /// Returns the matches of several rules. A connection whose original destination, before DNAT, is one of the ports
    /// satisfies at least one rule.
    pub(super) fn any_original(self) -> impl Iterator<Item = [Match; 2]> + Clone {
        let original = |field| match field {
            Field::Destination => Field::OriginalDestination,
            Field::Port => Field::OriginalPort,
            other => other,
        };

        self.named().into_iter().flat_map(move |(name, bound)| {
            let fields: Vec<Field> = port_key_shape(bound).1.into_iter().map(original).collect();
            PROTOCOLS.map(|protocol| [Match::OriginalProtocolIs(protocol), in_set(&fields, name)])
        })
    }
}

/// Returns the set key of a published port.
pub(super) fn port_key(port: &PortPlan) -> Vec<Datum> {
    let mut key: Vec<Datum> = port.host_address().map(Datum::Address).into_iter().collect();
    key.extend([Datum::Protocol(port.protocol), Datum::Port(port.published)]);
    key
}

/// Returns the types of a port's set key, and the packet fields that form the key.
pub(super) fn port_key_shape(bound: bool) -> (Vec<Type>, Vec<Field>) {
    if bound {
        let fields = vec![Field::Destination, Field::Protocol, Field::Port];
        (vec![Type::Address, Type::Protocol, Type::Port], fields)
    } else {
        (vec![Type::Protocol, Type::Port], vec![Field::Protocol, Field::Port])
    }
}
