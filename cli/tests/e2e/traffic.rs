//! Tests that no request is lost while tasks start and stop.

use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use testkit::{Cluster, Host};

use crate::cluster::{start, task_nodes, with_busybox};
use crate::load::LoadGenerator;

/// HTTP server script that responds after a delay, keeps connections alive, and has no graceful shutdown. It exits at
/// startup if `RELEASE` is `bad-4`, which makes replica 4 of a bad release fail.
pub const SERVER: &str = r#"
import http.server, os, socketserver, time
if os.environ['RELEASE'] == 'bad-4': raise SystemExit(1)
class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = 'HTTP/1.1'
    def do_GET(self):
        time.sleep(0.05)
        self.wfile.write(b'HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok')
    def log_message(*_): pass
class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 128
    server_bind = socketserver.TCPServer.server_bind # Its own asks for the host's name, which may take seconds.
Server(('', 80), Handler).serve_forever()
"#;

/// Server script that picks a random name. It replies to each datagram with the name, and sends the name repeatedly on
/// each TCP connection until two seconds after SIGTERM. It exits when all connections are finished and no more
/// datagrams arrive.
const SLOW_SERVER: &str = r#"
import os, signal, socket, threading, time
name, ends, answering, asked = os.urandom(4).hex().encode() + b'\n', threading.Event(), set(), 0
def on(kind):
    s = socket.socket(socket.AF_INET, kind); s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1); s.bind(('', 80)); return s
def datagrams(s):
    global asked
    while True:
        _, peer = s.recvfrom(100); asked = time.monotonic(); s.sendto(name, peer)
def answer(c):
    c.recv(100)
    while not ends.wait(0.4): c.sendall(name)
    for _ in range(5): c.sendall(name); time.sleep(0.4)
    c.sendall(b'whole\n'); c.close(); answering.remove(c)
def end():
    ends.wait()
    while answering or time.monotonic() - asked < 1: time.sleep(0.05)
    os._exit(0)
signal.signal(signal.SIGTERM, lambda *_: ends.set())
u, t = on(socket.SOCK_DGRAM), on(socket.SOCK_STREAM); t.listen(64)
threading.Thread(target=datagrams, args=(u,), daemon=True).start()
threading.Thread(target=end, daemon=True).start()
while True:
    c, _ = t.accept(); answering.add(c); threading.Thread(target=answer, args=(c,), daemon=True).start()
"#;

/// Client script for [`SLOW_SERVER`]. For each address it reads one TCP connection to its end, and meanwhile sends
/// datagrams from a fixed port. It prints one line of replies per connection or socket, without consecutive duplicates.
const SLOW_CLIENT: &str = r#"
import socket, sys, threading, time
heard, over = {}, threading.Event()
def note(key, word):
    words = heard.setdefault(key, [])
    if word not in words[-1:]: words.append(word)
def connect(ip):
    while True:
        try: return socket.create_connection((ip, 8081), 30)
        except ConnectionRefusedError: time.sleep(0.05)
def listen(ip):
    s = connect(ip); s.sendall(b'?')
    for line in s.makefile(): note('tcp ' + ip, line.strip())
def ask(ip):
    s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); s.connect((ip, 8081)); s.settimeout(3)
    while not over.is_set():
        try: s.send(b'?'); note('udp ' + ip, s.recv(100).decode().strip())
        except OSError as e: note('udp ' + ip, type(e).__name__)
        time.sleep(0.05)
def start(f):
    before, threads = len(heard), [threading.Thread(target=f, args=(ip,)) for ip in sys.argv[1:]]
    for t in threads: t.start()
    while len(heard) < before + len(threads): time.sleep(0.05)
    return threads
listeners, askers = start(listen), start(ask)
print('ready', flush=True)
for t in listeners: t.join()
over.set()
for t in askers: t.join()
for key in sorted(heard): print(key.split()[0], *heard[key])
"#;

