//! Tests of the Raft node with a minimal state machine.

use std::sync::{Arc, Mutex};

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};

use super::encryption::tests::test_cipher;
use super::log::Log;
use super::snapshot::SnapshotStore;
use super::state_machine::StateMachine;
use super::types::Types;
use super::*;
use crate::error::Error;

/// A state machine that records every applied entry.
#[derive(Clone, Default)]
struct RecordingReplica(Arc<Mutex<Vec<String>>>);

impl RecordingReplica {
    fn get(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }
}

impl Replica for RecordingReplica {
    fn apply(&mut self, entry: &[u8]) -> Result<Reply, CodecError> {
        let entry = String::from_utf8(entry.to_vec()).map_err(|error| CodecError::InvalidValue(error.to_string()))?;
        self.0.lock().unwrap().push(entry);
        Ok(Reply::Applied)
    }

    fn freeze(&self) -> Arc<dyn Fn() -> Vec<u8> + Send + Sync> {
        let entries = self.get();
        Arc::new(move || entries.join("\n").into_bytes())
    }

    fn restore(&mut self, state: &[u8]) -> Result<(), CodecError> {
        let text = std::str::from_utf8(state).map_err(|error| CodecError::InvalidValue(error.to_string()))?;
        *self.0.lock().unwrap() = text.lines().map(str::to_owned).collect();
        Ok(())
    }
}

struct TestStoreBuilder;

impl StoreBuilder<Types, Log, StateMachine, tempfile::TempDir> for TestStoreBuilder {
    async fn build(&self) -> Result<(tempfile::TempDir, Log, StateMachine), StorageError<Types>> {
        let dir = tempfile::tempdir().unwrap();
        let cipher = Arc::new(test_cipher(1, 1));
        let snapshots = Arc::new(SnapshotStore::new(dir.path(), cipher.clone()).unwrap());
        let log = Log::open(dir.path(), cipher).unwrap();
        Ok((dir, log, StateMachine::new(Box::new(RecordingReplica::default()), snapshots, 0)))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn openraft_storage_suite_passes() {
    Suite::test_all(TestStoreBuilder).await.unwrap();
}

async fn start(dir: &std::path::Path) -> (Raft, RecordingReplica) {
    let entries = RecordingReplica::default();
    let config = RaftConfig {
        dir: dir.to_owned(),
        node: model::NodeId::from_random(1),
        peers: PeerConfig::standalone(),
        joins: None,
        unlock: None,
    };
    (Raft::start(config, Box::new(entries.clone())).await.unwrap(), entries)
}

async fn start_error(dir: &std::path::Path, node: u128) -> Error {
    let config = RaftConfig {
        dir: dir.to_owned(),
        node: model::NodeId::from_random(node),
        peers: PeerConfig::standalone(),
        joins: None,
        unlock: None,
    };
    Raft::start(config, Box::new(RecordingReplica::default())).await.err().unwrap()
}

#[tokio::test]
async fn entries_survive_restart_with_and_without_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let mut expected = Vec::new();
    for round in 0..3 {
        let (raft, entries) = start(dir.path()).await;
        assert_eq!(entries.get(), expected);
        assert!(raft.leadership().wait_for(|now| matches!(now, Leadership::Leader { .. })).await.is_ok());
        for number in 0..20 {
            let entry = format!("{round} {number}");
            raft.propose(entry.clone().into_bytes()).await.unwrap();
            expected.push(entry);
        }

        if round == 1 {
            assert!(raft.snapshot_now().await.is_some());
        }
        raft.shutdown().await;
    }

    let (raft, entries) = start(dir.path()).await;
    assert_eq!(entries.get(), expected);
    raft.shutdown().await;
}

#[tokio::test]
async fn rejects_locked_dir_and_wrong_node() {
    let dir = tempfile::tempdir().unwrap();
    let (raft, _) = start(dir.path()).await;
    // A second daemon uses the same directory.
    assert!(matches!(start_error(dir.path(), 1).await, Error::InUse { .. }));
    raft.shutdown().await;
    assert!(matches!(start_error(dir.path(), 2).await, Error::OtherNode { .. }));
}

#[tokio::test]
async fn wrong_or_missing_key_fails_startup() {
    let dir = tempfile::tempdir().unwrap();
    let (raft, _) = start(dir.path()).await;
    raft.propose(b"x".to_vec()).await.unwrap();
    raft.shutdown().await;
    drop(raft);

    // Replace the key, as if the file had been restored from the wrong backup.
    let path = dir.path().join(dek::FILE);
    let text = std::fs::read_to_string(&path).unwrap();
    let other = text
        .lines()
        .map(|line| if line.starts_with("key ") { format!("key {}\n", "0".repeat(64)) } else { format!("{line}\n") });
    std::fs::write(&path, other.collect::<String>()).unwrap();

    let error = start_error(dir.path(), 1).await.to_string();
    assert!(error.contains("log.redb"), "{error}");
    assert!(error.contains("key file"), "{error}");
    std::fs::remove_file(&path).unwrap();
    let error = start_error(dir.path(), 1).await.to_string();
    assert!(error.contains("missing"), "{error}");
}

#[tokio::test]
async fn undecodable_entry_stops_the_manager() {
    let dir = tempfile::tempdir().unwrap();
    let (raft, _) = start(dir.path()).await;
    assert!(raft.propose(vec![0xff]).await.is_err());
    let mut leadership = raft.leadership();
    let stopped = leadership.wait_for(|now| matches!(now, Leadership::Stopped { .. })).await.unwrap().clone();
    assert!(format!("{stopped:?}").contains("cannot apply entry"), "{stopped:?}");
    raft.shutdown().await;
    drop(raft);
    assert!(start_error(dir.path(), 1).await.to_string().contains("cannot apply entry"));
}

#[tokio::test]
async fn new_log_starts_from_given_state() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("raft");
    let cluster = model::ClusterId::from_random(3);
    let state = |_| Ok(b"one\ntwo".to_vec());
    force_new_cluster::create_from_state(&path, cluster, model::NodeId::from_random(1), state).await.unwrap();

