//! Terminal handling for the CLI: TTY detection, size, raw mode and single keys.

use std::io::IsTerminal;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use libc::c_int;
use rustix::stdio::stdin;
use rustix::termios::{self, LocalModes, OptionalActions, Termios};

use crate::error::{Error, Result};

/// The signals that are commonly sent to a process, and that end it by default.
const FATAL_SIGNALS: [c_int; 7] =
    [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT, libc::SIGTERM, libc::SIGALRM, libc::SIGUSR1, libc::SIGUSR2];

/// How often [`Keys`] checks for input.
const KEY_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The settings of standard input before the first [`InputMode`].
static ORIGINAL_MODE: OnceLock<Termios> = OnceLock::new();

static IS_MODE_CHANGED: AtomicBool = AtomicBool::new(false);

/// Returns whether standard input is a terminal.
pub fn stdin_is_terminal() -> bool {
    std::io::stdin().is_terminal()
}

/// Returns whether standard output is a terminal.
pub fn stdout_is_terminal() -> bool {
    std::io::stdout().is_terminal()
}

/// Returns whether standard error, which receives progress output, is a terminal.
pub fn stderr_is_terminal() -> bool {
    std::io::stderr().is_terminal()
}

/// Returns whether the terminal declares that it understands no escape sequences.
pub fn is_dumb() -> bool {
    std::env::var_os("TERM").is_some_and(|name| name == "dumb")
}

/// Returns whether `terminal` controls this process and has another process group in the foreground.
pub fn is_in_background(terminal: BorrowedFd<'_>) -> bool {
    // SAFETY: Neither call accesses memory. rustix cannot return the 0 of a group in another PID namespace.
    let (foreground, own) = unsafe { (libc::tcgetpgrp(terminal.as_raw_fd()), libc::getpgrp()) };
    foreground >= 0 && foreground != own
}

/// Returns the rows and columns of the terminal, if there is one.
pub fn size() -> Option<api::node::TerminalSize> {
    let size = termios::tcgetwinsize(std::io::stdout()).or_else(|_| termios::tcgetwinsize(std::io::stdin())).ok()?;
    Some(api::node::TerminalSize { rows: size.ws_row.into(), columns: size.ws_col.into() })
}

/// Fails if standard input is not a terminal. Attaching to a container's TTY requires a terminal.
pub fn require_tty() -> Result<()> {
    if stdin_is_terminal() {
        return Ok(());
    }
    // The message starts with Docker's wording, because users search for it.
    let reason = "the input device is not a TTY: omit -t, or run the command in a terminal";
    Err(Error::Terminal { action: "attach to the container's terminal", source: std::io::Error::other(reason) })
}

/// A guard that keeps the terminal in a changed mode. Dropping it restores the previous settings, and so does a panic
/// or a fatal signal. A command that handles such a signal itself must start to do so before it creates the guard.
#[derive(Debug)]
pub struct InputMode {
    /// The signals whose default action the guard has replaced.
    caught: Vec<c_int>,
}

impl InputMode {
    /// Puts standard input into raw mode (cfmakeraw(3)).
    pub fn raw() -> Result<Self> {
        Self::enter("set the terminal's mode", Termios::make_raw)
    }

    /// Disables echo on standard input (termios(3)).
    pub fn hidden() -> Result<Self> {
        Self::enter("disable terminal echo", |mode| mode.local_modes.remove(LocalModes::ECHO))
    }

    /// Delivers each key immediately, without echo. Ctrl-Z restores the previous settings.
    fn keys() -> Result<Self> {
        let mut guard =
            Self::enter("read keys", |mode| mode.local_modes.remove(LocalModes::ECHO | LocalModes::ICANON))?;
        guard.restore_on(&[libc::SIGTSTP]);
        Ok(guard)
    }

    fn enter(action: &'static str, change: fn(&mut Termios)) -> Result<Self> {
        let error = |error: rustix::io::Errno| Error::Terminal { action, source: error.into() };
        let mut mode = termios::tcgetattr(stdin()).map_err(error)?;
        ORIGINAL_MODE.get_or_init(|| mode.clone());

        let mut guard = Self { caught: Vec::new() };
        guard.restore_on(&FATAL_SIGNALS);
        IS_MODE_CHANGED.store(true, Ordering::SeqCst);

        change(&mut mode);
        termios::tcsetattr(stdin(), OptionalActions::Drain, &mode).map_err(error)?;
        Ok(guard)
    }

    fn restore_on(&mut self, signals: &[c_int]) {
        self.caught.extend(signals.iter().copied().filter(|signal| catch_unhandled(*signal, restore_and_raise)));
    }
}

impl Drop for InputMode {
    fn drop(&mut self) {
        restore_input();
        for signal in &self.caught {
            // SAFETY: The default action is valid for every signal.
            unsafe { libc::signal(*signal, libc::SIG_DFL) };
        }
    }
}

/// Undoes the current [`InputMode`], if there is one. Async-signal-safe.
pub fn restore_input() {
    // In the background, the settings belong to another job, and changing them would stop this process.
    if IS_MODE_CHANGED.swap(false, Ordering::SeqCst)
        && !is_in_background(stdin())
        && let Some(original) = ORIGINAL_MODE.get()
    {
        let _ = termios::tcsetattr(stdin(), OptionalActions::Now, original);
    }
}

extern "C" fn restore_and_raise(signal: c_int) {
    restore_input();
    // SAFETY: Both calls are async-signal-safe.
    unsafe {
        libc::signal(signal, libc::SIG_DFL);
        libc::raise(signal);
    }
}

/// Installs `handler`, which must be async-signal-safe, if `signal` has its default action. Returns whether it did.
pub(super) fn catch_unhandled(signal: c_int, handler: extern "C" fn(c_int)) -> bool {
    // SAFETY: All zeros are a valid `sigaction`, and the handler has the signature that signal(2) requires.
    unsafe {
        let mut current: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal, std::ptr::null(), &raw mut current) == 0
            && current.sa_sigaction == libc::SIG_DFL
            && libc::signal(signal, handler as *const () as usize) != libc::SIG_ERR
    }
}

/// Reads single keys while the process is in the foreground.
///
/// It polls, because a blocked read would stop a job that was moved to the background, and take input from prompts.
#[derive(Debug)]
pub struct Keys {
    mode: Option<InputMode>,
}

impl Keys {
    /// Changes the terminal's mode until the result is dropped.
    pub fn open() -> Self {
        Self { mode: InputMode::keys().ok() }
    }

    /// Waits for the next byte of input. Cancelling the wait loses nothing.
    pub async fn read(&mut self) -> u8 {
        loop {
            if let Some(key) = self.try_read() {
                return key;
            }
            tokio::time::sleep(KEY_POLL_INTERVAL).await;
        }
    }

    fn try_read(&mut self) -> Option<u8> {
        if is_in_background(stdin()) {
            return None;
        }

        // A suspension or a prompt has restored the settings.
        if termios::tcgetattr(stdin()).ok()?.local_modes.contains(LocalModes::ICANON) {
            drop(self.mode.take());
            self.mode = InputMode::keys().ok();
        }

        let mut key = [0_u8];
        let has_key = rustix::io::ioctl_fionread(stdin()).ok()? > 0 && rustix::io::read(stdin(), &mut key).ok()? == 1;
        has_key.then_some(key[0])
    }
}
