//! IP address management for local-scope networks: chooses or validates subnets, ranges and gateways. Pure.

mod request;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use crate::{AddressRange, IpSubnet};

pub use request::{CreateNetwork, InvalidNetwork};

/// The pool from which subnets are chosen when none is specified. It overlaps neither the managers' pool for cluster
/// networks nor Docker's pools.
const POOL: ([u8; 4], u8) = ([10, 64, 0, 0], 12);
/// Prefix length of an automatically chosen IPv4 subnet, enough for about 1,000 containers.
const DEFAULT_PREFIX_V4: u8 = 22;
/// Prefix length of an automatically chosen IPv6 subnet, the standard size for a link (RFC 4291, section 2.5.1).
const DEFAULT_PREFIX_V6: u8 = 64;

/// The IP address families that are enabled on a network.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Families {
    pub ipv4: bool,
    pub ipv6: bool,
}

impl Families {
    pub const NONE: Self = Self { ipv4: false, ipv6: false };
    pub const V4: Self = Self { ipv4: true, ipv6: false };
    pub const V6: Self = Self { ipv4: false, ipv6: true };
    pub const BOTH: Self = Self { ipv4: true, ipv6: true };

    fn allows(self, subnet: &IpSubnet) -> bool {
        if subnet.is_ipv4() { self.ipv4 } else { self.ipv6 }
    }
}

/// The addressing options requested for a new network.
#[derive(Debug, Clone, Default)]
pub struct IpamRequest {
    /// The requested subnets. If empty, subnets are chosen automatically.
    pub subnets: Vec<IpSubnet>,
    /// The ranges within the subnets from which container addresses are allocated.
    pub ranges: Vec<IpSubnet>,
    /// The gateway addresses, which the node itself uses.
    pub gateways: Vec<IpAddr>,
    /// Addresses reserved for other hosts, by name.
    pub auxiliary: BTreeMap<String, IpAddr>,
}

/// An existing subnet that a new subnet must not overlap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsedSubnet {
    /// The subnet's owner as shown in error messages, such as `network front` or `the route on interface eth0`.
    pub owner: String,
    pub subnet: IpSubnet,
}

