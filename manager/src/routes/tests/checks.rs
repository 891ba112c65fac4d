//! Tests of host ownership, the proxy's ports and the secrets of routes.

use model::confinement::CONFINED_LABEL;
use model::proxy::ProxyPorts;
use model::{CanaryConfig, CertificateSource, ClusterSpec, Health, RollbackSecrets, ServiceSpec, Stack, StackMember};

use crate::state::{ApplyError, Command, Event, IdSource};
use crate::test_fixture::{STACK, TestCluster, port, replicas, rolling, secret, service, stack};

fn routed(key: &str, route: &str) -> ServiceSpec {
    ServiceSpec { routes: vec![route.parse().unwrap()], ..rolling(key, |_| ()) }
}

fn blog(route: &str) -> Stack {
    let member = StackMember { stack: "blog".into(), key: "web".into() };
    let web = ServiceSpec {
        name: "blog_web".into(),
        stack: Some(member),
        network: Default::default(),
        ..routed("web", route)
    };
    Stack { name: "blog".into(), services: vec![web], ..Stack::default() }
}

fn rollback(release: u64) -> Command {
    Command::RollbackStack { stack: STACK.into(), release, secrets: RollbackSecrets::Restore, ids: IdSource::new(77) }
}

#[track_caller]
fn assert_rejected(result: Result<Vec<Event>, ApplyError>, expected: &str) {
    let error = result.expect_err(expected).to_string();
    assert!(error.contains(expected), "{error}");
}

#[test]
fn stacks_of_admins_share_a_host_but_not_a_route() {
    for (held, wanted) in [("a.test:1", "a.test/x:1"), ("*.a.test:1", "b.a.test:1"), ("b.a.test:1", "*.a.test:1")] {
        let mut world = TestCluster::new(1);
        world.up(stack([routed("web", held)])).unwrap();
        assert_rejected(world.up(blog(held)), "belongs to stack shop");
        world.up(blog(wanted)).unwrap();
        world.up(stack([routed("web", held)])).unwrap();
    }
}

#[test]
fn one_stack_chooses_the_certificate_which_outlives_it() {
    const HOST: &str = "example.com";
    let web = routed("web", "host=example.com,target=1,certificate=pair,key=pair");
    let shop = Stack { secrets: vec![secret("pair", "key")], ..stack([web]) };
    let follower = blog("example.com/blog:1");

    for order in [[&shop, &follower], [&follower, &shop]] {
        let mut world = TestCluster::new(1);
        for stack in order {
            world.up(stack.clone()).unwrap();
        }
        let certificate = world.state.host_credentials(HOST).certificate.unwrap();
        assert_rejected(world.up(blog("host=example.com,path=/blog,target=1,tls=local")), "chooses the certificate");

        world.apply([Command::RemoveStack { stack: STACK.into(), services: Vec::new() }]);
        assert_eq!(world.state.certificate_source(HOST), Some(CertificateSource::Acme));
        assert_eq!(world.state.host_credentials(HOST).certificate, Some(certificate));
    }
}

#[test]
fn host_of_a_deployer_belongs_to_one_stack_until_it_is_removed() {
    let confined =
        |route| ServiceSpec { labels: [(CONFINED_LABEL.into(), STACK.into())].into(), ..routed("web", route) };

    for (held, wanted) in [("a.test:1", "a.test/x:1"), ("*.a.test:1", "b.a.test:1"), ("b.a.test:1", "*.a.test:1")] {
        let mut world = TestCluster::new(1);
        world.up(stack([ServiceSpec { mode: replicas(0), ..confined(held) }])).unwrap();
        assert_rejected(world.up(blog(wanted)), "belongs to stack shop");
        let spec = Box::new(ServiceSpec { stack: None, ..routed("solo", wanted) });
        assert_rejected(world.try_apply([Command::CreateService { spec, ids: IdSource::new(5) }]), "belongs to");
        world.up(blog("c.b.a.test:1")).unwrap();
        world.apply([Command::RemoveStack { stack: STACK.into(), services: Vec::new() }]);
        world.up(blog(wanted)).unwrap();
        assert_rejected(world.up(stack([confined(held)])), "belongs to stack blog");
    }
}

