//! Validation rules that the schema cannot express.

mod consistency;
mod graph;
mod structure;

pub use consistency::check_consistency;
pub use graph::dependency_order;
pub use structure::check_structure;
