//! Refers to processes in ways that are safe against the reuse of PIDs.

use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::time::Duration;
use std::{fs, io};

use runtime::exits_within;
use rustix::io::{Errno, retry_on_intr};
use rustix::process::{Pid, PidfdFlags, WaitId, WaitIdOptions, pidfd_open, waitid};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};

/// Identifies one process among all that ever had its PID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub pid: i32,
    start_ticks: u64,
    boot_id: String,
}

impl Identity {
    /// Identifies the process that has `pid` now.
    pub fn of(pid: i32) -> io::Result<Self> {
        let process = sys::process::Process::read(pid).ok_or(Errno::SRCH)?;
        Ok(Self { pid, start_ticks: process.started, boot_id: boot_id()? })
    }

    /// Returns a pidfd, or `None` if the process has exited.
    pub fn open(&self) -> Result<Option<OwnedFd>> {
        let Some(pid) = Pid::from_raw(self.pid.max(0)) else { return Ok(None) };
        let pidfd = match pidfd_open(pid, PidfdFlags::empty()) {
            // The last two mean that a thread has the number now.
            Err(Errno::SRCH | Errno::INVAL | Errno::NOENT) => return Ok(None),
            opened => opened.map_err(Error::system("open the container's process"))?,
        };

        // If the process still lives after this read, the result describes it.
        let current = Self::of(self.pid);
        if exits_within(&pidfd, Duration::ZERO)? {
            return Ok(None);
        }
        Ok((current.map_err(Error::system("inspect the container's process"))? == *self).then_some(pidfd))
    }
}

/// Returns the random ID of the current boot.
pub fn boot_id() -> io::Result<String> {
    Ok(fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

/// Sends a signal, unless the process is gone. rustix accepts neither 0 nor real-time signals.
pub fn signal(pidfd: &OwnedFd, signal: i32) -> Result<()> {
    let info = std::ptr::null::<libc::siginfo_t>();
    // SAFETY: pidfd_send_signal(2) accepts a null pointer, and takes no other.
    let result = unsafe { libc::syscall(libc::SYS_pidfd_send_signal, pidfd.as_raw_fd(), signal, info, 0) };

    match nix::errno::Errno::result(result) {
        Ok(_) | Err(nix::errno::Errno::ESRCH) => Ok(()),
        Err(errno) => Err(Error::system("signal the process")(errno)),
    }
}

/// Waits for a child, and returns its exit code or 128 plus the signal that killed it.
pub fn reap(pidfd: &OwnedFd) -> Result<u8> {
    let status = retry_on_intr(|| waitid(WaitId::PidFd(pidfd.as_fd()), WaitIdOptions::EXITED));
    let status = status.map_err(Error::system("wait for the process"))?;

    let code = status.and_then(|it| it.exit_status().or(it.terminating_signal().map(|signal| 128 + signal)));
    Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_process_with_the_same_pid_is_not_opened() {
        let own = Identity::of(std::process::id().cast_signed()).unwrap();
        assert!(own.open().unwrap().is_some());
        assert!(Identity { start_ticks: own.start_ticks + 1, ..own.clone() }.open().unwrap().is_none());
        assert!(Identity { boot_id: "earlier".into(), ..own }.open().unwrap().is_none());
    }
}
