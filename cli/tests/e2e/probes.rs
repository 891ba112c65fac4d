//! Tests for startup, readiness and liveness probes.

use crate::support::Node;

#[test]
fn probes_reach_every_kind_of_listener_and_liveness_restarts_under_up() {
    let node = Node::start().with_busybox();
    let file = "
name: shop
x-base: &base {image: busybox, init: true}
x-ready: &ready {readiness: {tcp: {port: 8080}, interval: 100ms}}
services:
  own: {<<: *base, command: [sh, -c, 'exec httpd -f -p $$(hostname -i):8080'], x-orca-probes: *ready}
  shared: {<<: *base, command: sleep 1000, network_mode: 'service:own', x-orca-probes: *ready}
  host: {<<: *base, command: httpd -f -p 8080, network_mode: host, x-orca-probes: *ready}
  debug: {image: busybox, command: sleep 1000, pid: 'service:web'}
  web:
    <<: *base
    command: sh -c 'touch /tmp/alive; exec httpd -f -h /tmp -p 127.0.0.1:80'
    depends_on: {own: {condition: service_healthy}}
    x-orca-probes:
      startup: {tcp: {port: 80}, interval: 100ms, retries: 1000}
      liveness: {http: {port: 80, path: /alive}, interval: 100ms, timeout: 1m}
";
    node.file("compose.yml", file);
    node.ok(&["up", "-d", "--wait"]);

    node.ok(&["exec", "-d", "shop-web-1", "rm", "/tmp/alive"]);
    let state = || node.ok(&["inspect", "-f", "{{.RestartCount}} {{.State.Health.Status}}", "shop-web-1"]);
    node.wait_for("the container has restarted", || state() == "1 healthy\n");
    node.wait_for("its PID namespace is shared again", || {
        node.ok(&["exec", "shop-web-1", "ps"]).contains("sleep 1000")
    });
    node.ok(&["compose", "down", "-t", "0"]);
}

#[test]
fn unready_task_leaves_its_published_port_and_returns_without_a_restart() {
    let mut node = Node::start().with_busybox();
    let file = "
services:
  web:
    image: busybox
    init: true
    command: sh -c 'echo hello >/tmp/index.html; touch /tmp/ready; exec httpd -f -h /tmp'
    ports: ['8080:80']
    x-orca-probes:
      readiness: {http: {port: 80, path: /ready}, interval: 100ms, timeout: 1m}
";
    node.file("stack.yml", file);
    node.ok(&["stack", "deploy", "-c", "stack.yml", "shop"]);
    let serves = |node: &Node| node.get("http://127.0.0.1:8080/").is_some();
    node.wait_for("the task serves", || serves(&node));

    let id = node.ok(&["ps", "-q"]);
    node.ok(&["exec", id.trim(), "rm", "/tmp/ready"]);
    node.wait_for("the task gets no traffic", || !serves(&node));
    node.wait_for("the cause is reported", || node.ok(&["why", "shop_web"]).contains("(HTTP status 404)"));

    node.kill_daemon();
    node.start_daemon();
    node.wait_for("the task is unready", || node.ok(&["ps"]).contains("(unready)"));

    node.ok(&["exec", id.trim(), "touch", "/tmp/ready"]);
    node.wait_for("the task serves again", || serves(&node));
    assert_eq!(node.ok(&["inspect", "-f", "{{.RestartCount}}", id.trim()]), "0\n");
}
