//! Reads many logs that no longer grow as one, in time order.
//!
//! A log is open only while the output is within its time range, so the cost follows the lines that are asked for.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::sync::Arc;

use model::Timestamp;

use super::batch::{LogBatcher, Text, TextChunk};
use super::files::LogPath;
use super::line::Line;
use super::retained::LogRecord;
use super::{Progress, Query, Reader};
use crate::Result;

/// The size of each read from a log, in bytes. Hundreds of logs may be open.
const READ_BYTES: usize = 16 << 10;
/// The size in bytes after which a line is split.
const MAX_LINE_BYTES: usize = 1 << 20;
/// The approximate size in bytes that naming its task adds to a chunk.
const ORIGIN_BYTES: usize = 128;
/// The highest `tail` for all logs together, whose lines are counted in memory. A higher one applies to each log.
const MAX_SHARED_TAIL: u64 = 100_000;

/// Consecutive output, with the log that each chunk is from.
pub type MergedBatch = Vec<(Arc<LogRecord>, TextChunk)>;

/// A log with the lines to read from it.
struct Selected {
    path: LogPath,
    record: Arc<LogRecord>,
    query: Query,
}

/// A cursor over several logs.
pub struct Merged {
    /// The logs that are not open yet, with the earliest last.
    waiting: Vec<Selected>,
    /// The open logs, by the time of their next line and their position in `waiting`.
    open: BTreeMap<(Timestamp, usize), Cursor>,
    text: Text,
}

impl Merged {
    /// Selects the lines of `logs` that `query` matches. Its `tail` counts the lines of all logs together.
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    pub fn open(logs: Vec<(LogPath, Arc<LogRecord>)>, query: Query, text: Text) -> Result<Self> {
        let is_in_range = |record: &LogRecord| {
            query.since.is_none_or(|since| record.written_until >= since)
                && query.until.is_none_or(|until| record.created_at <= until)
        };
        let logs = logs.into_iter().filter(|(_, record)| is_in_range(record));
        let mut waiting = Vec::from_iter(logs.map(|(path, record)| Selected { path, record, query }));
        if let Some(tail) = query.tail.filter(|tail| *tail <= MAX_SHARED_TAIL) {
            share_tail(&mut waiting, tail)?;
        }

        waiting.sort_by_key(|log| Reverse((log.record.created_at, log.record.container)));
        Ok(Self { waiting, open: BTreeMap::new(), text })
    }

    /// Returns the next whole lines, or `None` at the end.
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    pub fn next_batch(&mut self) -> Result<Option<MergedBatch>> {
        let mut batch = MergedBatch::new();
        let mut bytes = 0;
        while bytes < self.text.batch_bytes()
            && let Some((record, line)) = self.next_line()?
        {
            let WholeLine { at, stamp, stderr, text, attrs } = &line;
            self.text.push(Line { at: *at, stamp, stderr: *stderr, text, attrs });

            for chunk in self.text.take().into_iter().flatten() {
                bytes += chunk.text.len();
                match batch.last_mut() {
                    Some((last, run)) if Arc::ptr_eq(last, &record) && run.stderr == chunk.stderr => {
                        run.text.extend_from_slice(&chunk.text);
                    }
                    _ => {
                        bytes += ORIGIN_BYTES;
                        batch.push((record.clone(), chunk));
                    }
                }
            }
        }
        Ok(Some(batch).filter(|batch| !batch.is_empty()))
    }

    fn next_line(&mut self) -> Result<Option<(Arc<LogRecord>, WholeLine)>> {
        loop {
            let next_time = self.open.first_key_value().map(|((at, _), _)| *at);
            let is_due = |log: &mut Selected| next_time.is_none_or(|at| log.record.created_at <= at);
            let Some(log) = self.waiting.pop_if(is_due) else { break };
            self.queue(self.waiting.len(), Cursor::open(&log, log.query)?)?;
        }

        let Some(((_, position), mut cursor)) = self.open.pop_first() else { return Ok(None) };
        let line = cursor.lines.complete.pop_front().map(|line| (cursor.record.clone(), line));
        self.queue(position, cursor)?;
        Ok(line)
    }

