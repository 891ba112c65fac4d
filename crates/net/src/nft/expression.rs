//! Encodes rules as nftables expressions.
//!
//! The expressions use the sixteen 32-bit registers, numbered from 8 (`NFT_REG32_00`). The parts of a key occupy
//! consecutive registers, and an interface name occupies four.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use model::Protocol;

use crate::netlink::message::{Attributes, octets};
use crate::plan::Family;
use crate::ruleset::{Action, Field, Match, Rule, SLOT_SEED, TableFamily};

const FIRST_REGISTER: u32 = 8;
/// `NFT_REG_VERDICT`.
const VERDICT: u32 = 0;

const META_PROTOCOL: u32 = 1;
const META_MARK: u32 = 3;
pub(super) const META_IIFNAME: u32 = 6;
pub(super) const META_OIFNAME: u32 = 7;
const META_SKUID: u32 = 10;
const META_PKTTYPE: u32 = 19;
const CT_STATE: u32 = 0;
const CT_DIRECTION: u32 = 1;
pub(super) const CT_STATUS: u32 = 2;
const CT_PROTOCOL: u32 = 10;
const CT_PROTO_DST: u32 = 12;
const CT_ZONE: u32 = 17;
/// `IP_CT_DIR_ORIGINAL`.
const ORIGINAL: u8 = 0;
/// `IP_CT_DIR_REPLY`.
const REPLY: u8 = 1;
const META_L4PROTO: u32 = 16;
const CT_DST_IP: u32 = 20;
const CT_DST_IP6: u32 = 22;
/// `IPPROTO_ICMPV6`.
const ICMPV6: u8 = 58;
const ESTABLISHED_OR_RELATED: u32 = 2 | 4;
/// `NF_CT_STATE_UNTRACKED_BIT`.
const UNTRACKED: u32 = 1 << 6;
/// `IPS_DST_NAT`.
const DST_NAT: u32 = 1 << 5;
const FIB_ADDRTYPE: u32 = 3;
const FIB_SADDR: u32 = 1;
const FIB_DADDR: u32 = 2;
const RTN_LOCAL: u32 = 2;
pub(super) const CMP_EQ: u32 = 0;
pub(super) const CMP_NEQ: u32 = 1;

/// Encodes the matches and the action of a rule.
pub(super) fn rule_expressions(a: &mut Attributes, family: Family, rule: &Rule) {
    for condition in &rule.matches {
        write_match(a, family, condition);
    }
    write_action(a, family, &rule.action);
}

/// Encodes a rule for another program's chain: it matches interfaces, and then sends the packet to `target`.
pub(super) fn host_rule_expressions(a: &mut Attributes, matches: &[Match], target: Target<'_>) {
    const NFT_JUMP: i32 = -3;

    // Interface matches do not depend on the address family.
    matches.iter().for_each(|condition| write_match(a, Family::V4, condition));
    // Add a counter, because iptables can only list rules in its own format, which includes one.
    write_action(a, Family::V4, &Action::Count);
    match target {
        Target::Accept => write_action(a, Family::V4, &Action::Accept),
        Target::Drop => write_action(a, Family::V4, &Action::Drop),
        Target::Jump(chain) => verdict(a, NFT_JUMP, Some(chain)),
    }
}

