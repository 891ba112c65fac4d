//! Tests of grants and quotas.

use std::time::Duration;

use model::grants::{GrantChange, Resource};
use model::{AttachmentSpec, NetworkMode, PortRange, PortSpec, ServiceMode, ServiceSpec, Stack};

use super::{Case, assert_denied, cluster, deploy, other_stack, pair, run, web};
use crate::state::{Command, IdSource, codec};
use crate::test_fixture::{
    STACK, TestCluster, config, config_file, hourly, network, node, on, port, replicas, secret, stack,
};
use crate::users::deployer::{Refusal, usage};

fn change(stack: &str, edit: impl FnOnce(&mut GrantChange)) -> Command {
    let mut change = GrantChange { stack: stack.into(), ..GrantChange::default() };
    edit(&mut change);
    Command::ChangeGrants(Box::new(change))
}

fn grant(world: &mut TestCluster, stack: &str, item: &str) {
    world.apply([change(stack, |it| it.add.push(item.parse().unwrap()))]);
}

fn limit(world: &mut TestCluster, resource: Resource, limit: u64) {
    world.apply([change(STACK, |it| it.limits = [(resource, limit)].into())]);
}

fn deploy_web(world: &mut TestCluster, edit: impl FnOnce(&mut ServiceSpec)) -> Result<(), Refusal> {
    deploy(world, stack([web(edit)]))
}

#[test]
fn shared_things_need_the_grant_that_the_refusal_names() {
    let cases: &[Case<Stack>] = &[
        ("port 22", |it| it.services[0].ports = vec![port(Some(22))]),
        ("port 9000", |it| it.services[0].ports = vec![port(Some(9000))]),
        ("port 1000-1100", |it| {
            let choose_from = Some(PortRange { first: 1000, last: 1100 });
            it.services[0].ports = vec![PortSpec { choose_from, ..port(None) }];
        }),
        ("address 127.0.0.1", |it| {
            it.services[0].ports = vec![PortSpec { host_ip: "127.0.0.1".parse().ok(), ..port(Some(8080)) }];
        }),
        ("subnet 10.200.0.0/24", |it| it.networks[0].subnets = vec!["10.200.0.0/24".parse().unwrap()]),
        ("backup-target offsite", |it| {
            let spec =
                model::VolumeSpec { labels: [(model::STACK_LABEL.into(), STACK.into())].into(), ..Default::default() };
            let source =
                model::MountSource::Volume { name: Some("shop_data".into()), no_copy: false, subpath: None, spec };
            let web = &mut it.services[0];
            web.container.mounts = vec![model::Mount { target: "/data".into(), read_only: false, source }];
            web.volume_policies.entry("shop_data".into()).or_default().backup =
                Some(model::BackupPolicy::new("offsite"));
        }),
        ("route a.blog.test", |it| it.services[0].routes = vec!["a.blog.test:80".parse().unwrap()]),
    ];

    for (item, edit) in cases {
        let mut world = cluster();
        grant(&mut world, "blog", "port 9000-9009");
        grant(&mut world, "blog", "route *.blog.test");
        let mut wanted = stack([web(|_| ())]);
        edit(&mut wanted);

        assert_denied(deploy(&mut world, wanted.clone()), &format!("`orca stack grant shop --{item}`"));
        grant(&mut world, STACK, item);
        deploy(&mut world, wanted).unwrap();
    }
}

#[test]
fn refusal_of_an_object_without_a_stack_names_the_label() {
    let spec = Box::new(model::ConfigSpec { stack: None, ..config("shop_x", "x") });
    let create = Command::CreateConfig { spec, ids: IdSource::new(77) };
    assert_denied(run(&mut cluster(), create), "--label com.docker.stack.namespace=shop");
}

#[test]
fn stack_with_far_too_many_services_is_refused_before_it_is_applied() {
    // The state machine would reject the repeated name.
    assert_denied(deploy(&mut cluster(), stack(vec![web(|_| ()); 300])), "--stored-bytes");
}

