//! The leader's main loop. It runs the reconcilers and proposes their commands after every state change and at the
//! nearest deadline.

use std::time::{Duration, Instant};

use model::Timestamp;

use super::backoff::Backoff;
use crate::error::Error;
use crate::raft::store::{Store, id_source, now};
use crate::rules::plan::{PlanOutcome, WorkQueue};
use crate::state::ApplyError;

/// Minimum interval between two plans. Changes within the interval are handled together.
const COALESCE_INTERVAL: Duration = Duration::from_millis(5);
/// Minimum sleep before a deadline. It prevents a busy loop if a plan returns a deadline that has already passed.
const MIN_SLEEP: Duration = Duration::from_millis(20);
/// Maximum sleep before a deadline. Timers do not notice when the wall clock is set or the machine is suspended.
const MAX_SLEEP: Duration = Duration::from_secs(10);
/// Maximum number of commands in one log entry in safe mode.
const MAX_REMOVALS: usize = 1024;

/// The loop's next action after proposing a plan.
enum Next {
    /// Plan again immediately, because not all work fit into one log entry.
    Continue,
    /// Wait until the state changes or this time is reached.
    Wait(Option<Timestamp>),
}

pub async fn run(store: &Store) {
    let mut changes = store.watch();
    let mut backoff = Backoff::default();
    let mut queue = WorkQueue::default();
    let loop_start = Instant::now();
    catch_up(store, &mut backoff).await;
    while let Err(error) = super::quarantine::record(store).await {
        backoff.wait("failed to update the quarantine of services", &error).await;
    }

    let mut was_rejected = false;
    loop {
        // A user who keeps changing one service could otherwise invalidate every plan, with the work of all stacks.
        let turn = if was_rejected { Some(store.delay_requests().await) } else { None };
        changes.mark_unchanged();
        let round_start = tokio::time::Instant::now();
        let result = reconcile_once(store, &mut queue, loop_start).await;
        drop(turn);

        was_rejected = matches!(result, Err(Error::Rejected(_)));
        match result {
            Ok(next) => {
                backoff.reset();
                if let Next::Wait(wake_at) = next {
                    tokio::select! {
                        changed = changes.changed() => if changed.is_err() { return },
                        () = sleep_until(wake_at) => {}
                    }
                }
                tokio::time::sleep_until(round_start + COALESCE_INTERVAL).await;
            }
            // The state changed concurrently. Plan again from the new state.
            Err(Error::Rejected(refusal @ ApplyError::Stale { .. })) => {
                tracing::debug!(%refusal, "plan is stale, replanning");
                tokio::time::sleep(COALESCE_INTERVAL).await;
            }
            Err(Error::TooLarge { size, limit }) if queue.halve_limit() => {
                tracing::debug!(size, limit, "plan is too large for one log entry, retrying with a smaller one");
            }
            Err(error) => {
                backoff.wait("failed to propose a plan", &error).await;
                catch_up(store, &mut backoff).await;
            }
        }
    }
}

/// Waits until all earlier proposals, from this or a previous leader, are either applied or discarded. Planning before
/// that could duplicate their work.
async fn catch_up(store: &Store, backoff: &mut Backoff) {
    while let Err(error) = store.propose(Vec::new()).await {
        backoff.wait("failed to catch up with the log before planning", &error).await;
    }
}

/// Computes and proposes one plan.
async fn reconcile_once(store: &Store, queue: &mut WorkQueue, loop_start: Instant) -> Result<Next, Error> {
    if store.is_in_safe_mode() {
        return remove_once(store).await;
    }

    let now = now();
    queue.set_clock(now, loop_start.elapsed());
    let PlanOutcome { plan, refused } = compute_plan(store, queue, now).await?;
    store.proposals().record_plan(now);
    if let Some(refusal) = refused {
        tracing::error!(%refusal, "the state machine rejected a reconciler's commands");
    }

    if !plan.commands.is_empty() {
        tracing::debug!(commands = plan.commands.len(), "proposing a plan");
        store.propose(plan.commands).await?;
    }
    Ok(if queue.mark_committed() { Next::Continue } else { Next::Wait(plan.wake_at) })
}

/// Proposes the next steps of removals. Their effect on the state starts the next round.
async fn remove_once(store: &Store) -> Result<Next, Error> {
    let mut commands = crate::rules::reconcile::removals(&store.snapshot());
    commands.truncate(MAX_REMOVALS);
    if !commands.is_empty() {
        store.propose(commands).await?;
    }
    Ok(Next::Wait(None))
}

/// Plans on a blocking thread, because a large plan would delay the sessions and the other leader loops.
async fn compute_plan(store: &Store, queue: &mut WorkQueue, now: Timestamp) -> Result<PlanOutcome, Error> {
    let state = store.snapshot();
    let mut ids = id_source()?;
    let mut moved = std::mem::take(queue);
    let planned = tokio::task::spawn_blocking(move || (moved.plan(&state, now, &mut ids), moved)).await;
    let (outcome, moved) = planned.map_err(|error| Error::Stopped { reason: format!("failed to plan: {error}") })?;
    *queue = moved;
    Ok(outcome)
}

async fn sleep_until(at: Option<Timestamp>) {
    match at {
        Some(at) => tokio::time::sleep(at.since(now()).clamp(MIN_SLEEP, MAX_SLEEP)).await,
        None => std::future::pending().await,
    }
}
