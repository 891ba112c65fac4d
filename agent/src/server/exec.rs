//! The `Exec` RPC, which runs a process in a running container.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use api::node as wire;
use api::node::exec_input;
use api::node::stream_output::Output;
use model::shim::ExecRequest;
use model::{ContainerId, ContainerPhase};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::stdio::{Input, OutputEnd, OutputSender, output, process_exists, pump_output, spawn_input};
use super::{NodeService, ResponseStream, terminal_size};
use crate::Error;
use crate::containers::ContainerManager;
use crate::shim_client::{self, Session, SessionOutput};

/// Number of messages buffered for a slow client. When the buffer is full, the process blocks.
const CHANNEL_CAPACITY: usize = 8;
/// The number of execs that are listed before they start. Older ones can still be started.
const MAX_CREATED: usize = 1024;
/// The exit code of a process that SIGKILL terminated.
const KILLED: u8 = 137;
/// How long a process with `kill_on_disconnect` may leave its input buffer full. A disconnect can be queued behind that
/// input, and would never arrive.
const INPUT_STALL_TIMEOUT: Duration = Duration::from_secs(30);

pub async fn create_exec(service: &NodeService, start: wire::ExecStart) -> Result<wire::CreateExecResponse, Status> {
    let container = running_container(service, &start)?;
    let id = announce(service, container, &exec_request(start)?.args)?;
    let init_pid = service.containers().pid(container);
    let mut created = service.execs.created.lock();
    created.truncate(MAX_CREATED - 1);
    created.push_front(CreatedExec { container, init_pid, id: id.clone() });
    Ok(wire::CreateExecResponse { id })
}

fn running_container(service: &NodeService, start: &wire::ExecStart) -> Result<ContainerId, Status> {
    let id = service.resolve(&start.container)?;
    let container = service.containers().get(id)?;
    match container.status.phase {
        ContainerPhase::Running => {}
        ContainerPhase::Paused => {
            let message = format!("container {} is paused: unpause it before exec", container.name);
            return Err(Status::failed_precondition(message));
        }
        _ => return Err(Error::NotRunning { name: container.name }.into()),
    }
    Ok(id)
}

/// Emits `exec_create` and returns the ID of the new exec.
fn announce(service: &NodeService, container: ContainerId, args: &[String]) -> Result<String, Status> {
    let id = ContainerId::from_random(crate::random::bits256()?).to_string();
    service.containers().emit_event(container, &format!("exec_create: {}", args.join(" ")), &[("execID", id.clone())]);
    Ok(id)
}

pub async fn exec(
    service: &NodeService,
    mut inputs: Streaming<wire::ExecInput>,
) -> Result<ResponseStream<wire::StreamOutput>, Status> {
    let first = inputs.message().await?.and_then(|message| message.input);
    let Some(exec_input::Input::Start(start)) = first else {
        return Err(Status::invalid_argument("protocol error: the first exec message must be a start message"));
    };
    let id = running_container(service, &start)?;
    let detach = start.detach;
    let tty = start.tty;
    let kill_on_disconnect = start.kill_on_disconnect;
    let bundle = service.containers().bundle(id);
    let tracker = ExecTracker::create(service, id, &start)?;
    let pipes = service.pipe_broker.redeem(&start.pipes_ticket);
    let (session, pid) = shim_client::exec_with(&bundle, exec_request(start)?, pipes).await.map_err(Error::from)?;
    tracker.started();

    let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
    // This cannot fail, because the channel is new and empty.
    let _ = sender.try_send(Ok(output(Output::Started(true))));
    let _ = sender.try_send(Ok(output(Output::Pid(pid.unsigned_abs()))));
    if detach {
        tokio::spawn(tracker.wait_detached(session.output));
    } else {
        tokio::spawn(serve(session, pid.unsigned_abs(), tty, kill_on_disconnect, inputs, sender, tracker));
    }
    Ok(ReceiverStream::new(receiver))
}

