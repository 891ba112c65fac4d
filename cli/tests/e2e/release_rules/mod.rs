//! Tests for the rules of `docs/reference/rollouts.md`, with the stack `shop` on one node.

mod failures;
mod reports;
mod rollbacks;
mod routes;
mod storage;

use serde_json::{Value, json};

use crate::support::Node;

const DEPLOY: [&str; 6] = ["stack", "deploy", "--timeout=3m", "-c", "stack.yml", "shop"];

/// Returns a service that runs `script` with the variable `VERSION`, and has short monitoring periods.
fn service(version: u32, script: &str) -> Value {
    json!({
        "image": "busybox",
        "init": true,
        "command": ["sh", "-c", script.replace('$', "$$")],
        "environment": {"VERSION": version.to_string()},
        "healthcheck": {"test": "true", "start_period": "5m", "start_interval": "200ms"},
        "deploy": {"update_config": {"monitor": "1s"}, "rollback_config": {"monitor": "200ms"}},
    })
}

/// Returns a service that runs `script`, and works only in the `good` version. Others log a line and exit.
fn service_that_needs(good: u32, version: u32, script: &str) -> Value {
    let check = format!("test $VERSION = {good}");
    let mut service = service(version, &format!("{check} || {{ echo cannot start $VERSION; exit 3; }}; {script}"));

    service["healthcheck"]["test"] = check.replace('$', "$$").into();
    service
}

fn write_stack(node: &Node, file: &Value) {
    node.file("stack.yml", &format!("{file:#}"));
}

/// Deploys `file`, checks the exit code, and returns the standard error.
fn deploy(node: &Node, file: &Value, code: i32) -> String {
    deploy_with(node, file, &[], code)
}

fn deploy_with(node: &Node, file: &Value, flags: &[&str], code: i32) -> String {
    write_stack(node, file);
    node.fails(code, &[&DEPLOY[..], flags].concat())
}

/// Returns the number and status of each release, newest first.
fn history(node: &Node) -> String {
    node.ok(&["stack", "history", "--format={{.Release}} {{.Status}}", "shop"]).trim().replace('\n', ", ")
}

/// Waits until `script` prints `expected` in the first replica of the service `key`.
fn wait_for_output(node: &Node, key: &str, script: &str, expected: &str) {
    node.wait_for(&format!("`{script}` prints {expected} in {key}"), || {
        let output = node.orca(&["exec", &format!("shop_{key}.1"), "sh", "-c", script]);
        output.stdout.trim_ascii() == expected.as_bytes()
    });
}

fn wait_for_version(node: &Node, key: &str, version: u32) {
    wait_for_output(node, key, "echo $VERSION", &version.to_string());
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "expected {part:?} in:\n{text}");
}
