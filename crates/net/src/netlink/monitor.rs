//! Detects external changes to interfaces, addresses, routes, rules and sysctls through rtnetlink notifications.

use libc::{
    IFLA_IFALIAS, IFLA_IFNAME, RTM_DELADDR, RTM_DELLINK, RTM_DELROUTE, RTM_DELRULE, RTM_NEWLINK, RTM_NEWNETCONF,
};

use super::message::{attribute, attributes, messages, read_text, read_u32};
use super::reinject::RX_MAC;
use super::rtnetlink::{IFF_UP, KERNEL_PROTOCOL, LINK_HEADER_LEN, ROUTE_HEADER_LEN, ROUTE_PROTOCOL, read_mac};
use super::socket::Netlink;
use crate::Error;
use crate::peers::LOCAL_MAC;
use crate::plan::NodeKey;

const NETCONFA_FORWARDING: u16 = 2;
const NETCONFA_RP_FILTER: u16 = 3;
/// The multicast groups to subscribe to: `RTNLGRP_LINK`, then addresses, routes, rules and sysctls for IPv4 and IPv6.
const GROUPS: [u32; 9] = [1, 5, 7, 8, 9, 11, 19, 24, 25];

/// Receives rtnetlink notifications for the network namespace of the thread that opened it.
#[derive(Debug)]
pub struct Monitor {
    socket: Netlink,
    prefix: String,
    aliases: [String; 2],
    /// The interfaces to which the node's own neighbour entries or frames are addressed, each with its MAC address.
    fixed_macs: [(String, [u8; 6]); 3],
}

impl Monitor {
    /// Starts monitoring changes that affect the node with this key.
    pub fn open(key: &NodeKey) -> Result<Self, Error> {
        let groups = GROUPS.iter().fold(0, |groups, group| groups | 1 << (group - 1));
        let tx = key.reinject_tx_device();
        let tx_mac = super::rtnetlink::veth_mac(&tx);
        Ok(Self {
            socket: Netlink::subscribe(groups)?,
            prefix: key.device_prefix(),
            aliases: [key.alias(), key.bridge_alias()],
            fixed_macs: [(key.ingress_device(), LOCAL_MAC), (key.reinject_rx_device(), RX_MAC), (tx, tx_mac)],
        })
    }

    /// Returns whether something that this node relies on may have changed since the last call. Never blocks.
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
            RTM_NEWLINK | RTM_DELLINK => {
                let attributes = payload.get(LINK_HEADER_LEN..).unwrap_or_default();
                let text = |kind| attribute(attributes, kind).map(read_text).unwrap_or_default();
                let name = text(IFLA_IFNAME);
                let is_ours = name.starts_with(&self.prefix) || self.aliases.contains(&text(IFLA_IFALIAS));

                // A new interface reports all flags as changed. Ignore that notification, because the code that created
                // the interface also brings it up.
                let changed = read_u32(payload, 12).unwrap_or_default();
                let goes_down = read_u32(payload, 8).is_some_and(|flags| !flags & changed & IFF_UP != 0);
                let has_other_mac =
                    self.fixed_macs.iter().any(|(of, mac)| *of == name && read_mac(attributes) != Some(*mac));
                is_ours && (kind == RTM_DELLINK || changed != u32::MAX && (goes_down || has_other_mac))
            }
            RTM_DELROUTE => payload
                .get(..ROUTE_HEADER_LEN)
                .is_some_and(|header| [ROUTE_PROTOCOL, KERNEL_PROTOCOL].contains(&header[5])),
            RTM_DELADDR | RTM_DELRULE => true,
            RTM_NEWNETCONF => {
                // A write reports the interface and one value. A new interface reports all of its values.
                let values = attributes(payload.get(4..).unwrap_or_default()).skip(1);
                let values: Vec<_> = values.map(|(kind, value)| (kind, read_u32(value, 0))).collect();
                matches!(values[..], [(NETCONFA_FORWARDING, Some(0)) | (NETCONFA_RP_FILTER, Some(1))])
            }
            _ => false,
        }
    }
}
