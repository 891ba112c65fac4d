//! Tests of the store on a real disk: restarts, watches, rejected entries, and a process that is killed while writing.

use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Command as Process, Stdio};
use std::time::Duration;

use model::{NetworkId, NodeDescription};

use super::*;

async fn open(dir: &Path) -> Store {
    Store::open(dir, NodeId::from_random(1), PeerConfig::standalone(), None, None).await.unwrap()
}

fn bootstrap(store: &Store) -> Command {
    Command::Bootstrap { cluster: store.cluster(), bridge: NetworkId::from_random(7) }
}

fn register(number: u128) -> Command {
    let description = NodeDescription { hostname: format!("node-{number}"), ..NodeDescription::default() };
    Command::RegisterNode { node: NodeId::from_random(number), description }
}

#[tokio::test]
async fn state_survives_restart() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).await;
    store.propose(vec![bootstrap(&store), register(1)]).await.unwrap();
    store.propose(vec![register(2)]).await.unwrap();
    let before = store.snapshot();
    let cluster = store.cluster();
    store.shutdown().await;
    drop(store);

    let store = open(dir.path()).await;
    assert_eq!(store.snapshot(), before);
    assert_eq!(store.cluster(), cluster);
    assert_eq!(before.cluster.as_ref().unwrap().id, cluster);
    store.shutdown().await;
}

#[tokio::test]
async fn state_is_restored_from_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).await;
    store.propose(vec![bootstrap(&store), register(1)]).await.unwrap();
    store.raft.snapshot_now().await.unwrap();
    store.propose(vec![register(2)]).await.unwrap();
    let before = store.snapshot();
    store.shutdown().await;
    drop(store);
    let store = open(dir.path()).await;
    assert_eq!(store.snapshot(), before);
    store.shutdown().await;
}

#[tokio::test]
async fn watcher_is_notified_of_applied_change() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).await;
    let mut versions = store.watch();
    let applied = store.propose(vec![bootstrap(&store)]).await.unwrap();
    let seen = versions.wait_for(|version| *version >= applied.after.version);
    assert!(tokio::time::timeout(Duration::from_secs(5), seen).await.unwrap().is_ok());
    store.shutdown().await;
}

#[tokio::test]
async fn rejected_entry_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).await;
    store.propose(vec![bootstrap(&store)]).await.unwrap();
    let before = store.snapshot();
    let refused = store.propose(vec![register(1), bootstrap(&store)]).await;
    assert!(matches!(refused, Err(Error::Rejected(ApplyError::AlreadyExists { .. }))), "{refused:?}");
    assert_eq!(store.snapshot(), before);
    store.shutdown().await;
}

/// Environment variable that holds the data directory for the child process started by
/// [`acknowledged_writes_survive_sigkill`].
const CHILD_DIR: &str = "ORCA_TEST_STORE_DIR";

/// Proposes in an endless loop and prints a line for each acknowledgement.
async fn propose_until_killed(dir: PathBuf) {
    let store = Arc::new(open(&dir).await);
    let first = store.snapshot().nodes.len() as u128;
    for batch in 0.. {
        let numbers = (0..8).map(|lane| first + batch * 8 + lane + 1);
        let proposals = numbers.map(|number| {
            let store = store.clone();
            async move { store.propose(vec![register(number)]).await.map(|_| number) }
        });
        for acknowledged in futures::future::join_all(proposals).await {
            // Write each line with a single call, so that a kill cannot leave a partial line.
            std::io::stdout().write_all(format!("acknowledged {}\n", acknowledged.unwrap()).as_bytes()).unwrap();
        }
    }
}

#[tokio::test]
async fn acknowledged_writes_survive_sigkill() {
    if let Some(dir) = std::env::var_os(CHILD_DIR) {
        return propose_until_killed(dir.into()).await;
    }

    let dir = tempfile::tempdir().unwrap();
    let mut acknowledged: Vec<u128> = Vec::new();
    for round in 0u64..10 {
        let mut child = Process::new(std::env::current_exe().unwrap())
            .args(["--exact", "store::tests::acknowledged_writes_survive_sigkill", "--nocapture", "--test-threads=1"])
            .env(CHILD_DIR, dir.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();

        let output = BufReader::new(child.stdout.take().unwrap());
        let number = |line: String| line.rsplit_once("acknowledged ")?.1.parse::<u128>().ok();
        let mut numbers = output.lines().map_while(Result::ok).filter_map(number);

        // On a busy machine, a fixed delay could end before the child writes anything.
        acknowledged.extend(numbers.by_ref().take(16));
        let reader = std::thread::spawn(move || numbers.collect::<Vec<_>>());
        tokio::time::sleep(Duration::from_millis(round * 37)).await;
        child.kill().unwrap();
        child.wait().unwrap();
        acknowledged.extend(reader.join().unwrap());

        let store = open(dir.path()).await;
        let state = store.snapshot();
        for number in &acknowledged {
            assert!(state.nodes.contains_key(&NodeId::from_random(*number)), "round {round}: {number} was lost");
        }
        store.shutdown().await;
    }
    assert!(acknowledged.len() > 100, "the child made only {} changes", acknowledged.len());
}

#[tokio::test]
async fn pause_refuses_only_the_requests_of_users() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).await;
    let user = RequestMeta::default();
    let change = || vec![Command::RegisterNode { node: store.node(), description: Default::default() }];

    let paused = store.pause_requests().await;
    store.propose(change()).await.unwrap();
    assert!(matches!(store.propose_for(&user, change()).await, Err(Error::NotLeader)));

    drop(paused);
    store.propose_for(&user, change()).await.unwrap();
}
