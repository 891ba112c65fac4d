//! Drops the privileges of a process inside a container's root, so that it can safely access the image's paths and
//! binaries.
//!
//! The init process and every exec use [`confine`], so the order of the steps is defined in one place.

use std::io;
use std::os::fd::RawFd;
use std::path::Path;

use nix::errno::Errno;
use nix::sys::signal::SigSet;
use oci_spec::runtime::Process;
use rustix::fs::Mode;
use rustix::process::{chdir, umask};

use crate::descriptors::close_all_except;
use crate::error::{Error, Result};
use crate::options::ProcessOptions;
use crate::seccomp::Filter;
use crate::{capabilities, identity, labels, resources};

/// The seccomp filter, if it still has to be loaded.
#[must_use]
pub struct PendingFilter<'a>(Option<&'a Filter>);

impl PendingFilter<'_> {
    /// Loads the filter. No code of the image may run before this.
    pub fn load(self) -> Result<()> {
        self.0.map_or(Ok(()), Filter::load).map_err(Error::system("load the seccomp filter"))
    }
}

/// Applies the settings of `process` to the calling process. Only the standard streams, the preserved descriptors and
/// `keep`, which must be pipes or sockets, stay open.
///
/// # Errors
/// Returns the step that failed. The process must then exit.
///
/// # Safety
/// The requirements of [`close_all_except`] apply.
pub unsafe fn confine<'a>(
    process: &Process,
    options: &ProcessOptions<'a>,
    keep: &[RawFd],
) -> Result<PendingFilter<'a>> {
    // Security modules. The labels take effect at execve(2).
    labels::apply_on_exec(process)?;

    // Everything that the command would otherwise inherit from the caller
    options.keyring.join(process.selinux_label().as_deref())?;
    if process.terminal() != Some(true) {
        options.stdio.install().map_err(Error::system("set up the standard streams"))?;
    }
    // SAFETY: guaranteed by the caller.
    unsafe { close_all_except(options.preserved_fds, keep) }.map_err(Error::system("close file descriptors"))?;
    reset_signal_dispositions();
    SigSet::empty().thread_set_mask().map_err(Error::system("unblock signals"))?;
    umask(Mode::from_raw_mode(process.user().umask().unwrap_or(0o022)));
    resources::apply(process)?;

    // Identity. Root can enter directories that the user cannot, and on network file systems the reverse can be true.
    let entered_as_root = chdir(process.cwd()).is_ok();
    identity::become_user(process.user())?;
    capabilities::restore_effective().map_err(Error::system("restore capabilities"))?;

    // The filter is loaded as late as possible. Without no_new_privs that is now, because it takes CAP_SYS_ADMIN.
    let mut filter = options.filter;
    if process.no_new_privileges() == Some(true) {
        nix::sys::prctl::set_no_new_privs().map_err(Error::system("set no_new_privs"))?;
    } else {
        PendingFilter(filter.take()).load()?;
    }

    // Capabilities
    capabilities::limit_to(process.capabilities().as_ref()).map_err(Error::system("set capabilities"))?;

    settle_in(process.cwd(), entered_as_root)
        .map_err(|source| Error::WorkingDirectory { path: process.cwd().display().to_string(), source })?;
    Ok(PendingFilter(filter))
}

/// Enters the working directory if necessary, and checks that it is inside the root. In a shared PID namespace,
/// `/proc/PID/root` of another process leads outside.
fn settle_in(directory: &Path, is_entered: bool) -> io::Result<()> {
    if !is_entered {
        chdir(directory)?;
    }

    // The system call prefixes a directory outside the root with "(unreachable)". glibc's getcwd(3) hides that result
    // and computes a path by walking `..`, which can succeed.
    let mut path = [0u8; libc::PATH_MAX as usize];
    // SAFETY: getcwd(2) writes at most `path.len()` bytes to `path`.
    Errno::result(unsafe { libc::syscall(libc::SYS_getcwd, path.as_mut_ptr(), path.len()) })?;
    if path[0] != b'/' {
        return Err(io::Error::other("it is outside the container's root file system"));
    }
    Ok(())
}

/// Resets every signal to its default disposition. An ignored signal would stay ignored across execve(2).
pub fn reset_signal_dispositions() {
    // An all-zero kernel `struct sigaction` means SIG_DFL. The raw system call is needed because glibc's sigaction(3)
    // rejects the two real-time signals that it reserves, which the parent may still have ignored.
    let default = [0u64; 4];
    for signal in 1..=64 {
        // SAFETY: the struct is valid for reads, and SIG_DFL installs no handler. The call fails harmlessly for SIGKILL
        // and SIGSTOP.
        unsafe { libc::syscall(libc::SYS_rt_sigaction, signal, default.as_ptr(), std::ptr::null::<u64>(), 8usize) };
    }
}
