//! Tests the host's ports along the way that the packets of another machine take.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use model::Protocol;
use parking_lot::{Mutex, MutexGuard};
use rustix::net::{AddressFamily, SocketFlags, SocketType};

use crate::hash::stable_hash;
use crate::netlink::outside_link::{OutsideLink, Uplink};
use crate::plan::NodeKey;
use crate::ruleset::{COUNTING_CHAIN, Ruleset};
use crate::{Error, netlink, nft};

/// How long the kernel may take to pass a packet through the input chains. It normally does so while sending.
const INPUT_TIMEOUT: Duration = Duration::from_millis(500);
/// The number of ports that one table counts. Each packet passes the rules of all of them.
const PORTS_PER_TABLE: usize = 1024;

/// Held by the one client of this process, whose interface and table have fixed names.
static ACTIVE: Mutex<()> = Mutex::new(());

/// A port at one address of the host.
pub type HostPort = (Protocol, SocketAddr);

/// An IPv4 client in a temporary network namespace, which the host treats like an unknown machine.
///
/// Its packets pass the host's firewall and Orca's rules, and never leave the cluster. They arrive on an interface of
/// their own, so a rule that names the uplink does not match them.
#[derive(Debug)]
pub struct OutsideClient {
    key: NodeKey,
    link: OutsideLink,
    /// The client's address, from a range for documentation (RFC 5737).
    pub address: IpAddr,
    pub uplink: Uplink,
    _active: MutexGuard<'static, ()>,
}

impl OutsideClient {
    /// Connects a client to the calling thread's network namespace. Returns `None` if the host has no IPv4 address.
    ///
    /// # Errors
    /// Fails if the namespace or its interface cannot be created.
    pub fn attach(key: &NodeKey) -> Result<Option<Self>, Error> {
        let active = ACTIVE.lock();
        let host_part = 128 + (stable_hash(&[b"probe", key.as_str().as_bytes()]) % 127) as u8;
        let address = Ipv4Addr::new(198, 51, 100, host_part);
        let Some(uplink) = Uplink::find(key)? else { return Ok(None) };

        let link = OutsideLink::create(&key.probe_device(), address)?;
        Ok(Some(Self { key: key.clone(), link, address: address.into(), uplink, _active: active }))
    }

    /// Returns where the client finds a port that is published on `host_ip`, or `None` if it cannot test the port.
    pub fn target(&self, protocol: Protocol, host_ip: Option<IpAddr>, port: u16) -> Option<HostPort> {
        let address = match host_ip {
            Some(IpAddr::V4(address)) if !address.is_unspecified() => address,
            Some(IpAddr::V6(_)) => return None,
            _ => self.uplink.address,
        };
        (!address.is_loopback() && protocol != Protocol::Sctp).then_some((protocol, (address, port).into()))
    }

    /// Returns whether the uplink forwards packets. The client's own interface always does.
    pub fn is_uplink_forwarding(&self) -> bool {
        netlink::read_sysctl(&format!("net/ipv4/conf/{}/forwarding", self.uplink.name)) != Some(0)
    }

    /// Returns those of `ports` that the host's input rules close. No packet reaches a program or a container.
    ///
    /// # Errors
    /// Fails if the temporary table cannot be loaded, or if a packet cannot be sent.
    pub fn closed_by_input_rules(&self, ports: &[HostPort]) -> Result<BTreeSet<HostPort>, Error> {
        let mut closed = BTreeSet::new();
        for ports in ports.chunks(PORTS_PER_TABLE) {
            let table = Ruleset::for_input_probe(&self.key, ports);
            nft::add_or_replace(&table)?;
            let counts = self.count_first_packets(&table, ports);
            nft::remove(table.table_family, &table.table)?;
            closed.extend(ports.iter().zip(counts?).filter(|(_, count)| *count == 0).map(|(port, _)| *port));
        }
        Ok(closed)
    }

    fn count_first_packets(&self, table: &Ruleset, ports: &[HostPort]) -> Result<Vec<u64>, Error> {
        let failed = |source| Error::Socket { step: "send a packet from the outside client", source };
        self.link.run(|| ports.iter().try_for_each(send_first_packet).map_err(failed))?;

        let deadline = Instant::now() + INPUT_TIMEOUT;
        loop {
            let is_last_try = Instant::now() > deadline;
            let counts = nft::counted_packets(table.table_family, &table.table, COUNTING_CHAIN)?;
            if counts.len() != ports.len() {
                return Err(Error::Malformed { what: "the counters of the outside client" });
            }
            if is_last_try || !counts.contains(&0) {
                return Ok(counts);
            }
            std::thread::sleep(INPUT_TIMEOUT / 10);
        }
    }

    /// Opens and closes a TCP connection to each address, all at the same time.
    ///
    /// # Errors
    /// Fails if the client's namespace cannot be entered.
    pub fn connect(&self, addresses: &[SocketAddr], timeout: Duration) -> Result<Vec<io::Result<()>>, Error> {
        self.link.run(|| {
            Ok(std::thread::scope(|scope| {
                let connect = |to| scope.spawn(move || TcpStream::connect_timeout(to, timeout).map(drop));
                let threads: Vec<_> = addresses.iter().map(connect).collect();
                let failed = |_| Err(io::Error::other("the thread has panicked"));
                threads.into_iter().map(|thread| thread.join().unwrap_or_else(failed)).collect()
            }))
        })
    }
}

/// Sends a SYN or an empty datagram.
fn send_first_packet((protocol, to): &HostPort) -> io::Result<()> {
    if *protocol == Protocol::Udp {
        return UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?.send_to(&[], to).map(drop);
    }

    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = rustix::net::socket_with(AddressFamily::INET, SocketType::STREAM, flags, None)?;
    // The counters have the result. This one is "in progress", or the firewall's rejection.
    let _ = rustix::net::connect(&socket, to);
    Ok(())
}
