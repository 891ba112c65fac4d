//! Waits for container state changes.

use model::ErrorText;
use tokio::sync::watch;

use super::entry::Progress;
use crate::{Error, Result};

/// The condition that a container wait blocks on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum WaitCondition {
    /// The container is not running, or its current run has exited, even if the restart policy restarts it. Met
    /// immediately if the container is stopped.
    #[default]
    NotRunning,
    /// The container's next exit, even if it is not running now.
    NextExit,
    /// The container has been removed, or an attempt to remove it has failed.
    Removed,
}

/// The result of waiting for a container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WaitResult {
    /// The exit code of the last run, or 0 if the container has never run.
    pub exit_code: i32,
    /// The error message, if the container failed to start or could not be removed.
    pub error: Option<ErrorText>,
}

/// Waits until `condition` is met. A removed container meets every condition.
pub async fn until(mut progress: watch::Receiver<Progress>, condition: WaitCondition) -> WaitResult {
    let before = progress.borrow().exits;
    let remove_failures = progress.borrow().remove_failures;
    let removal_failed = |now: &Progress| !now.removed && now.remove_failures > remove_failures;
    let fulfilled = |now: &Progress| {
        now.removed
            || match condition {
                WaitCondition::NotRunning => !now.active || now.exits > before,
                WaitCondition::NextExit => now.exits > before,
                WaitCondition::Removed => removal_failed(now),
            }
    };

    let last = wait_for_state(&mut progress, fulfilled).await;
    let failed = match condition {
        WaitCondition::Removed => removal_failed(&last),
        _ => last.exit.is_some_and(|exit| !exit.started_at.is_set()),
    };

    WaitResult {
        exit_code: last.exit.map_or(0, |exit| exit.code),
        error: last.failure.filter(|_| failed).map(|(_, reason)| reason),
    }
}

/// Waits until the container has started again after the snapshot `before`. Fails if the start fails, or if the
/// container is stopped or removed first.
pub async fn started(mut progress: watch::Receiver<Progress>, before: &Progress) -> Result<()> {
    // A restarting container stays active between runs. A container that is still being prepared has no new exit yet.
    let is_stopped = |now: &Progress| !now.active && (now.exits > before.exits || now.stopped);
    let has_failed = |now: &Progress| now.failures > before.failures;
    let decided = |now: &Progress| now.starts > before.starts || has_failed(now) || now.removed || is_stopped(now);
    let last = wait_for_state(&mut progress, decided).await;
    if last.starts > before.starts {
        return Ok(());
    }

    let failure = if has_failed(&last) { last.failure } else { None };
    let stopped_error = || (125, ErrorText::public("the container was stopped or removed before it could start"));
    let (code, message) = failure.unwrap_or_else(stopped_error);
    Err(Error::Start { code, message: message.to_string() })
}

/// Waits until the container is neither running nor about to run.
pub async fn stopped(mut progress: watch::Receiver<Progress>) {
    // An error means that the sender was dropped, so the container has been removed.
    let _ = progress.wait_for(|now| !now.active || now.removed).await;
}

/// Like [`stopped`], for a container whose group may schedule its restart as soon as it has stopped.
pub async fn stopped_or_restarted(mut progress: watch::Receiver<Progress>) {
    wait_for_state(&mut progress, |now| !now.active || !now.stopped || now.removed).await;
}

/// Waits until the exit count exceeds `before` or the container is no longer active.
pub async fn exited(mut progress: watch::Receiver<Progress>, before: u64) {
    wait_for_state(&mut progress, |now| now.exits > before || !now.active || now.removed).await;
}

/// Waits until the container is removed. Fails if the number of failed removals exceeds `before`. A failed start in the
/// meantime is ignored.
pub async fn removed(mut progress: watch::Receiver<Progress>, before: u64) -> Result<()> {
    let decided = |now: &Progress| now.removed || now.remove_failures > before;
    let last = wait_for_state(&mut progress, decided).await;
    match last.failure {
        Some((_, message)) if !last.removed => Err(Error::ShimRefused(message.to_string())),
        _ => Ok(()),
    }
}

/// Returns the first state that meets the condition, or the final state if the container is removed first.
async fn wait_for_state(progress: &mut watch::Receiver<Progress>, fulfilled: impl Fn(&Progress) -> bool) -> Progress {
    // An error means that the sender was dropped, so the state is final.
    let _ = progress.wait_for(fulfilled).await.map(drop);
    progress.borrow().clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn wait_returns_on_exit_even_if_container_restarts() {
        let sender = watch::Sender::new(Progress { active: true, exits: 1, ..Progress::default() });
        let waiting = tokio::spawn(until(sender.subscribe(), WaitCondition::NotRunning));
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        sender.send_modify(|now| now.exits += 1);
        assert_eq!(waiting.await.unwrap(), WaitResult::default());
    }

    #[tokio::test]
    async fn wait_for_removal_reports_failed_removal() {
        let sender = watch::Sender::new(Progress::default());
        let waiting = tokio::spawn(until(sender.subscribe(), WaitCondition::Removed));
        tokio::task::yield_now().await;
        sender.send_modify(|now| (now.remove_failures, now.failure) = (1, Some((125, "busy".into()))));
        assert_eq!(waiting.await.unwrap().error.as_deref(), Some("busy"));
    }

    #[tokio::test]
    async fn waiting_for_start_fails_if_container_is_stopped_first() {
        let sender = watch::Sender::new(Progress::default());
        let before = Progress::default();
        let waiting = started(sender.subscribe(), &before);
        // The container is stopped during preparation, so it never runs.
        sender.send_modify(|now| now.stopped = true);
        assert!(matches!(waiting.await, Err(Error::Start { code: 125, .. })));
    }

    #[tokio::test]
    async fn failed_start_does_not_fail_removal() {
        let sender = watch::Sender::new(Progress::default());
        let waiting = tokio::spawn(removed(sender.subscribe(), 0));
        sender.send_modify(|now| (now.failures, now.failure) = (1, Some((127, "not found".into()))));
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        sender.send_modify(|now| now.removed = true);
        waiting.await.unwrap().unwrap();
        let waiting = removed(sender.subscribe(), 0);
        sender.send_modify(|now| (now.removed, now.remove_failures) = (false, 1));
        assert!(waiting.await.is_err());
    }
}
