//! Reads and discards what the background processes of finished execs write, so that SIGPIPE does not kill them.

use std::collections::VecDeque;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};

use super::streams::{ReadOutcome, read};

/// The number of pipes that are kept, so that a container cannot use up the shim's descriptors.
const MAX_PIPES: usize = 128;

/// Output pipes that have no client, from the oldest to the newest.
#[derive(Default)]
pub struct Discarded(VecDeque<OwnedFd>);

impl Discarded {
    /// Keeps a pipe open until it has no writer. Closes the oldest one if there are too many.
    pub fn add(&mut self, pipe: OwnedFd) {
        if self.0.len() == MAX_PIPES {
            self.0.pop_front();
        }
        self.0.push_back(pipe);
    }

    /// Returns the descriptors to poll.
    pub fn fds(&self) -> impl Iterator<Item = RawFd> {
        self.0.iter().map(AsRawFd::as_raw_fd)
    }

    /// Reads one chunk from the pipe `fd`, and closes the pipe at its end.
    pub fn drain(&mut self, fd: RawFd, buffer: &mut Vec<u8>) {
        self.0.retain(|pipe| pipe.as_raw_fd() != fd || !matches!(read(pipe, buffer), ReadOutcome::Eof));
    }
}
