//! Access to a container's files for `cp`, `diff`, `export` and `commit`.
//!
//! All work happens in a helper process, `orca files`. A hostile container or a hung filesystem therefore cannot
//! consume the daemon's memory or threads, and no work outlives its client. The helper opens the container's root
//! directory and resolves all paths below it ([`image::tree`]).
//!
//! - [`Order`], [`Site`], [`Report`]: the request, its target and its result
//! - [`main`]: the helper's entry point
//! - [`path`]: path handling for `cp` (pure)
//! - [`Process`]: the daemon's handle to the helper

mod child;
mod order;
pub mod path;
mod process;
mod site;

pub use child::main;
pub use order::{Answer, Failure, Order, Report, Site, Stat, StoppedMount, Task};
pub use process::{Output, Process};
