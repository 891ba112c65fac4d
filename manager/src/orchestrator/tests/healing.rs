//! Tests that a failed update heals from whichever revision works.

use std::collections::BTreeSet;
use std::time::Duration;

use model::{
    Availability, FailureAction, Health, PortSpec, RouteSpec, ServiceSpec, TaskState, UpdateOrder, UpdateState,
};

use super::placement::{running, set_availability, web};
use super::revisions::{images, serving, status, with_volume};
use crate::assignment::assignments;
use crate::state::Command;
use crate::test_fixture::{TestCluster, node, port, replicas};

const OLD: &str = "orca/demo";
const NEW: &str = "new";

/// Lets `seconds` pass, in which only the tasks with one of the `working` images are ready.
fn run(world: &mut TestCluster, seconds: u64, working: &[&str]) {
    for _ in 0..seconds {
        world.now = world.now.plus(Duration::from_secs(1));
        world.reconcile();

        for task in world.tasks("web").iter().filter(|it| it.node.is_some() && !it.status.state.is_terminal()) {
            let health = if working.contains(&&*task.spec.container.image) { Health::Healthy } else { Health::Unready };
            let reported = task.status.container.as_ref().map(|container| container.health);
            match task.desired {
                TaskState::Ready if task.status.state < TaskState::Ready => {
                    world.report(task, TaskState::Ready, |_| ())
                }
                TaskState::Ready => {}
                TaskState::Running if reported == Some(health) && task.status.state == TaskState::Running => {}
                TaskState::Running => world.run(task, health),
                _ => world.exit(task, TaskState::Shutdown, 0),
            }
        }
    }
}

fn deploy(world: &mut TestCluster, image: &str) {
    world.update("web", |spec| spec.container.image = image.into());
}

/// Returns a service whose update gives one replica to the candidate, and then waits.
fn slow(count: u32, failure_action: FailureAction) -> ServiceSpec {
    let mut spec = web(count, UpdateOrder::StopFirst);
    let config = spec.update_config_mut().unwrap();
    config.delay = Duration::from_secs(3600);
    config.monitor = Duration::from_secs(3600);
    config.failure_action = failure_action;
    spec
}

/// Fails the update through a task of the candidate, which its node then restarts.
fn fail(world: &mut TestCluster) {
    let task = world.live("web").into_iter().find(|task| task.spec.container.image == NEW).unwrap();
    world.run(&task, Health::Unhealthy);
    world.reconcile();
    assert_ne!(status(world, "web").state, UpdateState::Updating);
}

/// Returns a cluster whose update has failed after the candidate had served, while the `working` images worked.
fn failed(spec: ServiceSpec, working: &[&str]) -> TestCluster {
    let mut world = running(3, spec);
    deploy(&mut world, NEW);
    run(&mut world, 20, &[OLD, NEW]);
    run(&mut world, 20, working);
    fail(&mut world);
    world
}

fn live_images(world: &TestCluster) -> Vec<String> {
    let mut images = Vec::from_iter(world.live("web").iter().map(|task| task.spec.container.image.clone()));
    images.sort();
    images
}

#[test]
fn candidate_keeps_its_slot_while_the_serving_revision_works_nowhere() {
    for action in [FailureAction::Pause, FailureAction::Rollback] {
        let mut world = failed(slow(3, action), &[NEW]);
        run(&mut world, 5, &[]);
        run(&mut world, 100, &[NEW]);
        assert_eq!(images(&world), [NEW]);

        let node = serving(&world)[0].node.unwrap();
        set_availability(&mut world, node, Availability::Drain);
        run(&mut world, 700, &[NEW]);
        assert_eq!(images(&world), [NEW]);
        assert_ne!(serving(&world)[0].node, Some(node));

        world.exit(&serving(&world)[0], TaskState::Shutdown, 0);
        run(&mut world, 10, &[NEW]);
        assert_eq!(images(&world), [NEW]);
    }
}

#[test]
fn rollback_waits_until_the_serving_revision_works() {
    let mut world = failed(slow(3, FailureAction::Rollback), &[NEW]);
    run(&mut world, 100, &[NEW]);
    assert_eq!(status(&world, "web").state, UpdateState::Paused);

    run(&mut world, 30, &[OLD, NEW]);
    assert_eq!(images(&world), [OLD; 3]);
}

