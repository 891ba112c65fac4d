//! Lets commands that wait for a container survive a restart of the daemon.

use std::time::Duration;

use api::client::retry::{RetryWindow, is_transient};
use api::node::{WaitCondition, WaitContainerRequest};
use rustix::fs::{FileType, fstat};
use tokio::signal::unix::{SignalKind, signal};

use crate::client::Client;
use crate::error::{Error, Result};
use crate::logging::journal;
use crate::stdio::AttachOptions;

/// How long the daemon may be away.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns whether a session may continue after a gap in its streams. A gap would corrupt input, a pipe or a file.
pub fn can_resume(options: &AttachOptions) -> bool {
    (!options.stdin || stdin_is_null()) && (!options.stdout || stdout_tolerates_gaps())
}

/// Returns whether standard input is `/dev/null`, as it is in a systemd unit.
fn stdin_is_null() -> bool {
    let null = rustix::fs::stat("/dev/null");
    fstat(std::io::stdin()).is_ok_and(|stdin| null.is_ok_and(|null| null.st_rdev == stdin.st_rdev))
}

/// Returns whether standard output is the journal or a character device, such as a terminal. Other sockets do not
/// count, because some programs use them as pipes.
fn stdout_tolerates_gaps() -> bool {
    journal::is_stream(std::io::stdout())
        || fstat(std::io::stdout()).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::CharacterDevice)
}

/// Waits until the daemon answers again, and checks that the container still exists. Never starts a daemon.
pub async fn wait_for_daemon(client: &Client, container: &str) -> Result<()> {
    let seconds = TIMEOUT.as_secs();
    eprintln!("orca: lost the connection to the daemon; waiting up to {seconds} s for it to return");

    let answer = async {
        // The timeout below also covers a request that hangs.
        let mut retry = RetryWindow::new(Duration::MAX, |_| {});
        loop {
            match client.node.clone().subscribe_wait(until_stopped(container)).await {
                Ok(_) => return Ok(()),
                Err(status) if status.code() == tonic::Code::NotFound => return Err(removed(container)),
                Err(status) => retry.wait_to_retry(status).await?,
            }
        }
    };
    tokio::time::timeout(TIMEOUT, answer).await.map_err(|_| {
        Error::Incomplete(format!(
            "the daemon did not return within {seconds} s; start it, and check whether container {container} still runs"
        ))
    })?
}

/// Waits until the container is not running, and returns its exit code.
pub async fn wait_for_exit(client: &Client, container: &str) -> Result<i32> {
    loop {
        match client.node.clone().wait_container(until_stopped(container)).await {
            Ok(reply) => return Ok(reply.into_inner().exit_code),
            Err(status) if is_transient(&status) => wait_for_daemon(client, container).await?,
            Err(status) => return Err(status.into()),
        }
    }
}

/// Waits for SIGINT or SIGTERM. Forwarding has replaced their default action, which would end the process.
pub async fn interrupted(container: &str) -> Option<Error> {
    let mut interrupt = signal(SignalKind::interrupt()).ok()?;
    let mut terminate = signal(SignalKind::terminate()).ok()?;
    let code = tokio::select! {
        _ = interrupt.recv() => 130,
        _ = terminate.recv() => 143,
    };

    let message = format!("interrupted while the daemon was away; check whether container {container} still runs");
    Some(Error::Incomplete(message).with_exit_code(code))
}

fn until_stopped(container: &str) -> WaitContainerRequest {
    WaitContainerRequest { container: container.into(), condition: WaitCondition::NotRunning.into() }
}

fn removed(container: &str) -> Error {
    Error::Incomplete(format!(
        "container {container} ended and was removed while the daemon was away, so its exit code is unknown"
    ))
}
