//! The workflows of Compose projects, as a client of the daemon's API.
//!
//! The caller selects the files and connects to a daemon. This crate prints nothing: a [`Session`] pairs the connection
//! with a [`Reporter`], which receives progress and warnings.
//!
//! - [`project`], [`remote`], [`settings`]: load a project from local or remote files, on behalf of a [`Frontend`]
//! - [`kubernetes`]: read and load Kubernetes manifests, and protect the generated passwords of charts
//! - [`sops`]: decrypt env files and secrets
//! - [`provider`]: run the programs that provide services
//! - [`pull`], [`build`]: decide which images to pull and build
//! - [`up`]: run providers and the containers that they depend on
//! - [`create`]: submit a project to the managers
//! - [`one_off`]: create the container of `run`
//! - [`lifecycle`]: start, stop and restart services in dependency order
//! - [`down`]: remove services and their resources
//! - [`foreign`]: handle the containers that Docker Compose has created
//! - [`networks`]: create and remove a project's local networks
//! - [`routes`]: check HTTP routes and report their status
//! - [`ServiceGraph`]: select services and order them by their dependencies
//! - [`dry_run`]: plan changes without making them
//! - [`exits`]: derive the exits of containers from snapshots
//! - [`publish`], [`digests`]: assemble an OCI artifact, and pin images
//! - [`watch`]: detect file changes and apply them to containers
//! - [`stack`]: apply Swarm's defaults to a stack
//! - [`stack_build`]: build the images of a stack on its cluster
//! - [`withheld`]: keep the stored values of the secrets that a stack file omits
//! - [`warnings`]: report each kind of problem once
//! - [`teardown`]: plan and run `down`
//! - [`rm`]: stop and select the containers that `rm` removes
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod backup_targets;
pub mod build;
mod consent;
mod converge;
pub mod create;
mod debounce;
mod deployment;
pub mod digests;
pub mod down;
pub mod dry_run;
mod error;
pub mod exits;
mod external;
mod failure_logs;
mod findings;
pub mod foreign;
mod frontend;
mod graph;
mod hooks;
mod inherited_mounts;
pub mod kubernetes;
pub mod lifecycle;
mod local_node;
mod models;
pub mod name_conflict;
pub mod networks;
pub mod one_off;
mod orphans;
mod pack;
mod plan;
mod progress;
pub mod project;
pub mod provider;
pub mod publish;
pub mod pull;
pub mod remote;
mod reporter;
pub mod rm;
pub mod routes;
mod secret_scan;
mod selection;
mod session;
pub mod settings;
mod shared;
pub mod sops;
pub mod stack;
pub mod stack_build;
mod stale_images;
mod startup;
pub mod teardown;
pub mod up;
mod volumes;
pub mod warnings;
pub mod watch;
pub mod withheld;

pub use deployment::Deployment;
pub use error::{Error, Result};
pub use frontend::{Frontend, RemoteAccess};
pub use graph::ServiceGraph;
pub use hooks::Hooks;
pub use plan::{DryRunStep, Plan};
pub use progress::Progress;
pub use reporter::{Reporter, StepDisplay, StepStatus};
pub use selection::Selection;
pub use session::Session;
