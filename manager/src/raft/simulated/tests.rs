//! Seeded Raft simulations with crashes, partitions, and dropped or delayed messages. They check that no acknowledged
//! write is lost, each term has at most one leader, and all members converge to the same state. Each member decides by
//! different rules while it leads.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use model::{ClusterId, ConfigSpec, NetworkId, Timestamp};
use openraft::async_runtime::{AsyncRuntime, WatchReceiver};
use openraft::{ChangeMembers, Config, ServerState, SnapshotPolicy};
use testkit::Random;
use tokio::sync::watch;

use super::encryption::tests::test_cipher;
use super::log::Log;
use super::network::{Connector, Member, Network};
use super::rpc_timeout::wait_for_stall;
use super::runtime::{Runtime, run_seeded};
use super::snapshot::SnapshotStore;
use super::state_machine::StateMachine;
use super::types::Address;
use super::writer::ACK_BEFORE_FSYNC;
use super::{COMMIT_SIBLINGS, OpenRaft, Replica, Reply, membership, proposal};
use crate::error::Error;
use crate::raft::node;
use crate::raft::store::proposer::Proposer;
use crate::raft::store::replica::{PublishedState, StateReplica};
use crate::raft::store::{batch, rules};
use crate::state::codec::CodecError;
use crate::state::{Command, Entry, IdSource, State, codec};

/// Duration of the fault injection phase.
const FAULT_DURATION: Duration = Duration::from_secs(12);
/// The number of acknowledged writes that a simulation run must exceed to be meaningful.
const MIN_WRITES: usize = 50;
/// Maximum time for the members to converge after the faults end.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(20);
/// Interval between checks for the current leader.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const CLIENTS: u64 = 3;
/// Number of seeds to run, unless the `SEEDS` environment variable overrides it.
const SEEDS: u64 = 12;

/// Number of spare hosts, which start outside the Raft group and can join later.
const SPARES: u64 = 3;

thread_local! {
    /// Whether members use [`Rejudging`].
    static REJUDGES_ENTRIES: Cell<bool> = const { Cell::new(false) };
}

/// Returns the name of a member's rules, which refuse the configs that end with it.
fn rules_of(member: u64) -> String {
    format!("-for-{member}")
}

/// A mutant that judges each entry again, and drops what its own rules would have refused.
struct Rejudging(StateReplica, String);

impl Replica for Rejudging {
    fn apply(&mut self, entry: &[u8]) -> Result<Reply, CodecError> {
        let mut entry: api::log::Entry = prost::Message::decode(entry)?;
        entry.changes.retain(|change| {
            let config: api::types::Config = prost::Message::decode(&*change.fields).unwrap_or_default();
            !config.spec.is_some_and(|spec| spec.name.ends_with(&self.1))
        });
        self.0.apply(&prost::Message::encode_to_vec(&entry))
    }

    fn freeze(&self) -> Arc<dyn Fn() -> Vec<u8> + Send + Sync> {
        self.0.freeze()
    }

    fn restore(&mut self, state: &[u8]) -> Result<(), CodecError> {
        self.0.restore(state)
    }
}

/// A simulated machine. Its disk contents survive a power failure.
struct Host {
    id: u64,
    dir: tempfile::TempDir,
    running: Option<(Log, OpenRaft, Arc<PublishedState>)>,
}

impl Host {
    async fn start(&mut self, network: &Network) {
        let cipher = Arc::new(test_cipher(1, 1));
        let snapshots = Arc::new(SnapshotStore::new(self.dir.path(), cipher.clone()).unwrap());
        let log = Log::open(self.dir.path(), cipher).unwrap();
        let shared = Arc::new(PublishedState::default());
        let replica = StateReplica::new(shared.clone());
        let replica: Box<dyn Replica> =
            if REJUDGES_ENTRIES.get() { Box::new(Rejudging(replica, rules_of(self.id))) } else { Box::new(replica) };
        let machine = StateMachine::new(replica, snapshots.clone(), log.committed_index());

        // The production configuration, but with more frequent snapshots.
        let config = Config {
            enable_tick: true,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(60),
            max_in_snapshot_log_to_keep: 20,
            ..node::config()
        };

        let connector = Connector { id: self.id, network: network.clone() };
        let config = Arc::new(config.validate().unwrap());
        let raft = OpenRaft::new(self.id, config, connector, log.clone(), machine).await.unwrap();
        let (proposer, queue) =
            Proposer::new(Arc::new(raft.clone()), shared.clone(), rules::Rules::Variant(rules_of(self.id)));
        Runtime::spawn(queue);

        network.state().members.insert(self.id, Member { raft: raft.clone(), proposer: Arc::new(proposer), snapshots });
        self.running = Some((log, raft, shared));
    }

