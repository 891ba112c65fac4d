//! Starts an additional process in a running container (exec).
//!
//! libcontainer's own exec implementation (the "tenant builder") is not used: it omits the container's seccomp filter,
//! needs a socket and an intermediate process per exec, and blocks while it reads errors. This module forks, joins the
//! cgroups, enters the namespaces through the init process's pidfd, sets credentials, loads the filter and calls exec.

use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::path::PathBuf;

use libcontainer::syscall::syscall::create_syscall;
use libcontainer::{apparmor, tty};
use model::shim::TerminalSize;
use nix::sched::{CloneFlags, setns};
use nix::unistd::{ForkResult, Gid, Uid, fork};
use oci_spec::runtime::Process;
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, fcntl_setfl, openat2};
use rustix::process::{Pid, PidfdFlags, pidfd_open};

use super::ProcessIo;
use super::command::execute;
use super::confine::{LaunchError, confine, launch_error, set_identity};
use super::descriptors::close_all_except;
use super::seccomp::Filter;
use crate::error::{Result, ShimError};
use crate::error_pipe;
use crate::file_kind::is_null_device;

/// The parameters for starting a process in a running container.
pub struct ExecLauncher<'a> {
    /// The host PID of the container's init process.
    pub init_pid: i32,
    /// The namespaces listed in the container's configuration.
    pub namespaces: CloneFlags,
    /// The files through which the process joins the container's cgroups.
    pub join_files: Vec<PathBuf>,
    /// The command, user and other process settings.
    pub process: &'a Process,
    /// The container's seccomp filter.
    pub seccomp: Option<&'a Filter>,
    /// The initial terminal size, set before the command starts.
    pub terminal_size: Option<TerminalSize>,
    /// The write end of the error pipe.
    pub error_pipe: RawFd,
}

/// The standard streams as the forked child receives them.
enum ChildIo {
    Streams([OwnedFd; 3]),
    Console(OwnedFd),
}

