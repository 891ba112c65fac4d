//! Tests for the services and aliases that a release drops.

use model::{AttachmentSpec, NetworkMode, SHARED_VOLUME_LABEL, ServiceSpec};

use super::placement::running;
use super::revisions::{deploy, end_migration, migrating, release, with_volume};
use crate::assignment::assignments;
use crate::test_fixture::{NET, TestCluster, node, on, port, rolling, stack};

fn named(key: &str) -> ServiceSpec {
    rolling(key, |_| ())
}

#[test]
fn renamed_writer_needs_prune_or_the_shared_label() {
    let mut world = running(1, with_volume(named("web")));
    let renamed = with_volume(named("db"));
    let error = world.up(stack([renamed.clone()])).unwrap_err();
    assert!(error.to_string().contains("--prune"), "{error}");

    let labels = [(SHARED_VOLUME_LABEL.into(), "true".into())].into();
    world.clone().up(stack([ServiceSpec { labels, ..renamed.clone() }])).unwrap();

    world.up_with(stack([renamed]), |apply| apply.remove_orphans = true).unwrap();
    assert!(world.service("web").removing);
}

#[test]
fn pruned_backend_stays_until_the_release_has_succeeded() {
    for code in [0, 1] {
        let mut world = TestCluster::new(2);
        let mut first = release("v1", named("web"));
        first.services.push(ServiceSpec { ports: vec![port(Some(6379))], ..with_volume(named("cache")) });
        deploy(&mut world, first);
        end_migration(&mut world, 0);

        world.up_with(release("v2", named("web")), |apply| apply.remove_orphans = true).unwrap();
        world.converge();
        assert!(world.task("cache").status.is_serving());

        end_migration(&mut world, code);
        world.finish();
        assert_eq!(world.state.service_named("shop-cache").is_some(), code == 1);
    }
}

#[test]
fn running_migration_is_not_pruned() {
    let mut world = migrating(named("web"), named("web"));
    let error = world.up_with(stack([named("web")]), |apply| apply.remove_orphans = true).unwrap_err();
    assert!(error.to_string().contains("orca service rm shop-migrate"), "{error}");

    end_migration(&mut world, 0);
    world.up_with(stack([named("web")]), |apply| apply.remove_orphans = true).unwrap();
}

#[test]
fn alias_stays_until_the_candidate_has_succeeded() {
    let with_alias = |alias: &str| {
        let network = NetworkMode::Networks(vec![AttachmentSpec { aliases: vec![alias.into()], ..on(NET) }]);
        ServiceSpec { network, ports: vec![port(Some(8080))], ..named("web") }
    };

    for (code, aliases) in [(0, vec!["new"]), (1, vec!["new", "old"])] {
        let mut world = migrating(with_alias("old"), with_alias("new"));
        end_migration(&mut world, code);
        world.finish();

        let assigned = assignments(&world.state, node(1));
        assert_eq!(assigned.endpoints[&world.service("web").id].networks[0].aliases, aliases);
    }
}
