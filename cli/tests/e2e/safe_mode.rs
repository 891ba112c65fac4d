//! Tests `orca daemon --safe-mode`.

use crate::cluster::{deploy, start, with_busybox};
use crate::volume_moves::{fails, ok};

#[test]
fn safe_mode_starts_and_stops_nothing_but_removes_everything() {
    let mut cluster = start(1);
    with_busybox(&cluster);
    cluster.form(1, 0);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "services:\n  app: {image: busybox, command: sleep 600, stop_grace_period: 0s}\n").unwrap();
    let path = file.path().display();

    let host = cluster.host(1);
    deploy(host, 1);
    ok(host, &format!("compose -p blog -f {path} up -d"));
    ok(host, &format!("config create settings {path}"));
    ok(host, "network create -d overlay back");
    ok(host, "service create -q --name db --config settings --network back --stop-grace-period 0s busybox sleep 600");
    ok(host, "run -d --name always --restart always busybox sleep 600");
    ok(host, "stop -t 0 always");
    let running = ok(host, "ps -q");

    cluster.stop_daemon(1);
    cluster.hosts[0].args.push("--safe-mode".into());
    cluster.start_daemon(1);
    let host = cluster.host(1);
    cluster.wait_for("the node reports safe mode", || {
        String::from_utf8_lossy(&host.orca(&["why", "db"]).stdout).contains("safe mode")
    });
    assert!(ok(host, "info --format {{.Warnings}}").contains("safe mode"));

    ok(host, "service scale -d db=0");
    fails(host, "start always", "safe mode");
    fails(host, "service create --name new busybox", "safe mode");
    assert_eq!(ok(host, "ps -q"), running);

    for command in ["compose -p blog down", "stack rm --detach=false shop", "service rm db"] {
        ok(host, command);
    }
    cluster.wait_for("only the standalone container is left", || ok(host, "ps -a --format {{.Names}}") == "always\n");
    cluster.wait_for("the config is removed", || host.orca(&["config", "rm", "settings"]).status.success());
    cluster.wait_for("the network is removed", || host.orca(&["network", "rm", "back"]).status.success());
    assert_eq!(ok(host, "ps -q"), "");

    cluster.stop_daemon(1);
    cluster.hosts[0].args.clear();
    cluster.start_daemon(1);
    cluster.wait_for("the restart policy applies again", || !ok(cluster.host(1), "ps -q").is_empty());
}
