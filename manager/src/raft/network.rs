//! Raft transport between managers: mutual TLS, with one connection per peer client that reconnects automatically.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use api::client::MESSAGE_MAX;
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
use super::append_stream::AppendStream;
use super::record;
use super::rpc_timeout::{append_timeout, coalesce_commits, wait_for_stall};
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
pub struct Network {
    /// This manager's Raft ID.
    pub id: u64,
    /// Connection settings shared by all peer clients.
    pub peers: PeerConfig,
    /// The addresses of the other managers.
    pub address_book: Arc<AddressBook>,
}

/// A Raft client for one other manager.
pub struct Peer {
    id: u64,
    target: u64,
    peers: PeerConfig,
    address_book: Arc<AddressBook>,
    /// The gRPC client and the address it is connected to.
    client: Option<(SocketAddr, RaftClient<Channel>)>,
    appends: AppendStream,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    /// openraft creates separate clients for entries, heartbeats and snapshots. Each client has a separate connection,
    /// so they do not block each other.
    async fn new_client(&mut self, target: u64, address: &Address) -> Peer {
        self.address_book.set_configured_address(target, &address.0);
        let peers = self.peers.clone();
        let address_book = self.address_book.clone();
        Peer { id: self.id, target, peers, address_book, client: None, appends: AppendStream::Closed }
    }
}

type RpcResult = Result<Response<RaftMessage>, Status>;

impl Peer {
    fn message(&self, body: &impl Message) -> RaftMessage {
        let address = self.peers.local_address.borrow().clone();
        let body = body.encode_to_vec();
        let level = self.address_book.level;
        RaftMessage { format: FORMAT, target: self.target, body, sender: self.id, address, level }
    }

    /// Returns a client for the peer's current address, reconnecting if the address has changed.
    fn client(&mut self) -> Option<RaftClient<Channel>> {
        let address = self.address_book.address(self.target)?;
        if self.client.as_ref().is_none_or(|(at, _)| *at != address) {
            let client = RaftClient::new(api::remote::raft_channel(address, self.peers.tls()));
            let client = client.max_decoding_message_size(MESSAGE_MAX).max_encoding_message_size(MESSAGE_MAX);
            (self.client, self.appends) = (Some((address, client)), AppendStream::Closed);
        }
        self.client.as_ref().map(|(_, client)| client.clone())
    }

    async fn call<'a, A: Message + Default, F: Future<Output = RpcResult>>(
        &'a mut self,
        action: RPCTypes,
        timeout: Duration,
        call: impl FnOnce(RaftClient<Channel>, &'a mut AppendStream) -> F,
    ) -> Result<A, RPCError<Types>> {
        let client = self.client().ok_or_else(|| Unreachable::from_string("peer address is unknown"))?;
        let address = || self.address_book.address(self.target).map(|address| address.to_string());
        let record_failure = |reason: &str| {
            if self.address_book.record_failure(self.target) {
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
                return Err(Timeout { action, id: self.id, target: self.target, timeout }.into());
            }
        };
        if self.address_book.record_response(self.target) {
            tracing::info!(address = address(), "another manager is reachable again");
        }

        self.address_book.set_level(self.target, response.level);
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
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let is_heartbeat = request.entries.is_empty();
        let range = AppendRange::of(&request);
        let message = self.message(&AppendMessage::from(request));
        let timeout = if is_heartbeat { option.soft_ttl() } else { append_timeout(message.body.len()) };
        let call = |client, appends| AppendStream::send(appends, client, message).map_ok(Response::new);
        let response: AppendResponse = self.call(RPCTypes::AppendEntries, timeout, call).await?;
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
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let message = self.message(&VoteMessage::from(request));
        let call = |mut client: RaftClient<Channel>, _| async move { client.vote(message).await };
        let response: VoteResponseMessage = self.call(RPCTypes::Vote, option.soft_ttl(), call).await?;
        response.try_into().map_err(network_error)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let message = self.message(&VoteMessage::from(request));
        let call = |mut client: RaftClient<Channel>, _| async move { client.pre_vote(message).await };
        let response: VoteResponseMessage = self.call(RPCTypes::Vote, option.soft_ttl(), call).await?;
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
        let sent = self.call::<SnapshotResponseMessage, _>(RPCTypes::InstallSnapshot, Duration::MAX, call);
        tokio::select! {
            response = sent => match response {
                Ok(response) => response.try_into().map_err(|flaw: crate::error::DecryptError| unreachable(flaw.to_string())),
                Err(error) => Err(unreachable(error.to_string())),
            },
            () = wait_for_stall(remaining, option.hard_ttl()) => Err(unreachable("raft snapshot transfer stalled".into())),
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<Result<(), TransferLeaderError<Types>>, RPCError<Types>> {
        let message = self.message(&TransferMessage::from(request));
        let call = |mut client: RaftClient<Channel>, _| async move { client.transfer_leader(message).await };
        self.call::<SnapshotResponseMessage, _>(RPCTypes::TransferLeader, option.soft_ttl(), call).await.map(|_| Ok(()))
    }
}
