//! Raft transport between managers: gRPC over mutual TLS.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::remote::ClientConfig;
use api::swarm::RaftMessage;
use api::swarm::raft_client::RaftClient;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, TryFutureExt};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderError, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use prost::Message;
use tokio::sync::watch;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::address_book::AddressBook;
use super::append_stream::{AppendStream, MAX_STREAMED_LEN};
use super::connections::Connections;
use super::record;
use super::rpc_timeout::{HEARTBEAT_TIMEOUT, VOTE_TIMEOUT, append_timeout, coalesce_commits, wait_for_stall};
use super::snapshot::{CHUNK_SIZE, SnapshotFile};
use super::types::{Address, Types, Vote};
use super::wire::{
    AppendMessage, AppendRange, AppendResponse, FORMAT, SnapshotMessage, SnapshotResponseMessage, TransferMessage,
    VoteMessage, VoteResponseMessage,
};

/// Settings for connecting to other managers. The TLS configuration is `None` on a standalone manager.
#[derive(Debug, Clone)]
pub struct PeerConfig {
    tls: watch::Receiver<Option<Arc<ClientConfig>>>,
    local_address: watch::Receiver<String>,
    level: u32,
    may_switch: watch::Receiver<bool>,
}

impl PeerConfig {
    /// Creates the settings. `tls` tracks the TLS configuration, and `local_address` tracks the `ADDRESS:PORT` that
    /// this manager listens on or will listen on. `level` is this manager's feature level, at most
    /// [`api::feature_level::LEVEL`].
    pub fn new(
        tls: watch::Receiver<Option<Arc<ClientConfig>>>,
        local_address: watch::Receiver<String>,
        level: u32,
    ) -> Self {
        // This build cannot write the commands of an earlier level, so leaders must not count on it for that.
        let level = if level < api::feature_level::FIRST_LEVEL { 0 } else { level };
        Self { tls, local_address, level, may_switch: watch::channel(true).1 }
    }

    /// Keeps a log of format 1 in that format, and so read-only, while `may_switch` is false.
    pub fn with_switch(self, may_switch: watch::Receiver<bool>) -> Self {
        Self { may_switch, ..self }
    }

    /// Returns whether this manager may end a log of format 1.
    pub fn may_switch(&self) -> bool {
        self.level >= api::feature_level::FIRST_LEVEL && *self.may_switch.borrow()
    }

    /// Returns the settings for a standalone manager.
    pub fn standalone() -> Self {
        Self::new(watch::channel(None).1, watch::channel(String::new()).1, api::feature_level::LEVEL)
    }

    /// Returns this manager's feature level.
    pub fn level(&self) -> u32 {
        self.level
    }

    /// Returns a watch of the TLS client configuration.
    pub fn tls(&self) -> watch::Receiver<Option<Arc<ClientConfig>>> {
        self.tls.clone()
    }
}

/// The factory that openraft uses to create a client for each peer.
#[derive(Clone)]
pub struct Network {
    /// This manager's Raft ID.
    id: u64,
    peers: PeerConfig,
    address_book: Arc<AddressBook>,
    connections: Arc<Connections>,
}

impl Network {
    /// Creates the network of the manager with the Raft ID `id`.
    pub fn new(id: u64, peers: PeerConfig, address_book: Arc<AddressBook>) -> Self {
        let connections = Arc::new(Connections::new(peers.tls()));
        Self { id, peers, address_book, connections }
    }

    /// Returns this manager's Raft ID.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Records `address` for the manager `target` if that manager responds there. It learns this one's address too.
    pub async fn locate(&self, target: u64, address: SocketAddr) {
        let mut client = self.connections.dedicated(address);
        let probe = client.pre_vote(self.message(target, &()));

        if let Ok(Ok(_)) = tokio::time::timeout(VOTE_TIMEOUT, probe).await {
            self.address_book.update_address(target, &address.to_string());
        }
    }

    fn message(&self, target: u64, body: &impl Message) -> RaftMessage {
        RaftMessage {
            format: FORMAT,
            target,
            body: body.encode_to_vec(),
            sender: self.id,
            address: self.peers.local_address.borrow().clone(),
            level: self.address_book.level,
            round_trip_ms: self.address_book.round_trip(target).as_millis(),
        }
    }
}

/// A Raft client for one other manager. openraft creates separate ones for entries, heartbeats, snapshots and each
/// vote.
pub struct Peer {
    network: Network,
    target: u64,
    /// The address that `dedicated` and `appends` lead to.
    address: Option<SocketAddr>,
    dedicated: Option<RaftClient<Channel>>,
    appends: AppendStream,
}

/// The connection that a request uses.
#[derive(Clone, Copy)]
enum Lane {
    Shared,
    /// The client's own connection, on which a large request cannot delay heartbeats.
    Dedicated,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, address: &Address) -> Peer {
        self.address_book.set_configured_address(target, &address.0);
        Peer { network: self.clone(), target, address: None, dedicated: None, appends: AppendStream::Closed }
    }
}

type RpcResult = Result<Response<RaftMessage>, Status>;

impl Peer {
    fn message(&self, body: &impl Message) -> RaftMessage {
        self.network.message(self.target, body)
    }

    /// Returns a client for the peer's current address, reconnecting if the address has changed.
    fn client(&mut self, lane: Lane) -> Option<RaftClient<Channel>> {
        let address = self.network.address_book.address(self.target)?;
        if self.address.replace(address) != Some(address) {
            self.dedicated = None;
            self.appends = AppendStream::Closed;
        }

        let connections = &self.network.connections;
        Some(match lane {
            Lane::Shared => connections.shared(address),
            Lane::Dedicated => self.dedicated.get_or_insert_with(|| connections.dedicated(address)).clone(),
        })
    }

