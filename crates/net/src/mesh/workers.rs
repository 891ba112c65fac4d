//! The work of the mesh threads: encrypting and sending packets, and running the WireGuard timers.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use boringtun::noise::TunnResult;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::packet::ethernet::{ETHERNET_HEADER_LEN, strip_ethernet};
use super::packet::gso::split;
use super::packet::probe::Probe;
use super::packet::vxlan::wrap;
use super::packet::{MAX_PACKET_LEN, PADDING, VNET_HEADER_LEN, addresses};
use super::sessions::{PeerSession, PeerTable};
use super::tunnel_state::TunnelState;
use super::udp::{MAX_MESSAGE_LEN, Outgoing, Socket};
use crate::tun::Queue;

/// Interval at which the WireGuard timers are checked.
const TICK: Duration = Duration::from_millis(250);
/// Interval between keepalives when one of two peers is behind NAT. Without them the NAT mapping expires: RFC 4787
/// requires two minutes, but many devices use 30 s.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(25);
/// Number of bytes that WireGuard adds to a packet.
const OVERHEAD: usize = 32;
/// Size in bytes of the largest WireGuard handshake message.
pub(super) const HANDSHAKE_LEN: usize = 148;
/// WireGuard message type of a handshake initiation.
const HANDSHAKE_INITIATION: u8 = 1;

/// Waits until `source` is readable. Returns `false` if the mesh has stopped.
pub(super) fn wait_readable(stop: &OwnedFd, source: &impl AsFd) -> bool {
    let mut fds = [PollFd::new(source, PollFlags::IN), PollFd::new(stop, PollFlags::IN)];
    let _ = poll(&mut fds, None);
    fds[1].revents().is_empty()
}

pub(super) fn wait_for_stop(stop: &OwnedFd, timeout: Duration) -> bool {
    let mut fds = [PollFd::new(stop, PollFlags::IN)];
    let timeout = Timespec { tv_sec: timeout.as_secs() as i64, tv_nsec: i64::from(timeout.subsec_nanos()) };
    matches!(poll(&mut fds, Some(&timeout)), Ok(1..))
}

/// Returns the socket for threads that do not have a dedicated one.
fn any_socket(shared: &TunnelState) -> Option<&Socket> {
    shared.sockets.first()
}

fn socket_for_queue(shared: &TunnelState, number: usize) -> Option<&Socket> {
    shared.sockets.get(number).or_else(|| any_socket(shared))
}

/// Forwards packets from one queue of the ingress interface to the peers.
pub(super) fn forward_ingress(shared: &TunnelState, number: usize) {
    let mut encapsulated = Vec::with_capacity(MAX_MESSAGE_LEN);
    let (Some(queue), Some(socket)) = (shared.ingress.get(number), socket_for_queue(shared, number)) else { return };
    let encode = |buffer: &mut [u8], length, outgoing: &mut Outgoing| {
        encrypt_ingress_frame(shared, buffer, length, outgoing, &mut encapsulated)
    };
    if let Err(error) = forward_queue(&shared.stop, queue, socket, encode) {
        shared.mark_broken(&error);
    }
}

/// Forwards packets from a queue to the peers until the mesh stops. `encode` turns each packet into datagrams.
pub(super) fn forward_queue(
    stop: &OwnedFd,
    queue: &Queue,
    socket: &Socket,
    mut encode: impl FnMut(&mut [u8], usize, &mut Outgoing),
) -> io::Result<()> {
    let mut outbound = Outbound::default();
    while wait_readable(stop, queue) {
        outbound.read_batch(queue, &mut encode)?;
        outbound.outgoing.flush(socket);
    }
    Ok(())
}

/// The read buffer and send batch for packets going from a queue to the peers.
pub(super) struct Outbound {
    buffer: Vec<u8>,
    pub(super) outgoing: Outgoing,
}

impl Default for Outbound {
    fn default() -> Self {
        Self {
            buffer: vec![0; VNET_HEADER_LEN + ETHERNET_HEADER_LEN + MAX_PACKET_LEN + PADDING],
            outgoing: Outgoing::default(),
        }
    }
}

/// The number of packets and bytes read from a queue in one batch.
#[derive(Default)]
pub(super) struct BatchSize {
    pub(super) packets: usize,
    pub(super) bytes: usize,
}

impl Outbound {
    /// Maximum number of packets read in one batch. This limit is needed because dropped packets do not fill the send
    /// batch.
    pub(super) const MAX_PACKETS: usize = 256;

    /// Reads packets from `queue` and passes them to `encode`, until the queue is empty or the batch is full.
    pub(super) fn read_batch(
        &mut self,
        queue: &Queue,
        mut encode: impl FnMut(&mut [u8], usize, &mut Outgoing),
    ) -> io::Result<BatchSize> {
        let mut read = BatchSize::default();
        while read.packets < Self::MAX_PACKETS && !self.outgoing.is_full() {
            let Some(length) =
                queue.read(&mut self.buffer[..VNET_HEADER_LEN + ETHERNET_HEADER_LEN + MAX_PACKET_LEN])?
            else {
                break;
            };
            encode(&mut self.buffer, length, &mut self.outgoing);
            read.packets += 1;
            read.bytes += length;
        }
        Ok(read)
    }
}

