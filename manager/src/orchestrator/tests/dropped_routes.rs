//! Tests for the routes that a release removes while it replaces the tasks.

use model::{CanaryConfig, FailureAction, RouteSpec, ServiceSpec, TaskState};

use super::handover::{deploy, unplaceable, with};
use super::placement::running;
use super::revisions::with_volume;
use crate::assignment::assignments;
use crate::test_fixture::{TestCluster, node, replicas, stack};

/// Returns a service with the routes `NAME:PORT`. One that ends with `!` or `?` has one of two access rules, and
/// port 0 stands for a redirect.
fn web(image: &str, routes: &str) -> ServiceSpec {
    let route = |text: &str| {
        let (name, port) = text.trim_end_matches(['!', '?']).split_once(':').unwrap();
        let range = [('!', "10.0.0.0/8"), ('?', "192.0.2.0/24")].into_iter().filter(|(mark, _)| text.ends_with(*mark));
        let allow = range.map(|(_, range)| range.parse().unwrap()).collect();
        let redirect = (port == "0").then(|| "https://www.test".into());
        RouteSpec { target: port.parse().unwrap(), allow, redirect, ..RouteSpec::named(name) }
    };

    let mut spec = ServiceSpec { routes: routes.split_whitespace().map(route).collect(), ..with("web", &[]) };
    spec.container.image = image.into();
    let config = spec.update_config_mut().unwrap();
    config.failure_action = FailureAction::Pause;
    config.monitor = std::time::Duration::from_secs(5);
    spec
}

/// Returns the images of the tasks that get requests, followed by the routes. A closed one ends with `-`.
fn served(world: &TestCluster) -> String {
    let assigned = assignments(&world.state, node(1));
    let endpoint = &assigned.endpoints[&world.service("web").id];
    let backends = endpoint.backends.iter().filter(|it| it.accepts_requests());
    let mut words = Vec::from_iter(backends.map(|it| world.state.tasks[&it.task].spec.container.image.clone()));

    words.extend(endpoint.routes.iter().map(|route| match route.allow.first().map(ToString::to_string).as_deref() {
        None => format!("{}:{}", route.name(), route.target),
        Some("10.0.0.0/8") => format!("{}:{}!", route.name(), route.target),
        Some("192.0.2.0/24") => format!("{}:{}?", route.name(), route.target),
        Some(_) => format!("{}-", route.name()),
    }));
    words.sort_by_key(|word| (word.contains(".test"), word.clone()));
    words.join(" ")
}

fn release(world: &mut TestCluster, spec: ServiceSpec) {
    world.up(stack([spec])).unwrap();
    world.converge();
}

#[test]
fn dropped_route_reaches_the_candidate_only_as_that_declares() {
    for (old, new, expected) in [
        ("a.test:80 a.test/x:80", "a.test:80", "a.test/x:80 a.test:80"),
        ("a.test:80 a.test/x:80", "a.test:80!", "a.test/x:80! a.test:80!"),
        ("a.test:80 a.test/x:80?", "a.test:80!", "a.test/x- a.test:80!"),
        ("a.test:80 a.test/x:81", "a.test:80 b.test:81!", "a.test/x:80 a.test:80 b.test:81!"),
        ("a.test:80", "b.test:81 c.test:80!", "a.test:81 b.test:81 c.test:80!"),
        ("a.test:80 b.test:81!", "b.test:81!", "a.test- b.test:81!"),
        ("a.test:80", "a.test/api:80", "a.test- a.test/api:80"),
        ("a.test:80", "", "a.test-"),
        // Only a host on the same port, or a new one, can be the route's new name.
        ("b.test:80 a.test:81", "c.test:80 a.test:81", "a.test:81 b.test:80"),
        ("b.test:80 a.test:81", "c.test:82 a.test:81", "a.test:81 b.test:82 c.test:82"),
        ("a.test:80", "b.test:81 c.test:82", "a.test- b.test:81 c.test:82"),
        ("a.test:80!", "b.test:81!", "a.test:81! b.test:81!"),
        ("a.test/x:80", "a.test/y:80", "a.test/x- a.test/y:80"),
        ("a.test:80 b.test:0", "a.test:0 b.test:81", "a.test:0 b.test:81"),
        ("b.test:80 a.test:81", "a.test:81", "a.test:81 b.test-"),
        ("b.test:80? a.test:80!", "c.test:80? a.test:80!", "a.test:80! b.test:80? c.test:80?"),
        ("a.test:80 a.test/x:81", "b.test:80 a.test/x:81", "a.test/x:81 a.test:80"),
    ] {
        let mut world = running(1, web("v1", old));
        release(&mut world, web("v2", new));
        assert!(world.service("web").has_candidate());
        assert_eq!(served(&world), format!("v2 {expected}"), "{new:?} after {old:?}");
    }
}

