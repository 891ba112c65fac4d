//! Tests that a change cannot serve a protected path without its access rules by accident.

use model::{PUBLIC_PORTS_LABEL, PortSpec, Protocol, RollbackSecrets, ServiceSpec};

use crate::state::{ApplyError, Command, Event, IdSource};
use crate::test_fixture::{STACK, TestCluster, port, replicas, rolling, service, stack};

const ROOT: &str = "host=a.test,target=80";
const ADMIN: &str = "host=a.test,path=/admin,target=80,allow=10.0.0.1";
const PROTECTED_ROOT: &str = "host=a.test,target=80,allow=10.0.0.1";

fn routed(key: &str, routes: &[&str]) -> ServiceSpec {
    ServiceSpec { routes: routes.iter().map(|route| route.parse().unwrap()).collect(), ..rolling(key, |_| ()) }
}

fn web(routes: &[&str]) -> ServiceSpec {
    routed("web", routes)
}

fn serving(services: impl IntoIterator<Item = ServiceSpec>) -> TestCluster {
    let mut world = TestCluster::new(1);
    world.up(stack(services)).unwrap();
    world.finish();
    world
}

#[track_caller]
fn assert_refused(result: Result<Vec<Event>, ApplyError>) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains("--allow-public"), "{error}");
}

#[test]
fn route_that_opens_a_protected_path_needs_a_mark_or_the_flag() {
    let changes: [&[&str]; 6] = [
        // The rule is dropped, or its route, so that the wider one gets the requests.
        &[ROOT, "host=a.test,path=/admin,target=80"],
        &[ROOT],
        // Another route leads to the same path of the tasks.
        &[ROOT, ADMIN, "host=a.test,path=/admin/users,target=80"],
        &[ROOT, ADMIN, "host=www.a.test,target=80"],
        &[ROOT, ADMIN, "host=a.test,path=/v1,target=80,strip-path"],
        &["host=renamed.test,target=80"],
    ];

    for routes in changes {
        // A project of `orca up` has the same rules as a stack.
        for base in [web(&[]), service("web")] {
            let with = |routes| ServiceSpec { routes: web(routes).routes, ..base.clone() };
            let mut world = serving([with(&[ROOT, ADMIN])]);
            assert_refused(world.up(stack([with(routes)])));

            let mut marked = with(routes);
            marked.routes.iter_mut().for_each(|route| route.options.public = !route.is_protected());
            world.clone().up(stack([marked])).unwrap();

            let command = world.apply_command(stack([with(routes)]), |_| ());
            world.apply([Command::AllowPublic, command]);
        }
    }
}

#[test]
fn first_deployment_is_checked_against_its_own_file() {
    assert_refused(TestCluster::new(1).up(stack([web(&[ROOT, ADMIN, "host=www.a.test,target=80"])])));
    TestCluster::new(1).up(stack([web(&[PROTECTED_ROOT, "host=a.test,path=/health,target=80"])])).unwrap();
}

#[test]
fn changes_that_open_nothing_pass() {
    let changes: [&[&str]; 8] = [
        &[ROOT, ADMIN],
        &[],
        &[ADMIN],
        &[PROTECTED_ROOT],
        &[ROOT, "host=a.test,path=/admin,target=80,allow=10.0.0.2"],
        &[ROOT, ADMIN, "host=www.a.test,redirect=https://a.test"],
        &[ROOT, ADMIN, "host=metrics.a.test,target=9000"],
        &[ROOT, ADMIN, "host=www.a.test,path=/administrator,target=80"],
    ];

    for routes in changes {
        let result = serving([web(&[ROOT, ADMIN])]).up(stack([web(routes)]));
        assert!(result.is_ok(), "{routes:?}: {result:?}");
    }
}

#[test]
fn wider_route_of_another_service_does_not_inherit_a_protected_path() {
    let mut world = serving([web(&[ROOT]), routed("admin", &[ADMIN])]);
    assert_refused(world.up(stack([web(&[ROOT]), routed("admin", &[])])));
    assert_refused(world.up_with(stack([web(&[ROOT])]), |apply| apply.remove_orphans = true));
}

