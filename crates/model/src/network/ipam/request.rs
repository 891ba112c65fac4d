//! A `network create` request, and its conversion into the spec of a swarm network.

use std::collections::BTreeMap;

use super::{AddressSpace, Families, IpamRequest, UsedSubnet, check_leasable, pools};
use crate::{DriverOptions, IpSubnet, Ipam, LocalNetwork, NetworkSpec};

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
    /// Whether the network only holds settings for other networks.
    pub config_only: bool,
    /// The name of the config-only network that supplies the subnets and options.
    pub config_from: Option<String>,
    /// The value of `--ingress`.
    pub ingress: bool,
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
    /// Returns whether the request has settings that a config-only network would supply.
    pub fn has_own_settings(&self) -> bool {
        !self.options.is_empty() || !self.ipam.subnets.is_empty() || self.families != Families::V4
    }

    /// Copies the subnets, options and labels of a config-only network. The request's own labels take precedence.
    pub fn inherit(&mut self, config: &LocalNetwork) {
        let pools = || config.pools.iter();
        self.ipam = IpamRequest {
            subnets: pools().map(|pool| pool.subnet).collect(),
            ranges: pools().filter_map(|pool| pool.range).collect(),
            gateways: pools().map(|pool| pool.gateway).collect(),
            auxiliary: pools().flat_map(|pool| pool.auxiliary.clone()).collect(),
            options: config.ipam_options.clone(),
        };
        self.families = Families {
            ipv4: self.ipam.subnets.iter().any(IpSubnet::is_ipv4),
            ipv6: !self.ipam.subnets.iter().all(IpSubnet::is_ipv4),
        };

        self.options.clone_from(&config.options);
        self.labels = config.labels.clone().into_iter().chain(std::mem::take(&mut self.labels)).collect();
    }

    /// Converts the request into the spec to send to the managers.
    ///
    /// # Errors
    /// Returns [`InvalidNetwork`] if an option is invalid or cannot work across nodes.
    pub fn into_swarm_spec(self) -> Result<NetworkSpec, InvalidNetwork> {
        let Self {
            name,
            driver,
            options,
            labels,
            internal,
            attachable,
            families,
            ipam: wanted,
            cluster_subnets: _,
            config_only: _,
            config_from,
            ingress,
        } = self;
        let spec =
            NetworkSpec { name, labels, internal, attachable, driver, config_from, ingress, ..NetworkSpec::default() };
        let invalid = |source: Cause| InvalidNetwork { name: spec.name.clone(), source };

        if spec.driver != "overlay" && !spec.is_shared_link() {
            return Err(invalid("a swarm network needs the driver overlay, bridge, macvlan or ipvlan".into()));
        }
        if spec.config_from.is_some() {
            return Ok(spec);
        }

        let parsed = DriverOptions::parse(&spec.driver, &options).and_then(|parsed| parsed.check_internal(internal));
        parsed.and_then(DriverOptions::check_swarm).map_err(|error| invalid(error.into()))?;

        validate_ipam(families, &wanted).map_err(invalid)?;
        let IpamRequest { subnets, ranges, gateways, auxiliary, options: ipam_options } = wanted;
        let no_ipv4 = !families.ipv4;
        let ipv6 = families.ipv6;
        let ipam = Ipam { no_ipv4, ipv6, ranges, gateways, auxiliary, options: ipam_options };
        Ok(NetworkSpec { subnets, options, ipam, ..spec })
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
            (spec(Families::V4, &[], |request| request.driver = "host".into()), "needs the driver"),
            (spec(Families::V4, &[], option("com.docker.network.driver.mtu", "big")), "mtu=big"),
        ];

        for (outcome, expected) in cases {
            let outcome = outcome.unwrap_err().to_string();
            assert!(outcome.contains(expected), "{outcome}");
            assert!(outcome.contains("far"), "{outcome}");
        }
    }
}
