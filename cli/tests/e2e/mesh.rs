//! Tests for overlay networks that span several nodes.

use std::io::{BufRead, BufReader, Read};
use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::Value;

use crate::hosts::{Cluster, Host};
use crate::metrics;
use crate::support::busybox;

/// Starts a cluster of `hosts` hosts with the first as manager, and imports busybox on all of them.
fn start(hosts: usize) -> Cluster {
    let mut cluster = Cluster::start(Path::new(env!("CARGO_BIN_EXE_orca")), hosts);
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
const ANSWER: &str = "mkdir /www /www/cgi-bin; head -c 3000000 /dev/zero | tr '\\0' 'x' > /www/big; \
                      printf '#!/bin/sh\\necho; echo $$(hostname) $$REMOTE_ADDR\\n' > /www/cgi-bin/me; \
                      chmod +x /www/cgi-bin/me; exec httpd -f -h /www -p 80";

/// Returns a shell command that requests `path` from `address` and prints the last line of the response.
fn ask(address: &str, path: &str) -> String {
    format!("printf 'GET {path} HTTP/1.0\\r\\n\\r\\n' | nc -w 3 {address} 80 | tail -n 1 | tr -d '\\n'")
}

/// A network definition as written for Docker Swarm.
const FRONT: &str = "front: {driver: overlay, enable_ipv6: true, driver_opts: {encrypted: ''}}";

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
        service("web", "front", ANSWER),
        service("ask", "front", "exec sleep 600"),
        service("alone", "back", "exec sleep 600"),
    ];
    // Reuse one path, because a service's labels record the location of its file.
    let file = tempfile::NamedTempFile::new().unwrap();
    for count in 1..=services.len() {
        let text = format!("services:\n{}networks:\n  {FRONT}\n  back: {{}}\n", services[..count].concat());
        std::fs::write(file.path(), text).unwrap();
        host.ok(&["stack", "deploy", "--detach", "-c", file.path().to_str().unwrap(), "shop"]);
        let nodes = || host.ok(&["stack", "ps", "shop", "--format", "{{.Node}}"]);
        cluster.wait_for("every task is assigned to a node", || nodes().split_whitespace().count() == count * replicas);
    }
}

/// Returns the ID of a container of `service` on `host`.
fn container_on(host: &Host, service: &str) -> Option<String> {
    let found = host.ok(&["ps", "-q", "--filter", &format!("name=shop_{service}")]);
    found.lines().next().map(str::to_owned)
}

/// Returns a host other than `than` that runs `service`, and the ID of its container.
fn elsewhere<'a>(cluster: &'a Cluster, service: &str, than: Option<&Host>) -> (&'a Host, String) {
    let others = cluster.hosts.iter().filter(|host| than.is_none_or(|than| than.name() != host.name()));
    let mut found = others.filter_map(|host| Some((host, container_on(host, service)?)));
    found.next().unwrap_or_else(|| panic!("no other host runs {service}"))
}

/// Runs a script in a container and returns its trimmed stdout, ignoring failure.
fn within(host: &Host, container: &str, script: &str) -> String {
    let output = host.orca(&["exec", container, "sh", "-c", script]);
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

fn address(host: &Host, container: &str) -> String {
    let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}} {{end}}";
    host.ok(&["inspect", "-f", format, container]).split_whitespace().next().unwrap().to_owned()
}

/// Sends `times` requests to `name` from a container. Returns the backend's hostname and the client address it saw for
/// each request, sorted.
fn answers(host: &Host, asker: &str, name: &str, times: usize) -> Vec<(String, String)> {
    let find = format!(
        "case {name} in *.*|*:*) a={name};; *) a=$(nslookup -type=a {name} | sed -n 's/^Address: //p' | head -n 1);; esac"
    );
    let script = format!("{find}; for i in $(seq {times}); do {}; echo; done", ask("$a", "/cgi-bin/me"));
    let text = within(host, asker, &script);
    let mut found: Vec<_> = text
        .lines()
        .map(|line| {
            let (who, whom) = line.split_once(' ').unwrap_or((line, ""));
            (who.to_owned(), whom.to_owned())
        })
        .collect();
    found.sort();
    found
}

