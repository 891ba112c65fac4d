//! Proxies standard input, output, terminal size and signals between the CLI and a container.

use std::fs::File;
use std::io::Write;
use std::os::fd::AsFd;
use std::os::fd::{BorrowedFd, OwnedFd};

use api::blocking_io;
use api::node::stream_output::Output;
use api::node::{StreamOutput, TerminalSize};
use bytes::Bytes;
use rustix::buffer::spare_capacity;
use rustix::event::PollFlags;
use rustix::fs::{FileType, Stat, fstat};
use rustix::io::read;
use tokio::io::AsyncReadExt;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tonic::Streaming;

use crate::docker_config::DockerConfig;
use crate::error::{Error, Result};
use crate::logging::journal;
use crate::opts::detach_keys::{self, DetachKeys};
use crate::output::terminal::{self, InputMode};
use crate::platform::{self, PipeOutput};

/// A message from the CLI to the container.
#[derive(Debug)]
pub enum Input {
    /// Data from standard input.
    Stdin(Bytes),
    /// Standard input has reached end of file.
    CloseStdin,
    /// The terminal was resized.
    Resize(TerminalSize),
    /// The Linux number of a signal that the CLI received.
    Signal(i32),
}

/// Options for attaching to a container.
#[derive(Debug, Clone)]
pub struct AttachOptions {
    /// Whether to forward standard input.
    pub stdin: bool,
    /// Whether to print standard output.
    pub stdout: bool,
    /// Whether to print standard error.
    pub stderr: bool,
    /// Whether the container has a TTY. If so, the terminal is put into raw mode and resizes are forwarded.
    pub tty: bool,
    /// Whether to forward signals.
    pub signals: bool,
    /// The key sequence that detaches from the container.
    pub detach: Option<DetachKeys>,
}

impl Default for AttachOptions {
    fn default() -> Self {
        Self { stdin: false, stdout: true, stderr: true, tty: false, signals: true, detach: None }
    }
}

/// The way in which an attach session ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttachEnd {
    /// The process exited with this code.
    Exited(i32),
    /// The output ended without an exit code. The caller has to query the exit code separately.
    OutputEnded,
    /// The user typed the detach key sequence.
    Detached,
}

/// The number of SIGINTs or SIGTERMs after which the CLI exits even though the container's process is still running.
/// Same as in Docker.
const FORCE_EXIT_SIGNALS: u8 = 3;

/// Maximum size of one standard input message, in bytes.
const CHUNK: usize = 256 * 1024;

/// The capacity to request for an output pipe, in bytes. This is the maximum for an unprivileged process (pipe(7)). A
/// large pipe helps because input is not forwarded while a write to a full pipe blocks.
const PIPE_SIZE: usize = 1 << 20;

/// Copies the container's output to standard output and standard error until the output ends, and sends input to
/// `inputs` in the meantime. If `pipes` is given, input and output go through those pipes and bypass the daemon.
pub async fn attach<T: From<Input> + Send + 'static>(
    connect: impl Future<Output = Result<Streaming<StreamOutput>>>,
    inputs: mpsc::Sender<T>,
    pipes: Option<(OwnedFd, PipeOutput)>,
    options: AttachOptions,
) -> Result<AttachEnd> {
    // `connect` may start the container, so signals must be caught before it runs.
    let (request, mut requests) = mpsc::channel::<()>(FORCE_EXIT_SIGNALS.into());
    let _signals = options.signals.then(|| forward_signals(&inputs, &request, options.tty));
    let forced = async {
        for _ in 0..FORCE_EXIT_SIGNALS {
            requests.recv().await;
        }
    };

    tokio::select! {
        end = async { copy_streams(connect.await?, inputs, pipes, options).await } => end,
        () = forced => {
            eprintln!("\ngot {FORCE_EXIT_SIGNALS} SIGTERM/SIGINTs, forcefully exiting; the process in the container is still running");
            Err(Error::Exit(1))
        }
    }
}

async fn copy_streams<T: From<Input> + Send + 'static>(
    outputs: Streaming<StreamOutput>,
    inputs: mpsc::Sender<T>,
    pipes: Option<(OwnedFd, PipeOutput)>,
    options: AttachOptions,
) -> Result<AttachEnd> {
    let _raw =
        if options.tty && options.stdin && terminal::stdin_is_terminal() { Some(InputMode::raw()?) } else { None };
    // If message buffers were returned to the kernel, every page of the next message would cause a page fault.
    platform::retain_only_below(16 << 20);
    let (detach, mut detached) = mpsc::channel::<()>(1);
    let mut feeders = Vec::new();
    let (input, first) = pipes.unzip();

    if let Some(pipe) = input.filter(|_| options.stdin) {
        forward_stdin_to_pipe(inputs.downgrade(), pipe.into());
    } else if options.stdin {
        forward_stdin(inputs.downgrade(), options.detach.filter(|_| options.tty).zip(Some(detach.clone())));
    }

    if options.tty {
        feeders.push(tokio::spawn(forward_resizes(inputs.clone())));
    }

    let shown = Sink::open(options.stdout, options.stderr)?.copy_from(first, outputs);
    // Keep the sender alive, so that the container's input is only closed when `forward_stdin` closes it.
    let _inputs = inputs;
    let end = tokio::select! {
        end = shown => end?,
        Some(()) = detached.recv() => AttachEnd::Detached,
    };
    for feeder in feeders {
        feeder.abort();
    }
    Ok(end)
}

