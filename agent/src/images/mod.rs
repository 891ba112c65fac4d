//! Image distribution. The image store itself is in the `image` crate.
//!
//! - `peers`: pulls images from other nodes and registries
//! - `server`: serves images to other nodes
//! - `cluster_registry`: the built-in registry `registry.orca`, which the managers replicate
//! - `distribution`: stores all platforms of a built image on every manager
//! - `confined`: the local images that a deployer may name
//! - `pull_progress`: the pulls that tasks are waiting for

mod cluster_registry;
mod confined;
mod distribution;
mod peers;
mod pull_progress;
mod server;

use api::image as wire;
use model::SecretData;
use prost::Message;
use registry::Credentials;

pub(crate) use cluster_registry::TagReplicator;
pub use cluster_registry::is_cluster_image;
pub use confined::{check_lookup, may_use_tag};
pub use peers::{ImagePeers, ImageSources};
pub use server::PeerImageServer;

/// Converts registry credentials from their protobuf form.
pub fn credentials(credentials: wire::Credentials) -> Credentials {
    let wire::Credentials { username, password, identity_token, registry_token } = credentials;
    Credentials::from_fields(username, password, identity_token, registry_token)
}

/// Decodes the credentials that the managers store for a service.
pub(crate) fn decode_credentials(stored: &SecretData) -> Option<Credentials> {
    wire::Credentials::decode(stored.reveal()).ok().map(credentials)
}
