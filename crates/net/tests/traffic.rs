//! Tests connectivity and isolation in real network namespaces.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr};

use net::Network;
use net::plan::{Family, NodePlan, PortPlan};
use net::ruleset::Ruleset;

use crate::ruleset_text::ToText;
use crate::topology::{HOST, HOST6, OUTSIDE, OUTSIDE6, Topology, apply, dual_stack_plan, ip, key, plan, port, vip};

/// Splits a table's text into lines that do not depend on how nft sorts and wraps elements.
///
/// Also removes the parts that nft omits: a TCP reset implies the protocol, and `reject` defaults to port unreachable.
fn normalize(text: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    let flat = text
        .replace(",\n", ", ")
        .replace("ip protocol tcp reject", "reject")
        .replace("meta l4proto tcp reject", "reject")
        .replace("ip protocol tcp ct status dnat tcp", "ct status dnat tcp")
        .replace("meta l4proto tcp ct status dnat tcp", "ct status dnat tcp")
        .replace("reject with icmp port-unreachable", "reject")
        .replace("reject with icmpv6 port-unreachable", "reject")
        .replace("dnat ip6 addr . port to", "dnat ip6 to")
        .replace("dnat ip addr . port to", "dnat ip to");

    for line in flat.lines() {
        let line = line.split_whitespace().collect::<Vec<_>>().join(" ");
        match line.strip_prefix("elements = { ") {
            Some(elements) => {
                let mut sorted: Vec<&str> = elements.trim_end_matches(" }").split(", ").map(str::trim).collect();
                sorted.sort_unstable();
                lines.push(format!("elements = {}", sorted.join(", ")));
            }
            None => lines.push(line),
        }
    }

    lines.retain(|line| !line.is_empty());
    lines
}

#[test]
fn kernel_nftables_table_matches_rendered_ruleset() {
    let mut topology = Topology::new();
    let mut plan = dual_stack_plan(&mut topology);
    let backend = SocketAddr::new("fd00:1::5".parse().unwrap(), 80);
    plan.ports.push(net::plan::PortPlan {
        host_ip: Some(HOST6.into()),
        backends: vec![backend],
        ..port(model::Protocol::Tcp, 81, &[])
    });

    plan.networks[1].link = model::NetworkDriver::Bridge { name: None };
    let network = Network::new(key());
    apply(&topology, &network, &plan);
    assert_table_matches(&topology, &plan, Family::V4, "ip");
    assert_table_matches(&topology, &plan, Family::V6, "ip6");

    plan.vips[0].affinity = true;
    plan.ports.iter_mut().for_each(|port| port.affinity = true);
    apply(&topology, &network, &plan);
    assert_table_matches(&topology, &plan, Family::V4, "ip");
    assert_table_matches(&topology, &plan, Family::V6, "ip6");
}

fn assert_table_matches(topology: &Topology, plan: &NodePlan, family: Family, nft_family: &str) {
    let listed = topology.run("host", "nft", &["list", "table", nft_family, &key().table()]);
    let listed = String::from_utf8(listed.stdout).unwrap();
    let expected = normalize(&Ruleset::new(family, plan).to_text());
    let listed = normalize(&listed);
    for line in expected.iter().filter(|line| !listed.contains(line)) {
        println!("missing: {line}");
    }

    for line in listed.iter().filter(|line| !expected.contains(line)) {
        println!("unexpected: {line}");
    }

    let mut expected = expected;
    let mut listed = listed;
    expected.sort();
    listed.sort();
    assert!(expected == listed, "the table listed by nft differs from the ruleset's text form");
}

