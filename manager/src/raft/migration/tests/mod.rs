//! Opens what earlier builds have written. `tests/fixtures/README.md` describes the files.

mod rollouts;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use model::{IpcMode, NodeId, PidMode, RaftMember, ServiceSpec, UpdateConfig, UsernsMode};
use tokio::sync::watch;

use super::*;
use crate::error::Error;
use crate::raft::store::{self, RAFT_DIR, Store};
use crate::raft::{Leadership, PeerConfig};
use crate::state::{Command, ForceNewCluster, invariants};

const PRERELEASE: &str = "5c5146d9";
const LAST_OF_FORMAT_1: &str = "c694da8f2";
const RAFT_FIXTURES: [&str; 3] = ["raft-killed", "raft-restored", "raft-projects"];

fn fixture(commit: &str, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(commit).join(name)
}

fn node_id(commit: &str) -> NodeId {
    fs::read_to_string(fixture(commit, "node-id")).unwrap().trim().parse().unwrap()
}

fn open_backup(commit: &str) -> State {
    let key = fs::read_to_string(fixture(commit, "backup-key")).unwrap().parse().unwrap();
    crate::backups::cluster::format::open(fs::File::open(fixture(commit, "backup")).unwrap(), &key).unwrap().state
}

/// Returns a data directory with a copy of a Raft directory.
fn unpack(commit: &str, name: &str) -> tempfile::TempDir {
    let data_dir = tempfile::tempdir().unwrap();
    let raft = data_dir.path().join(RAFT_DIR);
    fs::create_dir(&raft).unwrap();

    for entry in fs::read_dir(fixture(commit, name)).unwrap() {
        let packed = entry.unwrap().path();
        let file = raft.join(packed.file_stem().unwrap());
        fs::write(&file, zstd::decode_all(fs::File::open(&packed).unwrap()).unwrap()).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    }
    data_dir
}

