//! The table in a container's network namespace that redirects port 53 of the DNS address to the port on which the DNS
//! server listens.
//!
//! The server uses another port so that the container can run its own server on port 53. Ports are rewritten per packet
//! instead of with NAT, so the container needs no connection tracking and its other traffic is not slowed down. Queries
//! are rewritten before conntrack and responses after it, so a container that does track connections sees a single
//! connection.

use std::collections::BTreeMap;

use model::Protocol;

use super::{Action, Chain, Datum, Element, Field, Hook, Match, Rule, Ruleset, Set, TableFamily, Type};
use crate::plan::Family;
use crate::resolve::ADDRESS;

const QUERY_COMMENT: &str = "redirect DNS queries to the embedded server";
const RESPONSE_COMMENT: &str = "restore the source port of DNS responses";

/// The family of the table, which sees the IPv4 packets that a container sends to itself.
const TABLE_FAMILY: TableFamily = TableFamily::Host(Family::V4);

impl Ruleset {
    /// Builds the redirect table for a DNS server that listens on the given UDP and TCP ports.
    pub fn name_server(udp: u16, tcp: u16) -> Self {
        let ports = [(Protocol::Udp, udp), (Protocol::Tcp, tcp)];
        let dns_port = ADDRESS.port();
        let queries = |(protocol, listen_port)| {
            rewrite(QUERY_COMMENT, protocol, [Field::Destination, Field::Port], (dns_port, listen_port))
        };
        let responses = |(protocol, listen_port)| {
            rewrite(RESPONSE_COMMENT, protocol, [Field::Source, Field::SourcePort], (listen_port, dns_port))
        };
        let chain =
            |name: &str, hook, rules: [Rule; 2]| Chain { name: name.into(), hook: Some(hook), rules: rules.into() };
        let chains = vec![
            chain("questions", Hook::RawOutput, ports.map(queries)),
            chain("answers", Hook::LastPostrouting, ports.map(responses)),
        ];

        Self {
            table_family: TABLE_FAMILY,
            table: "orca_dns".into(),
            sets: Vec::new(),
            chains,
            comments: BTreeMap::new(),
        }
    }
}

impl Ruleset {
    /// Builds the DNS redirect table with DNAT instead of port rewriting.
    ///
    /// This is the fallback for network namespaces owned by another user namespace, where Linux 6.17 and later do not
    /// allow rewriting packets.
    pub fn translated_name_server(udp: u16, tcp: u16) -> Self {
        let element = |(protocol, listen_port)| Element {
            key: vec![Datum::Protocol(protocol), Datum::Port(ADDRESS.port())],
            value: vec![Datum::Address((*ADDRESS.ip()).into()), Datum::Port(listen_port)],
        };
        let mut elements = [(Protocol::Udp, udp), (Protocol::Tcp, tcp)].map(element).to_vec();
        elements.sort();

        let name = "servers".to_owned();
        let capacity = 2;
        let key = vec![Type::Protocol, Type::Port];
        let value = vec![Type::Address, Type::Port];
        let fields = vec![Field::Protocol, Field::Port];
        let rule = Rule {
            comment: QUERY_COMMENT,
            matches: vec![Match::Address(Field::Destination, (*ADDRESS.ip()).into())],
            action: Action::Dnat { fields, map: name.clone(), port: true },
        };

        let chains = vec![Chain { name: "questions".into(), hook: Some(Hook::NatOutput), rules: vec![rule] }];
        let sets = vec![Set { name, key, value, elements, capacity }];
        Self { table_family: TABLE_FAMILY, table: "orca_dns".into(), sets, chains, comments: BTreeMap::new() }
    }
}

fn rewrite(comment: &'static str, protocol: Protocol, [side, field]: [Field; 2], (from, to): (u16, u16)) -> Rule {
    let matches =
        vec![Match::Address(side, (*ADDRESS.ip()).into()), Match::ProtocolIs(protocol), Match::PortIs(field, from)];
    Rule { comment, matches, action: Action::SetPort { protocol, field, port: to } }
}
