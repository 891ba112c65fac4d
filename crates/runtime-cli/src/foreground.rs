//! Waits for a process, and meanwhile forwards signals and relays its terminal or its standard streams.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use nix::sys::signal::SigSet;
use nix::sys::signalfd::{SfdFlags, SignalFd};
use oci_spec::runtime::Process;
use runtime::Stdio;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::{Errno, ioctl_fionbio, read, retry_on_intr, write};
use rustix::stdio::{stderr, stdin, stdout};
use rustix::termios::{OptionalActions, Termios, Winsize, tcgetattr, tcgetwinsize, tcsetattr, tcsetwinsize};

use crate::error::{Error, Result};
use crate::process;

/// A pipe that is ready accepts this much without blocking.
const CHUNK_BYTES: usize = 4096;
/// Bounds the copying after an exit, because another process may keep writing. Terminals and pipes buffer less.
const FINAL_STEPS_MAX: usize = 1024;

/// A descriptor and the event to wait for, or `None` if there is nothing to wait for.
type Interest<'a> = Option<(BorrowedFd<'a>, PollFlags)>;

/// Returns the size of the caller's terminal, if it has one.
pub fn terminal_size() -> Option<Winsize> {
    [stdin(), stdout(), stderr()].into_iter().find_map(|stream| tcgetwinsize(stream).ok())
}

/// Returns the standard streams for `process`. In the foreground they are pipes, because the process could reopen and
/// change the caller's files or terminal through `/proc/self/fd`.
pub fn stdio(foreground: Option<&mut Foreground>, process: Option<&Process>) -> Result<Stdio> {
    match foreground.filter(|_| process.and_then(Process::terminal) != Some(true)) {
        Some(foreground) => foreground.relay_pipes().map_err(Error::system("create pipes for the standard streams")),
        None => Ok(Stdio::Inherit),
    }
}

/// The signals and streams of the process in the foreground.
pub struct Foreground {
    signals: SignalFd,
    input: Relay,
    output: Relay,
    errors: Relay,
}

impl Foreground {
    /// Starts to queue signals. Call it before the process exists, so that no signal can orphan that process.
    pub fn catch_signals() -> Result<Self> {
        let all = SigSet::all();
        let flags = SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK;
        let signals = all.thread_block().and_then(|()| SignalFd::with_flags(&all, flags));
        let signals = signals.map_err(Error::system("catch signals"))?;
        Ok(Self { signals, input: Relay::default(), output: Relay::default(), errors: Relay::default() })
    }

    /// Creates the pipes, and returns the ends for the process.
    fn relay_pipes(&mut self) -> io::Result<Stdio> {
        let (child_input, input) = io::pipe()?;
        let (output, child_output) = io::pipe()?;
        let (errors, child_errors) = io::pipe()?;
        for end in [input.as_fd(), output.as_fd(), errors.as_fd()] {
            ioctl_fionbio(end, true)?;
        }

        self.input = Relay::new(stdin(), input.as_fd())?;
        self.output = Relay::new(output.as_fd(), stdout())?;
        self.errors = Relay::new(errors.as_fd(), stderr())?;
        Ok(Stdio::Streams([child_input.into(), child_output.into(), child_errors.into()]))
    }

    fn relay_terminal(&mut self, master: BorrowedFd<'_>) -> io::Result<()> {
        ioctl_fionbio(master, true)?;
        self.input = Relay::new(stdin(), master)?;
        self.output = Relay { reads_terminal: true, ..Relay::new(master, stdout())? };
        Ok(())
    }

    /// Waits for a child and returns its exit code. `terminal` is the master of the child's terminal.
    pub fn wait(mut self, pidfd: &OwnedFd, terminal: Option<OwnedFd>) -> Result<u8> {
        let master = terminal.as_ref().map(AsFd::as_fd);
        if let Some(master) = master {
            self.relay_terminal(master).map_err(Error::system("configure the terminal"))?;
        }

        let _raw_mode = master.and_then(|_| RawMode::enter());

        loop {
            let [has_exited, has_signal, input_is_ready, output_is_ready, errors_are_ready] = wait_for([
                Some((pidfd.as_fd(), PollFlags::IN)),
                Some((self.signals.as_fd(), PollFlags::IN)),
                self.input.interest(),
                self.output.interest(),
                self.errors.interest(),
            ])?;

            if has_exited {
                let code = process::reap(pidfd)?;
                self.output.finish()?;
                self.errors.finish()?;
                return Ok(code);
            }
            if has_signal {
                self.forward(pidfd, master)?;
            }
            if input_is_ready {
                self.input.step();
            }
            if output_is_ready {
                self.output.step();
            }
            if errors_are_ready {
                self.errors.step();
            }
        }
    }

