//! Tests that the agent saves a container's state before any effect that a restarted daemon must not repeat or undo.

use std::process::Child;
use std::time::Duration;

use crate::crash_points::with_suspended_thread;
use crate::support::Node;

/// How long the database is stalled. On a slow machine the tests can miss a bug, but they cannot fail without one.
const STALL: Duration = Duration::from_secs(2);

/// Calls `trigger` while the agent cannot write its database. Asserts that `has_effect` becomes true only after the
/// writes resume, and returns the result of `trigger`.
fn assert_waits_for_database<T: Send>(
    node: &Node,
    trigger: impl FnOnce() -> T + Send,
    has_effect: impl Fn(&mut T) -> bool + Sync,
) -> T {
    let mut triggered = with_suspended_thread(node.daemon_pid(), "agent-db", || {
        let mut triggered = trigger();
        std::thread::sleep(STALL);
        assert!(!has_effect(&mut triggered), "the effect preceded the database write");
        triggered
    });
    node.wait_for("the effect follows the database write", || has_effect(&mut triggered));
    triggered
}

fn spawn(node: &Node, args: &[&str]) -> Child {
    node.orca_command(args).spawn().unwrap()
}

#[test]
fn task_starts_only_after_its_record_is_saved() {
    let node = Node::start().with_busybox();
    // Creating a network would wait for the database too.
    let text = "services: {job: {image: busybox, command: touch /out/ran, network_mode: none, volumes: ['.:/out']}}";
    node.file("compose.yml", text);
    let mut up = assert_waits_for_database(&node, || spawn(&node, &["up"]), |_| node.files().join("ran").exists());
    assert!(up.wait().unwrap().success());
}

#[test]
fn hook_starts_only_after_the_previous_result_is_saved() {
    let node = Node::start().with_busybox();
    let text = r"
services:
  app:
    image: busybox
    command: sleep 1000
    stop_signal: SIGKILL
    volumes: ['.:/out']
    post_start:
      - command: sh -c 'touch /out/first; until [ -e /out/go ]; do sleep 0.05; done'
      - command: touch /out/second
";

    node.file("compose.yml", text);
    let mut up = spawn(&node, &["up", "-d"]);
    node.wait_for("the first hook is running", || node.files().join("first").exists());
    assert_waits_for_database(&node, || node.file("go", ""), |_| node.files().join("second").exists());
    assert!(up.wait().unwrap().success());
}

#[test]
fn stop_and_kill_return_only_after_the_request_is_saved() {
    let mut node = Node::start().with_busybox();
    let script = "trap exit TERM; echo ready; sleep 1000 & wait";
    for command in [&["stop"][..], &["kill"], &["kill", "-s", "TERM"]] {
        let id = node.ok(&["run", "-d", "--restart", "unless-stopped", "busybox", "sh", "-c", script]);
        let id = id.trim();
        node.wait_for("the signal handler is installed", || node.ok(&["logs", id]) == "ready\n");
        let request = || spawn(&node, &[command, &[id]].concat());
        let mut client = assert_waits_for_database(&node, request, |client| client.try_wait().unwrap().is_some());
        assert!(client.wait().unwrap().success());

        node.kill_daemon();
        node.start_daemon();
        node.wait_for("the container has exited", || {
            node.ok(&["inspect", "-f", "{{.State.Status}}", id]) == "exited\n"
        });
        assert_eq!(node.ok(&["logs", id]), "ready\n", "the container was restarted after {command:?}");
    }
}

#[test]
fn firewall_rule_is_enforced_only_after_it_is_saved() {
    let node = Node::start().with_busybox();
    node.ok(&["run", "-d", "-p", "8080:80", "busybox", "sleep", "1000"]);
    let deny = || spawn(&node, &["firewall", "deny", "203.0.113.0/24", "--port", "8080"]);
    let is_enforced = |_: &mut Child| node.in_host(&["nft", "list", "ruleset"]).contains("203.0.113.0");
    assert!(assert_waits_for_database(&node, deny, is_enforced).wait().unwrap().success());
}
