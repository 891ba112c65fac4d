//! Downloads a large layer from several nodes concurrently, one byte range per request (ADR 18).
//!
//! A *complete source* has the whole layer. A *partial source* is a node that may still be downloading the layer, and
//! serves the ranges that it has received so far.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::StreamExt;
use hyper::body::Bytes;
use tokio::sync::{mpsc, watch};

use super::client::Repository;
use super::transfer::{Piece, Step};
use super::{Error, Result, range};
use crate::manifest::Descriptor;

/// Size in bytes of the range requested from one source. About one range per source is buffered in memory.
const SHARE: u64 = 4 << 20;
/// Number of consecutive missing or too slow ranges after which nodes that are still downloading the layer are no
/// longer used.
const MISSES: usize = 3;
/// Total number of too slow ranges after which nodes that are still downloading the layer are no longer used. Without
/// this limit, one fast range in three would keep a slow node in use.
const LATE_MAX: usize = 8;
/// A range from a node that is still downloading counts as slow if it takes this long, including that node's wait for
/// the data. The cause may be that node or the local link.
const SLOW: Duration = Duration::from_millis(500);
/// Once per this many slow ranges, one range is fetched from a node that has the whole layer, to find out whether the
/// local link is the bottleneck. Comparing more often would make that node send much of the layer to every peer.
const COMPARED: usize = 8;
/// A node that has the whole layer is preferred if it is this many times faster than a node that is still downloading.
const FASTER: u32 = 4;
/// Timeout for downloading one range. It allows for several concurrent ranges on a slow link.
const PATIENCE: Duration = Duration::from_secs(60);

/// The repositories from which a layer can be downloaded.
#[derive(Clone)]
pub struct Sources {
    /// Sources that have the whole layer, in the order in which they are tried.
    pub whole: Vec<Arc<Repository>>,
    /// Nodes that may still be downloading the layer themselves, nearest first.
    pub ahead: Vec<Arc<Repository>>,
}

/// The download of one layer in ranges.
struct Shares<'a> {
    sources: &'a Sources,
    layer: &'a Descriptor,
    pace: Mutex<Pace>,
}

/// Chooses the source of the next range, based on how earlier ranges performed. Pure.
#[derive(Debug, Default)]
struct Pace {
    /// Number of ranges that partial sources did not have or delivered too slowly. `misses` counts only the consecutive
    /// ones.
    lacked: usize,
    misses: usize,
    /// Number of requests to partial sources that took too long, whether or not they succeeded.
    late: usize,
    /// Number of ranges requested from partial sources.
    asked: usize,
    /// Number of ranges that partial sources delivered slowly, whatever the cause.
    slow: usize,
    /// Whether to fetch the next range from a complete source, to compare speeds.
    is_compared: bool,
    /// How long the last range from a complete source took.
    whole: Option<Duration>,
}

impl Pace {
    /// Returns the index of the partial source to use next, given how many there are, or `None` if partial sources
    /// should not be used.
    fn turn(&self, ahead: usize) -> Option<usize> {
        self.lacked.checked_rem(ahead).filter(|_| self.misses < MISSES && self.late < LATE_MAX)
    }

    /// Returns whether to retry the nearest node for the next range, although it was skipped earlier.
    ///
    /// That node may merely have started later, and two nodes that download from the same source each get half of its
    /// bandwidth. Retries become exponentially rarer, because a range that the node lacks must be fetched from a
    /// complete source.
    fn looks_back(&mut self, turn: usize) -> bool {
        self.asked += 1;
        turn > 0 && self.asked > 2 && self.asked.is_power_of_two()
    }

    /// Records the result of retrying the nearest node. `took` is `None` if the node did not deliver the range.
    fn looked_back(&mut self, took: Option<Duration>) {
        if took.is_some_and(|took| !self.is_too_slow(took)) {
            (self.lacked, self.misses) = (0, 0);
        }
    }

    fn is_too_slow(&self, took: Duration) -> bool {
        took >= SLOW && self.whole.is_some_and(|whole| took > whole * FASTER)
    }

