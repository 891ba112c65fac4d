//! Tests the bridge, macvlan and ipvlan network drivers.

use std::net::{IpAddr, Ipv4Addr};

use model::{IpvlanFlag, IpvlanMode, MacvlanMode, NetworkDriver};
use net::Network;
use net::plan::{AttachmentPlan, NodePlan, SubnetPlan};

use crate::topology::{HOST, OUTSIDE, Topology, attachment, key, network, plan};

fn apply(t: &Topology, network: &Network, plan: &NodePlan) -> net::Report {
    let report = t.on_host(|| network.apply(plan).unwrap());
    assert!(report.failures.is_empty(), "{:?}", report.failures);
    report
}

fn links(t: &Topology, name: &str) -> String {
    String::from_utf8(t.run(name, "ip", &["-d", "link"]).stdout).unwrap()
}

/// Listens on UDP port 9 and replies to each `who` broadcast.
const BROADCAST_SERVER: &str = r#"
import socket, sys
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); s.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
s.bind(('', 9)); print('ready', flush=True)
while True:
    data, peer = s.recvfrom(100)
    if data == b'who': s.sendto(b'me', peer)
"#;
const BROADCAST_CLIENT: &str = r#"
import socket, sys
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); s.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
s.settimeout(3)
s.sendto(b'who', (sys.argv[1], 9))
try: print(s.recvfrom(100)[1][0])
except Exception as e: print(type(e).__name__)
"#;

fn broadcast(t: &Topology, from: &str, to: &str) -> String {
    String::from_utf8(t.run(from, "python3", &["-c", BROADCAST_CLIENT, to]).stdout).unwrap().trim().to_owned()
}

#[test]
fn bridge_network_containers_share_a_link() {
    let mut t = Topology::new();
    let mut plan = plan(&mut t);
    plan.networks[0].link = NetworkDriver::Bridge { name: Some("br-shop".into()) };
    plan.networks[2].link = NetworkDriver::Bridge { name: None };
    plan.vips.clear();

    let kernel = Network::new(key());
    let report = apply(&t, &kernel, &plan);
    assert_eq!((report.attached, report.adopted), (5, 0));
    assert!(links(&t, "host").contains(": br-shop: "), "{}", links(&t, "host"));

    t.serve("a", "10.1.0.5".parse::<Ipv4Addr>().unwrap(), 80);
    t.serve("b", Ipv4Addr::UNSPECIFIED, 80);
    t.serve("d", "10.3.0.8".parse::<Ipv4Addr>().unwrap(), 80);
    t.serve("outside", OUTSIDE, 99);
    let ip = |text: &str| text.parse::<IpAddr>().unwrap();
    let check = || {
        assert_eq!(t.request("a", "tcp", ip("10.1.0.6"), 80), "b 10.1.0.5");
        assert_eq!(t.request("b", "tcp", ip("10.3.0.8"), 80), "d 10.3.0.6");
        assert_eq!(t.request("c", "tcp", ip("10.1.0.5"), 80), "TimeoutError", "another network");
        assert_eq!(t.request("host", "tcp", ip("10.1.0.5"), 80), "a 10.1.0.1");
        assert_eq!(t.request("a", "tcp", OUTSIDE, 99), format!("outside {HOST}"), "masqueraded");
        assert_eq!(t.request("d", "tcp", OUTSIDE, 99), "OSError", "internal");
        assert_eq!(t.request("outside", "tcp", HOST, 8081), format!("a {OUTSIDE}"), "published");
        assert_eq!(t.request("host", "tcp", Ipv4Addr::LOCALHOST, 8081), "a 10.1.0.1");
        assert_eq!(t.request("b", "tcp", HOST, 8081), "a 10.1.0.1", "published, to the same link");
        assert_eq!(t.request("a", "tcp", HOST, 8081), "a 10.1.0.1", "published, to itself");
    };

    check();
    assert_eq!(apply(&t, &kernel, &plan).netlink_bytes, 0, "an unchanged plan must cause no netlink traffic");
    // Broadcast works only on a shared link.
    t.spawn("b", BROADCAST_SERVER, &[]);
    assert_eq!(broadcast(&t, "a", "10.1.0.255"), "10.1.0.6");
    assert_eq!(broadcast(&t, "d", "10.3.0.255"), "10.3.0.6");
    assert_eq!(broadcast(&t, "c", "10.2.0.255"), "TimeoutError");

    // A restarted daemon adopts the bridge. A detached container is removed from the bridge.
    let kernel = Network::new(key());
    assert_eq!(apply(&t, &kernel, &plan).adopted, 5);
    check();
    plan.attachments.retain(|attached| attached.interface != "eth1");
    assert_eq!(apply(&t, &kernel, &plan).removed, 1);
    assert!(!t.request("d", "tcp", ip("10.3.0.6"), 80).starts_with("b "), "the detached address must be unreachable");

    t.on_host(|| kernel.teardown_all().unwrap());
    let left = links(&t, "host");
    assert!(!left.contains("bridge"), "{left}");
    assert!(!left.contains("br-shop"), "{left}");
    assert!(t.run("host", "nft", &["list", "ruleset"]).stdout.is_empty());
}

