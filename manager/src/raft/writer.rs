//! The only thread that writes the log: it drains its queue into one transaction, so that whatever arrives during one fsync
//! shares the next (group commit).

use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::Duration;

use tokio::sync::oneshot;

use super::disk::{Disk, Durable, Write, finish};
use crate::error::Error;

/// Most entries in one transaction, so that the first of a long queue need not wait for the last.
const BATCH: usize = 8192;
/// How long a full disk is left alone before the write is tried again.
const FULL_DISK_RETRY: Duration = Duration::from_millis(500);

/// The writer's queue.
pub struct Writer {
    queue: Mutex<mpsc::Sender<Write>>,
}

impl Writer {
    /// Starts the thread. `flushed` is told the ticket of each append that can be read from disk, with all before it.
    pub fn start(disk: Arc<Disk>, flushed: impl Fn(u64) + Send + 'static) -> Result<Self, Error> {
        let (queue, writes) = mpsc::channel();
        let run = move || run(&disk, &writes, &flushed);
        let thread = std::thread::Builder::new().name("raft-log".into()).spawn(run);
        thread.map_err(|source| Error::Thread { name: "raft-log", source })?;
        Ok(Self { queue: Mutex::new(queue) })
    }

    /// Queues a write.
    pub fn send(&self, write: Write) -> std::io::Result<()> {
        let queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        queue.send(write).map_err(|_| std::io::Error::other("the raft log's writer has stopped"))
    }

    /// Writes what is queued and closes the database.
    pub async fn stop(&self) {
        let (done, stopped) = oneshot::channel();
        if self.send(Write::Stop(done)).is_ok() {
            // An error means that the thread has ended already.
            let _ = stopped.await;
        }
    }
}

fn run(disk: &Disk, writes: &mpsc::Receiver<Write>, flushed: &dyn Fn(u64)) {
    let mut batch = Vec::new();
    while let Ok(first) = writes.recv() {
        collect(first, writes, &mut batch);
        // Nobody waits for these: they ride in the next transaction instead of costing one.
        if batch.iter().all(|write| matches!(write, Write::Committed(_))) {
            batch.drain(..batch.len() - 1);
            continue;
        }
        let result = write_patiently(disk, &batch);
        if let Some(stopped) = finish(batch.drain(..), &result, flushed) {
            disk.close();
            // Nobody may wait any more.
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
        next = if stop || batch.len() >= BATCH { None } else { writes.try_recv().ok() };
    }
}

/// A full disk is waited out, since failing the write would end Raft for good; other errors are returned.
fn write_patiently(disk: &Disk, batch: &[Write]) -> Result<Durable, Error> {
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
            tracing::error!(%error, "the raft log waits for room on its disk");
        }
        std::thread::sleep(FULL_DISK_RETRY);
        match disk.reopen() {
            Err(error) if !error.is_full_disk() => return Err(error),
            _ => {}
        }
    }
}