/// Checks that flows to a stopping task stay with that task and finish within its grace period, whichever node they
/// entered through.
fn check_long_connections_are_drained(cluster: &Cluster) {
    let first = cluster.host(1);
    let options = "service create -q --name slow --update-order start-first --update-monitor 0s --stop-grace-period 40s \
        -p 8081:80 -p 8081:80/udp --mount type=bind,src=/,dst=/host,ro busybox chroot /host python3 -c";
    first.ok(&options.split_whitespace().chain([SLOW_SERVER]).collect::<Vec<_>>());
    let mut command = cluster.outside_command("python3");
    command.args(["-c", SLOW_CLIENT]).args(cluster.hosts.iter().map(Host::address)).stdout(Stdio::piped());

    let mut listener = command.spawn().unwrap();
    let mut stdout = BufReader::new(listener.stdout.take().unwrap());
    let mut text = String::new();
    stdout.read_line(&mut text).unwrap();
    assert_eq!(text, "ready\n");

    first.ok(&["service", "update", "-q", "--force", "slow"]);
    text.clear();
    stdout.read_to_string(&mut text).unwrap();
    assert!(listener.wait().unwrap().success());

    let name = text.split_whitespace().nth(1).unwrap_or_default();
    let expected = format!("tcp {name} whole\n").repeat(3) + &format!("udp {name}\n").repeat(3);
    assert_eq!(text, expected);
    first.ok(&["service", "rm", "slow"]);
}

/// Returns the stack file for a release. `migrate` exits with `code`. `web` starts after `migrate` succeeds, and has a
/// `post_start` hook.
fn stack_file(release: &str, code: u8) -> String {
    let server = serde_json::to_string(SERVER).unwrap();
    format!(
        r#"
services:
  migrate:
    image: busybox
    command: sh -c 'sleep 1; exit {code}'
    environment: {{RELEASE: "{release}"}}
    network_mode: none
    restart: "no"
    deploy: {{mode: replicated-job}}
  web:
    image: busybox
    command: [chroot, /host, python3, -c, {server}]
    stop_signal: SIGKILL
    environment: {{RELEASE: "{release}"}}
    volumes: ["/:/host:ro"]
    ports: ["8080:80"]
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
    post_start: [{{command: touch /tmp/greeted}}]
    pre_stop: [{{command: sleep 0.1}}]
    healthcheck:
      test: test -e /tmp/greeted && nc 127.0.0.1 80 < /dev/null
      interval: 1s
      start_period: 60s
      start_interval: 100ms
    deploy:
      replicas: 4
      update_config: {{order: start-first, parallelism: 2, monitor: 0s}}
      rollback_config: {{order: start-first, parallelism: 2, monitor: 0s}}
"#
    )
}

fn deploy(host: &Host, text: &str) -> (Option<i32>, String) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    let output = host.orca(&["stack", "deploy", "-c", file.path().to_str().unwrap(), "shop"]);
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

/// Returns the release of each running `web` container.
fn running_releases(cluster: &Cluster) -> Vec<String> {
    let on = |host: &Host| {
        let ids = host.ok(&["ps", "-q", "--filter", "name=shop_web"]);
        let ids: Vec<&str> = ids.lines().collect();
        let format = ["inspect", "-f", "{{range .Config.Env}}{{println .}}{{end}}"];
        let text = if ids.is_empty() { String::new() } else { host.ok(&[&format[..], &ids].concat()) };
        text.lines().filter_map(|line| Some(line.strip_prefix("RELEASE=")?.to_owned())).collect::<Vec<_>>()
    };
    cluster.hosts.iter().flat_map(on).collect()
}

/// Script that connects to an address, waits for data, and prints how the connection ended.
const IDLE_CLIENT: &str = "
import socket, sys
s = socket.create_connection((sys.argv[1], 80), 30); print('ready', flush=True)
try: print(s.recv(1))
except OSError as e: print(type(e).__name__)
";

/// Opens an idle connection from a task on another host to the task on host `other`, using the target task's own
/// address.
fn open_idle_connection(cluster: &Cluster, other: usize) -> Child {
    let on = |host: &Host| host.ok(&["ps", "-q", "--filter", "name=shop_web"]).lines().next().map(str::to_owned);
    let target = cluster.host(other);
    let address = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
    let address = target.ok(&["inspect", "-f", address, &on(target).unwrap()]);
    let mut other_hosts = cluster.hosts.iter().filter(|host| host.name() != target.name());
    let (host, id) = other_hosts.find_map(|host| Some((host, on(host)?))).unwrap();
    let mut command =
        host.orca_command(&["exec", &id, "chroot", "/host", "python3", "-c", IDLE_CLIENT, address.trim()]);
    let mut client = command.stdout(Stdio::piped()).spawn().unwrap();
    client.stdout.as_mut().unwrap().read_exact(&mut [0; "ready\n".len()]).unwrap();
    client
}

