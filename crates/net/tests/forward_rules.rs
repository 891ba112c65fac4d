//! Tests that the host's forward rules, such as those of `DOCKER-USER`, restrict published ports, or keep them closed.

use net::Network;
use net::nft::ForwardRules::{Conflicts, Open, ReplacesInputRules, Restricts};
use net::nft::RuleConflict::{DockerBridge, InputInterface, Unreached};
use net::nft::{ForwardRules, UplinkRule, inspect_firewall};
use net::plan::{NodePlan, PortPlan};

use crate::topology::{HOST, OUTSIDE, Topology, apply, ip, key, plan, port};

fn uplink_rule(chain: &str, interface: &str) -> UplinkRule {
    UplinkRule { chain: chain.into(), interface: interface.into() }
}

struct Host {
    t: Topology,
    plan: NodePlan,
    network: Network,
}

impl Host {
    /// Publishes port 80 of container a as 8081, and as 8082 on 127.0.0.1. Its port 81 is published as 8083.
    fn new() -> Self {
        let mut t = Topology::new();
        let mut plan = plan(&mut t);
        let tcp = |published, target| port(model::Protocol::Tcp, published, &[(5, target)]);
        plan.ports =
            vec![tcp(8081, 80), PortPlan { host_ip: "127.0.0.1".parse().ok(), ..tcp(8082, 80) }, tcp(8083, 81)];
        let network = Network::new(key());
        apply(&t, &network, &plan);
        t.serve("a", ip("10.1.0.5"), 80);
        t.serve("a", ip("10.1.0.5"), 81);
        Self { t, plan, network }
    }

    /// Runs a script and applies the plan. Returns the chain's effect, and whether 8081 and 8083 are open to `outside`.
    fn after(&self, script: &str) -> (ForwardRules, [bool; 2]) {
        self.t.sh("host", script);
        let report = self.t.on_host(|| self.network.repair_drift(&self.plan).unwrap());
        assert!(report.failures.is_empty(), "{script}: {:?}", report.failures);

        let [first, second, local, neighbour] = self.t.request_all([
            ("outside", "tcp", HOST.into(), 8081),
            ("outside", "tcp", HOST.into(), 8083),
            ("host", "tcp", ip("127.0.0.1").into(), 8082),
            ("b", "tcp", ip("10.1.0.5").into(), 80),
        ]);
        assert_eq!([local, neighbour], ["a 10.1.0.1", "a 10.1.0.6"], "{script}");
        (report.forward_policy.unwrap().forward_rules, [first, second].map(|it| it == format!("a {OUTSIDE}")))
    }
}

#[test]
fn rules_see_what_they_see_on_docker() {
    let host = Host::new();
    let only = |rule: &str| host.after(&format!("iptables-nft -F DOCKER-USER; iptables-nft -A DOCKER-USER {rule}"));
    assert_eq!(host.after("iptables-nft -N DOCKER-USER"), (Open, [true; 2]));
    assert_eq!(only("-i uplink0 -p tcp --dport 81 -j REJECT").1, [true, false]);
    assert_eq!(only("-p tcp -m conntrack --ctorigdstport 8081 -j REJECT"), (Restricts, [false, true]));
    assert_eq!(only("-j REJECT"), (Restricts, [false; 2]), "traffic within an overlay network must not pass the chain");
    assert_eq!(only("-o docker0 -p tcp --dport 81 -j DROP"), (Conflicts(DockerBridge("docker0".into())), [false; 2]));

    // Docker starts, and the chain needs no second jump.
    assert_eq!(host.after("iptables-nft -I FORWARD -j DOCKER-USER"), (Restricts, [true; 2]));
    assert_eq!(host.t.sh("host", "iptables-nft -S FORWARD | grep -c DOCKER-USER"), "1\n");
    host.after("iptables-nft -D FORWARD -j DOCKER-USER");

    host.t.on_host(|| host.network.teardown_all().unwrap());
    host.t.sh("host", "iptables-nft -F DOCKER-USER; iptables-nft -X DOCKER-USER");
}

