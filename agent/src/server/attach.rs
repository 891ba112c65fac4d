//! The `Attach` RPC, which connects a client to a container's standard streams.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::node as wire;
use api::node::attach_input;
use api::node::stream_output::Output;
use futures::future::BoxFuture;
use model::Timestamp;
use model::one_off::{CLIENT_LABEL, DEPLOYER_CLIENT};
use model::shim::TerminalSize;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::containers::emit_resize_event;
use super::stdio::{Input, OutputEnd, OutputSender, output, process_exists, pump_output, spawn_input};
use super::{NodeService, ResponseStream, terminal_size, wait};
use crate::bundle::logging::has_log_files;
use crate::containers::{ContainerManager, WaitCondition, WaitResult};
use crate::logs::{self, Query, Text};
use crate::record::ContainerView;
use crate::shim_client::{self, Session, ShimClientError};
use crate::{Error, Result, clock};

/// Number of messages buffered for a slow client. With shim chunks of up to 128 KiB this is 4 MiB. When the buffer is
/// full the container blocks, as in Docker, so no output is lost.
const CHANNEL_CAPACITY: usize = 32;
/// How long to wait for the node to record a container's exit before the exit code is sent to the client. The wait
/// ensures that the client's next command sees the container as stopped.
const EXIT_RECORD_TIMEOUT: Duration = Duration::from_secs(10);

/// One client's attachment to a container.
struct Attachment {
    containers: ContainerManager,
    container: ContainerView,
    /// Resolves on the container's next exit. It is registered before the start, so the exit is not missed even if the
    /// container is auto-removed.
    exit: BoxFuture<'static, Result<WaitResult>>,
    start: wire::AttachStart,
    inputs: Streaming<wire::AttachInput>,
    sender: OutputSender,
}

pub async fn attach(
    service: &NodeService,
    mut inputs: Streaming<wire::AttachInput>,
) -> Result<ResponseStream<wire::StreamOutput>, Status> {
    let start = read_start(&mut inputs).await?;
    attach_with(service, start, inputs).await
}

/// Attaches to a one-off task that waits for its client. A deployer must not get the input of an admin's command.
pub async fn attach_one_off(
    service: &NodeService,
    mut inputs: Streaming<wire::AttachInput>,
) -> Result<ResponseStream<wire::StreamOutput>, Status> {
    let wire::AttachStart { container, stdin, size, .. } = read_start(&mut inputs).await?;
    let view = service.containers().get(service.resolve(&container)?)?;
    let name = &view.name;

    service.check_confined(&view)?;
    let is_for_deployer = view.spec.labels.get(CLIENT_LABEL).is_some_and(|client| client == DEPLOYER_CLIENT);
    if service.deployer.is_some() && !is_for_deployer {
        return Err(Status::permission_denied(format!("permission denied: {name} is not a deployer's one-off task")));
    }
    if !view.spec.needs_client() || view.status.phase != model::ContainerPhase::Created {
        return Err(Status::failed_precondition(format!("{name} is not a one-off task that waits for its client")));
    }

    let container = view.id.to_string();
    let start = wire::AttachStart { container, stdin, size, wait_for_start: true, ..Default::default() };
    attach_with(service, start, inputs).await
}

async fn read_start(inputs: &mut Streaming<wire::AttachInput>) -> Result<wire::AttachStart, Status> {
    let first = inputs.message().await?.and_then(|message| message.input);
    let Some(attach_input::Input::Start(start)) = first else {
        return Err(Status::invalid_argument("protocol error: the first attach message must be a start message"));
    };
    start.size.map(terminal_size).transpose()?;
    Ok(start)
}

async fn attach_with(
    service: &NodeService,
    start: wire::AttachStart,
    inputs: Streaming<wire::AttachInput>,
) -> Result<ResponseStream<wire::StreamOutput>, Status> {
    let id = service.resolve(&start.container)?;
    let containers = service.containers().clone();
    let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
    let container = containers.get(id)?;
    let exit = wait::register(&containers, id, WaitCondition::NextExit)?;
    let starts = start.start_container;
    service.node().events.record_container(&containers.record(id)?, "attach", &[]);

    let attachment = Attachment { containers, container, exit, start, inputs, sender };
    if starts {
        attachment.serve_from_start().await?;
    } else if attachment.start.wait_for_start {
        let size = attachment.start.size.map(terminal_size).transpose()?;
        let runs = attachment.containers.follow_runs(id, attachment.start.stdin, size).await?;
        tokio::spawn(attachment.serve_first_run(runs, clock::wall()));
    } else {
        attachment.serve_running().await?;
    }
    Ok(ReceiverStream::new(receiver))
}

