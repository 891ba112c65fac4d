//! gRPC handlers for Raft requests from other managers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::swarm::RaftMessage;
use api::swarm::raft_server::Raft as RaftApi;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use openraft::async_runtime::{Instant as _, WatchReceiver};
use openraft::raft::AppendError;
use openraft::type_config::alias::SnapshotOf;
use parking_lot::Mutex;
use prost::Message;
use tonic::{Request, Response, Status, Streaming};

use super::address_book::AddressBook;
use super::outage::OutageTracker;
use super::round_trip::RoundTrip;
use super::snapshot::{SnapshotFile, SnapshotStore};
use super::types::Types;
use super::wire::{
    AppendMessage, AppendRange, AppendResponse, FORMAT, SnapshotMessage, SnapshotResponseMessage, TransferMessage,
    VoteMessage, VoteResponseMessage, check_format,
};
use super::{OpenRaft, record};

/// Maximum size in bytes of a snapshot accepted from another manager.
const MAX_SNAPSHOT_BYTES: u64 = 8 << 30;
/// How long a manager rejects vote requests after startup. The delay covers several heartbeat round trips, and outlasts
/// the time for which a leader trusts an acknowledgement sent before the restart.
const STARTUP_VOTE_DELAY: Duration = Duration::from_millis(1_500);

/// The Raft gRPC service that other managers call.
#[derive(Clone)]
pub struct PeerApi {
    raft: OpenRaft,
    address_book: Arc<AddressBook>,
    started: Instant,
    snapshots: Arc<SnapshotStore>,
    outages: Arc<Mutex<OutageTracker>>,
    /// The time until which this follower supports its leader by refusing pre-votes.
    follows_until: Arc<Mutex<Instant>>,
}

fn invalid(error: impl ToString) -> Status {
    Status::invalid_argument(error.to_string())
}