#[test]
fn networks_are_isolated_and_ports_are_published() {
    let mut t = Topology::new();
    let mut plan = plan(&mut t);
    let network = Network::new(key());
    let report = apply(&t, &network, &plan);
    assert_eq!((report.attached, report.adopted), (5, 0));
    for (name, address) in [("a", "10.1.0.5"), ("c", "10.2.0.7"), ("d", "10.3.0.8")] {
        t.serve(name, ip(address), 80);
    }
    let b = t.serve("b", Ipv4Addr::UNSPECIFIED, 80);
    t.serve("outside", OUTSIDE, 99);

    // Traffic within and between networks.
    assert_eq!(t.request("a", "tcp", ip("10.1.0.6"), 80), "b 10.1.0.5");
    assert_eq!(t.request("b", "udp", ip("10.1.0.5"), 80), "a 10.1.0.6");
    assert_eq!(t.request("b", "tcp", ip("10.3.0.8"), 80), "d 10.3.0.6");
    let [other, vip_of_another] = ["10.2.0.7", "10.1.0.2"].map(|address| ip(address).into());
    let between =
        [("a", "tcp", other), ("a", "udp", other), ("c", "tcp", vip_of_another), ("c", "udp", vip_of_another)];
    assert_eq!(t.request_all(between.map(|(from, kind, to)| (from, kind, to, 80))), ["TimeoutError"; 4]);
    assert_eq!(
        t.request("host", "tcp", ip("10.3.0.6"), 80),
        "b 10.3.0.1",
        "the host's source address must be the gateway"
    );

    // Traffic to and from the outside.
    assert_eq!(t.request("a", "tcp", OUTSIDE, 99), format!("outside {HOST}"), "masqueraded");
    assert_eq!(t.request("d", "tcp", OUTSIDE, 99), "OSError", "internal");
    let route = ["route", "add", "default", "via", "169.254.1.1", "dev", "eth0", "onlink"];
    assert!(t.run("d", "ip", &route).status.success());
    assert_eq!(
        t.request("d", "tcp", OUTSIDE, 99),
        "TimeoutError",
        "an internal network must stay isolated even if the container adds a route"
    );
    let route = ["route", "add", "10.0.0.0/8", "via", "192.0.2.1"];
    assert!(t.run("outside", "ip", &route).status.success());
    let inner = ["10.1.0.5", "10.1.0.2"].map(|address| ("outside", "tcp", ip(address).into(), 80));
    assert_eq!(
        t.request_all(inner),
        ["TimeoutError"; 2],
        "unpublished ports and VIPs must be unreachable from outside"
    );

    // Published ports.
    for kind in ["tcp", "udp"] {
        let responses = t.request_many("outside", kind, HOST, 8080, 40);
        for name in ["a", "b"] {
            let count = responses.iter().filter(|a| **a == format!("{name} {OUTSIDE}")).count();
            assert!((8..=32).contains(&count), "{kind}: {name} got {count} of {responses:?}");
        }
        for (from, to) in [("host", HOST), ("host", Ipv4Addr::LOCALHOST), ("c", HOST), ("a", HOST)] {
            for response in t.request_many(from, kind, to, 8080, 8) {
                assert!(response.starts_with("a ") || response.starts_with("b "), "{kind} {from} {to}: {response}");
            }
        }
    }
    assert_eq!(t.request("a", "tcp", HOST, 8081), "a 10.1.0.1", "hairpin traffic must come from the gateway");
    assert_eq!(t.request("host", "tcp", Ipv4Addr::LOCALHOST, 8081), "a 10.1.0.1");

    // VIPs.
    let responses = t.request_many("a", "tcp", ip("10.1.0.2"), 80, 40);
    assert!(responses.iter().any(|x| x == "a 10.1.0.1"), "{responses:?}");
    assert!(responses.iter().any(|x| x == "b 10.1.0.5"), "{responses:?}");
    assert!(t.request_many("host", "udp", ip("10.1.0.2"), 80, 4).iter().all(|x| x.ends_with("10.1.0.1")));

    // With affinity, each client stays with one backend, and different clients reach both backends.
    let without_affinity = plan.clone();
    plan.vips[0].affinity = true;
    plan.ports.iter_mut().for_each(|port| port.affinity = true);
    apply(&t, &network, &plan);
    let mut backends_seen = std::collections::BTreeSet::new();
    for last in 10..26 {
        t.ip("outside", &format!("addr add 192.0.2.{last}/24 dev eth0"));
        t.ip("outside", &format!("route replace {HOST} dev eth0 src 192.0.2.{last}"));
        let mut responses = t.request_many("outside", "tcp", HOST, 8080, 4);
        responses.extend(t.request_many("outside", "udp", HOST, 8080, 4));
        responses.dedup();
        assert_eq!(responses.len(), 1, "{responses:?}");
        backends_seen.extend(responses[0].split(' ').next().map(str::to_owned));
    }
    assert_eq!(backends_seen.len(), 2, "{backends_seen:?}");
    t.ip("outside", &format!("route del {HOST}"));
    let responses = t.request_many("a", "tcp", ip("10.1.0.2"), 80, 12);
    assert!(responses.iter().all(|response| *response == responses[0]), "{responses:?}");
    plan = without_affinity;
    apply(&t, &network, &plan);

    // Remove one backend, then the other.
    t.kill(b);
    plan.vips = vec![vip(&[5])];
    plan.ports[0] = port(model::Protocol::Tcp, 8080, &[(5, 80)]);
    let report = apply(&t, &network, &plan);
    assert_eq!(
        (report.attached, report.adopted, report.table_replaced),
        (0, 5, false),
        "only set elements must change"
    );
    assert!(t.request_many("outside", "tcp", HOST, 8080, 10).iter().all(|x| x.starts_with("a ")));
    plan.vips = vec![vip(&[])];
    plan.ports[0] = port(model::Protocol::Tcp, 8080, &[]);
    plan.ports[1] = port(model::Protocol::Udp, 8080, &[]);
    apply(&t, &network, &plan);
    for (from, kind, to, number) in [
        ("outside", "tcp", HOST, 8080),
        ("outside", "udp", HOST, 8080),
        ("host", "tcp", Ipv4Addr::LOCALHOST, 8443),
        ("a", "tcp", ip("10.1.0.2"), 80),
        ("a", "udp", ip("10.1.0.2"), 80),
        ("host", "tcp", ip("10.1.0.2"), 80),
        ("a", "tcp", ip("10.1.0.77"), 80),
    ] {
        let response = t.request(from, kind, to, number);
        assert_eq!(response, "ConnectionRefusedError", "{kind} from {from} to {to}:{number}");
    }
}

