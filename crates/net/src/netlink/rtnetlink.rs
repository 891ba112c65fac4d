//! Builders for the rtnetlink messages that Orca uses (`linux/if_link.h`, `linux/if_addr.h`, `linux/rtnetlink.h`).

use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::{AsRawFd, BorrowedFd};

use libc::{
    IFA_ADDRESS, IFA_BROADCAST, IFA_F_NODAD, IFA_F_NOPREFIXROUTE, IFA_FLAGS, IFA_LABEL, IFA_LOCAL, IFLA_ADDRESS,
    IFLA_AF_SPEC, IFLA_GROUP, IFLA_IFALIAS, IFLA_IFNAME, IFLA_INFO_DATA, IFLA_INFO_KIND, IFLA_INFO_SLAVE_DATA,
    IFLA_INFO_SLAVE_KIND, IFLA_LINK, IFLA_LINKINFO, IFLA_MASTER, IFLA_MTU, IFLA_NET_NS_FD, NDA_DST, NDA_LLADDR,
    NUD_PERMANENT, RT_SCOPE_LINK, RT_TABLE_MAIN, RTM_DELADDR, RTM_DELLINK, RTM_DELRULE, RTM_GETLINK, RTM_NEWADDR,
    RTM_NEWLINK, RTM_NEWNEIGH, RTM_NEWRULE, RTM_SETLINK,
};
use model::{IpSubnet, IpvlanFlag, IpvlanMode, MacvlanMode};

use super::message::{
    Attributes, Batch, NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE, attribute, octets, read_text, read_u32,
};
use super::socket::Netlink;
use crate::Error;
use crate::hash::stable_hash;
use crate::plan::Family;

pub(super) const IFF_UP: u32 = 1;

/// Sizes in bytes of `struct ifinfomsg`, `struct ifaddrmsg` and `struct rtmsg`.
pub(super) const LINK_HEADER_LEN: usize = 16;
pub(super) const ADDRESS_HEADER_LEN: usize = 8;
pub(super) const ROUTE_HEADER_LEN: usize = 12;

/// The index of the loopback interface in every namespace.
pub(super) const LOOPBACK: u32 = 1;
/// The routing protocol number that marks routes as Orca's (`proto` in ip-route(8)). The kernel leaves numbers from 5
/// upwards to userspace.
pub(super) const ROUTE_PROTOCOL: u8 = 111;
/// `RTPROT_KERNEL`: a route that the kernel added for an address, or a routing rule that systemd-networkd must keep.
pub(super) const KERNEL_PROTOCOL: u8 = 2;
const INET: u8 = libc::AF_INET as u8;
const INET6: u8 = libc::AF_INET6 as u8;

/// Returns `AF_INET` or `AF_INET6`.
pub(super) const fn family_number(family: Family) -> u8 {
    match family {
        Family::V4 => INET,
        Family::V6 => INET6,
    }
}

/// Encodes a `struct ifinfomsg`.
pub(super) fn link_header(index: u32, flags: u32, change: u32) -> [u8; LINK_HEADER_LEN] {
    let mut header = [0; LINK_HEADER_LEN];
    header[4..8].copy_from_slice(&index.to_ne_bytes());
    header[8..12].copy_from_slice(&flags.to_ne_bytes());
    header[12..].copy_from_slice(&change.to_ne_bytes());
    header
}

/// The name, namespace and MAC address of a veth peer, macvlan or ipvlan interface to create.
pub(super) struct Peer<'a> {
    pub(super) name: &'a str,
    pub(super) netns: BorrowedFd<'a>,
    pub(super) mac: Option<[u8; 6]>,
}

/// Returns the MAC address that [`create_veth`] gives the interface `name`.
pub(super) fn veth_mac(name: &str) -> [u8; 6] {
    let [a, b, c, d, ..] = stable_hash(&[b"veth mac", name.as_bytes()]).to_be_bytes();
    [0x02, 0x6f, a, b, c, d]
}

/// Creates a veth pair with its peer in another namespace.
///
/// The MAC address is part of the request, because udev replaces a random one shortly after the interface appears.
pub(super) fn create_veth(batch: &mut Batch, name: &str, peer: &Peer<'_>, mtu: Option<u32>) {
    create_veth_with_index(batch, name, 0, peer, mtu);
}

