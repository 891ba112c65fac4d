//! `orca build`, and image builds for Compose files.
//!
//! - [`args`]: command-line arguments
//! - [`input`]: resolves the Dockerfile and the build context
//! - [`session`]: sends the build to the daemon and serves the daemon's requests
//! - [`ssh_agent`]: SSH agent forwarding
//! - [`progress`]: progress output, with [`rawjson`] for JSON and [`layer_progress`] for layer transfers
//! - [`output`]: the destination of the result
//! - [`cache`]: the local build cache
//! - [`remote_cache`]: cache import and export

mod args;
mod builder;
pub mod cache;
mod input;
mod layer_progress;
mod output;
mod progress;
pub mod prune;
mod rawjson;
mod remote_cache;
mod session;
mod ssh_agent;
mod step_rows;

pub use args::{BuildArgs, build, source_date_epoch};
pub use builder::{BuilderCommand, builder};
pub use cache::{entries as cache_entries, kind as cache_kind, prune_cache};
pub use input::{NamedContexts, resolve_sources};
pub use output::Export;
pub use progress::{BuildProgress, ProgressMode, report_check};
pub use remote_cache::parse_caches;
pub use session::{BuildJob, execute};
pub use ssh_agent::SshAgent;
pub use step_rows::ShownSteps;
