//! The work of the mesh threads: encrypting and sending packets, and running the WireGuard timers.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use boringtun::noise::TunnResult;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::packet::frame::{LINK, strip};
use super::packet::sign::Sign;
use super::packet::split::split;
use super::packet::vxlan::wrap;
use super::packet::{HEADER, LONGEST, SLACK, addresses};
use super::remotes::{Remote, Remotes};
use super::tun::Queue;
use super::tunnel::Shared;
use super::udp::{LARGEST, Outgoing, Socket};

/// Interval at which the WireGuard timers are checked.
const TICK: Duration = Duration::from_millis(250);
/// Interval between keepalives when one of two peers is behind NAT. Without them the NAT mapping expires: RFC 4787
/// requires two minutes, but many devices use 30 s.
const TOUCH: Duration = Duration::from_secs(25);
/// Number of bytes that WireGuard adds to a packet, and the size of its largest handshake message.
const OVERHEAD: usize = 32;
pub(super) const HANDSHAKE: usize = 148;
/// WireGuard message type of a handshake initiation.
const BEGIN: u8 = 1;

/// Waits until `source` is readable. Returns `false` if the mesh has stopped.
pub(super) fn wait(stop: &OwnedFd, what: &impl AsFd) -> bool {
    let mut fds = [PollFd::new(what, PollFlags::IN), PollFd::new(stop, PollFlags::IN)];
    let _ = poll(&mut fds, None);
    fds[1].revents().is_empty()
}

pub(super) fn has_ended(stop: &OwnedFd, patience: Duration) -> bool {
    let mut fds = [PollFd::new(stop, PollFlags::IN)];
    let patience = Timespec { tv_sec: patience.as_secs() as i64, tv_nsec: i64::from(patience.subsec_nanos()) };
    matches!(poll(&mut fds, Some(&patience)), Ok(1..))
}

/// Returns the socket for threads that do not have a dedicated one.
fn any_socket(shared: &Shared) -> Option<&Socket> {
    shared.sockets.first()
}

fn socket_of(shared: &Shared, number: usize) -> Option<&Socket> {
    shared.sockets.get(number).or_else(|| any_socket(shared))
}

/// Forwards packets from one queue of the ingress interface to the peers.
pub(super) fn carry_across(shared: &Shared, number: usize) {
    let mut around = Vec::with_capacity(LARGEST);
    let (Some(queue), Some(socket)) = (shared.ingress.get(number), socket_of(shared, number)) else { return };
    let seal =
        |buffer: &mut [u8], length, outgoing: &mut Outgoing| seal_client(shared, buffer, length, outgoing, &mut around);
    if let Err(error) = carry(&shared.stop, queue, socket, seal) {
        shared.give_up(&error);
    }
}

/// Forwards packets from a queue to the peers until the mesh stops. `encode` turns each packet into datagrams.
pub(super) fn carry(
    stop: &OwnedFd,
    queue: &Queue,
    socket: &Socket,
    mut seal: impl FnMut(&mut [u8], usize, &mut Outgoing),
) -> io::Result<()> {
    let mut outbound = Outbound::default();
    while wait(stop, queue) {
        outbound.gather(queue, &mut seal)?;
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
        Self { buffer: vec![0; HEADER + LINK + LONGEST + SLACK], outgoing: Outgoing::default() }
    }
}

/// The number of packets and bytes read from a queue in one batch.
#[derive(Default)]
pub(super) struct Gathered {
    pub(super) packets: usize,
    pub(super) bytes: usize,
}

impl Outbound {
    /// Maximum number of packets read in one batch. This limit is needed because dropped packets do not fill the send
    /// batch.
    pub(super) const PACKETS: usize = 256;

    /// Reads packets from `queue` and passes them to `encode`, until the queue is empty or the batch is full.
    pub(super) fn gather(
        &mut self,
        queue: &Queue,
        mut seal: impl FnMut(&mut [u8], usize, &mut Outgoing),
    ) -> io::Result<Gathered> {
        let mut read = Gathered::default();
        while read.packets < Self::PACKETS && !self.outgoing.is_full() {
            let Some(length) = queue.read(&mut self.buffer[..HEADER + LINK + LONGEST])? else { break };
            seal(&mut self.buffer, length, &mut self.outgoing);
            read.packets += 1;
            read.bytes += length;
        }
        Ok(read)
    }
}