    /// Describes the host's Raft state, for failure messages.
    fn describe(&self) -> String {
        let Some((_, raft, _)) = &self.running else { return format!("{} is off", self.id) };
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let state = metrics.state;
        let term = metrics.current_term;
        let ends = &metrics.running_state;
        format!(
            "{} {state:?} term {term} log {:?} applied {:?} {ends:?}",
            self.id, metrics.last_log_index, metrics.last_applied
        )
    }

    fn state(&self) -> Arc<State> {
        self.running.as_ref().map(|(_, _, shared)| shared.state()).unwrap_or_default()
    }
}

/// The leader seen in each term.
#[derive(Default)]
struct Leaders(BTreeMap<u64, u64>);

impl Leaders {
    fn record_and_check(&mut self, hosts: &[Host]) -> Result<(), String> {
        for (_, raft, _) in hosts.iter().filter_map(|host| host.running.as_ref()) {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            let id = metrics.id;
            let term = metrics.current_term;
            if metrics.state == ServerState::Leader && *self.0.entry(term).or_insert(id) != id {
                return Err(format!("term {term} has two leaders"));
            }
        }
        Ok(())
    }
}

fn leader(network: &Network) -> Option<OpenRaft> {
    network.state().members.values().map(|member| &member.raft).find(|raft| raft.is_leader()).cloned()
}

/// Sends a request to a member. Returns `None` if there is no answer within a second.
async fn request(network: &Network, raft: &OpenRaft, request: Entry) -> Option<Result<batch::Applied, Error>> {
    let proposer = network.state().members.get(raft.node_id())?.proposer.clone();
    Runtime::timeout(Duration::from_secs(1), proposer.propose(request)).await.ok()
}

async fn write(network: &Network, raft: &OpenRaft, command: Command) -> bool {
    matches!(request(network, raft, Entry::new(Timestamp(1), vec![command])).await, Some(Ok(_)))
}

/// The names of the configs whose creation the clients have seen accepted or refused.
#[derive(Default)]
struct Answers {
    accepted: Vec<String>,
    refused: Vec<String>,
    /// Accepted configs that a leader did not find afterwards.
    missed: Vec<String>,
}

impl Answers {
    fn check(&self, state: &State) -> Result<(), String> {
        if let Some(lost) = self.accepted.iter().find(|name| state.config_named(name).is_none()) {
            return Err(format!("acknowledged write {lost} was lost"));
        }
        if let Some(refused) = self.refused.iter().find(|name| state.config_named(name).is_some()) {
            return Err(format!("refused write {refused} was applied"));
        }
        self.missed.first().map_or(Ok(()), |name| Err(format!("a leader has decided on a state without {name}")))
    }
}

/// Returns a unique config name and the command that creates that config.
fn create_config(client: u64, count: u64) -> (String, Command) {
    let name = format!("config-{client}-{count}{}", rules_of(count % 11));
    let spec = ConfigSpec { name: name.clone(), labels: BTreeMap::new(), stack: None, data: vec![1], template: false };
    let ids = IdSource::new(u128::from(client) << 64 | u128::from(count) << 8);
    (name, Command::CreateConfig { spec: Box::new(spec), ids })
}

/// Creates configs in a loop, sometimes several concurrently, and records the answers.
async fn run_client(number: u64, network: Network, answers: Arc<Mutex<Answers>>) {
    for first in (0u64..).step_by(COMMIT_SIBLINGS) {
        let pause = network.state().random.millis(5, 60);
        Runtime::sleep(pause).await;
        if network.state().writes_stopped {
            return;
        }

        let Some(leader) = leader(&network) else { continue };
        let together = if network.state().random.chance(10) { COMMIT_SIBLINGS } else { 1 };
        let writes = (first..).take(together).map(async |count| {
            let (name, command) = create_config(number, count);
            let earlier = answers.lock().unwrap().accepted.last().cloned();

            let answer = request(&network, &leader, Entry::new(Timestamp(1), vec![command])).await;
            let mut answers = answers.lock().unwrap();
            match answer {
                Some(Ok(applied)) => {
                    answers.missed.extend(earlier.filter(|name| applied.before.config_named(name).is_none()));
                    answers.accepted.push(name);
                }
                Some(Err(Error::Rejected(_))) => answers.refused.push(name),
                _ => {}
            }
        });
        futures::future::join_all(writes).await;
    }
}