/// Encrypts a packet from the TUN device for the peer that owns its destination address. Drops the packet if no peer
/// does.
pub(super) fn encrypt_packet(shared: &TunnelState, buffer: &mut [u8], length: usize, outgoing: &mut Outgoing) {
    let destination = buffer.get(VNET_HEADER_LEN..length).and_then(addresses).map(|(_, destination)| destination);
    let peers = shared.peers();
    let owner = destination.and_then(|destination| peers.owners.get(destination));
    let Some(peer) = owner.and_then(|at| peers.all.get(at)) else { return };
    let to = peer.endpoint();
    let mut tunn = peer.tunn();

    // Malformed packets are dropped.
    let _ = split(buffer, length, shared.mtu(), |packet| {
        let Some(output) = outgoing.reserve((packet.len() + OVERHEAD).max(HANDSHAKE_LEN)) else { return };
        if let TunnResult::WriteToNetwork(datagram) = tunn.encapsulate(packet, output) {
            let length = datagram.len();
            outgoing.add(length, to);
        }
    });
}

/// Encapsulates and encrypts a frame from the ingress interface for the peer that its destination MAC address
/// identifies.
fn encrypt_ingress_frame(
    shared: &TunnelState,
    buffer: &mut [u8],
    length: usize,
    outgoing: &mut Outgoing,
    encapsulated: &mut Vec<u8>,
) {
    let peers = shared.peers();
    let at = strip_ethernet(buffer, length).and_then(|zone| peers.find_by_zone(zone));
    let peer = at.and_then(|at| Some((peers.all.get(at)?, peers.ingress_info(at)?.1, peers.local_address?)));
    let (Some((peer, to_inner, from_inner)), Some(buffer)) = (peer, buffer.get_mut(ETHERNET_HEADER_LEN..)) else {
        return;
    };
    let to = peer.endpoint();
    let mut tunn = peer.tunn();
    let _ = split(buffer, length - ETHERNET_HEADER_LEN, 0, |packet| {
        wrap(packet, from_inner, to_inner, encapsulated);
        let Some(output) = outgoing.reserve((encapsulated.len() + OVERHEAD).max(HANDSHAKE_LEN)) else { return };
        if let TunnResult::WriteToNetwork(datagram) = tunn.encapsulate(encapsulated, output) {
            let length = datagram.len();
            outgoing.add(length, to);
        }
    });
}

/// Sends a WireGuard handshake initiation to a peer.
pub(super) fn start_handshake(shared: &TunnelState, peer: &Arc<PeerSession>) {
    let mut message = [0; HANDSHAKE_LEN];
    let Some(socket) = any_socket(shared) else { return };
    let to = peer.endpoint();
    if let TunnResult::WriteToNetwork(message) = peer.tunn().format_handshake_initiation(&mut message, false) {
        socket.send(message, to);
    }
}

/// Sends a probe through the tunnel to the peer at index `at`.
pub(super) fn send_probe(shared: &TunnelState, peers: &PeerTable, at: usize, probe: Probe) {
    let (Some(peer), Some(packet)) = (peers.all.get(at), peers.probe_packet(at, probe)) else { return };
    let Some(socket) = any_socket(shared) else { return };
    let mut message = vec![0; (packet.len() + OVERHEAD).max(HANDSHAKE_LEN)];
    let to = peer.endpoint();
    if let TunnResult::WriteToNetwork(message) = peer.tunn().encapsulate(&packet, &mut message) {
        socket.send(message, to);
    }
}

/// Sends a keepalive to each peer for which either end of the connection is behind NAT. Only the node behind the NAT
/// can open a mapping through it.
pub(super) fn send_keepalives(shared: &TunnelState) {
    let peers = shared.peers();
    for (at, peer) in peers.all.iter().enumerate() {
        peer.keepalive_probe().into_iter().for_each(|probe| send_probe(shared, &peers, at, probe));
    }
}

/// Runs the WireGuard timers for rekeying, keepalives and retries until the mesh stops.
pub(super) fn run_timers(shared: &TunnelState) {
    let mut message = vec![0; MAX_MESSAGE_LEN];
    let Some(socket) = any_socket(shared) else { return };
    let mut last_keepalive = Instant::now();
    while !wait_for_stop(&shared.stop, TICK) {
        shared.limiter.reset_count();
        for peer in &shared.peers().all {
            let to = peer.endpoint();
            if let TunnResult::WriteToNetwork(message) = peer.tunn().update_timers(&mut message) {
                socket.send(message, to);
                // Also send the handshake to the advertised address, because a peer that stopped responding at its
                // observed address may have moved back.
                if let Some(advertised) = peer.roamed_from().filter(|_| message.first() == Some(&HANDSHAKE_INITIATION))
                {
                    socket.send(message, advertised);
                }
            }
        }

        if last_keepalive.elapsed() >= KEEPALIVE_INTERVAL {
            last_keepalive = Instant::now();
            send_keepalives(shared);
        }
    }
}
