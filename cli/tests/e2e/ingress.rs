//! Tests for the routing mesh: published ports are served on every node, and backends see the client's address.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use testkit::{Cluster, Host, busybox};

use crate::mesh::{count_plaintext_packets, netd_pid, replace_netd};
use crate::support::orca_binary;

/// Server script for port 80, TCP and UDP over IPv4 and IPv6. It replies with the client's address, and then echoes TCP
/// input.
const SERVER: &str = r#"
import socket, threading
def on(kind):
    s = socket.socket(socket.AF_INET6, kind); s.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
    s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1); s.bind(('::', 80)); return s
who = lambda peer: peer[0].removeprefix('::ffff:').encode()
def datagrams():
    s = on(socket.SOCK_DGRAM)
    while True:
        text, peer = s.recvfrom(70000); s.sendto(who(peer) + b' %d' % len(text), peer)
def speak(c, peer):
    c.sendall(who(peer) + b'\n')
    while text := c.recv(100000): c.sendall(text)
    c.close()
threading.Thread(target=datagrams, daemon=True).start()
t = on(socket.SOCK_STREAM); t.listen(64)
print('ready', flush=True)
while True: threading.Thread(target=speak, args=t.accept(), daemon=True).start()
"#;

/// Client script. It connects to each `KIND ADDRESS PORT` argument in turn, and prints the reply or the name of the
/// error on one line.
const CLIENT: &str = r#"
import socket, sys
for kind, ip, port in (words.split() for words in sys.argv[1:]):
    family = socket.AF_INET6 if ':' in ip else socket.AF_INET
    s = socket.socket(family, socket.SOCK_STREAM if kind == 'tcp' else socket.SOCK_DGRAM); s.settimeout(3)
    try:
        s.connect((ip, int(port)))
        # Longer than one packet between nodes; in IPv6 who sends learns of that by an error.
        if kind == 'udp': s.send(b'x' * (1000 if ':' in ip else 3000))
        print(s.recv(100).decode().strip())
    except Exception as e: print(type(e).__name__)
    s.close()
"#;

/// Script that connects from one source port to all given addresses, keeping all connections open. For each connection
/// it prints the first line received, and whether the server echoed the test data intact.
const SAME_PORT_TCP: &str = r#"
import socket, sys, os, threading
port, socks = None, []
for ip in sys.argv[1:]:
    s = socket.socket(socket.AF_INET6 if ':' in ip else socket.AF_INET)
    s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1); s.settimeout(10)
    s.bind(('', port or 0)); port = s.getsockname()[1]; s.connect((ip, 8080)); socks.append(s)
for s in socks:
    heard = s.makefile('rb').readline().strip().decode()
    said = (os.urandom(16) + b'x' * 16) * 65536; back = bytearray()
    writer = threading.Thread(target=s.sendall, args=(said,)); writer.start()
    while len(back) < len(said): back += s.recv(1 << 20)
    writer.join()
    print(heard, bytes(back) == said)
"#;

/// Script that sends datagrams from one source port to all given addresses, in two rounds. The datagram lengths (1, 2,
/// …) identify which reply belongs to which address.
const SAME_PORT_UDP: &str = r#"
import socket, sys
ips = sys.argv[1:]
s = socket.socket(socket.AF_INET6 if ':' in ips[0] else socket.AF_INET, socket.SOCK_DGRAM); s.settimeout(10)
for _ in range(2):
    for length, ip in enumerate(ips, 1): s.sendto(b'x' * length, (ip, 8080))
    heard = {peer[:2]: text.decode() for text, peer in (s.recvfrom(100) for _ in ips)}
    for ip in ips: print(heard.get((ip, 8080), heard))
"#;