/// Starts external clients that send requests to port 8080 on `hosts`.
pub fn start_load(cluster: &Cluster, hosts: &[usize]) -> LoadGenerator {
    let target = |number: &usize| SocketAddr::new(cluster.host(*number).address().parse().unwrap(), 8080);
    // A deployment returns when its tasks are healthy, just before the nodes add them to their load balancers.
    cluster.wait_for("every node forwards the port", || {
        let connects = |number| std::net::TcpStream::connect_timeout(&target(number), Duration::from_secs(5)).is_ok();
        net::netlink::netns::within(&cluster.outside_network(), || Ok(hosts.iter().all(connects))).unwrap()
    });
    LoadGenerator::start(cluster.outside_network(), hosts.iter().map(target).collect())
}

#[test]
fn no_request_is_lost_during_updates_and_scaling() {
    let mut cluster = start(3);
    with_busybox(&cluster);
    cluster.form(1, 2);
    cluster.outside("10.77.0.200/24", "fd77::200/64");
    let first = cluster.host(1);
    let (code, stderr) = deploy(first, &stack_file("one", 0));
    assert_eq!(code, Some(0), "{stderr}");
    let clients = start_load(&cluster, &[1, 2, 3]);
    let started = Instant::now();
    let log_step = |what: &str| eprintln!("{what} after {:?}", started.elapsed());

    // A failing migration blocks the release. A successful one lets it proceed.
    let (code, stderr) = deploy(first, &stack_file("two", 3));
    assert_eq!(code, Some(3), "{stderr}");
    assert_eq!(running_releases(&cluster), ["one"; 4]);
    log_step("the release failed");
    let (code, stderr) = deploy(first, &stack_file("two", 0));
    assert_eq!(code, Some(0), "{stderr}");
    cluster.wait_for("the old tasks have stopped", || running_releases(&cluster) == ["two"; 4]);
    log_step("the release was rolled out");
    first.ok(&["service", "rollback", "-q", "shop_web"]);
    cluster.wait_for("the newer tasks have stopped", || running_releases(&cluster) == ["one"; 4]);
    log_step("the release was rolled back");
    // The managers roll back an update that fails halfway, while tasks of both releases are running.
    let bad = ["--update-failure-action", "rollback", "--env-add", "RELEASE=bad-{{.Task.Slot}}", "shop_web"];
    let output = first.orca(&[&["service", "update", "-q"], &bad[..]].concat());
    assert_eq!(output.status.code(), Some(123), "{}", String::from_utf8_lossy(&output.stderr));
    cluster.wait_for("the bad release's tasks have stopped", || running_releases(&cluster) == ["one"; 4]);
    log_step("a bad release was rolled back");
    first.ok(&["service", "update", "-q", "--update-order", "stop-first", "--env-add", "RELEASE=three", "shop_web"]);
    log_step("a stop-first release was rolled out");
    first.ok(&["service", "scale", "shop_web=6"]);
    first.ok(&["service", "scale", "shop_web=3"]);
    log_step("the service was scaled up and down");
    first.ok(&["node", "update", "--availability", "drain", "host3"]);
    cluster.wait_for("host3 has no tasks", || !task_nodes(first).contains(&"host3".to_owned()));
    first.ok(&["node", "update", "--availability", "active", "host3"]);
    log_step("a node was drained");
    check_long_connections_are_drained(&cluster);
    log_step("long connections were drained");
    let stats = clients.finish();
    assert!(stats.lost.is_empty(), "{:?}", stats.lost);

    // A node that loses power drops the requests it was serving. New requests go to other nodes as soon as the failure
    // is detected.
    first.ok(&["service", "update", "-q", "--force", "shop_web"]);
    assert!(task_nodes(first).contains(&"host3".to_owned()));
    let idle_client = open_idle_connection(&cluster, 3);
    let clients = start_load(&cluster, &[1, 2]);
    std::thread::sleep(Duration::from_millis(300));
    cluster.cut_power(3);
    let cut = Instant::now();
    let first = cluster.host(1);
    cluster.wait_for("host3's tasks are rescheduled", || {
        !task_nodes(first).contains(&"host3".to_owned()) && task_nodes(first).len() == 3
    });
    let failover_time = cut.elapsed();
    let stats = clients.finish();
    let new: Vec<_> = stats.lost.iter().filter(|lost| lost.connected.is_none_or(|at| at > cut)).collect();
    assert!(new.is_empty(), "{new:?}");
    // Clients do not keep waiting for the lost node. Connections to it are reset as soon as its tasks are rescheduled.
    assert!(
        stats.max_wait < failover_time + Duration::from_secs(5),
        "waited {:?}, but the failover took only {failover_time:?}",
        stats.max_wait
    );
    let end = idle_client.wait_with_output().unwrap().stdout;
    assert_eq!(
        String::from_utf8_lossy(&end),
        "ConnectionResetError\n",
        "a connection to a task's own address is reset too"
    );
}
