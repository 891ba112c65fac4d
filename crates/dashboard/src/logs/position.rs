//! Positions in a container's log, which the browser keeps so that it can resume on a new connection. Pure.

use model::rfc3339;
use serde::{Deserialize, Serialize};

/// The length of a timestamp with nine fractional digits.
pub const TIME_LEN: usize = "2026-01-31T12:00:00.000000000Z".len();

/// Identifies a line. The default is the position before the first line.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Position {
    time: String,
    /// The line's number among those with the same time, from 1. All lines of one write share a timestamp.
    number: u64,
}

impl Position {
    /// Moves to the next line, which has the timestamp `time`.
    pub fn advance(&mut self, time: &[u8]) {
        if self.time.as_bytes() != time {
            *self = Self { time: String::from_utf8_lossy(time).into_owned(), number: 0 };
        }
        self.number += 1;
    }

    /// Returns whether a read that resumed at `start` is still repeating lines.
    pub fn repeats(&self, start: &Self) -> bool {
        self.time == start.time && self.number <= start.number
    }

    /// Returns the line's time in Unix nanoseconds.
    pub fn nanos(&self) -> Option<i64> {
        nanos(self.time.as_bytes())
    }
}

/// Converts a line's timestamp to Unix nanoseconds.
pub fn nanos(time: &[u8]) -> Option<i64> {
    rfc3339::parse(time).ok().map(|time| time.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resuming_inside_a_write_skips_only_the_lines_already_read() {
        let start = Position { time: "5".into(), number: 2 };
        let mut position = Position::default();
        // The clock is set back before the last line.
        let repeats = [b"5", b"5", b"5", b"6", b"4"].map(|time| {
            position.advance(time);
            position.repeats(&start)
        });
        assert_eq!(repeats, [true, true, false, false, false]);
    }
}
