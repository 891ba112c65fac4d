//! IP subnets and MAC addresses.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// An IP subnet in CIDR notation, such as `10.4.0.0/24`. The host bits are zero.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IpSubnet {
    address: IpAddr,
    prefix: u8,
}

/// The error returned for a malformed subnet, or a prefix that is too long for the address family.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid subnet {0:?}: expected ADDRESS/PREFIX, such as 10.4.0.0/24")]
pub struct ParseSubnetError(String);

const fn width(address: IpAddr) -> u8 {
    match address {
        IpAddr::V4(_) => 32,
        IpAddr::V6(_) => 128,
    }
}

/// Returns the address as an integer. An IPv4 address occupies the low 32 bits.
fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(v4) => u128::from(u32::from(v4)),
        IpAddr::V6(v6) => u128::from(v6),
    }
}

fn from_bits(family: IpAddr, bits: u128) -> IpAddr {
    match family {
        // Callers keep IPv4 values below 2^32.
        IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::from(bits as u32)),
        IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::from(bits)),
    }
}

impl IpSubnet {
    /// Returns the subnet that contains `address`, or `None` if `prefix` is too long for the address family.
    pub fn new(address: IpAddr, prefix: u8) -> Option<Self> {
        let host_bits = width(address).checked_sub(prefix)?;
        let mask = u128::MAX.checked_shl(u32::from(host_bits)).unwrap_or(0);
        Some(Self { address: from_bits(address, bits(address) & mask), prefix })
    }

    /// Returns the network address, which is the first address of the subnet.
    pub const fn network(&self) -> IpAddr {
        self.address
    }

    /// Returns the prefix length in bits.
    pub const fn prefix(&self) -> u8 {
        self.prefix
    }

    pub const fn is_ipv4(&self) -> bool {
        self.address.is_ipv4()
    }

    /// Returns the number of addresses in the subnet, saturating at `u128::MAX` for `::/0`.
    pub fn size(&self) -> u128 {
        1u128.checked_shl(u32::from(width(self.address) - self.prefix)).unwrap_or(u128::MAX)
    }

    /// Returns the address at `offset` from the network address, or `None` if that is outside the subnet.
    pub fn nth(&self, offset: u128) -> Option<IpAddr> {
        (offset < self.size()).then(|| from_bits(self.address, bits(self.address) + offset))
    }

    /// Returns the offset of `address` from the network address, or `None` if it is outside the subnet.
    pub fn offset_of(&self, address: IpAddr) -> Option<u128> {
        self.contains(address).then(|| bits(address) - bits(self.address))
    }

    /// Returns whether `address` is in the subnet.
    pub fn contains(&self, address: IpAddr) -> bool {
        Self::new(address, self.prefix).is_some_and(|other| other == *self && address.is_ipv4() == self.is_ipv4())
    }

    /// Returns whether a host can have `address` in this subnet. The first and last address are reserved, unless the
    /// subnet has no others (RFC 3021).
    pub fn is_usable(&self, address: IpAddr) -> bool {
        self.offset_of(address).is_some_and(|offset| self.size() <= 2 || (1..self.size() - 1).contains(&offset))
    }

    /// Returns whether every address of `inner` is in the subnet.
    pub fn covers(&self, inner: &Self) -> bool {
        self.contains(inner.address) && self.prefix <= inner.prefix
    }

    /// Returns whether the two subnets have an address in common.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.contains(other.address) || other.contains(self.address)
    }

    /// Splits the subnet into blocks with the prefix length `prefix` and returns the block at `index`.
    pub fn block(&self, prefix: u8, index: u128) -> Option<Self> {
        if prefix < self.prefix || prefix > width(self.address) {
            return None;
        }
        let block_bits = u32::from(width(self.address) - prefix);
        let offset = index.checked_shl(block_bits).filter(|offset| offset >> block_bits == index)?;
        Self::new(self.nth(offset)?, prefix)
    }
}

impl fmt::Display for IpSubnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.prefix)
    }
}

impl fmt::Debug for IpSubnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "IpSubnet({self})")
    }
}

impl FromStr for IpSubnet {
    type Err = ParseSubnetError;

    /// Parses CIDR notation. Host bits, as in `10.4.0.1/24`, are accepted and cleared, as in Docker.
    fn from_str(text: &str) -> Result<Self, ParseSubnetError> {
        let error = || ParseSubnetError(text.chars().take(80).collect());
        let (address, prefix) = text.split_once('/').ok_or_else(error)?;
        let address = address.parse().map_err(|_| error())?;
        let prefix = prefix.parse().map_err(|_| error())?;
        Self::new(address, prefix).ok_or_else(error)
    }
}