/// Creates a veth pair like [`create_veth`]. The interface `name` gets `index`, or the next free index if that is 0.
pub(super) fn create_veth_with_index(batch: &mut Batch, name: &str, index: u32, peer: &Peer<'_>, mtu: Option<u32>) {
    let Peer { name: peer, netns, mac } = peer;
    let label = format!("create veth {name} with peer {peer}");
    let flags = NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL;
    let set_mtu = |a: &mut Attributes| mtu.into_iter().for_each(|mtu| a.number(IFLA_MTU, mtu));
    batch.message(label, RTM_NEWLINK, flags, &link_header(index, 0, 0), |a| {
        a.text(IFLA_IFNAME, name);
        a.bytes(IFLA_ADDRESS, &veth_mac(name));
        set_mtu(a);
        a.nest(IFLA_LINKINFO, |a| {
            a.bytes(IFLA_INFO_KIND, b"veth");
            a.nest(IFLA_INFO_DATA, |a| {
                // VETH_INFO_PEER
                a.nest(1, |a| {
                    a.raw(&link_header(0, 0, 0));
                    a.text(IFLA_IFNAME, peer);
                    if let Some(mac) = mac {
                        a.bytes(IFLA_ADDRESS, mac);
                    }
                    a.number(IFLA_NET_NS_FD, netns.as_raw_fd() as u32);
                    set_mtu(a);
                });
            });
        });
    });
}

/// Creates a Linux bridge.
pub(super) fn create_bridge(batch: &mut Batch, name: &str, mac: [u8; 6]) {
    let flags = NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL;
    batch.message(format!("create bridge {name}"), RTM_NEWLINK, flags, &link_header(0, 0, 0), |a| {
        a.text(IFLA_IFNAME, name);
        a.bytes(IFLA_ADDRESS, &mac);
        a.nest(IFLA_LINKINFO, |a| a.bytes(IFLA_INFO_KIND, b"bridge"));
    });
}

/// Creates a kernel WireGuard interface.
pub(super) fn create_wireguard(batch: &mut Batch, name: &str) {
    let flags = NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL;
    batch.message(format!("create WireGuard interface {name}"), RTM_NEWLINK, flags, &link_header(0, 0, 0), |a| {
        a.text(IFLA_IFNAME, name);
        a.nest(IFLA_LINKINFO, |a| a.bytes(IFLA_INFO_KIND, b"wireguard"));
    });
}

/// Creates a VLAN sub-interface.
pub(super) fn create_vlan(batch: &mut Batch, name: &str, parent: u32, id: u16) {
    let flags = NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL;
    batch.message(format!("create interface {name} for VLAN {id}"), RTM_NEWLINK, flags, &link_header(0, 0, 0), |a| {
        a.text(IFLA_IFNAME, name);
        a.number(IFLA_LINK, parent);
        a.nest(IFLA_LINKINFO, |a| {
            a.bytes(IFLA_INFO_KIND, b"vlan");
            a.nest(IFLA_INFO_DATA, |a| a.bytes(1, &id.to_ne_bytes())); // IFLA_VLAN_ID
        });
    });
}

/// Creates a macvlan interface on `parent`, in another namespace.
pub(super) fn create_macvlan(batch: &mut Batch, peer: &Peer<'_>, parent: u32, mode: MacvlanMode) {
    let Peer { name, netns, mac } = peer;
    // The values of `MACVLAN_MODE_*`.
    let mode = match mode {
        MacvlanMode::Private => 1,
        MacvlanMode::Vepa => 2,
        MacvlanMode::Bridge => 4,
        MacvlanMode::Passthru => 8,
    };

    let flags = NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL;
    batch.message(format!("create macvlan interface {name}"), RTM_NEWLINK, flags, &link_header(0, 0, 0), |a| {
        a.text(IFLA_IFNAME, name);
        a.number(IFLA_LINK, parent);
        a.number(IFLA_NET_NS_FD, netns.as_raw_fd() as u32);
        // A passthru interface uses the parent's MAC address.
        if let Some(mac) = mac.filter(|_| mode != 8) {
            a.bytes(IFLA_ADDRESS, &mac);
        }
        a.nest(IFLA_LINKINFO, |a| {
            a.bytes(IFLA_INFO_KIND, b"macvlan");
            a.nest(IFLA_INFO_DATA, |a| a.number(1, mode)); // IFLA_MACVLAN_MODE
        });
    });
}

/// Creates an ipvlan interface on `parent`, in another namespace. It shares the parent's MAC address.
pub(super) fn create_ipvlan(batch: &mut Batch, peer: &Peer<'_>, parent: u32, mode: IpvlanMode, flag: IpvlanFlag) {
    let netns = peer.netns.as_raw_fd() as u32;
    ipvlan(batch, peer.name, parent, mode, flag, |a| a.number(IFLA_NET_NS_FD, netns));
}

