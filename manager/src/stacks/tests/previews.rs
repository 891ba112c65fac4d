//! Tests what the managers make of a preview's file, and when its tasks start.

use model::grants::GrantChange;
use model::preview::{PreviewData, PreviewPhase, PreviewSettings};
use model::{
    ErrorText, NetworkMode, NetworkSpec, RouteSpec, RouteTls, STACK_LABEL, ServiceSpec, Stack, StackMember, TaskState,
};

use crate::rules::admit::admit_request;
use crate::rules::dry_run::dry_run_all;
use crate::state::Command;
use crate::test_fixture::{STACK, TestCluster, hourly, on, port, replicas, rolling, secret, secret_file};

const PREVIEW: &str = "shop--preview-a";

/// Returns the file of the shop, as the client translates it for the stack `name`.
fn file(name: &str) -> Stack {
    let network = format!("{name}_default");
    let service = |key: &str| ServiceSpec {
        name: format!("{name}_{key}"),
        stack: Some(StackMember { stack: name.into(), key: key.into() }),
        labels: [(STACK_LABEL.to_owned(), name.to_owned())].into(),
        network: NetworkMode::Networks(vec![on(&network)]),
        ..rolling(key, |_| ())
    };
    let route = |host| RouteSpec {
        target: 80,
        tls: RouteTls::Off,
        allow: vec!["10.0.0.0/8".parse().unwrap()],
        ..RouteSpec::named(host)
    };

    let routes = vec![route("api.shop.test"), route("shop.test")];
    let web = ServiceSpec {
        mode: replicas(3),
        ports: vec![model::PortSpec { target: 81, ..port(Some(8080)) }],
        routes,
        ..service("web")
    };
    Stack {
        name: name.into(),
        services: vec![web, hourly(service("mailer"))],
        networks: vec![NetworkSpec {
            name: network,
            stack: Some(name.into()),
            driver: "overlay".into(),
            ..Default::default()
        }],
        ..Stack::default()
    }
}

fn with_parent(data: PreviewData) -> TestCluster {
    let mut world = TestCluster::new(1);
    let mut parent = file(STACK);
    parent.services.pop();
    parent.previews = Some(PreviewSettings { domain: "preview.test".into(), data, ..PreviewSettings::default() });
    parent.secrets = vec![secret("shop_key", "production")];
    parent.services[0].container.secrets = vec![secret_file("shop_key")];
    world.up(parent).unwrap();

    let add = ["route *.preview.test", "allow preview-data"].map(|grant| grant.parse().unwrap()).into();
    world.apply([Command::ChangeGrants(Box::new(GrantChange { stack: STACK.into(), add, ..Default::default() }))]);
    world.finish();
    world
}

/// Deploys a preview as an admin.
fn deploy(world: &mut TestCluster, stack: Stack) -> Result<(), String> {
    let mut commands = [world.apply_command(stack, |_| ())];
    admit_request(&world.state, None, &mut commands, world.now).map_err(|refusal| refusal.to_string())?;
    world.apply(commands);
    world.converge();
    Ok(())
}

#[test]
fn preview_keeps_only_what_a_pull_request_needs() {
    let mut world = with_parent(PreviewData::Empty);
    deploy(&mut world, file(PREVIEW)).unwrap();

    let [web] = Vec::from_iter(world.state.services_of_stack(PREVIEW))[..] else { panic!("it has a schedule") };
    let hosts = Vec::from_iter(web.spec.routes.iter().map(|route| route.host.as_str()));
    assert_eq!(hosts, ["api--a--shop.preview.test", "a--shop.preview.test"]);
    assert_eq!((web.spec.ports.len(), web.spec.mode.slots(), web.confined_to()), (0, Some(1), Some(PREVIEW)));

    world.finish();
    assert!(world.state.previews.is_empty() && world.state.newest_release(PREVIEW).is_none());
    assert_eq!((world.state.services.len(), world.live("web").len()), (1, 3));
}

#[test]
fn even_an_admins_preview_is_confined_and_inherits_no_secret() {
    let mut world = with_parent(PreviewData::Empty);
    let mut refusal = |change: fn(&mut ServiceSpec)| {
        let mut stack = file(PREVIEW);
        change(&mut stack.services[0]);
        deploy(&mut world, stack).unwrap_err()
    };

    assert!(refusal(|web| web.container.secrets = vec![secret_file("shop_key")]).contains("inherits none"));
    assert!(refusal(|web| web.network = NetworkMode::Networks(vec![on("shop_default")])).contains("shop_default"));
    assert!(refusal(|web| web.network = NetworkMode::Host).contains("host"));
    assert!(refusal(|web| web.routes.clear()).contains("no request could wake it"));
    assert!(world.state.previews.is_empty());
}

#[test]
fn nothing_starts_before_the_copy_has_succeeded() {
    let mut world = with_parent(PreviewData::Copy);
    let runs = |world: &TestCluster| {
        let web = world.state.service_of_stack(PREVIEW, "web").unwrap();
        world.state.tasks_of(web.id).any(|task| task.status.state == TaskState::Running)
    };
    let advance = |world: &mut TestCluster, since, result| {
        world.apply([Command::AdvancePreview { stack: PREVIEW.into(), since, result }]);
        world.converge();
    };

    deploy(&mut world, file(PREVIEW)).unwrap();
    let first = world.state.previews[PREVIEW].since;
    advance(&mut world, first, Err(ErrorText::summarized("failed", "no space".into())));
    assert!(!runs(&world));

    // The result of the first attempt says nothing about the second.
    deploy(&mut world, file(PREVIEW)).unwrap();
    advance(&mut world, first, Ok(()));
    assert!(!runs(&world) && world.state.previews[PREVIEW].phase == PreviewPhase::Copying);

    let second = world.state.previews[PREVIEW].since;
    advance(&mut world, second, Ok(()));
    assert!(runs(&world));
}

#[test]
fn change_to_the_settings_alone_is_planned_and_released() {
    let mut world = with_parent(PreviewData::Empty);
    let first = world.state.newest_release(STACK).unwrap().clone();
    let previews = first.previews.clone().map(|settings| PreviewSettings { max: 1, ..settings });
    let changed = Stack {
        services: first.services.clone(),
        secrets: vec![secret("shop_key", "production")],
        previews,
        ..file(STACK)
    };

    let command = world.apply_command(changed, |_| ());
    let planned = dry_run_all(&world.state, STACK, vec![command.clone()], world.now, &mut world.ids).unwrap();
    assert!(planned.steps.iter().any(|step| step.name == "x-orca-preview"));

    world.apply([command]);
    world.finish();
    let serving = world.state.serving_release(STACK).unwrap();
    assert_eq!((serving.number, serving.previews.as_ref().unwrap().max), (2, 1));
}
