//! The two threads that serve one TUN queue and its UDP socket.
//!
//! Under light load the main thread both receives and sends, so a response leaves on the thread that delivered the
//! request and no wake-up is needed. Under heavy load, or when the socket is slow to accept data, a sender thread takes
//! over sending so that receiving continues in parallel.

use std::io;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::inbox::Inbox;
use super::tun::Queue;
use super::tunnel::Shared;
use super::udp::{Incoming, Socket};
use super::workers::{Gathered, Outbound, seal};

/// Number of packets, or of bytes, in one batch at which the load counts as heavy.
const MANY: usize = 4;
const MUCH: usize = 32 << 10;
/// How long the sender thread stays active after the main thread wakes it.
const RELIEF: Duration = Duration::from_millis(250);
/// How long the sender thread lets small packets accumulate, like interrupt moderation in a NIC. Waking the thread
/// costs the producing process more than sending the packets does.
const MODERATION: Duration = Duration::from_micros(60);

/// A TUN queue and its UDP socket, shared by the main thread and the sender thread.
struct Carrier<'a> {
    shared: &'a Shared,
    queue: &'a Queue,
    socket: &'a Socket,
    /// Locked from reading packets until they are sent, which preserves their order.
    outbound: Mutex<Outbound>,
}

/// Forwards packets in both directions between the TUN queue and the socket with this index, until the mesh stops.
pub(super) fn carry_both_ways(shared: &Shared, number: usize) {
    let (Some(queue), Some(socket)) = (shared.queues.get(number), shared.sockets.get(number)) else { return };
    let carrier = &Carrier { shared, queue, socket, outbound: Mutex::default() };
    let (call, calls) = mpsc::channel();
    let relieve = move || carrier.relieve(&calls).unwrap_or_else(|error| shared.give_up(&error));
    let carried = std::thread::scope(|scope| {
        std::thread::Builder::new().name(format!("mesh-out{number}")).spawn_scoped(scope, relieve)?;
        carrier.run(Inbox::new(queue, shared.ingress.get(number).or_else(|| shared.ingress.first())), call)
    });
    carried.unwrap_or_else(|error| shared.give_up(&error));
}

impl Carrier<'_> {
    /// Runs the main thread, which blocks only while waiting for work. `wake_sender` passes the sender thread a
    /// deadline until which to send. Dropping the channel stops that thread.
    fn run(&self, mut inbox: Inbox<'_>, call: Sender<Instant>) -> io::Result<()> {
        let (mut incoming, mut relieved_until) = (Incoming::default(), Instant::now());
        loop {
            let relief = relieved_until.checked_duration_since(Instant::now());
            let mut fds = [
                PollFd::new(&self.shared.stop, PollFlags::IN),
                PollFd::new(self.socket, PollFlags::IN),
                PollFd::new(self.queue, PollFlags::IN),
            ];
            if !goes_on(&mut fds[..if relief.is_some() { 2 } else { 3 }], relief) {
                return Ok(());
            }
            if !fds[1].revents().is_empty() {
                self.receive(&mut incoming, &mut inbox)?;
            }
            if relief.is_none() && !self.send_a_little()? {
                relieved_until = Instant::now() + RELIEF;
                // The sender thread exits early only if the mesh has failed.
                let _ = call.send(relieved_until);
            }
        }
    }

    /// Receives a batch of datagrams, decrypts them and writes the packets to the interfaces.
    fn receive(&self, incoming: &mut Incoming, inbox: &mut Inbox<'_>) -> io::Result<()> {
        incoming.receive(self.socket)?;
        let remotes = self.shared.remotes();
        for (from, bytes, segment) in incoming.messages() {
            inbox.take(self.shared, &remotes, self.socket, from, bytes.chunks(segment));
        }
        inbox.deliver();
        Ok(())
    }

    /// Sends queued packets to the peers without blocking. Returns `true` if the load was light and all packets were
    /// sent.
    fn send_a_little(&self) -> io::Result<bool> {
        let Ok(mut outbound) = self.outbound.try_lock() else { return Ok(false) };
        let Gathered { packets, bytes } = self.gather(&mut outbound)?;
        Ok(outbound.outgoing.offer(self.socket) && packets < MANY && bytes < MUCH)
    }

    fn gather(&self, outbound: &mut Outbound) -> io::Result<Gathered> {
        outbound.gather(self.queue, |buffer, length, outgoing| seal(self.shared, buffer, length, outgoing))
    }

    /// Runs the sender thread, which sends queued packets until each deadline that it receives.
    fn relieve(&self, calls: &Receiver<Instant>) -> io::Result<()> {
        for until in calls {
            loop {
                let mut outbound = self.outbound.lock().unwrap_or_else(PoisonError::into_inner);
                let Gathered { packets, bytes } = self.gather(&mut outbound)?;
                outbound.outgoing.flush(self.socket);
                drop(outbound);
                let Some(left) = until.checked_duration_since(Instant::now()) else { break };
                if (MANY..Outbound::PACKETS).contains(&packets) && bytes < 2 * MUCH {
                    std::thread::sleep(MODERATION);
                }
                let mut fds = [PollFd::new(&self.shared.stop, PollFlags::IN), PollFd::new(self.queue, PollFlags::IN)];
                if !goes_on(&mut fds, Some(left)) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

/// Waits until a descriptor is ready or the timeout expires. `fds[0]` must be the stop event. Returns `false` if the
/// mesh has stopped.
fn goes_on(fds: &mut [PollFd<'_>], patience: Option<Duration>) -> bool {
    let _ = poll(fds, patience.and_then(|patience| Timespec::try_from(patience).ok()).as_ref());
    fds[0].revents().is_empty()
}