impl ExecLauncher<'_> {
    /// Forks the process. Returns its host PID and, if it has a terminal, the socket on which the pseudo-terminal
    /// master will arrive.
    ///
    /// # Errors
    /// Fails if the container has exited or a system call fails.
    pub fn spawn(&self, io: ProcessIo) -> Result<(i32, Option<OwnedFd>)> {
        let init = Pid::from_raw(self.init_pid).ok_or(ShimError::WrongState { action: "exec", state: "stopped" })?;
        let pidfd = pidfd_open(init, PidfdFlags::empty()).map_err(ShimError::system("open the container's process"))?;
        let (io, console) = match io {
            ProcessIo::Streams { stdin, stdout, stderr } => (ChildIo::Streams([stdin, stdout, stderr]), None),
            ProcessIo::Terminal => {
                let (ours, theirs) =
                    std::os::unix::net::UnixStream::pair().map_err(ShimError::system("create a socket pair"))?;
                (ChildIo::Console(theirs.into()), Some(ours.into()))
            }
        };

        let shim_pid_ns =
            std::fs::File::open("/proc/self/ns/pid").map_err(ShimError::io("open", "/proc/self/ns/pid"))?;
        let has_pid_ns = self.namespaces.contains(CloneFlags::CLONE_NEWPID);
        if has_pid_ns {
            // This only affects children that are forked afterwards.
            setns(pidfd.as_fd(), CloneFlags::CLONE_NEWPID).map_err(ShimError::system("enter the PID namespace"))?;
        }

        // SAFETY: the shim is single-threaded, so the child may allocate and is not limited to async-signal-safe calls.
        let forked = unsafe { fork() };
        if let Ok(ForkResult::Child) = forked {
            let code = self.run_child(&pidfd, io);
            // SAFETY: _exit(2) terminates the child without running the shim's destructors.
            unsafe { libc::_exit(i32::from(code)) }
        }

        let back = if has_pid_ns { setns(&shim_pid_ns, CloneFlags::CLONE_NEWPID) } else { Ok(()) };
        let pid = match forked.map_err(ShimError::system("fork"))? {
            ForkResult::Parent { child } => child.as_raw(),
            ForkResult::Child => 0,
        };

        if let Err(errno) = back {
            crate::cgroup::send_signal(pid, libc::SIGKILL);
            return Err(ShimError::system("return to the PID namespace")(errno));
        }
        Ok((pid, console))
    }

    fn run_child(&self, pidfd: &OwnedFd, io: ChildIo) -> u8 {
        match self.prepare(pidfd, io) {
            Ok(()) => execute(self.process, self.error_pipe),
            Err((class, message)) => {
                error_pipe::fail(self.error_pipe, class, &message);
                class.exit_code()
            }
        }
    }

    fn prepare(&self, pidfd: &OwnedFd, io: ChildIo) -> Result<(), LaunchError> {
        for file in &self.join_files {
            // Writing "0" moves the calling process (cgroups(7)).
            let entered = std::fs::write(file, "0").or_else(|error| match error.raw_os_error() {
                // The container has created child cgroups, as systemd does, so its top cgroup cannot hold processes.
                // Join the cgroup of the init process instead.
                Some(libc::EBUSY) => std::fs::write(crate::cgroup::procs_file_of(self.init_pid)?, "0"),
                _ => Err(error),
            });
            entered.map_err(|error| launch_error("enter cgroup", &format!("{}: {error}", file.display())))?;
        }

        if let Some(score) = self.process.oom_score_adj() {
            // Use the container's OOM score. The inherited score would give this process the shim's stronger protection
            // from the OOM killer.
            crate::daemonize::set_oom_score_adj(score.into());
        }

        let syscall = create_syscall();
        nix::unistd::setsid().map_err(|errno| launch_error("create a session", &errno))?;
        for rlimit in self.process.rlimits().iter().flatten() {
            syscall.set_rlimit(rlimit).map_err(|error| launch_error(&format!("set {}", rlimit.typ()), &error))?;
        }

        let others = self.namespaces - CloneFlags::CLONE_NEWPID;
        if !others.is_empty() {
            setns(pidfd.as_fd(), others).map_err(|errno| launch_error("enter the container's namespaces", &errno))?;
        }

        if others.contains(CloneFlags::CLONE_NEWUSER) {
            // The process has no mapped IDs in the user namespace until it sets them.
            set_identity(&[], Uid::from_raw(0), Gid::from_raw(0))
                .map_err(|errno| launch_error("become the container's root", &errno))?;
        }

        if let Some(profile) = self.process.apparmor_profile() {
            apparmor::apply_profile(profile).map_err(|error| launch_error("apply the AppArmor profile", &error))?;
        }

        // The container controls /dev/ptmx, so the host's descriptors must be closed before a terminal is opened.
        let streams = match &io {
            ChildIo::Streams(streams) => streams.as_slice(),
            ChildIo::Console(socket) => std::slice::from_ref(socket),
        };
        let keep: Vec<RawFd> = streams.iter().map(AsRawFd::as_raw_fd).chain([self.error_pipe]).collect();

        // SAFETY: this fork executes its command or exits, and uses no other descriptor until then.
        unsafe { close_all_except(&keep) }.map_err(|error| launch_error("close file descriptors", &error))?;
        match io {
            ChildIo::Streams(mut streams) => {
                if is_null_device(&streams[0]) {
                    streams[0] = empty_input().map_err(|error| launch_error("set up standard input", &error))?;
                }
                for (stream, fd) in streams.iter().zip(0..) {
                    // SAFETY: dup2(2) replaces a standard descriptor of this fork, which no Rust object owns.
                    if unsafe { libc::dup2(stream.as_raw_fd(), fd) } < 0 {
                        return Err(launch_error("set up standard streams", &io::Error::last_os_error()));
                    }
                }
            }
            ChildIo::Console(socket) => {
                use std::os::fd::IntoRawFd;
                tty::setup_console(syscall.as_ref(), socket.into_raw_fd(), false)
                    .map_err(|error| launch_error("set up a terminal", &error))?;
                if let Some(size) = self.terminal_size {
                    crate::terminal::resize(std::io::stdin(), size)
                        .map_err(|error| launch_error("set the terminal size", &error))?;
                }
            }
        }

        if self.process.no_new_privileges() == Some(true) {
            nix::sys::prctl::set_no_new_privs().map_err(|errno| launch_error("set no_new_privs", &errno))?;
        }

        // SAFETY: this fork executes its command or exits, and uses no descriptor except the error pipe until then.
        unsafe { confine(self.process, self.seccomp, &[self.error_pipe]) }
    }
}

/// Opens an empty standard input: the container's null device, or an empty pipe if the container has replaced that
/// device.
///
/// The host's `/dev/null` is not used, because root in the container could change its mode and owner through
/// `/proc/self/fd/0`.
fn empty_input() -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    match openat2(CWD, "/dev/null", flags, Mode::empty(), ResolveFlags::NO_SYMLINKS) {
        Ok(null) if is_null_device(&null) => {
            fcntl_setfl(&null, OFlags::empty())?;
            Ok(null)
        }
        _ => Ok(io::pipe()?.0.into()),
    }
}
