//! Tests access control for published ports, by Orca's firewall rules and by the host firewall.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::process::Stdio;
use std::time::Duration;

use model::{Firewall, FirewallAction, FirewallMatch, FirewallRule, Protocol};
use net::Network;
use net::plan::{NodePlan, PortPlan};

use crate::topology::{HOST, HOST6, OUTSIDE, OUTSIDE6, Topology, dual_stack_plan, key, port};

/// Parses rules such as `allow 192.0.2.0/24 8080`.
pub fn firewall(rules: &[&str]) -> Firewall {
    let rule = |text: &&str| {
        let words: Vec<&str> = text.split(' ').collect();
        let port = words.get(2).map(|port| (Protocol::Tcp, port.parse().unwrap()));
        let clients = FirewallMatch { source: words[1].parse().ok(), port, node: None };
        FirewallRule { clients, access: if words[0] == "allow" { FirewallAction::Allow } else { FirewallAction::Deny } }
    };
    rules.iter().map(rule).collect()
}

#[test]
fn firewall_rules_control_access_to_published_ports() {
    let mut t = Topology::new();
    let mut plan = dual_stack_plan(&mut t);
    plan.ports = vec![port(Protocol::Tcp, 8080, &[(5, 80)]), port(Protocol::Tcp, 8081, &[(5, 80)])];
    plan.ports[1].backends.push("[fd00:1::5]:80".parse().unwrap());

    // The port is published on one host address. A host process listens on the same port of another address.
    plan.ports.push(PortPlan { host_ip: Some(HOST.into()), ..port(Protocol::Tcp, 8082, &[(5, 80)]) });
    let own = Ipv4Addr::new(192, 0, 2, 9);
    t.ip("host", &format!("addr add {own}/24 dev uplink0"));
    t.serve("host", own, 8082);

    let network = Network::new(key());
    let apply = |plan: &NodePlan| {
        let report = t.on_host(|| network.apply(plan).unwrap());
        assert!(report.failures.is_empty(), "{:?}", report.failures);
    };
    apply(&plan);
    t.serve("a", Ipv4Addr::new(10, 1, 0, 5), 80);
    t.serve("a", "fd00:1::5".parse::<IpAddr>().unwrap(), 80);

    // Returns whether an external client reaches 8080, 8081, and 8081 over IPv6. Also checks what must always work: the
    // host reaches 8081 at its address and at 127.0.0.1, containers reach each other, and the external client reaches
    // the host process.
    let reached = || {
        let responses = t.request_all([
            ("outside", "tcp", HOST.into(), 8080),
            ("outside", "tcp", HOST.into(), 8081),
            ("outside", "tcp", HOST6.into(), 8081),
            ("host", "tcp", HOST.into(), 8081),
            ("host", "tcp", Ipv4Addr::LOCALHOST.into(), 8081),
            ("b", "tcp", Ipv4Addr::new(10, 1, 0, 5).into(), 80),
            ("outside", "tcp", own.into(), 8082),
        ]);

        let [v4, other, v6, rest @ ..] = responses.map(|response| !response.ends_with("Error"));
        assert_eq!(rest, [true; 4]);
        [v4, other, v6]
    };
    assert_eq!(reached(), [true; 3], "open by default");

    // Check that a connection from the host works before any rule is added.
    let mut before = t.on_host(|| TcpStream::connect(SocketAddr::new(HOST.into(), 8080)).unwrap());
    let mut response = String::new();
    before.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("a "));

    for (rules, expected) in [
        (&["allow 192.0.2.0/24 8081"][..], [true, true, false]),
        (&["allow 192.0.2.0/24 8081", "allow 2001:db8::/64 8081"], [true; 3]),
        (&["allow 192.0.2.0/24 8081", "deny 192.0.2.2/32"], [false; 3]),
        (&["deny any", "allow 192.0.2.2/32 8080"], [true, false, false]),
        (&["deny 2001:db8::2/128"], [true, true, false]),
    ] {
        plan.firewall = firewall(rules);
        apply(&plan);
        assert_eq!(reached(), expected, "{rules:?}");
    }

    plan.firewall = firewall(&[]);
    apply(&plan);
    assert_eq!(reached(), [true; 3]);
}

