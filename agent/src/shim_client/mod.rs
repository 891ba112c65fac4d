//! The agent's client for a shim's socket (see [`model::shim`]).
//!
//! One-shot requests open a connection, send the request, and have a timeout. [`attach`] and [`exec`] return a
//! [`Session`], whose halves can be used by separate tasks. All buffers are bounded, so a slow reader applies
//! backpressure to the container process.

mod api_socket;
mod connection;
mod hold;
mod session;
#[cfg(test)]
pub(crate) mod tests;

use std::future::Future;
use std::path::Path;
use std::time::Duration;

use model::shim::{ExitRecord, Reply, Request, State, TerminalSize};

pub use crate::error::shim_client::{Result, ShimClientError};
pub use api_socket::api_socket;
use connection::{Reader, connect};
pub use hold::{Hold, hold};
pub use session::{Event, Session, SessionInput, SessionOutput, attach, exec, exec_with};

/// Timeout for requests that a shim handles immediately, with a margin for a busy machine.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for requests that execute a command. User lookup and execve(2) may block on slow disks.
pub const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts a created container. Returns the host PID of its init process and the start time in nanoseconds since the
/// Unix epoch.
///
/// # Errors
/// Returns [`ShimClientError::Refused`] if the command cannot be executed. The error class determines the exit code.
pub async fn start(bundle: &Path) -> Result<(i32, u64)> {
    match round_trip(bundle, "start", START_TIMEOUT, Request::Start).await? {
        (Reply::Started { pid, started_at }, _) => Ok((pid, started_at)),
        (other, reader) => Err(reader.unexpected("start", &other)),
    }
}

/// Sends a signal to the container's init process, or to every process in its cgroup if `all` is set.
///
/// # Errors
/// Returns [`ShimClientError::NotRunning`] or [`ShimClientError::Refused`] if the container has exited.
pub async fn kill(bundle: &Path, signal: i32, all: bool) -> Result<()> {
    command(bundle, "kill", Request::Kill { signal, all }).await
}

/// Freezes all processes in the container.
///
/// # Errors
/// Returns [`ShimClientError::Refused`] if the container is not running.
pub async fn pause(bundle: &Path) -> Result<()> {
    command(bundle, "pause", Request::Pause).await
}

/// Thaws all processes in the container.
///
/// # Errors
/// Returns [`ShimClientError::Refused`] if the container is not paused.
pub async fn resume(bundle: &Path) -> Result<()> {
    command(bundle, "resume", Request::Resume).await
}

/// Sets the size of the container's terminal.
///
/// # Errors
/// Returns [`ShimClientError::Refused`] if the container has no terminal.
pub async fn resize(bundle: &Path, size: TerminalSize) -> Result<()> {
    command(bundle, "resize", Request::Resize(size)).await
}

/// Makes the shim open its log file again.
///
/// # Errors
/// Returns [`ShimClientError::Refused`] if the file cannot be created.
pub async fn reopen_log(bundle: &Path) -> Result<()> {
    command(bundle, "reopen the log", Request::ReopenLog).await
}

/// Returns the container's lifecycle state.
///
/// # Errors
/// Returns [`ShimClientError::NotRunning`] if the shim has exited.
pub async fn state(bundle: &Path) -> Result<State> {
    match round_trip(bundle, "state", REQUEST_TIMEOUT, Request::State).await? {
        (Reply::State(state), _) => Ok(state),
        (other, reader) => Err(reader.unexpected("state", &other)),
    }
}

/// Waits, without a timeout, for the container to exit.
///
/// # Errors
/// Returns [`ShimClientError::NotRunning`] or [`ShimClientError::Lost`] if the shim has exited. The exit record is then
/// in the bundle, or is written by `orca shim --cleanup`. Returns [`ShimClientError::Refused`] if the container's
/// command could not be executed.
pub async fn wait(bundle: &Path) -> Result<ExitRecord> {
    let mut reader = with_timeout(bundle, "wait", REQUEST_TIMEOUT, async {
        let (reader, mut writer) = connect(bundle).await?;
        writer.request(&Request::Wait).await?;
        // Keep both halves open, because the shim treats a closed half as a disconnected client.
        Ok((reader, writer))
    })
    .await?;
    match reader.0.reply("wait").await? {
        Reply::Exit(record) => Ok(record),
        other => Err(reader.0.unexpected("wait", &other)),
    }
}

async fn command(bundle: &Path, name: &'static str, request: Request) -> Result<()> {
    match round_trip(bundle, name, REQUEST_TIMEOUT, request).await? {
        (Reply::Ok, _) => Ok(()),
        (other, reader) => Err(reader.unexpected(name, &other)),
    }
}

async fn round_trip(bundle: &Path, name: &'static str, timeout: Duration, request: Request) -> Result<(Reply, Reader)> {
    with_timeout(bundle, name, timeout, async {
        let (mut reader, mut writer) = connect(bundle).await?;
        writer.request(&request).await?;
        let reply = reader.reply(name).await?;
        Ok((reply, reader))
    })
    .await
}

async fn with_timeout<T>(
    bundle: &Path,
    request: &'static str,
    after: Duration,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    match tokio::time::timeout(after, work).await {
        Ok(result) => result,
        Err(_) => Err(ShimClientError::Timeout { bundle: bundle.into(), request, after }),
    }
}
