//! The other nodes that terminate TLS, and the order in which they are tried.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use model::proxy::TlsTerminator;
use parking_lot::Mutex;

use super::Table;

/// Another node's proxy. Consecutive configurations share it.
pub struct Terminator {
    pub spec: TlsTerminator,
    pub device: String,
    avoided_until: Mutex<Instant>,
}

impl Terminator {
    pub(super) fn new(spec: TlsTerminator, device: &str) -> Self {
        Self { spec, device: device.to_owned(), avoided_until: Mutex::new(Instant::now()) }
    }

    /// Makes new connections try other nodes first.
    pub fn avoid_for(&self, duration: Duration) {
        *self.avoided_until.lock() = Instant::now() + duration;
    }
}

impl Table {
    /// Returns the nodes to try for `client`, best first. A client keeps its node, so that it can resume TLS sessions.
    pub fn terminators_for(&self, client: IpAddr) -> Vec<Arc<Terminator>> {
        let now = Instant::now();
        let hasher = BuildHasherDefault::<DefaultHasher>::default();

        let mut terminators = Vec::from_iter(self.terminators.values().cloned());
        terminators.sort_by_cached_key(|it| {
            let is_avoided = *it.avoided_until.lock() > now;
            (it.spec.is_stale, is_avoided, hasher.hash_one((client, it.spec.address)))
        });
        terminators
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_keeps_its_node_until_that_fails_and_stale_nodes_come_last() {
        let specs = [1, 2, 3].map(|port| TlsTerminator {
            address: ([127, 0, 0, 1], port).into(),
            source: None,
            is_stale: port == 3,
        });
        let terminators = specs.map(|spec| (spec, Arc::new(Terminator::new(spec, "")))).into();
        let table = Table { terminators, ..Table::default() };
        let client = IpAddr::from([203, 0, 113, 1]);
        let order = || Vec::from_iter(table.terminators_for(client).iter().map(|it| it.spec.address.port()));

        let before = order();
        assert_eq!(order(), before);

        table.terminators_for(client)[0].avoid_for(Duration::from_secs(3600));
        assert_eq!(order(), [before[1], before[0], 3]);
    }
}