#[test]
fn revisions_take_turns_until_one_works() {
    for (count, outage, survivor) in [1, 3].into_iter().flat_map(|count| {
        [0, 100, 2000].into_iter().flat_map(move |outage| [(count, outage, OLD), (count, outage, NEW)])
    }) {
        let mut world = failed(slow(count, FailureAction::Pause), &[OLD, NEW]);
        run(&mut world, 20, &[OLD]);
        assert_eq!(images(&world), vec![OLD; count as usize]);

        run(&mut world, outage, &[]);
        run(&mut world, 1500, &[survivor]);
        let least = if survivor == OLD { count as usize } else { 1 };
        assert!(images(&world).len() >= least, "{survivor} in {count} replicas, after {outage} seconds");
    }
}

#[test]
fn candidate_that_has_never_worked_gets_all_slots_only_in_its_second_turn() {
    let mut world = running(3, slow(3, FailureAction::Pause));
    deploy(&mut world, NEW);
    run(&mut world, 20, &[OLD]);
    fail(&mut world);
    run(&mut world, 20, &[OLD]);

    for (seconds, expected) in [
        (80, [OLD, OLD, OLD]),
        (30, [NEW, NEW, OLD]),
        (60, [OLD, OLD, OLD]),
        (120, [NEW, NEW, NEW]),
        (400, [NEW, NEW, OLD]),
    ] {
        run(&mut world, seconds, &[]);
        assert_eq!(live_images(&world), expected);
    }
    run(&mut world, 20, &[OLD]);
    assert_eq!(images(&world), [OLD; 3]);
}

#[test]
fn turn_gives_a_candidate_that_adds_a_volume_only_the_slots_that_it_has_had() {
    let mut spec = with_volume(slow(3, FailureAction::Pause));
    let volume = spec.container.mounts.pop().unwrap();
    let mut world = running(1, spec);
    world.update("web", |spec| {
        spec.container.image = NEW.into();
        spec.container.mounts.push(volume);
    });
    run(&mut world, 20, &[OLD]);
    fail(&mut world);
    run(&mut world, 20, &[OLD]);

    run(&mut world, 110, &[]);
    assert_eq!(live_images(&world), [NEW, OLD, OLD]);
}

#[test]
fn turn_never_starts_the_candidate_on_a_volume() {
    let mut world = running(1, with_volume(slow(1, FailureAction::Pause)));
    world.update("web", |spec| {
        spec.container.image = NEW.into();
        spec.placement.constraints.push("node.labels.typo==1".parse().unwrap());
    });
    run(&mut world, 5000, &[OLD]);
    assert!(world.service("web").is_paused());

    for _ in 0..200 {
        run(&mut world, 10, &[]);
        assert_eq!(live_images(&world), [OLD]);
    }
}

#[test]
fn observations_of_an_outage_keep_the_version_of_the_service() {
    let mut world = failed(slow(3, FailureAction::Pause), &[OLD, NEW]);
    let version = world.service("web").meta.version;

    run(&mut world, 5, &[]);
    assert!(status(&world, "web").repair.outage_since.is_some());
    assert_eq!(world.service("web").meta.version, version);
}

#[test]
fn next_deployment_falls_back_to_the_revision_that_worked_last() {
    for (last, expected) in [(&[NEW][..], NEW), (&[OLD, NEW], OLD)] {
        for outage in [0, 8] {
            let mut world = failed(slow(3, FailureAction::Pause), last);
            run(&mut world, 70, last);
            run(&mut world, outage, &[]);

            deploy(&mut world, "bad");
            assert_eq!(world.service("web").serving_spec().container.image, expected);
        }
    }
}

#[test]
fn scaling_down_does_not_give_a_stuck_release_the_last_replica() {
    let mut world = running(2, ServiceSpec { ordered: true, ..web(2, UpdateOrder::StopFirst) });
    deploy(&mut world, NEW);
    run(&mut world, 20, &[OLD]);
    let last = serving(&world);

    world.update("web", |spec| spec.mode = replicas(1));
    run(&mut world, 20, &[OLD]);
    assert_eq!(serving(&world), last);
    assert!(world.service("web").is_paused());
}

#[test]
fn lost_node_of_a_stuck_start_first_update_brings_back_the_serving_revision() {
    let mut world = running(1, web(1, UpdateOrder::StartFirst));
    deploy(&mut world, NEW);
    run(&mut world, 20, &[OLD]);

    for task in world.live("web") {
        world.apply([Command::OrphanTask { task: task.id, expected_version: task.meta.version }]);
    }
    run(&mut world, 10, &[OLD]);
    assert_eq!(images(&world), [OLD]);
}

/// Returns a cluster whose automatic rollback has just completed.
fn rolled_back(spec: ServiceSpec) -> TestCluster {
    let mut world = failed(spec, &[OLD, NEW]);
    run(&mut world, 30, &[OLD]);
    assert_eq!(status(&world, "web").state, UpdateState::RollbackCompleted);
    world
}

