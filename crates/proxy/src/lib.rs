//! The HTTP and HTTPS reverse proxy that serves the routes of services on every node.
//!
//! [`Proxy`] is the data plane. A request passes through these modules:
//!
//! 1. `io_thread` accepts the connection, and `connection` terminates TLS and enforces the client's timeouts.
//!    Without the host's key, `relay` passes the connection to another node instead.
//! 2. `handler` finds the route in `table` and applies its rules. Behind a trusted proxy, `forwarded` names the client.
//!    During a rollout, `table` first chooses the revision. Each option of a route has a module.
//! 3. `outbound` rewrites the request, and `forward` sends it to a task from `balancer` on a connection from `pool`.
//!    For an autoscaled service, `load` counts the request, and `hold` lets it wait for a task.
//! 4. `exchange` streams the response, and counts and logs the request. During a canary release, so does `outcome`.
//!
//! [`process`] runs the data plane as `orca proxy`.
#![forbid(unsafe_code)]

mod access_log;
mod auth;
mod backend_tls;
mod balancer;
mod compress;
mod connection;
mod counts;
mod exchange;
mod fingerprint;
mod forward;
mod forward_auth;
mod forwarded;
mod handler;
mod headers;
mod hold;
mod io_thread;
mod liveness;
mod load;
mod maintenance;
mod memory;
mod options;
mod outbound;
mod outcome;
mod overrides;
mod path;
mod pool;
pub mod process;
mod proxy_protocol;
mod rate_limit;
mod rejection;
mod relay;
mod remote_auth;
mod request_buffer;
mod response_headers;
mod server;
mod source;
mod state;
mod table;
mod tls;
mod transport;
mod tunnel;
mod upload;

pub use options::{Limits, Options, Scheme};
pub use server::Proxy;
