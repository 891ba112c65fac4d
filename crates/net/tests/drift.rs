//! Tests that external changes to a node's network are detected, reported and repaired.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use model::{NetworkDriver, Protocol};
use net::Network;
use net::plan::{Drift, DriftKind, MeshPlan, NodePlan};

use crate::topology::{HOST, OUTSIDE, Topology, key, plan, port};

/// Runs `script` on the host, checks that the node detects and repairs the change, and returns the reported drift.
fn inject_drift(t: &Topology, network: &Network, plan: &NodePlan, script: &str) -> Vec<Drift> {
    assert!(!t.on_host(|| network.may_have_drifted()), "drift was suspected before running {script}");
    let done = t.run("host", "sh", &["-ec", script]);
    assert!(done.status.success(), "{script}: {}", String::from_utf8_lossy(&done.stderr));
    assert!(t.on_host(|| network.may_have_drifted()), "the change was not detected: {script}");

    let found = t.on_host(|| network.find_drift(plan).unwrap());
    let report = t.on_host(|| network.repair_drift(plan).unwrap());
    assert!(report.failures.is_empty(), "{script}: {:?}", report.failures);
    assert_eq!(report.drift, found, "{script}");

    let after = t.on_host(|| network.repair_drift(plan).unwrap());
    assert_eq!(after.drift, [], "the change was not repaired: {script}");
    // The repair itself also triggers a change notification. Consume that notification.
    t.on_host(|| network.may_have_drifted());
    found
}

#[test]
fn drift_before_the_first_check_is_detected() {
    let mut t = Topology::new();
    let plan = plan(&mut t);
    let network = Network::new(key());
    t.on_host(|| network.apply(&plan).unwrap());
    t.ip("host", "route delete 10.1.0.5");
    assert!(t.on_host(|| network.may_have_drifted()));
}

#[test]
fn comparing_the_tables_does_not_hide_a_change_to_the_host_firewall() {
    let mut t = Topology::new();
    let plan = plan(&mut t);
    let network = Network::new(key());
    t.on_host(|| network.apply(&plan).unwrap());
    t.sh("host", "nft 'add table ip fw; add chain ip fw routed { type filter hook forward priority 0; policy drop; }'");
    assert_eq!(t.on_host(|| network.find_drift(&plan).unwrap()), []);
    assert!(t.on_host(|| network.may_have_drifted()));
    t.on_host(|| network.repair_drift(&plan).unwrap());
    assert!(t.sh("host", "nft list table ip fw").contains("orca"));
    assert!(!t.on_host(|| network.may_have_drifted()));
}

