//! Runs OCI hooks.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

use nix::sys::signal::SigSet;
use oci_spec::runtime::{ContainerState, Hook, Spec, State};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Pid, PidfdFlags, Signal, kill_process_group, pidfd_open};

use crate::error::{Error, Result};
use crate::fork;

/// How much of a failed hook's output appears in the error.
const OUTPUT_BYTES_MAX: u64 = 1024;

/// The points in a container's life at which hooks run, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    Prestart,
    CreateRuntime,
    CreateContainer,
    StartContainer,
    Poststart,
    Poststop,
}

impl Stage {
    /// Returns the hooks of this stage.
    #[must_use]
    #[allow(deprecated)] // dockerd still uses `prestart`
    pub fn hooks(self, spec: &Spec) -> &[Hook] {
        let Some(hooks) = spec.hooks() else { return &[] };
        let hooks = match self {
            Self::Prestart => hooks.prestart(),
            Self::CreateRuntime => hooks.create_runtime(),
            Self::CreateContainer => hooks.create_container(),
            Self::StartContainer => hooks.start_container(),
            Self::Poststart => hooks.poststart(),
            Self::Poststop => hooks.poststop(),
        };
        hooks.as_deref().unwrap_or_default()
    }
}

/// Returns the description of a container that hooks receive.
#[must_use]
pub fn state(spec: &Spec, id: &str, bundle: &Path, status: ContainerState, pid: Option<i32>) -> State {
    let mut state = State::default();
    state
        .set_version(spec.version().clone())
        .set_id(id.to_owned())
        .set_status(status)
        .set_pid(pid)
        .set_bundle(bundle.to_owned())
        .set_annotations(spec.annotations().clone());
    state
}

/// Runs `hook` with `state` on its standard input, and waits for it.
///
/// # Errors
/// Fails if the hook cannot be executed, times out or does not exit with 0. The error includes its output.
pub fn run(hook: &Hook, state: &State) -> Result<()> {
    try_run(hook, state).map_err(|error| Error::Hook { path: hook.path().clone(), reason: error.to_string() })
}

fn try_run(hook: &Hook, state: &State) -> io::Result<()> {
    if hook.timeout().is_some_and(|seconds| seconds <= 0) {
        return Err(io::Error::other("its timeout must be positive"));
    }

    // Pipes would block if the hook did not read its input, or left a process behind that keeps its output open.
    let input = File::from(memfd_create("state", MemfdFlags::CLOEXEC)?);
    input.write_all_at(&serde_json::to_vec(state)?, 0)?;
    let mut output = File::from(memfd_create("output", MemfdFlags::CLOEXEC)?);

    let mut child = command(hook).stdin(input).stdout(output.try_clone()?).stderr(output.try_clone()?).spawn()?;
    let status = match hook.timeout() {
        None => child.wait()?,
        Some(seconds) => wait_with_timeout(&mut child, Duration::from_secs(seconds.unsigned_abs()))?
            .ok_or_else(|| io::Error::other(format!("it timed out after {seconds} s and was killed")))?,
    };
    if status.success() {
        return Ok(());
    }

    let mut text = Vec::new();
    output.rewind()?;
    output.take(OUTPUT_BYTES_MAX).read_to_end(&mut text)?;
    Err(io::Error::other(format!("{status}, output: {:?}", String::from_utf8_lossy(&text).trim())))
}

fn command(hook: &Hook) -> Command {
    let mut command = Command::new(hook.path());
    if let Some((name, args)) = hook.args().as_deref().and_then(<[String]>::split_first) {
        command.arg0(name).args(args);
    }
    command.env_clear().envs(hook.env().iter().flatten().filter_map(|entry| entry.split_once('='))).process_group(0);

    let unblock = || SigSet::empty().thread_set_mask().map_err(io::Error::from);
    // SAFETY: sigemptyset(3) and pthread_sigmask(3) are async-signal-safe.
    unsafe { command.pre_exec(unblock) };
    command
}

/// Waits for `child`, which leads a process group. On timeout, kills the group and returns `None`.
///
/// # Errors
/// Fails if the process has too many open files.
pub fn wait_with_timeout(child: &mut Child, timeout: Duration) -> io::Result<Option<ExitStatus>> {
    let pid = Pid::from_child(child);
    if fork::exits_within(&pidfd_open(pid, PidfdFlags::empty())?, timeout).map_err(io::Error::other)? {
        return child.wait().map(Some);
    }

    let _ = kill_process_group(pid, Signal::KILL);
    child.wait().map(|_| None)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn hook_need_not_read_a_large_state_and_its_output_is_reported() {
        let hook: Hook =
            from_value(json!({"path": "/bin/sh", "args": ["sh", "-c", "echo no GPU >&2; exit 3"]})).unwrap();
        let mut state = State::default();
        state.set_id("x".repeat(200_000));

        let error = run(&hook, &state).unwrap_err();
        assert_eq!(error.to_string(), "hook /bin/sh failed: exit status: 3, output: \"no GPU\"");
    }
}
