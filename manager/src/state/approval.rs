//! A manager's approval of one `swarm join --import` (ADR 46).

use std::time::Duration;

use model::{NodeId, Timestamp};

/// An import approval. It is kept until it expires, so that a retried request can be recognized.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ImportApproval {
    pub expires_at: Timestamp,
    /// Whether the approval has been neither used nor revoked.
    pub unused: bool,
    /// The node that last imported this content.
    pub imported_by: Option<NodeId>,
}

impl ImportApproval {
    /// How long an approval stays valid, and how long an import request stays pending without an approval.
    pub const LIFETIME: Duration = Duration::from_secs(24 * 3600);

    /// Returns whether the approval allows an import at `now`.
    pub fn is_usable(&self, now: Timestamp) -> bool {
        self.unused && now < self.expires_at
    }

    /// Returns whether `node` has already used the approval. If so, another request from that node is a retry after a
    /// lost response.
    pub fn was_used_by(&self, node: NodeId) -> bool {
        !self.unused && self.imported_by == Some(node)
    }
}
