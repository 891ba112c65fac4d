//! Reads a log forwards across rotations, and follows it as it grows.

use std::collections::VecDeque;
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, UNIX_EPOCH};

use memchr::{memchr_iter, memrchr};
use model::Timestamp;

use super::batch::LogBatcher;
use super::files::{FileId, LogFile, LogPath, Source, open_all};
use super::line::{Decoder, Line, MAX_LINE_BYTES};
use super::{Query, tail};
use crate::{Error, Result};

/// The tolerance for file modification times. They come from a coarser clock than line timestamps and can lag slightly
/// behind.
pub const CLOCK_SLACK: Duration = Duration::from_secs(1);

/// Indicates whether a log reader has more to read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// More data is available immediately.
    More,
    /// All data written so far has been read.
    Drained,
    /// No later record can match the query.
    Done,
}

/// A cursor that reads a log across its rotated files.
#[derive(Debug)]
pub struct Reader {
    path: LogPath,
    query: Query,
    current: Option<Position>,
    next: VecDeque<LogFile>,
    decoder: Decoder,
}

#[derive(Debug)]
struct Position {
    source: Source,
    id: FileId,
    /// The read buffer. Its first `partial` bytes are the start of an incomplete line.
    buffer: Vec<u8>,
    partial: usize,
    /// Whether the rest of the current line is being skipped because it exceeds `MAX_LINE_BYTES`.
    skipping: bool,
}

/// The result of one read from a log file.
enum Step {
    /// Data was read, possibly including complete lines.
    Read,
    /// The end of the file was reached.
    End,
    /// A line past the end of the query's time range was found.
    Stop,
}

impl Reader {
    /// Opens the log at `path`, positioned at the first record that `query` can match.
    ///
    /// # Errors
    /// Fails if a file cannot be opened or read.
    pub fn open(path: impl Into<LogPath>, query: Query) -> Result<Self> {
        let path = path.into();
        let mut files = open_all(&path)?;
        let (first, offset) = match query.tail {
            Some(wanted) => tail::find(&files, &query, wanted).map_err(Error::io("read", &path.live))?,
            None => (first_since(&files, query.since).map_err(Error::io("read", &path.live))?, 0),
        };
        let mut next: VecDeque<LogFile> = files.drain(..).skip(first).collect();
        let current = next.pop_front().map(|file| Position::at(file, offset)).transpose();
        let current = current.map_err(Error::io("read", &path.live))?;
        Ok(Self { path, query, current, next, decoder: Decoder::default() })
    }

    /// Reads the next lines into `out`.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub fn read(&mut self, out: &mut impl LogBatcher) -> Result<Progress> {
        if let Some(progress) = self.read_current(out)? {
            return Ok(progress);
        }
        if !self.next.is_empty() {
            return self.enter_next();
        }

        let Some(id) = self.current.as_ref().map(|position| position.id) else { return self.open_newer_files() };
        if FileId::from_path(&self.path.live).map_err(Error::io("stat", &self.path.live))? == Some(id) {
            return Ok(Progress::Drained);
        }

