//! Moves a host from Docker to Orca, and back.
//!
//! Both daemons are driven through the Engine API. Only the files of volumes and writable layers are accessed directly.
//!
//! - `survey` lists what a daemon has, and `plan` decides what moves and in which order
//! - `request` converts inspected objects to create requests, and `stacks` converts a swarm to stack files
//! - `migration` runs the phases that `journal` records, with the steps in `prepare`, `tree` and `switch`
//! - `migration::recovery` takes over in Orca's daemon when a command dies, and `lock` keeps the two apart
//!
//! Copying files blocks the calling thread, so a migration must not share its runtime with other work.
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod document;
mod engine;
mod error;
mod firewall;
mod journal;
mod lock;
mod migration;
mod ownership;
mod plan;
mod prepare;
mod request;
mod stacks;
mod survey;
mod switch;
mod tree;

pub use error::{Error, Result};
pub use firewall::{docker_user_rules, redirecting_rules};
pub use journal::Phase;
pub use migration::recovery::watch;
pub use migration::{Migration, Prepared};
pub use plan::{Plan, PublishedPort};

/// Receives the progress of a migration. The texts are untrusted.
pub trait Reporter {
    /// Reports that a step has begun, such as `Copying` for the object `Volume db`.
    fn working(&self, object: &str, status: &str);

    /// Reports that a step is complete.
    fn done(&self, object: &str, status: &str);

    /// Reports a problem that does not stop the migration.
    fn warn(&self, message: &str);
}
