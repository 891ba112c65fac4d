//! Proxies gRPC calls from the leader to nodes. Managers cannot dial nodes, so a node opens a reverse tunnel when the
//! leader requests one over its session.

mod body;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use api::carried::{self, PIECES, TICKET, WINDOW};
use api::dispatcher::manager_message::Message as ToAgent;
use api::dispatcher::{Call, ManagerMessage, Piece};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use http::{HeaderName, HeaderValue, Request, Response};
use model::{NodeId, NodeState};
use ring::rand::{SecureRandom, SystemRandom};
use tokio::io::DuplexStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::transport::Channel;
use tonic::{Status, Streaming};
use tower_service::Service;

use crate::store::Store;

pub use body::until;

/// The header that identifies the target node of a proxied call.
pub const NODE: HeaderName = HeaderName::from_static(carried::NODE);

/// Maximum number of concurrent tunnels to all nodes. Each tunnel buffers at most a few MiB.
const AT_ONCE: usize = 256;
/// Maximum number of concurrent tunnels to one node.
const TO_ONE: usize = 64;
/// RPCs that share tunnels. Following a service's logs makes one call per task, and a node may have hundreds of tasks.
const LOGS: [&str; 2] = ["/orca.node.v1.Node/Logs", "/orca.node.v1.Node/ReadLogs"];
/// Maximum number of log calls that share one tunnel.
const SHARERS: u32 = 16;
/// Flow-control window in bytes of each call on a shared tunnel, so that a slow reader does not block the others.
const PART: u32 = WINDOW / 8;
/// Maximum time for a node to open a requested tunnel.
const PATIENCE: Duration = Duration::from_secs(5);

type Ticket = [u8; TICKET];
type Session = mpsc::Sender<Result<ManagerMessage, Status>>;

/// The manager-to-agent stream of a tunnel.
pub type Pieces = ReceiverStream<Result<Piece, Status>>;

/// Proxies calls to the nodes that have a session with this manager.
pub struct Reach {
    store: Arc<Store>,
    number: AtomicU64,
    /// The registration number and session of each node. The session is `None` if the node's release does not support
    /// tunnels.
    sessions: watch::Sender<BTreeMap<NodeId, (u64, Option<Session>)>>,
    waiting: Mutex<BTreeMap<Ticket, Waiting>>,
    turns: Arc<Semaphore>,
    turns_of: Mutex<BTreeMap<NodeId, Arc<Semaphore>>>,
    /// The tunnels that log calls share, by node.
    lines: Mutex<BTreeMap<NodeId, Vec<Weak<Line>>>>,
}

/// A reverse tunnel to a node, opened lazily by the first call.
struct Line {
    opened: Shared<BoxFuture<'static, Result<Opened, Status>>>,
    _turn: [OwnedSemaphorePermit; 2],
}

#[derive(Clone)]
struct Opened {
    channel: Channel,
    /// Can be upgraded only while the tunnel is open.
    life: Weak<()>,
}

impl Line {
    fn has_room(self: &Arc<Self>) -> bool {
        let is_good = |opened: &Result<Opened, Status>| opened.as_ref().is_ok_and(|it| it.life.strong_count() > 0);
        // The count already includes the caller's reference.
        Arc::strong_count(self) <= SHARERS as usize && self.opened.peek().is_none_or(is_good)
    }
}

/// A call that is waiting for a node to open a tunnel.
struct Waiting {
    node: NodeId,
    answer: oneshot::Sender<(DuplexStream, Weak<()>)>,
}

/// A guard that keeps a node's session registered with the proxy until it is dropped.
pub struct Presence {
    reach: Arc<Reach>,
    node: NodeId,
    number: u64,
}

impl Drop for Presence {
    fn drop(&mut self) {
        self.reach.sessions.send_if_modified(|sessions| {
            let own = sessions.get(&self.node).is_some_and(|(number, _)| *number == self.number);
            own && sessions.remove(&self.node).is_some()
        });
    }
}

/// A guard that invalidates a tunnel ticket when the caller stops waiting.
struct Waits<'a> {
    reach: &'a Reach,
    ticket: Ticket,
}

impl Drop for Waits<'_> {
    fn drop(&mut self) {
        self.reach.waiting().remove(&self.ticket);
    }
}

impl Reach {
    /// Creates a proxy with no registered nodes.
    pub fn new(store: Arc<Store>) -> Self {
        Self {
            store,
            number: AtomicU64::default(),
            sessions: watch::Sender::new(BTreeMap::new()),
            waiting: Mutex::default(),
            turns: Arc::new(Semaphore::new(AT_ONCE)),
            turns_of: Mutex::default(),
            lines: Mutex::default(),
        }
    }

    fn waiting(&self) -> std::sync::MutexGuard<'_, BTreeMap<Ticket, Waiting>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers a node's new session, replacing any earlier one.
    pub fn present(self: &Arc<Self>, node: NodeId, session: Option<Session>) -> Presence {
        let number = self.number.fetch_add(1, Ordering::Relaxed);
        self.sessions.send_modify(|sessions| drop(sessions.insert(node, (number, session))));
        Presence { reach: self.clone(), node, number }
    }

