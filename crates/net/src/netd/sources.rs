//! Per-source limits on proxied connections and UDP flows, counted across all ports of the node.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::IpAddr;
use std::sync::Arc;

use model::IpSubnet;
use parking_lot::Mutex;

/// Pairs of an IPv6 prefix length and the share of the node's connection limit, in sixteenths, that one such prefix may
/// use. Prefixes are limited because one client often controls a whole /64 or /48. Each share is below the per-port
/// limit, so no source can saturate a port.
const SHARES: [(u8, usize); 3] = [(128, 1), (64, 2), (48, 3)];
/// The same for IPv4.
const SHARES_V4: [(u8, usize); 3] = [(32, 1), (24, 2), (16, 3)];

/// Counts open connections by source prefix. Only prefixes with an open connection take memory.
#[derive(Debug, Clone)]
pub(super) struct SourceLimits {
    open: Arc<Mutex<HashMap<IpSubnet, usize>>>,
    capacity: usize,
}

/// A permit for one connection from a source, released on drop.
#[derive(Debug)]
pub(super) struct Permit {
    sources: SourceLimits,
    prefixes: Vec<IpSubnet>,
}

impl SourceLimits {
    /// Creates the limits for a node that proxies at most `capacity` connections.
    pub(super) fn new(capacity: usize) -> Self {
        Self { open: Arc::default(), capacity }
    }

    /// Counts a new connection, or returns `None` if the client or one of its prefixes is at its limit. Loopback is
    /// exempt, because all local processes share it.
    pub(super) fn try_acquire(&self, client: IpAddr) -> Option<Permit> {
        let mut open = self.open.lock();
        let mut prefixes = Vec::new();
        let shares = if client.is_ipv4() { SHARES_V4 } else { SHARES };
        for (length, share) in shares.into_iter().filter(|_| !client.is_loopback()) {
            let prefix = IpSubnet::new(client, length)?;
            if open.get(&prefix).is_some_and(|count| *count >= self.capacity * share / 16) {
                return None;
            }
            prefixes.push(prefix);
        }
        prefixes.iter().for_each(|prefix| *open.entry(*prefix).or_default() += 1);
        Some(Permit { sources: self.clone(), prefixes })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut open = self.sources.open.lock();
        for prefix in &self.prefixes {
            match open.entry(*prefix) {
                Entry::Occupied(mut count) if *count.get() > 1 => *count.get_mut() -= 1,
                Entry::Occupied(count) => drop(count.remove()),
                Entry::Vacant(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_limited_per_source_prefix_and_released_on_drop() {
        let sources = SourceLimits::new(64);
        let flood = |client: &str| {
            std::iter::from_fn(|| sources.try_acquire(client.parse().unwrap())).take(100).collect::<Vec<_>>()
        };
        let clients =
            ["2001:db8::1", "2001:db8::2", "2001:db8::3", "2001:db8:0:1::1", "2001:db8:0:2::1", "2001:db8:1::1", "::1"];
        let held = clients.map(flood);
        assert_eq!(held.each_ref().map(Vec::len), [4, 4, 0, 4, 0, 4, 100]);
        drop(held);
        assert!(sources.open.lock().is_empty());
    }
}
