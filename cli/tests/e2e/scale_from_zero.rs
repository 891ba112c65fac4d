//! Tests that a request starts a service that has scaled to zero, and waits for it.

use std::process::{Child, Command, Stdio};

use crate::cluster::{self, with_busybox};
use crate::support::Node;

/// The server listens late, so that a request must wait for more than the start of its container.
const APPLICATION: &str = r#"
services:
  web:
    image: busybox
    command: [sh, -c, "mkdir -p /www; echo awake >/www/index.html; sleep 0.2; exec httpd -f -h /www"]
    stop_signal: SIGKILL
    stop_grace_period: 30s
    x-orca-routes: [{host: nap.test, target: 80, tls: off}]
    deploy:
      x-orca-autoscale: {min: 0, max: 2, concurrency: 10, idle: 1s}
"#;

fn request(mut curl: Command) -> Child {
    curl.args(["-sS", "--noproxy", "*", "--max-time", "90", "-H", "Host: nap.test", "http://127.0.0.1/"]);
    curl.stdout(Stdio::piped()).spawn().unwrap()
}

fn response(curl: Child) -> String {
    String::from_utf8(curl.wait_with_output().unwrap().stdout).unwrap()
}

#[test]
fn project_of_a_swarm_member_wakes_across_a_daemon_restart() {
    let mut host = Node::start().with_busybox();
    host.ok(&["swarm", "init", "--advertise-addr", "127.0.0.1"]);
    let file = host.file("compose.yml", APPLICATION);
    host.ok(&["up", "-d", "-f", file.to_str().unwrap()]);
    host.wait_for("the route works", || response(request(host.host_command("curl"))) == "awake\n");
    host.wait_for("the service is at zero", || host.ok(&["ps", "-q"]).is_empty());

    host.kill_daemon();
    let requests = [(); 4].map(|()| request(host.host_command("curl")));
    host.start_daemon();
    assert_eq!(requests.map(response), ["awake\n"; 4], "{}", host.daemon_log());
}

#[test]
fn stack_wakes_through_a_follower_after_the_leader_is_killed() {
    let mut cluster = cluster::start(3);
    with_busybox(&cluster);
    cluster.form(3, 0);

    let stack = format!("{APPLICATION}      placement: {{constraints: [node.hostname==host2]}}\n");
    let deployed = cluster.host(1).orca_with(&["stack", "deploy", "-d", "-c", "-", "nap"], &stack);
    assert!(deployed.status.success(), "{deployed:?}");
    cluster.wait_for("the route works", || response(request(cluster.host(3).command("curl"))) == "awake\n");
    cluster.wait_for("the service is at zero", || cluster.host(2).ok(&["ps", "-q"]).is_empty());

    cluster.kill_daemon(1);
    let requests = [2, 3].map(|number| request(cluster.host(number).command("curl")));
    assert_eq!(requests.map(response), ["awake\n"; 2]);
}

#[test]
fn idle_project_keeps_what_it_needs_until_down() {
    let host = Node::start().with_busybox();
    let application = APPLICATION.replace("mkdir", "echo started; mkdir");
    let volumes = "volumes:\n  data: {labels: [io.orca.volume.shared=true]}\n";
    let text = format!("name: nap{application}    volumes: [/cache, 'data:/data']\n{volumes}");
    let file = host.file("compose.yml", &text);
    let compose = |args: &[&str]| host.ok(&[&["compose", "-f", file.to_str().unwrap()], args].concat());

    compose(&["up", "-d"]);
    host.wait_for("the route works", || response(request(host.host_command("curl"))) == "awake\n");
    host.wait_for("the service is at zero", || host.ok(&["ps", "-q"]).is_empty());
    assert!(host.ok(&["compose", "ls"]).contains("idle(1)"));
    assert!(compose(&["logs"]).contains("started"));

    compose(&["stop"]);
    host.ok(&["system", "prune", "-af"]);
    host.ok(&["volume", "prune", "-af"]);
    assert_eq!(host.ok(&["volume", "ls", "-q"]).lines().count(), 2);

    compose(&["start"]);
    host.wait_for("the service wakes", || response(request(host.host_command("curl"))) == "awake\n");
    host.wait_for("the service is at zero", || host.ok(&["ps", "-q"]).is_empty());
    compose(&["down", "-v"]);
    assert_eq!(host.ok(&["volume", "ls", "-q"]), "");
}

#[test]
fn drain_reports_an_idle_service_with_an_anonymous_volume() {
    let host = Node::start().with_busybox();
    host.ok(&["swarm", "init", "--advertise-addr", "127.0.0.1"]);
    let stack = APPLICATION.replace("max: 2", "max: 1") + "    volumes: [/www]\n";
    host.ok(&["stack", "deploy", "-c", host.file("stack.yml", &stack).to_str().unwrap(), "nap"]);
    host.wait_for("the route works", || response(request(host.host_command("curl"))) == "awake\n");
    host.wait_for("the service is at zero", || host.ok(&["ps", "-q"]).is_empty());

    let error = host.fails(1, &["node", "drain", "self"]);
    assert!(error.contains("nap_web: Idle, and cannot start without its anonymous volume"), "{error}");
}
