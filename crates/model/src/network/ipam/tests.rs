use proptest::prelude::*;

use super::*;
use crate::AddressPool;

fn subnet(text: &str) -> IpSubnet {
    text.parse().unwrap()
}

/// Returns the default pools and an IPv6 pool, in which network `front` has the subnets `taken`.
fn space(taken: &[&str], avoided: &[&str]) -> AddressSpace {
    let ula = AddressPool { base: subnet("fd12:3456:789a::/48"), prefix: 64 };
    AddressSpace {
        pools: default_pools().into_iter().chain([ula]).collect(),
        taken: taken.iter().map(|text| UsedSubnet { owner: "network front".into(), subnet: subnet(text) }).collect(),
        avoided: avoided.iter().map(|text| subnet(text)).collect(),
    }
}

fn request(subnets: &[&str]) -> IpamRequest {
    IpamRequest { subnets: subnets.iter().map(|text| subnet(text)).collect(), ..IpamRequest::default() }
}

fn describe(pools: Result<Vec<AddressRange>, IpamError>) -> String {
    match pools {
        Ok(pools) => pools.iter().map(|it| format!("{} {}", it.subnet, it.gateway)).collect::<Vec<_>>().join(", "),
        Err(error) => error.to_string(),
    }
}

#[test]
fn subnets_are_chosen_in_dockers_order_until_the_pools_are_exhausted() {
    let mut space = space(&[], &[]);
    while let Ok(subnet) = space.choose(true) {
        space.avoided.push(subnet);
    }
    let expected =
        (17..32).map(|n| format!("172.{n}.0.0/16")).chain((0..16).map(|n| format!("192.168.{}.0/20", n * 16)));
    assert!(space.avoided.iter().map(ToString::to_string).eq(expected));
}

#[test]
fn only_chosen_subnets_avoid_the_hosts_subnets() {
    let space = space(&["172.17.0.0/16"], &["172.18.4.0/24", "172.19.0.53/32"]);
    assert_eq!(describe(pools(Families::V4, &request(&[]), &space)), "172.20.0.0/16 172.20.0.1");
    assert_eq!(describe(pools(Families::V4, &request(&["172.18.0.0/16"]), &space)), "172.18.0.0/16 172.18.0.1");
}

#[test]
fn large_obstacle_is_skipped_in_one_step() {
    let pools = vec![AddressPool { base: subnet("fd00::/8"), prefix: 112 }];
    let space = AddressSpace { pools, ..space(&["fd00::/9"], &[]) };
    assert_eq!(space.choose(false), Ok(subnet("fd80::/112")));
    assert!(AddressSpace { avoided: vec![subnet("::/0")], ..space }.choose(false).is_err());
}

#[test]
fn pools_match_requested_families() {
    let space = space(&["fd12:3456:789a::/64"], &[]);
    for (families, subnets, expected) in [
        (Families::BOTH, &[][..], "172.17.0.0/16 172.17.0.1, fd12:3456:789a:1::/64 fd12:3456:789a:1::1"),
        (Families::BOTH, &["fd00:7::/64"], "172.17.0.0/16 172.17.0.1, fd00:7::/64 fd00:7::1"),
        (Families::V4, &["10.8.0.0/24", "10.7.0.0/24"], "10.8.0.0/24 10.8.0.1, 10.7.0.0/24 10.7.0.1"),
        (Families::V4, &["10.7.0.0/16", "10.7.1.0/24"], "of the same network"),
        (Families::V4, &["fd00:7::/64"], "no IPv6: add --ipv6"),
        (Families::V4, &["127.0.0.0/24"], "loopback"),
        (Families::V4, &["0.0.0.0/0"], "unspecified"),
        (Families::V6, &["10.0.0.0/24"], "no IPv4"),
        (Families::NONE, &[], "neither"),
        (Families::V6, &["fe80::/64"], "link-local"),
        (Families::V6, &["fd00:7::/127"], "too small"),
        (Families::V6, &["fd12:3456:789a::/56"], "overlaps fd12:3456:789a::/64 of network front"),
    ] {
        let outcome = describe(pools(families, &request(subnets), &space));
        assert!(outcome.contains(expected), "{outcome}");
    }

    assert!(request(&["10.7.0.0/24", "fd00:7::/64"]).check_single_subnets().is_ok());
    assert!(request(&["fd00:7::/64", "fd00:8::/64"]).check_single_subnets().is_err());
}

