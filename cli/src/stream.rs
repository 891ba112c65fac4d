//! Carries standard input, output, size and signals between this terminal and a container.

use std::fs::File;
use std::io::Write;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use agent::{blocking, bypass};
use api::node::{StreamOutput, TerminalSize, stream_output::Output};
use bytes::Bytes;
use rustix::buffer::spare_capacity;
use rustix::event::PollFlags;
use rustix::io::read;
use rustix::pipe::{fcntl_getpipe_size, fcntl_setpipe_size};
use tokio::io::AsyncReadExt;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tonic::Streaming;

use crate::detach_keys::DetachKeys;
use crate::error::{Error, Result};
use crate::terminal::{self, RawMode};

/// What goes to the container.
#[derive(Debug)]
pub enum Input {
    /// Bytes of standard input.
    Stdin(Bytes),
    /// Standard input has ended.
    CloseStdin,
    /// The terminal has a new size.
    Resize(TerminalSize),
    /// A signal that this process got, by its number.
    Signal(i32),
}

/// How a terminal is joined to a container.
#[derive(Debug, Clone)]
pub struct Options {
    /// Pass standard input on.
    pub stdin: bool,
    /// Show standard output.
    pub stdout: bool,
    /// Show standard error.
    pub stderr: bool,
    /// The container has a terminal: raw mode, and size changes are passed on.
    pub tty: bool,
    /// Pass signals on.
    pub signals: bool,
    /// Keys of a terminal that let go.
    pub detach: Option<DetachKeys>,
}

impl Default for Options {
    fn default() -> Self {
        Self { stdin: false, stdout: true, stderr: true, tty: false, signals: true, detach: None }
    }
}

/// How a stream ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The process ended with this code.
    Exited(i32),
    /// The output ended, and the code has to be asked for.
    OutputEnded,
    /// The user pressed the keys that let go.
    Detached,
}

/// So many requests to end are passed on to a process that heeds none of them: the last one ends this one, as in Docker.
const ENOUGH: u8 = 3;
/// Bytes of one message from standard input.
const CHUNK: usize = 256 * 1024;
/// What a pipe that takes the output is made to hold, as far as everybody may (pipe(7)): as long as a write waits for who reads it,
/// nothing goes to the container either.
const PIPE_SIZE: usize = 1 << 20;

/// Copies what comes to standard output and error until it ends, and feeds `inputs` meanwhile. `pipes`: for input and output that go past the daemon.
pub async fn join<T: From<Input> + Send + 'static>(
    outputs: Streaming<StreamOutput>,
    inputs: mpsc::Sender<T>,
    pipes: Option<(OwnedFd, bypass::Output)>,
    options: Options,
) -> Result<End> {
    let _raw =
        if options.tty && options.stdin && terminal::stdin_is_terminal() { Some(RawMode::enter()?) } else { None };
    keep_buffers();
    let (detach, mut detached) = mpsc::channel::<()>(1);
    let mut feeders = Vec::new();
    let (input, first) = pipes.unzip();
    if let Some(pipe) = input.filter(|_| options.stdin) {
        feed_pipe(inputs.downgrade(), pipe.into());
    } else if options.stdin {
        feed_stdin(inputs.downgrade(), options.detach.filter(|_| options.tty).zip(Some(detach.clone())));
    }
    if options.tty {
        feeders.push(tokio::spawn(feed_sizes(inputs.clone())));
    }
    let (request, mut requests) = mpsc::channel::<()>(ENOUGH.into());
    let _signals = options.signals.then(|| feed_signals(&inputs, &request, options.tty));
    let mut asked = 0;
    let mut shown = std::pin::pin!(Sink::open(options.stdout, options.stderr)?.show(first, outputs));
    // Held here, so that the container's input ends only when `feed_stdin` says so.
    let _inputs = inputs;
    let end = loop {
        tokio::select! {
            end = &mut shown => break end?,
            Some(()) = detached.recv() => break End::Detached,
            Some(()) = requests.recv() => {
                asked += 1;
                if asked == ENOUGH {
                    eprintln!("\ngot {ENOUGH} SIGTERM/SIGINTs, forcefully exiting; the process goes on");
                    return Err(Error::Exit(1));
                }
            }
        }
    };
    for feeder in feeders {
        feeder.abort();
    }
    Ok(end)
}

