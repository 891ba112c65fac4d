//! Tests the node against what udev, sysctl files and the uplink of an ordinary server do.

use std::io::Read;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

use model::{NetworkDriver, Protocol};
use net::plan::NodePlan;
use net::{Network, OutsideClient};

use crate::topology::{HOST, HOST6, OUTSIDE, OUTSIDE6, Topology, apply, dual_stack_plan, ip, key, plan};

const INPUT_RULE: &str =
    "nft 'table inet host { chain input { type filter hook input priority 0; tcp dport 23 drop; }; }'";

fn repair(t: &Topology, network: &Network, plan: &NodePlan) -> Vec<String> {
    let report = t.on_host(|| network.repair_drift(plan).unwrap());
    assert!(report.failures.is_empty(), "{:?}", report.failures);
    report.drift.iter().map(ToString::to_string).collect()
}

/// udev replaces the address of an interface whose `addr_assign_type` is 1, which means random.
#[test]
fn udev_finds_no_random_mac_address() {
    let mut t = Topology::new();
    let mut plan = plan(&mut t);
    plan.networks[1].link = NetworkDriver::Bridge { name: None };
    t.sh("host", INPUT_RULE);
    apply(&t, &Network::new(key()), &plan);

    let list = "mount -t sysfs sysfs /sys; cd /sys/class/net; grep -H . [oq]*/addr_assign_type";
    let types = t.sh("host", &format!("unshare -m sh -ec '{list}'"));
    assert_eq!(types.lines().count(), 8, "{types}");
    assert!(types.lines().all(|line| !line.ends_with(":1")), "{types}");
}

#[test]
fn changed_interface_settings_are_repaired() {
    let mut t = Topology::new();
    let plan = plan(&mut t);
    let network = Network::new(key());
    t.sh("host", INPUT_RULE);
    apply(&t, &network, &plan);
    t.serve("a", ip("10.1.0.5"), 80);
    assert_eq!(repair(&t, &network, &plan), [""; 0]);

    let tx = key().reinject_tx_device();
    let rx = key().reinject_rx_device();
    let veth = plan.device(&plan.attachments[0]);
    let conf = "/proc/sys/net/ipv4/conf";
    // The kernel does not announce the changes that are marked false. The periodic check finds those.
    for (script, is_announced, drift) in [
        (format!("ip link set {tx} address 02:00:00:00:00:01"), true, "neighbour 169.254.1.3"),
        (format!("ip link set {rx} address 02:00:00:00:00:02"), true, "another MAC address"),
        (format!("ip link set {rx} down"), true, "is down"),
        (format!("ip link delete {rx}"), true, "is missing"),
        (format!("ip address flush dev {rx}"), true, "address 169.254.1.4"),
        (format!("ip route flush dev {tx}"), true, "route to 169.254.1.2"),
        (format!("for name in {conf}/*; do echo 1 >$name/rp_filter; done"), true, "rp_filter"),
        (format!("echo 0 >{conf}/{veth}/forwarding"), true, "forwarding"),
        (format!("ip neigh flush dev {veth} nud permanent"), false, "neighbour 10.1.0.5"),
        (format!("echo 0 >{conf}/{veth}/route_localnet"), false, "route_localnet"),
        (format!("for name in {conf}/o* {conf}/all; do echo 2 >$name/arp_ignore; done"), false, "arp_ignore"),
    ] {
        t.on_host(|| network.may_have_drifted());
        t.sh("host", &script);
        t.ip("a", "neigh flush all");
        assert_eq!(t.on_host(|| network.may_have_drifted()), is_announced, "{script}");

        let found = repair(&t, &network, &plan);
        assert!(found.iter().any(|message| message.contains(drift)), "{script}: {found:?}");
        assert_eq!(repair(&t, &network, &plan), [""; 0], "{script}");
        assert_eq!(t.request("outside", "tcp", HOST, 8081), format!("a {OUTSIDE}"), "{script}");
        assert_eq!(t.request("host", "tcp", ip("127.0.0.1"), 8081), "a 10.1.0.1", "{script}");
    }
}

