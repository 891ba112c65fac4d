//! The two threads of a queue of the device and its socket. While there is little to send, the first does everything: an answer leaves by
//! the thread that brought the question, and nobody has to be woken for it. The second sends while there is much, or the network is slow
//! to take it, so that receiving goes on beside.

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

/// So many packets, or so many bytes, at once are much.
const MANY: usize = 4;
const MUCH: usize = 32 << 10;
/// How long the second thread sends once it was asked to.
const RELIEF: Duration = Duration::from_millis(250);
/// How long it lets many small packets gather, as network cards do before they interrupt: waking it costs their sender more than sending
/// does.
const MODERATION: Duration = Duration::from_micros(60);

/// A queue with its socket.
struct Carrier<'a> {
    shared: &'a Shared,
    queue: &'a Queue,
    socket: &'a Socket,
    /// Held from reading packets until they are sent, which keeps their order.
    outbound: Mutex<Outbound>,
}

/// Carries what passes the queue and the socket of this number, until the end.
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
    /// The first thread, which waits for nothing but work. `call` tells the second until when it is to send, and ends it by going.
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
                // The second thread is gone only where the mesh has given up.
                let _ = call.send(relieved_until);
            }
        }
    }

    /// From the socket to the devices.
    fn receive(&self, incoming: &mut Incoming, inbox: &mut Inbox<'_>) -> io::Result<()> {
        incoming.receive(self.socket)?;
        let remotes = self.shared.remotes();
        for (from, bytes, segment) in incoming.messages() {
            inbox.take(self.shared, &remotes, self.socket, from, bytes.chunks(segment));
        }
        inbox.deliver();
        Ok(())
    }

    /// From the queue to the peers, without waiting; whether that was little, and all of it went.
    fn send_a_little(&self) -> io::Result<bool> {
        let Ok(mut outbound) = self.outbound.try_lock() else { return Ok(false) };
        let Gathered { packets, bytes } = self.gather(&mut outbound)?;
        Ok(outbound.outgoing.offer(self.socket) && packets < MANY && bytes < MUCH)
    }

    fn gather(&self, outbound: &mut Outbound) -> io::Result<Gathered> {
        outbound.gather(self.queue, |buffer, length, outgoing| seal(self.shared, buffer, length, outgoing))
    }

    /// The second thread.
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

/// Waits until one of them is ready, of which the first says that the mesh has ended; whether it has not.
fn goes_on(fds: &mut [PollFd<'_>], patience: Option<Duration>) -> bool {
    let _ = poll(fds, patience.and_then(|patience| Timespec::try_from(patience).ok()).as_ref());
    fds[0].revents().is_empty()
}
