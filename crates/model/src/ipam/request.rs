//! A `network create` request, and its conversion into the spec of a swarm network.

use std::collections::BTreeMap;

use super::{AddressSpace, Families, IpamRequest, UsedSubnet, check_leasable, pools};
use crate::{DriverOptions, Ipam, NetworkDriver, NetworkSpec};

/// A request to create a network.
#[derive(Debug, Clone, Default)]
pub struct CreateNetwork {
    pub name: String,
    /// `bridge` (the default if empty), `macvlan` or `ipvlan`.
    pub driver: String,
    /// Driver-specific options.
    pub options: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    /// Whether the network has no external access.
    pub internal: bool,
    /// The value of `--attachable`. It has no effect on local networks, because standalone containers can always join
    /// them.
    pub attachable: bool,
    /// The enabled IP address families.
    pub families: Families,
    /// The requested subnets, ranges and gateways.
    pub ipam: IpamRequest,
    /// The subnets of the cluster's networks. A node knows only the networks that it takes part in.
    pub cluster_subnets: Vec<UsedSubnet>,
}

/// The error returned when an option of a new swarm network is invalid or cannot work across nodes.
#[derive(Debug, thiserror::Error)]
#[error("network {name}: {source}")]
pub struct InvalidNetwork {
    name: String,
    source: Cause,
}

type Cause = Box<dyn std::error::Error + Send + Sync>;

impl CreateNetwork {
    /// Converts the request into the spec to send to the managers.
    ///
    /// # Errors
    /// Returns [`InvalidNetwork`] if an option is invalid or cannot work across nodes.
    pub fn into_swarm_spec(self) -> Result<NetworkSpec, InvalidNetwork> {
        let Self { name, driver, options, labels, internal, attachable, families, ipam: wanted, cluster_subnets: _ } =
            self;
        let invalid = |source: Cause| InvalidNetwork { name: name.clone(), source };
        let link = DriverOptions::parse(&driver, &options).map_err(|error| invalid(error.into()))?.link;
        if link != NetworkDriver::Routed {
            return Err(invalid(format!("a {driver} network is local to one node: use the overlay driver").into()));
        }

        validate_ipam(families, &wanted).map_err(invalid)?;
        let IpamRequest { subnets, ranges, gateways, auxiliary, options: ipam_options } = wanted;
        let no_ipv4 = !families.ipv4;
        let ipv6 = families.ipv6;
        let ipam = Ipam { no_ipv4, ipv6, ranges, gateways, auxiliary, options: ipam_options };
        Ok(NetworkSpec { name, labels, stack: None, internal, attachable, subnets, driver, options, ipam })
    }
}

/// Checks that the addressing options are consistent. The managers check for overlaps and choose whatever is
/// unspecified.
fn validate_ipam(families: Families, wanted: &IpamRequest) -> Result<(), Cause> {
    let IpamRequest { subnets, ranges, gateways, auxiliary, options: _ } = wanted;
    if subnets.is_empty() && !(ranges.is_empty() && gateways.is_empty() && auxiliary.is_empty()) {
        return Err("an IP range, gateway or auxiliary address requires --subnet".into());
    }

    let given = Families {
        ipv4: families.ipv4 && subnets.iter().any(|subnet| subnet.is_ipv4()),
        ipv6: families.ipv6 && subnets.iter().any(|subnet| !subnet.is_ipv4()),
    };
    let families = if given == Families::NONE { families } else { given };
    if subnets.is_empty() && families != Families::NONE {
        return Ok(());
    }

    wanted.check_single_subnets()?;
    subnets.iter().copied().try_for_each(check_leasable)?;
    pools(families, wanted, &AddressSpace::default())?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(
        families: Families,
        subnets: &[&str],
        change: impl FnOnce(&mut CreateNetwork),
    ) -> Result<NetworkSpec, InvalidNetwork> {
        let subnets = subnets.iter().map(|subnet| subnet.parse().unwrap()).collect();
        let mut request = CreateNetwork {
            name: "far".into(),
            driver: "overlay".into(),
            families,
            ipam: IpamRequest { subnets, ..IpamRequest::default() },
            ..CreateNetwork::default()
        };
        change(&mut request);
        request.into_swarm_spec()
    }

    #[test]
    fn spec_contains_only_requested_options() {
        let plain = spec(Families::V4, &[], |_| ()).unwrap();
        assert_eq!(plain, NetworkSpec { name: "far".into(), driver: "overlay".into(), ..NetworkSpec::default() });
        let both = spec(Families::BOTH, &["fd00:7::/64"], |request| {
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
    fn invalid_option_error_names_option_and_network() {
        let gateway = |request: &mut CreateNetwork| request.ipam.gateways = vec!["10.7.0.1".parse().unwrap()];
        let option = |key: &'static str, value: &'static str| {
            move |request: &mut CreateNetwork| request.options = [(key.to_owned(), value.to_owned())].into()
        };
        let cases = [
            (spec(Families::V4, &[], gateway), "requires --subnet"),
            (spec(Families::BOTH, &["fd00:7::/64"], gateway), "gateway 10.7.0.1 is outside"),
            (spec(Families::V4, &["fd00:7::/64"], |_| ()), "add --ipv6"),
            (spec(Families::V4, &["10.7.0.0/24", "fd00:7::/64"], |_| ()), "add --ipv6"),
            (spec(Families::V4, &["10.7.0.0/31"], |_| ()), "too small for a swarm network"),
            (spec(Families::NONE, &[], |_| ()), "neither IPv4 nor IPv6"),
            (spec(Families::V4, &[], |request| request.driver = "bridge".into()), "local to one node"),
            (spec(Families::V4, &[], option("com.docker.network.driver.mtu", "big")), "mtu=big"),
        ];

        for (outcome, expected) in cases {
            let outcome = outcome.unwrap_err().to_string();
            assert!(outcome.contains(expected), "{outcome}");
            assert!(outcome.contains("far"), "{outcome}");
        }
    }
}
