//! Creates processes with flags that fork(3) does not offer, and waits for them.
//!
//! glibc does not learn of these processes, so its cached thread ID is the parent's. They must not start threads or
//! pass `pthread_self()` to a function. Allocating, changing IDs and spawning commands do not depend on that ID.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sched::CloneFlags;
use rustix::process::{Pid, WaitOptions, waitpid};

use crate::error::{Error, Result};

/// From `linux/sched.h`. The constant in the `libc` crate overflows its type.
const CLONE_INTO_CGROUP: u64 = 1 << 33;

/// The side of a fork on which the code continues.
pub enum Forked {
    Parent(Pid),
    Child { is_in_cgroup: bool },
}

/// Forks with the `flags` of clone(2).
///
/// # Safety
/// The process must have only one thread, and `flags` must not share memory or descriptors.
pub unsafe fn fork(flags: CloneFlags) -> io::Result<Forked> {
    let flags = u64::from((flags.bits() | libc::SIGCHLD).cast_unsigned());
    // SAFETY: without a new stack, the child continues on a copy of this one.
    let result = unsafe { libc::syscall(libc::SYS_clone, flags, 0usize, 0usize, 0usize, 0usize) };
    side(result, false)
}

/// Forks into the cgroup v2 directory `cgroup`. This avoids the global lock that moving a process takes.
///
/// # Safety
/// The requirements of [`fork`] apply.
pub unsafe fn fork_into(cgroup: BorrowedFd<'_>, flags: CloneFlags) -> io::Result<Forked> {
    // SAFETY: the struct contains only integers.
    let mut args: libc::clone_args = unsafe { std::mem::zeroed() };
    args.flags = u64::from(flags.bits().cast_unsigned()) | CLONE_INTO_CGROUP;
    args.cgroup = cgroup.as_raw_fd().cast_unsigned().into();
    // A sibling inherits the signal, and clone3(2) rejects any other.
    if !flags.contains(CloneFlags::CLONE_PARENT) {
        args.exit_signal = libc::SIGCHLD.cast_unsigned().into();
    }

    // SAFETY: the kernel only reads `args`. Without a new stack, the child continues on a copy of this one.
    let result = unsafe { libc::syscall(libc::SYS_clone3, &raw const args, size_of::<libc::clone_args>()) };
    side(result, true)
}

fn side(result: libc::c_long, is_in_cgroup: bool) -> io::Result<Forked> {
    let pid = Errno::result(result)? as i32;
    Ok(Pid::from_raw(pid).map_or(Forked::Child { is_in_cgroup }, Forked::Parent))
}

/// Ends a forked process without running the destructors or exit handlers of its parent.
pub fn exit(code: u8) -> ! {
    // SAFETY: _exit(2) may be called at any time.
    unsafe { libc::_exit(code.into()) }
}

/// Waits until the child `pid` has exited, and discards its status.
pub fn reap(pid: Pid) {
    let _ = rustix::io::retry_on_intr(|| waitpid(Some(pid), WaitOptions::empty()));
}

/// Returns whether the process of `pidfd` has exited or does so within `timeout`.
///
/// # Errors
/// Returns the error of poll(2).
pub fn exits_within(pidfd: &impl AsFd, timeout: Duration) -> Result<bool> {
    let start = Instant::now();
    loop {
        let left = timeout.saturating_sub(start.elapsed());
        let wait = PollTimeout::try_from(left).unwrap_or(PollTimeout::MAX);
        match poll(&mut [PollFd::new(pidfd.as_fd(), PollFlags::POLLIN)], wait) {
            Ok(0) if left.is_zero() => return Ok(false),
            Ok(0) | Err(Errno::EINTR) => {}
            Ok(_) => return Ok(true),
            Err(errno) => return Err(Error::system("wait for the process")(errno)),
        }
    }
}
