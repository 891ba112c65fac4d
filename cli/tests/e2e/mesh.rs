//! Tests for overlay networks that span several nodes.

use std::io::{BufRead, BufReader, Read};
use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use testkit::{Cluster, Host, busybox};

use crate::metrics;
use crate::support::orca_binary;

/// Starts a cluster of `hosts` hosts with the first as manager, and imports busybox on all of them.
fn start(hosts: usize) -> Cluster {
    let mut cluster = Cluster::start(Path::new(orca_binary()), hosts);
    let dir = tempfile::tempdir().unwrap();
    let tar = busybox(dir.path());
    for host in &cluster.hosts {
        host.ok(&["import", tar.to_str().unwrap(), "busybox", "-c", "CMD [\"sh\"]"]);
    }
    cluster.form(1, hosts - 1);
    cluster
}

/// Script for an HTTP server on port 80. `/cgi-bin/me` returns its hostname and the client's address, and `/big`
/// returns 3 MB.
const SERVER_SCRIPT: &str = "mkdir /www /www/cgi-bin; head -c 3000000 /dev/zero | tr '\\0' 'x' > /www/big; \
                      printf '#!/bin/sh\\necho; echo $$(hostname) $$REMOTE_ADDR\\n' > /www/cgi-bin/me; \
                      chmod +x /www/cgi-bin/me; exec httpd -f -h /www -p 80";

/// Returns a shell command that requests `path` from `address` and prints the last line of the response.
fn http_get_script(address: &str, path: &str) -> String {
    format!("printf 'GET {path} HTTP/1.0\\r\\n\\r\\n' | nc -w 3 {address} 80 | tail -n 1 | tr -d '\\n'")
}

/// A network definition as written for Docker Swarm.
const FRONT_NETWORK: &str = "front: {driver: overlay, enable_ipv6: true, driver_opts: {encrypted: ''}}";

/// Deploys `web` and `ask` on one network and `alone` on another, each with one task per node. The services are added
/// one at a time so that they spread evenly.
fn deploy(cluster: &Cluster, replicas: usize) {
    let host = cluster.host(1);
    let service = |name: &str, network: &str, command: &str| {
        format!(
            "  {name}:\n    image: busybox\n    command: [sh, -c, {command:?}]\n    stop_grace_period: 0s\n    networks: [{network}]\n    \
             deploy:\n      replicas: {replicas}\n"
        )
    };

    let services = [
        service("web", "front", SERVER_SCRIPT),
        service("ask", "front", "exec sleep 600"),
        service("alone", "back", "exec sleep 600"),
    ];

    // Reuse one path, because a service's labels record the location of its file.
    let file = tempfile::NamedTempFile::new().unwrap();
    for count in 1..=services.len() {
        let text = format!("services:\n{}networks:\n  {FRONT_NETWORK}\n  back: {{}}\n", services[..count].concat());
        std::fs::write(file.path(), text).unwrap();
        host.ok(&["stack", "deploy", "--detach", "-c", file.path().to_str().unwrap(), "shop"]);
        let nodes = || String::from_utf8(host.orca(&["stack", "ps", "shop", "--format", "{{.Node}}"]).stdout).unwrap();
        cluster.wait_for("every task is assigned to a node", || nodes().split_whitespace().count() == count * replicas);
    }
}

/// Returns the ID of a container of `service` on `host`.
fn container_on(host: &Host, service: &str) -> Option<String> {
    let found = host.ok(&["ps", "-q", "--filter", &format!("name=shop_{service}")]);
    found.lines().next().map(str::to_owned)
}

/// Returns a host other than `except` that runs `service`, and the ID of its container.
fn find_container<'a>(cluster: &'a Cluster, service: &str, except: Option<&Host>) -> (&'a Host, String) {
    let others = cluster.hosts.iter().filter(|host| except.is_none_or(|except| except.name() != host.name()));
    let mut found = others.filter_map(|host| Some((host, container_on(host, service)?)));
    found.next().unwrap_or_else(|| panic!("no other host runs {service}"))
}

/// Runs a script in a container and returns its trimmed stdout, ignoring failure.
fn exec_output(host: &Host, container: &str, script: &str) -> String {
    let output = host.orca(&["exec", container, "sh", "-c", script]);
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

fn container_address(host: &Host, container: &str) -> String {
    let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}} {{end}}";
    host.ok(&["inspect", "-f", format, container]).split_whitespace().next().unwrap().to_owned()
}

