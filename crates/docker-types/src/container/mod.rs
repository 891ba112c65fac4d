//! A container's settings in Docker's format, with their conversions in both directions. Pure.

mod inspect;
mod list;
mod network;
mod request;
mod request_network;
mod resources;
mod settings;
#[cfg(test)]
mod tests;
mod verbatim;

use model::ContainerSpec;

pub use inspect::{ContainerInspect, container_inspect};
pub use list::{container_summaries, container_summary};
pub use request::{commit_config, container_body, container_create, container_update, update_body};
pub use resources::Resources;
pub use settings::{ContainerConfig, ContainerCreate, HostConfig, host_config};

fn is_from_compose(spec: &ContainerSpec) -> bool {
    spec.labels.contains_key(model::compose_label::CONFIG_HASH)
}

/// Returns a list that the Docker CLI sends even if it is empty, whereas Compose then sends null.
fn flag_list<T>(spec: &ContainerSpec, items: Vec<T>) -> Option<Vec<T>> {
    Some(items).filter(|items| !items.is_empty() || !is_from_compose(spec))
}
