//! Downloads a large layer from several nodes concurrently, one byte range per request.
//!
//! A *complete source* has the whole layer. A *partial source* is a node that may still be downloading the layer, and
//! serves the ranges that it has received so far.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use hyper::body::Bytes;
use oci::manifest::Descriptor;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use super::repository::Repository;
use super::{Error, Result, range};

/// Size in bytes of the range requested from one source. About one range per source is buffered in memory.
const RANGE_SIZE: u64 = 4 << 20;
/// Partial sources are no longer used after this many consecutive ranges were missing or too slow.
const MISSES_MAX: usize = 3;
/// Partial sources are no longer used after this many ranges in total were too slow. Without this limit, a slow node
/// could stay in use by delivering every third range quickly.
const SLOW_REQUESTS_MAX: usize = 8;
/// Duration from which a range from a partial source counts as slow. It includes the time that the source itself waits
/// for the data. The cause may be the source or the local link.
const SLOW_THRESHOLD: Duration = Duration::from_millis(500);
/// Number of slow ranges between speed comparisons. A comparison fetches one range from a complete source, to find out
/// whether the local link is the bottleneck. Comparing more often would make the complete source send much of the layer
/// to every peer.
const COMPARE_EVERY: usize = 8;
/// A complete source is preferred if it is this many times faster than a partial source.
const SPEEDUP_FACTOR: u32 = 4;
/// Timeout for downloading one range. It allows for several concurrent ranges on a slow link.
const RANGE_TIMEOUT: Duration = Duration::from_secs(60);

/// The repositories from which a layer can be downloaded.
#[derive(Clone)]
pub struct LayerSources {
    /// Sources that have the whole layer, in the order in which they are tried.
    pub complete: Vec<Arc<Repository>>,
    /// Nodes that may still be downloading the layer themselves, nearest first.
    pub partial: Vec<Arc<Repository>>,
}

/// The download of one layer in ranges.
struct RangeDownload<'a> {
    sources: &'a LayerSources,
    layer: &'a Descriptor,
    selector: Mutex<SourceSelector>,
}

/// Chooses the source of the next range, based on how earlier ranges performed. Pure.
#[derive(Debug, Default)]
struct SourceSelector {
    /// Number of ranges that partial sources did not have or delivered too slowly.
    total_misses: usize,
    /// Like `total_misses`, but counts only consecutive misses.
    misses: usize,
    /// Number of requests to partial sources that took too long, whether or not they succeeded.
    slow_requests: usize,
    /// Number of ranges requested from partial sources.
    requests: usize,
    /// Number of ranges that partial sources delivered slowly, whatever the cause.
    slow: usize,
    /// Whether to fetch the next range from a complete source, to compare speeds.
    should_compare: bool,
    /// How long the last range from a complete source took.
    baseline: Option<Duration>,
}

impl SourceSelector {
    /// Returns the index of the partial source to use next, or `None` if partial sources should not be used. `partial`
    /// is the number of usable partial sources.
    fn next_partial(&self, partial: usize) -> Option<usize> {
        self.total_misses
            .checked_rem(partial)
            .filter(|_| self.misses < MISSES_MAX && self.slow_requests < SLOW_REQUESTS_MAX)
    }

    /// Returns whether to request the next range from the nearest partial source again, although that node was skipped
    /// earlier.
    ///
    /// The node may merely have started its download later. Going back to it is faster, because two nodes that download
    /// from the same source each get half of that source's bandwidth. Retries become exponentially rarer, because a
    /// range that the node lacks must be fetched from a complete source.
    fn should_retry_nearest(&mut self, index: usize) -> bool {
        self.requests += 1;
        index > 0 && self.requests > 2 && self.requests.is_power_of_two()
    }

    /// Records the result of retrying the nearest node. `took` is `None` if the node did not deliver the range.
    fn record_retry(&mut self, took: Option<Duration>) {
        if took.is_some_and(|took| !self.is_too_slow(took)) {
            (self.total_misses, self.misses) = (0, 0);
        }
    }

    fn is_too_slow(&self, took: Duration) -> bool {
        took >= SLOW_THRESHOLD && self.baseline.is_some_and(|complete| took > complete * SPEEDUP_FACTOR)
    }

    /// Records how long a request to a partial source took, whether or not it succeeded.
    fn record_latency(&mut self, elapsed: Duration) {
        self.slow_requests += usize::from(self.is_too_slow(elapsed));
    }

