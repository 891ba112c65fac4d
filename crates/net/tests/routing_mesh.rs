//! Tests with two nodes and a real mesh: published ports behind host firewalls, and what a hostile node can send.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use model::{IpSubnet, MeshKey, NodeId, Protocol};
use net::Network;
use net::mesh::packet::vxlan;
use net::mesh::{MeshBackend, RoamedEndpoints};
use net::peers::{Ingress, Mesh, Peer, assign_zones};
use net::plan::{AttachmentPlan, HiddenAddresses, IngressPlan, MeshPlan, NodeKey, NodePlan, PortPlan};

use crate::topology::{HOST, HOST6, OUTSIDE, Topology, apply, attachment, dual_stack_plan, key, next_datagram, port};

const UFW: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/topology/ufw.rules");
/// The published ports of the task on the host, and of the task on the other node.
const LOCAL: u16 = 8081;
const REMOTE: u16 = 8090;
/// The IDs of the host, of the other node, and of a third node that exists only as a peer entry.
const NODES: [u128; 3] = [7, 2, 3];

/// A script that adds nftables counters for the first packet of each connection: `arrived` when it comes from the
/// client, and `reinjected` when Orca re-injects it.
///
/// The quota stops a packet loop before it can saturate a CPU. The table has no input chain, so Orca does not treat it
/// as a firewall.
const PROBE: &str = "nft -f - <<END
table inet probe {
    counter arrived { }
    counter reinjected { }
    chain first {
        quota over 100 kbytes drop
        iifname lan0 counter name arrived accept
        iifname != \"o*\" counter name reinjected
    }
    chain watch {
        type filter hook prerouting priority -500
        tcp dport { 8081, 8090 } tcp flags syn goto first
        udp dport { 8081, 8090 } goto first
        tcp dport { 8081, 8090 } iifname != lan0 quota over 100 kbytes drop
    }
}
END";

fn parse<T: std::str::FromStr<Err: std::fmt::Debug>, const N: usize>(texts: [&str; N]) -> [T; N] {
    texts.map(|text| text.parse().unwrap())
}

fn peer(node: u128, key: MeshKey, address: Ipv4Addr, prefixes: &[IpSubnet]) -> Peer {
    let node = NodeId::from_random(node);
    let endpoint = (address, 2378).into();
    let prefixes = prefixes.iter().copied().collect();
    Peer { node, key, endpoint, prefixes, zone: assign_zones([node])[&node] }
}

fn mesh(node: u128, peers: Vec<Peer>) -> Mesh {
    let node = NodeId::from_random(node);
    let key = NodeKey::from_node_id(node);
    Mesh {
        device: key.mesh_device(),
        port: 2378,
        mtu: 1420,
        peers,
        ingress: Some(Ingress { device: key.ingress_device(), node }),
    }
}

/// A two-node cluster: the host with task a, and the node "outside" with task r. A client is attached to another link
/// of the host.
pub struct Cluster {
    tunnels: [MeshBackend; 2],
    network: Network,
    plan: NodePlan,
    /// The plan of the other node.
    other: NodePlan,
    pub t: Topology,
}

impl Cluster {
    fn new() -> Self {
        Self::start(|_, _| {})
    }