#[test]
fn services_of_a_stack_share_a_host_and_swap_routes_without_new_tasks() {
    let mut world = TestCluster::new(1);
    let shop = |web, api| stack([routed("web", web), routed("api", api)]);
    assert_rejected(world.up(shop("a.test:1", "a.test:2")), "same route");
    assert_rejected(world.up(shop("a.test:1", "host=a.test,path=/x,target=2,tls=off")), "same tls");
    world.up(shop("a.test:1", "a.test/x:2")).unwrap();
    world.finish();
    let task = world.task("web").id;
    world.up(shop("a.test/x:1", "a.test:2")).unwrap();
    world.finish();
    assert_eq!(world.task("web").id, task);
}

#[test]
fn maintenance_keeps_tasks_and_outlasts_updates_and_rollbacks() {
    let mut world = TestCluster::new(1);
    world.up(stack([routed("web", "a.test:1")])).unwrap();
    world.finish();
    let task = world.task("web").id;

    let services = vec![world.service("web").id];
    world.apply([Command::SetMaintenance { services, maintenance: Some(model::Maintenance::default()) }]);
    world.finish();
    assert_eq!(world.task("web").id, task);

    world.up(stack([routed("web", "a.test:2")])).unwrap();
    world.finish();
    world.apply([rollback(1)]);
    world.finish();
    assert!(world.service("web").maintenance.is_some());
}

#[test]
fn removal_of_an_auth_service_that_another_stack_asks_warns() {
    let mut world = TestCluster::new(1);
    let mut other = blog("b.test:1");
    other.services[0].routes[0].options.answers_forward_auth = Some("/check".into());
    other.services[0].labels.insert(model::confinement::SHARED_WITH_LABEL.into(), STACK.into());
    world.up(other).unwrap();
    world.up(stack([routed("web", "host=a.test,target=1,forward-auth=blog_web")])).unwrap();

    let before = world.state.clone();
    let auth = before.service_named("blog_web").unwrap();
    world.apply([Command::WithdrawService { service: auth.id, expected_version: auth.meta.version }]);
    assert!(crate::rules::warnings::between(&before, &world.state).concat().contains("stops answering forward_auth"));
}

#[test]
fn auth_service_of_another_stack_must_be_shared() {
    let mut world = TestCluster::new(1);
    world.up(stack([routed("web", "a.test:1")])).unwrap();

    for (shared_with, is_usable) in [("wiki", false), (STACK, true), ("wiki", false)] {
        let mut other = blog("b.test:1");
        other.services[0].routes[0].options.answers_forward_auth = Some("/check".into());
        other.services[0].labels.insert(model::confinement::SHARED_WITH_LABEL.into(), shared_with.into());
        world.up(other).unwrap();
        assert_eq!(world.state.auth_service(world.service("web"), "blog_web").is_some(), is_usable);
    }
}

#[test]
fn rollback_cannot_take_a_host_back() {
    let mut world = TestCluster::new(1);
    world.up(stack([routed("web", "a.test:1")])).unwrap();
    world.up(stack([routed("web", "b.test:1")])).unwrap();
    world.up(blog("a.test:1")).unwrap();
    assert_rejected(world.try_apply([rollback(1)]), "belongs to stack blog");
    let service = world.service("web").id;
    let expected_version = world.service("web").meta.version;
    let command = Command::RollbackService { service, failed: None, expected_version };
    assert_rejected(world.try_apply([command]), "belongs to stack blog");
}

#[test]
fn manager_validates_routes() {
    let mut web = routed("web", "a.test:1");
    web.routes[0].host = "a b".into();
    assert_rejected(TestCluster::new(1).up(stack([web])), "invalid host");
}

