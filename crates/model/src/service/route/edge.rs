//! The cluster's settings for the proxy: its ports, and the CDN or load balancer in front of it.

use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::RouteError;
use super::parse::parse_range;
use super::validate::check_host;
use crate::IpSubnet;

const RANGES_MAX: usize = 256;
const STOP_DELAY_MAX: Duration = Duration::from_secs(120);

/// How the proxy treats the machines in front of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EdgeSettings {
    /// The HTTP proxies whose `X-Forwarded-For` and `X-Forwarded-Proto` fields apply.
    pub trusted_proxies: Vec<IpSubnet>,
    /// The load balancers that may start a connection with a PROXY protocol header.
    pub protocol_sources: Vec<IpSubnet>,
    /// The host that serves the handshakes and requests that match no other. Empty for none.
    pub default_host: String,
    /// How long a stopping node keeps serving after its health check has begun to fail.
    pub stop_delay: Duration,
}

impl EdgeSettings {
    /// Parses addresses and subnets that are separated by commas or white space, or the word `none`.
    ///
    /// # Errors
    /// Fails if an item is invalid. Empty text is an error, so that a failed download cannot clear a list.
    pub fn parse_ranges(text: &str) -> Result<Vec<IpSubnet>, RouteError> {
        let invalid = |item: &str| RouteError::new("", format!("expected IP addresses, subnets or none, not {item:?}"));
        let spaced = text.replace(',', " ");

        match spaced.trim() {
            "none" => Ok(Vec::new()),
            "" => Err(invalid(text)),
            list => list.split_whitespace().map(|item| parse_range(item).ok_or_else(|| invalid(item))).collect(),
        }
    }

    /// Returns whether the forwarding fields of requests from `address` apply.
    pub fn trusts(&self, address: IpAddr) -> bool {
        self.trusted_proxies.iter().any(|range| range.contains(address))
    }

    /// Returns whether `address` may send a PROXY protocol header.
    pub fn accepts_protocol_from(&self, address: IpAddr) -> bool {
        self.protocol_sources.iter().any(|range| range.contains(address))
    }

    /// Checks the limits and the default host.
    ///
    /// # Errors
    /// Returns the first invalid setting.
    pub fn validate(&self) -> Result<(), RouteError> {
        let invalid = |reason: String| Err(RouteError::new("", reason));
        for ranges in [&self.trusted_proxies, &self.protocol_sources] {
            if ranges.len() > RANGES_MAX {
                return invalid(format!("a list can have at most {RANGES_MAX} ranges; use larger subnets"));
            }
            if let Some(all) = ranges.iter().find(|range| range.prefix() == 0) {
                return invalid(format!("{all} would let every client forge its address; list only your balancers"));
            }
        }

        if self.stop_delay > STOP_DELAY_MAX {
            return invalid(format!("the stop delay can be at most {} seconds", STOP_DELAY_MAX.as_secs()));
        }

        match self.default_host.as_str() {
            "" => Ok(()),
            host if host.starts_with('*') => {
                invalid("the default host cannot be a wildcard; use a name that it matches".into())
            }
            host => check_host(host),
        }
    }

    /// Takes each setting that is empty or zero from `other`.
    pub fn or(self, other: Self) -> Self {
        fn choose<T: Default + PartialEq>(own: T, other: T) -> T {
            if own == T::default() { other } else { own }
        }

        Self {
            trusted_proxies: choose(self.trusted_proxies, other.trusted_proxies),
            protocol_sources: choose(self.protocol_sources, other.protocol_sources),
            default_host: choose(self.default_host, other.default_host),
            stop_delay: choose(self.stop_delay, other.stop_delay),
        }
    }
}

/// The TCP ports on which the proxy listens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyPorts {
    pub http: u16,
    pub https: u16,
}

impl Default for ProxyPorts {
    fn default() -> Self {
        Self { http: 80, https: 443 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_none_clears_a_list() {
        assert_eq!(EdgeSettings::parse_ranges("10.0.0.1, 10.1.0.0/16\n::1\n").unwrap().len(), 3);
        assert!(EdgeSettings::parse_ranges("none").unwrap().is_empty());

        for text in ["", " ,", "none,::1", "<html>"] {
            assert!(EdgeSettings::parse_ranges(text).is_err(), "{text}");
        }
    }

    #[test]
    fn unsafe_settings_are_rejected() {
        let valid = || EdgeSettings { default_host: "a.test".into(), ..EdgeSettings::default() };
        valid().validate().unwrap();

        for settings in [
            EdgeSettings { trusted_proxies: vec!["0.0.0.0/0".parse().unwrap()], ..valid() },
            EdgeSettings { protocol_sources: vec!["::1/128".parse().unwrap(); RANGES_MAX + 1], ..valid() },
            EdgeSettings { default_host: "*.a.test".into(), ..valid() },
            EdgeSettings { default_host: "a.test/x".into(), ..valid() },
            EdgeSettings { stop_delay: Duration::MAX, ..valid() },
        ] {
            assert!(settings.validate().is_err(), "{settings:?}");
        }
    }
}