/// Attaches to the shim and sets the terminal size. If `is_running` is true, the size is first changed briefly to make
/// the process redraw its screen, as in Docker.
async fn open(bundle: &Path, start: &wire::AttachStart, is_running: bool) -> Result<Session> {
    let mut session = shim_client::attach(bundle, start.stdin).await?;
    // An invalid size was already rejected.
    if let Some(size) = start.size.and_then(|size| terminal_size(size).ok()) {
        if is_running {
            session.input.resize(TerminalSize { rows: size.rows.saturating_add(1), ..size }).await?;
        }
        session.input.resize(size).await?;
    }
    Ok(session)
}

impl Attachment {
    async fn serve_running(self) -> Result<()> {
        let bundle = self.containers.bundle(self.container.id);
        let session = open(&bundle, &self.start, true).await.map_err(|error| match error {
            Error::ShimClient(ShimClientError::NotRunning { .. }) => {
                Error::NotRunning { name: self.container.name.clone() }
            }
            other => other,
        })?;
        tokio::spawn(self.serve(session));
        Ok(())
    }

    /// Starts the container, attaching to it before its process runs. Output is streamed before the start is known to
    /// have succeeded. If the start fails, the client gets the error instead of the stream, which drops the receiver
    /// and ends the attachment.
    async fn serve_from_start(self) -> Result<()> {
        let containers = self.containers.clone();
        let id = self.container.id;
        let waiting = Arc::new(Mutex::new(Some(self)));
        let take = |slot: &Mutex<Option<Self>>| slot.lock().take();
        let slot = waiting.clone();
        let hook = move |bundle: PathBuf| async move {
            let Some(attachment) = take(&slot) else { return Ok(()) };
            let session = open(&bundle, &attachment.start, false).await?;
            tokio::spawn(attachment.serve(session));
            Ok(())
        };

        containers.start_attached(id, hook).await?;
        match take(&waiting) {
            // The container was already running, so the hook was not called.
            Some(attachment) => attachment.serve_running().await,
            None => Ok(()),
        }
    }

    /// Serves the first of `runs`. The stream ends without output if the container fails to start or is removed.
    async fn serve_first_run(mut self, mut runs: mpsc::Receiver<Session>, attached_at: Timestamp) {
        if !self.replay_logs(attached_at).await {
            return;
        }

        let session = tokio::select! {
            // A short run may have exited already, with its output waiting in the session.
            biased;
            session = runs.recv() => session,
            exit = &mut self.exit => {
                self.exit = Box::pin(std::future::ready(exit));
                runs.try_recv().ok()
            }
            () = self.sender.closed() => None,
        };

        // A one-off task is stopped when its last follower has gone. Other containers must not queue further runs.
        let _following = self.container.spec.needs_client().then_some(runs);
        if let Some(session) = session {
            self.serve(session).await;
        }
    }

    /// Sends the logs up to `until`, once, if the client asked for them. Returns `false` after sending an error.
    async fn replay_logs(&mut self, until: Timestamp) -> bool {
        if std::mem::take(&mut self.start.logs)
            && has_log_files(&self.container.spec.log)
            && let Err(error) = send_logs(self.containers.log_path(self.container.id), until, &self.sender).await
        {
            // The client may have disconnected.
            let _ = self.sender.send(Err(error.into())).await;
            return false;
        }
        true
    }

    async fn serve(mut self, session: Session) {
        if !self.replay_logs(clock::wall()).await {
            return;
        }
        let last = self.stream(session).await;
        if let Some((sender, last)) = last {
            // The client may have disconnected.
            let _ = sender.send(last).await;
        }
    }

