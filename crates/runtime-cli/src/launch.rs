//! The steps before and after launching a process that `create`, `run` and `exec` share.

use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;

use nix::sys::signal::{SigHandler, Signal};
use oci_spec::runtime::{BoxBuilder, Hook, Process, Spec};
use runtime::{Child, Filter};
use sys::fs::{AtomicFile, Durability};

use crate::args::LaunchArgs;
use crate::error::{Error, Result};
use crate::store::Store;
use crate::{foreground, process};

/// Checks that a terminal has exactly one receiver, and gives a terminal in the foreground the caller's size.
pub fn prepare(process: &mut Process, args: &LaunchArgs, detach: bool) -> Result<()> {
    let has_terminal = process.terminal() == Some(true);
    match (has_terminal && detach, args.console_socket.is_some()) {
        (true, false) => return Err(Error::Usage("a detached process with a terminal needs --console-socket")),
        (false, true) => return Err(Error::Usage("--console-socket needs a detached process with a terminal")),
        _ => {}
    }

    if has_terminal
        && !detach
        && let Some(size) = foreground::terminal_size()
    {
        process.set_console_size(BoxBuilder::default().height(size.ws_row).width(size.ws_col).build().ok());
    }

    // If the caller ignores this signal, the kernel would discard the exit codes of children.
    // SAFETY: SIG_DFL installs no handler.
    let reset = unsafe { nix::sys::signal::signal(Signal::SIGCHLD, SigHandler::SigDfl) };
    reset.map(drop).map_err(Error::system("reset SIGCHLD"))
}

/// Sets variables of the form `NAME=VALUE`, replacing those with the same name.
pub fn set_variables(process: &mut Process, variables: &[String]) {
    let environment = process.env_mut().get_or_insert_default();
    for variable in variables {
        environment.retain(|old| old.split('=').next() != variable.split('=').next());
        environment.push(variable.clone());
    }
}

/// Gives a hook without `env` the caller's environment, as runc does for hooks that run outside the container.
pub fn with_environment(hook: &Hook) -> Hook {
    let mut hook = hook.clone();
    if hook.env().is_none() {
        let variables = std::env::vars_os().map(|(name, value)| format!("{}={}", name.display(), value.display()));
        hook.set_env(Some(variables.collect()));
    }
    hook
}

/// Compiles the container's seccomp profile, if it has one.
pub fn filter(spec: &Spec, store: &Store) -> Result<Option<Filter>> {
    let profile = spec.linux().as_ref().and_then(|linux| linux.seccomp().as_ref());
    Ok(profile.map(|profile| Filter::new(profile, store.seccomp_cache().as_deref())).transpose()?)
}

/// Gives the caller the terminal, the pidfd and the PID that it asked for.
pub fn publish(child: &Child, args: &LaunchArgs) -> Result<()> {
    if let Some(socket) = &args.console_socket {
        send(socket, b"/dev/ptmx", child.terminal.as_ref().ok_or(Error::NotRunning)?)?;
    }
    if let Some(socket) = &args.pidfd_socket {
        send(socket, b"pidfd", &child.pidfd)?;
    }

    // containerd accepts no newline.
    if let Some(path) = &args.pid_file {
        let file = AtomicFile::create_concurrent(path, 0o644, Durability::Unsynced);
        file.and_then(|file| file.commit_with(child.pid.to_string().as_bytes())).map_err(Error::io("write", path))?;
    }
    Ok(())
}

fn send(path: &Path, name: &[u8], descriptor: &OwnedFd) -> Result<()> {
    let socket = UnixStream::connect(path).map_err(Error::io("connect to", path))?;
    sys::descriptors::send(socket, name, &[descriptor.as_fd()]).map(drop).map_err(Error::io("write to", path))
}

/// Kills and reaps a child after a failure, because the caller will not know about it.
pub fn abandon(pidfd: &OwnedFd) {
    let _ = process::signal(pidfd, libc::SIGKILL).and_then(|()| process::reap(pidfd));
}