/// Script that exchanges messages continuously on one connection. For each line on stdin, it prints the number of
/// replies since the previous line and the highest latency in milliseconds. It exits at EOF.
const ECHO_CLIENT: &str = r#"
import socket, sys, threading, time
s = socket.create_connection((sys.argv[1], 8080), 10); s.settimeout(60); f = s.makefile('rb')
f.readline()
count, longest, ended = 0, 0.0, False
def talk():
    global count, longest
    while not ended:
        begin = time.monotonic(); s.sendall(b'on\n')
        if f.readline() != b'on\n': break
        count += 1; longest = max(longest, time.monotonic() - begin); time.sleep(0.005)
thread = threading.Thread(target=talk, daemon=True); thread.start()
print('ready', flush=True)
for _ in sys.stdin:
    print(count if thread.is_alive() else 0, int(longest * 1000), flush=True); count, longest = 0, 0.0
ended = True
"#;

/// A long-lived connection driven by the [`ECHO_CLIENT`] script.
struct EchoClient(Child, std::io::BufReader<std::process::ChildStdout>);

impl EchoClient {
    fn start(cluster: &Cluster, address: &str) -> Self {
        let mut command = cluster.outside_command("python3");
        command.args(["-c", ECHO_CLIENT, address]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut stdout = std::io::BufReader::new(child.stdout.take().unwrap());
        let mut line = String::new();
        std::io::BufRead::read_line(&mut stdout, &mut line).unwrap();
        assert_eq!(line, "ready\n");
        Self(child, stdout)
    }

    /// Returns the number of replies since the previous call, and their highest latency in milliseconds.
    fn take_stats(&mut self) -> (u64, u64) {
        std::io::Write::write_all(self.0.stdin.as_mut().unwrap(), b"\n").unwrap();
        let mut line = String::new();
        std::io::BufRead::read_line(&mut self.1, &mut line).unwrap();
        let (count, longest) = line.trim().split_once(' ').unwrap();
        (count.parse().unwrap(), longest.parse().unwrap())
    }
}

impl Drop for EchoClient {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A [`SERVER`] process running in a container's network namespace.
struct Server(Child);

impl Server {
    fn start(host: &Host, container: &str) -> Self {
        let pid = host.ok(&["inspect", "-f", "{{.State.Pid}}", container]);
        let mut command = host.command("nsenter");
        command.args(["-t", pid.trim(), "--net", "--", "python3", "-c", SERVER]).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut line = String::new();
        let mut stdout = std::io::BufReader::new(child.stdout.as_mut().unwrap());
        std::io::BufRead::read_line(&mut stdout, &mut line).unwrap();
        assert_eq!(line, "ready\n");
        Self(child)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs a script with the interpreter `command` and returns its output lines.
fn run_script(command: &mut Command, script: &str, args: &[String]) -> Vec<String> {
    let output = command.args(["-c", script]).args(args).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
}

/// Starts three dual-stack hosts, with the first as manager.
fn start() -> Cluster {
    let mut cluster = Cluster::start(Path::new(orca_binary()), 3);
    let dir = tempfile::tempdir().unwrap();
    let tar = busybox(dir.path());
    for (number, host) in (1..).zip(&cluster.hosts) {
        host.run(&["ip", "addr", "add", &format!("fd77::{number}/64"), "dev", "eth0", "nodad"]);
        host.ok(&["import", tar.to_str().unwrap(), "busybox", "-c", "CMD [\"sh\"]"]);
    }
    cluster.form(1, 2);
    cluster
}

fn deploy(host: &Host, text: &str) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    host.ok(&["stack", "deploy", "-c", file.path().to_str().unwrap(), "shop"]);
}

/// Returns the host that runs the only task of `service`, the host's number, and the container ID.
fn locate_task<'a>(cluster: &'a Cluster, service: &str) -> (&'a Host, usize, String) {
    let filter = format!("name=shop_{service}");
    let on = |(number, host): (usize, &'a Host)| {
        let found = host.ok(&["ps", "-q", "--filter", &filter]);
        Some((host, number, found.lines().next()?.to_owned()))
    };
    (1..).zip(&cluster.hosts).find_map(on).expect("the task runs")
}

fn client_arg(kind: &str, address: &str, port: u16) -> String {
    format!("{kind} {address} {port}")
}

#[test]
fn published_port_works_on_every_node_and_preserves_client_ip() {
    let cluster = start();
    deploy(
        cluster.host(1),
        "services:\n  web:\n    image: busybox\n    command: httpd -f -p 79\n    stop_grace_period: 0s\n    networks: [front]\n    \
         healthcheck: {test: [CMD, 'true'], start_period: 1m, start_interval: 100ms}\n    \
         ports:\n      - '8079:79'\n      - '8080:80'\n      - '8080:80/udp'\n      - {target: 80, published: '8081', mode: host}\n\
         \x20     - {target: 80, published: '8082', x-orca-source: snat}\n\
         networks:\n  front: {enable_ipv6: true}\n",
    );
    let (task_host, number, container) = locate_task(&cluster, "web");
    let _server = Server::start(task_host, &container);
    let all: Vec<(String, String)> =
        (1..).zip(&cluster.hosts).map(|(n, host)| (host.address(), format!("fd77::{n}"))).collect();
    let all_requests: Vec<String> = all
        .iter()
        .flat_map(|(ipv4, ipv6)| {
            let families = [ipv4.as_str(), ipv6.as_str()];
            families
                .into_iter()
                .flat_map(|address| ["tcp", "udp"].map(|kind| client_arg(kind, address, 8080)))
                .collect::<Vec<_>>()
        })
        .collect();

    // An external client's address is preserved, whichever node it connects to.
    cluster.outside("10.77.0.200/24", "fd77::200/64");
    let replies = |args: &[String]| run_script(&mut cluster.outside_command("python3"), CLIENT, args);
    let first_field = |text: &str| text.split(' ').next().unwrap().to_owned();
    let expected: Vec<&str> =
        all.iter().flat_map(|_| ["10.77.0.200", "10.77.0.200 3000", "fd77::200", "fd77::200 1000"]).collect();
    let mut found = Vec::new();
    cluster.wait_for("all nodes respond", || {
        found = replies(&all_requests);
        found.iter().all(|text| !text.ends_with("Error"))
    });
    assert_eq!(found, expected);

    // Connect from one client port to all nodes concurrently.
    let (ipv4, ipv6): (Vec<String>, Vec<String>) = all.iter().cloned().unzip();
    for (nodes, client) in [(&ipv4, "10.77.0.200"), (&ipv6, "fd77::200")] {
        let run_on_all_nodes = |script: &str| run_script(&mut cluster.outside_command("python3"), script, nodes);
        assert_eq!(run_on_all_nodes(SAME_PORT_TCP), vec![format!("{client} True"); 3]);
        assert_eq!(run_on_all_nodes(SAME_PORT_UDP), [1, 2, 3, 1, 2, 3].map(|length| format!("{client} {length}")));
    }

    // Traffic forwarded between nodes is encrypted, although the client's own traffic is not.
    for (entry, is_plain) in [(number % 3, false), (number - 1, true)] {
        let plain = count_plaintext_packets(task_host, || {
            let replies = run_script(&mut cluster.outside_command("python3"), SAME_PORT_TCP, &ipv4[entry..=entry]);
            assert_eq!(replies, ["10.77.0.200 True"]);
        });
        assert_eq!(plain > 0, is_plain, "{plain} packets");
    }

    // From each node, connect to itself, to the other nodes, and to loopback.
    for (index, host) in cluster.hosts.iter().enumerate() {
        let runs_task = index + 1 == number;
        // On the task's node, skip IPv6 requests to other nodes. They would be routed back to the task's node, which
        // its peers know only by its advertised address.
        let is_supported = |text: &&String| !runs_task || !text.contains(':') || text.contains(&all[index].1);
        let mut args: Vec<String> = all_requests.iter().filter(is_supported).cloned().collect();
        let request_count = args.len();

        args.extend([
            client_arg("tcp", "127.0.0.1", 8080),
            client_arg("udp", "127.0.0.1", 8080),
            client_arg("tcp", "::1", 8080),
        ]);

        let replies = run_script(&mut host.command("python3"), CLIENT, &args);
        assert!(replies.iter().all(|text| !text.ends_with("Error")), "{index}: {replies:?}");
        // A container on another node sees the requesting node's address, whichever node was contacted.
        let has_node_address =
            |text: &String| runs_task || [&all[index].0, &all[index].1].contains(&&first_field(text));
        assert!(replies.iter().take(request_count).all(has_node_address), "{index}: {replies:?}");

        // Connect from a standalone container on the node.
        let script = format!("for a in {}; do nc -w 3 $a 8080 < /dev/null; done", ipv4.join(" "));
        let from_container = host.ok(&["run", "--rm", "busybox", "sh", "-c", &script]);
        assert_eq!(from_container.lines().count(), 3, "{index}: {from_container:?}");
    }

    // A port with `mode: host` is published only on the task's node.
    for (index, address) in ipv4.iter().enumerate() {
        let replies = replies(&[client_arg("tcp", address, 8081)]);
        let expected = if index + 1 == number { "10.77.0.200" } else { "ConnectionRefusedError" };
        assert_eq!(replies, [expected], "{address}");
    }

    // With `x-orca-source: snat`, the backend sees the address of the node that the client connected to. If that is the
    // task's own node, the backend sees an address of the container network.
    for (index, address) in ipv4.iter().enumerate() {
        let source = replies(&[client_arg("tcp", address, 8082)]).remove(0);
        let is_node =
            if index + 1 == number { source.starts_with("10.") && source != "10.77.0.200" } else { source == *address };
        assert!(is_node, "{address}: {source}");
    }
    check_connection_survives_netd_restart(&cluster, cluster.host(number % 3 + 1), task_host);
}

/// Checks that a connection forwarded from `entry` to a container on another node survives when netd is replaced or
/// killed.
fn check_connection_survives_netd_restart(cluster: &Cluster, entry: &Host, task_host: &Host) {
    let request = [client_arg("tcp", &entry.address(), 8080)];
    let responds = || run_script(&mut cluster.outside_command("python3"), CLIENT, &request) == ["10.77.0.200"];
    let mut client = EchoClient::start(cluster, &entry.address());
    let wait_for_replies = |client: &mut EchoClient| {
        let mut all = 0;
        let mut longest = 0;
        cluster.wait_for("the connection keeps receiving replies", || {
            let (count, took) = client.take_stats();
            (all, longest) = (all + count, longest.max(took));
            all > 50
        });
        longest
    };

    wait_for_replies(&mut client);
    let mut successors = Vec::new();
    // Replace netd on each node. The new netd inherits the sockets, interfaces and key of the old one.
    for host in [entry, task_host] {
        let successor = replace_netd(cluster, host);
        let longest = wait_for_replies(&mut client).max(wait_for_replies(&mut client));
        eprintln!("handover on {}: the slowest reply took {longest} ms", host.name());
        // WireGuard sessions are re-established immediately, without waiting for the peer's ten-second timeout.
        assert!(longest < 5_000, "{longest} ms");
        successors.push(successor);
    }

    // Kill netd on each node. The new netd has the same key and initiates new WireGuard sessions.
    for host in [entry, task_host] {
        let pid = netd_pid(host);
        host.run(&["kill", "-9", &pid]);
        cluster.wait_for("a new netd is running", || {
            let now = netd_pid(host);
            !now.is_empty() && now != pid
        });
        let longest = wait_for_replies(&mut client);
        eprintln!("kill on {}: the slowest reply took {longest} ms", host.name());
        assert!(longest < 5_000, "{longest} ms");
        cluster.wait_for("new connections are forwarded", responds);
    }

    for mut successor in successors {
        let _ = successor.wait();
    }
}