#[test]
fn suggested_command_is_safe_to_paste() {
    let command = model::grants::command(STACK, "route", "a.test/'$(id)");
    assert_eq!(command, r#"orca stack grant shop --route "a.test/'"'$(id)'"#);
}

#[test]
fn shared_network_does_not_include_its_addresses() {
    let mut world = TestCluster::joined();
    let spec = Box::new(model::NetworkSpec { stack: None, ..network("front", &["10.9.0.0/24"]) });
    world.apply([Command::CreateNetwork { spec, ids: IdSource::new(77) }]);
    let fixed = |it: &mut ServiceSpec| {
        let attachment = AttachmentSpec { ipv4_address: "10.9.0.50".parse().ok(), ..on("front") };
        it.network = NetworkMode::Networks(vec![attachment]);
    };

    for item in ["network front", "subnet 10.9.0.50/32"] {
        assert_denied(deploy_web(&mut world, fixed), &format!("--{item}"));
        grant(&mut world, STACK, item);
    }
    deploy_web(&mut world, fixed).unwrap();

    world.apply([change(STACK, |it| it.reset = true)]);
    assert_eq!(world.state.networks_shared_with(STACK).count(), 0);
}

#[test]
fn assigned_ports_neither_take_nor_lose_those_of_other_stacks() {
    let mut world = TestCluster::new(1);
    let mut other = other_stack();
    other.services[0].ports = vec![port(None)];
    world.up(other).unwrap();
    world.reconcile();
    grant(&mut world, "blog", "port 30001");

    assert!(deploy_web(&mut world, |it| it.ports = vec![port(Some(30000))]).is_err());
    deploy_web(&mut world, |it| it.ports = vec![port(None)]).unwrap();
    world.reconcile();
    assert_eq!(world.service("web").endpoint.ports[0].published, Some(30002));
}

#[test]
fn path_grant_shares_only_that_path_of_a_host() {
    let mut world = TestCluster::new(1);
    let mut other = other_stack();
    other.services[0].routes = vec!["a.test:80".parse().unwrap()];
    world.up(other.clone()).unwrap();
    grant(&mut world, STACK, "route a.test/shop");

    for (route, is_allowed) in [("a.test/shopping:80", false), ("a.test:80", false), ("a.test/shop/cart:80", true)] {
        let result = deploy_web(&mut world, |it| it.routes = vec![route.parse().unwrap()]);
        assert_eq!(result.is_ok(), is_allowed, "{route}: {result:?}");
    }

    world.up(other).unwrap();
    assert!(world.try_apply([change(STACK, |it| it.reset = true)]).is_err(), "the host is still shared");
}

#[test]
fn default_host_needs_a_grant() {
    let mut world = TestCluster::new(1);
    world.state.cluster_mut().spec.edge.default_host = "www.a.test".into();
    for route in ["www.a.test/x:80", "*.a.test:80"] {
        assert_denied(deploy_web(&mut world, |it| it.routes = vec![route.parse().unwrap()]), "default host");
    }

    grant(&mut world, STACK, "route www.a.test");
    deploy_web(&mut world, |it| it.routes = vec!["www.a.test:80".parse().unwrap()]).unwrap();
}

#[test]
fn host_of_a_project_needs_a_grant_for_all_paths() {
    let mut world = TestCluster::joined();
    let hosts = ["www.a.test", "*.b.test"].map(String::from);
    world.state.nodes.modify(node(1), |it| it.description.proxy.project_hosts = hosts.into());

    grant(&mut world, STACK, "route www.a.test/x");
    for route in ["www.a.test/x:80", "*.a.test:80", "www.b.test:80"] {
        assert_denied(deploy_web(&mut world, |it| it.routes = vec![route.parse().unwrap()]), "Compose project");
    }

    grant(&mut world, STACK, "route www.a.test");
    for route in ["www.a.test:80", "other.a.test:80"] {
        deploy_web(&mut world, |it| it.routes = vec![route.parse().unwrap()]).unwrap();
    }
}

fn with_routes(names: &str) -> impl FnOnce(&mut ServiceSpec) {
    |spec| spec.routes = names.split(' ').map(|name| format!("{name}:80").parse().unwrap()).collect()
}

fn ungranted_hosts(world: &TestCluster) -> Vec<String> {
    let endpoints = crate::nodes::assignment::assignments(&world.state, node(1)).endpoints;
    endpoints.into_values().flat_map(|it| it.route_state.ungranted_hosts).collect()
}

#[test]
fn grant_does_not_grow_while_the_rest_of_the_host_is_vacant() {
    let mut world = TestCluster::new(1);
    grant(&mut world, STACK, "route www.a.test/x");
    deploy_web(&mut world, with_routes("www.a.test/x")).unwrap();

    for routes in ["www.a.test", "www.a.test/y", "*.a.test"] {
        assert_denied(deploy_web(&mut world, with_routes(routes)), "a grant reserves that host");
    }

    let local = "host=www.a.test,path=/x,target=80,tls=local".parse().unwrap();
    assert_denied(deploy_web(&mut world, |it| it.routes = vec![local]), "does not include the certificate");
}

#[test]
fn deployer_can_give_up_its_own_certificate() {
    let mut world = TestCluster::new(1);
    let mut own = stack([web(with_routes("a.test"))]);
    own.secrets = vec![secret("shop_pair", "x")];
    own.services[0].routes[0].tls =
        model::RouteTls::Secrets { certificate: "shop_pair".into(), key: "shop_pair".into() };
    deploy(&mut world, own).unwrap();

    deploy_web(&mut world, with_routes("a.test")).unwrap();
    assert!(world.state.certificates.hosts["a.test"].retained.is_some());
}

#[test]
fn nodes_learn_which_hosts_lack_a_grant() {
    let mut world = TestCluster::joined();
    grant(&mut world, STACK, "route a.test/x");
    deploy_web(&mut world, with_routes("a.test/x b.test")).unwrap();
    assert_eq!(ungranted_hosts(&world), ["a.test", "b.test"]);

    let before = world.state.clone();
    grant(&mut world, STACK, "route b.test");
    assert_eq!(ungranted_hosts(&world), ["a.test"]);
    assert!(crate::nodes::assignment::AffectedNodes::between(&before, &world.state).contains(node(1)));
}

#[test]
fn host_that_an_admin_has_declared_stays_with_the_stack() {
    let mut world = TestCluster::joined();
    world.up(stack([web(with_routes("a.test"))])).unwrap();
    assert!(ungranted_hosts(&world).is_empty());

    for routes in ["a.test b.test", "a.test/x b.test", "a.test/y b.test"] {
        deploy_web(&mut world, with_routes(routes)).unwrap();
        assert_eq!(ungranted_hosts(&world), ["b.test"], "{routes}");
    }
}

#[test]
fn path_grant_does_not_include_the_certificate() {
    let mut world = TestCluster::new(1);
    let mut other = other_stack();
    other.services[0].routes = vec!["a.test:80".parse().unwrap()];
    world.up(other).unwrap();
    grant(&mut world, STACK, "route a.test/shop");

    let route = "host=a.test,path=/shop,target=80,tls=local";
    let error = deploy_web(&mut world, |it| it.routes = vec![route.parse().unwrap()]).unwrap_err().to_string();
    assert!(error.contains("does not include the certificate"), "{error}");
}

#[test]
fn deployer_cannot_inherit_or_restore_a_path_that_an_admin_shared() {
    let mut world = TestCluster::new(1);
    let mut other = other_stack();
    other.services[0].routes = vec!["a.test:80".parse().unwrap()];
    let routed = |route: &str| stack([web(|it| it.routes = vec![route.parse().unwrap()])]);
    world.up(other).unwrap();
    world.up(routed("a.test/login:80")).unwrap();

    let error = deploy(&mut world, routed("a.test/login:80")).unwrap_err().to_string();
    assert!(error.contains("--route a.test/login"), "{error}");

    world.up(routed("b.test:80")).unwrap();
    let rollback =
        Command::RollbackStack { stack: STACK.into(), release: 1, secrets: Default::default(), ids: IdSource::new(77) };
    assert_denied(run(&mut world, rollback), "another stack uses that host");
}

#[test]
fn path_grant_holds_in_every_letter_case() {
    let mut world = TestCluster::new(1);
    grant(&mut world, STACK, "route a.test");
    grant(&mut world, "blog", "route a.test/Wiki");

    for (route, is_allowed) in [("a.test/WIKI/login:80", false), ("a.test/wiki:80", false), ("a.test/WIKIS:80", true)] {
        let result = deploy_web(&mut world, |it| it.routes = vec![route.parse().unwrap()]);
        assert_eq!(result.is_ok(), is_allowed, "{route}: {result:?}");
    }
}

#[test]
fn rollback_cannot_regain_a_revoked_grant() {
    let mut world = TestCluster::new(1);
    grant(&mut world, STACK, "port 25");
    for published in [25, 2525] {
        deploy_web(&mut world, |it| it.ports = vec![port(Some(published))]).unwrap();
        world.finish();
    }

    world.apply([change(STACK, |it| it.reset = true)]);
    let rollback =
        Command::RollbackStack { stack: STACK.into(), release: 1, secrets: Default::default(), ids: IdSource::new(9) };
    assert_denied(run(&mut world, rollback), "--port 25");
}

#[test]
fn default_quota_bounds_each_kind_of_usage() {
    let cases: &[Case<Stack>] = &[
        ("--replicas 501", |it| it.services[0].mode = replicas(501)),
        ("--replicas 600", |it| {
            let canary = model::CanaryConfig { weight: 0, promote: model::Promotion::Manual, ..Default::default() };
            it.services[0].update_config_mut().unwrap().canary = Some(canary);
            it.services[0].mode = replicas(300);
        }),
        ("--stored-bytes", |it| {
            let mut job = hourly(web(|_| ()));
            job.mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 100 };
            job.schedule.as_mut().unwrap().history = 100;
            it.services = vec![job];
        }),
        ("--stored-bytes", |it| {
            it.configs.extend((0..17).map(|n| config(&format!("shop_{n}"), &"x".repeat(1_000_000))))
        }),
        ("--max-networks 17", |it| it.networks.extend((0..16).map(|n| network(&format!("shop_{n}"), &[])))),
        ("--max-ports 129", |it| it.services[0].ports.extend((0..129).map(|n| port(Some(8000 + n))))),
        ("--max-routes 51", |it| {
            it.services[0].routes = (0..51).map(|n| format!("h{n}.test:80").parse().unwrap()).collect();
        }),
    ];

    for (expected, edit) in cases {
        let mut wanted = stack([web(|_| ())]);
        edit(&mut wanted);
        assert_denied(deploy(&mut TestCluster::new(1), wanted), expected);
    }
}

