//! Pseudo-terminals: receives the master that a container process opened in the container's `/dev/pts`, and resizes it.

use std::fs::File;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use model::shim::TerminalSize;
use rustix::termios::{Winsize, tcsetwinsize};
use sys::descriptors;

use crate::error::{Result, ShimError};

/// The OCI console socket, on which the runtime sends the pseudo-terminal master.
pub struct ConsoleListener {
    listener: UnixListener,
    path: PathBuf,
}

impl ConsoleListener {
    /// Listens on `console.sock` in `dir`.
    pub fn bind(dir: &Path) -> Result<Self> {
        let path = dir.join("console.sock");
        let to_error = || ShimError::io("bind", &path);
        let handle = File::open(dir).map_err(to_error())?;
        let listener =
            UnixListener::bind(format!("/proc/self/fd/{}/console.sock", handle.as_raw_fd())).map_err(to_error())?;
        Ok(Self { listener, path })
    }

    /// Accepts a connection, removes the socket and receives the terminal master.
    ///
    /// # Errors
    /// Fails if no master arrives within `timeout`.
    pub fn accept(&self, timeout: Duration) -> Result<OwnedFd> {
        wait_readable(self.listener.as_fd(), timeout)?;
        let (stream, _) = self.listener.accept().map_err(ShimError::io("accept on", &self.path))?;
        // Ignore errors: the directory is removed with the container anyway.
        let _ = std::fs::remove_file(&self.path);
        receive_master(&stream, timeout)
    }
}

/// Receives the terminal master over `socket`.
///
/// # Errors
/// Fails if the peer closes the socket or nothing arrives within `timeout`.
fn receive_master(socket: impl AsFd, timeout: Duration) -> Result<OwnedFd> {
    wait_readable(socket.as_fd(), timeout)?;
    let mut name = [0; 64];
    let received = descriptors::receive(socket, &mut name, 1).map_err(ShimError::system("receive the terminal"))?;

    received.descriptors.into_iter().next().ok_or_else(|| {
        ShimError::system("receive the terminal")(std::io::Error::from(std::io::ErrorKind::UnexpectedEof))
    })
}

fn wait_readable(fd: std::os::fd::BorrowedFd<'_>, timeout: Duration) -> Result<()> {
    let mut poll = libc::pollfd { fd: fd.as_raw_fd(), events: libc::POLLIN, revents: 0 };
    let millis = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
    // SAFETY: the pointer refers to one valid pollfd.
    match unsafe { libc::poll(&raw mut poll, 1, millis) } {
        1 => Ok(()),
        0 => Err(ShimError::system("receive the terminal")(std::io::Error::from(std::io::ErrorKind::TimedOut))),
        _ => Err(ShimError::system("receive the terminal")(std::io::Error::last_os_error())),
    }
}

/// Sets the size of a terminal through its master.
///
/// # Errors
/// Fails if `master` is not a terminal.
pub fn resize(master: impl AsFd, size: TerminalSize) -> Result<()> {
    let size = Winsize { ws_row: size.rows, ws_col: size.cols, ws_xpixel: 0, ws_ypixel: 0 };
    tcsetwinsize(master, size).map_err(ShimError::system("resize the terminal"))
}