/// Sends `times` requests to `name` from the container `client`. Returns one pair per request, sorted: the backend's
/// hostname, and the client address that the backend saw.
fn query_backends(host: &Host, client: &str, name: &str, times: usize) -> Vec<(String, String)> {
    let find = format!(
        "case {name} in *.*|*:*) a={name};; *) a=$(nslookup -type=a {name} | sed -n 's/^Address: //p' | head -n 1);; esac"
    );
    let script = format!("{find}; for i in $(seq {times}); do {}; echo; done", http_get_script("$a", "/cgi-bin/me"));
    let text = exec_output(host, client, &script);
    let mut found: Vec<_> = text
        .lines()
        .map(|line| {
            let (backend, source) = line.split_once(' ').unwrap_or((line, ""));
            (backend.to_owned(), source.to_owned())
        })
        .collect();

    found.sort();
    found
}

/// Plaintext marker sent after all other traffic. It ends the capture and proves that the capture can detect plaintext.
const END_MARKER: &[u8] = b"xxxxxxxxxxxxxxxx and no more";

/// Reads a program's output until it reports that it is listening.
fn wait_until_listening(output: &mut impl BufRead) {
    let mut text = String::new();
    while !text.contains("listening on") {
        assert_ne!(output.read_line(&mut text).unwrap(), 0, "{text}");
    }
}

/// Captures a host's `eth0` while `work` transfers at least 3 MB over it. Returns the number of packets that contain 16
/// consecutive `x` bytes.
pub fn count_plaintext_packets(host: &Host, work: impl FnOnce()) -> u64 {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net={}", host.network().display()));
    // The capture buffer is large enough to hold all packets until they are read.
    command.args(["--", "timeout", "60", "tcpdump", "-i", "eth0", "-p", "-U", "-B", "32768", "-w", "-"]);
    let mut capture = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut output = BufReader::new(capture.stderr.take().unwrap());
    wait_until_listening(&mut output);
    work();

    host.in_netns(|| {
        let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
        socket.set_broadcast(true).unwrap();
        socket.send_to(END_MARKER, "10.77.0.255:9").unwrap();
    });

    let mut file = capture.stdout.take().unwrap();
    let mut read = |length: usize| {
        let mut bytes = vec![0; length];
        file.read_exact(&mut bytes).expect("tcpdump captures the plaintext marker");
        bytes
    };

    // pcap-savefile(5): a file header, then a header with the length before each packet.
    read(24);
    let mut total = 0;
    let mut plain = 0_u64;
    let mut packet = Vec::<u8>::new();
    while !packet.ends_with(END_MARKER) {
        let length = u32::from_ne_bytes(read(16)[8..12].try_into().unwrap());
        packet = read(length as usize);
        total += packet.len();
        plain += u64::from(packet.windows(16).any(|part| part == b"xxxxxxxxxxxxxxxx"));
    }

    drop(file);
    let _ = Command::new("kill").arg(capture.id().to_string()).status();
    let _ = capture.wait();
    assert!(total >= 3_000_000, "only {total} bytes were captured");
    plain.checked_sub(1).expect("the plaintext marker is counted")
}

/// Returns a command that runs iperf3 in a container's network namespace.
fn iperf3(host: &Host, container: &str) -> Command {
    let pid = host.ok(&["inspect", "-f", "{{.State.Pid}}", container]);
    let mut command = host.command("nsenter");
    command.args(["-t", pid.trim(), "--net", "--", "timeout", "30", "iperf3"]);
    command
}