#[test]
fn deny_rule_blocks_an_established_connection() {
    let mut t = Topology::new();
    let mut plan = crate::topology::plan(&mut t);
    let network = Network::new(key());
    t.on_host(|| network.apply(&plan).unwrap());
    const ECHO: &str = "import socket\ns = socket.socket(); s.bind(('10.1.0.5', 80)); s.listen(1); print('ready', flush=True)\n\
                        c, _ = s.accept()\nwhile d := c.recv(9): c.sendall(d)";
    t.spawn("a", ECHO, &[]);

    let outside = t.path("outside");
    let connect = || Ok(TcpStream::connect(SocketAddr::new(HOST.into(), 8081)).unwrap());
    let mut stream = net::netlink::netns::within(&outside, connect).unwrap();
    let mut echo = |timeout_secs| {
        stream.set_read_timeout(Some(Duration::from_secs(timeout_secs))).unwrap();
        stream.write_all(b"x").unwrap();
        stream.read_exact(&mut [0]).is_ok()
    };
    assert!(echo(30));

    plan.firewall = firewall(&["deny 192.0.2.2/32 8081"]);
    t.on_host(|| network.apply(&plan).unwrap());
    assert!(!echo(2), "{OUTSIDE} and {OUTSIDE6} must be blocked immediately");
    plan.firewall = firewall(&[]);
    t.on_host(|| network.apply(&plan).unwrap());
}

/// Host input rules, such as ufw's, also apply to published ports. The rules see the published port and the client's
/// address.
#[test]
fn host_firewall_denials_apply_to_published_ports() {
    let mut t = Topology::new();
    let mut plan = dual_stack_plan(&mut t);
    plan.ports = vec![
        port(Protocol::Tcp, 8080, &[(5, 80)]),
        port(Protocol::Tcp, 8081, &[(5, 80)]),
        port(Protocol::Udp, 8081, &[(5, 80)]),
    ];

    plan.ports[1].backends.push("[fd00:1::5]:80".parse().unwrap());
    let network = Network::new(key());
    t.on_host(|| network.apply(&plan).unwrap());
    t.serve("a", Ipv4Addr::new(10, 1, 0, 5), 80);
    t.serve("a", "fd00:1::5".parse::<IpAddr>().unwrap(), 80);

    let host = |script: &str| {
        t.sh("host", script);
        let report = t.on_host(|| network.repair_drift(&plan).unwrap());
        assert!(report.failures.is_empty(), "{script}: {report:?}");
        assert!(report.drift.is_empty(), "{script}: {report:?}");
    };

    // Probes TCP 8080, TCP 8081, UDP 8081, and TCP 8081 over IPv6. Each probe must either time out or reach the
    // container with the client's source address.
    let reached = || {
        let request = [
            ("tcp", IpAddr::from(HOST), 8080),
            ("tcp", HOST.into(), 8081),
            ("udp", HOST.into(), 8081),
            ("tcp", HOST6.into(), 8081),
        ];

        let responses = t.request_all(request.map(|(kind, to, port)| ("outside", kind, to, port)));
        responses.map(|response| {
            let own = [format!("a {OUTSIDE}"), format!("a {OUTSIDE6}")];
            assert!(own.contains(&response) || response == "TimeoutError", "{response}");
            response != "TimeoutError"
        })
    };
    assert_eq!(reached(), [true; 4]);

    host("echo 2 >/proc/sys/net/ipv4/conf/all/rp_filter # as Ubuntu's hosts have it");
    host("nft 'table inet ufw { chain input { type filter hook input priority 0; tcp dport 8081 drop; }; }'");
    assert_eq!(reached(), [true, false, true, false]);
    assert_eq!(t.request("host", "tcp", Ipv4Addr::LOCALHOST, 8081), "a 10.1.0.1", "the host must still reach the port");
    assert!(t.request("b", "tcp", HOST, 8081).starts_with("a "), "local containers must still reach the port");

    host("nft 'flush chain inet ufw input; add rule inet ufw input ip saddr 192.0.2.2 udp dport 8081 drop'");
    assert_eq!(reached(), [true, true, false, true]);
    // Deny by default, with one port allowed.
    host(
        "nft 'flush chain inet ufw input; add rule inet ufw input icmpv6 type nd-neighbor-solicit accept; \
          add rule inet ufw input icmpv6 type nd-neighbor-advert accept; add rule inet ufw input tcp dport 8081 accept; \
          add rule inet ufw input drop'",
    );
    assert_eq!(reached(), [false, true, false, true]);

    host("nft delete table inet ufw");
    assert_eq!(reached(), [true; 4]);
    // The host's forward rules apply too.
    host(
        "nft 'table inet admin { chain c { type filter hook forward priority 0; ip saddr 192.0.2.2 tcp dport 80 drop; }; }'",
    );
    assert_eq!(reached(), [false, false, true, true]);

    t.on_host(|| network.teardown_all().unwrap());
    let links = String::from_utf8(t.run("host", "ip", &["-o", "link"]).stdout).unwrap();
    assert_eq!(links.lines().count(), 2, "{links}");
}

