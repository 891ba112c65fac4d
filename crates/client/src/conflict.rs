//! Limits the retries of a request that carries the version of its object.

use tonic::{Code, Status};

/// The maximum number of retries while the managers or other clients keep changing an object.
const MAX_RETRIES: u32 = 9;

/// Counts the version conflicts of one change.
#[derive(Debug, Default)]
pub struct ConflictRetries(u32);

impl ConflictRetries {
    /// Records a failed attempt, and returns whether to read the object again and repeat the request.
    pub fn should_retry(&mut self, status: &Status) -> bool {
        self.0 += 1;
        status.code() == Code::Aborted && self.0 <= MAX_RETRIES
    }
}
