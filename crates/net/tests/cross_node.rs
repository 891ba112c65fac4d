//! Tests routing between nodes and path MTU discovery against the kernel.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read};
use std::net::{IpAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use model::{MeshKey, NodeId, Protocol};
use net::Network;
use net::mesh::{RoamedEndpoints, UserspaceTunnel};
use net::netlink::netns;
use net::peers::{Ingress, Mesh, Peer, assign_zones, tunnel_address};
use net::plan::{Family, IngressPlan, MeshPlan, NodePlan};
use net::ruleset::Ruleset;
use testkit::Wait;

use crate::ruleset_text::ToText;
use crate::topology::{Topology, dual_stack_plan, key, list_table, port};

const WAIT: Wait = Wait::every_millis(5).for_secs(30);

/// Returns the dual-stack plan for one of two nodes. One port has an IPv4 and an IPv6 backend on the other node, and
/// another port uses SNAT.
fn ingress_plan(topology: &mut Topology) -> NodePlan {
    let mut plan = dual_stack_plan(topology);
    let node = NodeId::from_random(2);
    let zone = assign_zones([node])[&node];
    let endpoint = "192.0.2.2:2378".parse().unwrap();
    let peers = vec![Peer { node, key: MeshKey::new([2; 32]), endpoint, prefixes: Default::default(), zone }];
    let ingress = Some(Ingress { device: key().ingress_device(), node: NodeId::from_random(1) });
    let mesh = Mesh { device: key().mesh_device(), port: 2378, mtu: 1420, peers, ingress };
    let remote = ["10.9.0.5:80", "[fd00:9::5]:80"].map(|backend| backend.parse::<std::net::SocketAddr>().unwrap());
    let local = [("10.1.0.5".parse().unwrap(), Protocol::Tcp, 80)].into();
    let forwarding = IngressPlan {
        remote_backends: remote.iter().map(|backend| (backend.ip(), [(Protocol::Tcp, 8090, zone)].into())).collect(),
        local_backends: local,
    };
    plan.mesh = Some(MeshPlan { mesh, remote_prefixes: BTreeMap::new(), ingress: forwarding });

    let backends = remote.to_vec();
    plan.ports.push(net::plan::PortPlan { backends, ..port(Protocol::Tcp, 8090, &[]) });
    plan.ports.push(net::plan::PortPlan { snat: true, ..port(Protocol::Udp, 8091, &[(5, 80)]) });
    plan
}

#[test]
fn ingress_routes_are_created_repaired_and_removed() {
    let mut topology = Topology::new();
    let plan = ingress_plan(&mut topology);
    let network = Network::new(key());
    let report = topology.on_host(|| network.apply(&plan).unwrap());
    assert!(report.failures.is_empty(), "{:?}", report.failures);

    for (family, nft_family) in [(Family::V4, "ip"), (Family::V6, "ip6")] {
        let listed = list_table(&topology, nft_family);
        for rule in Ruleset::new(family, &plan).to_text().lines().filter(|line| line.contains("mark set")) {
            // nft(8) prints the action differently, so compare only the matches.
            let what = rule.split("mark set").next().unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
            assert!(listed.contains(&what), "{nft_family}: {what} in {listed}");
        }
    }

    let ip_rules = |flag: &str| String::from_utf8(topology.run("host", "ip", &[flag, "rule"]).stdout).unwrap();
    let count = |flag: &str| ip_rules(flag).lines().filter(|line| line.contains("fwmark 0x6f72")).count();
    assert_eq!((count("-4"), count("-6")), (2, 2), "{} {}", ip_rules("-4"), ip_rules("-6"));

    // Drift repair restores an interface and routing rules that were deleted externally.
    assert!(topology.run("host", "ip", &["link", "del", &key().ingress_device()]).status.success());
    assert!(topology.run("host", "ip", &["-4", "rule", "flush"]).status.success());
    for (table, priority) in [("local", "0"), ("main", "32766"), ("default", "32767")] {
        topology.run("host", "ip", &["-4", "rule", "add", "from", "all", "lookup", table, "pref", priority]);
    }

    let report = topology.on_host(|| network.repair_drift(&plan).unwrap());
    assert!(report.failures.is_empty(), "{:?}", report.failures);
    assert_eq!((count("-4"), count("-6")), (2, 2));
    let table = format!("{}", plan.mesh.as_ref().unwrap().mesh.peers[0].zone.mark());
    let routes = topology.run("host", "ip", &["route", "show", "table", &table]).stdout;
    assert!(String::from_utf8(routes).unwrap().contains(&format!("dev {}", key().ingress_device())));

    // A node that leaves the cluster has no mark-based routing rules.
    let alone = NodePlan { mesh: None, ports: Vec::new(), ..plan };
    topology.on_host(|| network.apply(&alone).unwrap());
    assert_eq!((count("-4"), count("-6")), (0, 0));

    topology.on_host(|| network.teardown_all().unwrap());
    assert!(topology.on_host(|| network.is_clean().unwrap()));
}

/// Simulates the mesh with a veth pair to the outside machine. Both ends have the same MAC address, and ARP is off.
fn veth_mesh(t: &Topology) -> MeshPlan {
    let device = key().mesh_device();
    t.ip("host", &format!("link add {device} type veth peer name mesh0 netns /proc/self/fd/0"));
    for (name, device) in [("host", device.as_str()), ("outside", "mesh0")] {
        let enable = format!("echo 0 > /proc/sys/net/ipv6/conf/{device}/disable_ipv6");
        assert!(t.run(name, "sh", &["-c", &enable]).status.success());
        t.ip(name, &format!("link set {device} address 02:00:00:00:00:07 arp off up"));
    }
    let mesh = Mesh { device, port: 2378, mtu: 1420, peers: Vec::new(), ingress: None };
    MeshPlan { mesh, remote_prefixes: BTreeMap::new(), ingress: IngressPlan::default() }
}

#[test]
fn containers_cannot_reach_node_tunnel_addresses() {
    let mut t = Topology::new();
    let mut plan = dual_stack_plan(&mut t);
    plan.mesh = Some(veth_mesh(&t));
    t.on_host(|| Network::new(key()).apply(&plan).unwrap());

    // Assign tunnel addresses as on nodes that use kernel WireGuard.
    let [own, other] = [1, 2].map(|node| tunnel_address(NodeId::from_random(node)));
    t.add_address("host", &key().mesh_device(), &own.to_string());
    t.ip("host", &format!("route add {other} dev {}", key().mesh_device()));
    t.add_address("outside", "mesh0", &other.to_string());

    let listen = || Ok(UdpSocket::bind((other, 4789)).unwrap());
    let listener = netns::within(&t.path("outside"), listen).unwrap();
    listener.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    for name in ["a", "host"] {
        let send = || Ok(UdpSocket::bind("[::]:0").unwrap().send_to(name.as_bytes(), (other, 4789)).unwrap());
        netns::within(&t.path(name), send).unwrap();
    }

    let mut buffer = [0; 9];
    let length = listener.recv(&mut buffer).unwrap();
    assert_eq!(&buffer[..length], b"host", "container a's datagram must be dropped, not masqueraded as this node");
}

#[test]
fn direct_connections_to_orphaned_task_are_reset() {
    let mut t = Topology::new();
    let mut plan = crate::topology::plan(&mut t);
    let far = IpAddr::from([10, 1, 0, 200]);
    let remote_prefixes = [(plan.networks[0].id, vec!["10.1.0.128/25".parse().unwrap()])].into();
    plan.mesh = Some(MeshPlan { remote_prefixes, ..veth_mesh(&t) });
    t.ip("outside", &format!("addr add {far}/32 dev mesh0"));
    t.ip("outside", "route add 10.1.0.0/24 dev mesh0");
    plan.running = [far].into();
    let network = Network::new(key());
    t.on_host(|| network.apply(&plan).unwrap());
    let listener = netns::within(&t.path("outside"), || Ok(TcpListener::bind((far, 80)).unwrap())).unwrap();
    let clients = ["a", "host"].map(|name| {
        let client = netns::within(&t.path(name), || Ok(TcpStream::connect((far, 80)).unwrap())).unwrap();
        client.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        (client, listener.accept().unwrap())
    });
    // The task's node fails silently, and the task is marked orphaned.
    t.ip("outside", "link set mesh0 down");
    plan.orphaned_addresses = std::mem::take(&mut plan.running);
    assert!(t.on_host(|| network.apply(&plan).unwrap()).flows_deleted >= 2);
    for (mut client, _) in clients {
        assert_eq!(client.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    }
    for (from, kind) in [("a", "tcp"), ("a", "udp"), ("host", "tcp")] {
        assert_eq!(t.request(from, kind, far, 80), "ConnectionRefusedError", "{kind} from {from}");
    }
    assert_eq!(t.request("c", "tcp", far, 80), "TimeoutError", "a container on another network must get no response");

    // A load-balanced SYN can still follow a stale conntrack entry to the task. This DNAT rule stands in for the entry.
    let chain = "chain output { type nat hook output priority -150; tcp dport 81 dnat to 10.1.0.200:80; }";
    assert!(t.run("host", "nft", &[&format!("table ip stale {{ {chain}; }}")]).status.success());
    assert_eq!(t.request("host", "tcp", far, 81), "TimeoutError", "the client must retransmit, not be refused");
}

#[test]
fn path_mtu_probe_finds_the_smallest_link_mtu() {
    let mut topology = Topology::new();
    topology.namespace("far");
    // The outside machine routes to `far` over a link with a smaller MTU.
    topology.ip("far", "link add eth0 type veth peer name far0 netns /proc/self/fd/0");
    for (name, device, next) in
        [("host", "uplink0", 1), ("outside", "eth0", 2), ("outside", "far0", 3), ("far", "eth0", 4)]
    {
        let enable = format!("echo 0 > /proc/sys/net/ipv6/conf/{device}/disable_ipv6");
        assert!(topology.run(name, "sh", &["-c", &enable]).status.success());
        let part = if next < 3 { "" } else { "1:" };
        topology.ip(name, &format!("addr add 2001:db8:{part}:{next}/64 dev {device} nodad"));
    }

    for (name, device, address) in [("outside", "far0", "198.51.100.3"), ("far", "eth0", "198.51.100.4")] {
        topology.ip(name, &format!("addr add {address}/24 dev {device}"));
        topology.ip(name, &format!("link set {device} mtu 1400 up"));
    }

    let forward = "echo 1 > /proc/sys/net/ipv4/ip_forward; echo 1 > /proc/sys/net/ipv6/conf/all/forwarding";
    assert!(topology.run("outside", "sh", &["-c", forward]).status.success());
    topology.ip("host", "route add 198.51.100.0/24 via 192.0.2.2");
    topology.ip("host", "-6 route add 2001:db8:1::/64 via 2001:db8::2");
    topology.ip("far", "route add default via 198.51.100.3");
    topology.ip("far", "-6 route add default via 2001:db8:1::3");

    let longest = |endpoints: &[&str]| {
        let endpoints = endpoints.iter().map(|endpoint| format!("{endpoint}:2378").parse().unwrap()).collect();
        topology.on_host(|| net::probe::path_mtu(&endpoints, 1500))
    };
    assert_eq!(longest(&["192.0.2.2", "[2001:db8::2]"]), Some(1500));
    assert_eq!(longest(&["192.0.2.2", "198.51.100.4"]), Some(1400));
    assert_eq!(longest(&["[2001:db8:1::4]"]), Some(1400));
    assert_eq!(longest(&["203.0.113.1"]), None, "there is no route to this address");

    // If a router silently drops oversized packets and fragments, the peer reports which probe sizes arrived.
    let endpoints = open_tunnels(&topology, [("host", "192.0.2.1"), ("far", "198.51.100.4")]);
    // Without such a router, oversized packets are fragmented.
    wait_for_probed_mtu(&endpoints, 1420);
    let hole = "table ip hole { chain c { type filter hook prerouting priority -500; ip length > 1400 drop; \
                ip frag-off & 0x3fff != 0 drop; }; }";
    assert!(topology.run("outside", "nft", &[hole]).status.success());

    wait_for_probed_mtu(&endpoints, 1320);
    // A peer's real endpoint differs from the advertised one. The host follows it, and keepalives hold the path open.
    let [host, far] = &endpoints;
    host.set_peers(&mesh(1, Some((2, far, "198.51.100.99"))));
    far.ping_peers();
    WAIT.until("the host learns the peer's real endpoint", || !host.roamed_endpoints().is_empty());
    assert_eq!(host.roamed_endpoints().into_iter().next().unwrap(), (far.key(), "198.51.100.4:2378".parse().unwrap()));

    let datagrams = |name: &str| {
        let text = String::from_utf8(topology.run(name, "cat", &["/proc/net/snmp"]).stdout).unwrap();
        let counts = text.lines().filter_map(|line| line.strip_prefix("Udp: ")).nth(1).unwrap();
        counts.split(' ').next().unwrap().parse::<u64>().unwrap()
    };

    host.send_keepalives();
    let before = datagrams("host");
    WAIT.until("the peer sends keepalives to the host", || {
        far.send_keepalives();
        // WireGuard itself would send only one response.
        datagrams("host") > before + 3
    });
}

/// Returns the mesh configuration of a node with an optional peer.
fn mesh(number: u128, other: Option<(u128, &UserspaceTunnel, &str)>) -> Mesh {
    let peer = |(number, tunnel, address): (u128, &UserspaceTunnel, &str)| {
        let node = NodeId::from_random(number);
        let endpoint = format!("{address}:2378").parse().unwrap();
        Peer { node, key: tunnel.key(), endpoint, prefixes: Default::default(), zone: assign_zones([node])[&node] }
    };
    let ingress = Some(Ingress { device: "across0".into(), node: NodeId::from_random(number) });
    Mesh { device: "mesh0".into(), port: 2378, mtu: 1420, peers: other.into_iter().map(peer).collect(), ingress }
}

/// Opens the tunnels of nodes 1 and 2 and makes them peers.
fn open_tunnels(topology: &Topology, [one, other]: [(&str, &str); 2]) -> [UserspaceTunnel; 2] {
    let open = |number, name| {
        let open = || Ok(UserspaceTunnel::open(&mesh(number, None), None, &RoamedEndpoints::new()).unwrap());
        netns::within(&topology.path(name), open).unwrap()
    };
    let endpoints = [open(1, one.0), open(2, other.0)];
    endpoints[0].set_peers(&mesh(1, Some((2, &endpoints[1], other.1))));
    endpoints[1].set_peers(&mesh(2, Some((1, &endpoints[0], one.1))));
    endpoints
}

/// Waits until each peer reports `longest` as the largest probe size that arrived. Larger probes are sent first.
fn wait_for_probed_mtu(endpoints: &[UserspaceTunnel; 2], longest: u16) {
    for endpoint in endpoints {
        endpoint.probe_mtu(&[1420, 1320, 1280], true);
        WAIT.until("the peer reports the expected MTU", || endpoint.probed_mtus() == [longest]);
    }
}
