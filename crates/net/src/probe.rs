//! Path MTU, ICMP and DNS probes, sent from the calling thread's network namespace.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use hickory_proto::op::{Message, OpCode, Query};
use hickory_proto::rr::{Name, RData, RecordType};
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};

use crate::mesh::udp::{get_option, set_option};
use crate::plan::Family;

/// The length of an ICMP echo header in bytes.
const ECHO_HEADER_LEN: usize = 8;
/// The number of times an unanswered echo request is sent.
const MAX_ATTEMPTS: u32 = 3;

/// How long to wait for a router to report that a packet is too big.
const TOO_BIG_TIMEOUT: Duration = Duration::from_millis(500);
/// The maximum number of probe sockets that are open at the same time.
const MAX_CONCURRENT: usize = 64;

/// Returns the smallest path MTU in bytes to the given endpoints, or `None` if there is no route to any of them.
///
/// Sends each endpoint a packet of `max_size` bytes that must not be fragmented (ip(7), `IP_PMTUDISC_PROBE`). A router
/// with a smaller MTU responds with an ICMP error, so this works even if nothing listens at the endpoint. A router that
/// sends no ICMP errors goes undetected.
pub fn path_mtu(endpoints: &BTreeSet<SocketAddr>, max_size: u32) -> Option<u32> {
    let endpoints: Vec<SocketAddr> = endpoints.iter().copied().collect();
    let least = |endpoints: &[SocketAddr]| {
        let sockets: Vec<_> = endpoints
            .iter()
            .filter_map(|endpoint| Some((*endpoint, send_unfragmented(*endpoint, max_size).ok()?)))
            .collect();
        std::thread::sleep(if sockets.is_empty() { Duration::ZERO } else { TOO_BIG_TIMEOUT });
        sockets.into_iter().filter_map(|(endpoint, socket)| cached_mtu(endpoint, &socket)).min()
    };
    endpoints.chunks(MAX_CONCURRENT).filter_map(least).min()
}

fn send_unfragmented(endpoint: SocketAddr, max_size: u32) -> io::Result<UdpSocket> {
    let (any, level, name, probe, headers) = match endpoint {
        SocketAddr::V4(_) => {
            (Ipv4Addr::UNSPECIFIED.into(), libc::IPPROTO_IP, libc::IP_MTU_DISCOVER, libc::IP_PMTUDISC_PROBE, 28)
        }
        SocketAddr::V6(_) => (
            IpAddr::from(Ipv6Addr::UNSPECIFIED),
            libc::IPPROTO_IPV6,
            libc::IPV6_MTU_DISCOVER,
            libc::IPV6_PMTUDISC_PROBE,
            48,
        ),
    };

    let socket = UdpSocket::bind((any, 0))?;
    set_option(&socket, level, name, probe)?;
    socket.connect(endpoint)?;

    // Sending fails immediately if the packet exceeds the local interface's MTU, which the kernel already knows.
    let _ = socket.send(&vec![0; max_size.saturating_sub(headers) as usize]);
    Ok(socket)
}

/// Returns the kernel's cached path MTU to an endpoint.
fn cached_mtu(endpoint: SocketAddr, socket: &UdpSocket) -> Option<u32> {
    let (level, name) = match endpoint {
        SocketAddr::V4(_) => (libc::IPPROTO_IP, libc::IP_MTU),
        SocketAddr::V6(_) => (libc::IPPROTO_IPV6, libc::IPV6_MTU),
    };
    // Reconnect, because a socket sees a route change only if it connects afterwards.
    socket.connect(endpoint).ok()?;
    get_option(socket, level, name).ok().and_then(|length| u32::try_from(length).ok())
}

/// An ICMP echo request: its destination and its total packet size in bytes.
pub type Echo = (IpAddr, u32);

