//! Deletes entries from the conntrack table (`linux/netfilter/nfnetlink_conntrack.h`).

use std::net::{IpAddr, SocketAddr};

use model::Protocol;

use super::{nfgenmsg, nfproto, tcp_reset};
use crate::Error;
use crate::netlink::message::{Batch, NLM_F_ACK, NLM_F_DUMP, attribute};
use crate::netlink::socket::Netlink;
use crate::plan::Family;
use crate::ruleset::{Flow, FlowState, TableFamily};

/// `NFNL_SUBSYS_CTNETLINK << 8`.
const SUBSYSTEM: u16 = 1 << 8;
const GET: u16 = SUBSYSTEM | 1;
const DELETE: u16 = SUBSYSTEM | 2;
const TUPLE_ORIG: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const TUPLE_IP: u16 = 1;
const TUPLE_PROTO: u16 = 2;
const STATUS: u16 = 3;
const PROTOCOL_INFO: u16 = 4;
const ID: u16 = 12;
const ZONE: u16 = 18;
/// `IPS_SEEN_REPLY`: packets have been seen in both directions.
const SEEN_REPLY: u8 = 1 << 1;
/// `CTA_PROTOINFO_TCP`.
const TCP: u16 = 1;
/// `CTA_PROTOINFO_SCTP`.
const SCTP: u16 = 3;

/// The attributes that identify a conntrack entry in a delete request.
struct Entry {
    original: Vec<u8>,
    id: Option<Vec<u8>>,
    zone: Option<Vec<u8>>,
}

/// Deletes the conntrack entries of `family` for which `is_stale` returns `true`, and returns how many were deleted.
/// Also resets the client side of the established TCP connections among them. Operates on the calling thread's network
/// namespace.
pub fn delete_stale_flows(family: Family, is_stale: impl Fn(Flow) -> bool) -> Result<usize, Error> {
    let header = nfgenmsg(nfproto(TableFamily::Host(family)), 0);
    let socket = Netlink::netfilter()?;
    let mut stale = Vec::new();
    let mut established = Vec::new();
    socket.query(
        "conntrack entries",
        GET,
        NLM_F_DUMP,
        &header,
        |_| {},
        |payload| {
            let Some(attributes) = payload.get(4..) else { return };
            let Some(flow) = parse_flow(attributes).filter(|flow| is_stale(*flow)) else { return };
            let Some(original) = attribute(attributes, TUPLE_ORIG) else { return };
            if flow.protocol == Protocol::Tcp && flow.state == FlowState::Established {
                established
                    .extend(client(original).map(|client| (client, SocketAddr::new(flow.destination, flow.port))));
            }
            let copy = |kind| attribute(attributes, kind).map(<[u8]>::to_vec);
            stale.push(Entry { original: original.to_vec(), id: copy(ID), zone: copy(ZONE) });
        },
    )?;

    let mut batch = Batch::default();
    for entry in &stale {
        batch.message("delete a conntrack entry", DELETE, NLM_F_ACK, &header, |a| {
            a.bytes(TUPLE_ORIG | 0x8000, &entry.original);
            if let Some(zone) = &entry.zone {
                a.bytes(ZONE, zone);
            }
            if let Some(id) = &entry.id {
                a.bytes(ID, id);
            }
        });
    }

    // An entry may expire between listing and deletion.
    socket.execute(&batch, &[libc::ENOENT])?;
    tcp_reset::send(&established);
    Ok(stale.len())
}

/// Returns the current and maximum number of conntrack entries, or `None` if the kernel has no conntrack table.
pub fn conntrack_usage() -> Option<(u64, u64)> {
    let number = |name: &str| {
        let text = std::fs::read_to_string(format!("/proc/sys/net/netfilter/nf_conntrack_{name}")).ok()?;
        text.trim().parse().ok()
    };
    Some((number("count")?, number("max")?))
}

/// Parses a conntrack entry. Returns `None` if its protocol or state means that it never needs to be deleted.
fn parse_flow(attributes: &[u8]) -> Option<Flow> {
    let original = attribute(attributes, TUPLE_ORIG)?;
    let reply = attribute(attributes, TUPLE_REPLY)?;
    let transport = attribute(original, TUPLE_PROTO)?;
    let seen_reply = attribute(attributes, STATUS).and_then(|status| status.last()).is_none_or(|b| b & SEEN_REPLY != 0);
    let state = |of| attribute(attribute(attribute(attributes, PROTOCOL_INFO)?, of)?, 1)?.first().copied();
    let protocol = match i32::from(*attribute(transport, 1)?.first()?) {
        libc::IPPROTO_UDP => Protocol::Udp,
        libc::IPPROTO_TCP => Protocol::Tcp,
        libc::IPPROTO_SCTP => Protocol::Sctp,
        _ => return None,
    };

    let stage = match protocol {
        _ if !seen_reply => FlowState::Unreplied,
        Protocol::Udp => FlowState::Established,
        Protocol::Tcp => tcp_stage(state(TCP)?)?,
        Protocol::Sctp => sctp_stage(state(SCTP)?)?,
    };

    Some(Flow {
        protocol,
        destination: address(original, 2)?,
        port: be16(attribute(transport, 3)?)?,
        reply_source: address(reply, 1)?,
        reply_port: be16(attribute(attribute(reply, TUPLE_PROTO)?, 2)?)?,
        state: stage,
    })
}

/// Converts an `enum tcp_conntrack` state. Returns `None` for `TIME_WAIT`, the state of most entries, because the next
/// SYN starts a new connection anyway.
const fn tcp_stage(state: u8) -> Option<FlowState> {
    match state {
        2..=3 => Some(FlowState::Established), // SYN_RECV, ESTABLISHED
        4..=6 => Some(FlowState::Closing),     // FIN_WAIT, CLOSE_WAIT, LAST_ACK
        8 => Some(FlowState::Reset),           // CLOSE
        _ => None,
    }
}

/// Converts an `enum sctp_conntrack` state.
const fn sctp_stage(state: u8) -> Option<FlowState> {
    match state {
        1 => Some(FlowState::Reset),           // CLOSED
        2..=4 => Some(FlowState::Established), // COOKIE_WAIT to ESTABLISHED
        5..=7 => Some(FlowState::Closing),     // SHUTDOWN_SENT to SHUTDOWN_ACK_SENT
        _ => None,
    }
}

/// Returns the client address and port from the original tuple of a connection.
fn client(original: &[u8]) -> Option<SocketAddr> {
    Some(SocketAddr::new(address(original, 1)?, be16(attribute(attribute(original, TUPLE_PROTO)?, 2)?)?))
}

/// Returns the source (`which` = 1) or destination (`which` = 2) address of a conntrack tuple. `which` is the attribute
/// type `CTA_IP_V4_SRC` or `CTA_IP_V4_DST`. The IPv6 attribute types are `which + 2`.
fn address(tuple: &[u8], which: u16) -> Option<IpAddr> {
    let addresses = attribute(tuple, TUPLE_IP)?;
    if let Some(value) = attribute(addresses, which) {
        return Some(IpAddr::from(<[u8; 4]>::try_from(value).ok()?));
    }
    Some(IpAddr::from(<[u8; 16]>::try_from(attribute(addresses, which + 2)?).ok()?))
}

fn be16(value: &[u8]) -> Option<u16> {
    Some(u16::from_be_bytes(value.try_into().ok()?))
}