fn write_match(a: &mut Attributes, family: Family, condition: &Match) {
    match condition {
        Match::FromDevices(prefix) => {
            meta(a, META_IIFNAME, FIRST_REGISTER);
            compare(a, CMP_EQ, prefix.as_bytes());
        }
        Match::FromDevice(name) => compare_device(a, META_IIFNAME, CMP_EQ, name),
        Match::NotFromDevice(name) => compare_device(a, META_IIFNAME, CMP_NEQ, name),
        Match::NotFromDevices(prefix) => {
            meta(a, META_IIFNAME, FIRST_REGISTER);
            compare(a, CMP_NEQ, prefix.as_bytes());
        }
        Match::ToDevice(name) => compare_device(a, META_OIFNAME, CMP_EQ, name),
        Match::NotToDevice(name) => compare_device(a, META_OIFNAME, CMP_NEQ, name),
        Match::ToDevices(prefix) => {
            meta(a, META_OIFNAME, FIRST_REGISTER);
            compare(a, CMP_EQ, prefix.as_bytes());
        }
        Match::NotToDevices(prefix) => {
            meta(a, META_OIFNAME, FIRST_REGISTER);
            compare(a, CMP_NEQ, prefix.as_bytes());
        }
        Match::InSet { fields, set, negate } => {
            load(a, family, fields);
            lookup(a, set, None, *negate);
        }
        Match::InPrefix(field, subnet) => in_prefix(a, *field, subnet.network(), subnet.prefix()),
        Match::Address(field, address) => in_prefix(a, *field, *address, family.width()),
        Match::InLoopback(field) => match family {
            Family::V4 => in_prefix(a, *field, Ipv4Addr::new(127, 0, 0, 0).into(), 8),
            Family::V6 => in_prefix(a, *field, Ipv6Addr::LOCALHOST.into(), 128),
        },
        Match::NotLoopback(field) => {
            load(a, family, &[*field]);
            compare(a, CMP_NEQ, &Ipv6Addr::LOCALHOST.octets());
        }
        Match::FromLinkLocal => in_prefix(a, Field::Source, Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0).into(), 10),
        Match::IsIcmp => {
            meta(a, META_L4PROTO, FIRST_REGISTER);
            compare(a, CMP_EQ, &[libc::IPPROTO_ICMP as u8]);
        }
        Match::IsIcmpv6 => {
            meta(a, META_L4PROTO, FIRST_REGISTER);
            compare(a, CMP_EQ, &[ICMPV6]);
        }
        Match::EtherType(kind) => {
            meta(a, META_PROTOCOL, FIRST_REGISTER);
            compare(a, CMP_EQ, &(*kind as u16).to_be_bytes());
        }
        Match::ToHostMac => {
            meta(a, META_PKTTYPE, FIRST_REGISTER);
            compare(a, CMP_EQ, &[0]); // PACKET_HOST
        }
        Match::OriginalDestination { set, negate } => {
            load(a, family, &[Field::OriginalDestination]);
            lookup(a, set, None, *negate);
        }
        Match::OriginalDirection => compare_direction(a, ORIGINAL),
        Match::ReplyDirection => compare_direction(a, REPLY),
        Match::HasZone => {
            ct_original(a, CT_ZONE, FIRST_REGISTER);
            compare(a, CMP_NEQ, &[0; 2]);
        }
        Match::InZone(zone) => {
            ct_original(a, CT_ZONE, FIRST_REGISTER);
            compare(a, CMP_EQ, &zone.to_ne_bytes());
        }
        Match::Marked(mark) => {
            meta(a, META_MARK, FIRST_REGISTER);
            compare(a, CMP_EQ, &mark.to_ne_bytes());
        }
        Match::NotFromUser(user) => {
            meta(a, META_SKUID, FIRST_REGISTER);
            compare(a, CMP_NEQ, &user.to_ne_bytes());
        }
        Match::IsSyn => {
            const FLAGS: u32 = 13;
            write_match(a, family, &Match::ProtocolIs(Protocol::Tcp));
            payload(a, Header::Transport, FLAGS, 1, FIRST_REGISTER);
            mask(a, &[2]);
            compare(a, CMP_NEQ, &[0]);
        }
        Match::Established => compare_ct_bits(a, CT_STATE, ESTABLISHED_OR_RELATED),
        Match::IsDnat => compare_ct_bits(a, CT_STATUS, DST_NAT),
        Match::Untracked => compare_ct_bits(a, CT_STATE, UNTRACKED),
        Match::RemoteSource => is_local(a, FIB_SADDR, false),
        Match::LocalDestination(local) => is_local(a, FIB_DADDR, *local),
        Match::ProtocolIs(protocol) => {
            load(a, family, &[Field::Protocol]);
            compare(a, CMP_EQ, &[protocol_number(*protocol)]);
        }
        Match::OriginalProtocolIs(protocol) => {
            load(a, family, &[Field::OriginalProtocol]);
            compare(a, CMP_EQ, &[protocol_number(*protocol)]);
        }
        Match::PortIs(field, port) => {
            payload(a, Header::Transport, port_offset(*field), 2, FIRST_REGISTER);
            compare(a, CMP_EQ, &port.to_be_bytes());
        }
    }
}