/// Sends ICMP echo requests and returns those that get a reply before the timeout.
///
/// Routers do not fragment the requests, but the local kernel fragments a request that exceeds its known path MTU.
///
/// # Errors
/// Fails if echo requests cannot be sent from this network namespace.
pub fn echo(packets: &BTreeSet<Echo>, timeout: Duration) -> io::Result<BTreeSet<Echo>> {
    let mut answered = BTreeSet::new();
    for family in Family::ALL {
        let ours: Vec<Echo> = packets.iter().copied().filter(|(address, _)| Family::of(*address) == family).collect();
        if !ours.is_empty() {
            answered.extend(echo_family(family, &ours, timeout)?);
        }
    }
    Ok(answered)
}

fn echo_family(family: Family, packets: &[Echo], timeout: Duration) -> io::Result<BTreeSet<Echo>> {
    // A ping socket needs no privileges and receives only the replies to its own requests (icmp(7)).
    let (domain, protocol, request, header) = match family {
        Family::V4 => (AddressFamily::Inet, SockProtocol::Icmp, 8, 20),
        Family::V6 => (AddressFamily::Inet6, SockProtocol::IcmpV6, 128, 40),
    };
    let socket = UdpSocket::from(socket(domain, SockType::Datagram, SockFlag::SOCK_CLOEXEC, protocol)?);
    let mut answered = BTreeSet::new();
    let mut buffer = vec![0; 1 << 16];
    for _ in 0..MAX_ATTEMPTS {
        for (number, packet) in packets.iter().enumerate().filter(|(_, packet)| !answered.contains(*packet)) {
            let mut message = vec![0; (packet.1 as usize).saturating_sub(header).max(ECHO_HEADER_LEN)];
            message[0] = request;
            message[6..ECHO_HEADER_LEN].copy_from_slice(&(number as u16).to_be_bytes());
            // A send error, such as a packet that is too big or a missing route, counts as no reply.
            let _ = socket.send_to(&message, SocketAddr::new(packet.0, 0));
        }

        let deadline = Instant::now() + timeout / MAX_ATTEMPTS;
        while answered.len() < packets.len() {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }

            socket.set_read_timeout(Some(left))?;
            // A receive error refers to a packet that was not delivered.
            let Ok((length, from)) = socket.recv_from(&mut buffer) else { continue };
            let number = buffer
                .get(6..ECHO_HEADER_LEN)
                .filter(|_| length >= ECHO_HEADER_LEN)
                .map_or(0, |n| u16::from_be_bytes([n[0], n[1]]));
            let packet = packets.get(usize::from(number)).filter(|packet| packet.0 == from.ip());
            answered.extend(packet);
        }
    }
    Ok(answered)
}

/// Queries a DNS server for the addresses of `name` in one address family. Returns an empty list if the name does not
/// exist.
///
/// # Errors
/// Fails if the server does not respond before the timeout, or the response does not match the query.
pub fn resolve(server: SocketAddr, name: &str, family: Family, timeout: Duration) -> io::Result<Vec<IpAddr>> {
    // `from_utf8` rejects the underscore in a name such as `shop_db`.
    let name = Name::from_ascii(name).map_err(io::Error::other)?;
    let mut query = Message::query();
    let id = query.metadata.id;
    query.metadata.op_code = OpCode::Query;
    query.metadata.recursion_desired = true;

    let kind = if family == Family::V4 { RecordType::A } else { RecordType::AAAA };
    query.add_query(Query::query(name, kind));
    let any = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { IpAddr::from(Ipv6Addr::UNSPECIFIED) };
    let socket = UdpSocket::bind((any, 0))?;
    socket.set_read_timeout(Some(timeout))?;
    socket.connect(server)?;
    socket.send(&query.to_vec().map_err(io::Error::other)?)?;

    let mut buffer = [0; 4096];
    let length = socket.recv(&mut buffer)?;
    let response = Message::from_vec(&buffer[..length]).map_err(io::Error::other)?;
    if response.metadata.id != id {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the DNS response ID does not match the query"));
    }

    let address = |data: &RData| match data {
        RData::A(address) => Some(IpAddr::from(address.0)),
        RData::AAAA(address) => Some(IpAddr::from(address.0)),
        _ => None,
    };
    Ok(response.answers.iter().filter_map(|record| address(&record.data)).collect())
}
