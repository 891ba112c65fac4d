//! The pipe at which a created container waits until it is started.

use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::path::Path;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{CWD, FileType, Mode, OFlags, mknodat, open};
use rustix::io::{Errno, read, retry_on_intr, write};

use crate::error::{Error, Result};

/// The container's end of the pipe. execve(2) closes it.
pub struct Gate(OwnedFd);

/// The end of the pipe that starts the container.
pub struct Starter(OwnedFd);

impl Gate {
    /// Creates a gate for a caller that stays alive. The container exits if the [`Starter`] is dropped unused.
    ///
    /// # Errors
    /// Fails if the process has too many open files.
    pub fn pipe() -> Result<(Self, Starter)> {
        let (reader, writer) = std::io::pipe().map_err(Error::system("create a pipe"))?;
        Ok((Self(reader.into()), Starter(writer.into())))
    }

    /// Creates a FIFO at `path`, which another process can pass to [`Starter::open`].
    ///
    /// # Errors
    /// Fails if `path` exists or cannot be created.
    pub fn fifo(path: &Path) -> Result<Self> {
        mknodat(CWD, path, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).map_err(Error::io("create", path))?;
        // As a writer itself, the container sees no end of file when an unused starter is closed.
        open(path, OFlags::RDWR | OFlags::CLOEXEC, Mode::empty()).map(Self).map_err(Error::io("open", path))
    }

    pub(crate) fn wait(&self) -> Result<()> {
        match retry_on_intr(|| read(&self.0, &mut [0u8; 1])) {
            Ok(1) => Ok(()),
            result => Err(Error::system("wait for the start")(result.err().unwrap_or(Errno::PIPE))),
        }
    }
}

impl AsRawFd for Gate {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}

impl Starter {
    /// Opens the FIFO of a created container without starting it. Returns `None` if no process waits there.
    ///
    /// # Errors
    /// Fails if the FIFO exists but cannot be opened.
    pub fn open(fifo: &Path) -> Result<Option<Self>> {
        match open(fifo, OFlags::WRONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty()) {
            Err(Errno::NXIO | Errno::NOENT) => Ok(None),
            opened => opened.map(Self).map(Some).map_err(Error::io("open", fifo)),
        }
    }

    /// Lets the container run its `startContainer` hooks and its command.
    ///
    /// # Errors
    /// Fails if its process has exited.
    pub fn start(&self) -> Result<()> {
        write(&self.0, &[0]).map(drop).map_err(|_| Error::Exited)
    }

    /// Blocks until the process has executed its command or exited.
    ///
    /// # Errors
    /// Returns the error of poll(2).
    pub fn wait(self) -> Result<()> {
        // A pipe without readers reports POLLERR, which need not be requested.
        let mut pipe = [PollFd::new(&self.0, PollFlags::empty())];
        retry_on_intr(|| poll(&mut pipe, None)).map(drop).map_err(Error::system("wait for the container's command"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fifo_can_be_opened_only_while_a_process_waits() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("gate");
        let gate = Gate::fifo(&path).unwrap();

        let starter = Starter::open(&path).unwrap().unwrap();
        starter.start().unwrap();
        gate.wait().unwrap();
        drop(gate);

        starter.wait().unwrap();
        assert!(Starter::open(&path).unwrap().is_none());
    }

    #[test]
    fn dropped_starter_does_not_start_the_container() {
        let (gate, starter) = Gate::pipe().unwrap();
        drop(starter);
        assert!(gate.wait().is_err());
    }
}
