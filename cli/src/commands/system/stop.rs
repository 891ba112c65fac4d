//! `orca system stop`.

use std::time::Duration;

use api::client::Endpoint;
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::time::{sleep, timeout};

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::process::Process;
use crate::rootless::{UserDaemon, systemctl};

/// How long the daemon may take to exit after its reply.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long systemd may take to notice the exit.
const UNIT_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Stops this node's containers and its daemon, as a shutdown of the host does.
pub async fn stop(host: &DaemonTarget) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let process = listening_at(host).await.filter(|_| !host.dry_run);
    let mut failures = client::system::stop(&mut client).await?;
    // The daemon waits for its connections to close.
    drop(client);

    if let Some(process) = process {
        if timeout(EXIT_TIMEOUT, process.exited()).await.is_ok() {
            let _ = timeout(UNIT_TIMEOUT, left_unit(host, process.pid)).await;
        } else if !is_forwarder(process.pid) {
            failures
                .push(format!("the daemon (PID {}) did not exit within {EXIT_TIMEOUT:?}; see its log", process.pid));
        }
    }

    if !failures.is_empty() {
        return Err(Error::Multiple(format!("the node did not stop cleanly:\n{}", failures.join("\n"))));
    }

    eprintln!("The node has stopped. Services and containers with a restart policy return when the daemon starts.");
    Ok(())
}

/// Returns `None` if the daemon is remote, or outside this PID namespace, where its PID reads as 0.
async fn listening_at(host: &DaemonTarget) -> Option<Process> {
    let Endpoint::Unix(socket) = Endpoint::parse(&host.address).ok()? else { return None };
    Process::open(UnixStream::connect(socket).await.ok()?.peer_cred().ok()?.pid()?)
}

/// Returns whether `pid` is another program, such as `ssh -L`, which outlives the daemon.
fn is_forwarder(pid: i32) -> bool {
    let arguments = std::fs::read_to_string(format!("/proc/{pid}/cmdline"));
    arguments.is_ok_and(|text| !text.is_empty() && !text.contains("daemon"))
}

/// Waits until systemd has noticed the exit, before which `systemctl start` does nothing. Waiting for the unit to
/// become inactive would block its own `ExecStop`.
async fn left_unit(host: &DaemonTarget, pid: i32) {
    let mut show = Command::from(systemctl(UserDaemon::at(&host.address)));
    show.args(["show", "--property=MainPID", "orca.service"]).kill_on_drop(true);

    let unchanged = format!("MainPID={pid}\n");
    while show.output().await.is_ok_and(|output| output.stdout == unchanged.as_bytes()) {
        sleep(POLL_INTERVAL).await;
    }
}
