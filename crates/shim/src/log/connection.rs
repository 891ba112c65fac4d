//! A non-blocking connection to a log server. The send queue reopens it after an error.

use std::fmt;
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use model::LogAddress;
use model::shim::LogTls;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};
use rustix::io::Errno;
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketAddrUnix, SocketFlags, SocketType, connect, recv, send, socket_with,
    sockopt,
};
use sys::descriptors;

use super::SendStatus;
use super::message::Packet;
use super::tls::Tls;

/// The number of received bytes that are kept to find an acknowledgement in.
const RESPONSE_BYTES: usize = 256;

/// The address of a log server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// The journald socket. Entries too large for a datagram are sent in a sealed memfd.
    Journal(PathBuf),
    /// The server of the logging driver named `driver`.
    Server { driver: &'static str, address: LogAddress, tls: Option<LogTls> },
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Journal(path) => write!(f, "the journal at {}", path.display()),
            Self::Server { driver, address, .. } => write!(f, "{driver} at {address}"),
        }
    }
}

/// An open socket to a log server.
pub struct Connection {
    socket: OwnedFd,
    is_stream: bool,
    is_journal: bool,
    is_udp: bool,
    tls: Option<Box<Tls>>,
    opened_at: Instant,
    progress: Progress,
    /// Bytes of the current message that have already been sent.
    sent: usize,
    /// The end of what the server has sent.
    received: Vec<u8>,
}

/// How far the current packet has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    Idle,
    Sending,
    AwaitingAck,
}

impl Connection {
    /// Opens a socket and connects it to `target`. A TCP connection may still be in progress on return.
    pub fn open(target: &Target) -> io::Result<Self> {
        let (address, tls) = match target {
            Target::Journal(path) => (&LogAddress::Unixgram(path.to_string_lossy().into_owned()), None),
            Target::Server { address, tls, .. } => (address, tls.as_ref()),
        };
        let (socket, is_stream) = match address {
            LogAddress::Unixgram(path) => (open_unix(Path::new(path), SocketType::DGRAM)?, false),
            LogAddress::Unix(path) => (open_unix(Path::new(path), SocketType::STREAM)?, true),
            LogAddress::Udp(address) => (open_inet(*address, SocketType::DGRAM)?, false),
            LogAddress::Tcp(address) | LogAddress::Tls(address) => (open_inet(*address, SocketType::STREAM)?, true),
        };

        let tls = match (address, tls) {
            (LogAddress::Tls(_), Some(options)) => Some(Box::new(Tls::new(options)?)),
            (LogAddress::Tls(_), None) => {
                return Err(io::Error::new(ErrorKind::InvalidInput, "TLS options are missing for a TLS address"));
            }
            _ => None,
        };

        Ok(Self {
            socket,
            is_stream,
            is_journal: matches!(target, Target::Journal(_)),
            is_udp: matches!(address, LogAddress::Udp(_)),
            tls,
            opened_at: Instant::now(),
            progress: Progress::Idle,
            sent: 0,
            received: Vec::new(),
        })
    }

    /// Waits for at most `timeout` until a TCP connection is established and its TLS handshake, if any, is complete.
    pub fn wait_until_connected(&mut self, timeout: Duration) -> io::Result<()> {
        let start = Instant::now();
        loop {
            let left = timeout.checked_sub(start.elapsed()).ok_or(ErrorKind::TimedOut)?;
            let left = PollTimeout::try_from(left).unwrap_or(PollTimeout::MAX);
            let events = if self.wants_read() { PollFlags::POLLIN } else { PollFlags::POLLOUT };
            if poll(&mut [PollFd::new(self.socket.as_fd(), events)], left)? == 0 {
                return Err(ErrorKind::TimedOut.into());
            }
            self.socket_error().map_or(Ok(()), Err)?;
            if self.tls.as_mut().map_or(Ok(true), |tls| tls.handshake(&self.socket))? {
                return Ok(());
            }
        }
    }

    /// Returns whether no packet is partly sent or awaits its acknowledgement.
    pub fn is_idle(&self) -> bool {
        self.progress == Progress::Idle
    }

    /// Returns whether the connection was opened more than `age` before `now`.
    pub fn is_older_than(&self, age: Duration, now: Instant) -> bool {
        now.saturating_duration_since(self.opened_at) > age
    }

    /// Returns the socket's file descriptor, for polling.
    pub fn raw_fd(&self) -> RawFd {
        self.socket.as_raw_fd()
    }

    /// Sends `packet`, or its unsent remainder. A packet that needs an acknowledgement stays pending until
    /// [`take_ack`](Self::take_ack) finds it.
    pub fn send(&mut self, packet: &Packet) -> io::Result<SendStatus> {
        if self.progress != Progress::AwaitingAck {
            self.progress = match self.write(&packet.bytes)? {
                SendStatus::Pending => Progress::Sending,
                SendStatus::Complete if packet.ack.is_some() => Progress::AwaitingAck,
                SendStatus::Complete => Progress::Idle,
            };
        }
        Ok(if self.is_idle() { SendStatus::Complete } else { SendStatus::Pending })
    }

