//! Copies standard I/O between a client's gRPC stream and a shim session, with bounded buffering in both directions.

use std::ops::ControlFlow;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use api::node as wire;
use api::node::stream_output::Output;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::{Status, Streaming};

use super::terminal_size;
use crate::Error;
use crate::bundle::parse_signal;
use crate::shim_client::{Event, SessionInput, SessionOutput};

/// How often to check whether the process of a slow client has exited.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// More bytes than a shim and a container's pipes can hold.
const READ_AHEAD_MAX: usize = 8 << 20;

/// The sender for output messages to the client.
pub type OutputSender = mpsc::Sender<Result<wire::StreamOutput, Status>>;

/// A client message after the initial start message.
#[derive(Debug)]
pub enum Input {
    /// Bytes for standard input.
    Stdin(bytes::Bytes),
    /// End of standard input.
    CloseStdin,
    /// A new terminal size.
    Resize(wire::TerminalSize),
    /// A signal to send to the process, by name.
    Signal(String),
    /// The user has detached from the process.
    Detach,
}

/// The reason a session's output ended.
#[derive(Debug)]
pub enum OutputEnd {
    /// The process exited with this code, and all its output was delivered.
    Exited(u8),
    /// The shim closed the connection.
    Closed,
    /// The client disconnected.
    ClientGone,
    /// The stream failed with this status.
    Failed(Status),
}

/// Wraps output in a stream message.
pub fn output(output: Output) -> wire::StreamOutput {
    wire::StreamOutput { output: Some(output) }
}

/// Forwards output to the client until it ends. A slow client applies backpressure to the process.
///
/// Once the process has exited, its shim waits only briefly, so the rest is buffered here. `is_alive` is called only
/// while the client is behind.
pub async fn pump_output(session: &mut SessionOutput, sender: &OutputSender, is_alive: impl Fn() -> bool) -> OutputEnd {
    let mut exited = pin!(async move {
        tokio::time::sleep(EXIT_POLL_INTERVAL).await;
        while is_alive() {
            tokio::time::sleep(EXIT_POLL_INTERVAL).await;
        }
    });
    let mut has_exited = false;

    loop {
        let message = match next_output(session, sender).await {
            ControlFlow::Continue(message) => message,
            ControlFlow::Break(end) => return end,
        };

        tokio::select! {
            biased;
            permit = sender.reserve() => match permit {
                Ok(permit) => permit.send(Ok(output(message))),
                Err(_) => return OutputEnd::ClientGone,
            },
            () = &mut exited, if !has_exited => {
                has_exited = true;
                if let ControlFlow::Break(end) = read_ahead(message, session, sender).await {
                    return end;
                }
            }
        }
    }
}

/// Returns whether a process exists. Its shim reports the exit only after it has sent or dropped the output.
pub fn process_exists(pid: u32) -> bool {
    Path::new(&format!("/proc/{pid}")).exists()
}

async fn next_output(session: &mut SessionOutput, sender: &OutputSender) -> ControlFlow<OutputEnd, Output> {
    let end = loop {
        let event = tokio::select! {
            event = session.next() => event,
            () = sender.closed() => break OutputEnd::ClientGone,
        };
        match event {
            Ok(Some(Event::Stdout(bytes))) => return ControlFlow::Continue(Output::Stdout(bytes)),
            Ok(Some(Event::Stderr(bytes))) => return ControlFlow::Continue(Output::Stderr(bytes)),
            Ok(Some(Event::Exit { code, .. })) => break OutputEnd::Exited(code),
            Ok(Some(Event::Dropped { reason })) => {
                let message = format!(
                    "the client read too slowly and was disconnected: {reason}; use `orca logs CONTAINER` to see the \
                     full output"
                );
                break OutputEnd::Failed(Status::data_loss(message));
            }
            // A resize or signal arrived too late, or there is no terminal. As in Docker, this does not end the stream.
            Ok(Some(Event::Refused(failure))) => {
                tracing::debug!(reason = failure.message, "the shim rejected a stream input");
            }
            Ok(None) => break OutputEnd::Closed,
            Err(error) => break OutputEnd::Failed(Error::from(error).into()),
        }
    };
    ControlFlow::Break(end)
}