/// Has the allocator keep what messages have been in: given back to the kernel, each page of the next one would be a fault.
fn keep_buffers() {
    const KEPT: libc::c_int = 16 << 20;
    // SAFETY: mallopt(3) takes numbers, and sets them under the allocator's lock.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, KEPT);
        libc::mallopt(libc::M_TRIM_THRESHOLD, KEPT);
    }
}

/// Where output goes. Written to directly: what stands between costs a copy of everything.
struct Sink {
    stdout: Option<File>,
    stderr: Option<File>,
}

impl Sink {
    fn open(stdout: bool, stderr: bool) -> Result<Self> {
        let error = |source| Error::Terminal { action: "open the output", source };
        let file = |fd: BorrowedFd<'_>| -> Result<File> {
            let file = fd.try_clone_to_owned().map(File::from).map_err(error)?;
            // What is no pipe has no such size. Without the right to a larger one it stays as it is.
            if fcntl_getpipe_size(&file).is_ok_and(|size| size < PIPE_SIZE) {
                let _ = fcntl_setpipe_size(&file, PIPE_SIZE);
            }
            Ok(file)
        };
        Ok(Self {
            stdout: stdout.then(|| file(std::io::stdout().as_fd())).transpose()?,
            stderr: stderr.then(|| file(std::io::stderr().as_fd())).transpose()?,
        })
    }

    async fn show(self, first: Option<bypass::Output>, mut rest: Streaming<StreamOutput>) -> Result<End> {
        let error = |source| Error::Terminal { action: "write the container's output", source };
        let (stdout, stderr) = (self.stdout.as_ref(), self.stderr.as_ref());
        let write = |file: Option<&File>, bytes: &[u8]| file.map_or(Ok(()), |file| blocking::write_all(file, bytes));
        if let Some(first) = first {
            first.follow(stdout, stderr).await.map_err(error)?;
        }
        while let Some(message) = rest.message().await? {
            match message.output {
                Some(Output::Stdout(bytes)) => write(stdout, &bytes).map_err(error)?,
                Some(Output::Stderr(bytes)) => write(stderr, &bytes).map_err(error)?,
                Some(Output::ExitCode(code)) => return Ok(End::Exited(code)),
                Some(Output::Started(_)) | None => {}
            }
        }
        Ok(End::OutputEnded)
    }
}

/// A thread of its own reads: a blocking read of a terminal cannot be given up, and must not hold the runtime's end. What it reads goes
/// on only while somebody is joined to the container.
fn feed_stdin<T: From<Input> + Send + 'static>(
    inputs: mpsc::WeakSender<T>,
    detach: Option<(DetachKeys, mpsc::Sender<()>)>,
) {
    let send = move |input: Input| inputs.upgrade().is_some_and(|inputs| inputs.blocking_send(input.into()).is_ok());
    let (mut keys, detach) = detach.unzip();
    std::thread::spawn(move || {
        let Ok(stdin) = std::io::stdin().as_fd().try_clone_to_owned().map(File::from) else { return };
        while let Some(chunk) = read_some(&stdin) {
            let (chunk, found) = match &mut keys {
                Some(keys) => {
                    let (passed, found) = keys.feed(&chunk);
                    (passed.into(), found)
                }
                None => (chunk, false),
            };
            if !chunk.is_empty() && !send(Input::Stdin(chunk)) {
                return;
            }
            if let Some(detach) = detach.as_ref().filter(|_| found) {
                let _ = detach.blocking_send(());
                return;
            }
        }
        send(Input::CloseStdin);
    });
}

/// As [`feed_stdin`], into the process's own pipe. Copied: by splice(2) it would get a file's pages, and see what is written there later.
fn feed_pipe<T: Send + 'static>(joined: mpsc::WeakSender<T>, mut pipe: File) {
    std::thread::spawn(move || {
        let Ok(stdin) = std::io::stdin().as_fd().try_clone_to_owned().map(File::from) else { return };
        while let Some(chunk) = read_some(&stdin).filter(|_| joined.strong_count() > 0) {
            if chunk.len() >= CHUNK / 4 {
                // Without the right to, it stays as it is.
                let _ = fcntl_setpipe_size(&pipe, CHUNK);
            }
            // What the process does not want is dropped, and who writes it is not held up.
            let _ = pipe.write_all(&chunk);
        }
    });
}

/// What there is to read, at most [`CHUNK`] bytes; `None` at the end.
fn read_some(file: &File) -> Option<Bytes> {
    // Not cleared before: that would cost as much as the reading.
    let mut buffer = Vec::with_capacity(CHUNK);
    blocking::transfer(file, PollFlags::IN, || read(file, spare_capacity(&mut buffer)))
        .ok()
        .filter(|length| *length > 0)?;
    // A key that is typed is not worth so large a piece of memory.
    if buffer.len() < CHUNK / 4 {
        buffer.shrink_to_fit();
    }
    Some(buffer.into())
}