/// The ruleset that firewalld creates, as dumped from the kernel.
const FIREWALLD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/topology/firewalld.nft");

/// A test host with a third-party firewall. Its methods report whether a container has outbound IPv4 and IPv6 access,
/// and which chains block that access.
struct FirewalledHost {
    t: Topology,
    plan: NodePlan,
    network: Network,
}

impl FirewalledHost {
    fn new() -> Self {
        let mut t = Topology::new();
        let plan = dual_stack_plan(&mut t);
        t.serve("outside", OUTSIDE, 99);
        t.serve("outside", OUTSIDE6, 99);
        let fixture = Self { t, plan, network: Network::new(key()) };
        fixture.t.on_host(|| fixture.network.apply(&fixture.plan).unwrap());
        fixture
    }

    fn sh(&self, script: &str) {
        self.t.sh("host", script);
    }

    fn blocking_chains(&self) -> Vec<String> {
        let report = self.t.on_host(|| self.network.repair_drift(&self.plan).unwrap());
        assert!(report.failures.is_empty(), "{:?}", report.failures);
        report.forward_policy.unwrap().blocking.into_iter().collect()
    }

    fn has_outbound_access(&self) -> [bool; 2] {
        [IpAddr::from(OUTSIDE), OUTSIDE6.into()].map(|to| self.t.request("a", "tcp", to, 99).starts_with("outside "))
    }
}

#[test]
fn container_traffic_passes_firewalld() {
    let fixture = FirewalledHost::new();
    fixture.sh(&format!("nft -f {FIREWALLD}"));
    assert_eq!(fixture.has_outbound_access(), [false; 2]);
    assert_eq!((fixture.blocking_chains(), fixture.has_outbound_access()), (vec![], [true; 2]));
    // firewalld's input rules apply to published ports.
    fixture.t.serve("a", Ipv4Addr::new(10, 1, 0, 5), 80);
    let request = || fixture.t.request("outside", "tcp", HOST, 8081);
    assert!(!request().starts_with("a "));
    fixture.sh("nft add rule inet firewalld filter_IN_public_allow tcp dport 8081 accept");
    assert_eq!(request(), format!("a {OUTSIDE}"));
    // firewalld recreates all of its rules on every reload.
    fixture.sh(&format!("nft delete table inet firewalld; nft -f {FIREWALLD}"));
    assert_eq!((fixture.blocking_chains(), fixture.has_outbound_access()), (vec![], [true; 2]));

    // A reload denies new connections on purpose.
    let reload = "chain filter_forward { type filter hook forward priority 9; policy drop; }";
    fixture.sh(&format!("nft 'table inet firewalld_policy_drop {{ {reload}; }}'"));
    assert_eq!(fixture.blocking_chains(), [""; 0]);
    fixture
        .sh("! nft list table inet firewalld_policy_drop | grep orca && nft delete table inet firewalld_policy_drop");

    // Since firewalld 2.1, only firewalld can modify its table. Orca must report the blocking chain, and notice when
    // the user applies the suggested fix.
    let owned = fixture.t.run_dir().join("owned.nft");
    fixture.sh(&format!(
        "nft delete table inet firewalld; sed 's/^table .*/&\\nflags owner;/' {FIREWALLD} > {}",
        owned.display()
    ));
    let mut owner =
        fixture.t.command("host", "nft").arg("-i").stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    let mut commands = owner.stdin.take().unwrap();
    writeln!(commands, "include \"{}\"", owned.display()).unwrap();
    fixture.sh("until nft list chain inet firewalld filter_FWD_public; do sleep 0.02; done");
    assert_eq!(
        (fixture.blocking_chains(), fixture.has_outbound_access()),
        (vec!["firewalld filter_FORWARD".to_owned()], [false; 2])
    );
    let devices = key().device_prefix();
    writeln!(commands, "insert rule inet firewalld filter_FORWARD_ZONES iifname \"{devices}*\" accept").unwrap();
    fixture
        .sh(&format!("until nft list chain inet firewalld filter_FORWARD_ZONES | grep {devices}; do sleep 0.02; done"));
    assert_eq!((fixture.blocking_chains(), fixture.has_outbound_access()), (vec![], [true; 2]));
    owner.kill().unwrap();
    owner.wait().unwrap();
}

