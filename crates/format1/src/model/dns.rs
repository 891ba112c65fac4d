//! The DNS settings of containers.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use crate::model::endpoint_options::is_valid_interface_name;

/// The address of a DNS server, such as `192.0.2.1` or `fe80::1%eth0`.
#[derive(Clone, PartialEq, Eq)]
pub struct NameServer {
    pub address: IpAddr,
    /// The IPv6 zone (RFC 4007): the name or index of an interface in the container.
    pub zone: Option<String>,
}

/// The error returned for a malformed [`NameServer`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid IP address: expected an address such as 192.0.2.1 or fe80::1%eth0")]
pub struct ParseNameServerError;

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
