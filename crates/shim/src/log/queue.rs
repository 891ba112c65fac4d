//! A bounded send queue in front of a [`Connection`] to a log server.
//!
//! [`Delivery`] decides how long an unresponsive server may block the container. Dropped messages are counted.

use std::collections::VecDeque;
use std::io;
use std::os::fd::RawFd;
use std::time::{Duration, Instant};

use super::SendStatus;
use super::connection::{Connection, Target};
use super::message::Packet;

/// Number of bytes that may be queued in blocking mode before the shim stops reading the container's output.
const BLOCKING_BUFFER_BYTES: usize = 1 << 20;
/// How long a log server may accept no messages before the queue starts dropping them instead of blocking the
/// container.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before reconnecting after a connection error.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);
/// Maximum number of messages sent per call to [`SendQueue::advance`], so that other work is not starved.
const MAX_BURST: usize = 256;

/// The maximum delay between connection attempts with backoff, as in Docker's `fluentd` driver.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
/// The maximum duration of [`SendQueue::drain`], even if the server keeps accepting messages.
const DRAIN_LIMIT: Duration = Duration::from_secs(10);

/// The rules for buffering and retrying.
#[derive(Debug, Clone, Copy)]
pub struct Delivery {
    /// If set, the queue never blocks the container: it holds this many bytes and drops packets that do not fit.
    pub buffer: Option<u64>,
    /// The maximum number of packets in a non-blocking queue.
    pub max_packets: usize,
    /// The delay before reconnecting after an error.
    pub retry_wait: Duration,
    /// Whether the delay grows by half with each consecutive error.
    pub backs_off: bool,
    /// How long the server may accept nothing before packets are dropped. `None` waits forever.
    pub stall_timeout: Option<Duration>,
    /// The age at which a connection is replaced.
    pub max_connection_age: Option<Duration>,
}

impl Delivery {
    /// Returns the rules for journald and syslog, which block the container for a few seconds at most.
    pub fn new(buffer: Option<u64>) -> Self {
        Self {
            buffer,
            max_packets: usize::MAX,
            retry_wait: RECONNECT_DELAY,
            backs_off: false,
            stall_timeout: Some(STALL_TIMEOUT),
            max_connection_age: None,
        }
    }
}

/// Returns the delay before the next connection attempt, given the number of earlier consecutive `failures`.
pub fn retry_delay(delivery: &Delivery, failures: u32) -> Duration {
    if !delivery.backs_off {
        return delivery.retry_wait;
    }
    let first = delivery.retry_wait.clamp(Duration::from_millis(1), MAX_RETRY_DELAY);
    (0..failures.min(32)).fold(first, |delay, _| (delay * 3 / 2).min(MAX_RETRY_DELAY))
}

/// The send queue and connection for one log server.
pub struct SendQueue {
    target: Target,
    delivery: Delivery,
    connection: Option<Connection>,
    queue: VecDeque<Packet>,
    bytes: usize,
    limit: usize,
    /// The earliest time of the next connection attempt.
    retry_at: Option<Instant>,
    /// The number of errors since a packet was last delivered.
    failures: u32,
    /// When the server stopped accepting queued messages. `None` if sending is not stalled.
    stalled_since: Option<Instant>,
    /// Whether the stall timeout has expired. While set, new messages are dropped immediately.
    is_down: bool,
    dropped: u64,
    warning: Option<String>,
}

