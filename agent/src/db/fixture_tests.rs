//! Opens the databases that earlier builds have written. `tests/fixtures/README.md` describes them.

use std::fs;

use model::{ContainerSpec, IpcMode, PidMode, UsernsMode};

use super::*;
use crate::paths::DATABASE;

const COMMITS: [&str; 2] = ["5c5146d9", "c694da8f2"];

fn unpack(commit: &str) -> tempfile::TempDir {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(commit);
    let dir = tempfile::tempdir().unwrap();

    let database = zstd::decode_all(fs::File::open(fixture.join("agent.db.zst")).unwrap()).unwrap();
    fs::write(dir.path().join(DATABASE), database).unwrap();
    fs::copy(fixture.join(KEY_FILE), dir.path().join(KEY_FILE)).unwrap();
    dir
}

fn load(commit: &str) -> LoadedState {
    let dir = unpack(commit);
    Db::open(&dir.path().join(DATABASE)).unwrap().1
}

fn modes(spec: &ContainerSpec) -> (PidMode, IpcMode, UsernsMode) {
    (spec.pid.clone(), spec.ipc.clone(), spec.userns)
}

#[test]
fn containers_keep_their_namespace_modes() {
    for commit in COMMITS {
        let loaded = load(commit);
        let named = |name: &str| loaded.containers.iter().find(|record| record.name == name).unwrap();
        let of = |name: &str| modes(&named(name).spec);

        assert_eq!(of("plain"), (PidMode::Private, IpcMode::Shareable, UsernsMode::Private), "{commit}");
        assert_eq!(of("host"), (PidMode::Host, IpcMode::Host, UsernsMode::Host), "{commit}");
        assert_eq!(of("isolated"), (PidMode::Private, IpcMode::None, UsernsMode::Private), "{commit}");

        let target = named("plain").id.to_string();
        let joined = (PidMode::Container(target.clone()), IpcMode::Container(target), UsernsMode::Private);
        assert_eq!(of("joined"), joined, "{commit}");
    }
}

#[test]
fn assignments_volumes_and_networks_open_whole() {
    for commit in COMMITS {
        let loaded = load(commit);
        assert_eq!(Vec::from_iter(loaded.volumes.keys()), ["kept", "notes_data", "shop_data"], "{commit}");
        assert!(loaded.local_networks.values().any(|network| network.name == "backend"), "{commit}");

        let assigned = loaded.assigned.unwrap();
        assert!(assigned.secrets.values().any(|secret| secret.reveal() == b"tiger"), "{commit}");
        assert!(assigned.endpoints.values().flat_map(|it| &it.routes).any(|route| route.host == "shop.localhost"));

        let probe = assigned.tasks.values().find(|task| task.name.starts_with("shop_probe")).unwrap();
        assert_eq!(modes(&probe.spec.container), (PidMode::Host, IpcMode::None, UsernsMode::Host), "{commit}");
    }
}

#[tokio::test]
async fn converted_records_survive_a_rewrite() {
    for commit in COMMITS {
        let dir = unpack(commit);
        let path = dir.path().join(DATABASE);
        let (db, before) = Db::open(&path).unwrap();
        before.containers.iter().for_each(|record| db.save_container(record));
        db.flush().await.unwrap();
        drop(db);

        assert_eq!(Db::open(&path).unwrap().1.containers, before.containers, "{commit}");
    }
}
