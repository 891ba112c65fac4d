//! Lists, starts, stops and removes containers, including those that the managers own.

mod change;
pub mod compose_owned;
mod holds;
pub mod lifecycle;
mod list;
mod prune;
mod selection;

pub use change::{
    create, create_exec, kill, kill_all, pause, remove, remove_link, rename, resize, restart, start, stop, stop_all,
    unpause, update,
};
pub use holds::Holds;
pub use list::{Describer, describe, inspect, list, replace_moved_images};
pub use prune::{PruneFilter, Pruned, prune};
pub use selection::{FILTER_KEYS, Selection};
