//! Keeps a day of the node's metrics.
//!
//! - `counters`: takes a reading of the host, the containers and the proxy
//! - `rates`: turns two readings into the record of the period between them. Pure
//! - `period`: that record, and its size limit. Pure
//! - `ring`: the file with one period per minute
//! - `query`: averages periods into the points of a chart. Pure

mod counters;
mod period;
mod query;
mod rates;
mod ring;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use api::metrics::MAX_SAMPLE_AGE_MS;
use api::node::ReadMetricsResponse;
use prost::Message;
use tokio::sync::Mutex;

use crate::Result;
use crate::offload::blocking;
pub(crate) use counters::Sources;
use period::{Moment, Period};
use query::Averages;
pub(crate) use query::{Query, Subject};
use rates::Reading;
use ring::Ring;

/// The time between two periods in the file.
const INTERVAL_MS: u32 = 60_000;
/// The time for a new daemon to connect to a running proxy.
const START_DELAY: Duration = Duration::from_secs(2);
/// The most short periods in memory, which cover at least 15 minutes.
const MAX_RECENT: usize = 450;
/// The most bytes of short periods in memory.
const MAX_RECENT_BYTES: usize = 2 << 20;

/// Records the node's metrics and answers queries. Cloning is cheap.
#[derive(Clone)]
pub struct Recorder {
    sources: Arc<Sources>,
    /// Locked during all blocking work, so that many readers or a hung disk occupy only one thread.
    history: Arc<Mutex<History>>,
}

impl Recorder {
    pub(crate) fn new(sources: Sources) -> Self {
        let history = History::new(Ring::new(sources.paths.metrics()));
        Self { sources: Arc::new(sources), history: Arc::new(Mutex::new(history)) }
    }

    /// Stores a period every minute. Never returns.
    pub(crate) async fn run(self) {
        tokio::time::sleep(START_DELAY).await;
        loop {
            if let Err(error) = self.store().await {
                tracing::warn!(%error, "failed to record metrics");
            }
            tokio::time::sleep(Duration::from_millis(INTERVAL_MS.into())).await;
        }
    }

    async fn store(&self) -> Result<()> {
        let mut history = self.history.clone().lock_owned().await;
        let sources = self.sources.clone();
        let proxy = sources.read_proxy().await;
        blocking("recording metrics", move || {
            history.store(sources.read(proxy));
            Ok(())
        })
        .await
    }

    /// Brings the history up to date, and returns the points that `query` selects.
    pub(crate) async fn read(&self, query: Query) -> Result<ReadMetricsResponse> {
        let now = counters::now();
        let mut history = self.history.clone().lock_owned().await;
        let sources = self.sources.clone();
        let is_stale = history.newest().is_some_and(|it| now.uptime_ms - it.at.uptime_ms >= MAX_SAMPLE_AGE_MS);
        let proxy = if is_stale { sources.read_proxy().await } else { None };

        blocking("reading metrics", move || {
            if is_stale {
                history.refresh(sources.read(proxy));
            }
            Ok(history.answer(&query, now))
        })
        .await
    }
}

/// The periods in the file, and the shorter ones between the requests of a client that is watching.
struct History {
    ring: Ring,
    /// The reading with which the next period in the file starts.
    stored: Option<Reading>,
    /// Why the last period is not in the file.
    write_error: Option<String>,
    /// Encoded consecutive periods, newest first.
    recent: VecDeque<Vec<u8>>,
    /// The reading with which `recent` ends.
    watched: Option<Reading>,
}

impl History {
    fn new(ring: Ring) -> Self {
        Self { ring, stored: None, write_error: None, recent: VecDeque::new(), watched: None }
    }

    /// Returns the reading with which the next short period starts.
    fn newest(&self) -> Option<&Reading> {
        self.watched.as_ref().or(self.stored.as_ref())
    }

    /// Writes the period that ends with `reading`, and frees the short periods if no client is watching.
    fn store(&mut self, reading: Reading) {
        if let Some(period) = self.stored.as_ref().and_then(|before| rates::between(before, &reading)) {
            let error = self.ring.push(&period.encode_within(ring::MAX_BYTES)).err();
            if let (Some(error), None) = (&error, &self.write_error) {
                tracing::warn!(%error, "cannot write the file `metrics` in the data directory; charts will have a gap");
            }
            self.write_error = error.map(|error| format!("it cannot store its metrics: {error}"));
        }

        if self.watched.take_if(|it| reading.at.uptime_ms - it.at.uptime_ms > i64::from(INTERVAL_MS)).is_some() {
            self.recent = VecDeque::new();
        }
        self.stored = Some(reading);
    }

    /// Keeps the short period that ends with `reading`.
    fn refresh(&mut self, reading: Reading) {
        if let Some(period) = self.newest().and_then(|before| rates::between(before, &reading)) {
            self.recent.push_front(period.encode_within(ring::MAX_BYTES));
        }
        self.watched = Some(reading);

        self.recent.truncate(MAX_RECENT);
        while self.recent.iter().map(Vec::len).sum::<usize>() > MAX_RECENT_BYTES {
            self.recent.pop_back();
        }
    }

    fn answer(&self, query: &Query, now: Moment) -> ReadMetricsResponse {
        let mut averages = Averages::new(query, now);
        let stored = self.ring.newest(u64::from(query.start_age_ms / INTERVAL_MS) + 2);
        for bytes in self.recent.iter().cloned().chain(stored) {
            if let Ok(period) = Period::decode(bytes.as_slice()) {
                averages.add(&period);
            }
        }

        let problem = if query.requests && self.newest().is_some_and(|it| it.proxy.is_none()) {
            Some("its proxy does not respond".to_owned())
        } else {
            self.write_error.clone()
        };
        ReadMetricsResponse { points: averages.finish(), problem }
    }
}