    async fn call<'a, A: Message + Default, F: Future<Output = RpcResult>>(
        &'a mut self,
        action: RPCTypes,
        lane: Lane,
        timeout: Duration,
        call: impl FnOnce(RaftClient<Channel>, &'a mut AppendStream) -> F,
    ) -> Result<A, RPCError<Types>> {
        let client = self.client(lane).ok_or_else(|| Unreachable::from_string("peer address is unknown"))?;
        let address_book = &self.network.address_book;
        let address = || address_book.address(self.target).map(|address| address.to_string());
        let record_failure = |reason: &str| {
            if address_book.record_failure(self.target) {
                tracing::warn!(address = address(), reason, "another manager is unreachable; see `orca node ls`");
            }
        };

        let response = match tokio::time::timeout(timeout, call(client, &mut self.appends)).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) if status.code() == Code::Unavailable => {
                record_failure(status.message());
                return Err(Unreachable::from_string(status.message()).into());
            }
            Ok(Err(status)) => {
                tracing::warn!(
                    manager = format!("{:x}", self.target),
                    reason = status.message(),
                    "raft request rejected by another manager"
                );
                return Err(Unreachable::from_string(status.message()).into());
            }
            Err(_) => {
                record_failure("the request timed out");
                return Err(Timeout { action, id: self.network.id, target: self.target, timeout }.into());
            }
        };
        if address_book.record_response(self.target) {
            tracing::info!(address = address(), "another manager is reachable again");
        }

        address_book.set_level(self.target, response.level);
        record::decode(&response.body).map_err(network_error)
    }
}

fn network_error(error: impl ToString) -> RPCError<Types> {
    NetworkError::from_string(error).into()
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
        let message = self.message(&AppendMessage::from(request));
        let bytes = message.body.len();
        let timeout = if is_heartbeat { HEARTBEAT_TIMEOUT } else { append_timeout(bytes) };
        let lane = if bytes > MAX_STREAMED_LEN { Lane::Dedicated } else { Lane::Shared };

        let sent_at = Instant::now();
        let call = |client, appends| AppendStream::send(appends, client, message).map_ok(Response::new);
        let response: AppendResponse = self.call(RPCTypes::AppendEntries, lane, timeout, call).await?;
        if is_heartbeat {
            self.network.address_book.record_round_trip(self.target, sent_at.elapsed());
        }

        response.into_result(range).map_err(network_error)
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
        let message = self.message(&VoteMessage::from(request));
        let call = |mut client: RaftClient<Channel>, _| async move { client.vote(message).await };
        let response: VoteResponseMessage = self.call(RPCTypes::Vote, Lane::Shared, VOTE_TIMEOUT, call).await?;
        response.try_into().map_err(network_error)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let message = self.message(&VoteMessage::from(request));
        let call = |mut client: RaftClient<Channel>, _| async move { client.pre_vote(message).await };
        let response: VoteResponseMessage = self.call(RPCTypes::Vote, Lane::Shared, VOTE_TIMEOUT, call).await?;
        response.try_into().map_err(network_error)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<Types, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let unreachable = |reason: String| StreamingError::Unreachable(Unreachable::from_string(reason));
        let file = snapshot.snapshot;
        let state = tokio::task::spawn_blocking(move || file.read()).await;
        let state = state.map_err(|error| unreachable(error.to_string()))?.map_err(|e| unreachable(e.to_string()))?;
        let head = self.message(&SnapshotMessage::new(&vote, &snapshot.meta, state.len() as u64));
        let target = self.target;
        let chunk = move |body: Vec<u8>| RaftMessage { format: FORMAT, target, body, ..RaftMessage::default() };
        let count = state.len().div_ceil(CHUNK_SIZE);
        let chunks = (0..count)
            .map(move |index| chunk(state[index * CHUNK_SIZE..state.len().min((index + 1) * CHUNK_SIZE)].to_vec()));
        let (progress, remaining) = watch::channel(count + 1);
        let messages =
            std::iter::once(head).chain(chunks).inspect(move |_| progress.send_modify(|remaining| *remaining -= 1));
        let stream = futures::stream::iter(messages);
        let call = |mut client: RaftClient<Channel>, _| async move { client.snapshot(stream).await };

        // No overall timeout: the transfer is aborted only if it stalls.
        let sent =
            self.call::<SnapshotResponseMessage, _>(RPCTypes::InstallSnapshot, Lane::Dedicated, Duration::MAX, call);
        tokio::select! {
            response = sent => match response {
                Ok(response) => response.try_into().map_err(|flaw: crate::DecryptError| unreachable(flaw.to_string())),
                Err(error) => Err(unreachable(error.to_string())),
            },
            () = wait_for_stall(remaining, option.hard_ttl()) => Err(unreachable("raft snapshot transfer stalled".into())),
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Result<Result<(), TransferLeaderError<Types>>, RPCError<Types>> {
        let message = self.message(&TransferMessage::from(request));
        let call = |mut client: RaftClient<Channel>, _| async move { client.transfer_leader(message).await };
        let sent = self.call::<SnapshotResponseMessage, _>(RPCTypes::TransferLeader, Lane::Shared, VOTE_TIMEOUT, call);
        sent.await.map(|_| Ok(()))
    }
}
