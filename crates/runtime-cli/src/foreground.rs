//! Waits for a process, and meanwhile forwards signals and relays its terminal.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use nix::sys::signal::SigSet;
use nix::sys::signalfd::{SfdFlags, SignalFd};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::{Errno, ioctl_fionbio, read, retry_on_intr, write};
use rustix::stdio::{stderr, stdin, stdout};
use rustix::termios::{OptionalActions, Termios, Winsize, tcgetattr, tcgetwinsize, tcsetattr, tcsetwinsize};

use crate::error::{Error, Result};
use crate::process;

/// A pipe that is ready accepts this much without blocking.
const CHUNK_BYTES: usize = 4096;
/// Bounds the copying after an exit, because another process may keep writing. A terminal buffers far less.
const FINAL_STEPS_MAX: usize = 1024;

/// A descriptor and the event to wait for, or `None` if there is nothing to wait for.
type Interest<'a> = Option<(BorrowedFd<'a>, PollFlags)>;

/// Returns the size of the caller's terminal, if it has one.
pub fn terminal_size() -> Option<Winsize> {
    [stdin(), stdout(), stderr()].into_iter().find_map(|stream| tcgetwinsize(stream).ok())
}

/// The signals that are meant for the process in the foreground.
pub struct Foreground(SignalFd);

impl Foreground {
    /// Starts to queue signals. Call it before the process exists, so that no signal can orphan that process.
    pub fn catch_signals() -> Result<Self> {
        let all = SigSet::all();
        let flags = SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK;
        let signals = all.thread_block().and_then(|()| SignalFd::with_flags(&all, flags));
        signals.map(Self).map_err(Error::system("catch signals"))
    }

    /// Waits for a child and returns its exit code. `terminal` is the master of the child's terminal.
    pub fn wait(&self, pidfd: &OwnedFd, terminal: Option<OwnedFd>) -> Result<u8> {
        let master = terminal.as_ref().map(AsFd::as_fd);
        if let Some(master) = master {
            ioctl_fionbio(master, true).map_err(Error::system("configure the terminal"))?;
        }

        let _raw_mode = master.and_then(|_| RawMode::enter());
        let mut input = Relay { ends: master.map(|master| (stdin(), master)), pending: Vec::new() };
        let mut output = Relay { ends: master.map(|master| (master, stdout())), pending: Vec::new() };

        loop {
            let [has_exited, has_signal, input_is_ready, output_is_ready] = wait_for([
                Some((pidfd.as_fd(), PollFlags::IN)),
                Some((self.0.as_fd(), PollFlags::IN)),
                input.interest(),
                output.interest(),
            ])?;

            if has_exited {
                let code = process::reap(pidfd)?;
                output.finish()?;
                return Ok(code);
            }
            if has_signal {
                self.forward(pidfd, master)?;
            }
            if input_is_ready {
                input.step();
            }
            if output_is_ready {
                output.step();
            }
        }
    }

    fn forward(&self, pidfd: &OwnedFd, master: Option<BorrowedFd<'_>>) -> Result<()> {
        while let Some(info) = self.0.read_signal().map_err(Error::system("read a signal"))? {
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

/// Copies one direction of a terminal.
struct Relay<'a> {
    /// The source and the destination, until the source ends.
    ends: Option<(BorrowedFd<'a>, BorrowedFd<'a>)>,
    pending: Vec<u8>,
}

impl Relay<'_> {
    fn interest(&self) -> Interest<'_> {
        let (source, destination) = self.ends?;
        Some(if self.pending.is_empty() { (source, PollFlags::IN) } else { (destination, PollFlags::OUT) })
    }

    /// Reads or writes once.
    fn step(&mut self) {
        let Some((source, destination)) = self.ends else { return };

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
                Err(_) => self.pending.clear(),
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
