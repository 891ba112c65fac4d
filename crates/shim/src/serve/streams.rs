//! The container's standard streams: creates the pipes or terminal, forwards output to the log and to clients, and
//! buffers client input.

use std::io::{self, Write};
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::path::Path;

use model::shim::frame::Kind;
use model::shim::{StdinMode, TerminalSize};
use rustix::buffer::spare_capacity;
use rustix::fs::{Mode, OFlags, fcntl_getfl, fcntl_setfl};
use rustix::pipe::{PipeFlags, fcntl_setpipe_size, pipe_with};

use super::backlog::{self, Backlog};
use super::{READ_CHUNK, Supervisor, raw_fd};
use crate::error::{Result, ShimError};
use crate::log::Stream;
use crate::runtime::ProcessIo;
use crate::terminal;

/// Once this many bytes of stdin are buffered, the shim stops reading from the client until the process consumes some.
pub const INPUT_LIMIT: usize = 256 * 1024;
/// The enlarged pipe capacity in bytes. A pipe is grown to this size when its default 64 KiB fill up, so that each
/// event loop iteration moves more data.
pub const PIPE_SIZE: usize = 256 * 1024;
/// The default capacity of a pipe (pipe(7)).
const DEFAULT_PIPE_SIZE: usize = 64 * 1024;
/// Ctrl-D, which signals end of input on a terminal.
const END_OF_TRANSMISSION: u8 = 4;

/// The shim's ends of a process's streams.
pub enum ContainerIo {
    /// Pipes for the standard streams.
    Pipes {
        /// The write end of standard input. `None` if the process has no input.
        stdin: Option<OwnedFd>,
        /// The read end of standard output.
        stdout: OwnedFd,
        /// The read end of standard error.
        stderr: OwnedFd,
    },
    /// A terminal. Its master is received when the process is launched.
    Terminal,
}

/// Creates the standard streams of a process. Returns the process's ends and the shim's ends.
///
/// # Errors
/// Fails if the shim has run out of file descriptors.
pub fn create_stdio(terminal: bool, stdin: StdinMode, runtime: Option<&Path>) -> Result<(ProcessIo, ContainerIo)> {
    if terminal {
        return Ok((ProcessIo::Terminal, ContainerIo::Terminal));
    }

    let pipe = || pipe_with(PipeFlags::CLOEXEC).map_err(ShimError::system("create a pipe"));
    let (their_stdin, our_stdin) = match stdin {
        // crun changes the owner of stdin to the container's user, so it must not get the host's /dev/null. An empty
        // pipe also gives end of file immediately.
        StdinMode::Null if runtime.is_some() => (pipe()?.0, None),
        StdinMode::Null => {
            let null = rustix::fs::open("/dev/null", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())
                .map_err(ShimError::io("open", "/dev/null"))?;
            (null, None)
        }
        StdinMode::Open | StdinMode::Once => {
            let (read, write) = pipe()?;
            (read, Some(write))
        }
    };

    let (stdout, their_stdout) = pipe()?;
    let (stderr, their_stderr) = pipe()?;
    let process = ProcessIo::Streams { stdin: their_stdin, stdout: their_stdout, stderr: their_stderr };
    Ok((process, ContainerIo::Pipes { stdin: our_stdin, stdout, stderr }))
}

/// The output streams of a process that are still open.
pub struct Output {
    /// Standard output, or the terminal master.
    pub stdout: Option<OwnedFd>,
    pub stderr: Option<OwnedFd>,
    /// Whether `stdout` is a terminal master.
    pub is_terminal: bool,
}

/// Makes the shim's ends of a process's streams non-blocking, and returns them as the output streams and the stdin
/// sink. For a terminal, uses `master` for both and applies `size`.
pub fn connect(
    io: ContainerIo,
    master: Option<OwnedFd>,
    size: Option<TerminalSize>,
) -> Result<(Output, Option<StdinSink>)> {
    let is_terminal = matches!(io, ContainerIo::Terminal);
    let (stdin, stdout, stderr) = match (io, master) {
        (ContainerIo::Pipes { stdin, stdout, stderr }, _) => (stdin, Some(stdout), Some(stderr)),
        (ContainerIo::Terminal, Some(master)) => {
            if let Some(size) = size {
                terminal::resize(&master, size)?;
            }
            let writer = master.try_clone().map_err(ShimError::system("duplicate the terminal"))?;
            (Some(writer), Some(master), None)
        }
        (ContainerIo::Terminal, None) => (None, None, None),
    };

    for fd in [&stdin, &stdout, &stderr].into_iter().flatten() {
        let set = fcntl_getfl(fd).and_then(|flags| fcntl_setfl(fd, flags | OFlags::NONBLOCK));
        set.map_err(ShimError::system("make a stream non-blocking"))?;
    }

    let sink =
        stdin.map(|fd| StdinSink { fd: fd.into(), pending: Backlog::new(), closing: false, is_terminal, grown: false });
    Ok((Output { stdout, stderr, is_terminal }, sink))
}

/// The standard input of a process. Writes what the process accepts and buffers the rest.
pub struct StdinSink {
    fd: std::fs::File,
    pending: Backlog,
    closing: bool,
    is_terminal: bool,
    grown: bool,
}

impl StdinSink {
    /// Writes `bytes` and buffers what cannot be written immediately. Returns whether the sink is still open.
    pub fn push(&mut self, bytes: &[u8]) -> bool {
        if self.closing || self.has_pending() {
            if !self.closing {
                self.pending.extend(bytes);
            }
            return self.flush();
        }
        match self.write(bytes) {
            Some(count) => self.pending.extend(&bytes[count..]),
            None => return false,
        }
        true
    }

