//! Bounds the load that a node reports.

use model::load::LoadReport;
use model::{NodeId, ServiceId};

use crate::state::State;

/// The largest value of a measurement, which leaves room for sums.
const VALUE_MAX: u64 = 1 << 48;

/// Keeps only the entries about autoscaled services, and about their tasks on `node`.
pub fn validate_load(state: &State, node: NodeId, mut report: LoadReport) -> LoadReport {
    let autoscaled = |id: ServiceId| state.services.get(&id).filter(|service| service.spec.autoscale.is_some());

    report.tasks.retain(|id, load| {
        load.nano_cpus = load.nano_cpus.min(VALUE_MAX);
        load.memory_bytes = load.memory_bytes.min(VALUE_MAX);
        state.tasks.get(id).is_some_and(|task| task.node == Some(node) && autoscaled(task.service).is_some())
    });

    report.services.retain(|id, load| {
        load.milli_concurrency = load.milli_concurrency.min(VALUE_MAX);
        autoscaled(*id).is_some_and(model::Service::is_routed)
    });
    report
}

#[cfg(test)]
mod tests {
    use model::ServiceSpec;
    use model::load::{RequestLoad, TaskLoad};

    use super::*;
    use crate::test_fixture::{TestCluster, node, service, stack};

    #[test]
    fn node_reports_only_bounded_load_of_its_own_autoscaled_tasks() {
        let web = ServiceSpec { autoscale: Some("max=3,cpu=0.5".parse().unwrap()), ..service("web") };
        let mut world = TestCluster::new(1);
        world.up(stack([web, service("db")])).unwrap();
        world.converge();

        let load = |value| TaskLoad { nano_cpus: value, memory_bytes: value };
        let report = LoadReport {
            tasks: ["web", "db"].map(|key| (world.task(key).id, load(u64::MAX))).into(),
            services: ["web", "db"].map(|key| (world.service(key).id, RequestLoad::default())).into(),
        };

        let own = validate_load(&world.state, node(1), report.clone());
        assert_eq!(Vec::from_iter(own.tasks), [(world.task("web").id, load(VALUE_MAX))]);
        assert_eq!(validate_load(&world.state, node(2), report), LoadReport::default());
    }
}
