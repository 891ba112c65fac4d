//! The dispatcher, which holds one session per agent. It sends assignments as diffs, and receives batched task statuses
//! and heartbeats. A node is marked down when it misses its heartbeat deadline, not when its stream breaks.
//!
//! - `session`: the lifecycle of one stream
//! - `sessions`: keeps one live session per node
//! - `machines`: distinguishes a rebooted node from a clone
//! - `status_batcher`: batches all agents' task statuses into one log entry
//! - `canary`: stores the request counts of canary releases
//! - `registrar`: writes node descriptions that have changed
//! - `inbound`: validates and throttles messages from an agent

mod canary;
mod inbound;
mod machines;
mod registrar;
mod session;
mod sessions;
mod status_batcher;

use std::sync::Arc;

use api::dispatcher::dispatcher_server::Dispatcher;
use api::dispatcher::{AgentMessage, TunnelData};
use model::NodeRole;
use tonic::{Request, Response, Status, Streaming};

use super::throttle::Throttle;
use crate::leader::NodeMonitor;
use crate::leader::acks::AckTracker;
use crate::leader::node_proxy::{NodeProxy, TunnelStream};
use crate::raft::store::Store;
use crate::scheduling::timing::Timing;
use crate::users::authz::Caller;
use session::ManagerStream;
use sessions::Sessions;
use status_batcher::StatusBatcher;

/// The gRPC service that implements the dispatcher API.
pub struct DispatcherApi {
    shared: Arc<DispatcherState>,
}

/// State shared by all sessions.
struct DispatcherState {
    store: Arc<Store>,
    nodes: Arc<NodeMonitor>,
    sessions: Sessions,
    machines: machines::Machines,
    acks: Arc<AckTracker>,
    status_batcher: StatusBatcher,
    node_proxy: Arc<NodeProxy>,
    throttle: Throttle,
    registrar: registrar::Registrar,
    canaries: canary::CanaryReports,
}

impl DispatcherApi {
    /// Creates the service. It reports heartbeats to `nodes` and registers connected agents with `node_proxy`.
    pub(crate) fn new(
        store: Arc<Store>,
        nodes: Arc<NodeMonitor>,
        node_proxy: Arc<NodeProxy>,
        acks: Arc<AckTracker>,
    ) -> Self {
        let status_batcher = StatusBatcher::start(store.clone());
        let sessions = Sessions::default();
        let shared = Arc::new(DispatcherState {
            store,
            nodes,
            sessions,
            machines: machines::Machines::default(),
            acks,
            status_batcher,
            node_proxy,
            throttle: Throttle::default(),
            registrar: registrar::Registrar::default(),
            canaries: canary::CanaryReports::default(),
        });

        let notifier = shared.clone();
        tokio::spawn(async move { notifier.sessions.broadcast_changes(&notifier.store, &notifier.acks).await });
        Self { shared }
    }
}

#[tonic::async_trait]
impl Dispatcher for DispatcherApi {
    type SessionStream = ManagerStream;
    type TunnelStream = TunnelStream;

    async fn session(&self, request: Request<Streaming<AgentMessage>>) -> Result<Response<ManagerStream>, Status> {
        let caller = request.extensions().get().copied().unwrap_or(Caller::Local);
        if matches!(caller, Caller::Node { role: NodeRole::Worker, .. }) {
            api::reconnect::check(request.metadata(), Timing::of(&self.shared.store.snapshot()).reconnect_window)?;
        }
        session::open(self.shared.clone(), caller, request.into_inner()).await.map(Response::new)
    }

    async fn tunnel(&self, request: Request<Streaming<TunnelData>>) -> Result<Response<TunnelStream>, Status> {
        let from = match request.extensions().get() {
            Some(Caller::Node { node, .. }) => Some(*node),
            _ => None,
        };
        let mut incoming = request.into_inner();
        let ticket = tokio::time::timeout(session::HELLO_TIMEOUT, incoming.message()).await;
        let ticket =
            ticket.map_err(|_| Status::deadline_exceeded("the agent did not send a tunnel ticket within 10 s"))??;
        let ticket = ticket.ok_or_else(|| {
            Status::invalid_argument("protocol error: the first message of a tunnel must be a ticket")
        })?;
        self.shared.node_proxy.accept_tunnel(from, &ticket.data, incoming).map(Response::new)
    }
}
