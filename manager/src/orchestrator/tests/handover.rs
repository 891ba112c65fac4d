//! Tests for releases that move routes, ports and networks between services.

use model::{FailureAction, NetworkMode, RouteSpec, ServiceSpec, Stack, TaskState};

use super::placement::running;
use super::revisions::wait_briefly;
use crate::assignment::assignments;
use crate::assignment::test_agents::TestAgents;
use crate::state::Command;
use crate::test_fixture::{NET, TestCluster, network, node, on, port, rolling, stack};

/// Returns a service with `traffic`: port numbers and route names.
pub(super) fn with(key: &str, traffic: &[&str]) -> ServiceSpec {
    let mut spec = rolling(key, |update| {
        update.failure_action = FailureAction::Rollback;
        update.order = model::UpdateOrder::StopFirst;
    });
    for name in traffic {
        match name.parse() {
            Ok(number) => spec.ports.push(port(Some(number))),
            Err(_) => spec.routes.push(RouteSpec { target: 80, ..RouteSpec::named(name) }),
        }
    }
    spec
}

pub(super) fn unplaceable(mut spec: ServiceSpec) -> ServiceSpec {
    spec.force_update += 1;
    spec.placement.constraints.push("node.labels.typo==1".parse().unwrap());
    spec
}

/// Returns the routes and ports that a node sends to the service.
fn traffic(world: &TestCluster, key: &str) -> Vec<String> {
    let assigned = assignments(&world.state, node(1));
    let own = assigned.endpoints.values().filter(|it| it.name == format!("shop-{key}"));
    let ports = own.clone().flat_map(|it| &it.ports).map(|port| port.published.unwrap().to_string());
    own.flat_map(|it| &it.routes).filter(|route| route.host != "(standby)").map(RouteSpec::name).chain(ports).collect()
}

pub(super) fn deploy(world: &mut TestCluster, services: impl IntoIterator<Item = ServiceSpec>) {
    let mut agents = TestAgents::new([node(1)].into_iter());
    world.up_with(stack(services), |apply| apply.remove_orphans = true).unwrap();
    world.converge();
    agents.sync(&world.state);

    world.finish();
    agents.sync(&world.state);
}

#[test]
fn traffic_moves_only_to_a_service_that_works() {
    let moves = [("a.test", "a.test"), ("a.test", "a.test/api"), ("*.x.test", "a.x.test"), ("8080", "8080")];
    for (old, new) in moves {
        for (is_renamed, is_known) in [(false, false), (true, false), (false, true), (true, true)] {
            let mut world = TestCluster::new(1);
            deploy(&mut world, [with("web", &[old])].into_iter().chain(is_known.then(|| with("next", &[]))));
            let release = |next| [next].into_iter().chain((!is_renamed).then(|| with("web", &[])));

            for _ in 0..2 {
                deploy(&mut world, release(unplaceable(with("next", &[new]))));
                assert_eq!(traffic(&world, "web"), [old], "{is_renamed} {is_known}");
                assert_eq!(traffic(&world, "next"), [""; 0]);
            }

            let mut reverted = world.clone();
            deploy(&mut reverted, [with("web", &[old])]);
            assert_eq!(traffic(&reverted, "web"), [old]);

            deploy(&mut world, release(with("next", &[new])));
            assert_eq!(traffic(&world, "web"), [""; 0]);
            assert_eq!(traffic(&world, "next"), [new]);
        }
    }
}

#[test]
fn retiring_service_loses_a_route_that_has_moved() {
    for count in [0, 1] {
        let mut world = running(1, with("web", &["a.test", "b.test"]));
        world.update("web", |spec| spec.mode = crate::test_fixture::replicas(count));
        world.finish();

        // The release never succeeds, so the old service stays.
        deploy(&mut world, [with("next", &["a.test"]), unplaceable(with("db", &[]))]);
        let active = |key: &str| Vec::from_iter(world.service(key).active_routes().map(RouteSpec::name));
        assert_eq!(active("web"), ["b.test"], "{count} replicas");
        assert_eq!(active("next"), ["a.test"], "{count} replicas");
    }
}

#[test]
fn renamed_service_stays_reachable_until_its_task_has_stopped() {
    let mut world = running(1, with("web", &["a.test"]));
    world.up_with(stack([with("next", &["a.test"])]), |apply| apply.remove_orphans = true).unwrap();

    // The leader proposes both steps in one entry.
    let next = world.service("next");
    let take_over = Command::TakeOverTraffic { service: next.id, expected_version: next.meta.version };
    let mut draft = world.clone();
    draft.apply([take_over.clone()]);
    let web = draft.service("web");
    world.apply([take_over, Command::WithdrawService { service: web.id, expected_version: web.meta.version }]);

    assert_eq!(traffic(&world, "web"), [""; 0]);
    assert_eq!(traffic(&world, "next"), ["a.test"]);
    let targets = assignments(&world.state, node(1)).endpoints[&web.id].route_targets();
    assert_eq!(Vec::from_iter(targets), [80], "a node that is behind still sends requests to the old task");

    world.finish();
    assert!(!world.state.services.contains_key(&web.id));
}

#[test]
fn services_can_swap_their_traffic() {
    let mut world = TestCluster::new(1);
    deploy(&mut world, [with("web", &["a.test", "8080"]), with("next", &["b.test", "8081"])]);
    deploy(&mut world, [with("next", &["a.test", "8080"]), with("web", &["b.test", "8081"])]);

    assert_eq!(traffic(&world, "next"), ["a.test", "8080"]);
    assert_eq!(traffic(&world, "web"), ["b.test", "8081"]);
}

