//! Configures kernel WireGuard over generic netlink (`linux/wireguard.h`).

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use model::{IpSubnet, MeshKey};

use super::message::{Attributes, Batch, NLM_F_ACK, NLM_F_DUMP, attribute, attributes, read_ip, read_u16, read_u32};
use super::rtnetlink;
use super::socket::Netlink;
use crate::Error;
use crate::peers::KernelPeer;
use crate::plan::Family;

/// `GENL_ID_CTRL`, and its command for looking up a family ID.
const CONTROLLER: u16 = 0x10;
const GET_FAMILY: u8 = 3;
const GET_DEVICE: u8 = 0;
const SET_DEVICE: u8 = 1;
/// Size of the generic netlink header: a command, a version and two reserved bytes.
const HEADER_LEN: usize = 4;

const DEVICE_INDEX: u16 = 1;
const DEVICE_NAME: u16 = 2;
const PRIVATE_KEY: u16 = 3;
const LISTEN_PORT: u16 = 6;
const PEERS: u16 = 8;
const PEER_KEY: u16 = 1;
const PEER_FLAGS: u16 = 3;
const PEER_ENDPOINT: u16 = 4;
const PEER_HANDSHAKE: u16 = 6;
const PEER_RECEIVED: u16 = 7;
const PEER_PREFIXES: u16 = 9;
const REMOVE: u32 = 1;
const REPLACE_PREFIXES: u32 = 2;
/// Maximum number of allowed IPs per message, because an attribute is limited to 64 KiB.
const PREFIXES_PER_MESSAGE: usize = 1_000;

/// A kernel WireGuard interface.
#[derive(Debug)]
pub(crate) struct Device {
    socket: Netlink,
    family: u16,
    name: String,
    index: u32,
}

/// The current configuration of a kernel WireGuard interface.
#[derive(Debug, Default)]
pub(crate) struct DeviceConfig {
    /// The private key, or `None` if none is set.
    pub(crate) secret: Option<[u8; 32]>,
    /// The UDP listen port.
    pub(crate) port: u16,
    /// The interface index, which distinguishes the interface from a recreated one with the same name.
    index: u32,
    pub(crate) peers: Vec<KernelPeer>,
}

const fn header(command: u8) -> [u8; HEADER_LEN] {
    [command, 1, 0, 0]
}

fn key(value: &[u8]) -> Option<[u8; 32]> {
    value.try_into().ok().filter(|key| *key != [0; 32])
}

/// Encodes an address as a `struct sockaddr_in` or `struct sockaddr_in6`.
fn socket_address(address: SocketAddr) -> Vec<u8> {
    let family = rtnetlink::family_number(Family::of(address.ip()));
    let mut bytes = u16::from(family).to_ne_bytes().to_vec();
    bytes.extend(address.port().to_be_bytes());
    match address {
        SocketAddr::V4(v4) => bytes.extend([&v4.ip().octets()[..], &[0; 8]].concat()),
        SocketAddr::V6(v6) => {
            bytes.extend([0; 4]);
            bytes.extend(v6.ip().octets());
            bytes.extend(v6.scope_id().to_ne_bytes());
        }
    }
    bytes
}

/// Decodes a `struct sockaddr_in` or `struct sockaddr_in6`.
fn read_address(bytes: &[u8]) -> Option<SocketAddr> {
    let port = u16::from_be_bytes(bytes.get(2..4)?.try_into().ok()?);
    let address = match bytes.len() {
        16 => IpAddr::from(<[u8; 4]>::try_from(bytes.get(4..8)?).ok()?),
        _ => IpAddr::from(<[u8; 16]>::try_from(bytes.get(8..24)?).ok()?),
    };
    Some(SocketAddr::new(address, port))
}

