//! The renderer that owns the terminal. No other module moves the cursor.
//!
//! The screen has permanent lines and, below them, a live region with the rows of every open [`View`]. Text is printed
//! by erasing the region, writing the text and drawing the region again.

mod region;
mod row;
#[cfg(test)]
mod tests;

use std::io::{self, IsTerminal, Write};
use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{FileType, fstat};

use super::safe::SafeText;
use super::{mode, terminal};
use region::{Region, Window};
pub use row::{MARK_WIDTH, Mark, Priority, Row, fill, visible_text, width, wrap, wrap_words};

/// The time between two frames.
const FRAME_INTERVAL: Duration = Duration::from_millis(100);

/// Created by the first view, so that other commands and the daemon write without its lock.
static SCREEN: OnceLock<Mutex<Screen>> = OnceLock::new();

/// Whether standard output is a pipe that has received text. Its reader, such as `tee`, may print to the terminal at
/// any time, and a redraw would erase those lines.
static IS_SHARED: AtomicBool = AtomicBool::new(false);

/// Whether the process was suspended since the last frame. The shell has then printed below the region.
static WAS_SUSPENDED: AtomicBool = AtomicBool::new(false);

static STDOUT_IS_PIPE: LazyLock<bool> = LazyLock::new(|| {
    let kind = fstat(Stream::Stdout.fd()).map(|stat| FileType::from_raw_mode(stat.st_mode));
    matches!(kind, Ok(FileType::Fifo | FileType::Socket))
});

/// A standard output stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stream {
    Stdout,
    Stderr,
}

impl Stream {
    /// Returns whether rows can be redrawn in place on this stream.
    pub fn can_redraw(self) -> bool {
        self.fd().is_terminal() && !terminal::is_dumb() && !self.has_other_writers()
    }

    fn has_other_writers(self) -> bool {
        IS_SHARED.load(Ordering::Relaxed) || terminal::is_in_background(self.fd())
    }

    fn fd(self) -> BorrowedFd<'static> {
        match self {
            Self::Stdout => rustix::stdio::stdout(),
            Self::Stderr => rustix::stdio::stderr(),
        }
    }

    fn window(self) -> Window {
        // A serial line or a new pseudo-terminal reports a size of zero.
        let size = rustix::termios::tcgetwinsize(self.fd()).ok().filter(|size| size.ws_row > 0 && size.ws_col > 0);
        Window {
            rows: size.map_or(24, |size| usize::from(size.ws_row)),
            columns: size.map_or(80, |size| usize::from(size.ws_col)),
            is_coloured: mode::is_coloured(true),
        }
    }

    fn send(self, bytes: &[u8]) -> io::Result<()> {
        if self == Self::Stderr {
            return io::stderr().lock().write_all(bytes);
        }

        let mut stdout = io::stdout().lock();
        stdout.write_all(bytes).and_then(|()| stdout.flush())
    }
}

/// State that is shown in the live region.
pub trait View: Send + 'static {
    /// Returns the current rows, for a line of `columns` cells. Must not print.
    fn rows(&self, columns: usize) -> Vec<Row>;

    /// Returns whether the last rows become permanent when the view is closed.
    fn is_kept(&self) -> bool {
        true
    }
}

/// An open view. Dropping it closes the view.
#[derive(Debug)]
pub struct Live<V: View>(Arc<Mutex<V>>);

impl<V: View> Live<V> {
    /// Shows `view` above the other open views.
    pub fn open(stream: Stream, view: V) -> Self {
        let view = Arc::new(Mutex::new(view));
        let shared: Arc<Mutex<dyn View>> = view.clone();
        let screen = SCREEN.get_or_init(|| {
            terminal::catch_unhandled(libc::SIGCONT, on_continue);
            Mutex::new(Screen { stream, views: Vec::new(), region: Region::default() })
        });
        screen.lock().open(stream, shared);

        // A thread keeps drawing while the runtime is busy. If it cannot start, the last frame still appears.
        let open = Arc::downgrade(&view);
        let _ = std::thread::Builder::new().spawn(move || {
            while open.strong_count() > 0 {
                std::thread::sleep(FRAME_INTERVAL);
                if let Some(mut screen) = lock() {
                    screen.draw();
                }
            }
        });
        Self(view)
    }

    /// Changes the view for the next frame. `change` must not print.
    pub fn update(&self, change: impl FnOnce(&mut V)) {
        let mut view = self.0.lock();
        change(&mut view);
    }
}

impl<V: View> Drop for Live<V> {
    fn drop(&mut self) {
        let shared: Arc<Mutex<dyn View>> = self.0.clone();
        if let Some(mut screen) = lock() {
            screen.close(&shared);
        }
    }
}

