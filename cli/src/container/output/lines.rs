//! Splits a container's log into lines and tracks the read position. Pure.

use api::node::LogRun;

/// The maximum number of bytes buffered for an unterminated line before it is emitted as a line.
const LONGEST: usize = 1 << 20;

/// A log line with its timestamp.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    /// Whether the line was written to stderr.
    pub stderr: bool,
    /// The line as `TIME TEXT`, including the newline.
    bytes: Vec<u8>,
}

impl Line {
    /// Returns the timestamp in RFC 3339 format with nine fractional digits. Such timestamps sort bytewise in
    /// chronological order.
    pub fn time(&self) -> &[u8] {
        parts(&self.bytes).0
    }

    /// Returns the text of the line, including the newline.
    pub fn text(&self) -> &[u8] {
        parts(&self.bytes).1
    }

    /// Returns the timestamp and the text, separated by a space.
    pub fn stamped(&self) -> &[u8] {
        &self.bytes
    }
}

fn parts(bytes: &[u8]) -> (&[u8], &[u8]) {
    match bytes.iter().position(|byte| *byte == b' ') {
        Some(at) => (&bytes[..at], &bytes[at + 1..]),
        None => (&[], bytes),
    }
}

/// A splitter that turns timestamped output into lines. It buffers one partial line each for stdout and stderr.
#[derive(Debug, Default)]
pub struct Cutter([Vec<u8>; 2]);

impl Cutter {
    /// Consumes a chunk of output and returns the lines that it completes.
    pub fn cut(&mut self, run: &LogRun) -> Vec<Line> {
        let begun = &mut self.0[usize::from(run.stderr)];
        let mut lines = Vec::new();
        for piece in run.text.split_inclusive(|byte| *byte == b'\n') {
            begun.extend_from_slice(piece);
            let mut rest = Vec::new();
            if !begun.ends_with(b"\n") {
                if begun.len() < LONGEST {
                    continue;
                }
                // The remainder of the line keeps the same timestamp.
                rest = [parts(begun).0, b" "].concat();
                begun.push(b'\n');
            }
            lines.push(Line { stderr: run.stderr, bytes: std::mem::replace(begun, rest) });
        }
        lines
    }

    /// Returns the buffered partial lines, each with a newline appended.
    pub fn finish(self) -> Vec<Line> {
        let begun = self.0.into_iter().zip([false, true]).filter(|(bytes, _)| !parts(bytes).1.is_empty());
        begun.map(|(bytes, stderr)| Line { stderr, bytes: [&bytes[..], b"\n"].concat() }).collect()
    }
}

/// The read position in a container's log.
#[derive(Debug, Clone, Default)]
pub struct Mark {
    /// The timestamp of the last line read, or empty if no line has been read.
    time: Vec<u8>,
    /// The number of lines read with that timestamp. All lines of one write share a timestamp.
    lines: usize,
    /// The number of already read lines to skip after resuming from that timestamp.
    again: usize,
    /// Whether all existing lines have been read.
    is_whole: bool,
}

impl Mark {
    /// Prepares to resume reading. Returns the timestamp to resume from and whether to exclude lines with exactly that
    /// timestamp, or `None` if nothing has been read.
    pub fn resume(&mut self) -> Option<(&str, bool)> {
        self.again = if self.is_whole { 0 } else { self.lines };
        let time = std::str::from_utf8(&self.time).ok().filter(|time| !time.is_empty())?;
        Some((time, self.is_whole))
    }

    /// Advances the cursor past `line`. Returns `false` if the line has already been read.
    pub fn pass(&mut self, line: &Line) -> bool {
        if line.time() != self.time {
            self.time.clear();
            self.time.extend_from_slice(line.time());
            (self.lines, self.again) = (0, 0);
        }
        if self.again > 0 {
            self.again -= 1;
            return false;
        }
        (self.lines, self.is_whole) = (self.lines + 1, false);
        true
    }

    /// Advances the cursor past all `lines` and returns the last `count` of them.
    pub fn pass_last(&mut self, mut lines: Vec<Line>, wanted: usize) -> Vec<Line> {
        for line in &lines {
            self.pass(line);
        }
        lines.split_off(lines.len().saturating_sub(wanted))
    }

    /// Records that all existing lines have been read.
    pub fn close(&mut self) {
        self.is_whole = true;
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// Parses `text` into stdout lines, each in the form `TIME TEXT`.
    pub fn lines(text: &str) -> Vec<Line> {
        Cutter::default().cut(&LogRun { stderr: false, text: text.into() })
    }

    #[test]
    fn lines_end_where_they_end() {
        let mut cutter = Cutter::default();
        let mut cut = |stderr, text: &str| {
            let lines = cutter.cut(&LogRun { stderr, text: text.into() });
            let told = lines.iter().map(|line| (line.stderr, String::from_utf8_lossy(line.text()).into_owned()));
            told.collect::<Vec<_>>()
        };
        assert_eq!(cut(false, "1 one\n2 t"), [(false, "one\n".into())]);
        assert_eq!(cut(true, "3 \n"), [(true, "\n".into())]);
        assert_eq!(cut(false, "w o\n4 three"), [(false, "tw o\n".into())]);
        // An overlong line is emitted in chunks, each with the timestamp.
        let long = cut(true, &format!("5 {}", "x".repeat(LONGEST)));
        assert_eq!(long[0].1.len(), LONGEST + 1);
        assert_eq!(cut(true, "end\n"), [(true, "end\n".into())]);
        let rest = cutter.finish();
        assert_eq!((rest.len(), rest[0].stamped()), (1, &b"4 three\n"[..]));
    }

    #[test]
    fn what_was_read_does_not_come_again() {
        let mut mark = Mark::default();
        assert_eq!(mark.resume(), None);
        let new = |mark: &mut Mark, text| lines(text).iter().filter(|line| mark.pass(line)).count();
        assert_eq!(new(&mut mark, "1 a\n2 b\n2 c\n"), 3);
        // The stream broke off in the middle of a write.
        assert_eq!(mark.resume(), Some(("2", false)));
        assert_eq!(new(&mut mark, "2 b\n2 c\n2 d\n3 e\n"), 2);
        // The lines at the resume timestamp are no longer in the log.
        mark.resume();
        assert_eq!(new(&mut mark, "4 f\n4 g\n"), 2);
        mark.close();
        assert_eq!(mark.resume(), Some(("4", true)));
        assert_eq!(new(&mut mark, "5 h\n"), 1);
        assert_eq!(mark.resume(), Some(("5", false)));
    }

    #[test]
    fn of_what_was_written_at_once_nothing_is_lost_behind_its_last_lines() {
        let mut mark = Mark::default();
        assert_eq!(mark.pass_last(lines("1 a\n2 b\n2 c\n"), 1), lines("2 c\n"));
        assert_eq!(mark.resume(), Some(("2", false)));
        let mut more = lines("2 b\n2 c\n2 d\n3 e\n");
        more.retain(|line| mark.pass(line));
        assert_eq!(more, lines("2 d\n3 e\n"));
        assert_eq!(mark.pass_last(lines("4 f\n"), 0), []);
        assert_eq!(mark.resume(), Some(("4", false)));
    }
}