fn write_action(a: &mut Attributes, family: Family, action: &Action) {
    match action {
        Action::Accept => verdict(a, 1, None),
        Action::Drop => verdict(a, 0, None),
        Action::Count => expression(a, "counter", |_| {}),
        Action::Goto(chain) => verdict(a, -4, Some(chain)),
        Action::VerdictMap { field, map } => {
            load(a, family, &[*field]);
            lookup(a, map, Some(VERDICT), false);
        }
        Action::Dnat { fields, map, port } => {
            load(a, family, fields);
            lookup(a, map, Some(FIRST_REGISTER), false);
            nat(a, family, 1, *port);
        }
        Action::Snat { field, map } => {
            load(a, family, &[*field]);
            lookup(a, map, Some(FIRST_REGISTER), false);
            nat(a, family, 0, false);
        }
        Action::SetPort { protocol, field, port } => set_port(a, *protocol, *field, *port),
        Action::ZoneFromMac => {
            // The last two bytes of the source MAC address.
            payload(a, Header::Link, 10, 2, FIRST_REGISTER);
            expression(a, "ct", |a| {
                a.be32(2, CT_ZONE);
                a.bytes(3, &[ORIGINAL]);
                a.be32(4, FIRST_REGISTER);
            });
        }
        Action::Track => {
            immediate(a, &[0; 2]);
            expression(a, "ct", |a| {
                a.be32(2, CT_ZONE);
                a.be32(4, FIRST_REGISTER);
            });
        }
        Action::NoTrack => expression(a, "notrack", |_| {}),
        Action::Mark(mark) => {
            immediate(a, &mark.to_ne_bytes());
            set_mark(a);
        }
        Action::MarkFromZone(mark) => {
            // Use two steps, because nft cannot parse an operation on a 16-bit zone and a 32-bit number.
            ct_original(a, CT_ZONE, FIRST_REGISTER);
            set_mark(a);
            meta(a, META_MARK, FIRST_REGISTER);
            bitwise(a, &[0xff; 4], &mark.to_ne_bytes());
            set_mark(a);
        }
        Action::MarkFromMap { fields, map } => {
            load(a, family, fields);
            lookup(a, map, Some(FIRST_REGISTER), false);
            set_mark(a);
        }
        Action::ClampMss(size) => {
            immediate(a, &size.to_be_bytes());
            lower_mss(a);
        }
        Action::ClampMssToRoute => {
            expression(a, "rt", |a| {
                a.be32(1, FIRST_REGISTER);
                a.be32(2, 3); // NFT_RT_TCPMSS
            });
            expression(a, "byteorder", |a| {
                a.be32(1, FIRST_REGISTER);
                a.be32(2, FIRST_REGISTER);
                a.be32(3, 1); // NFT_BYTEORDER_HTON
                a.be32(4, 2);
                a.be32(5, 2);
            });
            lower_mss(a);
        }
        Action::Duplicate { to, device_index } => {
            let device_register = FIRST_REGISTER + u32::from(family.width()) / 32;
            immediate(a, &octets(*to));
            // nft would list a constant as the interface's name, which does not load while the interface is missing.
            random_number(a, device_register, *device_index, 1);
            expression(a, "dup", |a| {
                a.be32(1, FIRST_REGISTER);
                a.be32(2, device_register);
            });
        }
        Action::Masquerade => expression(a, "masq", |_| {}),
        Action::MasqueradeFromPort(first) => {
            immediate(a, &first.to_be_bytes());
            immediate_in(a, FIRST_REGISTER + 4, &u16::MAX.to_be_bytes());
            expression(a, "masq", |a| {
                a.be32(2, FIRST_REGISTER); // NFTA_MASQ_REG_PROTO_MIN
                a.be32(3, FIRST_REGISTER + 4); // NFTA_MASQ_REG_PROTO_MAX
                a.be32(1, 2); // NF_NAT_RANGE_PROTO_SPECIFIED
            });
        }
        Action::RejectTcp => expression(a, "reject", |a| a.be32(1, 1)), // NFT_REJECT_TCP_RST
        Action::RejectPort => expression(a, "reject", |a| {
            a.be32(1, 0); // NFT_REJECT_ICMP_UNREACH
            a.bytes(2, &[if family == Family::V4 { 3 } else { 4 }]); // ICMP_PORT_UNREACH, ICMPV6_PORT_UNREACH
        }),
    }
}

