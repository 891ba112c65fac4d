//! Streaming shim sessions: attaching to a container's output, and running exec processes.

use std::path::{Path, PathBuf};

use api::exec_fastpath::PipeEnds;
use bytes::Bytes;
use model::shim::{ExecRequest, ExitRecord, Failure, Reply, Request, TerminalSize};

use super::connection::{Incoming, Reader, Writer, connect, connect_with};
use super::{REQUEST_TIMEOUT, START_TIMEOUT, with_timeout};
use super::{Result, ShimClientError};

/// An event received on a shim session.
#[derive(Debug, PartialEq, Eq)]
pub enum Event {
    /// Standard output, or all output if the process has a terminal.
    Stdout(Bytes),
    /// Standard error.
    Stderr(Bytes),
    /// The process exited, and all its output has been received.
    Exit {
        /// The exit code, or 128 plus the signal number.
        code: u8,
        /// The container's exit record, or `None` for an exec.
        record: Option<Box<ExitRecord>>,
    },
    /// The shim disconnected this client for reading too slowly. The log still has all output.
    Dropped {
        /// The explanation given by the shim.
        reason: String,
    },
    /// The shim rejected a signal, a resize or the container's start. The stream continues unless the connection
    /// closes.
    Refused(Failure),
}

/// A bidirectional stream to a container process. Destructure it to read and write concurrently.
#[derive(Debug)]
pub struct Session {
    /// The half that receives output and events.
    pub output: SessionOutput,
    /// The half that sends input, resizes and signals.
    pub input: SessionInput,
}

/// The reading half of a session. If it is not read, the shim stops reading too and the process blocks.
#[derive(Debug)]
pub struct SessionOutput {
    reader: Reader,
}

/// The writing half of a session. Its methods wait while the process is not reading its input.
///
/// They are not cancel safe: a dropped future may leave a partial frame, after which nothing more may be sent.
#[derive(Debug)]
pub struct SessionInput {
    writer: Writer,
}

/// Attaches to the container of `bundle` and streams its output from now on. If `stdin` is set, input is forwarded to
/// the container.
///
/// # Errors
/// Returns [`ShimClientError::NotRunning`] if there is no shim, or [`ShimClientError::Refused`] if the container has
/// just exited.
pub async fn attach(bundle: &Path, stdin: bool) -> Result<Session> {
    with_timeout(bundle, "attach", REQUEST_TIMEOUT, async {
        let (mut reader, mut writer) = connect(bundle).await?;
        writer.request(&Request::Attach { stdin, stdout: true, stderr: true, lossless: true }).await?;
        match reader.reply("attach").await? {
            Reply::Attached => Ok(Session::new(reader, writer)),
            other => Err(reader.unexpected("attach", &other)),
        }
    })
    .await
}

/// Runs an additional process in the container of `bundle`. Returns the session and the process's host PID.
///
/// # Errors
/// Returns [`ShimClientError::Refused`] if the command cannot be executed. The error class determines the exit code.
pub async fn exec(bundle: &Path, request: ExecRequest) -> Result<(Session, i32)> {
    exec_with(bundle, request, None).await
}

/// Like [`exec`], but gives the shim `pipes` that lead directly to the client. The shim may use them for the input and
/// the first part of the output.
///
/// # Errors
/// The same as for [`exec`].
pub async fn exec_with(bundle: &Path, request: ExecRequest, pipes: Option<PipeEnds>) -> Result<(Session, i32)> {
    with_timeout(bundle, "exec", START_TIMEOUT, async {
        let (mut reader, mut writer) = connect_with(bundle, pipes).await?;
        writer.request(&Request::Exec(request)).await?;
        match reader.reply("exec").await? {
            Reply::ExecStarted { pid } => Ok((Session::new(reader, writer), pid)),
            other => Err(reader.unexpected("exec", &other)),
        }
    })
    .await
}

impl Session {
    fn new(reader: Reader, writer: Writer) -> Self {
        Self { output: SessionOutput { reader }, input: SessionInput { writer } }
    }
}

impl SessionOutput {
    /// Returns the next event, or `None` if the shim has closed the connection. This method is cancel safe.
    ///
    /// # Errors
    /// Fails on an I/O or protocol error.
    pub async fn next(&mut self) -> Result<Option<Event>> {
        loop {
            let Some(incoming) = self.reader.next().await? else { return Ok(None) };
            let reply = match incoming {
                Incoming::Stdout(bytes) => return Ok(Some(Event::Stdout(bytes))),
                Incoming::Stderr(bytes) => return Ok(Some(Event::Stderr(bytes))),
                Incoming::Control(reply) => *reply,
            };

            return Ok(Some(match reply {
                Reply::Ok => continue,
                Reply::ExecExit { exit_code } => Event::Exit { code: exit_code, record: None },
                Reply::Exit(record) => Event::Exit { code: record.exit_code, record: Some(Box::new(record)) },
                Reply::Dropped { reason } => Event::Dropped { reason },
                Reply::Error(failure) => Event::Refused(failure),
                other => return Err(self.reader.unexpected("a stream", &other)),
            }));
        }
    }

    /// Reads an exec's output until the process exits. Returns the exit code and the first `limit` bytes of stdout and
    /// stderr, interleaved in arrival order. The rest is discarded.
    ///
    /// # Errors
    /// Returns the errors of [`Self::next`], or [`ShimClientError::Lost`] if no exit code is received.
    pub async fn collect(&mut self, limit: usize) -> Result<(u8, Vec<u8>)> {
        let mut output = Vec::new();
        let code = self.collect_into(&mut output, limit).await?;
        Ok((code, output))
    }

    /// Like [`collect`](Self::collect), but appends to `output`, which keeps what has arrived if this is cancelled.
    ///
    /// # Errors
    /// Fails like [`collect`](Self::collect).
    pub async fn collect_into(&mut self, output: &mut Vec<u8>, limit: usize) -> Result<u8> {
        loop {
            match self.next().await? {
                Some(Event::Stdout(bytes) | Event::Stderr(bytes)) => {
                    let room = limit.saturating_sub(output.len()).min(bytes.len());
                    output.extend_from_slice(&bytes[..room]);
                }
                Some(Event::Exit { code, .. }) => return Ok(code),
                Some(Event::Refused(failure)) => return Err(ShimClientError::Refused(failure)),
                Some(Event::Dropped { .. }) => {}
                None => return Err(ShimClientError::Lost { bundle: self.bundle(), request: "exec" }),
            }
        }
    }

    fn bundle(&self) -> PathBuf {
        self.reader.bundle().into()
    }
}

impl SessionInput {
    /// Writes bytes to the process's standard input.
    ///
    /// # Errors
    /// Fails if the connection is closed.
    pub async fn stdin(&mut self, bytes: &[u8]) -> Result<()> {
        self.writer.input(bytes).await
    }

    /// Closes the process's standard input after the data already sent.
    ///
    /// # Errors
    /// Fails if the connection is closed.
    pub async fn close_stdin(&mut self) -> Result<()> {
        self.writer.request(&Request::CloseStdin).await
    }

    /// Sets the terminal size. A rejection arrives as [`Event::Refused`].
    ///
    /// # Errors
    /// Fails if the connection is closed.
    pub async fn resize(&mut self, size: TerminalSize) -> Result<()> {
        self.writer.request(&Request::Resize(size)).await
    }

    /// Sends a signal to the session's process. A rejection arrives as [`Event::Refused`].
    ///
    /// # Errors
    /// Fails if the connection is closed.
    pub async fn kill(&mut self, signal: i32) -> Result<()> {
        self.writer.request(&Request::Kill { signal, all: false }).await
    }
}