/// Creates an ipvlan interface on `parent`, in the current namespace.
pub(super) fn create_ipvlan_in_current_netns(
    batch: &mut Batch,
    name: &str,
    parent: u32,
    mode: IpvlanMode,
    flag: IpvlanFlag,
) {
    ipvlan(batch, name, parent, mode, flag, |_| {});
}

fn ipvlan(
    batch: &mut Batch,
    name: &str,
    parent: u32,
    mode: IpvlanMode,
    flag: IpvlanFlag,
    more: impl Fn(&mut Attributes),
) {
    // The values of `IPVLAN_MODE_*`.
    let mode: u16 = match mode {
        IpvlanMode::L2 => 0,
        IpvlanMode::L3 => 1,
        IpvlanMode::L3s => 2,
    };

    // IPVLAN_F_PRIVATE, IPVLAN_F_VEPA.
    let flag: u16 = match flag {
        IpvlanFlag::Bridge => 0,
        IpvlanFlag::Private => 1,
        IpvlanFlag::Vepa => 2,
    };

    let flags = NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL;
    batch.message(format!("create ipvlan interface {name}"), RTM_NEWLINK, flags, &link_header(0, 0, 0), |a| {
        a.text(IFLA_IFNAME, name);
        a.number(IFLA_LINK, parent);
        more(a);
        a.nest(IFLA_LINKINFO, |a| {
            a.bytes(IFLA_INFO_KIND, b"ipvlan");
            a.nest(IFLA_INFO_DATA, |a| {
                a.bytes(1, &mode.to_ne_bytes()); // IFLA_IPVLAN_MODE
                a.bytes(2, &flag.to_ne_bytes()); // IFLA_IPVLAN_FLAGS
            });
        });
    });
}

/// Renames an interface, which must be down.
pub(super) fn rename(batch: &mut Batch, index: u32, name: &str) {
    let label = format!("rename an interface to {name}");
    batch.message(label, RTM_NEWLINK, NLM_F_ACK, &link_header(index, 0, 0), |a| a.text(IFLA_IFNAME, name));
}

/// Sets the alias of an interface, which Orca uses to mark the interfaces that it owns.
pub(super) fn set_alias(batch: &mut Batch, index: u32, alias: &str) {
    batch.message("set an interface alias", RTM_NEWLINK, NLM_F_ACK, &link_header(index, 0, 0), |a| {
        a.text(IFLA_IFALIAS, alias)
    });
}

/// Adds an interface to a bridge. Hairpin mode (`IFLA_BRPORT_MODE`) lets a frame leave through the port on which it
/// arrived.
pub(super) fn set_master(batch: &mut Batch, index: u32, bridge: u32, hairpin: bool) {
    batch.message("add a port to a bridge", RTM_NEWLINK, NLM_F_ACK, &link_header(index, 0, 0), |a| {
        a.number(IFLA_MASTER, bridge);
    });
    batch.message("configure a bridge port", RTM_NEWLINK, NLM_F_ACK, &link_header(index, 0, 0), |a| {
        a.nest(IFLA_LINKINFO, |a| {
            a.bytes(IFLA_INFO_SLAVE_KIND, b"bridge");
            a.nest(IFLA_INFO_SLAVE_DATA, |a| a.bytes(4, &[hairpin.into()]));
        });
    });
}

/// Sets the MTU of an interface.
pub(super) fn set_mtu(batch: &mut Batch, index: u32, mtu: u32) {
    let label = format!("set an interface MTU to {mtu}");
    batch.message(label, RTM_NEWLINK, NLM_F_ACK, &link_header(index, 0, 0), |a| a.number(IFLA_MTU, mtu));
}

/// Sets the MAC address of an interface, unless it has that address. The request deletes the interface's neighbours.
pub(super) fn set_mac_address(batch: &mut Batch, link: &Link, address: [u8; 6]) {
    if link.mac != Some(address) {
        let label = "set an interface MAC address";
        batch.message(label, RTM_NEWLINK, NLM_F_ACK, &link_header(link.index, 0, 0), |a| {
            a.bytes(IFLA_ADDRESS, &address)
        });
    }
}

/// Size of `struct ndmsg` in bytes.
pub(super) const NEIGHBOUR_HEADER_LEN: usize = 12;

