//! The fast path for exec output, which bypasses the daemon. Frames are written to a pipe that the client reads
//! directly, and their payloads are spliced instead of copied.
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
pub struct Splicer {
    pipe: OwnedFd,
    /// The stream (stdout or stderr) with a frame that cannot be completed because the client's pipe is full.
    blocked: Option<Kind>,
    /// Payload bytes of the current frame that have not been spliced yet.
    remaining: usize,
}

impl Splicer {
    /// Takes ownership of the client's output `pipe`, and writes an empty frame to notify the client that the shim has
    /// accepted the pipes it passed.
    pub fn open(pipe: OwnedFd) -> Result<Self> {
        fcntl_setfl(&pipe, OFlags::NONBLOCK)?;
        let mut splicer = Self { pipe, blocked: None, remaining: 0 };
        splicer.write_header(Kind::Stdout, 0)?;
        Ok(splicer)
    }

    /// Returns the descriptor to poll for writability and the stream to resume, if a frame is blocked.
    pub fn blocked(&self) -> Option<(RawFd, Kind)> {
        self.blocked.map(|kind| (self.pipe.as_raw_fd(), kind))
    }

    /// Splices as much of `source` as possible without blocking. Returns whether the fast path is still usable.
    pub fn forward(&mut self, kind: Kind, source: &OwnedFd) -> bool {
        if self.blocked.is_some_and(|other| other != kind) {
            return true;
        }

        let available = unread_bytes(source);
        if available == 0 {
            // A process in the container may have read the bytes that the frame header announced.
            return self.blocked.is_none();
        }

        match self.advance(kind, source, available) {
            Ok(()) if self.remaining == 0 => self.blocked = None,
            Ok(()) | Err(Errno::AGAIN) => {
                self.blocked = Some(kind);
                for pipe in [&self.pipe, source] {
                    // Without the required privilege, the pipe keeps its size.
                    let _ = fcntl_setpipe_size(pipe, PIPE_SIZE);
                }
            }
            Err(_) => return false,
        }
        true
    }

    fn advance(&mut self, kind: Kind, source: &OwnedFd, available: usize) -> Result<()> {
        if self.remaining == 0 {
            self.write_header(kind, available.min(MAX_PAYLOAD))?;
        }
        self.remaining -= splice(source, None, &self.pipe, None, self.remaining, SpliceFlags::NONBLOCK)?;
        Ok(())
    }

    fn write_header(&mut self, kind: Kind, length: usize) -> Result<()> {
        // A header is smaller than PIPE_BUF, so the write is atomic (pipe(7)).
        write(&self.pipe, &frame::header(kind, length).map_err(|_| Errno::MSGSIZE)?)?;
        self.remaining = length;
        Ok(())
    }
}

/// Returns the number of unread bytes in `pipe`.
pub fn unread_bytes(pipe: &OwnedFd) -> usize {
    ioctl_fionread(pipe).ok().and_then(|count| count.try_into().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write, pipe};

    use super::*;

    fn pipe_containing(bytes: &[u8]) -> OwnedFd {
        let (reader, mut writer) = pipe().unwrap();
        fcntl_setpipe_size(&writer, PIPE_SIZE).unwrap();
        writer.write_all(bytes).unwrap();
        reader.into()
    }

    #[test]
    fn blocked_frame_is_not_interleaved_with_other_stream() {
        let (mut reader, writer) = pipe().unwrap();
        let mut splicer = Splicer::open(writer.into()).unwrap();
        let large = vec![7; 100_000];
        let out = pipe_containing(&large);
        let err = pipe_containing(b"no");

        for waits in [true, false] {
            assert!(splicer.forward(Kind::Stdout, &out));
            assert!(splicer.forward(Kind::Stderr, &err));
            assert_eq!(splicer.blocked().is_some(), waits);
        }

        drop(splicer);
        let mut received = Vec::new();
        let mut expected = Vec::new();
        reader.read_to_end(&mut received).unwrap();
        for (kind, payload) in [(Kind::Stdout, &[][..]), (Kind::Stdout, &large[..]), (Kind::Stderr, &b"no"[..])] {
            frame::encode(kind, payload, &mut expected).unwrap();
        }
        assert!(received == expected);
    }

    #[test]
    fn splicing_stops_if_source_pipe_is_drained_mid_frame() {
        let (_reader, writer) = pipe().unwrap();
        let mut splicer = Splicer::open(writer.into()).unwrap();
        assert!(splicer.forward(Kind::Stdout, &pipe_containing(&vec![7; 100_000])));
        assert!(!splicer.forward(Kind::Stdout, &pipe_containing(b"")));
    }
}