    fn forward(&self, pidfd: &OwnedFd, master: Option<BorrowedFd<'_>>) -> Result<()> {
        while let Some(info) = self.signals.read_signal().map_err(Error::system("read a signal"))? {
            match (info.ssi_signo.cast_signed(), master) {
                // These concern this process's own children and output.
                (libc::SIGCHLD | libc::SIGPIPE, _) => {}
                (libc::SIGWINCH, Some(master)) => {
                    if let Some(size) = terminal_size() {
                        let _ = tcsetwinsize(master, size);
                    }
                }
                (signal, _) => process::signal(pidfd, signal)?,
            }
        }
        Ok(())
    }
}

/// Blocks until an event occurs, and returns which did.
fn wait_for<const N: usize>(interests: [Interest<'_>; N]) -> Result<[bool; N]> {
    let mut fds: Vec<_> = interests.iter().flatten().map(|(fd, event)| PollFd::from_borrowed_fd(*fd, *event)).collect();
    retry_on_intr(|| poll(&mut fds, None)).map_err(Error::system("wait for the process"))?;

    let mut results = fds.iter();
    Ok(interests.map(|interest| interest.is_some() && results.next().is_some_and(|fd| !fd.revents().is_empty())))
}

/// Copies one stream, or one direction of a terminal.
#[derive(Default)]
struct Relay {
    /// The source and the destination, until either ends. Closing a pipe passes that on to the process.
    ends: Option<(OwnedFd, OwnedFd)>,
    pending: Vec<u8>,
    reads_terminal: bool,
}

impl Relay {
    fn new(source: BorrowedFd<'_>, destination: BorrowedFd<'_>) -> io::Result<Self> {
        Ok(Self { ends: Some((source.try_clone_to_owned()?, destination.try_clone_to_owned()?)), ..Self::default() })
    }

    fn interest(&self) -> Interest<'_> {
        let (source, destination) = self.ends.as_ref()?;
        Some(if self.pending.is_empty() {
            (source.as_fd(), PollFlags::IN)
        } else {
            (destination.as_fd(), PollFlags::OUT)
        })
    }

    /// Reads or writes once.
    fn step(&mut self) {
        let Some((source, destination)) = &self.ends else { return };

        if self.pending.is_empty() {
            let mut buffer = [0_u8; CHUNK_BYTES];
            match read(source, &mut buffer) {
                Err(Errno::AGAIN | Errno::INTR) => {}
                Ok(0) | Err(_) => self.ends = None,
                Ok(count) => self.pending.extend_from_slice(&buffer[..count]),
            }
        } else {
            match write(destination, &self.pending) {
                Err(Errno::AGAIN | Errno::INTR) => {}
                // Keep reading, or the writer would block forever.
                Err(_) if self.reads_terminal => self.pending.clear(),
                Err(_) => *self = Self::default(),
                Ok(count) => drop(self.pending.drain(..count)),
            }
        }
    }

    /// Copies what a non-blocking source has buffered.
    fn finish(&mut self) -> Result<()> {
        for _ in 0..FINAL_STEPS_MAX {
            if self.pending.is_empty() {
                self.step();
            }
            if self.pending.is_empty() {
                break;
            }

            wait_for([self.interest()])?;
            self.step();
        }
        Ok(())
    }
}

/// Passes every key of the caller's terminal on, until it is dropped.
struct RawMode(Termios);

impl RawMode {
    /// Returns `None` if standard input is not a terminal.
    fn enter() -> Option<Self> {
        let original = tcgetattr(stdin()).ok()?;
        let mut raw = original.clone();
        raw.make_raw();

        tcsetattr(stdin(), OptionalActions::Now, &raw).ok()?;
        Some(Self(original))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        let _ = tcsetattr(stdin(), OptionalActions::Now, &self.0);
    }
}
