//! Splits a container's log into lines and tracks the read position. Pure.

use std::sync::Arc;

use api::node::{LogOrigin, LogRun};

/// The maximum number of bytes buffered for an unterminated line before it is emitted as a line.
const MAX_LINE_BYTES: usize = 1 << 20;
/// The maximum size of the timestamp that is repeated for each part of a long line. A worker can send any text.
const MAX_TIME_BYTES: usize = 64;

/// A log line with its timestamp.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    /// Whether the line was written to stderr.
    pub stderr: bool,
    /// The removed task that wrote the line, as its node describes it.
    pub origin: Option<Arc<LogOrigin>>,
    /// Whether this is a later part of a long line. Only the first part begins with the container's details.
    pub is_continuation: bool,
    /// The line as `TIME TEXT`, including the newline.
    bytes: Vec<u8>,
}

impl Line {
    /// Returns the timestamp in RFC 3339 format with nine fractional digits. Such timestamps sort bytewise in
    /// chronological order.
    pub fn time(&self) -> &[u8] {
        split_timestamp(&self.bytes).0
    }

    /// Returns the text of the line, including the newline.
    pub fn text(&self) -> &[u8] {
        split_timestamp(&self.bytes).1
    }

    /// Returns the timestamp and the text, separated by a space.
    pub fn with_timestamp(&self) -> &[u8] {
        &self.bytes
    }
}

fn split_timestamp(bytes: &[u8]) -> (&[u8], &[u8]) {
    match bytes.iter().position(|byte| *byte == b' ') {
        Some(at) => (&bytes[..at], &bytes[at + 1..]),
        None => (&[], bytes),
    }
}

/// Limits the length of each field. They are repeated for each line, and a worker can send any text.
fn bounded(LogOrigin { task, service, slot, name, member }: &LogOrigin) -> LogOrigin {
    let [task, service, name, member] = [task, service, name, member].map(|text| format!("{text:.255}"));
    LogOrigin { task, service, slot: *slot, name, member }
}

/// A splitter that turns timestamped output into lines. It buffers one partial line each for stdout and stderr.
#[derive(Debug, Default)]
pub struct LineSplitter([Partial; 2]);

#[derive(Debug, Default)]
struct Partial {
    bytes: Vec<u8>,
    is_continuation: bool,
}

impl LineSplitter {
    /// Consumes a chunk of output and returns the lines that it completes.
    pub fn split(&mut self, run: &LogRun) -> Vec<Line> {
        self.split_with_prefix(run, "")
    }

    /// Like [`split`](Self::split), but begins each line with `prefix`. Use it for output that has no timestamps.
    pub fn split_with_prefix(&mut self, run: &LogRun, prefix: &str) -> Vec<Line> {
        let partial = &mut self.0[usize::from(run.stderr)];
        let origin = run.origin.as_ref().map(|origin| Arc::new(bounded(origin)));
        let mut lines = Vec::new();
        for chunk in run.text.split_inclusive(|byte| *byte == b'\n') {
            if partial.bytes.is_empty() {
                partial.bytes.extend_from_slice(prefix.as_bytes());
            }

            partial.bytes.extend_from_slice(chunk);
            let mut rest = Partial::default();
            if !chunk.ends_with(b"\n") {
                if partial.bytes.len() < MAX_LINE_BYTES {
                    continue;
                }
                // The remainder of the line keeps the same timestamp.
                let time = split_timestamp(&partial.bytes[..MAX_TIME_BYTES]).0;
                rest = Partial { bytes: [time, b" "].concat(), is_continuation: true };
                partial.bytes.push(b'\n');
            }

            let Partial { bytes, is_continuation } = std::mem::replace(partial, rest);
            lines.push(Line { stderr: run.stderr, origin: origin.clone(), is_continuation, bytes });
        }
        lines
    }

    /// Returns whether all output so far has been returned as lines.
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|partial| partial.bytes.is_empty())
    }

    /// Returns the buffered partial lines, each with a newline appended.
    pub fn finish(self) -> Vec<Line> {
        let streams = self.0.into_iter().zip([false, true]);
        let line = |(Partial { bytes, is_continuation }, stderr)| Line {
            stderr,
            origin: None,
            is_continuation,
            bytes: [&bytes[..], b"\n"].concat(),
        };
        streams.filter(|(partial, _)| !split_timestamp(&partial.bytes).1.is_empty()).map(line).collect()
    }
}

/// The read position in a container's log.
#[derive(Debug, Clone, Default)]
pub struct LogCursor {
    /// The timestamp of the last line read, or empty if no line has been read.
    time: Vec<u8>,
    /// The number of lines read with that timestamp. All lines of one write share a timestamp.
    lines: usize,
    /// The number of already read lines to skip after resuming from that timestamp.
    to_skip: usize,
    /// Whether all existing lines have been read.
    caught_up: bool,
}

impl LogCursor {
    /// Prepares to resume reading. Returns the timestamp to resume from and whether to exclude lines with exactly that
    /// timestamp, or `None` if nothing has been read.
    pub fn resume(&mut self) -> Option<(&str, bool)> {
        self.to_skip = if self.caught_up { 0 } else { self.lines };
        let time = std::str::from_utf8(&self.time).ok().filter(|time| !time.is_empty())?;
        Some((time, self.caught_up))
    }

