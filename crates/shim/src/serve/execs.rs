//! Exec processes. Each exec belongs to the client connection that requested it.

use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use model::shim::frame::Kind;
use model::shim::{ExecRequest, LogDriver, Reply, StdinMode};
use runtime::{ErrorPipe, LaunchStatus};

use super::clients::Role;
use super::exec_tree::{self, Ending};
use super::splice::{Splicer, unread_bytes};
use super::streams::{ReadOutcome, StdinSink, connect, create_stdio, read};
use super::{Phase, READ_CHUNK, Supervisor};
use crate::error::{Result, ShimError};
use crate::log::Stream;
use crate::runtime::ProcessIo;
use crate::terminal;

/// How long to keep reading what the background processes of an exited exec write to its output, as in Docker. A later
/// write fails with `EPIPE`, except in the pod of a kubelet, where it is discarded.
const BACKGROUND_GRACE: Duration = Duration::from_secs(2);
/// How long to keep reading an exited exec's output if its client is slow.
const SLOW_CLIENT_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest pipe capacity that an unprivileged process can set (pipe(7)).
const PIPE_MAX: usize = 1 << 20;

/// An exec process in the container.
pub struct Exec {
    /// A unique ID that is never reused.
    pub id: u64,
    /// The PID on the host.
    pub pid: i32,
    /// The ID of the client that requested the exec. `None` once it has disconnected.
    pub client: Option<u64>,
    /// The error pipe. `None` once the command has been executed or has failed.
    pub error_pipe: Option<ErrorPipe>,
    pub stdin: Option<StdinSink>,
    /// Standard output, or the terminal master.
    pub stdout: Option<OwnedFd>,
    pub stderr: Option<OwnedFd>,
    /// The fast path that splices output into a pipe passed by the client, bypassing the control connection. `None` if
    /// unused, and always after the process exits.
    pub splicer: Option<Splicer>,
    is_terminal: bool,
    kill_on_disconnect: bool,
    failed: bool,
    exited: Option<ExecExit>,
}

struct ExecExit {
    code: u8,
    at: Instant,
    deadline: Instant,
}

impl Exec {
    /// Returns the time after which the shim stops waiting for the output of an exited exec.
    pub fn deadline(&self) -> Option<Instant> {
        self.exited.as_ref().map(|ended| ended.deadline)
    }

    /// Returns whether the exec's input buffer is full.
    pub fn is_input_full(&self) -> bool {
        self.stdin.as_ref().is_some_and(StdinSink::is_full)
    }

    /// Returns whether the process has not exited yet.
    pub fn is_alive(&self) -> bool {
        self.exited.is_none()
    }
}

impl Supervisor {
    /// Starts an exec process for the client `id`.
    pub(super) fn exec(&mut self, id: u64, request: &ExecRequest) -> Result<()> {
        if !matches!(self.phase, Phase::Running) || self.paused {
            return Err(self.wrong_state("exec"));
        }
        if request.args.first().is_none_or(String::is_empty) {
            return Err(ShimError::NotAllowed { what: "exec without a command", why: "args must not be empty" });
        }
        if let Some(user) = &request.user {
            crate::userns::check_numeric_user(user, self.spec.users.as_ref())?;
        }

        // The container can stall any runtime, for example by stopping the new process or through a FUSE mount.
        let _guard = self.lease.as_ref().map(|lease| lease.guard(&self.members)).transpose()?;

        let pipes = self.client(id).and_then(|client| client.pipes.take()).filter(|_| !request.terminal);
        let (input, splicer) = pipes.and_then(|(input, output)| Some((input, Splicer::open(output).ok()?))).unzip();
        let stdin = if request.stdin && input.is_none() { StdinMode::Open } else { StdinMode::Null };
        let (mut process_io, shim_io) = create_stdio(request.terminal, stdin, self.spec.runtime.as_deref())?;
        if let (ProcessIo::Streams { stdin, .. }, Some(input)) = (&mut process_io, input.filter(|_| request.stdin)) {
            *stdin = input;
        }

        let launched = self.runtime.exec(request, process_io)?;
        let (output, sink) = connect(shim_io, launched.terminal, request.terminal_size)?;
        self.next_id += 1;
        self.execs.push(Exec {
            id: self.next_id,
            pid: launched.pid,
            client: Some(id),
            error_pipe: Some(launched.error_pipe),
            stdin: sink,
            stdout: output.stdout,
            stderr: output.stderr,
            splicer,
            is_terminal: output.is_terminal,
            kill_on_disconnect: request.kill_on_disconnect,
            failed: false,
            exited: None,
        });

        let exec = self.next_id;
        if let Some(client) = self.client(id) {
            client.role = Role::Exec(exec);
        }
        Ok(())
    }

