//! Tests for `orca system stop`.

use crate::support::Node;

/// Logs its start, and its stop signal if `db` still resolves. `$0` is the container's name.
const SCRIPT: &str = "trap 'nslookup -type=a db. && echo stop-$0 >>/out/log; exit 0' USR1; \
                      echo start-$0 >>/out/log; while :; do sleep 99 & wait; done";

#[test]
fn containers_stop_in_order_and_return_with_the_daemon() {
    let mut node = Node::start().with_busybox();
    let path = node.file("log", "");
    let log = || std::fs::read_to_string(&path).unwrap();
    let mount = format!("{}:/out", node.files().display());
    node.ok(&["network", "create", "net"]);

    for (name, restart, needs) in [("db", "on-failure", ""), ("web", "no", "db:service_started:false")] {
        let flags = format!(
            "run -d --name {name} --restart {restart} --network net --stop-signal USR1 --stop-timeout 60 \
             -l com.docker.compose.project=shop -l com.docker.compose.service={name} \
             -l com.docker.compose.depends_on={needs}"
        );
        let mut args = Vec::from_iter(flags.split(' '));
        args.extend(["-v", mount.as_str(), "busybox", "sh", "-c", SCRIPT, name]);
        node.ok(&args);
        node.wait_for("the container handles its signal", || log().contains(name));
    }

    node.ok(&["system", "stop"]);
    node.wait_for_exit();
    let stopped = log();
    node.start_daemon();
    assert_eq!(stopped, "start-db\nstart-web\nstop-web\nstop-db\n");

    let inspect = |name: &str, format: &str| node.ok(&["inspect", "-f", format, name]).trim().to_owned();
    node.wait_for("db runs again", || inspect("db", "{{.State.Status}}") == "running");
    assert_eq!(inspect("db", "{{.RestartCount}}"), "0");
    assert_eq!(inspect("web", "{{.State.Status}} {{.State.ExitCode}}"), "exited 0");
}

/// Starts a project whose migration blocks the first time. On SIGTERM, it creates `signalled` and waits for `exit`.
fn start_migration() -> Node {
    let node = Node::start().with_busybox();
    let project = "
name: shop
services:
  migrate:
    image: busybox
    command:
      - sh
      - -c
      - cd /out; test -e began && exit 0;
        trap 'touch signalled; until test -e exit; do sleep 0.1; done; exit 1' TERM; touch began; sleep 1000 & wait
    volumes: ['.:/out']
    stop_grace_period: 5m
  app:
    image: busybox
    command: touch /out/served
    volumes: ['.:/out']
    depends_on: {migrate: {condition: service_completed_successfully}}
";
    let file = node.file("compose.yml", project);

    let mut up = node.orca_command(&["up", "-d", "-f", file.to_str().unwrap()]).spawn().unwrap();
    node.wait_for("the migration runs", || node.files().join("began").exists());
    up.kill().unwrap();
    up.wait().unwrap();
    node
}

#[test]
fn interrupted_migration_runs_again_if_the_daemon_dies_during_the_stop() {
    let mut node = start_migration();
    let mut stop = node.orca_command(&["system", "stop"]).spawn().unwrap();
    node.wait_for("the migration gets its signal", || node.files().join("signalled").exists());
    stop.kill().unwrap();
    stop.wait().unwrap();

    node.kill_daemon();
    node.file("exit", "");
    node.start_daemon();
    node.wait_for("the app starts after the migration", || node.files().join("served").exists());
}

#[test]
fn interrupted_migration_runs_again_without_a_reboot() {
    let mut node = start_migration();
    node.file("exit", "");

    node.ok(&["system", "stop"]);
    node.wait_for_exit();
    let served_early = node.files().join("served").exists();
    node.start_daemon();
    assert!(!served_early);
    node.wait_for("the app starts after the migration", || node.files().join("served").exists());
}
