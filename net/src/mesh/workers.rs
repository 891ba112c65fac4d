//! What the threads of the mesh do: packets out, datagrams in, and what is due by the clock.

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

/// How often it is looked whether something is due.
const TICK: Duration = Duration::from_millis(250);
/// How often those hear from each other of whom one is elsewhere than it says: whatever translates its address forgets it otherwise (RFC
/// 4787 asks for two minutes, many have 30 s).
const TOUCH: Duration = Duration::from_secs(25);
/// Bytes that the protocol adds to a packet, and its longest message of its own.
const OVERHEAD: usize = 32;
pub(super) const HANDSHAKE: usize = 148;
/// Kind of a message that begins a session.
const BEGIN: u8 = 1;

/// Waits until there is something to read; whether the mesh goes on.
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

/// The socket that a thread without one of its own sends by.
fn any_socket(shared: &Shared) -> Option<&Socket> {
    shared.sockets.first()
}

fn socket_of(shared: &Shared, number: usize) -> Option<&Socket> {
    shared.sockets.get(number).or_else(|| any_socket(shared))
}

/// From one queue of the device by which clients cross to the peers.
pub(super) fn carry_across(shared: &Shared, number: usize) {
    let mut around = Vec::with_capacity(LARGEST);
    let (Some(queue), Some(socket)) = (shared.ingress.get(number), socket_of(shared, number)) else { return };
    let seal =
        |buffer: &mut [u8], length, outgoing: &mut Outgoing| seal_client(shared, buffer, length, outgoing, &mut around);
    if let Err(error) = carry(&shared.stop, queue, socket, seal) {
        shared.give_up(&error);
    }
}

/// From a queue to the peers, until the end; `seal` makes datagrams of what the buffer holds.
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

/// Packets of a queue on their way to the peers.
pub(super) struct Outbound {
    buffer: Vec<u8>,
    pub(super) outgoing: Outgoing,
}

impl Default for Outbound {
    fn default() -> Self {
        Self { buffer: vec![0; HEADER + LINK + LONGEST + SLACK], outgoing: Outgoing::default() }
    }
}

/// What was read of a queue in one turn.
#[derive(Default)]
pub(super) struct Gathered {
    pub(super) packets: usize,
    pub(super) bytes: usize,
}

impl Outbound {
    /// Packets of one turn at most: those that are for nobody fill nothing.
    pub(super) const PACKETS: usize = 256;

    /// Has `seal` make datagrams of what the queue has, until it has no more or they are to be sent.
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

/// Encrypts what the device has handed over, for whoever owns its destination; for nobody it is dropped.
pub(super) fn seal(shared: &Shared, buffer: &mut [u8], length: usize, outgoing: &mut Outgoing) {
    let destination = buffer.get(HEADER..length).and_then(addresses).map(|(_, destination)| destination);
    let remotes = shared.remotes();
    let owner = destination.and_then(|destination| remotes.owners.of(destination));
    let Some(remote) = owner.and_then(|at| remotes.all.get(at)) else { return };
    let to = remote.endpoint();
    let mut tunn = remote.tunn();
    // What is not as it says is dropped.
    let _ = split(buffer, length, shared.mtu(), |packet| {
        let Some(room) = outgoing.room((packet.len() + OVERHEAD).max(HANDSHAKE)) else { return };
        if let TunnResult::WriteToNetwork(datagram) = tunn.encapsulate(packet, room) {
            let length = datagram.len();
            outgoing.add(length, to);
        }
    });
}

/// Encrypts a client's packets, for whoever its link address says.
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

/// Begins a session.
pub(super) fn greet(shared: &Shared, remote: &Arc<Remote>) {
    let mut message = [0; HANDSHAKE];
    let Some(socket) = any_socket(shared) else { return };
    let to = remote.endpoint();
    if let TunnResult::WriteToNetwork(message) = remote.tunn().format_handshake_initiation(&mut message, false) {
        socket.send(message, to);
    }
}

/// Says something to another node within the tunnel.
pub(super) fn say(shared: &Shared, remotes: &Remotes, at: usize, sign: Sign) {
    let (Some(remote), Some(packet)) = (remotes.all.get(at), remotes.packet(at, sign)) else { return };
    let Some(socket) = any_socket(shared) else { return };
    let mut message = vec![0; (packet.len() + OVERHEAD).max(HANDSHAKE)];
    let to = remote.endpoint();
    if let TunnResult::WriteToNetwork(message) = remote.tunn().encapsulate(&packet, &mut message) {
        socket.send(message, to);
    }
}

/// Reminds those that are elsewhere than they say, and those that see this node elsewhere. Only who is behind something that translates
/// addresses can open the way through it.
pub(super) fn touch(shared: &Shared) {
    let remotes = shared.remotes();
    for (at, remote) in remotes.all.iter().enumerate() {
        remote.reminder().into_iter().for_each(|sign| say(shared, &remotes, at, sign));
    }
}

/// Renews keys, keeps sessions alive, tries again: what the protocol wants done in time.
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
                // Whoever does not answer there may be where it says again.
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