/// Plaintext marker sent after all other traffic. It ends the capture and proves that the capture can detect plaintext.
const LAST: &[u8] = b"xxxxxxxxxxxxxxxx and no more";

/// Reads a program's output until it reports that it is listening.
fn listens(said: &mut impl BufRead) {
    let mut text = String::new();
    while !text.contains("listening on") {
        assert_ne!(said.read_line(&mut text).unwrap(), 0, "{text}");
    }
}

/// Captures a host's `eth0` while `work` transfers at least 3 MB over it. Returns the number of packets that contain 16
/// consecutive `x` bytes.
pub fn plain_packets(host: &Host, work: impl FnOnce()) -> u64 {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net={}", host.network().display()));
    // The capture buffer is large enough to hold all packets until they are read.
    command.args(["--", "timeout", "60", "tcpdump", "-i", "eth0", "-p", "-U", "-B", "32768", "-w", "-"]);
    let mut capture = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut said = BufReader::new(capture.stderr.take().unwrap());
    listens(&mut said);
    work();
    host.in_netns(|| {
        let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
        socket.set_broadcast(true).unwrap();
        socket.send_to(LAST, "10.77.0.255:9").unwrap();
    });
    let mut file = capture.stdout.take().unwrap();
    let mut read = |length: usize| {
        let mut bytes = vec![0; length];
        file.read_exact(&mut bytes).expect("tcpdump captures the plaintext marker");
        bytes
    };
    // pcap-savefile(5): a file header, then a header with the length before each packet.
    read(24);
    let (mut total, mut plain, mut packet) = (0, 0_u64, Vec::<u8>::new());
    while !packet.ends_with(LAST) {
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
    let mut command = host.run_command("nsenter");
    command.args(["-t", pid.trim(), "--net", "--", "timeout", "30", "iperf3"]);
    command
}

/// Asserts that the iperf3 client can download 4 MB from the server.
fn transfers(mut client: Command, mut server: Command, address: &str) {
    let mut server = server.args(["--server", "--one-off", "--forceflush"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut said = BufReader::new(server.stdout.take().unwrap());
    listens(&mut said);
    let output = client.args(["--client", address, "--reverse", "--bytes", "4M", "--json"]).output().unwrap();
    let _ = server.wait();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    assert!(report["end"]["sum_received"]["bytes"].as_u64() >= Some(4_000_000), "{output:?}");
}

/// Returns whether the client gets responses from exactly `expected` backends of `web`, with no failed request.
fn is_heard(host: &Host, asker: &str, expected: usize) -> bool {
    let mut who: Vec<_> = answers(host, asker, "web", 15).into_iter().map(|(who, _)| who).collect();
    who.dedup();
    who.len() == expected && !who.contains(&String::new())
}

/// Checks an overlay network created on a manager with `network create`. Stacks, services and standalone containers on
/// all nodes can use it.
fn a_network_made_by_command(cluster: &Cluster) {
    let (manager, worker) = (cluster.host(1), cluster.host(2));
    let create = ["network", "create", "-d", "overlay", "--subnet"];
    assert!(worker.fails(&[&create[..], &["10.99.0.0/24", "data"]].concat()).contains("not a manager"));
    manager.ok(&[&create[..], &["10.99.0.0/24", "--attachable", "--label", "tier=data", "data"]].concat());
    let refused = manager.fails(&[&create[..], &["10.99.0.0/25", "other"]].concat());
    assert!(refused.contains("network other") && refused.contains("of network data"), "{refused}");
    let listed = ["network", "ls", "--filter", "label=tier=data", "--format", "{{.Name}} {{.Driver}} {{.Scope}}"];
    assert_eq!(manager.ok(&listed), "data overlay swarm\n");
    cluster.wait_for("the worker has the network", || worker.orca(&["network", "inspect", "data"]).status.success());
    let db = ["run", "-d", "--name", "db", "--hostname", "db", "--network", "data", "--network-alias", "store"];
    worker.ok(&[&db[..], &["--ip", "10.99.0.10", "busybox", "sh", "-c", &ANSWER.replace("$$", "$")]].concat());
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
    for (asker, name) in [("one_ask", "db"), ("two", "store"), ("three", "db")] {
        let finds = || {
            let id = manager.ok(&["ps", "-q", "--filter", &format!("name={asker}")]);
            answers(manager, id.trim(), name, 1).first().is_some_and(|(who, _)| who == "db")
        };
        cluster.wait_for("db is reachable from the other node", finds);
    }
    let refused = manager.fails(&["network", "rm", "data"]);
    for user in ["service one_ask", "service two", "container db on node host2", "container three on node host1"] {
        assert!(refused.contains(user), "{refused}");
    }
    chooses_addresses(cluster, manager, worker);
    worker.ok(&["rm", "-f", "db"]);
    manager.ok(&["rm", "-f", "three"]);
    manager.ok(&["stack", "rm", "one"]);
    manager.ok(&["service", "rm", "two"]);
    assert_eq!(manager.ok(&["network", "rm", "data"]), "data\n");
    manager.ok(&["network", "create", "-d", "overlay", "--opt", "encrypted", "idle"]);
    let told = |name| manager.ok(&["network", "inspect", "-f", "{{.Attachable}} {{json .Options}}", name]);
    assert_eq!(told("idle"), "false {\"encrypted\":\"\"}\n");
    assert!(told("shop_front").ends_with("{\"encrypted\":\"\"}\n"));
    assert!(manager.fails(&["run", "--rm", "--network", "idle", "busybox", "true"]).contains("--attachable"));
    assert_eq!(manager.ok(&["network", "prune", "-f"]), "Deleted Networks:\nidle\n\n");
    // A manager with no endpoint on a network still reports the services on it.
    manager.ok(&["network", "create", "-d", "overlay", "there"]);
    let far = ["service", "create", "-q", "--name", "far", "--stop-grace-period", "0s", "--network", "there"];
    manager.ok(&[&far[..], &["--constraint", "node.hostname==host2", "busybox", "sleep", "600"]].concat());
    tells_of_services(cluster, manager, worker);
    manager.ok(&["service", "rm", "far"]);
    manager.ok(&["network", "rm", "there"]);
}

/// Checks static addresses. `db` on the worker starts with an address outside all node blocks of `data`, and then takes
/// one from the block of the manager, which runs `three`.
fn chooses_addresses(cluster: &Cluster, manager: &Host, worker: &Host) {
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
    let is_found = |name: &str| answers(manager, "three", name, 1).first().is_some_and(|(who, _)| who == "db");
    cluster.wait_for("db is reachable at an address in the other node's block", || is_found(&free) && is_found("db"));
    let refused = manager.fails(&run(free.as_str()));
    assert!(refused.contains("container db"), "{refused}");
    // An address is released on disconnect, and when its container exits.
    manager.ok(&run("10.99.0.10"));
    cluster.wait_for("the address is released", || worker.orca(&run("10.99.0.10")).status.success());
}

/// Checks what both nodes report about the service `far`, which runs only on the worker, before and after it is scaled
/// to two tasks.
fn tells_of_services(cluster: &Cluster, manager: &Host, worker: &Host) {
    let task = worker.ok(&["ps", "-q", "--filter", "name=far"]);
    let mut vip = String::new();
    cluster.wait_for("the service name resolves", || {
        vip = within(worker, task.trim(), "nslookup -type=a far | sed -n 's/^Address: //p' | head -n 1");
        !vip.is_empty()
    });
    let version = |host: &Host, tasks: usize| {
        let mut far = Value::Null;
        cluster.wait_for("the service's tasks are serving", || {
            let told = host.ok(&["network", "inspect", "-v", "there"]);
            far = serde_json::from_str::<Value>(&told).unwrap()[0]["Services"]["far"].clone();
            far.to_string().matches("\"Serves\":true").count() == tasks
        });
        assert_eq!(far["VIP"], vip.as_str(), "{far}");
        far["Version"].as_u64().unwrap()
    };
    let before = [manager, worker].map(|host| version(host, 1));
    manager.ok(&["service", "scale", "--detach", "far=2"]);
    for (host, before, attachments) in [(manager, before[0], "0"), (worker, before[1], "2")] {
        let now = version(host, 2);
        assert!(0 < before && before < now, "{}: {before}, then {now}", host.name());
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
const PINGS: &str = "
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

/// A running [`PINGS`] script.
struct Pings(Child, BufReader<std::process::ChildStdout>);

impl Pings {
    fn start(host: &Host, container: &str, to: &str) -> Self {
        let pid = host.ok(&["inspect", "-f", "{{.State.Pid}}", container]);
        let mut command = host.run_command("nsenter");
        command.args(["-t", pid.trim(), "--net", "--", "python3", "-c", PINGS, to]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut said = BufReader::new(child.stdout.take().unwrap());
        let mut line = String::new();
        said.read_line(&mut line).unwrap();
        assert_eq!(line, "ready\n");
        Self(child, said)
    }

    /// Stops pinging. Returns the number of replies and the longest gap without a reply in milliseconds.
    fn end(mut self) -> (u64, u64) {
        drop(self.0.stdin.take());
        let text = std::io::read_to_string(self.1).unwrap();
        let _ = self.0.wait();
        let (count, longest) = text.trim().split_once(' ').unwrap();
        (count.parse().unwrap(), longest.parse().unwrap())
    }
}

fn number(host: &Host) -> usize {
    host.name().trim_start_matches("host").parse().unwrap()
}

fn run_dir(host: &Host) -> String {
    host.socket().trim_start_matches("unix://").trim_end_matches("/orca.sock").to_owned()
}

/// Returns the PID of a host's netd, in that host's PID namespace.
pub fn netd(host: &Host) -> String {
    // The brackets keep the pattern from matching its own command line.
    host.run(&["sh", "-c", "pgrep -f '[n]etd --run-dir' | sort -n | tail -n 1"]).trim().to_owned()
}

/// Starts a new netd that takes over from the host's current one, as in an upgrade.
pub fn replace_netd(cluster: &Cluster, host: &Host) -> Child {
    let before = netd(host);
    let mut command = host.run_command(host.program().to_str().unwrap());
    let successor = command.args(["netd", "--run-dir", &run_dir(host), "--takeover"]).spawn().unwrap();
    cluster.wait_for("the new netd has taken over", || {
        let now = netd(host);
        let is_gone = || host.run(&["sh", "-c", &format!("kill -0 {before} 2>&1 || echo gone")]).contains("gone");
        !now.is_empty() && now != before && is_gone()
    });
    successor
}

/// Checks that the mesh recovers from a netd handover, a deleted mesh interface, and a key that duplicates another
/// node's.
fn mends(cluster: &Cluster, first: &Host, asker: &str, second: &Host, there: &str) {
    let ping = format!("ping -c 1 -W 2 {there} > /dev/null && echo reached");
    let reaches = || within(first, asker, &ping) == "reached";
    let pings = Pings::start(first, asker, there);
    let mut successor = replace_netd(cluster, second);
    assert!(reaches());
    let (count, longest) = pings.end();
    eprintln!("handover: {count} pings got a reply, longest gap {longest} ms");
    // A loose bound. `make bench-net` measures this precisely.
    assert!(longest < 1_000, "{longest} ms");
    let device = first.run(&["sh", "-c", "ip -o link | sed -n 's/^[0-9]*: \\([^:]*mesh\\):.*/\\1/p'"]);
    first.run(&["ip", "link", "delete", device.trim()]);
    cluster.wait_for("the interface is recreated and traffic flows", reaches);
    // Duplicate the first node's key, as happens when a running machine is cloned.
    let file = |host: &Host| format!("{}/secrets/mesh", run_dir(host));
    let kept = |host: &Host| serde_json::from_str::<Value>(&host.run(&["cat", &file(host)])).unwrap();
    let mut own = kept(second);
    own["secret"] = kept(first)["secret"].clone();
    second.run(&["sh", "-c", "printf %s \"$0\" > \"$1\"", &own.to_string(), &file(second)]);
    second.run(&["kill", "-9", &netd(second)]);
    successor.wait().unwrap();
    let repairs = ["events", "--since", "1", "--until", "0s", "--filter", "event=repair"];
    let is_told = || second.ok(&repairs).contains("another node was using this node's WireGuard key");
    cluster.wait_for("the node generates a new key", is_told);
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
        let Some(asker) = container_on(host, "ask") else { continue };
        cluster.wait_for("all backends of the service respond", || is_heard(host, &asker, 3));
    }
    let (first, asker) = elsewhere(&cluster, "ask", None);
    let (second, web) = elsewhere(&cluster, "web", Some(first));
    let (third, alone) = elsewhere(&cluster, "alone", None);
    // The backend sees the client's own address.
    let own = address(first, &asker);
    let there = address(second, &web);
    let heard = answers(first, &asker, &there, 2);
    assert!(heard.iter().all(|(_, whom)| whom.contains(&own)) && heard.len() == 2, "{heard:?} to {own}");
    // The same holds for IPv6, although the underlay is IPv4-only.
    let six = |host: &Host, container: &str| {
        let format = "{{range .NetworkSettings.Networks}}{{.GlobalIPv6Address}}{{end}}";
        host.ok(&["inspect", "-f", format, container]).trim().to_owned()
    };
    let heard = answers(first, &asker, &six(second, &web), 2);
    let own = six(first, &asker);
    assert!(
        own.contains(':') && heard.iter().all(|(_, whom)| whom.contains(&own)) && heard.len() == 2,
        "{heard:?} to {own}"
    );
    // `tasks.web` resolves to all tasks.
    let names = within(first, &asker, "nslookup tasks.web 2>/dev/null | grep -c 'Address.*: *10\\.'");
    assert_eq!(names, "3", "{}", within(first, &asker, "nslookup tasks.web"));
    a_network_made_by_command(&cluster);
    // Different networks are isolated from each other in both directions.
    assert_eq!(within(third, &alone, &ask(&there, "/cgi-bin/me").replace("-w 3", "-w 1")), "");
    let (fourth, other) = elsewhere(&cluster, "alone", Some(third));
    let away = address(fourth, &other);
    assert_eq!(within(first, &asker, &format!("ping -c 1 -W 1 {away} > /dev/null && echo reached")), "");
    assert_eq!(within(third, &alone, &format!("ping -c 1 -W 2 {away} > /dev/null && echo reached")), "reached");
    // A large response arrives intact, and is encrypted on the wire.
    let sum = within(second, &web, "md5sum < /www/big");
    let plain = plain_packets(first, || {
        assert_eq!(within(first, &asker, &format!("{} | md5sum", ask(&there, "/big"))), sum);
    });
    assert_eq!(plain, 0, "plaintext packets on the wire");
    transfers(iperf3(first, &asker), iperf3(second, &web), &there);
    // Restarting the daemon loses no packets. At the same time, lower the path MTU to the other node.
    let pings = Pings::start(first, &asker, &there);
    let (at, to) = (number(first), number(second));
    second.run(&["ip", "route", "add", &first.address(), "dev", "eth0", "mtu", "1400"]);
    cluster.kill_daemon(to);
    cluster.hosts[to - 1].args = ["--metrics-addr", "127.0.0.1:9400"].map(str::to_owned).into();
    cluster.start_daemon(to);
    let (first, second) = (cluster.host(at), cluster.host(to));
    // Both ends lower their MTU to the path MTU minus 80 bytes of mesh overhead. Existing containers can still send
    // large responses.
    let heeds = |host: &Host| !host.run(&["sh", "-c", "ip -o link | grep 'mtu 1320' || true"]).is_empty();
    cluster.wait_for("both ends have lowered their MTU", || [first, second].into_iter().all(heeds));
    let (count, longest) = pings.end();
    assert!(count > 50 && longest == 0, "{count} pings got a reply, longest gap {longest} ms");
    assert_eq!(within(first, &asker, &format!("{} | md5sum", ask(&there, "/big"))), sum);
    mends(&cluster, first, &asker, second, &there);
    // Every metric that a worker serves is documented, and it serves all metrics documented under "Other nodes".
    let text = cluster.host(to).run(&["curl", "-fsS", "http://127.0.0.1:9400/metrics"]);
    let ([listed, of_cluster], counted) = (metrics::listed(), metrics::counted(&text));
    assert!(counted.is_superset(&of_cluster) && counted.is_subset(&(&listed | &of_cluster)), "{text}");
    assert!(text.contains("orca_mesh_peers 2\n") && !text.contains("orca_raft_"), "{text}");
    // `network doctor` finds all paths working, and then names the one that is blocked.
    let manager = cluster.host(1);
    cluster.wait_for("the doctor finds no problem", || manager.orca(&["net", "doctor", "shop_web"]).status.success());
    // Given a node, the doctor checks only that node.
    let found = manager.ok(&["net", "doctor", "--format", "{{.State}} {{.Node}} {{.Hop}} {{.Of}}", "host2"]);
    assert!(found.lines().all(|line| line.starts_with("ok host2 ")), "{found}");
    assert!(found.contains("mesh host1") && found.contains("mesh host3"), "{found}");
    let cut = "table ip cut { chain c { type filter hook input priority 0; udp dport 2378 drop; }; }";
    cluster.host(to).run(&["nft", cut]);
    let found = manager.orca(&["net", "doctor", "--quiet", "shop_web"]);
    let said = String::from_utf8_lossy(&found.stdout).into_owned();
    let silent = format!("peer does not respond at {}", cluster.host(to).address());
    assert!(found.status.code() == Some(1) && said.contains(&silent) && said.contains("allow UDP port 2378"), "{said}");
    // A worker that advertises another node's address is rejected. A manager is trusted, and the conflict is reported
    // with both nodes.
    let taken = cluster.host(3).address();
    for number in [2, 1] {
        cluster.kill_daemon(number);
        cluster.hosts[number - 1].args = vec!["--data-path-addr".into(), taken.clone()];
        cluster.start_daemon(number);
    }
    let refusal = format!("address {taken}:2378 is in use by node");
    cluster.wait_for("the worker is rejected", || cluster.host(2).ok(&["info"]).contains(&refusal));
    cluster.wait_for("node ls reports the address conflict", || {
        let said = cluster.host(1).orca(&["node", "ls"]).stderr;
        String::from_utf8_lossy(&said).contains(&format!("both advertise the address {taken}:2378"))
    });
    let conflicts = ["events", "--since", "1", "--until", "0s", "--filter", "event=conflict"];
    cluster.wait_for("the manager's daemon emits a conflict event", || {
        cluster.host(1).ok(&conflicts).contains("advertises the same address as this node")
    });
}

#[test]
fn a_service_is_asked_on_the_same_node_first_or_by_the_addresses_of_its_tasks() {
    let cluster = start(2);
    let service = |name: &str, how: &str| {
        format!(
            "  {name}: {{image: busybox, command: [sh, -c, {ANSWER:?}], stop_grace_period: 0s, deploy: {{mode: global, {how}}}}}\n"
        )
    };
    let file = tempfile::NamedTempFile::new().unwrap();
    let services = service("near", "x-orca-prefer: local") + &service("round", "endpoint_mode: dnsrr");
    std::fs::write(file.path(), format!("services:\n{services}")).unwrap();
    cluster.host(1).ok(&["stack", "deploy", "-c", file.path().to_str().unwrap(), "shop"]);
    let of = |host: &Host, service| container_on(host, service).unwrap();
    let mut tasks: Vec<String> = cluster.hosts.iter().map(|host| address(host, &of(host, "round"))).collect();
    tasks.sort();
    for host in &cluster.hosts {
        let asker = of(host, "round");
        let found =
            |name: &str| within(host, &asker, &format!("nslookup -type=a {name} | sed -n 's/^Address: //p' | sort"));
        cluster.wait_for("DNS returns all tasks", || {
            found("round") == tasks.join("\n") && found("tasks.near").lines().count() == 2
        });
        for task in &tasks {
            cluster.wait_for("each task responds", || {
                answers(host, &asker, task, 1).iter().any(|(who, _)| !who.is_empty())
            });
        }
        let own = within(host, &of(host, "near"), "hostname");
        cluster.wait_for("the local task responds", || {
            answers(host, &asker, "near", 1).iter().any(|(who, _)| *who == own)
        });
        let heard = answers(host, &asker, "near", 20);
        assert!(heard.len() == 20 && heard.iter().all(|(who, _)| *who == own), "{heard:?} instead of {own}");
    }
}