/// Simulates an operator who adds, promotes, demotes and removes managers one at a time during the faults. As in
/// production, a removed member never reuses its Raft ID, a leader transfers leadership before it leaves, and demoted
/// members leave the group.
async fn run_operator(network: Network, mut spares: std::ops::RangeInclusive<u64>) {
    loop {
        let pause = network.state().random.millis(50, 500);
        Runtime::sleep(pause).await;
        if network.state().is_healed {
            return;
        }

        let Some(leader) = leader(&network) else { continue };
        let voters: Vec<u64> = leader.voter_ids().collect();
        let learners: Vec<u64> = leader.learner_ids().collect();
        let own = *leader.node_id();
        let (choice, voter, learner) = {
            let random = &mut network.state().random;
            (random.below(8), random.pick(&voters), random.pick(&learners))
        };
        let change = async {
            match (choice, voter, learner) {
                (0 | 1, ..) => match spares.next() {
                    Some(spare) => membership::add_learner(&leader, spare, String::new()).await.is_ok(),
                    None => false,
                },
                (2..5, _, Some(learner)) => membership::promote(&leader, learner).await.is_ok(),
                (5, _, Some(learner)) => membership::remove(&leader, learner).await.is_ok(),
                (5 | 6, Some(voter), _) if voter != own && voters.len() > 2 => {
                    membership::remove(&leader, voter).await.is_ok()
                }
                (7, Some(voter), _) if voter != own => {
                    // The outcome shows up in the next leader check.
                    let _ = leader.trigger().transfer_leader(voter).await;
                    false
                }
                _ => false,
            }
        };

        let is_done = matches!(Runtime::timeout(Duration::from_secs(2), change).await, Ok(true));
        network.state().membership_changes += u64::from(is_done);
    }
}

/// Cuts power to all `hosts` simultaneously. Pending writes are lost.
async fn cut_power<'a>(hosts: impl Iterator<Item = &'a mut Host>, network: &Network) {
    let mut ended = Vec::new();
    for host in hosts {
        network.state().members.remove(&host.id);
        if let Some((log, raft, _)) = host.running.take() {
            log.close().await;
            ended.push(raft);
        }
    }

    for raft in ended {
        // Raft may have stopped already because its disk was closed.
        let _ = raft.shutdown().await;
    }
}

async fn inject_fault(hosts: &mut [Host], network: &Network, random: &mut Random) {
    let one = random.below(hosts.len() as u64) + 1;
    let other = random.below(hosts.len() as u64) + 1;
    match random.below(8) {
        // Isolate one member.
        0 => {
            let all = (1..=hosts.len() as u64).flat_map(|id| [(one, id), (id, one)]);
            network.state().blocked.extend(all);
        }
        // Block one direction of a link.
        1 | 2 => {
            network.state().blocked.insert((one, other));
        }
        3 | 4 => network.state().blocked.clear(),
        5 | 6 => cut_power(hosts.iter_mut().filter(|host| host.id == one), network).await,
        // Cut power to all hosts.
        _ => cut_power(hosts.iter_mut(), network).await,
    }
}

/// Starts a group of `count` members, plus `spares` hosts that can join later.
async fn start_group(network: &Network, count: u64, spares: u64) -> Result<Vec<Host>, String> {
    let dir = || tempfile::tempdir_in("/dev/shm").unwrap();
    let mut hosts: Vec<Host> = (1..=count + spares).map(|id| Host { id, dir: dir(), running: None }).collect();
    for host in &mut hosts {
        host.start(network).await;
    }
    let first = network.state().members[&1].raft.clone();
    let members: BTreeMap<u64, Address> = (1..=count).map(|id| (id, Address::default())).collect();
    first.initialize(members).await.map_err(|error| error.to_string())?;
    Ok(hosts)
}

fn bootstrap() -> Command {
    Command::Bootstrap { cluster: ClusterId::from_random(1), bridge: NetworkId::from_random(2) }
}

