//! The socket on which the caller and a new process take turns. It carries no configuration (CVE-2021-43784).

use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::io::{Errno, read, retry_on_intr, write};

use crate::error::{Error, Result};

/// One end of the socket. It uses read(2) and write(2), because a seccomp profile may deny the calls for sockets.
pub struct Channel(UnixStream);

impl Channel {
    /// Creates both ends.
    pub fn pair() -> Result<(Self, Self)> {
        let (one, other) = UnixStream::pair().map_err(Error::system("create a socket pair"))?;
        Ok((Self(one), Self(other)))
    }

    /// Limits each wait at this end.
    pub fn set_timeout(&self, timeout: Option<Duration>) -> Result<()> {
        self.0.set_read_timeout(timeout).map_err(Error::system("set a timeout"))
    }

    /// Lets the other process continue.
    pub fn notify(&self) -> Result<()> {
        write(&self.0, &[0]).map(drop).map_err(|_| Error::Exited)
    }

    /// Blocks until the other process calls [`notify`](Self::notify).
    pub fn wait(&self) -> Result<()> {
        match retry_on_intr(|| read(&self.0, &mut [0u8; 1])) {
            Ok(1) => Ok(()),
            Err(Errno::AGAIN) => Err(Error::system("wait for the container's process")(std::io::ErrorKind::TimedOut)),
            _ => Err(Error::Exited),
        }
    }

    /// Lets the other process perform its next step, and waits for it.
    pub fn hand_over(&self) -> Result<()> {
        self.notify()?;
        self.wait()
    }

    /// Sends a copy of `descriptor`.
    pub fn send_descriptor(&self, descriptor: BorrowedFd<'_>) -> Result<()> {
        sys::descriptors::send(&self.0, &[0], &[descriptor]).map(drop).map_err(Error::system("send the terminal"))
    }

    /// Receives what the other process passes to [`send_descriptor`](Self::send_descriptor).
    pub fn receive_descriptor(&self) -> Result<OwnedFd> {
        let received = retry_on_intr(|| sys::descriptors::receive(&self.0, &mut [0], 1));
        received.map_err(Error::system("receive the terminal"))?.descriptors.pop().ok_or(Error::Exited)
    }
}

impl AsRawFd for Channel {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}
