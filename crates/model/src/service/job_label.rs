//! The service labels that make a job behave like a Kubernetes Job, which succeeds at most once.

/// Identifies the job's work. No deployment with the same value repeats a task that has succeeded, and another value
/// is refused once a task runs.
pub const DIGEST: &str = "orca.job.digest";

/// Present if a job that has ended accepts another [`DIGEST`], and then runs again.
pub const REPLACEABLE: &str = "orca.job.replaceable";

/// Present if a rollback has restored the job without replicas, because it had succeeded before its removal.
pub const SUCCEEDED: &str = "orca.job.succeeded";

/// Present if a client waits for the job to succeed before it deploys the services that depend on it.
pub const AWAITED: &str = "orca.job.awaited";

impl crate::ServiceSpec {
    /// Returns whether a client or one of the `others` in its stack waits for the service to complete successfully.
    pub fn is_awaited<'a>(&self, mut others: impl Iterator<Item = &'a Self>) -> bool {
        let waits = |other: &Self| {
            let condition = other.depends_on.get(self.key()).map(|dependency| dependency.condition);
            condition == Some(crate::DependencyCondition::ServiceCompletedSuccessfully)
        };
        self.mode.is_job() && self.labels.contains_key(AWAITED) || others.any(waits)
    }

    /// Returns the value of [`DIGEST`] if this is a job without a schedule.
    pub fn job_digest(&self) -> Option<&str> {
        let runs_once = self.mode.is_job() && self.schedule.is_none();
        self.labels.get(DIGEST).filter(|_| runs_once).map(String::as_str)
    }
}
