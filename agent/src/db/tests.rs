use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::net::IpAddr;

use model::{
    Attachment, AttachmentSpec, ConfigId, ContainerSpec, Health, NetworkAssignment, NetworkId, NetworkMode, PortSpec,
    RunRequest, SecretData, SecretId, ServiceId, Task, TaskId, TaskState, TaskStatus, Timestamp, VolumeSpec,
};
use prost::Message;
use volume::VolumeOwner;

use super::*;
use crate::record::{TaskRef, VolumeUse};
use crate::task::{DesiredState, Exit, PersistedState};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/db/golden/container-1.bin");

pub(crate) fn record() -> ContainerRecord {
    ContainerRecord {
        id: ContainerId::from_random([0xab; 32]),
        name: "web-1".into(),
        spec: ContainerSpec {
            image: "orca/demo".into(),
            tty: true,
            log: model::LogConfig { driver: model::LogDriver::JsonFile, ..model::LogConfig::default() },
            ..ContainerSpec::default()
        },
        network: NetworkMode::Networks(vec![AttachmentSpec { network: "front".into(), ..AttachmentSpec::default() }]),
        ports: vec![PortSpec {
            host_ip: None,
            published: Some(8080),
            target: 80,
            protocol: model::Protocol::Tcp,
            mode: model::PublishMode::Host,
            choose_from: None,
            name: None,
            snat: false,
        }],
        ports_with_default_ip: Default::default(),
        required_ports: Default::default(),
        auto_remove: true,
        publish_all: false,
        address_version: 0,
        volumes_from: Vec::new(),
        attach: model::AttachConfig::default(),
        task: Some(TaskRef {
            task: TaskId::from_random(1),
            service: ServiceId::from_random(2),
            slot: 3,
            spec_version: 0,
            volumes_since: None,
            is_replica: false,
            fence: None,
            has_own_endpoint: false,
        }),
        group: None,
        pod: None,
        image_id: "sha256:00".into(),
        args: vec!["serve".into()],
        labels: BTreeMap::from([("a".into(), "b".into())]),
        created_at: Timestamp(5),
        attachments: vec![Attachment {
            network: NetworkId::from_random(4),
            addresses: vec![IpAddr::from([10, 0, 0, 2])],
        }],
        volumes: vec![VolumeUse { target: "/data".into(), name: "data".into(), anonymous: true }],
        intent: RunRequest { stopped: true, restarts: 6 },
        lifecycle: PersistedState {
            desired_state: DesiredState::Remove { volumes: true, force: false },
            round: None,
            prepared: true,
            rejected: false,
            pending: true,
            task_state: TaskState::Running,
            stopped: true,
            generation: 7,
            attempts: 8,
            restart_count: 9,
            restarted_at: Vec::new(),
            restarts_done: 6,
            last_exit: Some(Exit {
                code: 137,
                oom_killed: true,
                started_at: Timestamp(10),
                finished_at: Timestamp(11),
            }),
            error: Some("out of memory".into()),
            health: Health::Unhealthy,
            has_started_up: false,
            post_start_passed: 0,
            pre_stop_finished: 0,
            stopped_unhealthy: false,
            post_start_failed: false,
            interrupted: false,
            user_signaled: false,
            rerun: false,
        },
        status: TaskStatus { state: TaskState::Running, revision: 12, ..TaskStatus::default() },
    }
}

#[tokio::test]
async fn options_of_a_plugin_volume_are_encrypted_and_their_loss_makes_it_external() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("agent.db");
    let bare = VolumeSpec { driver: Some("rclone".into()), ..VolumeSpec::default() };
    let spec = VolumeSpec { driver_opts: BTreeMap::from([("pass".into(), "hunter2".into())]), ..bare.clone() };
    let volume = VolumeRecord { name: "data".into(), spec, created_at: Timestamp(3), anonymous: false, owner: None };

    let (db, _) = Db::open(&path).unwrap();
    db.save_volume(&volume);
    db.save_assigned(&Assignments::default(), false);
    db.create_container(&record(), std::slice::from_ref(&volume)).await.unwrap();
    drop(db);

    assert!(!std::fs::read(&path).unwrap().windows(7).any(|bytes| bytes == b"hunter2"));
    assert_eq!(Db::open(&path).unwrap().1.volumes["data"], volume);

    std::fs::remove_file(dir.path().join(VOLUME_KEY_FILE)).unwrap();
    assert_eq!(Db::open(&path).unwrap().1.volumes["data"].spec, VolumeSpec { external: true, ..bare });
}