/// Runs one simulation. Returns the numbers of acknowledged writes and membership changes.
async fn simulate(seed: u64) -> Result<(usize, u64), String> {
    let mut random = Random::new(seed);
    let network = Network::new(random.next_u64());
    let count = if random.chance(30) { 5 } else { 3 };
    let mut hosts = start_group(&network, count, SPARES).await?;
    let answers = Arc::new(Mutex::new(Answers::default()));
    let accepted = || answers.lock().unwrap().accepted.len();
    let mut leaders = Leaders::default();
    loop {
        leaders.record_and_check(&hosts)?;
        Runtime::sleep(POLL_INTERVAL).await;
        if let Some(leader) = leader(&network)
            && write(&network, &leader, bootstrap()).await
        {
            break;
        }
    }

    for number in 0..CLIENTS {
        Runtime::spawn(run_client(number, network.clone(), answers.clone()));
    }

    Runtime::spawn(run_operator(network.clone(), count + 1..=count + SPARES));
    let mut elapsed = Duration::ZERO;
    // If the faults prevented a quorum most of the time, extend the fault phase until enough writes have succeeded.
    while elapsed < FAULT_DURATION || elapsed < 5 * FAULT_DURATION && accepted() <= MIN_WRITES {
        Runtime::sleep(POLL_INTERVAL).await;
        elapsed += POLL_INTERVAL;
        leaders.record_and_check(&hosts)?;
        if random.chance(6) {
            inject_fault(&mut hosts, &network, &mut random).await;
        }
        for host in hosts.iter_mut().filter(|host| host.running.is_none()) {
            if random.chance(5) {
                host.start(&network).await;
            }
        }
    }

    heal(&mut hosts, &network).await;
    let before = accepted();
    for _ in 0..CONVERGENCE_TIMEOUT.as_millis() / POLL_INTERVAL.as_millis() {
        Runtime::sleep(POLL_INTERVAL).await;
        leaders.record_and_check(&hosts)?;
        let members = leader(&network).map(|leader| members(&leader)).unwrap_or_default();
        let states: Vec<Arc<State>> = hosts.iter().filter(|host| members.contains(&host.id)).map(Host::state).collect();

        // Once writes are succeeding again, stop the clients and let the members converge.
        network.state().writes_stopped |= accepted() > before + 5;
        if network.state().writes_stopped && !states.is_empty() && states.iter().all(|state| *state == states[0]) {
            let digests: BTreeSet<Vec<u8>> = states.iter().map(|state| codec::encode_state(state)).collect();
            if digests.len() > 1 {
                return Err("equal states have different encodings".into());
            }
            answers.lock().unwrap().check(&states[0])?;
            return Ok((accepted(), network.state().membership_changes));
        }
    }

    let written = accepted() - before;
    let members: Vec<String> = hosts.iter().map(Host::describe).collect();
    Err(format!("members did not converge or make progress ({written} writes since healing): {}", members.join("; ")))
}

/// Returns the IDs of all voters and learners.
fn members(raft: &OpenRaft) -> BTreeSet<u64> {
    raft.voter_ids().chain(raft.learner_ids()).collect()
}

async fn heal(hosts: &mut [Host], network: &Network) {
    network.state().is_healed = true;
    network.state().blocked.clear();
    network.state().loss_percent = 0;
    for host in hosts.iter_mut().filter(|host| host.running.is_none()) {
        host.start(network).await;
    }
}

fn run(seed: u64) -> Result<(usize, u64), String> {
    run_seeded(seed, simulate(seed))
}

#[test]
fn acknowledged_writes_survive_faults_and_members_converge() {
    let seeds = std::env::var("SEEDS").map_or(SEEDS, |text| text.parse().unwrap());
    let changes = |seed| {
        let (written, changes) = run(seed).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
        assert!(written > MIN_WRITES, "seed {seed}: only {written} writes");
        changes
    };

    // Split the seeds between two threads.
    let share = |first: u64| (first..seeds).step_by(2).map(changes).sum::<u64>();
    let all = std::thread::scope(|scope| {
        let other = scope.spawn(|| share(1));
        share(0) + other.join().unwrap()
    });
    assert!(all > 4 * seeds, "only {all} membership changes");
}

