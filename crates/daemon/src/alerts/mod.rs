//! Notifies operators of lasting problems.
//!
//! - `sender`: the loop that runs on each manager while there are targets
//! - `observer`, `projects`: find the problems of the cluster and of its nodes' Compose projects
//! - `tracker`, `backlog`: decide what to send. Pure
//! - `outbox`, `message`, `transport`: format and deliver it

mod backlog;
mod message;
mod observer;
mod outbox;
mod projects;
mod sender;
#[cfg(test)]
mod tests;
mod tracker;
mod transport;

pub use outbox::send_test;
pub use projects::report_projects;
pub use sender::spawn;
