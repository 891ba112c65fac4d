//! Drops the privileges of a process inside a container's namespaces, so that it can safely access the image's paths
//! and binaries.
//!
//! The init process and every exec use [`confine`], so the order of the steps is defined in one place (ADR 44).

use std::os::fd::RawFd;

use libcontainer::capabilities;
use libcontainer::syscall::syscall::create_syscall;
use model::shim::ErrorClass;
use nix::errno::Errno;
use nix::unistd::{Gid, Uid, chdir};
use oci_spec::runtime::Process;

use super::descriptors::close_all_except;
use super::seccomp::Filter;
use crate::file_kind::{DEVPTS, is_on_fs};

/// The reason why a process cannot execute its command, as written to the error pipe.
pub type LaunchError = (ErrorClass, String);

/// Closes the host's descriptors, enters the working directory, and applies the user, capabilities, SELinux label and
/// seccomp filter of `process`. Only the standard streams and `keep`, which must be pipes or sockets, stay open.
///
/// # Errors
/// Returns the step that failed. The process must then exit.
///
/// # Safety
/// The requirements of [`close_all_except`] apply.
pub unsafe fn confine(process: &Process, filter: Option<&Filter>, keep: &[RawFd]) -> Result<(), LaunchError> {
    if let Some(label) = process.selinux_label() {
        crate::selinux::set_exec_label(label)
            .map_err(|error| launch_error(&format!("set SELinux label {label}"), &error))?;
    }

    // SAFETY: guaranteed by the caller.
    unsafe { close_all_except(keep) }.map_err(|error| launch_error("close file descriptors", &error))?;
    let user = process.user();
    let cwd = process.cwd();
    if process.terminal() == Some(true) {
        chown_terminal(user.uid()).map_err(|errno| launch_error("set the owner of the terminal", &errno.desc()))?;
    }
    if let Some(umask) = user.umask() {
        nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(umask));
    }

    // Try as root first and as the user later. Root can enter directories that the user cannot, and on network file
    // systems the reverse can be true.
    let entered = chdir(cwd);
    let groups: Vec<Gid> = user.additional_gids().iter().flatten().map(|gid| Gid::from_raw(*gid)).collect();
    set_identity(&groups, Uid::from_raw(user.uid()), Gid::from_raw(user.gid()))
        .map_err(|errno| launch_error("set user and groups", &errno))?;

    let syscall = create_syscall();
    capabilities::reset_effective(syscall.as_ref()).map_err(|error| launch_error("reset capabilities", &error))?;
    // Without no_new_privs, the seccomp filter must be loaded before capabilities are dropped. With no_new_privs, load
    // it as late as possible.
    let (early, late) = if process.no_new_privileges() == Some(true) { (None, filter) } else { (filter, None) };
    load_filter(early)?;

    if let Some(caps) = process.capabilities() {
        capabilities::drop_privileges(caps, syscall.as_ref())
            .map_err(|error| launch_error("set capabilities", &error))?;
    }

    if entered.is_err() {
        chdir(cwd).map_err(|errno| bad_cwd(process, errno.desc()))?;
    }

    check_working_directory(process)?;
    load_filter(late)
}

/// Enters the working directory again if its mount has been replaced since [`confine`], as the `binds` module does.
///
/// # Errors
/// Fails if the directory cannot be entered or is outside the root directory.
pub fn reenter_working_directory(process: &Process) -> Result<(), LaunchError> {
    // The seccomp filter may deny getcwd(2).
    if cwd_is_inside_root().unwrap_or(true) {
        return Ok(());
    }
    chdir(process.cwd()).map_err(|errno| bad_cwd(process, errno.desc()))?;
    check_working_directory(process)
}

/// In a shared PID namespace, /proc/PID/root and /proc/PID/cwd of other processes can point outside the rootfs.
fn check_working_directory(process: &Process) -> Result<(), LaunchError> {
    match cwd_is_inside_root() {
        Ok(true) => Ok(()),
        Ok(false) => Err(bad_cwd(process, "it is outside the container's root file system")),
        Err(errno) => Err(bad_cwd(process, errno.desc())),
    }
}

fn bad_cwd(process: &Process, reason: &str) -> LaunchError {
    (ErrorClass::BadWorkingDirectory, format!("cannot enter working directory {}: {reason}", process.cwd().display()))
}

/// Gives the terminal on standard input to `uid`, so that the process can reopen it. The group stays `tty`.
fn chown_terminal(uid: u32) -> nix::Result<()> {
    let terminal = std::io::stdin();
    // The container controls /dev/ptmx, so an exec may have opened something else.
    if !is_on_fs(&terminal, DEVPTS) {
        return Ok(());
    }
    match rustix::fs::fchown(&terminal, Some(rustix::fs::Uid::from_raw(uid)), None) {
        Ok(()) | Err(rustix::io::Errno::ROFS) => Ok(()),
        Err(errno) => Err(Errno::from_raw(errno.raw_os_error())),
    }
}

/// Returns whether the working directory is inside the root directory.
///
/// Uses the raw system call, which prefixes a directory outside the root with "(unreachable)". glibc's getcwd(3) hides
/// that result and computes a path by walking `..`, which can succeed.
fn cwd_is_inside_root() -> nix::Result<bool> {
    let mut path = [0u8; libc::PATH_MAX as usize];
    // SAFETY: getcwd(2) writes at most `path.len()` bytes to `path`.
    Errno::result(unsafe { libc::syscall(libc::SYS_getcwd, path.as_mut_ptr(), path.len()) })?;
    Ok(path[0] == b'/')
}

fn load_filter(filter: Option<&Filter>) -> Result<(), LaunchError> {
    let Some(filter) = filter else { return Ok(()) };
    filter.load().map_err(|error| launch_error("load the seccomp filter", &error))
}

/// Changes the user and groups but keeps the permitted capabilities, which the caller then reduces to the container's
/// set.
///
/// # Errors
/// Fails if an ID is not mapped in the user namespace, or there are too many groups.
pub fn set_identity(groups: &[Gid], uid: Uid, gid: Gid) -> nix::Result<()> {
    nix::unistd::setgroups(groups)?;
    nix::sys::prctl::set_keepcaps(true)?;
    nix::unistd::setresgid(gid, gid, gid)?;
    nix::unistd::setresuid(uid, uid, uid)?;
    // Changing IDs resets the dumpable flag to fs.suid_dumpable. The container must not trace this process
    // (CVE-2016-9962).
    nix::sys::prctl::set_dumpable(false)?;
    nix::sys::prctl::set_keepcaps(false)
}

/// Builds the error for a failed step. `action` is a verb phrase that follows "cannot".
pub fn launch_error(action: &str, error: &dyn std::fmt::Display) -> LaunchError {
    (ErrorClass::Runtime, format!("cannot {action}: {error}"))
}
