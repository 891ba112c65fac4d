//! Tests access control for published ports, by Orca's firewall rules and by the host firewall.
#![allow(clippy::unwrap_used)]

mod topology;

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::process::Stdio;
use std::time::Duration;

use model::{Access, Clients, Firewall, FirewallRule, Protocol};
use net::Network;
use net::plan::{NodePlan, PortPlan};
use topology::{HOST, HOST6, OUTSIDE, OUTSIDE6, Topology, dual_plan, key, port};

/// Parses rules such as `allow 192.0.2.0/24 8080`.
fn firewall(rules: &[&str]) -> Firewall {
    let rule = |text: &&str| {
        let words: Vec<&str> = text.split(' ').collect();
        let port = words.get(2).map(|port| (Protocol::Tcp, port.parse().unwrap()));
        let clients = Clients { source: words[1].parse().ok(), port, node: None };
        FirewallRule { clients, access: if words[0] == "allow" { Access::Allow } else { Access::Deny } }
    };
    rules.iter().map(rule).collect()
}

#[test]
fn published_ports_are_open_to_whom_the_rules_say() {
    let mut t = Topology::new();
    let mut plan = dual_plan(&mut t);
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
        let answers = t.ask_all([
            ("outside", "tcp", HOST.into(), 8080),
            ("outside", "tcp", HOST.into(), 8081),
            ("outside", "tcp", HOST6.into(), 8081),
            ("host", "tcp", HOST.into(), 8081),
            ("host", "tcp", Ipv4Addr::LOCALHOST.into(), 8081),
            ("b", "tcp", Ipv4Addr::new(10, 1, 0, 5).into(), 80),
            ("outside", "tcp", own.into(), 8082),
        ]);
        let [four, other, six, rest @ ..] = answers.map(|answer| !answer.ends_with("Error"));
        assert_eq!(rest, [true; 4]);
        [four, other, six]
    };
    assert_eq!(reached(), [true; 3], "open by default");
    // Check that a connection from the host works before any rule is added.
    let mut before = t.on_host(|| TcpStream::connect(SocketAddr::new(HOST.into(), 8080)).unwrap());
    let mut answer = String::new();
    before.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("a "));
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
fn an_established_connection_ends_with_its_permission() {
    let mut t = Topology::new();
    let mut plan = topology::plan(&mut t);
    let network = Network::new(key());
    t.on_host(|| network.apply(&plan).unwrap());
    const ECHO: &str = "import socket\ns = socket.socket(); s.bind(('10.1.0.5', 80)); s.listen(1); print('ready', flush=True)\n\
                        c, _ = s.accept()\nwhile d := c.recv(9): c.sendall(d)";
    t.spawn("a", ECHO, &[]);
    let outside = t.path("outside");
    let connect = || Ok(TcpStream::connect(SocketAddr::new(HOST.into(), 8081)).unwrap());
    let mut stream = net::netlink::netns::within(&outside, connect).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(2))).unwrap();
    let mut talk = || {
        stream.write_all(b"x").unwrap();
        stream.read_exact(&mut [0]).is_ok()
    };
    assert!(talk());
    plan.firewall = firewall(&["deny 192.0.2.2/32 8081"]);
    t.on_host(|| network.apply(&plan).unwrap());
    assert!(!talk(), "{OUTSIDE} and {OUTSIDE6} must be blocked immediately");
    plan.firewall = firewall(&[]);
    t.on_host(|| network.apply(&plan).unwrap());
}

/// Host input rules, such as ufw's, also apply to published ports. They see the published port and the client's
/// address.
#[test]
fn what_the_host_denies_is_denied_at_published_ports() {
    let mut t = Topology::new();
    let mut plan = dual_plan(&mut t);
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
        let report = t.on_host(|| network.audit(&plan).unwrap());
        assert!(report.failures.is_empty() && report.drift.is_empty(), "{script}: {report:?}");
    };
    // Probes TCP 8080, TCP 8081, UDP 8081, and TCP 8081 over IPv6. Each must either see the client's address or time
    // out.
    let reached = || {
        let asked = [
            ("tcp", IpAddr::from(HOST), 8080),
            ("tcp", HOST.into(), 8081),
            ("udp", HOST.into(), 8081),
            ("tcp", HOST6.into(), 8081),
        ];
        let answers = t.ask_all(asked.map(|(kind, to, port)| ("outside", kind, to, port)));
        answers.map(|answer| {
            let own = [format!("a {OUTSIDE}"), format!("a {OUTSIDE6}")];
            assert!(own.contains(&answer) || answer == "TimeoutError", "{answer}");
            answer != "TimeoutError"
        })
    };
    assert_eq!(reached(), [true; 4]);
    host("echo 2 >/proc/sys/net/ipv4/conf/all/rp_filter # as Ubuntu's hosts have it");
    host("nft 'table inet ufw { chain input { type filter hook input priority 0; tcp dport 8081 drop; }; }'");
    assert_eq!(reached(), [true, false, true, false]);
    assert_eq!(t.ask("host", "tcp", Ipv4Addr::LOCALHOST, 8081), "a 10.1.0.1", "the host must still reach the port");
    assert!(t.ask("b", "tcp", HOST, 8081).starts_with("a "), "local containers must still reach the port");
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

/// A test host with a third-party firewall. Reports whether a container has outbound IPv4 and IPv6 access, and which
/// chains block it.
struct Beside {
    t: Topology,
    plan: NodePlan,
    network: Network,
}

impl Beside {
    fn new() -> Self {
        let mut t = Topology::new();
        let plan = dual_plan(&mut t);
        t.serve("outside", OUTSIDE, 99);
        t.serve("outside", OUTSIDE6, 99);
        let beside = Self { t, plan, network: Network::new(key()) };
        beside.t.on_host(|| beside.network.apply(&beside.plan).unwrap());
        beside
    }