#[tokio::test]
async fn records_survive_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("agent.db");
    let mut record = record();
    let volume = VolumeRecord {
        name: "data".into(),
        spec: VolumeSpec { labels: BTreeMap::from([("k".into(), "v".into())]), ..VolumeSpec::default() },
        created_at: Timestamp(3),
        anonymous: true,
        owner: Some(VolumeOwner {
            service: ServiceId::from_random(2),
            slot: 3,
            member: Some("seed".into()),
            target: "/data".into(),
            spec_version: 4,
        }),
    };

    {
        let (db, contents) = Db::open(&path).unwrap();
        assert!(contents.containers.is_empty());
        let taken = VolumeRecord { name: "taken".into(), ..volume.clone() };
        db.create_container(&record, std::slice::from_ref(&taken)).await.unwrap();
        db.save_volume(&volume);
        db.flush().await.unwrap();
        db.delete_volume(&taken.name);
        record.name = "web-2".into();
        record.lifecycle.restarted_at = vec![Timestamp(10), Timestamp(11)];
        record.lifecycle.rerun = true;
        record.lifecycle.has_started_up = true;
        (record.lifecycle.stopped_unhealthy, record.lifecycle.post_start_failed, record.lifecycle.user_signaled) =
            (true, true, true);

        record.attach = model::AttachConfig {
            stdin: true,
            stdout: false,
            stderr: true,
            id_file: "id".into(),
            stdin_once: Some(false),
            verbatim: "{}".into(),
            rows: 24,
            columns: 80,
        };

        (record.publish_all, record.volumes_from) = (true, vec!["db:ro".into()]);
        record.task =
            record.task.map(|task| TaskRef { spec_version: 5, volumes_since: Some(4), fence: Some(6), ..task });
        db.save_container(&record);
        let mut gone = record.clone();
        gone.id = ContainerId::from_random([1; 32]);
        db.save_container(&gone);
        db.delete_container(gone.id);
    }

    let (_db, contents) = Db::open(&path).unwrap();
    assert_eq!(contents.containers, [record]);
    assert_eq!(contents.volumes, BTreeMap::from([("data".into(), volume)]));
}

fn network_and_secret() -> Assignments {
    let id = NetworkId::from_random(1);
    let network = NetworkAssignment {
        id,
        name: "front".into(),
        subnets: vec!["10.1.0.0/24".parse().unwrap()],
        blocks: vec!["10.1.0.64/26".parse().unwrap()],
        internal: false,
        attachable: true,
        fixed: Vec::new(),
        driver: String::new(),
        options: BTreeMap::new(),
        gateways: Vec::new(),
        reserved: Vec::new(),
        remote_prefixes: BTreeMap::from([(model::NodeId::from_random(2), vec!["10.1.0.128/26".parse().unwrap()])]),
        claims: Vec::new(),
        config_from: None,
    };

    let end = model::WireGuardEndpoint {
        key: model::MeshKey::new([5; 32]),
        address: [192, 0, 2, 5].into(),
        port: 2378,
        images: None,
        mtu: None,
        stale_since: None,
        terminates_tls: false,
    };

    let secret = SecretData::new(b"a-very-secret-word".to_vec());
    Assignments {
        networks: BTreeMap::from([(id, network)]),
        secrets: BTreeMap::from([(SecretId::from_random(1), secret)]),
        peers: BTreeMap::from([(model::NodeId::from_random(2), end)]),
        data_path_port: Some(2378),
        ..Assignments::default()
    }
}

#[tokio::test]
async fn network_record_excludes_secrets() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("agent.db");
    let assignments = network_and_secret();
    {
        let (db, _) = Db::open(&path).unwrap();
        db.save_networks(&assignments);
        db.flush().await.unwrap();
    }

    let bytes = std::fs::read(&path).unwrap();
    assert!(!bytes.windows(18).any(|window| window == b"a-very-secret-word"));
    let (_db, contents) = Db::open(&path).unwrap();
    let read = contents.networks;
    assert_eq!(read.networks, assignments.networks);

    // A daemon that starts without a reachable manager keeps using the stored mesh configuration.
    assert_eq!((read.peers, read.data_path_port), (assignments.peers, Some(2378)));
    assert!(read.secrets.is_empty());
}

