//! Starts a daemon in the background when a command finds that none is running, unless systemd manages the daemon.

use std::fs::{File, TryLockError};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use super::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::rootless::{UserDaemon, systemctl};

/// Returns the log file of an automatically started daemon. The daemon rotates the file.
pub fn log_path(user: Option<&UserDaemon>) -> PathBuf {
    user.map_or_else(|| "/var/log/orca.log".into(), UserDaemon::log)
}

/// The maximum time to wait for the daemon to accept connections.
const START_TIMEOUT: Duration = Duration::from_secs(15);

/// The maximum time to wait for systemd to start the service, which at boot first waits for the network.
const UNIT_START_TIMEOUT: Duration = Duration::from_secs(90);

const NOT_IN_CLUSTER: &str = "this node is not a swarm manager, and not part of a cluster";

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
    fn query(user: Option<&UserDaemon>) -> Result<Self> {
        // See sd_booted(3). A user without a unit may have no service manager to ask.
        if !Path::new("/run/systemd/system").is_dir() || user.is_some_and(|user| !user.unit_file().exists()) {
            return Ok(Self::Absent);
        }

        let failed = |reason: &str| Error::Local {
            action: "connect to the daemon",
            reason: for_manager(user, format!("it is not running, and `systemctl show orca` failed: {reason}")),
        };
        let output = systemctl(user)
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

/// Adapts the commands in `text` to the service manager of `user`.
fn for_manager(user: Option<&UserDaemon>, text: String) -> String {
    if user.is_some() { text.replace("`systemctl ", "`systemctl --user ") } else { text }
}

/// Returns whether a command may start the daemon at `host`. Rootless users name theirs in `DOCKER_HOST`.
pub fn applies_to(host: &DaemonTarget) -> bool {
    !host.dry_run && (!host.explicit || UserDaemon::at(&host.address).is_some())
}

/// Returns whether `host`, which is down, is the user's own daemon, has crashed, and has no service to restart it.
pub fn needs_restart(host: &DaemonTarget) -> bool {
    let own = UserDaemon::at(&host.address).filter(|own| !host.dry_run && !own.unit_file().exists());
    own.is_some_and(|own| daemon::rootless::should_be_serving(&own.run_dir()))
}

/// Waits for `orca.service` if it exists, and otherwise starts a daemon. A daemon outside the unit would lack the
/// unit's settings, and would keep the service from starting.
///
/// # Errors
/// Fails if the service is stopped, or if no daemon accepts connections in time.
pub async fn ensure_running(host: &DaemonTarget) -> Result<()> {
    let user = UserDaemon::at(&host.address);
    let mut state = UnitState::query(user)?;
    match state {
        UnitState::Absent => return start(host, user).await,
        UnitState::Changing | UnitState::Active => eprintln!("orca: waiting for orca.service"),
        UnitState::Masked | UnitState::Stopped => {}
    }

    let began = tokio::time::Instant::now();
    while Client::connect_if_running(host).await.is_err_and(|error| is_daemon_down(&error)) {
        if let Some(reason) = state.reason_to_give_up(began.elapsed()) {
            return Err(Error::Local {
                action: "connect to the daemon",
                reason: for_manager(user, format!("orca.service {reason}")),
            });
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
        state = UnitState::query(user)?;
    }
    Ok(())
}

/// Returns whether `error` means that nothing listens on the daemon's socket.
pub fn is_daemon_down(error: &Error) -> bool {
    matches!(error, Error::Connect(api::Error::NoSocket { .. } | api::Error::Refused { .. }))
}

/// Replaces advice that suits only the system's daemon.
pub fn adapt_advice(own: &UserDaemon, error: Error) -> Error {
    if is_daemon_down(&error) {
        let remedy = if own.unit_file().exists() {
            "start it with `systemctl --user start orca`"
        } else {
            "`up`, `run` and `orca daemon` start it, and `orca daemon install --user` keeps it running"
        };
        return Error::Precondition(format!("your rootless daemon is not running; {remedy}"));
    }

    // The manager's error arrives only as text.
    if error.to_string().starts_with(NOT_IN_CLUSTER) {
        return Error::Precondition(format!(
            "{NOT_IN_CLUSTER}: clusters need root, and this daemon is rootless. Use the system's daemon with sudo"
        ));
    }
    error
}

/// Starts the user's daemon if it is stopped and has data, because the user cannot delete files of subordinate IDs.
///
/// # Errors
/// Fails if the daemon cannot start. The error says how to delete the data without it.
pub async fn start_for_reset(host: &DaemonTarget) -> Result<()> {
    let own = UserDaemon::at(&host.address).filter(|own| applies_to(host) && own.data_dir().exists());
    let Some(own) = own else { return Ok(()) };
    if !Client::connect_if_running(host).await.is_err_and(|error| is_daemon_down(&error)) {
        return Ok(());
    }

    if matches!(UnitState::query(Some(own)), Ok(UnitState::Stopped)) {
        // The next step reports a service that has not started.
        let _ = systemctl(Some(own)).args(["start", "--no-block", "orca.service"]).status();
    }
    ensure_running(host).await.map_err(|error| {
        Error::Precondition(format!(
            "{error}\nNothing was removed. To delete the data without the daemon, run \
             `unshare --map-auto --map-root-user rm -rf {:?}`, or remove that directory as root",
            own.dir()
        ))
    })
}

/// Starts `orca daemon` in a new session and waits until it accepts connections.
async fn start(host: &DaemonTarget, user: Option<&UserDaemon>) -> Result<()> {
    if let Some(user) = user {
        user.create_dir()?;
    } else if UserDaemon::current().is_some() {
        let reason = "the system's daemon is not running, and starting it requires root; try sudo".into();
        return Err(Error::Local { action: "connect to the daemon", reason });
    }

    let log = log_path(user);
    let failed = |reason: String| Error::DaemonStart { reason, log: log.clone() };
    let file = image::permissions::open_private_log(&log);
    let file = file.map_err(|source| Error::File { action: "open", path: log.clone(), source })?;

    let _lock = lock(&log).await;
    if Client::connect_if_running(host).await.is_ok() {
        return Ok(());
    }

    let new_user = user.filter(|user| !user.exists());
    let offset = file.metadata().map_or(0, |file| file.len());
    let mut child = spawn(file).map_err(|error| failed(error.to_string()))?;
    if new_user.is_none() {
        eprintln!("orca: no daemon is running; starting one in the background (log: {})", log.display());
    }

    let deadline = tokio::time::Instant::now() + START_TIMEOUT;
    while Client::connect_if_running(host).await.is_err() {
        if let Ok(Some(status)) = child.try_wait() {
            return Err(logged_error(&log, offset).unwrap_or_else(|| failed(format!("it exited with {status}"))));
        }
        if tokio::time::Instant::now() > deadline {
            return Err(failed(format!("it did not respond within {} s", START_TIMEOUT.as_secs())));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    if let Some(user) = new_user {
        eprintln!("{}", user.introduction());
    }
    Ok(())
}

/// Waits for a limited time until no other command is starting the daemon.
async fn lock(log: &Path) -> Option<File> {
    let file = File::open(log).ok()?;
    let began = tokio::time::Instant::now();
    while matches!(file.try_lock(), Err(TryLockError::WouldBlock)) && began.elapsed() < START_TIMEOUT {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Some(file)
}

/// Returns the error with which a daemon has exited, from the part of its log after `offset`.
fn logged_error(log: &Path, offset: u64) -> Option<Error> {
    let bytes = std::fs::read(log).ok()?;
    let text = format!("\n{}", String::from_utf8_lossy(bytes.get(usize::try_from(offset).ok()?..)?));
    text.rsplit_once("\norca: ").map(|(_, message)| Error::Process(message.trim_end().to_owned()))
}

fn spawn(log: File) -> std::io::Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command
        .arg("daemon")
        .current_dir("/")
        .env_remove("ORCA_HOST")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(log);

    // The keys of a bucket are meant for this command, and the daemon outlives it.
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"AWS_")) {
        command.env_remove(name);
    }

    // SAFETY: both calls are async-signal-safe and do not touch the parent's state.
    unsafe {
        command.pre_exec(|| {
            rustix::process::setsid()?;
            // The daemon would otherwise hold what this command has inherited, such as the lock of flock(1).
            sys::descriptors::close_others_on_exec();
            Ok(())
        });
    }

    command.spawn()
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