fn unavailable(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

impl PeerApi {
    /// Creates the service for the local Raft node.
    pub fn new(
        raft: OpenRaft,
        address_book: Arc<AddressBook>,
        snapshots: Arc<SnapshotStore>,
        outages: Arc<Mutex<OutageTracker>>,
    ) -> Self {
        let started = Instant::now();
        Self { raft, address_book, started, snapshots, outages, follows_until: Arc::new(Mutex::new(started)) }
    }

    /// Validates a message's format and target Raft ID, and returns the message body. The target can be wrong if this
    /// manager's address previously belonged to another manager.
    fn body(&self, message: RaftMessage) -> Result<Vec<u8>, Status> {
        let RaftMessage { format, target, body, sender, address, level: _, round_trip_ms: _ } = message;
        check_format(format).map_err(|error| Status::failed_precondition(error.to_string()))?;
        if target != *self.raft.node_id() {
            return Err(Status::not_found(format!("this node is not manager {target:x}")));
        }
        self.address_book.update_address(sender, &address);
        Ok(body)
    }

    /// Rejects vote requests just after startup, so that a live leader can first bring this manager up to date. A
    /// manager restored from an older disk may have lost entries that it acknowledged, and could otherwise vote for a
    /// candidate that lacks those entries.
    fn check_can_vote(&self) -> Result<(), Status> {
        match self.started.elapsed() < STARTUP_VOTE_DELAY {
            true => Err(Status::unavailable("this manager has just started, and does not vote yet")),
            false => Ok(()),
        }
    }

    /// Rejects pre-votes while the silence between the leader and its followers may only be a few lost packets.
    fn check_leader_is_silent(&self) -> Result<(), Status> {
        let is_following = Instant::now() < *self.follows_until.lock();

        let slowest = self.raft.voter_ids().map(|id| self.address_book.round_trip(id)).max().unwrap_or_default();
        let acknowledged = self.raft.metrics().borrow_watched().last_quorum_acked;
        let is_leading = acknowledged.is_some_and(|at| at.elapsed() < slowest.leader_grace());

        if is_following || is_leading {
            return Err(Status::unavailable("this manager had contact with a leader too recently to vote"));
        }
        Ok(())
    }

    fn decode_request<M: Message + Default>(&self, request: Request<RaftMessage>) -> Result<M, Status> {
        record::decode(&self.body(request.into_inner())?).map_err(invalid)
    }

    fn respond(&self, message: &impl Message) -> Result<Response<RaftMessage>, Status> {
        let target = *self.raft.node_id();
        let body = message.encode_to_vec();
        let level = self.address_book.level;
        Ok(Response::new(RaftMessage { format: FORMAT, target, body, level, ..RaftMessage::default() }))
    }
}

#[tonic::async_trait]
impl RaftApi for PeerApi {
    type AppendStreamStream = BoxStream<'static, Result<RaftMessage, Status>>;

    async fn append(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        let round_trip = RoundTrip::from_millis(request.get_ref().round_trip_ms);
        let message: AppendMessage = self.decode_request(request)?;
        let request = message.try_into().map_err(invalid)?;
        let sent = AppendRange::of(&request);

        let result = self.raft.append_entries(request).await.map_err(unavailable)?;
        if !matches!(result, Err(AppendError::HigherVote(_))) {
            let now = Instant::now();
            self.outages.lock().follow(now);
            *self.follows_until.lock() = now + round_trip.leader_grace();
        }
        self.respond(&AppendResponse::new(result, sent))
    }

    async fn append_stream(
        &self,
        request: Request<Streaming<RaftMessage>>,
    ) -> Result<Response<Self::AppendStreamStream>, Status> {
        let this = self.clone();
        let handle = move |message| {
            let this = this.clone();
            async move { this.append(Request::new(message)).await.map(Response::into_inner) }
        };
        Ok(Response::new(request.into_inner().and_then(handle).boxed()))
    }

    async fn vote(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        let message: VoteMessage = self.decode_request(request)?;
        self.check_can_vote()?;
        let response = self.raft.vote(message.try_into().map_err(invalid)?).await.map_err(unavailable)?;
        self.respond(&VoteResponseMessage::from(response))
    }

    async fn pre_vote(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        let body = self.body(request.into_inner())?;
        // Without a body, the sender only asks whether its target is at this address.
        if body.is_empty() {
            return self.respond(&());
        }

        let message: VoteMessage = record::decode(&body).map_err(invalid)?;
        self.check_can_vote()?;
        self.check_leader_is_silent()?;
        let response = self.raft.pre_vote(message.try_into().map_err(invalid)?).await.map_err(unavailable)?;
        self.respond(&VoteResponseMessage::from(response))
    }

    async fn transfer_leader(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        let message: TransferMessage = self.decode_request(request)?;
        let result =
            self.raft.handle_transfer_leader(message.try_into().map_err(invalid)?).await.map_err(unavailable)?;
        result.map_err(|error| Status::failed_precondition(error.to_string()))?;
        self.respond(&SnapshotResponseMessage::default())
    }

    async fn snapshot(&self, request: Request<Streaming<RaftMessage>>) -> Result<Response<RaftMessage>, Status> {
        let mut stream = request.into_inner();
        let head =
            stream.message().await?.ok_or_else(|| invalid("invalid snapshot stream: raft snapshot has no header"))?;
        let head: SnapshotMessage = record::decode(&self.body(head)?).map_err(invalid)?;
        let length = head.length;
        if length > MAX_SNAPSHOT_BYTES {
            return Err(invalid(format!("raft snapshot is too large: {length} bytes")));
        }

        let (vote, meta) = head.into_parts().map_err(invalid)?;
        let mut state = Vec::new();
        while let Some(chunk) = stream.message().await? {
            state.extend(self.body(chunk)?);
            if state.len() as u64 > length {
                return Err(invalid("raft snapshot is longer than its declared length"));
            }
        }

        if state.len() as u64 != length {
            return Err(invalid("raft snapshot is truncated"));
        }

        let snapshots = self.snapshots.clone();
        let snapshot_meta = meta.clone();
        let received = tokio::task::spawn_blocking(move || snapshots.receive(&snapshot_meta, &state)).await;
        let snapshot = received.map_err(unavailable)?.map_err(|error| Status::resource_exhausted(error.to_string()))?;
        let snapshot = SnapshotOf::<Types, SnapshotFile> { meta, snapshot };
        let response = self.raft.install_full_snapshot(vote, snapshot).await.map_err(unavailable)?;
        self.respond(&SnapshotResponseMessage::from(response))
    }
}