/// Adds a permanent neighbour entry, so that `address` is never resolved by ARP or NDP.
pub(super) fn add_neighbour(batch: &mut Batch, index: u32, address: IpAddr, link: [u8; 6]) {
    let mut header = [0; NEIGHBOUR_HEADER_LEN];
    header[0] = family_number(Family::of(address));
    header[4..8].copy_from_slice(&index.to_ne_bytes());
    header[8..10].copy_from_slice(&NUD_PERMANENT.to_ne_bytes());
    let flags = NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE;
    batch.message(format!("add neighbour {address}"), RTM_NEWNEIGH, flags, &header, |a| {
        a.bytes(NDA_DST, &octets(address));
        a.bytes(NDA_LLADDR, &link);
    });
}

/// A policy routing rule that sends packets with a given fwmark to the routing table of the same number.
#[derive(Debug, Clone, Copy)]
pub(super) struct MarkRule {
    pub(super) family: Family,
    pub(super) mark: u32,
    pub(super) priority: u32,
}

pub(super) const FRA_PRIORITY: u16 = 6;
pub(super) const FRA_FWMARK: u16 = 10;
/// Size of `struct fib_rule_hdr` in bytes.
pub(super) const RULE_HEADER_LEN: usize = 12;
const FRA_TABLE: u16 = 15;

/// Adds an fwmark routing rule. systemd-networkd deletes the rules of every protocol except the kernel's.
pub(super) fn add_rule(batch: &mut Batch, rule: MarkRule) {
    rule_message(batch, "add", RTM_NEWRULE, NLM_F_CREATE | NLM_F_EXCL, rule, Some(KERNEL_PROTOCOL));
}

/// Adds policy routing rules that send packets from `source` to `table`, unless the main table has a route more
/// specific than the default route.
pub(super) fn add_source_rule(batch: &mut Batch, source: IpAddr, table: u32) {
    const PRIORITY: u32 = 32_764; // evaluated before the main table's rule
    let family = Family::of(source);
    let flags = NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL;
    let mut header = [0; RULE_HEADER_LEN];
    (header[0], header[7]) = (family_number(family), 1); // FR_ACT_TO_TBL
    batch.message("add the routing rule for non-default routes", RTM_NEWRULE, flags, &header, |a| {
        a.number(FRA_PRIORITY, PRIORITY);
        a.number(FRA_TABLE, RT_TABLE_MAIN.into());
        a.number(14, 0); // FRA_SUPPRESS_PREFIXLEN
    });

    header[2] = family.width();
    batch.message(format!("add the routing rule for source {source}"), RTM_NEWRULE, flags, &header, |a| {
        a.number(FRA_PRIORITY, PRIORITY + 1);
        a.number(FRA_TABLE, table);
        a.bytes(2, &octets(source)); // FRA_SRC
    });
}

/// Removes one fwmark routing rule of any protocol.
pub(super) fn remove_rule(batch: &mut Batch, rule: MarkRule) {
    rule_message(batch, "remove", RTM_DELRULE, 0, rule, None);
}

fn rule_message(batch: &mut Batch, verb: &str, kind: u16, flags: u16, rule: MarkRule, protocol: Option<u8>) {
    let MarkRule { family, mark, priority } = rule;
    let mut header = [0; RULE_HEADER_LEN];
    (header[0], header[7]) = (family_number(family), 1); // FR_ACT_TO_TBL
    batch.message(format!("{verb} the routing rule for mark {mark:#x}"), kind, flags | NLM_F_ACK, &header, |a| {
        a.number(FRA_PRIORITY, priority);
        a.number(FRA_FWMARK, mark);
        a.number(FRA_TABLE, mark);
        a.number(16, u32::MAX); // FRA_FWMASK
        protocol.into_iter().for_each(|protocol| a.bytes(21, &[protocol])); // FRA_PROTOCOL
    });
}

/// Brings an interface up.
pub(super) fn set_up(batch: &mut Batch, index: u32) {
    batch.message("bring an interface up", RTM_NEWLINK, NLM_F_ACK, &link_header(index, IFF_UP, IFF_UP), |_| {});
}

/// Sets IPv4 parameters of an interface, identified by their numbers in `linux/ip.h`.
pub(super) fn configure(batch: &mut Batch, index: u32, parameters: &[(u16, u32)]) {
    batch.message("set the IPv4 parameters of an interface", RTM_NEWLINK, NLM_F_ACK, &link_header(index, 0, 0), |a| {
        a.nest(IFLA_AF_SPEC, |a| {
            a.nest(u16::from(INET), |a| {
                // IFLA_INET_CONF
                a.nest(1, |a| parameters.iter().for_each(|&(parameter, value)| a.number(parameter, value)));
            });
        });
    });
}