#[test]
fn manual_changes_are_reported_and_repaired() {
    let mut t = Topology::new();
    let mut plan = plan(&mut t);
    plan.networks[1].link = NetworkDriver::Bridge { name: Some("br-shop".into()) };
    let network = Network::new(key());
    let fewer = NodePlan { attachments: plan.attachments[1..].to_vec(), ..plan.clone() };
    t.on_host(|| network.apply(&fewer).unwrap());
    t.on_host(|| network.may_have_drifted());

    let report = t.on_host(|| network.apply(&plan).unwrap());
    assert!(report.failures.is_empty(), "{:?}", report.failures);
    assert!(!t.on_host(|| network.may_have_drifted()), "the node's own changes must not count as drift");
    assert_eq!(t.on_host(|| network.repair_drift(&plan).unwrap()).drift, []);

    t.serve("a", Ipv4Addr::new(10, 1, 0, 5), 80);
    t.serve("outside", OUTSIDE, 99);
    let table = key().table();
    let device = plan.device(&plan.attachments[0]);
    let port = plan.device(&plan.attachments[3]);
    let bridge = "br-shop";

    for (script, kind, what) in [
        (format!("nft delete table ip {table}"), DriftKind::Filter, "is missing"),
        (format!("nft flush set ip {table} members"), DriftKind::Filter, "set members"),
        (
            format!("nft delete element ip {table} net_{} {{ 10.1.0.5 }}", plan.networks[0].id),
            DriftKind::Filter,
            "has 1 missing",
        ),
        (format!("nft add element ip {table} members {{ 10.9.9.9 }}"), DriftKind::Filter, "1 unexpected"),
        (format!("nft insert rule ip {table} forward accept"), DriftKind::Filter, "chain forward"),
        (format!("nft flush chain ip {table} antispoof"), DriftKind::Filter, "chain antispoof"),
        (
            format!("nft 'flush chain ip {table} input; delete chain ip {table} input; add chain ip {table} input'"),
            DriftKind::Filter,
            "chain input",
        ),
        (format!("ip link delete {device}"), DriftKind::Device, "is missing"),
        (format!("ip link set {device} down"), DriftKind::Device, "is down"),
        ("ip route delete 10.1.0.5".into(), DriftKind::Route, "10.1.0.5"),
        ("ip route delete 10.1.0.0/24".into(), DriftKind::Route, "10.1.0.0/24"),
        ("ip address delete 10.1.0.1/32 dev lo".into(), DriftKind::Address, "10.1.0.1"),
        (format!("ip link set {port} nomaster"), DriftKind::Device, "no longer attached"),
        ("ip route delete 10.2.0.0/24".into(), DriftKind::Route, "10.2.0.0/24"),
        (format!("ip address flush dev {bridge}"), DriftKind::Route, "10.2.0.1"),
        (format!("ip link set {bridge} down"), DriftKind::Device, "is down"),
        (format!("ip link delete {bridge}"), DriftKind::Device, "is missing"),
    ] {
        let found = inject_drift(&t, &network, &plan, &script);
        let named = found.iter().any(|one| one.kind == kind && one.message.contains(what));
        assert!(named, "{script}: {found:?}");
        assert!(found.len() <= 2, "{script}: {found:?}");
        assert_eq!(t.request("b", "tcp", Ipv4Addr::new(10, 1, 0, 5), 80), "a 10.1.0.6", "after {script}");
        assert_eq!(t.request("c", "tcp", OUTSIDE, 99), format!("outside {HOST}"), "after {script}");
    }

    // Other programs' tables and a container's changes in its own namespace are left alone.
    let own = t.run("host", "nft", &["add", "table", "ip", "mine"]);
    assert!(own.status.success());
    t.ip("a", "route replace default via 169.254.1.1 dev eth0 onlink metric 5");
    assert_eq!(t.on_host(|| network.repair_drift(&plan).unwrap()).drift, []);
    assert!(!t.on_host(|| network.may_have_drifted()));
    assert!(t.run("host", "nft", &["list", "table", "ip", "mine"]).status.success());
}

#[test]
fn disabled_ip_forwarding_is_reenabled() {
    let mut t = Topology::new();
    let plan = plan(&mut t);
    let network = Network::new(key());
    t.on_host(|| network.apply(&plan).unwrap());
    assert!(t.run("host", "sh", &["-c", "echo 0 > /proc/sys/net/ipv4/ip_forward"]).status.success());
    let found = t.on_host(|| network.repair_drift(&plan).unwrap()).drift;
    assert_eq!(found.iter().map(|one| one.kind).collect::<Vec<_>>(), [DriftKind::Sysctl], "{found:?}");
    assert_eq!(t.on_host(|| network.repair_drift(&plan).unwrap()).drift, []);
}

/// Covers the mesh interface and its routes, and the ingress interface and its mark-based routing.
#[test]
fn routes_to_other_nodes_are_repaired() {
    let mut t = Topology::new();
    let mut plan = plan(&mut t);
    plan.mesh = Some(two_nodes(&plan));
    let network = Network::new(key());
    let report = t.on_host(|| network.apply(&plan).unwrap());
    assert!(report.failures.is_empty(), "{:?}", report.failures);
    assert_eq!(t.on_host(|| network.repair_drift(&plan).unwrap()).drift, []);

    t.on_host(|| network.may_have_drifted());
    let mesh = key().mesh_device();
    let ingress = key().ingress_device();
    let zone = plan.mesh.as_ref().unwrap().mesh.peers[0].zone;
    for (script, kind, what) in [
        (format!("ip link delete {mesh}"), DriftKind::Device, mesh.as_str()),
        (format!("ip link set {ingress} down"), DriftKind::Device, ingress.as_str()),
        (format!("ip link set {ingress} address 02:00:00:00:00:01"), DriftKind::Device, "another MAC address"),
        (format!("echo 1 >/proc/sys/net/ipv4/conf/{ingress}/rp_filter"), DriftKind::Sysctl, "rp_filter"),
        ("ip route delete 10.1.0.64/26".into(), DriftKind::Route, "10.1.0.64/26"),
        (format!("ip rule delete fwmark {:#x}", zone.mark()), DriftKind::Rule, "mark"),
        ("ip route delete 192.0.0.8".into(), DriftKind::Rule, "mark"),
        (format!("ip route flush table {}", zone.mark()), DriftKind::Rule, "mark"),
    ] {
        let found = inject_drift(&t, &network, &plan, &script);
        assert!(found.iter().any(|one| one.kind == kind && one.message.contains(what)), "{script}: {found:?}");
        assert_eq!(found.len(), 1, "{script}: {found:?}");
    }

    // systemd-networkd deletes the rules of other protocols.
    let rules = t.sh("host", "ip -d rule | grep fwmark");
    assert!(rules.lines().all(|rule| rule.contains("proto kernel")), "{rules}");

    let priority = key().rule_priority();
    t.ip("host", &format!("rule add pref {priority} fwmark {0} lookup {0} proto 111", zone.mark()));
    t.on_host(|| network.teardown_all().unwrap());
    assert!(!t.sh("host", "ip rule; ip -6 rule").contains("fwmark"));
}

