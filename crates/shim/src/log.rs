//! Container logging: splits output into lines, writes them to a file and sends them to a log server.
//!
//! - [`lines`]: line splitting and encoding, with times from [`clock`]
//! - [`file`]: log rotation, with incremental compression in [`compress`]
//! - [`remote`]: forwarding to a log server, in the formats of [`message`], [`fluentd`] and [`gelf`]
//! - [`queue`]: the send queue, which uses a [`connection`] with or without [`tls`]

mod clock;
mod compress;
mod connection;
mod file;
mod fluentd;
mod gelf;
mod lines;
mod message;
mod queue;
mod remote;
mod tls;

use std::collections::BTreeMap;
use std::os::fd::RawFd;
use std::time::{Duration, Instant};

use model::shim::{LogConfig, LogDriver};

use crate::error::{Result, ShimError};

use clock::RecordClock;
use file::LogFile;
pub use lines::Stream;
use lines::{Format, LineSplitter};
use remote::RemoteSink;

/// A container's log destinations: a file, a log server, or both.
pub struct Log {
    file: Option<LogFile>,
    format: Format,
    remote: Option<RemoteSink>,
    lines: [LineSplitter; 2],
    clock: RecordClock,
    batch: Vec<u8>,
}

impl Log {
    /// Opens the log destinations in `config`. Returns `None` if logging is disabled.
    ///
    /// # Errors
    /// Fails if the log file cannot be opened, or if the driver needs its server at startup and cannot connect.
    pub fn open(config: &LogConfig) -> Result<Option<Self>> {
        let file = match config.driver {
            LogDriver::None => None,
            LogDriver::JsonFile | LogDriver::Local | LogDriver::Cri => Some(LogFile::open(config)?),
        };
        let remote = config.remote.as_ref().map(|remote| RemoteSink::open(remote, config.buffer)).transpose()?;
        if file.is_none() && remote.is_none() {
            return Ok(None);
        }
        let attrs =
            encode_attrs(&config.attrs).map_err(|source| ShimError::Json { path: config.path.clone(), source })?;
        let format = if config.driver == LogDriver::Cri { Format::Cri } else { Format::Json { attrs } };
        Ok(Some(Self {
            file,
            format,
            remote,
            lines: Default::default(),
            clock: RecordClock::default(),
            batch: Vec::new(),
        }))
    }

    /// Returns the number of lines dropped so far.
    #[must_use]
    pub fn dropped_lines(&self) -> u64 {
        let sent = self.remote.as_ref().map_or(0, |remote| remote.queue.dropped());
        self.file.as_ref().map_or(0, LogFile::dropped_lines) + sent
    }

    /// Logs `bytes` read from `stream`. An incomplete last line is buffered.
    pub fn append(&mut self, stream: Stream, bytes: &[u8]) {
        let Self { file, format, remote, lines, clock, batch } = self;
        let time = crate::time::now();
        let mut emit = line_sink(file, format, remote, clock, batch, stream, time);
        lines[stream as usize].feed(bytes, |line| emit(line, !line.ends_with(b"\n")));
        drop(emit);
        self.flush();
    }

    /// Logs the buffered last line of `stream`, which has no trailing newline.
    pub fn finish(&mut self, stream: Stream) {
        let Self { file, format, remote, lines, clock, batch } = self;
        let time = crate::time::now();
        let mut emit = line_sink(file, format, remote, clock, batch, stream, time);
        lines[stream as usize].finish(|line| emit(line, true));
        drop(emit);
        self.flush();
    }

    fn flush(&mut self) {
        if let Some(file) = &mut self.file {
            file.write(&self.batch);
            self.batch.clear();
        }
        if let Some(remote) = &mut self.remote {
            remote.queue.advance(Instant::now());
        }
    }

    /// Opens the log file again, after another program has renamed it.
    ///
    /// # Errors
    /// Fails if the file cannot be created. Lines then still go to the renamed file.
    pub fn reopen(&mut self) -> Result<()> {
        self.file.as_mut().map_or(Ok(()), LogFile::reopen)
    }

    /// Frees the write buffer.
    pub fn release_buffers(&mut self) {
        self.batch = Vec::new();
    }

    /// Returns whether the send queue is full, so that the shim must stop reading the container's output.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.remote.as_ref().is_some_and(|remote| remote.queue.is_full())
    }

    /// Returns the file descriptor and events to poll for the log server connection.
    #[must_use]
    pub fn interest(&self) -> Option<(RawFd, i16)> {
        self.remote.as_ref()?.queue.interest()
    }

    /// Returns when [`advance`](Self::advance) must be called even if no I/O event occurs.
    #[must_use]
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        let compression = self.file.as_ref().is_some_and(LogFile::is_compressing).then_some(now);
        compression.or_else(|| self.remote.as_ref()?.queue.deadline())
    }

    /// Does a bounded amount of pending compression and sending. Returns a warning for the shim's log, if there is one.
    pub fn advance(&mut self) -> Option<String> {
        if let Some(file) = &mut self.file {
            file.compress_step();
        }
        let remote = self.remote.as_mut()?;
        remote.queue.advance(Instant::now());
        remote.queue.take_warning()
    }

    /// Sends the queued messages. Gives up once the server has accepted none for `stall_timeout`.
    pub fn drain(&mut self, stall_timeout: Duration) {
        if let Some(remote) = &mut self.remote {
            remote.queue.drain(stall_timeout);
        }
    }
}

/// Returns a closure that encodes each line of `stream` for the log file and queues it for the log server.
fn line_sink<'a>(
    file: &'a Option<LogFile>,
    format: &'a Format,
    remote: &'a mut Option<RemoteSink>,
    clock: &'a mut RecordClock,
    batch: &'a mut Vec<u8>,
    stream: Stream,
    time: u64,
) -> impl FnMut(&[u8], bool) + 'a {
    move |line, is_partial| {
        if file.is_some() {
            format.write(line, stream, clock.stamp(stream, line, time), batch);
        }
        if let Some(remote) = remote {
            remote.push(line, stream, time, is_partial);
        }
    }
}

/// Encodes `attrs` as the JSON fragment `"attrs":{…},`. Returns no bytes if `attrs` is empty.
fn encode_attrs(attrs: &BTreeMap<String, String>) -> serde_json::Result<Vec<u8>> {
    if attrs.is_empty() {
        return Ok(Vec::new());
    }
    Ok(format!("\"attrs\":{},", serde_json::to_string(attrs)?).into_bytes())
}

/// The result of an attempt to send a message.
#[derive(Debug, PartialEq, Eq)]
pub enum SendStatus {
    /// The entire message was sent.
    Complete,
    /// The rest of the message must be sent once the socket is ready.
    Pending,
}