    /// Starts the cluster. `prepare` runs before Orca changes anything on the host, and may change the host's plan.
    pub fn start(prepare: impl FnOnce(&Topology, &mut NodePlan)) -> Self {
        let mut t = Topology::new();
        let mut plan = dual_stack_plan(&mut t);
        let client = t.namespace("client");
        t.ip("host", &format!("link add lan0 type veth peer name eth0 netns {}", client.display()));
        for (name, device, last) in [("host", "lan0", 1), ("client", "eth0", 2)] {
            t.sh(name, &format!("echo 0 >/proc/sys/net/ipv6/conf/{device}/disable_ipv6; ip link set {device} up"));
            t.ip(name, &format!("addr add 198.51.100.{last}/24 dev {device}"));
            t.ip(name, &format!("addr add 2001:db8:1::{last}/64 dev {device} nodad"));
        }
        t.sh("client", "ip route add default via 198.51.100.1; ip route add default via 2001:db8:1::1");
        t.sh("outside", "ip route add default via 192.0.2.1; ip route add default via 2001:db8::1");
        t.sh("host", "echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter");

        let [local, remote]: [[IpAddr; 2]; 2] = [["10.1.0.5", "fd00:1::5"], ["10.1.0.130", "fd00:1::130"]].map(parse);
        let ports = |published, task: [IpAddr; 2]| {
            let backends = task.map(|address| SocketAddr::new(address, 80));
            [Protocol::Tcp, Protocol::Udp]
                .map(|protocol| PortPlan { backends: backends.into(), ..port(protocol, published, &[]) })
        };
        plan.ports = [ports(LOCAL, local), ports(REMOTE, remote)].concat();
        let [own, leased, third]: [[IpSubnet; 2]; 3] = [
            ["10.1.0.0/25", "fd00:1::/120"],
            ["10.1.0.128/26", "fd00:1::100/120"],
            ["10.1.0.192/26", "fd00:1::200/120"],
        ]
        .map(parse);
        // Keys are known only once the tunnels are open, and do not matter to the kernel's plan.
        let host_mesh = |key| {
            let absent = peer(NODES[2], MeshKey::new([3; 32]), Ipv4Addr::new(192, 0, 2, 3), &third);
            mesh(NODES[0], vec![peer(NODES[1], key, OUTSIDE, &leased), absent])
        };
        let other_mesh = |key| mesh(NODES[1], vec![peer(NODES[0], key, HOST, &own)]);
        let network_id = plan.networks[0].id;
        let unknown = MeshKey::new([9; 32]);
        let forwarded =
            [Protocol::Tcp, Protocol::Udp].map(|protocol| (protocol, REMOTE, host_mesh(unknown).peers[0].zone));
        // The remote node also has a task with the local task's address. That remote task must not receive the local
        // task's clients.
        let remote_backends = remote.into_iter().chain(local).map(|address| (address, forwarded.into())).collect();
        let ingress = IngressPlan { remote_backends, local_backends: [(local[0], Protocol::Udp, 99)].into() };
        let remote_prefixes = [(network_id, [leased, third].concat())].into();
        plan.mesh = Some(MeshPlan { mesh: host_mesh(unknown), remote_prefixes, ingress });
        prepare(&t, &mut plan);
        let network = Network::new(key());
        apply(&t, &network, &plan);

        let mut other = NodePlan::empty(NodeKey::from_node_id(NodeId::from_random(NODES[1])));
        other.networks.push(plan.networks[0].clone());
        for (entry, gateway) in other.networks[0].subnets.iter_mut().zip(parse(["10.1.0.129", "fd00:1::129"])) {
            entry.gateway = gateway;
        }
        other
            .attachments
            .push(AttachmentPlan { addresses: remote.into(), ..attachment(&t.namespace("r"), 130, 1, "eth0") });
        let local_backends =
            remote.into_iter().flat_map(|at| [(at, Protocol::Tcp, 80), (at, Protocol::Udp, 80)]).collect();
        let remote_prefixes = [(network_id, own.into())].into();
        let ingress = IngressPlan { local_backends, ..IngressPlan::default() };
        other.mesh = Some(MeshPlan { mesh: other_mesh(unknown), remote_prefixes, ingress });
        let report = t.within("outside", || Network::new(other.node_key.clone()).apply(&other).unwrap());
        assert!(report.failures.is_empty(), "{:?}", report.failures);

        let open = |name, node| {
            t.within(name, || MeshBackend::open(&mesh(node, Vec::new()), None, &RoamedEndpoints::new()).unwrap())
        };
        let tunnels = [open("host", NODES[0]), open("outside", NODES[1])];
        t.on_host(|| tunnels[0].set_peers(&host_mesh(tunnels[1].key())).unwrap());
        t.within("outside", || tunnels[1].set_peers(&other_mesh(tunnels[0].key())).unwrap());
        for (name, addresses) in [("a", local), ("r", remote)] {
            addresses.into_iter().for_each(|address| _ = t.serve(name, address, 80));
        }
        let deadline = Instant::now() + Duration::from_secs(60);
        while !t.request("a", "udp", remote[0], 80).starts_with("r ") {
            assert!(Instant::now() < deadline, "the mesh did not come up in time");
        }
        Self { tunnels, network, plan, other, t }
    }

    /// Replaces the host's firewall, as a reload does, and lets the node repair its own rules.
    fn load(&self, script: &str) {
        self.t.sh("host", &format!("nft flush ruleset\n{script}\n{PROBE}"));
        self.repair();
    }

