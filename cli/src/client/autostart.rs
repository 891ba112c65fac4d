//! Starts a daemon in the background when a command finds that none is running.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use super::{Client, DEFAULT_HOST, DaemonTarget};
use crate::error::{Error, Result};

/// The log file of an automatically started daemon. The daemon rotates the file.
pub const LOG_PATH: &str = "/var/log/orca.log";

/// The maximum time to wait for the daemon to accept connections.
const START_TIMEOUT: Duration = Duration::from_secs(15);

/// Starts `orca daemon` in a new session and waits until it accepts connections.
pub async fn start() -> Result<()> {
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

    // SAFETY: setsid(2) is async-signal-safe and does not touch the parent's state.
    unsafe {
        command.pre_exec(|| {
            rustix::process::setsid()?;
            Ok(())
        });
    }

    let mut child = command.spawn().map_err(|error| failed(error.to_string()))?;
    eprintln!("orca: no daemon is running; starting one in the background (log: {LOG_PATH})");
    let host = DaemonTarget {
        address: DEFAULT_HOST.into(),
        explicit: true,
        context: "default".into(),
        identity: None,
        dry_run: false,
        for_projects: false,
    };

    let deadline = tokio::time::Instant::now() + START_TIMEOUT;
    loop {
        if Client::connect(&host).await.is_ok() {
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