#[test]
fn service_that_runs_only_briefly_gets_no_traffic() {
    let mut world = running(1, with("web", &["8080"]));
    world.up(stack([with("web", &[]), with("next", &["8080"])])).unwrap();
    world.converge();
    world.exit(&world.task("next"), TaskState::Failed, 1);
    wait_briefly(&mut world);

    assert_eq!(traffic(&world, "web"), ["8080"]);
}

#[test]
fn services_change_their_common_network_in_two_releases() {
    let release = |networks: &[&str], min_available| {
        let attached = NetworkMode::Networks(networks.iter().map(|name| on(name)).collect());
        let services =
            ["web", "db"].map(|key| ServiceSpec { network: attached.clone(), min_available, ..with(key, &[]) });
        Stack { networks: networks.iter().map(|name| network(name, &[])).collect(), ..stack(services) }
    };
    let mut world = TestCluster::new(1);
    world.up(release(&[NET], None)).unwrap();
    world.finish();

    let error = world.up(release(&["back"], None)).unwrap_err();
    assert!(error.to_string().contains("x-orca-min-available: 0"), "{error}");
    world.clone().up(release(&["back"], Some(0))).unwrap();

    world.up(release(&[NET, "back"], None)).unwrap();
    world.finish();
    world.up(release(&["back"], None)).unwrap();
}

#[test]
fn other_services_of_a_release_do_not_prevent_a_rollback() {
    let without_tls = |mut spec: ServiceSpec| {
        spec.routes.iter_mut().for_each(|route| route.tls = model::RouteTls::Off);
        spec
    };
    let mut world = TestCluster::new(1);
    deploy(&mut world, [with("web", &["a.test", "b.test", "8080"]), with("next", &["a.test/api"])].map(without_tls));
    deploy(&mut world, [unplaceable(with("web", &["a.test"])), with("next", &["a.test/api", "b.test", "8080"])]);

    assert_eq!(super::revisions::status(&world, "web").state, model::UpdateState::RollbackCompleted);
    assert_eq!(traffic(&world, "web"), ["a.test"]);
    assert_eq!(traffic(&world, "next"), ["a.test/api", "b.test", "8080"]);
}

#[test]
fn release_whose_new_service_never_worked_has_not_converged() {
    let mut world = running(1, with("web", &[]));
    deploy(&mut world, [with("web", &[]), unplaceable(with("next", &[]))]);
    deploy(&mut world, [with("web", &[]), with("next", &[])]);

    let releases = world.state.releases.values().flatten().take(2);
    assert_eq!(Vec::from_iter(releases.map(|release| release.converged)), [true, false]);
}

#[test]
fn rename_does_not_skip_a_canary() {
    let mut world = running(1, with("web", &["a.test"]));
    let mut renamed = with("next", &["a.test"]);
    renamed.update_config_mut().unwrap().canary = Some(Default::default());

    let error = world.up_with(stack([renamed]), |apply| apply.remove_orphans = true).unwrap_err();
    assert!(error.to_string().contains("without a canary"), "{error}");
}

#[test]
fn rollback_of_one_service_does_not_drop_moved_traffic() {
    for (old, new) in [("a.test", "a.test"), ("8080", "8080"), ("a.test", "b.test")] {
        let mut world = TestCluster::new(1);
        deploy(&mut world, [with("web", &[old]), with("next", &[])]);
        deploy(&mut world, [with("web", &[]), with("next", &[new])]);

        let service = world.service("next").id;
        let expected_version = world.service("next").meta.version;
        let rollback = crate::state::Command::RollbackService { service, failed: None, expected_version };
        assert_eq!(world.try_apply([rollback]).is_err(), old == new);
    }
}

#[test]
fn migration_waits_for_the_database_of_its_release() {
    let release = |version, db| {
        let mut release = super::revisions::release(version, with("web", &[]));
        let started = crate::test_fixture::dependency(model::DependencyCondition::ServiceStarted);
        release.services[0].depends_on.insert("db".into(), started);
        release.services.into_iter().chain([db])
    };
    let mut world = TestCluster::new(1);
    deploy(&mut world, release("v1", with("db", &[])));
    super::revisions::end_migration(&mut world, 0);

    deploy(&mut world, release("v2", unplaceable(with("db", &[]))));
    assert_eq!(world.live("migrate")[0].desired, TaskState::Ready);

    deploy(&mut world, release("v2", with("db", &[])));
    assert_eq!(world.live("migrate")[0].desired, TaskState::Running);
}

#[test]
fn volume_does_not_move_away_from_a_writer_that_is_down() {
    let writer = |key| super::revisions::with_volume(with(key, &[]));
    let mut world = running(1, writer("web"));
    world.run(&world.task("web"), model::Health::Unhealthy);

    assert!(world.up(stack([with("web", &[]), writer("next")])).unwrap_err().to_string().contains("volume data"));
}

#[test]
fn stopping_a_failed_successor_does_not_remove_the_old_service() {
    for names in [&["a.test"][..], &[]] {
        let mut world = running(1, with("web", names));
        deploy(&mut world, [unplaceable(with("next", names))]);
        world.update("next", |spec| spec.mode = crate::test_fixture::replicas(0));
        world.finish();
        assert_eq!(traffic(&world, "next"), [""; 0]);

        let next = world.service("next");
        let remove = crate::state::Command::WithdrawService { service: next.id, expected_version: next.meta.version };
        world.apply([remove]);
        world.finish();
        assert!(world.task("web").status.is_serving());
    }
}

