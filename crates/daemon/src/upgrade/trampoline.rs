//! The trampoline that runs between the old and the new daemon during an upgrade.
//!
//! After a graceful shutdown, the old daemon re-executes its own binary as the trampoline. The trampoline starts the
//! new binary as a trial daemon on the node's real state and waits for it to become ready. On success, the new binary
//! replaces the old file and is executed in this process. On failure, the old binary is executed again.
//!
//! The PID never changes, so the service manager sees no exit. The binary is replaced atomically, so it is complete
//! even after a power failure.

use std::ffi::OsString;
use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal};

use super::handover::Handover;
use crate::error::Error;

/// The environment variable that passes the reason for a rollback to the previous binary.
pub(super) const ROLLBACK_REASON_VAR: &str = "ORCA_GONE_BACK";
/// The environment variable that names the service manager's readiness socket (sd_notify(3)).
const NOTIFY_SOCKET_VAR: &str = "NOTIFY_SOCKET";

/// The timeout for the trial daemon to become ready. The same timeout applies separately to its shutdown.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(90);
/// The interval for checking whether the trial daemon has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the path at which the new binary is staged, in the same directory as `program`.
pub(super) fn staging_path(program: &Path) -> PathBuf {
    let name = program.file_name().unwrap_or_default().to_string_lossy();
    program.with_file_name(format!(".{name}.next"))
}

/// Re-executes this process as the trampoline ([`main`]). Returns only if the exec fails.
pub(crate) fn exec(next: &Path, program: &Path, handover: &Handover) -> Error {
    let mut args = std::env::args_os();
    let name = args.next().unwrap_or_default();
    let mut command = Command::new("/proc/self/exe");
    agent::open_files::restore();
    command.arg0(name).arg("changeover").args([next, program]).args(args);
    let source = handover.attach(&mut command).err().unwrap_or_else(|| command.exec());
    Error::Failed { action: "switch to the new binary", source: source.into() }
}

/// Runs `orca changeover NEXT PROGRAM DAEMON-ARGUMENTS…`.
pub fn main(mut args: impl Iterator<Item = OsString>) -> ExitCode {
    let (Some(next), Some(program)) = (args.next().map(PathBuf::from), args.next().map(PathBuf::from)) else {
        log_line("orca changeover: this is an internal command that the daemon runs during an upgrade");
        return ExitCode::from(125);
    };
    let args: Vec<OsString> = args.collect();
    let mut handover = Handover::receive();
    let installed = trial_run(&next, &args, &handover).and_then(|()| install(&next, &program));
    let mut command = match installed {
        Ok(()) => {
            let mut command = Command::new(&program);
            command.env_remove(ROLLBACK_REASON_VAR);
            command
        }
        Err(reason) => {
            let _ = fs::remove_file(&next);
            let mut command = Command::new("/proc/self/exe");
            command.env(ROLLBACK_REASON_VAR, reason);
            command
        }
    };

    handover.trial = None;
    if let Err(error) = handover.attach(&mut command) {
        log_line(&format!("orca: cannot pass on the unlock key: {error}"));
    }

    let error = command.arg0(std::env::args_os().next().unwrap_or_default()).args(args).exec();
    log_line(&format!("orca: cannot restart the daemon: {error}"));
    ExitCode::FAILURE
}

/// Writes a line to standard error. Unlike `eprintln!`, does not panic if the stream is closed.
fn log_line(line: &str) {
    let _ = io::stderr().write_all(format!("{line}\n").as_bytes());
}

/// Renames the new binary over the old one and syncs the directory.
fn install(next: &Path, program: &Path) -> Result<(), String> {
    sys::fs::rename_synced(next, program)
        .map_err(|error| format!("cannot install the new binary at {}: {error}", program.display()))
}

