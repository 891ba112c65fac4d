//! Starts an additional process in a container.

use std::convert::Infallible;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::path::Path;
use std::time::Duration;

use oci_spec::runtime::{LinuxNamespace, LinuxPersonality, Process};

use crate::command::Command;
use crate::confine::confine;
use crate::error::{Error, Result};
use crate::namespaces::Namespaces;
use crate::options::ProcessOptions;
use crate::rootfs::Rootfs;
use crate::spawn::{Child, Parent, Spawn};
use crate::terminal::Terminal;
use crate::{config, descriptors, fork, identity, resources, user_database};

/// The container can stop the new process with a signal, which must not block the caller for ever.
const TERMINAL_TIMEOUT: Duration = Duration::from_secs(15);

/// The container that a process joins.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    /// The PID of the init process, as the caller sees it.
    pub init_pid: i32,
    /// A pidfd of the init process.
    pub init: BorrowedFd<'a>,
    /// The container's `linux.namespaces`.
    pub namespaces: &'a [LinuxNamespace],
    /// The container's `linux.personality`.
    pub personality: Option<&'a LinuxPersonality>,
}

/// Starts `process` in the namespaces of `target`. Does not wait until the command runs: [`Child::error_pipe`] reports
/// that.
///
/// # Errors
/// Fails if `process` is invalid, the container has exited, or the process or its terminal cannot be created.
pub fn exec(target: Target<'_>, process: &Process, options: ProcessOptions<'_>) -> Result<Child> {
    config::check_process(process)?;
    descriptors::check_preserved(options.preserved_fds)?;

    let namespaces = Namespaces::of_process(target.init_pid, target.namespaces)?;
    let root = Rootfs::open(Path::new(&format!("/proc/{}/root", target.init_pid)))?;
    // If the process still lives, its PID was not reused while these were opened.
    if fork::exits_within(&target.init, Duration::ZERO)? {
        return Err(Error::Exited);
    }

    let env = user_database::environment(process, &root);
    options.stdio.give_to(process, &namespaces, target.init_pid)?;

    let affinity = process.exec_cpu_affinity().as_ref();
    let run = |parent: &Parent| -> Result<Infallible> {
        resources::set_affinity(affinity.and_then(|cpus| cpus.cpu_affinity_final().as_deref()))?;
        identity::become_root(&namespaces)?;
        if process.terminal() == Some(true) {
            Terminal::open(&Rootfs::open(Path::new("/"))?, process)?.attach(&parent.channel)?;
        }
        resources::set_personality(target.personality)?;

        // SAFETY: this closure owns no descriptor. Its caller uses only the error pipe, and never returns.
        let pending_filter = unsafe { confine(process, &options, &[parent.errors.as_raw_fd()]) }?;
        let command = Command::find(process, &env)?;

        pending_filter.load()?;
        command.execute()
    };
    let spawn = Spawn {
        namespaces: &namespaces,
        cgroup: options.cgroup.entry_beside(target.init_pid)?,
        process,
        initial_cpus: affinity.and_then(|cpus| cpus.initial().as_deref()),
    };
    let (mut child, channel) = spawn.run(&run)?;

    if process.terminal() == Some(true) {
        match channel.set_timeout(Some(TERMINAL_TIMEOUT)).and_then(|()| channel.receive_descriptor()) {
            Ok(master) => child.terminal = Some(master),
            // The error pipe has the reason.
            Err(Error::Exited) => {}
            Err(error) => return Err(child.abort(error)),
        }
    }
    Ok(child)
}