#[test]
fn release_is_refused_if_an_old_revision_could_not_work_next_to_it() {
    let plain = |key| with(key, &[]);
    let updated = |key| ServiceSpec { force_update: 1, ..plain(key) };
    let writer = |key| super::revisions::with_volume(plain(key));
    let host_port = model::PortSpec { mode: model::PublishMode::Host, ..port(Some(8080)) };
    let listener = |key| ServiceSpec { ports: vec![host_port.clone()], ..plain(key) };
    let known_as = |alias: &str| {
        let attachment = model::AttachmentSpec { aliases: vec![alias.into()], ..on(NET) };
        ServiceSpec { network: NetworkMode::Networks(vec![attachment]), ..plain("web") }
    };

    for (old, new, expected) in [
        (writer("web"), [plain("web"), writer("next")], "volume data"),
        (listener("web"), [updated("web"), listener("next")], "host-mode port 8080"),
        (known_as("old"), [known_as("new"), updated("next")], "alias old"),
    ] {
        let mut world = TestCluster::new(1);
        deploy(&mut world, [old, plain("next")]);
        let error = world.up(stack(new)).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn site_is_not_redirected_to_https_before_it_has_a_certificate() {
    let site = |tls, allow_http| {
        let mut spec = with("web", &["shop.example.com"]);
        spec.routes[0].tls = tls;
        spec.routes[0].allow_http = allow_http;
        spec
    };
    let mut world = running(1, site(model::RouteTls::Off, false));

    assert!(world.up(stack([site(Default::default(), false)])).unwrap_err().to_string().contains("allow_http"));
    world.up(stack([site(Default::default(), true)])).unwrap();
}

#[test]
fn new_protected_path_does_not_wait_for_its_service() {
    let mut admin = unplaceable(with("next", &["a.test/admin"]));
    admin.routes[0].allow.push("192.0.2.0/24".parse().unwrap());

    let mut world = running(1, with("web", &["a.test"]));
    deploy(&mut world, [with("web", &["a.test"]), admin]);
    assert_eq!(traffic(&world, "next"), ["a.test/admin"]);
}

#[test]
fn traffic_moves_although_a_node_changes_while_the_new_service_is_monitored() {
    let mut world = running(1, with("old", &["a.test"]));
    world.up_with(stack([with("new", &["a.test"])]), |apply| apply.remove_orphans = true).unwrap();
    world.converge();
    assert_eq!(traffic(&world, "old"), ["a.test"]);

    let mut description = world.state.nodes[&node(1)].description.clone();
    description.volumes.insert("unrelated".into());
    world.apply([crate::state::Command::RegisterNode { node: node(1), description }]);
    world.finish();
    assert_eq!(traffic(&world, "new"), ["a.test"]);
}

/// Adds a route for `name` that allows only some clients.
fn protect(mut spec: ServiceSpec, name: &str) -> ServiceSpec {
    spec.routes.push(RouteSpec { target: 80, allow: vec!["10.0.0.0/8".parse().unwrap()], ..RouteSpec::named(name) });
    spec
}

/// Returns the first range that a node allows for the route with this name.
fn allowed(world: &TestCluster, name: &str) -> Option<String> {
    let assigned = assignments(&world.state, node(1));
    let route = assigned.endpoints.values().flat_map(|it| &it.routes).find(|route| route.name() == name)?;
    route.allow.first().map(ToString::to_string)
}

fn withdraw(world: &mut TestCluster, key: &str) {
    let service = world.service(key).id;
    let expected_version = world.service(key).meta.version;
    world.apply([crate::state::Command::WithdrawService { service, expected_version }]);
    world.finish();
}

#[test]
fn protection_of_a_candidate_applies_immediately() {
    let mut world = running(1, with("web", &["a.test"]));
    world.up(stack([unplaceable(protect(protect(with("web", &[]), "a.test"), "a.test/admin"))])).unwrap();

    assert!(world.service("web").has_candidate());
    for name in ["a.test", "a.test/admin"] {
        assert_eq!(allowed(&world, name).as_deref(), Some("10.0.0.0/8"));
    }
}

#[test]
fn failed_release_does_not_lock_out_the_users_of_a_protected_route() {
    let mut web = protect(rolling("web", |_| ()), "a.test");
    let mut world = running(1, web.clone());
    let mut agents = TestAgents::new([node(1)].into_iter());
    web.routes[0].allow = vec!["192.0.2.0/24".parse().unwrap()];

    world.up(stack([unplaceable(web)])).unwrap();
    agents.sync(&world.state);
    assert_eq!(allowed(&world, "a.test").as_deref(), Some("192.0.2.0/24"));

    world.finish();
    agents.sync(&world.state);
    assert!(world.service("web").is_paused());
    assert_eq!(allowed(&world, "a.test").as_deref(), Some("10.0.0.0/8"));
}

#[test]
fn failed_candidate_gets_requests_only_with_its_protection() {
    let accepting = |world: &TestCluster| {
        let assigned = assignments(&world.state, node(1));
        let backends = assigned.endpoints[&world.service("web").id].backends.iter().filter(|it| it.accepts_requests());
        Vec::from_iter(backends.map(|it| world.state.tasks[&it.task].spec_version))
    };

    for (open, name) in [(&[][..], "a.test"), (&["a.test"][..], "a.test/admin")] {
        let web = |names: &[&str]| {
            let mut spec = ServiceSpec { mode: crate::test_fixture::replicas(2), ..with("web", names) };
            spec.update_config_mut().unwrap().delay = std::time::Duration::from_secs(60);
            spec
        };
        let mut world = running(1, web(&["a.test"]));
        let mut agents = TestAgents::new([node(1)].into_iter());
        let release = stack([ServiceSpec { force_update: 1, ..protect(web(open), name) }]);
        world.up(release.clone()).unwrap();
        world.converge();
        wait_briefly(&mut world);
        agents.sync(&world.state);
        assert!(accepting(&world).contains(&2));

        let service = world.service("web").clone();
        let status = model::UpdateStatus { state: model::UpdateState::Paused, ..service.update.unwrap() };
        world.apply([Command::SetUpdate { service: service.id, status, expected_version: service.meta.version }]);
        agents.sync(&world.state);
        assert_eq!(allowed(&world, name), None);
        assert_eq!(accepting(&world), [1]);
        let assigned = assignments(&world.state, node(1));
        assert!(assigned.endpoints[&service.id].route_state.withheld_versions.iter().eq(&[2]));

        let mut reverted = world.clone();
        reverted.up(stack([web(&["a.test"])])).unwrap();
        assert_eq!(accepting(&reverted), [1]);

        world.up(release).unwrap();
        agents.sync(&world.state);
        assert_eq!(allowed(&world, name).as_deref(), Some("10.0.0.0/8"));
        assert!(accepting(&world).contains(&2));
    }
}

#[test]
fn undoing_a_failed_release_opens_the_path_for_the_revision_that_served_it() {
    let web = with("web", &["a.test"]);
    let admin = protect(with("admin", &[]), "a.test/admin");
    let mut next = web.clone();
    next.container.image = "next".into();

    for failed in [
        [web.clone(), unplaceable(admin.clone())],
        [next.clone(), unplaceable(admin.clone())],
        [unplaceable(next.clone()), admin],
    ] {
        let mut world = running(1, web.clone());
        deploy(&mut world, failed);

        let mut updated = world.clone();
        deploy(&mut updated, [next.clone()]);
        assert_eq!(allowed(&updated, "a.test/admin").as_deref(), Some("0.0.0.0/32"));

        deploy(&mut world, [web.clone()]);
        assert_eq!(allowed(&world, "a.test/admin"), None);
    }
}

#[test]
fn path_stays_closed_if_its_release_has_worked_or_the_wider_route_had_not() {
    for has_worked in [true, false] {
        let web = with("web", &["a.test"]);
        let admin = protect(with("admin", &[]), "a.test/admin");
        let mut world = TestCluster::new(1);
        world.up(stack([web.clone()])).unwrap();
        if has_worked {
            world.finish();
        }

        deploy(&mut world, [web, if has_worked { admin } else { unplaceable(admin) }]);
        world.update("admin", |spec| spec.mode = crate::test_fixture::replicas(0));
        world.finish();
        withdraw(&mut world, "admin");
        assert_eq!(allowed(&world, "a.test/admin").as_deref(), Some("0.0.0.0/32"));
    }
}

#[test]
fn protected_path_stays_closed_until_it_is_declared_again() {
    for is_removed in [true, false] {
        let mut world = TestCluster::new(1);
        let web = with("web", &["a.test"]);
        let admin = |name| protect(with("admin", &[]), name);
        deploy(&mut world, [web.clone(), admin("a.test/admin")]);

        if is_removed {
            withdraw(&mut world, "admin");
        } else {
            deploy(&mut world, [unplaceable(web.clone()), admin("b.test")]);
        }
        assert_eq!(allowed(&world, "a.test/admin").as_deref(), Some("0.0.0.0/32"));

        let failing = unplaceable(protect(web.clone(), "a.test/admin"));
        for update in [ServiceSpec { force_update: 7, ..web }, failing] {
            deploy(&mut world, [update]);
            assert_eq!(allowed(&world, "a.test/admin").as_deref(), Some("0.0.0.0/32"));
        }

        deploy(&mut world, [with("web", &["a.test", "a.test/admin"])]);
        assert_eq!(allowed(&world, "a.test/admin"), None);
    }
}

#[test]
fn protected_path_stays_closed_if_the_wider_route_is_served_only_later() {
    let admin = protect(with("admin", &[]), "a.test/admin");
    let mut world = running(1, admin.clone());
    world.up(stack([admin, with("web", &["a.test"])])).unwrap();
    assert!(!world.service("web").is_routed());

    withdraw(&mut world, "admin");
    assert!(world.service("web").is_routed());
    assert_eq!(allowed(&world, "a.test/admin").as_deref(), Some("0.0.0.0/32"));
}

#[test]
fn protected_path_of_a_candidate_is_closed_on_the_old_host() {
    let mut world = running(1, with("web", &["a.test"]));
    world.up(stack([unplaceable(protect(with("web", &["b.test"]), "b.test/admin"))])).unwrap();
    assert_eq!(allowed(&world, "a.test/admin").as_deref(), Some("0.0.0.0/32"));

    world.converge();
    world.finish();
    assert_eq!(traffic(&world, "web"), ["a.test"]);
}

#[test]
fn maintenance_does_not_spread_to_a_service_with_other_routes() {
    let mut world = TestCluster::new(1);
    deploy(&mut world, [with("web", &["a.test"]), with("api", &["b.test"])]);
    let services = vec![world.service("api").id];
    world.apply([crate::state::Command::SetMaintenance { services, maintenance: Some(Default::default()) }]);

    deploy(&mut world, [with("web", &["a.test", "b.test"])]);
    assert!(world.service("web").maintenance.is_none());
    assert_eq!(traffic(&world, "api"), ["b.test"]);

    let services = vec![world.service("api").id];
    world.apply([Command::SetMaintenance { services, maintenance: None }]);
    world.finish();
    assert_eq!(traffic(&world, "web"), ["a.test", "b.test"]);
}

#[test]
fn rollback_of_a_host_rename_closes_only_paths_that_were_protected() {
    let admin = |name| protect(with("admin", &[]), name);
    for (name, expected) in [("a.test/admin", Some("0.0.0.0/32")), ("c.test/admin", None)] {
        let mut world = TestCluster::new(1);
        let first = [with("web", &["a.test"]), admin(name)];
        deploy(&mut world, first.clone());
        deploy(&mut world, [with("web", &["b.test"]), admin("b.test/admin")]);

        let service = world.service("web").id;
        let expected_version = world.service("web").meta.version;
        world.apply([Command::RollbackService { service, failed: None, expected_version }]);
        world.finish();
        assert_eq!(allowed(&world, "a.test/admin").as_deref(), expected);

        deploy(&mut world, first);
        assert_eq!(allowed(&world, name).as_deref(), Some("10.0.0.0/8"));
        assert!(world.service("web").closed_routes.is_empty());
    }
}

#[test]
fn path_stays_restricted_whatever_happens_before_its_wider_route_returns() {
    let web = with("web", &["a.test"]);
    let renamed = with("web", &["b.test"]);
    let admin = |name| protect(with("admin", &[]), name);
    let histories = [
        // The path is closed before the host is renamed, or it moves afterwards.
        vec![vec![web.clone()], vec![renamed.clone()]],
        vec![vec![renamed.clone(), admin("a.test/admin")], vec![renamed.clone(), admin("b.test/admin")], vec![renamed]],
        // The whole host was protected meanwhile.
        vec![vec![protect(with("web", &[]), "a.test"), admin("c.test")]],
        // The service protected the closed path itself for a while.
        vec![vec![web.clone()], vec![ServiceSpec { force_update: 7, ..protect(web.clone(), "a.test/admin") }]],
        // The service itself was pruned.
        vec![vec![with("next", &["b.test"])]],
    ];

    for (index, releases) in histories.into_iter().enumerate() {
        let mut world = TestCluster::new(1);
        deploy(&mut world, [web.clone(), admin("a.test/admin")]);
        for release in releases {
            deploy(&mut world, release);
        }

        deploy(&mut world, [web.clone()]);
        assert_eq!(allowed(&world, "a.test").as_deref(), None, "history {index}");
        assert_eq!(allowed(&world, "a.test/admin").as_deref(), Some("0.0.0.0/32"), "history {index}");

        // A rollback may end a public declaration, so that ends the restriction only after a month.
        for (days, expected) in [(29, Some("0.0.0.0/32")), (30, None)] {
            deploy(&mut world, [with("web", &["a.test", "a.test/admin"])]);
            assert_eq!(allowed(&world, "a.test/admin"), None, "history {index}");

            world.now = world.now.plus(std::time::Duration::from_secs(days * 24 * 60 * 60));
            deploy(&mut world, [web.clone()]);
            assert_eq!(allowed(&world, "a.test/admin").as_deref(), expected, "history {index}");
        }
    }
}

#[test]
fn removed_stack_keeps_its_restricted_paths_for_later_stacks_and_for_nodes() {
    let mut world = TestCluster::joined();
    let mut agents = TestAgents::new([node(1)].into_iter());
    deploy(&mut world, [with("web", &["a.test"]), protect(with("admin", &[]), "a.test/admin")]);
    agents.sync(&world.state);

    withdraw(&mut world, "admin");
    withdraw(&mut world, "web");
    assert!(world.state.services.is_empty());

    agents.sync(&world.state);
    let ended = assignments(&world.state, node(1)).ended_routes;
    assert_eq!(ended["a.test/admin"].route.allow, ["10.0.0.0/8".parse().unwrap()]);

    deploy(&mut world, [with("next", &["a.test"])]);
    assert_eq!(allowed(&world, "a.test/admin").as_deref(), Some("0.0.0.0/32"));
}

#[test]
fn removed_stacks_share_one_limit_in_which_deployers_displace_no_admin() {
    let mut world = TestCluster::joined();
    deploy(&mut world, [protect(with("admin", &[]), "a.test/admin")]);

    let recorded_at = world.now.plus(std::time::Duration::from_secs(3600));
    for number in 0..300 {
        let path = crate::state::RestrictedPath { route: None, is_confined: true, recorded_at, public_since: None };
        world.state.restricted_paths.insert(format!("stack/{number}"), [(format!("{number}.test"), path)].into());
    }
    withdraw(&mut world, "admin");

    assert_eq!(world.state.restricted_paths.len(), 256);
    assert!(assignments(&world.state, node(1)).ended_routes.contains_key("a.test/admin"));
}

#[test]
fn wider_route_serves_a_path_only_while_it_has_the_same_rules() {
    let web = protect(with("web", &[]), "a.test");
    let mut broader = web.clone();
    broader.routes[0].allow.push("192.0.2.0/24".parse().unwrap());

    for later in [broader, with("web", &["a.test"])] {
        let mut world = TestCluster::new(1);
        deploy(&mut world, [web.clone(), protect(with("admin", &[]), "a.test/admin")]);
        deploy(&mut world, [web.clone()]);
        assert!(world.service("web").closed_routes.is_empty());

        deploy(&mut world, [later]);
        assert_eq!(allowed(&world, "a.test/admin").as_deref(), Some("0.0.0.0/32"));

        deploy(&mut world, [web.clone()]);
        assert!(world.service("web").closed_routes.is_empty());
    }
}

#[test]
fn path_that_a_service_has_protected_itself_is_closed_on_an_alias() {
    for key in ["web", "next"] {
        for is_alias_kept in [true, false] {
            let mut world = running(1, protect(with("web", &["a.test"]), "a.test/admin"));
            if !is_alias_kept {
                deploy(&mut world, [protect(with(key, &["b.test"]), "b.test/admin")]);
            }

            deploy(&mut world, [protect(with(key, &["b.test", "a.test"]), "b.test/admin")]);
            assert_eq!(allowed(&world, "a.test/admin").as_deref(), Some("0.0.0.0/32"), "{key} {is_alias_kept}");
        }
    }
}

#[test]
fn path_stays_closed_when_its_host_moves_to_another_stack() {
    let mut world = TestCluster::new(1);
    deploy(&mut world, [with("web", &["a.test"]), protect(with("admin", &[]), "a.test/admin")]);
    deploy(&mut world, [with("web", &["b.test"])]);

    let mut other = with("site", &["a.test"]);
    other.name = "blog-site".into();
    other.stack.as_mut().unwrap().stack = "blog".into();
    other.network = NetworkMode::Networks(vec![on("blog_default")]);
    let mut net = network("blog_default", &[]);
    net.stack = Some("blog".into());
    world.up(Stack { name: "blog".into(), networks: vec![net], ..stack([other]) }).unwrap();
    world.finish();
    assert_eq!(allowed(&world, "a.test/admin").as_deref(), Some("0.0.0.0/32"));

    withdraw(&mut world, "web");
    deploy(&mut world, [with("unrelated", &["c.test"])]);
    assert_eq!(allowed(&world, "a.test/admin").as_deref(), Some("0.0.0.0/32"));
}

#[test]
fn default_host_does_not_serve_the_old_name_of_a_protected_host() {
    let mut world = running(1, protect(with("web", &["a.test"]), "admin.test"));
    world.state.cluster_mut().spec.edge.default_host = "a.test".into();
    deploy(&mut world, [protect(with("web", &["a.test"]), "staff.test")]);

    assert_eq!(allowed(&world, "admin.test").as_deref(), Some("0.0.0.0/32"));
}

#[test]
fn default_host_does_not_serve_a_protected_host_of_a_removed_stack() {
    for (default_host, expected) in [("a.test", Some("0.0.0.0/32")), ("", None)] {
        let mut world = TestCluster::joined();
        world.state.cluster_mut().spec.edge.default_host = default_host.into();
        deploy(&mut world, [protect(with("web", &["old.test"]), "old.test/admin")]);

        let mut other = with("site", &["a.test"]);
        other.name = "blog-site".into();
        other.stack.as_mut().unwrap().stack = "blog".into();
        other.network = NetworkMode::Networks(vec![on("blog_default")]);
        let net = model::NetworkSpec { stack: Some("blog".into()), ..network("blog_default", &[]) };
        let blog = |service| Stack { name: "blog".into(), networks: vec![net.clone()], ..stack([service]) };
        world.up(blog(other.clone())).unwrap();
        world.finish();

        withdraw(&mut world, "web");
        other.routes.push(RouteSpec { host: "b.test".into(), ..other.routes[0].clone() });
        world.up(blog(other)).unwrap();
        world.finish();
        assert_eq!(allowed(&world, "old.test/admin").as_deref(), expected);
    }
}

#[test]
fn removed_host_is_closed_if_any_path_below_it_would_be_public() {
    for (others, default_host) in [("*.x.test/api", ""), ("a.test/api", "a.test"), ("*.y.test/api", "a.y.test")] {
        let web = with("web", &[others]);
        let mut world = running(1, protect(web.clone(), "admin.x.test"));
        world.state.cluster_mut().spec.edge.default_host = default_host.into();

        deploy(&mut world, [web]);
        assert_eq!(allowed(&world, "admin.x.test").as_deref(), Some("0.0.0.0/32"), "{others}");
    }
}

#[test]
fn host_that_replaces_a_wildcard_keeps_its_restricted_paths() {
    let mut world = running(1, protect(with("web", &["*.x.test"]), "*.x.test/admin"));
    deploy(&mut world, [with("web", &["a.x.test"])]);
    assert_eq!(allowed(&world, "a.x.test/admin").as_deref(), Some("0.0.0.0/32"));

    deploy(&mut world, [with("web", &["a.x.test", "a.x.test/admin"])]);
    assert_eq!(allowed(&world, "a.x.test/admin"), None);
}

#[test]
fn end_of_a_wildcard_closes_nothing_on_a_host_that_had_overridden_it() {
    let mut world = running(1, protect(with("web", &["a.x.test", "*.x.test"]), "*.x.test/admin"));
    deploy(&mut world, [with("web", &["a.x.test"])]);
    assert!(world.service("web").closed_routes.is_empty());
}

#[test]
fn old_host_does_not_bypass_the_protection_of_a_candidate() {
    let redirect = RouteSpec { redirect: Some("https://b.test".into()), ..RouteSpec::named("a.test") };
    let mut redirecting = protect(with("web", &["b.test"]), "b.test/admin");
    redirecting.routes.push(redirect);

    for (old, release, name) in [
        ("a.test", redirecting, "a.test/admin"),
        ("a.test", protect(with("web", &[]), "b.test"), "a.test"),
        ("a.test/shop", protect(with("web", &[]), "b.test"), "a.test/shop"),
        ("a.test", protect(with("web", &["a.test/hook", "b.test"]), "b.test/admin"), "a.test/admin"),
    ] {
        let mut world = running(1, with("web", &[old]));
        world.up(stack([unplaceable(release)])).unwrap();
        assert_eq!(allowed(&world, name).as_deref(), Some("0.0.0.0/32"));

        world.converge();
        world.finish();
        assert_eq!(allowed(&world, name), None);
    }
}

#[test]
fn rename_closes_no_path_that_the_candidate_also_serves_publicly() {
    let mut world = running(1, with("web", &["a.test"]));
    world.up(stack([unplaceable(protect(with("web", &["b.test"]), "staff.test/shop"))])).unwrap();
    assert!(world.service("web").closed_routes.is_empty());
}

#[test]
fn rule_that_is_added_after_a_failed_update_outlasts_it() {
    for (open, name) in [(&[][..], "a.test"), (&["a.test"][..], "a.test/admin")] {
        let mut failing = unplaceable(with("web", &["a.test"]));
        failing.update_config_mut().unwrap().failure_action = FailureAction::Pause;
        let mut world = running(1, with("web", &["a.test"]));
        deploy(&mut world, [failing]);

        world.update("web", |spec| spec.routes = protect(with("web", open), name).routes);
        world.finish();
        assert!(world.service("web").is_paused());
        assert_eq!(allowed(&world, name).as_deref(), Some("10.0.0.0/8"));
    }
}

#[test]
fn failed_update_that_protected_a_path_closes_nothing() {
    let web = with("web", &["a.test"]);
    let mut world = running(1, web.clone());
    deploy(&mut world, [unplaceable(protect(web, "a.test/admin"))]);

    assert_eq!(allowed(&world, "a.test/admin"), None);
    assert!(world.state.restricted_paths.is_empty());
}

#[test]
fn change_warns_if_access_rules_end_or_do_not_apply_yet() {
    let warnings = |world: &mut TestCluster, change: &dyn Fn(&mut TestCluster)| {
        let before = world.state.clone();
        change(world);
        crate::warnings::between(&before, &world.state).concat()
    };
    let allow = |spec: &mut ServiceSpec| spec.routes[0].allow.push("10.0.0.0/8".parse().unwrap());

    for (names, expected) in [(&["a.test"][..], "answers 403"), (&["a.test", "a.test/admin"][..], "becomes public")] {
        let mut world = running(1, protect(with("web", &["a.test"]), "a.test/admin"));
        let found = warnings(&mut world, &|world| drop(world.up(stack([with("web", names)])).unwrap()));
        assert!(found.contains(expected), "{found}");
    }

    // The release that makes the route public may follow one that has failed.
    let mut world = running(1, protect(rolling("web", |_| ()), "a.test"));
    let public = ServiceSpec { routes: with("web", &["a.test"]).routes, ..rolling("web", |_| ()) };
    deploy(&mut world, [unplaceable(public.clone())]);
    let repair = ServiceSpec { force_update: 7, ..public };
    let found = warnings(&mut world, &|world| drop(world.up(stack([repair.clone()])).unwrap()));
    assert!(found.contains("becomes public"), "{found}");

    let mut world = running(1, with("web", &["a.test"]));
    world.up(stack([unplaceable(with("web", &["a.test", "b.test"]))])).unwrap();
    let found = warnings(&mut world, &|world| world.update("web", allow));
    assert!(found.contains("without access rules: b.test"), "{found}");

    let mut world = running(1, with("web", &["a.test"]));
    deploy(&mut world, [with("web", &[]), unplaceable(with("next", &["a.test"]))]);
    let found = warnings(&mut world, &|world| world.update("next", allow));
    assert!(found.contains("do not apply yet"), "{found}");
}

#[test]
fn route_of_a_rolled_back_service_stays_protected_until_a_release_succeeds() {
    for force_update in [0, 7] {
        let mut world = running(1, protect(with("web", &[]), "a.test/admin"));
        let next = with("next", &["a.test/admin"]);
        deploy(&mut world, [unplaceable(with("web", &[])), next.clone()]);
        assert_eq!(allowed(&world, "a.test/admin").as_deref(), Some("10.0.0.0/8"));

        deploy(&mut world, [ServiceSpec { force_update, ..with("web", &[]) }, next]);
        assert_eq!(traffic(&world, "next"), ["a.test/admin"]);
    }
}

#[test]
fn rule_that_is_added_during_a_rename_moves_with_the_route() {
    let mut world = running(1, with("web", &["a.test"]));
    world.up_with(stack([with("next", &["a.test"])]), |apply| apply.remove_orphans = true).unwrap();
    world.update("web", |spec| spec.routes[0].allow.push("10.0.0.0/8".parse().unwrap()));
    world.converge();
    world.finish();

    assert_eq!(traffic(&world, "next"), ["a.test"]);
    assert_eq!(allowed(&world, "a.test").as_deref(), Some("10.0.0.0/8"));
}

#[test]
fn exact_host_that_overrides_a_protected_wildcard_path_warns() {
    for (name, expected) in [("a.x.test", true), ("a.x.test/api", false), ("a.y.test", false)] {
        let admin = protect(with("admin", &[]), "*.x.test/admin");
        let mut world = running(1, admin.clone());
        let before = world.state.clone();
        world.up(stack([admin, with("web", &[name])])).unwrap();

        assert_eq!(crate::warnings::between(&before, &world.state).concat().contains("exact host"), expected);
    }
}

#[test]
fn maintenance_passes_only_to_the_successors_of_a_service() {
    for is_removed in [true, false] {
        let mut world = running(1, with("web", &["a.test"]));
        let services = vec![world.service("web").id];
        world.apply([crate::state::Command::SetMaintenance { services, maintenance: Some(Default::default()) }]);
        if is_removed {
            withdraw(&mut world, "web");
        }

        deploy(&mut world, [with("web", &["a.test"]), with("api", &["a.test/api"])]);
        assert!(world.service("web").maintenance.is_some());
        assert_eq!(world.service("api").maintenance.is_some(), is_removed);
        assert!(world.state.vacant_routes.is_empty());
    }
}

#[test]
fn renamed_auth_service_stays_reachable_until_the_release_succeeds() {
    let mut sso = with("sso", &["a.test"]);
    sso.routes[0].options.answers_forward_auth = Some("/check".into());
    let mut world = running(1, sso);
    deploy(&mut world, [with("next", &["a.test"]), unplaceable(with("web", &[]))]);
    assert_eq!(traffic(&world, "sso"), [""; 0]);

    let id = world.state.auth_service(world.service("web"), "sso").unwrap().id;
    assert_eq!(assignments(&world.state, node(1)).endpoints[&id].route_targets(), [80].into());
}

#[test]
fn service_that_hands_over_its_only_route_starts_first() {
    let mut world = running(1, with("web", &["a.test"]));
    let web = rolling("web", |update| update.order = model::UpdateOrder::Auto);
    world.up(stack([web, with("next", &["a.test"])])).unwrap();
    assert_eq!(world.service("web").active_config().order, model::UpdateOrder::StartFirst);
}

fn with_endpoint(key: &str, text: &str) -> ServiceSpec {
    ServiceSpec { endpoints: vec![text.parse().unwrap()], ..with(key, &[]) }
}

/// Returns each `NAME:PORT` under which a node reaches the service.
fn endpoints(world: &TestCluster, key: &str) -> Vec<String> {
    let named = &assignments(&world.state, node(1)).endpoints[&world.service(key).id].named;
    named.iter().flat_map(|it| it.ports.iter().map(|port| format!("{}:{}", it.name(), port.port))).collect()
}

#[test]
fn endpoint_keeps_its_old_name_and_port_until_the_release_has_converged() {
    for (text, new) in [("name=new,port=80", "new:80"), ("name=old,port=90:80", "old:90")] {
        for force_update in [0, 1] {
            let mut world = TestCluster::new(1);
            deploy(&mut world, [with("web", &[]), with_endpoint("api", "name=old,port=80")]);
            let api = ServiceSpec { force_update, ..with_endpoint("api", text) };

            for _ in 0..2 {
                deploy(&mut world, [unplaceable(with("web", &[])), api.clone()]);
                assert_eq!(endpoints(&world, "api"), [new, "old:80"]);
            }

            deploy(&mut world, [ServiceSpec { force_update: 5, ..with("web", &[]) }, api]);
            assert_eq!(endpoints(&world, "api"), [new]);
        }
    }
}

#[test]
fn endpoint_leaves_its_service_as_soon_as_another_one_serves_it() {
    let mut world = TestCluster::new(1);
    let next = with_endpoint("next", "name=sql,port=80");
    deploy(&mut world, [with("web", &[]), with_endpoint("db", "name=sql,port=80")]);

    deploy(&mut world, [with("web", &[]), with("db", &[]), unplaceable(next.clone())]);
    assert_eq!(endpoints(&world, "db"), ["sql:80"]);

    deploy(&mut world, [unplaceable(with("web", &[])), with("db", &[]), next]);
    assert_eq!(endpoints(&world, "db"), [""; 0]);
}

#[test]
fn former_port_follows_the_target_of_its_successor() {
    let mut world = TestCluster::new(1);
    deploy(&mut world, [with("web", &[]), with_endpoint("api", "name=be,port=http=81,port=metrics=9")]);
    deploy(&mut world, [unplaceable(with("web", &[])), with_endpoint("api", "name=be,port=http=82")]);

    let served = world.service("api").active_endpoints()[0].to_string();
    assert_eq!(served, "name=be,port=http=82:82/tcp,port=http=81:82/tcp,port=metrics=9:9/tcp");
}

#[test]
fn old_and_new_ports_reach_the_revision_that_serves() {
    for text in ["name=be,port=http=82", "name=be,port=web=82"] {
        let mut api = ServiceSpec { force_update: 5, ..with_endpoint("api", text) };
        api.update_config_mut().unwrap().failure_action = FailureAction::Pause;
        let web = with("web", &[]);

        for (release, target) in [([web.clone(), unplaceable(api.clone())], 81), ([unplaceable(web.clone()), api], 82)]
        {
            let mut world = TestCluster::new(1);
            deploy(&mut world, [web.clone(), with_endpoint("api", "name=be,port=http=81")]);
            deploy(&mut world, release);

            let named = &assignments(&world.state, node(1)).endpoints[&world.service("api").id].named;
            let targets = Vec::from_iter(named.iter().flat_map(|it| &it.ports).map(|port| port.target));
            assert_eq!(targets, [target; 2], "{text}");
        }
    }
}

#[test]
fn port_without_a_certain_successor_keeps_its_target_or_is_refused() {
    for text in ["name=admin,port=http=82", "name=be,port=web=82,port=debug=83"] {
        let mut world = TestCluster::new(1);
        deploy(&mut world, [with("web", &[]), with_endpoint("api", "name=be,port=http=81")]);
        let api = ServiceSpec { force_update: 5, ..with_endpoint("api", text) };
        let web = unplaceable(with("web", &[]));

        let error = world.up(stack([web.clone(), api.clone()])).unwrap_err().to_string();
        assert!(error.contains("drop container port 81 and add 82"), "{error}");

        deploy(&mut world, [web, ServiceSpec { min_available: Some(0), ..api }]);
        assert_eq!(world.service("api").former_endpoints[0].ports[0].target, 81);
    }
}
