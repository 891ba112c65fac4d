//! Detects external changes to interfaces, addresses, routes and rules through rtnetlink notifications.

use super::message::{attribute, messages, read_text, read_u32};
use super::rtnetlink::{
    IFF_UP, IFLA_IFALIAS, IFLA_IFNAME, KERNEL_PROTOCOL, LINK_HEADER_LEN, ROUTE_HEADER_LEN, ROUTE_PROTOCOL,
};
use super::socket::Netlink;
use crate::Error;
use crate::plan::NodeKey;

const NEWLINK: u16 = 16;
const DELLINK: u16 = 17;
const DELADDR: u16 = 21;
const DELROUTE: u16 = 25;
const DELRULE: u16 = 33;
/// The multicast groups to subscribe to: `RTNLGRP_LINK`, then addresses, routes and rules for IPv4 and IPv6.
const GROUPS: [u32; 7] = [1, 5, 7, 8, 9, 11, 19];

/// Receives rtnetlink notifications for the network namespace of the thread that opened it.
#[derive(Debug)]
pub struct Monitor {
    socket: Netlink,
    prefix: String,
    bridge_alias: String,
}

impl Monitor {
    /// Starts monitoring changes that affect the node with this key.
    pub fn open(key: &NodeKey) -> Result<Self, Error> {
        let groups = GROUPS.iter().fold(0, |groups, group| groups | 1 << (group - 1));
        Ok(Self { socket: Netlink::subscribe(groups)?, prefix: key.device_prefix(), bridge_alias: key.bridge_alias() })
    }

    /// Returns whether an interface, address, route or rule of this node may have been removed or set down since the
    /// last call. Never blocks.
    pub fn has_changes(&self) -> bool {
        let mut changed = false;
        // Count lost notifications (after a buffer overflow) as a change, because their contents are unknown.
        let complete = self.socket.drain_notifications(|datagram| {
            changed |= messages(datagram).any(|message| self.is_relevant(message.kind, message.payload));
        });
        changed || !complete
    }

    fn is_relevant(&self, kind: u16, payload: &[u8]) -> bool {
        match kind {
            NEWLINK | DELLINK => {
                let attributes = payload.get(LINK_HEADER_LEN..).unwrap_or_default();
                let text = |kind| attribute(attributes, kind).map(read_text).unwrap_or_default();
                let is_ours = text(IFLA_IFNAME).starts_with(&self.prefix) || text(IFLA_IFALIAS) == self.bridge_alias;
                // A new interface reports all flags as changed. Ignore that notification, because the code that created
                // the interface also brings it up.
                let changed = read_u32(payload, 12).filter(|changed| *changed != u32::MAX).unwrap_or_default();
                let goes_down = read_u32(payload, 8).is_some_and(|flags| !flags & changed & IFF_UP != 0);
                is_ours && (kind == DELLINK || goes_down)
            }
            DELROUTE => payload
                .get(..ROUTE_HEADER_LEN)
                .is_some_and(|header| [ROUTE_PROTOCOL, KERNEL_PROTOCOL].contains(&header[5])),
            DELADDR | DELRULE => true,
            _ => false,
        }
    }
}
