//! Tests of what each command changes and what it rejects.

mod addresses;
mod conflicts;
mod force_new_cluster;
mod networks;
mod objects;
mod public_paths;
mod pull_credentials;
mod random;
mod releases;
mod replica_volumes;
mod restore;
mod routes;
mod secrets;
mod stack;
mod stack_label;
mod storage_changes;
mod tasks;
