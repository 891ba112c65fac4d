//! The status of the connection to the cluster.

use api::client::retry::is_transient;
use api::client::status_message;
use api::swarm::GetSwarmResponse;
use api::types::NodeRole;
use serde::Serialize;
use tonic::{Code, Status};

/// Whether the cluster state is current, or why it is not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum ConnectionState {
    /// The first attempt has neither succeeded nor failed.
    Connecting,
    Connected,
    Unreachable,
    NoLeader,
    Locked,
    Worker,
    /// The daemon does not accept the credentials, or does not support the watch.
    Rejected,
}

/// The `status` view.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct ConnectionStatus {
    pub state: ConnectionState,
    pub title: &'static str,
    /// The cause, and what to do. Empty while connected.
    pub message: String,
    /// A recent recovery or leader change.
    pub notice: Option<Notice>,
}

/// A recent recovery or leader change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Notice {
    /// Unix milliseconds.
    pub at: i64,
    pub message: String,
}

impl Default for ConnectionStatus {
    fn default() -> Self {
        Self::new(ConnectionState::Connecting, "waiting for the cluster state")
    }
}

impl ConnectionStatus {
    pub(super) fn new(state: ConnectionState, message: impl Into<String>) -> Self {
        let title = match state {
            ConnectionState::Connecting => "Connecting to the daemon",
            ConnectionState::Connected => "Connected",
            ConnectionState::Unreachable => "The daemon is unreachable",
            ConnectionState::NoLeader => "The cluster has no leader",
            ConnectionState::Locked => "This manager is locked",
            ConnectionState::Worker => "This node is a worker",
            ConnectionState::Rejected => "Cannot read the cluster state",
        };
        Self { state, title, message: message.into(), notice: None }
    }

    /// Classifies the failure of a request that the daemon serves without the managers.
    pub(super) fn from_daemon_error(error: &Status) -> Self {
        let state = if is_transient(error) { ConnectionState::Unreachable } else { ConnectionState::Rejected };
        Self::new(state, status_message(error))
    }

    /// Classifies the failure to open a watch on the node that `swarm` describes.
    pub(super) fn from_watch_error(error: &Status, swarm: &GetSwarmResponse) -> Self {
        let is_worker = !swarm.cluster.is_empty() && swarm.role() == NodeRole::Worker;
        let state = match error.code() {
            Code::FailedPrecondition if swarm.locked => ConnectionState::Locked,
            Code::FailedPrecondition if is_worker => {
                let message = "a worker has no cluster state. Run `orca dashboard` on a manager to see the cluster.";
                return Self::new(ConnectionState::Worker, message);
            }
            Code::FailedPrecondition => {
                return Self::new(ConnectionState::Unreachable, "its manager is not running yet");
            }
            // A status with a source comes from the transport, not from the daemon.
            Code::Unavailable if std::error::Error::source(error).is_none() => ConnectionState::NoLeader,
            _ => return Self::from_daemon_error(error),
        };
        Self::new(state, status_message(error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_watch_errors() {
        let node = |role: NodeRole, locked| GetSwarmResponse {
            cluster: "c".into(),
            role: role.into(),
            locked,
            ..GetSwarmResponse::default()
        };

        let manager = node(NodeRole::Manager, false);
        let mut refused = Status::unavailable("transport error");
        refused.set_source(std::sync::Arc::new(std::io::Error::other("connection refused")));
        for (error, swarm, expected) in [
            (refused, &manager, ConnectionState::Unreachable),
            (Status::unavailable("no leader"), &manager, ConnectionState::NoLeader),
            (Status::failed_precondition(""), &manager, ConnectionState::Unreachable),
            (Status::failed_precondition(""), &node(NodeRole::Manager, true), ConnectionState::Locked),
            (Status::failed_precondition(""), &node(NodeRole::Worker, false), ConnectionState::Worker),
            (Status::unauthenticated("revoked"), &manager, ConnectionState::Rejected),
            (Status::unimplemented(""), &manager, ConnectionState::Rejected),
        ] {
            assert_eq!(ConnectionStatus::from_watch_error(&error, swarm).state, expected, "{error}");
        }
    }
}