fn task(id: u128, secret: SecretId, config: ConfigId) -> Task {
    let file = || model::FileTarget { path: "/f".into(), uid: "0".into(), gid: "0".into(), mode: 0o400 };
    let container = ContainerSpec {
        image: "orca/demo".into(),
        secrets: vec![model::SecretFile { secret: "key".into(), id: Some(secret), template: false, file: file() }],
        configs: vec![model::ConfigFile { config: "conf".into(), id: Some(config), template: false, file: file() }],
        ..ContainerSpec::default()
    };

    Task {
        id: TaskId::from_random(id),
        meta: model::Meta { version: 7, ..model::Meta::default() },
        service: ServiceId::from_random(2),
        slot: 1,
        name: "web.1".into(),
        spec: model::TaskSpec { container, network: NetworkMode::None, ..Default::default() }.into(),
        spec_version: 3,
        node: None,
        desired: TaskState::Running,
        intent: RunRequest::default(),
        predecessor: None,
        volumes_since: None,
        is_replica: false,
        failed_attempts: 0,
        pinned_node: None,
        fencing_token: None,
        home: None,
        storage_check_since: None,
        run: None,
        volumes: Default::default(),
        status: TaskStatus { state: TaskState::Running, revision: 5, ..TaskStatus::default() },
    }
}

#[tokio::test]
async fn assignments_are_persisted_with_secrets_encrypted() {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("agent.db");
    let key = dir.path().join("contents.key");
    let secret = SecretId::from_random(8);
    let config = ConfigId::from_random(9);
    let one = task(1, secret, config);
    let other = task(3, secret, config);
    let plain = |task: &Task| Task { meta: model::Meta::default(), status: TaskStatus::default(), ..task.clone() };
    let mut assigned = Assignments {
        tasks: [&one, &other].map(|task| (task.id, task.clone().into())).into(),
        secrets: [(secret, SecretData::new(b"a-very-secret-word".to_vec()))].into(),
        configs: [(config, b"a-config-with-it".to_vec().into())].into(),
        ..Assignments::default()
    };

    let pair = model::proxy::KeyedCertificate { chain: String::new(), key: assigned.secrets[&secret].clone() };
    assigned.hosts.entry("a.test".into()).or_default().certificate = Some(pair);
    let on_disk = || {
        let bytes = std::fs::read(&path).unwrap();
        [&b"a-very-secret-word"[..], b"a-config-with-it"]
            .iter()
            .any(|word| bytes.windows(word.len()).any(|w| w == *word))
    };
    assigned.pull_credentials.extend(assigned.secrets.values().map(|data| (one.id, data.clone())));

    {
        let (db, contents) = Db::open(&path).unwrap();
        assert_eq!(contents.assigned, None, "a new database has no assignments");
        db.save_networks(&assigned);
        db.save_assigned(&assigned, true);
        db.flush().await.unwrap();
    }
    assert!(!on_disk());
    assert_eq!(std::fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);

    {
        let (db, contents) = Db::open(&path).unwrap();
        let stored = contents.assigned.unwrap();
        assert_eq!(stored.tasks, [&one, &other].map(|task| (task.id, plain(task).into())).into());
        assert_eq!((&stored.secrets, &stored.configs), (&assigned.secrets, &assigned.configs));
        assert_eq!(stored.hosts, assigned.hosts);
        assert_eq!(stored.pull_credentials, assigned.pull_credentials);
        assert_eq!(startable_assignments(&stored), stored);

        // Status reports come back with every assignment update. They must not cause a write.
        std::sync::Arc::make_mut(assigned.tasks.get_mut(&one.id).unwrap()).status.revision += 1;
        assert!(db.assigned.lock().change(&assigned, true).is_empty());

        // A node that stops terminating TLS can no longer decrypt its earlier rows.
        let old_key = std::fs::read(&key).unwrap();
        assigned.hosts.get_mut("a.test").unwrap().certificate = None;
        db.save_assigned(&assigned, true);
        assert_ne!(std::fs::read(&key).unwrap(), old_key);

        // Simulate enabling autolock: the key is deleted, and tasks that need secrets have to wait.
        assigned.tasks.remove(&other.id);
        db.save_assigned(&assigned, false);
        db.flush().await.unwrap();
        assert!(!key.exists());
    }

    let (db, contents) = Db::open(&path).unwrap();
    let stored = contents.assigned.unwrap();
    assert_eq!(stored.tasks, [(one.id, plain(&one).into())].into());
    assert!(stored.secrets.is_empty());
    assert!(stored.configs.is_empty());
    assert!(startable_assignments(&stored).tasks.is_empty());
    assert!(stored.hosts.is_empty());

    // Empty assignments are different from no stored assignments.
    db.save_assigned(&Assignments::default(), true);
    drop(db);
    assert_eq!(Db::open(&path).unwrap().1.assigned, Some(Assignments::default()));
}

