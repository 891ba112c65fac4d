//! Per-source limit on WireGuard handshake initiations, each of which costs a Diffie-Hellman operation.
//!
//! Under load, boringtun makes a sender prove its address with a cookie, but then accepts any number of initiations
//! from that address. The WireGuard paper (section 5.3) adds a rate limit per address, as this module does.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use model::IpSubnet;

/// Number of handshake initiations per second above which the per-source limit applies. Below this rate boringtun does
/// not verify source addresses, so an attacker could use forged packets to exhaust a peer's limit.
pub(super) const UNDER_LOAD: u64 = 2_000;
/// Maximum number of handshake initiations per second from one IPv4 address or IPv6 /64 under load.
const PER_SOURCE: u32 = 20;
/// Maximum number of distinct sources served per second under load.
const MAX_SOURCES: usize = 1024;
const WINDOW: Duration = Duration::from_secs(1);

/// Rate limiter that counts the handshake initiations of the current second.
#[derive(Debug, Default)]
pub(super) struct HandshakeLimiter {
    since: Option<Instant>,
    total: u64,
    by_source: HashMap<IpSubnet, u32>,
}

impl HandshakeLimiter {
    /// Counts an initiation whose MACs are valid, and returns whether to process it.
    pub(super) fn admit(&mut self, source: IpAddr, now: Instant) -> bool {
        if self.since.is_none_or(|since| now.saturating_duration_since(since) >= WINDOW) {
            *self = Self { since: Some(now), ..Self::default() };
        }

        self.total += 1;
        if self.total <= UNDER_LOAD {
            return true;
        }

        let source = source.to_canonical();
        let Some(prefix) = IpSubnet::new(source, if source.is_ipv4() { 32 } else { 64 }) else { return false };
        if self.by_source.len() >= MAX_SOURCES && !self.by_source.contains_key(&prefix) {
            return false;
        }

        let count = self.by_source.entry(prefix).or_default();
        *count = count.saturating_add(1);
        *count <= PER_SOURCE
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn handshake_flood_does_not_block_other_sources() {
        let mut handshakes = HandshakeLimiter::default();
        let now = Instant::now();
        let rotating = (0..10_000).map(|last| IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, last]));
        let admitted = rotating.filter(|source| handshakes.admit(*source, now)).count();
        assert_eq!(admitted as u64, UNDER_LOAD + u64::from(PER_SOURCE));
        assert!(handshakes.admit([192, 0, 2, 1].into(), now));

        let many = (0..10_000).map(|number| IpAddr::from(Ipv4Addr::from_bits(number)));
        assert_eq!(many.filter(|source| handshakes.admit(*source, now)).count(), MAX_SOURCES - 2);
        assert!(handshakes.admit("2001:db8::1".parse().unwrap(), now + WINDOW));
        assert!(handshakes.by_source.is_empty());
    }
}
