//! Tests for clusters in which a manager hangs, can send but not receive, or runs out of disk space.

use std::path::Path;
use std::time::{Duration, Instant};

use testkit::{Cluster, Host};

use crate::cluster::with_busybox;
use crate::support::orca_binary;

/// Duration of the simulated hang: six times the heartbeat timeout.
const HANG_DURATION: Duration = Duration::from_secs(30);

fn start(disk: Option<&str>) -> Cluster {
    let mut cluster = Cluster::with_disks(Path::new(orca_binary()), 3, disk);
    cluster.form(3, 0);
    let manager_count =
        |cluster: &Cluster| manager_statuses(cluster, 1).iter().filter(|(_, role)| !role.is_empty()).count();
    cluster.wait_for("all nodes are managers", || manager_count(&cluster) == 3);
    cluster
}

/// Returns each node's host number and manager status, as reported by host `via`.
fn manager_statuses(cluster: &Cluster, via: usize) -> Vec<(usize, String)> {
    let output = cluster.host(via).orca(&["node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}"]);
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let lines = text.lines().filter_map(|line| line.split_once(' '));
    lines.filter_map(|(name, role)| Some((name.strip_prefix("host")?.parse().ok()?, role.trim().to_owned()))).collect()
}

fn leader(cluster: &Cluster, via: usize) -> Option<usize> {
    manager_statuses(cluster, via).into_iter().find(|(_, role)| role == "Leader").map(|(number, _)| number)
}

fn other_hosts(number: usize) -> Vec<usize> {
    (1..=3).filter(|other| *other != number).collect()
}

/// Sets a node label through host `via`. The tests use labels as writes that they can read back later.
fn write_label(cluster: &Cluster, via: usize, value: &str) {
    cluster.host(via).ok(&["node", "update", "--label-add", &format!("{value}=yes"), "host1"]);
}