async fn feed_sizes<T: From<Input>>(inputs: mpsc::Sender<T>) {
    let Ok(mut changes) = signal(SignalKind::window_change()) else { return };
    loop {
        if let Some(size) = terminal::size()
            && inputs.send(Input::Resize(size).into()).await.is_err()
        {
            return;
        }
        if changes.recv().await.is_none() {
            return;
        }
    }
}

/// What concerns this process alone: its faults and limits, children, pipes and terminal. Docker passes the size of the terminal on,
/// by which some servers end.
const OWN_SIGNALS: [i32; 14] = [
    libc::SIGTRAP,
    libc::SIGABRT,
    libc::SIGBUS,
    libc::SIGSYS,
    libc::SIGXCPU,
    libc::SIGXFSZ,
    libc::SIGCHLD,
    libc::SIGPIPE,
    libc::SIGURG,
    libc::SIGWINCH,
    libc::SIGCONT,
    libc::SIGTSTP,
    libc::SIGTTIN,
    libc::SIGTTOU,
];

/// The signals that are passed on, as far as they can be caught; not the one that says that the terminal has gone: who closes it lets
/// go of the container.
fn passed_on(tty: bool) -> impl Iterator<Item = i32> {
    let all = (1..=libc::SIGSYS).chain(libc::SIGRTMIN()..=libc::SIGRTMAX());
    all.filter(move |number| !OWN_SIGNALS.contains(number) && (!tty || *number != libc::SIGHUP))
}

/// Passes signals on from now on, until this is dropped; tells of each that asks to end.
fn feed_signals<T: From<Input> + Send + 'static>(
    inputs: &mpsc::Sender<T>,
    request: &mpsc::Sender<()>,
    tty: bool,
) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    for number in passed_on(tty) {
        let Ok(mut signals) = signal(SignalKind::from_raw(number)) else { continue };
        let (inputs, request) = (inputs.clone(), request.clone());
        tasks.spawn(async move {
            while signals.recv().await.is_some() {
                if [libc::SIGINT, libc::SIGTERM].contains(&number) {
                    // Who has not counted the last ones yet has enough to count.
                    let _ = request.try_send(());
                }
                if inputs.send(Input::Signal(number).into()).await.is_err() {
                    return;
                }
            }
        });
    }
    tasks
}

impl From<Input> for api::node::AttachInput {
    fn from(input: Input) -> Self {
        use api::node::attach_input::Input as Wire;
        let input = match input {
            Input::Stdin(bytes) => Wire::Stdin(bytes),
            Input::CloseStdin => Wire::CloseStdin(true),
            Input::Resize(size) => Wire::Resize(size),
            Input::Signal(number) => Wire::Signal(number.to_string()),
        };
        Self { input: Some(input) }
    }
}

impl From<Input> for api::node::ExecInput {
    fn from(input: Input) -> Self {
        use api::node::exec_input::Input as Wire;
        let input = match input {
            Input::Stdin(bytes) => Wire::Stdin(bytes),
            Input::CloseStdin => Wire::CloseStdin(true),
            Input::Resize(size) => Wire::Resize(size),
            Input::Signal(number) => Wire::Signal(number.to_string()),
        };
        Self { input: Some(input) }
    }
}

/// The chunks of a file or of standard input, for uploads.
pub async fn read_chunk(reader: &mut (dyn tokio::io::AsyncRead + Unpin + Send)) -> std::io::Result<Option<Vec<u8>>> {
    let mut chunk = vec![0; 256 * 1024];
    let length = reader.read(&mut chunk).await?;
    chunk.truncate(length);
    Ok((length > 0).then_some(chunk))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_others_send_is_passed_on() {
        let [piped, shown] = [false, true].map(|tty| passed_on(tty).collect::<Vec<_>>());
        for number in [libc::SIGINT, libc::SIGTERM, libc::SIGUSR1, libc::SIGALRM, libc::SIGRTMIN() + 3] {
            assert!(piped.contains(&number) && shown.contains(&number), "{number}");
        }
        assert!(piped.contains(&libc::SIGHUP) && !shown.contains(&libc::SIGHUP));
        assert!(!piped.contains(&libc::SIGCHLD) && !piped.contains(&libc::SIGWINCH));
    }
}