/// The files that receive the container's output. Writes are unbuffered, because a buffer would copy all data.
struct Sink {
    stdout: Option<File>,
    stderr: Option<File>,
}

impl Sink {
    fn open(stdout: bool, stderr: bool) -> Result<Self> {
        let error = |source| Error::Terminal { action: "open the output", source };
        let file = |fd: BorrowedFd<'_>| -> Result<File> {
            let file = fd.try_clone_to_owned().map(File::from).map_err(error)?;
            platform::grow_pipe(&file, PIPE_SIZE);
            Ok(file)
        };

        Ok(Self {
            stdout: stdout.then(|| file(std::io::stdout().as_fd())).transpose()?,
            stderr: stderr.then(|| file(std::io::stderr().as_fd())).transpose()?,
        })
    }

    async fn copy_from(self, first: Option<PipeOutput>, mut rest: Streaming<StreamOutput>) -> Result<AttachEnd> {
        let error = |source| Error::Terminal { action: "write the container's output", source };
        let stdout = self.stdout.as_ref();
        let stderr = self.stderr.as_ref();
        let write = |file: Option<&File>, bytes: &[u8]| file.map_or(Ok(()), |file| blocking_io::write_all(file, bytes));
        if let Some(first) = first {
            first.copy_to(stdout, stderr).await.map_err(error)?;
        }

        while let Some(message) = rest.message().await.map_err(stream_error)? {
            match message.output {
                Some(Output::Stdout(bytes)) => write(stdout, &bytes).map_err(error)?,
                Some(Output::Stderr(bytes)) => write(stderr, &bytes).map_err(error)?,
                Some(Output::ExitCode(code)) => return Ok(AttachEnd::Exited(code)),
                Some(Output::Started(_) | Output::Pid(_)) | None => {}
            }
        }
        Ok(AttachEnd::OutputEnded)
    }
}

/// Returns whether a session may continue after a gap in its streams. A gap would corrupt input or piped data.
pub fn can_resume(options: &AttachOptions) -> bool {
    (!options.stdin || stdin_is_null()) && (!options.stdout || stdout_tolerates_gaps())
}

/// Returns whether standard input is `/dev/null`, as it is in a systemd unit.
fn stdin_is_null() -> bool {
    let null = rustix::fs::stat("/dev/null");
    fstat(std::io::stdin()).is_ok_and(|stdin| null.is_ok_and(|null| null.st_rdev == stdin.st_rdev))
}

/// Returns whether standard output is the journal, a unit's log file or a character device, such as a terminal. Other
/// sockets do not count, because some programs use them as pipes.
fn stdout_tolerates_gaps() -> bool {
    journal::is_stream(std::io::stdout())
        || is_unit_log(std::env::var("SYSTEMD_EXEC_PID").ok().as_deref(), std::io::stdout(), std::io::stderr())
        || fstat(std::io::stdout()).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::CharacterDevice)
}

/// Returns whether systemd started this process, with both outputs in one regular file. Such a file is a log, where the
/// message about the lost connection marks the gap. A script's commands inherit `exec_pid`, but have other PIDs.
fn is_unit_log(exec_pid: Option<&str>, stdout: impl AsFd, stderr: impl AsFd) -> bool {
    let (Ok(output), Ok(errors)) = (fstat(stdout), fstat(stderr)) else { return false };
    let identity = |stat: &Stat| (stat.st_dev, stat.st_ino);
    exec_pid.and_then(|pid| pid.parse::<u32>().ok()) == Some(std::process::id())
        && FileType::from_raw_mode(output.st_mode) == FileType::RegularFile
        && identity(&output) == identity(&errors)
}

fn stream_error(status: tonic::Status) -> Error {
    if api::client::retry::is_transient(&status) {
        Error::StreamLost(api::client::status_message(&status))
    } else {
        status.into()
    }
}

/// Forwards standard input while the session is attached. Uses a dedicated thread, because a blocking terminal read
/// cannot be cancelled and must not delay the runtime's shutdown.
fn forward_stdin<T: From<Input> + Send + 'static>(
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