    fn write(&mut self, message: &[u8]) -> io::Result<SendStatus> {
        if let Some(tls) = &mut self.tls {
            let sent = tls.send(&self.socket, message);
            return match (sent, self.socket_error()) {
                (Err(_) | Ok(SendStatus::Pending), Some(error)) => Err(error),
                (sent, _) => sent,
            };
        }

        loop {
            match send(&self.socket, &message[self.sent..], SendFlags::NOSIGNAL | SendFlags::DONTWAIT) {
                Ok(count) if self.is_stream && self.sent + count < message.len() => self.sent += count,
                Ok(_) => {
                    self.sent = 0;
                    return Ok(SendStatus::Complete);
                }
                Err(Errno::INTR) => {}
                // This error refers to an earlier datagram, so retry. UDP gives no delivery guarantee anyway.
                Err(Errno::CONNREFUSED) if self.is_udp => {}
                // Some sockets return ENOTCONN while the connection is still in progress.
                Err(Errno::AGAIN | Errno::NOBUFS) => return Ok(SendStatus::Pending),
                Err(Errno::NOTCONN) if self.is_stream && self.socket_error().is_none() => {
                    return Ok(SendStatus::Pending);
                }
                Err(Errno::MSGSIZE | Errno::TOOBIG) if self.is_journal => return self.send_file(message),
                Err(error) => return Err(self.socket_error().unwrap_or_else(|| error.into())),
            }
        }
    }

    /// Returns the pending socket error, such as the reason for a failed connect.
    fn socket_error(&self) -> Option<io::Error> {
        sockopt::socket_error(&self.socket).ok()?.err().map(Into::into)
    }

    /// Returns whether nothing can be sent until the server continues the TLS handshake or acknowledges a packet.
    pub fn wants_read(&self) -> bool {
        self.progress == Progress::AwaitingAck || self.tls.as_ref().is_some_and(|tls| tls.wants_read())
    }

    /// Reads what the server has sent, without blocking. Fails with `UnexpectedEof` if it has closed a stream.
    pub fn receive(&mut self) -> io::Result<()> {
        self.received.drain(..self.received.len().saturating_sub(RESPONSE_BYTES));
        if let Some(tls) = &mut self.tls {
            return tls.read_input(&self.socket, &mut self.received);
        }

        let mut buffer = [0; RESPONSE_BYTES];
        match recv(&self.socket, &mut buffer[..], RecvFlags::DONTWAIT) {
            // Reading clears the error that an earlier datagram caused, which would otherwise wake poll(2) forever.
            _ if !self.is_stream => {}
            Ok((0, _)) => return Err(io::Error::new(ErrorKind::UnexpectedEof, "the server has closed the connection")),
            Ok((count, _)) => self.received.extend_from_slice(&buffer[..count]),
            Err(Errno::AGAIN | Errno::INTR | Errno::NOTCONN) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Returns whether the server has acknowledged `packet`, and if so makes the connection ready for the next one.
    pub fn take_ack(&mut self, packet: &Packet) -> bool {
        let has_arrived = |id: &String| self.received.windows(id.len().max(1)).any(|bytes| bytes == id.as_bytes());
        let is_acknowledged = self.progress == Progress::AwaitingAck && packet.ack.as_ref().is_some_and(has_arrived);
        if is_acknowledged {
            self.progress = Progress::Idle;
            self.received.clear();
        }
        is_acknowledged
    }

    /// Sends `message` in a sealed memfd (systemd, "Native Journal Protocol").
    fn send_file(&mut self, message: &[u8]) -> io::Result<SendStatus> {
        let file = memfd_create("orca-log", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?;
        let mut file = File::from(file);
        file.write_all(message)?;
        fcntl_add_seals(&file, SealFlags::SHRINK | SealFlags::GROW | SealFlags::WRITE | SealFlags::SEAL)?;

        match descriptors::send(&self.socket, &[], &[file.as_fd()]) {
            Ok(_) => Ok(SendStatus::Complete),
            Err(Errno::AGAIN | Errno::INTR) => Ok(SendStatus::Pending),
            Err(error) => Err(error.into()),
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some(tls) = &mut self.tls {
            tls.close(&self.socket);
        }
    }
}

fn open_unix(path: &Path, kind: SocketType) -> io::Result<OwnedFd> {
    let socket = socket_with(AddressFamily::UNIX, kind, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None)?;
    connect(&socket, &SocketAddrUnix::new(path)?)?;
    Ok(socket)
}

fn open_inet(address: SocketAddr, kind: SocketType) -> io::Result<OwnedFd> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = socket_with(family, kind, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None)?;
    match connect(&socket, &address) {
        Ok(()) | Err(Errno::INPROGRESS) => Ok(socket),
        Err(error) => Err(error.into()),
    }
}
