//! Proxies gRPC calls from the leader to nodes. Managers cannot dial nodes, so a node opens a reverse tunnel when the
//! leader requests one over its session.

mod body;
mod permits;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::convert::Infallible;
use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use api::client::Transport;
use api::dispatcher::manager_message::Message as ToAgent;
use api::dispatcher::{DialRequest, ManagerMessage, TunnelData};
use api::tunnel::{self, QUEUED_CHUNKS, TICKET_LEN, WINDOW};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use http::{HeaderName, HeaderValue, Request, Response};
use model::{NodeId, NodeState};
use parking_lot::Mutex;
use ring::rand::{SecureRandom, SystemRandom};
use tokio::io::DuplexStream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::transport::Channel;
use tonic::{Status, Streaming};
use tower::util::BoxCloneSyncService;
use tower_service::Service;

use self::permits::{Permit, Permits, TunnelKey};
use crate::raft::store::Store;
use crate::users::deployer::Scope;

pub use body::until;

/// The header that identifies the target node of a proxied call.
pub const NODE_HEADER: HeaderName = HeaderName::from_static(tunnel::NODE_HEADER);

/// The RPCs that share tunnels, because one command makes many calls: one for each task's log, or for each forwarded
/// connection.
const SHARING_RPCS: [&str; 2] = ["/orca.node.v1.Node/LogsBatched", "/orca.node.v1.Node/PortForward"];
/// The maximum number of calls that share one tunnel.
const MAX_CALLS_PER_TUNNEL: u32 = 16;
/// Flow-control window in bytes of each call on a shared tunnel, so that a slow reader does not block the others.
const SHARED_STREAM_WINDOW: u32 = WINDOW / 8;
/// Maximum time for a node to open a requested tunnel.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);

type Ticket = [u8; TICKET_LEN];
type Session = mpsc::Sender<Result<ManagerMessage, Status>>;

/// The manager-to-agent stream of a tunnel.
pub type TunnelStream = ReceiverStream<Result<TunnelData, Status>>;

/// Proxies calls to the nodes that have a session with this manager.
pub struct NodeProxy {
    store: Arc<Store>,
    next_registration: AtomicU64,
    /// The registration number and session of each node.
    sessions: watch::Sender<BTreeMap<NodeId, (u64, Session)>>,
    pending: Mutex<BTreeMap<Ticket, PendingDial>>,
    permits: Mutex<Permits>,
    /// The tunnels that the [`SHARING_RPCS`] share.
    shared_tunnels: Mutex<BTreeMap<TunnelKey, Vec<Weak<Tunnel>>>>,
}

/// A reverse tunnel to a node, opened lazily by the first call.
struct Tunnel {
    opened: Shared<BoxFuture<'static, Result<OpenTunnel, Status>>>,
    _permit: Permit,
}

#[derive(Clone)]
struct OpenTunnel {
    channel: Channel,
    /// A weak reference that can be upgraded only while the tunnel is open.
    alive: Weak<()>,
}

impl Tunnel {
    fn has_capacity(self: &Arc<Self>) -> bool {
        let is_good = |opened: &Result<OpenTunnel, Status>| opened.as_ref().is_ok_and(|it| it.alive.strong_count() > 0);
        // The count already includes the caller's reference.
        Arc::strong_count(self) <= MAX_CALLS_PER_TUNNEL as usize && self.opened.peek().is_none_or(is_good)
    }
}

/// A call that is waiting for a node to open a tunnel.
struct PendingDial {
    node: NodeId,
    sender: oneshot::Sender<(DuplexStream, Weak<()>)>,
}

/// A guard that keeps a node's session registered with the proxy until it is dropped.
pub struct Registration {
    proxy: Arc<NodeProxy>,
    node: NodeId,
    number: u64,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.proxy.sessions.send_if_modified(|sessions| {
            let own = sessions.get(&self.node).is_some_and(|(number, _)| *number == self.number);
            own && sessions.remove(&self.node).is_some()
        });
    }
}

/// A guard that invalidates a tunnel ticket when the caller stops waiting.
struct TicketGuard<'a> {
    proxy: &'a NodeProxy,
    ticket: Ticket,
}

impl Drop for TicketGuard<'_> {
    fn drop(&mut self) {
        self.proxy.pending.lock().remove(&self.ticket);
    }
}

