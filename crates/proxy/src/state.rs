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
use crate::options::{Limits, Scheme};
use crate::pool::Pool;
use crate::source::{Source, Sources};
use crate::table::Table;

/// The state that all threads share.
pub struct Shared {
    pub limits: Limits,
    /// Do not hold the guard across `.await`.
    pub table: Arc<RwLock<Table>>,
    pub tls: Arc<ServerConfig>,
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

/// The state of one I/O thread.
pub struct Local {
    pub shared: Arc<Shared>,
    pub pool: Pool,
    pub log: Option<LogBuffer>,
    pub is_draining: watch::Sender<bool>,
}

/// A client connection. It counts as open until its last request or WebSocket has ended.
pub struct Client {
    pub local: Rc<Local>,
    pub source: Arc<Source>,
    pub address: IpAddr,
    /// `address` as text.
    pub address_field: HeaderValue,
    /// The port of the listener.
    pub port_field: HeaderValue,
    pub scheme: Scheme,
    /// The lowercase TLS server name.
    pub server_name: Option<String>,
    /// Whether another node's proxy reported `address`.
    pub is_relayed: bool,
    pub accepted: Instant,
    pub activity: Activity,
    pub _open: GaugeGuard,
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
}
