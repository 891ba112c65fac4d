//! Syncing a large file while it is still written. The kernel would leave the disk idle until the sync at the end, and the writer idle
//! from then on. Merely beginning the writes (`sync_file_range`) is not enough where the disk has a large cache, as virtual ones do.

use std::fs::File;
use std::io;
use std::thread::{Builder, JoinHandle};

/// Bytes that are written between the beginnings of two syncs, at least.
const BETWEEN: usize = 32 << 20;

/// The syncs behind the writer of one file, one at a time.
#[derive(Default)]
pub(super) struct Behind {
    unsynced: usize,
    syncing: Option<JoinHandle<io::Result<()>>>,
    /// The kernel tells of lost writes only once: the sync at the end would succeed.
    failure: Option<io::Error>,
}

impl Behind {
    /// Notes that `file` has so many bytes more. It never waits for the disk.
    pub(super) fn wrote(&mut self, file: &File, bytes: usize) {
        self.unsynced = self.unsynced.saturating_add(bytes);
        if self.unsynced >= BETWEEN && self.syncing.as_ref().is_none_or(JoinHandle::is_finished) {
            self.wait();
            self.unsynced = 0;
            // Without a descriptor or a thread, more is left for the end.
            self.syncing = file.try_clone().and_then(|file| Builder::new().spawn(move || file.sync_data())).ok();
        }
    }

    /// Makes all of `file` durable.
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
