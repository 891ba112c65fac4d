//! Output of an exec that goes past the daemon: frames in a pipe that the client reads, whose payloads are moved and not copied (ADR 39).
//!
//! Nothing is kept here. So a bypass may be dropped at any moment, also within a frame: what has not gone is still in the process's pipes.

use std::os::fd::{AsRawFd, OwnedFd, RawFd};

use model::shim::frame::{self, Kind, MAX_PAYLOAD};
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::io::{Errno, Result, ioctl_fionread, write};
use rustix::pipe::{SpliceFlags, fcntl_setpipe_size, splice};

use super::streams::PIPE_SIZE;

/// The writing end.
pub struct Bypass {
    pipe: OwnedFd,
    /// The stream whose frame waits for room.
    waiting: Option<Kind>,
    /// What the last header has announced and has not gone yet.
    owed: usize,
}

impl Bypass {
    /// Tells the client, by an empty frame, that its pipes are used.
    pub fn open(pipe: OwnedFd) -> Result<Self> {
        fcntl_setfl(&pipe, OFlags::NONBLOCK)?;
        let mut bypass = Self { pipe, waiting: None, owed: 0 };
        bypass.announce(Kind::Stdout, 0)?;
        Ok(bypass)
    }

    /// What to poll for room, and the stream to go on with then.
    pub fn waiting(&self) -> Option<(RawFd, Kind)> {
        self.waiting.map(|kind| (self.pipe.as_raw_fd(), kind))
    }

    /// Moves what goes of what is in `source`. Returns whether the bypass lives on.
    pub fn pass(&mut self, kind: Kind, source: &OwnedFd) -> bool {
        if self.waiting.is_some_and(|other| other != kind) {
            return true;
        }
        let there = unread(source);
        if there == 0 {
            // Somebody in the container may have read what was announced.
            return self.waiting.is_none();
        }
        match self.advance(kind, source, there) {
            Ok(()) if self.owed == 0 => self.waiting = None,
            Ok(()) | Err(Errno::AGAIN) => {
                self.waiting = Some(kind);
                for pipe in [&self.pipe, source] {
                    // Without the right to, it stays as it is.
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
        // So few bytes go whole or not at all (pipe(7)).
        write(&self.pipe, &frame::header(kind, length).map_err(|_| Errno::MSGSIZE)?)?;
        self.owed = length;
        Ok(())
    }
}

/// How many bytes a pipe has.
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
