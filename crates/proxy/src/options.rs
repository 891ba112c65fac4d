//! The settings that are fixed for the lifetime of a proxy.

use std::io::Write;
use std::time::Duration;

/// The largest request or response header, in bytes.
pub(crate) const HEADER_MAX: u32 = 64 << 10;
/// The most fields in an HTTP/1 header.
pub(crate) const FIELDS_MAX: usize = 1000;
/// The most bytes of one body that are buffered in each direction.
pub(crate) const BUFFER_MAX: u32 = 256 << 10;

/// The path of the health check, on every host and address.
pub(crate) const HEALTH_PATH: &str = "/.well-known/orca/health";

/// The protocol of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scheme {
    Http,
    Https,
}

impl Scheme {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
        }
    }
}

/// The arguments of [`Proxy::new`](crate::Proxy::new).
pub struct Options {
    /// The number of I/O threads. The default is one per core, up to 16.
    pub threads: usize,
    pub limits: Limits,
    /// Receives batches of whole JSON lines on a separate thread. Lines are dropped if it falls behind.
    pub access_log: Option<Box<dyn Write + Send>>,
}

impl Default for Options {
    fn default() -> Self {
        let threads = std::thread::available_parallelism().map_or(1, |cores| cores.get().min(16));
        Self { threads, limits: Limits::default(), access_log: None }
    }
}

/// The bounds on the resources that clients can hold.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The most client connections, and also the most requests in progress. Each needs one file descriptor.
    pub max_connections: usize,
    /// The most memory for request headers and unread responses. A connection that needs more is closed.
    pub max_buffered_bytes: usize,
    /// The time from accepting a connection to the end of its first request header, including the TLS handshake.
    pub header_timeout: Duration,
    /// The time from the end of a response to the end of the next request header.
    pub idle_timeout: Duration,
    /// How long a client may pause while it sends or receives a body.
    pub stall_timeout: Duration,
    /// How long a task may take to send a response header if its route sets no limit. It does not apply to gRPC.
    pub response_timeout: Duration,
    /// How long an idle HTTP/1 connection stays open during a graceful shutdown, an unread HTTP/2 upload after its
    /// response, and a relayed connection after its routes have moved.
    pub shutdown_grace: Duration,
    /// How long an unused connection to a task stays open.
    pub pool_timeout: Duration,
    /// How long a task is avoided after a connection to it has failed. Also the time between the probes of a removed
    /// task that still owes a response.
    pub ejection_time: Duration,
    /// How long an exchange may wait for its task before it counts as unfinished in a canary release.
    pub overdue_time: Duration,
    /// A port on which tasks do not listen. A refused connection to it shows that a task's node is alive.
    pub probe_port: u16,
}

impl Default for Limits {
    fn default() -> Self {
        let system = rustix::system::sysinfo();
        let memory = (system.totalram as usize).saturating_mul(system.mem_unit as usize);
        Self {
            max_connections: 50_000,
            max_buffered_bytes: (memory / 4).max(512 << 20),
            header_timeout: Duration::from_secs(30),
            idle_timeout: Duration::from_secs(75),
            stall_timeout: Duration::from_secs(60),
            response_timeout: Duration::from_secs(60),
            shutdown_grace: Duration::from_secs(5),
            pool_timeout: Duration::from_secs(30),
            ejection_time: Duration::from_secs(5),
            overdue_time: Duration::from_secs(10),
            probe_port: 9,
        }
    }
}
