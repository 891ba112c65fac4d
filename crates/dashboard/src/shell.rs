//! The WebSocket `/api/shell`, which runs a command on a terminal in a container.
//!
//! Binary messages carry input and output. Text messages carry [`Control`] and [`Event`] values. The node kills the
//! process when the gRPC stream ends, even if the dashboard itself was killed.

use std::time::Duration;

use api::client::{Connection, EXIT_CODE_KEY};
use api::files::StatPathRequest;
use api::node::exec_input::Input;
use api::node::stream_output::Output;
use api::node::{ExecInput, ExecStart, InspectContainerRequest, StreamOutput, TerminalSize};
use axum::extract::State;
use axum::response::Response;
use docker_types::convert::summary;
use futures::channel::mpsc;
use futures::{SinkExt, StreamExt, stream};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::{Code, Status, Streaming};

use crate::app::App;
use crate::error::{ApiError, Result};
use crate::json::Params;
use crate::socket::{Message, Receiver, Sender, Socket, Upgrade};

/// Where images have bash.
const BASH_PATHS: [&str; 3] = ["/bin/bash", "/usr/bin/bash", "/usr/local/bin/bash"];
/// The programs that are tried if there is no bash. The last one is for images with an unusual `PATH`.
const PLAIN_SHELLS: [&str; 2] = ["sh", "/bin/sh"];
/// The output that the browser may have received but not yet processed, in bytes.
const OUTPUT_WINDOW: usize = 256 << 10;
/// How long output waits for the browser before it is discarded. Waiting output occupies the flow-control window of
/// the connection to the daemon, which all pages share.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// The number of input messages that are queued for a process that does not read.
const INPUT_CAPACITY: usize = 64;
/// How long a node may take to describe the container after its stream has broken.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(3);

/// What to run, and where.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "ShellRequest"))]
pub struct Request {
    node: String,
    container: String,
    /// A command line with shell quoting. Empty for a shell.
    command: String,
    /// `USER[:GROUP]`. Empty for the container's user.
    user: String,
    size: Size,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Size {
    rows: u16,
    cols: u16,
}

impl From<Size> for TerminalSize {
    fn from(size: Size) -> Self {
        Self { rows: size.rows.into(), columns: size.cols.into() }
    }
}

/// A message from the browser.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Control {
    Resize(Size),
    /// The terminal has processed this many more bytes.
    Ack(usize),
}

/// A message to the browser.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "ShellEvent"))]
#[serde(tag = "state", rename_all = "camelCase")]
pub enum Event {
    Running {
        command: String,
    },
    /// The browser has stopped reading, and output is being discarded.
    Skipping,
    Exited {
        code: i32,
    },
    Failed {
        message: String,
    },
}

/// A started exec.
struct Process {
    command: String,
    input: mpsc::Sender<Input>,
    output: Streaming<StreamOutput>,
}

/// How the output of a process ends, unless its node reports an error.
enum End {
    Exited(i32),
    Broken,
}

/// Runs a command until it exits or the browser leaves. The daemon rejects callers other than admins.
pub async fn open(State(app): State<App>, Params(request): Params<Request>, upgrade: Upgrade) -> Response {
    upgrade.accept(move |socket: Socket| async move {
        let (sender, mut receiver) = socket.split();
        // The reason of a close frame is too short for these errors.
        let last = match run(&app, &request, &sender, &mut receiver).await {
            Ok(code) => Event::Exited { code },
            Err(error) => Event::Failed { message: format!("{:.1000}", error.message) },
        };
        sender.send_json(&last).await
    })
}

async fn run(app: &App, request: &Request, sender: &Sender, receiver: &mut Receiver) -> Result<i32> {
    let client = app.client_for(&request.node)?;
    let Process { command, input, output } = start(client.clone(), request).await?;
    sender.send_json(&Event::Running { command }).await?;
    let unprocessed = watch::Sender::new(0);
    let end = tokio::select! {
        end = forward_output(output, sender, &unprocessed) => end?,
        error = forward_input(receiver, input, &unprocessed) => return Err(error),
    };

    match end {
        End::Exited(code) => Ok(code),
        End::Broken => Err(ApiError::unavailable(explain_break(client, &request.container).await)),
    }
}

/// Says why a stream has broken, because its own error describes only the protocol.
async fn explain_break(mut client: Connection, container: &str) -> &'static str {
    let request = InspectContainerRequest { container: container.to_owned(), size: false };
    match timeout(INSPECT_TIMEOUT, client.node.inspect_container(request)).await {
        Ok(Ok(reply)) if summary::is_up(reply.get_ref()) => {
            "the connection to the daemon was interrupted, which ended the command. The container is running."
        }
        Ok(Ok(_)) => "the container has stopped, which ended the command.",
        Ok(Err(status)) if status.code() == Code::NotFound => "the container was removed, which ended the command.",
        _ => "the daemon has stopped or cannot be reached, which ended the command. Try again once it is back.",
    }
}