/// Returns the base plan plus macvlan network 9 on `parent`, in the outside machine's subnet, with containers m and n.
fn macvlan_plan(t: &mut Topology, parent: &str, mode: MacvlanMode) -> NodePlan {
    let mut plan = plan(t);
    let lan = SubnetPlan::new("192.0.2.0/24".parse().unwrap(), IpAddr::from(OUTSIDE));
    let link = NetworkDriver::Macvlan { parent: parent.into(), mode };
    let mut on_lan = network(9, false);
    (on_lan.subnets, on_lan.link) = (vec![lan], link);
    plan.networks.push(on_lan);

    let [m, n] = ["m", "n"].map(|name| t.namespace(name));
    for (path, c) in [(m, 21), (n, 22)] {
        let addresses = vec![IpAddr::from([192, 0, 2, c])];
        plan.attachments.push(AttachmentPlan { addresses, mac: None, ..attachment(&path, c, 9, "eth0") });
    }
    plan
}

#[test]
fn macvlan_container_joins_the_host_lan() {
    let mut t = Topology::new();
    let mut plan = macvlan_plan(&mut t, "uplink0", MacvlanMode::Bridge);
    let kernel = Network::new(key());
    let report = apply(&t, &kernel, &plan);
    assert_eq!(report.attached, 7);
    assert_eq!(apply(&t, &kernel, &plan).netlink_bytes, 0, "an unchanged plan must cause no netlink traffic");

    t.serve("outside", OUTSIDE, 99);
    t.serve("n", "192.0.2.22".parse::<Ipv4Addr>().unwrap(), 80);
    let n = IpAddr::from([192, 0, 2, 22]);
    assert_eq!(t.request("m", "tcp", OUTSIDE, 99), "outside 192.0.2.21", "the container must keep its source address");
    assert_eq!(t.request("m", "tcp", n, 80), "n 192.0.2.21");
    assert_eq!(
        t.request("outside", "tcp", n, 80),
        format!("n {OUTSIDE}"),
        "unpublished ports must be reachable from the LAN"
    );
    assert_eq!(
        t.request("a", "tcp", IpAddr::from([10, 1, 0, 6]), 80),
        "ConnectionRefusedError",
        "other networks must be unaffected"
    );

    // The interface is adopted, not recreated, so it keeps its index.
    let ifindex = |t: &Topology| String::from_utf8(t.run("m", "cat", &["/sys/class/net/eth0/ifindex"]).stdout).unwrap();
    let before = ifindex(&t);
    let kernel = Network::new(key());
    apply(&t, &kernel, &plan);
    assert_eq!(ifindex(&t), before);

    // If a daemon is killed before it detaches a container, the next daemon removes the stale interface. Interfaces
    // that the container created itself are kept.
    let path = plan
        .attachments
        .iter()
        .find(|attached| attached.container == crate::topology::container(21))
        .unwrap()
        .netns
        .clone();

    t.ip("m", "link add own0 type veth peer name own1");
    let prune = |wanted: &[&str]| {
        let wanted = wanted.iter().map(|name| (*name).to_owned()).collect();
        t.on_host(|| net::netlink::remove_stale_interfaces(&key(), &path, &wanted).unwrap());
    };
    prune(&["eth0"]);
    assert_eq!(ifindex(&t), before, "a desired interface must be kept");

    prune(&[]);
    let left = links(&t, "m");
    assert!(!left.contains("eth0"), "{left}");
    assert!(left.contains("own0"), "{left}");
    assert!(left.contains("lo:"), "{left}");

    apply(&t, &Network::new(key()), &plan);
    // Detach a running container.
    plan.attachments.retain(|attached| attached.container != crate::topology::container(21));
    assert_eq!(apply(&t, &kernel, &plan).removed, 1);
    assert!(!links(&t, "m").contains("eth0"), "{}", links(&t, "m"));
    t.on_host(|| kernel.teardown_all().unwrap());
}

