//! The daemon's side of the file helper process.

use std::process::Stdio;

use rustix::pipe::fcntl_setpipe_size;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::task::JoinHandle;

use super::protocol::{ArchiveRequest, ArchiveResponse, HelperError, Report};
use crate::{Error, Result};

/// The size of the buffer for the helper's output, in bytes.
const BUFFER: usize = 256 << 10;
/// The maximum number of bytes to read from the helper's standard error.
const REPORT_MAX: u64 = 64 << 10;
/// The maximum length of a response line, in bytes.
const LINE_MAX: u64 = 64 << 10;

/// A running file helper. Dropping it kills the process.
pub struct HelperProcess {
    container: String,
    child: Child,
    input: Option<ChildStdin>,
    report: JoinHandle<Vec<u8>>,
}

/// The standard output of the file helper.
pub struct Output(BufReader<ChildStdout>);

impl HelperProcess {
    /// Spawns `program` and sends it `request`. `container` is the container's name, for error messages.
    ///
    /// # Errors
    /// Returns [`Error::Io`] if the process cannot be started.
    pub async fn start(
        program: std::process::Command,
        container: &str,
        request: &ArchiveRequest,
    ) -> Result<(Self, Output)> {
        let failed = |error| Error::io("run", "the file helper process")(error);
        let mut command = Command::from(program);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().map_err(failed)?;
        let taken = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let (Some(mut input), Some(output), Some(stderr)) = taken else {
            return Err(failed(std::io::ErrorKind::BrokenPipe.into()));
        };

        // The default of 64 KiB makes the processes take turns too often. The kernel may refuse more.
        let _ = fcntl_setpipe_size(&input, 2 * BUFFER);
        let _ = fcntl_setpipe_size(&output, 2 * BUFFER);

        let report = tokio::spawn(read_stderr(stderr));
        let mut line = serde_json::to_vec(request).map_err(|error| failed(error.into()))?;
        line.push(b'\n');

        // Ignore write errors. If the helper has already exited, its report contains the reason.
        let _ = input.write_all(&line).await;
        let process = Self { container: container.to_owned(), child, input: Some(input), report };
        Ok((process, Output(BufReader::with_capacity(BUFFER, output))))
    }

    /// Takes the helper's standard input, for sending a tar archive. If this is not called, the helper receives only
    /// the request.
    pub fn input(&mut self) -> Option<ChildStdin> {
        self.input.take()
    }

    /// Waits for the helper to exit and returns its result.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchFile`], or [`Error::Files`] with the helper's error message.
    pub async fn wait(mut self) -> Result<ArchiveResponse> {
        drop(self.input.take());
        let status = self.child.wait().await;
        let stderr = (&mut self.report).await.unwrap_or_default();
        match serde_json::from_slice(&stderr) {
            Ok(Report::Done(response)) => Ok(response),
            Ok(Report::Failed(failure)) => Err(self.error(failure)),
            Err(_) => {
                let status = status.map_or_else(|error| error.to_string(), |status| status.to_string());
                let reason = format!("the file helper process exited unexpectedly: {status}");
                Err(Error::Files { container: self.container.clone(), invalid: false, reason })
            }
        }
    }

    fn error(&self, HelperError { missing_path, invalid, message }: HelperError) -> Error {
        let container = self.container.clone();
        if let Some(path) = missing_path {
            return Error::NoSuchFile { container, path };
        }
        Error::Files { container, invalid, reason: message }
    }
}

impl Output {
    /// Reads and parses one JSON line. Returns `None` at the end of the output or on invalid JSON, in which case the
    /// helper's report contains the reason.
    pub async fn line<T: DeserializeOwned>(&mut self) -> Option<T> {
        let mut line = Vec::new();
        (&mut self.0).take(LINE_MAX).read_until(b'\n', &mut line).await.ok()?;
        serde_json::from_slice(&line).ok()
    }

    /// Reads the next chunk of output. Returns `None` at the end.
    pub async fn chunk(&mut self) -> Option<Vec<u8>> {
        let mut chunk = Vec::with_capacity(BUFFER);
        let count = self.0.read_buf(&mut chunk).await.ok()?;
        (count > 0).then_some(chunk)
    }

    /// Returns the underlying reader, for example to wrap it in a blocking reader.
    pub fn into_inner(self) -> BufReader<ChildStdout> {
        self.0
    }
}

async fn read_stderr(stderr: ChildStderr) -> Vec<u8> {
    let mut bytes = Vec::new();
    // On a read error, use the bytes that were read so far.
    let _ = stderr.take(REPORT_MAX).read_to_end(&mut bytes).await;
    bytes
}
