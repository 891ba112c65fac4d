//! Creates a child of the caller in a container's namespaces and cgroup.
//!
//! One fork is usually enough. But a process cannot change its own PID namespace, and the caller could not return from
//! a user namespace. In those cases a helper enters the namespaces, forks the process as its sibling, and exits.

use std::convert::Infallible;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use nix::sched::CloneFlags;
use oci_spec::runtime::Process;
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal};

use crate::channel::Channel;
use crate::error::{Error, Result};
use crate::error_pipe::{self, ErrorPipe};
use crate::fork::{self, Forked};
use crate::namespaces::{self, Namespaces};
use crate::resources;

/// A frozen process does not die until the caller empties its cgroup.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// A process in a container. It is a child of the caller, and may not have executed its command yet.
pub struct Child {
    /// The PID as the caller sees it.
    pub pid: i32,
    pub pidfd: OwnedFd,
    /// The pseudo-terminal master, unless the process has no terminal or failed before it opened one.
    pub terminal: Option<OwnedFd>,
    pub error_pipe: ErrorPipe,
}

impl Child {
    /// Kills and reaps the process. Returns the error that it has reported, or else `error`.
    pub(crate) fn abort(mut self, error: Error) -> Error {
        let _ = pidfd_send_signal(&self.pidfd, Signal::KILL);
        if fork::exits_within(&self.pidfd, KILL_TIMEOUT).unwrap_or(false)
            && let Some(pid) = Pid::from_raw(self.pid)
        {
            fork::reap(pid);
        }
        self.error_pipe.explain(error)
    }
}

/// The new process's connections to the caller.
pub struct Parent {
    pub channel: Channel,
    /// The write end of the error pipe.
    pub errors: OwnedFd,
}

impl Parent {
    /// Runs `work` in a forked process. Neither an error nor a panic returns into the caller's code.
    fn report(&self, work: impl FnOnce() -> Result<Infallible>) -> ! {
        let Err(error) = catch_unwind(AssertUnwindSafe(work)).unwrap_or(Err(Error::Exited));
        error_pipe::report(&self.errors, &error);
        fork::exit(error.class().exit_code())
    }
}

/// The code of the new process, which ends in execve(2) unless it fails.
type Body<'a> = &'a dyn Fn(&Parent) -> Result<Infallible>;

/// Where to create a process.
pub struct Spawn<'a> {
    pub namespaces: &'a Namespaces,
    pub cgroup: cgroup::Entry,
    pub process: &'a Process,
    /// The CPUs on which the process runs until it is in the cgroup.
    pub initial_cpus: Option<&'a str>,
}

impl Spawn<'_> {
    /// Runs `body` in the new process. Returns that process and the channel to it.
    pub fn run(&self, body: Body<'_>) -> Result<(Child, Channel)> {
        let (mut error_pipe, errors) = error_pipe::channel()?;
        let (ours, theirs) = Channel::pair()?;
        let parent = Parent { channel: theirs, errors };

        let needs_helper = self.namespaces.needs_helper();
        let forked = if needs_helper { self.fork_through_helper(&parent) } else { self.fork(CloneFlags::empty()) };

        let pid = match forked.map_err(|error| error_pipe.explain(error))? {
            Forked::Parent(pid) => pid,
            Forked::Child { is_in_cgroup } => parent.report(|| {
                // With this end closed, the process notices if the caller dies.
                drop(ours);
                if !needs_helper {
                    self.leave_host()?;
                }

                rustix::process::setsid().map_err(Error::system("create a session"))?;
                self.cgroup.join(is_in_cgroup)?;
                self.namespaces.enter_cgroup_namespace()?;
                body(&parent)
            }),
        };

        // The PID cannot be reused, because only this process can reap the child.
        let pidfd = pidfd_open(pid, PidfdFlags::empty()).inspect_err(|_| {
            let _ = kill_process(pid, Signal::KILL);
            fork::reap(pid);
        });
        let pidfd = pidfd.map_err(Error::system("open the new process"))?;
        Ok((Child { pid: pid.as_raw_nonzero().get(), pidfd, terminal: None, error_pipe }, ours))
    }

    /// Uses the caller's privileges for the last time, and joins the existing namespaces.
    fn leave_host(&self) -> Result<()> {
        resources::set_affinity(self.initial_cpus)?;
        resources::reserve(self.process)?;
        namespaces::set_dumpable(false)?;
        self.namespaces.join()
    }

    /// Forks into the new namespaces and, if possible, into the v2 cgroup.
    fn fork(&self, flags: CloneFlags) -> Result<Forked> {
        let flags = flags | self.namespaces.clone_flags();

        if let Some(directory) = self.cgroup.clone_target().filter(|_| self.initial_cpus.is_none()) {
            // SAFETY: the crate's caller has one thread, and the flags share nothing.
            let forked = unsafe { fork::fork_into(directory, flags) };
            // This fails if an outer seccomp filter denies clone3(2), or the cgroup has reached its PID limit.
            if let Ok(forked) = forked {
                return Ok(forked);
            }
        }

        // SAFETY: the crate's caller has one thread, and the flags share nothing.
        unsafe { fork::fork(flags) }.map_err(Error::system("create the container's process and namespaces"))
    }

    /// Returns in the caller and in the new process, but not in the helper.
    fn fork_through_helper(&self, parent: &Parent) -> Result<Forked> {
        let (mut reader, mut writer) = io::pipe().map_err(Error::system("create a pipe"))?;
        // SAFETY: the crate's caller has one thread.
        let forked = unsafe { fork::fork(CloneFlags::empty()) }.map_err(Error::system("fork"))?;

        if let Forked::Parent(helper) = forked {
            drop(writer);
            let mut pid = [0; 4];
            let received = reader.read_exact(&mut pid);
            fork::reap(helper);
            let pid = received.ok().and_then(|()| Pid::from_raw(i32::from_ne_bytes(pid)));
            return pid.map(Forked::Parent).ok_or(Error::Exited);
        }

        match self.leave_host().and_then(|()| self.fork(CloneFlags::CLONE_PARENT)) {
            Ok(child @ Forked::Child { .. }) => Ok(child),
            Ok(Forked::Parent(pid)) => {
                let _ = writer.write_all(&pid.as_raw_nonzero().get().to_ne_bytes());
                fork::exit(0)
            }
            Err(error) => parent.report(|| Err(error)),
        }
    }
}
