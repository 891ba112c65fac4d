//! Prepares the shim process before it touches a container: a new session, default signal dispositions, a private mount
//! namespace and low allocator thresholds.

use std::fs::{self, File};
use std::os::fd::AsRawFd;

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{SigSet, SigmaskHow, Signal, sigprocmask};

use crate::error::{Result, ShimError};

/// Returns the signals that the shim blocks. The shim either reads them from a signalfd or must not be terminated by
/// them. Container processes clear the signal mask just before exec.
pub fn blocked_signals() -> SigSet {
    [
        Signal::SIGCHLD,
        Signal::SIGTERM,
        Signal::SIGINT,
        Signal::SIGHUP,
        Signal::SIGQUIT,
        Signal::SIGPIPE,
        Signal::SIGUSR1,
        Signal::SIGUSR2,
        Signal::SIGALRM,
        Signal::SIGURG,
    ]
    .into_iter()
    .collect()
}

/// Resets every signal to its default disposition and blocks [`blocked_signals`]. Without the reset, external runtimes
/// would inherit ignored signals: Rust ignores SIGPIPE, and the daemon may ignore others.
pub fn reset_signals() -> Result<()> {
    runtime::reset_signal_dispositions();
    sigprocmask(SigmaskHow::SIG_SETMASK, Some(&blocked_signals()), None).map_err(ShimError::system("block signals"))
}

/// Starts a new session, becomes a subreaper and enters a new mount namespace that still receives the host's later
/// mounts and unmounts. Requires root.
pub fn detach_from_parent() -> Result<()> {
    // setsid(2) fails if the process already leads a session, which is fine.
    let _ = rustix::process::setsid();
    nix::sys::prctl::set_child_subreaper(true).map_err(ShimError::system("become subreaper"))?;

    // Processes in a container that the shim joins must not be able to trace the shim or open its file descriptors.
    nix::sys::prctl::set_dumpable(false).map_err(ShimError::system("clear the dumpable flag"))?;
    // Reset the supplementary groups and the umask, so that a container does not inherit them from the daemon.
    nix::unistd::setgroups(&[]).map_err(ShimError::system("drop supplementary groups"))?;
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o022));
    unshare(CloneFlags::CLONE_NEWNS).map_err(ShimError::system("create a mount namespace"))?;

    let propagation = MsFlags::MS_REC | MsFlags::MS_SLAVE;
    mount(None::<&str>, "/", None::<&str>, propagation, None::<&str>)
        .map_err(ShimError::system("make mounts private"))?;
    std::env::set_current_dir("/").map_err(ShimError::io("enter", "/"))
}

/// Redirects standard input and standard error to `/dev/null`, so that the daemon's files and pipes are not kept open.
/// Standard output is redirected by [`detach_stdout`] once the shim has written its startup report to the daemon.
pub fn detach_stdio() -> Result<()> {
    let null = File::options().read(true).write(true).open("/dev/null").map_err(ShimError::io("open", "/dev/null"))?;
    for fd in [0, 2] {
        duplicate(&null, fd)?;
    }
    // Descriptors leaked by the daemon would otherwise stay open for as long as the container runs.
    sys::descriptors::close_others_on_exec();
    Ok(())
}

/// Redirects standard output to `/dev/null`, so that the daemon reads end of file.
pub fn detach_stdout() -> Result<()> {
    let null = File::options().write(true).open("/dev/null").map_err(ShimError::io("open", "/dev/null"))?;
    duplicate(&null, 1)
}

fn duplicate(file: &File, fd: i32) -> Result<()> {
    // SAFETY: dup2(2) replaces one of the standard descriptors, which no Rust object owns.
    match unsafe { libc::dup2(file.as_raw_fd(), fd) } {
        -1 => Err(ShimError::system("redirect standard streams")(std::io::Error::last_os_error())),
        _ => Ok(()),
    }
}

/// Makes the allocator return large buffers to the kernel as soon as they are freed, because a shim is idle most of the
/// time.
pub fn tune_allocator() {
    // SAFETY: mallopt(3) only sets allocator parameters, and this process is single-threaded.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 32 * 1024);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 64 * 1024);
    }
}

/// Returns freed memory to the kernel.
pub fn trim_memory() {
    // SAFETY: malloc_trim(3) may be called at any time.
    unsafe { libc::malloc_trim(0) };
    trim_stack();
}

/// Discards the main thread's stack below the current frame. Creating a container needs far more than supervising it.
#[inline(never)]
fn trim_stack() {
    const BYTES: usize = 512 << 10;

    if rustix::thread::gettid() != rustix::process::getpid() {
        return;
    }

    let page = rustix::param::page_size();
    let frame = (&raw const page).addr();
    let end = frame - frame % page - page;
    // SAFETY: a whole page is left for this frame and the call, and the stack below it is unused. Linux maps nothing
    // else this close to the main thread's stack, and madvise(2) skips the unmapped part of the range.
    unsafe { libc::madvise((end - BYTES) as *mut libc::c_void, BYTES, libc::MADV_DONTNEED) };
}

/// Returns the shim's `oom_score_adj`.
#[must_use]
pub fn oom_score_adj() -> i64 {
    fs::read_to_string("/proc/self/oom_score_adj").ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
}

/// Returns whether the shim has `CAP_SYS_RESOURCE`.
#[must_use]
pub fn may_lower_oom_score() -> bool {
    rustix::thread::capabilities(None)
        .is_ok_and(|sets| sets.effective.contains(rustix::thread::CapabilitySet::SYS_RESOURCE))
}