/// A minimal SCTP handshake over raw sockets, which needs no kernel SCTP support (RFC 9260).
///
/// `serve NAME` answers an INIT with `NAME CLIENT-ADDRESS` in the cookie. `ask ADDRESS PORT [OWN-PORT]` prints that
/// cookie, or the name of the error.
const SCTP: &str = r#"
import os, socket, struct, sys
def crc(data):
    c = 0xffffffff
    for b in data:
        c ^= b
        for _ in range(8): c = c >> 1 ^ (0x82f63b78 if c & 1 else 0)
    return struct.pack('<I', c ^ 0xffffffff)
def packet(ports, tag, kind, more=b''):
    head = struct.pack('!HHI', *ports, tag)
    chunk = struct.pack('!BBHIIHHI', kind, 0, 20 + len(more), 7, 65536, 1, 1, 1) + more
    return head + crc(head + bytes(4) + chunk) + chunk
s = socket.socket(socket.AF_INET, socket.SOCK_RAW, 132)
def await_chunk(kind):
    while True:
        p, peer = s.recvfrom(1000); p = p[(p[0] & 15) * 4:]
        if p[12] == kind: return p, peer[0]
if sys.argv[1] == 'ask':
    own = int(sys.argv[4]) if sys.argv[4:] else 20000 + os.getpid() % 40000
    s.settimeout(3); s.connect((sys.argv[2], 0)); s.send(packet((own, int(sys.argv[3])), 0, 1))
    try: print(await_chunk(2)[0][36:].rstrip(b'\0').decode())
    except OSError as e: print(type(e).__name__)
else:
    print('ready', flush=True)
    while True:
        p, peer = await_chunk(1); text = f'{sys.argv[2]} {peer}'.encode(); text += bytes(-len(text) % 4)
        cookie = struct.pack('!HH', 7, 4 + len(text)) + text
        s.sendto(packet(struct.unpack('!HH', p[:4])[::-1], struct.unpack('!I', p[16:20])[0], 2, cookie), (peer, 0))
"#;

