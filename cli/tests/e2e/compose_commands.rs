//! Tests for commands that operate on a running Compose application.

use crate::support::Node;

const FILE: &str = "
name: shop
services:
  web:
    image: busybox
    command: sleep 1000
    init: true
    ports: ['8080:80']
    depends_on: [db]
    environment: {TIER: front}
    volumes: ['data:/data']
  db:
    image: busybox
    command: sh -c \"trap 'exit 4' TERM; while :; do sleep 0.05 & wait $$!; done\"
volumes: {data: {}}
";

fn compose(node: &Node) -> impl Fn(&[&str]) -> String {
    let file = node.file("compose.yml", FILE);
    move |args| node.ok(&[&["compose", "-f", file.to_str().unwrap()], args].concat())
}

#[test]
fn container_commands_work_on_services() {
    let node = Node::start().with_busybox();
    let compose = compose(&node);
    compose(&["up", "-d"]);
    compose(&["pause", "db"]);
    assert!(compose(&["ps", "db"]).contains("(Paused)"));

    compose(&["unpause", "db"]);
    assert!(!compose(&["ps", "db"]).contains("(Paused)"));
    assert!(compose(&["top"]).starts_with("SERVICE"));
    assert!(compose(&["top", "web"]).contains("sleep 1000"));
    assert_eq!(compose(&["stats", "--no-stream", "--format", "json"]).lines().count(), 2);
    assert_eq!(compose(&["port", "web", "80"]), "0.0.0.0:8080\n");
    assert!(compose(&["volumes", "-q"]).contains("shop_data"));
    assert!(compose(&["events", "--since", "1", "--until", "0s", "--json", "db"]).contains("\"action\":\"pause\""));

    let started_at =
        || ["shop-db-1", "shop-web-1"].map(|name| node.ok(&["inspect", "-f", "{{.State.StartedAt}}", name]));
    let before = started_at();
    compose(&["restart", "-t", "60"]);
    assert!(before.iter().zip(&started_at()).all(|(before, after)| before < after), "both services restart");

    compose(&["scale", "db=2"]);
    assert!(compose(&["ps"]).contains("shop-db-2"));
    compose(&["kill", "db"]);
    assert!(!compose(&["ps"]).contains("shop-db"));

    compose(&["start", "db"]);
    assert!(compose(&["ps"]).contains("shop-db-2"));
    assert_eq!(compose(&["rm", "-sf", "db"]), "Going to remove shop-db-1, shop-db-2\n");
    assert!(!node.ok(&["ps", "-a"]).contains("shop-db"));
    assert!(node.ok(&["ps"]).contains("shop-web-1"));
    compose(&["down"]);
}

#[test]
fn run_creates_one_off_container() {
    let node = Node::start().with_busybox();
    let compose = compose(&node);
    let script = "echo $TIER $EXTRA; nslookup db > /dev/null && echo knows; echo x > /data/x; id -u";
    let text = compose(&[
        "run",
        "--rm",
        "-T",
        "-e",
        "EXTRA=more",
        "-u",
        "1",
        "--no-deps",
        "web",
        "sh",
        "-c",
        "echo $TIER $EXTRA; id -u",
    ]);
    assert_eq!(text, "front more\n1\n");
    assert!(!node.ok(&["ps", "-a"]).contains("shop"), "no dependency was started");
    assert_eq!(compose(&["run", "--rm", "-T", "-e", "EXTRA=1", "web", "sh", "-c", script]), "front 1\nknows\n0\n");

    let rows = node.ok(&["ps", "-a"]);
    assert!(rows.contains("shop-db-1"), "{rows}");
    assert!(!rows.contains("shop-web"), "{rows}");
    let id = compose(&["run", "-d", "--name", "mine", "--service-ports", "web"]);
    assert_eq!(id, node.ok(&["inspect", "-f", "{{.Id}}", "mine"]));
    assert_eq!(node.ok(&["port", "mine", "80"]), "0.0.0.0:8080\n[::]:8080\n");
    assert_eq!(node.ok(&["exec", "mine", "cat", "/data/x"]), "x\n");

    node.ok(&["rm", "-f", "mine"]);
    compose(&["up", "-d"]);
    assert!(node.ok(&["ps"]).contains("shop-web-1"), "up starts the service's own container");
    compose(&["down", "-v"]);
}

#[test]
fn run_start_and_up_wait_for_dependencies() {
    let node = Node::start().with_busybox();
    let file = "
name: shop
services:
  web:
    image: busybox
    command: ls /data
    volumes: ['data:/data']
    depends_on:
      db: {condition: service_healthy}
      seed: {condition: service_completed_successfully}
  db:
    image: busybox
    command: sh -c 'rm -f /data/db; sleep 1; touch /data/db; exec sleep 1000'
    volumes: ['data:/data']
    # A check for the file could find that of the previous run.
    healthcheck: {test: grep -qx sleep /proc/1/comm, interval: 100ms, retries: 600}
    stop_signal: SIGKILL
  seed: {image: busybox, command: sh -c 'sleep 1; touch /data/seed', volumes: ['data:/data']}
volumes: {data: {}}
";

    node.file("compose.yml", file);
    assert_eq!(node.ok(&["compose", "run", "--rm", "-T", "web"]), "db\nseed\n");
    // Stopped services also wait for their dependencies when they start again.
    for args in [&["up", "-d"][..], &["stop"], &["start"], &["stop"], &["up", "-d"]] {
        node.ok(&[&["compose"], args].concat());
    }

    let logs = || node.ok(&["compose", "logs", "--no-log-prefix", "web"]);
    node.wait_for("web saw both dependencies ready on every start", || logs() == "db\nseed\n".repeat(3));
    node.ok(&["compose", "down", "-v"]);
}

