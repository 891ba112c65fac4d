//! Tests netd: per-container DNS, port reservation, surviving the daemon, and handover to a successor.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::Stdio;
use std::time::{Duration, Instant};

use model::{NetworkId, Protocol};
use net::Network;
use net::netd::{Client, Tables};
use net::plan::PortPlan;
use net::resolve::{self, DnsClient, Zone};
use testkit::Wait;

use crate::topology::{HOST, HOST6, OUTSIDE, Topology, container, dual_stack_plan, key, plan, port};

const WAIT: Wait = Wait::every_millis(10).for_secs(10);

const RUN_DIR: &str = "ORCA_TEST_NETD_RUN_DIR";
const TAKEOVER: &str = "ORCA_TEST_NETD_TAKEOVER";

/// The test that calls [`become_netd_if_child`].
const ENTRY_TEST: &str = "netd::netd_outlives_its_daemon_and_hands_over_to_its_successor";

/// Runs netd and exits if this binary was re-executed with the command from [`netd`].
fn become_netd_if_child() {
    let Some(run_dir) = std::env::var_os(RUN_DIR) else { return };
    let mut arguments = vec!["--run-dir".into(), run_dir];
    arguments.extend(std::env::var_os(TAKEOVER).map(|_| "--takeover".into()));
    let _ = net::netd::main(arguments);
    std::process::exit(0);
}

/// Returns the command that runs netd in the test host's namespace.
fn netd(t: &Topology) -> std::process::Command {
    let program = std::env::current_exe().unwrap();
    let mut command = t.command("host", program.to_str().unwrap());
    command.args(["--exact", ENTRY_TEST, "--nocapture"]).env(RUN_DIR, t.run_dir());
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work)
}

async fn start(t: &Topology) -> Client {
    Client::connect_or_spawn(t.run_dir(), netd(t).into()).await.unwrap()
}

/// Shuts netd down when the test ends, even on a panic.
struct NetdGuard<'a>(&'a Topology);

impl Drop for NetdGuard<'_> {
    fn drop(&mut self) {
        let shutdown = async {
            if let Ok(client) = Client::connect(self.0.run_dir()).await {
                let _ = client.shutdown().await;
            }
        };
        block_on(shutdown);
    }
}

/// Returns DNS tables in which a and b are on network 1, c is on network 2, and b and d are on the internal network 3.
fn tables(t: &Topology) -> Tables {
    let zone = |n: u8, names: &[(&str, u8)]| {
        let mut zone = Zone::new(format!("net{n}"));
        for &(name, c) in names {
            zone.add(name, Ipv4Addr::new(10, n, 0, c).into());
        }
        (NetworkId::from_random(n.into()), zone)
    };

    let dns_client = |name: &str, c: u8, networks: &[u8], has_egress| {
        let networks = networks.iter().map(|&n| NetworkId::from_random(n.into())).collect();
        let servers = vec![SocketAddr::from((OUTSIDE, 5300))];
        (container(c), DnsClient { netns: t.path(name), networks, has_egress, servers, ..DnsClient::default() })
    };

    let many: Vec<(&str, u8)> = (10..90).map(|c| ("many", c)).collect();
    let mut dns = resolve::Tables {
        zones: [zone(1, &[("web", 2), ("a", 5)]), zone(2, &[("web", 9)]), zone(3, &many)].into(),
        clients: [
            dns_client("a", 5, &[1], true),
            dns_client("b", 6, &[1, 3], true),
            dns_client("c", 7, &[2], true),
            dns_client("d", 8, &[3], false),
        ]
        .into(),
    };

    if let Some(zone) = dns.zones.get_mut(&NetworkId::from_random(1)) {
        zone.set_reverse(Ipv4Addr::new(10, 1, 0, 2).into(), "web.net1");
        zone.set_reverse(Ipv4Addr::new(10, 1, 0, 5).into(), "a.net1");
        zone.add_port("web", "http", Protocol::Tcp, 8080);
    }
    Tables { dns, ..Tables::default() }
}