    /// Lets the host restore its rules.
    pub fn repair(&self) {
        let report = self.t.on_host(|| self.network.repair_drift(&self.plan).unwrap());
        assert!(report.failures.is_empty(), "{:?}", report.failures);
    }

    /// Sends requests to both tasks over TCP and UDP, IPv4 and IPv6. The first four responses are from the local task.
    pub fn request_all(&self, from: &str) -> [String; 8] {
        let addresses = |(kind, port)| [IpAddr::from(HOST), HOST6.into()].map(|to| (from, kind, to, port));
        let requests = [("tcp", LOCAL), ("udp", LOCAL), ("tcp", REMOTE), ("udp", REMOTE)].map(addresses);
        self.t.request_all(requests.concat().try_into().unwrap())
    }

    /// Checks that external and local clients are served, and that each external packet is re-injected `reinjections`
    /// times.
    fn assert_served(&self, script: &str, reinjections: u64) {
        self.load(script);
        let expected =
            ["a", "a", "r", "r"].map(|task| ["198.51.100.2", "2001:db8:1::2"].map(|at| format!("{task} {at}")));
        assert_eq!(self.request_all("client"), expected.concat()[..], "{script}");
        let arrived = self.t.take_counter("arrived");
        assert!(arrived >= 8, "{script}");
        assert_eq!(self.t.take_counter("reinjected"), arrived * reinjections, "{script}");

        for from in ["host", "b"] {
            let tasks = self.request_all(from).map(|response| response.split(' ').next().unwrap().to_owned());
            assert_eq!(tasks, ["a", "a", "a", "a", "r", "r", "r", "r"], "from {from}: {script}");
        }
        for (port, task) in [(LOCAL, "a "), (REMOTE, "r ")] {
            for kind in ["tcp", "udp"] {
                assert!(
                    self.t.request("host", kind, Ipv4Addr::LOCALHOST, port).starts_with(task),
                    "{kind} {port}: {script}"
                );
            }
        }
        assert_eq!(self.t.take_counter("reinjected"), 0, "local clients: {script}");
    }

    /// Checks that the client is not served, and that no packet is re-injected more than `reinjections` times.
    fn assert_blocked(&self, script: &str, reinjections: u64) {
        self.load(script);
        let responses = self.request_all("client");
        assert!(responses.iter().all(|response| response.ends_with("Error")), "{script}: {responses:?}");
        let arrived = self.t.take_counter("arrived");
        assert!((8..=16).contains(&arrived), "{arrived} packets, with retransmissions: {script}");
        assert_eq!(self.t.take_counter("reinjected"), arrived * reinjections, "{script}");
    }
}

/// Returns a script that loads a harmless input rule and the given chains.
fn nft(chains: &[&str]) -> String {
    let chains = chains.iter().enumerate().map(|(number, chain)| format!("chain c{number} {{ type {chain}; }};"));
    let input = "chain in { type filter hook input priority 0; ip saddr 198.51.100.77 drop; };";
    format!("nft 'table inet host {{ {input} {} }}'", chains.collect::<String>())
}

#[test]
fn packets_are_reinjected_once_behind_common_firewalls() {
    let cluster = Cluster::new();
    cluster.assert_served("", 0);
    cluster.assert_served(&nft(&[]), 1);
    let allowed = "ct state established,related accept; iif lo accept; meta l4proto ipv6-icmp accept; \
                   meta l4proto { tcp, udp } th dport { 2378, 4789, 8081, 8090 } accept";
    cluster.assert_served(&nft(&[&format!("filter hook input priority 10; policy drop; {allowed}")]), 1);

    // firewalld's reverse-path filter for IPv6.
    let reverse_path = "filter hook prerouting priority 10; icmpv6 type nd-neighbor-solicit accept; \
                        meta nfproto ipv6 fib saddr . mark . iif oif missing drop";
    cluster.assert_served(&nft(&[reverse_path, "filter hook input priority 10; tcp dport 23 drop"]), 1);

    // Test iptables-legacy last, because its tables cannot be removed again.
    for variant in ["nft", "legacy"] {
        let iptables = format!("iptables-{variant}");
        let ip6tables = format!("ip6tables-{variant}");
        cluster.assert_served(
            &format!("{iptables} -A INPUT -s 198.51.100.77 -j DROP; {ip6tables} -A INPUT -p tcp --dport 22 -j DROP"),
            1,
        );

        let ufw = format!(
            "{iptables}-restore {UFW}
             for p in tcp udp; do {iptables} -A ufw-user-input -p $p -m multiport --dports 2378,8081,8090 -j ACCEPT; done"
        );
        if variant == "legacy" {
            // Orca cannot edit legacy tables, and asks the user to add these rules.
            let devices = key().device_prefix();
            cluster.assert_served(
                &format!("{ufw}; for way in i o; do {iptables} -A FORWARD -$way {devices}+ -j ACCEPT; done"),
                1,
            );
        } else {
            cluster.assert_served(&ufw, 1);
            // `ufw default deny outgoing`, with the host's own traffic to the mesh and to containers allowed.
            let allow = format!("{iptables} -A ufw-user-output");
            let outgoing = format!(
                "{iptables} -P OUTPUT DROP; {iptables} -F ufw-track-output; {allow} -m conntrack --ctstate NEW -j ACCEPT"
            );
            cluster.assert_served(&format!("{ufw}; {outgoing}"), 1);
        }
    }
}

