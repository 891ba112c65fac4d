//! Limits the connections of viewers and deployers, which use the daemon's descriptors and memory. A second quota
//! limits their gRPC calls, because one connection can make many, and a third the bytes of their messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::access::{Principal, Role};
use parking_lot::Mutex;

/// The maximum number of connections of one user or container. A log viewer opens two for each container.
const PER_CLIENT_MAX: usize = 512;
/// How many connections a gRPC connection counts as, because it carries concurrent requests.
const GRPC_WEIGHT: usize = 32;
/// How many bytes of a message count as one connection.
const UNIT_BYTES: usize = 64 << 10;
/// The bytes that one client's share of a quota covers.
pub const CLIENT_BYTES: usize = PER_CLIENT_MAX * UNIT_BYTES;

/// The open connections by client name. Clones share them.
#[derive(Clone)]
pub struct Quota {
    used: Arc<Mutex<BTreeMap<String, usize>>>,
    total_max: usize,
}

impl Quota {
    /// Creates a quota for a process that may open `descriptors` files. A connection needs up to four.
    pub fn new(descriptors: u64) -> Self {
        Self { used: Arc::default(), total_max: (descriptors / 8).min(4096) as usize }
    }

    /// Creates a quota that counts gRPC calls in progress, or their bytes.
    pub fn for_calls() -> Self {
        Self::new(u64::MAX)
    }

    /// Admits a connection. Returns `None` if the client, or all limited clients together, have too many.
    pub fn admit(&self, principal: Principal) -> Option<Admitted> {
        let mut share = self.empty_share(principal);
        share.grow_to(1).then_some(share)
    }

    /// Returns a share that counts nothing until it has to [cover](Admitted::cover) a message.
    pub fn empty_share(&self, principal: Principal) -> Admitted {
        Admitted { principal, weight: 0, quota: self.clone() }
    }
}

/// One connection's share of the quota, which is released on drop.
pub struct Admitted {
    pub principal: Principal,
    weight: usize,
    quota: Quota,
}

impl Admitted {
    /// Counts the connection as a gRPC connection. Returns `None` if that exceeds the quota.
    pub fn for_grpc(mut self) -> Option<Self> {
        self.grow_to(GRPC_WEIGHT).then_some(self)
    }

    /// Grows the share to at least `bytes`. Returns false if that exceeds the quota.
    pub fn cover(&mut self, bytes: usize) -> bool {
        self.grow_to(bytes / UNIT_BYTES)
    }

    fn grow_to(&mut self, weight: usize) -> bool {
        if self.principal.role != Role::Admin && weight > self.weight {
            let added = weight - self.weight;
            let total_max = self.quota.total_max;
            let mut used = self.quota.used.lock();
            let own = used.get(&self.principal.name).unwrap_or(&0) + added;
            if own > PER_CLIENT_MAX.min(total_max / 2) || used.values().sum::<usize>() + added > total_max {
                tracing::warn!(client = self.principal.name, "refusing an API client that has reached its quota");
                return false;
            }
            used.insert(self.principal.name.clone(), own);
            self.weight = weight;
        }
        true
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        let mut used = self.quota.used.lock();
        if let Some((name, own)) = used.remove_entry(&self.principal.name).filter(|(_, own)| *own > self.weight) {
            used.insert(name, own - self.weight);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn viewers_are_limited_separately_and_together_but_admins_are_not() {
        let quota = Quota::new(1024);
        let admit = |name: &str, role| quota.admit(Principal::new(name, role));
        let rest: Vec<_> = (0..1000).filter_map(|_| admit("ann", Role::Viewer)).collect();
        let grpc: Vec<_> = (0..1000).filter_map(|_| admit("bob", Role::Deployer)?.for_grpc()).collect();
        assert_eq!((rest.len(), grpc.len()), (64, 2));
        assert!(admit("eve", Role::Viewer).is_none());
        assert!(admit("root", Role::Admin).and_then(Admitted::for_grpc).is_some());
        drop((rest, grpc));
        assert!(quota.used.lock().is_empty());
    }
}