/// Starts a group on a fault-free network. Returns the network, the hosts and the leader.
async fn start_healthy_group(count: u64, spares: u64) -> (Network, Vec<Host>, OpenRaft) {
    let network = Network::new(1);
    network.state().loss_percent = 0;
    network.state().slow_percent = 0;
    let hosts = start_group(&network, count, spares).await.unwrap();
    loop {
        Runtime::sleep(POLL_INTERVAL).await;
        if let Some(leader) = leader(&network)
            && write(&network, &leader, bootstrap()).await
        {
            return (network, hosts, leader);
        }
    }
}

fn isolate(network: &Network, id: u64) {
    network.state().blocked.extend((1..=3).flat_map(|other| [(id, other), (other, id)]));
}

/// A partitioned leader still considers itself the leader, so reads from it would be stale.
#[test]
fn partitioned_leader_fails_leadership_confirmation() {
    run_seeded(1, async {
        let (network, _hosts, first) = start_healthy_group(3, 0).await;
        assert!(first.get_read_linearizer(proposal::linearizer_options()).await.is_ok());
        isolate(&network, *first.node_id());
        Runtime::sleep(Duration::from_secs(1)).await;
        assert!(first.is_leader(), "the partitioned leader stepped down unexpectedly");
        assert!(first.get_read_linearizer(proposal::linearizer_options()).await.is_err());
    });
}

/// A partitioned member only sends pre-votes, so its term stays the same as that of the other members.
#[test]
fn partitioned_member_rejoins_without_election() {
    run_seeded(1, async {
        let (network, hosts, first) = start_healthy_group(3, 0).await;
        let term = first.metrics().borrow_watched().current_term;
        isolate(&network, *first.node_id() % 3 + 1);
        Runtime::sleep(Duration::from_secs(10)).await;
        network.state().blocked.clear();
        Runtime::sleep(Duration::from_secs(5)).await;
        assert!(first.is_leader());
        for (_, raft, _) in hosts.iter().filter_map(|host| host.running.as_ref()) {
            assert_eq!(raft.metrics().borrow_watched().current_term, term);
        }
    });
}

/// A leader transfers leadership before it shuts down or is demoted.
#[test]
fn leadership_transfer_completes_before_election_timeout() {
    run_seeded(1, async {
        let (network, mut hosts, mut before) = start_healthy_group(5, 0).await;
        for ends in [false, true] {
            let id = *before.node_id();
            let handed_over = async {
                assert!(membership::transfer_leadership(&before, &[1, 2, 3, 4, 5]).await);
                if ends {
                    cut_power(hosts.iter_mut().filter(|host| host.id == id), &network).await;
                }
                let next = leader(&network).unwrap();
                // The new leader accepts writes once a quorum has acknowledged it.
                while !write(&network, &next, create_config(id, 0).1).await {
                    Runtime::sleep(Duration::from_millis(1)).await;
                }
                next
            };

            let timeout = Duration::from_millis(node::config().election_timeout_min);
            let next = Runtime::timeout(timeout, handed_over).await.unwrap();
            assert_ne!(*next.node_id(), id);
            if !ends {
                membership::remove(&next, id).await.unwrap();
            }
            before = next;
        }
    });
}

/// openraft lets a removed leader continue briefly, and panics if that leader changes the membership.
#[test]
fn removed_leader_cannot_change_membership() {
    run_seeded(1, async {
        let (_network, _hosts, first) = start_healthy_group(3, 0).await;
        let itself = ChangeMembers::RemoveVoters([*first.node_id()].into());
        first.change_membership(itself, false).await.unwrap();
        assert!(first.is_leader());
        assert!(matches!(membership::add_learner(&first, 4, String::new()).await, Err(Error::NotLeader)));
    });
}

/// The link is so slow that sending the entry takes longer than the heartbeat timeout.
#[test]
fn large_entry_replicates_over_slow_link() {
    run_seeded(1, async {
        let (network, _hosts, first) = start_healthy_group(3, 0).await;
        // 40 Mbit/s.
        network.state().bytes_per_ms = 5_000;
        let (_, mut large) = create_config(0, 0);
        if let Command::CreateConfig { spec, .. } = &mut large {
            spec.data = vec![1; ConfigSpec::MAX_SIZE];
        }
        assert!(write(&network, &first, large).await);
    });
}