/// An otherwise unused address. With reverse-path filtering, even in loose mode, the kernel drops all packets from an
/// interface that has no address (`__fib_validate_source`).
pub(super) const PLACEHOLDER: IpAddr = IpAddr::V4(Ipv4Addr::new(169, 254, 1, 4));

/// Adds [`PLACEHOLDER`] to an interface.
pub(super) fn add_placeholder_address(socket: &Netlink, index: u32) -> Result<(), Error> {
    let own =
        Address { index, address: PLACEHOLDER, prefix: 32, scope: RT_SCOPE_LINK, mark: None, no_prefix_route: true };
    let mut batch = Batch::default();
    add_address(&mut batch, &own);
    socket.execute(&batch, &[libc::EEXIST])
}

/// Disables the automatic generation of an IPv6 link-local address on an interface.
pub(super) fn disable_ipv6_addr_gen(batch: &mut Batch, index: u32) {
    batch.message(
        "disable IPv6 address generation on an interface",
        RTM_NEWLINK,
        NLM_F_ACK,
        &link_header(index, 0, 0),
        |a| {
            a.nest(IFLA_AF_SPEC, |a| a.nest(u16::from(INET6), |a| a.bytes(8, &[1]))); // IN6_ADDR_GEN_MODE_NONE
        },
    );
}

/// Deletes an interface by name.
pub(super) fn remove(batch: &mut Batch, name: &str) {
    let label = format!("delete interface {name}");
    batch.message(label, RTM_DELLINK, NLM_F_ACK, &link_header(0, 0, 0), |a| a.text(IFLA_IFNAME, name));
}

/// Moves an interface to a group.
pub(super) fn set_group(batch: &mut Batch, name: &str, group: u32) {
    // If the name does not exist, older kernels would apply `RTM_NEWLINK` to all members of the group.
    batch.message(format!("set the group of interface {name}"), RTM_SETLINK, NLM_F_ACK, &link_header(0, 0, 0), |a| {
        a.text(IFLA_IFNAME, name);
        a.number(IFLA_GROUP, group);
    });
}

/// Deletes all interfaces of a group.
pub(super) fn remove_group(batch: &mut Batch, group: u32) {
    let label = "delete a group of interfaces";
    batch.message(label, RTM_DELLINK, NLM_F_ACK, &link_header(0, 0, 0), |a| a.number(IFLA_GROUP, group));
}

/// A network interface as reported by the kernel.
pub(super) struct Link {
    pub(super) index: u32,
    /// For a veth, the index of its peer in the peer's namespace. For a macvlan or ipvlan interface, the index of its
    /// parent.
    pub(super) peer: Option<u32>,
    pub(super) alias: Option<String>,
    pub(super) mac: Option<[u8; 6]>,
}

/// Returns the MAC address among the attributes of a link message.
pub(super) fn read_mac(attributes: &[u8]) -> Option<[u8; 6]> {
    attribute(attributes, IFLA_ADDRESS)?.try_into().ok()
}

/// Looks up an interface by name. Returns `None` if it does not exist.
pub(super) fn find(socket: &Netlink, name: &str) -> Result<Option<Link>, Error> {
    let mut found = None;
    let header = link_header(0, 0, 0);
    let result = socket.query(
        "interfaces",
        RTM_GETLINK,
        0,
        &header,
        |a| a.text(IFLA_IFNAME, name),
        |payload| {
            let attributes = payload.get(LINK_HEADER_LEN..).unwrap_or_default();
            let peer = attribute(attributes, IFLA_LINK).and_then(|value| read_u32(value, 0));
            let alias = attribute(attributes, IFLA_IFALIAS).map(read_text);
            found = read_u32(payload, 4).map(|index| Link { index, peer, alias, mac: read_mac(attributes) });
        },
    );

    match result {
        Err(Error::KernelRejected { source, .. }) if source.raw_os_error() == Some(libc::ENODEV) => Ok(None),
        other => other.map(|()| found),
    }
}

/// An IP address to add to an interface.
pub(super) struct Address<'a> {
    pub(super) index: u32,
    pub(super) address: IpAddr,
    pub(super) prefix: u8,
    pub(super) scope: u8,
    pub(super) mark: Option<Mark<'a>>,
    pub(super) no_prefix_route: bool,
}

