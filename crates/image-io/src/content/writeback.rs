//! Syncs a large file in the background while it is being written.
//!
//! Without this, the disk would be idle until the final sync, and the writer would then have to wait for all the data.
//! Merely starting the writeback (`sync_file_range`) is not enough for disks with a large cache, such as virtual disks.

use std::fs::File;
use std::io;
use std::thread::{Builder, JoinHandle};

/// Minimum number of bytes written between the starts of two syncs.
const SYNC_INTERVAL_BYTES: usize = 32 << 20;

/// Runs the background syncs of one writer, one at a time.
#[derive(Default)]
pub struct Writeback {
    unsynced: usize,
    syncing: Option<JoinHandle<io::Result<()>>>,
    /// The error of a failed background sync, saved for `finish`. The kernel reports lost writes only once, so the
    /// final sync would otherwise hide the failure.
    failure: Option<io::Error>,
}

impl Writeback {
    /// Records that `bytes` more were written to `file`, and starts a sync if one is due. Never waits for the disk.
    pub fn record_write(&mut self, file: &File, bytes: usize) {
        self.unsynced = self.unsynced.saturating_add(bytes);
        if self.unsynced >= SYNC_INTERVAL_BYTES && self.syncing.as_ref().is_none_or(JoinHandle::is_finished) {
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
    fn syncs_only_large_files_and_reports_background_errors() {
        let good = tempfile::tempfile().unwrap();
        let unsyncable = File::open("/dev/null").unwrap();
        for (first, bytes, is_durable) in
            [(&good, SYNC_INTERVAL_BYTES, true), (&unsyncable, 1, true), (&unsyncable, SYNC_INTERVAL_BYTES, false)]
        {
            for keeps_writing in [false, true] {
                let mut writeback = Writeback::default();
                writeback.record_write(first, bytes - 1);
                writeback.record_write(first, 1);
                if keeps_writing {
                    while writeback.syncing.as_ref().is_some_and(|syncing| !syncing.is_finished()) {
                        std::thread::yield_now();
                    }
                    writeback.record_write(&good, SYNC_INTERVAL_BYTES);
                }
                assert_eq!(writeback.finish(&good).is_ok(), is_durable, "{bytes} bytes, {keeps_writing}");
            }
        }
        assert!(Writeback::default().finish(&unsyncable).is_err());
    }
}