    /// Records how long a request to a partial source took, whether or not it succeeded.
    fn waited(&mut self, elapsed: Duration) {
        self.late += usize::from(self.is_too_slow(elapsed));
    }

    /// Records the result of a request to a partial source. `took` is `None` if the node did not deliver the range.
    fn ahead(&mut self, took: Option<Duration>) {
        if took.is_some_and(|took| took >= SLOW) {
            self.is_compared |= self.slow.is_multiple_of(COMPARED);
            self.slow += 1;
        }
        if took.is_none_or(|took| self.is_too_slow(took)) {
            self.lacked += 1;
            self.misses += 1;
        } else {
            self.misses = 0;
        }
    }
}

/// Downloads `layer` in ranges and forwards its bytes to `sender` in order. Stops early if no source can deliver a
/// range, or if only one usable source is left. Returns the number of bytes sent.
pub async fn shares(
    sources: &Sources,
    layer: &Descriptor,
    sender: &mpsc::Sender<Piece>,
    step: &watch::Sender<Step>,
) -> u64 {
    if layer.size <= 2 * SHARE {
        return 0;
    }
    let own = Shares { sources, layer, pace: Mutex::default() };
    let all = (0..layer.size.div_ceil(SHARE)).map(|number| own.share(number));
    let mut coming = futures::stream::iter(all).buffered(sources.whole.len().max(2));
    let mut have = 0;
    while let Some(Ok(chunks)) = coming.next().await {
        for chunk in chunks {
            have += chunk.len() as u64;
            if sender.send(Piece::Data(chunk)).await.is_err() {
                return layer.size;
            }
            step.send_replace(Step::Downloading(have));
        }
    }
    have
}

impl Shares<'_> {
    fn pace(&self) -> MutexGuard<'_, Pace> {
        self.pace.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the partial source to use next, and whether this is a [retry of the nearest node](Pace::looks_back).
    fn ahead(&self) -> Option<(&Arc<Repository>, bool)> {
        let reached: Vec<_> = self.sources.ahead.iter().filter(|node| !node.is_left_alone()).collect();
        let mut pace = self.pace();
        let turn = pace.turn(reached.len())?;
        // A comparison range comes from a complete source, so it must not use up the retry of the nearest node.
        let looks_back = !pace.is_compared && pace.looks_back(turn);
        Some((reached.get(if looks_back { 0 } else { turn })?, looks_back))
    }

    /// Fetches one range, falling back to the next source on failure. Fails without a request if only one usable source
    /// is left.
    async fn share(&self, number: u64) -> Result<Vec<Bytes>> {
        let (first, turn) = (number * SHARE, usize::try_from(number).unwrap_or_default());
        let length = SHARE.min(self.layer.size - first);
        let (whole, mut failure) = (&self.sources.whole, Error::Thread("looking for another node"));
        let ahead = self.ahead();
        if ahead.is_none() && whole.len() < 2 {
            return Err(failure);
        }
        let is_compared = std::mem::take(&mut self.pace().is_compared);
        if let Some((ahead, looks_back)) = ahead.filter(|_| !is_compared) {
            let begun = Instant::now();
            let given = self.given_by(ahead, first, length).await;
            let took = given.is_ok().then(|| begun.elapsed());
            self.pace().waited(begun.elapsed());
            match looks_back {
                true => self.pace().looked_back(took),
                false => self.pace().ahead(took),
            }
            match given {
                Ok(share) => return Ok(share),
                Err(error) => {
                    tracing::debug!(host = ahead.host(), layer = %self.layer.digest, %error, "peer did not deliver a layer range");
                }
            }
        }
        for repository in whole.iter().cycle().skip(turn % whole.len().max(1)).take(whole.len()) {
            // Never skip the only complete source.
            if whole.len() > 1 && repository.is_left_alone() {
                continue;
            }
            let begun = Instant::now();
            match self.given_by(repository, first, length).await {
                Ok(share) => {
                    self.pace().whole = Some(begun.elapsed());
                    return Ok(share);
                }
                Err(error) => {
                    tracing::info!(host = repository.host(), layer = %self.layer.digest, %error, "failed to fetch a layer range, trying the next source");
                    failure = error;
                }
            }
        }
        Err(failure)
    }

    async fn given_by(&self, repository: &Repository, first: u64, length: u64) -> Result<Vec<Bytes>> {
        within(PATIENCE, repository, whole_share(repository, self.layer, first, length)).await
    }
}

