//! A bounded send queue in front of a [`Connection`] to a log server.
//!
//! An unresponsive server blocks the container only for a limited time, and never with `mode=non-blocking`. Dropped
//! messages are counted.

use std::collections::VecDeque;
use std::io;
use std::os::fd::RawFd;
use std::time::{Duration, Instant};

use super::connection::{Connection, SendStatus, Target};

/// Number of bytes that may be queued in blocking mode before the shim stops reading the container's output.
const BLOCKING_BUFFER_BYTES: usize = 1 << 20;
/// How long a log server may accept no messages before the queue starts dropping them instead of blocking the
/// container.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before reconnecting after a connection error.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);
/// Maximum number of messages sent per call to [`SendQueue::advance`], so that other work is not starved.
const MAX_BURST: usize = 256;

/// The send queue and connection for one log server.
pub struct SendQueue {
    target: Target,
    connection: Option<Connection>,
    queue: VecDeque<Vec<u8>>,
    bytes: usize,
    limit: usize,
    blocking: bool,
    /// The earliest time of the next connection attempt.
    retry_at: Option<Instant>,
    /// When the server stopped accepting queued messages. `None` if sending is not stalled.
    stalled_since: Option<Instant>,
    /// Whether the stall timeout has expired. While set, new messages are dropped immediately.
    is_down: bool,
    dropped: u64,
    warning: Option<String>,
}

impl SendQueue {
    /// Creates a queue for `target`. If `buffer` is set, the queue is non-blocking: it holds that many bytes and drops
    /// messages that do not fit.
    pub fn new(target: Target, buffer: Option<u64>) -> Self {
        let limit = buffer.map_or(BLOCKING_BUFFER_BYTES, |bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        Self {
            target,
            connection: None,
            queue: VecDeque::new(),
            bytes: 0,
            limit,
            blocking: buffer.is_none(),
            retry_at: None,
            stalled_since: None,
            is_down: false,
            dropped: 0,
            warning: None,
        }
    }

    /// Queues `message`, or drops it if the non-blocking buffer is full or the server is down.
    pub fn push(&mut self, message: Vec<u8>) {
        let is_full = !self.blocking && !self.queue.is_empty() && self.bytes + message.len() > self.limit;
        // While the server is down, one message stays queued to detect when it recovers.
        if is_full || self.is_down && !self.queue.is_empty() {
            self.dropped += 1;
            return;
        }
        self.bytes += message.len();
        self.queue.push_back(message);
    }

    /// Returns the number of messages dropped so far.
    pub fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Returns whether the caller should stop pushing messages for now.
    pub fn is_full(&self) -> bool {
        self.blocking && !self.is_down && self.bytes >= self.limit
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
        let stall = self.stalled_since.map(|since| since + STALL_TIMEOUT);
        self.retry_at.into_iter().chain(stall).min()
    }

    /// Sends as many queued messages as possible without blocking, and reconnects if necessary.
    pub fn advance(&mut self, now: Instant) {
        if self.connection.as_ref().is_some_and(Connection::is_closed) {
            self.connection = None;
        }
        if let Some(Err(error)) = self.connection.as_mut().map(Connection::drain_input) {
            self.on_error(&error, now);
        }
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

    fn open(&mut self, now: Instant) {
        match Connection::open(&self.target) {
            // This does not prove that the server is up, because a TCP connection may still be in progress.
            Ok(link) => self.connection = Some(link),
            Err(error) => self.on_error(&error, now),
        }
    }

    fn on_sent(&mut self) {
        if let Some(message) = self.queue.pop_front() {
            self.bytes -= message.len();
        }
        if self.queue.is_empty() {
            self.queue = VecDeque::new();
        }
        (self.is_down, self.stalled_since) = (false, None);
    }

    fn on_error(&mut self, error: &io::Error, now: Instant) {
        if self.stalled_since.is_none() && !self.is_down {
            self.warning = Some(format!("failed to send logs to {}: {error}", self.target));
        }
        self.connection = None;
        self.retry_at = Some(now + RECONNECT_DELAY);
    }

    fn check_stall(&mut self, now: Instant) {
        if self.queue.is_empty() {
            self.stalled_since = None;
            return;
        }
        let since = *self.stalled_since.get_or_insert(now);
        if now < since + STALL_TIMEOUT || !self.blocking && self.bytes < self.limit {
            return;
        }
        let lost = self.queue.len() as u64;
        if !self.is_down {
            let target = &self.target;
            self.warning = Some(format!(
                "{target} accepted no log messages for {STALL_TIMEOUT:?}; dropping messages until it recovers"
            ));
        }
        self.dropped += lost;
        (self.queue, self.bytes) = (VecDeque::new(), 0);
        (self.is_down, self.stalled_since, self.connection) = (true, None, None);
        self.retry_at = Some(now + RECONNECT_DELAY);
    }
}

impl std::fmt::Display for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        use model::SyslogAddress;
        match self {
            Self::Journal(path) => write!(f, "the journal at {}", path.display()),
            Self::Syslog(SyslogAddress::Unixgram(path), _) => write!(f, "syslog at unixgram://{path}"),
            Self::Syslog(SyslogAddress::Unix(path), _) => write!(f, "syslog at unix://{path}"),
            Self::Syslog(SyslogAddress::Udp(address), _) => write!(f, "syslog at udp://{address}"),
            Self::Syslog(SyslogAddress::Tcp(address), _) => write!(f, "syslog at tcp://{address}"),
            Self::Syslog(SyslogAddress::Tls(address), _) => write!(f, "syslog at tcp+tls://{address}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
    use std::os::unix::net::{UnixDatagram, UnixListener};

    use super::*;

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
        let mut queue = SendQueue::new(Target::Journal(path), None);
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
        let address = model::SyslogAddress::Unix(path.to_str().unwrap().into());
        let mut queue = SendQueue::new(Target::Syslog(address, None), None);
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
        let address = model::SyslogAddress::Unixgram("/nonexistent/socket".into());
        let mut queue = SendQueue::new(Target::Syslog(address, None), None);
        let start = Instant::now();
        queue.push(vec![b'x'; BLOCKING_BUFFER_BYTES]);
        queue.advance(start);
        assert!(queue.is_full());
        queue.advance(start + STALL_TIMEOUT - Duration::from_millis(1));
        assert!(queue.is_full());
        queue.advance(start + STALL_TIMEOUT);
        assert!(!queue.is_full() && queue.is_empty());
        for _ in 0..2 {
            queue.push(vec![b'y'; BLOCKING_BUFFER_BYTES]);
        }
        assert!(!queue.is_full());
        assert_eq!(queue.dropped(), 2, "one message must stay queued to detect recovery");
    }

    #[test]
    fn non_blocking_mode_drops_messages_when_full() {
        let address = model::SyslogAddress::Unixgram("/nonexistent/socket".into());
        let mut queue = SendQueue::new(Target::Syslog(address, None), Some(10));
        for _ in 0..5 {
            queue.push(b"1234".to_vec());
        }
        assert!(!queue.is_full());
        assert_eq!(queue.dropped(), 3);
    }
}
