//! Tests of secret and config versioning and removal.

use model::{ConfigSpec, SecretData, SecretSpec, ServiceKind, ServiceSpec, Stack};

use crate::state::Command;
use crate::test_fixture::{TestCluster, config, config_file, rolling, secret, secret_file, service, stack};

fn secret_data(world: &TestCluster, key: &str) -> Vec<u8> {
    let task = world.tasks(key).into_iter().filter(|task| task.is_live()).max_by_key(|task| task.spec_version).unwrap();
    let id = task.spec.container.secrets[0].id.unwrap();
    world.state.secrets[&id].spec.data.reveal().to_vec()
}

fn app(value: &str) -> Stack {
    let mut web = rolling("web", |_| ());
    web.container.secrets = vec![secret_file("shop_key")];
    Stack { secrets: vec![secret("shop_key", value)], ..stack([web]) }
}

#[test]
fn new_secret_data_creates_version_and_rollback_restores_old() {
    let mut world = TestCluster::new(1);
    world.up(app("one")).unwrap();
    world.finish();
    let first = world.state.secret_named("shop_key").unwrap().id;
    world.up(app("two")).unwrap();
    world.finish();

    let second = world.state.secret_named("shop_key").unwrap().id;
    assert_ne!(first, second);
    assert_eq!(secret_data(&world, "web"), b"two");
    assert!(world.state.secrets[&first].superseded, "the old version is kept for rollback");

    let web = world.service("web").clone();
    world.apply([Command::RollbackService { service: web.id, failed: None, expected_version: web.meta.version }]);
    world.finish();
    assert_eq!(secret_data(&world, "web"), b"one");

    // The name still refers to the newer version, so the next deployment uses it.
    world.up(app("two")).unwrap();
    world.finish();
    assert_eq!(secret_data(&world, "web"), b"two");
    assert_eq!(world.state.secret_named("shop_key").unwrap().id, second);
}

#[test]
fn deferred_service_keeps_its_secret_until_it_is_declared() {
    let mut world = TestCluster::new(1);
    world.up(app("one")).unwrap();
    world.finish();
    let before = world.service("web").spec.clone();

    let mut hook = rolling("hook", |_| ());
    hook.mode = model::ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    hook.normalize_job_restart();
    hook.container.secrets = vec![secret_file("shop_key")];
    let first_step = Stack { services: vec![hook.clone()], ..app("two") };
    world.up_with(first_step, |apply| apply.deferred.push("web".into())).unwrap();
    assert_eq!(world.service("web").spec, before);

    let mut whole = app("two");
    whole.services.push(hook);
    world.up(whole).unwrap();
    assert_eq!(world.service("web").spec_version, 2);
    assert_eq!(world.service("hook").spec_version, 1);
}

#[test]
fn unreferenced_secret_versions_are_garbage_collected() {
    let mut world = TestCluster::new(1);
    for value in 0..12 {
        world.up(app(&value.to_string())).unwrap();
        world.finish();
    }

    let limit = |world: &mut TestCluster| {
        let spec = world.state.cluster.as_ref().unwrap().spec.clone();
        world.apply([Command::UpdateCluster { spec: model::ClusterSpec { task_history: 0, ..spec } }]);
    };
    limit(&mut world);
    world.finish();

    let held: Vec<&[u8]> = world.state.secrets.values().map(|secret| secret.spec.data.reveal()).collect();
    assert_eq!(held.len(), 10, "each retained release keeps its version");
    assert!(held.contains(&&b"11"[..]));
    assert!(held.contains(&&b"2"[..]));
}

#[test]
fn label_change_does_not_create_new_secret_version() {
    let mut world = TestCluster::new(1);
    world.up(app("one")).unwrap();
    let before = (world.state.secret_named("shop_key").unwrap().id, world.service("web").spec_version);
    let mut labelled = app("one");
    labelled.secrets[0].labels.insert("a".into(), "b".into());
    world.up(labelled).unwrap();
    assert_eq!((world.state.secret_named("shop_key").unwrap().id, world.service("web").spec_version), before);
    assert_eq!(world.state.secrets.len(), 1);

    let mut template = app("one");
    template.secrets[0].template = true;
    world.up(template).unwrap();
    assert_eq!(world.service("web").spec_version, before.1 + 1);
    assert!(world.service("web").spec.container.secrets[0].template);
}

