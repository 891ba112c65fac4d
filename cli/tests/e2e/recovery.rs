//! Tests for recovering a cluster that has lost its managers, from a backup or from one surviving manager.

use std::path::Path;

use testkit::Cluster;

use crate::cluster::{deploy, node_ls, start, task_nodes, with_busybox};
use crate::cluster_identity::CfsslServer;
use crate::volume_moves::{fails, ok};

fn container_pid(cluster: &Cluster, number: usize) -> String {
    let host = cluster.host(number);
    host.ok(&["inspect", "-f", "{{.State.Pid}}", host.ok(&["ps", "-q"]).trim()])
}

/// Returns whether the host has a running container with this PID.
fn has_container_with_pid(cluster: &Cluster, number: usize, pid: &str) -> bool {
    let host = cluster.host(number);
    host.ok(&["ps", "-q"]).lines().any(|id| host.ok(&["inspect", "-f", "{{.State.Pid}}", id]) == pid)
}

#[test]
fn backup_is_verified_and_restored_on_another_machine() {
    let mut cluster = start(3);
    with_busybox(&cluster);
    assert!(
        cluster.host(1).fails(&["swarm", "backup", "x"]).contains("swarm init"),
        "a standalone node has no cluster to back up"
    );

    cluster.form(1, 1);
    // Use a heartbeat period that is longer than it takes to replace the manager.
    cluster.host(1).ok(&["swarm", "update", "--dispatcher-heartbeat", "60s"]);
    deploy(cluster.host(1), 2);

    // Switch to an external CA. No manager has the CA's key, and the CA signs only for nodes of the cluster.
    let cfssl = CfsslServer::start(&cluster, &cluster.host(1).ok(&["swarm", "ca"]));
    let external_cert = cluster.host(1).ok(&["swarm", "ca", "--rotate", "--external-ca", &cfssl.flag()]);
    assert_eq!(external_cert, cfssl.certificate());

    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    let backup = path("backup");
    let key_file = path("key");
    let first = cluster.host(1);

    // The key is printed once and is not stored in the backup.
    let key = first.ok(&["swarm", "backup", "-q", &backup]);
    assert!(key.starts_with("ORCAKEY-1-"), "{key}");
    std::fs::write(&key_file, &key).unwrap();
    assert!(first.fails(&["swarm", "backup", &backup]).contains("already exists"));

    // Overwrite the backup, reusing the same key.
    first.ok(&["swarm", "backup", "--force", "--key-file", &key_file, &backup]);
    let mode = std::os::unix::fs::PermissionsExt::mode(&std::fs::metadata(&backup).unwrap().permissions());
    assert_eq!(mode & 0o777, 0o600);

    let bytes = std::fs::read(&backup).unwrap();
    for plaintext in ["busybox", "PRIVATE KEY", "CERTIFICATE"] {
        assert!(!bytes.windows(plaintext.len()).any(|window| window == plaintext.as_bytes()), "{plaintext}");
    }

    let verify = ["swarm", "backup", "--verify", "--key-file", &key_file, &backup];
    let message = cluster.host(3).ok(&verify);
    assert!(message.contains("Nodes:    2 (1 managers)"), "{message}");
    assert!(message.contains("Services: 1 (2 tasks)"), "{message}");

    // A truncated backup, a wrong key and a file that is not a backup each give a distinct error.
    let truncated = path("cut");
    let other = path("other");
    std::fs::write(&truncated, &bytes[..bytes.len() - 1]).unwrap();
    std::fs::write(&other, format!("ORCAKEY-1-{}", "1".repeat(50))).unwrap();

    let third = cluster.host(3);
    let fails = |args: &[&str]| third.fails(&[&["swarm"], args].concat());
    assert!(fails(&["backup", "--verify", "--key-file", &key_file, &truncated]).contains("truncated"));
    assert!(fails(&["restore", "--key-file", &other, &backup]).contains("wrong backup key"));
    assert!(fails(&["restore", "--key-file", &key_file, &key_file]).contains("not a cluster backup"));

    // Restoring over a live cluster is rejected.
    let restore = ["swarm", "restore", "--key-file", &key_file, "--advertise-addr", "10.77.0.1", &backup];
    assert!(first.fails(&restore).contains("already part of a swarm"));
    let error = third.fails(&["swarm", "restore", "--key-file", &key_file, &backup, "--advertise-addr", "10.77.0.3"]);
    assert!(error.contains("are still running (10.77.0.1:2377)"), "{error}");
    assert!(third.ok(&["info"]).contains(" Swarm: inactive"));

    // The manager is lost, and another machine takes over its address.
    let before = container_pid(&cluster, 2);
    cluster.cut_power(1);
    let third = cluster.host(3);
    third.run(&["ip", "addr", "add", "10.77.0.1/24", "dev", "eth0"]);

    // Flush the ARP cache, as if the new machine had announced itself.
    cluster.host(2).run(&["ip", "neigh", "flush", "dev", "eth0"]);
    let message = third.ok(&restore);
    assert!(message.contains("only manager"), "{message}");

    cluster.wait_for("the worker has reconnected", || {
        node_ls(third) == ["host2 Ready Active", "host3 Ready Active Leader"]
    });
    cluster.wait_for("the lost node's task is rescheduled", || {
        let placement = task_nodes(third);
        placement.len() == 2 && !placement.contains(&"host1".to_owned())
    });
    assert!(has_container_with_pid(&cluster, 2, &before), "nothing was restarted");

    // The restored cluster works like any other: it survives a crash and accepts writes.
    cluster.kill_daemon(3);
    cluster.start_daemon(3);
    let third = cluster.host(3);
    third.ok(&["node", "update", "--label-add", "a=b", "host2"]);
    assert!(third.ok(&["swarm", "backup", "--force", "--key-file", &key_file, &backup]).contains("Nodes:    2"));

    // Rotate back to a built-in CA. The external CA cross-signs the new CA and is not needed afterwards.
    let builtin_cert = third.ok(&["swarm", "ca", "--rotate"]);
    assert!(builtin_cert.starts_with("-----BEGIN CERTIFICATE"));
    assert!(builtin_cert != external_cert);

    drop(cfssl);
    assert!(has_container_with_pid(&cluster, 2, &before), "nothing was restarted");
    let second = cluster.host(2);
    let token = third.ok(&["swarm", "join-token", "-q", "worker"]);
    second.ok(&["swarm", "leave"]);
    second.ok(&["swarm", "join", "--token", token.trim(), "10.77.0.1"]);
}

