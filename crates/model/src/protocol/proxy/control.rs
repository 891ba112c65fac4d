//! The control protocol between the agent and a proxy process, and the files that they share.
//!
//! Each Unix socket connection carries one [`Request`] and one [`Reply`]. A message is the [`VERSION`] byte, to which
//! any file descriptors are attached, followed by JSON until the sender shuts down its side of the connection.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{CanaryStats, Counters, ProxyConfig, RouteStats};
use crate::TaskId;
use crate::load::ProxyLoad;

/// The protocol version. An agent kills a proxy that it cannot talk to, so it must also support the previous version.
pub const VERSION: u8 = 1;
/// The most file descriptors in one message: the HTTP and HTTPS listeners.
pub const DESCRIPTORS_MAX: usize = 2;
/// The line that a new proxy prints when it accepts requests. Any other line is an error message.
pub const READY: &str = "ready";
/// The two files of the access log. The proxy appends to the first that is not full, and then empties the other.
pub const ACCESS_LOGS: [&str; 2] = ["access-0.log", "access-1.log"];
/// The size in bytes at which a file of the access log is full.
pub const ACCESS_LOG_BYTES: u64 = 8 << 20;

/// Returns the control socket of the proxy process `pid`.
pub fn socket_path(socket_dir: &Path, pid: u32) -> PathBuf {
    socket_dir.join(format!("{pid}.sock"))
}

/// A request from the agent. Every request can be repeated safely.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    Ping,
    /// Replaces the configuration.
    Configure(ProxyConfig),
    /// Replaces the listeners with the attached sockets. The socket on `https_port` serves HTTPS.
    Listen {
        https_port: u16,
    },
    /// Asks for copies of the listeners, which are attached to [`Reply::Done`].
    Listeners,
    /// Closes the listeners. The process exits when its last connection has ended.
    Drain,
    Stats,
    CanaryStats,
    InFlight,
    Load,
    /// Asks for [`Reply::Done`] once [`ProxyLoad::demands`] differs from `seen`, or after a few seconds. Other requests
    /// are served in the meantime.
    AwaitDemand {
        seen: u64,
    },
}

/// A proxy's reply. It is untrusted, because the proxy parses input from the internet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reply {
    Done,
    Configured {
        warnings: Vec<String>,
    },
    Stats {
        counters: Counters,
        routes: Vec<RouteStats>,
    },
    CanaryStats(Vec<CanaryStats>),
    /// The number of unfinished requests of each task that has any.
    InFlight(BTreeMap<TaskId, u64>),
    Load(ProxyLoad),
    Failed(String),
}