fn dig(t: &Topology, from: &str, arguments: &str) -> Vec<String> {
    let mut all = vec!["+short", "+tries=1", "+time=3"];
    if !arguments.contains('@') {
        all.push("@127.0.0.11");
    }
    all.extend(arguments.split_whitespace());
    let output = String::from_utf8(t.run(from, "dig", &all).stdout).unwrap();
    let mut lines: Vec<String> = output.lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

fn status(t: &Topology, from: &str, arguments: &str) -> String {
    let mut all = vec!["@127.0.0.11", "+tries=1", "+time=3"];
    all.extend(arguments.split_whitespace());
    let output = String::from_utf8(t.run(from, "dig", &all).stdout).unwrap();
    let status = output.split("status: ").nth(1).and_then(|rest| rest.split(',').next());
    status.unwrap_or("no response").to_owned()
}

/// An upstream UDP DNS server that answers every query with 198.51.100.1.
///
/// Before each real response it sends forged ones, which are truncated, have the wrong ID or question, or are flagged
/// as queries.
const UPSTREAM: &str = r#"
import random, socket
r = random.Random(1)
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); s.bind(('192.0.2.2', 5300)); print('ready', flush=True)
while True:
    q, peer = s.recvfrom(512)
    end = q.index(b'\0', 12) + 5
    answer = q[:2] + b'\x81\x80\0\1\0\1\0\0\0\0' + q[12:end] + b'\xc0\x0c\0\1\0\1\0\0\0\x05\0\x04'
    for flaw in range(60):
        forged = bytearray(answer + bytes([203, 0, 113, 66]))
        if flaw % 4 == 0: forged[r.randrange(2)] ^= r.randrange(1, 256)
        elif flaw % 4 == 1: forged[r.randrange(12, end)] ^= 3
        elif flaw % 4 == 2: forged[2] ^= 0x80
        else: del forged[r.randrange(end):]
        s.sendto(forged, peer)
    s.sendto(answer + bytes([198, 51, 100, 1]), peer)
"#;

#[test]
fn dns_responses_depend_on_the_client() {
    let mut t = Topology::new();
    let plan = plan(&mut t);
    t.on_host(|| Network::new(key()).apply(&plan).unwrap());
    let mut upstream = t.command("outside", "python3").args(["-c", UPSTREAM]).stdout(Stdio::piped()).spawn().unwrap();
    std::io::Read::read_exact(upstream.stdout.as_mut().unwrap(), &mut [0; 5]).unwrap();
    let _ended = NetdGuard(&t);
    let report = block_on(async { start(&t).await.set_tables(&tables(&t)).await.unwrap() });
    assert_eq!(report, net::netd::Report::default());

    for transport in ["+notcp", "+tcp"] {
        assert_eq!(dig(&t, "a", &format!("{transport} WEB")), ["10.1.0.2"]);
        assert_eq!(dig(&t, "c", &format!("{transport} web")), ["10.2.0.9"]);
        assert_eq!(dig(&t, "d", &format!("{transport} many")).len(), 80, "large responses must fall back to TCP");
    }
    assert_eq!(dig(&t, "a", "-x 10.1.0.5"), ["a.net1."]);
    for name in ["_http._tcp.web", "_8080._tcp.WEB.net1"] {
        assert_eq!(dig(&t, "a", &format!("{name} SRV")), ["0 0 8080 web.net1."]);
    }
    assert_eq!(status(&t, "a", "+edns=1 +noednsneg web"), "BADVERS");
    assert_eq!(status(&t, "a", "+noedns web"), "NOERROR");
    assert_eq!(status(&t, "a", "web AAAA"), "NOERROR");
    assert_eq!(dig(&t, "a", "web AAAA"), [""; 0]);
    assert_eq!(
        dig(&t, "a", "elsewhere.example"),
        ["198.51.100.1"],
        "the query must be forwarded and forged responses ignored"
    );
    assert_eq!(
        status(&t, "d", "elsewhere.example"),
        "SERVFAIL",
        "queries from internal networks must not reach outside servers"
    );
    upstream.kill().unwrap();
    upstream.wait().unwrap();
    assert_eq!(status(&t, "a", "+time=8 elsewhere.example"), "SERVFAIL");
}

