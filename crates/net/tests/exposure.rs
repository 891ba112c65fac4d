//! Tests what a LAN neighbour or a container can reach by routing addresses through the host.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV6, UdpSocket};

use model::{NetworkDriver, Protocol};
use net::Network;
use net::plan::{NodePlan, PortPlan};

use crate::topology::{HOST, OUTSIDE, Topology, apply, dual_stack_plan, ip, key, next_datagram, port};

/// A host input rule that matches no test traffic. Its presence makes Orca send traffic for published ports through the
/// host firewall.
const HARMLESS_INPUT_RULE: &str =
    "nft 'table inet host { chain in { type filter hook input priority 0; ip saddr 192.0.2.77 drop; }; }'";

/// Publishes port 80 of container a, TCP and UDP, on one address.
fn publish(plan: &mut NodePlan, address: impl Into<IpAddr> + Copy, published: u16) {
    let on = |protocol| PortPlan { host_ip: Some(address.into()), ..port(protocol, published, &[(5, 80)]) };
    plan.ports.extend([Protocol::Tcp, Protocol::Udp].map(on));
}

/// Adds the nftables counter `arrived` on the host. It counts packets from other namespaces that match `condition`,
/// before any of Orca's rules run.
fn count(t: &Topology, condition: &str) {
    let chain = format!("type filter hook prerouting priority -500; iif != lo {condition} counter name arrived");
    t.sh("host", &format!("nft 'table inet probe {{ counter arrived {{ }}; chain c {{ {chain}; }}; }}'"));
}

/// Regression test for moby/moby#45610 and Kubernetes CVE-2020-8558.
#[test]
fn loopback_ports_are_unreachable_from_the_lan_and_from_containers() {
    let mut t = Topology::new();
    let mut plan = dual_stack_plan(&mut t);
    plan.networks[1].link = NetworkDriver::Bridge { name: None };
    let [first, second] = [Ipv4Addr::LOCALHOST, ip("127.8.9.10")];
    publish(&mut plan, first, 9001);
    publish(&mut plan, second, 9002);
    let network = Network::new(key());
    apply(&t, &network, &plan);
    t.serve("a", ip("10.1.0.5"), 80);
    t.serve("b", ip("10.1.0.6"), 80);
    t.serve("host", first, 2222);
    t.serve("host", Ipv6Addr::LOCALHOST, 2222);
    // kube-proxy sets this sysctl. The kernel then no longer drops packets to 127.0.0.0/8.
    t.sh("host", "echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet");
    for (name, gateway) in [("outside", "192.0.2.1"), ("b", "169.254.1.1"), ("c", "10.2.0.1")] {
        t.sh(name, "ip addr flush dev lo; echo 1 >/proc/sys/net/ipv4/conf/eth0/route_localnet");
        t.ip(name, &format!("route add 127.0.0.0/8 via {gateway} dev eth0 onlink"));
    }
    t.ip("outside", "route add ::1 via 2001:db8::1");
    count(&t, "ip daddr 127.0.0.0/8");

    // The targets are two ports published on loopback, one port published on all addresses, and a server on the host.
    let targets = [(first, 9001), (second, 9002), (first, 8080), (first, 2222)];
    let each = targets.into_iter().flat_map(|(to, port)| ["tcp", "udp"].map(|kind| (kind, IpAddr::from(to), port)));
    let each: Vec<_> = each.collect();
    let attackers = ["outside", "b", "c"].into_iter();
    let attacks = attackers.flat_map(|from| each.iter().map(move |&(kind, to, port)| (from, kind, to, port)));
    let attacks = attacks.chain(["tcp", "udp"].map(|kind| ("outside", kind, Ipv6Addr::LOCALHOST.into(), 2222)));
    let attacks: [_; 26] = attacks.collect::<Vec<_>>().try_into().unwrap();
    for firewall in ["true", HARMLESS_INPUT_RULE] {
        t.sh("host", firewall);
        t.on_host(|| network.repair_drift(&plan).unwrap());
        for &(kind, to, port) in &each {
            let response = t.request("host", kind, to, port);
            assert!(!response.ends_with("Error"), "the host itself, {kind} {to}:{port}: {response}");
        }

        assert_eq!(t.request("host", "udp", Ipv6Addr::LOCALHOST, 2222), "host ::1");
        assert_eq!(t.request_all(attacks), ["TimeoutError"; 26], "{firewall}");
        assert!(t.take_counter("arrived") >= 24);
        for (from, to) in [("outside", HOST), ("b", HOST), ("b", ip("10.1.0.1"))] {
            assert_eq!(t.request(from, "tcp", to, 9001), "ConnectionRefusedError", "from {from} to {to}");
        }
    }
}

