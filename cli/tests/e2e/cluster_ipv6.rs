//! Tests for a cluster of hosts that have no IPv4 address.

use testkit::{Host, busybox};

use crate::cluster::start;

/// `web` has only IPv4, like most services. It runs on host2, which gets the image from host1.
const STACK: &str = "
services:
  web:
    image: busybox
    command: [sh, -c, 'echo hello > /tmp/index.html; exec httpd -f -h /tmp']
    stop_grace_period: 0s
    networks: [back]
    ports: ['8080:80']
    x-orca-routes: [{host: shop.test, target: 80, tls: off}]
    deploy: {placement: {constraints: [node.hostname==host2]}}
  client:
    image: busybox
    command: [sleep, '600']
    stop_grace_period: 0s
    networks: [back]
    deploy: {placement: {constraints: [node.hostname==host1]}}
networks:
  back:
";

fn keep_only_ipv6(host: &Host, number: usize) {
    host.run(&["ip", "-4", "addr", "flush", "dev", "eth0"]);
    host.run(&["ip", "addr", "add", &format!("fd77::{number}/64"), "dev", "eth0", "nodad"]);
    host.run(&["ip", "-6", "route", "add", "default", "via", "fd77::200"]);
    // This is Ubuntu's default. It drops IPv4 packets from sources to which the host has no route.
    host.run(&["sh", "-c", "echo 2 > /proc/sys/net/ipv4/conf/all/rp_filter"]);
}

/// Runs the `swarm join` command that a manager has `printed`.
fn join(host: &Host, printed: &str) {
    let command = printed.lines().find_map(|line| line.trim().strip_prefix("orca swarm join ")).unwrap();
    let script = format!("exec \"$0\" -H \"$1\" swarm join {command}");
    host.run(&["sh", "-c", &script, host.program().to_str().unwrap(), &host.socket()]);
}

#[test]
fn hosts_without_ipv4_form_a_cluster_and_serve_on_every_node() {
    let cluster = start(3);
    cluster.outside("10.77.0.200/24", "fd77::200/64");
    for (number, host) in (1..).zip(&cluster.hosts) {
        keep_only_ipv6(host, number);
    }

    let first = cluster.host(1);
    join(cluster.host(2), &first.ok(&["swarm", "init"]));
    join(cluster.host(3), &first.ok(&["swarm", "join-token", "manager"]));

    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("compose.yml");
    std::fs::write(&file, STACK).unwrap();
    first.ok(&["import", busybox(dir.path()).to_str().unwrap(), "busybox"]);
    first.ok(&["stack", "deploy", "-c", file.to_str().unwrap(), "shop"]);

    // host1 has the task's network, host2 has the task, and host3 has neither.
    for number in 1..=3 {
        for port in [8080, 80] {
            let url = format!("http://[fd77::{number}]:{port}/");
            cluster.wait_for(&format!("{url} responds"), || {
                let mut curl = cluster.outside_command("curl");
                curl.args(["-s", "-m", "3", "--noproxy", "*", "-H", "Host: shop.test", &url]);
                curl.output().unwrap().stdout == b"hello\n"
            });
        }
    }

    let client = first.ok(&["ps", "-q", "--filter", "name=shop_client"]);
    assert_eq!(first.ok(&["exec", client.trim(), "wget", "-qO-", "http://web/"]), "hello\n");

    let bundle = dir.path().join("ann");
    first.ok(&["user", "create", "ann", "--role=viewer", "-o", bundle.to_str().unwrap()]);
    cluster.wait_for("the other manager accepts the user", || {
        let mut orca = cluster.outside_command(first.program().to_str().unwrap());
        orca.env("ORCA_HOST", "tcp://[fd77::3]").env("ORCA_TLS_VERIFY", "1").env("ORCA_CERT_PATH", &bundle);
        orca.args(["service", "ls"]).output().unwrap().status.success()
    });
}
