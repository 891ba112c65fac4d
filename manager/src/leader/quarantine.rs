//! Turns this manager's own crash records into quarantines in the replicated state.

use model::{Quarantine, Service};
use sys::crash::{self, Stage};

use crate::error::Error;
use crate::raft::store::Store;
use crate::scheduling::crash_site::revision;
use crate::state::Command;

/// Quarantines the services on which this manager has crashed repeatedly, and lifts the quarantines of other builds.
///
/// # Errors
/// Fails if a change cannot be committed.
pub async fn record(store: &Store) -> Result<(), Error> {
    let Some(build) = crash::build() else { return Ok(()) };
    let state = store.snapshot();
    let changes = Vec::from_iter(state.services.values().filter_map(|service| {
        let quarantine =
            decide(service, build, |stage| crash::has_repeated(stage, service.id.bits(), revision(service)..));
        (quarantine != service.quarantine).then(|| Service { quarantine, ..service.clone() })
    }));

    for service in changes {
        let Service { id, quarantine, meta, .. } = service;
        store.propose(vec![Command::SetQuarantine { service: id, quarantine, expected_version: meta.version }]).await?;

        match service.describe_quarantine() {
            Some(explanation) => tracing::error!("{explanation}"),
            None => tracing::info!(service = service.spec.name, "lifted the quarantine that another binary had set"),
        }
    }
    Ok(())
}

/// Returns the quarantine that `service` should have under a leader of `build`.
fn decide(service: &Service, build: u64, has_crashed: impl Fn(Stage) -> bool) -> Option<Quarantine> {
    if has_crashed(Stage::Publish) {
        return Some(Quarantine { build, is_unpublished: true });
    }

    let kept = service.quarantine.filter(|quarantine| quarantine.build == build);
    kept.or(has_crashed(Stage::Plan).then_some(Quarantine { build, is_unpublished: false }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::assignment::assignments;
    use crate::nodes::assignment::test_agents::TestAgents;
    use crate::test_fixture::{TestCluster, node, rolling, stack};

    fn crash_at(world: &mut TestCluster, stage: Stage) {
        let service = world.service("web").clone();
        let quarantine = decide(&service, 1, |other| other == stage);
        world.apply([Command::SetQuarantine {
            service: service.id,
            quarantine,
            expected_version: service.meta.version,
        }]);
        world.finish();
    }

    #[test]
    fn quarantine_outlasts_its_leader_but_not_its_build_or_spec() {
        let mut world = TestCluster::new(1);
        world.up(stack([rolling("web", |_| ()), rolling("db", |_| ())])).unwrap();
        crash_at(&mut world, Stage::Plan);
        assert!(world.tasks("web").is_empty());
        assert!(!world.tasks("db").is_empty());

        assert!(decide(world.service("web"), 1, |_| false).is_some());
        assert!(decide(world.service("web"), 2, |_| false).is_none());

        world.update("web", |spec| spec.container.image = "fixed".into());
        world.finish();
        assert!(!world.tasks("web").is_empty());
    }

    #[test]
    fn only_crashes_in_the_endpoint_cost_a_service_its_traffic() {
        let mut world = TestCluster::new(1);
        let mut agents = TestAgents::new([node(1)].into_iter());
        world.up(stack([rolling("web", |_| ())])).unwrap();
        world.finish();
        let tasks = assignments(&world.state, node(1)).tasks;

        for (stage, backends) in [(Stage::Plan, tasks.len()), (Stage::Publish, 0)] {
            crash_at(&mut world, stage);
            agents.sync(&world.state);
            let assigned = agents.sessions[0].1.complete(node(1));
            assert_eq!(assigned.tasks, tasks);
            assert_eq!(assigned.endpoints[&world.service("web").id].backends.len(), backends);
        }
    }
}