    fn host(&self, script: &str) {
        self.t.sh("host", script);
    }

    fn closed(&self) -> Vec<String> {
        let report = self.t.on_host(|| self.network.audit(&self.plan).unwrap());
        assert!(report.failures.is_empty(), "{:?}", report.failures);
        report.passage.unwrap().closed.into_iter().collect()
    }

    fn gets_out(&self) -> [bool; 2] {
        [IpAddr::from(OUTSIDE), OUTSIDE6.into()].map(|to| self.t.ask("a", "tcp", to, 99).starts_with("outside "))
    }
}

#[test]
fn firewalld_lets_containers_through() {
    let beside = Beside::new();
    beside.host(&format!("nft -f {FIREWALLD}"));
    assert_eq!(beside.gets_out(), [false; 2]);
    assert_eq!((beside.closed(), beside.gets_out()), (vec![], [true; 2]));
    // firewalld's input rules apply to published ports.
    beside.t.serve("a", Ipv4Addr::new(10, 1, 0, 5), 80);
    let asked = || beside.t.ask("outside", "tcp", HOST, 8081);
    assert!(!asked().starts_with("a "));
    beside.host("nft add rule inet firewalld filter_IN_public_allow tcp dport 8081 accept");
    assert_eq!(asked(), format!("a {OUTSIDE}"));
    // firewalld recreates all of its rules on every reload.
    beside.host(&format!("nft delete table inet firewalld; nft -f {FIREWALLD}"));
    assert_eq!((beside.closed(), beside.gets_out()), (vec![], [true; 2]));

    // Since firewalld 2.1, other programs cannot modify its table. Orca must detect when the user applies the suggested
    // fix.
    let owned = beside.t.run_dir().join("owned.nft");
    beside.host(&format!(
        "nft delete table inet firewalld; sed 's/^table .*/&\\nflags owner;/' {FIREWALLD} > {}",
        owned.display()
    ));
    let mut owner =
        beside.t.command("host", "nft").arg("-i").stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    let mut commands = owner.stdin.take().unwrap();
    writeln!(commands, "include \"{}\"", owned.display()).unwrap();
    beside.host("until nft list chain inet firewalld filter_FWD_public; do sleep 0.02; done");
    assert_eq!((beside.closed(), beside.gets_out()), (vec!["firewalld filter_FORWARD".to_owned()], [false; 2]));
    let devices = key().device_prefix();
    writeln!(commands, "insert rule inet firewalld filter_FORWARD_ZONES iifname \"{devices}*\" accept").unwrap();
    beside.host(&format!(
        "until nft list chain inet firewalld filter_FORWARD_ZONES | grep {devices}; do sleep 0.02; done"
    ));
    assert_eq!((beside.closed(), beside.gets_out()), (vec![], [true; 2]));
    owner.kill().unwrap();
    owner.wait().unwrap();
}

/// The ruleset that ufw creates, as dumped from the kernel.
const UFW: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/topology/ufw.rules");

#[test]
fn ufw_decides_about_published_ports() {
    let devices = key().device_prefix();
    for program in ["iptables-nft", "iptables-legacy"] {
        let beside = Beside::new();
        beside.t.serve("a", Ipv4Addr::new(10, 1, 0, 5), 80);
        let asked = || [8080, 8081].map(|port| beside.t.ask("outside", "tcp", HOST, port));
        // Equivalent to `ufw default reject incoming`.
        beside.host(&format!("{program}-restore {UFW}; {program} -A ufw-reject-input -j REJECT"));
        if program == "iptables-legacy" {
            assert_eq!(beside.closed(), ["iptables-legacy FORWARD"]);
            beside.host(&format!("for way in i o; do {program} -A FORWARD -$way {devices}+ -j ACCEPT; done"));
        }
        assert_eq!((beside.closed(), beside.gets_out()), (vec![], [true; 2]), "{program}");
        assert_eq!(asked(), ["ConnectionRefusedError".to_owned(), format!("a {OUTSIDE}")], "{program}");
        // `ufw reject from 192.0.2.2`
        beside.host(&format!("{program} -I ufw-user-input -s {OUTSIDE} -j REJECT"));
        assert_eq!(asked(), ["ConnectionRefusedError"; 2], "{program}");
        // `ufw default reject routed`
        beside.host(&format!("{program} -A ufw-reject-forward -j REJECT"));
        assert!(!beside.gets_out()[0]);
        if program == "iptables-legacy" {
            assert_eq!(beside.closed(), ["iptables-legacy ufw-reject-forward"]);
            let first = format!("{program} -I ufw-reject-forward");
            beside.host(&format!("for way in i o; do {first} -$way {devices}+ -j ACCEPT; done"));
        }
        assert_eq!((beside.closed(), beside.gets_out()), (vec![], [true; 2]), "{program}");
    }
}

#[test]
fn policies_of_iptables_legacy_are_seen() {
    let beside = Beside::new();
    beside.host("iptables-legacy -P FORWARD DROP; ip6tables-legacy -P FORWARD ACCEPT");
    assert_eq!((beside.closed(), beside.gets_out()), (vec!["iptables-legacy FORWARD".to_owned()], [false, true]));
    let devices = key().device_prefix();
    beside.host(&format!("for way in i o; do iptables-legacy -A FORWARD -$way {devices}+ -j ACCEPT; done"));
    assert_eq!((beside.closed(), beside.gets_out()), (vec![], [true; 2]));
    beside.host("ip6tables-legacy -P FORWARD DROP");
    assert_eq!((beside.closed(), beside.gets_out()), (vec!["ip6tables-legacy FORWARD".to_owned()], [true, false]));
}