/// A DNS server in a container that forwards every query to 127.0.0.11, like a forwarder with the usual Docker
/// configuration.
///
/// A query for `count.example` returns an address whose last octet is the number of queries forwarded so far.
const LOOPING_FORWARDER: &str = r#"
import socket
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); s.bind(('10.1.0.5', 5300)); print('ready', flush=True)
count = 0
while True:
    q, peer = s.recvfrom(512)
    if b'count' in q:
        end = q.index(b'\x00', 12) + 5
        s.sendto(q[:2] + b'\x81\x80\x00\x01\x00\x01\x00\x00\x00\x00' + q[12:end] + b'\xc0\x0c\x00\x01\x00\x01\x00\x00\x00\x05\x00\x04' + bytes([198, 51, 100, count]), peer)
    elif peer[0] != '127.0.0.11':
        count += 1; s.sendto(q, ('127.0.0.11', 53))
"#;

#[test]
fn dns_forwarding_loop_is_broken() {
    let mut t = Topology::new();
    let plan = plan(&mut t);
    t.on_host(|| Network::new(key()).apply(&plan).unwrap());
    let _ended = NetdGuard(&t);
    t.spawn("a", LOOPING_FORWARDER, &[]);
    t.spawn("outside", UPSTREAM, &[]);

    let mut tables = tables(&t);
    if let Some(dns_client) = tables.dns.clients.get_mut(&container(5)) {
        dns_client.servers.insert(0, SocketAddr::from(([10, 1, 0, 5], 5300)));
    }

    block_on(async { start(&t).await.set_tables(&tables).await.unwrap() });
    assert_eq!(dig(&t, "a", "+time=8 circle.example"), ["198.51.100.1"], "the next upstream server must answer");
    assert_eq!(dig(&t, "a", "count.example"), ["198.51.100.1"], "the looping server must be queried only once");
}

/// A container's own DNS server. It binds port 53 on all addresses and answers every UDP query with 203.0.113.9.
const OWN_SERVER: &str = r#"
import socket
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); s.bind(('0.0.0.0', 53))
t = socket.socket(); t.bind(('0.0.0.0', 53)); t.listen(8); print('ready', flush=True)
while True:
    q, peer = s.recvfrom(512)
    end = q.index(b'\0', 12) + 5
    s.sendto(q[:2] + b'\x81\x80\0\1\0\1\0\0\0\0' + q[12:end] + b'\xc0\x0c\0\1\0\1\0\0\0\x05\0\x04' + bytes([203, 0, 113, 9]), peer)
"#;

#[test]
fn container_can_run_its_own_dns_server() {
    let mut t = Topology::new();
    let plan = plan(&mut t);
    t.on_host(|| Network::new(key()).apply(&plan).unwrap());
    let _ended = NetdGuard(&t);

    // Both start orders must work: the container's server first, and netd first.
    let own = t.spawn("a", OWN_SERVER, &[]);
    let tables = tables(&t);
    block_on(async { start(&t).await.set_tables(&tables).await.unwrap() });
    let check = |t: &Topology| {
        for transport in ["+notcp", "+tcp"] {
            assert_eq!(dig(t, "a", &format!("{transport} web")), ["10.1.0.2"]);
        }
        assert_eq!(dig(t, "b", "@10.1.0.5 whatever"), ["203.0.113.9"], "query from another container");
        assert_eq!(dig(t, "a", "@10.1.0.5 whatever"), ["203.0.113.9"], "query from the same container");
    };

    check(&t);
    t.kill(own);
    t.spawn("a", OWN_SERVER, &[]);
    check(&t);

    // After netd is killed, its successor listens on different ports.
    let pid = block_on(async { Client::connect(t.run_dir()).await.unwrap().pid() });
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid as i32), nix::sys::signal::Signal::SIGKILL).unwrap();
    block_on(async { while Client::connect(t.run_dir()).await.is_ok() {} });
    block_on(async { start(&t).await.set_tables(&tables).await.unwrap() });
    check(&t);

    // Connection tracking in the container sees a query and its response as one connection.
    let stateful = "table ip t { chain i { type filter hook input priority 0; policy drop; ct state established accept; ct state new accept; }; \
                    chain o { type filter hook output priority 0; policy drop; ct state new,established accept; }; }";
    assert!(t.run("a", "nft", &[stateful]).status.success());
    check(&t);
}

