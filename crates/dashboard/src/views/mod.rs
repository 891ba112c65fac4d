//! The view models that the browser subscribes to. Times are Unix milliseconds.

pub mod alerts;
pub mod audit;
pub mod backups;
pub mod containers;
pub mod failure;
pub mod grants;
pub mod images;
pub mod log_sources;
pub mod networks;
pub mod nodes;
pub mod overview;
pub mod per_node;
pub mod protection;
pub mod releases;
pub mod routes;
pub mod rows;
pub mod secrets;
pub mod services;
pub mod stacks;
pub mod tasks;
pub mod topology;
pub mod volumes;
pub mod why;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use model::{ServiceKind, ServiceMode, UpdateConfig};

    use crate::cluster::test_fixture::{cluster, service};

    #[test]
    fn views_show_a_service_with_extreme_values() {
        let longest = Duration::from_nanos(u64::MAX);
        let update = UpdateConfig {
            parallelism: u32::MAX,
            delay: longest,
            monitor: longest,
            max_failure_ratio: u32::MAX,
            progress_deadline: longest,
            ..UpdateConfig::default()
        };

        let mut extreme = service(1);
        extreme.spec.kind = ServiceKind::Swarm(update);
        extreme.spec.container.image = "é".repeat(70_000);
        extreme.spec.container.stop_grace_period = Some(longest);
        extreme.spec.container.resources.limits.nano_cpus = Some(u64::MAX);
        extreme.spec.container.resources.reservations.memory = u64::MAX;

        let job = ServiceMode::ReplicatedJob { max_concurrent: u32::MAX, total_completions: 0 };
        for mode in [job, ServiceMode::Replicated { replicas: 0 }, ServiceMode::Replicated { replicas: 100_000 }] {
            extreme.spec.mode = mode;
            let mut snapshot = cluster();
            snapshot.state.put_service(extreme.clone());

            super::overview::overview(&snapshot);
            super::topology::topology(&snapshot);
            assert!(super::services::list(&snapshot).is_ok());
            assert!(super::services::detail(&snapshot, "web1").is_ok());
            assert!(super::services::tasks(&snapshot, "web1").is_ok());
            assert!(super::services::settings(&snapshot, "web1", true).is_ok());
        }
    }
}
