//! The messages between Orca's processes, and the events and metrics that they publish.

mod assignment;
pub mod event;
pub mod load;
mod metric;
mod node_metrics;
pub mod proxy;
pub mod shim;

pub use assignment::*;
pub use metric::*;
pub use node_metrics::NodeMetrics;