#[test]
fn dropped_route_keeps_its_tasks_while_they_are_the_majority_and_after_a_failure() {
    let with_three = |image, routes| ServiceSpec { mode: replicas(3), ..with_volume(web(image, routes)) };
    let mut world = running(3, with_three("v1", "a.test:80 a.test/x:81"));
    release(&mut world, with_three("v2", "a.test:80 b.test:82"));
    assert_eq!(served(&world), "v1 v1 a.test/x:81 a.test:80");

    let new = world.live("web").into_iter().find(|task| task.spec.container.image == "v2").unwrap();
    world.exit(&new, TaskState::Failed, 1);
    world.finish();
    assert!(world.service("web").is_paused());
    assert_eq!(served(&world), "v1 v1 a.test/x:81 a.test:80");
}

#[test]
fn tasks_of_a_reverted_release_get_no_requests_that_it_has_not_declared() {
    for (new, alone) in [("a.test/api:80", "v2 a.test- a.test/api:80"), ("a.test:81", "v2 a.test:81")] {
        let mut world = running(1, web("v1", "a.test:80"));
        release(&mut world, web("v2", new));
        world.up(stack([web("v1", "a.test:80")])).unwrap();
        assert_eq!(served(&world), alone);

        world.finish();
        assert_eq!(served(&world), "v1 a.test:80");
    }
}

#[test]
fn failed_writer_keeps_its_requests_when_the_next_release_fails_to_start() {
    for (second, third, expected) in [
        ("a.test:81", "a.test:81", "a.test:81"),
        ("a.test:81", "a.test:80", "a.test:81"),
        ("b.test:81 c.test:80!", "a.test:80", "b.test:81 c.test:80!"),
        ("a.test/x:80", "a.test:80", "a.test/x:80"),
    ] {
        let mut world = running(1, with_volume(web("v1", "a.test:80")));
        release(&mut world, with_volume(web("v2", second)));

        deploy(&mut world, [unplaceable(with_volume(web("v3", third)))]);
        assert!(world.service("web").is_paused());
        assert_eq!(served(&world), format!("v2 {expected}"), "{third:?} after {second:?}");
    }
}

#[test]
fn routes_that_applied_early_outlast_the_next_release_that_fails() {
    let (old, new) = ("a.test:80 b.test:0", "a.test:0 b.test:81");
    for third in [old, new] {
        let mut world = running(1, with_volume(web("v1", old)));
        release(&mut world, with_volume(web("v2", new)));

        deploy(&mut world, [unplaceable(with_volume(web("v3", third)))]);
        assert_eq!(served(&world), format!("v2 {new}"), "{third:?}");
    }
}

#[test]
fn path_that_an_unfinished_release_has_protected_stays_closed_for_its_successor() {
    for image in ["v2", "v3"] {
        let mut world = running(1, with_volume(web("v1", "a.test:80")));
        release(&mut world, with_volume(web("v2", "a.test:80 a.test/x:80!")));

        deploy(&mut world, [with_volume(web(image, "a.test:80"))]);
        assert_eq!(served(&world), format!("{image} a.test/x- a.test:80"));
    }
}

#[test]
fn outgoing_route_is_closed_while_its_port_has_only_new_protected_routes() {
    for (old, expected) in [("a.test:80", "a.test-"), ("a.test:80 b.test:80!", "a.test:80")] {
        let mut world = running(1, web("v1", old));
        deploy(&mut world, [web("v2", "b.test:80! c.test:81"), unplaceable(with("next", &["a.test"]))]);

        assert!(!world.service("web").has_candidate());
        assert_eq!(served(&world), format!("v2 {expected} b.test:80! c.test:81"));
    }
}

#[test]
fn old_host_does_not_bypass_a_path_that_another_service_protects_on_the_new_one() {
    let mut world = running(1, web("v1", "a.test:80"));
    let admin = ServiceSpec { routes: web("", "b.test/x:80!").routes, ..with("admin", &[]) };
    world.up(stack([web("v2", "b.test:80"), admin])).unwrap();
    world.converge();
    assert_eq!(served(&world), "v2 a.test/x- a.test:80");
}

#[test]
fn canary_is_refused_if_a_dropped_route_would_bypass_its_rules() {
    let mut world = running(1, web("v1", "a.test:80 a.test/x:80"));
    for (routes, is_refused) in [("a.test:80!", true), ("a.test:80", false)] {
        let mut canary = web("v2", routes);
        canary.update_config_mut().unwrap().canary = Some(CanaryConfig::default());

        let error = world.up(stack([canary])).err().map(|error| error.to_string());
        assert_eq!(error.is_some_and(|it| it.contains("requests for a.test/x")), is_refused);
    }
}