/// Encrypts a packet from the TUN device for the peer that owns its destination address. Drops the packet if no peer
/// does.
pub(super) fn seal(shared: &Shared, buffer: &mut [u8], length: usize, outgoing: &mut Outgoing) {
    let destination = buffer.get(HEADER..length).and_then(addresses).map(|(_, destination)| destination);
    let remotes = shared.remotes();
    let owner = destination.and_then(|destination| remotes.owners.of(destination));
    let Some(remote) = owner.and_then(|at| remotes.all.get(at)) else { return };
    let to = remote.endpoint();
    let mut tunn = remote.tunn();
    // Malformed packets are dropped.
    let _ = split(buffer, length, shared.mtu(), |packet| {
        let Some(room) = outgoing.room((packet.len() + OVERHEAD).max(HANDSHAKE)) else { return };
        if let TunnResult::WriteToNetwork(datagram) = tunn.encapsulate(packet, room) {
            let length = datagram.len();
            outgoing.add(length, to);
        }
    });
}

/// Encapsulates and encrypts a frame from the ingress interface for the peer that its destination MAC address
/// identifies.
fn seal_client(shared: &Shared, buffer: &mut [u8], length: usize, outgoing: &mut Outgoing, around: &mut Vec<u8>) {
    let remotes = shared.remotes();
    let at = strip(buffer, length).and_then(|zone| remotes.of_zone(zone));
    let remote = at.and_then(|at| Some((remotes.all.get(at)?, remotes.crossing(at)?.1, remotes.own?)));
    let (Some((remote, to_inner, own)), Some(buffer)) = (remote, buffer.get_mut(LINK..)) else { return };
    let to = remote.endpoint();
    let mut tunn = remote.tunn();
    let _ = split(buffer, length - LINK, 0, |packet| {
        wrap(packet, own, to_inner, around);
        let Some(room) = outgoing.room((around.len() + OVERHEAD).max(HANDSHAKE)) else { return };
        if let TunnResult::WriteToNetwork(datagram) = tunn.encapsulate(around, room) {
            let length = datagram.len();
            outgoing.add(length, to);
        }
    });
}

/// Sends a WireGuard handshake initiation to a peer.
pub(super) fn greet(shared: &Shared, remote: &Arc<Remote>) {
    let mut message = [0; HANDSHAKE];
    let Some(socket) = any_socket(shared) else { return };
    let to = remote.endpoint();
    if let TunnResult::WriteToNetwork(message) = remote.tunn().format_handshake_initiation(&mut message, false) {
        socket.send(message, to);
    }
}

/// Sends a probe through the tunnel to the peer at index `at`.
pub(super) fn say(shared: &Shared, remotes: &Remotes, at: usize, sign: Sign) {
    let (Some(remote), Some(packet)) = (remotes.all.get(at), remotes.packet(at, sign)) else { return };
    let Some(socket) = any_socket(shared) else { return };
    let mut message = vec![0; (packet.len() + OVERHEAD).max(HANDSHAKE)];
    let to = remote.endpoint();
    if let TunnResult::WriteToNetwork(message) = remote.tunn().encapsulate(&packet, &mut message) {
        socket.send(message, to);
    }
}

/// Sends keepalives to the peers that are behind NAT or that see this node behind NAT. Only the side behind the NAT can
/// open a mapping through it.
pub(super) fn touch(shared: &Shared) {
    let remotes = shared.remotes();
    for (at, remote) in remotes.all.iter().enumerate() {
        remote.reminder().into_iter().for_each(|sign| say(shared, &remotes, at, sign));
    }
}

/// Runs the WireGuard timers for rekeying, keepalives and retries until the mesh stops.
pub(super) fn keep_time(shared: &Shared) {
    let mut message = vec![0; LARGEST];
    let Some(socket) = any_socket(shared) else { return };
    let mut touched = Instant::now();
    while !has_ended(&shared.stop, TICK) {
        shared.limiter.reset_count();
        for remote in &shared.remotes().all {
            let to = remote.endpoint();
            if let TunnResult::WriteToNetwork(message) = remote.tunn().update_timers(&mut message) {
                socket.send(message, to);
                // A peer that does not respond at its observed endpoint may be back at the advertised one.
                if let Some(said) = remote.strayed_from().filter(|_| message.first() == Some(&BEGIN)) {
                    socket.send(message, said);
                }
            }
        }
        if touched.elapsed() >= TOUCH {
            touched = Instant::now();
            touch(shared);
        }
    }
}