    let (raft, entries) = start(&path).await;
    assert_eq!((entries.get(), raft.cluster()), (vec!["one".to_owned(), "two".to_owned()], cluster));
    raft.propose(b"three".to_vec()).await.unwrap();
    raft.shutdown().await;
    drop(raft);

    let (raft, entries) = start(&path).await;
    assert_eq!(entries.get(), ["one", "two", "three"]);
    assert!(raft.snapshot_now().await.is_some());
    raft.shutdown().await;
}

#[tokio::test]
async fn force_new_cluster_keeps_all_logged_entries() {
    use openraft::storage::{IOFlushed, RaftLogStorage};
    let dir = tempfile::tempdir().unwrap();
    let (raft, _) = start(dir.path()).await;
    raft.propose(b"one".to_vec()).await.unwrap();
    let id = raft.id();
    raft.shutdown().await;
    drop(raft);

    // Make the log look like that of a follower in a group of three. The last entry may have been acknowledged without
    // this follower knowing.
    let key = RaftKey::load_or_create(dir.path(), true, None, None).unwrap();
    let mut log = Log::open(dir.path(), Arc::new(key.cipher().unwrap())).unwrap();
    let last = log.get_log_state().await.unwrap().last_log_id.unwrap();
    let at = |index| types::LogId { index, ..last };
    let members = [id, 2, 3].map(|id| (id, types::Address("127.0.0.1:1".into())));
    let three = types::Membership::new(vec![[id, 2, 3].into()], std::collections::BTreeMap::from(members)).unwrap();
    let entries = [
        types::Entry { log_id: at(last.index + 1), payload: types::Payload::Membership(three) },
        types::Entry { log_id: at(last.index + 2), payload: types::Payload::Normal(types::Proposal((*b"two").into())) },
    ];
    log.append(entries, IOFlushed::noop()).await.unwrap();
    log.close().await;
    drop(log);

    let node = model::NodeId::from_random(1);
    let force_new_cluster = || {
        force_new_cluster::force_single_member(dir.path(), node, "10.0.0.1:2377", None, |_| Ok(Arc::from(*b"alone")))
    };
    force_new_cluster().await.unwrap();
    let (raft, entries) = start(dir.path()).await;
    assert_eq!(entries.get(), ["one", "two", "alone"]);

    let own = Member { raft_id: id, address: "10.0.0.1:2377".into(), is_voter: true, is_reachable: true };
    assert_eq!(raft.members(), [own]);
    raft.propose(b"three".to_vec()).await.unwrap();
    raft.shutdown().await;
    drop(raft);

    // Forcing a new cluster twice is harmless.
    force_new_cluster().await.unwrap();
    let (raft, entries) = start(dir.path()).await;
    assert_eq!(entries.get(), ["one", "two", "alone", "three", "alone"]);
    raft.shutdown().await;
}

