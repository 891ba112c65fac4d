//! Tests that a project ends up running when `up` is killed halfway.

use crate::support::Node;

/// Every container logs its start to `order`. The file `slow-stop` delays the exit of `web`, and `slow-job` that of
/// `job`. No service has a restart policy.
const FILE: &str = r#"
name: app
x-common: &common {image: busybox, volumes: [".:/app"], working_dir: /app, stop_grace_period: 10m}
services:
  db:
    <<: *common
    command: sh -c 'echo db >> order; exec sleep 1000'
    stop_signal: SIGKILL
    environment: {VERSION: "${DB:-1}"}
  job:
    <<: *common
    command: sh -c 'echo job >> order; while [ -e slow-job ]; do sleep 0.05; done'
    depends_on: [db]
  web:
    <<: *common
    command:
      - sh
      - -c
      - |
        trap 'echo stopping >> order; while [ -e slow-stop ]; do sleep 0.05; done; exit' TERM
        echo web >> order
        while :; do sleep 0.05; done
    environment: {VERSION: "${WEB:-1}"}
    volumes: [".:/app", "data:/data", /anonymous]
    depends_on:
      db: {condition: service_started, restart: true}
      job: {condition: service_completed_successfully}
volumes: {data: {labels: {version: "${VOLUME:-1}"}}}
networks: {default: {labels: {version: "${NETWORK:-1}"}}}
"#;

fn has_logged(node: &Node, line: &str) -> bool {
    std::fs::read_to_string(node.files().join("order")).unwrap_or_default().contains(line)
}

/// Starts the project, and returns its node and the path of its file.
fn start() -> (Node, String) {
    let node = Node::start().with_busybox();
    let file = node.file("compose.yml", FILE).display().to_string();
    node.ok(&["up", "-d", "-f", &file]);
    node.wait_for("web runs", || has_logged(&node, "web"));
    (node, file)
}

/// Starts the project, changes `variable`, and kills `up` once `line` is logged while the file `delay` exists.
fn kill_up(variable: &str, delay: &str, line: &str) -> Node {
    let (node, file) = start();
    node.file("order", "");
    node.file(delay, "");
    let mut up = node.orca_command(&["up", "-dy", "-t", "600", "-f", &file]).env(variable, "2").spawn().unwrap();
    node.wait_for("up is halfway", || has_logged(&node, line));
    up.kill().unwrap();
    up.wait().unwrap();
    node
}

fn assert_recovers(node: &Node, delay: &str) {
    assert!(!has_logged(node, "web"), "web has not waited");
    std::fs::remove_file(node.files().join(delay)).unwrap();

    node.wait_for("web starts again", || has_logged(node, "web"));
    node.wait_for("db and web run", || node.ok(&["ps", "-q"]).lines().count() == 2);
}

#[test]
fn dependent_that_up_has_stopped_starts_again() {
    assert_recovers(&kill_up("DB", "slow-stop", "stopping"), "slow-stop");
}

#[test]
fn users_of_a_changed_network_start_again() {
    assert_recovers(&kill_up("NETWORK", "slow-stop", "stopping"), "slow-stop");
}

#[test]
fn container_that_was_stopped_with_a_timeout_starts_with_the_next_daemon() {
    let mut node = kill_up("WEB", "slow-stop", "stopping");
    node.kill_daemon();
    node.start_daemon();
    assert_recovers(&node, "slow-stop");
}

#[test]
fn existing_container_starts_after_a_repeated_migration_without_the_client() {
    let mut node = kill_up("DB", "slow-job", "job");
    node.kill_daemon();
    node.start_daemon();
    assert_recovers(&node, "slow-job");
}

#[test]
fn users_of_a_changed_volume_start_again() {
    assert_recovers(&kill_up("VOLUME", "slow-stop", "stopping"), "slow-stop");
}

#[test]
fn recreating_a_volume_affects_no_other_volume_and_no_other_container() {
    let (node, file) = start();
    let up = || node.orca_command(&["up", "-dy", "-f", &file]).env("VOLUME", "2").status().unwrap().success();
    let files = || node.ok(&["exec", "app-web-1", "find", "/anonymous", "/data", "-type", "f"]);
    node.ok(&["exec", "app-web-1", "touch", "/anonymous/a", "/data/b"]);

    node.ok(&["create", "--name", "other", "-v", "app_data:/data", "busybox", "true"]);
    assert!(!up());
    assert_eq!(files().trim(), "/anonymous/a\n/data/b");

    node.ok(&["rm", "other"]);
    assert!(up());
    assert_eq!(files().trim(), "/anonymous/a");
}

#[test]
fn container_starts_after_a_prune_and_after_its_network_got_another_subnet() {
    let node = Node::start().with_busybox();
    let text = r#"
name: app
services:
  db: {image: busybox, command: sleep 1000, init: true, networks: {default: {ipv4_address: 10.66.0.9}}}
networks: {default: {ipam: {config: [{subnet: 10.66.0.0/24}]}}}
"#;
    let file = node.file("compose.yml", text).display().to_string();
    node.ok(&["up", "-d", "-f", &file]);
    node.ok(&["compose", "-f", &file, "stop"]);

    node.ok(&["network", "prune", "-f"]);
    node.ok(&["network", "rm", "app_default"]);
    node.ok(&["network", "create", "--subnet", "10.67.0.0/24", "app_default"]);
    node.ok(&["start", "app-db-1"]);
    assert!(node.ok(&["exec", "app-db-1", "hostname", "-i"]).starts_with("10.67.0."));
}

#[test]
fn orphan_is_removed_only_together_with_its_replacement() {
    let (node, file) = start();
    node.file("compose.yml", &FILE.replace("  web:", "  renamed:"));
    node.file("order", "");
    node.file("slow-stop", "");

    let mut up = node.orca_command(&["up", "-d", "--remove-orphans", "-f", &file]).spawn().unwrap();
    node.wait_for("the orphan is stopping", || has_logged(&node, "stopping"));
    up.kill().unwrap();
    up.wait().unwrap();
    assert_recovers(&node, "slow-stop");
}