/// The reason a network's addressing options are invalid or cannot be satisfied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IpamError {
    #[error("subnet {subnet} overlaps {other} of {by}; choose another with --subnet")]
    Overlap { subnet: IpSubnet, other: IpSubnet, by: String },
    #[error("no free /{prefix} is left in {pool}; remove networks, or choose a subnet with --subnet")]
    Exhausted { prefix: u8, pool: String },
    #[error("{what} {value} is outside the network's subnets")]
    Outside { what: &'static str, value: String },
    #[error("{what} {value} is not a usable address of subnet {subnet}")]
    Unusable { what: String, value: IpAddr, subnet: IpSubnet },
    #[error("cannot add subnet {0}: a network can have only one subnet per address family")]
    DuplicateFamily(IpSubnet),
    #[error("duplicate {what} {value} for subnet {subnet}")]
    Duplicate { what: &'static str, value: String, subnet: IpSubnet },
    #[error("subnet {0} is too small: it needs an address for the node and one for a container")]
    TooSmall(IpSubnet),
    #[error("subnet {0} was specified, but the network has no {1}: {2}")]
    FamilyDisabled(IpSubnet, &'static str, &'static str),
    #[error("the network has neither IPv4 nor IPv6 enabled")]
    NoFamily,
    #[error("subnet {0} is link-local or multicast and cannot be used for a network; choose a subnet in fd00::/8")]
    LinkLocal(IpSubnet),
}

/// Builds a network's address pools, one per address family, from the requested options. The subnets do not overlap
/// `taken`. IPv6 subnets are chosen from `ula`, a unique local address prefix.
pub fn pools(
    families: Families,
    request: &IpamRequest,
    taken: &[UsedSubnet],
    ula: Option<IpSubnet>,
) -> Result<Vec<AddressRange>, IpamError> {
    if families == Families::NONE {
        return Err(IpamError::NoFamily);
    }
    let is_other = |subnet: &&IpSubnet| !families.allows(subnet);
    if let Some(subnet) = request.subnets.iter().find(is_other) {
        let [family, hint] = if subnet.is_ipv4() { ["IPv4", "omit --ipv4=false"] } else { ["IPv6", "add --ipv6"] };
        return Err(IpamError::FamilyDisabled(*subnet, family, hint));
    }
    let mut subnets = Vec::new();
    for family in [families.ipv4.then_some(Families::V4), families.ipv6.then_some(Families::V6)].into_iter().flatten() {
        let mut given = request.subnets.iter().filter(|subnet| family.allows(subnet));
        let subnet = match given.next() {
            Some(subnet) => *subnet,
            None if family.ipv4 => {
                choose_subnet(IpSubnet::new(Ipv4Addr::from(POOL.0).into(), POOL.1), DEFAULT_PREFIX_V4, taken)?
            }
            None => choose_subnet(ula, DEFAULT_PREFIX_V6, taken)?,
        };
        if let Some(second) = given.next() {
            return Err(IpamError::DuplicateFamily(*second));
        }
        subnets.push(subnet);
    }
    let mut pools = Vec::new();
    for &subnet in &subnets {
        check_subnet(subnet, taken)?;
        pools.push(pool(subnet, request)?);
    }
    let inside = |address: IpAddr| subnets.iter().any(|subnet| subnet.contains(address));
    let outside = |what, value: String| Err(IpamError::Outside { what, value });
    if let Some(range) = request.ranges.iter().find(|range| !inside(range.network())) {
        return outside("IP range", range.to_string());
    }
    if let Some(gateway) = request.gateways.iter().find(|gateway| !inside(**gateway)) {
        return outside("gateway", gateway.to_string());
    }
    match request.auxiliary.iter().find(|(_, address)| !inside(**address)) {
        Some((name, address)) => outside("auxiliary address", format!("{name}={address}")),
        None => Ok(pools),
    }
}

/// Chooses the subnet of the default `bridge` network. `held` is the address of an existing container, if there is one,
/// and the subnet that contains it is returned. Otherwise the result is `default`, or a free subnet of the same size in
/// 172.16.0.0/12 if `default` overlaps `taken`.
pub fn choose_bridge_subnet(default: IpSubnet, held: Option<IpAddr>, taken: &[IpSubnet]) -> IpSubnet {
    let others = (16u8..32).rev().filter_map(|second| IpSubnet::new([172, second, 0, 0].into(), default.prefix()));
    let fits = |subnet: &IpSubnet| match held {
        Some(address) => subnet.contains(address),
        None => !taken.iter().any(|other| other.overlaps(subnet)),
    };
    std::iter::once(default).chain(others).find(fits).unwrap_or(default)
}

fn choose_subnet(pool: Option<IpSubnet>, prefix: u8, taken: &[UsedSubnet]) -> Result<IpSubnet, IpamError> {
    let parts = pool.iter().flat_map(|pool| (0..).map_while(move |index| pool.block(prefix, index)));
    let inside = |part: &IpSubnet| pool.is_some_and(|pool| pool.contains(part.network()));
    let free = |part: &IpSubnet| !taken.iter().any(|other| other.subnet.overlaps(part));
    let exhausted = || IpamError::Exhausted { prefix, pool: pool.map(|pool| pool.to_string()).unwrap_or_default() };
    parts.take_while(inside).find(free).ok_or_else(exhausted)
}

fn check_subnet(subnet: IpSubnet, taken: &[UsedSubnet]) -> Result<(), IpamError> {
    if matches!(subnet.network(), IpAddr::V6(first) if first.is_unicast_link_local() || first.is_multicast()) {
        return Err(IpamError::LinkLocal(subnet));
    }
    if subnet.size() < 4 {
        return Err(IpamError::TooSmall(subnet));
    }
    match taken.iter().find(|other| other.subnet.overlaps(&subnet)) {
        Some(UsedSubnet { owner, subnet: other }) => {
            Err(IpamError::Overlap { subnet, other: *other, by: owner.clone() })
        }
        None => Ok(()),
    }
}

/// Returns whether `address` is in `subnet` and is neither its first nor its last address.
fn is_usable(subnet: IpSubnet, address: IpAddr) -> bool {
    subnet.offset_of(address).is_some_and(|offset| offset != 0 && offset + 1 != subnet.size())
}

fn pool(subnet: IpSubnet, request: &IpamRequest) -> Result<AddressRange, IpamError> {
    let mut ranges = request.ranges.iter().filter(|range| subnet.contains(range.network()));
    let mut gateways = request.gateways.iter().filter(|gateway| subnet.contains(**gateway));
    let (range, gateway) = (ranges.next().copied(), gateways.next().copied());
    if let Some(second) = ranges.next() {
        return Err(IpamError::Duplicate { what: "IP range", value: second.to_string(), subnet });
    }
    if let Some(second) = gateways.next() {
        return Err(IpamError::Duplicate { what: "gateway", value: second.to_string(), subnet });
    }
    if let Some(range) = range.filter(|range| range.prefix() < subnet.prefix()) {
        return Err(IpamError::Outside { what: "IP range", value: range.to_string() });
    }
    let auxiliary: BTreeMap<String, IpAddr> = request
        .auxiliary
        .iter()
        .filter(|(_, address)| subnet.contains(**address))
        .map(|(name, address)| (name.clone(), *address))
        .collect();
    let reserved = |address: &IpAddr| auxiliary.values().any(|other| other == address);
    let mut candidates = (1..subnet.size() - 1).filter_map(|offset| subnet.nth(offset));
    let gateway =
        gateway.or_else(|| candidates.find(|address| !reserved(address))).ok_or(IpamError::TooSmall(subnet))?;
    if !is_usable(subnet, gateway) {
        return Err(IpamError::Unusable { what: "gateway".into(), value: gateway, subnet });
    }
    if let Some((name, address)) = auxiliary.iter().find(|(_, address)| **address == gateway) {
        return Err(IpamError::Duplicate { what: "address", value: format!("{name}={address}"), subnet });
    }
    Ok(AddressRange { subnet, range, gateway, auxiliary })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn subnet(text: &str) -> IpSubnet {
        text.parse().unwrap()
    }

    /// Builds the pools of an IPv4-only network.
    fn pools(request: &IpamRequest, taken: &[UsedSubnet]) -> Result<Vec<AddressRange>, IpamError> {
        super::pools(Families::V4, request, taken, None)
    }

    #[test]
    fn default_bridge_avoids_subnets_used_by_host() {
        let [default, next] = ["172.30.0.0/16", "172.31.0.0/16"].map(subnet);
        assert_eq!(choose_bridge_subnet(default, None, &[]), default);
        assert_eq!(choose_bridge_subnet(default, None, &[subnet("172.30.4.0/24")]), next);
        assert_eq!(choose_bridge_subnet(default, None, &[subnet("172.30.4.0/24"), next]), subnet("172.29.0.0/16"));
        let held = |text: &str| text.parse().ok();
        assert_eq!(
            choose_bridge_subnet(default, held("172.30.0.2"), &[subnet("172.30.4.0/24")]),
            default,
            "existing containers keep their subnet"
        );
        assert_eq!(choose_bridge_subnet(default, held("172.31.0.2"), &[]), next);
    }

    #[test]
    fn pools_match_requested_families() {
        let ula = "fd12:3456:789a::/48".parse().ok();
        let of = |families: Families, subnets: &[&str]| {
            let request =
                IpamRequest { subnets: subnets.iter().map(|text| subnet(text)).collect(), ..IpamRequest::default() };
            let taken = [taken("fd12:3456:789a::/64")];
            let texts = |pool: AddressRange| format!("{} {}", pool.subnet, pool.gateway);
            super::pools(families, &request, &taken, ula).map(|pools| pools.into_iter().map(texts).collect::<Vec<_>>())
        };
        let chosen = of(Families::BOTH, &[]).unwrap();
        assert_eq!(chosen, ["10.64.0.0/22 10.64.0.1", "fd12:3456:789a:1::/64 fd12:3456:789a:1::1"]);
        assert_eq!(of(Families::V6, &["fd00:7::/64"]).unwrap(), ["fd00:7::/64 fd00:7::1"]);
        assert_eq!(of(Families::BOTH, &["fd00:7::/64"]).unwrap().len(), 2);
        for (families, subnets, expected) in [
            (Families::V4, &["fd00:7::/64"][..], "no IPv6: add --ipv6"),
            (Families::V6, &["10.0.0.0/24"], "no IPv4"),
            (Families::NONE, &[], "neither"),
            (Families::V6, &["fe80::/64"], "link-local"),
            (Families::V6, &["fd00:7::/127"], "too small"),
            (Families::V6, &["fd12:3456:789a::/56"], "network front"),
            (Families::V6, &["fd00:7::/64", "fd00:8::/64"], "one subnet per address family"),
        ] {
            let error = of(families, subnets).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    fn taken(text: &str) -> UsedSubnet {
        UsedSubnet { owner: "network front".into(), subnet: subnet(text) }
    }

    #[test]
    fn chosen_subnet_skips_used_subnets() {
        let chosen = pools(&IpamRequest::default(), &[taken("10.64.0.0/22"), taken("10.64.4.128/25")]).unwrap();
        assert_eq!(chosen[0].subnet, subnet("10.64.8.0/22"));
        assert_eq!(chosen[0].gateway, "10.64.8.1".parse::<IpAddr>().unwrap());
        let error = pools(&IpamRequest::default(), &[taken("10.0.0.0/8")]).unwrap_err();
        assert_eq!(error, IpamError::Exhausted { prefix: 22, pool: "10.64.0.0/12".into() });
    }

    #[test]
    fn requested_ipam_options_are_applied_and_errors_name_invalid_ones() {
        let request = |range: &str, gateway: &str, auxiliary: &str| IpamRequest {
            subnets: vec![subnet("192.0.2.0/24")],
            ranges: (!range.is_empty()).then(|| subnet(range)).into_iter().collect(),
            gateways: (!gateway.is_empty()).then(|| gateway.parse().unwrap()).into_iter().collect(),
            auxiliary: (!auxiliary.is_empty())
                .then(|| ("router".to_owned(), auxiliary.parse().unwrap()))
                .into_iter()
                .collect(),
        };
        let pool = &pools(&request("192.0.2.128/25", "192.0.2.254", "192.0.2.1"), &[]).unwrap()[0];
        assert_eq!((pool.range, pool.gateway.to_string()), (Some(subnet("192.0.2.128/25")), "192.0.2.254".into()));
        assert_eq!(pools(&request("", "", "192.0.2.1"), &[]).unwrap()[0].gateway.to_string(), "192.0.2.2");
        for (range, gateway, auxiliary, expected) in [
            ("192.0.3.0/25", "", "", "IP range 192.0.3.0/25 is outside"),
            ("192.0.0.0/16", "", "", "IP range 192.0.0.0/16"),
            ("", "192.0.2.255", "", "gateway 192.0.2.255 is not a usable"),
            ("", "198.51.100.1", "", "gateway 198.51.100.1 is outside"),
            ("", "", "198.51.100.1", "router=198.51.100.1"),
            ("", "192.0.2.1", "192.0.2.1", "duplicate address router=192.0.2.1"),
        ] {
            let error = pools(&request(range, gateway, auxiliary), &[]).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        let error = pools(&request("", "", ""), &[taken("192.0.2.64/26")]).unwrap_err().to_string();
        assert!(error.contains("192.0.2.0/24 overlaps 192.0.2.64/26 of network front"), "{error}");
        let other = |texts: &[&str]| IpamRequest {
            subnets: texts.iter().map(|t| subnet(t)).collect(),
            ..IpamRequest::default()
        };
        assert!(matches!(pools(&other(&["192.0.2.0/31"]), &[]), Err(IpamError::TooSmall(_))));
        assert!(matches!(pools(&other(&["192.0.2.0/25", "192.0.2.128/25"]), &[]), Err(IpamError::DuplicateFamily(_))));
    }

    proptest! {
        #[test]
        fn chosen_subnet_never_overlaps(used in proptest::collection::vec((any::<u16>(), 16u8..=32), 0..60)) {
            let address = |low: u16| IpAddr::from([10, 64, (low >> 8) as u8, low as u8]);
            let taken: Vec<UsedSubnet> = used
                .iter()
                .filter_map(|(low, prefix)| Some(UsedSubnet { owner: String::new(), subnet: IpSubnet::new(address(*low), *prefix)? }))
                .collect();
            let pool = &pools(&IpamRequest::default(), &taken).unwrap()[0];
            prop_assert!(!taken.iter().any(|other| other.subnet.overlaps(&pool.subnet)));
            prop_assert!(pool.subnet.contains(pool.gateway));
        }
    }
}