#[test]
fn ports_are_reserved_and_conflict_error_names_port_and_process() {
    let mut t = Topology::new();
    let mut plan = plan(&mut t);
    t.serve("host", HOST, 8081);
    plan.ports.push(port(Protocol::Udp, 9000, &[]));
    let _ended = NetdGuard(&t);
    let tables = Tables::new(resolve::Tables::default(), &plan);
    let report = block_on(async { start(&t).await.set_tables(&tables).await.unwrap() });
    let [failure] = report.ports.as_slice() else { panic!("{report:?}") };
    assert_eq!(failure.reservation.port, 8081);
    assert!(failure.message.contains("8081/tcp"), "{}", failure.message);
    assert!(failure.message.contains("python3 (pid "), "{}", failure.message);

    let taken = |port: u16| t.on_host(|| std::net::TcpListener::bind((HOST, port)).is_err());
    assert!(taken(8080));
    assert!(t.on_host(|| std::net::UdpSocket::bind((HOST, 9000)).is_err()));
    block_on(async { start(&t).await.set_tables(&Tables::default()).await.unwrap() });
    assert!(!taken(8080), "the port must be released when it is removed from the tables");
}

const ECHO: &str = r#"
import socket, threading
s = socket.socket(); s.bind(('0.0.0.0', 81)); s.listen(8); print('ready', flush=True)
def echo(c):
    while data := c.recv(100): c.sendall(data)
while True: threading.Thread(target=echo, args=(s.accept()[0],), daemon=True).start()
"#;

fn assert_echo(stream: &mut std::net::TcpStream) {
    use std::io::{Read, Write};
    let mut response = [0; 5];
    stream.write_all(b"hello").unwrap();
    stream.read_exact(&mut response).unwrap();
    assert_eq!(&response, b"hello");
}

fn is_running(pid: u32) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