#[test]
fn proxy_and_published_ports_exclude_each_other() {
    let mut world = TestCluster::new(1);
    let edge =
        |count| stack([ServiceSpec { ports: vec![port(Some(443))], mode: replicas(count), ..rolling("edge", |_| ()) }]);
    let listen_on = |https| Command::UpdateCluster {
        spec: ClusterSpec { proxy_ports: ProxyPorts { http: 80, https }, ..ClusterSpec::default() },
    };
    world.up(edge(1)).unwrap();
    assert_rejected(world.up(blog("a.test:1")), "port 443");

    world.up(edge(0)).unwrap();
    world.up(blog("a.test:1")).unwrap();
    assert_rejected(world.up(edge(1)), "port 443");
    world.apply([listen_on(8443)]);
    world.up(edge(1)).unwrap();
    assert_rejected(world.try_apply([listen_on(443)]), "--proxy-https-port");
}

#[test]
fn route_secret_is_kept_rotated_and_available_for_a_rollback() {
    let mut world = TestCluster::new(1);
    let users = |name: &str| format!("{name}:$2y$05${}", ".".repeat(53));
    let web = || routed("web", "host=a.test,target=1,basic-auth=users");
    let shop = |data: &str| Stack { secrets: vec![secret("users", data)], ..stack([web()]) };
    assert_rejected(world.up(stack([web()])), "does not exist");
    assert_rejected(world.up(shop("ann:plain")), "htpasswd");
    world.up(shop(&users("ann"))).unwrap();
    world.finish();
    let task = world.task("web").id;
    let stored = world.state.secret_named("users").unwrap();
    let removal = Command::WithdrawSecret { secret: stored.id, expected_version: stored.meta.version };
    assert_rejected(world.try_apply([removal]), "shop-web");

    for release in [shop(&users("bob")), stack([routed("web", "host=a.test,target=1,public")])] {
        world.up(release).unwrap();
        world.finish();
    }
    // After this update, only the earlier releases refer to the secret.
    world.update("web", |spec| spec.routes[0].host = "b.test".into());
    world.finish();

    for (release, user) in [(2, "bob"), (1, "ann")] {
        world.apply([rollback(release)]);
        world.finish();
        assert_eq!(world.task("web").id, task);
        assert_eq!(world.state.host_credentials("a.test").htpasswd["users"].reveal(), users(user).as_bytes());
    }
}

#[test]
fn secret_of_many_hosts_cannot_overflow_the_assignments() {
    let mut world = TestCluster::new(1);
    let users = |padding| vec![secret("users", &format!("ann:$2y$05${}\n{}", ".".repeat(53), "#".repeat(padding)))];
    let web = |prefix: &str| {
        let routes = (0..40).map(|number| format!("{prefix}{number},target=1,basic-auth=users").parse().unwrap());
        ServiceSpec { routes: routes.collect(), ..rolling("web", |_| ()) }
    };
    world.up(Stack { secrets: users(480_000), ..stack([web("host=a.test,path=/")]) }).unwrap();
    assert_rejected(world.up(Stack { secrets: users(480_000), ..stack([web("host=h")]) }), "exceed 16 MiB");

    let spec = Box::new(ServiceSpec { name: "solo".into(), stack: None, ..web("host=h") });
    assert_rejected(world.try_apply([Command::CreateService { spec, ids: IdSource::new(5) }]), "exceed 16 MiB");
    world.up(Stack { secrets: users(0), ..stack([web("host=h")]) }).unwrap();
    assert_rejected(world.up(Stack { secrets: users(480_000), ..stack([]) }), "exceed 16 MiB");
}

#[test]
fn stable_revision_outside_a_stack_holds_its_route() {
    let solo = |key: &str| ServiceSpec { stack: None, network: Default::default(), ..routed(key, "a.test:1") };
    let mut world = TestCluster::new(1);
    world.apply([Command::CreateService { spec: Box::new(solo("web")), ids: IdSource::new(5) }]);
    world.finish();

    let web = world.state.service_named("shop-web").unwrap().clone();
    let spec = Box::new(ServiceSpec { routes: Vec::new(), force_update: 1, ..solo("web") });
    world.apply([Command::UpdateService { service: web.id, spec, expected_version: web.meta.version }]);

    let create = Command::CreateService { spec: Box::new(solo("other")), ids: IdSource::new(77) };
    assert_rejected(world.try_apply([create]), "same route");
}

