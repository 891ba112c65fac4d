//! Creates a pseudo-terminal in the container's devpts (pty(7)).

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use oci_spec::runtime::Process;
use rustix::fs::{FileType, Mode, OFlags, ResolveFlags, Uid, fchown, fcntl_setfl, makedev, openat2};
use rustix::io::Errno;
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, unlockpt};
use rustix::stdio::{dup2_stderr, dup2_stdin, dup2_stdout};
use rustix::termios::{Winsize, tcsetwinsize};

use crate::channel::Channel;
use crate::error::{Error, Result};
use crate::file_kind::is_device;
use crate::rootfs::Rootfs;

/// Both sides of a pseudo-terminal.
pub struct Terminal {
    master: OwnedFd,
    peer: OwnedFd,
}

impl Terminal {
    /// Creates a terminal with the size and the user of `process`.
    pub fn open(root: &Rootfs, process: &Process) -> Result<Self> {
        let terminal = Self::allocate(root).map_err(Error::Terminal)?;

        if let Some(size) = process.console_size() {
            let clamp = |cells: u64| u16::try_from(cells).unwrap_or(u16::MAX);
            let size =
                Winsize { ws_row: clamp(size.height()), ws_col: clamp(size.width()), ws_xpixel: 0, ws_ypixel: 0 };
            tcsetwinsize(&terminal.master, size).map_err(Error::system("set the terminal size"))?;
        }

        // This lets the process reopen the terminal. The group stays `tty`.
        match fchown(&terminal.peer, Some(Uid::from_raw(process.user().uid())), None) {
            Ok(()) | Err(Errno::ROFS) => Ok(terminal),
            Err(errno) => Err(Error::system("set the owner of the terminal")(errno)),
        }
    }

    /// The container controls `/dev`, so the master is verified and the peer is not opened by path (CVE-2025-52565).
    fn allocate(root: &Rootfs) -> io::Result<Self> {
        let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let master =
            openat2(root, "dev/ptmx", flags, Mode::empty(), ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS)?;
        if !is_device(&master, FileType::CharacterDevice, makedev(5, 2)) {
            return Err(io::Error::other("it is not the terminal multiplexer"));
        }

        fcntl_setfl(&master, OFlags::empty())?;
        unlockpt(&master)?;
        let peer = ioctl_tiocgptpeer(&master, OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?;
        Ok(Self { master, peer })
    }

    /// Returns the container's side.
    pub fn peer(&self) -> &OwnedFd {
        &self.peer
    }

    /// Makes this the controlling terminal and the standard streams of the process, and sends the master to the caller.
    pub fn attach(self, channel: &Channel) -> Result<()> {
        rustix::process::ioctl_tiocsctty(&self.peer)
            .and_then(|()| dup2_stdin(&self.peer))
            .and_then(|()| dup2_stdout(&self.peer))
            .and_then(|()| dup2_stderr(&self.peer))
            .map_err(Error::system("attach the terminal"))?;
        channel.send_descriptor(self.master.as_fd())
    }
}