/// The values that identify an address as created by Orca: a label for IPv4, and the metric of the address's route for
/// IPv6.
pub(super) struct Mark<'a> {
    pub(super) label: &'a str,
    pub(super) metric: u32,
}

/// Adds an IP address to an interface. An IPv4 address whose subnet is on-link also gets a broadcast address.
pub(super) fn add_address(batch: &mut Batch, address: &Address<'_>) {
    let family = Family::of(address.address);
    let label = format!("add address {}/{}", address.address, address.prefix);
    let header = address_header(family, address.index, address.prefix, address.scope);

    // Orca allocates each address only once, so skip duplicate address detection and its delay.
    let own = if family == Family::V6 { IFA_F_NODAD } else { 0 };
    let flags = own | if address.no_prefix_route { IFA_F_NOPREFIXROUTE } else { 0 };
    batch.message(label, RTM_NEWADDR, NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL, &header, |a| {
        a.bytes(IFA_ADDRESS, &octets(address.address));
        a.bytes(IFA_LOCAL, &octets(address.address));
        if let IpAddr::V4(own) = address.address
            && address.prefix < 31
            && !address.no_prefix_route
        {
            a.be32(IFA_BROADCAST, u32::from(own) | u32::MAX >> address.prefix);
        }

        match (&address.mark, family) {
            (Some(mark), Family::V4) => a.text(IFA_LABEL, mark.label),
            (Some(mark), Family::V6) => a.number(9, mark.metric), // IFA_RT_PRIORITY
            (None, _) => {}
        }

        if flags != 0 {
            a.number(IFA_FLAGS, flags);
        }
    });
}

/// Removes the address with this prefix length from an interface.
pub(super) fn remove_address(batch: &mut Batch, index: u32, address: IpAddr, prefix: u8) {
    let header = address_header(Family::of(address), index, prefix, 0);
    batch.message(format!("remove address {address}"), RTM_DELADDR, NLM_F_ACK, &header, |a| {
        // Without `IFA_ADDRESS`, IPv4 ignores the prefix length.
        a.bytes(IFA_ADDRESS, &octets(address));
        a.bytes(IFA_LOCAL, &octets(address));
    });
}

/// Encodes a `struct ifaddrmsg`.
fn address_header(family: Family, index: u32, prefix: u8, scope: u8) -> [u8; ADDRESS_HEADER_LEN] {
    let index = index.to_ne_bytes();
    [family_number(family), prefix, 0, scope, index[0], index[1], index[2], index[3]]
}

/// Returns the /32 or /128 subnet that contains only `address`.
pub(super) fn host_subnet(address: IpAddr) -> Result<IpSubnet, Error> {
    IpSubnet::new(address, Family::of(address).width()).ok_or(Error::Malformed { what: "an address" })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares with the message that ip(8) sends for `ip link add try link #7 type ipvlan mode l3s vepa`. The lengths
    /// and numbers are from `linux/if_link.h`.
    #[test]
    fn ipvlan_request_matches_iproute2_encoding() {
        let mut batch = Batch::default();
        create_ipvlan_in_current_netns(&mut batch, "try", 7, IpvlanMode::L3s, IpvlanFlag::Vepa);
        let message = batch.as_bytes();
        let mut expected = Vec::new();
        let mut attribute = |length: u16, kind: u16, content: &[u8]| {
            expected.extend(length.to_ne_bytes());
            expected.extend(kind.to_ne_bytes());
            expected.extend(content);
        };

        const NESTED: u16 = 0x8000;
        attribute(8, 3, b"try\0");
        attribute(8, 5, &7_u32.to_ne_bytes());
        attribute(36, 18, &[]);
        attribute(10, 1, b"ipvlan\0\0");
        attribute(20, 2, &[]);
        attribute(6, 1, &[2, 0, 0, 0]);
        attribute(6, 2, &[2, 0, 0, 0]);

        let content: Vec<u8> = message.get(16 + LINK_HEADER_LEN..).unwrap().to_vec();
        // The nested flag on an attribute is optional, so ignore it.
        let mut unmarked = content.clone();
        for at in [16, 32] {
            let kind = u16::from_ne_bytes([content[at + 2], content[at + 3]]) & !NESTED;
            unmarked[at + 2..at + 4].copy_from_slice(&kind.to_ne_bytes());
        }

        assert_eq!(unmarked, expected);
        assert_eq!(message.get(4..6), Some(&RTM_NEWLINK.to_ne_bytes()[..]));
    }
}
