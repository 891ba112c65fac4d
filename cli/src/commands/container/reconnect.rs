//! Lets commands that wait for a container survive a restart of the daemon.

use std::time::Duration;

use api::client::retry::{RetryWindow, is_transient};
use api::node::{WaitCondition, WaitContainerRequest};
use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};

use crate::client::Client;
use crate::error::{Error, Result};
use crate::platform;

/// How long the daemon may be away.
const TIMEOUT: Duration = Duration::from_secs(120);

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
pub async fn interrupted() -> Option<Signal> {
    let mut interrupt = signal(SignalKind::interrupt()).ok()?;
    let mut terminate = signal(SignalKind::terminate()).ok()?;
    tokio::select! {
        _ = interrupt.recv() => Some(Signal::INT),
        _ = terminate.recv() => Some(Signal::TERM),
    }
}

/// Signals a container on this host without the daemon, and waits for its exit or for another signal. Waiting for the
/// daemon would not help, because systemd stops the units that require it before it starts it again.
pub async fn signal_directly(id: &str, signal: Signal) -> Error {
    let mut outcome = format!("check whether container {id} still runs");
    if let Some(exited) = platform::signal_container(id, signal) {
        tokio::select! {
            () = exited => outcome = format!("container {id} received the signal and exited"),
            Some(_) = interrupted() => {}
            () = tokio::time::sleep(TIMEOUT) => {}
        }
    }

    let code = if signal == Signal::INT { 130 } else { 143 };
    Error::Incomplete(format!("interrupted while the daemon was away; {outcome}")).with_exit_code(code)
}

fn until_stopped(container: &str) -> WaitContainerRequest {
    WaitContainerRequest { container: container.into(), condition: WaitCondition::NotRunning.into() }
}

fn removed(container: &str) -> Error {
    Error::Incomplete(format!(
        "container {container} ended and was removed while the daemon was away, so its exit code is unknown"
    ))
}
