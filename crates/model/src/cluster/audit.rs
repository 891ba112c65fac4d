//! The history that managers keep: audit log events.

use std::collections::BTreeMap;

use crate::Timestamp;
use crate::access::ReadScope;

/// An audit log entry that records a change or event in the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuditEvent {
    /// The state version that the change produced.
    pub version: u64,
    pub at: Timestamp,
    /// The user who made the change: `root@host1` over the daemon's socket, or the name in a client certificate. Empty
    /// if the managers made it.
    pub actor: String,
    /// The object type: `service`, `node`, `secret`, `config`, `network`, `task`, `user` or `cluster`. A node's own
    /// log also has `container`, `image` and other local objects.
    pub kind: String,
    /// The action: `create`, `update` or `remove`. For tasks: `start`, `stop` or `restart`.
    pub action: String,
    /// The object's id.
    pub id: String,
    /// The object's name.
    pub name: String,
    /// Details of the change: Docker's event attributes (`image.old`, `image.new`), and the changed keys under
    /// `changed`. Never contains secrets.
    pub attributes: BTreeMap<String, String>,
    /// The stack that the object belonged to.
    pub stack: Option<String>,
}

impl AuditEvent {
    /// Returns whether a client with this scope may read the event. Every client reads the events of nodes.
    pub fn is_in(&self, scope: &ReadScope) -> bool {
        self.kind == "node" || scope.includes(self.stack.as_deref())
    }
}