        // The file has been rotated and no longer grows. Read what was written just before the rotation.
        match self.read_current(out)? {
            Some(progress) => Ok(progress),
            None => self.open_newer_files(),
        }
    }

    /// Reads from the current file. Returns `None` at its end.
    fn read_current(&mut self, out: &mut impl LogBatcher) -> Result<Option<Progress>> {
        let Some(position) = &mut self.current else { return Ok(None) };
        let query = &self.query;
        let step = position.read(out.batch_bytes(), &mut self.decoder, &mut |line| {
            // A timestamp in the future means that the clock was set back, so matching lines may still follow.
            if query.is_after(&line) && line.at <= crate::clock::wall() {
                return ControlFlow::Break(());
            }
            if query.is_after(&line) {
                return ControlFlow::Continue(());
            }
            if query.wants_stream(&line) && !query.is_before(&line) {
                out.push(line);
            }
            ControlFlow::Continue(())
        });

        Ok(match step.map_err(Error::io("read", &self.path.live))? {
            Step::Read => Some(Progress::More),
            Step::Stop => Some(Progress::Done),
            Step::End => None,
        })
    }

    /// Queues the files that are newer than the current file and moves to the first of them. If the current file was
    /// deleted, all remaining files are newer.
    fn open_newer_files(&mut self) -> Result<Progress> {
        let mut files = open_all(&self.path)?;
        let known =
            self.current.as_ref().and_then(|position| files.iter_mut().rposition(|file| file.is_same_as(position.id)));
        if self.current.is_some() && known.is_none() && !files.is_empty() {
            let path = self.path.live.display();
            tracing::warn!(%path, "a log rotates faster than a client reads it, so that client may miss lines");
        }

        self.next = files.into_iter().skip(known.map_or(0, |index| index + 1)).collect();
        self.enter_next()
    }

    fn enter_next(&mut self) -> Result<Progress> {
        let Some(file) = self.next.pop_front() else { return Ok(Progress::Drained) };
        self.current = Some(Position::at(file, 0).map_err(Error::io("read", &self.path.live))?);
        Ok(Progress::More)
    }
}

impl Position {
    fn at(file: LogFile, offset: u64) -> io::Result<Self> {
        Ok(Self { id: file.id, source: file.source(offset)?, buffer: Vec::new(), partial: 0, skipping: false })
    }

    /// Reads up to `bytes` bytes and passes each complete line to `take`. Corrupt lines are skipped.
    fn read(
        &mut self,
        bytes: usize,
        decoder: &mut Decoder,
        take: &mut impl FnMut(Line<'_>) -> ControlFlow<()>,
    ) -> io::Result<Step> {
        self.handle_truncation()?;
        self.buffer.resize(self.partial + bytes, 0);
        let count = self.source.read(&mut self.buffer[self.partial..])?;
        let filled = self.partial + count;
        if count == 0 {
            // Free the buffer, so that an idle follower uses little memory.
            self.buffer.truncate(self.partial);
            self.buffer.shrink_to_fit();
            return Ok(Step::End);
        }

        let mut start = 0;
        if let Some(last) = memrchr(b'\n', &self.buffer[self.partial..filled]) {
            let complete = &self.buffer[..=self.partial + last];
            for newline in memchr_iter(b'\n', complete) {
                let line = &complete[start..newline];
                start = newline + 1;
                if !std::mem::take(&mut self.skipping)
                    && let Some(line) = decoder.decode(line)
                    && take(line).is_break()
                {
                    return Ok(Step::Stop);
                }
            }
        }

        self.keep_partial_line(start, filled);
        Ok(Step::Read)
    }

    /// Moves the incomplete last line to the start of the buffer.
    fn keep_partial_line(&mut self, start: usize, filled: usize) {
        self.partial = filled - start;
        if self.skipping || self.partial > MAX_LINE_BYTES {
            (self.partial, self.skipping) = (0, true);
        }
        self.buffer.copy_within(start..start + self.partial, 0);
    }

    /// Rewinds if the file was truncated. The shim empties a single-file log when it is full, and may cut off a
    /// partially written line.
    fn handle_truncation(&mut self) -> io::Result<()> {
        let Source::Plain { file, offset } = &mut self.source else { return Ok(()) };
        let size = file.metadata()?.size();
        if size >= *offset {
            return Ok(());
        }
        let line_start = *offset - self.partial as u64;
        *offset = if size >= line_start { line_start } else { 0 };
        (self.partial, self.skipping) = (0, false);
        Ok(())
    }
}

/// Returns the index of the oldest file that was modified at or after `since`.
fn first_since(files: &[LogFile], since: Option<Timestamp>) -> io::Result<usize> {
    let Some(since) = since else { return Ok(0) };
    let since = UNIX_EPOCH + Duration::from_nanos(u64::try_from(since.0).unwrap_or(0));
    for (index, file) in files.iter().enumerate() {
        if file.modified()? + CLOCK_SLACK >= since {
            return Ok(index);
        }
    }
    Ok(files.len())
}
