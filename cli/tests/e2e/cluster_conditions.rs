//! Tests that nodes report their conditions, and that tasks and traffic avoid those nodes.

use std::path::Path;

use testkit::Cluster;

use crate::cluster::{deploy, node_ls, start, task_nodes, with_busybox};
use crate::support::orca_binary;
use crate::volume_moves::ok;

/// Waits until the three hosts have these conditions. Memory pressure is ignored, because it depends on the machine.
fn wait_for_conditions(cluster: &Cluster, expected: [&str; 3]) {
    cluster.wait_for(&format!("the conditions are {expected:?}"), || {
        let listed = cluster.host(1).orca(&["node", "ls", "--format", "{{.Conditions}}"]).stdout;
        let relevant = |line: &str| Vec::from_iter(line.split(',').filter(|it| *it != "MemoryPressure")).join(",");
        String::from_utf8_lossy(&listed).lines().map(relevant).eq(expected)
    });
}

fn start_with_disks(managers: usize) -> Cluster {
    let mut cluster = Cluster::with_disks(Path::new(orca_binary()), 3, Some("512m"));
    with_busybox(&cluster);
    cluster.form(managers, 3 - managers);
    cluster
}

#[test]
fn traffic_avoids_a_node_whose_link_or_mesh_port_is_blocked() {
    let cluster = start_with_disks(1);
    let first = cluster.host(1);
    let create = "service create -q --name web --mode global -p 8080:80 --stop-grace-period 0s \
                  --hostname {{.Node.Hostname}} busybox httpd -f -h /etc";
    first.ok(&Vec::from_iter(create.split(' ')));
    let wait_for_backends = |number: usize, expected: &str| {
        let host = cluster.host(number);
        let get = format!("curl -fsm 1 http://{}:8080/hostname", host.address());
        let script = format!("for i in $(seq 20); do {get} || {{ echo failed; break; }}; done | sort -u | xargs");
        cluster.wait_for(&format!("host{number} routes to {expected}"), || {
            host.run(&["sh", "-c", &script]).trim() == expected
        });
    };
    wait_for_backends(2, "host1 host2 host3");

    cluster.partition(&[2], &[3]);
    wait_for_conditions(&cluster, ["", "PeerUnreachable", "PeerUnreachable"]);
    wait_for_backends(2, "host1 host2");
    wait_for_backends(1, "host1 host2 host3");
    assert!(first.ok(&["why", "host2"]).contains("no response from host3"));

    cluster
        .host(3)
        .run(&["nft", "table ip cut { chain c { type filter hook input priority 0; udp dport 2378 drop; }; }"]);
    wait_for_conditions(&cluster, ["", "", "MeshUnreachable"]);
    wait_for_backends(2, "host1 host2");
    wait_for_backends(3, "host3");
    assert!(first.ok(&["why", "web"]).contains("Other nodes cannot reach 1 of them, on node host3."));
    cluster.host(3).run(&["nft", "delete table ip cut"]);
    cluster.heal();
    wait_for_conditions(&cluster, [""; 3]);
    wait_for_backends(2, "host1 host2 host3");
}

#[test]
fn manager_with_a_full_disk_is_reported_and_gets_no_tasks() {
    let cluster = start_with_disks(3);
    let first = cluster.host(1);
    cluster.host(3).fill_disk();
    wait_for_conditions(&cluster, ["", "", "DiskPressure,RaftLogStalled"]);
    for command in [&["why", "host3"][..], &["node", "inspect", "host3"], &["node", "inspect", "--pretty", "host3"]] {
        assert!(first.ok(command).contains("RaftLogStalled"), "{command:?}");
    }

    assert!(String::from_utf8_lossy(&first.orca(&["node", "ls"]).stderr).contains("host3 has the condition Disk"));
    deploy(first, 4);
    assert_eq!(task_nodes(first), ["host1", "host1", "host2", "host2"]);
    assert!(!first.ok(&["stack", "ps", "shop"]).contains("host3"));

    cluster.host(3).free_disk();
    wait_for_conditions(&cluster, [""; 3]);
}

#[test]
fn singleton_leaves_a_drained_node_whose_disk_rejects_writes() {
    let cluster = start_with_disks(1);
    let first = cluster.host(1);
    let create = "service create -q --name web --singleton --constraint node.role==worker --stop-grace-period 0s \
                  busybox sleep 600";
    first.ok(&["node", "update", "--availability", "pause", "host2"]);
    first.ok(&Vec::from_iter(create.split(' ')));
    first.ok(&["node", "update", "--availability", "active", "host2"]);

    // A file system with open files cannot be made read-only, so only the probed file is.
    let probed = cluster.host(3).data_dir().join("daemon.lock").display().to_string();
    cluster.host(3).run(&["mount", "-o", "bind,ro", &probed, &probed]);
    wait_for_conditions(&cluster, ["", "", "DiskFailed"]);
    first.ok(&["node", "update", "--availability", "drain", "host3"]);
    cluster.wait_for("the singleton has moved", || !cluster.host(2).ok(&["ps", "-q"]).is_empty());

    cluster.host(3).run(&["umount", "--lazy", &probed]);
    wait_for_conditions(&cluster, [""; 3]);
}

