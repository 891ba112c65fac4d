//! Tests for scheduled jobs and `orca service run`.

use serde_json::Value;

use crate::support::Node;

/// The fifth Monday of February, which next occurs in 2044.
pub const RARELY: &str = "0 0 * 2 MON#5";

const PROJECT: &str = r#"
name: app
services:
  tick:
    image: busybox
    command: echo tock
    deploy:
      x-orca-schedule: {cron: "* * * * * *", history: 100}
"#;

fn schedule(node: &Node, name: &str) -> Value {
    serde_json::from_str(&node.ok(&["service", "inspect", "-f", "{{json .Schedule}}", name])).unwrap()
}

fn wait_for_next_success(node: &Node, name: &str) {
    let newest = schedule(node, name)["Runs"][0]["Number"].as_u64();
    node.wait_for("a new run succeeds", || {
        let is_new_success = |run: &Value| run["Number"].as_u64() > newest && run["State"] == "succeeded";
        schedule(node, name)["Runs"].as_array().unwrap().iter().any(is_new_success)
    });
}

#[test]
fn schedule_under_up_survives_a_daemon_restart_and_follows_stop_and_start() {
    let mut node = Node::start().with_busybox();
    let file = node.file("compose.yml", PROJECT);
    let compose = |node: &Node, args: &[&str]| node.ok(&[&["compose", "-f", file.to_str().unwrap()], args].concat());
    compose(&node, &["up", "--wait"]);
    wait_for_next_success(&node, "app-tick");
    node.kill_daemon();
    node.start_daemon();
    wait_for_next_success(&node, "app-tick");

    compose(&node, &["stop"]);
    let stopped = schedule(&node, "app-tick");
    let times = Vec::from_iter(stopped["Runs"].as_array().unwrap().iter().map(|run| run["ScheduledAt"].as_str()));
    assert!(times.is_sorted_by(|newer, older| newer > older), "{stopped}");
    assert!(node.ok(&["why", "app-tick"]).contains("The schedule is stopped"));
    let containers = node.ok(&["container", "ls", "-aq"]);
    assert!(node.fails(1, &["container", "start", containers.lines().next().unwrap()]).contains("orca service run"));
    assert!(compose(&node, &["logs"]).matches("tock").count() >= 2);

    compose(&node, &["start"]);
    wait_for_next_success(&node, "app-tick");
    compose(&node, &["down"]);
    assert_eq!(node.ok(&["container", "ls", "-aq"]), "");
}

#[test]
fn service_run_prints_the_logs_and_returns_the_exit_code() {
    let node = Node::start().with_busybox();
    node.ok(&["swarm", "init", "--advertise-addr", "127.0.0.1"]);
    node.ok(&["service", "create", "--name=once", "--mode=replicated-job", "busybox", "echo", "again"]);
    assert_eq!(node.ok(&["service", "run", "once"]), "again\n");
    assert!(!node.ok(&["service", "ls"]).contains("NEXT RUN"));

    node.ok(&["service", "create", "--name=job", "--schedule", RARELY, "busybox", "sh", "-c", "echo oops >&2; exit 7"]);
    assert_eq!(node.ok(&["service", "ps", "-q", "job"]), "");
    assert_eq!(node.fails(7, &["service", "run", "job"]).matches("oops").count(), 1);
    let listed = node.ok(&["service", "ls"]);
    assert!(listed.contains("NEXT RUN"), "{listed}");
    assert!(listed.contains("failed (exit 7)"), "{listed}");

    node.ok(&["service", "update", "--args=sleep 600", "--stop-signal=KILL", "job"]);
    assert_eq!(node.ok(&["service", "run", "--detach", "job"]), "2\n");
    assert!(node.fails(1, &["service", "run", "job"]).contains("already"));
    node.ok(&["service", "update", "--schedule-overlap=replace", "--schedule-timeout=1s", "job"]);
    assert!(node.fails(124, &["service", "run", "job"]).contains("run 3 of job timed out"));
    assert!(String::from_utf8_lossy(&node.orca(&["service", "logs", "job"]).stderr).contains("oops"));
}

#[test]
fn prune_keeps_the_network_of_an_idle_job() {
    let node = Node::start().with_busybox();
    let file = node.file("compose.yml", &PROJECT.replace("* * * * * *", RARELY));
    node.ok(&["compose", "-f", file.to_str().unwrap(), "up", "--wait"]);
    node.ok(&["network", "create", "unused"]);
    let pruned = node.ok(&["system", "prune", "-f"]);
    assert!(pruned.contains("unused"), "{pruned}");
    assert!(!pruned.contains("app_default"), "{pruned}");
    assert_eq!(node.ok(&["service", "run", "app-tick"]), "tock\n");
}
