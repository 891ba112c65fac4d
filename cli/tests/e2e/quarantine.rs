//! Tests that input which crashes the daemon is quarantined. Only a debug build can inject the crashes.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use testkit::Cluster;

use crate::cluster::with_busybox;
use crate::support::orca_binary;
use crate::volume_moves::{fails, ok};

/// Restarts a daemon that has died of a signal, as systemd would.
const SUPERVISOR: &str = r#"#!/bin/sh
[ "$1" = daemon ] || exec "BINARY" "$@"
ulimit -c 0
while :; do
    ORCA_INJECT_CRASHES=1 "BINARY" "$@" &
    echo $! >"$0.pid"
    wait $!
    [ $? -gt 128 ] || exit 0
done
"#;
const CREATE: &str = "service create -q --stop-grace-period 0s";

fn start_supervised(dir: &Path) -> Cluster {
    let program = dir.join("orca");
    std::fs::write(&program, SUPERVISOR.replace("BINARY", orca_binary())).unwrap();
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();

    let mut cluster = Cluster::start(&program, 1);
    with_busybox(&cluster);
    cluster.form(1, 0);
    ok(cluster.host(1), &format!("{CREATE} --name web -p 8080:80 busybox httpd -f"));
    cluster
}

/// Runs a command during which the daemon may crash, and returns its output.
fn attempt(cluster: &Cluster, command: &str) -> String {
    String::from_utf8_lossy(&cluster.host(1).orca(&Vec::from_iter(command.split(' '))).stdout).into_owned()
}

fn wait_for_why(cluster: &Cluster, name: &str, text: &str) {
    cluster.wait_for(&format!("{name} is {text}"), || attempt(cluster, &format!("why {name}")).contains(text));
}

fn crashes(cluster: &Cluster) -> usize {
    cluster.host(1).daemon_log().matches("injected crash at").count()
}

#[test]
fn agent_quarantines_after_two_crashes_and_kills_do_not_count() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = start_supervised(dir.path());
    let host = cluster.host(1);

    let pid = || std::fs::read_to_string(dir.path().join("orca.pid")).unwrap();
    for signal in ["KILL", "ABRT"] {
        let killed = pid();
        host.run(&["sh", "-c", &format!("kill -{signal} {killed}")]);
        cluster.wait_for("the daemon has restarted", || pid() != killed);
        wait_for_why(&cluster, "web", "running");
    }
    assert!(std::fs::read(host.data_dir().join("crashes")).unwrap().is_empty());

    attempt(&cluster, &format!("{CREATE} -d --name bad --container-label crash-at=start busybox sleep 600"));
    cluster
        .wait_for("a task is quarantined", || attempt(&cluster, "service ps --no-trunc bad").contains("quarantined"));
    wait_for_why(&cluster, "bad", "quarantined");
    assert_eq!(crashes(&cluster), 2);
    ok(host, "service update -q --container-label-rm crash-at bad");

    ok(host, "create --name solo --label crash-at=start busybox sleep 600");
    cluster.wait_for("the container is quarantined", || {
        attempt(&cluster, "start solo");
        attempt(&cluster, "why solo").contains("quarantined")
    });
    fails(host, "start solo", "quarantined");
    ok(host, "rm solo");
    assert_eq!(crashes(&cluster), 4);
}

#[test]
fn leader_quarantines_a_service_without_stopping_it() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = start_supervised(dir.path());
    let host = cluster.host(1);
    let running = ok(host, "ps -q");

    for (point, text, total) in [("plan", "quarantined", 2), ("publish", "routes are off", 4)] {
        attempt(&cluster, &format!("service update -d --label-add crash-at={point} web"));
        wait_for_why(&cluster, "web", text);
        assert_eq!(crashes(&cluster), total);
        assert_eq!(ok(host, "ps -q"), running);
    }

    // The client is ended, because it would repeat its request.
    let mut client =
        host.orca_command(&["service", "update", "-d", "--label-add", "crash-at=apply", "web"]).spawn().unwrap();
    cluster.wait_for("the request has crashed the leader", || crashes(&cluster) > 4);
    client.kill().unwrap();
    client.wait().unwrap();

    cluster.wait_for("the service is removed", || host.orca(&["service", "rm", "web"]).status.success());
    cluster.wait_for("its container is gone", || ok(host, "ps -aq").is_empty());
}