#[test]
fn writer_whose_start_hangs_on_a_failed_disk_moves_and_never_runs() {
    let mut cluster = start(3);
    with_busybox(&cluster);
    cluster.form(1, 2);
    let first = cluster.host(1);
    let third = cluster.host(3);
    let create = "service create -q --name db --label io.orca.volume.cache=true --mount src=data,dst=/d \
                  --constraint node.role==worker --restart-delay 1s --stop-grace-period 0s busybox sh -c";
    let script = "echo started >>/d/log; until rm /d/stop; do sleep 0.1; done";
    ok(first, "node update --availability pause host2");
    first.ok(&Vec::from_iter(create.split(' ').chain([script])));
    ok(first, "node update --availability active host2");

    // The restart hangs while another process has the shim's lock.
    let id = ok(third, "ps -q --no-trunc").trim().to_owned();
    let data = third.data_dir().join("volumes/data/_data");
    let lock = third.data_dir().join("containers").join(&id).join(model::shim::LOCK_FILE);
    let lock = std::fs::File::options().write(true).open(lock).unwrap();
    std::fs::write(data.join("stop"), "").unwrap();
    rustix::fs::fcntl_lock(&lock, rustix::fs::FlockOperation::LockExclusive).unwrap();

    let probed = third.data_dir().join("daemon.lock").display().to_string();
    third.run(&["mount", "-o", "bind,ro", &probed, &probed]);
    cluster.wait_for("the disk has failed", || ok(first, "node ls --format {{.Conditions}}").contains("DiskFailed"));
    ok(first, "node drain --timeout 40s host3");

    drop(lock);
    cluster.wait_for("the start has failed", || third.ok(&["inspect", &id]).contains("had been shut down"));
    assert_eq!(std::fs::read_to_string(data.join("log")).unwrap(), "started\n");
    third.run(&["umount", "--lazy", &probed]);
}

#[test]
fn clone_is_rejected_and_can_join_as_a_node_of_its_own() {
    let mut cluster = start(3);
    cluster.form(1, 1);
    cluster.stop_daemon(3);
    let [original, copy] = [2, 3].map(|number| cluster.host(number).data_dir().display().to_string());
    cluster.host(3).run(&["sh", "-c", r#"rm -r "$1/raft" && cp -a "$0/swarm" "$1""#, &original, &copy]);
    cluster.start_daemon(3);

    let first = cluster.host(1);
    cluster.wait_for("the clone is rejected", || cluster.host(3).daemon_log().contains("rejected as a clone"));
    cluster.wait_for("the clone is named", || first.ok(&["why", "host2"]).contains("on the clone (host3"));
    assert_eq!(first.ok(&["node", "inspect", "-f", "{{.Status.Addr}}", "host2"]).trim(), cluster.host(2).address());

    cluster.wait_for("the rejection is recorded", || cluster.host(3).data_dir().join("swarm/clone").exists());
    cluster.kill_daemon(2);
    cluster.kill_daemon(3);
    cluster.start_daemon(3);
    assert!(cluster.host(3).ok(&["info"]).contains("rejected as a clone"));
    cluster.start_daemon(2);

    let first = cluster.host(1);
    let token = first.ok(&["swarm", "join-token", "-q", "worker"]);
    cluster.host(3).ok(&["swarm", "leave", "--force"]);
    cluster.host(3).ok(&["swarm", "join", "--token", token.trim(), &first.address()]);
    cluster.wait_for("all nodes are ready", || node_ls(first).concat().matches("Ready").count() == 3);
}

#[test]
fn outage_of_a_manager_is_logged_briefly_and_keeps_the_logs_of_its_tasks() {
    let mut cluster = start(3);
    with_busybox(&cluster);
    cluster.form(3, 0);
    cluster.wait_for("all nodes are ready", || node_ls(cluster.host(1)).concat().matches("Ready").count() == 3);
    let create = "service create -q --name web --replicas 3 --network none --stop-grace-period 0s busybox sh -c";
    cluster.host(1).ok(&Vec::from_iter(create.split(' ').chain(["echo started; exec sleep 600"])));
    cluster.kill_daemon(3);

    let running = |cluster: &Cluster, number: usize| cluster.host(number).ok(&["ps", "-q"]).lines().count();
    cluster.wait_for("the task is replaced", || running(&cluster, 1) + running(&cluster, 2) == 3);
    let log = cluster.host(1).daemon_log() + &cluster.host(2).daemon_log();
    assert!(log.contains("another manager is unreachable"), "{log}");
    assert!(!log.contains("replication"), "{log}");
    assert!(!log.contains("openraft::core::heartbeat"), "{log}");

    cluster.start_daemon(3);
    cluster.wait_for("the lost task has stopped", || running(&cluster, 3) == 0);
    cluster.wait_for("the logs of all four tasks are readable", || {
        cluster.host(1).orca(&["service", "logs", "--raw", "web"]).stdout == "started\n".repeat(4).as_bytes()
    });
}