#[tokio::test]
async fn committed_position_survives_clean_shutdown() {
    use openraft::storage::{IOFlushed, RaftLogStorage};
    use openraft::vote::RaftLeaderId;
    let dir = tempfile::tempdir().unwrap();
    let open = || Log::open(dir.path(), Arc::new(test_cipher(1, 1))).unwrap();
    let log_id = types::LogId { leader_id: types::LeaderId::new(1, 1), index: 0 };
    let mut log = open();
    log.append([types::Entry { log_id, payload: types::Payload::Blank }], IOFlushed::noop()).await.unwrap();
    log.save_committed(Some(log_id)).await.unwrap();
    log.close().await;
    drop(log);

    let mut log = open();
    assert_eq!(log.read_committed().await.unwrap(), Some(log_id));
    log.close().await;
}

/// Checks the limit for batches read from the cache and from disk. The limit protects followers on slow links. An
/// oversized entry is sent alone.
#[tokio::test]
async fn replication_batches_are_size_limited() {
    use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
    use openraft::vote::RaftLeaderId;
    let dir = tempfile::tempdir().unwrap();
    let open = || Log::open(dir.path(), Arc::new(test_cipher(1, 1))).unwrap();
    let leader_id = types::LeaderId::new(1, 1);
    let entry = |(index, size): (u64, usize)| {
        let payload = types::Payload::Normal(types::Proposal(vec![0; size].into()));
        types::Entry { log_id: types::LogId { leader_id, index }, payload }
    };
    let mut log = open();
    let sizes = [10, 10, 600 << 10, 600 << 10, 3 << 20, 10];
    log.append((0..).zip(sizes).map(entry), IOFlushed::noop()).await.unwrap();

    for _ in 0..2 {
        let mut batch_sizes = Vec::new();
        let mut next = 0;
        while next < 6 {
            let batch_size = log.limited_get_log_entries(next, 6).await.unwrap().len();
            next += batch_size as u64;
            batch_sizes.push(batch_size);
        }
        assert_eq!(batch_sizes, [3, 1, 1, 1]);
        log.close().await;
        drop(log);
        log = open();
    }
}

/// A small dedicated tmpfs that is unmounted on drop.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    fn mount() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let flags = rustix::mount::MountFlags::NODEV | rustix::mount::MountFlags::NOSUID;
        rustix::mount::mount("orca-test", dir.path(), "tmpfs", flags, Some(c"size=24m")).unwrap();
        Self(dir)
    }

    /// Fills the disk until `left` bytes are free. Removing the returned file frees the space again.
    fn fill(&self, left: u64) -> std::path::PathBuf {
        let path = self.0.path().join("ballast");
        let stat = rustix::fs::statvfs(self.0.path()).unwrap();
        let file = std::fs::File::create(&path).unwrap();
        let size = stat.f_bavail * stat.f_frsize - left;
        rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, size).unwrap();
        path
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = rustix::mount::unmount(self.0.path(), rustix::mount::UnmountFlags::DETACH);
    }
}