/// The ruleset that ufw creates, as dumped from the kernel.
const UFW: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/topology/ufw.rules");

#[test]
fn ufw_rules_apply_to_published_ports() {
    let devices = key().device_prefix();
    for program in ["iptables-nft", "iptables-legacy"] {
        let fixture = FirewalledHost::new();
        fixture.t.serve("a", Ipv4Addr::new(10, 1, 0, 5), 80);
        let request = || [8080, 8081].map(|port| fixture.t.request("outside", "tcp", HOST, port));

        // Equivalent to `ufw default reject incoming`.
        fixture.sh(&format!("{program}-restore {UFW}; {program} -A ufw-reject-input -j REJECT"));
        if program == "iptables-legacy" {
            assert_eq!(fixture.blocking_chains(), ["iptables-legacy FORWARD"]);
            fixture.sh(&format!("for way in i o; do {program} -A FORWARD -$way {devices}+ -j ACCEPT; done"));
        }

        assert_eq!((fixture.blocking_chains(), fixture.has_outbound_access()), (vec![], [true; 2]), "{program}");
        assert_eq!(request(), ["ConnectionRefusedError".to_owned(), format!("a {OUTSIDE}")], "{program}");
        // `ufw reject from 192.0.2.2`
        fixture.sh(&format!("{program} -I ufw-user-input -s {OUTSIDE} -j REJECT"));
        assert_eq!(request(), ["ConnectionRefusedError"; 2], "{program}");

        // `ufw default reject routed`
        fixture.sh(&format!("{program} -A ufw-reject-forward -j REJECT"));
        assert!(!fixture.has_outbound_access()[0]);
        if program == "iptables-legacy" {
            assert_eq!(fixture.blocking_chains(), ["iptables-legacy ufw-reject-forward"]);
            let first = format!("{program} -I ufw-reject-forward");
            fixture.sh(&format!("for way in i o; do {first} -$way {devices}+ -j ACCEPT; done"));
        }
        assert_eq!((fixture.blocking_chains(), fixture.has_outbound_access()), (vec![], [true; 2]), "{program}");
    }
}

/// Oracle Cloud's images end the chain like this.
#[test]
fn final_rejection_counts_as_a_default_policy() {
    let fixture = FirewalledHost::new();
    fixture.sh("iptables-nft -A FORWARD -p udp -j REJECT; iptables-nft -A FORWARD -m comment --comment rest -j REJECT");
    assert_eq!((fixture.blocking_chains(), fixture.has_outbound_access()), (vec![], [true; 2]));
    assert_eq!(fixture.t.request("a", "udp", OUTSIDE, 99), "ConnectionRefusedError");
}

#[test]
fn iptables_legacy_drop_policies_are_detected() {
    let fixture = FirewalledHost::new();
    fixture.sh("iptables-legacy -P FORWARD DROP; ip6tables-legacy -P FORWARD ACCEPT");
    assert_eq!(
        (fixture.blocking_chains(), fixture.has_outbound_access()),
        (vec!["iptables-legacy FORWARD".to_owned()], [false, true])
    );

    let devices = key().device_prefix();
    fixture.sh(&format!("for way in i o; do iptables-legacy -A FORWARD -$way {devices}+ -j ACCEPT; done"));
    assert_eq!((fixture.blocking_chains(), fixture.has_outbound_access()), (vec![], [true; 2]));
    fixture.sh("ip6tables-legacy -P FORWARD DROP");
    assert_eq!(
        (fixture.blocking_chains(), fixture.has_outbound_access()),
        (vec!["ip6tables-legacy FORWARD".to_owned()], [true, false])
    );
}
