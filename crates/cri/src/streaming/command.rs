//! Connects a client to the standard streams of a process (`v4.channel.k8s.io`).

use std::path::PathBuf;
use std::time::Duration;

use agent::shim_client::{self, Event, Session, SessionInput, SessionOutput};
use bytes::Bytes;
use model::shim::{ExecRequest, TerminalSize};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::channel::{Channel, Output};
use super::spdy;
use crate::exec::container_stopped;
use crate::status::Result;

/// The names of the SPDY streams, in the order of the WebSocket channels.
pub const CHANNELS: [&str; 5] = ["stdin", "stdout", "stderr", "error", "resize"];
/// How long a client may take to open its SPDY streams.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);

/// The process that a client connects to.
pub enum Process {
    Exec(ExecRequest),
    /// The container's own. With `stdin_once`, its input ends with that of the client.
    Attach {
        stdin_once: bool,
    },
}

/// The streams that a client has asked for.
#[derive(Debug, Clone, Copy)]
pub struct Streams {
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
    pub tty: bool,
}

impl Streams {
    /// Returns for each of the [`CHANNELS`] whether it is used.
    fn used(self) -> [bool; 5] {
        [self.stdin, self.stdout, self.stderr, true, self.tty]
    }
}

/// An exec or an attachment.
pub struct Command {
    pub bundle: PathBuf,
    pub process: Process,
    pub streams: Streams,
}

impl Command {
    /// Waits for the client's streams, and then serves them.
    pub async fn serve_spdy(self, mut connection: spdy::Connection) {
        let used = self.streams.used();
        let mut channels: [Option<Channel>; 5] = Default::default();
        let open = async {
            while channels.iter().zip(used).any(|(channel, is_used)| is_used && channel.is_none()) {
                let stream = connection.accept().await?;
                let index = CHANNELS.iter().position(|name| *name == stream.header("streamtype"))?;
                channels[index] = Some(stream.channel);
            }
            Some(())
        };

        if let Ok(Some(())) = tokio::time::timeout(OPEN_TIMEOUT, open).await {
            self.serve(channels).await;
        }
    }

    /// Serves the [`CHANNELS`] of a WebSocket.
    pub async fn serve_websocket(self, channels: Vec<Channel>) {
        let mut channels = channels.into_iter();
        let channels = self.streams.used().map(|is_used| channels.next().filter(|_| is_used));

        // Clients wait for an empty message on the first channel that they read.
        if let Some(first) = channels[1..].iter().flatten().next() {
            first.output.send(Bytes::new()).await;
        }
        self.serve(channels).await;
    }

    async fn serve(self, [stdin, stdout, stderr, error, resize]: [Option<Channel>; 5]) {
        let Some(Channel { output: error, .. }) = error else { return };
        let outputs = [stdout, stderr].map(|channel| channel.map(|channel| channel.output));

        let inputs = [stdin, resize].map(|channel| channel.map(|channel| channel.input));
        let outcome = self.run(inputs, &outputs, &error).await;
        error.send(report(outcome).to_string()).await;

        for output in outputs.iter().flatten().chain([&error]) {
            output.end().await;
        }
    }

    /// Returns the exit code of an exec, or 0 at the end of an attachment.
    async fn run(
        self,
        inputs: [Option<mpsc::Receiver<Bytes>>; 2],
        outputs: &[Option<Output>; 2],
        client: &Output,
    ) -> Result<u8> {
        let tty = self.streams.tty;
        let is_exec = matches!(self.process, Process::Exec(_));
        let (session, closes_stdin) = match self.process {
            Process::Exec(request) => {
                (shim_client::exec(&self.bundle, request).await.map(|(session, _)| session), true)
            }
            Process::Attach { stdin_once } => {
                (shim_client::attach(&self.bundle, self.streams.stdin).await, stdin_once && !tty)
            }
        };
        let Session { mut output, mut input } = session.map_err(agent::Error::from)?;

        let feed = async {
            // A process that has exited takes no input, and its exit code is on its way.
            let has_ended = copy_input(inputs, &mut input).await.is_ok();
            if has_ended && !closes_stdin {
                return;
            }
            let _ = input.close_stdin().await;
            std::future::pending().await
        };
        // As in Docker, a command without a terminal keeps running, and gets the rest of its input.
        let follows_client = tty || !is_exec;

        tokio::select! {
            code = copy_output(&mut output, outputs) => code.map(|code| if is_exec { code } else { 0 }),
            () = feed => Ok(0),
            () = client.closed(), if follows_client => Ok(0),
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Size {
    width: u16,
    height: u16,
}

/// Passes on standard input and the sizes of the terminal. Returns at the end of standard input.
async fn copy_input(
    [mut stdin, mut resize]: [Option<mpsc::Receiver<Bytes>>; 2],
    process: &mut SessionInput,
) -> shim_client::Result<()> {
    async fn next(input: &mut Option<mpsc::Receiver<Bytes>>) -> Option<Bytes> {
        match input {
            Some(input) => input.recv().await,
            None => std::future::pending().await,
        }
    }

    loop {
        tokio::select! {
            bytes = next(&mut stdin) => match bytes {
                Some(bytes) => process.stdin(&bytes).await?,
                None => return Ok(()),
            },
            Some(sizes) = next(&mut resize) => {
                let last = serde_json::Deserializer::from_slice(&sizes).into_iter::<Size>().map_while(|it| it.ok()).last();
                if let Some(Size { width, height }) = last {
                    process.resize(TerminalSize { rows: height, cols: width }).await?;
                }
            }
        }
    }
}

/// Passes on the output, and returns the exit code.
async fn copy_output(process: &mut SessionOutput, [stdout, stderr]: &[Option<Output>; 2]) -> Result<u8> {
    loop {
        let (output, bytes) = match process.next().await.map_err(agent::Error::from)? {
            Some(Event::Stdout(bytes)) => (stdout, bytes),
            Some(Event::Stderr(bytes)) => (stderr, bytes),
            Some(Event::Exit { code, .. }) => return Ok(code),
            // A size was sent for a process without a terminal.
            Some(Event::Refused(_)) => continue,
            Some(Event::Dropped { .. }) | None => return Err(container_stopped()),
        };
        if let Some(output) = output {
            output.send(bytes).await;
        }
    }
}

/// Returns the `Status` object of Kubernetes that ends the error channel.
fn report(outcome: Result<u8>) -> Value {
    match outcome {
        Ok(0) => json!({"metadata": {}, "status": "Success"}),
        Ok(code) => json!({
            "metadata": {},
            "status": "Failure",
            "reason": "NonZeroExitCode",
            "message": format!("command terminated with exit code {code}"),
            "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]},
        }),
        Err(error) => {
            json!({"metadata": {}, "status": "Failure", "reason": "InternalError", "message": error.message(), "code": 500})
        }
    }
}
