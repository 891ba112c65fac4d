//! Validation rules that the schema cannot express.

mod consistency;
mod graph;
mod structure;

pub use consistency::consistency;
pub use graph::dependency_order;
pub use structure::structure;