#[tokio::test]
async fn full_disk_rejects_proposals_until_space_is_freed() {
    let disk = SmallDisk::mount();
    let (raft, entries) = start(&disk.0.path().join("raft")).await;
    let ballast = disk.fill(1 << 20);
    let error = raft.propose(b"x".to_vec()).await.err().unwrap();
    assert!(matches!(error, Error::DiskFull { .. }), "{error}");
    assert!(error.is_full_disk(), "{error}");
    std::fs::remove_file(ballast).unwrap();
    raft.propose(b"y".to_vec()).await.unwrap();
    assert_eq!(entries.get(), ["y"]);
    raft.shutdown().await;
}

#[tokio::test]
async fn write_to_full_disk_waits_then_succeeds() {
    let disk = SmallDisk::mount();
    let dir = disk.0.path().join("raft");
    let (raft, entries) = start(&dir).await;
    let ballast = disk.fill(0);
    let mut full = raft.disk_full();
    let large = "z".repeat(4 << 20);
    let (written, ()) = tokio::join!(raft.propose_unchecked(large.clone().into_bytes()), async {
        full.wait_for(|full| *full).await.unwrap();
        std::fs::remove_file(ballast).unwrap();
    });
    written.unwrap();
    assert_eq!(entries.get(), std::slice::from_ref(&large));
    assert!(!*full.borrow());

    raft.shutdown().await;
    drop(raft);
    let (raft, entries) = start(&dir).await;
    assert_eq!(entries.get(), [large]);
    raft.shutdown().await;
}

#[tokio::test]
async fn many_concurrent_proposals_are_each_applied_once_before_returning() {
    let dir = tempfile::tempdir().unwrap();
    let (raft, entries) = start(dir.path()).await;
    let expected: Vec<String> = (0..700).map(|number| format!("{number:03}")).collect();
    let raft = &raft;
    let entries = &entries;
    let propose = |entry: String| async move {
        raft.propose(entry.clone().into_bytes()).await.unwrap();
        assert!(entries.get().contains(&entry));
    };
    futures::future::join_all(expected.iter().cloned().map(propose)).await;

    let mut applied = entries.get();
    applied.sort();
    assert_eq!(applied, expected);
    raft.shutdown().await;
    assert!(matches!(raft.propose(Vec::new()).await, Err(Error::Stopped { .. })));
}

#[tokio::test]
async fn large_snapshot_is_postponed_until_log_outgrows_it() {
    use openraft::RaftSnapshotBuilder;
    use openraft::storage::RaftStateMachine;

    let (_dir, _log, mut machine) = TestStoreBuilder.build().await.unwrap();
    let mut due = Vec::new();
    for index in 1..=8 {
        let entry = entry(index, vec![b'x'; 1 << 20]);
        machine.apply(futures::stream::iter([Ok((entry, None))])).await.unwrap();
        if let Some(mut builder) = machine.try_create_snapshot_builder(false).await {
            builder.build_snapshot().await.unwrap();
            due.push(index);
        }
    }
    assert_eq!(due, [1, 4]);
    assert!(machine.try_create_snapshot_builder(true).await.is_some());
}

fn entry(index: u64, bytes: Vec<u8>) -> super::types::Entry {
    let payload = super::types::Payload::Normal(super::types::Proposal(bytes.into()));
    super::types::Entry { log_id: openraft::testing::log_id::<Types>(1, 1, index), payload }
}

#[tokio::test]
async fn commit_notifications_merge_into_next_append_under_load() {
    use futures::{StreamExt, stream};

    let request = |count: u64| openraft::raft::AppendEntriesRequest::<Types> {
        vote: super::types::Vote::new(1, 1),
        prev_log_id: None,
        entries: (0..count).map(|index| entry(index, Vec::new())).collect(),
        leader_commit: None,
    };
    let requests = stream::iter([1, 0, 9, 0, 8, 7, 0].map(request)).chain(stream::pending());
    let sent =
        super::rpc_timeout::coalesce_commits(requests).map(|request| request.entries.len()).take(6).collect::<Vec<_>>();
    assert_eq!(tokio::time::timeout(std::time::Duration::from_secs(10), sent).await.unwrap(), [1, 0, 9, 8, 7, 0]);
}

