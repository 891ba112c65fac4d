//! Runs an exec in a separate task, which records the exit code even if the client has detached or disconnected.

use std::future::ready;
use std::sync::Arc;

use api::client::status_message;
use api::node::stream_output::Output;
use api::node::{ExecInput, ExecStart, StreamOutput, TerminalSize, exec_input};
use futures::stream::{self, AbortHandle, Abortable, Stream, StreamExt};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::{ReceiverStream, WatchStream};
use tonic::{Code, Status, Streaming};

use super::exec_table::Exec;
use super::stdio::{Channel, Chunk, Input, QUEUE_CAPACITY, Stdio};
use crate::http::{ApiError, Engine, Result};

/// The exit code of an exec that could not start, or whose node was lost.
const FAILED: i32 = 126;
/// The exit code of an exec that was killed together with its container.
const KILLED: i32 = 137;

/// The one run of an exec. The exec counts as running until this is dropped.
pub struct Process {
    engine: Engine,
    exec: Arc<Exec>,
    request: ExecStart,
    exit_code: i32,
}

impl Drop for Process {
    fn drop(&mut self) {
        let mut state = self.exec.state.lock();
        (state.running, state.exit_code) = (false, Some(self.exit_code));
    }
}

impl Process {
    /// Marks an exec as running. Returns an error message if it has been started before.
    pub fn claim(engine: Engine, exec: Arc<Exec>, size: Option<TerminalSize>) -> Result<Self, String> {
        let mut state = exec.state.lock();
        let Some(mut request) = exec.request.lock().take() else {
            let problem = if state.running { "is already running" } else { "has already run" };
            return Err(format!("exec command {} {problem}", state.id));
        };
        state.running = true;
        drop(state);
        exec.size.send_modify(|latest| *latest = size.or(*latest));
        request.size = *exec.size.borrow();
        Ok(Self { engine, exec, request, exit_code: FAILED })
    }

    /// Starts the process without input, and discards its output. Returns when the process has started.
    pub async fn start_detached(mut self) -> Result<()> {
        self.request.stdin = false;
        let (started, result) = oneshot::channel();
        tokio::spawn(async move {
            match self.launch(stream::empty()).await {
                Ok(messages) => {
                    let _ = started.send(Ok(()));
                    self.supervise(messages, None).await;
                }
                Err(status) => {
                    drop(self);
                    let _ = started.send(Err(ApiError::from(status)));
                }
            }
        });
        result.await.map_err(|_| ApiError::unavailable("the daemon is stopping"))?
    }

    /// Starts the process and returns its streams. As in Docker, a failure to start is reported on standard output.
    pub fn start(mut self) -> Stdio {
        let (stdin, inputs) = mpsc::channel(QUEUE_CAPACITY);
        let (sender, chunks) = mpsc::channel(QUEUE_CAPACITY);
        let (detach, detached) = AbortHandle::new_pair();
        let stdio = Stdio {
            stdin: self.request.stdin.then_some(stdin),
            detach_keys: self.request.tty.then(|| self.exec.detach_keys.clone()),
            output: Abortable::new(ReceiverStream::new(chunks), detached).boxed(),
        };

        let inputs = input_messages(inputs, &self.request, detach);
        tokio::spawn(async move {
            match self.launch(inputs).await {
                Ok(messages) => self.supervise(messages, Some(&sender)).await,
                Err(status) => {
                    drop(self);
                    let _ = sender.try_send((Channel::Stdout, format!("{}\r\n", status_message(&status)).into()));
                }
            }
            // Clients inspect the exec as soon as its output ends, so that must follow the exit code.
            drop(sender);
        });
        stdio
    }

    async fn launch(
        &mut self,
        inputs: impl Stream<Item = exec_input::Input> + Send + 'static,
    ) -> Result<Streaming<StreamOutput>, Status> {
        let sizes = WatchStream::new(self.exec.size.subscribe()).filter_map(ready).map(exec_input::Input::Resize);
        let start = stream::iter([exec_input::Input::Start(std::mem::take(&mut self.request))]);
        let requests = start.chain(stream::select(inputs, sizes)).map(|input| ExecInput { input: Some(input) });
        Ok(self.engine.node.exec(requests).await?.into_inner())
    }

    async fn supervise(mut self, mut messages: Streaming<StreamOutput>, client: Option<&mpsc::Sender<Chunk>>) {
        while let Some(message) = messages.next().await {
            if let (Some(chunk), Some(client)) = (self.handle(message), client) {
                // The process keeps running after its client has left.
                let _ = client.send(chunk).await;
            }
        }
    }

    /// Records a message from the node, or returns it as output for the client.
    fn handle(&mut self, message: Result<StreamOutput, Status>) -> Option<Chunk> {
        let mut state = self.exec.state.lock();
        match message.map(|message| message.output) {
            Ok(Some(Output::Stdout(bytes))) if state.open_stdout => return Some((Channel::Stdout, bytes)),
            Ok(Some(Output::Stderr(bytes))) if state.open_stderr => return Some((Channel::Stderr, bytes)),
            Ok(Some(Output::Pid(pid))) => state.pid = pid,
            Ok(Some(Output::ExitCode(code))) => self.exit_code = code,
            Ok(_) => {}
            Err(status) if status.code() == Code::Aborted => self.exit_code = KILLED,
            Err(status) => return Some((Channel::Error, format!("{}\r\n", status_message(&status)).into())),
        }
        None
    }
}

/// Converts a client's input. When it ends in any way, a pipe is closed. A terminal stays open, and `detach` ends the
/// client's output instead, as in Docker.
fn input_messages(
    inputs: mpsc::Receiver<Input>,
    request: &ExecStart,
    detach: AbortHandle,
) -> impl Stream<Item = exec_input::Input> + Send + use<> {
    let has_terminal = request.tty;
    let close = (request.stdin && !has_terminal).then_some(exec_input::Input::CloseStdin(true));
    let messages = ReceiverStream::new(inputs).filter_map(move |input| {
        if let Input::Data(bytes) = input {
            return ready(Some(exec_input::Input::Stdin(bytes)));
        }
        if has_terminal {
            detach.abort();
        }
        ready((input == Input::Detach).then_some(exec_input::Input::Detach(true)))
    });
    messages.chain(stream::iter(close))
}
