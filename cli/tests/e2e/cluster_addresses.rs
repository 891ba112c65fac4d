//! Tests for nodes whose address changes. A node is identified by its key, not its address.

use testkit::{Cluster, Host};

use crate::cluster::{deploy, node_ls, start, task_nodes, with_busybox};

/// Replaces the IP address of a host.
fn change_address(host: &Host, address: &str) {
    host.run(&["ip", "addr", "flush", "dev", "eth0"]);
    host.run(&["ip", "addr", "add", &format!("{address}/24"), "dev", "eth0"]);
}

fn all_are_ready(cluster: &Cluster, via: usize) -> bool {
    let nodes = node_ls(cluster.host(via));
    nodes.len() == cluster.hosts.len() && nodes.iter().all(|line| line.contains(" Ready "))
}

/// Returns the addresses that the managers have recorded for a node.
fn recorded_address(via: &Host, node: &str) -> String {
    let output = via.orca(&["node", "inspect", "-f", "{{.Status.Addr}}{{with .ManagerStatus}} {{.Addr}}{{end}}", node]);
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

#[test]
fn nodes_reconnect_after_address_change() {
    let mut cluster = start(3);
    with_busybox(&cluster);
    let [first, second, third] = [cluster.host(1), cluster.host(2), cluster.host(3)];
    let error = first.fails(&["swarm", "init", "--advertise-addr", "eth9"]);
    assert!(error.contains("or the name of a network interface"), "{error}");

    // Advertise an interface name, which stays valid when the address changes.
    first.ok(&["swarm", "init", "--advertise-addr", "eth0", "--listen-addr", "eth0:2377"]);
    // Use a long heartbeat period so that daemons restarting on a busy machine do not lose their tasks.
    first.ok(&["swarm", "update", "--dispatcher-heartbeat", "60s"]);
    let token = first.ok(&["swarm", "join-token", "-q", "manager"]);
    second.ok(&["swarm", "join", "--advertise-addr", "eth0", "--token", token.trim(), "10.77.0.1"]);

    let token = first.ok(&["swarm", "join-token", "-q", "worker"]);
    third.ok(&["swarm", "join", "--token", token.trim(), "10.77.0.1"]);
    assert_eq!(recorded_address(first, "host2"), "10.77.0.2 10.77.0.2:2377");
    cluster.wait_for("all nodes are ready", || all_are_ready(&cluster, 1));
    deploy(first, 3);
    cluster.wait_for("all tasks are running", || task_nodes(first).len() == 3);

    let before = third.ok(&["ps", "-q"]);
    // Change the address of one of the two managers. There is no quorum without that manager, so the new address cannot
    // be committed before it reconnects.
    cluster.kill_daemon(1);
    change_address(cluster.host(1), "10.77.0.11");
    cluster.start_daemon(1);
    cluster.wait_for("the managers find each other", || {
        cluster.host(2).orca(&["node", "update", "--label-add", "moved=yes", "host1"]).status.success()
    });

    let second = cluster.host(2);
    cluster.wait_for("host1's new address is recorded", || {
        recorded_address(second, "host1") == "10.77.0.11 10.77.0.11:2377"
    });
    cluster.wait_for("all nodes are ready", || all_are_ready(&cluster, 1) && all_are_ready(&cluster, 2));

    // Change a worker's address by restarting it with `--advertise-addr`.
    cluster.stop_daemon(3);
    cluster.host(3).run(&["ip", "addr", "add", "10.77.0.33/24", "dev", "eth0"]);
    cluster.hosts[2].args = vec!["--advertise-addr".into(), "10.77.0.33".into()];
    cluster.start_daemon(3);
    cluster.wait_for("host3's new address is recorded", || recorded_address(cluster.host(1), "host3") == "10.77.0.33");

    // Change the only manager's address while the workers are down. The user gives them the new address by running
    // `swarm join` again.
    cluster.host(1).ok(&["node", "demote", "host2"]);
    assert!(!node_ls(cluster.host(1)).iter().any(|line| line.ends_with("eachable")));
    cluster.stop_daemon(3);
    cluster.stop_daemon(2);
    cluster.kill_daemon(1);
    change_address(cluster.host(1), "10.77.0.21");
    for number in 1..=3 {
        cluster.start_daemon(number);
    }

    let first = cluster.host(1);
    let token = first.ok(&["swarm", "join-token", "-q", "worker"]);
    for host in [cluster.host(3), cluster.host(2)] {
        cluster
            .wait_for("the worker reports that it cannot reach a manager", || host.ok(&["info"]).contains("  Error: "));
        host.ok(&["swarm", "join", "--token", token.trim(), "10.77.0.21"]);
    }

    cluster.wait_for("all nodes are ready", || all_are_ready(&cluster, 1));
    assert!(cluster.host(3).ok(&["ps", "-q"]).contains(before.trim()), "the worker's container was not restarted");
}

#[test]
fn running_nodes_follow_managers_that_have_all_moved() {
    let mut cluster = start(3);
    cluster.host(1).ok(&["swarm", "init", "--advertise-addr", "eth0"]);
    let manager_token = cluster.host(1).ok(&["swarm", "join-token", "-q", "manager"]);
    let token = cluster.host(1).ok(&["swarm", "join-token", "-q", "worker"]);
    cluster.host(2).ok(&["swarm", "join", "--advertise-addr", "eth0", "--token", manager_token.trim(), "10.77.0.1"]);
    cluster.host(3).ok(&["swarm", "join", "--advertise-addr", "10.77.0.3", "--token", token.trim(), "10.77.0.1"]);

    // The worker's daemon keeps running, and remembers the addresses from its last session.
    cluster.kill_daemon(1);
    cluster.kill_daemon(2);
    for number in 1..=3 {
        change_address(cluster.host(number), &format!("10.77.0.1{number}"));
    }
    cluster.start_daemon(1);
    cluster.start_daemon(2);

    cluster.host(2).ok(&["swarm", "join", "--token", token.trim(), "10.77.0.11"]);
    cluster.host(3).ok(&["swarm", "join", "--advertise-addr", "10.77.0.13", "--token", token.trim(), "10.77.0.12"]);

    cluster.wait_for("all nodes are ready", || all_are_ready(&cluster, 1));
    cluster.wait_for("the new addresses are recorded", || {
        ["host1", "host2", "host3"].map(|node| recorded_address(cluster.host(1), node))
            == ["10.77.0.11 10.77.0.11:2377", "10.77.0.12 10.77.0.12:2377", "10.77.0.13"]
    });
}

#[test]
fn foreign_advertise_address_needs_a_local_address_and_causes_a_warning() {
    let node = crate::support::Node::start();
    let init = ["swarm", "init", "--advertise-addr=192.0.2.9", "--listen-addr=127.0.0.1"];
    assert!(node.fails(1, &init[..3]).contains("must specify a listening address"));
    let output = node.orca(&init);
    let warning = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{warning}");
    assert!(warning.contains("192.0.2.9 is not an address of this machine"), "{warning}");
}