/// Like [`slow`], with a rollback that does not wait.
fn rolls_back(count: u32) -> ServiceSpec {
    ServiceSpec { rollback: Some(model::UpdateConfig::default()), ..slow(count, FailureAction::Rollback) }
}

#[test]
fn rejected_release_serves_if_the_restored_one_breaks() {
    for (spec, count) in [(rolls_back(1), 1), (rolls_back(3), 2), (with_volume(rolls_back(1)), 1)] {
        let mut world = rolled_back(spec);
        run(&mut world, 1500, &[NEW]);
        assert_eq!(images(&world), vec![NEW; count]);
        assert_eq!(status(&world, "web").state, UpdateState::RollbackPaused);

        world.exit(&serving(&world)[0], TaskState::Shutdown, 0);
        run(&mut world, 20, &[NEW]);
        assert_eq!(images(&world), vec![NEW; count]);

        run(&mut world, 300, &[OLD]);
        assert_eq!(images(&world), live_images(&world));
        assert_eq!(status(&world, "web").state, UpdateState::RollbackCompleted);
    }
}

#[test]
fn change_that_replaces_no_container_keeps_the_reserve_serving() {
    let changes: [fn(&mut ServiceSpec); 3] = [
        |spec| spec.mode = model::ServiceMode::Replicated { replicas: 2 },
        |spec| spec.labels.extend([("team".to_owned(), "web".to_owned())]),
        |spec| spec.min_available = Some(0),
    ];
    let mut world = rolled_back(rolls_back(1));
    run(&mut world, 900, &[NEW]);
    let task = serving(&world)[0].id;

    for change in changes {
        world.update("web", change);
        run(&mut world, 40, &[NEW]);
        assert!(serving(&world).iter().any(|it| it.id == task));
        assert_eq!(status(&world, "web").state, UpdateState::RollbackPaused);
    }
    assert_eq!(world.service("web").spec.mode.slots(), Some(2));
}

#[test]
fn reserve_ends_when_its_routes_have_lost_their_password_file() {
    let mut world = rolled_back(rolls_back(1));
    set_reserve_routes(&mut world, &["basic-auth=gone"]);

    run(&mut world, 200, &[NEW]);
    assert_eq!(world.service("web").reserve, None);
    assert_eq!(live_images(&world), [OLD]);
}

/// Gives the reserve a route of `a.test` for each of `options`.
fn set_reserve_routes(world: &mut TestCluster, options: &[&str]) {
    let id = world.service("web").id;
    let routes = options.iter().map(|it| format!("host=a.test,target=80,{it}").parse().unwrap());
    world.state.services.get_mut(&id).unwrap().reserve.as_mut().unwrap().spec.routes = routes.collect();
}

#[test]
fn reserve_whose_site_cannot_authenticate_does_not_end_the_turns() {
    let site = ["forward-auth=gone", "path=/health"];
    let one_path = ["path=/", "path=/admin,forward-auth=gone"];

    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        for (routes, expected) in [(site, OLD), (one_path, NEW)] {
            let mut spec = rolls_back(1);
            spec.rollback.as_mut().unwrap().order = order;
            set_traffic(&mut spec, "a.test");
            let mut world = rolled_back(spec);
            set_reserve_routes(&mut world, &routes);

            run(&mut world, 1000, &[NEW]);
            assert!(world.tasks("web").iter().filter(|it| it.spec.container.image == NEW).count() > 1);

            run(&mut world, 1000, &[OLD, NEW]);
            assert_eq!(images(&world), [expected], "{order:?}");
        }
    }
}

fn scale(world: &mut TestCluster, count: u32, working: &[&str]) {
    world.update("web", |spec| spec.mode = replicas(count));
    run(world, 15, working);
}

#[test]
fn reserve_returns_to_its_data_after_zero_replicas() {
    let mut world = rolled_back(with_volume(rolls_back(1)));
    world.state.cluster_mut().spec.task_history = 0;
    scale(&mut world, 0, &[OLD]);
    scale(&mut world, 1, &[NEW]);
    run(&mut world, 1500, &[NEW]);
    assert_eq!(images(&world), [NEW]);

    scale(&mut world, 0, &[NEW]);
    scale(&mut world, 1, &[NEW]);
    assert_eq!(images(&world), [NEW]);
}

