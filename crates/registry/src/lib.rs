//! Both sides of the OCI distribution protocol.
//!
//! - [`Registries`]: the client, which pulls, pushes and copies images between registries, nodes and OCI layouts
//! - [`server`]: the hosted registry, and the servers that offer a node's images to other nodes and to the CLI
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]
// The portable modules have helpers that only the modules of the feature `store` call.
#![cfg_attr(not(feature = "store"), allow(dead_code, unused_imports))]

mod client;
mod direct;
#[cfg(feature = "store")]
pub mod server;

pub use client::{
    CopyEndpoint, Credentials, DEPLOYER_PARAM, DIGEST_PARAM, Document, Error, Event, InsecureRegistry, LayerState,
    NAMESPACE_PARAM, Registries, RemoteImage, RemoteRef, Reporter, Requester, Resolved, Responder, Result,
    SERVICE_PARAM, SINCE_PARAM, SearchResult, Settings, TransferResult, WebFile, artifact, credentials, display_url,
    endpoint, login,
};
#[cfg(feature = "store")]
pub use client::{Peer, PullRequest, PushOptions, PushRequest};
pub use direct::{CERT_DIRS, block_on, direct_client};
