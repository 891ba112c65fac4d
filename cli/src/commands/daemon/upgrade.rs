//! `orca daemon upgrade`: sends a new binary to a running daemon and reports whether the daemon switched to it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use api::daemon::{GetDaemonRequest, GetDaemonResponse};
use api::swarm::GetSwarmRequest;

use crate::client::{Client, DaemonTarget};
use crate::commands::image::upload::Source;
use crate::error::{Error, Result};
use crate::output::format;

/// How long to wait for the daemon to respond after an upgrade. This is longer than the daemon takes to roll back a new
/// binary that fails to start.
const RESTART_TIMEOUT: Duration = Duration::from_secs(300);

/// The interval at which the restarting daemon is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Arguments of `orca daemon upgrade`.
#[derive(Debug, clap::Args)]
pub struct UpgradeArgs {
    /// The new binary to run [default: the binary that runs this command]
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
}

/// Sends a new binary to a running daemon and waits for the result of the upgrade.
pub async fn upgrade(host: &DaemonTarget, args: UpgradeArgs) -> Result<()> {
    let path = args.file.as_deref().unwrap_or(Path::new("/proc/self/exe"));
    replace_binary(host, path, success_message).await
}

/// Restarts a daemon with the binary at `path`. Prints the `message` for both releases and the lock state.
pub(super) async fn replace_binary(
    host: &DaemonTarget,
    path: &Path,
    message: fn(&str, &str, bool) -> String,
) -> Result<()> {
    let binary = Source::open(path).await?;
    let mut client = Client::connect(host).await?;
    let before = client.daemon.get_daemon(GetDaemonRequest {}).await?.into_inner();
    let release = client::upload::upgrade(&client, binary.chunks()).await.into_result()?;

    let now = wait_for_restart(host, &before).await?;
    if !now.rollback_reason.is_empty() {
        let message = format!(
            "orca {release} failed to start, so orca {} is still running: {}",
            now.release, now.rollback_reason
        );
        return Err(Error::Daemon { message, code: None, missing: false });
    }

    let is_locked = Client::connect(host).await?.swarm.get_swarm(GetSwarmRequest {}).await?.into_inner().locked;
    format::write(&message(&before.release, &now.release, is_locked))
}

/// Formats the message for a successful upgrade. If the manager is locked, adds a hint to unlock it, because a locked
/// manager does no work.
fn success_message(before: &str, now: &str, is_locked: bool) -> String {
    format!("Upgraded from orca {before} to {now}.\n{}", unlock_hint(is_locked))
}

/// Returns the line that a locked manager adds to the message after a restart.
pub(super) fn unlock_hint(is_locked: bool) -> String {
    if is_locked { format!("{}\n", model::SWARM_LOCKED_MESSAGE) } else { String::new() }
}

/// Waits until the daemon responds with the same PID as `before` and a new start time. Responses with another PID come
/// from the trial run of the new binary and are ignored.
async fn wait_for_restart(host: &DaemonTarget, before: &GetDaemonResponse) -> Result<GetDaemonResponse> {
    let again = async {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let Ok(mut client) = Client::connect_if_running(host).await else { continue };
            let Ok(now) = client.daemon.get_daemon(GetDaemonRequest {}).await else { continue };
            let now = now.into_inner();
            if now.pid == before.pid && now.started_at != before.started_at {
                return now;
            }
        }
    };

    tokio::time::timeout(RESTART_TIMEOUT, again).await.map_err(|_| Error::Start {
        action: "be reached after the upgrade",
        reason: format!("no response for {} s; see the daemon's log", RESTART_TIMEOUT.as_secs()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upgrade_of_locked_manager_prints_unlock_hint() {
        assert_eq!(success_message("1.0.0", "1.1.0", false), "Upgraded from orca 1.0.0 to 1.1.0.\n");
        assert!(success_message("1.0.0", "1.1.0", true).contains("Please use \"orca swarm unlock\" to unlock it."));
    }
}
