//! `orca build`, and image builds for Compose files.
//!
//! - [`args`]: command-line arguments
//! - [`sources`]: resolves the Dockerfile and the build context
//! - [`job`]: sends the build to the daemon and serves the daemon's requests
//! - [`context`]: context files from a directory or an archive
//! - [`remote`]: git repositories and URLs
//! - [`agent`]: SSH agent forwarding
//! - [`show`]: progress output, with [`rawjson`] for JSON and [`layers`] for layer transfers
//! - [`output`]: the destination of the result
//! - [`cache`]: the local build cache
//! - [`exchange`]: cache import and export

mod agent;
mod args;
mod builders;
mod cache;
mod context;
mod exchange;
mod job;
mod layers;
mod output;
mod rawjson;
mod remote;
mod show;
mod sources;

pub use agent::Agent;
pub use args::{BuildArgs, build, keeps_git_dir, source_date_epoch};
pub use builders::{BuilderVerb, BuildxVerb, builder, buildx};
pub use cache::{entries as cache_entries, kind as cache_kind, prune_cache};
pub use context::spool;
pub use exchange::{Cache, CacheTo};
pub use job::{Dockerfile, Job, execute};
pub use output::Output;
pub use show::{Mode, Show, tell_checked};
pub use sources::{Contexts, Sources};
