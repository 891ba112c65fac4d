//! Seeded Raft simulations with crashes, partitions, and dropped or delayed messages. They check that no acknowledged
//! write is lost, each term has at most one leader, and all members converge to the same state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use model::{ClusterId, ConfigSpec, NetworkId, Timestamp};
use openraft::async_runtime::{AsyncRuntime, WatchReceiver};
use openraft::{ChangeMembers, Config, ServerState, SnapshotPolicy};
use tokio::sync::watch;

use super::group;
use super::log::Log;
use super::machine::Machine;
use super::network::{Connector, Member, Network};
use super::pace::stands_still;
use super::random::Random;
use super::rounds::{Rounds, SIBLINGS};
use super::runtime::Runtime;
use super::seal::tests::sealer;
use super::snapshot::SnapshotStore;
use super::types::{Address, Membership, Payload, Proposal};
use super::writer::HASTY;
use super::{OpenRaft, Reply};
use crate::error::Error;
use crate::raft::member;
use crate::state::{Command, Entry, IdSource, State, codec};
use crate::store::replica::{Shared, StateReplica};

/// Duration of the fault injection phase.
const CHAOS: Duration = Duration::from_secs(12);
/// A run needs more acknowledged writes than this to be meaningful.
const ENOUGH: usize = 50;
/// Maximum time for the members to converge after the faults end.
const PATIENCE: Duration = Duration::from_secs(20);
/// Interval between checks for the current leader.
const LOOK: Duration = Duration::from_millis(20);
const CLIENTS: u64 = 3;
/// Number of seeds to run, unless the `SEEDS` environment variable overrides it.
const SEEDS: u64 = 40;

/// Number of hosts that are not members initially.
const SPARES: u64 = 3;

/// A simulated machine. Its disk contents survive a power failure.
struct Host {
    id: u64,
    dir: tempfile::TempDir,
    on: Option<(Log, OpenRaft, Arc<Shared>)>,
}

impl Host {
    async fn start(&mut self, network: &Network) {
        let sealer = Arc::new(sealer(1, 1));
        let snapshots = Arc::new(SnapshotStore::new(self.dir.path(), sealer.clone()).unwrap());
        let log = Log::open(self.dir.path(), sealer).unwrap();
        let shared = Arc::new(Shared::default());
        let machine = Machine::new(Box::new(StateReplica::new(shared.clone(), api::levels::LEVEL)), snapshots.clone());
        // The production configuration, but with more frequent snapshots.
        let config = Config {
            enable_tick: true,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(60),
            max_in_snapshot_log_to_keep: 20,
            ..member::config()
        };
        let connector = Connector { id: self.id, network: network.clone() };
        let config = Arc::new(config.validate().unwrap());
        let raft = OpenRaft::new(self.id, config, connector, log.clone(), machine).await.unwrap();
        let (rounds, going) = Rounds::new(raft.clone());
        Runtime::spawn(going);
        network.state().members.insert(self.id, Member { raft: raft.clone(), rounds: Arc::new(rounds), snapshots });
        self.on = Some((log, raft, shared));
    }

    /// Describes the host's Raft state, for failure messages.
    fn shown(&self) -> String {
        let Some((_, raft, _)) = &self.on else { return format!("{} is off", self.id) };
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let (state, term, ends) = (metrics.state, metrics.current_term, &metrics.running_state);
        format!(
            "{} {state:?} term {term} log {:?} applied {:?} {ends:?}",
            self.id, metrics.last_log_index, metrics.last_applied
        )
    }

    fn state(&self) -> Arc<State> {
        self.on.as_ref().map(|(_, _, shared)| shared.state()).unwrap_or_default()
    }
}

/// The leader seen in each term.
#[derive(Default)]
struct Leaders(BTreeMap<u64, u64>);