#[test]
fn restored_definition_does_not_return_to_older_data() {
    let mut cluster = start(1);
    with_busybox(&cluster);
    cluster.form(1, 0);
    let host = cluster.host(1);
    let ok = |line: &str| host.ok(&Vec::from_iter(line.split(' ')));
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup").display().to_string();
    let key_file = dir.path().join("key").display().to_string();

    ok("service create -q --init --name db --update-monitor 1s --mount src=old,dst=/data busybox sleep 999");
    std::fs::write(&key_file, host.ok(&["swarm", "backup", "-q", &backup])).unwrap();
    ok("service update -q --mount-add src=new,dst=/data db");

    // The node has no task left that it could report.
    ok("swarm leave --force");
    cluster.wait_for("the containers are removed", || ok("ps -aq").is_empty());
    let error = host.fails(&["swarm", "restore", "--key-file", &key_file, "--advertise-addr", "10.77.0.1", &backup]);
    assert!(error.contains("db"), "{error}");
    assert!(ok("service ps --no-trunc db").contains("a later one kept its data in new"));
    assert_eq!(ok("ps -q"), "");

    ok("service update -q --force db");
    assert_eq!(ok("ps --format {{.Mounts}}"), "old\n");
}

#[test]
fn restore_keeps_out_a_named_worker_and_the_old_join_token() {
    let mut cluster = start(3);
    cluster.form(1, 1);
    let host = cluster.host(1);
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().display();
    std::fs::write(dir.path().join("key"), ok(host, &format!("swarm backup -q {path}/backup"))).unwrap();
    let token = ok(host, "swarm join-token -q worker");
    ok(host, "swarm leave --force");

    let restore = format!("swarm restore --key-file {path}/key --advertise-addr 10.77.0.1 {path}/backup");
    fails(host, &format!("{restore} --remove-node typo"), "typo");
    ok(host, &format!("{restore} --remove-node host2"));

    cluster.wait_for("the worker is rejected", || ok(cluster.host(2), "info").contains("removed"));
    assert_eq!(node_ls(host), ["host1 Ready Active Leader"]);
    fails(cluster.host(3), &format!("swarm join --token {} 10.77.0.1", token.trim()), "token");
}