impl Serialize for IpSubnet {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for IpSubnet {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = std::borrow::Cow::<str>::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

/// A MAC address such as `02:42:0a:04:00:07`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MacAddress([u8; 6]);

/// The error returned for a string that is not a unicast MAC address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid MAC address {0:?}: expected a unicast address of six hexadecimal bytes, such as 02:42:0a:04:00:07")]
pub struct ParseMacError(String);

impl MacAddress {
    /// Returns the locally administered MAC address that Docker derives from a container's IP address. For IPv6, the
    /// last four bytes are used.
    pub const fn from_ip(address: IpAddr) -> Self {
        let [a, b, c, d] = match address {
            IpAddr::V4(address) => address.octets(),
            IpAddr::V6(address) => {
                let [.., a, b, c, d] = address.octets();
                [a, b, c, d]
            }
        };
        Self([2, 0x42, a, b, c, d])
    }

    pub const fn octets(self) -> [u8; 6] {
        self.0
    }
}

impl fmt::Display for MacAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}")
    }
}

impl FromStr for MacAddress {
    type Err = ParseMacError;

    /// Parses six bytes separated by `:` or `-`. Rejects multicast addresses (odd first byte) and the all-zero address.
    fn from_str(text: &str) -> Result<Self, ParseMacError> {
        let error = || ParseMacError(text.chars().take(80).collect());
        let mut bytes = [0; 6];
        let mut parts = text.split([':', '-']);
        for byte in &mut bytes {
            let part = parts.next().filter(|part| part.len() == 2 && !part.starts_with('+')).ok_or_else(error)?;
            *byte = u8::from_str_radix(part, 16).map_err(|_| error())?;
        }
        if parts.next().is_some() || bytes[0] & 1 == 1 || bytes == [0; 6] { Err(error()) } else { Ok(Self(bytes)) }
    }
}

impl Serialize for MacAddress {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for MacAddress {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = std::borrow::Cow::<str>::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

/// An address range that is divided into subnets of equal size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressPool {
    pub base: IpSubnet,
    /// The prefix length of each subnet.
    pub prefix: u8,
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn subnet(text: &str) -> IpSubnet {
        text.parse().unwrap()
    }

    #[test]
    fn subnet_offsets_and_blocks() {
        let net = subnet("10.4.0.9/24");
        assert_eq!(net.to_string(), "10.4.0.0/24");
        assert_eq!(net.nth(255), Some("10.4.0.255".parse().unwrap()));
        assert_eq!(net.nth(256), None);
        assert_eq!(net.offset_of("10.4.0.7".parse().unwrap()), Some(7));
        assert_eq!(subnet("10.0.0.0/8").block(24, 65_535), Some(subnet("10.255.255.0/24")));
        assert_eq!(subnet("10.0.0.0/8").block(24, 65_536), None);
        assert!(!net.contains("::a04:1".parse().unwrap()));
    }

    #[test]
    fn mac_addresses_are_derived_and_parsed() {
        let address = MacAddress::from_ip(Ipv4Addr::new(10, 4, 0, 255).into());
        assert_eq!(address.to_string(), "02:42:0a:04:00:ff");
        assert_eq!("02-42-0A-04-00-FF".parse(), Ok(address));
        for bad in [
            "",
            "02:42:0a:04:00",
            "02:42:0a:04:00:ff:00",
            "01:00:00:00:00:01",
            "00:00:00:00:00:00",
            "2:42:a:4:0:f",
            "+2:42:0a:04:00:ff",
        ] {
            assert!(bad.parse::<MacAddress>().is_err(), "{bad}");
        }
    }

    proptest! {
        #[test]
        fn subnets_round_trip_through_strings(address: IpAddr, prefix in 0u8..=128) {
            if let Some(net) = IpSubnet::new(address, prefix) {
                prop_assert!(net.contains(address));
                prop_assert_eq!(net.to_string().parse::<IpSubnet>(), Ok(net));
                prop_assert!(net.overlaps(&net));
            }
        }

        #[test]
        fn parsing_arbitrary_text_never_panics(text: String, prefix: u8, index: u128) {
            if let Ok(net) = text.parse::<IpSubnet>() {
                let _ = net.block(prefix, index);
            }
        }
    }
}