#[test]
fn rule_for_the_uplink_closes_the_ports_if_the_host_has_input_rules() {
    let host = Host::new();
    let rules = "iptables-nft -A INPUT -p tcp --dport 23 -j DROP; iptables-nft -N DOCKER-USER; iptables-nft -N FILTERS; \
                 iptables-nft -A FILTERS -p tcp --dport 81 -j REJECT; iptables-nft -A DOCKER-USER -j FILTERS";
    assert_eq!(host.after(rules), (Restricts, [true, false]));

    let conflict = Conflicts(InputInterface(uplink_rule("DOCKER-USER", "uplink+")));
    assert_eq!(host.after("iptables-nft -R DOCKER-USER 1 -i uplink+ -j FILTERS"), (conflict.clone(), [false; 2]));
    assert_eq!(host.t.on_host(|| inspect_firewall(&key()).unwrap()).forward_rules, conflict);

    // The bans of fail2ban, CrowdSec and Tailscale leave the ports open. An allowlist does not count as a ban.
    let as_on_docker = (ReplacesInputRules(uplink_rule("DOCKER-USER", "uplink+")), [true, false]);
    let bans = "iptables-nft -F INPUT; iptables-nft -N f2b; iptables-nft -A INPUT -p tcp -j f2b; \
                iptables-nft -A f2b -s 203.0.113.9 -j REJECT; iptables-nft -A INPUT -s 100.64.0.0/10 ! -i tun0 -j DROP; \
                ip6tables-nft -A INPUT -s 2001:db8::9 -j DROP; iptables-legacy -A INPUT -s 203.0.113.9 -j DROP; \
                nft 'table inet ban { set listed { type ipv4_addr; }; \
                     chain input { type filter hook input priority -1; ip saddr @listed drop; }; }'";
    assert_eq!(host.after(bans), as_on_docker);
    for (add, remove) in [
        ("iptables-nft -A INPUT ! -s 203.0.113.9 -p udp -j DROP", "iptables-nft -D INPUT 3"),
        ("iptables-legacy -A INPUT ! -s 203.0.113.9 -p udp -j DROP", "iptables-legacy -F"),
        ("nft add rule inet ban input ip saddr != @listed udp dport 9 drop", "nft delete table inet ban"),
    ] {
        assert_eq!(host.after(add), (conflict.clone(), [false; 2]), "{add}");
        assert_eq!(host.after(remove), as_on_docker, "{remove}");
    }
}

#[test]
fn legacy_rules_apply_once_the_host_jumps_to_them() {
    let host = Host::new();
    let rules = "iptables-legacy -N DOCKER-USER; iptables-legacy -N FILTERS; iptables-legacy -A DOCKER-USER -j FILTERS";
    assert_eq!(host.after(rules), (Open, [true; 2]));

    let unreached = Conflicts(Unreached("iptables-legacy"));
    assert_eq!(host.after("iptables-legacy -A FILTERS -p tcp --dport 81 -j REJECT"), (unreached, [false; 2]));
    assert_eq!(host.after("iptables-legacy -I FORWARD -j DOCKER-USER"), (Restricts, [true, false]));

    let conflict = Conflicts(InputInterface(uplink_rule("DOCKER-USER", "uplink0")));
    let rules =
        "iptables-legacy -A INPUT -p tcp --dport 23 -j DROP; iptables-legacy -I DOCKER-USER ! -i uplink0 -j RETURN";
    assert_eq!(host.after(rules), (conflict.clone(), [false; 2]));
    let rules = "iptables-legacy -F DOCKER-USER; ip6tables-legacy -N DOCKER-USER; ip6tables-legacy -I FORWARD -j DOCKER-USER; \
                 ip6tables-legacy -A DOCKER-USER ! -i uplink0 -j RETURN; ip6tables-legacy -A DOCKER-USER -j DROP";
    assert_eq!(host.after(rules), (conflict, [false; 2]));
}