/// Awaits a range download with a timeout. A source that is unreachable or times out is skipped from then on, also for
/// the other layers of the pull.
pub(super) async fn within<T>(
    patience: Duration,
    repository: &Repository,
    share: impl Future<Output = Result<T>>,
) -> Result<T> {
    let given = tokio::time::timeout(patience, share).await.unwrap_or_else(|_| {
        let (host, what) = (repository.host(), "a layer range".to_owned());
        Err(Error::Broken { host, what, reason: format!("timed out after {} s", patience.as_secs_f64()) })
    });
    if matches!(given, Err(Error::Broken { .. })) {
        repository.leave_alone();
    }
    given
}

async fn whole_share(repository: &Repository, layer: &Descriptor, first: u64, length: u64) -> Result<Vec<Bytes>> {
    let (url, response) = repository.part(&layer.digest, Some(range::share(first, length))).await?;
    let content_range = response.headers().get(http::header::CONTENT_RANGE).and_then(|value| value.to_str().ok());
    let broken = |reason: &str| Error::Protocol { host: repository.host(), reason: reason.to_owned() };
    if !range::is_share(response.status().as_u16(), content_range, first, layer.size) {
        return Err(broken("the response does not match the requested range of the layer"));
    }
    let (mut body, mut chunks, mut have) = (response.into_body(), Vec::new(), 0);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_ahead_are_left_alone_if_who_has_all_is_much_faster() {
        let took = |seconds| Some(Duration::from_secs(seconds));
        let mut pace = Pace::default();
        assert_eq!((pace.turn(0), pace.turn(2)), (None, Some(0)));
        // On a slow local link every source is slow, which the periodic comparison detects.
        let mut compared = 0;
        for _ in 0..2 * COMPARED {
            pace.ahead(took(9));
            compared += usize::from(std::mem::take(&mut pace.is_compared));
            pace.whole = took(8);
        }
        assert_eq!((compared, pace.turn(2)), (2, Some(0)));
        pace.whole = took(2);
        pace.ahead(took(9));
        assert_eq!(pace.turn(2), Some(1), "the next node may be faster");
        (1..MISSES).for_each(|_| pace.ahead(took(9)));
        assert_eq!(pace.turn(2), None);
    }

    #[test]
    fn the_nearest_node_gets_its_turn_back_when_it_has_begun() {
        let mut pace = Pace { whole: Some(SLOW), ..Pace::default() };
        assert!(!pace.looks_back(0));
        pace.ahead(None);
        let looks: Vec<usize> = (2..50).filter(|_| pace.looks_back(1)).collect();
        assert_eq!(looks, [4, 8, 16, 32]);
        for in_vain in [None, None, None, Some(SLOW * (FASTER + 1))] {
            pace.looked_back(in_vain);
            assert_eq!(pace.turn(2), Some(1));
        }
        pace.looked_back(Some(SLOW));
        assert_eq!(pace.turn(2), Some(0));
    }

    #[test]
    fn node_ahead_cannot_stay_in_use_by_alternating_slow_and_fast_shares() {
        let mut pace = Pace { whole: Some(Duration::from_millis(10)), ..Pace::default() };
        for _ in 0..LATE_MAX {
            assert_eq!(pace.turn(1), Some(0));
            for elapsed in [PATIENCE, Duration::ZERO] {
                pace.waited(elapsed);
                pace.ahead(Some(elapsed));
            }
        }
        assert_eq!(pace.turn(1), None);
    }

    #[test]
    fn what_nodes_ahead_lack_counts_in_a_row() {
        let mut pace = Pace::default();
        for given in [None, None, Some(Duration::ZERO), None, None] {
            pace.ahead(given);
            assert!(pace.turn(2).is_some() && !pace.is_compared);
        }
        pace.ahead(None);
        assert_eq!(pace.turn(2), None);
    }
}