/// Returns whether a status comes from a broken connection, to the daemon or from there to the container's node.
fn is_broken(status: &Status) -> bool {
    std::error::Error::source(status).is_some()
        || ["lost connection to", "h2 protocol error"].iter().any(|text| status.message().contains(text))
}

async fn start(mut client: Connection, request: &Request) -> Result<Process> {
    let args = shlex::split(&request.command)
        .ok_or_else(|| ApiError::bad_request("the command has an unclosed quote or ends with a backslash"))?;
    if !args.is_empty() {
        return Ok(exec(&mut client, request, args).await?);
    }

    let bash = find_bash(&mut client, &request.container).await;
    for shell in bash.into_iter().chain(PLAIN_SHELLS) {
        match exec(&mut client, request, vec![shell.to_owned()]).await {
            Err(status) if status.metadata().get(EXIT_CODE_KEY).is_some_and(|code| code == "127") => {}
            result => return Ok(result?),
        }
    }

    Err(ApiError::not_found(
        "this container has no shell: neither bash nor sh was found. Enter a command that its image contains.",
    ))
}

/// Returns the command for bash if the container has it. Trying to run it would leave a failure in the audit log.
async fn find_bash(client: &mut Connection, container: &str) -> Option<&'static str> {
    for path in BASH_PATHS {
        match client.files.stat_path(StatPathRequest { container: container.to_owned(), path: path.into() }).await {
            Ok(_) => return Some("bash"),
            Err(status) if status.code() == Code::NotFound => {}
            // Starting the shell reports whatever else is wrong.
            Err(_) => break,
        }
    }
    None
}

async fn exec(client: &mut Connection, request: &Request, args: Vec<String>) -> Result<Process, Status> {
    let command = docker_types::convert::human::command_line(&args);
    let start = ExecStart {
        container: request.container.clone(),
        args,
        env: [("TERM".to_owned(), "xterm-256color".to_owned())].into(),
        user: Some(request.user.clone()).filter(|user| !user.is_empty()),
        tty: true,
        stdin: true,
        size: Some(request.size.into()),
        kill_on_disconnect: true,
        ..ExecStart::default()
    };

    let (input, inputs) = mpsc::channel(INPUT_CAPACITY);
    let messages = stream::iter([Input::Start(start)]).chain(inputs).map(|input| ExecInput { input: Some(input) });
    Ok(Process { command, input, output: client.node.exec(messages).await?.into_inner() })
}

/// Forwards output as fast as the browser processes it.
async fn forward_output(
    mut output: Streaming<StreamOutput>,
    sender: &Sender,
    unprocessed: &watch::Sender<usize>,
) -> Result<End> {
    let mut window = unprocessed.subscribe();
    let mut is_skipping = false;
    loop {
        let message = match output.message().await {
            Ok(Some(message)) => message,
            Err(status) if !is_broken(&status) => return Err(status.into()),
            Ok(None) | Err(_) => return Ok(End::Broken),
        };
        let bytes = match message.output {
            Some(Output::Stdout(bytes) | Output::Stderr(bytes)) => bytes,
            Some(Output::ExitCode(code)) => return Ok(End::Exited(code)),
            _ => continue,
        };
        if is_skipping && *window.borrow() >= OUTPUT_WINDOW {
            continue;
        }

        is_skipping = timeout(STALL_TIMEOUT, window.wait_for(|count| *count < OUTPUT_WINDOW)).await.is_err();
        if is_skipping {
            sender.send_json(&Event::Skipping).await?;
        } else {
            unprocessed.send_modify(|count| *count += bytes.len());
            sender.send(Message::Binary(bytes)).await?;
        }
    }
}

/// Forwards input until the browser leaves or sends an invalid message.
async fn forward_input(
    receiver: &mut Receiver,
    mut process: mpsc::Sender<Input>,
    unprocessed: &watch::Sender<usize>,
) -> ApiError {
    while let Some(message) = receiver.recv().await {
        let input = match message {
            Message::Binary(bytes) => Input::Stdin(bytes),
            text => match serde_json::from_slice(&text.into_data()) {
                Ok(Control::Resize(size)) => Input::Resize(size.into()),
                Ok(Control::Ack(bytes)) => {
                    unprocessed.send_modify(|count| *count = count.saturating_sub(bytes));
                    continue;
                }
                Err(error) => return ApiError::bad_request(format!("invalid terminal message: {error}")),
            },
        };

        // If the process has exited, its exit code arrives with the output.
        let _ = process.send(input).await;
    }
    ApiError::unavailable("the browser has disconnected")
}
