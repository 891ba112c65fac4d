//! Tests for the `orca proxy` process and its supervision.

use std::fs::{self, File};
use std::io::Read;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use testkit::{Cluster, Host};

use crate::cluster::with_busybox;
use crate::support::{Node, orca_binary};

const HTTP: &str = "http://plain.localhost/";
const HTTPS: &str = "https://secure.localhost/";
const ROUTES: &str = "x-orca-routes: [{host: plain.localhost, target: 80, tls: off}, 'secure.localhost:80']";
const CURL: [&str; 4] = ["curl", "-fskN", "--max-time", "120"];
/// Sends half of a response, and the rest when the file `gate` exists.
const SLOW_CGI: &str = "#!/bin/sh\nprintf 'Content-Type: text/plain\\r\\n\\r\\nfirst '\n\
                        until [ -e /www/gate ]; do sleep 0.1; done\nprintf last\n";

/// Writes a project whose web server exits as soon as it gets its stop signal.
fn write_project(node: &Node, keys: &str) {
    fs::create_dir_all(node.files().join("cgi-bin")).unwrap();
    node.file("index.html", "hello");
    let service = "image: busybox, command: httpd -f -h /www, init: true, volumes: ['.:/www'], stop_grace_period: 2m";
    node.file("compose.yml", &format!("name: shop\nservices:\n  web: {{{service},\n    {keys}}}\n"));
}

fn deploy(node: &Node) {
    write_project(node, ROUTES);
    fs::set_permissions(node.file("cgi-bin/slow", SLOW_CGI), fs::Permissions::from_mode(0o755)).unwrap();
    node.ok(&["up", "-d"]);
    node.wait_for("the routes are served", || serves(node, HTTP) && serves(node, HTTPS));
}

fn serves(node: &Node, url: &str) -> bool {
    node.host_command(CURL[0]).args(&CURL[1..]).arg(url).output().unwrap().stdout == b"hello"
}

fn read(node: &Node, name: &str) -> String {
    fs::read_to_string(node.files().join(name)).unwrap()
}

fn signal(pid: i32, signal: Signal) {
    kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();
}

/// A process that is killed at the end of the test.
struct Background(Child);