#[test]
fn reserve_with_a_bind_mount_gets_one_slot_in_place_of_a_removed_one() {
    let mut spec = with_volume(rolls_back(3));
    let (propagation, recursive) = Default::default();
    spec.container.mounts[0].source =
        model::MountSource::Bind { path: "/srv".into(), create: true, propagation, recursive, relabel: None };
    let mut world = rolled_back(spec);

    let first = serving(&world).into_iter().find(|task| task.slot == 1).unwrap();
    world.run(&first, Health::Unready);
    scale(&mut world, 2, &[OLD]);
    assert!(!world.service("web").has_slot(1));

    run(&mut world, 200, &[NEW]);
    assert_eq!(images(&world), [NEW]);
}

#[test]
fn serving_reserve_returns_as_soon_as_the_next_release_has_failed() {
    let mut world = rolled_back(rolls_back(1));
    run(&mut world, 900, &[NEW]);
    deploy(&mut world, "bad");
    run(&mut world, 10, &[NEW]);
    assert_eq!(live_images(&world), ["bad"]);

    world.run(&world.live("web")[0], Health::Unhealthy);
    world.reconcile();
    run(&mut world, 10, &[NEW]);
    assert_eq!(images(&world), [NEW]);
}

#[test]
fn rollback_of_a_further_release_returns_a_volume_to_the_reserve() {
    let mut prepared = rolled_back(with_volume(rolls_back(1)));
    run(&mut prepared, 900, &[NEW]);

    for count in [0, 1] {
        let mut world = prepared.clone();
        scale(&mut world, count, &[NEW]);
        world.update("web", |spec| {
            spec.container.image = "bad".into();
            spec.mode = replicas(1);
        });
        run(&mut world, 10, &[NEW]);

        let service = world.service("web");
        let expected_version = service.meta.version;
        world.apply([Command::RollbackService { service: service.id, failed: None, expected_version }]);
        run(&mut world, 10, &[NEW]);

        match world.live("web").first() {
            Some(restored) => world.exit(restored, TaskState::Failed, 1),
            None => scale(&mut world, 1, &[NEW]),
        }
        run(&mut world, 10, &[NEW]);
        assert_eq!(images(&world), [NEW], "after {count} replicas");
    }
}

#[test]
fn only_replica_may_hang_for_the_deadline_of_its_update() {
    let mut spec = rolls_back(1);
    spec.update_config_mut().unwrap().progress_deadline = Duration::from_secs(60);
    let mut world = rolled_back(spec);

    run(&mut world, 120, &[NEW]);
    assert_eq!(images(&world), [NEW]);
}

#[test]
fn time_without_replicas_is_no_outage() {
    let mut world = rolled_back(rolls_back(1));
    run(&mut world, 5, &[]);
    scale(&mut world, 0, &[]);
    run(&mut world, 80, &[]);

    scale(&mut world, 1, &[OLD, NEW]);
    assert_eq!(images(&world), [OLD]);
}

#[test]
fn rejected_release_returns_to_its_data_without_a_task_history() {
    let mut world = running(1, with_volume(rolls_back(1)));
    std::sync::Arc::make_mut(world.state.cluster.as_mut().unwrap()).spec.task_history = 0;
    deploy(&mut world, NEW);
    run(&mut world, 20, &[OLD, NEW]);
    fail(&mut world);

    run(&mut world, 2000, &[NEW]);
    assert_eq!(images(&world), [NEW]);
}

#[test]
fn rejected_release_is_final_once_the_rollback_has_worked_or_a_person_asked_for_it() {
    let mut proven = rolled_back(rolls_back(3));
    run(&mut proven, 700, &[OLD]);

    let mut asked = failed(ServiceSpec { rollback: rolls_back(3).rollback, ..slow(3, FailureAction::Pause) }, &[OLD]);
    let service = asked.service("web").clone();
    asked.apply([Command::RollbackService {
        service: service.id,
        failed: None,
        expected_version: service.meta.version,
    }]);
    run(&mut asked, 30, &[OLD]);

    for mut world in [proven, asked] {
        assert_eq!(world.service("web").reserve, None);
        run(&mut world, 1000, &[NEW]);
        assert_eq!(live_images(&world), [OLD; 3]);
    }
}

/// Gives `spec` routes and ports. A name that ends with `!` is protected.
fn set_traffic(spec: &mut ServiceSpec, names: &str) {
    let route = |name: &str| RouteSpec {
        target: 80,
        allow: name.ends_with('!').then(|| "10.0.0.0/8".parse().unwrap()).into_iter().collect(),
        ..RouteSpec::named(name.trim_end_matches('!'))
    };
    let port = |number| PortSpec { target: number, ..port(Some(number)) };

    spec.routes = names.split_whitespace().filter(|it| it.contains('.')).map(route).collect();
    spec.ports = names.split_whitespace().filter_map(|it| it.parse().ok()).map(port).collect();
}