#[test]
fn interrupted_restore_is_completed_or_discarded() {
    let mut cluster = start(2);
    cluster.form(1, 0);
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup").display().to_string();
    let key_file = dir.path().join("key").display().to_string();
    std::fs::write(&key_file, cluster.host(1).ok(&["swarm", "backup", "-q", &backup])).unwrap();
    cluster.cut_power(1);

    let restore = ["swarm", "restore", "--key-file", &key_file, "--advertise-addr", "10.77.0.2", &backup];
    cluster.host(2).ok(&restore);
    let data = cluster.host(2).data_dir();

    // Crash before the restored state replaces the old state: the next start completes the restore.
    cluster.stop_daemon(2);
    sys::fs::rename(data.join("raft"), data.join("raft.next")).unwrap();
    cluster.start_daemon(2);
    let second = cluster.host(2);
    cluster.wait_for("host2 is the leader", || node_ls(second) == ["host2 Ready Active Leader"]);

    // Crash before the restore is committed: the next start discards it.
    second.ok(&["swarm", "leave", "--force"]);
    copy_dir(&data.join("raft"), &data.join("raft.next"));
    cluster.stop_daemon(2);
    cluster.start_daemon(2);
    assert!(!data.join("raft.next").exists());
    assert!(cluster.host(2).ok(&["info"]).contains(" Swarm: inactive"));

    cluster.host(2).ok(&restore);
    // Crash during `swarm leave`, with the Raft state deleted but the membership file still present: leaving again
    // succeeds.
    cluster.kill_daemon(2);
    std::fs::remove_dir_all(data.join("raft")).unwrap();
    cluster.start_daemon(2);
    cluster.host(2).ok(&["swarm", "leave", "--force"]);
    assert!(cluster.host(2).ok(&["info"]).contains(" Swarm: inactive"));

    // Crash before `swarm init` is committed to the state: the node is standalone again, keeps its data, and can be
    // initialized.
    assert!(cluster.host(2).orca_with(&["secret", "create", "key", "-"], "tiger").status.success());
    cluster.stop_daemon(2);
    copy_dir(&data.join("raft"), &data.join("lone"));
    cluster.start_daemon(2);

    let init = ["swarm", "init", "--advertise-addr", "10.77.0.2"];
    cluster.host(2).ok(&init);
    cluster.kill_daemon(2);
    std::fs::remove_dir_all(data.join("raft")).unwrap();
    sys::fs::rename(data.join("lone"), data.join("raft")).unwrap();
    cluster.start_daemon(2);

    let second = cluster.host(2);
    assert!(second.ok(&["info"]).contains(" Swarm: inactive"));
    assert!(second.ok(&["secret", "ls"]).contains("key"));
    second.ok(&init);
}

fn copy_dir(from: &Path, to: &Path) {
    let status = std::process::Command::new("cp").arg("-a").args([from, to]).status().unwrap();
    assert!(status.success());
}