/// A container inherits these settings from the host. On an internal network, it has no route to the host's addresses.
#[test]
fn networks_work_with_hardened_sysctls() {
    let mut t = Topology::new();
    let plan = plan(&mut t);
    let harden = "cd /proc/sys/net/ipv4/conf; for name in all default; do echo 1 >$name/rp_filter; echo 2 >$name/arp_ignore; done";
    for name in ["host", "a", "b", "d"] {
        t.sh(name, harden);
    }
    t.sh("host", "echo 1 >/proc/sys/net/ipv4/ip_forward; echo 0 >/proc/sys/net/ipv4/conf/default/forwarding");
    apply(&t, &Network::new(key()), &plan);

    t.serve("a", ip("10.1.0.5"), 80);
    t.serve("d", ip("10.3.0.8"), 80);
    assert_eq!(t.request("b", "tcp", ip("10.3.0.8"), 80), "d 10.3.0.6");
    assert_eq!(t.request("outside", "tcp", HOST, 8081), format!("a {OUTSIDE}"));
}

/// Connects the machine `private` to a second interface of the host, and returns a test of whether `outside` reaches it
/// over IPv4 and IPv6.
fn private_network(t: &mut Topology) -> impl Fn(&Topology) -> [bool; 2] + use<> {
    let path = t.namespace("private");
    t.ip("host", &format!("link add lan0 type veth peer name eth0 netns {}", path.display()));
    for (name, device, last) in [("host", "lan0", 1), ("private", "eth0", 2)] {
        t.sh(name, &format!("echo 0 >/proc/sys/net/ipv6/conf/{device}/disable_ipv6; ip link set {device} up"));
        t.ip(name, &format!("addr add 203.0.113.{last}/24 dev {device}"));
        t.add_address(name, device, &format!("2001:db8:1::{last}/64"));
    }
    t.sh("private", "ip route add default via 203.0.113.1; ip route add default via 2001:db8:1::1");
    t.sh("outside", &format!("ip route add default via {HOST}; ip route add default via {HOST6}"));

    // Until its link-local address is ready, a router cannot look for a neighbour.
    t.sh("host", "while ip -6 address show tentative | grep -q .; do sleep 0.05; done");
    let addresses: [IpAddr; 2] = ["203.0.113.2".parse().unwrap(), "2001:db8:1::2".parse().unwrap()];
    for address in addresses {
        t.serve("private", address, 80);
    }
    move |t| t.request_all(addresses.map(|to| ("outside", "tcp", to, 80))).map(|it| it.starts_with("private "))
}

const SET_FORWARDING: &str = "tee /proc/sys/net/ipv4/ip_forward /proc/sys/net/ipv6/conf/all/forwarding";

#[test]
fn host_that_did_not_forward_becomes_no_router() {
    let mut t = Topology::new();
    let plan = dual_stack_plan(&mut t);
    let is_routed = private_network(&mut t);
    t.sh("host", &format!("echo 0 | {SET_FORWARDING}"));
    apply(&t, &Network::new(key()), &plan);
    assert_eq!(is_routed(&t), [false; 2]);

    // The next daemon finds forwarding on, and no rules.
    t.sh("host", "nft flush ruleset");
    let network = Network::new(key());
    apply(&t, &network, &plan);
    assert_eq!(is_routed(&t), [false; 2]);
    for address in [IpAddr::from(OUTSIDE), OUTSIDE6.into()] {
        t.serve("outside", address, 99);
        assert!(t.request("a", "tcp", address, 99).starts_with("outside "), "{address}");
    }

    // Another program can allow its own traffic, but a reloaded rules file does not open the rest.
    t.sh(
        "host",
        "ip6tables-nft -P FORWARD ACCEPT; for way in i o; do iptables-nft -A FORWARD -$way lan0 -j ACCEPT; done",
    );
    repair(&t, &network, &plan);
    assert_eq!(is_routed(&t), [true, false]);

    t.on_host(|| network.teardown_all().unwrap());
    assert_eq!(t.sh("host", "cat /proc/sys/net/ipv4/ip_forward /proc/sys/net/ipv6/conf/all/forwarding"), "1\n0\n");
    assert_eq!(
        t.sh("host", "nft list tables; iptables-nft -S FORWARD | head -1"),
        "table ip filter\n-P FORWARD DROP\n"
    );
}

#[test]
fn router_stays_a_router() {
    let mut t = Topology::new();
    let plan = dual_stack_plan(&mut t);
    let is_routed = private_network(&mut t);
    t.sh("host", &format!("echo 1 | {SET_FORWARDING}"));
    let network = Network::new(key());
    apply(&t, &network, &plan);
    assert_eq!(is_routed(&t), [true; 2]);

    t.on_host(|| network.teardown_all().unwrap());
    assert_eq!(is_routed(&t), [true; 2]);
}

