//! Tests for the access rules of routes that wait for a handover or for an authentication service.

use model::{FailureAction, ForwardAuth, RouteSpec, ServiceSpec};

use super::handover::{deploy, unplaceable, with};
use crate::assignment::assignments;
use crate::state::Command;
use crate::test_fixture::{TestCluster, node, stack};

fn site(key: &str, auth: &str) -> ServiceSpec {
    let mut spec = with(key, &["a.test"]);
    spec.routes[0].options.forward_auth = Some(ForwardAuth { service: auth.into(), path: "/".into() });
    spec
}

fn login(key: &str) -> ServiceSpec {
    with(key, &["login.test"])
}

fn served(world: &TestCluster) -> RouteSpec {
    assignments(&world.state, node(1)).endpoints[&world.service("web").id].routes[0].clone()
}

/// Returns the service that authenticates the requests of `web`, and checks that the proxy can reach it.
fn asked(world: &TestCluster) -> Option<String> {
    let name = served(world).options.forward_auth?.service;
    let assigned = assignments(&world.state, node(1));
    let id = assigned.endpoints[&world.service("web").id].route_state.auth_services[&name];
    assert!(assigned.endpoints[&id].route_targets().contains(&80));
    Some(name)
}

#[test]
fn held_route_has_the_protection_of_its_destination_only_for_other_revisions() {
    let same = with("web", &[]);
    let updated = ServiceSpec { force_update: 1, ..same.clone() };
    let failing = unplaceable(same.clone());
    let mut pausing = failing.clone();
    pausing.update_config_mut().unwrap().failure_action = FailureAction::Pause;

    for (web, at_first, at_last) in
        [(same, false, false), (updated, true, true), (failing, true, false), (pausing, true, false)]
    {
        let mut world = TestCluster::new(1);
        deploy(&mut world, [login("auth"), with("web", &["a.test"]), with("next", &[])]);
        let release = [login("auth"), web, unplaceable(site("next", "auth"))];

        let mut accepted = world.clone();
        accepted.up(stack(release.clone())).unwrap();
        assert_eq!(asked(&accepted).is_some(), at_first);

        deploy(&mut world, release);
        assert_eq!(asked(&world).is_some(), at_last);
    }
}

#[test]
fn route_switches_only_to_an_auth_service_that_works() {
    let mut world = TestCluster::new(1);
    deploy(&mut world, [login("auth"), site("web", "auth")]);
    for sso in [None, Some(unplaceable(login("sso")))] {
        deploy(&mut world, sso.into_iter().chain([site("web", "sso")]));
        assert_eq!(asked(&world).as_deref(), Some("auth"));
    }

    deploy(&mut world, [login("sso"), site("web", "sso")]);
    assert_eq!(asked(&world).as_deref(), Some("sso"));
    assert!(world.state.service_named("shop-auth").is_none());

    let before = world.state.clone();
    let web = world.service("web");
    let rollback = Command::RollbackService { service: web.id, failed: None, expected_version: web.meta.version };
    world.apply([rollback]);
    assert!(crate::warnings::between(&before, &world.state).concat().contains("forward_auth service auth"));
    assert_eq!(asked(&world).as_deref(), Some("sso"));
}

#[test]
fn broken_auth_service_neither_replaces_rules_nor_leaves_a_route_open() {
    for is_protected in [true, false] {
        let mut web = with("web", &["a.test"]);
        if is_protected {
            web.routes[0].allow.push("10.0.0.0/8".parse().unwrap());
        }
        let mut world = TestCluster::new(1);
        deploy(&mut world, [web.clone()]);
        deploy(&mut world, [unplaceable(login("auth")), site("web", "auth")]);

        assert_eq!(served(&world).allow, web.routes[0].allow);
        assert_eq!(asked(&world).is_none(), is_protected);
    }
}

#[test]
fn auth_service_without_a_route_is_reachable_while_it_is_used() {
    let mut world = TestCluster::new(1);
    deploy(&mut world, [login("auth"), site("web", "auth")]);
    deploy(&mut world, [with("auth", &[]), unplaceable(with("web", &["a.test"]))]);
    assert_eq!(asked(&world).as_deref(), Some("auth"));

    deploy(&mut world, [with("auth", &[]), with("web", &["a.test"])]);
    assert!(world.service("auth").former_routes.is_empty());
}
