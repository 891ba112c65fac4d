//! The pipe on which a new process reports why it could not execute its command. Each process has one close-on-exec
//! pipe, so end of file without a message means that the command is running.

use std::fs::File;
use std::io::Read;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};

use model::shim::ErrorClass;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::{retry_on_intr, write};
use rustix::pipe::{PipeFlags, pipe_with};

use crate::error::{Error, Result};

/// Messages are truncated to this length, so that a report fits into the pipe.
const MESSAGE_BYTES_MAX: usize = 2048;
/// Leaves room for JSON's escape sequences.
const REPORT_BYTES_MAX: u64 = 16 << 10;

/// The status of an attempt to execute a command.
#[derive(Debug, PartialEq, Eq)]
pub enum LaunchStatus {
    /// The process has neither executed its command nor failed yet.
    Pending,
    /// The command was executed.
    Executed,
    /// The command could not be executed.
    Failed(ErrorClass, String),
}

/// The caller's end of the pipe. After it is dropped, the process reports to its standard error.
pub struct ErrorPipe {
    file: File,
    report: Vec<u8>,
}

/// Creates an error pipe. The caller must drop the write end once the new process has inherited it.
///
/// # Errors
/// Fails if the process has too many open files.
pub fn channel() -> Result<(ErrorPipe, OwnedFd)> {
    let (reader, writer) =
        pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK).map_err(Error::system("create a pipe"))?;
    Ok((ErrorPipe { file: reader.into(), report: Vec::new() }, writer))
}

/// Reports `error` from a process that is about to exit.
pub(crate) fn report(pipe: &OwnedFd, error: &Error) {
    let mut message = error.to_string();
    message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));

    // SAFETY: ignoring a signal installs no handler.
    unsafe { libc::signal(libc::SIGPIPE, libc::SIG_IGN) };
    if write(pipe, &serde_json::to_vec(&(error.class(), &message)).unwrap_or_default()).is_err() {
        let _ = write(std::io::stderr(), format!("{message}\n").as_bytes());
    }
}

impl ErrorPipe {
    /// Returns the launch status without blocking.
    pub fn poll(&mut self) -> LaunchStatus {
        if !self.read_available() {
            return LaunchStatus::Pending;
        }
        self.failure().map_or(LaunchStatus::Executed, |(class, message)| LaunchStatus::Failed(class, message))
    }

    /// Blocks until the process has executed its command or exited.
    ///
    /// # Errors
    /// Returns the error that the process has reported.
    pub fn wait(&mut self) -> Result<()> {
        while !self.read_available() {
            let mut pipe = [PollFd::new(&self.file, PollFlags::IN)];
            retry_on_intr(|| poll(&mut pipe, None)).map_err(Error::system("wait for the command"))?;
        }
        self.failure().map_or(Ok(()), |(class, message)| Err(Error::Process { class, message }))
    }

    /// Returns the error that the process has reported so far, or else `symptom`.
    pub(crate) fn explain(&mut self, symptom: Error) -> Error {
        self.read_available();
        self.failure().map_or(symptom, |(class, message)| Error::Process { class, message })
    }

    /// Returns whether the report is complete.
    fn read_available(&mut self) -> bool {
        let room = REPORT_BYTES_MAX - self.report.len() as u64;
        (&self.file).take(room).read_to_end(&mut self.report).is_ok()
    }

    fn failure(&self) -> Option<(ErrorClass, String)> {
        let as_text = |_| (ErrorClass::Runtime, String::from_utf8_lossy(&self.report).into_owned());
        (!self.report.is_empty()).then(|| serde_json::from_slice(&self.report).unwrap_or_else(as_text))
    }
}

impl AsRawFd for ErrorPipe {
    fn as_raw_fd(&self) -> RawFd {
        self.file.as_raw_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_keeps_its_class_and_end_of_file_means_success() {
        let (mut reader, writer) = channel().unwrap();
        assert_eq!(reader.poll(), LaunchStatus::Pending);
        report(&writer, &Error::CommandNotFound { name: "x".into(), reason: "é".repeat(100_000) });
        drop(writer);
        assert_eq!(reader.wait().unwrap_err().class(), ErrorClass::CommandNotFound);

        let (mut reader, writer) = channel().unwrap();
        drop(writer);
        reader.wait().unwrap();
        assert_eq!(reader.poll(), LaunchStatus::Executed);
    }
}