/// Encodes one expression with its name and data.
fn expression(a: &mut Attributes, name: &str, content: impl FnOnce(&mut Attributes)) {
    a.nest(1, |a| {
        a.text(1, name);
        a.nest(2, content);
    });
}

/// Loads `fields` into consecutive registers, starting at the first register.
fn load(a: &mut Attributes, family: Family, fields: &[Field]) {
    let mut register = FIRST_REGISTER;
    for field in fields {
        match field {
            Field::IifName => meta(a, META_IIFNAME, register),
            Field::OifName => meta(a, META_OIFNAME, register),
            Field::Source | Field::Destination => {
                let (offset, length) = address_location(family, *field);
                payload(a, Header::Network, offset, length, register);
            }
            Field::OriginalDestination => {
                ct_original(a, if family == Family::V4 { CT_DST_IP } else { CT_DST_IP6 }, register);
            }
            Field::Mark => meta(a, META_MARK, register),
            Field::OriginalProtocol => ct_original(a, CT_PROTOCOL, register),
            Field::OriginalPort => ct_original(a, CT_PROTO_DST, register),
            Field::Protocol if family == Family::V4 => payload(a, Header::Network, 9, 1, register),
            // IPv6 extension headers may precede the transport header.
            Field::Protocol => meta(a, META_L4PROTO, register),
            Field::Port | Field::SourcePort => payload(a, Header::Transport, port_offset(*field), 2, register),
            Field::RandomSlot(count) => random_number(a, register, 0, *count),
            // The hash overwrites the address in the same register.
            Field::SourceHashSlot(count) => {
                let (offset, length) = address_location(family, Field::Source);
                payload(a, Header::Network, offset, length, register);
                expression(a, "hash", |a| {
                    a.be32(1, register);
                    a.be32(2, register);
                    a.be32(3, length);
                    a.be32(4, *count);
                    a.be32(5, SLOT_SEED);
                });
            }
        }

        register += match field {
            Field::IifName | Field::OifName => 4,
            Field::Source | Field::Destination | Field::OriginalDestination => u32::from(family.width()) / 32,
            Field::Protocol | Field::Port | Field::SourcePort | Field::OriginalPort | Field::OriginalProtocol => 1,
            Field::Mark | Field::RandomSlot(_) | Field::SourceHashSlot(_) => 1,
        };
    }
}

/// Loads one of the `count` numbers that start at `first`.
fn random_number(a: &mut Attributes, register: u32, first: u32, count: u32) {
    expression(a, "numgen", |a| {
        a.be32(1, register);
        a.be32(2, count);
        a.be32(3, 1); // NFT_NG_RANDOM
        a.be32(4, first);
    });
}