#[test]
fn snapshot_transfer_times_out_only_when_stalled() {
    run_seeded(1, async {
        let (progress, remaining) = watch::channel(40);
        let timeout = Duration::from_secs(10);
        let all_sent = async {
            for _ in 0..40 {
                Runtime::sleep(timeout / 2).await;
                progress.send_modify(|remaining| *remaining -= 1);
            }
        };

        tokio::select! {
            biased;
            () = wait_for_stall(remaining.clone(), timeout) => panic!("the transfer timed out although it was making progress"),
            () = all_sent => {}
        }

        progress.send_replace(1);
        Runtime::timeout(2 * timeout, wait_for_stall(remaining, timeout))
            .await
            .expect("a stalled transfer should time out");
    });
}

/// An unreachable learner is not promoted, and a reachable voter is not removed if the quorum depends on it.
#[test]
fn membership_changes_never_lose_quorum() {
    run_seeded(1, async {
        let (network, mut hosts, first) = start_healthy_group(2, 1).await;
        let other = 3 - *first.node_id();
        cut_power(hosts.iter_mut().filter(|host| host.id == 3), &network).await;
        membership::add_learner(&first, 3, String::new()).await.unwrap();
        assert!(matches!(membership::promote(&first, 3).await, Err(Error::Unreachable { manager: 3 })));

        hosts[2].start(&network).await;
        let promoted = async { while membership::promote(&first, 3).await.is_err() {} };
        Runtime::timeout(CONVERGENCE_TIMEOUT, promoted).await.unwrap();
        cut_power(hosts.iter_mut().filter(|host| host.id == 3), &network).await;
        Runtime::sleep(Duration::from_secs(5)).await;
        assert!(matches!(membership::remove(&first, other).await, Err(Error::WouldLoseQuorum { .. })));

        for id in [3, other] {
            membership::remove(&first, id).await.unwrap();
        }
        assert!(write(&network, &first, create_config(0, 0).1).await);
    });
}

#[test]
fn same_seed_gives_same_simulation_result() {
    assert_eq!(run(7), run(7));
}

/// Injects a writer bug to check that the simulation can detect lost writes.
#[test]
fn simulation_detects_ack_before_fsync() {
    ACK_BEFORE_FSYNC.set(true);

    let is_detected = |seed| match std::panic::catch_unwind(|| run(seed)) {
        Ok(result) => result.is_err(),
        // openraft may be the first to notice that a leader has replaced a committed entry.
        Err(panic) => panic.downcast_ref::<&str>().is_some_and(|text| text.contains("<= self.committed()")),
    };
    assert!((0..80).any(is_detected));
}

/// Checks that the simulation can detect a rule that runs while the log is applied.
#[test]
fn simulation_detects_members_that_judge_entries_again() {
    REJUDGES_ENTRIES.set(true);
    assert!(run(1).is_err());
}

/// The entry of a leader that was cut off is discarded, and the request's retry is applied once.
#[test]
fn deposed_leader_leaves_no_trace() {
    run_seeded(1, async {
        let (network, hosts, first) = start_healthy_group(3, 0).await;
        let (name, command) = create_config(0, 0);
        let retried = Entry { request_id: 7, ..Entry::new(Timestamp(1), vec![command]) };

        isolate(&network, *first.node_id());
        assert!(request(&network, &first, retried.clone()).await.is_none(), "the entry waits for a quorum");
        let behind = request(&network, &first, Entry::new(Timestamp(1), Vec::new())).await;
        assert!(matches!(behind, Some(Err(Error::NotLeader))), "{behind:?}");

        Runtime::sleep(Duration::from_secs(3)).await;
        let others = Vec::from_iter(network.state().members.values().map(|member| member.raft.clone()));
        let next = others.into_iter().find(|raft| raft.is_leader() && raft.node_id() != first.node_id()).unwrap();
        let applied = request(&network, &next, retried.clone()).await.unwrap().unwrap();
        let again = request(&network, &next, retried).await.unwrap().unwrap();
        assert_eq!(again.after.version, applied.after.version);

        network.state().blocked.clear();
        Runtime::sleep(Duration::from_secs(3)).await;
        for host in &hosts {
            assert_eq!(host.state(), applied.after);
            assert_eq!(host.state().config_named(&name).unwrap().spec.labels["decided-by"], rules_of(*next.node_id()));
        }
    });
}
