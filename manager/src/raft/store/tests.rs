//! Tests of the store on a real disk: restarts, watches, rejected entries, and a process that is killed while writing.

use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Command as Process, Stdio};
use std::time::Duration;

use model::{NetworkId, NodeDescription};

use super::*;
use crate::raft::Reply;
use crate::state::ApplyError;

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
async fn refused_and_ineffective_requests_are_not_logged() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).await;
    store.propose(vec![bootstrap(&store)]).await.unwrap();
    let before = store.snapshot();
    let logged = store.raft.view().last;

    store.propose(Vec::new()).await.unwrap();
    let refused = store.propose(vec![register(1), bootstrap(&store)]).await;
    assert_eq!(store.raft.view().last, logged);
    assert!(matches!(refused, Err(Error::Rejected(ApplyError::AlreadyExists { .. }))), "{refused:?}");
    assert_eq!(store.snapshot(), before);
    store.shutdown().await;
}

#[tokio::test]
async fn waiting_requests_share_an_entry_and_get_their_own_answers() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).await;
    let base = store.published();
    let request = |id, command| Entry { request_id: id, ..Entry::new(now(), vec![command]) };
    let requests = [
        request(1, bootstrap(&store)),
        request(2, bootstrap(&store)),
        request(3, register(1)),
        request(3, register(2)),
    ];

    let batch = batch::decide(&rules::Rules::of_this_process(), &base, &batch::Outdated::default(), &requests);
    let versions =
        batch.answers.iter().map(|answer| answer.as_ref().ok().map(|it| (it.before.version, it.after.version)));
    assert_eq!(Vec::from_iter(versions), [Some((0, 1)), None, Some((1, 2)), Some((2, 2))]);

    let recorded = batch.recorded.unwrap();
    assert_eq!(store.raft.propose(recorded.entry.clone()).await.unwrap(), Reply::Applied);
    assert_eq!(store.snapshot(), recorded.state);
    assert_eq!(store.snapshot().nodes.len(), 1);

    // The entry was made for the state before it.
    store.propose(vec![register(3)]).await.unwrap();
    let later = store.snapshot();
    assert_eq!(store.raft.propose(recorded.entry).await.unwrap(), Reply::Skipped);
    assert_eq!(store.snapshot(), later);
    store.shutdown().await;
}

#[test]
fn oversized_request_does_not_fail_its_batch() {
    let config = |number: u128| {
        let data = vec![0; model::ConfigSpec::MAX_SIZE];
        let spec = model::ConfigSpec {
            name: format!("c{number}"),
            labels: Default::default(),
            stack: None,
            data,
            template: false,
        };
        Command::CreateConfig { spec: Box::new(spec), ids: IdSource::new(number << 32) }
    };
    let too_many = (0..=batch::MAX_ENTRY_BYTES / model::ConfigSpec::MAX_SIZE).map(|number| config(number as u128));
    let requests = [Entry::new(now(), vec![register(1)]), Entry::new(now(), too_many.collect())];
    let decide = |requests| batch::decide(&rules::Rules::Release, &Published::default(), &Default::default(), requests);

    assert!(matches!(decide(&requests).answers[..], [Ok(_)]));
    assert!(matches!(decide(&requests[1..]).answers[..], [Err(Error::TooLarge { .. })]));
}

#[tokio::test]
async fn log_of_a_later_release_is_refused_and_left_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).await;
    let later = api::log::Entry { format: crate::state::codec::FORMAT + 1, ..Default::default() };
    store.raft.propose(prost::Message::encode_to_vec(&later)).await.unwrap_err();
    store.shutdown().await;

    let raft_dir = dir.path().join(RAFT_DIR);
    std::fs::write(raft_dir.join(crate::raft::LOG_MARKER), (crate::LEVEL + 1).to_string()).unwrap();
    let log = || std::fs::read(raft_dir.join(crate::raft::LOG_FILE)).unwrap();
    let before = log();

    let error = check_readable(dir.path(), None).unwrap_err().to_string();
    assert!(error.contains("the record has format 3"), "{error}");
    assert!(error.contains("orca swarm backup"), "{error}");
    assert!(log() == before);
}

/// Environment variable that holds the data directory for the child process started by
/// [`acknowledged_writes_survive_sigkill`].
const CHILD_DIR: &str = "ORCA_TEST_STORE_DIR";

/// Proposes in an endless loop and prints a line for each acknowledgement.
async fn propose_until_killed(dir: PathBuf) {
    let store = Arc::new(open(&dir).await);
    let first = store.snapshot().nodes.len() as u128;
    for batch in 0..=u128::MAX {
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
            .args(["--exact", "raft::store::tests::acknowledged_writes_survive_sigkill"])
            .args(["--nocapture", "--test-threads=1"])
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