/// Asserts that the iperf3 client can download 4 MB from the server.
fn assert_transfer_works(mut client: Command, mut server: Command, address: &str) {
    let mut server = server.args(["--server", "--one-off", "--forceflush"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut said = BufReader::new(server.stdout.take().unwrap());
    wait_until_listening(&mut said);
    let output = client.args(["--client", address, "--reverse", "--bytes", "4M", "--json"]).output().unwrap();
    let _ = server.wait();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    assert!(report["end"]["sum_received"]["bytes"].as_u64() >= Some(4_000_000), "{output:?}");
}

/// Returns whether the client gets responses from exactly `expected` backends of `web`, with no failed request.
fn reaches_all_backends(host: &Host, client: &str, expected: usize) -> bool {
    let mut backend: Vec<_> = query_backends(host, client, "web", 15).into_iter().map(|(backend, _)| backend).collect();
    backend.dedup();
    backend.len() == expected && !backend.contains(&String::new())
}

/// Checks an overlay network created on a manager with `network create`. Stacks, services and standalone containers on
/// all nodes can use it.
fn check_attachable_network(cluster: &Cluster) {
    let manager = cluster.host(1);
    let worker = cluster.host(2);
    let create = ["network", "create", "-d", "overlay", "--subnet"];
    assert!(worker.fails(&[&create[..], &["10.99.0.0/24", "data"]].concat()).contains("not a manager"));

    manager.ok(&[&create[..], &["10.99.0.0/24", "--attachable", "--label", "tier=data", "data"]].concat());
    let refused = manager.fails(&[&create[..], &["10.99.0.0/25", "other"]].concat());
    assert!(refused.contains("network other"), "{refused}");
    assert!(refused.contains("of network data"), "{refused}");

    let listed = ["network", "ls", "--filter", "label=tier=data", "--format", "{{.Name}} {{.Driver}} {{.Scope}}"];
    assert_eq!(manager.ok(&listed), "data overlay swarm\n");
    cluster.wait_for("the worker has the network", || worker.orca(&["network", "inspect", "data"]).status.success());
    let db = ["run", "-d", "--name", "db", "--hostname", "db", "--network", "data", "--network-alias", "store"];
    worker.ok(&[&db[..], &["--ip", "10.99.0.10", "busybox", "sh", "-c", &SERVER_SCRIPT.replace("$$", "$")]].concat());

    // A stack, a service and a container on another node share the network and resolve the names on it.
    let text = "services: { ask: { image: busybox, command: [sleep, '600'], stop_grace_period: 0s, networks: [net], \
                deploy: { placement: { constraints: [node.hostname==host1] } } } }\n\
                networks: { net: { external: true, name: data } }\n";
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    manager.ok(&["stack", "deploy", "--detach", "-c", file.path().to_str().unwrap(), "one"]);

    let service = ["service", "create", "--detach", "--name", "two", "--stop-grace-period", "0s", "--constraint"];
    manager.ok(&[&service[..], &["node.hostname==host1", "--network", "data", "busybox", "sleep", "600"]].concat());
    manager.ok(&["run", "-d", "--name", "three", "--network", "data", "busybox", "sleep", "600"]);
    for (client, name) in [("one_ask", "db"), ("two", "store"), ("three", "db")] {
        let finds = || {
            let id = manager.ok(&["ps", "-q", "--filter", &format!("name={client}")]);
            query_backends(manager, id.trim(), name, 1).first().is_some_and(|(backend, _)| backend == "db")
        };
        cluster.wait_for("db is reachable from the other node", finds);
    }

    let refused = manager.fails(&["network", "rm", "data"]);
    for user in ["service one_ask", "service two", "container db on node host2", "container three on node host1"] {
        assert!(refused.contains(user), "{refused}");
    }

    check_static_addresses(cluster, manager, worker);
    worker.ok(&["rm", "-f", "db"]);
    manager.ok(&["rm", "-f", "three"]);
    manager.ok(&["stack", "rm", "one"]);
    manager.ok(&["service", "rm", "two"]);
    assert_eq!(manager.ok(&["network", "rm", "data"]), "data\n");

    manager.ok(&["network", "create", "-d", "overlay", "--opt", "encrypted", "idle"]);
    let inspected = |name| manager.ok(&["network", "inspect", "-f", "{{.Attachable}} {{json .Options}}", name]);
    assert_eq!(inspected("idle"), "false {\"encrypted\":\"\"}\n");
    assert!(inspected("shop_front").ends_with("{\"encrypted\":\"\"}\n"));
    assert!(manager.fails(&["run", "--rm", "--network", "idle", "busybox", "true"]).contains("--attachable"));
    assert_eq!(manager.ok(&["network", "prune", "-f"]), "Deleted Networks:\nidle\n\n");

    // A manager with no endpoint on a network still reports the services on it.
    manager.ok(&["network", "create", "-d", "overlay", "there"]);
    let far = ["service", "create", "-q", "--name", "far", "--stop-grace-period", "0s", "--network", "there"];
    manager.ok(&[&far[..], &["--constraint", "node.hostname==host2", "busybox", "sleep", "600"]].concat());
    check_verbose_service_listing(cluster, manager, worker);
    manager.ok(&["service", "rm", "far"]);
    manager.ok(&["network", "rm", "there"]);
}

/// Checks static addresses on the network `data`. The worker's container `db` starts with an address outside every
/// node's address block. It then takes an address from the block of the manager, which runs the container `three`.
fn check_static_addresses(cluster: &Cluster, manager: &Host, worker: &Host) {
    let run = |address| ["run", "--rm", "--network", "data", "--ip", address, "busybox", "true"];
    let refused = manager.fails(&run("10.99.0.10"));
    assert!(refused.contains("container db"), "{refused}");
    let three: Value = serde_json::from_str(&manager.ok(&["inspect", "three"])).unwrap();
    let [held, gateway] =
        ["IPAddress", "Gateway"].map(|key| three[0]["NetworkSettings"]["Networks"]["data"][key].as_str().unwrap());
    worker.ok(&["network", "disconnect", "data", "db"]);

    for (address, holder) in [(held, "container three on node host1"), (gateway, "the gateway on node host1")] {
        let refused = worker.fails(&["network", "connect", "--ip", address, "data", "db"]);
        assert!(refused.contains(holder), "{refused}");
    }

    // The last of the block's eight addresses.
    let free = Ipv4Addr::from_bits(gateway.parse::<Ipv4Addr>().unwrap().to_bits() + 7).to_string();
    worker.ok(&["network", "connect", "--ip", &free, "data", "db"]);
    let is_found =
        |name: &str| query_backends(manager, "three", name, 1).first().is_some_and(|(backend, _)| backend == "db");
    cluster.wait_for("db is reachable at an address in the other node's block", || is_found(&free) && is_found("db"));

    let refused = manager.fails(&run(free.as_str()));
    assert!(refused.contains("container db"), "{refused}");
    // An address is released on disconnect, and when its container exits.
    manager.ok(&run("10.99.0.10"));
    cluster.wait_for("the address is released", || worker.orca(&run("10.99.0.10")).status.success());
}

/// Checks what both nodes report about the service `far`, which runs only on the worker, before and after it is scaled
/// to two tasks.
fn check_verbose_service_listing(cluster: &Cluster, manager: &Host, worker: &Host) {
    let task = worker.ok(&["ps", "-q", "--filter", "name=far"]);
    let mut vip = String::new();
    cluster.wait_for("the service name resolves", || {
        vip = exec_output(worker, task.trim(), "nslookup -type=a far | sed -n 's/^Address: //p' | head -n 1");
        !vip.is_empty()
    });

    let version = |host: &Host, tasks: usize| {
        let mut far = Value::Null;
        cluster.wait_for("the service's tasks are serving", || {
            let inspected = host.ok(&["network", "inspect", "-v", "there"]);
            far = serde_json::from_str::<Value>(&inspected).unwrap()[0]["Services"]["far"].clone();
            far.to_string().matches(r#""Serves":"true""#).count() == tasks
        });
        assert_eq!(far["VIP"], vip.as_str(), "{far}");
        far["Version"].as_u64().unwrap()
    };

    let before = [manager, worker].map(|host| version(host, 1));
    manager.ok(&["service", "scale", "--detach", "far=2"]);
    for (host, before, attachments) in [(manager, before[0], "0"), (worker, before[1], "2")] {
        let now = version(host, 2);
        assert!(0 < before, "{}: {before}, then {now}", host.name());
        assert!(before < now, "{}: {before}, then {now}", host.name());
        let listed = host.ok(&["net", "ls", "--verbose", "--filter", "name=there"]);
        let rows: Vec<Vec<&str>> = listed.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(rows[0][5..], ["ATTACHMENTS", "BACKENDS", "VERSION", "VIPS"]);
        assert_eq!(rows[1][1..6], ["there", "overlay", "swarm", attachments, "2/2"]);
        assert!(rows[1][6].parse::<u64>().unwrap() >= now, "{listed}");
        assert_eq!(rows[1][7], format!("far={vip}"));
    }
    assert!(!worker.ok(&["net", "ls"]).contains("VIPS"));
}

/// Script that sends 100 pings per second until EOF on stdin. It prints the number of replies and the longest gap
/// without a reply in milliseconds.
const PING_SCRIPT: &str = "
import socket, struct, sys, threading, time
s = socket.socket(socket.AF_INET, socket.SOCK_RAW, 1); s.connect((sys.argv[1], 0)); s.settimeout(0.1)
sent, came, ended, done = [], set(), threading.Event(), threading.Event()
def hear():
    silent = 0
    while silent < 20 and not (done.is_set() and len(came) == len(sent)):
        try:
            answer = s.recv(100)
            if answer[20] == 0: came.add(struct.unpack('!H', answer[26:28])[0])
        except TimeoutError: silent += done.is_set()
listener = threading.Thread(target=hear); listener.start()
threading.Thread(target=lambda: (sys.stdin.read(), ended.set()), daemon=True).start()
print('ready', flush=True)
while not ended.wait(0.01):
    number = len(sent); sent.append(time.monotonic())
    s.send(struct.pack('!BBHHH', 8, 0, 0xffff - (0x800 + number) % 0xffff, 0, number))
done.set(); listener.join()
begin = longest = 0
for number, at in enumerate(sent):
    if number in came: begin = 0
    else: begin = begin or at; longest = max(longest, sent[min(number + 1, len(sent) - 1)] - begin)
print(len(came), int(longest * 1000))
";

/// A running [`PING_SCRIPT`] script.
struct Pinger(Child, BufReader<std::process::ChildStdout>);

impl Pinger {
    fn start(host: &Host, container: &str, to: &str) -> Self {
        let pid = host.ok(&["inspect", "-f", "{{.State.Pid}}", container]);
        let mut command = host.command("nsenter");
        command.args(["-t", pid.trim(), "--net", "--", "python3", "-c", PING_SCRIPT, to]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut output = BufReader::new(child.stdout.take().unwrap());
        let mut line = String::new();
        output.read_line(&mut line).unwrap();
        assert_eq!(line, "ready\n");
        Self(child, output)
    }

    /// Stops pinging. Returns the number of replies and the longest gap without a reply in milliseconds.
    fn finish(mut self) -> (u64, u64) {
        drop(self.0.stdin.take());
        let text = std::io::read_to_string(self.1).unwrap();
        let _ = self.0.wait();
        let (count, longest) = text.trim().split_once(' ').unwrap();
        (count.parse().unwrap(), longest.parse().unwrap())
    }
}

fn host_number(host: &Host) -> usize {
    host.name().trim_start_matches("host").parse().unwrap()
}

fn run_dir(host: &Host) -> String {
    host.socket().trim_start_matches("unix://").trim_end_matches("/orca.sock").to_owned()
}

/// Returns the PID of a host's netd, in that host's PID namespace.
pub fn netd_pid(host: &Host) -> String {
    // The brackets keep the pattern from matching its own command line.
    host.run(&["sh", "-c", "pgrep -f '[n]etd --run-dir' | sort -n | tail -n 1"]).trim().to_owned()
}

/// Starts a new netd that takes over from the host's current one, as in an upgrade.
pub fn replace_netd(cluster: &Cluster, host: &Host) -> Child {
    let before = netd_pid(host);
    let mut command = host.command(host.program().to_str().unwrap());
    let successor = command.args(["netd", "--run-dir", &run_dir(host), "--takeover"]).spawn().unwrap();
    cluster.wait_for("the new netd has taken over", || {
        let now = netd_pid(host);
        let is_gone = || host.run(&["sh", "-c", &format!("kill -0 {before} 2>&1 || echo gone")]).contains("gone");
        !now.is_empty() && now != before && is_gone()
    });
    successor
}

/// Checks that the mesh recovers from a netd handover, a deleted mesh interface, and a key that duplicates another
/// node's.
fn check_mesh_recovers(cluster: &Cluster, first: &Host, client: &str, second: &Host, target: &str) {
    let ping = format!("ping -c 1 -W 2 {target} > /dev/null && echo reached");
    let reaches = || exec_output(first, client, &ping) == "reached";
    let pings = Pinger::start(first, client, target);
    let mut successor = replace_netd(cluster, second);
    assert!(reaches());

    let (count, longest) = pings.finish();
    eprintln!("handover: {count} pings got a reply, longest gap {longest} ms");
    // A loose bound. `make bench-net` measures this precisely.
    assert!(longest < 1_000, "{longest} ms");

    let device = first.run(&["sh", "-c", "ip -o link | sed -n 's/^[0-9]*: \\([^:]*mesh\\):.*/\\1/p'"]);
    first.run(&["ip", "link", "delete", device.trim()]);
    cluster.wait_for("the interface is recreated and traffic flows", reaches);

    // Duplicate the first node's key, as happens when a running machine is cloned.
    let file = |host: &Host| format!("{}/secrets/mesh", run_dir(host));
    let read_mesh_file = |host: &Host| serde_json::from_str::<Value>(&host.run(&["cat", &file(host)])).unwrap();
    let mut own = read_mesh_file(second);
    own["secret"] = read_mesh_file(first)["secret"].clone();
    second.run(&["sh", "-c", "printf %s \"$0\" > \"$1\"", &own.to_string(), &file(second)]);
    second.run(&["kill", "-9", &netd_pid(second)]);
    successor.wait().unwrap();

    let repairs = ["events", "--since", "1", "--until", "0s", "--filter", "event=repair"];
    let is_reported = || second.ok(&repairs).contains("another node was using this node's WireGuard key");
    cluster.wait_for("the node generates a new key", is_reported);
    cluster.wait_for("the peers use the new key", reaches);
}

#[test]
fn services_reach_each_other_across_nodes() {
    let mut cluster = start(3);
    deploy(&cluster, 3);
    cluster.wait_for("all tasks are running", || {
        cluster.hosts.iter().all(|host| host.ok(&["ps", "-q"]).lines().count() == 3)
    });

    for host in &cluster.hosts {
        let Some(client) = container_on(host, "ask") else { continue };
        cluster.wait_for("all backends of the service respond", || reaches_all_backends(host, &client, 3));
    }

    let (first, client) = find_container(&cluster, "ask", None);
    let (second, web) = find_container(&cluster, "web", Some(first));
    let (third, alone) = find_container(&cluster, "alone", None);

    // The backend sees the client's own address.
    let own = container_address(first, &client);
    let target = container_address(second, &web);
    let replies = query_backends(first, &client, &target, 2);
    assert!(replies.iter().all(|(_, source)| source.contains(&own)), "{replies:?} to {own}");
    assert!(replies.len() == 2, "{replies:?} to {own}");

    // The same holds for IPv6, although the underlay is IPv4-only.
    let ipv6_address = |host: &Host, container: &str| {
        let format = "{{range .NetworkSettings.Networks}}{{.GlobalIPv6Address}}{{end}}";
        host.ok(&["inspect", "-f", format, container]).trim().to_owned()
    };
    let replies = query_backends(first, &client, &ipv6_address(second, &web), 2);
    let own = ipv6_address(first, &client);
    assert!(own.contains(':'), "{replies:?} to {own}");
    assert!(replies.iter().all(|(_, source)| source.contains(&own)), "{replies:?} to {own}");
    assert!(replies.len() == 2, "{replies:?} to {own}");

    // `tasks.web` resolves to all tasks.
    let names = exec_output(first, &client, "nslookup tasks.web 2>/dev/null | grep -c 'Address.*: *10\\.'");
    assert_eq!(names, "3", "{}", exec_output(first, &client, "nslookup tasks.web"));
    check_attachable_network(&cluster);

    // Different networks are isolated from each other in both directions.
    assert_eq!(exec_output(third, &alone, &http_get_script(&target, "/cgi-bin/me").replace("-w 3", "-w 1")), "");
    let (fourth, other) = find_container(&cluster, "alone", Some(third));
    let away = container_address(fourth, &other);
    assert_eq!(exec_output(first, &client, &format!("ping -c 1 -W 1 {away} > /dev/null && echo reached")), "");
    assert_eq!(exec_output(third, &alone, &format!("ping -c 1 -W 2 {away} > /dev/null && echo reached")), "reached");

    // A large response arrives intact, and is encrypted on the wire.
    let sum = exec_output(second, &web, "md5sum < /www/big");
    let plain = count_plaintext_packets(first, || {
        assert_eq!(exec_output(first, &client, &format!("{} | md5sum", http_get_script(&target, "/big"))), sum);
    });
    assert_eq!(plain, 0, "plaintext packets on the wire");
    assert_transfer_works(iperf3(first, &client), iperf3(second, &web), &target);

    // A slow restart must not mark the node as down, which would replace its tasks.
    cluster.host(1).ok(&["swarm", "update", "--dispatcher-heartbeat", "60s"]);
    // Restarting the daemon loses no packets. At the same time, lower the path MTU to the other node.
    let pings = Pinger::start(first, &client, &target);
    let at = host_number(first);
    let to = host_number(second);
    second.run(&["ip", "route", "add", &first.address(), "dev", "eth0", "mtu", "1400"]);
    cluster.kill_daemon(to);
    cluster.hosts[to - 1].args = ["--metrics-addr", "127.0.0.1:9400"].map(str::to_owned).into();
    cluster.start_daemon(to);

    let first = cluster.host(at);
    let second = cluster.host(to);
    // Both ends lower their MTU to the path MTU minus 80 bytes of mesh overhead. Existing containers can still send
    // large responses.
    let has_lower_mtu = |host: &Host| !host.run(&["sh", "-c", "ip -o link | grep 'mtu 1320' || true"]).is_empty();
    cluster.wait_for("both ends have lowered their MTU", || [first, second].into_iter().all(has_lower_mtu));

    let (count, longest) = pings.finish();
    assert!(count > 50, "{count} pings got a reply, longest gap {longest} ms");
    assert!(longest == 0, "{count} pings got a reply, longest gap {longest} ms");
    assert_eq!(exec_output(first, &client, &format!("{} | md5sum", http_get_script(&target, "/big"))), sum);

    check_mesh_recovers(&cluster, first, &client, second, &target);
    // Every metric that a worker serves is documented, and it serves all metrics documented under "Other nodes".
    let text = cluster.host(to).run(&["curl", "-fsS", "http://127.0.0.1:9400/metrics"]);
    let [listed, cluster_metrics] = metrics::documented_metrics();
    let counted = metrics::served_metrics(&text);
    assert!(counted.is_superset(&cluster_metrics), "{text}");
    assert!(counted.is_subset(&(&listed | &cluster_metrics)), "{text}");
    assert!(text.contains("orca_mesh_peers 2\n"), "{text}");
    assert!(!text.contains("orca_raft_"), "{text}");

    // `network doctor` finds all paths working, and then names the one that is blocked.
    let manager = cluster.host(1);
    cluster.wait_for("the doctor finds no problem", || manager.orca(&["net", "doctor", "shop_web"]).status.success());

    // Given a node, the doctor checks only that node. A node judges its links by earlier rounds of probes, so it may
    // still avoid a peer because of the outages above, even after a check has passed.
    let mut found = String::new();
    cluster.wait_for("the doctor finds no problem on host2", || {
        let output = manager.orca(&["net", "doctor", "--format", "{{.State}} {{.Node}} {{.Hop}} {{.Of}}", "host2"]);
        found = String::from_utf8_lossy(&output.stdout).into_owned();
        output.status.success()
    });
    assert!(found.lines().all(|line| line.starts_with("ok host2 ")), "{found}");
    assert!(found.contains("mesh host1"), "{found}");
    assert!(found.contains("mesh host3"), "{found}");

    let cut = "table ip cut { chain c { type filter hook input priority 0; udp dport 2378 drop; }; }";
    cluster.host(to).run(&["nft", cut]);
    let found = manager.orca(&["net", "doctor", "--quiet", "shop_web"]);
    let output = String::from_utf8_lossy(&found.stdout).into_owned();
    let silent = format!("peer does not respond at {}", cluster.host(to).address());
    assert!(found.status.code() == Some(1), "{output}");
    assert!(output.contains(&silent), "{output}");
    assert!(output.contains("allow UDP port 2378"), "{output}");

    // A worker that advertises the address of another node is rejected. A manager that does so is trusted, and the
    // reported conflict lists both nodes.
    let taken = cluster.host(3).address();
    for number in [2, 1] {
        cluster.kill_daemon(number);
        cluster.hosts[number - 1].args = vec!["--data-path-addr".into(), taken.clone()];
        cluster.start_daemon(number);
    }

    let rejection = format!("address {taken}:2378 is in use by node");
    cluster.wait_for("the worker is rejected", || cluster.host(2).ok(&["info"]).contains(&rejection));
    cluster.wait_for("node ls reports the address conflict", || {
        let output = cluster.host(1).orca(&["node", "ls"]).stderr;
        String::from_utf8_lossy(&output).contains(&format!("both advertise the address {taken}:2378"))
    });

    let conflicts = ["events", "--since", "1", "--until", "0s", "--filter", "event=conflict"];
    cluster.wait_for("the manager's daemon emits a conflict event", || {
        cluster.host(1).ok(&conflicts).contains("advertises the same address as this node")
    });
}

#[test]
fn prefer_local_picks_local_task_and_dnsrr_returns_all_tasks() {
    let cluster = start(2);
    let service = |name: &str, how: &str| {
        format!(
            "  {name}: {{image: busybox, command: [sh, -c, {SERVER_SCRIPT:?}], stop_grace_period: 0s, deploy: {{mode: global, {how}}}}}\n"
        )
    };

    let file = tempfile::NamedTempFile::new().unwrap();
    let services = service("near", "x-orca-prefer: local") + &service("round", "endpoint_mode: dnsrr");
    std::fs::write(file.path(), format!("services:\n{services}")).unwrap();
    cluster.host(1).ok(&["stack", "deploy", "-c", file.path().to_str().unwrap(), "shop"]);
    let container_of = |host: &Host, service| container_on(host, service).unwrap();
    let mut tasks: Vec<String> =
        cluster.hosts.iter().map(|host| container_address(host, &container_of(host, "round"))).collect();
    tasks.sort();

    for host in &cluster.hosts {
        let client = container_of(host, "round");
        let found = |name: &str| {
            exec_output(host, &client, &format!("nslookup -type=a {name} | sed -n 's/^Address: //p' | sort"))
        };
        cluster.wait_for("DNS returns all tasks", || {
            found("round") == tasks.join("\n") && found("tasks.near").lines().count() == 2
        });

        for task in &tasks {
            cluster.wait_for("each task responds", || {
                query_backends(host, &client, task, 1).iter().any(|(backend, _)| !backend.is_empty())
            });
        }

        let own = exec_output(host, &container_of(host, "near"), "hostname");
        cluster.wait_for("the local task responds", || {
            query_backends(host, &client, "near", 1).iter().any(|(backend, _)| *backend == own)
        });
        let replies = query_backends(host, &client, "near", 20);
        assert!(replies.len() == 20, "{replies:?} instead of {own}");
        assert!(replies.iter().all(|(backend, _)| *backend == own), "{replies:?} instead of {own}");
    }
}

#[test]
fn bridge_network_of_a_stack_is_separate_on_each_node() {
    let cluster = start(2);
    let manager = cluster.host(1);
    let text = format!(
        "services:\n  web: {{image: busybox, command: [sh, -c, {SERVER_SCRIPT:?}], hostname: '{{{{.Node.Hostname}}}}', \
         stop_grace_period: 0s, deploy: {{mode: global}}}}\nnetworks: {{default: {{driver: bridge}}}}\n"
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    manager.ok(&["stack", "deploy", "--detach=false", "-c", file.path().to_str().unwrap(), "shop"]);

    for host in &cluster.hosts {
        assert_eq!(host.ok(&["network", "inspect", "-f", "{{.Driver}} {{.Scope}}", "shop_default"]), "bridge swarm\n");
        let client = container_on(host, "web").unwrap();
        cluster.wait_for("the service name resolves only to the local task", || {
            let answers = query_backends(host, &client, "web", 4);
            !answers.is_empty() && answers.iter().all(|(backend, _)| *backend == host.name())
        });
    }
    cluster.wait_for("the doctor finds no problem", || manager.orca(&["network", "doctor"]).status.success());
}

#[test]
fn tasks_join_the_lan_with_the_settings_of_their_node() {
    let mut cluster = start(2);
    cluster.outside("10.77.0.200/24", "fd77::200/64");
    let run = |host: &Host, line: &str| host.ok(&Vec::from_iter(line.split(' ')));
    let configure = |number: usize| {
        let addresses = format!("--subnet 10.77.0.0/24 --gateway 10.77.0.200 --ip-range 10.77.0.10{number}/32");
        run(cluster.host(number), &format!("network create --config-only -o parent=eth0 {addresses} site"));
    };
    let wait_for_task = |cluster: &Cluster, number: usize| {
        cluster.wait_for("a machine on the LAN reaches the task", || {
            let connect = format!("exec 3<>/dev/tcp/10.77.0.10{number}/80");
            cluster.outside_command("timeout").args(["2", "bash", "-c", &connect]).output().unwrap().status.success()
        });
    };

    let manager = cluster.host(1);
    configure(1);
    run(manager, "network create -d macvlan --scope swarm --config-from site lan");
    run(manager, "network create -d overlay back");
    let flags = "--mode global --network back --network lan --restart-delay 1s --stop-grace-period 0s";
    run(manager, &format!("service create -d --name web {flags} busybox httpd -f"));
    wait_for_task(&cluster, 1);
    cluster.wait_for("the default route uses the LAN's router", || {
        let container = run(manager, "ps -q --filter name=web");
        let routes = manager.orca(&["exec", container.trim(), "ip", "route"]).stdout;
        String::from_utf8_lossy(&routes).contains("default via 10.77.0.200")
    });

    cluster.wait_for("the worker rejects its task", || {
        run(manager, "service ps --no-trunc web").contains("needs configuration network site")
    });
    configure(2);
    wait_for_task(&cluster, 2);

    let error = cluster.host(2).fails(&["network", "rm", "site"]);
    assert!(error.contains("in use by network lan"), "{error}");

    cluster.cut_power(2);
    cluster.boot(2);
    wait_for_task(&cluster, 2);
}