#[test]
fn fifty_services_with_thirty_variables_fit_the_default_quota() {
    let services = (0..50).map(|number| {
        web(|it| {
            it.name = format!("shop_web{number}");
            it.stack.as_mut().unwrap().key = format!("web{number}");
            it.container.env = (0..30).map(|n| (format!("APPLICATION_SETTING_{n}"), "x".repeat(60))).collect();
        })
    });
    let wanted = Stack { services: services.collect(), ..stack([web(|_| ())]) };
    deploy(&mut TestCluster::new(1), wanted).unwrap();
}

#[test]
fn stack_above_its_quota_can_be_updated_shrunk_and_removed() {
    let mut world = TestCluster::new(1);
    let release = |count: u32, version: u32| {
        stack([ServiceSpec { mode: replicas(count), ..web(|it| it.container.env = pair("V", &version.to_string())) }])
    };
    deploy(&mut world, release(3, 0)).unwrap();
    world.finish();
    Resource::ALL.into_iter().for_each(|resource| limit(&mut world, resource, 1));

    assert_denied(deploy(&mut world, release(4, 0)), "replicas quota of 1 with 4");
    for version in 0..12 {
        deploy(&mut world, release(2, version)).unwrap();
        world.finish();
    }
    run(&mut world, Command::RemoveStack { stack: STACK.into(), services: Vec::new() }).unwrap();
}