    /// Advances the cursor past `line`. Returns `false` if the line has already been read.
    pub fn advance(&mut self, line: &Line) -> bool {
        if line.time() != self.time {
            self.time.clear();
            self.time.extend_from_slice(line.time());
            (self.lines, self.to_skip) = (0, 0);
        }
        if self.to_skip > 0 {
            self.to_skip -= 1;
            return false;
        }
        (self.lines, self.caught_up) = (self.lines + 1, false);
        true
    }

    /// Advances the cursor past all `lines` and returns the last `count` of them.
    pub fn advance_and_tail(&mut self, mut lines: Vec<Line>, count: usize) -> Vec<Line> {
        for line in &lines {
            self.advance(line);
        }
        lines.split_off(lines.len().saturating_sub(count))
    }

    /// Records that all existing lines have been read.
    pub fn set_caught_up(&mut self) {
        self.caught_up = true;
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// Parses `text` into stdout lines, each in the form `TIME TEXT`.
    pub fn lines(text: &str) -> Vec<Line> {
        LineSplitter::default().split(&LogRun { stderr: false, text: text.into(), origin: None })
    }

    #[test]
    fn only_the_later_parts_of_a_long_line_are_continuations() {
        let mut splitter = LineSplitter::default();
        let chunks = [format!("1 {}", "x".repeat(MAX_LINE_BYTES)), "rest\n2 next\n".into()];
        let lines = chunks.map(|text| splitter.split(&LogRun { stderr: false, text: text.into(), origin: None }));
        assert_eq!(Vec::from_iter(lines.iter().flatten().map(|line| line.is_continuation)), [false, true, false]);
    }

    #[test]
    fn splits_lines_across_chunks() {
        let mut splitter = LineSplitter::default();
        let mut cut = |stderr, text: &str| {
            let lines = splitter.split(&LogRun { stderr, text: text.into(), origin: None });
            let texts = lines.iter().map(|line| (line.stderr, String::from_utf8_lossy(line.text()).into_owned()));
            texts.collect::<Vec<_>>()
        };
        assert_eq!(cut(false, "1 one\n2 t"), [(false, "one\n".into())]);
        assert_eq!(cut(true, "3 \n"), [(true, "\n".into())]);
        assert_eq!(cut(false, "w o\n4 three"), [(false, "tw o\n".into())]);

        // An overlong line is emitted in chunks, each with the timestamp.
        let long = cut(true, &format!("5 {}", "x".repeat(MAX_LINE_BYTES)));
        assert_eq!(long[0].1.len(), MAX_LINE_BYTES + 1);
        assert_eq!(cut(true, "end\n"), [(true, "end\n".into())]);

        let rest = splitter.finish();
        assert_eq!((rest.len(), rest[0].with_timestamp()), (1, &b"4 three\n"[..]));
    }

    #[test]
    fn cursor_skips_lines_already_read() {
        let mut cursor = LogCursor::default();
        assert_eq!(cursor.resume(), None);
        let new = |cursor: &mut LogCursor, text| lines(text).iter().filter(|line| cursor.advance(line)).count();
        assert_eq!(new(&mut cursor, "1 a\n2 b\n2 c\n"), 3);

        // The stream broke off in the middle of a write.
        assert_eq!(cursor.resume(), Some(("2", false)));
        assert_eq!(new(&mut cursor, "2 b\n2 c\n2 d\n3 e\n"), 2);

        // The lines at the resume timestamp are no longer in the log.
        cursor.resume();
        assert_eq!(new(&mut cursor, "4 f\n4 g\n"), 2);
        cursor.set_caught_up();
        assert_eq!(cursor.resume(), Some(("4", true)));
        assert_eq!(new(&mut cursor, "5 h\n"), 1);
        assert_eq!(cursor.resume(), Some(("5", false)));
    }

    #[test]
    fn resume_after_tail_keeps_lines_with_equal_timestamps() {
        let mut cursor = LogCursor::default();
        assert_eq!(cursor.advance_and_tail(lines("1 a\n2 b\n2 c\n"), 1), lines("2 c\n"));
        assert_eq!(cursor.resume(), Some(("2", false)));
        let mut more = lines("2 b\n2 c\n2 d\n3 e\n");
        more.retain(|line| cursor.advance(line));
        assert_eq!(more, lines("2 d\n3 e\n"));
        assert_eq!(cursor.advance_and_tail(lines("4 f\n"), 0), []);
        assert_eq!(cursor.resume(), Some(("4", false)));
    }

    #[test]
    fn oversized_timestamp_is_not_repeated_for_each_chunk() {
        let run = |text: String| LogRun { text: text.into(), ..LogRun::default() };
        let mut splitter = LineSplitter::default();
        assert_eq!(splitter.split(&run("9".repeat(MAX_LINE_BYTES) + " ")).len(), 1);
        assert!(splitter.split(&run("x".into())).is_empty());
    }
}
