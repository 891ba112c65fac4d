//! Userland proxy for UDP traffic to published ports that nftables cannot forward to a container. [`super::tcp_proxy`]
//! is the TCP counterpart.
//!
//! Each client gets a separate socket to the container, which stays open as long as conntrack would track the flow.

use std::collections::BTreeMap;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;

use super::backends::Backends;
use super::port_limit::PortLimit;
use crate::dns::Transport;

/// Idle timeout for a flow that is unanswered or was a single request and response. Matches the Linux default of
/// `nf_conntrack_udp_timeout`.
const FLOW_TIMEOUT: Duration = Duration::from_secs(30);
/// Idle timeout for a long-lived flow that has received a reply. Matches `nf_conntrack_udp_timeout_stream`.
const STREAM_TIMEOUT: Duration = Duration::from_secs(120);
/// Minimum age at which a flow that has received a reply switches to [`STREAM_TIMEOUT`].
const STREAM_MIN_AGE: Duration = Duration::from_secs(2);
/// Maximum number of datagrams queued for one flow. Further datagrams are dropped.
const QUEUE_LEN: usize = 64;
/// Maximum number of bytes queued for all flows of one port.
const QUEUED_BYTES: usize = 8 << 20;
/// Maximum size of a datagram in bytes.
const MAX_DATAGRAM_LEN: usize = 65_535;

/// Identifies a UDP flow by the client's address and the host address that the client sent to. Replies must come from
/// that host address, or the client ignores them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Flow {
    client: SocketAddr,
    local: IpAddr,
}

/// A queued datagram, with the permit that counts its size against [`QUEUED_BYTES`].
type Queued = (Vec<u8>, OwnedSemaphorePermit);

/// Proxies the datagrams that arrive on a reserved socket. Dropping the future closes all flows.
pub(super) async fn serve(port: u16, socket: UdpSocket, backends: Backends, mut limit: PortLimit) {
    let socket = Arc::new(socket);
    let mut flows: BTreeMap<Flow, (SocketAddr, mpsc::Sender<Queued>)> = BTreeMap::new();
    let memory = Arc::new(Semaphore::new(QUEUED_BYTES));
    let mut tasks = JoinSet::new();
    let mut next_backend = 0usize;
    loop {
        let (flow, datagram) = match receive(&socket).await {
            Ok(received) => received,
            Err(error) => {
                tracing::debug!(port, %error, "failed to receive a datagram on a published port");
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            }
        };

        let Ok(bytes) = Arc::clone(&memory).try_acquire_many_owned(datagram.len() as u32) else { continue };
        let datagram = (datagram, bytes);
        let client = flow.client.ip();
        let sent = match flows.get(&flow) {
            // A client that never pauses must not stay with a backend that is gone.
            Some((backend, known)) if backends.still_serves(client, *backend) => known.try_send(datagram),
            _ => Err(TrySendError::Closed(datagram)),
        };
        let Err(TrySendError::Closed(datagram)) = sent else { continue };
        while tasks.try_join_next().is_some() {}

        let (Some(backend), Some(permit)) = (backends.choose(client, next_backend), limit.try_acquire(client)) else {
            continue;
        };
        flows.retain(|_, (_, known)| !known.is_closed());
        next_backend = next_backend.wrapping_add(1);

        let (sender, datagrams) = mpsc::channel(QUEUE_LEN);
        let _ = sender.try_send(datagram);
        flows.insert(flow, (backend, sender));
        let backends = backends.clone();
        let socket = Arc::clone(&socket);
        tasks.spawn(async move {
            let _place = permit;
            if let Err(error) = proxy_flow(&socket, flow, &backends, backend, datagrams).await {
                tracing::debug!(%backend, %error, "proxied UDP flow failed");
            }
        });
    }
}

/// Returns the idle timeout for a flow of the given age.
fn idle_timeout(is_answered: bool, age: Duration) -> Duration {
    if is_answered && age >= STREAM_MIN_AGE { STREAM_TIMEOUT } else { FLOW_TIMEOUT }
}