fn meta(a: &mut Attributes, key: u32, register: u32) {
    expression(a, "meta", |a| {
        a.be32(1, register);
        a.be32(2, key);
    });
}

fn is_local(a: &mut Attributes, address: u32, local: bool) {
    expression(a, "fib", |a| {
        a.be32(1, FIRST_REGISTER);
        a.be32(2, FIB_ADDRTYPE);
        a.be32(3, address);
    });
    compare(a, if local { CMP_EQ } else { CMP_NEQ }, &RTN_LOCAL.to_ne_bytes());
}

fn compare_device(a: &mut Attributes, key: u32, operator: u32, name: &str) {
    meta(a, key, FIRST_REGISTER);
    let mut whole = name.as_bytes().to_vec();
    whole.resize(IFNAME_LEN, 0);
    compare(a, operator, &whole);
}

/// Loads a conntrack key for the original direction of the connection.
fn ct_original(a: &mut Attributes, key: u32, register: u32) {
    expression(a, "ct", |a| {
        a.be32(1, register);
        a.be32(2, key);
        a.bytes(3, &[ORIGINAL]);
    });
}

fn compare_direction(a: &mut Attributes, direction: u8) {
    expression(a, "ct", |a| {
        a.be32(1, FIRST_REGISTER);
        a.be32(2, CT_DIRECTION);
    });
    compare(a, CMP_EQ, &[direction]);
}

fn immediate(a: &mut Attributes, value: &[u8]) {
    immediate_in(a, FIRST_REGISTER, value);
}

fn immediate_in(a: &mut Attributes, register: u32, value: &[u8]) {
    expression(a, "immediate", |a| {
        a.be32(1, register);
        a.nest(2, |a| a.bytes(1, value));
    });
}

/// Writes the first register to the TCP MSS option. The kernel never raises the value.
fn lower_mss(a: &mut Attributes) {
    expression(a, "exthdr", |a| {
        a.bytes(2, &[2]); // TCPOPT_MSS
        a.be32(3, 2);
        a.be32(4, 2);
        a.be32(6, 1); // NFT_EXTHDR_OP_TCPOPT
        a.be32(7, FIRST_REGISTER);
    });
}

fn set_mark(a: &mut Attributes) {
    expression(a, "meta", |a| {
        a.be32(2, META_MARK);
        a.be32(3, FIRST_REGISTER);
    });
}

enum Header {
    Link = 0,
    Network = 1,
    Transport = 2,
}

fn payload(a: &mut Attributes, header: Header, offset: u32, length: u32, register: u32) {
    expression(a, "payload", |a| {
        a.be32(1, register);
        a.be32(2, header as u32);
        a.be32(3, offset);
        a.be32(4, length);
    });
}

const fn port_offset(field: Field) -> u32 {
    if matches!(field, Field::SourcePort) { 0 } else { 2 }
}

/// Writes a port into the transport header. The kernel updates the checksum, whose offset depends on the protocol.
fn set_port(a: &mut Attributes, protocol: Protocol, field: Field, port: u16) {
    immediate(a, &port.to_be_bytes());
    expression(a, "payload", |a| {
        a.be32(2, Header::Transport as u32);
        a.be32(3, port_offset(field));
        a.be32(4, 2);
        a.be32(5, FIRST_REGISTER);
        a.be32(6, 1); // NFT_PAYLOAD_CSUM_INET
        a.be32(7, if matches!(protocol, Protocol::Tcp) { 16 } else { 6 });
    });
}

fn compare(a: &mut Attributes, operator: u32, value: &[u8]) {
    expression(a, "cmp", |a| {
        a.be32(1, FIRST_REGISTER);
        a.be32(2, operator);
        a.nest(3, |a| a.bytes(1, value));
    });
}