/// Like [`forward_stdin`], but writes directly to the process's stdin pipe. It copies the data instead of using
/// splice(2): if standard input is a file, splicing would share its pages, and the process would see later writes to
/// that file.
fn forward_stdin_to_pipe<T: Send + 'static>(attached: mpsc::WeakSender<T>, mut pipe: File) {
    std::thread::spawn(move || {
        let Ok(stdin) = std::io::stdin().as_fd().try_clone_to_owned().map(File::from) else { return };
        while let Some(chunk) = read_some(&stdin).filter(|_| attached.strong_count() > 0) {
            if chunk.len() >= CHUNK / 4 {
                platform::grow_pipe(&pipe, CHUNK);
            }
            // Ignore write errors and keep reading, so that the program that feeds standard input does not block.
            let _ = pipe.write_all(&chunk);
        }
    });
}

/// Reads the available data, up to [`CHUNK`] bytes. Returns `None` at end of file or on error.
fn read_some(file: &File) -> Option<Bytes> {
    // The buffer is not zeroed, because that would cost as much as the read.
    let mut buffer = Vec::with_capacity(CHUNK);
    blocking_io::retry_until_ready(file, PollFlags::IN, || read(file, spare_capacity(&mut buffer)))
        .ok()
        .filter(|length| *length > 0)?;
    // Do not hold on to a large buffer for a small read such as a keystroke.
    if buffer.len() < CHUNK / 4 {
        buffer.shrink_to_fit();
    }
    Some(buffer.into())
}

async fn forward_resizes<T: From<Input>>(inputs: mpsc::Sender<T>) {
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

/// Signals that are not forwarded, because they concern only the CLI's own faults, limits, children, pipes and
/// terminal. Docker forwards SIGWINCH, which makes some servers exit.
const LOCAL_SIGNALS: [i32; 14] = [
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

/// Returns the signals to forward. The caller skips those that cannot be caught. With a TTY, SIGHUP is excluded,
/// because closing the terminal should only detach from the container.
fn forwarded_signals(tty: bool) -> impl Iterator<Item = (i32, i32)> {
    platform::signals().filter(move |(number, _)| !LOCAL_SIGNALS.contains(number) && (!tty || *number != libc::SIGHUP))
}

/// Forwards signals until the returned set is dropped. Each SIGINT or SIGTERM is also reported on `request`.
fn forward_signals<T: From<Input> + Send + 'static>(
    inputs: &mpsc::Sender<T>,
    request: &mpsc::Sender<()>,
    tty: bool,
) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    for (number, on_linux) in forwarded_signals(tty) {
        let Ok(mut signals) = signal(SignalKind::from_raw(number)) else { continue };
        let inputs = inputs.clone();
        let request = request.clone();
        tasks.spawn(async move {
            while signals.recv().await.is_some() {
                if [libc::SIGINT, libc::SIGTERM].contains(&number) {
                    // If the channel is full, it already holds enough signals to force an exit.
                    let _ = request.try_send(());
                }
                if inputs.send(Input::Signal(on_linux).into()).await.is_err() {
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

/// Reads the next chunk of an upload from a file or standard input. Returns `None` at end of file.
pub async fn read_chunk(
    mut reader: &mut (dyn tokio::io::AsyncRead + Unpin + Send),
) -> std::io::Result<Option<Vec<u8>>> {
    let mut chunk = Vec::with_capacity(256 * 1024);
    let length = (&mut reader).read_buf(&mut chunk).await?;
    Ok((length > 0).then_some(chunk))
}

/// Returns the detach key sequence. `flag` takes precedence, then Docker's configuration file, then Docker's default.
pub fn detach_keys(flag: Option<&str>) -> Result<DetachKeys> {
    let configured = || DockerConfig::read().detach_keys.as_deref().filter(|keys| !keys.is_empty());
    let text = flag.or_else(configured).unwrap_or(detach_keys::DEFAULT);
    DetachKeys::parse(text).map_err(|error| Error::Flag {
        flag: "--detach-keys",
        value: text.into(),
        reason: error.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_log_is_one_regular_file_of_the_unit_process() {
        let pid = std::process::id().to_string();
        let log = tempfile::tempfile().unwrap();
        let (_reader, pipe) = rustix::pipe::pipe().unwrap();

        assert!(is_unit_log(Some(&pid), &log, log.try_clone().unwrap()));
        assert!(!is_unit_log(None, &log, &log));
        assert!(!is_unit_log(Some("0"), &log, &log));
        assert!(!is_unit_log(Some(&pid), &log, tempfile::tempfile().unwrap()));
        assert!(!is_unit_log(Some(&pid), &pipe, &pipe));
    }

    #[test]
    fn only_external_signals_are_forwarded() {
        let [piped, shown] =
            [false, true].map(|tty| forwarded_signals(tty).map(|(number, _)| number).collect::<Vec<_>>());
        for number in [libc::SIGINT, libc::SIGTERM, libc::SIGUSR1, libc::SIGALRM, libc::SIGRTMIN() + 3] {
            assert!(piped.contains(&number), "{number}");
            assert!(shown.contains(&number), "{number}");
        }
        assert!(piped.contains(&libc::SIGHUP));
        assert!(!shown.contains(&libc::SIGHUP));
        assert!(!piped.contains(&libc::SIGCHLD));
        assert!(!piped.contains(&libc::SIGWINCH));
    }
}