#[test]
fn stable_revision_hands_a_port_of_the_proxy_only_to_its_own_stack() {
    let mut world = TestCluster::new(1);
    world.up(stack([ServiceSpec { ports: vec![port(Some(443))], ..rolling("web", |_| ()) }])).unwrap();
    world.finish();

    world.up(stack([routed("web", "a.test:1")])).unwrap();
    assert_rejected(world.up(blog("b.test:1")), "port 443");

    world.finish();
    world.up(blog("b.test:1")).unwrap();
}

#[test]
fn new_target_port_needs_a_rollout() {
    let mut world = TestCluster::new(1);
    world.up(stack([routed("web", "a.test:1")])).unwrap();
    world.finish();

    world.up(stack([routed("web", "a.test:2")])).unwrap();
    assert_eq!(world.service("web").served_routes().next().unwrap().target, 1);

    world.finish();
    assert_eq!(world.service("web").served_routes().next().unwrap().target, 2);
    assert_eq!(world.live("web")[0].spec.required_ports, [2].into());
}

#[test]
fn removing_a_route_replaces_tasks_only_if_one_waits_for_its_target() {
    for (health, is_kept) in [(Health::None, true), (Health::Starting, false)] {
        let mut world = TestCluster::new(1);
        world.up(stack([routed("web", "a.test:1")])).unwrap();
        world.finish();
        let task = world.task("web");
        world.run(&task, health);

        world.update("web", |spec| spec.routes.clear());
        world.finish();
        assert_eq!(world.live("web")[0].id == task.id, is_kept);
    }
}

fn with_canary(image: &str, route: &str) -> Stack {
    let mut web = rolling("web", |config| config.canary = Some(CanaryConfig::default()));
    web.container.image = image.into();
    stack([ServiceSpec { routes: vec![route.parse().unwrap()], rollback: None, ..web }])
}

#[test]
fn canary_cannot_add_an_access_rule() {
    const PROTECTED: &str = "host=a.test,target=80,allow=10.0.0.1";
    let mut world = TestCluster::new(1);
    world.up(with_canary("v1", "a.test:80")).unwrap();
    world.finish();
    assert_rejected(world.up(with_canary("v2", PROTECTED)), "Deploy the rule first");

    world.up(with_canary("v1", PROTECTED)).unwrap();
    assert!(world.service("web").all_routes().all(|route| route.is_protected()));

    world.up(with_canary("v2", PROTECTED)).unwrap();
    assert!(world.service("web").is_in_canary());
}

#[test]
fn there_is_no_canary_without_a_ready_stable_task() {
    let mut world = TestCluster::new(1);
    world.up(with_canary("v1", "a.test:80")).unwrap();
    world.finish();
    world.run(&world.task("web"), Health::Unhealthy);

    world.up(with_canary("v2", "host=a.test,target=80,allow=10.0.0.1")).unwrap();
    assert!(!world.service("web").is_in_canary());
}

#[test]
fn conflict_with_an_orphan_names_the_flag_that_removes_it() {
    let traffic = [(vec!["a.test:80".parse().unwrap()], Vec::new()), (Vec::new(), vec![port(Some(8080))])];
    for (base, flag) in [(rolling("web", |_| ()), "--prune"), (service("web"), "--remove-orphans")] {
        for (routes, ports) in traffic.clone() {
            let web = ServiceSpec { routes, ports, ..base.clone() };
            let ServiceSpec { name, stack: member, .. } = service("site");
            let site = ServiceSpec { name, stack: member, ..web.clone() };
            let mut world = TestCluster::new(1);
            world.up(stack([web.clone()])).unwrap();
            world.finish();

            let error = world.up(stack([web, site.clone()])).unwrap_err().to_string();
            assert!(!error.contains(flag), "the file declares both: {error}");

            let mut rename = |prunes| {
                world
                    .up_with(stack([site.clone()]), |it| (it.orphans, it.remove_orphans) = (vec!["web".into()], prunes))
            };
            assert_rejected(rename(false), flag);
            rename(true).unwrap();
        }
    }
}
