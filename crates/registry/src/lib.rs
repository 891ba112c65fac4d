//! Both sides of the OCI distribution protocol.
//!
//! - [`Registries`]: the client, which pulls, pushes and copies images between registries, nodes and OCI layouts
//! - [`server`]: the hosted registry, and the servers that offer a node's images to other nodes and to the CLI
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod body;
mod client;
pub mod server;

pub use body::Body;
pub use client::{
    CopyEndpoint, Credentials, DIGEST_PARAM, Document, Error, Event, InsecureRegistry, LayerState, NAMESPACE_PARAM,
    Peer, Proxies, PullRequest, PushRequest, Registries, RemoteImage, RemoteRef, Reporter, Resolved, Result,
    SINCE_PARAM, SearchResult, Settings, TransferResult, TunnelDialer, WebClient, WebFile, artifact, credentials,
    endpoint, login, lookup, masked_proxy_env,
};
