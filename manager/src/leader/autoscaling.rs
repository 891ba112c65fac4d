//! Runs the autoscaler once per report interval, and starts an idle service as soon as a request waits for it.

use std::time::Duration;

use model::load::REPORT_INTERVAL;
use tokio::time::{Instant, MissedTickBehavior};

use super::NodeMonitor;
use crate::raft::store::Store;
use crate::services::autoscaler::{self, Autoscaler};
use crate::state::Command;

/// The pause after each round, because a worker can signal waiting requests at any rate.
const ROUND_PAUSE: Duration = Duration::from_millis(5);
/// The most changes in one log entry. The next round finds the others again.
const CHANGES_MAX: usize = 1024;

pub async fn run(store: &Store, nodes: &NodeMonitor) {
    let mut changes = store.watch();
    loop {
        scale(store, nodes).await;
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Runs until no service is autoscaled.
async fn scale(store: &Store, nodes: &NodeMonitor) {
    let is_needed = || !store.is_in_safe_mode() && store.snapshot().autoscaled_services().next().is_some();
    let start = Instant::now();
    let mut scaler = Autoscaler::default();
    let mut ticks = tokio::time::interval(REPORT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    while is_needed() {
        let changes = tokio::select! {
            _ = ticks.tick() => scaler.step(&store.snapshot(), &nodes.loads.latest(), start.elapsed()),
            () = nodes.loads.demand() => autoscaler::wake(&store.snapshot(), &nodes.loads.latest()),
        };

        let commands = Vec::from_iter(changes.into_iter().take(CHANGES_MAX).map(Command::ScaleService));
        if !commands.is_empty()
            && let Err(error) = store.propose(commands).await
        {
            tracing::warn!(%error, "failed to scale services");
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
        tokio::time::sleep(ROUND_PAUSE).await;
    }
}