fn raft_files(data_dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(data_dir.join(RAFT_DIR)).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

async fn open_store(data_dir: &Path, level: u32) -> Store {
    let peers = PeerConfig::new(watch::channel(None).1, watch::channel(String::new()).1, level);
    let store = Store::open(data_dir, node_id(LAST_OF_FORMAT_1), peers, None, None).await.unwrap();
    store.leadership().wait_for(|now| matches!(now, Leadership::Leader { .. })).await.unwrap();
    store
}

fn change(state: &State) -> Vec<Command> {
    let spec = model::ClusterSpec { task_history: 17, ..state.cluster.as_ref().unwrap().spec.clone() };
    vec![Command::UpdateCluster { spec }]
}

fn service_names(state: &State) -> BTreeSet<&str> {
    state.services.values().map(|service| service.spec.name.as_str()).collect()
}

fn variable(spec: &ServiceSpec) -> &str {
    &spec.container.env["V"]
}

/// Checks the objects that every fixture of a swarm has.
fn assert_whole(state: &State) {
    invariants::check(state).unwrap();
    assert_eq!(state.secret_named("token").unwrap().spec.data.reveal(), b"tiger");
    assert_eq!(state.service_named("shop_web").unwrap().spec.routes[0].host, "shop.localhost");

    let releases = &state.releases["shop"];
    assert_eq!(Vec::from_iter(releases.iter().map(|release| variable(&release.services[0]))), ["1", "2"]);
    assert!(releases[0].has_succeeded());

    let probe = state.service_named("shop_probe").unwrap();
    assert!(probe.has_started());
    assert!(!probe.has_new_target());
    assert_eq!(probe.specs().map(variable).collect::<Vec<_>>(), ["2", "1"]);

    let released = state.release_specs().filter(|spec| spec.name == "shop_probe");
    let of_tasks = state.tasks_of(probe.id).map(|task| &task.spec.container);
    for container in probe.specs().chain(released).map(|spec| &spec.container).chain(of_tasks) {
        assert_eq!((&container.pid, &container.ipc), (&PidMode::Host, &IpcMode::None));
        assert_eq!(container.userns, UsernsMode::Host);
    }

    let specs = state.services.values().flat_map(model::Service::specs).chain(state.release_specs());
    for config in specs.flat_map(|spec| [spec.update_config(), spec.rollback]).flatten() {
        assert_eq!(config.progress_deadline, UpdateConfig::default().progress_deadline);
    }

    let failed = state.service_named("blog_app").unwrap();
    assert!(failed.is_paused());
    assert_eq!(state.newest_release("blog").unwrap().status, model::ReleaseStatus::Paused);
    assert_eq!((variable(&failed.spec), variable(failed.stable_spec())), ("2", "1"));
}

#[test]
fn backups_open_whole() {
    let prerelease = open_backup(PRERELEASE);
    assert_whole(&prerelease);
    assert_eq!(service_names(&prerelease), ["blog_app", "notes-db", "shop_probe", "shop_web"].into());
    assert_eq!(prerelease.cluster.unwrap().level, 1);

    let state = open_backup(LAST_OF_FORMAT_1);
    assert_whole(&state);
    assert_eq!(service_names(&state), ["blog_app", "shop_probe", "shop_web"].into());
}

#[test]
fn file_of_a_prerelease_stack_restarts_nothing() {
    let prerelease = open_backup(PRERELEASE);
    for service in open_backup(LAST_OF_FORMAT_1).services.values() {
        let migrated = &prerelease.service_named(&service.spec.name).unwrap().spec;

        // Each cluster has its own digest for the image, and its own ID for the secret.
        let mut deployed = service.spec.clone();
        deployed.container.image.clone_from(&migrated.container.image);
        for (file, old) in deployed.container.secrets.iter_mut().zip(&migrated.container.secrets) {
            file.id = old.id;
        }
        assert!(!migrated.needs_recreate(&deployed), "{:?}", migrated.differences(&deployed));
    }
}

#[test]
fn restore_names_the_projects_of_a_prerelease_swarm() {
    let manager = RaftMember { raft: 7, address: "10.98.0.2:2377".into() };
    let seed = ForceNewCluster { node: NodeId::from_random(2), key: vec![7], manager, address: "10.98.0.2".into() };
    let restored = crate::backups::recovery::restored_state(&open_backup(PRERELEASE), seed).unwrap();

    assert_whole(&restored);
    assert_eq!(service_names(&restored), ["blog_app", "shop_probe", "shop_web"].into());
    let differences = restored.restore_differences();
    let names_project = |line: &String| line.starts_with("project notes:") && line.contains("`orca up` on n1");
    assert!(differences.iter().any(names_project), "{differences:?}");
    for node in restored.nodes.values() {
        assert_eq!(restored.has_removed_projects_of(node.id), node.name() == "n1");
    }
}

#[test]
fn upgrade_keeps_what_a_later_build_has_stored() {
    let mut state = wire::State::from(open_backup(LAST_OF_FORMAT_1));
    state.format = FORMAT_1;
    let current = state.encode_to_vec();
    assert!(!prerelease::has_its_level(&current).unwrap());

    // That build keeps the level of a backup that it restores.
    state.cluster.as_mut().unwrap().level = 2;
    let restored = state.encode_to_vec();
    assert!(!prerelease::is_writer_of(&restored).unwrap());
    let (upgraded, old) = prerelease::upgrade(&restored).unwrap();
    assert!(upgraded == current);
    assert!(old.releases.iter().all(|release| !release.converged));
}

#[test]
fn upgrade_drops_only_the_removed_fields() {
    let with_field = |number| {
        let cluster = api::types::Cluster { level: 2, ..Default::default() };
        let mut state = wire::State { cluster: Some(cluster), ..Default::default() }.encode_to_vec();
        prost::encoding::bytes::encode(number, &Vec::<u8>::new(), &mut state);
        prerelease::upgrade(&state).map(drop)
    };

    with_field(146).unwrap();
    assert!(matches!(with_field(9999), Err(CodecError::UnknownField { .. })));
}

#[test]
fn prerelease_log_is_refused_and_unchanged() {
    let dir = unpack(PRERELEASE, "raft-killed");
    let before = raft_files(dir.path());

    let error = store::check_readable(dir.path(), None).unwrap_err();
    assert!(matches!(error, Error::Unreadable { .. }), "{error}");
    assert!(error.to_string().contains("`orca swarm backup FILE`"), "{error}");
    assert!(raft_files(dir.path()) == before, "a file has changed");
}

#[test]
fn check_of_a_format_1_log_changes_no_file() {
    for name in RAFT_FIXTURES {
        let dir = unpack(LAST_OF_FORMAT_1, name);
        let before = raft_files(dir.path());

        store::check_readable(dir.path(), None).unwrap();
        assert!(raft_files(dir.path()) == before, "{name} has changed");
    }
}

#[tokio::test]
async fn format_1_logs_open_whole() {
    let open = async |name| {
        let dir = unpack(LAST_OF_FORMAT_1, name);
        let store = open_store(dir.path(), 1).await;
        let state = store.snapshot();
        store.shutdown().await;
        state
    };

    let killed = open("raft-killed").await;
    assert_whole(&killed);
    assert_eq!(killed.configs.len(), 20);

    // The snapshot has 2 replicas.
    let restored = open("raft-restored").await;
    assert_whole(&restored);
    assert_eq!(restored.service_named("shop_web").unwrap().spec.mode.slots(), Some(3));

    assert_eq!(service_names(&*open("raft-projects").await), ["notes-db"].into());
}

#[tokio::test]
async fn log_keeps_format_1_at_level_1() {
    for name in RAFT_FIXTURES {
        let dir = unpack(LAST_OF_FORMAT_1, name);
        let store = open_store(dir.path(), 1).await;
        let before = store.snapshot();

        let refused = store.propose(change(&before)).await.map(drop);
        assert!(matches!(refused, Err(Error::Upgrading { .. })), "{name}: {refused:?}");

        let user = store::RequestMeta { actor: "root".into(), request_id: 7 };
        let unchanged = store.propose_for(&user, Vec::new()).await.map(drop);
        assert!(matches!(unchanged, Err(Error::Upgrading { .. })), "{name}: {unchanged:?}");
        store.shutdown().await;

        let stored = store::read(dir.path(), None).unwrap();
        assert_eq!(stored.format(), FORMAT_1, "{name}");
        assert!(stored.state == before, "{name} has changed");
    }
}

#[tokio::test]
async fn first_change_switches_the_format_and_survives_a_restart() {
    for name in RAFT_FIXTURES {
        let dir = unpack(LAST_OF_FORMAT_1, name);
        let store = open_store(dir.path(), crate::LEVEL).await;
        let before = store.snapshot();
        assert_eq!(store.published().format(), FORMAT_1, "{name}");

        store.propose(change(&before)).await.unwrap();
        let after = store.snapshot();
        assert_eq!(store.published().format(), codec::FORMAT, "{name}");
        assert_eq!(after.cluster.as_ref().unwrap().spec.task_history, 17, "{name}");
        assert!(after.services == before.services, "the services of {name} have changed");
        assert!(after.tasks == before.tasks, "the tasks of {name} have changed");
        store.shutdown().await;
        drop(store);

        let store = open_store(dir.path(), crate::LEVEL).await;
        assert_eq!(store.published().format(), codec::FORMAT, "{name}");
        assert!(store.snapshot() == after, "{name} differs after the restart");
        store.shutdown().await;
    }
}