impl SendQueue {
    /// Creates a queue for `target`, which connects when it has a packet to send.
    pub fn new(target: Target, delivery: Delivery) -> Self {
        let limit = delivery.buffer.map_or(BLOCKING_BUFFER_BYTES, |bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        Self {
            target,
            delivery,
            connection: None,
            queue: VecDeque::new(),
            bytes: 0,
            limit,
            retry_at: None,
            failures: 0,
            stalled_since: None,
            is_down: false,
            dropped: 0,
            warning: None,
        }
    }

    /// Connects now, blocking for at most `timeout`.
    pub fn connect(&mut self, timeout: Duration) -> io::Result<()> {
        let mut connection = Connection::open(&self.target)?;
        connection.wait_until_connected(timeout)?;
        self.connection = Some(connection);
        Ok(())
    }

    /// Queues `packet`, or drops it if the non-blocking buffer is full or the server is down.
    pub fn push(&mut self, packet: impl Into<Packet>) {
        let packet = packet.into();
        let fits = self.bytes + packet.bytes.len() <= self.limit && self.queue.len() < self.delivery.max_packets;
        // While the server is down, one message stays queued to detect when it recovers.
        if (self.is_down || !self.is_blocking() && !fits) && !self.queue.is_empty() {
            return self.count_dropped();
        }
        self.bytes += packet.bytes.len();
        self.queue.push_back(packet);
    }

    /// Counts a message that cannot be sent.
    pub fn count_dropped(&mut self) {
        self.dropped += 1;
    }

    fn is_blocking(&self) -> bool {
        self.delivery.buffer.is_none()
    }

    /// Returns the number of messages dropped so far.
    pub fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Returns whether the caller should stop pushing messages for now.
    pub fn is_full(&self) -> bool {
        self.is_blocking() && !self.is_down && self.bytes >= self.limit
    }

    /// Returns whether no messages are queued.
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Takes the pending warning for the shim's log, if any.
    pub fn take_warning(&mut self) -> Option<String> {
        self.warning.take()
    }

    /// Returns the file descriptor and events to poll, or `None` if there is no connection.
    pub fn interest(&self) -> Option<(RawFd, i16)> {
        let link = self.connection.as_ref()?;
        let sends = !self.queue.is_empty() && !link.wants_read();
        Some((link.raw_fd(), if sends { libc::POLLIN | libc::POLLOUT } else { libc::POLLIN }))
    }

    /// Returns when [`advance`](Self::advance) must be called even if no I/O event occurs.
    pub fn deadline(&self) -> Option<Instant> {
        self.retry_at.into_iter().chain(self.give_up_at()).min()
    }

    /// Returns when the queued packets are dropped unless the server accepts one. A non-blocking queue keeps its
    /// packets for as long as it has room.
    fn give_up_at(&self) -> Option<Instant> {
        let since = self.stalled_since.filter(|_| self.is_blocking() || self.bytes >= self.limit)?;
        since.checked_add(self.delivery.stall_timeout?)
    }

    /// Sends the queued packets, blocking until the server has accepted none for `stall_timeout`.
    pub fn drain(&mut self, stall_timeout: Duration) {
        let start = Instant::now();
        let mut progressed_at = start;
        // The next regular attempt may be a minute away.
        self.retry_at = None;
        while !self.is_empty() && progressed_at.elapsed() < stall_timeout && start.elapsed() < DRAIN_LIMIT {
            let queued = self.queue.len();
            self.advance(Instant::now());
            if self.queue.len() < queued {
                progressed_at = Instant::now();
                continue;
            }
            let (fd, events) = self.interest().unwrap_or((-1, 0));
            let mut polled = [libc::pollfd { fd, events, revents: 0 }];
            // SAFETY: the array is valid for its length. poll(2) ignores a negative descriptor and just sleeps.
            unsafe { libc::poll(polled.as_mut_ptr(), 1, 10) };
        }
    }

    /// Sends as many queued messages as possible without blocking, and reconnects if necessary.
    pub fn advance(&mut self, now: Instant) {
        self.receive(now);
        if self.retry_at.is_some_and(|at| now >= at) {
            self.retry_at = None;
        }
        if self.connection.is_none() && self.retry_at.is_none() && !self.queue.is_empty() {
            self.open(now);
        }

        for _ in 0..MAX_BURST {
            let (Some(link), Some(message)) = (&mut self.connection, self.queue.front()) else { break };
            match link.send(message) {
                Ok(SendStatus::Complete) => self.on_sent(),
                Ok(SendStatus::Pending) => break,
                Err(error) => self.on_error(&error, now),
            }
        }
        self.check_stall(now);
    }

    /// Reads what the server has sent, and closes a connection that has ended or is too old.
    fn receive(&mut self, now: Instant) {
        let Some(link) = &mut self.connection else { return };
        let received = link.receive();
        // The server may have acknowledged a packet just before it closed the connection.
        let is_acknowledged = self.queue.front().is_some_and(|packet| link.take_ack(packet));
        let is_idle = link.is_idle();
        let is_old = self.delivery.max_connection_age.is_some_and(|age| link.is_older_than(age, now));
        if is_acknowledged {
            self.on_sent();
        }

        match received {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof && is_idle => self.connection = None,
            Err(error) => self.on_error(&error, now),
            Ok(()) if is_old && is_idle => self.connection = None,
            Ok(()) => {}
        }
    }

    fn open(&mut self, now: Instant) {
        match Connection::open(&self.target) {
            // This does not prove that the server is up, because a TCP connection may still be in progress.
            Ok(link) => self.connection = Some(link),
            Err(error) => self.on_error(&error, now),
        }
    }

    fn on_sent(&mut self) {
        if let Some(packet) = self.queue.pop_front() {
            self.bytes -= packet.bytes.len();
        }
        if self.queue.is_empty() {
            self.queue = VecDeque::new();
        }
        (self.is_down, self.stalled_since, self.failures) = (false, None, 0);
    }

    fn on_error(&mut self, error: &io::Error, now: Instant) {
        if self.failures == 0 {
            self.warning = Some(format!("failed to send logs to {}: {error}", self.target));
        }
        self.connection = None;
        self.retry_at = now.checked_add(retry_delay(&self.delivery, self.failures));
        self.failures = self.failures.saturating_add(1);
    }

    fn check_stall(&mut self, now: Instant) {
        if self.queue.is_empty() {
            self.stalled_since = None;
            return;
        }

        let since = *self.stalled_since.get_or_insert(now);
        if self.give_up_at().is_none_or(|at| now < at) {
            return;
        }

        let lost = self.queue.len() as u64;
        if !self.is_down {
            let target = &self.target;
            let seconds = now.duration_since(since).as_secs();
            self.warning =
                Some(format!("{target} accepted no log messages for {seconds}s; dropping messages until it recovers"));
        }

        self.dropped += lost;
        (self.queue, self.bytes) = (VecDeque::new(), 0);
        (self.is_down, self.stalled_since, self.connection) = (true, None, None);
        self.retry_at = Some(now + RECONNECT_DELAY);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
    use std::os::unix::net::{UnixDatagram, UnixListener};

    use super::*;

    fn server(address: model::LogAddress) -> Target {
        Target::Server { driver: "syslog", address, tls: None }
    }

    fn drive(queue: &mut SendQueue, until: impl Fn(&SendQueue) -> bool) {
        let start = Instant::now();
        while !until(queue) {
            assert!(start.elapsed() < Duration::from_secs(20));
            queue.advance(Instant::now());
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    #[test]
    fn large_journal_entry_is_sent_as_sealed_memfd() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let journal = UnixDatagram::bind(&path).unwrap();
        let mut queue = SendQueue::new(Target::Journal(path), Delivery::new(None));
        let large = vec![b'x'; 2 << 20];
        queue.push(b"MESSAGE=small\n".to_vec());
        queue.push(large.clone());
        drive(&mut queue, SendQueue::is_empty);

        let mut buffer = [0; 100];
        let count = journal.recv(&mut buffer).unwrap();
        assert_eq!(&buffer[..count], b"MESSAGE=small\n");
        let mut file = receive_file(&journal);
        let mut text = Vec::new();
        std::io::Seek::rewind(&mut file).unwrap();
        file.read_to_end(&mut text).unwrap();
        assert!(text == large);

        let seals = rustix::fs::fcntl_get_seals(&file).unwrap();
        assert!(seals.contains(rustix::fs::SealFlags::WRITE | rustix::fs::SealFlags::SEAL));
        assert_eq!(queue.dropped(), 0);
    }

    fn receive_file(socket: &UnixDatagram) -> std::fs::File {
        use nix::sys::socket::{ControlMessageOwned, MsgFlags, recvmsg};
        let mut space = nix::cmsg_space!([i32; 1]);
        let message = recvmsg::<()>(socket.as_raw_fd(), &mut [], Some(&mut space), MsgFlags::empty()).unwrap();
        let Some(ControlMessageOwned::ScmRights(files)) = message.cmsgs().unwrap().next() else { panic!("no file") };
        // SAFETY: the kernel has just created this descriptor, so it has no other owner.
        unsafe { OwnedFd::from_raw_fd(files[0]) }.into()
    }

    #[test]
    fn queued_messages_are_delivered_after_reconnect() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let address = model::LogAddress::Unix(path.to_str().unwrap().into());
        let mut queue = SendQueue::new(server(address), Delivery::new(None));
        queue.push(b"one\n".to_vec());
        queue.advance(Instant::now());
        assert!(queue.take_warning().unwrap().contains("unix://"));

        let server = UnixListener::bind(&path).unwrap();
        drive(&mut queue, SendQueue::is_empty);
        let (mut stream, _) = server.accept().unwrap();
        let mut text = [0; 4];
        stream.read_exact(&mut text).unwrap();
        assert_eq!(&text, b"one\n");

        drop(stream);
        queue.push(b"two\n".to_vec());
        drive(&mut queue, SendQueue::is_empty);
        let (mut stream, _) = server.accept().unwrap();
        stream.read_exact(&mut text).unwrap();
        assert_eq!((&text, queue.dropped()), (b"two\n", 0));
    }

    #[test]
    fn unresponsive_server_blocks_output_only_until_stall_timeout() {
        let address = model::LogAddress::Unixgram("/nonexistent/socket".into());
        let mut queue = SendQueue::new(server(address), Delivery::new(None));
        let start = Instant::now();
        queue.push(vec![b'x'; BLOCKING_BUFFER_BYTES]);
        queue.advance(start);
        assert!(queue.is_full());

        queue.advance(start + STALL_TIMEOUT - Duration::from_millis(1));
        assert!(queue.is_full());
        queue.advance(start + STALL_TIMEOUT);
        assert!(!queue.is_full());
        assert!(queue.is_empty());

        for _ in 0..2 {
            queue.push(vec![b'y'; BLOCKING_BUFFER_BYTES]);
        }

        assert!(!queue.is_full());
        assert_eq!(queue.dropped(), 2, "one message must stay queued to detect recovery");
    }

    #[test]
    fn unacknowledged_packet_is_resent_on_a_new_connection() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let listener = UnixListener::bind(&path).unwrap();
        listener.set_nonblocking(true).unwrap();
        let mut queue =
            SendQueue::new(server(model::LogAddress::Unix(path.to_str().unwrap().into())), Delivery::new(None));
        queue.push(Packet { bytes: b"one".to_vec(), ack: Some("id".into()) });

        let mut now = Instant::now();
        for response in [&b"other"[..], b"ack id"] {
            assert!(!queue.is_empty());
            queue.advance(now);
            let (mut stream, _) = listener.accept().unwrap();
            stream.read_exact(&mut [0; 3]).unwrap();
            io::Write::write_all(&mut stream, response).unwrap();
            stream.shutdown(std::net::Shutdown::Both).unwrap();
            // The first call reads the response, and the second the end of the stream.
            queue.advance(now);
            queue.advance(now);
            now += RECONNECT_DELAY;
        }

        assert!(queue.is_empty());
        assert!(queue.dropped() == 0);
    }

    #[test]
    fn no_stall_timeout_keeps_packets_and_backs_off() {
        let delivery = Delivery { stall_timeout: None, backs_off: true, ..Delivery::new(None) };
        let mut queue = SendQueue::new(server(model::LogAddress::Unix("/nonexistent/socket".into())), delivery);
        queue.push(vec![b'x'; BLOCKING_BUFFER_BYTES]);
        let mut now = Instant::now();
        for _ in 0..20 {
            now = queue.deadline().unwrap_or(now);
            queue.advance(now);
        }
        assert!(queue.is_full());
        assert!(queue.dropped() == 0);
        assert_eq!(queue.deadline(), Some(now + MAX_RETRY_DELAY));
    }

    #[test]
    fn non_blocking_mode_drops_messages_when_full() {
        let address = model::LogAddress::Unixgram("/nonexistent/socket".into());
        let mut queue = SendQueue::new(server(address), Delivery::new(Some(10)));
        for _ in 0..5 {
            queue.push(b"1234".to_vec());
        }
        assert!(!queue.is_full());
        assert_eq!(queue.dropped(), 3);
    }
}
