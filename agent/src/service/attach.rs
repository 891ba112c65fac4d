//! The `Attach` RPC, which connects a client to a container's standard streams.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::Duration;

use api::node as wire;
use api::node::attach_input;
use api::node::stream_output::Output;
use futures::future::BoxFuture;
use model::ContainerId;
use model::shim::TerminalSize;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::containers::tell_size;
use super::session::{End, Input, Sender, output, pump_output, spawn_input};
use super::{NodeService, Outgoing, terminal_size};
use crate::bundle::logging::is_kept;
use crate::containers::{ContainerView, Containers, WaitCondition, Waited};
use crate::logs::{self, Query, Text};
use crate::shim_client::{self, Session, ShimClientError};
use crate::{Error, Result, clock};

/// Number of messages buffered for a slow client. With shim chunks of up to 128 KiB this is 4 MiB. When the buffer is
/// full the container blocks, as in Docker, so no output is lost.
const AHEAD: usize = 32;
/// How long the final message waits for the node to record the exit, so that the client's next command sees the
/// container as stopped.
const SETTLING: Duration = Duration::from_secs(10);

/// One client's attachment to a container.
struct Attachment {
    containers: Containers,
    container: ContainerView,
    /// Resolves on the container's next exit. It is registered before the start, so the exit is not missed even if the
    /// container is auto-removed.
    exit: BoxFuture<'static, Result<Waited>>,
    start: wire::AttachStart,
    inputs: Streaming<wire::AttachInput>,
    sender: Sender,
}

pub async fn attach(
    service: &NodeService,
    mut inputs: Streaming<wire::AttachInput>,
) -> Result<Outgoing<wire::StreamOutput>, Status> {
    let first = inputs.message().await?.and_then(|message| message.input);
    let Some(attach_input::Input::Start(start)) = first else {
        return Err(Status::invalid_argument("the first attach message must be a start message"));
    };
    start.size.map(terminal_size).transpose()?;
    let id = service.resolve(&start.container)?;
    let containers = service.containers().clone();
    let (sender, receiver) = mpsc::channel(AHEAD);
    let container = containers.get(id)?;
    let exit = next_exit(&containers, id)?;
    let starts = start.start_container;
    containers.events().of_container(&containers.record(id)?, "attach", &[]);
    let attachment = Attachment { containers, container, exit, start, inputs, sender };
    if starts {
        attachment.serve_from_start().await?;
    } else {
        attachment.serve_running().await?;
    }
    Ok(ReceiverStream::new(receiver))
}

/// Returns a future for the container's next exit. The future is polled once so that it starts watching immediately.
fn next_exit(containers: &Containers, id: ContainerId) -> Result<BoxFuture<'static, Result<Waited>>> {
    let containers = containers.clone();
    let mut exit: BoxFuture<'static, _> = Box::pin(async move { containers.wait(id, WaitCondition::NextExit).await });
    let waker = futures::task::noop_waker();
    match exit.as_mut().poll(&mut std::task::Context::from_waker(&waker)) {
        Poll::Pending => Ok(exit),
        Poll::Ready(waited) => Ok(Box::pin(std::future::ready(Ok(waited?)))),
    }
}

/// Attaches to the shim. If `is_running`, the process may already have drawn on its terminal, so the size is briefly
/// changed to force a redraw, as in Docker.
async fn open(bundle: &Path, start: &wire::AttachStart, runs: bool) -> Result<Session> {
    let mut session = shim_client::attach(bundle, start.stdin).await?;
    // An invalid size was already rejected.
    if let Some(size) = start.size.and_then(|size| terminal_size(size).ok()) {
        if runs {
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

    /// Starts the container, attaching between its creation and its start. Output flows before the start is known to
    /// have succeeded. If the start fails, the client gets that error instead, and the attachment ends because its
    /// receiver is dropped.
    async fn serve_from_start(self) -> Result<()> {
        let (containers, id) = (self.containers.clone(), self.container.id);
        let waiting = Arc::new(Mutex::new(Some(self)));
        let take = |slot: &Mutex<Option<Self>>| slot.lock().unwrap_or_else(PoisonError::into_inner).take();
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

    async fn serve(self, session: Session) {
        let last = self.stream(session).await;
        if let Some((sender, last)) = last {
            // The client may have disconnected.
            let _ = sender.send(last).await;
        }
    }

    /// Streams input and output. Returns the final message for the client, or `None` if the client disconnected.
    async fn stream(self, mut session: Session) -> Option<(Sender, Result<wire::StreamOutput, Status>)> {
        let Self { containers, container, exit, start, inputs, sender } = self;
        if start.logs && is_kept(&container.spec.log) {
            let sent = send_logs(containers.log_path(container.id), &sender).await;
            if let Err(error) = sent {
                return Some((sender, Err(error.into())));
            }
        }
        let (id, has_terminal, of_sizes) = (container.id, container.spec.tty, containers.clone());
        let (of_signals, ends_input) = (containers.clone(), container.maker.ends_input(&container.spec));
        let resized = move |size| {
            if has_terminal {
                tell_size(&of_sizes, id, size);
            }
        };
        start.size.into_iter().for_each(&resized);
        let noted = move |message| {
            Some(match read(message)? {
                // Keep stdin open, because other clients may write to it later.
                Input::CloseStdin if !ends_input => Input::Stdin(Default::default()),
                Input::Signal(name) => {
                    of_signals.note_signal(id, &name);
                    Input::Signal(name)
                }
                Input::Resize(size) => {
                    resized(size);
                    Input::Resize(size)
                }
                input => input,
            })
        };
        let feeder = spawn_input(inputs, session.input, noted, sender.clone());
        let end = pump_output(&mut session.output, &sender).await;
        feeder.abort();
        let settled = async {
            let waited = exit.await;
            if container.auto_remove {
                // An error means that the container has already been removed.
                let _ = containers.wait(container.id, WaitCondition::Removed).await;
            }
            waited
        };
        let last = match (end, timeout(SETTLING, settled)) {
            (End::ClientGone, _) => {
                containers.tell(id, "detach", &[]);
                return None;
            }
            (End::Failed(status), _) => Err(status),
            (End::Exited(code), settled) => {
                // The shim's exit code is sufficient if the node is slow to record the exit.
                let _ = settled.await;
                Ok(output(Output::ExitCode(code.into())))
            }
            (End::Closed, settled) => match settled.await {
                Ok(Ok(waited)) => Ok(output(Output::ExitCode(waited.exit_code))),
                Ok(Err(error)) => Err(error.into()),
                Err(_) => Err(Status::aborted("lost the connection to the container; attach again, or check its logs")),
            },
        };
        Some((sender, last))
    }
}

/// Sends the logs written so far. The log contains only complete lines, so the client may see only the second part of a
/// line that is being written right now.
async fn send_logs(path: PathBuf, sender: &Sender) -> Result<()> {
    let query = Query { until: Some(clock::wall()), ..Query::default() };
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

fn read(message: wire::AttachInput) -> Option<Input> {
    match message.input? {
        attach_input::Input::Start(_) => None,
        attach_input::Input::Stdin(bytes) => Some(Input::Stdin(bytes)),
        attach_input::Input::CloseStdin(_) => Some(Input::CloseStdin),
        attach_input::Input::Resize(size) => Some(Input::Resize(size)),
        attach_input::Input::Signal(name) => Some(Input::Signal(name)),
    }
}