impl Leaders {
    fn look(&mut self, hosts: &[Host]) -> Result<(), String> {
        for (_, raft, _) in hosts.iter().filter_map(|host| host.on.as_ref()) {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            let (id, term) = (metrics.id, metrics.current_term);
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

fn proposal(command: Command) -> Proposal {
    Proposal(codec::encode_entry(&Entry::new(Timestamp(1), vec![command])).into())
}

async fn write(raft: &OpenRaft, command: Command) -> bool {
    let written = Runtime::timeout(Duration::from_secs(1), raft.client_write(proposal(command))).await;
    matches!(written, Ok(Ok(response)) if matches!(response.data, Reply::Applied(_)))
}

/// Returns a unique config name and the command that creates that config.
fn config(client: u64, count: u64) -> (String, Command) {
    let name = format!("config-{client}-{count}");
    let spec = ConfigSpec { name: name.clone(), labels: BTreeMap::new(), stack: None, data: vec![1], template: false };
    let ids = IdSource::new(u128::from(client) << 64 | u128::from(count) << 8);
    (name, Command::CreateConfig { spec: Box::new(spec), ids })
}

/// Creates configs in a loop, sometimes several concurrently, and records the acknowledged ones.
async fn client(number: u64, network: Network, acknowledged: Arc<Mutex<Vec<String>>>) {
    for first in (0u64..).step_by(SIBLINGS) {
        let pause = network.state().random.millis(5, 60);
        Runtime::sleep(pause).await;
        if network.state().is_quiet {
            return;
        }
        let Some(leader) = leader(&network) else { continue };
        let rounds = network.state().members[leader.node_id()].rounds.clone();
        let together = if network.state().random.chance(10) { SIBLINGS } else { 1 };
        let (rounds, acknowledged) = (&rounds, &acknowledged);
        let writes = (first..).take(together).map(|count| async move {
            let (name, command) = config(number, count);
            let written = Runtime::timeout(Duration::from_secs(1), rounds.propose(proposal(command))).await;
            if matches!(written, Ok(Ok(Reply::Applied(_)))) {
                acknowledged.lock().unwrap().push(name);
            }
        });
        futures::future::join_all(writes).await;
    }
}

/// Simulates an operator who adds, promotes, demotes and removes managers one at a time during the faults. As in
/// production, a removed member never reuses its Raft ID, a leader transfers leadership before it leaves, and demoted
/// members leave the group.
async fn operate(network: Network, mut spares: std::ops::RangeInclusive<u64>) {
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
                    Some(spare) => group::add_learner(&leader, spare, String::new()).await.is_ok(),
                    None => false,
                },
                (2..5, _, Some(learner)) => group::promote(&leader, learner).await.is_ok(),
                (5, _, Some(learner)) => group::remove(&leader, learner).await.is_ok(),
                (5 | 6, Some(voter), _) if voter != own && voters.len() > 2 => {
                    group::remove(&leader, voter).await.is_ok()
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
        network.state().changes += u64::from(is_done);
    }
}

/// Cuts power to all `hosts` simultaneously. Pending writes are lost.
async fn cut_power<'a>(hosts: impl Iterator<Item = &'a mut Host>, network: &Network) {
    let mut ended = Vec::new();
    for host in hosts {
        network.state().members.remove(&host.id);
        if let Some((log, raft, _)) = host.on.take() {
            log.close().await;
            ended.push(raft);
        }
    }
    for raft in ended {
        // Raft may have stopped already because its disk was closed.
        let _ = raft.shutdown().await;
    }
}

async fn break_something(hosts: &mut [Host], network: &Network, random: &mut Random) {
    let (one, other) = (random.below(hosts.len() as u64) + 1, random.below(hosts.len() as u64) + 1);
    match random.below(8) {
        // Isolate one member.
        0 => {
            let all = (1..=hosts.len() as u64).flat_map(|id| [(one, id), (id, one)]);
            network.state().cut.extend(all);
        }
        // Block one direction of a link.
        1 | 2 => {
            network.state().cut.insert((one, other));
        }
        3 | 4 => network.state().cut.clear(),
        5 | 6 => cut_power(hosts.iter_mut().filter(|host| host.id == one), network).await,
        // Cut power to all hosts.
        _ => cut_power(hosts.iter_mut(), network).await,
    }
}

/// Starts a group of `count` members, plus `spares` hosts that can join later.
async fn form(network: &Network, count: u64, spares: u64) -> Result<Vec<Host>, String> {
    let dir = || tempfile::tempdir_in("/dev/shm").unwrap();
    let mut hosts: Vec<Host> = (1..=count + spares).map(|id| Host { id, dir: dir(), on: None }).collect();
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
    let network = Network::new(random.word());
    let count = if random.chance(30) { 5 } else { 3 };
    let mut hosts = form(&network, count, SPARES).await?;
    let acknowledged = Arc::new(Mutex::new(Vec::new()));
    let mut leaders = Leaders::default();
    loop {
        leaders.look(&hosts)?;
        Runtime::sleep(LOOK).await;
        if let Some(leader) = leader(&network)
            && write(&leader, bootstrap()).await
        {
            break;
        }
    }
    for number in 0..CLIENTS {
        Runtime::spawn(client(number, network.clone(), acknowledged.clone()));
    }
    Runtime::spawn(operate(network.clone(), count + 1..=count + SPARES));
    let mut elapsed = Duration::ZERO;
    // If the faults prevented a quorum most of the time, extend the fault phase until enough writes have succeeded.
    while elapsed < CHAOS || elapsed < 5 * CHAOS && acknowledged.lock().unwrap().len() <= ENOUGH {
        Runtime::sleep(LOOK).await;
        elapsed += LOOK;
        leaders.look(&hosts)?;
        if random.chance(6) {
            break_something(&mut hosts, &network, &mut random).await;
        }
        for host in hosts.iter_mut().filter(|host| host.on.is_none()) {
            if random.chance(5) {
                host.start(&network).await;
            }
        }
    }
    heal(&mut hosts, &network).await;
    let before = acknowledged.lock().unwrap().len();
    for _ in 0..PATIENCE.as_millis() / LOOK.as_millis() {
        Runtime::sleep(LOOK).await;
        leaders.look(&hosts)?;
        let names = acknowledged.lock().unwrap().clone();
        let members = leader(&network).map(|leader| members(&leader)).unwrap_or_default();
        let states: Vec<Arc<State>> = hosts.iter().filter(|host| members.contains(&host.id)).map(Host::state).collect();
        // Once writes are succeeding again, stop the clients and let the members converge.
        network.state().is_quiet |= names.len() > before + 5;
        if network.state().is_quiet && !states.is_empty() && states.iter().all(|state| *state == states[0]) {
            let digests: BTreeSet<Vec<u8>> = states.iter().map(|state| codec::encode_state(state)).collect();
            if digests.len() > 1 {
                return Err("equal states have different encodings".into());
            }
            return match names.iter().find(|name| states[0].config_named(name).is_none()) {
                Some(lost) => Err(format!("acknowledged write {lost} was lost")),
                None => Ok((names.len(), network.state().changes)),
            };
        }
    }
    let written = acknowledged.lock().unwrap().len() - before;
    let members: Vec<String> = hosts.iter().map(Host::shown).collect();
    Err(format!("members did not converge or make progress ({written} writes since healing): {}", members.join("; ")))
}

/// Returns the IDs of all voters and learners.
fn members(raft: &OpenRaft) -> BTreeSet<u64> {
    raft.voter_ids().chain(raft.learner_ids()).collect()
}

async fn heal(hosts: &mut [Host], network: &Network) {
    network.state().is_healed = true;
    network.state().cut.clear();
    network.state().lost = 0;
    for host in hosts.iter_mut().filter(|host| host.on.is_none()) {
        host.start(network).await;
    }
}

fn run(seed: u64) -> Result<(usize, u64), String> {
    Runtime::with_seed(seed).block_on(simulate(seed))
}

#[test]
fn acknowledged_writes_are_never_lost_and_members_agree() {
    let seeds = std::env::var("SEEDS").map_or(SEEDS, |text| text.parse().unwrap());
    let changes = |seed| {
        let (written, changes) = run(seed).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
        assert!(written > ENOUGH, "seed {seed}: only {written} writes");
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
async fn calm(count: u64, spares: u64) -> (Network, Vec<Host>, OpenRaft) {
    let network = Network::new(1);
    network.state().lost = 0;
    network.state().slow = 0;
    let hosts = form(&network, count, spares).await.unwrap();
    loop {
        Runtime::sleep(LOOK).await;
        if let Some(leader) = leader(&network)
            && write(&leader, bootstrap()).await
        {
            return (network, hosts, leader);
        }
    }
}

fn cut_off(network: &Network, id: u64) {
    network.state().cut.extend((1..=3).flat_map(|other| [(id, other), (other, id)]));
}

/// A partitioned leader still considers itself the leader, so reads from it would be stale.
#[test]
fn a_leader_that_is_cut_off_is_not_confirmed() {
    Runtime::with_seed(1).block_on(async {
        let (network, _hosts, first) = calm(3, 0).await;
        assert!(first.get_read_linearizer(member::confirmation()).await.is_ok());
        cut_off(&network, *first.node_id());
        Runtime::sleep(Duration::from_secs(1)).await;
        assert!(first.is_leader(), "the partitioned leader stepped down unexpectedly");
        assert!(first.get_read_linearizer(member::confirmation()).await.is_err());
    });
}

/// A partitioned member only sends pre-votes, so its term stays the same as that of the other members.
#[test]
fn a_member_that_was_cut_off_comes_back_without_an_election() {
    Runtime::with_seed(1).block_on(async {
        let (network, hosts, first) = calm(3, 0).await;
        let term = first.metrics().borrow_watched().current_term;
        cut_off(&network, *first.node_id() % 3 + 1);
        Runtime::sleep(Duration::from_secs(10)).await;
        network.state().cut.clear();
        Runtime::sleep(Duration::from_secs(5)).await;
        assert!(first.is_leader());
        for (_, raft, _) in hosts.iter().filter_map(|host| host.on.as_ref()) {
            assert_eq!(raft.metrics().borrow_watched().current_term, term);
        }
    });
}

/// A leader transfers leadership before it shuts down or is demoted.
#[test]
fn the_next_leader_leads_before_an_election_could_begin() {
    Runtime::with_seed(1).block_on(async {
        let (network, mut hosts, mut before) = calm(5, 0).await;
        for ends in [false, true] {
            let id = *before.node_id();
            let handed_over = async {
                assert!(group::hand_over(&before, &[1, 2, 3, 4, 5]).await);
                if ends {
                    cut_power(hosts.iter_mut().filter(|host| host.id == id), &network).await;
                }
                let next = leader(&network).unwrap();
                // The new leader accepts writes once a quorum has acknowledged it.
                while !write(&next, config(0, id).1).await {
                    Runtime::sleep(Duration::from_millis(1)).await;
                }
                next
            };
            let patience = Duration::from_millis(member::config().election_timeout_min);
            let next = Runtime::timeout(patience, handed_over).await.unwrap();
            assert_ne!(*next.node_id(), id);
            if !ends {
                group::remove(&next, id).await.unwrap();
            }
            before = next;
        }
    });
}

/// openraft keeps a removed leader in office briefly, and fails an assertion if that leader changes the membership.
#[test]
fn a_leader_that_is_out_of_the_group_changes_nothing() {
    Runtime::with_seed(1).block_on(async {
        let (_network, _hosts, first) = calm(3, 0).await;
        let itself = ChangeMembers::RemoveVoters([*first.node_id()].into());
        first.change_membership(itself, false).await.unwrap();
        assert!(first.is_leader());
        assert!(matches!(group::add_learner(&first, 4, String::new()).await, Err(Error::NotLeader)));
    });
}

/// A leader from an earlier release could leave a joint configuration behind if it crashed during a membership change.
#[test]
fn a_group_between_two_goes_on_as_the_later_one() {
    Runtime::with_seed(1).block_on(async {
        let (_network, _hosts, first) = calm(3, 0).await;
        let (own, other) = (*first.node_id(), *first.node_id() % 3 + 1);
        let group = first.metrics().borrow_watched().membership_config.clone();
        let members: BTreeMap<u64, Address> = group.nodes().map(|(id, address)| (*id, address.clone())).collect();
        let voters = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([own])];
        let between = Membership::new(voters, members).unwrap();
        first.append_membership(between, Payload::Blank, []).await.unwrap();
        let is_so = || first.voter_ids().eq(BTreeSet::from([own, other]));
        let promoted = async { while group::promote(&first, other).await.is_err() || !is_so() {} };
        Runtime::timeout(PATIENCE, promoted).await.unwrap();
    });
}

/// Sending the entry takes longer than the heartbeat timeout.
#[test]
fn a_large_entry_goes_over_a_slow_link() {
    Runtime::with_seed(1).block_on(async {
        let (network, _hosts, first) = calm(3, 0).await;
        // 40 Mbit/s.
        network.state().speed = 5_000;
        let (_, mut large) = config(0, 0);
        if let Command::CreateConfig { spec, .. } = &mut large {
            spec.data = vec![1; ConfigSpec::LIMIT];
        }
        assert!(write(&first, large).await);
    });
}

#[test]
fn a_raft_snapshot_may_take_long_but_not_stand_still() {
    Runtime::with_seed(1).block_on(async {
        let (taken, left) = watch::channel(40);
        let patience = Duration::from_secs(10);
        let all_taken = async {
            for _ in 0..40 {
                Runtime::sleep(patience / 2).await;
                taken.send_modify(|left| *left -= 1);
            }
        };
        tokio::select! {
            biased;
            () = stands_still(left.clone(), patience) => panic!("the transfer timed out although it was making progress"),
            () = all_taken => {}
        }
        taken.send_replace(1);
        Runtime::timeout(2 * patience, stands_still(left, patience)).await.expect("a stalled transfer should time out");
    });
}

/// An unreachable learner is not promoted, and a reachable voter is not removed if the quorum depends on it.
#[test]
fn no_change_of_members_costs_the_majority() {
    Runtime::with_seed(1).block_on(async {
        let (network, mut hosts, first) = calm(2, 1).await;
        let other = 3 - *first.node_id();
        cut_power(hosts.iter_mut().filter(|host| host.id == 3), &network).await;
        group::add_learner(&first, 3, String::new()).await.unwrap();
        assert!(matches!(group::promote(&first, 3).await, Err(Error::Unheard { manager: 3 })));
        hosts[2].start(&network).await;
        let promoted = async { while group::promote(&first, 3).await.is_err() {} };
        Runtime::timeout(PATIENCE, promoted).await.unwrap();
        cut_power(hosts.iter_mut().filter(|host| host.id == 3), &network).await;
        Runtime::sleep(Duration::from_secs(5)).await;
        assert!(matches!(group::remove(&first, other).await, Err(Error::Needed { .. })));
        for id in [3, other] {
            group::remove(&first, id).await.unwrap();
        }
        assert!(write(&first, config(0, 0).1).await);
    });
}

#[test]
fn one_seed_is_one_run() {
    assert_eq!(run(7), run(7));
}

/// Checks that the simulation is able to detect lost writes at all.
#[test]
fn a_log_that_acknowledges_before_it_has_written_is_noticed() {
    HASTY.set(true);
    assert!((0..2 * SEEDS).any(|seed| run(seed).is_err()));
}