fn read_labels(cluster: &Cluster, via: usize) -> String {
    let output = cluster.host(via).orca(&["node", "inspect", "-f", "{{json .Spec.Labels}}", "host1"]);
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// Waits until all managers report the same leader and the same labels, including `labels`.
fn wait_for_agreement(cluster: &Cluster, labels: &[&str]) {
    cluster.wait_for("all managers agree", || {
        let leaders: Vec<_> = (1..=3).map(|via| leader(cluster, via)).collect();
        let reported: Vec<_> = (1..=3).map(|via| read_labels(cluster, via)).collect();
        leaders[0].is_some()
            && leaders.windows(2).all(|two| two[0] == two[1])
            && reported.windows(2).all(|two| two[0] == two[1])
            && labels.iter().all(|label| reported[0].contains(label))
    });
}

/// Fills the leader's disk. Either another manager becomes leader or the leader continues on its reserved space.
/// Accepted writes must survive in both cases.
fn fill_leader_disk(cluster: &Cluster) {
    let first = leader(cluster, 1).unwrap();
    write_label(cluster, first, "room");
    cluster.host(first).fill_disk();
    let is_accepted = |via: usize, label: &str| {
        cluster.host(via).orca(&["node", "update", "--label-add", label, "host1"]).status.success()
    };
    cluster.wait_for("a write is accepted", || is_accepted(other_hosts(first)[0], "full=yes"));

    cluster.wait_for("the former leader's agent reports to the new leader", || {
        let listed = cluster.host(other_hosts(first)[0]).orca(&["node", "ls", "--format", "{{.Conditions}}"]);
        String::from_utf8_lossy(&listed.stdout).contains("RaftLogStalled")
    });
    cluster.host(first).free_disk();
    cluster.wait_for("the manager with the full disk accepts writes again", || is_accepted(first, "free=yes"));
    wait_for_agreement(cluster, &["room", "full", "free"]);
}

#[test]
fn hung_leader_loses_no_writes_and_restarts_no_containers() {
    let cluster = start(Some("512m"));
    with_busybox(&cluster);
    fill_leader_disk(&cluster);
    let first = leader(&cluster, 1).unwrap();
    let [second, third] = other_hosts(first)[..] else { panic!() };
    write_label(&cluster, first, "before");

    // No container may be restarted: neither tasks, including those on the leader, nor standalone containers.
    for number in 1..=3 {
        cluster.host(number).ok(&["run", "-d", "--name", "own", "--network", "none", "busybox", "sleep", "600"]);
    }

    let pids = || -> Vec<String> {
        let host_pids = |host: &Host| {
            let running = host.ok(&["ps", "-q"]);
            host.ok(&[&["inspect", "-f", "{{.State.Pid}}"][..], &running.lines().collect::<Vec<_>>()].concat())
        };
        cluster.hosts.iter().map(host_pids).collect()
    };

    // The scheduler would avoid the node that may still report disk pressure.
    let service = ["--name", "web", "--replicas", "3", "--replicas-max-per-node", "1", "busybox", "sleep", "600"];
    cluster.host(first).ok(&[&["service", "create", "-q"], &service[..]].concat());
    let tasks = || cluster.host(second).ok(&["service", "ps", "-q", "--no-trunc", "web"]);
    let before = (pids(), tasks());
    assert!(before.0.iter().all(|pids| pids.lines().count() == 2), "each node runs one task: {before:?}");

    cluster.suspend_daemon(first);
    let started = Instant::now();
    write_label(&cluster, second, "meanwhile");
    write_label(&cluster, third, "later");

    // A slow link between the two remaining managers only adds latency.
    cluster.slow(second, Some(256));
    write_label(&cluster, second, "slow");
    cluster.slow(second, None);
    cluster.wait_for("node ls explains why the hung node keeps its task", || {
        String::from_utf8_lossy(&cluster.host(second).orca(&["node", "ls"]).stderr)
            .contains("the daemon is unresponsive")
    });
    std::thread::sleep(HANG_DURATION.saturating_sub(started.elapsed()));
    cluster.resume_daemon(first);

    // The old leader steps down as soon as it learns of the new one.
    write_label(&cluster, first, "after");
    wait_for_agreement(&cluster, &["before", "meanwhile", "later", "slow", "after"]);
    assert_eq!((pids(), tasks()), before);
}

#[test]
fn leader_that_cannot_receive_messages_is_replaced() {
    let cluster = start(None);
    let first = leader(&cluster, 1).unwrap();
    let [second, third] = other_hosts(first)[..] else { panic!() };
    write_label(&cluster, first, "before");
    cluster.mute(second, first);
    cluster.mute(third, first);
    cluster
        .wait_for("another manager becomes leader", || leader(&cluster, second).is_some_and(|number| number != first));
    write_label(&cluster, third, "meanwhile");
    cluster.heal();
    write_label(&cluster, first, "after");
    wait_for_agreement(&cluster, &["before", "meanwhile", "after"]);

    // One broken link does no harm, because the leader still reaches both followers.
    let now = leader(&cluster, 1).unwrap();
    let [one, other] = other_hosts(now)[..] else { panic!() };
    cluster.partition(&[one], &[other]);
    write_label(&cluster, now, "triangle");
    cluster.heal();
    wait_for_agreement(&cluster, &["triangle"]);
    assert_eq!(leader(&cluster, 1), Some(now), "no election took place");

    // An isolated manager accepts no writes, serves no stale reads, and reports why.
    cluster.partition(&[now], &other_hosts(now));
    cluster.wait_for("another manager becomes leader", || leader(&cluster, one).is_some_and(|number| number != now));
    let alone = cluster.host(now);
    std::thread::scope(|scope| {
        for command in [&["node", "ls"][..], &["node", "update", "--label-add", "lost=yes", "host1"]] {
            scope.spawn(move || {
                let error = alone.fails(command);
                assert!(error.contains("the cluster has no leader"), "{error}");
            });
        }
    });

    write_label(&cluster, one, "majority");
    cluster.heal();
    wait_for_agreement(&cluster, &["majority"]);
    assert!(!read_labels(&cluster, one).contains("lost"));
}
