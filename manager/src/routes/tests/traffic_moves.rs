//! Tests for releases that move routes and ports between services.

use model::{ReleaseStatus, RouteSpec, ServiceSpec};

use crate::services::reconcile::tests::revisions::wait_briefly;
use crate::stacks::tests::failed_releases::{app, crash, image, newest, released, start};
use crate::test_fixture::{STACK, TestCluster, port};

/// Returns a service with routes and published ports, which `traffic` names.
fn with(key: &str, traffic: &[&str]) -> ServiceSpec {
    let mut spec = app(key, "v1");
    for name in traffic {
        match name.parse() {
            Ok(number) => spec.ports.push(port(Some(number))),
            Err(_) => spec.routes.push(RouteSpec { target: 80, ..RouteSpec::named(name) }),
        }
    }
    spec
}

/// Returns the routes and ports whose traffic the service gets.
fn traffic(world: &TestCluster, key: &str) -> Vec<String> {
    let Some(service) = world.state.service_of_stack(STACK, key) else { return Vec::new() };
    let ports = service.stable_spec().ports.iter().filter(|port| !service.yielded.ports.contains(port));

    let ports = ports.map(|port| port.published.unwrap().to_string());
    service.served_routes().map(RouteSpec::name).chain(ports).collect()
}

#[test]
fn traffic_passes_only_to_a_service_that_has_succeeded() {
    for name in ["a.test", "8080"] {
        for is_renamed in [false, true] {
            let mut world = released([with("web", &[name])]);
            start(&mut world, [with("api", &[name])].into_iter().chain((!is_renamed).then(|| with("web", &[]))));
            let owners = |world: &TestCluster| ["web", "api"].map(|key| traffic(world, key) == [name]);
            assert_eq!(owners(&world), [true, false], "{name} {is_renamed}");

            let mut failed = world.clone();
            crash(&mut failed, "api");
            failed.finish();
            assert_eq!(owners(&failed), [true, false], "{name} {is_renamed}");
            assert_eq!(newest(&failed).status, ReleaseStatus::RolledBack);

            world.finish();
            assert_eq!(owners(&world), [false, true], "{name} {is_renamed}");
            assert_eq!(newest(&world).status, ReleaseStatus::Succeeded);
        }
    }
}

#[test]
fn service_that_only_gives_up_a_route_keeps_its_task() {
    let mut world = released([with("web", &["a.test"])]);
    let task = world.task("web").id;

    start(&mut world, [with("web", &[]), with("api", &["a.test"])]);
    world.finish();
    assert_eq!(world.task("web").id, task);
}

#[test]
fn new_containers_wait_until_their_route_has_moved() {
    let mut world = released([with("web", &["a.test"])]);
    start(&mut world, [app("web", "v2"), with("api", &["a.test"])]);
    assert_eq!(image(&world, "web"), "v1");

    world.finish();
    assert_eq!(image(&world, "web"), "v2");
}

#[test]
fn pruned_service_stays_until_the_release_has_succeeded() {
    let mut unplaceable = app("db", "v1");
    unplaceable.placement.constraints.push("node.labels.typo==1".parse().unwrap());
    let mut world = released([with("web", &["a.test", "b.test"])]);

    start(&mut world, [with("api", &["a.test"]), unplaceable]);
    wait_briefly(&mut world);
    assert_eq!(["web", "api"].map(|key| traffic(&world, key)), [["b.test"], ["a.test"]]);

    world.finish();
    assert_eq!(newest(&world).status, ReleaseStatus::RolledBack);
    assert_eq!(traffic(&world, "web"), ["a.test", "b.test"]);
    assert_eq!(world.state.service_of_stack(STACK, "api"), None);
}

#[test]
fn services_can_swap_their_traffic() {
    for image in ["v1", "v2"] {
        let mut world = released([with("web", &["a.test", "8080"]), with("api", &["b.test", "8081"])]);
        let mut swapped = [with("api", &["a.test", "8080"]), with("web", &["b.test", "8081"])];
        swapped.iter_mut().for_each(|spec| spec.container.image = image.into());

        start(&mut world, swapped);
        world.finish();
        assert_eq!(traffic(&world, "api"), ["a.test", "8080"]);
        assert_eq!(traffic(&world, "web"), ["b.test", "8081"]);
    }
}
