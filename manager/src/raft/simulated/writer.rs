//! Simulated log writer that needs no thread. The file is real, but fsync latency is virtual, and queued writes are
//! lost on a power failure.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::AsyncRuntime;
use openraft::storage::IOFlushed;
use tokio::sync::mpsc;

use super::runtime::Runtime;
use super::storage::{Storage, Write, notify_waiters};
use crate::error::Error;

const FSYNC: Duration = Duration::from_micros(700);

/// Extra delay between the early acknowledgement and the write in the deliberately broken writer.
const EARLY_ACK_WRITE_DELAY: Duration = Duration::from_millis(50);

thread_local! {
    /// Injects a bug: the writer acknowledges entries before they are on disk.
    pub static ACK_BEFORE_FSYNC: Cell<bool> = const { Cell::new(false) };
}

/// A handle for queueing writes to the simulated log writer.
pub struct Writer {
    disk: Arc<Storage>,
    queue: mpsc::UnboundedSender<Write>,
}

impl Writer {
    pub fn start(disk: Arc<Storage>, flushed: impl Fn(u64) + Send + 'static) -> Result<Self, Error> {
        let (queue, writes) = mpsc::unbounded_channel();
        Runtime::spawn(run(disk.clone(), writes, flushed));
        Ok(Self { disk, queue })
    }

    pub fn send(&self, write: Write) -> std::io::Result<()> {
        self.queue.send(write).map_err(|_| std::io::Error::other("the power is off"))
    }

    /// Simulates a power failure.
    pub async fn stop(&self) {
        self.disk.close();
    }
}

async fn run(disk: Arc<Storage>, mut writes: mpsc::UnboundedReceiver<Write>, flushed: impl Fn(u64) + Send + 'static) {
    while let Some(first) = writes.recv().await {
        let mut batch = vec![first];
        if ACK_BEFORE_FSYNC.get() {
            batch.iter_mut().for_each(acknowledge);
            Runtime::sleep(EARLY_ACK_WRITE_DELAY).await;
        }

        Runtime::sleep(FSYNC).await;
        while let Ok(write) = writes.try_recv() {
            batch.push(write);
        }

        let result = disk.write(&batch);
        notify_waiters(batch.into_iter(), &result, &flushed);
        if result.is_err() {
            return;
        }
    }
}

fn acknowledge(write: &mut Write) {
    if let Write::Append { done, .. } = write {
        std::mem::replace(done, IOFlushed::noop()).io_completed(Ok(()));
    }
}