#[tokio::test]
async fn stored_secrets_are_dropped_when_encryption_key_is_lost() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("agent.db");
    let secret = SecretId::from_random(8);
    let config = ConfigId::from_random(9);
    let one = task(1, secret, config);
    let assigned = Assignments {
        tasks: [(one.id, one.into())].into(),
        secrets: [(secret, SecretData::new(b"word".to_vec()))].into(),
        ..Assignments::default()
    };

    let (db, _) = Db::open(&path).unwrap();
    db.save_assigned(&assigned, true);
    drop(db);
    std::fs::remove_file(dir.path().join("contents.key")).unwrap();
    let (_db, contents) = Db::open(&path).unwrap();
    let stored = contents.assigned.unwrap();
    assert_eq!((stored.tasks.len(), stored.secrets.len()), (1, 0));

    drop(_db);
    std::fs::write(dir.path().join("contents.key"), "orca-contents-key 2\n").unwrap();
    assert!(Db::open(&path).unwrap_err().to_string().contains("contents.key"));
}

fn local_network() -> LocalNetwork {
    LocalNetwork {
        id: NetworkId::from_random(5),
        name: "front".into(),
        created_at: Timestamp(7),
        labels: BTreeMap::from([("a".into(), "b".into())]),
        driver: "macvlan".into(),
        options: BTreeMap::from([("c".into(), "d".into())]),
        internal: true,
        attachable: true,
        ipam_options: BTreeMap::new(),
        config_from: None,
        pools: vec![model::AddressRange {
            subnet: "10.7.0.0/24".parse().unwrap(),
            range: Some("10.7.0.128/25".parse().unwrap()),
            gateway: IpAddr::from([10, 7, 0, 1]),
            has_implied_gateway: false,
            auxiliary: BTreeMap::from([("router".into(), IpAddr::from([10, 7, 0, 2]))]),
        }],
    }
}

#[tokio::test]
async fn local_networks_table_is_added_to_old_database() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("agent.db");
    drop(Db::open(&path).unwrap());
    let database = Database::builder().create(&path).unwrap();
    let transaction = database.begin_write().unwrap();
    assert!(transaction.delete_table(LOCAL_NETWORKS).unwrap());

    transaction.commit().unwrap();
    drop(database);
    let network = local_network();
    {
        let (db, contents) = Db::open(&path).unwrap();
        assert!(contents.local_networks.is_empty());
        db.create_network(&network).await.unwrap();
    }

    let (_db, contents) = Db::open(&path).unwrap();
    assert_eq!(contents.local_networks, BTreeMap::from([(network.id, network)]));
}

#[test]
fn golden_format_1_record_round_trips() {
    let bytes = std::fs::read(GOLDEN).unwrap();
    let wire = codec::decode(&bytes).unwrap();
    assert_eq!(codec::read_container(wire).unwrap(), record());
    // The encoding must stay the same. A new format version gets a new golden file.
    assert_eq!(codec::container(&record()), bytes);
}

fn table_named(name: &str) -> TableDefinition<'_, &'static str, &'static [u8]> {
    TableDefinition::new(name)
}

/// Creates a database from one `TABLE KEY HEX` line per row.
fn restore(path: &Path, lines: &str) {
    let database = open_file(path).unwrap();
    let transaction = database.begin_write().unwrap();
    transaction.open_table(META).unwrap().insert("format", 1).unwrap();
    for line in lines.lines() {
        let (name, row) = line.split_once(' ').unwrap();
        let (key, hex) = row.rsplit_once(' ').unwrap();
        let bytes = hex::decode(hex).unwrap();
        transaction.open_table(table_named(name)).unwrap().insert(key, bytes.as_slice()).unwrap();
    }
    transaction.commit().unwrap();
}

#[tokio::test]
async fn golden_format_1_assignments_and_networks_are_readable() {
    let [golden, key] = ["assigned-1.txt", "contents-key-1.txt"].map(|name| Path::new(GOLDEN).with_file_name(name));
    let secret = SecretId::from_random(1);
    let config = ConfigId::from_random(9);
    let one = Task { meta: model::Meta::default(), status: TaskStatus::default(), ..task(1, secret, config) };
    let assigned = Assignments {
        tasks: [(one.id, one.into())].into(),
        configs: [(config, b"a-config-with-it".to_vec().into())].into(),
        ..network_and_secret()
    };

    let own = local_network();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("agent.db");
    restore(&path, &std::fs::read_to_string(&golden).unwrap());
    std::fs::copy(&key, dir.path().join("contents.key")).unwrap();
    let (_db, contents) = Db::open(&path).unwrap();
    assert_eq!(contents.assigned, Some(assigned));
    assert_eq!(contents.local_networks, BTreeMap::from([(own.id, own)]));
}

