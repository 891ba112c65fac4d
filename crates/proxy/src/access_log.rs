//! The access log. Each I/O thread collects lines in a batch, and one other thread writes the batches.

use std::cell::RefCell;
use std::fmt::Write as _;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::time::{Duration, SystemTime};

use serde::Serialize;
use tokio::sync::Notify;

use crate::counts::{Counter, Gauge, GaugeGuard};

const BATCH_BYTES: usize = 32 << 10;
const USUAL_LINE_BYTES: usize = 1 << 10;
const BATCH_DELAY: Duration = Duration::from_millis(100);
const QUEUED_BATCHES_MAX: usize = 128;

/// One line of the log. It has no query string or header values, because those may contain credentials.
#[derive(Serialize)]
pub struct Entry<'a> {
    pub time: &'a str,
    pub client: &'a str,
    pub scheme: &'a str,
    pub protocol: &'a str,
    pub method: &'a str,
    pub host: &'a str,
    pub path: &'a str,
    pub status: u16,
    pub bytes: u64,
    pub duration_ms: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<&'a str>,
    /// Decides who may read the line. A name would not, because another stack can take it later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// Formats times in RFC 3339. It formats the date and the whole seconds only when they change.
#[derive(Default)]
struct Clock {
    second: Option<u64>,
    text: String,
    whole_bytes: usize,
}

impl Clock {
    fn format(&mut self, since_epoch: Duration) -> &str {
        let second = since_epoch.as_secs();
        if self.second.replace(second) != Some(second) {
            self.text = model::rfc3339::format_utc(second.cast_signed(), 0);
            self.whole_bytes = self.text.len() - "Z".len();
        }

        self.text.truncate(self.whole_bytes);
        // Writing to a string cannot fail.
        let _ = write!(self.text, ".{:09}Z", since_epoch.subsec_nanos());
        &self.text
    }
}

struct Batch {
    text: Vec<u8>,
    _unwritten: GaugeGuard,
}

impl Batch {
    fn lines(&self) -> u64 {
        self.text.iter().filter(|byte| **byte == b'\n').count() as u64
    }
}

/// The queue of the writer thread, which exits when the last clone is dropped.
#[derive(Clone)]
pub struct LogQueue {
    sender: SyncSender<Batch>,
    pub unwritten_batches: Gauge,
    pub dropped_lines: Arc<Counter>,
}

impl LogQueue {
    pub fn start(mut sink: Box<dyn Write + Send>) -> io::Result<Self> {
        let (sender, batches) = sync_channel(QUEUED_BATCHES_MAX);
        let queue = Self { sender, unwritten_batches: Gauge::default(), dropped_lines: Arc::default() };
        let dropped_lines = Arc::clone(&queue.dropped_lines);
        std::thread::Builder::new().name("proxy-log".into()).spawn(move || {
            for batch in batches {
                if sink.write_all(&batch.text).and_then(|()| sink.flush()).is_err() {
                    dropped_lines.add(batch.lines());
                }
            }
        })?;
        Ok(queue)
    }
}

/// The batch that one I/O thread is filling.
pub struct LogBuffer {
    queue: LogQueue,
    batch: RefCell<Option<Batch>>,
    started: Notify,
    clock: RefCell<Clock>,
}

impl LogBuffer {
    pub fn new(queue: LogQueue) -> Self {
        Self { queue, batch: RefCell::default(), started: Notify::new(), clock: RefCell::default() }
    }

    /// Adds a line with the current time, in place of the entry's.
    pub fn push(&self, entry: Entry<'_>) {
        let mut clock = self.clock.borrow_mut();
        let entry = Entry { time: clock.format(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()), ..entry };

        let mut slot = self.batch.borrow_mut();
        let batch = slot.get_or_insert_with(|| {
            self.started.notify_one();
            Batch {
                text: Vec::with_capacity(BATCH_BYTES + USUAL_LINE_BYTES),
                _unwritten: self.queue.unwritten_batches.enter(),
            }
        });

        // Writing strings and numbers to a vector cannot fail.
        let _ = serde_json::to_writer(&mut batch.text, &entry);
        batch.text.push(b'\n');
        if batch.text.len() >= BATCH_BYTES {
            drop(slot);
            self.flush();
        }
    }

    /// Submits incomplete batches after a short delay. Never returns.
    pub async fn flush_periodically(&self) {
        loop {
            self.started.notified().await;
            tokio::time::sleep(BATCH_DELAY).await;
            self.flush();
        }
    }

    fn flush(&self) {
        if let Some(batch) = self.batch.take()
            && let Err(TrySendError::Full(batch) | TrySendError::Disconnected(batch)) =
                self.queue.sender.try_send(batch)
        {
            self.queue.dropped_lines.add(batch.lines());
        }
    }
}

impl Drop for LogBuffer {
    fn drop(&mut self) {
        self.flush();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_follows_every_change_of_the_time() {
        let mut clock = Clock::default();
        for (seconds, nanos) in [(0, 1), (0, 999_999_999), (86_400, 20), (86_399, 20)] {
            let expected = model::rfc3339::format_utc(seconds, nanos);
            assert_eq!(clock.format(Duration::new(seconds.cast_unsigned(), nanos)), expected);
        }
    }
}
