//! Enforces the node lease, a time-limited permission from the cluster managers, for containers that require one. The
//! shim kills the container when the lease expires, even if the agent is not running.

use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::time::Duration;

use cgroup::members::Members;
use model::shim::{Lease, parse_lease};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::waitpid;
use nix::unistd::{ForkResult, Pid, fork, getpid, getppid};
use rustix::time::{
    ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, clock_gettime, timerfd_create,
    timerfd_settime,
};

use super::{Phase, Supervisor};
use crate::error::{Result, ShimError};

/// Interval at which an expired lease is checked again and SIGKILL is resent. The same interval applies if the lease
/// file could not be read because it was being replaced.
const RECHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Watches the lease that the container requires in order to run.
pub struct LeaseWatch {
    lease: Lease,
    /// A timerfd that fires when the lease may have expired. It uses the boot-time clock, so it also fires right after
    /// a suspend.
    timer: OwnedFd,
}

impl LeaseWatch {
    /// Starts watching `lease`.
    ///
    /// # Errors
    /// Fails if the process has run out of file descriptors.
    pub fn new(lease: Lease) -> Result<Self> {
        let timer = timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC);
        let timer = timer.map_err(ShimError::system("create a timer"))?;
        let watch = Self { lease, timer };
        watch.is_expired();
        Ok(watch)
    }

    pub fn raw_fd(&self) -> RawFd {
        self.timer.as_raw_fd()
    }

    /// Returns the time, on the boot-time clock, at which the container is killed unless the lease is renewed.
    fn expiry(&self) -> Duration {
        let text = std::fs::read_to_string(&self.lease.file).unwrap_or_default();
        parse_lease(&text).map_or(Duration::ZERO, |until| until + self.lease.grace)
    }

    fn arm_timer(&self, at: Duration) {
        // A zero value would disarm the timer.
        let at = at.max(Duration::from_nanos(1));
        let at = Timespec { tv_sec: at.as_secs().cast_signed(), tv_nsec: at.subsec_nanos().into() };
        let once = Itimerspec { it_interval: Timespec { tv_sec: 0, tv_nsec: 0 }, it_value: at };
        // The call can only fail on out-of-range arguments, and these are in range.
        let _ = timerfd_settime(&self.timer, TimerfdTimerFlags::ABSTIME, &once);
    }

    /// Returns whether the lease has expired, and arms the timer for the next check.
    pub fn is_expired(&self) -> bool {
        let now = now();
        let end = self.expiry();
        self.arm_timer(if end > now { end } else { now + RECHECK_INTERVAL });
        end <= now
    }

    /// Forks a process that kills `members` if the lease expires while the shim is blocked.
    pub fn guard(&self, members: &Members) -> Result<LeaseGuard> {
        let shim = getpid();
        // SAFETY: the shim has one thread.
        let forked = unsafe { fork() }.map_err(ShimError::system("fork"))?;
        if let ForkResult::Parent { child } = forked {
            return Ok(LeaseGuard(child));
        }

        while getppid() == shim {
            if self.expiry() <= now() {
                members.send_kill();
            }
            std::thread::sleep(RECHECK_INTERVAL);
        }
        // SAFETY: _exit(2) may be called at any time.
        unsafe { libc::_exit(0) }
    }
}

/// A child process that enforces the lease until this is dropped.
pub struct LeaseGuard(Pid);

impl Drop for LeaseGuard {
    fn drop(&mut self) {
        let _ = kill(self.0, Signal::SIGKILL);
        let _ = waitpid(self.0, None);
    }
}

fn now() -> Duration {
    let boot = clock_gettime(ClockId::Boottime);
    Duration::new(boot.tv_sec.cast_unsigned(), u32::try_from(boot.tv_nsec).unwrap_or_default())
}

impl Supervisor {
    /// Handles the lease timer by killing the container if the lease has expired.
    pub(super) fn enforce_lease(&mut self) {
        if !self.lease.as_ref().is_some_and(LeaseWatch::is_expired) || matches!(self.phase, Phase::Exited) {
            return;
        }
        // Kill first, because the log may be on a hung disk.
        let killed = self.kill(super::clients::Role::Control, libc::SIGKILL, true);
        self.log_warning("the node's lease has expired; killing the container");
        if let Err(error) = killed {
            self.log_warning(&error.to_string());
        }
    }
}