extern "C" fn on_continue(_: libc::c_int) {
    WAS_SUSPENDED.store(true, Ordering::Relaxed);
}

struct Screen {
    /// The stream that the region is drawn on.
    stream: Stream,
    views: Vec<Arc<Mutex<dyn View>>>,
    region: Region,
}

impl Screen {
    fn open(&mut self, stream: Stream, view: Arc<Mutex<dyn View>>) {
        if self.views.is_empty() {
            self.stream = stream;
        }
        self.views.insert(0, view);
    }

    fn close(&mut self, view: &Arc<Mutex<dyn View>>) {
        self.views.retain(|other| !Arc::ptr_eq(other, view));

        let window = self.stream.window();
        let view = view.lock();
        let rows = if view.is_kept() { view.rows(window.width()) } else { Vec::new() };
        self.apply(|region| region.keep(&rows, window));
        self.draw();
    }

    fn draw(&mut self) {
        if self.views.is_empty() || self.stream.has_other_writers() {
            return;
        }

        let window = self.stream.window();
        let rows: Vec<Row> = self.views.iter().flat_map(|view| view.lock().rows(window.width())).collect();
        self.apply(|region| region.draw(rows, window));
    }

    fn print(&mut self, stream: Stream, bytes: &[u8]) -> io::Result<()> {
        self.apply(Region::erase);
        let written = stream.send(bytes);
        if stream == self.stream || stream.fd().is_terminal() {
            self.region.note_printed(bytes);
        }

        self.draw();
        written
    }

    /// Sends the output of `change`. Errors are ignored, so that a closed terminal does not fail the command.
    fn apply(&mut self, change: impl FnOnce(&mut Region) -> String) {
        if WAS_SUSPENDED.swap(false, Ordering::Relaxed) {
            self.region.abandon();
        }
        let _ = self.stream.send(change(&mut self.region).as_bytes());
    }
}

/// Locks the screen, if there is one. A panic ends all drawing, because its thread may hold the lock of a view.
fn lock() -> Option<MutexGuard<'static, Screen>> {
    let screen = SCREEN.get()?;
    if !std::thread::panicking() {
        return Some(screen.lock());
    }

    let mut screen = screen.try_lock_for(FRAME_INTERVAL)?;
    screen.views.clear();
    screen.region.abandon();
    None
}

/// Prints `bytes` above the live region, without escaping them. After an incomplete line, such as a prompt, the region
/// stays hidden until the line ends.
pub fn write_raw(stream: Stream, bytes: &[u8]) -> io::Result<()> {
    if stream == Stream::Stdout && !bytes.is_empty() && *STDOUT_IS_PIPE {
        IS_SHARED.store(true, Ordering::Relaxed);
    }

    match lock() {
        Some(mut screen) => screen.print(stream, bytes),
        None => stream.send(bytes),
    }
}

/// Records that the user has ended the line of a prompt.
pub fn end_prompt() {
    if let Some(mut screen) = lock() {
        screen.region.note_printed(b"\n");
    }
}

/// Returns the number of cells that a row can use on standard error.
pub fn columns() -> usize {
    Stream::Stderr.window().width()
}

/// Breaks the sentences in `text` between words, if standard error is a terminal.
pub fn wrap_sentences(text: &str) -> String {
    if terminal::stderr_is_terminal() {
        row::wrap_sentences(text, Stream::Stderr.window().columns)
    } else {
        text.into()
    }
}

/// Returns whether all of `text` stays visible above the next prompt, or standard error is not a terminal.
pub fn fits(text: &str) -> bool {
    let window = Stream::Stderr.window();
    let rows: usize = wrap_sentences(text).lines().map(|line| width(line).div_ceil(window.columns).max(1)).sum();
    rows < window.rows || !terminal::stderr_is_terminal()
}

/// Prints a permanent row to standard error, at its full length.
pub fn print_row(row: &Row) {
    row.render(usize::MAX, mode::is_coloured(true)).push("\n").eprint();
}

/// Returns `text` wrapped in sequences that draw it from the top of the screen and clear the rest of the screen.
pub fn full_screen(text: &SafeText) -> SafeText {
    SafeText::trusted(format!("\x1b[H{}\x1b[J", text.to_string().replace('\n', "\x1b[K\n")))
}

/// Standard error as a writer that uses [`write_raw`].
pub struct RawStderr;

impl Write for RawStderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        write_raw(Stream::Stderr, bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl SafeText {
    /// Writes the text to standard output and flushes it.
    pub fn print(&self) -> io::Result<()> {
        write_raw(Stream::Stdout, self.as_str().as_bytes())
    }

    /// Writes the text to standard error. Errors are ignored, so that a closed pipe does not fail the command.
    pub fn eprint(&self) {
        let _ = write_raw(Stream::Stderr, self.as_str().as_bytes());
    }
}