impl NodeProxy {
    /// Creates a proxy with no registered nodes.
    pub fn new(store: Arc<Store>) -> Self {
        Self {
            store,
            next_registration: AtomicU64::default(),
            sessions: watch::Sender::new(BTreeMap::new()),
            pending: Mutex::default(),
            permits: Mutex::default(),
            shared_tunnels: Mutex::default(),
        }
    }

    /// Registers a node's new session, replacing any earlier one.
    pub fn register(self: &Arc<Self>, node: NodeId, session: Session) -> Registration {
        let number = self.next_registration.fetch_add(1, Ordering::Relaxed);
        self.sessions.send_modify(|sessions| drop(sessions.insert(node, (number, session))));
        Registration { proxy: self.clone(), node, number }
    }

    /// Forwards a request to `node` and returns its response.
    ///
    /// # Errors
    /// Fails if the node is unreachable or a tunnel limit is exceeded. Fails immediately if the node is known to be
    /// down.
    pub async fn call(self: &Arc<Self>, node: NodeId, mut request: Request<Body>) -> Result<Response<Body>, Status> {
        let name = self.name_of(node)?;
        request.headers_mut().remove(NODE_HEADER);
        api::scope::add_header(&mut request)?;
        let key = TunnelKey { node, is_restricted: request.extensions().get::<Scope>().is_some() };
        let tunnel = self.get_or_create_tunnel(key, &name, SHARING_RPCS.contains(&request.uri().path()))?;
        let broken = |reason: String| Status::aborted(format!("lost connection to node {name}: {reason}"));
        let mut channel = tunnel.opened.clone().await?.channel;
        std::future::poll_fn(|cx| channel.poll_ready(cx)).await.map_err(|error| broken(api::root_cause(&error)))?;

        let response = channel.call(request).await.map_err(|error| broken(api::root_cause(&error)))?;
        let name_header = HeaderValue::from_str(&name).ok();
        let mut response = response.map(|inner| body::guarded(inner, format!("node {name}"), Some((channel, tunnel))));
        if let Some(name_header) = name_header {
            response.headers_mut().insert(NODE_HEADER, name_header);
        }
        Ok(response)
    }

    /// Returns a channel for the leader's own calls to `node`. With a `scope`, they have the rights of such a deployer.
    pub fn transport(self: &Arc<Self>, node: NodeId, scope: Option<Scope>) -> Transport {
        let proxy = self.clone();
        let service = tower::service_fn(move |mut request: Request<Body>| {
            let proxy = proxy.clone();
            if let Some(scope) = &scope {
                request.extensions_mut().insert(scope.clone());
            }
            async move { Ok::<_, Infallible>(proxy.call(node, request).await.unwrap_or_else(Status::into_http)) }
        });
        Transport::InProcess(BoxCloneSyncService::new(service))
    }

    fn name_of(&self, node: NodeId) -> Result<String, Status> {
        let state = self.store.snapshot();
        let known = state.nodes.get(&node);
        let known = known.ok_or_else(|| Status::failed_precondition(format!("node {node} no longer exists")))?;
        let name = match known.description.hostname.as_str() {
            "" => node.to_string(),
            name => name.to_owned(),
        };
        match known.state {
            NodeState::Down => Err(node_down_error(&name)),
            _ => Ok(name),
        }
    }

    fn get_or_create_tunnel(self: &Arc<Self>, key: TunnelKey, name: &str, shares: bool) -> Result<Arc<Tunnel>, Status> {
        let mut tunnels = self.shared_tunnels.lock();
        tunnels.retain(|_, tunnels| {
            tunnels.retain(|tunnel| tunnel.strong_count() > 0);
            !tunnels.is_empty()
        });

        let shared = tunnels.entry(key).or_default();
        if shares && let Some(tunnel) = shared.iter().filter_map(Weak::upgrade).find(Tunnel::has_capacity) {
            return Ok(tunnel);
        }

        let permit = self.permits.lock().acquire(key).map_err(|limits| {
            Status::resource_exhausted(format!(
                "too many concurrent requests to node {name} ({limits}): try again later"
            ))
        })?;

        let proxy = self.clone();
        let name = name.to_owned();
        let windows =
            if shares { (SHARED_STREAM_WINDOW, SHARED_STREAM_WINDOW * MAX_CALLS_PER_TUNNEL) } else { (WINDOW, WINDOW) };
        let opened = async move { proxy.open(key.node, &name, windows).await }.boxed().shared();
        let tunnel = Arc::new(Tunnel { opened, _permit: permit });
        if shares {
            shared.push(Arc::downgrade(&tunnel));
        }
        Ok(tunnel)
    }

