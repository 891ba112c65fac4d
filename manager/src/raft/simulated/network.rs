//! Simulated network between Raft members. Messages use the real wire encoding and can be delayed, dropped or blocked
//! by a partition.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures::Stream;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use openraft::async_runtime::AsyncRuntime;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderError, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use prost::Message;
use testkit::Random;

use super::rpc_timeout::{HEARTBEAT_TIMEOUT, VOTE_TIMEOUT, append_timeout, coalesce_commits};
use super::runtime::Runtime;
use super::snapshot::{SnapshotFile, SnapshotStore};
use super::test_consensus::Proposer;
use super::types::{Address, Types, Vote};
use super::wire::{
    AppendMessage, AppendRange, AppendResponse, SnapshotMessage, SnapshotResponseMessage, TransferMessage, VoteMessage,
    VoteResponseMessage,
};
use super::{OpenRaft, record};
use crate::state::DecryptError;

/// The state of the simulated network: running members, partitions and fault settings.
pub struct NetworkState {
    pub members: BTreeMap<u64, Member>,
    /// Blocked links, as `(from, to)` pairs.
    pub blocked: BTreeSet<(u64, u64)>,
    pub random: Random,
    /// Probability that a message is dropped, in percent.
    pub loss_percent: u64,
    /// Probability that a message gets a long delay, in percent.
    pub slow_percent: u64,
    /// Link bandwidth for entries, in bytes per millisecond. 0 means unlimited.
    pub bytes_per_ms: usize,
    /// Whether the clients have stopped writing.
    pub writes_stopped: bool,
    /// Whether fault injection has ended.
    pub is_healed: bool,
    /// Number of acknowledged membership changes.
    pub membership_changes: u64,
}

/// A running member of the simulated group.
#[derive(Clone)]
pub struct Member {
    pub raft: OpenRaft,
    pub proposer: Arc<Proposer>,
    pub snapshots: Arc<SnapshotStore>,
}

/// A handle to the simulated network. Clones refer to the same network.
#[derive(Clone)]
pub struct Network(Arc<Mutex<NetworkState>>);

impl Network {
    pub fn new(seed: u64) -> Self {
        let members = BTreeMap::new();
        let blocked = BTreeSet::new();
        let random = Random::new(seed);
        let loss_percent = 2;
        let slow_percent = 3;
        let bytes_per_ms = 0;
        let writes_stopped = false;
        let is_healed = false;
        let membership_changes = 0;

        Self(Arc::new(Mutex::new(NetworkState {
            members,
            blocked,
            random,
            loss_percent,
            slow_percent,
            bytes_per_ms,
            writes_stopped,
            is_healed,
            membership_changes,
        })))
    }

    pub fn state(&self) -> MutexGuard<'_, NetworkState> {
        self.0.lock().unwrap()
    }

    /// Simulates the one-way delivery of a message. Returns `None` if the message is dropped.
    async fn deliver(&self, from: u64, to: u64) -> Option<()> {
        let (delay, lost) = {
            let mut state = self.state();
            let lost = state.loss_percent;
            let slow = state.slow_percent;
            let longest = if state.random.chance(slow) { 700 } else { 4 };
            (state.random.millis(0, longest), state.random.chance(lost))
        };
        Runtime::sleep(delay).await;
        (!lost && !self.state().blocked.contains(&(from, to))).then_some(())
    }
}

/// The factory that creates one member's clients for its peers.
pub struct Connector {
    pub id: u64,
    pub network: Network,
}

impl RaftNetworkFactory<Types> for Connector {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _: &Address) -> Peer {
        Peer { id: self.id, target, network: self.network.clone() }
    }
}

pub struct Peer {
    id: u64,
    target: u64,
    network: Network,
}

fn unreachable(reason: impl ToString) -> RPCError<Types> {
    Unreachable::from_string(reason).into()
}

/// Encodes and decodes `message`, returning the value that the receiver would see.
fn round_trip<M: Message + Default, T: TryFrom<M, Error = DecryptError>>(message: M) -> T {
    record::decode::<M>(&message.encode_to_vec()).unwrap().try_into().unwrap()
}

impl Peer {
    /// Sends a request to the peer. The request is still delivered if the caller stops waiting for the response.
    async fn call<A: Send + 'static, F: Future<Output = Option<A>> + Send + 'static>(
        &self,
        timeout: Duration,
        answer: impl FnOnce(Member) -> F + Send + 'static,
    ) -> Result<A, RPCError<Types>> {
        let network = self.network.clone();
        let id = self.id;
        let target = self.target;
        let exchange = async move {
            network.deliver(id, target).await?;
            let member = network.state().members.get(&target).cloned()?;
            let answer = answer(member).await?;
            network.deliver(target, id).await?;
            Some(answer)
        };

        match Runtime::timeout(timeout, Runtime::spawn(exchange)).await {
            Ok(Ok(Some(answer))) => Ok(answer),
            _ => Err(unreachable("no response")),
        }
    }
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let is_heartbeat = request.entries.is_empty();
        let range = AppendRange::of(&request);
        let message = AppendMessage::from(request);
        let bytes = message.encoded_len();
        let timeout = if is_heartbeat { HEARTBEAT_TIMEOUT } else { append_timeout(bytes) };

        // A request that times out while being sent never arrives.
        let speed = self.network.state().bytes_per_ms;
        if let Some(millis) = bytes.checked_div(speed) {
            let sent = Runtime::timeout(timeout, Runtime::sleep(Duration::from_millis(millis as u64))).await;
            sent.map_err(|_| unreachable("request timed out"))?;
        }

        let request: AppendEntriesRequest<Types> = round_trip(message);
        let answer = |member: Member| async move { member.raft.append_entries(request).await.ok() };
        self.call(timeout, answer).await.map(|answer| AppendResponse::new(answer, range).into_result(range).unwrap())
    }

    fn stream_append<'s, S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>, RPCError<Types>>> {
        stream_append_sequential(self, coalesce_commits(requests), option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let request: VoteRequest<Types> = round_trip(VoteMessage::from(request));
        let answer = |member: Member| async move { member.raft.vote(request).await.ok() };
        self.call(VOTE_TIMEOUT, answer).await.map(|answer| round_trip(VoteResponseMessage::from(answer)))
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let request: VoteRequest<Types> = round_trip(VoteMessage::from(request));
        let answer = |member: Member| async move { member.raft.pre_vote(request).await.ok() };
        self.call(VOTE_TIMEOUT, answer).await.map(|answer| round_trip(VoteResponseMessage::from(answer)))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<Types, SnapshotFile>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let state = snapshot.snapshot.read().unwrap();
        let head = SnapshotMessage::new(&vote, &snapshot.meta, state.len() as u64);
        let answer = |member: Member| async move {
            let (vote, meta) = head.into_parts().unwrap();
            let snapshot = member.snapshots.receive(&meta, &state).unwrap();
            member.raft.install_full_snapshot(vote, SnapshotOf::<Types, SnapshotFile> { meta, snapshot }).await.ok()
        };
        let answered = self.call(option.hard_ttl(), answer).await;
        let lost = |_| StreamingError::Unreachable(Unreachable::from_string("no response"));
        answered.map(|answer| round_trip(SnapshotResponseMessage::from(answer))).map_err(lost)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Result<Result<(), TransferLeaderError<Types>>, RPCError<Types>> {
        let request: TransferLeaderRequest<Types> = round_trip(TransferMessage::from(request));
        let answer = |member: Member| async move { member.raft.handle_transfer_leader(request).await.ok() };
        self.call(VOTE_TIMEOUT, answer).await
    }
}
