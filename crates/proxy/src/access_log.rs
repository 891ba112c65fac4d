//! The access log. Each I/O thread collects lines in a batch, and one other thread writes the batches.

use std::cell::RefCell;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::time::{Duration, SystemTime};

use serde::Serialize;
use tokio::sync::Notify;

use crate::counts::{Counter, Gauge, GaugeGuard};

const BATCH_BYTES: usize = 32 << 10;
const BATCH_DELAY: Duration = Duration::from_millis(100);
const QUEUED_BATCHES_MAX: usize = 128;

/// One line of the log. It has no query string or header values, because those may contain credentials.
#[derive(Serialize)]
pub struct Entry<'a> {
    pub time: String,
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

/// Returns the current time in RFC 3339 format.
pub fn timestamp() -> String {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    model::rfc3339::format_utc(now.as_secs().cast_signed(), now.subsec_nanos())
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
}

impl LogBuffer {
    pub fn new(queue: LogQueue) -> Self {
        Self { queue, batch: RefCell::default(), started: Notify::new() }
    }

    pub fn push(&self, entry: &Entry<'_>) {
        let mut slot = self.batch.borrow_mut();
        let batch = slot.get_or_insert_with(|| {
            self.started.notify_one();
            Batch { text: Vec::new(), _unwritten: self.queue.unwritten_batches.enter() }
        });

        // Writing strings and numbers to a vector cannot fail.
        let _ = serde_json::to_writer(&mut batch.text, entry);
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
