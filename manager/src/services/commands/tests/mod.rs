//! Tests of what each command changes and what it rejects.

mod conflicts;
mod objects;
mod pull_credentials;
mod replica_volumes;
mod secrets;
mod stack_label;
mod tasks;