#[test]
fn specs_of_old_tasks_do_not_increase_the_stored_bytes() {
    let mut world = TestCluster::new(1);
    deploy_web(&mut world, |it| it.mode = replicas(12)).unwrap();
    world.finish();
    let used = usage(&world.state, STACK, Resource::StoredBytes);

    for (task, version) in world.state.tasks.clone().values().zip(1000..) {
        world.state.put_task(model::Task { spec_version: version, ..model::Task::clone(task) });
    }
    assert_eq!(usage(&world.state, STACK, Resource::StoredBytes), used);
}

#[test]
fn memory_quota_counts_serving_revisions_and_stopping_tasks() {
    let mut world = TestCluster::new(1);
    let sized = |count: u32, mebibytes: u64| {
        let spec = web(|it| it.container.resources.limits.memory = Some(mebibytes << 20));
        stack([ServiceSpec { mode: replicas(count), ..spec }])
    };
    limit(&mut world, Resource::Memory, 100 << 20);

    assert_denied(deploy(&mut world, sized(1, 0)), "needs deploy.resources.limits.memory");
    deploy(&mut world, sized(1, 100)).unwrap();
    world.finish();
    assert_denied(deploy(&mut world, sized(10, 10)), "--memory 1000MiB");

    deploy(&mut world, sized(0, 100)).unwrap();
    world.reconcile();
    assert_eq!(usage(&world.state, STACK, Resource::Memory), 100 << 20);
    world.finish();
    assert_eq!(usage(&world.state, STACK, Resource::Memory), 0);
}

#[test]
fn later_node_grant_moves_only_confined_services() {
    for (mode, is_confined) in [(replicas(2), true), (ServiceMode::Global, true), (replicas(2), false)] {
        let mut world = TestCluster::new(2);
        let wanted = stack([web(|it| it.mode = mode)]);
        if is_confined {
            deploy(&mut world, wanted).unwrap();
        } else {
            world.up(wanted).unwrap();
        }
        world.finish();

        grant(&mut world, STACK, &format!("node node.id=={}", node(2)));
        world.finish();
        let uses = |number| world.live("web").iter().any(|task| task.node == Some(node(number)));
        assert_eq!(uses(1), !is_confined, "{mode:?}");
        assert!(uses(2), "{mode:?}");
    }
}

