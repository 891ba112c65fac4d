//! Tests what the members of a bridge may do with addresses that are not theirs, with `br_netfilter` on and off.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use model::{GatewayMode, NetworkDriver, Protocol};
use net::Network;
use net::plan::{NodePlan, VipPlan};
use net::ruleset::Protected;

use crate::hostile::FORGE;
use crate::topology::{
    HOST, HOST6, OUTSIDE, Topology, apply, attachment, dual_stack_plan, ip, key, next_datagram, port, vip,
};

const DAEMON_PORT: u16 = 2377;

/// Runs `test` on the dual-stack plan with bridges as networks 1 and 3, once for each `br_netfilter` setting.
fn with_bridges(test: impl Fn(&mut Topology, NodePlan)) {
    for setting in [0, 1] {
        let mut t = Topology::new();
        let mut plan = dual_stack_plan(&mut t);
        plan.networks[0].link = NetworkDriver::Bridge { name: None };
        plan.networks[2].link = NetworkDriver::Bridge { name: Some("br-back".into()) };
        plan.vips.clear();
        plan.daemon_ports.insert(DAEMON_PORT);
        t.sh("host", &format!("for f in /proc/sys/net/bridge/*call-ip*; do [ ! -e $f ] || echo {setting} >$f; done"));
        println!("br_netfilter: {setting}");
        test(&mut t, plan);
    }
}

/// Sends `SOURCE DESTINATION TEXT` datagrams to port 99 from container a, in frames to the given MAC address.
fn forge(t: &Topology, mac: [u8; 6], packets: &[&str]) {
    forge_from(t, "a", mac, packets);
}

fn forge_from(t: &Topology, container: &str, mac: [u8; 6], packets: &[&str]) {
    let mac = mac.map(|octet| format!("{octet:02x}")).join(":");
    let forged = t.run(container, "python3", &[&["-c", FORGE, &mac], packets].concat());
    assert!(forged.status.success(), "{}", String::from_utf8_lossy(&forged.stderr));
}

fn gateway_mac(plan: &NodePlan) -> [u8; 6] {
    key().bridge_mac(plan.networks[0].id)
}

#[test]
fn forged_packets_do_not_leave_the_bridge_for_other_networks() {
    with_bridges(|t, plan| {
        apply(t, &Network::new(key()), &plan);
        let [b, c, d, host, outside] = ["b", "c", "d", "host", "outside"].map(|name| t.listen(name, "[::]:99"));
        // Open a connection from c to the outside, and create conntrack entries from c and d to a by sending frames
        // across the bridge. The packets below would be replies in these connections.
        t.within("c", || c.send_to(b"opened", (OUTSIDE.to_ipv6_mapped(), 99)).unwrap());
        assert_eq!(next_datagram(&outside), "opened");

        forge(
            t,
            [2, 0x42, 10, 1, 0, 6],
            &["10.2.0.7 10.1.0.5 -", "10.3.0.8 10.1.0.5 -", "10.2.0.7 10.1.0.6 neighbour"],
        );
        assert_eq!(next_datagram(&b), "neighbour", "any address may be used on the bridge");

        let packets = [
            "10.1.0.5 10.2.0.7 reply-to-routed",
            "10.1.0.5 10.3.0.8 reply-to-bridged",
            "192.0.2.2 192.0.2.1 reply-from-outside",
            "10.2.0.10 10.2.0.7 as-member-of-routed",
            "10.3.0.6 10.3.0.8 as-neighbour-on-its-other-network",
            "198.51.100.9 10.2.0.7 as-stranger",
            "fd00:2::8 fd00:2::7 as-member6",
            "10.2.0.7 10.1.0.1 to-host-as-other-network",
            "fd00:2::7 fd00:1::1 to-host-as-other-network6",
            "127.0.0.1 10.1.0.1 to-host-as-loopback",
            "10.2.0.10 192.0.2.2 out-as-other-network",
        ];

        forge(t, gateway_mac(&plan), &packets);
        forge(t, gateway_mac(&plan), &["10.1.0.5 10.1.0.1 end", "10.1.0.5 192.0.2.2 end"]);
        assert_eq!([next_datagram(&host), next_datagram(&outside)], ["end", "end"]);
        for (listener, to) in [(c, "10.2.0.7:99"), (d, "10.3.0.8:99")] {
            t.send("host", "0.0.0.0", to, b"end");
            assert_eq!(next_datagram(&listener), "end", "{to}");
        }
    });
}