#[test]
fn netd_proxies_ports_that_nftables_cannot_forward() {
    let mut t = Topology::new();
    let mut plan = dual_stack_plan(&mut t);
    // 8082 forwards to f, which is IPv4-only. 8083 is published only on ::1. 8084 has no backend.
    let v4 = SocketAddr::from(([10, 2, 0, 10], 80));
    let v6 = SocketAddr::new("fd00:4::9".parse().unwrap(), 80);
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        plan.ports.push(PortPlan { backends: vec![v4], ..port(protocol, 8082, &[]) });
    }

    plan.ports.push(PortPlan {
        host_ip: Some("::1".parse().unwrap()),
        backends: vec![v6],
        ..port(Protocol::Tcp, 8083, &[])
    });

    plan.ports.push(port(Protocol::Tcp, 8084, &[]));
    let echo = SocketAddr::from(([10, 2, 0, 10], 81));
    plan.ports.push(PortPlan { backends: vec![echo], ..port(Protocol::Tcp, 8085, &[]) });
    t.on_host(|| Network::new(key()).apply(&plan).unwrap());
    t.serve("f", Ipv4Addr::UNSPECIFIED, 80);
    t.serve("e", v6.ip(), 80);
    t.spawn("f", ECHO, &[]);

    let _ended = NetdGuard(&t);
    let tables = Tables::new(resolve::Tables::default(), &plan);
    let report = block_on(async { start(&t).await.set_tables(&tables).await.unwrap() });
    assert_eq!(report, net::netd::Report::default());

    let local = std::net::Ipv6Addr::LOCALHOST;
    // A client accepts replies only from the address that it sent to, even if the host would prefer another source
    // address.
    let other = "2001:db8::3".parse::<std::net::Ipv6Addr>().unwrap();
    t.add_address("host", "uplink0", &format!("{other}/64"));

    let check = || {
        for (from, to) in [("host", local), ("outside", HOST6), ("outside", other)] {
            for kind in ["tcp", "udp"] {
                assert_eq!(t.request(from, kind, to, 8082), "f 10.2.0.1", "{kind} from {from} to {to}");
            }
        }

        assert_eq!(t.request("host", "tcp", local, 8083), "e fd00:4::1");
        assert_eq!(t.request("outside", "tcp", HOST6, 8083), "ConnectionRefusedError", "published only on ::1");
        assert_eq!(
            t.request("host", "tcp", Ipv4Addr::LOCALHOST, 8083),
            "ConnectionRefusedError",
            "published only on ::1"
        );
        assert_eq!(t.request("host", "tcp", local, 8084), "ConnectionRefusedError");
    };

    check();
    // The new netd takes over the listening sockets, and the old netd does not close them. Connections that the old
    // netd is already proxying keep working.
    let connect = || t.on_host(|| std::net::TcpStream::connect((local, 8085)).unwrap());
    let mut connections = [connect(), connect()];
    connections.iter_mut().for_each(assert_echo);

    let serving = || block_on(async { Client::connect(t.run_dir()).await.map(|client| client.pid()).ok() });
    let first = serving().unwrap();
    let mut successor = netd(&t).env(TAKEOVER, "1").spawn().unwrap();
    WAIT.until("the successor is serving", || serving() == Some(successor.id()));
    connections.iter_mut().for_each(assert_echo);
    check();
    assert!(is_running(first), "the predecessor must keep running while it has connections");

    // A port without backends stays reserved and refuses connections.
    let mut idle = tables;
    idle.proxied_tcp_ports.clear();
    idle.proxied_udp_ports.clear();
    block_on(async { Client::connect(t.run_dir()).await.unwrap().set_tables(&idle).await.unwrap() });
    assert_eq!(t.request("host", "tcp", local, 8082), "ConnectionRefusedError");
    assert!(t.on_host(|| std::net::TcpListener::bind((local, 8082)).is_err()), "still reserved");

    let [closed, mut last] = connections;
    drop(closed);
    assert_echo(&mut last);
    block_on(async { Client::connect(t.run_dir()).await.unwrap().shutdown().await.unwrap() });
    successor.wait().unwrap();
    WAIT.until("the predecessor exits after its successor", || !is_running(first));
}