#[test]
fn vlan_device_is_created_and_removed_with_its_network() {
    let mut t = Topology::new();
    let tagged = ["link", "add", "link", "eth0", "name", "tagged", "type", "vlan", "id", "50"];
    if !t.run("outside", "ip", &tagged).status.success() {
        // Without kernel VLAN support, creating the interface fails with a clear error. An existing parent interface is
        // still usable.
        let error = t.on_host(|| net::netlink::ensure_parent(&key(), "uplink0.50").unwrap_err().to_string());
        assert!(error.contains("create interface uplink0.50 for VLAN 50"), "{error}");
        t.on_host(|| net::netlink::ensure_parent(&key(), "uplink0").unwrap());
        assert!(links(&t, "host").contains("uplink0"));
        assert!(!links(&t, "host").contains("alias orca"));
        return;
    }

    t.ip("outside", "addr add 198.51.100.1/24 dev tagged");
    t.ip("outside", "link set tagged up");
    let mut plan = macvlan_plan(&mut t, "uplink0.50", MacvlanMode::Private);
    let tagged = SubnetPlan::new("198.51.100.0/24".parse().unwrap(), "198.51.100.1".parse().unwrap());
    plan.networks[3].subnets = vec![tagged];
    for (attachment, last) in plan.attachments[5..].iter_mut().zip(21..) {
        attachment.addresses = vec![IpAddr::from([198, 51, 100, last])];
    }

    let kernel = Network::new(key());
    apply(&t, &kernel, &plan);
    assert!(links(&t, "host").contains("vlan protocol 802.1Q id 50"));
    t.serve("outside", "198.51.100.1".parse::<Ipv4Addr>().unwrap(), 99);
    t.serve("n", Ipv4Addr::UNSPECIFIED, 80);

    let gateway = IpAddr::from([198, 51, 100, 1]);
    assert_eq!(t.request("m", "tcp", gateway, 99), "outside 198.51.100.21");
    assert_eq!(
        t.request("m", "tcp", IpAddr::from([198, 51, 100, 22]), 80),
        "TimeoutError",
        "private mode must isolate the containers"
    );

    plan.networks.pop();
    plan.attachments.truncate(5);
    apply(&t, &kernel, &plan);
    assert!(!links(&t, "host").contains("uplink0.50"), "{}", links(&t, "host"));
    assert!(!links(&t, "m").contains("eth0"), "{}", links(&t, "m"));

    // A VLAN interface that already existed is kept.
    t.ip("host", "link add link uplink0 name uplink0.60 type vlan id 60");
    let mut theirs = network(9, false);
    theirs.link = NetworkDriver::Macvlan { parent: "uplink0.60".into(), mode: MacvlanMode::Bridge };
    plan.networks.push(theirs);
    apply(&t, &kernel, &plan);
    t.on_host(|| kernel.teardown_all().unwrap());
    assert!(links(&t, "host").contains("uplink0.60"));
}

#[test]
fn ipvlan_network_works_or_fails_with_clear_error() {
    let mut t = Topology::new();
    let link = NetworkDriver::Ipvlan { parent: "uplink0".into(), mode: IpvlanMode::L2, flag: IpvlanFlag::Bridge };
    let tried = t.on_host(|| net::netlink::try_ipvlan("uplink0", &link).map_err(|error| error.to_string()));
    if !t.run("host", "ip", &["link", "add", "link", "uplink0", "name", "ipv0", "type", "ipvlan"]).status.success() {
        // Without kernel ipvlan support, the error says so and no interface is left behind.
        let error = tried.unwrap_err();
        assert!(error.contains("create ipvlan interface"), "{error}");
        assert!(!links(&t, "host").contains("orcatry"), "{}", links(&t, "host"));
        return;
    }

    tried.unwrap();
    t.ip("host", "link del ipv0");
    let mut plan = macvlan_plan(&mut t, "uplink0", MacvlanMode::Bridge);
    plan.networks
        .iter_mut()
        .filter(|network| network.link.parent().is_some())
        .for_each(|attached| attached.link = link.clone());

    let kernel = Network::new(key());
    apply(&t, &kernel, &plan);
    t.serve("outside", OUTSIDE, 99);
    assert_eq!(t.request("m", "tcp", OUTSIDE, 99), "outside 192.0.2.21", "the container must keep its source address");
    t.on_host(|| kernel.teardown_all().unwrap());
}

#[test]
fn removing_many_interfaces_frees_their_names_and_keeps_the_others() {
    let t = Topology::new();
    t.ip("host", "link add kept group 7 type bridge");
    let list = || t.sh("host", "ip -brief link | cut -d ' ' -f 1");
    let before = list();
    t.sh("host", "for i in $(seq 70); do echo link add gone$i type veth peer name peer$i; done | ip -batch -");
    assert_ne!(list(), before);

    // More than one group, with both ends of one pair, and with `gone0`, which does not exist.
    let names: Vec<String> = (0..=70).map(|number| format!("gone{number}")).collect();
    let names: Vec<&str> = std::iter::once("peer1").chain(names.iter().map(String::as_str)).collect();
    for _ in 0..2 {
        t.on_host(|| {
            net::netlink::remove_devices(&names).unwrap();
            assert!(!net::netlink::has_device("gone70").unwrap());
        });
        assert_eq!(list(), before);
    }
}