async fn serve(
    mut session: Session,
    pid: u32,
    tty: bool,
    kill_on_disconnect: bool,
    inputs: Streaming<wire::ExecInput>,
    sender: OutputSender,
    tracker: ExecTracker,
) {
    let containers = tracker.containers.clone();
    let container = tracker.container;
    let id = tracker.id.clone();
    let handle_input = move |message| {
        let input = parse_input(message);
        if matches!(input, Some(Input::Detach)) {
            containers.emit_event(container, "exec_detach", &[("execID", id.clone())]);
        }
        input
    };

    let stall_timeout = kill_on_disconnect.then_some(INPUT_STALL_TIMEOUT);
    let input_task = spawn_input(inputs, session.input, handle_input, sender.clone(), stall_timeout);
    let last = match pump_output(&mut session.output, &sender, || process_exists(pid)).await {
        OutputEnd::Exited(code) => {
            tracker.exited(code);
            Ok(output(Output::ExitCode(code.into())))
        }
        OutputEnd::Closed => Err(Status::aborted("the container stopped, which terminated the exec process")),
        OutputEnd::Failed(status) => Err(status),
        OutputEnd::ClientGone if kill_on_disconnect => {
            // The shim kills the process when both halves of the session have been dropped.
            input_task.abort();
            return tracker.exited(KILLED);
        }
        OutputEnd::ClientGone => {
            tracker.emit_event("exec_detach", &[]);
            // As in Docker, the process keeps running and sees end of file on stdin.
            let end_input = async {
                if let (Ok(mut input), false) = (input_task.await, tty) {
                    // The process may already have exited.
                    let _ = input.close_stdin().await;
                }
            };
            tokio::join!(tracker.wait_detached(session.output), end_input);
            return;
        }
    };

    input_task.abort();
    // The client may have disconnected.
    let _ = sender.send(last).await;
}

/// The execs that have not exited yet.
#[derive(Debug, Default)]
pub struct ActiveExecs {
    /// Pairs of container ID and exec ID.
    running: Mutex<BTreeSet<(ContainerId, String)>>,
    /// The execs that have not started, newest first.
    created: Mutex<VecDeque<CreatedExec>>,
}

#[derive(Debug)]
struct CreatedExec {
    container: ContainerId,
    /// Identifies the run of the container in which the exec was created.
    init_pid: Option<u32>,
    id: String,
}

impl ActiveExecs {
    /// Returns the IDs of the active execs in a container whose current run has the PID `init_pid`.
    pub fn in_container(&self, container: ContainerId, init_pid: Option<u32>) -> Vec<String> {
        let (running, created) = (self.running.lock(), self.created.lock());
        let running = running.iter().filter(|(of, _)| *of == container).map(|(_, id)| id);
        let created = created.iter().filter(|exec| (exec.container, exec.init_pid) == (container, init_pid));
        running.chain(created.map(|exec| &exec.id)).cloned().collect()
    }
}

/// Emits the events of one exec and lists it as active until dropped.
struct ExecTracker {
    containers: ContainerManager,
    execs: Arc<ActiveExecs>,
    container: ContainerId,
    id: String,
    command: String,
}

impl Drop for ExecTracker {
    fn drop(&mut self) {
        self.execs.running.lock().remove(&(self.container, std::mem::take(&mut self.id)));
    }
}

impl ExecTracker {
    fn create(service: &NodeService, container: ContainerId, start: &wire::ExecStart) -> Result<Self, Status> {
        let id = match start.id.as_str() {
            "" => announce(service, container, &start.args)?,
            id if id.parse::<ContainerId>().is_ok() => id.to_owned(),
            _ => return Err(Status::invalid_argument("invalid exec ID: expected 64 hexadecimal digits")),
        };

        let containers = service.containers().clone();
        let execs = service.execs.clone();
        if !execs.running.lock().insert((container, id.clone())) {
            return Err(Status::already_exists(format!("exec {id} is already running")));
        }

        execs.created.lock().retain(|exec| (exec.container, &exec.id) != (container, &id));
        Ok(Self { containers, execs, container, id, command: start.args.join(" ") })
    }