#[test]
fn replacing_a_config_cannot_bypass_the_node_grant() {
    let mut world = TestCluster::new(1);
    let spec = web(|it| it.container.configs = vec![config_file("shop_sh")]);
    world.up(Stack { configs: vec![config("shop_sh", "good")], ..stack([spec]) }).unwrap();

    let planted = Stack { configs: vec![config("shop_sh", "evil")], ..stack([]) };
    assert_denied(deploy(&mut world, planted), "a spec that an admin wrote");
}

#[test]
fn grants_are_set_by_admins_and_survive_the_log_and_snapshots() {
    let mut world = TestCluster::new(1);
    let items = ["port 1-9", "address ::1", "route *.a.test/b", "subnet 10.0.0.0/8", "node node.role == worker"];
    let command = change(STACK, |it| {
        it.add = items.iter().map(|item| item.parse().unwrap()).collect();
        it.limits = [(Resource::Cpus, 7), (Resource::Routes, 0)].into();
    });
    assert_denied(run(&mut world, command.clone()), "admin role");

    world.apply([command]);
    let restored = codec::decode_state(&codec::encode_state(&world.state)).unwrap();
    assert_eq!(restored.grants, world.state.grants);
    assert_eq!(Vec::from_iter(restored.grants_of(STACK).items().map(|it| it.to_string())), items);
}

#[test]
fn refusal_of_a_taken_host_names_the_grant_that_divides_it() {
    let mut world = TestCluster::new(1);
    let mut other = other_stack();
    other.services[0].routes = vec!["a.test:80".parse().unwrap()];
    world.up(other).unwrap();
    let routed = |route: &str| stack([web(|it| it.routes = vec![route.parse().unwrap()])]);

    for (route, part) in [("a.test:80", "a.test/PATH"), ("a.test/shop:80", "a.test/shop")] {
        let error = deploy(&mut world, routed(route)).unwrap_err().to_string();
        assert!(error.contains(&format!("`orca stack grant shop --route {part}`")), "{error}");
    }

    grant(&mut world, STACK, "route a.test/shop");
    deploy(&mut world, routed("a.test/shop:80")).unwrap();
}

#[test]
fn waits_and_load_outside_the_quotas_are_limited() {
    let at_the_limits = web(|it| {
        it.container.stop_grace_period = Some(Duration::from_secs(600));
        it.container.resources.limits.pids = Some(4096);
        it.container.resources.limits.memory = Some(1 << 30);
        it.container.resources.limits.memory_swap = Some(2 << 30);
    });
    let cases: &[Case<ServiceSpec>] = &[
        ("minutes to stop", |it| it.container.stop_grace_period = Some(Duration::MAX)),
        ("minutes to stop", |it| it.container.pre_stop = vec![model::Hook::default()]),
        ("progress deadline", |it| it.update_config_mut().unwrap().progress_deadline *= 2),
        ("progress deadline", |it| it.rollback.as_mut().unwrap().progress_deadline *= 2),
        ("4096 processes", |it| it.container.resources.limits.pids = Some(4097)),
        ("swap", |it| it.container.resources.limits.memory_swap = Some(-1)),
        ("swap", |it| it.container.resources.limits.memory_swap = Some(3 << 30)),
        ("log buffer", |it| it.container.log.options = pair("max-buffer-size", "1g")),
        ("one run", |it| it.schedule = Some(model::Schedule::new("*/5 * * * * *"))),
    ];

    let mut world = TestCluster::new(1);
    for (expected, edit) in cases {
        let mut spec = at_the_limits.clone();
        edit(&mut spec);
        assert_denied(deploy(&mut world, stack([spec])), expected);
    }
    deploy(&mut world, stack([at_the_limits])).unwrap();
}

#[test]
fn confined_replicas_leave_a_node_within_one_deadline() {
    let mut world = TestCluster::new(2);
    deploy_web(&mut world, |it| it.mode = replicas(6)).unwrap();
    world.finish();
    let remaining = |world: &TestCluster| world.live("web").iter().filter(|it| it.node == Some(node(1))).count();

    // The replacements never start.
    grant(&mut world, STACK, &format!("node node.id=={}", node(2)));
    world.reconcile();
    assert!(remaining(&world) > 1);

    world.now = world.now.plus(Duration::from_secs(601));
    world.reconcile();
    assert_eq!(remaining(&world), 0);
}