    async fn open(&self, node: NodeId, name: &str, windows: (u32, u32)) -> Result<OpenTunnel, Status> {
        let mut ticket = Ticket::default();
        SystemRandom::new().fill(&mut ticket).map_err(|_| Status::internal("failed to generate random bytes"))?;
        let (sender, receiver) = oneshot::channel();
        self.pending.lock().insert(ticket, PendingDial { node, sender });
        let _waits = TicketGuard { proxy: self, ticket };
        let no_response = || Status::failed_precondition(format!("node {name} is not responding"));
        let opened = async {
            let session = self.session(node, name).await?;
            let call = ManagerMessage { message: Some(ToAgent::DialRequest(DialRequest { ticket: ticket.to_vec() })) };
            session.send(Ok(call)).await.map_err(|_| no_response())?;
            drop(session);
            let (stream, alive) = receiver.await.map_err(|_| no_response())?;
            let connected = api::client::connect_over(stream, windows).await;
            connected.map(|channel| OpenTunnel { channel, alive }).map_err(|error| Status::aborted(error.to_string()))
        };

        tokio::select! {
            opened = opened => opened,
            () = self.wait_until_down(node) => Err(node_down_error(name)),
            () = tokio::time::sleep(DIAL_TIMEOUT) => Err(no_response()),
        }
    }

    /// Returns the node's session, waiting for one if the node is reconnecting.
    async fn session(&self, node: NodeId, name: &str) -> Result<Session, Status> {
        let mut sessions = self.sessions.subscribe();
        let found = sessions.wait_for(|sessions| sessions.contains_key(&node)).await;
        let session = found.ok().and_then(|sessions| sessions.get(&node).map(|(_, session)| session.clone()));
        session.ok_or_else(|| Status::unavailable(format!("node {name} is not connected")))
    }

    /// Returns a future that completes when the node is down or has been removed.
    fn wait_until_down(&self, node: NodeId) -> impl Future<Output = ()> + Send + 'static {
        let store = self.store.clone();
        async move {
            let mut changes = store.watch();
            loop {
                let state = store.snapshot();
                let is_there = state.nodes.get(&node).is_some_and(|node| node.state != NodeState::Down);
                if !is_there || changes.changed().await.is_err() {
                    return;
                }
            }
        }
    }

    /// Accepts the tunnel that a node has opened for `ticket`.
    ///
    /// # Errors
    /// Fails if no call is waiting for the ticket, or if the ticket was issued to a different node.
    pub fn accept_tunnel(
        &self,
        from: Option<NodeId>,
        ticket: &[u8],
        incoming: Streaming<TunnelData>,
    ) -> Result<TunnelStream, Status> {
        let unknown = || Status::not_found("unknown or expired tunnel ticket");
        let PendingDial { node, sender } =
            match self.pending.lock().entry(Ticket::try_from(ticket).map_err(|_| unknown())?) {
                Entry::Vacant(_) => return Err(unknown()),
                // Reject the caller but keep the ticket, which stays valid for the node that it was issued to.
                Entry::Occupied(entry) if from.is_some_and(|from| from != entry.get().node) => {
                    return Err(Status::permission_denied("the tunnel ticket was issued to another node"));
                }
                Entry::Occupied(entry) => entry.remove(),
            };

        let (outgoing, chunks) = mpsc::channel(QUEUED_CHUNKS);
        let (stream, moved) = tunnel::tunnel(incoming, outgoing, Ok);
        let gone = self.wait_until_down(node);
        let alive = Arc::new(());
        let life = Arc::downgrade(&alive);

        tokio::spawn(async move {
            tokio::select! {
                () = moved => {}
                () = gone => {}
            }
            drop(alive);
        });

        // The caller may have just given up. Dropping the stream then closes the tunnel.
        let _ = sender.send((stream, life));
        Ok(ReceiverStream::new(chunks))
    }
}

fn node_down_error(name: &str) -> Status {
    Status::failed_precondition(format!("node {name} is down: its containers are unreachable until the node is back"))
}

/// Wraps a response forwarded from the leader, so that a lost connection ends it with a descriptive status.
pub fn wrap_leader_response(response: Response<Body>, leader: &str, channel: Channel) -> Response<Body> {
    response.map(|inner| body::guarded(inner, format!("the leader ({leader})"), Some(channel)))
}
