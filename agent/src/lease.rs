//! The node's lease. Singleton containers must never run on two nodes simultaneously, so they may run only while the
//! managers receive this node's heartbeats.
//!
//! The lease expires automatically, on a clock that keeps counting while the machine is suspended. Shims read the lease
//! file and enforce the expiry even when the daemon is not running.

use std::path::PathBuf;
use std::time::Duration;

use model::shim::{lease_text, parse_lease};
use sys::fs::{Durability, write_atomic};
use tokio::sync::watch;

use crate::clock;

/// A time-limited permission from the managers to run singleton containers on this node.
#[derive(Debug)]
pub struct Lease {
    file: PathBuf,
    until: watch::Sender<Duration>,
}

impl Lease {
    /// Loads the lease from `file`. A lease that a previous daemon obtained since boot stays valid until it expires.
    pub fn load(file: PathBuf) -> Self {
        let until = std::fs::read_to_string(&file).ok().and_then(|text| parse_lease(&text));
        Self { file, until: watch::Sender::new(until.unwrap_or_default()) }
    }

    /// Extends the lease to `until`, as granted by a manager. The lease is never shortened.
    pub fn renew(&self, until: Duration) {
        if until <= *self.until.borrow() {
            return;
        }
        // Write the file first, because the shim of a container that starts under this lease reads it.
        match write_atomic(&self.file, lease_text(until).as_bytes(), 0o666, Durability::Unsynced) {
            Ok(()) => drop(self.until.send_replace(until)),
            Err(error) => {
                tracing::error!(%error, file = %self.file.display(), "failed to save the lease for singleton containers");
            }
        }
    }

    /// Returns whether the lease is currently valid.
    pub fn is_held(&self) -> bool {
        clock::now().monotonic < *self.until.borrow()
    }

    /// Waits until the lease expires if `held` is true, or until it is acquired if `held` is false.
    pub async fn wait_for_change(&self, held: bool) {
        let mut changes = self.until.subscribe();
        loop {
            let until = *changes.borrow_and_update();
            let remaining = until.saturating_sub(clock::now().monotonic);
            if remaining.is_zero() == held {
                return;
            }

            let end = async {
                match held {
                    true => tokio::time::sleep(remaining).await,
                    false => std::future::pending().await,
                }
            };

            tokio::select! {
                () = end => {}
                // This cannot fail, because `self` owns the sender.
                _ = changes.changed() => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lease_expires_and_survives_daemon_restart() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("lease");
        let lease = Lease::load(file.clone());
        assert!(!lease.is_held());

        let until = clock::now().monotonic + Duration::from_secs(600);
        lease.renew(until);
        lease.wait_for_change(false).await;
        assert!(lease.is_held());
        assert!(Lease::load(file.clone()).is_held());

        // A late renewal does not shorten the lease.
        lease.renew(until - Duration::from_secs(600));
        assert!(lease.is_held());
        let short = Lease::load(dir.path().join("other"));
        short.renew(clock::now().monotonic + Duration::from_millis(5));
        short.wait_for_change(true).await;
        assert!(!short.is_held());
    }
}
