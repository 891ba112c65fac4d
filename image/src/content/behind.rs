//! Syncs a large file in the background while it is being written.
//!
//! Otherwise the disk would be idle until the final sync, and the writer idle during it. Only starting the writeback
//! (`sync_file_range`) is not enough for disks with a large cache, such as virtual disks.

use std::fs::File;
use std::io;
use std::thread::{Builder, JoinHandle};

/// Minimum number of bytes written between the starts of two syncs.
const BETWEEN: usize = 32 << 20;

/// Runs the background syncs of one file, one at a time.
#[derive(Default)]
pub(super) struct Behind {
    unsynced: usize,
    syncing: Option<JoinHandle<io::Result<()>>>,
    /// The error of a background sync. The kernel reports lost writes only once, so the final sync would succeed.
    failure: Option<io::Error>,
}

impl Behind {
    /// Records that `bytes` more were written to `file`, and starts a sync if one is due. Never waits for the disk.
    pub(super) fn wrote(&mut self, file: &File, bytes: usize) {
        self.unsynced = self.unsynced.saturating_add(bytes);
        if self.unsynced >= BETWEEN && self.syncing.as_ref().is_none_or(JoinHandle::is_finished) {
            self.wait();
            self.unsynced = 0;
            // If the descriptor cannot be cloned or the thread cannot start, a later sync covers this data.
            self.syncing = file.try_clone().and_then(|file| Builder::new().spawn(move || file.sync_data())).ok();
        }
    }

    /// Syncs the rest of `file` to disk, or returns the error of an earlier background sync.
    pub(super) fn finish(mut self, file: &File) -> io::Result<()> {
        self.wait();
        self.failure.map_or_else(|| file.sync_all(), Err)
    }

    fn wait(&mut self) {
        let Some(syncing) = self.syncing.take() else { return };
        if let Err(error) = syncing.join().unwrap_or_else(|_| Err(io::ErrorKind::Other.into())) {
            self.failure = Some(error);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_files_are_synced_on_the_way_and_no_failure_of_that_is_lost() {
        let (good, unsyncable) = (tempfile::tempfile().unwrap(), File::open("/dev/null").unwrap());
        for (first, bytes, is_durable) in
            [(&good, BETWEEN, true), (&unsyncable, 1, true), (&unsyncable, BETWEEN, false)]
        {
            for goes_on in [false, true] {
                let mut behind = Behind::default();
                behind.wrote(first, bytes - 1);
                behind.wrote(first, 1);
                if goes_on {
                    while behind.syncing.as_ref().is_some_and(|syncing| !syncing.is_finished()) {
                        std::thread::yield_now();
                    }
                    behind.wrote(&good, BETWEEN);
                }
                assert_eq!(behind.finish(&good).is_ok(), is_durable, "{bytes} bytes, {goes_on}");
            }
        }
        assert!(Behind::default().finish(&unsyncable).is_err());
    }
}