#[test]
fn sctp_is_forwarded_like_tcp_and_udp() {
    let mut t = Topology::new();
    let mut plan = plan(&mut t);
    plan.vips = vec![vip(&[6])];
    plan.ports = vec![port(model::Protocol::Sctp, 5060, &[(5, 80)]), port(model::Protocol::Sctp, 5061, &[])];
    plan.running = [ip("10.1.0.5").into()].into();

    let network = Network::new(key());
    apply(&t, &network, &plan);

    // The associations stay half open, and conntrack would forget them within seconds.
    let keep = "for state in closed cookie_wait; do echo 600 >nf_conntrack_sctp_timeout_$state; done";
    t.sh("host", &format!("cd /proc/sys/net/netfilter; {keep}"));

    // A kernel with SCTP would answer the raw packets with ABORT (chunk type 6), which ends the flow.
    let no_abort = "chain out { type filter hook output priority -400; meta l4proto sctp @th,96,8 6 drop; }";
    for name in ["a", "b", "outside"] {
        t.sh(name, &format!("nft 'table ip quiet {{ {no_abort}; }}'"));
    }

    for name in ["a", "b"] {
        t.spawn(name, SCTP, &["serve", name]);
    }

    let request_with_ports = |from: &str, to: Ipv4Addr, ports: &[&str]| {
        let output = t.run(from, "python3", &[&["-c", SCTP, "ask", &to.to_string()], ports].concat());
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    let request = |from: &str, to: Ipv4Addr, port: &str| request_with_ports(from, to, &[port]);
    assert_eq!(request("outside", HOST, "5060"), format!("a {OUTSIDE}"), "published");
    assert_eq!(request("outside", HOST, "5061"), "ConnectionRefusedError", "without a backend");
    assert_eq!(request("a", ip("10.1.0.2"), "80"), "b 10.1.0.5", "through the VIP");

    // The port can be reserved if the kernel supports SCTP sockets. Otherwise binding reports that SCTP is unsupported.
    let bound = t.on_host(|| net::netd::can_bind(model::Protocol::Sctp, (HOST, 5060).into()));
    let has_sctp = std::fs::read_to_string("/proc/net/protocols").unwrap().contains("SCTP");
    assert_eq!(bound.map_err(|error| error.kind()), if has_sctp { Ok(()) } else { Err(ErrorKind::Unsupported) });

    // Use one client port throughout. The flow moves to the new backend as soon as the old one is removed.
    let again = || request_with_ports("outside", HOST, &["5060", "9999"]);
    assert_eq!(again(), format!("a {OUTSIDE}"));
    plan.ports[0] = port(model::Protocol::Sctp, 5060, &[(6, 80)]);
    plan.draining = plan.running.clone();
    apply(&t, &network, &plan);
    assert_eq!(again(), format!("a {OUTSIDE}"), "the flow must stay while the backend drains");

    (plan.running, plan.draining) = Default::default();
    plan.attachments.retain(|attachment| attachment.container != crate::topology::container(5));
    apply(&t, &network, &plan);
    assert_eq!(again(), format!("b {OUTSIDE}"));
}

#[test]
fn ipv6_behaves_like_ipv4() {
    let mut t = Topology::new();
    let mut plan = dual_stack_plan(&mut t);
    let v6 = |text: &str| text.parse::<std::net::Ipv6Addr>().unwrap();
    let backend = SocketAddr::new(v6("fd00:1::5").into(), 80);
    for port in &mut plan.ports[..2] {
        port.backends = vec![backend];
    }
    let network = Network::new(key());
    apply(&t, &network, &plan);
    for (name, address) in [("a", "fd00:1::5"), ("b", "::"), ("c", "fd00:2::7"), ("d", "fd00:3::8"), ("e", "fd00:4::9")]
    {
        t.serve(name, v6(address), 80);
    }
    t.serve("outside", OUTSIDE6, 99);

    // Traffic within and between networks. Neighbour discovery works despite the anti-spoofing rules.
    assert_eq!(t.request("a", "tcp", v6("fd00:1::6"), 80), "b fd00:1::5");
    assert_eq!(t.request("b", "udp", v6("fd00:1::5"), 80), "a fd00:1::6");
    assert_eq!(t.request("b", "tcp", v6("fd00:3::8"), 80), "d fd00:3::6");
    let [first, second] = ["fd00:1::5", "fd00:2::7"].map(|address| v6(address).into());
    let between = [("a", "tcp", second), ("a", "udp", second), ("e", "tcp", first), ("e", "udp", first)];
    assert_eq!(t.request_all(between.map(|(from, kind, to)| (from, kind, to, 80))), ["TimeoutError"; 4]);
    assert_eq!(
        t.request("host", "tcp", v6("fd00:4::9"), 80),
        "e fd00:4::1",
        "the host's source address must be the gateway"
    );
    let response = t.request("a", "tcp", v6("fd00:1::77"), 80);
    assert_eq!(response, "OSError", "an unassigned address must be unreachable");
    assert!(t.run("f", "ip", &["-6", "addr", "show", "dev", "eth0"]).stdout.is_empty());

    // Traffic to and from the outside.
    for from in ["a", "e"] {
        assert_eq!(t.request(from, "tcp", OUTSIDE6, 99), format!("outside {HOST6}"), "masqueraded");
    }
    assert_eq!(t.request("d", "tcp", OUTSIDE6, 99), "OSError", "internal");
    t.ip("d", "route add default via fe80::1 dev eth0");
    assert_eq!(
        t.request("d", "tcp", OUTSIDE6, 99),
        "TimeoutError",
        "an internal network must stay isolated even if the container adds a route"
    );
    t.ip("outside", "route add fd00::/16 via 2001:db8::1");
    assert_eq!(t.request("outside", "tcp", v6("fd00:1::5"), 80), "TimeoutError", "unpublished");

    // Published ports preserve the client's address.
    for kind in ["tcp", "udp"] {
        assert_eq!(t.request("outside", kind, HOST6, 8080), format!("a {OUTSIDE6}"));
        assert!(t.request("host", kind, HOST6, 8080).starts_with("a "));
        assert!(t.request("c", kind, HOST6, 8080).starts_with("a "));
    }
    assert_eq!(t.request("a", "tcp", HOST6, 8080), "a fd00:1::1", "hairpin traffic must come from the gateway");

    // A spoofed source address is dropped.
    t.add_address("c", "eth0", "fd00:1::5");
    t.ip("c", "route add fd00:1::6 via fe80::1 dev eth0 src fd00:1::5");
    assert_eq!(t.request("c", "tcp", v6("fd00:1::6"), 80), "TimeoutError");

    // Applying the plan again creates nothing, and teardown leaves nothing behind.
    let report = apply(&t, &Network::new(key()), &plan);
    assert_eq!((report.attached, report.adopted), (0, 7));
    t.on_host(|| network.teardown_all().unwrap());
    for arguments in [&["-6", "route"][..], &["-6", "addr", "show", "dev", "lo"]] {
        let left = String::from_utf8(t.run("host", "ip", arguments).stdout).unwrap();
        assert!(!left.contains("fd00:"), "{left}");
    }
    assert!(t.run("host", "nft", &["list", "ruleset"]).stdout.is_empty());
}

#[test]
fn restarted_daemon_adopts_devices_and_teardown_removes_everything() {
    let mut t = Topology::new();
    let mut plan = plan(&mut t);
    apply(&t, &Network::new(key()), &plan);
    let report = apply(&t, &Network::new(key()), &plan);
    assert_eq!((report.attached, report.adopted, report.removed), (0, 5, 0));

    let network = Network::new(key());
    plan.attachments.pop();
    plan.networks.pop();
    plan.attachments.retain(|a| plan.networks.iter().any(|n| n.id == a.network));
    let report = apply(&t, &network, &plan);
    assert_eq!((report.adopted, report.removed), (3, 2));

    t.on_host(|| network.teardown_all().unwrap());
    let links = String::from_utf8(t.run("host", "ip", &["-o", "link"]).stdout).unwrap();
    assert_eq!(links.lines().count(), 2, "{links}");
    let addresses = String::from_utf8(t.run("host", "ip", &["-o", "-4", "addr", "show", "dev", "lo"]).stdout).unwrap();
    assert_eq!(addresses.lines().count(), 1, "{addresses}");
    assert!(t.run("host", "nft", &["list", "ruleset"]).stdout.is_empty());
}

#[test]
fn a_spoofed_source_is_dropped() {
    let mut t = Topology::new();
    let plan = plan(&mut t);
    apply(&t, &Network::new(key()), &plan);
    t.serve("b", Ipv4Addr::UNSPECIFIED, 80);
    assert!(t.run("c", "ip", &["addr", "add", "10.1.0.5/32", "dev", "eth0"]).status.success());

    let route = ["route", "add", "10.1.0.6", "via", "169.254.1.1", "dev", "eth0", "onlink", "src", "10.1.0.5"];
    assert!(t.run("c", "ip", &route).status.success());
    assert_eq!(t.request("c", "tcp", ip("10.1.0.6"), 80), "TimeoutError");

    // A spoofed packet from outside to a published port does not even create a conntrack entry.
    let conntrack_entries = |source: &str| {
        let found = t.run("host", "conntrack", &["-L", "-p", "udp", "--orig-src", source]);
        assert!(found.status.success(), "{}", String::from_utf8_lossy(&found.stderr));
        String::from_utf8(found.stdout).unwrap().lines().count()
    };

    t.request("outside", "udp", HOST, 8080);
    assert_eq!(conntrack_entries(&OUTSIDE.to_string()), 1);
    t.ip("outside", "addr add 10.1.0.6/32 dev eth0");
    t.ip("outside", &format!("route add {HOST} dev eth0 src 10.1.0.6"));
    t.request("outside", "udp", HOST, 8080);
    assert_eq!(conntrack_entries("10.1.0.6"), 0);
}

#[test]
fn network_can_isolate_containers_and_disable_masquerading() {
    let mut t = Topology::new();
    let mut plan = plan(&mut t);
    plan.networks[0].isolate_containers = true;
    plan.networks[0].disable_masquerade = true;
    let network = Network::new(key());
    apply(&t, &network, &plan);
    t.serve("a", ip("10.1.0.5"), 80);
    t.serve("b", Ipv4Addr::UNSPECIFIED, 80);
    t.serve("outside", OUTSIDE, 99);
    t.ip("outside", "route add 10.1.0.0/24 via 192.0.2.1");
    assert_eq!(
        t.request("b", "tcp", ip("10.1.0.5"), 80),
        "ConnectionRefusedError",
        "containers must be isolated from each other"
    );
    assert_eq!(t.request("b", "tcp", HOST, 8081), "a 10.1.0.6", "published ports must stay reachable");
    assert_eq!(t.request("d", "tcp", ip("10.3.0.6"), 80), "b 10.3.0.8", "other networks must be unaffected");
    assert_eq!(t.request("a", "tcp", OUTSIDE, 99), "outside 10.1.0.5", "not masqueraded");
}

/// Adding a container exchanges the same number of bytes with the kernel, regardless of how many containers exist.
#[test]
fn adding_a_container_has_constant_cost() {
    [model::NetworkDriver::Routed, model::NetworkDriver::Bridge { name: None }]
        .into_iter()
        .for_each(check_constant_cost);
}

fn check_constant_cost(link: model::NetworkDriver) {
    const CONTAINER_COUNTS: [u8; 3] = [5, 20, 60];
    let mut t = Topology::new();
    let network = Network::new(key());
    let mut plan = NodePlan { networks: vec![crate::topology::network(1, false)], ..NodePlan::empty(key()) };
    plan.networks[0].link = link;

    let mut costs = Vec::new();
    for c in 2..=CONTAINER_COUNTS[2] + 2 {
        let path = t.namespace(&format!("c{c}"));
        plan.attachments.push(crate::topology::attachment(&path, c, 1, "eth0"));
        plan.ports.push(PortPlan {
            backends: vec![(std::net::IpAddr::from([10, 1, 0, c]), 80).into()],
            ..port(model::Protocol::Tcp, 9000 + u16::from(c), &[])
        });
        let report = apply(&t, &network, &plan);
        if CONTAINER_COUNTS.contains(&(c - 2)) {
            assert!(!report.table_replaced, "the table was replaced with {} existing containers", c - 2);
            costs.push(report.netlink_bytes);
        }
    }

    assert_eq!(costs.len(), CONTAINER_COUNTS.len());
    assert!(
        costs.iter().all(|cost| *cost == costs[0]),
        "bytes exchanged with {CONTAINER_COUNTS:?} existing containers: {costs:?}"
    );

    // The cost of removing a container does not grow either.
    plan.attachments.pop();
    plan.ports.pop();
    let report = apply(&t, &network, &plan);
    assert!(!report.table_replaced, "{report:?}");
    assert!(report.netlink_bytes < costs[0], "{report:?}");

    // Consume the change notification that every removal triggers. A drift check that finds nothing must change
    // nothing.
    t.on_host(|| network.may_have_drifted());
    let audits = t.on_host(|| [(); 2].map(|()| network.repair_drift(&plan).unwrap()));
    assert!(audits.iter().all(|report| report.drift.is_empty() && !report.table_replaced && report.attached == 0));
    assert!(!t.on_host(|| network.may_have_drifted()));
}

/// Creates Docker's rules (`iptables -P FORWARD DROP` and its chains), plus one deny rule from an administrator.
const DOCKER: &str = "iptables-nft -P FORWARD DROP && iptables-nft -N DOCKER-USER && iptables-nft -N DOCKER-FORWARD && \
    iptables-nft -A FORWARD -j DOCKER-USER && iptables-nft -A FORWARD -j DOCKER-FORWARD && \
    iptables-nft -A DOCKER-FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT && \
    iptables-nft -A DOCKER-USER -s 10.1.0.6/32 -d 192.0.2.2/32 -j DROP";
/// Creates a forward chain that ends in a reject rule, like the chain of firewalld's nftables backend.
const FIREWALLD: &str = "nft 'table inet firewalld { chain filter_FORWARD { type filter hook forward priority 10; policy accept; \
    ct state established,related accept; ct status dnat accept; reject with icmpx admin-prohibited; }; }'";

#[test]
fn host_drop_policy_is_bypassed_but_explicit_denials_apply() {
    let mut t = Topology::new();
    let plan = plan(&mut t);
    let shell = |script: &str| {
        let output = t.run("host", "sh", &["-c", script]);
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };

    shell(DOCKER);
    let before = shell("iptables-nft -S");
    t.serve("outside", OUTSIDE, 9000);
    let network = Network::new(key());
    let opened = |report: net::Report| report.forward_policy.map_or(0, |policy| policy.opened.len());
    assert_eq!(opened(apply(&t, &network, &plan)), 1);

    t.serve("a", ip("10.1.0.5"), 80);
    let check = || {
        assert_eq!(t.request("a", "tcp", OUTSIDE, 9000), format!("outside {HOST}"));
        assert_ne!(
            t.request("b", "udp", OUTSIDE, 9000),
            format!("outside {HOST}"),
            "the host's explicit deny rule must still apply"
        );
        assert_eq!(t.request("outside", "tcp", HOST, 8081), format!("a {OUTSIDE}"), "published");
        assert!(
            !t.request("c", "tcp", ip("10.1.0.5"), 80).starts_with("a "),
            "Orca's table must still isolate networks"
        );
    };

    check();
    // Rules that other programs append later take precedence, because drift repair moves Orca's rules to the end of the
    // chain.
    shell("iptables-nft -A FORWARD -s 10.1.0.5/32 -p tcp --dport 9001 -j DROP");
    assert_eq!(opened(t.on_host(|| network.repair_drift(&plan).unwrap())), 1);
    assert_eq!(opened(t.on_host(|| network.repair_drift(&plan).unwrap())), 0, "a second audit must change nothing");

    let forward = shell("nft list chain ip filter FORWARD");
    let lines: Vec<&str> = forward.lines().filter(|line| line.contains("accept") || line.contains("drop")).collect();
    assert!(lines[lines.len() - 1].contains("comment \"orca "), "{forward}");
    check();
    shell(FIREWALLD);

    let report = t.on_host(|| network.repair_drift(&plan).unwrap());
    assert!(report.forward_policy.unwrap().blocking.contains("firewalld filter_FORWARD"));
    // An administrator's rule for Orca's interfaces overrides the reject.
    shell(&format!("nft insert rule inet firewalld filter_FORWARD iifname '\"{}*\"' accept", key().device_prefix()));
    let report = t.on_host(|| network.repair_drift(&plan).unwrap());
    assert!(report.forward_policy.unwrap().blocking.is_empty());

    t.on_host(|| network.teardown_all().unwrap());
    shell("iptables-nft -D FORWARD -s 10.1.0.5/32 -p tcp --dport 9001 -j DROP");
    assert_eq!(shell("iptables-nft -S"), before);
}
