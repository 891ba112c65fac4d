//! The errors of requests, and of starting the dashboard.

use std::net::SocketAddr;
use std::path::PathBuf;

pub use client::http_error::{ApiError, Result};

/// A failure to start the dashboard or to create a sign-in link.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "this binary was built without the dashboard's web UI: build it with `make build`, which bundles the UI with Node.js, or install a release package"
    )]
    NoBundle,
    #[error("{} contains no index.html: run `npm run build` in crates/dashboard/web", .0.display())]
    NoIndex(PathBuf),
    #[error(
        "listening on {0} requires TLS, because it is not a loopback address: specify --tlscert and --tlskey, or listen on loopback and forward the port with `ssh -L`"
    )]
    TlsRequired(SocketAddr),
    #[error("cannot listen on {address}: {source}; choose another address with --listen")]
    Listen { address: SocketAddr, source: std::io::Error },
    #[error("{}", api::client::status_message(.0))]
    Request(#[from] tonic::Status),
    #[error("the daemon is too old for the dashboard: upgrade it with `orca daemon upgrade`")]
    OldDaemon,
    #[error("cannot generate a token: the kernel provides no random bytes")]
    Random,
}
