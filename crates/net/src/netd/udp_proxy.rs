//! Userland proxy for UDP traffic to published ports that nftables cannot forward to a container. [`super::tcp_proxy`]
//! is the TCP counterpart.
//!
//! Each client gets a separate socket to the container, which stays open as long as conntrack would track the flow.

use std::collections::BTreeMap;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, SockaddrIn6, recvmsg, sendmsg};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;

use super::tcp_proxy::{Backends, PortLimit};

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
    client: SocketAddrV6,
    local: Ipv6Addr,
}

/// A queued datagram, with the permit that counts its size against [`QUEUED_BYTES`].
type Queued = (Vec<u8>, OwnedSemaphorePermit);

/// Proxies the datagrams that arrive on a reserved IPv6 socket. Dropping the future closes all flows.
pub(super) async fn serve(port: u16, socket: UdpSocket, backends: Backends, mut limit: PortLimit) {
    let socket = Arc::new(socket);
    let mut flows: BTreeMap<Flow, mpsc::Sender<Queued>> = BTreeMap::new();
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
        let sent = match flows.get(&flow) {
            Some(known) => known.try_send(datagram),
            None => Err(TrySendError::Closed(datagram)),
        };
        let Err(TrySendError::Closed(datagram)) = sent else { continue };
        while tasks.try_join_next().is_some() {}

        let (Some(backend), Some(permit)) = (backends.get(next_backend), limit.try_acquire((*flow.client.ip()).into()))
        else {
            continue;
        };
        flows.retain(|_, known| !known.is_closed());
        next_backend = next_backend.wrapping_add(1);

        let (sender, datagrams) = mpsc::channel(QUEUE_LEN);
        let _ = sender.try_send(datagram);
        flows.insert(flow, sender);
        let socket = Arc::clone(&socket);
        tasks.spawn(async move {
            let _place = permit;
            if let Err(error) = proxy_flow(&socket, flow, backend, datagrams).await {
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
    backend: SocketAddr,
    mut datagrams: mpsc::Receiver<Queued>,
) -> io::Result<()> {
    let any = if backend.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let server = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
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
        let message = recvmsg::<SockaddrIn6>(socket.as_raw_fd(), &mut parts, Some(&mut space), MsgFlags::empty())?;
        let local = message.cmsgs()?.find_map(|control| match control {
            ControlMessageOwned::Ipv6PacketInfo(info) => Some(Ipv6Addr::from(info.ipi6_addr.s6_addr)),
            _ => None,
        });
        let client = message.address.map(SocketAddrV6::from);
        let flow = client.zip(local).map(|(client, local)| Flow { client, local });
        let flow = flow.ok_or(io::ErrorKind::InvalidData)?;
        let length = message.bytes;
        Ok((flow, buffer.get(..length).unwrap_or_default().to_vec()))
    };
    socket.async_io(Interest::READABLE, try_receive).await
}

async fn send_reply(socket: &UdpSocket, flow: Flow, datagram: &[u8]) -> io::Result<()> {
    // A link-local address also needs the interface index.
    let info = libc::in6_pktinfo {
        ipi6_addr: libc::in6_addr { s6_addr: flow.local.octets() },
        ipi6_ifindex: flow.client.scope_id(),
    };
    let to = SockaddrIn6::from(flow.client);
    let source = [ControlMessage::Ipv6PacketInfo(&info)];
    let try_send = || {
        let parts = [IoSlice::new(datagram)];
        Ok(sendmsg(socket.as_raw_fd(), &parts, &source, MsgFlags::empty(), Some(&to)).map(drop)?)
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