    fn emit_event(&self, action: &str, attributes: &[(&str, String)]) {
        let own = [("execID", self.id.clone())];
        self.containers.emit_event(self.container, action, &[&own, attributes].concat());
    }

    fn started(&self) {
        self.emit_event(&format!("exec_start: {}", self.command), &[]);
    }

    fn exited(self, code: u8) {
        self.emit_event("exec_die", &[("exitCode", code.to_string())]);
    }

    /// Discards the output of a detached process and emits an event when it exits.
    async fn wait_detached(self, mut output: SessionOutput) {
        if let Ok((code, _)) = output.collect(0).await {
            self.exited(code);
        }
    }
}

fn parse_input(message: wire::ExecInput) -> Option<Input> {
    match message.input? {
        exec_input::Input::Start(_) => None,
        exec_input::Input::Stdin(bytes) => Some(Input::Stdin(bytes)),
        exec_input::Input::CloseStdin(_) => Some(Input::CloseStdin),
        exec_input::Input::Resize(size) => Some(Input::Resize(size)),
        exec_input::Input::Signal(name) => Some(Input::Signal(name)),
        exec_input::Input::Detach(_) => Some(Input::Detach),
    }
}

/// Builds the shim's exec request. The shim takes any unspecified environment, user or working directory from the
/// container.
fn exec_request(start: wire::ExecStart) -> Result<ExecRequest, Status> {
    let wire::ExecStart {
        container: _,
        args,
        env,
        unset_env,
        user,
        working_dir,
        tty,
        stdin,
        privileged,
        detach,
        size,
        pipes_ticket: _,
        id: _,
        kill_on_disconnect,
    } = start;
    if args.first().is_none_or(String::is_empty) {
        return Err(Status::invalid_argument("no command specified"));
    }

    Ok(ExecRequest {
        args,
        env: env.into_iter().map(|(name, value)| format!("{name}={value}")).chain(unset_env).collect(),
        cwd: working_dir.filter(|dir| !dir.is_empty()),
        user: user.filter(|user| !user.is_empty()),
        additional_gids: Vec::new(),
        terminal: tty,
        terminal_size: size.filter(|_| tty).map(terminal_size).transpose()?,
        stdin: stdin && !detach,
        capabilities: None,
        no_new_privileges: None,
        privileged,
        kill_on_disconnect: kill_on_disconnect && !detach,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(args: &[&str]) -> wire::ExecStart {
        wire::ExecStart { args: args.iter().map(|arg| (*arg).to_owned()).collect(), ..wire::ExecStart::default() }
    }

    #[test]
    fn exec_requires_a_command() {
        assert!(exec_request(start(&[])).is_err());
        assert!(exec_request(start(&[""])).is_err());
    }

    #[test]
    fn unset_exec_options_are_inherited_from_the_container() {
        let request = exec_request(wire::ExecStart { user: Some(String::new()), ..start(&["sh"]) }).unwrap();
        assert_eq!((request.user, request.cwd, request.env), (None, None, Vec::<String>::new()));
    }

    #[test]
    fn tty_sets_size() {
        let size = Some(wire::TerminalSize { rows: 24, columns: 80 });
        let with_terminal = || wire::ExecStart { tty: true, size, detach: true, stdin: true, ..start(&["sh"]) };
        let request = exec_request(with_terminal()).unwrap();
        assert_eq!(request.terminal_size.unwrap().cols, 80);
        assert!(!request.stdin);
        let size = Some(wire::TerminalSize { rows: 24, columns: 80_000 });
        assert!(exec_request(wire::ExecStart { tty: true, size, ..start(&["sh"]) }).is_err());
    }
}