#[test]
fn force_new_cluster_recovers_quorum_and_changes_address() {
    let mut cluster = start(4);
    with_busybox(&cluster);
    cluster.form(3, 1);
    let is_manager = |line: &String| line.ends_with("Reachable") || line.ends_with("Leader");
    cluster.wait_for("three managers are reachable", || {
        node_ls(cluster.host(3)).iter().filter(|line| is_manager(line)).count() == 3
    });
    cluster.host(1).ok(&["swarm", "update", "--dispatcher-heartbeat", "60s"]);
    deploy(cluster.host(1), 4);

    let third = cluster.host(3);
    let force = ["swarm", "init", "--force-new-cluster"];
    assert!(third.fails(&force).contains("has a leader"), "a cluster with a leader cannot be forced");
    assert!(cluster.host(4).fails(&force).contains("not a cluster manager"));

    let error = third.fails(&["swarm", "init", "--force-new-cluster", "--cert-expiry", "2h"]);
    assert!(error.contains("cannot be used with"), "{error}");
    // The last acknowledged write must survive.
    let token = cluster.host(1).ok(&["swarm", "join-token", "-q", "--rotate", "worker"]);
    let before = (container_pid(&cluster, 3), container_pid(&cluster, 4));
    cluster.cut_power(1);

    // A second manager leaves with `--force`. The command warns immediately that the last manager will have no quorum.
    let unreachable = "host1 Ready Active Unreachable".to_owned();
    cluster.wait_for("host1 is unreachable", || node_ls(cluster.host(2)).contains(&unreachable));
    let left = cluster.host(2).orca(&["swarm", "leave", "--force"]);
    let message = String::from_utf8_lossy(&left.stderr);
    assert!(left.status.success(), "{left:?}");
    assert!(message.contains("until these respond: host1 ("), "{left:?}");

    let third = cluster.host(3);
    cluster.wait_for("force-new-cluster succeeds once there is no leader", || {
        let output = third.orca(&force);
        assert!(!output.status.success() || third.ok(&["node", "ls"]).contains("Leader"));
        output.status.success()
    });
    assert_eq!(third.ok(&["swarm", "join-token", "-q", "worker"]), token);

    cluster.wait_for("the worker has reconnected", || {
        node_ls(third) == ["host3 Ready Active Leader", "host4 Ready Active"]
    });
    cluster.wait_for("the tasks are rescheduled", || task_nodes(third) == ["host3", "host3", "host4", "host4"]);
    assert!(has_container_with_pid(&cluster, 3, &before.0), "nothing was restarted");
    assert!(has_container_with_pid(&cluster, 4, &before.1), "nothing was restarted");

    // A lost manager that comes back is locked out, and can rejoin as a new node.
    cluster.boot(1);
    let first = cluster.host(1);
    cluster.wait_for("host1 reports that it is locked out", || {
        let info = first.ok(&["info"]);
        info.contains("removed from the cluster") || info.contains("  Error: ")
    });
    first.ok(&["swarm", "leave", "--force"]);

    let third = cluster.host(3);
    let manager = third.ok(&["swarm", "join-token", "-q", "manager"]);
    first.ok(&["swarm", "join", "--token", manager.trim(), "10.77.0.3"]);
    assert_eq!(node_ls(third).iter().filter(|line| is_manager(line)).count(), 2);

    // Go back to a single manager, and move it to a new address.
    third.ok(&["node", "demote", "host1"]);
    assert_eq!(node_ls(third).iter().filter(|line| is_manager(line)).count(), 1);
    third.run(&["ip", "addr", "add", "10.77.0.33/24", "dev", "eth0"]);

    // The command succeeds only once this manager is the sole voter, so no write can be lost.
    cluster.wait_for("the manager moves to the new address", || {
        third.orca(&["swarm", "init", "--force-new-cluster", "--advertise-addr", "10.77.0.33"]).status.success()
    });
    cluster.wait_for("the workers learn the new address", || cluster.host(4).ok(&["info"]).contains("10.77.0.33:2377"));

    cluster.wait_for("all nodes are ready", || {
        let nodes = node_ls(third);
        nodes.len() == 3 && nodes.iter().all(|line| line.contains(" Ready "))
    });
}

