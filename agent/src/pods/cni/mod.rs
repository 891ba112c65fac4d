//! Connects pods to their network with CNI plugins.
//!
//! Source: the Container Network Interface specification, version 1.1.

mod call;
mod network;

pub(super) use call::Attachment;
pub use network::CniDirs;
pub(super) use network::{Network, addresses};
