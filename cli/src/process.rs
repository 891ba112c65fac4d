//! Signals and awaits processes that are not children of this one (pidfd_open(2)).

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use tokio::net::unix::pipe;

/// A process on this host.
pub struct Process {
    pub pid: i32,
    pidfd: pipe::Receiver,
}

impl Process {
    /// Returns `None` if there is no such process.
    pub fn open(pid: i32) -> Option<Self> {
        let pidfd = pidfd_open(Pid::from_raw(pid)?, PidfdFlags::empty()).ok()?;
        Some(Self { pid, pidfd: pipe::Receiver::from_owned_fd_unchecked(pidfd).ok()? })
    }

    /// Sends a signal, and returns whether that succeeded.
    pub fn signal(&self, signal: Signal) -> bool {
        pidfd_send_signal(&self.pidfd, signal).is_ok()
    }

    /// Waits for the exit, but not for the parent to reap the process.
    pub async fn exited(&self) {
        let _ = self.pidfd.readable().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn zombie_has_exited() {
        let mut child = std::process::Command::new("true").spawn().unwrap();
        Process::open(child.id().cast_signed()).unwrap().exited().await;
        assert!(child.wait().unwrap().success());
    }

    #[test]
    fn process_in_another_namespace_is_not_awaited() {
        assert!(Process::open(0).is_none());
    }
}
