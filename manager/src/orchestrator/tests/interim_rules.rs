//! Tests for the access rules of routes that wait for a handover or for an authentication service.

use model::{FailureAction, ForwardAuth, RouteSpec, ServiceSpec};

use super::handover::{deploy, unplaceable, with};
use crate::assignment::assignments;
use crate::state::Command;
use crate::test_fixture::{TestCluster, node, stack};

fn site(key: &str, auth: &str) -> ServiceSpec {
    let mut spec = with(key, &["a.test"]);
    spec.routes[0].options.forward_auth = Some(ForwardAuth { service: auth.into(), query: String::new() });
    spec
}

fn login(key: &str) -> ServiceSpec {
    let mut spec = with(key, &["login.test"]);
    spec.routes[0].options.answers_forward_auth = Some("/check".into());
    spec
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
fn changed_forward_auth_does_not_wait_for_the_update() {
    let mut narrowed = site("web", "auth");
    narrowed.routes[0].options.forward_auth.as_mut().unwrap().query = "groups=admins".into();
    let mut sso = login("sso");
    sso.routes[0].host = "sso.test".into();

    for web in [narrowed, site("web", "sso")] {
        let mut world = TestCluster::new(1);
        deploy(&mut world, [login("auth"), sso.clone(), site("web", "auth")]);
        let old = served(&world).options.forward_auth;

        let release = [login("auth"), sso.clone(), unplaceable(web.clone())];
        world.up(stack(release.clone())).unwrap();
        assert!(world.service("web").has_candidate());
        assert_eq!(served(&world).options.forward_auth, web.routes[0].options.forward_auth);

        deploy(&mut world, release);
        assert_eq!(served(&world).options.forward_auth, old);
    }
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
fn auth_service_keeps_its_route_until_no_revision_asks_it() {
    let mut world = TestCluster::new(1);
    deploy(&mut world, [login("auth"), site("web", "auth")]);

    for web in [site("web", "auth"), unplaceable(with("web", &["a.test"]))] {
        let error = world.up(stack([with("auth", &[]), web])).unwrap_err().to_string();
        assert!(error.contains("service shop-web still asks it"), "{error}");
    }

    let auth = world.service("auth").clone();
    let spec = Box::new(ServiceSpec { routes: Vec::new(), ..auth.spec });
    let update = Command::UpdateService { service: auth.id, spec, expected_version: auth.meta.version };
    assert!(world.try_apply([update]).unwrap_err().to_string().contains("still asks it"));

    deploy(&mut world, [with("auth", &[]), with("web", &["a.test"])]);
    assert!(world.service("auth").former_routes.is_empty());
}

#[test]
fn auth_service_that_gives_its_route_away_answers_after_a_failed_release() {
    let mut world = TestCluster::new(1);
    deploy(&mut world, [login("auth"), site("web", "auth")]);

    let mut renamed = unplaceable(login("auth"));
    renamed.routes[0].host = "sso.test".into();
    deploy(&mut world, [renamed, with("portal", &["login.test"]), site("web", "auth")]);
    assert_eq!(asked(&world).as_deref(), Some("auth"));
}

/// Returns a revision of the authentication service, whose route to the port `check` answers the checks.
fn auth(check: u16, routes: &[(&str, u16)]) -> ServiceSpec {
    let route = |&(name, target): &(&str, u16)| {
        let mut route = RouteSpec { target, ..RouteSpec::named(name) };
        route.options.answers_forward_auth = (target == check).then(|| "/check".into());
        route
    };
    let mut spec = ServiceSpec { routes: routes.iter().map(route).collect(), ..login("auth") };
    spec.container.image = format!("check:{check}");
    spec
}

/// Returns the port that the proxies ask for `web`, and checks that it is the right one for each task.
fn asked_port(world: &TestCluster) -> Option<u16> {
    let endpoints = assignments(&world.state, node(1)).endpoints;
    let auth = &endpoints[endpoints[&world.service("web").id].route_state.auth_services.get("auth")?];
    let port = auth.routes.iter().find_map(RouteSpec::auth_check)?.port;

    for backend in auth.backends.iter().filter(|it| it.accepts_requests()) {
        assert_eq!(world.state.tasks[&backend.task].spec.container.image, format!("check:{port}"));
    }
    Some(port)
}

#[test]
fn checks_follow_the_port_of_the_revision_that_serves() {
    let releases: [(_, &[_]); 4] = [
        (80, &[("metrics.test", 81), ("login.test", 80)]),
        (82, &[("metrics.test", 81), ("login.test", 82)]),
        (81, &[("metrics.test", 82), ("login.test", 81)]),
        (83, &[("stats.test", 81), ("sso.test", 83)]),
    ];
    let mut world = TestCluster::new(1);
    deploy(&mut world, [auth(80, &[("login.test", 80)]), site("web", "auth")]);

    for (port, routes) in releases {
        world.up(stack([auth(port, routes), site("web", "auth")])).unwrap();
        for _ in 0..30 {
            world.reconcile();
            world.run_agents();
            world.now = world.now.plus(std::time::Duration::from_secs(1));
            assert!(asked_port(&world).is_some(), "{routes:?}");
        }
        assert_eq!(asked_port(&world), Some(port), "{routes:?}");
    }
}

#[test]
fn checks_keep_the_path_of_the_revision_that_serves() {
    let moved = || {
        let mut spec = ServiceSpec { force_update: 1, ..login("auth") };
        spec.routes[0].options.answers_forward_auth = Some("/verify".into());
        spec
    };

    for (release, path) in [(unplaceable(moved()), "/check"), (moved(), "/verify")] {
        let mut world = TestCluster::new(1);
        deploy(&mut world, [login("auth"), site("web", "auth")]);
        deploy(&mut world, [release, site("web", "auth")]);

        let auth = &assignments(&world.state, node(1)).endpoints[&world.service("auth").id];
        assert_eq!(auth.routes.iter().find_map(RouteSpec::auth_check).unwrap().path, path);
    }
}

#[test]
fn revision_that_does_not_answer_the_checks_is_not_asked_after_a_rollback() {
    for routes in [&[("metrics.test", 80)][..], &[("login.test", 81)], &[]] {
        let mut world = TestCluster::new(1);
        deploy(&mut world, [auth(0, routes)]);
        deploy(&mut world, [auth(80, &[("login.test", 80)]), site("web", "auth")]);

        let before = world.state.clone();
        world.roll_back("auth").unwrap();
        assert!(crate::warnings::between(&before, &world.state).concat().contains("may deny every request"));

        world.finish();
        assert_eq!(asked_port(&world), None, "{routes:?}");
    }
}

#[test]
fn corrected_port_applies_without_new_tasks() {
    let routes = [("login.test", 80), ("metrics.test", 81)];
    let mut world = TestCluster::new(1);
    deploy(&mut world, [ServiceSpec { routes: auth(81, &routes).routes, ..auth(80, &[]) }, site("web", "auth")]);

    deploy(&mut world, [auth(80, &routes), site("web", "auth")]);
    assert_eq!(asked_port(&world), Some(80));
}

#[test]
fn two_ports_cannot_answer_the_checks_together() {
    let mut world = TestCluster::new(1);
    let routes = [("login.test", 80), ("metrics.test", 81)];
    deploy(&mut world, [auth(80, &routes), site("web", "auth")]);

    let mut both = auth(80, &routes);
    both.routes[1].options.answers_forward_auth = Some("/check".into());
    let mut canary = auth(81, &routes);
    canary.update_config_mut().unwrap().canary = Some(model::CanaryConfig::default());

    for (spec, reason) in [(both, "only one port and path"), (canary, "still answer forward_auth on port 80")] {
        let error = world.up(stack([spec, site("web", "auth")])).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}