fn create_secret(world: &mut TestCluster, name: &str, data: &[u8]) -> Result<(), String> {
    let data = SecretData::new(data.to_vec());
    let spec = SecretSpec { name: name.into(), labels: Default::default(), stack: None, data, template: false };
    let command = Command::CreateSecret { spec: Box::new(spec), ids: world.ids };
    world.ids.next_id();
    world.try_apply([command]).map(|_| ()).map_err(|refusal| refusal.to_string())
}

fn withdraw(world: &mut TestCluster, name: &str) -> Result<(), String> {
    let secret = world.state.secret_named(name).unwrap().clone();
    let command = Command::WithdrawSecret { secret: secret.id, expected_version: secret.meta.version };
    world.try_apply([command]).map(|_| ()).map_err(|refusal| refusal.to_string())
}

#[test]
fn secret_names_are_unique_and_secrets_in_use_cannot_be_removed() {
    let mut world = TestCluster::new(1);
    create_secret(&mut world, "key", b"one").unwrap();
    assert_eq!(create_secret(&mut world, "key", b"two").unwrap_err(), "secret key already exists");
    assert!(create_secret(&mut world, "none", b"").unwrap_err().contains("larger than 0 bytes"));
    let large = create_secret(&mut world, "large", &[7; 500 * 1024 + 1]).unwrap_err();
    assert_eq!(large, "secret large is too large: 512001 bytes, but at most 512000 are allowed");
    assert!(create_secret(&mut world, "a/b", b"x").unwrap_err().contains("a/b"));
    world.converge();
    assert!(world.state.secret_named("key").is_some(), "an unused secret that belongs to no stack is kept");

    let with = |name: &str| {
        let mut web = rolling("web", |_| ());
        web.container.secrets = vec![secret_file(name)];
        stack([web])
    };
    world.up(with("key")).unwrap();
    world.finish();
    assert_eq!(withdraw(&mut world, "key").unwrap_err(), "secret 'key' is in use by the following service: shop-web");

    // Rotate as in Docker: switch to a new secret, then remove the old one.
    create_secret(&mut world, "key2", b"two").unwrap();
    world.up(with("key2")).unwrap();
    world.finish();
    withdraw(&mut world, "key").unwrap();
    assert!(world.state.secret_named("key").is_none());
    create_secret(&mut world, "key", b"three").unwrap();
    // A rollback uses the removed secret, not the new secret with the same name.
    let web = world.service("web").clone();
    world.apply([Command::RollbackService { service: web.id, failed: None, expected_version: web.meta.version }]);
    world.finish();
    assert_eq!(secret_data(&world, "web"), b"one");
}

#[test]
fn stack_can_use_but_not_redefine_external_secret() {
    let mut world = TestCluster::new(1);
    create_secret(&mut world, "shop_key", b"one").unwrap();
    let refused = world.up(app("two")).unwrap_err().to_string();
    assert_eq!(refused, "secret shop_key belongs to no stack; choose another name");
    let mut web = service("web");
    web.container.secrets = vec![secret_file("shop_key")];
    world.up(stack([web])).unwrap();
    world.converge();
    assert_eq!(secret_data(&world, "web"), b"one");
}

#[test]
fn configs_are_versioned_like_secrets() {
    let app = |value: &str| {
        let web = ServiceSpec { container: Default::default(), ..service("web") };
        let mut web = ServiceSpec { kind: ServiceKind::Swarm(Default::default()), ..web };
        web.container.configs = vec![config_file("shop_conf")];
        Stack { configs: vec![config("shop_conf", value)], ..stack([web]) }
    };

    let mut world = TestCluster::new(1);
    world.up(app("one")).unwrap();
    world.finish();
    world.up(app("two")).unwrap();
    world.finish();

    let named = world.state.config_named("shop_conf").unwrap();
    assert_eq!((named.spec.data.as_slice(), world.state.configs.len()), (&b"two"[..], 2));
    let spec =
        ConfigSpec { name: "own".into(), labels: Default::default(), stack: None, data: b"x".to_vec(), template: true };
    let command = Command::CreateConfig { spec: Box::new(spec), ids: world.ids };
    world.apply([command]);

    let own = world.state.config_named("own").unwrap().clone();
    world.apply([Command::WithdrawConfig { config: own.id, expected_version: own.meta.version }]);
    world.finish();
    assert!(!world.state.configs.contains_key(&own.id));
}