impl Background {
    /// Runs `command` on the node's host, and writes its output to the file `name`.
    fn start(node: &Node, name: &str, command: &[&str]) -> Self {
        let output = File::create(node.files().join(name)).unwrap();
        Self(node.host_command(command[0]).args(&command[1..]).stdin(Stdio::null()).stdout(output).spawn().unwrap())
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn start_slow_request(node: &Node) -> Background {
    let _ = fs::remove_file(node.files().join("gate"));
    let client = Background::start(node, "slow", &[&CURL[..], &["http://plain.localhost/cgi-bin/slow"]].concat());
    node.wait_for("the response has begun", || read(node, "slow") == "first ");
    client
}

fn finish_slow_request(node: &Node, mut client: Background) {
    node.file("gate", "");
    assert!(client.0.wait().unwrap().success());
    assert_eq!(read(node, "slow"), "first last");
}

#[test]
fn proxy_is_unprivileged_and_is_replaced_after_a_crash() {
    let mut node = Node::start().with_busybox();
    assert!(node.proxy_pids().is_empty());
    deploy(&node);
    for address in ["http://127.0.0.1/", "http://[::1]/"] {
        assert_eq!(node.in_host(&[&CURL[..], &["-H", "Host: plain.localhost", address]].concat()), "hello");
    }
    let pid = node.proxy_pids()[0];
    for thread in fs::read_dir(format!("/proc/{pid}/task")).unwrap() {
        let status = fs::read_to_string(thread.unwrap().path().join("status")).unwrap();
        let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim();
        assert_eq!(["Uid:", "Gid:"].map(field), ["65529\t65529\t65529\t65529"; 2]);
        assert_eq!(["CapPrm:", "CapInh:", "CapBnd:"].map(field), ["0000000000000000"; 3]);
        assert_eq!(["Groups:", "NoNewPrivs:"].map(field), ["", "1"]);
    }
    assert_eq!(fs::read_dir(format!("/proc/{pid}/root")).unwrap().count(), 0);
    // Root owns the files of a process that is not dumpable.
    assert_eq!(node.in_host(&["stat", "-c", "%u", &format!("/proc/{pid}/mem")]), "0\n");

    // A connection that the old process never accepted is served by the new one.
    signal(pid, Signal::STOP);
    node.wait_for("every thread has stopped", || {
        let mut threads = fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
        threads.all(|thread| fs::read_to_string(thread.path().join("stat")).unwrap().contains(") T "))
    });
    let mut client = Background::start(&node, "queued", &[&CURL[..], &[HTTPS]].concat());
    node.wait_for("the client has connected", || {
        !node.in_host(&["ss", "-Htn", "state", "established", "dport", ":443"]).is_empty()
    });
    signal(pid, Signal::KILL);
    assert!(client.0.wait().unwrap().success());

    node.reset();
    assert!(node.proxy_pids().is_empty());
    assert!(!node.data_dir().join("proxy").exists());
}

#[test]
fn no_request_is_lost_across_a_daemon_restart_and_an_upgrade() {
    let mut node = Node::start().with_busybox();
    deploy(&node);
    let old = node.proxy_pids();
    let slow = start_slow_request(&node);
    let script = format!("while :; do curl -sk -w ' %{{http_code}}\\n' {HTTP} {HTTPS} {HTTP} {HTTPS}; done");
    let _load = Background::start(&node, "load", &["sh", "-c", &script]);
    let await_requests = |node: &Node| {
        let before = read(node, "load").lines().count();
        node.wait_for("more requests have finished", || read(node, "load").lines().count() > before + 12);
    };
    node.kill_daemon();
    await_requests(&node);
    node.start_daemon();
    await_requests(&node);
    assert_eq!(node.proxy_pids(), old);

    let upgraded = node.dir().join("orca").display().to_string();
    node.in_host(&["cp", orca_binary(), &upgraded]);
    node.kill_daemon();
    node.start_daemon_from(&upgraded);
    node.wait_for("the old proxy has closed its listeners", || {
        !node.in_host(&["ss", "-Htlnp"]).contains(&format!("pid={},", old[0]))
    });
    finish_slow_request(&node, slow);
    node.wait_for("the old proxy has exited", || !node.proxy_pids().contains(&old[0]));
    await_requests(&node);
    let results = read(&node, "load");
    let failures: Vec<_> = results.rsplit_once('\n').unwrap().0.lines().filter(|line| *line != "hello 200").collect();
    assert!(failures.is_empty(), "{failures:?}");
}

#[test]
fn locked_daemon_leaves_the_proxy_its_keys() {
    let mut node = Node::start().with_busybox();
    node.ok(&["swarm", "init", "--autolock", "--advertise-addr", "127.0.0.1"]);
    let key = node.file("key", &node.ok(&["swarm", "unlock-key", "-q"]));
    node.wait_for("the node's key is locked", || !node.data_dir().join("swarm/key.pem").exists());
    deploy(&node);
    node.kill_daemon();
    node.start_daemon();
    // Publishing a port waits for the supervisor's first pass.
    node.ok(&["run", "--rm", "-p", "8080:80", "busybox", "true"]);
    assert!(serves(&node, HTTPS));
    assert!(node.orca_command(&["swarm", "unlock"]).stdin(File::open(key).unwrap()).status().unwrap().success());
}

#[test]
fn requests_finish_before_up_or_down_stops_their_task() {
    let node = Node::start().with_busybox();
    deploy(&node);
    for command in [&["up", "-d", "--force-recreate"][..], &["down"]] {
        node.wait_for("the route is served", || serves(&node, HTTP));
        let slow = start_slow_request(&node);
        let mut command = Background(node.orca_command(command).spawn().unwrap());
        node.wait_for("the task gets no new requests", || !serves(&node, HTTP));
        // Without a drain, the task would stop in this time.
        std::thread::sleep(Duration::from_millis(500));
        finish_slow_request(&node, slow);
        assert!(command.0.wait().unwrap().success());
    }
    node.wait_for("the proxy has exited", || node.proxy_pids().is_empty());
}

#[test]
fn port_conflicts_are_rejected_reported_and_retried() {
    let node = Node::start().with_busybox();
    let occupy = |port: u16| {
        net::netlink::netns::within(&node.netns_path(), || Ok(TcpListener::bind(("0.0.0.0", port)).unwrap())).unwrap()
    };
    let error_of = |args: &[&str]| {
        let output = node.orca(args);
        assert!(!output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    write_project(&node, ROUTES);
    node.ok(&["run", "-d", "--name", "other", "-p", "80:80", "busybox", "sleep", "1000"]);
    let listener = occupy(443);
    let error = error_of(&["up", "-d"]);
    for part in ["compose.yml:4", "port 80: container other", "port 443: the port is already in use"] {
        assert!(error.contains(part), "{error}");
    }
    drop(listener);
    node.ok(&["rm", "-f", "other"]);
    node.wait_for("the ports are free", || node.orca(&["up", "-d"]).status.success());
    deploy(&node);
    let error = error_of(&["run", "--rm", "-p", "80:80", "busybox", "true"]);
    assert!(error.contains("HTTP proxy"), "{error}");

    let listener = occupy(8080);
    node.ok(&["swarm", "update", "--proxy-http-port", "8080"]);
    node.wait_for("the conflict is reported", || {
        format!("{:?}", node.orca(&["route", "ls"])).contains("cannot listen on port 8080")
    });
    assert!(serves(&node, HTTPS));
    assert!(!serves(&node, HTTP));
    drop(listener);
    node.wait_for("the new port is served", || serves(&node, "http://plain.localhost:8080/"));

    write_project(&node, "ports: ['8080:80']");
    node.ok(&["up", "-d"]);
    node.wait_for("the published port has replaced the route", || serves(&node, "http://127.0.0.1:8080/"));
}

#[test]
fn requests_are_counted_and_logged_without_the_daemon() {
    let mut node = Node::start_with(&["--metrics-addr", "127.0.0.1:9400"]).with_busybox();
    deploy(&node);
    node.kill_daemon();
    assert!(!serves(&node, "http://plain.localhost/missing?token=secret"));
    node.start_daemon();
    let labels = r#"service="shop-web",host="plain.localhost",path="/""#;
    let mut metrics = String::new();
    node.wait_for("the request is counted", || {
        metrics = node.get("http://127.0.0.1:9400/metrics").unwrap_or_default();
        metrics.contains(&format!("orca_proxy_requests_total{{{labels},code=\"4xx\"}} 1\n"))
    });
    assert!(metrics.contains(&format!("orca_proxy_request_duration_seconds_bucket{{{labels},le=\"+Inf\"}}")));
    for name in metrics.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()) {
        assert!(include_str!("../../../docs/reference/metrics.md").contains(name), "{name} is not documented");
    }

    node.wait_for("the request is logged", || {
        node.ok(&["route", "logs"]).contains(" GET http://plain.localhost/missing 404 ")
    });
    assert!(!node.ok(&["route", "logs", "secure.localhost"]).contains("plain.localhost"));
    let last = node.ok(&["route", "logs", "--tail", "1", "--format", "json", "plain.localhost"]);
    assert_eq!(serde_json::from_str::<serde_json::Value>(&last).unwrap()["service"], "shop-web");
    let output = File::create(node.files().join("followed")).unwrap();
    let _follower = Background(node.orca_command(&["route", "logs", "-f"]).stdout(output).spawn().unwrap());
    node.wait_for("existing lines are printed", || read(&node, "followed").contains("/missing"));
    assert!(serves(&node, "https://secure.localhost/index.html"));
    node.wait_for("new lines are printed", || read(&node, "followed").contains("/index.html 200 5B"));
}

#[test]
fn remote_requests_are_drained_and_logs_of_all_nodes_are_merged() {
    let mut cluster = Cluster::start(std::path::Path::new(orca_binary()), 2);
    with_busybox(&cluster);
    cluster.form(1, 1);
    let manager = cluster.host(1);
    let worker = cluster.host(2);
    let create = "service create --name web --init --stop-grace-period 2m --constraint node.role==worker \
                  --route host=plain.localhost,target=80,tls=off busybox sh -c";
    let script = "mkdir -p /www/cgi-bin; cd /www; printf hello > index.html; printf %s \"$0\" > cgi-bin/slow; \
                  chmod +x cgi-bin/slow; exec httpd -f";
    manager.ok(&create.split(' ').chain([script, SLOW_CGI]).collect::<Vec<_>>());
    let curl = |host: &Host, path: &str| {
        let mut command = host.command(CURL[0]);
        command.args(&CURL[1..]).arg(format!("{HTTP}{path}")).stdout(Stdio::piped());
        command
    };
    let serves = |host| curl(host, "").output().unwrap().stdout == b"hello";
    cluster.wait_for("both nodes serve the route", || serves(manager) && serves(worker));
    cluster.wait_for("both logs are merged", || {
        let log = manager.ok(&["route", "logs"]);
        log.contains(" host1 ") && log.contains(" host2 ")
    });

    let container = worker.ok(&["ps", "-q"]);
    let mut slow = Background(curl(manager, "cgi-bin/slow").spawn().unwrap());
    let mut response = slow.0.stdout.take().unwrap();
    response.read_exact(&mut [0; "first ".len()]).unwrap();
    manager.ok(&["service", "scale", "--detach", "web=0"]);
    cluster.wait_for("the task gets no new requests", || !serves(manager) && !serves(worker));
    // Without a drain, the task would stop in this time.
    std::thread::sleep(Duration::from_secs(1));
    // The container may stop before this command has finished.
    worker.orca(&["exec", container.trim(), "touch", "/www/gate"]);
    assert_eq!(std::io::read_to_string(response).unwrap(), "last");

    worker.ok(&["swarm", "leave"]);
    cluster.wait_for("the worker's proxy has exited", || {
        !worker.command("pgrep").args(["-f", "^orca proxy"]).output().unwrap().status.success()
    });
}

#[test]
fn requests_finish_before_up_replaces_their_task_on_a_worker() {
    let mut cluster = Cluster::start(std::path::Path::new(orca_binary()), 2);
    with_busybox(&cluster);
    cluster.form(1, 1);
    let worker = cluster.host(2);
    let script = "mkdir -p /www/cgi-bin; cd /www; printf hello > index.html; printf %s \"$$0\" > cgi-bin/slow; \
                  chmod +x cgi-bin/slow; exec httpd -f";
    let command = serde_json::json!(["sh", "-c", script, SLOW_CGI]);
    let service = format!("image: busybox, command: {command}, init: true, stop_grace_period: 2m, {ROUTES}");
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), format!("name: shop\nservices:\n  web: {{{service}}}\n")).unwrap();
    let up = ["compose", "-f", file.path().to_str().unwrap(), "up", "-d", "--force-recreate"];
    worker.ok(&up);
    let curl = |path: &str| {
        let mut command = worker.command(CURL[0]);
        command.args(&CURL[1..]).arg(format!("{HTTP}{path}")).stdout(Stdio::piped());
        command
    };
    let serves = || curl("").output().unwrap().stdout == b"hello";
    cluster.wait_for("the worker serves the route", serves);

    let container = worker.ok(&["container", "ls", "-q"]);
    let mut slow = Background(curl("cgi-bin/slow").spawn().unwrap());
    let mut response = slow.0.stdout.take().unwrap();
    response.read_exact(&mut [0; "first ".len()]).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| worker.ok(&up));
        cluster.wait_for("the task gets no new requests", || !serves());
        // Without a drain, the task would stop in this time.
        std::thread::sleep(Duration::from_secs(1));
        // The container may stop before this command has finished.
        worker.orca(&["exec", container.trim(), "touch", "/www/gate"]);
        assert_eq!(std::io::read_to_string(response).unwrap(), "last");
    });
}
