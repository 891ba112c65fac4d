//! Handles client requests on the control socket.

use std::os::fd::AsFd;

use model::shim::frame::{self, Frame, Kind};
use model::shim::{ErrorClass, PROTOCOL_VERSION, Reply, Request, State, Status};

use super::clients::Role;
use super::{Phase, Supervisor};
use crate::error::{Result, ShimError};

impl Supervisor {
    /// Handles every complete frame that a client has sent. Stops early if the process that receives the client's stdin
    /// cannot accept more input.
    pub(super) fn handle_frames(&mut self, id: u64) {
        let Some(input) = self.client(id).map(super::Client::take_input) else { return };
        let mut taken = 0;
        while self.clients.iter().any(|client| client.id == id && !client.is_closing() && !self.is_throttled(client)) {
            let handled = match frame::decode(&input[taken..]) {
                Ok(None) => break,
                Ok(Some((Frame { kind, payload }, length))) => {
                    taken += length;
                    self.handle_frame(id, kind, payload)
                }
                Err(error) => Err(error.into()),
            };
            if let Err(error) = handled {
                self.reply_error(id, &error);
            }
        }

        if let Some(client) = self.client(id) {
            client.restore_input(input, taken);
        }
    }

    pub(super) fn reply_error(&mut self, id: u64, error: &ShimError) {
        let failure = self.to_failure(error);
        let Some(client) = self.client(id) else { return };
        client.reply(&Reply::Error(failure));
        // After a framing or version error, the rest of the stream cannot be parsed. Other errors leave the connection
        // usable.
        let is_fatal = matches!(error, ShimError::Frame(_) | ShimError::ProtocolVersion { .. } | ShimError::Message(_));
        if is_fatal || client.role == Role::New && error.class() == ErrorClass::Protocol {
            client.close();
        }
    }

    fn handle_frame(&mut self, id: u64, kind: Kind, payload: &[u8]) -> Result<()> {
        match kind {
            Kind::Control => {
                let request = serde_json::from_slice(payload).map_err(ShimError::Message)?;
                if let Some(reply) = self.handle_request(id, request)? {
                    self.reply_to(id, &reply);
                }
                Ok(())
            }
            Kind::Stdin => self.handle_stdin(id, payload),
            Kind::Stdout | Kind::Stderr => {
                Err(ShimError::NotAllowed { what: "an output frame", why: "only the shim sends output" })
            }
        }
    }

    fn handle_stdin(&mut self, id: u64, bytes: &[u8]) -> Result<()> {
        match self.role(id) {
            Role::Attached { stdin: true, .. } => self.write_container_input(bytes),
            Role::Exec(exec) => self.write_exec_input(exec, bytes),
            _ => {
                return Err(ShimError::NotAllowed {
                    what: "a stdin frame",
                    why: "attach with stdin or start an exec first",
                });
            }
        }
        Ok(())
    }

    fn role(&self, id: u64) -> Role {
        self.clients.iter().find(|client| client.id == id).map_or(Role::New, |client| client.role)
    }

    /// Executes `request`. Returns the reply, or `None` if the reply is sent later.
    fn handle_request(&mut self, id: u64, request: Request) -> Result<Option<Reply>> {
        let role = self.role(id);
        if role == Role::New && !matches!(request, Request::Hello { .. }) {
            return Err(ShimError::NotAllowed { what: "a request", why: "send a hello request first" });
        }

        match request {
            Request::Hello { version } => return self.handle_hello(id, version).map(Some),
            Request::Wait => {
                if let Some(client) = self.client(id) {
                    client.waits_for_exit = true;
                }
                return Ok(None);
            }
            Request::Start => {
                if !matches!(self.phase, Phase::Created) || self.failure.is_some() {
                    return Err(self.wrong_state("start"));
                }
                self.begin_start(Some(id));
                return Ok(None);
            }
            Request::Kill { signal, all } => self.kill(role, signal, all)?,
            Request::Exec(request) => {
                if role != Role::Control {
                    return Err(ShimError::NotAllowed {
                        what: "exec",
                        why: "this connection is already attached to a process",
                    });
                }
                if self.holds.is_active() {
                    self.holds.delay(id, request);
                } else {
                    self.exec(id, &request)?;
                }
                return Ok(None);
            }
            Request::Attach { stdin, stdout, stderr, lossless } => {
                return self.attach(id, role, Role::Attached { stdin, stdout, stderr, lossless }).map(Some);
            }
            Request::Resize(size) => match role {
                Role::Exec(exec) => self.resize_exec(exec, size)?,
                _ => self.resize(size)?,
            },
            Request::CloseStdin => match role {
                Role::Exec(exec) => self.close_exec_input(exec),
                _ => self.close_container_input(),
            },
            Request::ApiSocket => return self.send_api_socket(id).map(|()| None),
            Request::Pause => self.set_paused("pause", true)?,
            Request::Resume => self.set_paused("resume", false)?,
            Request::Hold { limit } => self.hold(id, limit)?,
            Request::Release => self.release(id)?,
            Request::ReopenLog => self.log.as_mut().map_or(Ok(()), crate::log::Log::reopen)?,
            Request::State => return Ok(Some(Reply::State(self.state()))),
        }
        Ok(Some(Reply::Ok))
    }