#[test]
fn lan_packet_with_loopback_source_is_dropped() {
    let mut t = Topology::new();
    let mut plan = crate::topology::plan(&mut t);
    publish(&mut plan, HOST, 9001);
    apply(&t, &Network::new(key()), &plan);
    for name in ["host", "outside"] {
        t.sh(name, "cd /proc/sys/net/ipv4/conf; for c in *; do echo 1 >$c/route_localnet; echo 0 >$c/rp_filter; done");
    }

    count(&t, "ip saddr 127.0.0.0/8");
    for (listener, to) in
        [(t.listen("a", "0.0.0.0:80"), "192.0.2.1:9001"), (t.listen("host", "0.0.0.0:99"), "192.0.2.1:99")]
    {
        for (source, payload) in [("192.0.2.2", "before"), ("127.0.0.9", "forged"), ("192.0.2.2", "after")] {
            t.send("outside", source, to, payload.as_bytes());
        }
        assert_eq!([next_datagram(&listener), next_datagram(&listener)], ["before", "after"], "{to}");
        assert_eq!(t.take_counter("arrived"), 1);
    }
}

/// Regression test for moby/moby#14041, CVE-2025-54388 and CVE-2025-54410.
#[test]
fn direct_routing_to_containers_is_blocked_also_after_a_firewall_reload() {
    let mut t = Topology::new();
    let mut plan = dual_stack_plan(&mut t);
    plan.networks[1].link = NetworkDriver::Bridge { name: None };
    publish(&mut plan, Ipv4Addr::LOCALHOST, 9001);
    publish(&mut plan, HOST, 9002);
    // Published on the gateway address, which is for containers only.
    publish(&mut plan, ip("10.1.0.1"), 9003);
    let network = Network::new(key());
    apply(&t, &network, &plan);
    t.ip("host", "addr add 192.0.2.9/24 dev uplink0");
    t.ip("outside", "route add 10.0.0.0/8 via 192.0.2.1");
    t.ip("outside", "route add fd00::/16 via 2001:db8::1");
    let at = |text: &str| text.parse::<IpAddr>().unwrap();
    // Container a has published ports. Container c has none and is on a bridge.
    let containers = [("a", "10.1.0.5"), ("a", "fd00:1::5"), ("c", "10.2.0.7"), ("c", "fd00:2::7")];
    for (name, address) in containers {
        t.serve(name, at(address), 80);
    }
    let direct = containers.map(|(_, address)| ("outside", at(address), 80));
    let others = [("outside", at("10.1.0.1"), 9003), ("c", at("10.1.0.5"), 80), ("a", at("fd00:2::7"), 80)];
    let attacks = direct.into_iter().chain(others);
    let attacks = attacks.flat_map(|(from, to, port)| ["tcp", "udp"].map(|kind| (from, kind, to, port)));
    let attacks: [_; 14] = attacks.collect::<Vec<_>>().try_into().unwrap();

    // Control: without Orca's rules these routes work.
    t.sh("host", "nft flush ruleset");
    for (name, address) in containers {
        assert!(t.request("outside", "tcp", at(address), 80).starts_with(&format!("{name} ")), "{address}");
    }
    for firewall in ["true", HARMLESS_INPUT_RULE] {
        t.sh("host", &format!("nft flush ruleset; {firewall}"));
        assert!(t.on_host(|| network.may_have_drifted()));
        assert!(!t.on_host(|| network.repair_drift(&plan).unwrap()).drift.is_empty());
        assert_eq!(t.request_all(attacks), ["TimeoutError"; 14], "{firewall}");
        assert_eq!(t.request("b", "tcp", ip("10.1.0.1"), 9003), "a 10.1.0.6");

        for kind in ["tcp", "udp"] {
            assert_eq!(t.request("outside", kind, HOST, 9002), format!("a {OUTSIDE}"));
            assert_eq!(
                t.request("outside", kind, ip("192.0.2.9"), 9002),
                "ConnectionRefusedError",
                "the port is not published on this address"
            );
        }
    }
}

/// Regression test for CVE-2024-32473.
#[test]
fn an_ipv4_only_network_gives_no_ipv6_path_to_the_host() {
    let mut t = Topology::new();
    let mut plan = crate::topology::plan(&mut t);
    plan.networks[1].link = NetworkDriver::Bridge { name: None };
    t.sh("host", "echo 0 >/proc/sys/net/ipv6/conf/all/disable_ipv6");
    apply(&t, &Network::new(key()), &plan);

    let listener = t.listen("host", "[::]:99");
    for name in ["a", "c"] {
        assert_eq!(t.sh(name, "ip -6 addr show dev eth0"), "");
    }

    // Containers with NET_ADMIN can enable IPv6 on their own interface. The outside machine sends last, as a control:
    // its datagram must be the first to arrive.
    for name in ["a", "c", "outside"] {
        if name == "outside" {
            t.add_address("host", "uplink0", "fe80::1/64");
        }
        t.sh(name, "echo 0 >/proc/sys/net/ipv6/conf/eth0/disable_ipv6");
        t.add_address(name, "eth0", "fe80::5/64");
        t.within(name, || {
            let device = nix::net::if_::if_nametoindex("eth0").unwrap();
            let all_nodes = SocketAddrV6::new("ff02::1".parse().unwrap(), 99, 0, device);
            UdpSocket::bind("[::]:0").unwrap().send_to(name.as_bytes(), all_nodes).unwrap();
        });
    }
    assert_eq!(next_datagram(&listener), "outside");
}
