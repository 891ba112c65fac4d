//! The service labels that make a job behave like a Kubernetes Job, which succeeds at most once (ADR 135).

/// Identifies the job's work. No deployment with the same value repeats a task that has succeeded, and another value
/// is refused once a task runs.
pub const DIGEST: &str = "orca.job.digest";

/// Present if a job that has ended accepts another [`DIGEST`], and then runs again.
pub const REPLACEABLE: &str = "orca.job.replaceable";

/// Present if a rollback has restored the job without replicas, because it had succeeded before its removal.
pub const SUCCEEDED: &str = "orca.job.succeeded";

impl crate::ServiceSpec {
    /// Returns the value of [`DIGEST`] if this is a job without a schedule.
    pub fn job_digest(&self) -> Option<&str> {
        let runs_once = self.mode.is_job() && self.schedule.is_none();
        self.labels.get(DIGEST).filter(|_| runs_once).map(String::as_str)
    }
}
