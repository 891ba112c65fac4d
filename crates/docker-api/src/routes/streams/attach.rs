//! Attaches clients to a container's main process, and resizes its terminal.

use std::future::ready;

use api::node::stream_output::Output;
use api::node::{AttachInput, AttachStart, Container, LogsRequest, attach_input};
use api::types::ContainerPhase;
use axum::response::Response;
use futures::stream::{self, BoxStream, StreamExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::stdio::{Channel, Chunk, Framing, Input, QUEUE_CAPACITY, Stdio};
use super::websocket::WebSocket;
use super::{logs, params};
use crate::http::{ApiVersion, Engine, Hijack, Name, Query, Result};

pub async fn attach(
    engine: Engine,
    Name(name): Name,
    version: ApiVersion,
    query: Query,
    hijack: Hijack,
) -> Result<Response> {
    let (engine, container) = engine.locate(&name).await?;
    let framing = Framing::of(params::has_terminal(&container));
    let stdio = open(engine, container, &query, false).await?;
    Ok(hijack.stream(framing.content_type(version), move |connection| stdio.serve(connection, framing)))
}

pub async fn attach_websocket(
    engine: Engine,
    Name(name): Name,
    version: ApiVersion,
    query: Query,
    websocket: WebSocket,
) -> Result<Response> {
    let (engine, container) = engine.locate(&name).await?;
    // Before version 1.42, Docker ignores the client's choice of streams on this route.
    let stdio = open(engine, container, &query, version < ApiVersion(42)).await?;
    Ok(websocket.accept(move |connection| stdio.serve(connection, Framing::Raw)))
}

pub async fn resize(engine: Engine, Name(name): Name, query: Query) -> Result<()> {
    let size = params::terminal_size(&query)?;
    let (mut engine, container) = engine.locate(&name).await?;
    if params::phase(&container) != ContainerPhase::Paused {
        params::require_running(&container, "resize")?;
    }
    if params::has_terminal(&container) {
        client::containers::resize(&mut engine, container.id, size).await?;
    }
    Ok(())
}

/// Attaches to a container. When this returns, the container can be started without losing output.
async fn open(mut engine: Engine, container: Container, query: &Query, all_streams: bool) -> Result<Stdio> {
    let keys = params::detach_keys(query.get("detachKeys").unwrap_or_default())?;
    if matches!(params::phase(&container), ContainerPhase::Paused | ContainerPhase::Restarting) {
        params::require_running(&container, "attach")?;
    }

    let [stdin, stdout, stderr] = ["stdin", "stdout", "stderr"].map(|key| all_streams || query.flag(key));
    if !query.flag("stream") {
        let request = LogsRequest { container: container.id, stdout, stderr, ..LogsRequest::default() };
        let has_output = query.flag("logs") && (stdout || stderr);
        let output = if has_output { past_output(engine, request).await? } else { stream::empty().boxed() };
        return Ok(Stdio { stdin: None, detach_keys: None, output });
    }

    let stdin = stdin && container.spec.as_ref().is_some_and(|spec| spec.open_stdin);
    let detach_keys = params::has_terminal(&container).then_some(keys);
    let logs = query.flag("logs");
    let start = AttachStart { container: container.id, stdin, logs, wait_for_start: true, ..AttachStart::default() };
    let (sender, inputs) = mpsc::channel(QUEUE_CAPACITY);
    let messages = engine.node.attach(requests(start, inputs)).await?.into_inner();
    let output = messages.filter_map(move |message| {
        ready(match message.map(|message| message.output) {
            Ok(Some(Output::Stdout(bytes))) if stdout => Some((Channel::Stdout, bytes)),
            Ok(Some(Output::Stderr(bytes))) if stderr => Some((Channel::Stderr, bytes)),
            Ok(_) => None,
            Err(status) => Some(failure(&status)),
        })
    });
    Ok(Stdio { stdin: stdin.then_some(sender), detach_keys, output: output.boxed() })
}

fn requests(start: AttachStart, inputs: mpsc::Receiver<Input>) -> impl futures::Stream<Item = AttachInput> + Send {
    let inputs = ReceiverStream::new(inputs).map(|input| match input {
        Input::Data(bytes) => attach_input::Input::Stdin(bytes),
        Input::End => attach_input::Input::CloseStdin(true),
        Input::Detach => attach_input::Input::Detach(true),
    });
    stream::iter([attach_input::Input::Start(start)]).chain(inputs).map(|input| AttachInput { input: Some(input) })
}

async fn past_output(engine: Engine, request: LogsRequest) -> Result<BoxStream<'static, Chunk>> {
    let chunks = logs::open(engine, request).await?.map(|batch| match batch {
        Ok(batch) => batch.runs.into_iter().map(|run| (Channel::of(run.stderr), run.text.into())).collect(),
        Err(status) => vec![failure(&status)],
    });
    Ok(chunks.flat_map(stream::iter).boxed())
}

fn failure(status: &Status) -> Chunk {
    (Channel::Error, format!("Error attaching: {}\n", api::client::status_message(status)).into())
}
