//! Totals of all stub agents in the process. A benchmark polls them, which puts no load on the managers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use model::NodeId;
use parking_lot::Mutex;
use serde_json::{Value, json};

pub type SharedCounters = Arc<Mutex<Counters>>;

#[derive(Default)]
pub struct Counters {
    /// When each connected node received the first assignments of its current session.
    pub sessions: BTreeMap<NodeId, Instant>,
    /// The number of connection attempts that failed, plus the sessions that ended.
    pub retries: u64,
    /// The reason for the latest retry.
    pub last_error: String,
    pub tasks_started: u64,
    pub tasks_stopped: u64,
    /// The number of assignments messages.
    pub messages: u64,
    /// The encoded size of those messages.
    pub bytes: usize,
    /// The longest timer delay since the last report.
    lag: Duration,
}

impl Counters {
    /// Returns the counters as JSON, and resets the lag.
    pub fn report(&mut self) -> Value {
        let lag = std::mem::take(&mut self.lag);
        let oldest_session = self.sessions.values().min().map_or(Duration::ZERO, Instant::elapsed);
        json!({
            "connected": self.sessions.len(),
            "oldest_session_s": oldest_session.as_secs_f64(),
            "retries": self.retries,
            "last_error": self.last_error,
            "started": self.tasks_started,
            "running": self.tasks_started - self.tasks_stopped,
            "messages": self.messages,
            "bytes": self.bytes,
            "lag_s": lag.as_secs_f64(),
        })
    }
}

/// Records how late timers fire. A long delay means that the load generator itself sends heartbeats late.
pub async fn measure_lag(counters: SharedCounters) {
    const INTERVAL: Duration = Duration::from_millis(100);
    loop {
        let start = Instant::now();
        tokio::time::sleep(INTERVAL).await;
        let mut counters = counters.lock();
        counters.lag = counters.lag.max(start.elapsed().saturating_sub(INTERVAL));
    }
}
