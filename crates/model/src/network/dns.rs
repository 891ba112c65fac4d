//! The DNS settings of containers.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::is_valid_interface_name;

/// Overrides of the host's resolv.conf(5). An empty list keeps the host's setting.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DnsConfig {
    pub servers: Vec<NameServer>,
    /// The search domains. A lone `.` means none.
    pub search: Vec<String>,
    pub options: Vec<String>,
}

/// The address of a DNS server, such as `192.0.2.1` or `fe80::1%eth0`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameServer {
    pub address: IpAddr,
    /// The IPv6 zone (RFC 4007): the name or index of an interface in the container.
    pub zone: Option<String>,
}

/// The error returned for a malformed [`NameServer`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid IP address: expected an address such as 192.0.2.1 or fe80::1%eth0")]
pub struct ParseNameServerError;

impl From<IpAddr> for NameServer {
    fn from(address: IpAddr) -> Self {
        Self { address, zone: None }
    }
}

impl FromStr for NameServer {
    type Err = ParseNameServerError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (address, zone) = text.split_once('%').map_or((text, None), |(address, zone)| (address, Some(zone)));
        let address: IpAddr = address.parse().map_err(|_| ParseNameServerError)?;
        let is_valid = zone.is_none_or(|zone| address.is_ipv6() && (zone == "lo" || is_valid_interface_name(zone)));
        is_valid.then(|| Self { address, zone: zone.map(String::from) }).ok_or(ParseNameServerError)
    }
}

impl fmt::Display for NameServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.zone {
            Some(zone) => write!(f, "{}%{zone}", self.address),
            None => write!(f, "{}", self.address),
        }
    }
}

impl Serialize for NameServer {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for NameServer {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zone_must_be_an_interface_and_follow_an_ipv6_address() {
        for text in ["192.0.2.1", "fe80::1", "fe80::1%eth0", "fe80::1%lo", "fe80::1%7"] {
            assert_eq!(text.parse::<NameServer>().unwrap().to_string(), text);
        }
        for text in ["dns", "192.0.2.1%eth0", "fe80::1%", "fe80::1%a\nsearch b"] {
            assert!(text.parse::<NameServer>().is_err(), "{text}");
        }
    }
}
