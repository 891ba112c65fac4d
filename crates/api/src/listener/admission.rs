//! The record of which stage each connection is in.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Instant;

use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};
use tokio::sync::watch;

use super::pool::{Owner, Pool};
use super::stage::{Limits, Stage};
use super::throttle::Throttle;

type Pools = BTreeMap<&'static str, Pool<Arc<Connection>>>;

/// Admission control for one service, which may listen on several sockets.
pub struct Admission {
    /// The service name, for logs.
    name: &'static str,
    limits: fn(Stage) -> Limits,
    pools: Mutex<Pools>,
    /// A logical clock that orders connections by their latest traffic.
    ticks: AtomicU64,
    evictions: Throttle,
    accept_errors: Throttle,
}

struct Connection {
    peer: SocketAddr,
    /// The connection's stage, owner and deadline, or `None` once it is closed. Changes only while the pools are
    /// locked.
    state: watch::Sender<Option<ConnectionState>>,
    bytes_left: AtomicUsize,
    last_active: AtomicU64,
}

#[derive(Clone, Copy)]
struct ConnectionState {
    stage: Stage,
    owner: Owner,
    deadline: Option<Instant>,
}

impl Admission {
    /// Creates the admission control for the service `name`. The connection limits scale with the process's
    /// `RLIMIT_NOFILE`.
    pub fn new(name: &'static str) -> Arc<Self> {
        Self::with_limits(name, |stage| {
            let descriptors = getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok());
            stage.limits(descriptors.unwrap_or(usize::MAX))
        })
    }

    pub(super) fn with_limits(name: &'static str, limits: fn(Stage) -> Limits) -> Arc<Self> {
        let (pools, ticks, evictions, accept_errors) = Default::default();
        Arc::new(Self { name, limits, pools, ticks, evictions, accept_errors })
    }

    pub(super) fn admit(self: &Arc<Self>, peer: SocketAddr) -> Slot {
        let state = ConnectionState { stage: Stage::Connected, owner: Owner::from_address(peer.ip()), deadline: None };
        let (bytes_left, last_active) = Default::default();
        let connection = Connection { peer, state: watch::Sender::new(Some(state)), bytes_left, last_active };
        let slot = Slot { admission: self.clone(), connection: Arc::new(connection) };
        slot.enter(Stage::Connected);
        slot
    }

    /// Logs a failed `accept`. If file descriptors are exhausted, closes some unauthenticated connections.
    pub(super) fn recover(&self, error: &io::Error) {
        const RECLAIMED: usize = 16;
        if let Some(count) = self.accept_errors.count(Instant::now()) {
            tracing::warn!(listener = self.name, %error, count, "failed to accept a connection");
        }

        if matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE)) {
            let mut pools = self.pools.lock();
            let stages = [Stage::Connected, Stage::Handshake, Stage::Anonymous];
            let oldest = || stages.iter().find_map(|stage| pools.get_mut(stage.name())?.pop_oldest());
            for connection in std::iter::from_fn(oldest).take(RECLAIMED) {
                connection.state.send_replace(None);
            }
        }
    }
}

/// A handle to a connection's entry in its [`Admission`]. It does not keep the connection open.
#[derive(Clone)]
pub struct Slot {
    admission: Arc<Admission>,
    connection: Arc<Connection>,
}

impl Slot {
    /// Returns the peer's address.
    pub fn peer(&self) -> SocketAddr {
        self.connection.peer
    }

    /// Returns the current stage, or `None` if the connection is closed.
    pub fn stage(&self) -> Option<Stage> {
        self.connection.state.borrow().map(|state| state.stage)
    }

    /// Moves the connection to `stage`, with a new deadline and byte limit. If the stage is full, another connection is
    /// evicted. Does nothing if this connection is closed.
    pub fn enter(&self, stage: Stage) {
        let Self { admission, connection } = self;
        let limits = (admission.limits)(stage);
        let owner = match stage {
            Stage::Worker(node) => Owner::Node(node),
            _ => Owner::from_address(connection.peer.ip()),
        };
        let mut pools = admission.pools.lock();
        if !self.leave(&mut pools) {
            return;
        }

        let now = Instant::now();
        connection.bytes_left.store(limits.bytes.unwrap_or(usize::MAX), Relaxed);
        connection.state.send_replace(Some(ConnectionState {
            stage,
            owner,
            deadline: limits.deadline.map(|time| now + time),
        }));

        self.touch();
        let pool = pools.entry(stage.name()).or_default();
        let evicted = pool.insert(owner, connection.clone(), &limits, now, |it| it.last_active.load(Relaxed));
        let Some(evicted) = evicted else { return };
        evicted.state.send_replace(None);
        drop(pools);

        if let Some(count) = admission.evictions.count(now) {
            tracing::warn!(
                listener = admission.name, stage = stage.name(), peer = %evicted.peer, count,
                "too many connections: closing some. Block the peer in the firewall, or raise the open file limit"
            );
        }
    }

    /// Completes when the connection is evicted, misses its deadline or is dropped.
    pub(super) async fn closed(self) {
        let mut changes = self.connection.state.subscribe();
        loop {
            let Some(state) = *changes.borrow_and_update() else { return };
            let expired = async {
                match state.deadline {
                    Some(deadline) => tokio::time::sleep_until(deadline.into()).await,
                    None => std::future::pending().await,
                }
            };

            tokio::select! {
                biased;
                // `self` holds the sender, so this cannot fail.
                _ = changes.changed() => {}
                () = expired => return,
            }
        }
    }

    /// Records that the connection has just sent or received data.
    pub(super) fn touch(&self) {
        self.connection.last_active.store(self.admission.ticks.fetch_add(1, Relaxed), Relaxed);
    }

    /// Counts received bytes. Returns `false` if they exceed the stage's limit.
    pub(super) fn charge(&self, bytes: usize) -> bool {
        self.connection.bytes_left.try_update(Relaxed, Relaxed, |left| left.checked_sub(bytes)).is_ok()
    }

    /// Removes the connection from its pool and marks it as closed. All further I/O on its socket fails.
    pub fn close(&self) {
        let mut pools = self.admission.pools.lock();
        self.leave(&mut pools);
        self.connection.state.send_replace(None);
    }

    /// Removes the connection from its pool. Returns `false` if it is already closed.
    fn leave(&self, pools: &mut Pools) -> bool {
        let Some(state) = *self.connection.state.borrow() else { return false };
        if let Some(pool) = pools.get_mut(state.stage.name()) {
            pool.remove(state.owner, |it| Arc::ptr_eq(it, &self.connection));
        }
        true
    }
}