#[test]
fn other_forward_rules_for_the_uplink_are_not_bypassed() {
    let host = Host::new();
    let unrelated = "iptables-nft -A INPUT -p tcp --dport 23 -j DROP; iptables-nft -A FORWARD -m state --state ESTABLISHED -j ACCEPT; \
                     iptables-nft -A FORWARD -i virbr0 -j REJECT; iptables-nft -A FORWARD -i uplink0 -o lan0 -j DROP; \
                     iptables-nft -A FORWARD -i uplink0 -s 10.0.0.0/8 -j DROP";
    assert_eq!(host.after(unrelated), (Open, [true; 2]));

    // `ufw route deny in on uplink0 to any port 81`
    let rule = uplink_rule("FORWARD", "uplink0");
    let denial = "iptables-nft -A FORWARD -i uplink0 -p tcp --dport 81 -j REJECT";
    assert_eq!(host.after(denial), (Conflicts(InputInterface(rule.clone())), [false; 2]));
    assert_eq!(host.after("iptables-nft -R INPUT 1 -s 203.0.113.9 -j DROP"), (ReplacesInputRules(rule), [true, false]));

    // The administrator accepts forwarded ports, so the denial is for other traffic.
    assert_eq!(host.after("iptables-nft -I FORWARD -m conntrack --ctstate DNAT -j ACCEPT"), (Open, [true; 2]));
    let native = "nft 'table inet own { chain routed { type filter hook forward priority 0; \
                  ct status dnat accept; iifname uplink0 drop; }; }'";
    assert_eq!(host.after(native), (Open, [true; 2]));
}

#[test]
fn containers_reach_only_the_published_ports_of_dockers_containers() {
    let mut host = Host::new();
    let bridges = ["docker0", "br-0123456789ab", "br-lan"];
    for (bridge, n) in bridges.into_iter().zip(17..) {
        let netns = host.t.namespace(bridge);
        host.t.ip("host", &format!("link add {bridge} type veth peer name eth0 netns {}", netns.display()));
        host.t.sh("host", &format!("ip addr add 172.{n}.0.1/16 dev {bridge}; ip link set {bridge} up"));
        host.t.sh(bridge, &format!("ip addr add 172.{n}.0.2/16 dev eth0; ip link set eth0 up"));
        host.t.ip(bridge, &format!("route add default via 172.{n}.0.1"));
        host.t.serve(bridge, ip("0.0.0.0"), 80);
    }
    host.t.serve("docker0", ip("0.0.0.0"), 81);

    // The rules of Docker 26 for a network, and for `-p 9000:81`.
    let network = |bridge: &str| {
        format!(
            "iptables-nft -I FORWARD -i {bridge} ! -o {bridge} -j ACCEPT; iptables-nft -I FORWARD -o {bridge} -j DOCKER
             iptables-nft -I FORWARD -o {bridge} -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT"
        )
    };
    host.after(&format!(
        "iptables-nft -P FORWARD DROP; iptables-nft -N DOCKER; {}
         iptables-nft -A DOCKER -d 172.17.0.2 ! -i docker0 -o docker0 -p tcp --dport 81 -j ACCEPT
         iptables-nft -t nat -A PREROUTING -p tcp --dport 9000 -j DNAT --to 172.17.0.2:81",
        network(bridges[0])
    ));
    host.after(&network(bridges[1]));

    let reached = || {
        let responses = host.t.request_all([
            ("a", "tcp", ip("172.17.0.2").into(), 80),
            ("a", "tcp", ip("172.18.0.2").into(), 80),
            ("a", "tcp", ip("172.19.0.2").into(), 80),
            ("a", "tcp", HOST.into(), 9000),
            ("docker0", "tcp", HOST.into(), 8081),
        ]);
        responses.map(|response| !response.ends_with("Error"))
    };
    assert_eq!(reached(), [false, false, true, true, true]);

    host.after("iptables-nft -A FORWARD -d 172.17.0.2 -j ACCEPT");
    assert_eq!(reached(), [true, false, true, true, true], "an explicit rule applies");

    host.t.on_host(|| host.network.teardown_all().unwrap());
    let rules = host.t.sh("host", "iptables-nft -S FORWARD");
    assert!(!rules.contains("orca"), "{rules}");
}