#[test]
fn marks_zones_and_policy_routing_cannot_make_packets_loop() {
    let cluster = Cluster::new();
    // Changing the packet mark reroutes the re-injected copy of the packet to `lo`.
    cluster.assert_served(&nft(&["route hook output priority mangle; meta mark set 7"]), 1);
    cluster.assert_served(&nft(&["route hook output priority 5000; ct state untracked meta mark set 7"]), 1);
    // These rules prevent DNAT of the re-injected copy, so it reaches the input hook again.
    let mark = "route hook output priority mangle; ct state untracked meta mark set 7";
    let notrack = "filter hook prerouting priority -400; meta l4proto { tcp, udp } th dport { 8081, 8090 } notrack";
    let no_nat = "nat hook prerouting priority -110; iif lo meta l4proto { tcp, udp } redirect";
    cluster.assert_blocked(&nft(&[notrack, no_nat]), 1);
    cluster.assert_blocked(&nft(&[mark, no_nat]), 1);
    // The client's packets are tracked in a different conntrack zone than their re-injected copies.
    cluster.load(&nft(&["filter hook prerouting priority -400; iifname lan0 ct zone set 5"]));
    cluster.request_all("client");
    assert!(cluster.t.take_counter("reinjected") <= cluster.t.take_counter("arrived"));
    // A host input rule applies even at a very late priority.
    cluster.assert_blocked(
        &nft(&["filter hook input priority 5000; meta l4proto { tcp, udp } th dport { 8081, 8090 } drop"]),
        0,
    );

    // Policy routing sends the re-injected copy to a router that would send it back.
    cluster.t.sh("client", "echo 1 >/proc/sys/net/ipv4/ip_forward; echo 1 >/proc/sys/net/ipv6/conf/all/forwarding");
    cluster.t.sh("client", "echo 1 >/proc/sys/net/ipv4/conf/eth0/accept_local");
    for (family, router) in [("-4", "198.51.100.2"), ("-6", "2001:db8:1::2")] {
        let rules = format!("ip {family} rule add pref 2 lookup local; ip {family} rule del pref 0");
        let divert = format!(
            "ip {family} rule add pref 1 fwmark 7 lookup 7; ip {family} route add default via {router} table 7"
        );
        cluster.t.sh("host", &format!("{rules}; {divert}"));
    }
    cluster.assert_blocked(&nft(&[mark]), 0);
}

#[test]
fn stale_node_cannot_reach_a_hidden_container() {
    let cluster = Cluster::new();
    let Cluster { t, other, .. } = &cluster;
    let addresses = &other.attachments[0].addresses;
    let network = Network::new(other.node_key.clone());
    let hidden = HiddenAddresses {
        addresses: addresses.iter().copied().collect(),
        peers: [NodeId::from_random(NODES[0])].into(),
    };

    for (hidden, is_served) in [(vec![hidden], false), (Vec::new(), true)] {
        let plan = NodePlan { hidden, ..other.clone() };
        let report = t.within("outside", || network.apply(&plan).unwrap());
        assert!(report.failures.is_empty(), "{:?}", report.failures);

        let mut responses = cluster.request_all("client")[4..].to_vec();
        responses.extend(addresses.iter().map(|address| t.request("a", "tcp", *address, 80)));
        for response in &responses {
            assert_eq!(response.starts_with("r "), is_served, "{responses:?}");
        }

        let outgoing = t.request("r", "tcp", Ipv4Addr::new(10, 1, 0, 5), 80);
        assert!(outgoing.starts_with("a "), "{outgoing}");
    }
}