/// Returns the offset and length of an address in the network header.
const fn address_location(family: Family, field: Field) -> (u32, u32) {
    match (family, field) {
        (Family::V4, Field::Source) => (12, 4),
        (Family::V4, _) => (16, 4),
        (Family::V6, Field::Source) => (8, 16),
        (Family::V6, _) => (24, 16),
    }
}

/// Computes `register & mask` in place.
fn mask(a: &mut Attributes, mask: &[u8]) {
    bitwise(a, mask, &vec![0; mask.len()]);
}

/// Computes `(register & mask) ^ other` in place.
fn bitwise(a: &mut Attributes, mask: &[u8], other: &[u8]) {
    expression(a, "bitwise", |a| {
        a.be32(1, FIRST_REGISTER);
        a.be32(2, FIRST_REGISTER);
        a.be32(3, mask.len() as u32);
        a.nest(4, |a| a.bytes(1, mask));
        a.nest(5, |a| a.bytes(1, other));
    });
}

/// Matches an address against a prefix. Like `nft`, compares a byte-aligned prefix without a mask.
fn in_prefix(a: &mut Attributes, field: Field, network: IpAddr, prefix: u8) {
    let whole = usize::from(prefix / 8);
    let (offset, length) = address_location(Family::of(network), field);
    let network = octets(network);
    if prefix.is_multiple_of(8) && whole > 0 {
        payload(a, Header::Network, offset, whole as u32, FIRST_REGISTER);
        compare(a, CMP_EQ, &network[..whole]);
    } else {
        let mut bits = vec![0; length as usize];
        bits[..whole].fill(0xff);
        if let Some(partial) = bits.get_mut(whole) {
            *partial = !(0xff_u8.checked_shr(u32::from(prefix % 8)).unwrap_or(0));
        }
        payload(a, Header::Network, offset, length, FIRST_REGISTER);
        mask(a, &bits);
        compare(a, CMP_EQ, &network);
    }
}

fn compare_ct_bits(a: &mut Attributes, key: u32, bits: u32) {
    expression(a, "ct", |a| {
        a.be32(1, FIRST_REGISTER);
        a.be32(2, key);
    });
    mask(a, &bits.to_ne_bytes());
    compare(a, CMP_NEQ, &[0; 4]);
}

fn lookup(a: &mut Attributes, set: &str, destination: Option<u32>, negate: bool) {
    expression(a, "lookup", |a| {
        a.text(1, set);
        a.be32(2, FIRST_REGISTER);
        if let Some(register) = destination {
            a.be32(3, register);
        }
        if negate {
            a.be32(5, 1);
        }
    });
}

/// Encodes a NAT expression. `kind` is 0 for SNAT and 1 for DNAT.
fn nat(a: &mut Attributes, family: Family, kind: u32, port: bool) {
    expression(a, "nat", |a| {
        a.be32(1, kind);
        a.be32(2, u32::from(super::nfproto(TableFamily::Host(family))));
        a.be32(3, FIRST_REGISTER);
        if port {
            a.be32(5, FIRST_REGISTER + u32::from(family.width()) / 32);
        }
    });
}

fn verdict(a: &mut Attributes, code: i32, chain: Option<&str>) {
    expression(a, "immediate", |a| {
        a.be32(1, VERDICT);
        a.nest(2, |a| {
            a.nest(2, |a| {
                a.be32(1, code as u32);
                if let Some(chain) = chain {
                    a.text(2, chain);
                }
            });
        });
    });
}

/// `IFNAMSIZ`.
pub(super) const IFNAME_LEN: usize = 16;

pub(super) const fn protocol_number(protocol: Protocol) -> u8 {
    match protocol {
        Protocol::Tcp => 6,
        Protocol::Udp => 17,
        Protocol::Sctp => 132,
    }
}

/// What an added rule does with a packet.
#[derive(Clone, Copy)]
pub(super) enum Target<'a> {
    Accept,
    Drop,
    Jump(&'a str),
}
