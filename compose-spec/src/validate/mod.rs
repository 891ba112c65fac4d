//! Validation rules that the schema cannot express.

mod consistency;
mod graph;
mod structure;

pub use consistency::{check_consistency, check_container_names, check_unmounted_volumes};
pub use graph::{cyclic_dependency, dependency_order};
pub use structure::check_structure;
