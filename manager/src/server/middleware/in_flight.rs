//! Limits the number of requests that one worker has in progress, which also limits the memory that the worker can
//! consume on a manager.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{NodeId, NodeRole};
use parking_lot::Mutex;
use tonic::Status;

use crate::users::authz::{self, Caller};

type Key = (NodeId, String);

/// Requests in progress, by worker and path.
#[derive(Clone, Default)]
pub struct InFlight(Arc<Mutex<BTreeMap<Key, usize>>>);

/// A guard that counts one request as in progress until the guard is dropped.
pub struct Permit {
    counts: InFlight,
    key: Key,
}

impl InFlight {
    /// Counts a worker's request to the RPC at `path` as in progress. The request must already be authorized. Returns
    /// `None` if the caller is not a worker, because only workers are limited.
    ///
    /// # Errors
    /// Returns `RESOURCE_EXHAUSTED` if the worker has reached
    /// [`authz::concurrency_max`](crate::users::authz::concurrency_max).
    pub fn acquire(&self, caller: Caller, path: &str) -> Result<Option<Permit>, Status> {
        let Caller::Node { node, role: NodeRole::Worker } = caller else { return Ok(None) };
        let key = (node, path.to_owned());
        let limit = authz::concurrency_max(path);
        let mut counts = self.0.lock();
        let count = counts.entry(key.clone()).or_default();
        if *count >= limit {
            let reason = format!("node {node} already has {limit} requests to {path} in progress: retry later");
            return Err(Status::resource_exhausted(reason));
        }
        *count += 1;
        Ok(Some(Permit { counts: self.clone(), key }))
    }
}

impl Permit {
    /// Returns a future that never completes and that holds the permit until it is dropped.
    pub async fn hold(self) -> Status {
        let _permit = self;
        std::future::pending().await
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut counts = self.counts.0.lock();
        match counts.get_mut(&self.key) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(counts.remove(&self.key)),
        }
    }
}