fn two_nodes(plan: &NodePlan) -> MeshPlan {
    let node = model::NodeId::from_random(2);
    let remote: Vec<model::IpSubnet> = vec!["10.1.0.64/26".parse().unwrap()];
    let zone = net::peers::assign_zones([node])[&node];
    let peer = net::peers::Peer {
        node,
        key: model::MeshKey::new([2; 32]),
        endpoint: "192.0.2.2:2378".parse().unwrap(),
        prefixes: remote.iter().copied().collect(),
        zone,
    };

    let ingress = Some(net::peers::Ingress { device: key().ingress_device(), node: model::NodeId::from_random(7) });
    let mesh = net::peers::Mesh { device: key().mesh_device(), port: 2378, mtu: 1420, peers: vec![peer], ingress };
    let remote_backends = [("10.1.0.70".parse().unwrap(), [(model::Protocol::Tcp, 8090, zone)].into())].into();
    let ingress = net::plan::IngressPlan { remote_backends, ..net::plan::IngressPlan::default() };
    MeshPlan { mesh, remote_prefixes: [(plan.networks[0].id, remote)].into(), ingress }
}

#[test]
fn networks_do_not_override_host_routes() {
    let mut t = Topology::new();
    let plan = plan(&mut t);
    let network = Network::new(key());
    let conflicts = || t.on_host(|| network.new_overlaps(&plan.networks).unwrap());
    let host_subnets = || t.on_host(|| network.host_overlaps(&plan.networks).unwrap());

    // A broader route through a gateway, such as a corporate network, is not a conflict. It is treated like the default
    // route.
    t.ip("host", "route add 10.0.0.0/8 via 192.0.2.2");
    assert_eq!(conflicts(), []);

    t.ip("host", "address add 10.1.0.200/25 dev uplink0");
    let found: Vec<_> = conflicts().iter().map(|it| format!("{} {} {}", it.name, it.host_subnet, it.device)).collect();
    assert_eq!(found, ["net1 10.1.0.128/25 uplink0"]);
    t.ip("host", "address del 10.1.0.200/25 dev uplink0");

    // An identical host route is not replaced, and the rest of the plan is still applied.
    t.ip("host", "route add 10.1.0.0/24 via 192.0.2.2");
    let report = t.on_host(|| network.apply(&plan).unwrap());
    let failed: Vec<_> = report.failures.iter().map(|failure| failure.error.to_string()).collect();
    assert!(failed.len() == 1, "{failed:?}");
    assert!(failed[0].contains("10.1.0.0/24 through interface uplink0"), "{failed:?}");

    t.serve("outside", OUTSIDE, 99);
    assert_eq!(t.request("c", "tcp", OUTSIDE, 99), format!("outside {HOST}"));
    t.ip("host", "route del 10.1.0.0/24 via 192.0.2.2");
    assert!(t.on_host(|| network.apply(&plan).unwrap()).failures.is_empty());

    // An existing network stays when the host later gets an overlapping address.
    t.ip("host", "address add 10.1.0.200/25 dev uplink0");
    assert_eq!(conflicts(), []);
    let (over, rest) = host_subnets();
    assert_eq!(over.iter().map(|it| it.host_subnet.to_string()).collect::<Vec<_>>(), ["10.1.0.128/25"]);

    let rest: std::collections::BTreeSet<String> = rest.iter().map(|(subnet, _)| subnet.to_string()).collect();
    assert_eq!(rest, ["192.0.2.0/24", "192.0.2.1/32", "192.0.2.2/32"].map(str::to_owned).into());
}

