//! The messages between Orca's processes, and the events and metrics that they publish.

mod assignment;
pub mod event;
pub mod load;
mod metric;
pub mod proxy;
pub mod shim;

pub use assignment::*;
pub use metric::*;
