//! The temporary table that shows which ports the host's input rules admit. Pure.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use model::Protocol;

use super::parts::{chain, map, rule};
use super::{Action, Datum, Field, Hook, Match, Ruleset, TableFamily, Type};
use crate::plan::{Family, NodeKey};

/// The chain that has one counter for each port, in the order of the ports.
pub(crate) const COUNTING_CHAIN: &str = "admitted";
const ADDRESSES_MAP: &str = "addresses";

impl Ruleset {
    /// Builds the table that counts and drops the packets from the probe's interface to `ports`, after the host's
    /// input chains have accepted them.
    pub(crate) fn for_input_probe(key: &NodeKey, ports: &[(Protocol, SocketAddr)]) -> Self {
        let from_probe = || Match::FromDevice(key.probe_device());

        // A translation to the same address keeps the chains of Docker and Orca from forwarding the packet.
        let address = |to: &SocketAddr| vec![Datum::Address(to.ip())];
        let unchanged = ports.iter().map(|(_, to)| (address(to), address(to)));
        let keep = Action::Dnat { fields: vec![Field::Destination], map: ADDRESSES_MAP.into(), port: false };

        let count = |(protocol, to): &(Protocol, SocketAddr)| {
            let port = [Match::ProtocolIs(*protocol), Match::PortIs(Field::Port, to.port())];
            let matches = [from_probe(), Match::Address(Field::Destination, to.ip())].into_iter().chain(port);
            rule("accepted by the host firewall", matches.collect(), Action::Count)
        };
        let counting = ports.iter().map(count).chain([rule("only a test", vec![from_probe()], Action::Drop)]);

        Self {
            table_family: TableFamily::Host(Family::V4),
            table: key.probe_table(),
            sets: vec![map(ADDRESSES_MAP, &[Type::Address], &[Type::Address], unchanged)],
            chains: vec![
                chain(
                    "untranslated",
                    Hook::FirstNatPrerouting,
                    vec![rule("stay on the host", vec![from_probe()], keep)],
                ),
                chain(COUNTING_CHAIN, Hook::BeforeLastInput, counting.collect()),
            ],
            comments: BTreeMap::new(),
        }
    }
}
