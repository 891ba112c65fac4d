//! Limits on replica counts. Every replica is a task in each manager's memory. Without limits, one log entry with a
//! huge count would exhaust that memory, and would do so again whenever the log is replayed.

use model::ServiceSpec;

use crate::state::{ApplyError, Draft, State};

/// Maximum replicas of one service, or completions of one job.
pub(crate) const SERVICE_MAX: u32 = 100_000;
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

/// Runs `change` and returns an error if it raises the cluster's total replicas above the limit. `specs` are the
/// service specs that the change creates or updates.
pub(crate) fn within_cluster_limit<'a>(
    draft: &mut Draft,
    specs: impl IntoIterator<Item = &'a ServiceSpec>,
    change: impl FnOnce(&mut Draft) -> Result<(), ApplyError>,
) -> Result<(), ApplyError> {
    if sum(specs.into_iter()) <= SKIP_COUNT_MAX {
        return change(draft);
    }
    let before = total_replicas(&draft.state);
    change(draft)?;
    let total = total_replicas(&draft.state);
    if total > CLUSTER_MAX.max(before) { Err(ApplyError::ClusterFull { total, limit: CLUSTER_MAX }) } else { Ok(()) }
}

fn total_replicas(state: &State) -> u64 {
    sum(state.services.values().filter(|service| !service.removing).map(|service| &service.spec))
}

#[cfg(test)]
mod tests {
    use model::ServiceMode;

    use super::*;
    use crate::state::{Command, IdSource};
    use crate::test_fixture::{TestCluster, replicas, service, stack};

    fn scaled(key: &str, mode: ServiceMode) -> ServiceSpec {
        ServiceSpec { mode, ..service(key) }
    }

    fn update(world: &mut TestCluster, key: &str, mode: ServiceMode) -> Result<(), ApplyError> {
        let service = world.service(key).id;
        let expected_version = world.service(key).meta.version;
        world
            .try_apply([Command::UpdateService { service, spec: Box::new(scaled(key, mode)), expected_version }])
            .map(drop)
    }

    #[test]
    fn every_command_rejects_too_many_replicas() {
        let mut world = TestCluster::new(1);
        world.up(stack([scaled("web", replicas(SERVICE_MAX))])).unwrap();
        let job = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: u32::MAX };
        for mode in [replicas(SERVICE_MAX + 1), replicas(u32::MAX), job] {
            let spec = Box::new(ServiceSpec { stack: None, ..scaled("other", mode) });
            let created = world.try_apply([Command::CreateService { spec, ids: IdSource::new(1) }]);
            assert!(matches!(created, Err(ApplyError::TooManyReplicas { .. })), "{created:?}");
            assert!(matches!(world.up(stack([scaled("other", mode)])), Err(ApplyError::TooManyReplicas { .. })));
        }

        assert_eq!(
            update(&mut world, "web", replicas(u32::MAX)).unwrap_err().to_string(),
            "service shop-web: 4294967295 replicas are too many: a service can have at most 100000"
        );
    }

    #[test]
    fn total_replicas_are_limited_cluster_wide() {
        let large = |count| stack((0..count).map(|number| scaled(&format!("s{number}"), replicas(SERVICE_MAX))));
        let mut world = TestCluster::new(1);
        assert_eq!(world.up(large(11)), Err(ApplyError::ClusterFull { total: 1_100_000, limit: CLUSTER_MAX }));
        world.up(large(10)).unwrap();
        world.up(stack([scaled("small", replicas(50))])).unwrap();
        assert!(matches!(update(&mut world, "small", replicas(500)), Err(ApplyError::ClusterFull { .. })));
        // Scaling down works even while the cluster stays above the limit.
        update(&mut world, "s0", replicas(SERVICE_MAX - 1)).unwrap();
    }
}