#[test]
fn created_containers_do_not_run_until_started() {
    let mut node = Node::prepare(&[]);
    for line in [
        "add table inet strict",
        "add chain inet strict gate { type filter hook forward priority 0; }",
        "add chain inet strict others",
        "add rule inet strict others reject",
        "add rule inet strict gate jump others",
    ] {
        node.in_host(&["nft", line]);
    }

    node.start_daemon();
    let node = node.with_busybox();
    let file = node.file("compose.yml", FILE);
    let compose = |args: &[&str]| node.ok(&[&["compose", "-f", file.to_str().unwrap()], args].concat());
    let states = || compose(&["ps", "-a", "--format", "{{.Name}} {{.State}}"]);
    let created = node.orca(&["compose", "-f", file.to_str().unwrap(), "create"]);
    let stderr = String::from_utf8_lossy(&created.stderr).into_owned();
    assert!(created.status.success(), "{stderr}");
    assert!(stderr.contains("rejects forwarded packets ("), "{stderr}");
    assert!(stderr.contains("strict gate"), "{stderr}");
    assert_eq!(states(), "shop-db-1 created\nshop-web-1 created\n");
    assert_eq!(node.ok(&["volume", "ls", "-q"]), "shop_data\n");

    // A container that has been created but not started does not hold its published port.
    node.ok(&["run", "--rm", "-p", "8080:80", "busybox", "true"]);
    compose(&["start", "db"]);
    assert_eq!(states(), "shop-db-1 running\nshop-web-1 created\n");

    compose(&["up", "-d"]);
    assert_eq!(states(), "shop-db-1 running\nshop-web-1 running\n");
    assert_eq!(compose(&["port", "web", "80"]), "0.0.0.0:8080\n");
    compose(&["create"]);
    assert_eq!(compose(&["port", "web", "80"]), "0.0.0.0:8080\n", "create leaves running containers alone");

    compose(&["up", "--no-start", "--no-deps", "--force-recreate", "web"]);
    assert_eq!(states(), "shop-db-1 running\nshop-web-1 created\n");
    compose(&["start"]);
    assert_eq!(states(), "shop-db-1 running\nshop-web-1 running\n");

    compose(&["stop"]);
    compose(&["start", "web"]);
    assert_eq!(states(), "shop-db-1 running\nshop-web-1 running\n", "start also starts dependencies");
    compose(&["stop"]);
    compose(&["up", "-d"]);
    assert_eq!(states(), "shop-db-1 running\nshop-web-1 running\n", "both are running when up returns");

    // A service scaled to zero releases its port.
    compose(&["scale", "web=0"]);
    node.wait_for("the port is released", || {
        node.orca(&["run", "--rm", "-p", "8080:80", "busybox", "true"]).status.success()
    });
    compose(&["down", "-v"]);
}

#[test]
fn one_off_container_gets_service_secrets_and_configs() {
    let node = Node::start().with_busybox();
    node.file(".env", "TOKEN=s3cret");
    let file = "
name: job
services:
  once:
    image: busybox
    user: '7'
    secrets: [{source: token, target: key, uid: '7', mode: 0400}]
    configs: [{source: conf, target: /etc/conf}]
  old: {image: busybox, command: sleep 1000, stop_grace_period: 0s}
secrets: {token: {environment: TOKEN}}
configs: {conf: {content: 'hello '}}
";

    let path = node.file("compose.yml", file);
    let path = path.to_str().unwrap();
    let compose = |args: &[&str]| node.ok(&[&["compose", "-f", path], args].concat());
    let script = "cat /etc/conf /run/secrets/key; stat -c ' %a %u' /run/secrets/key";
    assert_eq!(compose(&["run", "--rm", "-T", "once", "sh", "-c", script]), "hello s3cret 400 7\n");
    assert_eq!(
        compose(&["run", "--name", "twice", "-T", "--pull", "never", "once", "cat", "/run/secrets/key"]),
        "s3cret"
    );
    assert!(!node.ok(&["inspect", "twice"]).contains("s3cret"));

    node.ok(&["start", "-a", "twice"]);
    node.ok(&["rm", "twice"]);
    assert_eq!(std::fs::read_dir(node.run_dir().join("secrets")).unwrap().count(), 0);

    // `--remove-orphans` removes orphans but keeps other services that are in the file.
    compose(&["up", "-d", "old"]);
    node.file("compose.yml", &file.replace("  old:", "  new:"));
    compose(&["run", "--rm", "-T", "--remove-orphans", "once", "true"]);
    assert!(!node.ok(&["ps", "-a"]).contains("job-old"));

    compose(&["up", "-d", "new"]);
    compose(&["up", "-d", "--remove-orphans", "once"]);
    assert!(node.ok(&["ps"]).contains("job-new-1"), "a service in the file is not an orphan");
    compose(&["down"]);
}
