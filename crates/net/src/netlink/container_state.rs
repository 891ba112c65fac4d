//! Reads the network state inside a container's namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use libc::{RT_TABLE_MAIN, RTN_UNICAST};
use model::Protocol;

use super::dump::{addresses, devices, family_of, routes};
use super::rtnetlink::{LOOPBACK, ROUTE_HEADER_LEN};
use super::socket::Netlink;
use crate::Error;
use crate::plan::Family;

/// The interfaces, default routes and listening sockets in a container's network namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NetnsState {
    /// The interfaces that are up, with their addresses.
    pub devices: BTreeMap<String, BTreeSet<IpAddr>>,
    /// The address families that have a default route.
    pub default_routes: BTreeSet<Family>,
    /// The addresses of listening TCP sockets and unconnected UDP sockets.
    pub listeners: BTreeSet<(Protocol, SocketAddr)>,
}

/// Reads the state of the calling thread's network namespace.
pub fn read_netns_state() -> Result<NetnsState, Error> {
    let socket = Netlink::route()?;
    let mut state = NetnsState::default();
    let mut names = BTreeMap::new();
    devices(&socket, |device| {
        if device.is_up && device.index != LOOPBACK {
            names.insert(device.index, device.name.clone());
            state.devices.insert(device.name, BTreeSet::new());
        }
    })?;

    addresses(&socket, |found| {
        if let Some(addresses) = names.get(&found.index).and_then(|name| state.devices.get_mut(name)) {
            addresses.insert(found.address);
        }
    })?;

    routes(&socket, |payload| {
        let header = payload.get(..ROUTE_HEADER_LEN);
        let header = header.filter(|header| (header[1], header[4], header[7]) == (0, RT_TABLE_MAIN, RTN_UNICAST));
        state.default_routes.extend(header.and_then(family_of));
    })?;

    state.listeners.extend(listening_sockets().into_iter().map(|(protocol, address, _)| (protocol, address)));
    Ok(state)
}

/// Returns the protocol, address and inode number of each listening socket in the calling thread's network namespace.
pub fn listening_sockets() -> Vec<(Protocol, SocketAddr, u64)> {
    let mut sockets = Vec::new();
    for (file, protocol) in
        [("tcp", Protocol::Tcp), ("tcp6", Protocol::Tcp), ("udp", Protocol::Udp), ("udp6", Protocol::Udp)]
    {
        // Use `thread-self`, because the process as a whole is in another namespace.
        let text = std::fs::read_to_string(format!("/proc/thread-self/net/{file}")).unwrap_or_default();
        sockets.extend(listeners(&text, protocol).map(|(address, inode)| (protocol, address, inode)));
    }
    sockets
}

/// Returns the local addresses and inode numbers of the listening sockets in a `/proc/net` socket table (proc(5)).
fn listeners(text: &str, protocol: Protocol) -> impl Iterator<Item = (SocketAddr, u64)> {
    // `TCP_LISTEN` for TCP, and `TCP_CLOSE` for an unconnected UDP socket.
    let state = if protocol == Protocol::Tcp { "0A" } else { "07" };
    text.lines().skip(1).filter_map(move |line| {
        let mut fields = line.split_ascii_whitespace().skip(1);
        let (local, _, found) = (fields.next()?, fields.next()?, fields.next()?);
        let (address, port) = local.split_once(':')?;
        let address = SocketAddr::new(parse_hex_address(address)?, u16::from_str_radix(port, 16).ok()?);
        let inode = fields.nth(5).and_then(|inode| inode.parse().ok()).unwrap_or(0);
        (found == state).then_some((address, inode))
    })
}

/// Parses an address from `/proc/net`, which is printed as hexadecimal 32-bit words in host byte order.
fn parse_hex_address(text: &str) -> Option<IpAddr> {
    let word = |at: usize| Some(u32::from_str_radix(text.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    match text.len() {
        8 => Some(word(0)?.into()),
        32 => {
            let mut bytes = [0; 16];
            for (at, part) in bytes.as_chunks_mut::<4>().0.iter_mut().enumerate() {
                part.copy_from_slice(&word(at * 8)?);
            }
            Some(bytes.into())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn parses_listening_sockets_from_proc() {
        let text = "  sl  local_address rem_address   st tx_queue rx_queue\n\
            0: 0100007F:0050 00000000:0000 0A 00000000:00000000 00:00000000 00000000 0 0 4711 1\n\
            1: 0500010A:0051 0600010A:9C40 01 00000000:00000000 00:00000000\n";
        let found: Vec<_> = listeners(text, Protocol::Tcp).map(|(address, _)| address.to_string()).collect();
        assert_eq!(found, ["127.0.0.1:80"]);
        assert_eq!(listeners(text, Protocol::Tcp).next().unwrap().1, 4711);
        let text = "header\n 7: 00000000000000000000000001000000:0035 00000000000000000000000000000000:0000 07 0\n";
        let found: Vec<_> = listeners(text, Protocol::Udp).map(|(address, _)| address.to_string()).collect();
        assert_eq!(found, ["[::1]:53"]);
    }

    proptest! {
        #[test]
        fn parsing_arbitrary_proc_net_text_does_not_panic(text: String) {
            let _ = listeners(&text, Protocol::Udp).count();
            let _ = parse_hex_address(&text);
        }
    }
}
