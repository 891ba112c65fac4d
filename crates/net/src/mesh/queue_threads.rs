//! The two threads that serve one TUN queue and its UDP socket.
//!
//! Under light load the main thread both receives and sends, so a response leaves on the thread that delivered the
//! request and no wake-up is needed. Under heavy load, or when the socket is slow to accept data, a sender thread takes
//! over sending so that receiving continues in parallel.

use std::io;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::rx_batch::RxBatch;
use super::tunnel_state::TunnelState;
use super::udp::{Incoming, Socket};
use super::workers::{BatchSize, Outbound, encrypt_packet};
use crate::tun::Queue;

/// The load counts as heavy if one batch has at least this many packets, or at least [`BUSY_BYTES`] bytes.
const BUSY_PACKETS: usize = 4;
const BUSY_BYTES: usize = 32 << 10;
/// How long the sender thread stays active after the main thread wakes it.
const SENDER_PERIOD: Duration = Duration::from_millis(250);
/// How long the sender thread sleeps to let small packets accumulate, like interrupt moderation in a NIC. For the
/// process that produces the packets, waking the sender thread is more expensive than sending them.
const BATCH_DELAY: Duration = Duration::from_micros(60);

/// A TUN queue and its UDP socket, shared by the main thread and the sender thread.
struct QueueWorker<'a> {
    shared: &'a TunnelState,
    queue: &'a Queue,
    socket: &'a Socket,
    /// The send buffers. The lock is held from reading packets until they are sent, which preserves packet order.
    outbound: Mutex<Outbound>,
}

/// Forwards packets in both directions between the TUN queue and the socket with this index, until the mesh stops.
pub(super) fn run_queue(shared: &TunnelState, index: usize) {
    let (Some(queue), Some(socket)) = (shared.queues.get(index), shared.sockets.get(index)) else { return };
    let worker = &QueueWorker { shared, queue, socket, outbound: Mutex::default() };
    let (wake_sender, wakeups) = mpsc::channel();
    let sender = move || worker.run_sender(&wakeups).unwrap_or_else(|error| shared.mark_broken(&error));
    let result = std::thread::scope(|scope| {
        std::thread::Builder::new().name(format!("mesh-out{index}")).spawn_scoped(scope, sender)?;
        worker.run(RxBatch::new(queue, shared.ingress.get(index).or_else(|| shared.ingress.first())), wake_sender)
    });
    result.unwrap_or_else(|error| shared.mark_broken(&error));
}

impl QueueWorker<'_> {
    /// Runs the main thread, which blocks only while waiting for work. A deadline sent on `wake_sender` makes the
    /// sender thread take over sending until that time. Dropping `wake_sender` stops the sender thread.
    fn run(&self, mut batch: RxBatch<'_>, wake_sender: Sender<Instant>) -> io::Result<()> {
        let mut incoming = Incoming::default();
        let mut sender_deadline = Instant::now();
        loop {
            let sender_time_left = sender_deadline.checked_duration_since(Instant::now());
            let mut fds = [
                PollFd::new(&self.shared.stop, PollFlags::IN),
                PollFd::new(self.socket, PollFlags::IN),
                PollFd::new(self.queue, PollFlags::IN),
            ];
            if !poll_unless_stopped(&mut fds[..if sender_time_left.is_some() { 2 } else { 3 }], sender_time_left) {
                return Ok(());
            }
            if !fds[1].revents().is_empty() {
                self.receive(&mut incoming, &mut batch)?;
            }

            if sender_time_left.is_none() && !self.try_send_inline()? {
                sender_deadline = Instant::now() + SENDER_PERIOD;
                // The sender thread exits early only if the mesh has failed.
                let _ = wake_sender.send(sender_deadline);
            }
        }
    }

    /// Receives a batch of datagrams, decrypts them and writes the packets to the interfaces.
    fn receive(&self, incoming: &mut Incoming, batch: &mut RxBatch<'_>) -> io::Result<()> {
        incoming.receive(self.socket)?;
        let peers = self.shared.peers();
        for (from, bytes, segment) in incoming.messages() {
            batch.process(self.shared, &peers, self.socket, from, bytes.chunks(segment));
        }
        batch.deliver();
        Ok(())
    }

    /// Sends queued packets to the peers without blocking. Returns `true` if the load was light and all packets were
    /// sent.
    fn try_send_inline(&self) -> io::Result<bool> {
        let Some(mut outbound) = self.outbound.try_lock() else { return Ok(false) };
        let BatchSize { packets, bytes } = self.read_batch(&mut outbound)?;
        Ok(outbound.outgoing.try_flush(self.socket) && packets < BUSY_PACKETS && bytes < BUSY_BYTES)
    }

    fn read_batch(&self, outbound: &mut Outbound) -> io::Result<BatchSize> {
        outbound
            .read_batch(self.queue, |buffer, length, outgoing| encrypt_packet(self.shared, buffer, length, outgoing))
    }

    /// Runs the sender thread. Each time it receives a deadline on `wakeups`, it sends queued packets until that
    /// deadline.
    fn run_sender(&self, wakeups: &Receiver<Instant>) -> io::Result<()> {
        for until in wakeups {
            loop {
                let mut outbound = self.outbound.lock();
                let BatchSize { packets, bytes } = self.read_batch(&mut outbound)?;
                outbound.outgoing.flush(self.socket);
                drop(outbound);
                let Some(left) = until.checked_duration_since(Instant::now()) else { break };
                if (BUSY_PACKETS..Outbound::MAX_PACKETS).contains(&packets) && bytes < 2 * BUSY_BYTES {
                    std::thread::sleep(BATCH_DELAY);
                }

                let mut fds = [PollFd::new(&self.shared.stop, PollFlags::IN), PollFd::new(self.queue, PollFlags::IN)];
                if !poll_unless_stopped(&mut fds, Some(left)) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

/// Waits until a descriptor is ready or the timeout expires. `fds[0]` must be the stop event. Returns `false` if the
/// mesh has stopped.
fn poll_unless_stopped(fds: &mut [PollFd<'_>], timeout: Option<Duration>) -> bool {
    let _ = poll(fds, timeout.and_then(|timeout| Timespec::try_from(timeout).ok()).as_ref());
    fds[0].revents().is_empty()
}