    /// Keeps a cursor open if it has another line.
    fn queue(&mut self, position: usize, mut cursor: Cursor) -> Result<()> {
        if let Some(at) = cursor.peek()? {
            self.open.insert((at, position), cursor);
        }
        Ok(())
    }
}

/// Gives each log the number of its lines that are among the last `tail` of all logs, and drops those that have none.
fn share_tail(logs: &mut Vec<Selected>, tail: u64) -> Result<()> {
    logs.sort_by_key(|log| Reverse((log.record.written_until, log.record.container)));

    // The time and the log of each line that is among the last so far, with the oldest on top.
    let mut last = BinaryHeap::<Reverse<(Timestamp, usize)>>::new();
    for (index, log) in logs.iter().enumerate().filter(|_| tail > 0) {
        let oldest = last.peek().filter(|_| last.len() as u64 == tail).map(|Reverse((at, _))| *at);
        if oldest.is_some_and(|oldest| log.record.written_until < oldest) {
            break;
        }

        let mut cursor = Cursor::open(log, Query { since: log.query.since.max(oldest), ..log.query })?;
        while let Some(at) = cursor.peek()? {
            cursor.lines.complete.pop_front();
            last.push(Reverse((at, index)));
            if last.len() as u64 > tail {
                last.pop();
            }
        }
    }

    let mut counts = vec![0; logs.len()];
    last.into_iter().for_each(|Reverse((_, index))| counts[index] += 1);
    logs.iter_mut().zip(counts).for_each(|(log, count)| log.query.tail = Some(count));
    logs.retain(|log| log.query.tail != Some(0));
    Ok(())
}

/// Reads the whole lines of one log.
struct Cursor {
    record: Arc<LogRecord>,
    /// `None` after the end.
    reader: Option<Reader>,
    lines: WholeLines,
}

impl Cursor {
    fn open(log: &Selected, query: Query) -> Result<Self> {
        let reader = Some(Reader::open(log.path.clone(), query)?);
        Ok(Self { record: log.record.clone(), reader, lines: WholeLines::default() })
    }

    /// Reads until a line is complete, and returns its time.
    fn peek(&mut self) -> Result<Option<Timestamp>> {
        while self.lines.complete.is_empty()
            && let Some(reader) = &mut self.reader
        {
            if reader.read(&mut self.lines)? != Progress::More {
                self.reader = None;
                self.lines.finish();
            }
        }
        Ok(self.lines.complete.front().map(|line| line.at))
    }
}

/// A [`Line`] that owns its bytes, and has the time of its first part.
struct WholeLine {
    at: Timestamp,
    stamp: Vec<u8>,
    stderr: bool,
    text: Vec<u8>,
    attrs: Vec<u8>,
}

/// A collector that joins the parts of long lines, so that the lines of other logs cannot come between them.
#[derive(Default)]
struct WholeLines {
    complete: VecDeque<WholeLine>,
    /// The incomplete line of standard output and of standard error.
    partial: [Option<WholeLine>; 2],
}

impl WholeLines {
    fn end_line(&mut self, stderr: bool) {
        let Some(mut line) = self.partial[usize::from(stderr)].take() else { return };
        if !line.text.ends_with(b"\n") {
            line.text.push(b'\n');
        }
        self.complete.push_back(line);
    }

    fn finish(&mut self) {
        self.end_line(false);
        self.end_line(true);
    }
}

impl LogBatcher for WholeLines {
    type Batch = VecDeque<WholeLine>;

    fn push(&mut self, Line { at, stamp, stderr, text, attrs }: Line<'_>) {
        let start = || WholeLine { at, stamp: stamp.into(), stderr, text: Vec::new(), attrs: attrs.into() };
        let line = self.partial[usize::from(stderr)].get_or_insert_with(start);
        line.text.extend_from_slice(text);
        if text.ends_with(b"\n") || line.text.len() >= MAX_LINE_BYTES {
            self.end_line(stderr);
        }
    }

    fn is_full(&self) -> bool {
        !self.complete.is_empty()
    }

    fn batch_bytes(&self) -> usize {
        READ_BYTES
    }

    fn take(&mut self) -> Option<Self::Batch> {
        Some(std::mem::take(&mut self.complete)).filter(|lines| !lines.is_empty())
    }
}