    /// Records the result of a request to a partial source. `took` is `None` if the node did not deliver the range.
    fn record_partial(&mut self, took: Option<Duration>) {
        if took.is_some_and(|took| took >= SLOW_THRESHOLD) {
            self.should_compare |= self.slow.is_multiple_of(COMPARE_EVERY);
            self.slow += 1;
        }
        if took.is_none_or(|took| self.is_too_slow(took)) {
            self.total_misses += 1;
            self.misses += 1;
        } else {
            self.misses = 0;
        }
    }
}

/// Downloads `layer` in ranges and forwards its bytes to `sender` in order. Stops early if no source can deliver a
/// range, or if only one usable source is left. Returns the number of bytes sent.
pub async fn download_ranges(
    sources: &LayerSources,
    layer: &Descriptor,
    sender: &mpsc::Sender<LayerChunk>,
    step: &watch::Sender<TransferState>,
) -> u64 {
    if layer.size <= 2 * RANGE_SIZE {
        return 0;
    }

    let download = RangeDownload { sources, layer, selector: Mutex::default() };
    let all = (0..layer.size.div_ceil(RANGE_SIZE)).map(|number| download.fetch_range(number));
    let mut ranges = futures::stream::iter(all).buffered(sources.complete.len().max(2));
    let mut have = 0;
    while let Some(Ok(chunks)) = ranges.next().await {
        for chunk in chunks {
            have += chunk.len() as u64;
            if sender.send(LayerChunk::Data(chunk)).await.is_err() {
                return layer.size;
            }
            step.send_replace(TransferState::Downloading(have));
        }
    }
    have
}

impl RangeDownload<'_> {
    /// Returns the partial source to use next, and whether this is a [retry of the nearest
    /// node](SourceSelector::should_retry_nearest).
    fn next_partial_source(&self) -> Option<(&Arc<Repository>, bool)> {
        let usable: Vec<_> = self.sources.partial.iter().filter(|node| !node.is_unhealthy()).collect();
        let mut selector = self.selector.lock();
        let index = selector.next_partial(usable.len())?;
        // Skip the retry if the next range is a speed comparison. That range comes from a complete source, so the retry
        // would be wasted.
        let is_retry = !selector.should_compare && selector.should_retry_nearest(index);
        Some((usable.get(if is_retry { 0 } else { index })?, is_retry))
    }

    /// Fetches one range, falling back to the next source on failure. Fails without a request if only one usable source
    /// is left.
    async fn fetch_range(&self, number: u64) -> Result<Vec<Bytes>> {
        let first = number * RANGE_SIZE;
        let index = usize::try_from(number).unwrap_or_default();
        let length = RANGE_SIZE.min(self.layer.size - first);
        let complete = &self.sources.complete;
        let mut failure = Error::no_source_for_layer(&self.layer.digest);
        let partial = self.next_partial_source();
        if partial.is_none() && complete.len() < 2 {
            return Err(failure);
        }

        let should_compare = std::mem::take(&mut self.selector.lock().should_compare);
        if let Some((partial, is_retry)) = partial.filter(|_| !should_compare) {
            let started = Instant::now();
            let result = self.fetch_from(partial, first, length).await;
            let took = result.is_ok().then(|| started.elapsed());
            self.selector.lock().record_latency(started.elapsed());
            match is_retry {
                true => self.selector.lock().record_retry(took),
                false => self.selector.lock().record_partial(took),
            }

            match result {
                Ok(data) => return Ok(data),
                Err(error) => {
                    tracing::debug!(host = partial.host(), layer = %self.layer.digest, %error, "peer did not deliver a layer range");
                }
            }
        }

        for repository in complete.iter().cycle().skip(index % complete.len().max(1)).take(complete.len()) {
            // Never skip the only complete source.
            if complete.len() > 1 && repository.is_unhealthy() {
                continue;
            }

            let started = Instant::now();
            match self.fetch_from(repository, first, length).await {
                Ok(data) => {
                    self.selector.lock().baseline = Some(started.elapsed());
                    return Ok(data);
                }
                Err(error) => {
                    tracing::info!(host = repository.host(), layer = %self.layer.digest, %error, "failed to fetch a layer range, trying the next source");
                    failure = error;
                }
            }
        }
        Err(failure)
    }

    async fn fetch_from(&self, repository: &Repository, first: u64, length: u64) -> Result<Vec<Bytes>> {
        with_timeout(RANGE_TIMEOUT, repository, read_range(repository, self.layer, first, length)).await
    }
}