#[test]
fn netd_outlives_its_daemon_and_hands_over_to_its_successor() {
    become_netd_if_child();
    let mut t = Topology::new();
    let plan = plan(&mut t);
    t.on_host(|| Network::new(key()).apply(&plan).unwrap());
    let _ended = NetdGuard(&t);
    let tables = Tables { ports: Tables::new(resolve::Tables::default(), &plan).ports, ..tables(&t) };
    // The client stands in for the daemon, and disconnects at the end of this block.
    let first = block_on(async {
        let mut client = start(&t).await;
        client.set_tables(&tables).await.unwrap();
        client.pid()
    });
    assert_eq!(dig(&t, "a", "web"), ["10.1.0.2"]);
    let session = std::fs::read_to_string(format!("/proc/{first}/stat")).unwrap();
    let session: u32 = session.rsplit(')').next().unwrap().split_whitespace().nth(3).unwrap().parse().unwrap();
    assert_eq!(session, first, "netd must lead its own session");

    let mut successor = netd(&t).env(TAKEOVER, "1").spawn().unwrap();
    let deadline = Instant::now() + Duration::from_secs(10);
    let second = loop {
        assert!(Instant::now() < deadline, "the successor did not take over in time");
        assert_eq!(dig(&t, "a", "web"), ["10.1.0.2"], "no query may be lost during the handover");
        let pid = block_on(async { Client::connect(t.run_dir()).await.map(|client| client.pid()) });
        if let Some(pid) = pid.ok().filter(|pid| *pid != first) {
            break pid;
        }
    };
    assert_eq!(second, successor.id());
    WAIT.until("the predecessor exits", || !is_running(first));
    assert_eq!(dig(&t, "a", "+tcp web"), ["10.1.0.2"]);
    assert!(t.on_host(|| std::net::TcpListener::bind((HOST, 8080)).is_err()), "still reserved");
    block_on(async { Client::connect(t.run_dir()).await.unwrap().shutdown().await.unwrap() });
    successor.wait().unwrap();
    assert!(t.on_host(|| std::net::TcpListener::bind((HOST, 8080)).is_ok()));
}

#[test]
fn incremental_update_adds_dns_records_and_clients() {
    let mut t = Topology::new();
    plan(&mut t);
    let _ended = NetdGuard(&t);
    let mut tables = tables(&t);
    let dns_client = tables.dns.clients.remove(&container(5)).unwrap();
    let (id, known) = tables.dns.zones.get_key_value(&dns_client.networks[0]).unwrap();
    let mut zone = resolve::Zone::new(known.network.clone());
    zone.add("web", [10, 1, 0, 5].into());

    let more = resolve::Tables { zones: [(*id, zone)].into(), clients: [(container(5), dns_client)].into() };
    block_on(async {
        let mut client = start(&t).await;
        client.set_tables(&tables).await.unwrap();
        assert_eq!(client.add(Tables { dns: more, ..Tables::default() }).await.unwrap(), net::netd::Report::default());
    });

    let mut found = dig(&t, "a", "web");
    found.sort();
    assert_eq!(found, ["10.1.0.2", "10.1.0.5"]);
    assert_eq!(dig(&t, "c", "web"), ["10.2.0.9"]);
}

#[test]
fn incremental_update_reserves_and_proxies_more_ports() {
    let mut t = Topology::new();
    let mut plan = plan(&mut t);
    t.on_host(|| Network::new(key()).apply(&plan).unwrap());
    t.serve("a", Ipv4Addr::UNSPECIFIED, 80);
    let _ended = NetdGuard(&t);
    let mut at = |number| {
        plan.ports = [Protocol::Tcp, Protocol::Udp].map(|protocol| port(protocol, number, &[(5, 80)])).into();
        Tables::new(resolve::Tables::default(), &plan)
    };
    let bind = |number: u16| t.on_host(|| std::net::TcpListener::bind((HOST, number)));

    block_on(async {
        let mut client = start(&t).await;
        client.set_tables(&at(9000)).await.unwrap();
        let squatter = t.serve("host", HOST, 9001);
        for number in [9001, 9002] {
            assert_eq!(
                client.add(at(number)).await.unwrap().ports.len(),
                2,
                "the conflict must be reported until the port is reserved"
            );
        }

        t.kill(squatter);
        for number in [9003, 9004] {
            assert_eq!(client.add(at(number)).await.unwrap().ports, []);
        }

        for number in 9000..=9004 {
            assert!(bind(number).is_err(), "{number}");
            for kind in ["tcp", "udp"] {
                assert_eq!(
                    t.request("host", kind, std::net::Ipv6Addr::LOCALHOST, number),
                    "a 10.1.0.1",
                    "{number}/{kind}"
                );
            }
        }

        client.set_tables(&at(9000)).await.unwrap();
        assert!(bind(9004).is_ok(), "a full update must release incrementally added ports");
    });
}
