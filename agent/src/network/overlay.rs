//! Converts a `network create` request into the spec of a swarm network. Pure.

use model::{DriverOptions, Ipam, NetworkDriver, NetworkSpec};
use net::plan::Family;

use super::ipam::{self, IpamRequest};
use super::local::CreateNetwork;
use crate::{Error, Result};

impl CreateNetwork {
    /// Converts the request into the spec to send to the managers.
    ///
    /// # Errors
    /// Returns [`Error::Network`] if an option is invalid or cannot work across nodes.
    pub fn into_swarm_spec(self) -> Result<NetworkSpec> {
        let Self { name, driver, options, labels, internal, attachable, families, ipam: wanted } = self;
        let invalid = |reason: String| Error::Network { name: name.clone(), reason };
        let link = DriverOptions::parse(&driver, &options).map_err(|error| invalid(error.to_string()))?.link;
        if link != NetworkDriver::Routed {
            return Err(invalid("a bridge interface is local to one node: omit the bridge options".into()));
        }
        validate_ipam(&families, &wanted).map_err(invalid)?;
        let IpamRequest { subnets, ranges, gateways, auxiliary } = wanted;
        let (no_ipv4, ipv6) = (!families.contains(&Family::V4), families.contains(&Family::V6));
        let ipam = Ipam { no_ipv4, ipv6, ranges, gateways, auxiliary };
        Ok(NetworkSpec { name, labels, stack: None, internal, attachable, subnets, driver, options, ipam })
    }
}

/// Checks that the addressing options are consistent. The managers check for overlaps and choose whatever is
/// unspecified.
fn validate_ipam(families: &[Family], wanted: &IpamRequest) -> std::result::Result<(), String> {
    let IpamRequest { subnets, ranges, gateways, auxiliary } = wanted;
    if subnets.is_empty() && !(ranges.is_empty() && gateways.is_empty() && auxiliary.is_empty()) {
        return Err("an IP range, gateway or auxiliary address requires --subnet".into());
    }
    let given = families.iter().copied().filter(|family| subnets.iter().any(|subnet| family.matches(subnet)));
    let given: Vec<Family> = given.collect();
    let families = if given.is_empty() { families } else { &given };
    if subnets.is_empty() && !families.is_empty() {
        return Ok(());
    }
    ipam::pools(families, wanted, &[], None).map(drop).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(families: &[Family], subnets: &[&str], change: impl FnOnce(&mut CreateNetwork)) -> Result<NetworkSpec> {
        let subnets = subnets.iter().map(|subnet| subnet.parse().unwrap()).collect();
        let mut request = CreateNetwork {
            name: "far".into(),
            driver: "overlay".into(),
            families: families.to_vec(),
            ipam: IpamRequest { subnets, ..IpamRequest::default() },
            ..CreateNetwork::default()
        };
        change(&mut request);
        request.into_swarm_spec()
    }

    #[test]
    fn spec_contains_only_requested_options() {
        let plain = spec(&[Family::V4], &[], |_| ()).unwrap();
        assert_eq!(plain, NetworkSpec { name: "far".into(), driver: "overlay".into(), ..NetworkSpec::default() });
        let both = spec(&Family::ALL, &["fd00:7::/64"], |request| {
            request.ipam.gateways = vec!["fd00:7::9".parse().unwrap()];
            request.options = [("encrypted".to_owned(), String::new())].into();
        });
        let both = both.unwrap();
        assert_eq!(
            (both.subnets.len(), both.ipam.gateways.len(), both.ipam.ipv6, both.ipam.no_ipv4),
            (1, 1, true, false)
        );
        assert!(both.options.contains_key("encrypted"));
    }

    #[test]
    fn invalid_options_are_named_in_error() {
        let gateway = |request: &mut CreateNetwork| request.ipam.gateways = vec!["10.7.0.1".parse().unwrap()];
        let option = |key: &'static str, value: &'static str| {
            move |request: &mut CreateNetwork| request.options = [(key.to_owned(), value.to_owned())].into()
        };
        let cases = [
            (spec(&[Family::V4], &[], gateway), "requires --subnet"),
            (spec(&Family::ALL, &["fd00:7::/64"], gateway), "gateway 10.7.0.1 is outside"),
            (spec(&[Family::V4], &["fd00:7::/64"], |_| ()), "add --ipv6"),
            (spec(&[Family::V4], &["10.7.0.0/24", "fd00:7::/64"], |_| ()), "add --ipv6"),
            (spec(&[], &[], |_| ()), "neither IPv4 nor IPv6"),
            (spec(&[Family::V4], &[], option("orca.link", "l2")), "local to one node"),
            (spec(&[Family::V4], &[], option("colour", "red")), "colour=red"),
        ];
        for (outcome, expected) in cases {
            let outcome = outcome.unwrap_err().to_string();
            assert!(outcome.contains(expected) && outcome.contains("far"), "{outcome}");
        }
    }
}
