//! Control messages on a shim's socket, sent as the JSON payload of [`frame::Kind::Control`](super::frame::Kind).
//!
//! A client starts with [`Request::Hello`]. Every other request gets exactly one direct reply, in order.
//! [`Request::Exec`] and [`Request::Attach`] turn the connection into a stream. Output frames then arrive until
//! [`Reply::ExecExit`] or [`Reply::Exit`], and `Kill`, `Resize` and `CloseStdin` apply to that stream's process.
//!
//! The hello may carry two file descriptors: the input and output pipes for this connection's exec.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{ExitRecord, Failure, TerminalSize};

/// A request from a client to a shim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "request", rename_all = "snake_case")]
pub enum Request {
    /// Must be the first request. If the version is unknown, the shim returns an error that names both versions and
    /// closes the connection.
    Hello {
        /// The client's [`PROTOCOL_VERSION`](super::PROTOCOL_VERSION).
        version: u32,
    },
    /// Starts the created container. Reply: [`Reply::Started`], once the command has been executed.
    Start,
    /// Sends a signal. Reply: [`Reply::Ok`].
    Kill {
        /// The signal number, from 1 to 64.
        signal: i32,
        /// Signal every process in the container's cgroup, not only the init process.
        #[serde(default)]
        all: bool,
    },
    /// Runs an additional process in the container. Replies: [`Reply::ExecStarted`], output frames, then
    /// [`Reply::ExecExit`].
    Exec(ExecRequest),
    /// Streams the container's output from now on. Replies: [`Reply::Attached`], output frames, then [`Reply::Exit`].
    Attach {
        /// Forward this client's stdin frames to the container.
        stdin: bool,
        /// Stream standard output. With a terminal, this is all output.
        stdout: bool,
        /// Stream standard error.
        stderr: bool,
        /// Apply backpressure to the container if this client reads slowly, instead of disconnecting the client.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        lossless: bool,
    },
    /// Sets the terminal's size. Reply: [`Reply::Ok`].
    Resize(TerminalSize),
    /// Closes the process's standard input after writing any pending data. Reply: [`Reply::Ok`].
    CloseStdin,
    /// Freezes all processes in the container. Reply: [`Reply::Ok`].
    Pause,
    /// Thaws all processes in the container. Reply: [`Reply::Ok`].
    Resume,
    /// Freezes the container until [`Request::Release`], or until this connection closes. It still counts as running,
    /// and execs wait. Reply: [`Reply::Ok`].
    Hold {
        /// The time after which the hold ends in any case.
        limit: Option<Duration>,
    },
    /// Ends this connection's hold. Reply: [`Reply::Ok`], or an error if the hold has ended earlier.
    Release,
    /// Queries the container's state. Reply: [`Reply::State`].
    State,
    /// Opens the log file again, after another program has renamed it. Reply: [`Reply::Ok`].
    ReopenLog,
    /// Waits for the container to exit. Reply: [`Reply::Exit`], once the exit record exists.
    Wait,
    /// Fetches the container's [`ApiSocket`](super::ApiSocket). Reply: [`Reply::Ok`], whose first byte carries the
    /// listener as `SCM_RIGHTS`. The client must have read all earlier replies.
    ApiSocket,
}

/// An additional process to run in a container (`docker exec`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecRequest {
    /// The command and its arguments. Must not be empty.
    pub args: Vec<String>,
    /// `NAME=value` entries, merged over the container's environment. A bare name unsets its variable.
    #[serde(default)]
    pub env: Vec<String>,
    /// The working directory. `None` uses that of the container.
    #[serde(default)]
    pub cwd: Option<String>,
    /// The user as `name|uid[:group|gid]`, resolved in the container. `None` uses the container's user.
    #[serde(default)]
    pub user: Option<String>,
    /// Supplementary groups in addition to those that `user` has in the container's `/etc/group`.
    #[serde(default)]
    pub additional_gids: Vec<u32>,
    /// Whether to allocate a pseudo-terminal.
    #[serde(default)]
    pub terminal: bool,
    /// The initial size of the terminal.
    #[serde(default)]
    pub terminal_size: Option<TerminalSize>,
    /// Whether standard input is read from this connection's stdin frames. Otherwise it is `/dev/null`.
    #[serde(default)]
    pub stdin: bool,
    /// Capabilities by name, such as `CAP_NET_ADMIN`. `None` uses the container's capabilities.
    #[serde(default)]
    pub capabilities: Option<Vec<String>>,
    /// `Some(true)` sets `no_new_privs`. `None` uses the container's setting.
    #[serde(default)]
    pub no_new_privileges: Option<bool>,
    /// Grant all capabilities and disable seccomp (`docker exec --privileged`).
    #[serde(default)]
    pub privileged: bool,
    /// Kill the process if this connection closes first. Without a terminal, its descendants are killed too. If unset,
    /// the process keeps running and its output is discarded.
    #[serde(default)]
    pub kill_on_disconnect: bool,
}

/// A reply from a shim to a client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "reply", rename_all = "snake_case")]
pub enum Reply {
    /// The reply to [`Request::Hello`].
    Hello {
        /// The shim's [`PROTOCOL_VERSION`](super::PROTOCOL_VERSION).
        version: u32,
        /// The id of the shim's container.
        container_id: String,
        /// The [`ShimSpec::run_generation`](super::ShimSpec::run_generation) of the current run.
        run_generation: u64,
    },
    /// The request succeeded.
    Ok,
    /// The request was rejected or failed. The connection stays usable unless the class is
    /// [`Protocol`](super::ErrorClass::Protocol).
    Error(Failure),
    /// The container is running.
    Started {
        /// The host PID of the container's init process.
        pid: i32,
        /// The start time in nanoseconds since the Unix epoch.
        started_at: u64,
    },
    /// The command of [`Request::Exec`] was executed.
    ExecStarted {
        /// The host PID of the exec process.
        pid: i32,
    },
    /// The process of [`Request::Exec`] exited, and all its output has been sent.
    ExecExit {
        /// Exit code, or 128 + signal.
        exit_code: u8,
    },
    /// The client is attached. Output frames follow.
    Attached,
    /// The client read too slowly and is being disconnected. The log still has the complete output.
    Dropped {
        /// A human-readable reason.
        reason: String,
    },
    /// The reply to [`Request::State`].
    State(State),
    /// The container exited.
    Exit(ExitRecord),
}

/// The state of a container, as reported by its shim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    pub status: Status,
    /// The host PID of the container's init process.
    pub pid: i32,
    /// The start time in nanoseconds since the Unix epoch.
    #[serde(default)]
    pub started_at: Option<u64>,
    /// The host PIDs of running exec processes.
    #[serde(default)]
    pub execs: Vec<i32>,
    /// The number of lines that could not be written to the log so far.
    #[serde(default)]
    pub log_lines_lost: u64,
}

/// The OCI container states, plus Docker's `paused`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// Created but not started.
    Created,
    Running,
    /// All processes are frozen.
    Paused,
    /// The container has exited, and the exit record is being written.
    Stopped,
}