/// Forwards `first`, and up to [`READ_AHEAD_MAX`] further bytes, which it reads without waiting for the client.
async fn read_ahead(first: Output, session: &mut SessionOutput, sender: &OutputSender) -> ControlFlow<OutputEnd> {
    let (queue, mut queued) = mpsc::channel(READ_AHEAD_MAX / size_of::<Output>());
    let read = async move {
        let mut total = 0;
        while total < READ_AHEAD_MAX {
            let message = next_output(session, sender).await?;
            if let Output::Stdout(bytes) | Output::Stderr(bytes) = &message {
                total += size_of::<Output>() + bytes.len();
            }
            // The receiver outlives this loop.
            let _ = queue.send(message).await;
        }
        ControlFlow::<OutputEnd>::Continue(())
    };

    let write = async move {
        let mut next = Some(first);
        while let Some(message) = next {
            // The client may have disconnected.
            let _ = sender.send(Ok(output(message))).await;
            next = queued.recv().await;
        }
    };
    let (flow, ()) = tokio::join!(read, write);
    flow
}

/// Forwards a client's input to the process until the client closes its stream or the process exits.
///
/// # Errors
/// Fails if the stream breaks, a message is invalid, or the process accepts no input for `stall_timeout`.
pub async fn pump_input<T>(
    mut client: Streaming<T>,
    session: &mut SessionInput,
    read: impl Fn(T) -> Option<Input>,
    stall_timeout: Option<Duration>,
) -> Result<(), Status> {
    while let Some(message) = client.message().await? {
        let input = read(message).ok_or_else(|| {
            Status::invalid_argument("protocol error: only the first message of a stream may be a start message")
        })?;
        if !send_input(session, input, stall_timeout).await? {
            // The process has exited. Its exit code arrives on the output stream.
            break;
        }
    }
    Ok(())
}

/// Sends one message to the shim. Returns `false` if the session has closed.
async fn send_input(session: &mut SessionInput, input: Input, stall_timeout: Option<Duration>) -> Result<bool, Status> {
    let send = async {
        let sent = match input {
            Input::Stdin(bytes) => session.stdin(&bytes).await,
            Input::CloseStdin => session.close_stdin().await,
            Input::Resize(size) => session.resize(terminal_size(size)?).await,
            Input::Signal(name) => session.kill(parse_signal(&name)?).await,
            Input::Detach => Ok(()),
        };
        Ok::<_, Status>(sent.is_ok())
    };

    let Some(limit) = stall_timeout else { return send.await };
    let stalled =
        |_| Status::aborted(format!("the session ended because the process left its input unread for {limit:?}"));
    tokio::time::timeout(limit, send).await.map_err(stalled)?
}

/// Spawns a task that forwards a client's input to the process. Invalid input ends the stream with an error. The task
/// returns the session's input half when the client's stream ends.
pub fn spawn_input<T: Send + 'static>(
    client: Streaming<T>,
    mut session: SessionInput,
    read: impl Fn(T) -> Option<Input> + Send + 'static,
    sender: OutputSender,
    stall_timeout: Option<Duration>,
) -> JoinHandle<SessionInput> {
    let forward = async move {
        match pump_input(client, &mut session, read, stall_timeout).await {
            // `Cancelled` means that the client disconnected, which the output side handles.
            Ok(()) => {}
            Err(status) if status.code() == tonic::Code::Cancelled => {}
            Err(status) => drop(sender.send(Err(status)).await),
        }
        session
    };
    tokio::spawn(forward)
}

#[cfg(test)]
mod tests {
    use model::shim::frame::{self, Kind};
    use model::shim::{Reply, SOCKET_FILE};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{UnixListener, UnixStream};

    use super::*;
    use crate::shim_client::{self, Session};

