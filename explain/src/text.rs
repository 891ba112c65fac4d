//! Formats names and messages. Pure.

use model::{Service, Task};

/// Returns Docker's name for a task: the service name followed by the slot number or node ID.
pub fn short_name(service: &Service, task: &Task) -> String {
    match (service.spec.uses_rolling_updates(), task.pinned_node) {
        (false, _) => task.name.clone(),
        (true, Some(node)) => format!("{}.{node}", service.spec.name),
        (true, None) => format!("{}.{}", service.spec.name, model::slot_name(task.slot)),
    }
}

/// Replaces control characters with `?`, so that an untrusted message cannot start a line of its own.
pub fn single_line(text: &str) -> String {
    text.replace(char::is_control, "?")
}
