//! Wakes the followers of a log when its directory changes. All of them share one inotify instance.

use std::collections::HashMap;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::Errno;
use tokio::sync::watch;

static WATCHER: LazyLock<Option<Arc<Watcher>>> = LazyLock::new(Watcher::start);

/// The next change of the files in a directory.
#[derive(Default)]
pub struct NextChange(Option<watch::Receiver<()>>);

impl NextChange {
    /// Starts to watch `directory`.
    pub fn of(directory: &Path) -> Self {
        Self(WATCHER.as_ref().and_then(|watcher| watcher.subscribe(directory)))
    }

    /// Waits for the change. Returns immediately if the watch could not be created.
    pub async fn wait(self) {
        if let Some(mut receiver) = self.0 {
            // The sender is dropped at the change.
            let _ = receiver.changed().await;
        }
    }
}

struct Watcher {
    inotify: OwnedFd,
    /// The subscriptions, by watch descriptor.
    waiting: Mutex<HashMap<i32, watch::Sender<()>>>,
}

impl Watcher {
    fn start() -> Option<Arc<Self>> {
        let inotify = inotify::init(CreateFlags::CLOEXEC).ok()?;
        let watcher = Arc::new(Self { inotify, waiting: Mutex::default() });

        let reader = Arc::clone(&watcher);
        std::thread::Builder::new().name("log-watch".into()).spawn(move || reader.deliver()).ok()?;
        Some(watcher)
    }

    /// A watch ends with its first event, so that a busy container causes no more events than its follower has reads.
    fn subscribe(&self, directory: &Path) -> Option<watch::Receiver<()>> {
        let events = WatchFlags::MODIFY | WatchFlags::CREATE | WatchFlags::MOVE | WatchFlags::ONESHOT;

        // The lock keeps the event from being delivered before the subscription exists.
        let mut waiting = self.waiting.lock();
        let descriptor = inotify::add_watch(&self.inotify, directory, events).ok()?;
        Some(waiting.entry(descriptor).or_default().subscribe())
    }

    fn deliver(&self) {
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut events = inotify::Reader::new(&self.inotify, &mut buffer);
        loop {
            match events.next() {
                Ok(event) if event.events().contains(ReadFlags::QUEUE_OVERFLOW) => self.waiting.lock().clear(),
                Ok(event) => drop(self.waiting.lock().remove(&event.wd())),
                Err(Errno::INTR) => {}
                Err(error) => return tracing::error!(%error, "failed to read inotify events; followed logs will stall"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_change_wakes_every_follower_of_its_directory_and_no_other() {
        let [changed, silent] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [first, second, other] = [&changed, &changed, &silent].map(|dir| NextChange::of(dir.path()));

        fs::write(changed.path().join("log"), "line").unwrap();
        first.wait().await;
        second.wait().await;
        assert!(other.wait().now_or_never().is_none());
    }

    #[test]
    fn a_directory_without_a_watch_is_polled() {
        assert!(NextChange::of(Path::new("/no/such/directory")).wait().now_or_never().is_some());
    }
}