#[test]
fn forged_frames_do_not_open_connections_for_overlay_networks_or_the_lan() {
    with_bridges(|t, plan| {
        apply(t, &Network::new(key()), &plan);
        t.ip("outside", &format!("route add 10.0.0.0/8 via {HOST}"));
        t.ip("outside", &format!("route add fd00::/16 via {HOST6}"));
        let [b, c, d, host, outside] = ["b", "c", "d", "host", "outside"].map(|name| t.listen(name, "[::]:99"));
        for (client, from, victim, to) in [
            (&c, "10.2.0.7", &d, "10.3.0.8"),
            (&c, "10.2.0.7", &host, "192.0.2.1"),
            (&c, "10.2.0.7", &host, "10.1.0.1"),
            (&outside, "192.0.2.2", &c, "10.2.0.7"),
            (&outside, "192.0.2.2", &d, "10.3.0.8"),
            (&outside, "2001:db8::2", &d, "fd00:3::8"),
        ] {
            forge(t, [2, 0x42, 10, 1, 0, 6], &[&format!("{to} {from} request"), "10.1.0.5 10.1.0.6 crossed"]);
            assert_eq!(next_datagram(&b), "crossed");
            client.send_to(b"reply", (to, 99)).unwrap();
            t.listen("host", "[::]:0").send_to(b"end", (to, 99)).unwrap();
            assert_eq!(next_datagram(victim), "end", "from {from} to {to}");
        }
    });
}

#[test]
fn container_cannot_send_into_a_neighbours_connections_on_other_networks() {
    with_bridges(|t, mut plan| {
        plan.attachments.push(attachment(&t.path("b"), 6, 2, "eth2"));
        let address = ip("10.2.0.2").into();
        let backends = [IpAddr::from(ip("10.2.0.7"))].into();
        plan.vips.push(VipPlan { network: plan.networks[1].id, address, backends, ..vip(&[]) });
        plan.ports.push(port(Protocol::Udp, 99, &[(6, 99)]));
        apply(t, &Network::new(key()), &plan);
        let [b, c, outside] = ["b", "c", "outside"].map(|name| t.listen(name, "0.0.0.0:99"));

        b.send_to(b"request", "10.2.0.2:99").unwrap();
        assert_eq!(next_datagram(&c), "request");
        c.send_to(b"reply", "10.2.0.6:99").unwrap();
        assert_eq!(next_datagram(&b), "reply");
        forge(t, gateway_mac(&plan), &["10.2.0.6 10.2.0.2 to-vip"]);
        b.send_to(b"end", "10.2.0.2:99").unwrap();
        assert_eq!(next_datagram(&c), "end");

        outside.send_to(b"request", (HOST, 99)).unwrap();
        assert_eq!(next_datagram(&b), "request");
        forge_from(t, "d", key().bridge_mac(plan.networks[2].id), &["10.1.0.6 192.0.2.2 from-internal-network"]);
        b.send_to(b"end", (OUTSIDE, 99)).unwrap();
        assert_eq!(next_datagram(&outside), "end");
    });
}

#[test]
fn daemon_ports_and_metadata_need_a_grant_that_neighbours_cannot_use() {
    with_bridges(|t, mut plan| {
        let metadata = ip("169.254.169.254");
        t.ip("outside", &format!("addr add {metadata} dev eth0"));
        t.ip("host", &format!("route add {metadata} dev uplink0"));
        let network = Network::new(key());
        apply(t, &network, &plan);
        // The first container with a grant needs another table, which an incremental update cannot add.
        let mut granted = attachment(&t.namespace("g"), 11, 1, "eth0");
        granted.host_access.host = true;
        granted.host_access.link.insert(metadata.into());
        let add = || network.add_containers(plan.networks.clone(), vec![granted.clone()], Vec::new()).unwrap();
        assert!(!t.on_host(add));
        plan.attachments.push(granted);
        apply(t, &network, &plan);
        t.serve("host", Ipv6Addr::UNSPECIFIED, DAEMON_PORT);
        t.serve("host", Ipv4Addr::UNSPECIFIED, 2222);
        let outside = t.listen("outside", "0.0.0.0:99");

        assert_eq!(t.request("a", "tcp", ip("10.1.0.1"), 2222), "host 10.1.0.5", "other ports of the host are open");
        assert_eq!(t.request("g", "tcp", HOST, DAEMON_PORT), "host ::ffff:10.1.0.11");
        for to in [IpAddr::from(HOST), ip("10.1.0.1").into(), HOST6.into()] {
            assert_eq!(t.request("a", "tcp", to, DAEMON_PORT), "ConnectionRefusedError", "{to}");
        }
        assert_eq!(t.on_host(|| network.rejected_packets(Protected::Metadata).unwrap()), 0);
        assert_eq!(t.request("a", "tcp", metadata, 80), "ConnectionRefusedError");
        assert_eq!(t.on_host(|| network.rejected_packets(Protected::Metadata).unwrap()), 1);
        t.sh("host", "nft add table ip other");
        assert_eq!(t.on_host(|| network.find_drift(&plan).unwrap()), [], "counting is not drift");

        forge(t, gateway_mac(&plan), &["10.1.0.11 169.254.169.254 forged"]);
        t.send("g", "10.1.0.11", "169.254.169.254:99", b"granted");
        assert_eq!(next_datagram(&outside), "granted");
        t.ip("g", "addr flush dev eth0");
        t.sh("a", "ip addr flush dev eth0; ip addr add 10.1.0.11/24 dev eth0");
        t.ip("host", "neigh flush all");
        assert_eq!(t.request("a", "tcp", ip("10.1.0.1"), 2222), "host 10.1.0.11");
        assert_eq!(t.request("a", "tcp", ip("10.1.0.1"), DAEMON_PORT), "TimeoutError");
    });
}