fn read_peer(peer: &[u8]) -> Option<KernelPeer> {
    let number = |bytes: &[u8], at: usize| Some(u64::from_ne_bytes(bytes.get(at..at + 8)?.try_into().ok()?));
    let time = attribute(peer, PEER_HANDSHAKE).and_then(|time| {
        // A `struct __kernel_timespec`.
        Some(Duration::new(number(time, 0)?, u32::try_from(number(time, 8)?).ok()?))
    });

    Some(KernelPeer {
        key: MeshKey::new(attribute(peer, PEER_KEY).and_then(key)?),
        endpoint: attribute(peer, PEER_ENDPOINT).and_then(read_address),
        prefixes: attribute(peer, PEER_PREFIXES).into_iter().flat_map(attributes).filter_map(read_prefix).collect(),
        handshake: time.unwrap_or_default(),
        received: attribute(peer, PEER_RECEIVED).and_then(|bytes| number(bytes, 0)).unwrap_or_default(),
    })
}

fn write_prefix(a: &mut Attributes, prefix: IpSubnet) {
    a.nest(0, |a| {
        let address = prefix.network();
        a.bytes(1, &u16::from(rtnetlink::family_number(Family::of(address))).to_ne_bytes());
        match address {
            IpAddr::V4(v4) => a.bytes(2, &v4.octets()),
            IpAddr::V6(v6) => a.bytes(2, &v6.octets()),
        }
        a.bytes(3, &[prefix.prefix()]);
    });
}

/// Decodes one entry of a peer's allowed IPs.
fn read_prefix((_, prefix): (u16, &[u8])) -> Option<IpSubnet> {
    let address = read_ip(attribute(prefix, 2)?)?;
    IpSubnet::new(address, *attribute(prefix, 3)?.first()?)
}

impl Device {
    /// Looks up an interface by name. Returns `None` unless it exists and is a kernel WireGuard interface.
    pub(crate) fn find(name: &str) -> Result<Option<Self>, Error> {
        let socket = Netlink::generic()?;
        let mut family = None;
        let result = socket.query(
            "the WireGuard netlink family",
            CONTROLLER,
            0,
            &header(GET_FAMILY),
            |a| a.text(2, "wireguard"),
            |payload| {
                family = payload.get(HEADER_LEN..).and_then(|payload| read_u16(attribute(payload, 1)?, 0));
            },
        );

        let absent = |error: Error| match error {
            Error::KernelRejected { source, .. }
                if matches!(source.raw_os_error(), Some(libc::ENOENT | libc::ENODEV | libc::EOPNOTSUPP)) =>
            {
                Ok(None)
            }
            other => Err(other),
        };
        if let Err(error) = result {
            return absent(error);
        }

        let Some(family) = family else { return Ok(None) };
        let device = Self { socket, family, name: name.into(), index: 0 };
        match device.read_config() {
            Ok(config) => Ok(Some(Self { index: config.index, ..device })),
            Err(error) => absent(error),
        }
    }

    /// Returns whether the interface still exists and has not been replaced by another one with the same name.
    pub(crate) fn exists(&self) -> bool {
        let found = Netlink::route().and_then(|socket| rtnetlink::find(&socket, &self.name));
        found.is_ok_and(|found| found.is_some_and(|link| link.index == self.index))
    }

    /// Sets the MTU of the interface.
    pub(crate) fn set_mtu(&self, mtu: u32) -> Result<(), Error> {
        let mut batch = Batch::default();
        rtnetlink::set_mtu(&mut batch, self.index, mtu);
        Netlink::route()?.execute(&batch, &[])
    }

    /// Reads the current configuration and peers from the kernel.
    pub(crate) fn read_config(&self) -> Result<DeviceConfig, Error> {
        let mut config = DeviceConfig::default();
        let name = |a: &mut Attributes| a.text(DEVICE_NAME, &self.name);
        self.socket.query("a WireGuard interface", self.family, NLM_F_DUMP, &header(GET_DEVICE), name, |payload| {
            let payload = payload.get(HEADER_LEN..).unwrap_or_default();
            config.secret = config.secret.or(attribute(payload, PRIVATE_KEY).and_then(key));
            config.port = attribute(payload, LISTEN_PORT).and_then(|port| read_u16(port, 0)).unwrap_or(config.port);
            config.index =
                attribute(payload, DEVICE_INDEX).and_then(|index| read_u32(index, 0)).unwrap_or(config.index);

            let peers = attribute(payload, PEERS).into_iter().flat_map(attributes);
            for peer in peers.filter_map(|(_, peer)| read_peer(peer)) {
                match config.peers.last_mut().filter(|last| last.key == peer.key) {
                    // If a peer's allowed IPs do not fit in one message, the next message repeats the peer with only
                    // the remaining ones.
                    Some(last) => last.prefixes.extend(peer.prefixes),
                    None => config.peers.push(peer),
                }
            }
        })?;
        Ok(config)
    }

