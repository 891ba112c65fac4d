//! Finds the owner of an address by longest-prefix match.

use std::collections::HashMap;
use std::net::IpAddr;

use model::IpSubnet;

/// A longest-prefix-match table from IP prefixes to their owners. Lookups are fast enough to run for every packet.
#[derive(Debug, Clone)]
pub struct AllowedIps<T> {
    v4: Vec<Level<T>>,
    v6: Vec<Level<T>>,
}

/// All prefixes of the same length.
#[derive(Debug, Clone)]
struct Level<T> {
    mask: u128,
    owners: HashMap<u128, T>,
}

impl<T> Default for AllowedIps<T> {
    fn default() -> Self {
        Self { v4: Vec::new(), v6: Vec::new() }
    }
}

/// Returns an address as a left-aligned 128-bit number, so that the same masks work for both families.
fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(four) => u128::from(u32::from(four)) << 96,
        IpAddr::V6(six) => u128::from(six),
    }
}

impl<T: Copy + PartialEq> AllowedIps<T> {
    /// Builds the table and also returns the rejected claims. If two owners claim the same prefix, the first wins.
    pub fn new(claims: impl IntoIterator<Item = (IpSubnet, T)>) -> (Self, Vec<(IpSubnet, T)>) {
        let mut owners = Self::default();
        let mut rejected = Vec::new();
        for (prefix, owner) in claims {
            let levels = if prefix.is_ipv4() { &mut owners.v4 } else { &mut owners.v6 };
            let mask = u128::MAX.checked_shl(128 - u32::from(prefix.prefix())).unwrap_or(0);
            // Longer masks are numerically greater and come first.
            let at = levels.partition_point(|level| level.mask > mask);
            if levels.get(at).is_none_or(|level| level.mask != mask) {
                levels.insert(at, Level { mask, owners: HashMap::new() });
            }

            if let Some(level) = levels.get_mut(at)
                && *level.owners.entry(bits(prefix.network())).or_insert(owner) != owner
            {
                rejected.push((prefix, owner));
            }
        }
        (owners, rejected)
    }

    /// Returns the owner of the longest prefix that contains `address`.
    pub fn get(&self, address: IpAddr) -> Option<T> {
        let levels = if address.is_ipv4() { &self.v4 } else { &self.v6 };
        let bits = bits(address);
        levels.iter().find_map(|level| level.owners.get(&(bits & level.mask)).copied())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn lookup_separates_ipv4_from_ipv6_and_duplicate_prefix_is_rejected() {
        let prefix = |text: &str| text.parse::<IpSubnet>().unwrap();
        let claims = [("10.0.0.0/26", 1), ("10.0.0.7/32", 2), ("fd00::/74", 3), ("10.0.0.7/32", 4), ("0.0.0.0/0", 5)];
        let (owners, rejected) = AllowedIps::new(claims.map(|(text, owner)| (prefix(text), owner)));
        assert_eq!(rejected, [(prefix("10.0.0.7/32"), 4)]);
        let of = |text: &str| owners.get(text.parse().unwrap());
        assert_eq!([of("10.0.0.6"), of("10.0.0.7"), of("10.0.0.64")], [Some(1), Some(2), Some(5)]);
        assert_eq!([of("fd00::1"), of("fd01::1"), of("::ffff:10.0.0.7")], [Some(3), None, None]);
    }

    proptest! {
        #[test]
        fn longest_prefix_wins(parts in proptest::collection::btree_map((0u8..16, 20u8..=32), 0u8..9, 0..12), last: u8) {
            let claims: Vec<(IpSubnet, u8)> = parts
                .into_iter()
                .map(|((last, length), owner)| (IpSubnet::new([10, 0, 0, last].into(), length).unwrap(), owner))
                .collect();
            let (owners, _) = AllowedIps::new(claims.iter().copied());
            let address = IpAddr::from([10, 0, 0, last % 20]);
            let longest = claims.iter().filter(|(prefix, _)| prefix.contains(address)).map(|(prefix, _)| prefix.prefix()).max();
            let expected = claims.iter().find(|(prefix, _)| prefix.contains(address) && Some(prefix.prefix()) == longest);
            prop_assert_eq!(owners.get(address), expected.map(|(_, owner)| *owner));
        }
    }
}
