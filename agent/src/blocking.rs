//! Reading and writing that waits, also where whoever shares a pipe or a terminal has made it non-blocking for all (open(2)).

use std::fs::File;
use std::io;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::{Errno, retry_on_intr};

/// Reads or writes, and waits until that can be done.
///
/// # Errors
/// Those of `attempt`, but for EAGAIN and EINTR.
pub fn transfer<T>(file: &File, ready: PollFlags, mut attempt: impl FnMut() -> Result<T, Errno>) -> io::Result<T> {
    loop {
        match attempt() {
            Err(Errno::INTR) => {}
            Err(Errno::AGAIN) => drop(retry_on_intr(|| poll(&mut [PollFd::new(file, ready)], None))?),
            done => return Ok(done?),
        }
    }
}

/// Writes all of it, by [`transfer`].
///
/// # Errors
/// Those of write(2).
pub fn write_all(file: &File, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match transfer(file, PollFlags::OUT, || rustix::io::write(file, bytes))? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            count => bytes = &bytes[count..],
        }
    }
    Ok(())
}
