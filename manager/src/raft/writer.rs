//! The only thread that writes the log. It drains its queue into one transaction, so all writes that arrive during one
//! fsync share the next one (group commit).

use std::sync::{Arc, mpsc};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::storage::{PersistedTo, Storage, Write, notify_waiters};
use crate::error::Error;

/// Maximum number of writes per transaction, so that the first write in a long queue does not wait for the last.
const MAX_BATCH: usize = 8192;
/// Delay before retrying a write that failed because the disk is full.
const FULL_DISK_RETRY: Duration = Duration::from_millis(500);

/// A handle for queueing writes to the log writer thread.
pub struct Writer {
    queue: Mutex<mpsc::Sender<Write>>,
}

impl Writer {
    /// Starts the writer thread. The thread calls `flushed` with an append's ticket (sequence number) once that append
    /// and all earlier ones can be read from disk.
    pub fn start(disk: Arc<Storage>, flushed: impl Fn(u64) + Send + 'static) -> Result<Self, Error> {
        let (queue, writes) = mpsc::channel();
        let run = move || run(&disk, &writes, &flushed);
        let thread = std::thread::Builder::new().name("raft-log".into()).spawn(run);
        thread.map_err(|source| Error::Thread { name: "raft-log", source })?;
        Ok(Self { queue: Mutex::new(queue) })
    }

    /// Queues a write.
    pub fn send(&self, write: Write) -> std::io::Result<()> {
        let queue = self.queue.lock();
        queue.send(write).map_err(|_| std::io::Error::other("the raft log's writer has stopped"))
    }

    /// Flushes queued writes and closes the database.
    pub async fn stop(&self) {
        let (done, stopped) = oneshot::channel();
        if self.send(Write::Stop(done)).is_ok() {
            // An error means that the thread has already exited.
            let _ = stopped.await;
        }
    }
}

fn run(disk: &Storage, writes: &mpsc::Receiver<Write>, flushed: &dyn Fn(u64)) {
    let mut batch = Vec::new();
    while let Ok(first) = writes.recv() {
        collect(first, writes, &mut batch);
        // No caller waits for the committed position, so write it with the next transaction instead of starting one.
        if batch.iter().all(|write| matches!(write, Write::Committed(_))) {
            batch.drain(..batch.len() - 1);
            continue;
        }

        let result = write_with_retry(disk, &batch);
        if let Some(stopped) = notify_waiters(batch.drain(..), &result, flushed) {
            disk.close();
            // The caller may have stopped waiting.
            let _ = stopped.send(());
            break;
        }
    }
}

fn collect(first: Write, writes: &mpsc::Receiver<Write>, batch: &mut Vec<Write>) {
    let mut next = Some(first);
    while let Some(write) = next {
        let stop = matches!(write, Write::Stop(_));
        batch.push(write);
        next = if stop || batch.len() >= MAX_BATCH { None } else { writes.try_recv().ok() };
    }
}

/// Writes `batch`, retrying while the disk is full because a failed write would stop Raft permanently. Other errors are
/// returned.
fn write_with_retry(disk: &Storage, batch: &[Write]) -> Result<PersistedTo, Error> {
    loop {
        let error = match disk.write(batch) {
            Ok(durable) => {
                disk.full.send_if_modified(|full| std::mem::replace(full, false));
                return Ok(durable);
            }
            Err(error) => error,
        };

        let stopping = batch.iter().any(|write| matches!(write, Write::Stop(_)));
        if !error.is_full_disk() || stopping {
            return Err(error);
        }
        if !disk.full.send_replace(true) {
            tracing::error!(%error, "cannot write the raft log: waiting for free disk space");
        }

        std::thread::sleep(FULL_DISK_RETRY);
        match disk.reopen() {
            Err(error) if !error.is_full_disk() => return Err(error),
            _ => {}
        }
    }
}
