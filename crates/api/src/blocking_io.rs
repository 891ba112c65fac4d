//! Blocking reads and writes that also work if another process has set `O_NONBLOCK` on a shared pipe or terminal
//! (open(2)).

use std::fs::File;
use std::io;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::{Errno, retry_on_intr};

/// Runs the read or write in `attempt`, polling `file` until the operation no longer blocks.
///
/// # Errors
/// Returns any error from `attempt` other than `EAGAIN` and `EINTR`.
pub fn retry_until_ready<T>(
    file: &File,
    ready: PollFlags,
    mut attempt: impl FnMut() -> Result<T, Errno>,
) -> io::Result<T> {
    loop {
        match attempt() {
            Err(Errno::INTR) => {}
            Err(Errno::AGAIN) => wait(file, ready)?,
            done => return Ok(done?),
        }
    }
}

fn wait(file: &File, ready: PollFlags) -> io::Result<()> {
    let mut files = [PollFd::new(file, ready)];
    retry_on_intr(|| poll(&mut files, None))?;

    // macOS cannot poll `/dev/tty`, and returns immediately.
    if files[0].revents().contains(PollFlags::NVAL) {
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

/// Writes all of `bytes` to `file`, blocking even if the file is non-blocking.
///
/// # Errors
/// Returns the errors of write(2).
pub fn write_all(file: &File, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match retry_until_ready(file, PollFlags::OUT, || rustix::io::write(file, bytes))? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            count => bytes = &bytes[count..],
        }
    }
    Ok(())
}
