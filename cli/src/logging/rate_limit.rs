//! Limits how often identical `WARN` and `INFO` lines are logged.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::{Format, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use super::journal;

/// The number of identical lines that are logged per [`WINDOW`].
const LINES_PER_WINDOW: u64 = 5;
const WINDOW: Duration = Duration::from_secs(60);
/// The maximum number of distinct lines that are tracked. Further lines are not limited.
const TRACKED_MAX: usize = 1024;

/// Counts the occurrences of each line in its current window.
#[derive(Default)]
struct Limiter {
    windows: HashMap<u64, Window>,
}

struct Window {
    start: Duration,
    count: u64,
}

impl Limiter {
    /// Records an occurrence of the line with the hash `line` at the monotonic time `now`.
    ///
    /// Returns `None` if the line must be suppressed. Otherwise returns how many occurrences were suppressed since the
    /// line was last logged, or 0 if that count was evicted to make room for other lines.
    fn admit(&mut self, line: u64, now: Duration) -> Option<u64> {
        let is_current = |window: &Window| now < window.start + WINDOW;
        if self.windows.len() >= TRACKED_MAX && !self.windows.contains_key(&line) {
            self.windows.retain(|_, window| is_current(window));
            if self.windows.len() >= TRACKED_MAX {
                return Some(0);
            }
        }

        let window = self.windows.entry(line).or_insert(Window { start: now, count: 0 });
        if is_current(window) {
            window.count += 1;
            return (window.count <= LINES_PER_WINDOW).then_some(0);
        }

        let expired = std::mem::replace(window, Window { start: now, count: 1 });
        Some(expired.count.saturating_sub(LINES_PER_WINDOW))
    }
}

/// The default event format, except that it omits lines that repeat too often. Lines are identical if they have the
/// same callsite, spans, message and fields. In the journal, a line has a priority instead of a timestamp.
pub struct RateLimitedFormat {
    format: Format,
    is_journal: bool,
    hasher: RandomState,
    start: Instant,
    limiter: Mutex<Limiter>,
}

impl RateLimitedFormat {
    pub fn new(coloured: bool) -> Self {
        let format = Format::default().with_ansi(coloured);
        Self {
            format,
            is_journal: journal::is_stderr(),
            hasher: RandomState::new(),
            start: Instant::now(),
            limiter: Mutex::default(),
        }
    }
}

impl<S, N> FormatEvent<S, N> for RateLimitedFormat
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> std::fmt::Result {
        let level = *event.metadata().level();
        let write_line = |mut output: Writer<'_>| -> std::fmt::Result {
            if self.is_journal {
                output.write_str(journal::priority_prefix(level))?;
                Format::default().without_time().format_event(context, output, event)
            } else {
                self.format.format_event(context, output, event)
            }
        };
        if !matches!(level, Level::WARN | Level::INFO) {
            return write_line(writer);
        }

        let mut text = String::new();
        Format::default().without_time().format_event(context, Writer::new(&mut text), event)?;
        let line = self.hasher.hash_one((event.metadata().callsite(), &text));
        let admitted = self.limiter.lock().unwrap_or_else(PoisonError::into_inner).admit(line, self.start.elapsed());
        match admitted {
            None => Ok(()),
            Some(0) => write_line(writer),
            Some(suppressed) => {
                text.clear();
                write_line(Writer::new(&mut text))?;
                writeln!(writer, "{} (identical lines suppressed: {suppressed})", text.trim_end())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn suppressed_lines_are_counted_in_the_next_window() {
        let mut limiter = Limiter::default();
        let admitted: Vec<_> = (0..7).map(|second| limiter.admit(1, Duration::from_secs(second))).collect();
        assert_eq!(admitted, [Some(0), Some(0), Some(0), Some(0), Some(0), None, None]);
        assert_eq!(limiter.admit(2, Duration::from_secs(7)), Some(0));
        assert_eq!([limiter.admit(1, WINDOW), limiter.admit(1, WINDOW)], [Some(2), Some(0)]);
    }

    #[test]
    fn number_of_tracked_lines_is_bounded() {
        let mut limiter = Limiter::default();
        assert!((0..5000).all(|line| limiter.admit(line, Duration::ZERO) == Some(0)));
        assert_eq!(limiter.windows.len(), TRACKED_MAX);
        limiter.admit(5000, WINDOW);
        assert_eq!(limiter.windows.len(), 1);
    }

    #[test]
    fn journal_lines_have_a_priority_and_no_timestamp() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = tracing_subscriber::fmt::layer().with_writer(file.reopen().unwrap()).with_ansi(false);
        let format = RateLimitedFormat { is_journal: true, ..RateLimitedFormat::new(false) };
        tracing::subscriber::with_default(tracing_subscriber::registry().with(lines.event_format(format)), || {
            tracing::error!(target: "agent", "one");
            tracing::warn!(target: "agent", "two");
        });

        assert_eq!(std::fs::read_to_string(file.path()).unwrap(), "<3>ERROR agent: one\n<4> WARN agent: two\n");
    }

    #[test]
    fn errors_and_distinct_lines_are_not_limited() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = tracing_subscriber::fmt::layer().with_writer(file.reopen().unwrap());
        let subscriber = tracing_subscriber::registry().with(lines.event_format(RateLimitedFormat::new(false)));
        tracing::subscriber::with_default(subscriber, || {
            for index in 0..8 {
                tracing::warn!("repeated");
                tracing::warn!(index, "distinct");
                tracing::error!("severe");
            }
        });

        let log = std::fs::read_to_string(file.path()).unwrap();
        assert_eq!(["repeated", "distinct", "severe"].map(|text| log.matches(text).count()), [5, 8, 8], "{log}");
    }
}