/// Returns what a node serves in the notation of [`set_traffic`], with `-` for closed, and the images that answer.
fn served(world: &TestCluster) -> (String, BTreeSet<String>) {
    let assigned = assignments(&world.state, node(1));
    let endpoint = &assigned.endpoints[&world.service("web").id];

    let mark = |it: &RouteSpec| if it.is_closed() { "-" } else { &"!"[..usize::from(it.is_protected())] };
    let routes = endpoint.routes.iter().map(|it| it.name() + mark(it));
    let names = Vec::from_iter(routes.chain(endpoint.ports.iter().map(|it| it.target.to_string())));

    let ready = endpoint.backends.iter().filter(|it| it.accepts_requests());
    (names.join(" "), ready.map(|it| world.state.tasks[&it.task].spec.container.image.clone()).collect())
}

#[test]
fn reserve_serves_alone_under_its_own_rules() {
    for (old, new, expected) in [
        ("a.test", "a.test!", "a.test!"),
        ("a.test", "a.test a.test/admin!", "a.test a.test/admin!"),
        ("a.test", "a.test/api", "a.test- a.test/api"),
        ("a.test", "b.test b.test/admin!", "a.test a.test/admin!"),
        ("a.test 8081 8082", "a.test! 8081", "a.test! 8081"),
    ] {
        let mut spec = rolls_back(3);
        set_traffic(&mut spec, old);
        let mut world = running(3, spec);
        world.update("web", |spec| {
            spec.container.image = NEW.into();
            set_traffic(spec, new);
        });
        run(&mut world, 20, &[OLD, NEW]);
        fail(&mut world);
        run(&mut world, 30, &[OLD]);

        run(&mut world, 200, &[NEW]);
        assert_eq!(served(&world), (expected.to_owned(), [NEW.to_owned()].into()), "{new}");

        for _ in 0..60 {
            run(&mut world, 1, &[OLD, NEW]);
            let (names, images) = served(&world);
            assert!(!images.is_empty() && (names == expected || !images.contains(NEW)), "{names} reach {images:?}");
        }
        assert_eq!(served(&world), (old.to_owned(), [OLD.to_owned()].into()), "{new}");
    }
}

#[test]
fn rule_of_the_reserve_applies_until_that_rule_is_changed() {
    let mut spec = rolls_back(1);
    set_traffic(&mut spec, "a.test!");
    let mut world = running(1, spec);
    world.update("web", |spec| {
        spec.container.image = NEW.into();
        spec.routes[0].allow = vec!["10.2.0.0/16".parse().unwrap()];
    });
    run(&mut world, 20, &[OLD, NEW]);
    fail(&mut world);
    run(&mut world, 30, &[OLD]);
    run(&mut world, 900, &[NEW]);

    let allowed = |world: &TestCluster| {
        Vec::from_iter(world.service("web").served_routes().iter().map(|it| it.allow[0].to_string()))
    };
    world.update("web", |spec| spec.labels.extend([("team".to_owned(), "web".to_owned())]));
    assert_eq!(allowed(&world), ["10.2.0.0/16"]);

    let allow = vec!["10.3.0.0/16".parse().unwrap()];
    world.update("web", |spec| spec.routes.push(RouteSpec { target: 80, allow, ..RouteSpec::named("a.test/x") }));
    assert_eq!(allowed(&world), ["10.2.0.0/16", "10.3.0.0/16"]);
}

#[test]
fn each_revision_that_has_worked_survives_a_further_bad_release() {
    let displaced: fn() -> TestCluster = || failed(slow(3, FailureAction::Pause), &[NEW]);
    let rejected = || rolled_back(rolls_back(3));

    for (prepare, survivor) in [displaced, rejected].into_iter().flat_map(|it| [(it, OLD), (it, NEW)]) {
        let mut world = prepare();
        run(&mut world, 200, &[NEW]);
        deploy(&mut world, "bad");
        run(&mut world, 5000, &[]);
        assert!(world.service("web").is_paused());

        run(&mut world, 2000, &[survivor]);
        assert!(images(&world).contains(&survivor.to_owned()), "{survivor}: {:?}", world.service("web").update);

        world.update("web", |spec| *spec = web(3, UpdateOrder::StopFirst));
        deploy(&mut world, "fixed");
        run(&mut world, 200, &["fixed"]);
        assert_eq!(images(&world), ["fixed"; 3]);
        assert_eq!(world.service("web").reserve, None);
    }
}
