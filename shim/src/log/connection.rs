//! A non-blocking connection to a log server. The send queue reopens it after an error.

use std::fs::File;
use std::io::{self, ErrorKind, IoSlice, Write};
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::path::{Path, PathBuf};

use model::SyslogAddress;
use model::shim::SyslogTls;
use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};
use rustix::io::Errno;
use rustix::net::{
    AddressFamily, SendAncillaryBuffer, SendAncillaryMessage, SendFlags, SocketAddrUnix, SocketFlags, SocketType,
    connect, send, sendmsg, socket_with, sockopt,
};

use super::tls::Tls;

/// The address of a log server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// The journald socket. Entries too large for a datagram are sent in a sealed memfd.
    Journal(PathBuf),
    /// A syslog server, with its TLS options.
    Syslog(SyslogAddress, Option<SyslogTls>),
}

/// An open socket to a log server.
pub struct Connection {
    socket: OwnedFd,
    is_stream: bool,
    is_journal: bool,
    is_udp: bool,
    tls: Option<Box<Tls>>,
    /// Bytes of the current message that have already been sent.
    sent: usize,
}

/// The result of an attempt to send a message.
#[derive(Debug, PartialEq, Eq)]
pub enum SendStatus {
    /// The entire message was sent.
    Complete,
    /// The rest of the message must be sent once the socket is ready.
    Pending,
}

impl Connection {
    /// Opens a socket and connects it to `target`. A TCP connection may still be in progress on return.
    pub fn open(target: &Target) -> io::Result<Self> {
        let (socket, is_stream) = match target {
            Target::Journal(path) => (open_unix(path, SocketType::DGRAM)?, false),
            Target::Syslog(SyslogAddress::Unixgram(path), _) => (open_unix(Path::new(path), SocketType::DGRAM)?, false),
            Target::Syslog(SyslogAddress::Unix(path), _) => (open_unix(Path::new(path), SocketType::STREAM)?, true),
            Target::Syslog(SyslogAddress::Udp(address), _) => (open_inet(*address, SocketType::DGRAM)?, false),
            Target::Syslog(SyslogAddress::Tcp(address) | SyslogAddress::Tls(address), _) => {
                (open_inet(*address, SocketType::STREAM)?, true)
            }
        };
        let is_journal = matches!(target, Target::Journal(_));
        let is_udp = matches!(target, Target::Syslog(SyslogAddress::Udp(_), _));
        let tls = match target {
            Target::Syslog(SyslogAddress::Tls(_), Some(options)) => Some(Box::new(Tls::new(options)?)),
            Target::Syslog(SyslogAddress::Tls(_), None) => {
                return Err(io::Error::new(
                    ErrorKind::InvalidInput,
                    "TLS options are missing for a tcp+tls syslog address",
                ));
            }
            _ => None,
        };
        Ok(Self { socket, is_stream, is_journal, is_udp, tls, sent: 0 })
    }

    /// Returns the socket's file descriptor, for polling.
    pub fn raw_fd(&self) -> RawFd {
        self.socket.as_raw_fd()
    }

    /// Sends `message`, or its unsent remainder.
    pub fn send(&mut self, message: &[u8]) -> io::Result<SendStatus> {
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

    /// Returns whether the TLS handshake needs data from the server before anything can be sent.
    pub fn wants_read(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.wants_read())
    }

    /// Reads and discards unsolicited TLS data from the server.
    pub fn drain_input(&mut self) -> io::Result<()> {
        match &mut self.tls {
            Some(tls) => tls.drain_input(&self.socket),
            None => Ok(()),
        }
    }

    /// Returns whether the server has closed a non-TLS stream connection. Attempts a non-blocking read to find out.
    pub fn is_closed(&self) -> bool {
        if !self.is_stream || self.tls.is_some() {
            return false;
        }
        let mut byte = [0];
        match rustix::net::recv(&self.socket, &mut byte[..], rustix::net::RecvFlags::DONTWAIT) {
            Ok((_, 0)) => true,
            Ok(_) | Err(Errno::AGAIN | Errno::INTR | Errno::NOTCONN) => false,
            Err(_) => true,
        }
    }

    /// Sends `message` in a sealed memfd (systemd, "Native Journal Protocol").
    fn send_file(&mut self, message: &[u8]) -> io::Result<SendStatus> {
        let file = memfd_create("orca-log", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?;
        let mut file = File::from(file);
        file.write_all(message)?;
        fcntl_add_seals(&file, SealFlags::SHRINK | SealFlags::GROW | SealFlags::WRITE | SealFlags::SEAL)?;
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut ancillary = SendAncillaryBuffer::new(&mut space);
        let files = [file.as_fd()];
        if !ancillary.push(SendAncillaryMessage::ScmRights(&files)) {
            return Err(io::Error::new(
                ErrorKind::InvalidInput,
                "control message buffer is too small for a file descriptor",
            ));
        }
        let flags = SendFlags::NOSIGNAL | SendFlags::DONTWAIT;
        match sendmsg(&self.socket, &[IoSlice::new(&[])], &mut ancillary, flags) {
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
