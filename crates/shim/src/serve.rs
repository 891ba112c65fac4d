//! The shim's event loop. A single thread polls the container's output, its exit, the control socket and the clients.
//!
//! - [`clients`]: connections and their buffers
//! - [`requests`]: request handling
//! - [`execs`]: exec processes
//! - [`discard`]: the output of their background processes
//! - [`exec_tree`], [`tracee`], [`stopwatch`]: ending an exec with its descendants
//! - [`holds`]: temporary pauses
//! - [`streams`]: standard input and output
//! - [`exit`]: shutdown after the init process exits
//! - [`poll`]: one iteration of the poll loop
//! - [`lease`]: kills the container when its node loses contact with the managers
//! - [`host_shutdown`]: stops the container when systemd stops its scope
//! - [`splice`]: exec output that bypasses the daemon

mod backlog;
mod clients;
mod discard;
mod exec_tree;
mod execs;
mod exit;
mod holds;
mod host_shutdown;
mod lease;
mod poll;
mod requests;
mod splice;
mod stopwatch;
mod streams;
mod tracee;

use std::os::fd::AsRawFd;
use std::os::unix::net::UnixListener;
use std::time::{Duration, Instant};

use cgroup::Cgroup;
use cgroup::members::Members;
use model::shim::{ExitRecord, Failure, Report, ShimSpec};
use nix::sys::signalfd::{SfdFlags, SignalFd};

use crate::bundle::Bundle;
use crate::daemonize;
use crate::error::{Result, ShimError};
use crate::log::Log;
use crate::runtime::{Launched, Runtime};

use clients::Client;
use execs::Exec;
use exit::InitExit;
pub use exit::reap_all;
pub use streams::{ContainerIo, create_stdio};
use streams::{Output, StdinSink};

/// How long to wait for more output after a process exits, if other processes still hold its pipes open.
const DRAIN_GRACE: Duration = Duration::from_millis(100);
/// Idle time after which buffers are freed.
const IDLE_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of bytes per read.
const READ_CHUNK: usize = 128 * 1024;

/// The lifecycle phase of the container's init process.
enum Phase {
    /// Waiting to be started.
    Created,
    /// The start was requested, but the command has not been executed yet.
    Starting,
    /// The command has been executed.
    Running,
    /// The init process has exited.
    Exited,
}

/// Supervises one container, including its streams, log, execs and clients.
pub struct Supervisor {
    bundle: Bundle,
    members: Members,
    spec: ShimSpec,
    cgroup: Cgroup,
    runtime: Box<dyn Runtime>,
    listener: UnixListener,
    api_socket: Option<UnixListener>,
    signals: SignalFd,
    pid: i32,
    error_pipe: Option<runtime::ErrorPipe>,
    phase: Phase,
    paused: bool,
    holds: holds::Holds,
    /// The ID of the client that is waiting for the reply to its `Start` request. `None` if the container was started
    /// by `start_immediately`.
    start_client: Option<u64>,
    started_at: Option<u64>,
    failure: Option<ShimError>,
    exited: Option<InitExit>,
    /// The end of the grace period, while the scope is stopping.
    kill_at: Option<Instant>,
    output: Output,
    input: Option<StdinSink>,
    log: Option<Log>,
    lease: Option<lease::LeaseWatch>,
    clients: Vec<Client>,
    execs: Vec<Exec>,
    discarded: discard::Discarded,
    next_id: u64,
    buffer: Vec<u8>,
}

/// The resources that a [`Supervisor`] takes over after the container has been created.
pub struct SupervisorParts {
    pub bundle: Bundle,
    /// The contents of `shim.json`.
    pub spec: ShimSpec,
    pub cgroup: Cgroup,
    /// The runtime that created the container.
    pub runtime: Box<dyn Runtime>,
    /// The control socket in the bundle.
    pub listener: UnixListener,
    /// The API socket that is mounted in the container, if any.
    pub api_socket: Option<UnixListener>,
    /// `None` if logging is disabled.
    pub log: Option<Log>,
}

impl Supervisor {
    /// Creates a supervisor for a created container.
    ///
    /// # Errors
    /// Fails if the process has run out of file descriptors, or the run directory is full.
    pub fn new(parts: SupervisorParts, launched: Launched, io: ContainerIo) -> Result<Self> {
        let signals =
            SignalFd::with_flags(&daemonize::blocked_signals(), SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)
                .map_err(ShimError::system("create a signalfd"))?;
        let (output, input) = streams::connect(io, launched.terminal, parts.spec.terminal_size)?;
        let lease = parts.spec.lease.clone().map(lease::LeaseWatch::new).transpose()?;
        let state_dir = parts.bundle.path().join(&parts.spec.state_dir);
        let members = Members::track(parts.cgroup.clone(), &state_dir, launched.pid)?;

        Ok(Self {
            bundle: parts.bundle,
            members,
            spec: parts.spec,
            cgroup: parts.cgroup,
            runtime: parts.runtime,
            listener: parts.listener,
            api_socket: parts.api_socket,
            signals,
            pid: launched.pid,
            error_pipe: Some(launched.error_pipe),
            phase: Phase::Created,
            paused: false,
            holds: holds::Holds::default(),
            start_client: None,
            started_at: None,
            failure: None,
            exited: None,
            kill_at: None,
            output,
            input,
            log: parts.log,
            lease,
            clients: Vec::new(),
            execs: Vec::new(),
            discarded: discard::Discarded::default(),
            next_id: 0,
            buffer: Vec::new(),
        })
    }