    fn exec_mut(&mut self, id: u64) -> Option<&mut Exec> {
        self.execs.iter_mut().find(|exec| exec.id == id)
    }

    /// Checks whether the exec process has successfully called execve(2), and reports the result to the client that
    /// requested the exec.
    pub(super) fn poll_exec_start(&mut self, id: u64) {
        let Some(exec) = self.exec_mut(id) else { return };
        let Some(reader) = &mut exec.error_pipe else { return };
        let outcome = reader.poll();
        let pid = exec.pid;
        let client = exec.client;
        let reply = match outcome {
            LaunchStatus::Pending => return,
            LaunchStatus::Executed => Reply::ExecStarted { pid },
            LaunchStatus::Failed(class, message) => {
                exec.failed = true;
                Reply::Error(ShimError::Process { class, message }.to_failure(self.spec.run_generation))
            }
        };
        if let Some(exec) = self.exec_mut(id) {
            exec.error_pipe = None;
        }
        if let Some(client) = client {
            self.reply_to(client, &reply);
        }
    }

    /// Forwards exec output, through the fast path if there is one. `hung_up` means that the stream has no writers
    /// left.
    pub(super) fn forward_exec_output(&mut self, id: u64, stream: Stream, hung_up: bool) {
        let Some(exec) = self.exec_mut(id) else { return };
        let Some(splicer) = &mut exec.splicer else { return self.pump_exec(id, stream) };
        let (source, kind) = match stream {
            Stream::Stdout => (&mut exec.stdout, Kind::Stdout),
            Stream::Stderr => (&mut exec.stderr, Kind::Stderr),
        };
        let Some(fd) = source else { return };
        let ended = hung_up && unread_bytes(fd) == 0;

        if ended {
            *source = None;
        } else if !splicer.forward(kind, fd) {
            exec.splicer = None;
        }
    }

    /// Reads one chunk of exec output and sends it over the connection.
    fn pump_exec(&mut self, id: u64, stream: Stream) {
        // The `ExecStarted` reply must be sent before any output. If execve(2) fails, the process writes the reason
        // just before it exits and closes the error pipe.
        self.poll_exec_start(id);
        if self.exec_mut(id).is_some_and(|exec| exec.error_pipe.is_some()) {
            return;
        }

        let mut buffer = std::mem::take(&mut self.buffer);
        if let Some(exec) = self.exec_mut(id) {
            let (source, kind) = match stream {
                Stream::Stdout => (&mut exec.stdout, Kind::Stdout),
                Stream::Stderr => (&mut exec.stderr, Kind::Stderr),
            };
            let client = exec.client;

            match source.as_ref().map_or(ReadOutcome::Eof, |fd| read(fd, &mut buffer)) {
                ReadOutcome::WouldBlock => {}
                ReadOutcome::Eof => *source = None,
                ReadOutcome::Bytes(count) => {
                    if let Some(client) = client.and_then(|client| self.client(client)) {
                        client.send(kind, &buffer[..count]);
                    }
                }
            }
        }
        self.buffer = buffer;
    }

    /// Records that the exec with this `pid` exited with `code`. Returns `false` if there is no such exec.
    pub(super) fn on_exec_exit(&mut self, pid: i32, code: u8) -> bool {
        let Some(exec) = self.execs.iter_mut().find(|exec| exec.pid == pid && exec.is_alive()) else { return false };
        let at = Instant::now();
        exec.exited = Some(ExecExit { code, at, deadline: at + BACKGROUND_GRACE });
        exec.splicer = None;
        exec.stdin = None;

        let id = exec.id;
        // Read everything that the process wrote, even if its client is far behind. Only output that other processes
        // write to these pipes may be dropped.
        for stream in [Stream::Stdout, Stream::Stderr] {
            (0..PIPE_MAX.div_ceil(READ_CHUNK)).for_each(|_| self.pump_exec(id, stream));
        }
        true
    }

