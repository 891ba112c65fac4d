//! Image distribution. The image store itself is in the `image` crate.
//!
//! - `peers`: pulls images from other nodes and registries
//! - `server`: serves images to other nodes
//! - `cluster_registry`: the built-in registry `registry.orca`, which the managers replicate
//! - `distribution`: stores all platforms of a built image on every manager
//! - `auth`: decodes registry credentials
//! - `confined`: the local images that a deployer may name
//! - `pull_progress`: the pulls that tasks are waiting for

mod auth;
mod cluster_registry;
mod confined;
mod distribution;
mod peers;
mod pull_progress;
mod server;

pub use auth::credentials;
pub(crate) use auth::decode_credentials;
pub(crate) use cluster_registry::TagReplicator;
pub use cluster_registry::is_cluster_image;
pub use confined::{check_lookup, may_use_tag};
pub use peers::{ImagePeers, ImageSources};
pub use server::PeerImageServer;