/// Runs `program` as this node's daemon until it is ready, then stops it.
fn trial_run(program: &Path, args: &[OsString], handover: &Handover) -> Result<(), String> {
    let failed = |error: io::Error| format!("cannot test the new binary: {error}");
    let name = format!("orca-changeover-{}", std::process::id());
    let address = SocketAddr::from_abstract_name(&name).map_err(failed)?;
    let ready = UnixDatagram::bind_addr(&address).map_err(failed)?;
    ready.set_read_timeout(Some(POLL_INTERVAL)).map_err(failed)?;

    let mut command = Command::new(program);
    command
        .args(args)
        .env(NOTIFY_SOCKET_VAR, format!("@{name}"))
        .env_remove(ROLLBACK_REASON_VAR)
        .stderr(Stdio::piped());
    handover.attach(&mut command).map_err(failed)?;

    // SAFETY: prctl(2) is async-signal-safe and does not touch the parent's state.
    unsafe {
        // Terminating this process must also stop the trial daemon.
        command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::TERM))?));
    }

    let mut daemon = command.spawn().map_err(|error| format!("cannot execute the new binary: {error}"))?;
    let last_line = forward_stderr(&mut daemon);
    let outcome = wait_until_ready(&mut daemon, &ready, &last_line);
    terminate(&mut daemon).map_err(failed)?;
    outcome
}

fn wait_until_ready(daemon: &mut Child, ready: &UnixDatagram, last_line: &Receiver<String>) -> Result<(), String> {
    let start = Instant::now();
    let mut message = [0; 4096];
    while start.elapsed() < TRIAL_TIMEOUT {
        if let Ok(length) = ready.recv(&mut message)
            && message[..length].split(|byte| *byte == b'\n').any(|line| line == b"READY=1")
        {
            return Ok(());
        }
        if let Ok(Some(status)) = daemon.try_wait() {
            let args = last_line.recv_timeout(Duration::from_secs(1)).unwrap_or_default();
            return Err(if args.is_empty() { format!("the new daemon exited with {status}") } else { args });
        }
    }
    Err(format!("the new daemon was not ready within {} s", TRIAL_TIMEOUT.as_secs()))
}

/// Stops the trial daemon with SIGTERM, or with SIGKILL after a timeout.
fn terminate(daemon: &mut Child) -> io::Result<()> {
    let start = Instant::now();
    // The daemon may already have exited.
    let _ = kill_process(Pid::from_child(daemon), Signal::TERM);
    while start.elapsed() < TRIAL_TIMEOUT {
        if daemon.try_wait()?.is_some() {
            return Ok(());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    daemon.kill()?;
    daemon.wait().map(drop)
}

/// Copies the trial daemon's stderr to this process's log. The returned channel yields the last line once the stream
/// closes.
fn forward_stderr(daemon: &mut Child) -> Receiver<String> {
    let (sender, receiver) = channel();
    if let Some(stream) = daemon.stderr.take() {
        std::thread::spawn(move || {
            let mut last = String::new();
            for line in BufReader::new(stream).lines().map_while(Result::ok) {
                log_line(&line);
                last = line;
            }
            let _ = sender.send(last.trim_start_matches("orca: ").to_owned());
        });
    }
    receiver
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_trial_run_reports_reason() {
        let handover = Handover::default();
        let attempt =
            |script: &str| trial_run(Path::new("/bin/sh"), &["-c".into(), script.into()], &handover).unwrap_err();
        assert_eq!(attempt("echo one >&2; echo orca: no disk >&2; exit 3"), "no disk");
        assert!(attempt("exit 3").contains("exit status: 3"));
        assert!(attempt("kill -SEGV $$").contains("signal: 11"));
        assert!(super::trial_run(Path::new("/nowhere"), &[], &handover).unwrap_err().contains("cannot execute"));
    }

    #[test]
    fn new_binary_is_staged_in_same_directory_as_current_binary() {
        assert_eq!(staging_path(Path::new("/usr/local/bin/orca")), Path::new("/usr/local/bin/.orca.next"));
    }
}
