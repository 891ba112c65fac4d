//! Converts a `network create` request into the spec of a swarm network. Pure.

use model::{Ipam, Link, LinkOptions, NetworkSpec};
use net::plan::Family;

use super::ipam::{self, Wanted};
use super::own::CreateNetwork;
use crate::{Error, Result};

impl CreateNetwork {
    /// Converts the request into the spec to send to the managers.
    ///
    /// # Errors
    /// Returns [`Error::Network`] if an option is invalid or cannot work across nodes.
    pub fn spec(self) -> Result<NetworkSpec> {
        let Self { name, driver, options, labels, internal, attachable, families, wanted } = self;
        let refuse = |reason: String| Error::Network { name: name.clone(), reason };
        let link = LinkOptions::parse(&driver, &options).map_err(|error| refuse(error.to_string()))?.link;
        if link != Link::Routed {
            return Err(refuse("a bridge interface is local to one node: omit the bridge options".into()));
        }
        check(&families, &wanted).map_err(refuse)?;
        let Wanted { subnets, ranges, gateways, auxiliary } = wanted;
        let (no_ipv4, ipv6) = (!families.contains(&Family::V4), families.contains(&Family::V6));
        let ipam = Ipam { no_ipv4, ipv6, ranges, gateways, auxiliary };
        Ok(NetworkSpec { name, labels, stack: None, internal, attachable, subnets, driver, options, ipam })
    }
}

/// Checks that the addressing options are consistent. The managers check for overlaps and choose whatever is
/// unspecified.
fn check(families: &[Family], wanted: &Wanted) -> std::result::Result<(), String> {
    let Wanted { subnets, ranges, gateways, auxiliary } = wanted;
    if subnets.is_empty() && !(ranges.is_empty() && gateways.is_empty() && auxiliary.is_empty()) {
        return Err("an IP range, gateway or auxiliary address requires --subnet".into());
    }
    let given = families.iter().copied().filter(|family| subnets.iter().any(|subnet| family.has(subnet)));
    let given: Vec<Family> = given.collect();
    let families = if given.is_empty() { families } else { &given };
    if subnets.is_empty() && !families.is_empty() {
        return Ok(());
    }
    ipam::pools(families, wanted, &[], None).map(drop).map_err(|refusal| refusal.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(families: &[Family], subnets: &[&str], change: impl FnOnce(&mut CreateNetwork)) -> Result<NetworkSpec> {
        let subnets = subnets.iter().map(|subnet| subnet.parse().unwrap()).collect();
        let mut asked = CreateNetwork {
            name: "far".into(),
            driver: "overlay".into(),
            families: families.to_vec(),
            wanted: Wanted { subnets, ..Wanted::default() },
            ..CreateNetwork::default()
        };
        change(&mut asked);
        asked.spec()
    }

    #[test]
    fn managers_are_told_what_is_asked_for_and_no_more() {
        let plain = spec(&[Family::V4], &[], |_| ()).unwrap();
        assert_eq!(plain, NetworkSpec { name: "far".into(), driver: "overlay".into(), ..NetworkSpec::default() });
        let both = spec(&Family::ALL, &["fd00:7::/64"], |asked| {
            asked.wanted.gateways = vec!["fd00:7::9".parse().unwrap()];
            asked.options = [("encrypted".to_owned(), String::new())].into();
        });
        let both = both.unwrap();
        assert_eq!(
            (both.subnets.len(), both.ipam.gateways.len(), both.ipam.ipv6, both.ipam.no_ipv4),
            (1, 1, true, false)
        );
        assert!(both.options.contains_key("encrypted"));
    }

    #[test]
    fn what_does_not_fit_is_refused_by_name() {
        let gateway = |asked: &mut CreateNetwork| asked.wanted.gateways = vec!["10.7.0.1".parse().unwrap()];
        let option = |key: &'static str, value: &'static str| {
            move |asked: &mut CreateNetwork| asked.options = [(key.to_owned(), value.to_owned())].into()
        };
        let refusals = [
            (spec(&[Family::V4], &[], gateway), "requires --subnet"),
            (spec(&Family::ALL, &["fd00:7::/64"], gateway), "gateway 10.7.0.1 is outside"),
            (spec(&[Family::V4], &["fd00:7::/64"], |_| ()), "add --ipv6"),
            (spec(&[Family::V4], &["10.7.0.0/24", "fd00:7::/64"], |_| ()), "add --ipv6"),
            (spec(&[], &[], |_| ()), "neither IPv4 nor IPv6"),
            (spec(&[Family::V4], &[], option("orca.link", "l2")), "local to one node"),
            (spec(&[Family::V4], &[], option("colour", "red")), "colour=red"),
        ];
        for (refused, words) in refusals {
            let refused = refused.unwrap_err().to_string();
            assert!(refused.contains(words) && refused.contains("far"), "{refused}");
        }
    }
}