    /// Closes the output of exited execs whose deadline has passed, and sends the exit code of each finished exec to
    /// its client.
    pub(super) fn finish_execs(&mut self) {
        let now = Instant::now();
        let behind: Vec<u64> =
            self.clients.iter().filter(|client| client.is_behind()).map(|client| client.id).collect();
        for exec in &mut self.execs {
            let slow = exec.client.is_some_and(|client| behind.contains(&client));
            let Some(ended) = &mut exec.exited else { continue };
            if slow && now < ended.at + SLOW_CLIENT_TIMEOUT {
                ended.deadline = ended.deadline.max(now + super::DRAIN_GRACE);
            } else if now >= ended.deadline {
                let pipes = [exec.stdout.take(), exec.stderr.take()];
                if self.spec.log.driver == LogDriver::Cri && !exec.is_terminal {
                    pipes.into_iter().flatten().for_each(|pipe| self.discarded.add(pipe));
                }
                exec.error_pipe = None;
            }
        }

        let done = |exec: &Exec| {
            exec.exited.is_some() && exec.stdout.is_none() && exec.stderr.is_none() && exec.error_pipe.is_none()
        };
        let (finished, rest): (Vec<Exec>, Vec<Exec>) = std::mem::take(&mut self.execs).into_iter().partition(done);
        self.execs = rest;

        for exec in finished {
            // The client keeps its role. Otherwise a signal or an end of input that was already on its way to the exec
            // would reach the container's own process.
            if let (Some(client), Some(ended)) = (exec.client.and_then(|id| self.client(id)), exec.exited)
                && !exec.failed
            {
                client.reply(&Reply::ExecExit { exit_code: ended.code });
            }
        }
    }

    /// Detaches an exec from its disconnected client. Kills the process if `kill_on_disconnect` was requested, and
    /// otherwise lets it run and discards its output.
    pub(super) fn detach_exec(&mut self, id: u64) {
        let Some(exec) = self.exec_mut(id) else { return };
        exec.client = None;
        exec.splicer = None;

        // The input is closed only after the processes have been stopped. They would take it for a normal end.
        let _input = exec.stdin.take();
        if exec.kill_on_disconnect && exec.is_alive() {
            let ending = if exec.is_terminal { Ending::HangUp } else { Ending::Kill };
            exec_tree::end(exec.pid, ending, &self.members);
        }
    }

    /// Writes input from a client to the standard input of its exec.
    pub(super) fn write_exec_input(&mut self, id: u64, bytes: &[u8]) {
        if let Some(exec) = self.exec_mut(id)
            && exec.stdin.as_mut().is_some_and(|sink| !sink.push(bytes))
        {
            exec.stdin = None;
        }
    }

    /// Closes an exec's standard input.
    pub(super) fn close_exec_input(&mut self, id: u64) {
        if let Some(exec) = self.exec_mut(id)
            && exec.stdin.as_mut().is_some_and(|sink| !sink.close())
        {
            exec.stdin = None;
        }
    }

    /// Writes as much buffered input as the exec accepts without blocking.
    pub(super) fn flush_exec_input(&mut self, id: u64) {
        if let Some(exec) = self.exec_mut(id)
            && exec.stdin.as_mut().is_some_and(|sink| !sink.flush())
        {
            exec.stdin = None;
        }
    }

    /// Sends `signal` to an exec's process. SIGKILL also ends its descendants, because the process cannot do that.
    pub(super) fn kill_exec(&mut self, id: u64, signal: i32) {
        let Some(pid) = self.exec_mut(id).filter(|exec| exec.is_alive()).map(|exec| exec.pid) else { return };
        if signal == libc::SIGKILL {
            exec_tree::end(pid, Ending::Kill, &self.members);
        } else {
            crate::cgroup::send_signal(pid, signal);
        }
    }

    /// Resizes an exec's terminal.
    pub(super) fn resize_exec(&mut self, id: u64, size: model::shim::TerminalSize) -> Result<()> {
        match self.exec_mut(id) {
            Some(Exec { is_terminal: true, stdout: Some(master), .. }) => terminal::resize(master, size),
            _ => Err(ShimError::NotAllowed { what: "resize", why: "the process has no terminal" }),
        }
    }
}