/// Awaits a range download with a timeout. A source that is unreachable or times out is skipped from then on, also for
/// the other layers of the pull.
pub(super) async fn with_timeout<T>(
    timeout: Duration,
    repository: &Repository,
    data: impl Future<Output = Result<T>>,
) -> Result<T> {
    let result = tokio::time::timeout(timeout, data).await.unwrap_or_else(|_| {
        let host = repository.host();
        let what = "a layer range".to_owned();
        Err(Error::Interrupted { host, what, reason: format!("timed out after {} s", timeout.as_secs_f64()) })
    });
    if matches!(result, Err(Error::Interrupted { .. })) {
        repository.mark_unhealthy();
    }
    result
}

async fn read_range(repository: &Repository, layer: &Descriptor, first: u64, length: u64) -> Result<Vec<Bytes>> {
    let (url, response) = repository.blob_range(&layer.digest, Some(range::range_header(first, length))).await?;
    let content_range = response.headers().get(http::header::CONTENT_RANGE).and_then(|value| value.to_str().ok());
    let broken = |reason: &str| Error::Protocol { host: repository.host(), reason: reason.to_owned() };
    if !range::is_expected_range(response.status().as_u16(), content_range, first, layer.size) {
        return Err(broken("the response does not match the requested range of the layer"));
    }

    let mut body = response.into_body();
    let mut chunks = Vec::new();
    let mut have = 0;
    while let Some(chunk) = repository.http().chunk(&url, &mut body).await? {
        have += chunk.len() as u64;
        if have > length {
            break;
        }
        chunks.push(chunk);
    }

    if have == length {
        Ok(chunks)
    } else {
        Err(broken("the response length does not match the requested range of the layer"))
    }
}

/// The state of a layer download.
#[derive(Clone, Debug)]
pub enum TransferState {
    Waiting,
    Downloading(u64),
    Retrying(String),
    Done,
    Failed(Arc<Mutex<Option<Error>>>),
}

/// A message from the download task to the thread that writes the layer to disk.
pub enum LayerChunk {
    Data(Bytes),
    End,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_sources_are_dropped_if_complete_source_is_much_faster() {
        let took = |seconds| Some(Duration::from_secs(seconds));
        let mut selector = SourceSelector::default();
        assert_eq!((selector.next_partial(0), selector.next_partial(2)), (None, Some(0)));

        // On a slow local link every source is slow, which the periodic comparison detects.
        let mut compared = 0;
        for _ in 0..2 * COMPARE_EVERY {
            selector.record_partial(took(9));
            compared += usize::from(std::mem::take(&mut selector.should_compare));
            selector.baseline = took(8);
        }

        assert_eq!((compared, selector.next_partial(2)), (2, Some(0)));
        selector.baseline = took(2);
        selector.record_partial(took(9));
        assert_eq!(selector.next_partial(2), Some(1), "the next node may be faster");

        (1..MISSES_MAX).for_each(|_| selector.record_partial(took(9)));
        assert_eq!(selector.next_partial(2), None);
    }

    #[test]
    fn nearest_node_is_used_again_after_successful_retry() {
        let mut selector = SourceSelector { baseline: Some(SLOW_THRESHOLD), ..SourceSelector::default() };
        assert!(!selector.should_retry_nearest(0));
        selector.record_partial(None);
        let retries: Vec<usize> = (2..50).filter(|_| selector.should_retry_nearest(1)).collect();
        assert_eq!(retries, [4, 8, 16, 32]);
        for unsuccessful in [None, None, None, Some(SLOW_THRESHOLD * (SPEEDUP_FACTOR + 1))] {
            selector.record_retry(unsuccessful);
            assert_eq!(selector.next_partial(2), Some(1));
        }
        selector.record_retry(Some(SLOW_THRESHOLD));
        assert_eq!(selector.next_partial(2), Some(0));
    }

    #[test]
    fn alternating_slow_and_fast_ranges_cannot_keep_source_in_use() {
        let mut selector = SourceSelector { baseline: Some(Duration::from_millis(10)), ..SourceSelector::default() };
        for _ in 0..SLOW_REQUESTS_MAX {
            assert_eq!(selector.next_partial(1), Some(0));
            for elapsed in [RANGE_TIMEOUT, Duration::ZERO] {
                selector.record_latency(elapsed);
                selector.record_partial(Some(elapsed));
            }
        }
        assert_eq!(selector.next_partial(1), None);
    }

    #[test]
    fn only_consecutive_misses_disable_partial_sources() {
        let mut selector = SourceSelector::default();
        for result in [None, None, Some(Duration::ZERO), None, None] {
            selector.record_partial(result);
            assert!(selector.next_partial(2).is_some());
            assert!(!selector.should_compare);
        }
        selector.record_partial(None);
        assert_eq!(selector.next_partial(2), None);
    }
}
