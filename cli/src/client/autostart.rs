//! Starts a daemon in the background when a command finds that none is running, unless systemd manages the daemon.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use super::{Client, DaemonTarget};
use crate::error::{Error, Result};

/// The log file of an automatically started daemon. The daemon rotates the file.
pub const LOG_PATH: &str = "/var/log/orca.log";

/// The maximum time to wait for the daemon to accept connections.
const START_TIMEOUT: Duration = Duration::from_secs(15);

/// The maximum time to wait for systemd to start the service, which at boot first waits for the network.
const UNIT_START_TIMEOUT: Duration = Duration::from_secs(90);

/// The state of `orca.service`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum UnitState {
    Absent,
    Masked,
    Stopped,
    /// The unit is starting or restarting, or has a queued job.
    Changing,
    Active,
}

impl UnitState {
    /// Asks systemd for the state. Without an answer, it is not safe to assume that there is no unit.
    fn query() -> Result<Self> {
        // See sd_booted(3).
        if !Path::new("/run/systemd/system").is_dir() {
            return Ok(Self::Absent);
        }

        let failed = |reason: &str| Error::Local {
            action: "connect to the daemon",
            reason: format!("it is not running, and `systemctl show orca` failed: {reason}"),
        };
        let output = Command::new("systemctl")
            .args(["show", "--property=LoadState,ActiveState,Job", "orca.service"])
            .output()
            .map_err(|error| failed(&error.to_string()))?;
        Self::parse(&String::from_utf8_lossy(&output.stdout))
            .ok_or_else(|| failed(String::from_utf8_lossy(&output.stderr).trim()))
    }

    /// Parses the output of `systemctl show`.
    fn parse(text: &str) -> Option<Self> {
        let property = |prefix: &str| text.lines().find_map(|line| line.strip_prefix(prefix));
        let has_job = property("Job=").is_some_and(|id| !id.is_empty());

        Some(match (property("LoadState=")?, property("ActiveState=")?) {
            (_, "active" | "reloading") if !has_job => Self::Active,
            ("not-found", _) => Self::Absent,
            ("masked", _) => Self::Masked,
            (_, "inactive" | "failed") if !has_job => Self::Stopped,
            _ => Self::Changing,
        })
    }

    /// Returns why a client that has `waited` for the socket should give up, if it should.
    fn reason_to_give_up(self, waited: Duration) -> Option<&'static str> {
        match self {
            Self::Masked => Some("is masked; run `systemctl unmask orca` and `systemctl start orca`"),
            Self::Absent | Self::Stopped => Some("is not running; start it with `systemctl start orca`"),
            Self::Changing => {
                (waited > UNIT_START_TIMEOUT).then_some("is still not ready; see `systemctl status orca`")
            }
            // The unit stays active while `orca daemon upgrade` replaces the daemon.
            Self::Active => (waited > START_TIMEOUT)
                .then_some("is running, but not on the default socket; set ORCA_HOST, or see `systemctl status orca`"),
        }
    }
}

/// Waits for `orca.service` if it exists, and otherwise starts a daemon. A daemon outside the unit would lack the
/// unit's settings, and would keep the service from starting.
///
/// # Errors
/// Fails if the service is stopped, or if no daemon accepts connections in time.
pub async fn ensure_running(host: &DaemonTarget) -> Result<()> {
    let mut state = UnitState::query()?;
    match state {
        UnitState::Absent => return start(host).await,
        UnitState::Changing | UnitState::Active => eprintln!("orca: waiting for orca.service"),
        UnitState::Masked | UnitState::Stopped => {}
    }

    let began = tokio::time::Instant::now();
    while Client::connect(host).await.is_err_and(|error| is_daemon_down(&error)) {
        if let Some(reason) = state.reason_to_give_up(began.elapsed()) {
            return Err(Error::Local { action: "connect to the daemon", reason: format!("orca.service {reason}") });
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
        state = UnitState::query()?;
    }
    Ok(())
}

/// Returns whether `error` means that nothing listens on the daemon's socket.
pub fn is_daemon_down(error: &Error) -> bool {
    matches!(error, Error::Connect(api::Error::NoSocket { .. } | api::Error::Refused { .. }))
}

/// Starts `orca daemon` in a new session and waits until it accepts connections.
async fn start(host: &DaemonTarget) -> Result<()> {
    let log = PathBuf::from(LOG_PATH);
    let failed = |reason: String| Error::DaemonStart { reason, log: log.clone() };
    if !rustix::process::geteuid().is_root() {
        return Err(failed("no daemon is running, and starting one requires root; try sudo".into()));
    }

    let file = image::permissions::open_private_log(&log);
    let file = file.map_err(|source| Error::File { action: "open", path: log.clone(), source })?;
    let program = std::env::current_exe().map_err(|error| failed(error.to_string()))?;
    let mut command = Command::new(program);
    command
        .arg("daemon")
        .current_dir("/")
        .env_remove("ORCA_HOST")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(file);

    // The keys of a bucket are meant for this command, and the daemon outlives it.
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"AWS_")) {
        command.env_remove(name);
    }

    // SAFETY: setsid(2) is async-signal-safe and does not touch the parent's state.
    unsafe {
        command.pre_exec(|| {
            rustix::process::setsid()?;
            Ok(())
        });
    }

    let mut child = command.spawn().map_err(|error| failed(error.to_string()))?;
    eprintln!("orca: no daemon is running; starting one in the background (log: {LOG_PATH})");

    let deadline = tokio::time::Instant::now() + START_TIMEOUT;
    loop {
        if Client::connect(host).await.is_ok() {
            return Ok(());
        }
        if let Ok(Some(status)) = child.try_wait() {
            return Err(failed(format!("it exited with {status}")));
        }
        if tokio::time::Instant::now() > deadline {
            return Err(failed(format!("it did not respond within {} s", START_TIMEOUT.as_secs())));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_state_includes_queued_jobs() {
        for (load, active, job, expected) in [
            ("not-found", "inactive", "", UnitState::Absent),
            ("masked", "inactive", "", UnitState::Masked),
            ("bad-setting", "inactive", "", UnitState::Stopped),
            ("loaded", "failed", "", UnitState::Stopped),
            ("loaded", "inactive", "", UnitState::Stopped),
            ("loaded", "inactive", "93", UnitState::Changing),
            ("loaded", "activating", "", UnitState::Changing),
            ("loaded", "deactivating", "93", UnitState::Changing),
            ("loaded", "active", "", UnitState::Active),
        ] {
            let text = format!("LoadState={load}\nActiveState={active}\nJob={job}\n");
            assert_eq!(UnitState::parse(&text), Some(expected), "{text}");
        }
        assert_eq!(UnitState::parse(""), None);
    }

    #[test]
    fn client_waits_a_limited_time_and_never_for_a_stopped_unit() {
        assert!(UnitState::Stopped.reason_to_give_up(Duration::ZERO).unwrap().contains("`systemctl start orca`"));
        for state in [UnitState::Changing, UnitState::Active] {
            assert_eq!(state.reason_to_give_up(Duration::ZERO), None);
            assert!(state.reason_to_give_up(Duration::MAX).is_some());
        }
    }
}
