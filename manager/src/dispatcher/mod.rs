//! The dispatcher, which holds one session per agent. It sends assignments as diffs, and receives batched task statuses
//! and heartbeats. A node is marked down when it misses its heartbeat deadline, not when its stream breaks.
//!
//! - `session`: the lifecycle of one stream
//! - `sessions`: keeps one live session per node
//! - `reports`: batches all agents' task statuses into one log entry
//! - `progress`: tracks the acknowledgements that task shutdowns wait for
//! - `inbound`: validates and throttles messages from an agent

mod inbound;
mod progress;
mod reports;
mod session;
mod sessions;

use std::sync::Arc;

use api::dispatcher::dispatcher_server::Dispatcher;
use api::dispatcher::{AgentMessage, Piece};
use tonic::{Request, Response, Status, Streaming};

use crate::access::Caller;
use crate::leader::NodeWatch;
use crate::reach::{Pieces, Reach};
use crate::store::Store;
use crate::throttle::Throttle;
use progress::Progress;
use reports::Reports;
use session::ManagerStream;
use sessions::Sessions;

/// The gRPC service that implements the dispatcher API.
pub struct DispatcherApi {
    shared: Arc<Shared>,
}

/// State shared by all sessions.
struct Shared {
    store: Arc<Store>,
    nodes: Arc<NodeWatch>,
    sessions: Sessions,
    progress: Progress,
    reports: Reports,
    reach: Arc<Reach>,
    throttle: Throttle,
}

impl DispatcherApi {
    /// Creates the service. It reports heartbeats to `nodes` and registers connected agents with `reach`.
    pub(crate) fn new(store: Arc<Store>, nodes: Arc<NodeWatch>, reach: Arc<Reach>) -> Self {
        let reports = Reports::start(store.clone());
        let (sessions, progress) = (Sessions::default(), Progress::default());
        let shared =
            Arc::new(Shared { store, nodes, sessions, progress, reports, reach, throttle: Throttle::default() });
        let spreads = shared.clone();
        tokio::spawn(async move { spreads.sessions.spread_news(&spreads.store, &spreads.progress).await });
        Self { shared }
    }
}

#[tonic::async_trait]
impl Dispatcher for DispatcherApi {
    type SessionStream = ManagerStream;
    type CarryStream = Pieces;

    async fn session(&self, request: Request<Streaming<AgentMessage>>) -> Result<Response<ManagerStream>, Status> {
        let caller = request.extensions().get().copied().unwrap_or(Caller::Local);
        session::open(self.shared.clone(), caller, request.into_inner()).await.map(Response::new)
    }

    async fn carry(&self, request: Request<Streaming<Piece>>) -> Result<Response<Pieces>, Status> {
        let from = match request.extensions().get() {
            Some(Caller::Node { node, .. }) => Some(*node),
            _ => None,
        };
        let mut incoming = request.into_inner();
        let ticket = tokio::time::timeout(session::HELLO, incoming.message()).await;
        let ticket =
            ticket.map_err(|_| Status::deadline_exceeded("the agent did not send a tunnel ticket within 10 s"))??;
        let ticket =
            ticket.ok_or_else(|| Status::invalid_argument("the first message of a tunnel must be a ticket"))?;
        self.shared.reach.admit(from, &ticket.data, incoming).map(Response::new)
    }
}