#[test]
fn isolated_containers_reach_each_other_only_at_published_ports() {
    with_bridges(|t, mut plan| {
        plan.networks[0].isolate_containers = true;
        apply(t, &Network::new(key()), &plan);
        t.serve("a", Ipv6Addr::UNSPECIFIED, 80);
        for from in ["a", "b", "c"] {
            let client = if from == "c" { "another network" } else { "the same network" };
            assert_eq!(t.request(from, "tcp", HOST, 8081), "a ::ffff:10.1.0.1", "from {client}");
        }
        let direct = ["10.1.0.5", "fd00:1::5"].map(|to| ("b", "tcp", to.parse().unwrap(), 80));
        assert_eq!(t.request_all(direct), ["TimeoutError"; 2]);
        t.sh("b", "ip route add 10.1.0.5 via 10.1.0.1; ip route add fd00:1::5 via fd00:1::1");
        assert_eq!(t.request_all(direct), ["TimeoutError"; 2], "through the gateway");
    });
}

#[test]
fn confined_container_reaches_neither_host_ports_nor_neighbours() {
    with_bridges(|t, mut plan| {
        plan.attachments[0].is_confined = true;
        plan.ports.push(port(Protocol::Tcp, 8082, &[(6, 80)]));
        apply(t, &Network::new(key()), &plan);
        for (name, port) in [("a", 80), ("b", 80), ("outside", 80), ("host", 53), ("host", 2222)] {
            t.serve(name, Ipv6Addr::UNSPECIFIED, port);
        }

        for to in [IpAddr::from(HOST), ip("10.1.0.1").into(), HOST6.into()] {
            assert_eq!(t.request("a", "tcp", to, 2222), "ConnectionRefusedError", "{to}");
        }
        for (from, to, port, server) in [
            ("a", HOST, 53, "host "),
            ("a", HOST, 8082, "b "),
            ("a", OUTSIDE, 80, "outside "),
            ("b", HOST, 2222, "host "),
            ("b", HOST, 8081, "a "),
            ("outside", HOST, 8081, "a "),
            ("host", ip("10.1.0.5"), 80, "a "),
        ] {
            let response = t.request(from, "tcp", to, port);
            assert!(response.starts_with(server), "from {from} to {to}:{port}: {response}");
        }

        let [b, host] = ["b", "host"].map(|name| t.listen(name, "[::]:99"));
        let packets = [
            "10.1.0.5 10.1.0.6 neighbour",
            "fd00:1::5 fd00:1::6 neighbour6",
            "10.1.0.6 10.1.0.1 as-neighbour",
            "fd00:1::6 fd00:1::1 as-neighbour6",
            "fe80::5 fd00:1::1 link-local",
            "fe80::5 ff02::1 multicast",
        ];
        for mac in [gateway_mac(&plan), [2, 0x42, 10, 1, 0, 6], [0xff; 6]] {
            forge(t, mac, &packets);
        }
        for (listener, to) in [(b, "10.1.0.6:99"), (host, "10.1.0.1:99")] {
            t.send("host", "0.0.0.0", to, b"end");
            assert_eq!(next_datagram(&listener), "end", "{to}");
        }
    });
}

