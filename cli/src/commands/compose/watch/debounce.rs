//! Debounces file changes into batches. Saving in an editor causes several events, and switching branches causes
//! thousands. Pure.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

/// How long to wait after the most recent change before processing a batch. Compose uses the same value.
pub const QUIET_PERIOD: Duration = Duration::from_millis(500);

/// The maximum time that a batch is delayed when changes keep arriving.
pub const MAX_DELAY: Duration = Duration::from_secs(5);

/// Changed paths that have not been processed yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Batch {
    paths: BTreeSet<PathBuf>,
    /// The times of the first and the last change in the batch.
    first_and_last: Option<(Duration, Duration)>,
}

impl Batch {
    /// Adds paths that changed at `now`, measured from an arbitrary fixed start time.
    pub fn add(&mut self, paths: impl IntoIterator<Item = PathBuf>, now: Duration) {
        for path in paths {
            self.paths.insert(path);
            self.first_and_last = Some((self.first_and_last.map_or(now, |(first, _)| first), now));
        }
    }

    /// Puts back paths whose processing failed. This does not schedule the batch: the paths are retried together with
    /// the next change.
    pub fn requeue(&mut self, paths: BTreeSet<PathBuf>) {
        self.paths.extend(paths);
    }

    /// Returns when the batch should be processed, or `None` if nothing has changed.
    pub fn deadline(&self) -> Option<Duration> {
        self.first_and_last.map(|(first, last)| (last + QUIET_PERIOD).min(first + MAX_DELAY))
    }

    /// Removes and returns all paths.
    pub fn take(&mut self) -> BTreeSet<PathBuf> {
        self.first_and_last = None;
        std::mem::take(&mut self.paths)
    }
}