#[test]
fn requested_ipam_options_are_applied_and_errors_name_invalid_ones() {
    for (range, gateway, auxiliary, expected) in [
        ("192.0.2.128/25", "192.0.2.254", "192.0.2.1", "192.0.2.0/24 192.0.2.254"),
        ("192.0.2.128/25", "", "", "192.0.2.0/24 192.0.2.128"),
        ("192.0.2.0/25", "", "", "192.0.2.0/24 192.0.2.1"),
        ("192.0.3.0/25", "", "", "IP range 192.0.3.0/25 is outside"),
        ("192.0.0.0/16", "", "", "IP range 192.0.0.0/16"),
        ("", "192.0.2.255", "", "gateway 192.0.2.255 is not a usable"),
        ("", "198.51.100.1", "", "gateway 198.51.100.1 is outside"),
        ("", "", "198.51.100.1", "router=198.51.100.1"),
        ("", "", "192.0.2.1", "duplicate address router=192.0.2.1"),
    ] {
        let request = IpamRequest {
            ranges: range.parse().into_iter().collect(),
            gateways: gateway.parse().into_iter().collect(),
            auxiliary: auxiliary.parse().into_iter().map(|address| ("router".to_owned(), address)).collect(),
            ..request(&["192.0.2.0/24"])
        };
        let outcome = describe(pools(Families::V4, &request, &AddressSpace::default()));
        assert!(outcome.contains(expected), "{outcome}");
    }
}

#[test]
fn default_bridge_keeps_its_subnet_while_it_is_free() {
    let bridge = DefaultBridge::default();
    assert_eq!(describe(bridge.pools(&[], &space(&[], &[]))), "172.17.0.0/16 172.17.0.1");
    let beside_docker = bridge.pools(&[], &space(&[], &["172.17.0.0/16"])).unwrap();
    assert_eq!(describe(bridge.pools(&beside_docker, &space(&[], &[]))), "172.18.0.0/16 172.18.0.1");
    assert_eq!(describe(bridge.pools(&beside_docker, &space(&[], &["172.18.3.0/24"]))), "172.17.0.0/16 172.17.0.1");
}

#[test]
fn default_bridge_follows_its_flags() {
    let previous = DefaultBridge::default().pools(&[], &space(&[], &[])).unwrap();
    let with = |address: &str, range: &str| {
        let address = address.split_once('/').map(|(gateway, _)| (gateway.parse().unwrap(), subnet(address)));
        let bridge = DefaultBridge { address, range: range.parse().ok(), ..DefaultBridge::default() };
        describe(bridge.pools(&previous, &space(&["10.9.0.0/24"], &[])))
    };
    assert_eq!(with("10.7.0.5/24", ""), "10.7.0.0/24 10.7.0.5");
    assert_eq!(with("", "172.17.4.0/24"), "172.17.0.0/16 172.17.0.1");
    assert_eq!(with("", "10.7.0.0/24"), "10.7.0.0/24 10.7.0.1");
    assert!(with("10.7.0.5/24", "10.8.0.0/24").contains("outside"));
    assert!(with("10.9.0.1/16", "").contains("network front"));
}

proptest! {
    #[test]
    fn chosen_subnet_is_the_lowest_free_one(used in proptest::collection::vec((any::<u16>(), 17u8..=32), 0..20)) {
        let avoided = used.iter().filter_map(|(low, prefix)| {
            IpSubnet::new([10, 64, (low >> 8) as u8, *low as u8].into(), *prefix)
        });
        let pool = AddressPool { base: subnet("10.64.0.0/16"), prefix: 22 };
        let space = AddressSpace { pools: vec![pool], taken: Vec::new(), avoided: avoided.collect() };
        let mut all = (0..).map_while(|index| pool.base.block(pool.prefix, index));
        let lowest = all.find(|part| !space.avoided.iter().any(|other| other.overlaps(part)));
        prop_assert_eq!(space.choose(true).ok(), lowest);
    }
}