    /// Forwards a request to `node` and returns its response.
    ///
    /// # Errors
    /// Fails if the node is unreachable or a tunnel limit is exceeded. Fails immediately if the node is known to be
    /// down.
    pub async fn call(self: &Arc<Self>, node: NodeId, mut request: Request<Body>) -> Result<Response<Body>, Status> {
        let name = self.name_of(node)?;
        request.headers_mut().remove(NODE);
        let line = self.line(node, &name, LOGS.contains(&request.uri().path()))?;
        let broken = |reason: String| Status::aborted(format!("lost connection to node {name}: {reason}"));
        let mut channel = line.opened.clone().await?.channel;
        std::future::poll_fn(|cx| channel.poll_ready(cx)).await.map_err(|error| broken(error.to_string()))?;
        let answer = channel.call(request).await.map_err(|error| broken(error.to_string()))?;
        let told = HeaderValue::from_str(&name).ok();
        let mut answer = answer.map(|inner| body::guarded(inner, format!("node {name}"), Some((channel, line))));
        if let Some(told) = told {
            answer.headers_mut().insert(NODE, told);
        }
        Ok(answer)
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
            NodeState::Down => Err(down(&name)),
            _ => Ok(name),
        }
    }

    fn turn(&self, node: NodeId, name: &str) -> Result<[OwnedSemaphorePermit; 2], Status> {
        let full = |_| {
            Status::resource_exhausted(format!(
                "too many concurrent requests to node {name} (limits: {TO_ONE} connections per node, {AT_ONCE} in total): try again later"
            ))
        };
        let own = {
            let mut turns = self.turns_of.lock().unwrap_or_else(PoisonError::into_inner);
            turns.retain(|_, turns| Arc::strong_count(turns) > 1 || turns.available_permits() < TO_ONE);
            turns.entry(node).or_insert_with(|| Arc::new(Semaphore::new(TO_ONE))).clone()
        };
        let own = own.try_acquire_owned().map_err(full)?;
        Ok([own, self.turns.clone().try_acquire_owned().map_err(full)?])
    }

    fn line(self: &Arc<Self>, node: NodeId, name: &str, shares: bool) -> Result<Arc<Line>, Status> {
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        lines.retain(|_, lines| {
            lines.retain(|line| line.strong_count() > 0);
            !lines.is_empty()
        });
        let shared = lines.entry(node).or_default();
        if shares && let Some(line) = shared.iter().filter_map(Weak::upgrade).find(Line::has_room) {
            return Ok(line);
        }
        let turn = self.turn(node, name)?;
        let (reach, name) = (self.clone(), name.to_owned());
        let windows = if shares { (PART, PART * SHARERS) } else { (WINDOW, WINDOW) };
        let opened = async move { reach.open(node, &name, windows).await }.boxed().shared();
        let line = Arc::new(Line { opened, _turn: turn });
        if shares {
            shared.push(Arc::downgrade(&line));
        }
        Ok(line)
    }

    async fn open(&self, node: NodeId, name: &str, windows: (u32, u32)) -> Result<Opened, Status> {
        let mut ticket = Ticket::default();
        SystemRandom::new().fill(&mut ticket).map_err(|_| Status::internal("failed to generate random bytes"))?;
        let (answer, answered) = oneshot::channel();
        self.waiting().insert(ticket, Waiting { node, answer });
        let _waits = Waits { reach: self, ticket };
        let silent = || Status::failed_precondition(format!("node {name} is not responding"));
        let opened = async {
            let session = self.session(node, name).await?;
            let call = ManagerMessage { message: Some(ToAgent::Call(Call { ticket: ticket.to_vec() })) };
            session.send(Ok(call)).await.map_err(|_| silent())?;
            drop(session);
            let (stream, life) = answered.await.map_err(|_| silent())?;
            let connected = api::client::connect_over(stream, windows).await;
            connected.map(|channel| Opened { channel, life }).map_err(|error| Status::aborted(error.to_string()))
        };
        tokio::select! {
            opened = opened => opened,
            () = self.gone(node) => Err(down(name)),
            () = tokio::time::sleep(PATIENCE) => Err(silent()),
        }
    }

    /// Returns the node's session, waiting for one if the node is reconnecting.
    async fn session(&self, node: NodeId, name: &str) -> Result<Session, Status> {
        let mut sessions = self.sessions.subscribe();
        let found = sessions.wait_for(|sessions| sessions.contains_key(&node)).await;
        let session = found.ok().and_then(|sessions| sessions.get(&node).and_then(|(_, session)| session.clone()));
        let old = "runs an older release that cannot be reached through a manager: upgrade the node";
        session.ok_or_else(|| Status::failed_precondition(format!("node {name} {old}")))
    }

    /// Returns a future that completes when the node is down or has been removed.
    fn gone(&self, node: NodeId) -> impl Future<Output = ()> + Send + 'static {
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
    pub fn admit(&self, from: Option<NodeId>, ticket: &[u8], incoming: Streaming<Piece>) -> Result<Pieces, Status> {
        let unknown = || Status::not_found("unknown or expired tunnel ticket");
        let Waiting { node, answer } = match self.waiting().entry(Ticket::try_from(ticket).map_err(|_| unknown())?) {
            Entry::Vacant(_) => return Err(unknown()),
            // The ticket stays valid for the node that it was issued to.
            Entry::Occupied(entry) if from.is_some_and(|from| from != entry.get().node) => {
                return Err(Status::permission_denied("the tunnel ticket was issued to another node"));
            }
            Entry::Occupied(entry) => entry.remove(),
        };
        let (outgoing, pieces) = mpsc::channel(PIECES);
        let (stream, moved) = carried::carry(incoming, outgoing, Ok);
        let gone = self.gone(node);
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
        let _ = answer.send((stream, life));
        Ok(ReceiverStream::new(pieces))
    }
}

fn down(name: &str) -> Status {
    Status::failed_precondition(format!("node {name} is down: its containers are unreachable until the node is back"))
}

/// Wraps a response forwarded from the leader, so that a lost connection ends it with a descriptive status.
pub fn from_manager(answer: Response<Body>, leader: &str, channel: Channel) -> Response<Body> {
    answer.map(|inner| body::guarded(inner, format!("the leader ({leader})"), Some(channel)))
}
