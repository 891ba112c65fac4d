//! Limits on replica counts. Every replica is a task in each manager's memory. Without limits, one log entry with a
//! huge count would exhaust that memory, and would do so again whenever the log is replayed.

use crate::model::ServiceSpec;

use super::{ApplyError, Draft};

/// Maximum replicas of one service, or completions of one job.
pub(super) const SERVICE_MAX: u32 = 100_000;
/// Maximum total replicas of all services. This is the size of the largest cluster tested in simulation.
const CLUSTER_MAX: u64 = 1_000_000;
/// Largest number of replicas that a command may declare without triggering the cluster-wide limit check, which has to
/// visit every service.
const SKIP_COUNT_MAX: u64 = 100;

fn sum<'a>(specs: impl Iterator<Item = &'a ServiceSpec>) -> u64 {
    specs.map(|spec| u64::from(spec.max_slots().unwrap_or(0))).sum()
}

pub(super) fn check_replicas(spec: &ServiceSpec) -> Result<(), ApplyError> {
    match spec.max_slots().filter(|replicas| *replicas > SERVICE_MAX) {
        None => Ok(()),
        Some(replicas) => Err(ApplyError::TooManyReplicas { service: spec.name.clone(), replicas, limit: SERVICE_MAX }),
    }
}

impl Draft<'_> {
    /// Runs `change` and returns an error if it raises the cluster's total replicas above the limit. `specs` are the
    /// service specs that the change creates or updates.
    pub(super) fn within_cluster_limit<'a>(
        &mut self,
        specs: impl IntoIterator<Item = &'a ServiceSpec>,
        change: impl FnOnce(&mut Self) -> Result<(), ApplyError>,
    ) -> Result<(), ApplyError> {
        if sum(specs.into_iter()) <= SKIP_COUNT_MAX {
            return change(self);
        }
        let before = self.total_replicas();
        change(self)?;
        let total = self.total_replicas();
        if total > CLUSTER_MAX.max(before) {
            Err(ApplyError::ClusterFull { total, limit: CLUSTER_MAX })
        } else {
            Ok(())
        }
    }

    fn total_replicas(&self) -> u64 {
        sum(self.state.services.values().filter(|service| !service.removing).map(|service| &service.spec))
    }
}
