//! Tracks the image pulls that this node's tasks are waiting for. Progress is available on request and is not streamed
//! to the managers.

use std::collections::BTreeMap;

use oci::{Digest, Reference};
use parking_lot::Mutex;
use registry::{Event, LayerState, Reporter};
use tokio::sync::mpsc;

/// Capacity of the progress event channel.
const CHANNEL_CAPACITY: usize = 64;

/// The progress of one image pull.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PullProgress {
    /// The full image reference, including the digest.
    pub image: String,
    /// The nodes or the registry being pulled from, each as `host:port`.
    pub from: Vec<String>,
    /// The reason for the current retry, if any.
    pub retry_reason: Option<String>,
    /// The bytes received and total bytes of each layer that the node was missing.
    layers: BTreeMap<Digest, (u64, u64)>,
}

impl PullProgress {
    /// Returns the bytes received and the total bytes. Both are zero while the sizes are unknown.
    pub fn bytes(&self) -> (u64, u64) {
        self.layers.values().fold((0, 0), |(have, all), (own, size)| (have + own, all + size))
    }

    fn update(&mut self, event: Event) {
        match event {
            Event::Sources(hosts) => self.from = hosts,
            Event::Layer { digest, state: LayerState::Exists, .. } => drop(self.layers.remove(&digest)),
            Event::Layer { digest, state, current, total, detail } => {
                let before = self.layers.get(&digest).map_or(0, |(have, _)| *have);
                let have = match state {
                    LayerState::Waiting | LayerState::Downloading => current,
                    LayerState::Retrying => before,
                    _ => total,
                };
                self.layers.insert(digest, (have, total));
                if detail.is_some() || have > before {
                    self.retry_reason = detail;
                }
            }
            Event::Message(_) | Event::Pulling { .. } | Event::Done(_) => {}
        }
    }
}

/// The pulls in progress, keyed by a number that identifies the waiting caller.
#[derive(Debug, Default)]
pub struct ActivePulls(Mutex<BTreeMap<u64, PullProgress>>);

/// Removes a pull from the list when its caller stops waiting.
struct PullGuard<'a>(&'a ActivePulls, u64);

impl Drop for PullGuard<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

impl ActivePulls {
    /// Returns the progress of all active pulls.
    pub fn list(&self) -> Vec<PullProgress> {
        self.0.lock().values().cloned().collect()
    }

    /// Runs `work`, which pulls `image`, and tracks the progress events that it reports.
    pub async fn track<F: Future>(&self, image: &Reference, work: impl FnOnce(Reporter) -> F) -> F::Output {
        let guard = {
            let mut pulls = self.0.lock();
            let number = pulls.last_key_value().map_or(0, |(last, _)| last + 1);
            pulls.insert(number, PullProgress { image: image.to_string(), ..PullProgress::default() });
            PullGuard(self, number)
        };

        let (events, mut receiver) = mpsc::channel(CHANNEL_CAPACITY);
        let consume = async {
            while let Some(event) = receiver.recv().await {
                if let Some(pull) = self.0.lock().get_mut(&guard.1) {
                    pull.update(event);
                }
            }
        };
        tokio::join!(work(Reporter::new(events)), consume).0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn pull_progress_tracks_bytes_and_retry_reason() {
        let pulls = ActivePulls::default();
        let image = "web:2".parse::<Reference>().unwrap();
        let layer = |name: &str, state, current, detail: Option<&str>| {
            let digest = Digest::sha256(name.as_bytes());
            let detail = detail.map(str::to_owned);
            Event::Layer { digest, state, current, total: 100, detail }
        };

        let check = async |change: &str, expected: ((u64, u64), Option<&str>)| {
            // Yield so that the queued events are processed.
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
            let pull = pulls.list().remove(0);
            assert_eq!((pull.bytes(), pull.retry_reason.as_deref()), expected, "{change}");
        };

        let work = |reporter: Reporter| async {
            for layer in [layer("a", LayerState::Waiting, 0, None), layer("b", LayerState::Waiting, 0, None)] {
                reporter.emit(layer).await;
            }

            reporter.emit(layer("a", LayerState::Exists, 0, None)).await;
            reporter.emit(layer("b", LayerState::Downloading, 40, None)).await;
            check("existing layers do not count", ((40, 100), None)).await;
            reporter.emit(layer("b", LayerState::Retrying, 0, Some("it stalls"))).await;
            check("a retry keeps the bytes received", ((40, 100), Some("it stalls"))).await;
            reporter.emit(layer("b", LayerState::Downloading, 50, None)).await;
            check("progress clears the retry reason", ((50, 100), None)).await;
            drop(reporter);
            7
        };
        assert_eq!((pulls.track(&image, work).await, pulls.list()), (7, Vec::new()));
    }
}
