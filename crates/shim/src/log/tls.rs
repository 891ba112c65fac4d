//! A TLS client for log servers over a non-blocking socket.

use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use http_client::tls::{ClientIdentity, Trust, client_config};
use model::shim::LogTls;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, Shutdown, recv, send, shutdown};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};
use sys::tls;

use super::SendStatus;

/// How long to wait on close for the server to read the remaining data.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A TLS client connection, whose handshake may still be in progress.
pub struct Tls {
    connection: ClientConnection,
    /// Whether the current message has already been passed to rustls.
    message_buffered: bool,
}

impl Tls {
    /// Loads the certificate and key files in `options` and creates a client connection.
    pub fn new(options: &LogTls) -> io::Result<Self> {
        let name = ServerName::try_from(options.server_name.clone()).map_err(invalid)?;
        let mut connection = ClientConnection::new(Arc::new(config(options)?), name).map_err(invalid)?;
        connection.set_buffer_limit(None);
        Ok(Self { connection, message_buffered: false })
    }

    /// Returns whether the handshake is waiting for data from the server rather than for the socket to become writable.
    pub fn wants_read(&self) -> bool {
        self.connection.is_handshaking() && !self.connection.wants_write()
    }

    /// Continues the handshake without blocking. Returns whether it is complete.
    pub fn handshake(&mut self, socket: &OwnedFd) -> io::Result<bool> {
        while self.connection.is_handshaking() {
            if !self.flush(socket)? || !self.receive(socket)? {
                return Ok(false);
            }
        }
        // The server still needs the client's last handshake message.
        self.flush(socket)
    }

    /// Sends `message`, or its unsent remainder. Completes the handshake first.
    pub fn send(&mut self, socket: &OwnedFd, message: &[u8]) -> io::Result<SendStatus> {
        if !self.handshake(socket)? {
            return Ok(SendStatus::Pending);
        }

        if !self.message_buffered {
            self.connection.writer().write_all(message)?;
            self.message_buffered = true;
        }

        if !self.flush(socket)? {
            return Ok(SendStatus::Pending);
        }

        self.message_buffered = false;
        Ok(SendStatus::Complete)
    }

    /// Appends the data of one read from the socket to `input`. Fails if the server has closed the connection.
    pub fn read_input(&mut self, socket: &OwnedFd, input: &mut Vec<u8>) -> io::Result<()> {
        if self.receive(socket)? {
            // This ends with `WouldBlock` once the decrypted data has been read.
            let _ = self.connection.reader().read_to_end(input);
        }
        Ok(())
    }

    /// Sends `close_notify` and waits briefly for the server to close its side. Closing a socket with unread data
    /// resets the connection, and the server would lose the messages that it has not read yet.
    pub fn close(&mut self, socket: &OwnedFd) {
        if self.connection.is_handshaking() {
            return;
        }

        self.connection.send_close_notify();
        // The server may already have disconnected.
        let _ = self.flush(socket);
        let _ = shutdown(socket, Shutdown::Write);
        let deadline = Instant::now() + CLOSE_TIMEOUT;
        let mut rest = [0; 1024];
        while Instant::now() < deadline {
            match recv(socket, &mut rest, RecvFlags::DONTWAIT) {
                Ok((count, _)) if count > 0 => {}
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => {
                    let left = deadline.saturating_duration_since(Instant::now());
                    let left = PollTimeout::try_from(left).unwrap_or(PollTimeout::ZERO);
                    let mut waiting = [PollFd::new(socket.as_fd(), PollFlags::POLLIN)];
                    if !poll(&mut waiting, left).is_ok_and(|ready| ready > 0) {
                        return;
                    }
                }
                Ok(_) | Err(_) => return,
            }
        }
    }

    /// Writes buffered TLS data. Returns whether all of it was sent.
    fn flush(&mut self, socket: &OwnedFd) -> io::Result<bool> {
        while self.connection.wants_write() {
            match self.connection.write_tls(&mut Socket(socket)) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    /// Reads TLS data from the socket. Returns whether any was available.
    fn receive(&mut self, socket: &OwnedFd) -> io::Result<bool> {
        match self.connection.read_tls(&mut Socket(socket)) {
            Ok(0) => {
                return Err(io::Error::new(
                    ErrorKind::UnexpectedEof,
                    "TLS connection lost: the server has closed the connection",
                ));
            }
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
            Err(error) => return Err(error),
        }

        if let Err(error) = self.connection.process_new_packets() {
            // Send the TLS alert to the server.
            let _ = self.flush(socket);
            return Err(invalid(tls::describe(&error)));
        }
        Ok(true)
    }
}

/// Adapts a socket to the `Read` and `Write` traits for rustls. Reports `WouldBlock` while the socket is still
/// connecting.
struct Socket<'s>(&'s OwnedFd);

fn map_would_block(error: Errno) -> io::Error {
    if matches!(error, Errno::NOTCONN | Errno::NOBUFS) { ErrorKind::WouldBlock.into() } else { error.into() }
}

impl Read for Socket<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        recv(self.0, buffer, RecvFlags::DONTWAIT).map(|(count, _)| count).map_err(map_would_block)
    }
}

impl Write for Socket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        send(self.0, bytes, SendFlags::NOSIGNAL | SendFlags::DONTWAIT).map_err(map_would_block)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn invalid(error: impl std::fmt::Display) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error.to_string())
}

fn config(options: &LogTls) -> io::Result<ClientConfig> {
    let trust = match &options.ca {
        _ if options.skip_verify => Trust::Anyone,
        None => Trust::Certificates(tls::system_certificates()),
        Some(path) => {
            let trusted = tls::parse_certificates(&tls::read_pem(path)?);
            if trusted.is_empty() {
                return Err(invalid(format!("{}: no valid PEM certificates found", path.display())));
            }
            Trust::Certificates(trusted)
        }
    };

    let identities = options.client.iter().map(|(cert, key)| ClientIdentity::read(cert, key));
    client_config(trust, identities.collect::<io::Result<_>>()?).map_err(invalid)
}