/// The host's end of the uplink drops the larger packets, and no ICMP error is sent.
#[test]
fn large_transfers_pass_an_uplink_with_a_small_mtu() {
    const SENDER: &str = "import socket, sys\ns = socket.create_server((sys.argv[1], 80)); print('ready', flush=True)\n\
                          while True: c, _ = s.accept(); c.sendall(bytes(100000)); c.close()";
    const CLIENT: &str = "import socket, sys\nprint('ready', flush=True)\n\
                          socket.create_connection((sys.argv[1], 8081)).sendall(bytes(100000))";

    let mut t = Topology::new();
    let plan = plan(&mut t);
    t.ip("host", "link set uplink0 mtu 1400");
    t.ip("outside", "link set eth0 gso_max_segs 1");
    apply(&t, &Network::new(key()), &plan);
    let length = |mut stream: TcpStream| {
        stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        stream.read_to_end(&mut Vec::new()).unwrap()
    };

    t.spawn("outside", SENDER, &[&OUTSIDE.to_string()]);
    assert_eq!(length(t.within("a", || TcpStream::connect((OUTSIDE, 80)).unwrap())), 100_000);

    let listener = t.within("a", || std::net::TcpListener::bind("10.1.0.5:80").unwrap());
    t.spawn("outside", CLIENT, &[&HOST.to_string()]);
    assert_eq!(length(listener.accept().unwrap().0), 100_000);
}

#[test]
fn outside_client_takes_the_way_of_another_machine() {
    let mut t = Topology::new();
    let plan = plan(&mut t);
    t.sh(
        "host",
        "iptables-nft -P INPUT DROP; iptables-nft -A INPUT -p tcp --dport 8081 -m state --state NEW -j ACCEPT",
    );
    t.sh("host", "iptables-nft -A INPUT -p udp --dport 8080 -j ACCEPT; iptables-nft -A INPUT -i wg+ -j ACCEPT");
    // As with Docker, another table forwards one of the ports before the input rules see it.
    t.sh("host", "iptables-nft -t nat -A PREROUTING -p tcp --dport 8080 -j DNAT --to 10.1.0.5:80");
    apply(&t, &Network::new(key()), &plan);
    t.serve("a", ip("10.1.0.5"), 80);
    let objects = || t.sh("host", "ip -o link; ip route; nft list tables");
    let before = objects();

    let at = |port| SocketAddr::new(HOST.into(), port);
    t.on_host(|| {
        let client = OutsideClient::attach(&key()).unwrap().unwrap();
        assert_eq!(client.uplink.name, "uplink0");
        let ports = [(Protocol::Tcp, 8080), (Protocol::Tcp, 8081), (Protocol::Udp, 8080), (Protocol::Udp, 8081)];
        let ports = ports.map(|(protocol, port)| client.target(protocol, None, port).unwrap());
        let closed = client.closed_by_input_rules(&ports).unwrap();
        assert_eq!(closed, [(Protocol::Tcp, at(8080)), (Protocol::Udp, at(8081))].into());

        let rules = net::nft::input_rules(&key()).unwrap();
        assert_eq!([8081, 8082].map(|port| rules.name_port(port)), [true, false]);
        assert_eq!(["wg0", "uplink0"].map(|name| rules.name_interface(name)), [true, false]);

        let subnets = ["172.17.0.0/16", "172.18.0.0/16", "172.19.0.0/16", "fd00:d::/64"].map(|it| it.parse().unwrap());
        t.sh("host", "for from in '-s 172.16.0.0/12' '-s 172.18.0.0/16' '-i docker0'; do iptables-nft -A INPUT $from -j ACCEPT; done");
        t.sh("host", "ip6tables-legacy -A INPUT -s fd00:d::5 -j ACCEPT; iptables-nft -A INPUT -s 172.19.0.5 -j DROP");
        let accepted = net::nft::input_rules(&key()).unwrap().accepted_docker_networks(&subnets);
        assert_eq!(Vec::from_iter(accepted), ["172.18.0.0/16", "docker0", "fd00:d::/64"]);

        let connects = |seconds| client.connect(&[at(8081)], Duration::from_secs(seconds)).unwrap()[0].is_ok();
        assert!(connects(30));
        t.ip("host", &format!("link set {} down", key().reinject_rx_device()));
        assert!(!connects(1), "the connection must depend on the re-injection");
        t.ip("host", &format!("link set {} up", key().reinject_rx_device()));
    });
    assert_eq!(objects().lines().count(), before.lines().count(), "{}", objects());
}