    /// Writes as much of `bytes` as possible without blocking and returns the count. Returns `None` if the reader has
    /// closed its end.
    fn write(&mut self, bytes: &[u8]) -> Option<usize> {
        let mut count = 0;
        while count < bytes.len() {
            match self.fd.write(&bytes[count..]) {
                Ok(more) => count += more,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    if self.grown || self.is_terminal {
                        break;
                    }
                    // Without the required privilege, the pipe keeps its size.
                    self.grown = true;
                    let _ = fcntl_setpipe_size(&self.fd, PIPE_SIZE);
                }
                Err(_) => return None,
            }
        }
        Some(count)
    }

    /// Closes the input once the buffered bytes are written. On a terminal, sends Ctrl-D instead. Returns whether the
    /// sink is still open.
    pub fn close(&mut self) -> bool {
        if self.is_terminal {
            return self.push(&[END_OF_TRANSMISSION]);
        }
        self.closing = true;
        self.flush()
    }

    /// Writes as much buffered input as possible without blocking. Returns whether the sink is still open.
    pub fn flush(&mut self) -> bool {
        backlog::flush(&mut self.pending, &mut self.fd).is_ok() && (self.has_pending() || !self.closing)
    }

    /// Frees unused buffer capacity.
    pub fn trim(&mut self) {
        self.pending.shrink_to_fit();
    }

    /// Returns whether the buffer has reached [`INPUT_LIMIT`].
    pub fn is_full(&self) -> bool {
        self.pending.len() >= INPUT_LIMIT
    }

    /// Returns whether buffered input is waiting for the process to read it.
    pub fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Returns the file descriptor, for polling.
    pub fn raw_fd(&self) -> RawFd {
        self.fd.as_raw_fd()
    }
}

/// The result of a non-blocking read.
pub enum ReadOutcome {
    /// This many bytes were read into the start of the buffer.
    Bytes(usize),
    /// No data is available yet.
    WouldBlock,
    /// The stream has ended.
    Eof,
}

/// Reads once from `fd` without blocking, and replaces the contents of `buffer`. Grows the pipe if it was full.
pub fn read(fd: impl AsFd, buffer: &mut Vec<u8>) -> ReadOutcome {
    // Zeroing the buffer would touch all its pages, although most reads are short.
    buffer.clear();
    buffer.reserve_exact(READ_CHUNK);
    loop {
        match rustix::io::read(fd.as_fd(), spare_capacity(buffer)) {
            Ok(0) => return ReadOutcome::Eof,
            Ok(count) => {
                if count == DEFAULT_PIPE_SIZE {
                    // This fails harmlessly for a terminal or without the required privilege.
                    let _ = fcntl_setpipe_size(fd.as_fd(), PIPE_SIZE);
                }
                return ReadOutcome::Bytes(count);
            }
            Err(rustix::io::Errno::INTR) => {}
            Err(rustix::io::Errno::AGAIN) => return ReadOutcome::WouldBlock,
            // A terminal master returns EIO once the last process has closed the terminal.
            Err(_) => return ReadOutcome::Eof,
        }
    }
}

impl Supervisor {
    /// Reads one chunk of the container's output, logs it and sends it to attached clients.
    pub(super) fn pump(&mut self, stream: Stream) {
        let source = match stream {
            Stream::Stdout => &self.output.stdout,
            Stream::Stderr => &self.output.stderr,
        };
        let Some(fd) = source else { return };
        match read(fd, &mut self.buffer) {
            ReadOutcome::WouldBlock => {}
            ReadOutcome::Bytes(count) => self.dispatch_output(stream, count),
            ReadOutcome::Eof => self.close_stream(stream),
        }
    }

    fn dispatch_output(&mut self, stream: Stream, count: usize) {
        let kind = match stream {
            Stream::Stdout => Kind::Stdout,
            Stream::Stderr => Kind::Stderr,
        };
        let buffer = std::mem::take(&mut self.buffer);
        for client in &mut self.clients {
            client.send_if_attached(kind, &buffer[..count]);
        }

        if let Some(log) = &mut self.log {
            log.append(stream, &buffer[..count]);
        }
        self.buffer = buffer;
    }

    fn close_stream(&mut self, stream: Stream) {
        match stream {
            Stream::Stdout => self.output.stdout = None,
            Stream::Stderr => self.output.stderr = None,
        }
        if let Some(log) = &mut self.log {
            log.finish(stream);
        }
    }

    /// Closes both output streams, discarding any further output.
    pub(super) fn close_output(&mut self) {
        for stream in [Stream::Stdout, Stream::Stderr] {
            self.close_stream(stream);
        }
    }

    /// Resizes the container's terminal.
    pub(super) fn resize(&self, size: TerminalSize) -> Result<()> {
        match &self.output.stdout {
            Some(master) if self.output.is_terminal => terminal::resize(master, size),
            _ => Err(ShimError::NotAllowed { what: "resize", why: "the process has no terminal" }),
        }
    }

    /// Writes input from a client to the container's standard input.
    pub(super) fn write_container_input(&mut self, bytes: &[u8]) {
        if let Some(sink) = &mut self.input
            && !sink.push(bytes)
        {
            self.input = None;
        }
    }

    /// Closes the container's standard input.
    pub(super) fn close_container_input(&mut self) {
        if let Some(sink) = &mut self.input
            && !sink.close()
        {
            self.input = None;
        }
    }

    /// Returns the file descriptors of the container's output, for polling.
    pub(super) fn output_fds(&self) -> [Option<RawFd>; 2] {
        [self.output.stdout.as_ref().map(raw_fd), self.output.stderr.as_ref().map(raw_fd)]
    }
}
