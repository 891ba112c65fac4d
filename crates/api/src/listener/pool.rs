//! The connections in one stage, and the choice of which one to evict. No I/O and no clock.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Instant;

use model::NodeId;

use super::stage::Limits;

/// The source or node that a connection is counted against.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Owner {
    /// An IPv4 address or an IPv6 /64.
    Source(IpAddr),
    /// A worker node, regardless of its address.
    Node(NodeId),
}

impl Owner {
    /// Groups IPv6 addresses by /64, because one host can use all of them (RFC 4291, section 2.5.1).
    pub fn from_address(address: IpAddr) -> Self {
        Self::Source(match address.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
            address => address,
        })
    }
}

/// The connections of one stage, grouped by owner. Each owner's list is in order of arrival and is never empty.
pub(super) struct Pool<T> {
    owners: BTreeMap<Owner, Vec<(Instant, T)>>,
    len: usize,
}

impl<T> Default for Pool<T> {
    fn default() -> Self {
        Self { owners: BTreeMap::new(), len: 0 }
    }
}

impl<T> Pool<T> {
    /// Adds a connection. Returns the connection that was evicted to make space, if any.
    ///
    /// `last_active` orders connections by their latest traffic.
    pub fn insert(
        &mut self,
        owner: Owner,
        connection: T,
        limits: &Limits,
        now: Instant,
        last_active: impl Fn(&T) -> u64,
    ) -> Option<T> {
        let victim = match self.owners.get(&owner) {
            Some(own) if own.len() >= limits.per_owner => Some(owner),
            _ if self.len >= limits.total => self.choose_victim(limits, now),
            _ => None,
        };

        let evicted = victim.and_then(|victim| {
            let index = match limits.deadline {
                // Evict the oldest, so that sending an occasional byte does not protect a connection.
                Some(_) => 0,
                None => self.owners.get(&victim)?.iter().enumerate().min_by_key(|(_, (_, it))| last_active(it))?.0,
            };
            self.take(victim, index)
        });

        self.owners.entry(owner).or_default().push((now, connection));
        self.len += 1;
        evicted
    }

    /// Removes the first connection of `owner` that satisfies `matches`, if any.
    pub fn remove(&mut self, owner: Owner, matches: impl Fn(&T) -> bool) {
        if let Some(index) = self.owners.get(&owner).and_then(|own| own.iter().position(|(_, it)| matches(it))) {
            self.take(owner, index);
        }
    }

    /// Removes and returns the oldest connection.
    pub fn pop_oldest(&mut self) -> Option<T> {
        let (_, owner) = self.oldest()?;
        self.take(owner, 0)
    }

    /// Chooses the owner to evict from when the pool is full: the owner of a stalled connection, or else the owner with
    /// the most connections. Stalled connections are evicted first so that many nodes behind one address do not evict
    /// each other.
    fn choose_victim(&self, limits: &Limits, now: Instant) -> Option<Owner> {
        let (since, owner) = self.oldest()?;
        if limits.deadline.is_some_and(|deadline| now.duration_since(since) > deadline / 10) {
            return Some(owner);
        }
        let most = self.owners.iter().max_by_key(|(_, own)| (own.len(), own.first().map(|(since, _)| now - *since)));
        most.map(|(owner, _)| *owner)
    }

    fn oldest(&self) -> Option<(Instant, Owner)> {
        self.owners.iter().filter_map(|(owner, own)| Some((own.first()?.0, *owner))).min()
    }

    fn take(&mut self, owner: Owner, index: usize) -> Option<T> {
        let own = self.owners.get_mut(&owner)?;
        let (_, connection) = own.remove(index);
        if own.is_empty() {
            self.owners.remove(&owner);
        }
        self.len -= 1;
        Some(connection)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::time::Duration;

    use super::super::Stage;
    use super::*;

    /// A pool of numbered connections, with the limits of a daemon that systemd started.
    struct TestPool {
        pool: Pool<u32>,
        limits: Limits,
        now: Instant,
    }

    impl TestPool {
        fn new(stage: Stage) -> Self {
            Self { pool: Pool::default(), limits: stage.limits(1 << 20), now: Instant::now() }
        }

        /// Adds connection `number` from `source` and returns the evicted connection, if any. Connection 0 always
        /// counts as the most recently active one.
        fn add(&mut self, source: u32, number: u32) -> Option<u32> {
            self.now += Duration::from_micros(10);
            let owner = Owner::from_address(Ipv4Addr::from_bits(source).into());
            self.pool.insert(owner, number, &self.limits, self.now, |number| u64::from(number.wrapping_sub(1)))
        }
    }

    #[test]
    fn ipv6_sources_are_grouped_by_prefix_and_mapped_addresses_are_ipv4() {
        let owner = |text: &str| Owner::from_address(text.parse().unwrap());
        assert_eq!(owner("2001:db8::1"), owner("2001:db8::ffff:1:2:3"));
        assert_ne!(owner("2001:db8::1"), owner("2001:db8:0:1::1"));
        assert_eq!(owner("::ffff:192.0.2.1"), owner("192.0.2.1"));
        assert_ne!(owner("::ffff:192.0.2.1"), owner("::ffff:192.0.2.2"));
    }

    #[test]
    fn source_over_limit_evicts_its_oldest_connection() {
        let mut pool = TestPool::new(Stage::Connected);
        pool.add(1, 0);
        let evicted: Vec<u32> = (1..=2000).filter_map(|number| pool.add(2, number)).collect();
        assert_eq!(evicted, (1..=2000 - 640).collect::<Vec<_>>());
    }

    #[test]
    fn flood_from_many_addresses_does_not_evict_source_with_one_connection() {
        let mut pool = TestPool::new(Stage::Handshake);
        pool.add(1, 0);
        let evicted: Vec<u32> = (1..=5000).filter_map(|number| pool.add(2 + number % 200, number)).collect();
        assert_eq!((pool.pool.len, evicted.len()), (1024, 5001 - 1024));
        assert!(!evicted.contains(&0));
    }

    #[test]
    fn stalled_connections_are_evicted_before_those_sharing_an_address() {
        let mut pool = TestPool::new(Stage::Handshake);
        assert_eq!((0..1024).filter_map(|number| pool.add(100 + number, number)).count(), 0);
        pool.now += Duration::from_secs(2);
        let evicted: Vec<u32> = (2000..2500).filter_map(|number| pool.add(1, number)).collect();
        assert_eq!(evicted, (0..500).collect::<Vec<_>>());
    }

    #[test]
    fn idle_connections_are_evicted_before_an_older_active_transfer() {
        let mut pool = TestPool::new(Stage::Public);
        assert_eq!((0..1538).filter_map(|number| pool.add(1, number)).collect::<Vec<_>>(), [1, 2]);
    }

    #[test]
    fn unauthenticated_pools_hold_at_most_half_of_the_descriptors() {
        for descriptors in [256, 1024, 20_000, 1 << 20] {
            for stage in [Stage::Connected, Stage::Queued, Stage::Handshake, Stage::Anonymous] {
                assert!(stage.limits(descriptors).total * 10 <= descriptors / 2, "{stage:?} of {descriptors}");
            }
        }
    }
}
