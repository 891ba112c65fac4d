//! Waits for services to converge.

use std::time::Duration;

use model::{Dependency, DependencyCondition};

use crate::converge::{WaitCondition, WaitStatus, evaluate};
use crate::error::{Error, Result};
use crate::failure_logs;
use crate::reporter::TaskProgress;
use crate::session::Session;
use crate::state::StateWatch;

/// Shows progress until the wait condition is met. `since` is the cluster state version that includes the requested
/// change.
pub async fn until(
    session: &Session,
    stack: &str,
    keys: &[String],
    condition: WaitCondition,
    since: u64,
) -> Result<()> {
    let mut progress = session.reporter().task_progress();
    converge(session, &mut *progress, stack, keys, condition, since).await
}

/// Waits until the condition is met, reporting to an existing progress display.
///
/// # Errors
/// Returns [`Error::NotConverged`] if the condition can no longer be met, and [`Error::Detached`] if the managers stay
/// unavailable.
pub async fn converge(
    session: &Session,
    progress: &mut dyn TaskProgress,
    stack: &str,
    keys: &[String],
    condition: WaitCondition,
    since: u64,
) -> Result<()> {
    let mut watch = StateWatch::open(session, stack).await.map_err(Error::with_detached_notice)?;
    loop {
        let view = watch.next().await.map_err(Error::with_detached_notice)?;
        progress.update(&view.tasks, &view.waiting);
        match evaluate(&view, keys, condition, since) {
            WaitStatus::Pending => {}
            WaitStatus::Reached => return Ok(()),
            WaitStatus::Failed(reason) => {
                return Err(Error::NotConverged(failure_logs::append_logs(session, stack, reason).await));
            }
        }
    }
}

/// Runs `work` with an optional timeout.
pub async fn with_timeout(wait_timeout: Option<Duration>, work: impl Future<Output = Result<()>>) -> Result<()> {
    let Some(wait_timeout) = wait_timeout else { return work.await };
    tokio::time::timeout(wait_timeout, work).await.unwrap_or_else(|_| {
        let seconds = wait_timeout.as_secs();
        Err(Error::NotConverged(format!("the application was not ready within {seconds} s; see `orca ps -a`")))
    })
}

/// Waits until the started services meet their `depends_on` conditions. If an optional dependency fails, only a warning
/// is reported.
pub async fn wait_for_dependencies(
    session: &Session,
    progress: &mut dyn TaskProgress,
    stack: &str,
    needs: Vec<(String, Dependency)>,
    since: u64,
) -> Result<()> {
    for (service, dependency) in needs {
        let goal = match dependency.condition {
            DependencyCondition::ServiceStarted => continue,
            DependencyCondition::ServiceHealthy => WaitCondition::Serving,
            DependencyCondition::ServiceCompletedSuccessfully => WaitCondition::Completed,
        };
        match converge(session, progress, stack, std::slice::from_ref(&service), goal, since).await {
            Err(error) if !dependency.required => {
                session.reporter().warn(&format!("optional dependency {service}: {error}"))
            }
            met => met?,
        }
    }
    Ok(())
}
