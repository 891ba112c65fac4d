//! The workflows of Compose projects, as a client of the daemon's API.
//!
//! The caller selects the files and connects to a daemon. This crate prints nothing: a [`Session`] pairs the connection
//! with a [`Reporter`], which receives progress and warnings.
//!
//! The root exports the public modules. The source is grouped as follows, and each group uses only those before it:
//!
//! - `report`: the [`Reporter`], the [`Plan`] of a dry run, and [`warnings`]
//! - `containers`: the [`ServiceGraph`], the [`lifecycle`] of existing containers, their [`exits`], and [`one_off`]s
//! - `loading`: a [`project`] from local or [`remote`] files or [`kubernetes`] manifests, on behalf of a [`Frontend`];
//!   its [`provider`]s, the defaults of a [`stack`], and [`publish`]
//! - `images`: which images to [`pull`] and [`build`], their [`digests`], and [`stack_build`] on a cluster,
//!   which replaces [`deployer_images`]
//! - `resources`: [`networks`], volumes, [`routes`] and [`withheld`] secrets
//! - `removal`: [`down`], [`teardown`], [`rm`], and the [`foreign`] containers that Docker Compose has created
//! - `deployment`: [`up`] prepares a project, [`create`] submits it, and a [`Deployment`] follows it
//! - [`watch`]: detects file changes and applies them to containers
//!
//! [`sops`] decrypts env files and secrets, and keeps their plain text out of messages.
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod containers;
mod deployment;
mod error;
mod frontend;
mod hooks;
mod images;
mod loading;
mod removal;
mod report;
mod resources;
mod session;
pub mod sops;
pub mod watch;

pub use containers::graph::ServiceGraph;
pub use containers::progress::Progress;
pub use containers::selection::Selection;
pub use containers::{dry_run, exits, lifecycle, one_off};
pub use deployment::Deployment;
pub use deployment::{create, name_conflict, up};
pub use error::{Error, Result};
pub use frontend::{Frontend, RemoteAccess};
pub use hooks::Hooks;
pub use images::{build, deployer_images, digests, promotion, pull, stack_build};
pub use loading::{kubernetes, project, provider, publish, remote, settings, source, stack};
pub use removal::{down, foreign, rm, teardown};
pub use report::plan::{DryRunStep, Plan};
pub use report::reporter::{Reporter, StepDisplay, StepStatus};
pub use report::warnings;
pub use resources::{networks, routes, withheld};
pub use session::Session;