    fn handle_hello(&mut self, id: u64, version: u32) -> Result<Reply> {
        if version != PROTOCOL_VERSION {
            return Err(ShimError::ProtocolVersion { client: version, shim: PROTOCOL_VERSION });
        }

        let hello = Reply::Hello {
            version: PROTOCOL_VERSION,
            container_id: self.spec.container_id.clone(),
            run_generation: self.spec.run_generation,
        };

        if let Some(client) = self.client(id)
            && client.role == Role::New
        {
            client.role = Role::Control;
        }
        Ok(hello)
    }

    fn send_api_socket(&mut self, id: u64) -> Result<()> {
        let Some(socket) = &self.api_socket else {
            return Err(ShimError::NotAllowed { what: "api_socket", why: "the container has no API socket" });
        };
        if let Some(client) = self.clients.iter_mut().find(|client| client.id == id) {
            client.reply_with_descriptor(&Reply::Ok, socket.as_fd());
        }
        Ok(())
    }

    fn attach(&mut self, id: u64, role: Role, attached: Role) -> Result<Reply> {
        if role != Role::Control {
            return Err(ShimError::NotAllowed {
                what: "attach",
                why: "this connection is already attached to a process",
            });
        }

        if matches!(self.phase, Phase::Exited) {
            return Err(self.wrong_state("attach"));
        }

        if let Some(client) = self.client(id) {
            client.role = attached;
            client.waits_for_exit = true;
        }
        Ok(Reply::Attached)
    }

    pub(super) fn kill(&mut self, role: Role, signal: i32, all: bool) -> Result<()> {
        if !(1..=64).contains(&signal) {
            return Err(ShimError::Signal(signal));
        }

        if let Role::Exec(exec) = role {
            self.kill_exec(exec, signal);
            return Ok(());
        }

        if matches!(self.phase, Phase::Exited) {
            return Err(self.wrong_state("kill"));
        }

        if all && signal == libc::SIGKILL {
            self.members.send_kill();
        } else if all {
            for pid in self.members.processes() {
                crate::cgroup::send_signal(pid, signal);
            }
        } else {
            // The process is an unreaped child of the shim, so its PID cannot have been reused.
            crate::cgroup::send_signal(self.pid, signal);
        }

        if signal == libc::SIGKILL {
            self.end_holds(|_, _| true);
        }
        if self.paused && signal == libc::SIGKILL {
            // On cgroup v1 a frozen process dies only once it is thawed.
            self.cgroup.set_frozen(false)?;
            self.paused = false;
        }
        Ok(())
    }

    pub(super) fn set_paused(&mut self, action: &'static str, paused: bool) -> Result<()> {
        if !matches!(self.phase, Phase::Running) || self.paused == paused {
            return Err(self.wrong_state(action));
        }
        self.cgroup.set_frozen(paused || self.holds.is_active())?;
        self.paused = paused;
        Ok(())
    }

    fn state(&self) -> State {
        let status = match self.phase {
            Phase::Created | Phase::Starting => Status::Created,
            Phase::Running if self.paused => Status::Paused,
            Phase::Running => Status::Running,
            Phase::Exited => Status::Stopped,
        };

        State {
            status,
            pid: self.pid,
            started_at: self.started_at,
            execs: self.execs.iter().filter(|exec| exec.is_alive()).map(|exec| exec.pid).collect(),
            log_lines_lost: self.log.as_ref().map_or(0, crate::log::Log::dropped_lines),
        }
    }
}
