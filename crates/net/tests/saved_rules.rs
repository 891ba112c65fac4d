//! Tests a firewall that was saved with `nft list ruleset`, and so contains Orca's rules.

use std::net::{IpAddr, Ipv6Addr};

use model::{NetworkDriver, NodeId, Protocol};
use net::plan::{HiddenAddresses, NodePlan, PortPlan, ProxyPlan, VipPlan, VipPort};

use crate::firewall::firewall;
use crate::routing_mesh::Cluster;
use crate::topology::{HOST, HOST6, Topology, key, port};

/// A firewall that closes port 23, and has each kind of chain to which Orca adds rules.
const HOST_FIREWALL: &str = "iptables-nft -N DOCKER-USER; nft -f - <<END
table inet admin {
    chain input { type filter hook input priority 0; tcp dport 23 reject with tcp reset; }
    chain forward { type filter hook forward priority 0; policy drop; }
    chain output {
        type filter hook output priority 0; policy drop
        ct state new,established,related accept
        meta l4proto ipv6-icmp accept
    }
}
END";

/// Adds to a cluster's plan the features that need extra rules or sets.
fn use_every_feature(plan: &mut NodePlan) {
    plan.networks[1].link = NetworkDriver::Bridge { name: Some("br-back".into()) };
    plan.networks[1].isolate_containers = true;
    plan.networks[2].link = NetworkDriver::Bridge { name: None };
    plan.attachments[2].is_confined = true;
    plan.attachments[3].host_access.host = true;

    let backend = "10.1.0.5:80".parse().unwrap();
    plan.vips[0].ports.push(VipPort { protocol: Protocol::Udp, port: 53, backends: vec![backend] });
    let backends = vec!["fd00:1::5".parse().unwrap()];
    let address = "fd00:1::2".parse().unwrap();
    plan.vips.push(VipPlan { address, backends, affinity: true, ports: Vec::new(), ..plan.vips[0].clone() });

    plan.ports.iter_mut().for_each(|port| port.affinity = true);
    for host_ip in [IpAddr::from(HOST), HOST6.into()] {
        let bound =
            PortPlan { published: 8082, host_ip: Some(host_ip), snat: true, affinity: false, ..plan.ports[0].clone() };
        plan.ports.push(bound);
    }
    plan.ports.push(port(Protocol::Sctp, 8083, &[]));

    plan.firewall = firewall(&["allow 198.51.100.0/25 8082", "deny 2001:db8:2::/48", "deny 0.0.0.0/0 8083"]);
    plan.proxy = Some(ProxyPlan { ports: [80, 443].into(), https_port: 443, targets: [backend].into() });
    plan.daemon_ports.insert(2377);
    plan.hidden = vec![HiddenAddresses { addresses: [backend.ip()].into(), peers: [NodeId::from_random(3)].into() }];
}

fn load(t: &Topology, ruleset: &str) {
    let file = t.path("nftables.conf");
    std::fs::write(&file, ruleset).unwrap();
    t.sh("host", &format!("nft -f {}", file.display()));
}

fn assert_host_firewall_applies(t: &Topology) {
    for address in [IpAddr::from(HOST), HOST6.into()] {
        let response = t.request("client", "tcp", address, 22);
        assert!(response.starts_with("host "), "{address}: {response}");
        assert_eq!(t.request("client", "tcp", address, 23), "ConnectionRefusedError");
    }
}

fn assert_ports_are_served(cluster: &Cluster) {
    let responses = cluster.request_all("client");
    let tasks = responses.each_ref().map(|response| response.split(' ').next().unwrap());
    assert_eq!(tasks, ["a", "a", "a", "a", "r", "r", "r", "r"]);
}

/// Returns the listing of a node that uses every feature, after loading it on that node.
fn save_ruleset() -> String {
    let cluster = Cluster::start(|t, plan| {
        t.sh("host", HOST_FIREWALL);
        use_every_feature(plan);
    });
    let saved = cluster.t.sh("host", "nft list ruleset");

    load(&cluster.t, &format!("flush ruleset\n{saved}"));
    cluster.repair();
    assert_ports_are_served(&cluster);
    saved
}

#[test]
fn saved_ruleset_loads_at_boot_and_is_replaced() {
    let saved = save_ruleset();
    for part in ["table bridge", "dup to", "jhash", "ct original zone", "jump DOCKER-USER", "proxy_relays"] {
        assert!(saved.contains(part), "{part} is missing from {saved}");
    }

    let table = key().table();
    let rebooted = Cluster::start(|t, _| {
        load(t, &saved);
        t.serve("host", Ipv6Addr::UNSPECIFIED, 22);
        t.serve("host", Ipv6Addr::UNSPECIFIED, 23);
        assert_host_firewall_applies(t);

        // The file can be saved again before Orca starts.
        load(t, &format!("flush ruleset\n{}", t.sh("host", "nft list ruleset")));
        // Another version may have used the name of a map for something else.
        t.sh("host", &format!("nft add set ip {table} ports64 '{{ type ifname; }}'"));
    });

    assert_ports_are_served(&rebooted);
    assert_host_firewall_applies(&rebooted.t);

    let listed = rebooted.t.sh("host", "nft list ruleset");
    for stale in ["table bridge", "sticky_", "br-back", "proxy_relays", ". 8082"] {
        let line = listed.lines().find(|line| line.contains(stale));
        assert_eq!(line, None);
    }
}