    /// Streams input and output. Returns the final message for the client, or `None` if the client disconnected.
    async fn stream(self, mut session: Session) -> Option<(OutputSender, Result<wire::StreamOutput, Status>)> {
        let Self { containers, container, exit, start, inputs, sender } = self;
        let id = container.id;
        let has_terminal = container.spec.tty;
        let resize_events = containers.clone();
        let signal_events = containers.clone();
        let ends_input = container.attach.stdin_once(&container.spec);
        let resized = move |size| {
            if has_terminal {
                emit_resize_event(&resize_events, id, size);
            }
        };

        start.size.into_iter().for_each(&resized);
        let detached = Arc::new(Notify::new());
        let notifier = detached.clone();
        let detach = move || {
            notifier.notify_one();
            Input::Detach
        };
        let handle_input = move |message| {
            Some(match parse_input(message)? {
                Input::Detach => detach(),
                Input::CloseStdin if !ends_input && start.wait_for_start => detach(),
                // Keep stdin open, because other clients may write to it later.
                Input::CloseStdin if !ends_input => Input::Stdin(Default::default()),
                Input::Signal(name) => {
                    signal_events.record_signal(id, &name);
                    Input::Signal(name)
                }
                Input::Resize(size) => {
                    resized(size);
                    Input::Resize(size)
                }
                input => input,
            })
        };

        let input_task = spawn_input(inputs, session.input, handle_input, sender.clone(), None);
        let end = tokio::select! {
            end = pump_output(&mut session.output, &sender, || is_alive(&containers, id)) => end,
            () = detached.notified() => OutputEnd::ClientGone,
        };
        input_task.abort();

        let exit_recorded = async {
            let waited = exit.await;
            if container.auto_remove {
                // An error means that the container has already been removed.
                let _ = containers.wait(container.id, WaitCondition::Removed).await;
            }
            waited
        };

        let last = match (end, timeout(EXIT_RECORD_TIMEOUT, exit_recorded)) {
            (OutputEnd::ClientGone, _) => {
                containers.emit_event(id, "detach", &[]);
                return None;
            }
            (OutputEnd::Failed(status), _) => Err(status),
            (OutputEnd::Exited(code), exit_recorded) => {
                // The shim's exit code is sufficient if the node is slow to record the exit.
                let _ = exit_recorded.await;
                Ok(output(Output::ExitCode(code.into())))
            }
            // A one-off task leaves no log in which to find the rest.
            (OutputEnd::Closed, _) if container.spec.needs_client() => {
                Err(Status::data_loss("the end of its output may be missing"))
            }
            (OutputEnd::Closed, exit_recorded) => match exit_recorded.await {
                Ok(Ok(waited)) => Ok(output(Output::ExitCode(waited.exit_code))),
                Ok(Err(error)) => Err(error.into()),
                Err(_) => Err(Status::aborted("lost the connection to the container; attach again, or check its logs")),
            },
        };
        Some((sender, last))
    }
}

/// Returns whether a container's main process has yet to exit.
fn is_alive(containers: &ContainerManager, id: model::ContainerId) -> bool {
    containers.get(id).is_ok_and(|view| view.status.pid.map_or(view.status.exit_code.is_none(), process_exists))
}

/// Sends the logs written so far. Only complete lines are logged, so the client may miss the beginning of a line that
/// is still being written.
async fn send_logs(path: PathBuf, until: Timestamp, sender: &OutputSender) -> Result<()> {
    let query = Query { until: Some(until), ..Query::default() };
    let mut batches = logs::read(path, query, Text::default());
    while let Some(batch) = batches.recv().await {
        for run in batch? {
            let bytes = if run.stderr { Output::Stderr(run.text.into()) } else { Output::Stdout(run.text.into()) };
            if sender.send(Ok(output(bytes))).await.is_err() {
                return Ok(());
            }
        }
    }
    Ok(())
}

fn parse_input(message: wire::AttachInput) -> Option<Input> {
    match message.input? {
        attach_input::Input::Start(_) => None,
        attach_input::Input::Stdin(bytes) => Some(Input::Stdin(bytes)),
        attach_input::Input::CloseStdin(_) => Some(Input::CloseStdin),
        attach_input::Input::Resize(size) => Some(Input::Resize(size)),
        attach_input::Input::Signal(name) => Some(Input::Signal(name)),
        attach_input::Input::Detach(_) => Some(Input::Detach),
    }
}
