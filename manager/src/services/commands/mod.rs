//! The commands that change services, tasks, secrets and configs, and their checks.

pub(crate) mod autoscale;
pub(crate) mod bindings;
pub(crate) mod canary;
pub(crate) mod changed_objects;
pub(crate) mod conflicts;
pub(crate) mod jobs;
pub(crate) mod lifecycle;
pub(crate) mod maintenance;
pub(crate) mod one_off;
pub(crate) mod previews;
pub(crate) mod pull_credentials;
pub(crate) mod removed_replicas;
pub(crate) mod replica_volumes;
pub(crate) mod replicas;
pub(crate) mod revisions;
pub(crate) mod runs;
mod scale_down;
pub(crate) mod schedules;
pub(crate) mod second_copies;
pub(crate) mod secrets;
pub(crate) mod service_writes;
pub(crate) mod size_limits;
pub(crate) mod stack_label;
pub(crate) mod task_writes;
pub(crate) mod tasks;
#[cfg(test)]
mod tests;
