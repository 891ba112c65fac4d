//! The workflows of Compose projects, as a client of the daemon's API.
//!
//! The caller loads the project and connects to a daemon. This crate prints nothing: a [`Session`] pairs the connection
//! with a [`Reporter`], which receives progress and warnings.
//!
//! - [`create`], [`scale`]: submit a project to the managers
//! - [`lifecycle`]: start, stop and restart services in dependency order
//! - [`down`], [`orphans`]: remove services and their resources
//! - [`wait`]: wait for services to converge
//! - [`dry_run`]: plan changes without making them
//! - [`StateWatch`], [`containers`]: read a project's state
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod containers;
mod converge;
pub mod create;
mod diverged_volumes;
pub mod down;
pub mod dry_run;
mod error;
mod failure_logs;
mod hooks;
pub mod lifecycle;
pub mod local_node;
pub mod name_conflict;
pub mod orphans;
mod plan;
mod reporter;
pub mod scale;
mod session;
mod stale_images;
mod state;
pub mod version_skew;
pub mod wait;

pub use converge::WaitCondition;
pub use error::{DETACHED_NOTICE, Error, Result};
pub use hooks::{Hooks, PendingImages};
pub use plan::{DryRunStep, Plan};
pub use reporter::{Reporter, TaskProgress};
pub use session::Session;
pub use state::{ProjectState, StateWatch};