#[test]
fn exact_host_does_not_take_a_protected_path_from_a_wildcard() {
    const EXACT: &str = "host=b.a.test,target=80,tls=off";
    let admin = || routed("admin", &["host=*.a.test,path=/admin,target=80,tls=off,allow=10.0.0.1"]);
    assert_refused(serving([admin()]).up(stack([admin(), web(&[EXACT])])));
    assert_refused(serving([web(&[EXACT])]).up(stack([admin(), web(&[EXACT])])));

    let harmless: [&[&str]; 3] = [
        &[EXACT, "host=b.a.test,path=/admin,target=80,tls=off,allow=10.0.0.1"],
        &["host=b.a.test,path=/api,target=80,tls=off"],
        &["host=b.a.test,target=80,tls=off,public=true"],
    ];
    for routes in harmless {
        let result = serving([admin()]).up(stack([admin(), web(routes)]));
        assert!(result.is_ok(), "{routes:?}: {result:?}");
    }
}

#[test]
fn no_removed_route_is_remembered() {
    let mut world = serving([web(&[ROOT, ADMIN])]);
    world.up(stack([web(&[])])).unwrap();
    world.finish();

    world.up(stack([web(&[ROOT])])).unwrap();
}

#[test]
fn port_of_a_protected_route_is_published_only_on_loopback_or_with_the_label() {
    let publishing = |port| ServiceSpec { ports: vec![port], ..web(&[ROOT, ADMIN]) };
    let labelled = |list: &str| ServiceSpec {
        labels: [(PUBLIC_PORTS_LABEL.into(), list.into())].into(),
        ..publishing(port(Some(8080)))
    };
    let on = |address: &str| publishing(PortSpec { host_ip: address.parse().ok(), ..port(Some(8080)) });
    let world = serving([web(&[ROOT, ADMIN])]);

    let instead_of_routes = ServiceSpec { routes: Vec::new(), ..publishing(port(Some(8080))) };
    for spec in [publishing(port(Some(8080))), publishing(port(None)), on("0.0.0.0"), labelled("81"), instead_of_routes]
    {
        assert_refused(world.clone().up(stack([spec])));
    }

    let other_target = publishing(PortSpec { target: 81, ..port(Some(8080)) });
    let udp = publishing(PortSpec { protocol: Protocol::Udp, ..port(Some(8080)) });
    for spec in [on("127.0.0.1"), on("::1"), labelled("81,80"), other_target, udp] {
        world.clone().up(stack([spec])).unwrap();
    }
}

#[test]
fn flag_overrides_once_but_scaling_needs_none() {
    let release = || stack([ServiceSpec { ports: vec![port(Some(8080))], ..web(&[PROTECTED_ROOT]) }]);
    let mut world = TestCluster::new(1);
    let command = world.apply_command(release(), |_| ());
    world.apply([Command::AllowPublic, command]);
    world.finish();

    world.update("web", |spec| spec.mode = replicas(2));
    assert_refused(world.up(release()));
}

#[test]
fn manual_rollback_or_update_does_not_drop_a_rule_that_is_in_force() {
    let mut world = serving([web(&[ROOT])]);
    world.up(stack([web(&[ROOT, ADMIN])])).unwrap();
    world.finish();

    let service = world.service("web").id;
    let expected_version = world.service("web").meta.version;
    for command in [
        Command::RollbackStack { stack: STACK.into(), release: 1, secrets: RollbackSecrets::Auto, ids: world.ids },
        Command::RollbackService { service, failed: None, expected_version },
        Command::UpdateService { service, spec: Box::new(web(&[ROOT])), expected_version },
    ] {
        assert_refused(world.try_apply([command.clone()]));
        world.clone().apply([Command::AllowPublic, command]);
    }
}

#[test]
fn rule_of_an_unfinished_target_can_be_abandoned() {
    let mut world = serving([web(&[ROOT])]);
    world.up(stack([ServiceSpec { force_update: 1, ..web(&[ROOT, ADMIN]) }])).unwrap();

    world.clone().roll_back("web").unwrap();
    world.clone().up(stack([web(&[ROOT])])).unwrap();
    let ids = IdSource::new(9);
    world.apply([Command::RollbackStack { stack: STACK.into(), release: 1, secrets: RollbackSecrets::Auto, ids }]);
}