#[test]
fn newer_format_and_corrupt_records_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("agent.db");
    let put = |table: TableDefinition<'static, &str, &[u8]>, key: &str, bytes: &[u8]| {
        let database = Database::builder().create(&path).unwrap();
        let transaction = database.begin_write().unwrap();
        transaction.open_table(table).unwrap().insert(key, bytes).unwrap();
        transaction.commit().unwrap();
    };

    drop(Db::open(&path).unwrap());
    put(CONTAINERS, "x", &api::agent::ContainerRecord { format: 2, ..Default::default() }.encode_to_vec());
    assert!(matches!(Db::open(&path), Err(Error::Format { found: 2, known: 1, .. })));

    put(CONTAINERS, "x", b"\xff\xff");
    let error = Db::open(&path).unwrap_err().to_string();
    assert!(error.contains("is damaged: record x"), "{error}");

    // The name, which is field 3, is a number in the second record.
    let mut unknown_goal: api::agent::ContainerRecord = codec::decode(&codec::container(&record())).unwrap();
    unknown_goal.lifecycle.as_mut().unwrap().goal = None;
    for row in [unknown_goal.encode_to_vec(), vec![0x08, 1, 0x18, 1]] {
        put(CONTAINERS, "x", &row);
        let before = std::fs::read(&path).unwrap();
        assert!(matches!(Db::open(&path), Err(Error::Unreadable { .. })));
        assert!(std::fs::read(&path).unwrap() == before, "the file has changed");
    }

    let database = Database::builder().create(&path).unwrap();
    let transaction = database.begin_write().unwrap();
    transaction.open_table(META).unwrap().insert("format", 9).unwrap();
    transaction.commit().unwrap();
    drop(database);
    assert!(matches!(Db::open(&path), Err(Error::Format { found: 9, .. })));
}

#[test]
fn key_file_of_a_later_format_is_not_damaged() {
    let dir = tempfile::tempdir().unwrap();
    let open = |key: &str| {
        std::fs::write(dir.path().join(KEY_FILE), key).unwrap();
        Db::open(&dir.path().join("agent.db"))
    };

    assert!(matches!(open("orca-contents-key 2\nother\n"), Err(Error::Format { found: 2, .. })));
    assert!(matches!(open("orca-contents-key 1\n00"), Err(Error::Damaged { .. })));
}

/// A small tmpfs that is unmounted when dropped.
struct SmallTmpfs(tempfile::TempDir);

impl SmallTmpfs {
    fn mount() -> Self {
        use nix::mount::{MsFlags, mount};
        let dir = tempfile::tempdir().unwrap();
        mount(Some("tmpfs"), dir.path(), Some("tmpfs"), MsFlags::empty(), Some("size=16m")).unwrap();
        Self(dir)
    }
}

impl Drop for SmallTmpfs {
    fn drop(&mut self) {
        let _ = nix::mount::umount2(self.0.path(), nix::mount::MntFlags::MNT_DETACH);
    }
}

#[tokio::test]
async fn recovers_from_full_disk_without_restart() {
    let disk = SmallTmpfs::mount();
    let path = disk.0.path().join("agent.db");
    let ballast = disk.0.path().join("ballast");
    {
        let (db, _) = Db::open(&path).unwrap();
        let mut record = record();
        db.create_container(&record, &[]).await.unwrap();

        // Fill the disk, then write a record that is large enough to need new pages.
        let mut full = File::create(&ballast).unwrap();
        while full.write_all(&[0; 4096]).is_ok() {}
        drop(full);
        record.labels = (0..4000).map(|index| (format!("label-{index}"), "x".repeat(500))).collect();

        let error = db.create_container(&record, &[]).await.unwrap_err().to_string();
        assert!(error.contains("No space left on device"), "{error}");
        // The second failure must also report the real cause, not just that an earlier write failed.
        let error = db.create_container(&record, &[]).await.unwrap_err().to_string();
        assert!(error.contains("No space left on device"), "{error}");

        db.delete_volume("data");
        db.flush_removal().await.unwrap();

        std::fs::remove_file(&ballast).unwrap();
        db.create_container(&record, &[]).await.unwrap();
    }

    let (_db, contents) = Db::open(&path).unwrap();
    assert_eq!(contents.containers[0].labels.len(), 4000);
}