    /// Opens a session with a fake shim. `play` acts as the shim and receives the stream once the client has attached.
    async fn session<F: Future<Output = ()> + Send + 'static>(
        play: impl FnOnce(UnixStream) -> F + Send + 'static,
    ) -> (tempfile::TempDir, Session) {
        let dir = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(dir.path().join(SOCKET_FILE)).unwrap();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let hello = Reply::Hello { version: 1, container_id: "c".into(), run_generation: 1 };
            for reply in [hello, Reply::Attached] {
                let mut request = vec![0; stream.read_u32().await.unwrap() as usize];
                stream.read_exact(&mut request).await.unwrap();
                send_reply(&mut stream, &reply).await;
            }
            play(stream).await;
        });

        let session = shim_client::attach(dir.path(), true).await.unwrap();
        (dir, session)
    }

    async fn send_reply(stream: &mut UnixStream, reply: &Reply) {
        send(stream, Kind::Control, &serde_json::to_vec(reply).unwrap()).await;
    }

    async fn send(stream: &mut UnixStream, kind: Kind, payload: &[u8]) {
        let mut bytes = Vec::new();
        frame::encode(kind, payload, &mut bytes).unwrap();
        // Some tests disconnect the client on purpose.
        let _ = stream.write_all(&bytes).await;
    }

    #[tokio::test]
    async fn slow_client_gets_ordered_output_then_exit_code() {
        let (_dir, mut session) = session(|mut stream| async move {
            for number in 0..100u8 {
                send(&mut stream, Kind::Stdout, &[number]).await;
            }
            send_reply(&mut stream, &Reply::ExecExit { exit_code: 9 }).await;
        })
        .await;

        let (sender, mut receiver) = mpsc::channel(1);
        let pump = tokio::spawn(async move { pump_output(&mut session.output, &sender, || true).await });
        for number in 0..100u8 {
            tokio::task::yield_now().await;
            assert_eq!(receiver.recv().await.unwrap().unwrap(), output(Output::Stdout(vec![number].into())));
        }
        assert!(matches!(pump.await.unwrap(), OutputEnd::Exited(9)));
    }

    #[tokio::test]
    async fn output_of_an_exited_process_does_not_wait_for_the_client() {
        let (done, flushed) = tokio::sync::oneshot::channel();
        let (_dir, mut session) = session(|mut stream| async move {
            for _ in 0..500 {
                send(&mut stream, Kind::Stdout, &[0; 8192]).await;
            }
            send_reply(&mut stream, &Reply::ExecExit { exit_code: 9 }).await;
            done.send(()).unwrap();
        })
        .await;

        let (sender, mut receiver) = mpsc::channel(1);
        let pump = tokio::spawn(async move { pump_output(&mut session.output, &sender, || false).await });
        flushed.await.unwrap();
        for _ in 0..500 {
            receiver.recv().await.unwrap().unwrap();
        }
        assert!(matches!(pump.await.unwrap(), OutputEnd::Exited(9)));
    }

    #[tokio::test]
    async fn client_disconnect_ends_idle_session() {
        let (_dir, mut session) = session(|mut stream| async move {
            let _ = stream.read_u8().await;
        })
        .await;
        let (sender, receiver) = mpsc::channel(1);
        drop(receiver);
        assert!(matches!(pump_output(&mut session.output, &sender, || true).await, OutputEnd::ClientGone));
    }

    #[tokio::test]
    async fn client_disconnected_for_reading_slowly_gets_data_loss_error() {
        let (_dir, mut session) = session(|mut stream| async move {
            send_reply(&mut stream, &Reply::Dropped { reason: "too far behind".into() }).await;
        })
        .await;
        let (sender, _receiver) = mpsc::channel(1);
        let OutputEnd::Failed(status) = pump_output(&mut session.output, &sender, || true).await else {
            panic!("expected a failure")
        };
        assert_eq!(status.code(), tonic::Code::DataLoss);
        assert!(status.message().contains("too far behind"));
    }

    #[tokio::test]
    async fn input_that_is_never_read_times_out() {
        let (_dir, mut session) = session(|stream| async move {
            let _open = stream;
            std::future::pending::<()>().await;
        })
        .await;
        let input = Input::Stdin(vec![0; 32 << 20].into());
        let sent = send_input(&mut session.input, input, Some(Duration::from_millis(10))).await;
        assert_eq!(sent.unwrap_err().code(), tonic::Code::Aborted);
    }

    #[tokio::test]
    async fn output_beyond_the_read_ahead_limit_arrives_in_order() {
        let (half_sent, is_reading_ahead) = tokio::sync::oneshot::channel();
        let (_dir, mut session) = session(|mut stream| async move {
            for number in 0..100u8 {
                send(&mut stream, Kind::Stdout, &vec![number; 50_000]).await;
            }
            half_sent.send(()).unwrap();
            for number in 100..200u8 {
                send(&mut stream, Kind::Stdout, &vec![number; 50_000]).await;
            }
            send_reply(&mut stream, &Reply::ExecExit { exit_code: 9 }).await;
        })
        .await;

        let (sender, mut receiver) = mpsc::channel(1);
        let pump = tokio::spawn(async move { pump_output(&mut session.output, &sender, || false).await });
        is_reading_ahead.await.unwrap();
        for number in 0..200u8 {
            assert_eq!(receiver.recv().await.unwrap().unwrap(), output(Output::Stdout(vec![number; 50_000].into())));
        }
        assert!(matches!(pump.await.unwrap(), OutputEnd::Exited(9)));
    }
}