#[test]
fn incrementally_added_container_is_reachable_and_checked_for_drift() {
    let mut t = Topology::new();
    let plan = plan(&mut t);
    let network = Network::new(key());
    let (first, others) = plan.attachments.split_at(1);
    let fewer = NodePlan { attachments: others.to_vec(), ..plan.clone() };
    let join = || t.on_host(|| network.add_containers(plan.networks.clone(), first.to_vec(), Vec::new()));
    assert!(!join().unwrap(), "an incremental update needs a previously applied plan");

    t.on_host(|| network.apply(&fewer).unwrap());
    assert!(t.run("host", "nft", &["delete", "table", "ip", &key().table()]).status.success());
    assert!(join().is_err());
    assert!(
        !t.on_host(|| net::netlink::has_device(&plan.device(&first[0])).unwrap()),
        "the device must not be created without its rules"
    );
    assert!(t.on_host(|| network.apply(&fewer).unwrap()).table_replaced);

    t.on_host(|| network.may_have_drifted());
    assert!(join().unwrap());
    assert!(!join().unwrap(), "the container is already attached");
    t.serve("a", Ipv4Addr::new(10, 1, 0, 5), 80);
    let ask = || t.request("b", "tcp", Ipv4Addr::new(10, 1, 0, 5), 80);
    assert_eq!(ask(), "a 10.1.0.6");

    let script = format!("ip route delete 10.1.0.5; nft delete element ip {} members {{ 10.1.0.5 }}", key().table());
    let found: Vec<_> = inject_drift(&t, &network, &plan, &script).iter().map(|one| one.kind).collect();
    assert_eq!(found, [DriftKind::Route, DriftKind::Filter]);
    assert_eq!(ask(), "a 10.1.0.6");
}

#[test]
fn incrementally_added_ports_serve_existing_udp_clients_and_obey_host_firewall() {
    for host_has_input_rules in [false, true] {
        let mut t = Topology::new();
        let mut plan = plan(&mut t);
        let nft = |script: &str| assert!(t.run("host", "nft", &[script]).status.success(), "{script}");
        if host_has_input_rules {
            nft("table ip own { chain input { type filter hook input priority 0; tcp dport 9001 reject; }; }");
        }
        let network = Network::new(key());
        let new = plan.attachments.remove(0);
        t.on_host(|| network.apply(&plan).unwrap());
        let early = t.on_host(|| UdpSocket::bind((HOST, 0)).unwrap());
        early.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        early.send_to(b"x", (HOST, 9000)).unwrap();

        let join =
            |ports| t.on_host(|| network.add_containers(plan.networks.clone(), vec![new.clone()], ports).unwrap());
        assert!(!join(vec![port(Protocol::Tcp, 8443, &[(5, 80)])]), "the port is already published");
        let ports = [(Protocol::Tcp, 9000), (Protocol::Udp, 9000), (Protocol::Tcp, 9001)];
        let ports = ports.map(|(protocol, number)| port(protocol, number, &[(5, 80)]));
        assert!(join(ports.to_vec()));
        t.serve("a", Ipv4Addr::new(10, 1, 0, 5), 80);
        assert_eq!(t.request("outside", "tcp", HOST, 9000), format!("a {OUTSIDE}"));
        assert_eq!(t.request("outside", "tcp", HOST, 9001) == "ConnectionRefusedError", host_has_input_rules);
        early.send_to(b"x", (HOST, 9000)).unwrap();
        early.recv(&mut [0; 100]).unwrap();

        plan.attachments.push(new);
        plan.ports.extend(ports);
        // Commit an unrelated nftables transaction, which forces the drift check to read Orca's table again.
        nft("add table ip other");
        let report = t.on_host(|| network.repair_drift(&plan).unwrap());
        assert_eq!((report.drift, report.table_replaced), (Vec::new(), false));
    }
}