    fn set(&self, batch: &mut Batch, label: String, content: impl FnOnce(&mut Attributes)) {
        batch.message(label, self.family, NLM_F_ACK, &header(SET_DEVICE), |a| {
            a.text(DEVICE_NAME, &self.name);
            content(a);
        });
    }

    /// Sets the private key and the UDP listen port.
    pub(crate) fn configure(&self, secret: &[u8; 32], port: u16) -> Result<(), Error> {
        let mut batch = Batch::default();
        self.set(&mut batch, format!("configure WireGuard to listen on UDP port {port}"), |a| {
            a.bytes(PRIVATE_KEY, secret);
            a.bytes(LISTEN_PORT, &port.to_ne_bytes());
        });
        self.socket.execute(&batch, &[])
    }

    fn peer(&self, batch: &mut Batch, label: &str, key: MeshKey, flags: u32, content: impl FnOnce(&mut Attributes)) {
        self.set(batch, format!("{label} WireGuard peer {key}"), |a| {
            a.nest(PEERS, |a| {
                a.nest(0, |a| {
                    a.bytes(PEER_KEY, key.bytes());
                    a.number(PEER_FLAGS, flags);
                    content(a);
                });
            });
        });
    }

    /// Adds or updates a peer and replaces its allowed IPs. If `endpoint` is `None`, the peer keeps its last observed
    /// endpoint.
    pub(crate) fn set_peer(
        &self,
        key: MeshKey,
        endpoint: Option<SocketAddr>,
        prefixes: &BTreeSet<IpSubnet>,
    ) -> Result<(), Error> {
        let prefixes: Vec<IpSubnet> = prefixes.iter().copied().collect();
        let (first, more) = prefixes.split_at(PREFIXES_PER_MESSAGE.min(prefixes.len()));
        let mut batch = Batch::default();
        self.peer(&mut batch, "set", key, REPLACE_PREFIXES, |a| {
            endpoint.iter().for_each(|endpoint| a.bytes(PEER_ENDPOINT, &socket_address(*endpoint)));
            a.nest(PEER_PREFIXES, |a| first.iter().for_each(|one| write_prefix(a, *one)));
        });

        for part in more.chunks(PREFIXES_PER_MESSAGE) {
            self.peer(&mut batch, "set", key, 0, |a| {
                a.nest(PEER_PREFIXES, |a| part.iter().for_each(|one| write_prefix(a, *one)));
            });
        }
        self.socket.execute(&batch, &[])
    }

    /// Removes the peer with this public key.
    pub(crate) fn remove_peer(&self, key: MeshKey) -> Result<(), Error> {
        let mut batch = Batch::default();
        self.peer(&mut batch, "remove", key, REMOVE, |_| {});
        self.socket.execute(&batch, &[])
    }
}

/// Adds this node's tunnel address to the interface `device`. The address is used for published-port traffic between
/// nodes, and its /64 prefix provides the route to the tunnel addresses of other nodes.
pub(crate) fn add_inner_address(device: &str, address: IpAddr) -> Result<(), Error> {
    const PREFIX: u8 = 64;
    let socket = Netlink::route()?;
    let index = rtnetlink::find(&socket, device)?.ok_or_else(|| Error::NoDevice { name: device.into() })?.index;
    let mut batch = Batch::default();
    let address = rtnetlink::Address { index, address, prefix: PREFIX, scope: 0, mark: None, no_prefix_route: false };
    rtnetlink::add_address(&mut batch, &address);
    socket.execute(&batch, &[libc::EEXIST])
}
