//! Debounces file changes into batches. Saving in an editor causes several events, and switching branches causes
//! thousands. Pure.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

/// How long to wait after the most recent change before processing a batch. Compose uses the same value.
const QUIET_PERIOD: Duration = Duration::from_millis(500);

/// The maximum time that a batch is delayed when changes keep arriving.
const MAX_DELAY: Duration = Duration::from_secs(5);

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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn paths() -> impl Strategy<Value = BTreeSet<PathBuf>> {
        prop::collection::btree_set("/p/src(/[ab.~]{1,2}){0,3}".prop_map(PathBuf::from), 0..12)
    }

    proptest! {
        #[test]
        fn debouncing_keeps_every_change_and_respects_max_delay(
            steps in prop::collection::vec((paths(), 0u64..900), 1..20)
        ) {
            let mut batch = Batch::default();
            let mut now = Duration::ZERO;
            let mut added = BTreeSet::new();
            let mut taken = BTreeSet::new();
            let mut oldest = None;
            for (paths, pause) in steps {
                now += Duration::from_millis(pause);
                if batch.deadline().is_some_and(|due| due <= now) {
                    taken.extend(batch.take());
                    oldest = None;
                }
                if !paths.is_empty() {
                    oldest.get_or_insert(now);
                }
                added.extend(paths.clone());
                batch.add(paths, now);
                prop_assert_eq!(batch.deadline().is_some(), oldest.is_some());
                if let (Some(due), Some(oldest)) = (batch.deadline(), oldest) {
                    prop_assert!(due <= oldest + MAX_DELAY);
                    prop_assert!(due <= now + QUIET_PERIOD);
                    prop_assert!(due >= oldest + QUIET_PERIOD.min(MAX_DELAY));
                }
            }
            taken.extend(batch.take());
            prop_assert_eq!(taken, added);
            prop_assert_eq!(batch.deadline(), None);
        }
    }

    #[test]
    fn requeued_paths_wait_for_next_change() {
        let mut batch = Batch::default();
        batch.requeue(["/a".into()].into());
        assert_eq!(batch.deadline(), None);
        batch.add(["/b".into()], Duration::from_secs(1));
        assert_eq!(batch.take().len(), 2);
    }
}