/// Forwards a client's datagrams to the backend and the replies back, until the flow is idle or the backend refuses it.
async fn proxy_flow(
    socket: &UdpSocket,
    flow: Flow,
    backends: &Backends,
    backend: SocketAddr,
    mut datagrams: mpsc::Receiver<Queued>,
) -> io::Result<()> {
    let server = UdpSocket::from_std(backends.socket(flow.client.ip(), backend, Transport::Udp).await?.into())?;
    server.connect(backend).await?;
    let mut buffer = Vec::with_capacity(MAX_DATAGRAM_LEN);
    let start = Instant::now();
    let mut is_answered = false;
    loop {
        tokio::select! {
            datagram = datagrams.recv() => match datagram {
                Some((datagram, _bytes)) => drop(server.send(&datagram).await?),
                None => return Ok(()),
            },
            answered = server.recv_buf(&mut buffer) => {
                answered?;
                send_reply(socket, flow, &buffer).await?;
                buffer.clear();
                is_answered = true;
            }
            () = tokio::time::sleep(idle_timeout(is_answered, start.elapsed())) => return Ok(()),
        }
    }
}

async fn receive(socket: &UdpSocket) -> io::Result<(Flow, Vec<u8>)> {
    // Most ports are idle, so the buffer is allocated only when a datagram arrives.
    let try_receive = || {
        let mut buffer = vec![0; MAX_DATAGRAM_LEN];
        let mut space = nix::cmsg_space!(libc::in6_pktinfo);
        let mut parts = [IoSliceMut::new(&mut buffer)];
        let message = recvmsg::<SockaddrStorage>(socket.as_raw_fd(), &mut parts, Some(&mut space), MsgFlags::empty())?;
        let local = message.cmsgs()?.find_map(|control| match control {
            ControlMessageOwned::Ipv6PacketInfo(info) => Some(IpAddr::from(info.ipi6_addr.s6_addr)),
            ControlMessageOwned::Ipv4PacketInfo(info) => Some(IpAddr::from(info.ipi_spec_dst.s_addr.to_ne_bytes())),
            _ => None,
        });
        let client = message.address.and_then(|address| {
            let v4 = address.as_sockaddr_in().map(|it| SocketAddr::V4((*it).into()));
            v4.or_else(|| address.as_sockaddr_in6().map(|it| SocketAddr::V6((*it).into())))
        });
        let flow = client.zip(local).map(|(client, local)| Flow { client, local });
        let flow = flow.ok_or(io::ErrorKind::InvalidData)?;
        let length = message.bytes;
        Ok((flow, buffer.get(..length).unwrap_or_default().to_vec()))
    };
    socket.async_io(Interest::READABLE, try_receive).await
}

async fn send_reply(socket: &UdpSocket, flow: Flow, datagram: &[u8]) -> io::Result<()> {
    let to = SockaddrStorage::from(flow.client);
    let send = |source: ControlMessage<'_>| -> io::Result<()> {
        sendmsg(socket.as_raw_fd(), &[IoSlice::new(datagram)], &[source], MsgFlags::empty(), Some(&to))?;
        Ok(())
    };

    let try_send = || match flow.local {
        IpAddr::V4(local) => {
            let local = libc::in_addr { s_addr: u32::from_ne_bytes(local.octets()) };
            let info = libc::in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: local, ipi_addr: local };
            send(ControlMessage::Ipv4PacketInfo(&info))
        }
        IpAddr::V6(local) => {
            // A link-local address also needs the interface index.
            let ipi6_ifindex = to.as_sockaddr_in6().map_or(0, |client| client.scope_id());
            let info = libc::in6_pktinfo { ipi6_addr: libc::in6_addr { s6_addr: local.octets() }, ipi6_ifindex };
            send(ControlMessage::Ipv6PacketInfo(&info))
        }
    };
    socket.async_io(Interest::WRITABLE, try_send).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_lived_udp_flows_with_replies_get_longer_timeout() {
        assert_eq!(idle_timeout(true, Duration::from_millis(3)), FLOW_TIMEOUT);
        assert_eq!(idle_timeout(true, STREAM_MIN_AGE), STREAM_TIMEOUT);
        assert_eq!(idle_timeout(false, STREAM_TIMEOUT), FLOW_TIMEOUT);
    }
}