    /// Runs the event loop until the container has exited and its exit record is written.
    ///
    /// # Errors
    /// Fails if the container's command could not be executed. The container has been removed in that case.
    pub fn run(mut self) -> Result<ExitRecord> {
        if self.spec.start_immediately {
            self.begin_start(None);
        } else {
            send_report(&Report::Created { pid: self.pid });
        }
        daemonize::trim_memory();
        while !self.is_finished() {
            self.poll_once(self.poll_timeout());
        }
        self.finish()
    }

    /// Lets the init process execute its command. [`Self::poll_start`] handles the result later.
    fn begin_start(&mut self, client: Option<u64>) {
        self.start_client = client;
        self.phase = Phase::Starting;
        if self.lease.as_ref().is_some_and(lease::LeaseWatch::is_expired) {
            return self.fail_start(ShimError::NoLease);
        }
        if let Err(error) = self.runtime.start() {
            self.fail_start(error);
        }
    }

    fn fail_start(&mut self, error: ShimError) {
        self.failure.get_or_insert(error);
        crate::cgroup::send_signal(self.pid, libc::SIGKILL);
    }

    /// Checks whether the init process has executed its command.
    fn poll_start(&mut self) {
        let Some(reader) = &mut self.error_pipe else { return };
        match reader.poll() {
            runtime::LaunchStatus::Pending => {}
            runtime::LaunchStatus::Failed(class, message) => {
                self.error_pipe = None;
                self.fail_start(ShimError::Process { class, message });
            }
            runtime::LaunchStatus::Executed => {
                self.error_pipe = None;
                if matches!(self.phase, Phase::Starting) && self.failure.is_none() {
                    self.on_started();
                }
            }
        }
    }

    fn on_started(&mut self) {
        let started_at = crate::time::now();
        self.phase = Phase::Running;
        self.started_at = Some(started_at);
        match self.start_client.take() {
            Some(client) => self.reply_to(client, &model::shim::Reply::Started { pid: self.pid, started_at }),
            None => send_report(&Report::Started { pid: self.pid, started_at }),
        }
    }

    /// Returns the timeout for the next poll, or `None` to wait indefinitely.
    fn poll_timeout(&self) -> Option<Duration> {
        let now = Instant::now();
        let deadlines =
            self.execs.iter().filter_map(Exec::deadline).chain(self.exited.as_ref().map(|ended| ended.deadline));
        let deadlines = deadlines.chain(self.log.as_ref().and_then(|log| log.deadline(now))).chain(self.kill_at);
        let deadlines = deadlines.chain(self.holds.deadline());
        let next = deadlines.min().map(|deadline| deadline.saturating_duration_since(now) + Duration::from_millis(1));
        let idle = (self.buffer.capacity() > 0).then_some(IDLE_TIMEOUT);
        next.into_iter().chain(idle).min()
    }

    /// Returns the standard input sinks of the init process and all execs.
    fn sinks(&mut self) -> impl Iterator<Item = &mut StdinSink> {
        self.execs.iter_mut().filter_map(|exec| exec.stdin.as_mut()).chain(&mut self.input)
    }

    fn release_buffers(&mut self) {
        self.buffer = Vec::new();
        if let Some(log) = &mut self.log {
            log.release_buffers();
        }
        self.clients.iter_mut().for_each(Client::trim);
        self.sinks().for_each(StdinSink::trim);
        daemonize::trim_memory();
    }

    fn to_failure(&self, error: &ShimError) -> Failure {
        error.to_failure(self.spec.run_generation)
    }

    fn wrong_state(&self, action: &'static str) -> ShimError {
        let state = match self.phase {
            Phase::Created => "created but not started",
            Phase::Starting => "still starting",
            Phase::Running if self.paused => "paused",
            Phase::Running => "running",
            Phase::Exited => "stopped",
        };
        ShimError::WrongState { action, state }
    }

    fn log_warning(&self, line: &str) {
        let mut text = Vec::new();
        crate::time::write_rfc3339(crate::time::now(), &mut text);
        self.bundle.append_log(model::shim::SHIM_LOG_FILE, &format!("{} {line}\n", String::from_utf8_lossy(&text)));
    }
}

/// Prints `report` for the daemon and closes standard output. The daemon may already have exited.
pub fn send_report(report: &Report) {
    let mut line = serde_json::to_vec(report).unwrap_or_default();
    line.push(b'\n');
    // SAFETY: the buffer is valid for its length. SIGPIPE is blocked, so a closed pipe only causes an error, which is
    // ignored.
    unsafe { libc::write(libc::STDOUT_FILENO, line.as_ptr().cast(), line.len()) };
    // If /dev/null cannot be opened, the pipe stays open, which only delays end of file for the daemon.
    let _ = daemonize::detach_stdout();
}

fn raw_fd(fd: &impl AsRawFd) -> i32 {
    fd.as_raw_fd()
}
