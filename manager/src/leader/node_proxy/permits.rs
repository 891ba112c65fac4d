//! Limits the number of open tunnels, and reserves a quarter of them for admins.

use std::sync::{Arc, Weak};

use api::tunnel::MAX_TUNNELS;
use model::NodeId;

/// Maximum number of concurrent tunnels to one node.
const MAX_TUNNELS_PER_NODE: usize = 64;

/// The node that a tunnel leads to, and the kind of client that uses the tunnel.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TunnelKey {
    pub node: NodeId,
    /// Whether the clients are viewers or deployers.
    pub is_restricted: bool,
}

/// Counts as one tunnel until it is dropped.
pub type Permit = Arc<TunnelKey>;

/// The limits that apply to a client that was refused.
#[derive(Debug, thiserror::Error)]
#[error("limits: {per_node} connections per node, {total} in total")]
pub struct LimitReached {
    per_node: usize,
    total: usize,
}

/// The permits of the open tunnels.
#[derive(Default)]
pub struct Permits(Vec<Weak<TunnelKey>>);

impl Permits {
    /// Returns a permit for one more tunnel.
    pub fn acquire(&mut self, key: TunnelKey) -> Result<Permit, LimitReached> {
        self.0.retain(|permit| permit.strong_count() > 0);
        let share = |max: usize| if key.is_restricted { max / 4 * 3 } else { max };
        let per_node = share(MAX_TUNNELS_PER_NODE);
        let total = share(MAX_TUNNELS);
        let to_node = self.0.iter().filter_map(Weak::upgrade).filter(|open| open.node == key.node).count();
        if to_node >= per_node || self.0.len() >= total {
            return Err(LimitReached { per_node, total });
        }
        let permit = Arc::new(key);
        self.0.push(Arc::downgrade(&permit));
        Ok(permit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn viewers_leave_tunnels_for_admins() {
        let mut permits = Permits::default();
        let mut take_all = |node, is_restricted| {
            let key = TunnelKey { node: NodeId::from_random(node), is_restricted };
            Vec::from_iter((0..1000).filter_map(|_| permits.acquire(key).ok()))
        };
        let viewers = [1, 2, 3, 4, 5].map(|node| take_all(node, true));
        assert_eq!(viewers.each_ref().map(Vec::len), [48, 48, 48, 48, 0]);
        assert_eq!([1, 5].map(|node| take_all(node, false).len()), [16, 64]);
        drop(viewers);
        assert_eq!(take_all(5, true).len(), 48);
    }
}
