//! The pipe on which a forked process reports to the shim why it could not execute its command. Each process has one
//! close-on-exec pipe, so end of file without a message means that the command is running.
//!
//! libcontainer drops the cause of an error when it passes the error to the parent process, but it does log the cause.
//! [`capture_causes`] sends those log events through the same pipe.

mod cause;

use std::io::{self, Read};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::atomic::{AtomicI32, Ordering};

use model::shim::ErrorClass;
use rustix::pipe::{PipeFlags, pipe_with};
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::error::{Result, ShimError};

/// The descriptor that receives log events from this process and its forks, or -1 to discard them.
static CAUSES_FD: AtomicI32 = AtomicI32::new(-1);
/// Messages are truncated to this many bytes, so that each write to the pipe is atomic.
const MAX_MESSAGE: usize = 2048;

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

/// The shim's end of the error pipe.
pub struct Reader {
    fd: std::fs::File,
    text: Vec<u8>,
}

/// Creates an error pipe. The shim must drop the write end once the child process has inherited it.
pub fn channel() -> Result<(Reader, OwnedFd)> {
    let (read, write) =
        pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK).map_err(ShimError::system("create a pipe"))?;
    Ok((Reader { fd: read.into(), text: Vec::new() }, write))
}

/// Reports on the pipe `fd` that the command cannot be executed.
pub fn fail(fd: RawFd, class: ErrorClass, message: &str) {
    let code = match class {
        ErrorClass::CommandNotFound => b'N',
        ErrorClass::CommandNotExecutable => b'P',
        ErrorClass::BadWorkingDirectory => b'W',
        _ => b'R',
    };
    write_line(fd, code, message);
}

fn write_line(fd: RawFd, code: u8, message: &str) {
    let mut line = vec![code];
    line.extend(message.bytes().take(MAX_MESSAGE).map(|byte| if byte == b'\n' { b' ' } else { byte }));
    line.push(b'\n');
    // SAFETY: the buffer is valid for its length. If the descriptor is closed, the call fails and only the message is
    // lost.
    unsafe { libc::write(fd, line.as_ptr().cast(), line.len()) };
}

impl Reader {
    /// Reads the available data without blocking and returns the launch status.
    pub fn poll(&mut self) -> LaunchStatus {
        loop {
            let mut chunk = [0; 1024];
            match self.fd.read(&mut chunk) {
                Ok(0) => {
                    return self
                        .failure()
                        .map_or(LaunchStatus::Executed, |(class, message)| LaunchStatus::Failed(class, message));
                }
                Ok(count) => self.text.extend_from_slice(&chunk[..count]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return LaunchStatus::Pending,
            }
        }
    }

    /// Returns the failure received so far, if any. Prefers the error that the process reported with [`fail`].
    /// Otherwise uses libcontainer's first log event, which is the root cause.
    #[must_use]
    pub fn failure(&self) -> Option<(ErrorClass, String)> {
        let text = String::from_utf8_lossy(&self.text);
        let reported = text.lines().find_map(|line| {
            let class = match line.as_bytes().first()? {
                b'N' => ErrorClass::CommandNotFound,
                b'P' => ErrorClass::CommandNotExecutable,
                b'W' => ErrorClass::BadWorkingDirectory,
                b'R' => ErrorClass::Runtime,
                _ => return None,
            };
            Some((class, line[1..].to_owned()))
        });

        let events: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix('T')).collect();
        reported.or_else(|| Some((ErrorClass::Runtime, cause::describe(&events)?)))
    }
}

impl AsRawFd for Reader {
    fn as_raw_fd(&self) -> RawFd {
        self.fd.as_raw_fd()
    }
}

/// Sends libcontainer's error events to `fd`, in this process and in its forks. Pass -1 to stop.
pub fn capture_causes(fd: RawFd) {
    CAUSES_FD.store(fd, Ordering::Relaxed);
    // This fails after the first call, because the subscriber is already set.
    let _ = tracing::subscriber::set_global_default(CauseSubscriber);
}

struct CauseSubscriber;

impl Subscriber for CauseSubscriber {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::ERROR
    }
    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::ERROR)
    }
    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }
    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn event(&self, event: &Event<'_>) {
        let fd = CAUSES_FD.load(Ordering::Relaxed);
        if fd >= 0 {
            let mut text = EventText::default();
            event.record(&mut text);
            write_line(fd, b'T', &format!("{}{}", text.message, text.fields));
        }
    }
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

#[derive(Default)]
struct EventText {
    message: String,
    fields: String,
}

impl Visit for EventText {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        if field.name() == "message" {
            self.message = format!("{value:?}");
        } else {
            self.fields.push_str(&format!("{}{}={value:?}", cause::SEPARATOR, field.name()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reported_error_overrides_log_events_and_eof_means_success() {
        let (mut reader, write) = channel().unwrap();
        assert_eq!(reader.poll(), LaunchStatus::Pending);
        write_line(write.as_raw_fd(), b'T', "failed to mount e=ENOENT");
        assert!(matches!(reader.failure(), None | Some((ErrorClass::Runtime, _))));
        fail(write.as_raw_fd(), ErrorClass::CommandNotFound, "no\nway");
        drop(write);
        assert_eq!(reader.poll(), LaunchStatus::Failed(ErrorClass::CommandNotFound, "no way".into()));
        let (mut reader, write) = channel().unwrap();
        drop(write);
        assert_eq!(reader.poll(), LaunchStatus::Executed);
    }
}