/// A state machine without state that calls a function for each entry.
struct CallbackReplica<F>(F);

impl<F: Fn() + Send + Sync + 'static> Replica for CallbackReplica<F> {
    fn apply(&mut self, _: &[u8]) -> Result<Reply, CodecError> {
        self.0();
        Ok(Reply::Applied)
    }

    fn freeze(&self) -> Arc<dyn Fn() -> Vec<u8> + Send + Sync> {
        Arc::new(Vec::new)
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), CodecError> {
        Ok(())
    }
}

async fn start_with_callback(dir: &std::path::Path, on_apply: impl Fn() + Send + Sync + 'static) -> Raft {
    let node = model::NodeId::from_random(1);
    let peers = PeerConfig::standalone();
    let config = RaftConfig { dir: dir.to_owned(), node, peers, joins: None, unlock: None };
    Raft::start(config, Box::new(CallbackReplica(on_apply))).await.unwrap()
}

async fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let poll = async {
        while !condition() {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(120), poll).await.expect(what);
}

#[tokio::test]
async fn raft_keeps_running_while_a_large_entry_is_applied() {
    let dir = tempfile::tempdir().unwrap();
    let (entered, mut applying) = tokio::sync::mpsc::unbounded_channel();
    let (resume, paused) = std::sync::mpsc::channel::<()>();
    let paused = Mutex::new(paused);
    let pause = move || {
        entered.send(()).unwrap();
        paused.lock().unwrap().recv().unwrap_err();
    };
    let raft = start_with_callback(dir.path(), pause).await;
    let before = raft.view().last;
    let small = async {
        applying.recv().await;
        raft.propose(vec![0]).await
    };
    let observe = async {
        wait_until("Raft appends the second entry", || raft.view().last == before + 2).await;
        drop(resume);
    };
    let (large, small, ()) = tokio::join!(raft.propose(vec![0; 1 << 20]), small, observe);
    large.and(small).unwrap();
    raft.shutdown().await;
}

#[tokio::test]
async fn log_of_few_large_entries_is_compacted() {
    let dir = tempfile::tempdir().unwrap();
    let raft = start_with_callback(dir.path(), || ()).await;
    let first = raft.view().last + 1;
    raft.propose(vec![0; state_machine::CHECKPOINT_BYTES]).await.unwrap();
    wait_until("a snapshot is written", || raft.view().snapshot == first).await;
    assert_eq!(raft.purged(), 0);
    raft.propose(vec![0; state_machine::CHECKPOINT_BYTES]).await.unwrap();
    wait_until("the first entry is deleted", || raft.purged() == first).await;
    raft.shutdown().await;
}

/// A member without a leader must wait, and leave Raft's thread to the elections.
#[tokio::test]
async fn member_without_a_leader_does_not_spin() {
    let dir = tempfile::tempdir().unwrap();
    let node = model::NodeId::from_random(1);
    let joins = Some(model::ClusterId::from_random(1));
    let config = RaftConfig { dir: dir.path().to_owned(), node, peers: PeerConfig::standalone(), joins, unlock: None };
    let raft = Raft::start(config, Box::new(RecordingReplica::default())).await.unwrap();

    let (sender, runtime) = tokio::sync::oneshot::channel();
    raft.spawn(async { drop(sender.send(tokio::runtime::Handle::current())) });
    let metrics = runtime.await.unwrap().metrics();

    // The count is odd while the thread is parked.
    wait_until("Raft's thread is parked", || metrics.worker_park_unpark_count(0) % 2 == 1).await;
    raft.shutdown().await;
}