/// Builds an IPv4 datagram to port 99, without a UDP checksum.
fn datagram(source: [u8; 4], to: [u8; 4], payload: &[u8]) -> Vec<u8> {
    let length = |header: u8| header + u8::try_from(payload.len()).unwrap();
    let mut packet = [&[0x45, 0, 0, length(28), 0, 0, 0, 0, 64, 17, 0, 0][..], &source, &to].concat();
    let sum: u32 = packet.chunks(2).map(|word| u32::from(u16::from_be_bytes([word[0], word[1]]))).sum();
    packet[10..12].copy_from_slice(&(!((sum & 0xffff) + (sum >> 16)) as u16).to_be_bytes());
    [&packet, &[0, 99, 0, 99, 0, length(8), 0, 0][..], payload].concat()
}

#[test]
fn hostile_node_cannot_spoof_or_reach_other_networks() {
    let Cluster { tunnels, t, plan, .. } = &Cluster::new();
    // The other node turns hostile: it drops its rules, takes more addresses, and sends all of 10/8 to the host.
    let hostile = mesh(NODES[1], vec![peer(NODES[0], tunnels[0].key(), HOST, &parse(["10.0.0.0/8"]))]);
    t.within("outside", || tunnels[1].set_peers(&hostile).unwrap());
    let device = &hostile.device;
    let ingress = &hostile.ingress.as_ref().unwrap().device;
    t.sh("outside", &format!("nft flush ruleset; ip route add 10.0.0.0/8 dev {device}"));
    t.sh("outside", "for at in 10.1.0.200 10.1.0.6 10.2.0.200; do ip addr add $at/32 dev lo; done");
    let listeners = ["a", "c", "host"].map(|name| t.listen(name, "0.0.0.0:99"));
    // Each attack is followed by a legitimate datagram on the same path, which must be the next to arrive.
    let only_the_control_arrives = |attack: &str| {
        t.send("outside", "10.1.0.129", "10.1.0.5:99", b"control");
        assert_eq!(next_datagram(&listeners[0]), "control", "{attack}");
    };
    for (source, to, attack) in [
        ("10.1.0.200", "10.1.0.5:99", "a third node's address"),
        ("10.1.0.6", "10.1.0.5:99", "the address of a container on the host"),
        ("10.2.0.200", "10.2.0.7:99", "an address in a network where it has none"),
        ("10.1.0.129", "10.2.0.7:99", "its own address, into another network"),
        ("10.1.0.129", "10.1.0.1:99", "the host's own port"),
    ] {
        t.send("outside", source, to, attack.as_bytes());
        only_the_control_arrives(attack);
    }

    // CVE-2023-28840 and CVE-2023-28842: unencrypted VXLAN.
    let mut plain = Vec::new();
    vxlan::append_vxlan(&datagram([10, 1, 0, 129], [10, 1, 0, 5], b"plain VXLAN"), &mut plain);
    for to in ["192.0.2.1:4789", "192.0.2.1:2378"] {
        t.send("outside", "192.0.2.2", to, &plain);
        only_the_control_arrives(to);
    }

    // As the entry node of a published port, the hostile node may use any client address except loopback. It can reach
    // only published target ports.
    let table = hostile.peers[0].zone.mark();
    t.sh(
        "outside",
        &format!(
            "echo 1 >/proc/sys/net/ipv4/conf/{ingress}/route_localnet; ip rule add pref 1 to 10.0.0.0/8 lookup {table}"
        ),
    );
    t.sh(
        "host",
        &format!(
            "for c in all {}; do echo 0 >/proc/sys/net/ipv4/conf/$c/rp_filter; done",
            plan.node_key.ingress_device()
        ),
    );
    t.send("outside", "10.2.0.200", "10.2.0.7:99", b"not published");
    t.send("outside", "127.0.0.9", "10.1.0.5:99", b"loopback");
    t.send("outside", "10.2.0.200", "10.1.0.5:99", b"published");
    assert_eq!(next_datagram(&listeners[0]), "published");

    for (listener, to) in listeners[1..].iter().zip(["10.2.0.7:99", "10.1.0.1:99"]) {
        t.send("host", "0.0.0.0", to, b"control");
        assert_eq!(next_datagram(listener), "control", "{to}");
    }
}
