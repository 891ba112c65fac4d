//! The `Exec` RPC, which runs a process in a running container.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::node as wire;
use api::node::exec_input;
use api::node::stream_output::Output;
use model::shim::ExecRequest;
use model::{ContainerId, ContainerPhase};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::stdio::{Input, OutputEnd, OutputSender, output, pump_output, spawn_input};
use super::{NodeService, ResponseStream, terminal_size};
use crate::Error;
use crate::containers::ContainerManager;
use crate::shim_client::{self, Session, SessionOutput};

/// Number of messages buffered for a slow client. When the buffer is full, the process blocks.
const CHANNEL_CAPACITY: usize = 8;

pub async fn exec(
    service: &NodeService,
    mut inputs: Streaming<wire::ExecInput>,
) -> Result<ResponseStream<wire::StreamOutput>, Status> {
    let first = inputs.message().await?.and_then(|message| message.input);
    let Some(exec_input::Input::Start(start)) = first else {
        return Err(Status::invalid_argument("protocol error: the first exec message must be a start message"));
    };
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
    let (detach, tty) = (start.detach, start.tty);
    let bundle = service.containers().bundle(id);
    let tracker = ExecTracker::create(service, id, &start.args)?;
    let pipes = service.pipe_broker.redeem(&start.pipes_ticket);
    let (session, _) = shim_client::exec_with(&bundle, exec_request(start)?, pipes).await.map_err(Error::from)?;
    tracker.started();
    let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
    // This cannot fail, because the channel is new and empty.
    let _ = sender.try_send(Ok(output(Output::Started(true))));
    if detach {
        tokio::spawn(tracker.wait_detached(session.output));
    } else {
        tokio::spawn(serve(session, tty, inputs, sender, tracker));
    }
    Ok(ReceiverStream::new(receiver))
}

async fn serve(
    mut session: Session,
    tty: bool,
    inputs: Streaming<wire::ExecInput>,
    sender: OutputSender,
    tracker: ExecTracker,
) {
    let input_task = spawn_input(inputs, session.input, parse_input, sender.clone());
    let last = match pump_output(&mut session.output, &sender).await {
        OutputEnd::Exited(code) => {
            tracker.exited(code);
            Ok(output(Output::ExitCode(code.into())))
        }
        OutputEnd::Closed => Err(Status::aborted("the container stopped, which terminated the exec process")),
        OutputEnd::Failed(status) => Err(status),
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

/// The exec processes that have not exited yet, as pairs of container ID and exec ID.
#[derive(Debug, Default)]
pub struct ActiveExecs(Mutex<BTreeSet<(ContainerId, String)>>);

impl ActiveExecs {
    /// Returns the IDs of the active execs in a container.
    pub fn in_container(&self, container: ContainerId) -> Vec<String> {
        self.0.lock().iter().filter(|(of, _)| *of == container).map(|(_, id)| id.clone()).collect()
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
        self.execs.0.lock().remove(&(self.container, std::mem::take(&mut self.id)));
    }
}

impl ExecTracker {
    fn create(service: &NodeService, container: ContainerId, args: &[String]) -> Result<Self, Status> {
        let id = ContainerId::from_random(crate::random::bits256()?).to_string();
        let (containers, execs) = (service.containers().clone(), service.execs.clone());
        execs.0.lock().insert((container, id.clone()));
        let tracker = Self { containers, execs, container, id, command: args.join(" ") };
        tracker.emit_event(&format!("exec_create: {}", tracker.command), &[]);
        Ok(tracker)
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
    }
}

/// Builds the shim's exec request. The shim takes any unspecified environment, user or working directory from the
/// container.
fn exec_request(start: wire::ExecStart) -> Result<ExecRequest, Status> {
    let wire::ExecStart {
        container: _,
        args,
        env,
        user,
        working_dir,
        tty,
        stdin,
        privileged,
        detach,
        size,
        pipes_ticket: _,
    } = start;
    if args.first().is_none_or(String::is_empty) {
        return Err(Status::invalid_argument("no command specified"));
    }
    Ok(ExecRequest {
        args,
        env: env.into_iter().map(|(name, value)| format!("{name}={value}")).collect(),
        cwd: working_dir.filter(|dir| !dir.is_empty()),
        user: user.filter(|user| !user.is_empty()),
        additional_gids: Vec::new(),
        terminal: tty,
        terminal_size: size.filter(|_| tty).map(terminal_size).transpose()?,
        stdin: stdin && !detach,
        capabilities: None,
        no_new_privileges: None,
        privileged,
        kill_on_disconnect: false,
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
