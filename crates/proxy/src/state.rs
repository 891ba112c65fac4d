//! The state of the whole proxy, of one I/O thread, and of one client connection.

use std::cell::Cell;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use http::HeaderValue;
use parking_lot::RwLock;
use rustls::ServerConfig;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use crate::access_log::{LogBuffer, LogQueue};
use crate::counts::{Counter, Gauge, GaugeGuard};
use crate::load::WaitQueue;
use crate::options::{Limits, Scheme};
use crate::pool::Pool;
use crate::source::{Source, Sources};
use crate::table::Table;

/// The state that all threads share.
pub struct Shared {
    pub limits: Limits,
    /// Do not hold the guard across `.await`.
    pub table: Arc<RwLock<Table>>,
    /// Signalled after `table` is replaced.
    pub table_changes: watch::Sender<()>,
    pub wait_queue: WaitQueue,
    pub tls: Arc<ServerConfig>,
    /// For the connections that other nodes relay.
    pub relayed_tls: Arc<ServerConfig>,
    pub log: Option<LogQueue>,
    /// One permit for each thread that may hash a password.
    pub hashers: Arc<Semaphore>,
    pub sources: Sources,
    pub forwarded_requests: Gauge,
    /// The connections to nodes that terminate TLS.
    pub relays: Gauge,
    pub buffered_bytes: AtomicUsize,
    pub accepted_connections: Counter,
    pub failed_handshakes: Counter,
    pub unrouted_requests: Counter,
    pub retries: Counter,
}

impl Shared {
    /// Registers a connection, unless its source already has too many of the `open` ones. A balancer carries many
    /// clients, so each of its connections is a separate source.
    pub fn admit(&self, address: IpAddr, open: u64) -> Option<Arc<Source>> {
        let table = self.table.read();
        if table.edge.trusts(address) || table.edge.accepts_protocol_from(address) {
            return Some(Arc::default());
        }
        self.sources.admit(address, open, self.limits.max_connections)
    }
}

/// The state of one I/O thread.
pub struct Local {
    pub shared: Arc<Shared>,
    pub pool: Pool,
    pub log: Option<LogBuffer>,
    pub is_draining: watch::Sender<bool>,
}

/// A client connection. It counts as open until its last request or WebSocket has ended.
///
/// A request from a trusted proxy has a copy with the source, address, port and scheme of the original client.
#[derive(Clone)]
pub struct Client {
    pub local: Rc<Local>,
    pub source: Arc<Source>,
    pub address: IpAddr,
    /// `address` as text.
    pub address_field: HeaderValue,
    /// The port to which the client connected.
    pub port_field: HeaderValue,
    pub scheme: Scheme,
    /// Whether the connection to this proxy uses TLS, whatever `scheme` is.
    pub is_tls: bool,
    /// The lowercase TLS server name.
    pub server_name: Option<String>,
    /// Whether another node's proxy reported `address`.
    pub is_relayed: bool,
    /// The routes that only this other node has, in the format of the `overrides` module.
    pub overrides: Option<Rc<str>>,
    /// Whether the client connected to a balancer, whose ports may differ from the proxy's.
    pub is_behind_balancer: bool,
    pub accepted: Instant,
    pub activity: Rc<Activity>,
    pub _open: Rc<GaugeGuard>,
}

/// What the requests of a connection are doing. The connection derives its timeouts from this, with a single timer.
#[derive(Default)]
pub struct Activity {
    /// The number of requests in progress.
    pub requests: Cell<u32>,
    /// The number of those requests that wait for the client to read the response.
    pub blocked: Cell<u32>,
    /// The estimated memory of the requests in progress.
    pub buffered_bytes: Cell<usize>,
    /// When a response last advanced.
    pub last_progress: Cell<Option<Instant>>,
    /// Rises with each request that the client cancels before its response, and falls with each other request.
    pub cancellations: Cell<u32>,
    /// Whether the connection closes after its requests: a new one might be served elsewhere, or a body is unread.
    pub is_outdated: Cell<bool>,
}