#[test]
fn removed_managers_stop_serving_although_they_have_a_quorum() {
    let mut cluster = start(3);
    with_busybox(&cluster);
    cluster.form(3, 0);
    deploy(cluster.host(1), 3);
    [2, 3].into_iter().for_each(|number| cluster.kill_daemon(number));

    cluster.wait_for("host1 names the missing managers", || {
        let error = String::from_utf8(cluster.host(1).orca(&["node", "ls"]).stderr).unwrap();
        ["no leader: 1 of 3", "host2 (", "host3 ("].iter().all(|part| error.contains(part))
    });
    cluster.host(1).ok(&["swarm", "init", "--force-new-cluster"]);
    cluster.unplug(1);
    [2, 3].into_iter().for_each(|number| cluster.start_daemon(number));
    cluster.wait_for("the removed managers have a leader", || node_ls(cluster.host(2)).len() == 3);
    cluster.plug(1);

    let is_retired = |cluster: &Cluster, number| {
        let host = cluster.host(number);
        host.ok(&["info"]).contains("was removed from the cluster") && host.ok(&["ps", "-q"]).is_empty()
    };
    cluster.wait_for("both have stopped", || is_retired(&cluster, 2) && is_retired(&cluster, 3));

    // They remember it when the cluster is unreachable.
    cluster.unplug(1);
    cluster.stop_daemon(2);
    cluster.start_daemon(2);
    assert!(cluster.host(2).fails(&["node", "ls"]).contains("not a manager"));

    cluster.wait_for("host2 reports its removal", || is_retired(&cluster, 2));
    cluster.plug(1);
}

#[test]
fn old_backup_brings_services_back_and_does_not_repeat_a_job() {
    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 1);
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().display();
    let orca = |cluster: &Cluster, line: &str| cluster.host(1).ok(&Vec::from_iter(line.split(' ')));
    let create = "service create -q --init --restart-condition none --update-monitor 100ms --constraint node.hostname";
    let kept = |cluster: &Cluster| cluster.host(2).ok(&["ps", "-q", "--filter", "name=kept"]);

    orca(&cluster, "swarm update --dispatcher-heartbeat 60s");
    for (name, host) in [("kept", 2), ("changed", 2), ("local", 1)] {
        orca(&cluster, &format!("{create}==host{host} --name {name} busybox sleep 600"));
    }
    let job = format!("--name job --mode replicated-job --mount type=bind,src={path},dst=/out busybox touch /out/ran");
    orca(&cluster, &format!("service create -q --constraint node.hostname==host1 {job}"));
    std::fs::remove_file(dir.path().join("ran")).unwrap();
    std::fs::write(dir.path().join("key"), orca(&cluster, &format!("swarm backup -q {path}/backup"))).unwrap();

    orca(&cluster, "service update -q --env-add A=1 changed");
    orca(&cluster, "service update -q --force kept");
    let before = kept(&cluster);

    cluster.kill_daemon(1);
    for name in ["raft", "swarm"] {
        std::fs::remove_dir_all(cluster.host(1).data_dir().join(name)).unwrap();
    }
    cluster.start_daemon(1);
    let output =
        orca(&cluster, &format!("swarm restore --key-file {path}/key --advertise-addr 10.77.0.1 {path}/backup"));

    assert!(output.contains("service changed: host2 runs another version"), "{output}");
    assert!(!output.contains("service kept"), "{output}");
    cluster.wait_for("all services run", || {
        orca(&cluster, "service ls --format {{.Replicas}}").lines().filter(|line| *line == "1/1").count() == 3
    });
    assert_eq!(kept(&cluster), before);
    assert!(!dir.path().join("ran").exists());
}
