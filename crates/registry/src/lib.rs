//! Both sides of the OCI distribution protocol.
//!
//! - [`Registries`]: the client, which pulls, pushes and copies images between registries, nodes and OCI layouts
//! - [`server`]: the hosted registry, and the servers that offer a node's images to other nodes and to the CLI
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]
// The portable modules have helpers that only the Linux modules call.
#![cfg_attr(not(target_os = "linux"), allow(dead_code, unused_imports))]

mod body;
mod client;
mod direct;
#[cfg(target_os = "linux")]
pub mod server;

pub use body::Body;
#[cfg(target_os = "linux")]
pub use client::{CopyEndpoint, Peer, PullRequest, PushOptions, PushRequest, WebFile};
pub use client::{
    Credentials, DEPLOYER_PARAM, DIGEST_PARAM, Document, Error, Event, InsecureRegistry, LayerState, NAMESPACE_PARAM,
    NodeNetwork, Proxies, Refusal, Registries, RemoteImage, RemoteRef, Reporter, Requester, Resolved, Result,
    SINCE_PARAM, SearchResult, Settings, TransferResult, TunnelDialer, WebClient, WebError, artifact, credentials,
    endpoint, login, lookup, resolvers,
};
pub use direct::{CERT_DIRS, block_on, direct_client};
