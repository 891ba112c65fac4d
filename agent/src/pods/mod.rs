//! The pods of a kubelet. The crate `cri` serves them.
//!
//! A *sandbox* is what the containers of one pod share. Task groups do not fit here: they know their members in advance
//! and restart them, and the kubelet does both itself.
//!
//! - `sandboxes`, `members`, `usage`: the operations of [`Pods`]
//! - `sandbox`: the resources of one sandbox, which are in `namespaces` and `cni`
//! - `spec`, `store`: its settings, and its files

mod cni;
mod error;
mod members;
mod namespaces;
mod sandbox;
mod sandboxes;
mod spec;
mod store;
mod usage;

pub use cni::CniDirs;
pub use error::{Error, Result};
pub use members::{MemberState, NewMember, PidSharing};
pub use sandbox::Sandbox;
pub use sandboxes::Pods;
pub use spec::{PodName, SandboxSpec, base_container};
pub use store::{FORMAT, SandboxRecord};
pub use usage::{Counters, Traffic};