#[test]
fn gateway_modes_open_container_addresses_only_to_other_machines() {
    with_bridges(|t, mut plan| {
        let [four, six] = ["10.1.0.5", "fd00:1::5"].map(|text| text.parse::<IpAddr>().unwrap());
        t.ip("outside", &format!("route add 10.1.0.0/24 via {HOST}"));
        t.ip("outside", &format!("route add fd00:1::/64 via {HOST6}"));
        plan.ports = vec![port(Protocol::Tcp, 8080, &[(5, 80)]), port(Protocol::Tcp, 8081, &[(5, 81)])];
        plan.ports[0].backends.push((six, 80).into());
        plan.ports[1].host_ip = Some(Ipv4Addr::LOCALHOST.into());
        t.serve("outside", OUTSIDE, 99);
        for port in [80, 81] {
            t.serve("a", Ipv6Addr::UNSPECIFIED, port);
        }

        let network = Network::new(key());
        let routed = GatewayMode::Routed;
        let unprotected = GatewayMode::NatUnprotected;
        for (modes, source) in [([routed, unprotected], four), ([unprotected, routed], HOST.into())] {
            plan.networks[0].subnets.iter_mut().zip(modes).for_each(|(side, mode)| side.mode = mode);
            apply(t, &network, &plan);
            assert_eq!(t.request("a", "tcp", OUTSIDE, 99), format!("outside {source}"));
            let (filtered, open) = if modes[0] == routed { (four, six) } else { (six, four) };
            for (to, port) in [(filtered, 80), (open, 81)] {
                let response = t.request("outside", "tcp", to, port);
                assert!(response.starts_with("a "), "{to} {port}: {response}");
            }
            let closed = [("outside", "tcp", filtered, 81), ("c", "tcp", filtered, 80), ("c", "tcp", open, 80)];
            assert_eq!(t.request_all(closed), ["TimeoutError"; 3]);
        }
    });
}

#[test]
fn isolated_bridge_has_no_address_and_inhibited_bridge_keeps_the_users() {
    with_bridges(|t, mut plan| {
        let network = Network::new(key());
        apply(t, &network, &plan);
        plan.networks[2].subnets.iter_mut().for_each(|side| side.mode = GatewayMode::Isolated);
        apply(t, &network, &plan);
        let addresses = || t.sh("host", "ip -o addr show dev br-back | awk '{ print $4 }'");
        assert_eq!(addresses(), "");
        assert_eq!(t.on_host(|| network.find_drift(&plan).unwrap()), []);

        t.serve("b", Ipv4Addr::UNSPECIFIED, 80);
        assert_eq!(t.request("d", "tcp", ip("10.3.0.6"), 80), "b 10.3.0.8");
        t.ip("host", "addr add 10.3.0.200/24 dev br-back");
        plan.networks[2].subnets[0].is_inhibited = true;
        apply(t, &network, &plan);
        assert_eq!(addresses(), "10.3.0.200/24\n");
    });
}

#[test]
fn stale_bridge_addresses_are_removed() {
    let mut t = Topology::new();
    let mut plan = dual_stack_plan(&mut t);
    plan.networks[1].link = NetworkDriver::Bridge { name: Some("br-shop".into()) };
    apply(&t, &Network::new(key()), &plan);
    let addresses = || t.sh("host", "ip -o addr show dev br-shop scope global | awk '{ print $4 }'");
    t.sh("host", "for at in 10.9.0.1/24 10.2.0.1/16 fd00:9::1/64; do ip addr add $at dev br-shop; done");
    apply(&t, &Network::new(key()), &plan);
    assert_eq!(addresses(), "10.2.0.1/24\nfd00:2::1/64\n");
}

#[test]
fn interface_of_the_host_is_never_used_as_a_bridge() {
    let mut t = Topology::new();
    let mut plan = crate::topology::plan(&mut t);
    t.sh("host", "ip link add br0 type bridge; ip addr add 198.51.100.1/24 dev br0");
    plan.networks[1].link = NetworkDriver::Bridge { name: Some("br0".into()) };
    let network = Network::new(key());
    assert_eq!(t.on_host(|| network.bridge_name_conflicts(&plan.networks).unwrap().len()), 1);
    assert_eq!(t.on_host(|| network.apply(&plan).unwrap()).failures.len(), 2, "the network and its container");
    t.on_host(|| network.teardown_all().unwrap());
    assert!(t.sh("host", "ip addr show br0").contains("198.51.100.1/24"));
}
