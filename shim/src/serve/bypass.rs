//! The fast path for exec output, which bypasses the daemon. Frames are written to a pipe that the client reads
//! directly, and their payloads are spliced instead of copied (ADR 39).
//!
//! Nothing is buffered here, so the fast path can be dropped at any time, even in the middle of a frame. Unsent data
//! remains in the process's pipes.

use std::os::fd::{AsRawFd, OwnedFd, RawFd};

use model::shim::frame::{self, Kind, MAX_PAYLOAD};
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::io::{Errno, Result, ioctl_fionread, write};
use rustix::pipe::{SpliceFlags, fcntl_setpipe_size, splice};

use super::streams::PIPE_SIZE;

/// Splices framed exec output into the client's pipe.
pub struct Bypass {
    pipe: OwnedFd,
    /// The stream whose frame is blocked because the client's pipe is full.
    waiting: Option<Kind>,
    /// Payload bytes of the current frame that have not been spliced yet.
    owed: usize,
}

impl Bypass {
    /// Takes over `pipe` and writes an empty frame to signal to the client that its pipes are in use.
    pub fn open(pipe: OwnedFd) -> Result<Self> {
        fcntl_setfl(&pipe, OFlags::NONBLOCK)?;
        let mut bypass = Self { pipe, waiting: None, owed: 0 };
        bypass.announce(Kind::Stdout, 0)?;
        Ok(bypass)
    }

    /// Returns the descriptor to poll for writability and the stream to resume, if a frame is blocked.
    pub fn waiting(&self) -> Option<(RawFd, Kind)> {
        self.waiting.map(|kind| (self.pipe.as_raw_fd(), kind))
    }

    /// Splices as much of `source` as possible without blocking. Returns whether the fast path is still usable.
    pub fn pass(&mut self, kind: Kind, source: &OwnedFd) -> bool {
        if self.waiting.is_some_and(|other| other != kind) {
            return true;
        }
        let there = unread(source);
        if there == 0 {
            // A process in the container may have read the bytes that the frame header announced.
            return self.waiting.is_none();
        }
        match self.advance(kind, source, there) {
            Ok(()) if self.owed == 0 => self.waiting = None,
            Ok(()) | Err(Errno::AGAIN) => {
                self.waiting = Some(kind);
                for pipe in [&self.pipe, source] {
                    // Without the required privilege, the pipe keeps its size.
                    let _ = fcntl_setpipe_size(pipe, PIPE_SIZE);
                }
            }
            Err(_) => return false,
        }
        true
    }

    fn advance(&mut self, kind: Kind, source: &OwnedFd, there: usize) -> Result<()> {
        if self.owed == 0 {
            self.announce(kind, there.min(MAX_PAYLOAD))?;
        }
        self.owed -= splice(source, None, &self.pipe, None, self.owed, SpliceFlags::NONBLOCK)?;
        Ok(())
    }

    fn announce(&mut self, kind: Kind, length: usize) -> Result<()> {
        // A header is smaller than PIPE_BUF, so the write is atomic (pipe(7)).
        write(&self.pipe, &frame::header(kind, length).map_err(|_| Errno::MSGSIZE)?)?;
        self.owed = length;
        Ok(())
    }
}

/// Returns the number of unread bytes in `pipe`.
pub fn unread(pipe: &OwnedFd) -> usize {
    ioctl_fionread(pipe).ok().and_then(|count| count.try_into().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write, pipe};

    use super::*;

    fn holding(bytes: &[u8]) -> OwnedFd {
        let (reader, mut writer) = pipe().unwrap();
        fcntl_setpipe_size(&writer, PIPE_SIZE).unwrap();
        writer.write_all(bytes).unwrap();
        reader.into()
    }

    #[test]
    fn a_frame_that_waits_for_room_is_not_broken_into() {
        let (mut reader, writer) = pipe().unwrap();
        let mut bypass = Bypass::open(writer.into()).unwrap();
        let much = vec![7; 100_000];
        let (out, err) = (holding(&much), holding(b"no"));
        for waits in [true, false] {
            assert!(bypass.pass(Kind::Stdout, &out) && bypass.pass(Kind::Stderr, &err));
            assert_eq!(bypass.waiting().is_some(), waits);
        }
        drop(bypass);
        let (mut came, mut due) = (Vec::new(), Vec::new());
        reader.read_to_end(&mut came).unwrap();
        for (kind, payload) in [(Kind::Stdout, &[][..]), (Kind::Stdout, &much[..]), (Kind::Stderr, &b"no"[..])] {
            frame::encode(kind, payload, &mut due).unwrap();
        }
        assert!(came == due);
    }

    #[test]
    fn it_ends_when_what_was_announced_is_gone() {
        let (_reader, writer) = pipe().unwrap();
        let mut bypass = Bypass::open(writer.into()).unwrap();
        assert!(bypass.pass(Kind::Stdout, &holding(&vec![7; 100_000])));
        assert!(!bypass.pass(Kind::Stdout, &holding(b"")));
    }
}
