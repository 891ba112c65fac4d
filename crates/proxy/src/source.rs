//! Keeps one client from using up the proxy's capacity. A source is an IPv4 address or an IPv6 /64.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::counts::Gauge;

/// The resources that one source holds.
#[derive(Default)]
pub struct Source {
    pub forwarded_requests: Gauge,
    pub waiting_requests: Gauge,
    pub relays: Gauge,
    pub buffered_bytes: AtomicUsize,
    pub waiting_logins: Gauge,
    /// Held while a password from this source is queued or being verified.
    pub login: tokio::sync::Mutex<()>,
}

/// The sources in use. Each connection, and each request through a trusted proxy, holds one strong reference.
#[derive(Default)]
pub struct Sources(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    by_address: HashMap<IpAddr, Weak<Source>>,
    /// The number of entries that the last cleanup kept.
    kept: usize,
}

impl Sources {
    /// Registers a connection, unless its source already has too many of the `open` ones.
    pub fn admit(&self, address: IpAddr, open: u64, limit: usize) -> Option<Arc<Source>> {
        let source = self.get(address);
        let held = Arc::strong_count(&source) as u64 - 1;
        (!exceeds_share(held, open, limit)).then_some(source)
    }

    /// Returns the source that `address` belongs to.
    pub fn get(&self, address: IpAddr) -> Arc<Source> {
        let key = source_of(address);
        let mut sources = self.0.lock();
        if sources.by_address.len() > 2 * sources.kept + 1024 {
            sources.by_address.retain(|_, source| source.strong_count() > 0);
            sources.kept = sources.by_address.len();
        }

        let entry = sources.by_address.entry(key).or_default();
        let source = entry.upgrade().unwrap_or_default();
        *entry = Arc::downgrade(&source);
        source
    }
}

/// Returns the first address of the source that `address` belongs to.
pub fn source_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => address.into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
    }
}

/// Returns whether a source that has `held` of the `total` units in use must not take another.
///
/// A fixed quota would throttle a CDN or NAT gateway. Instead, the last eighth of `limit` is reserved for sources that
/// hold little.
pub fn exceeds_share(held: u64, total: u64, limit: usize) -> bool {
    let limit = limit as u64;
    total >= limit - limit / 8 && held > limit / 512
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv6_addresses_in_one_prefix_are_one_source() {
        let sources = Sources::default();
        let admit = |address: &str| sources.admit(address.parse().unwrap(), 7, 8);
        let first = admit("2001:db8::1").unwrap();
        assert!(admit("2001:db8::2").is_none());
        assert!(admit("2001:db8:0:1::1").is_some());
        drop(first);
        assert!(admit("2001:db8::2").is_some());
    }

    #[test]
    fn sources_without_connections_are_removed() {
        let sources = Sources::default();
        for number in 0..3000_u32 {
            sources.admit(number.to_be_bytes().into(), 0, 8);
        }
        assert!(sources.0.lock().by_address.len() <= 1025);
    }
}
