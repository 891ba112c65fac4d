//! Reads container logs in Docker's json-file format, as written and rotated by the shim.
//!
//! - [`line`]: parses a log line (pure)
//! - [`batch`]: batches the parsed lines (pure)
//! - [`files`]: opens the set of rotated files
//! - [`reader`]: reads the files forwards and follows new output
//! - [`tail`]: finds the last N lines
//! - [`retained`]: keeps the logs of removed tasks
//! - `merged`: reads many of those in time order
//! - `watch`: waits for new output

mod batch;
mod files;
mod line;
mod merged;
mod reader;
pub mod retained;
mod tail;
#[cfg(test)]
mod tests;
mod watch;

use std::future::Future;
use std::mem::take;
use std::path::Path;
use std::time::Duration;

use model::Timestamp;
use tokio::sync::mpsc;

use self::watch::NextChange;
use crate::Result;
use crate::offload::blocking;
pub use batch::{LogBatcher, Text, TextChunk};
pub use files::LogPath;
pub use line::Line;
pub use merged::{Merged, MergedBatch};
pub use reader::{Progress, Reader};

/// The shortest time between two reads of a followed log, once they have reached its end.
const READ_INTERVAL: Duration = Duration::from_millis(50);
/// The number of batches that are buffered for a slow consumer.
const BUFFERED_BATCHES: usize = 2;

/// Selects the log records to return.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Query {
    /// The maximum number of lines to return from the end of the log.
    pub tail: Option<u64>,
    /// Records older than this time are skipped.
    pub since: Option<Timestamp>,
    /// Records newer than this time are skipped.
    pub until: Option<Timestamp>,
    /// Whether to include standard output.
    pub stdout: bool,
    /// Whether to include standard error.
    pub stderr: bool,
}

impl Default for Query {
    fn default() -> Self {
        Self { tail: None, since: None, until: None, stdout: true, stderr: true }
    }
}

impl Query {
    fn wants_stream(&self, line: &Line<'_>) -> bool {
        if line.stderr { self.stderr } else { self.stdout }
    }

    fn is_before(&self, line: &Line<'_>) -> bool {
        self.since.is_some_and(|since| line.at < since)
    }

    fn is_after(&self, line: &Line<'_>) -> bool {
        self.until.is_some_and(|until| line.at > until)
    }
}

/// A channel that delivers the batches produced by the collector `C`.
type Batches<C> = mpsc::Receiver<Result<<C as LogBatcher>::Batch>>;

/// Reads the current contents of the log at `path` in batches. The channel is bounded, and dropping the receiver stops
/// the read.
pub fn read<C: LogBatcher>(path: impl Into<LogPath>, query: Query, collect: C) -> Batches<C> {
    follow(path, query, collect, std::future::ready(()))
}

/// Reads the log at `path` and follows new output. The future `ended` signals that the container has exited. Once it
/// resolves, the remaining output is read and the stream ends.
///
/// A missing file is treated as an empty log.
pub fn follow<C: LogBatcher>(
    path: impl Into<LogPath>,
    query: Query,
    collect: C,
    ended: impl Future<Output = ()> + Send + 'static,
) -> Batches<C> {
    let path = path.into();
    let (sender, receiver) = mpsc::channel(BUFFERED_BATCHES);
    tokio::spawn(async move {
        if let Err(error) = pump(path, query, collect, &sender, ended).await {
            // Ignore the error if the receiver was dropped.
            let _ = sender.send(Err(error)).await;
        }
    });
    receiver
}

async fn pump<C: LogBatcher>(
    path: LogPath,
    query: Query,
    mut collect: C,
    sender: &mpsc::Sender<Result<C::Batch>>,
    ended: impl Future<Output = ()> + Send,
) -> Result<()> {
    // No event marks the end of a query's time range, so such a query polls.
    let watched = path.live.parent().filter(|_| query.until.is_none()).map(Path::to_owned);
    let mut reader = blocking("reading a log", move || Reader::open(path, query)).await?;
    tokio::pin!(ended);

    let mut is_last_round = false;
    let mut change = NextChange::default();
    loop {
        let progress;
        (reader, collect, progress) = blocking("reading a log", move || read_batch(reader, collect)).await?;
        if let Some(batch) = collect.take()
            && sender.send(Ok(batch)).await.is_err()
        {
            return Ok(());
        }

        match progress {
            Progress::Done => return Ok(()),
            Progress::More => continue,
            Progress::Drained if is_last_round => return Ok(()),
            Progress::Drained => {}
        }

        let interval = tokio::time::sleep(READ_INTERVAL);
        tokio::select! {
            // Read once more, because the container may have written output between the last read and its exit.
            () = &mut ended => is_last_round = true,
            () = sender.closed() => return Ok(()),
            _ = futures::future::join(interval, take(&mut change).wait()) => {
                is_last_round = is_past(query.until);
                // The watch must exist before the read, or output between the two would go unnoticed.
                change = watched.as_deref().map(NextChange::of).unwrap_or_default();
            }
        }
    }
}

fn read_batch<C: LogBatcher>(mut reader: Reader, mut collect: C) -> Result<(Reader, C, Progress)> {
    loop {
        let progress = reader.read(&mut collect)?;
        if progress != Progress::More || collect.is_full() {
            return Ok((reader, collect, progress));
        }
    }
}

/// Returns whether `until` has passed, so that no future record can match.
fn is_past(until: Option<Timestamp>) -> bool {
    until.is_some_and(|until| crate::clock::wall() > until)
}
