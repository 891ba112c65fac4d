//! Chooses the time of each record in the log file. Pure.

use super::lines::Stream;

/// Gives the fragments of an overlong line the time of the first, as Docker does, so that a time range selects whole
/// lines.
///
/// If the other stream writes in between, the later fragments get that time. Readers rely on ascending times.
#[derive(Debug, Default)]
pub struct RecordClock {
    last: u64,
    /// For each stream, whether its last record ended within a line.
    is_mid_line: [bool; 2],
}

impl RecordClock {
    /// Returns the time of the next record, whose `text` was read at `now`. Times are in nanoseconds.
    pub fn stamp(&mut self, stream: Stream, text: &[u8], now: u64) -> u64 {
        let is_continuation = std::mem::replace(&mut self.is_mid_line[stream as usize], !text.ends_with(b"\n"));
        if !is_continuation {
            self.last = now;
        }
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fragments_share_the_time_of_the_first() {
        let mut clock = RecordClock::default();
        assert_eq!(clock.stamp(Stream::Stdout, b"lo", 1), 1);
        assert_eq!(clock.stamp(Stream::Stdout, b"n", 2), 1);
        assert_eq!(clock.stamp(Stream::Stdout, b"g\n", 3), 1);
        assert_eq!(clock.stamp(Stream::Stdout, b"next\n", 3), 3);
    }

    #[test]
    fn fragment_is_never_older_than_a_line_of_the_other_stream() {
        let mut clock = RecordClock::default();
        clock.stamp(Stream::Stdout, b"lo", 1);
        assert_eq!(clock.stamp(Stream::Stderr, b"error\n", 2), 2);
        assert_eq!(clock.stamp(Stream::Stdout, b"ng\n", 3), 2);
    }
}
