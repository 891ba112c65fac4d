//! Tests that a failed release can be diagnosed from its report alone.

use serde_json::{Value, json};

use super::{DEPLOY, assert_contains, deploy, deploy_with, history, service, write_stack};
use crate::alerts::add_webhook;
use crate::attach::PtySession;
use crate::support::Node;

const SERVE: &str = "exec httpd -f -p 80";
const CRASH: &str = r"seq 40; printf '\033[31mKeyError\033[0m: DATABASE_URL\n'; exit 3";

fn stack(web: Value) -> Value {
    json!({"services": {"web": web, "worker": service(1, "exec sleep 999")}})
}

/// Returns a service that never passes its health check before `script` has ended it.
fn crashing(script: &str) -> Value {
    let mut web = service(2, script);
    web["healthcheck"]["test"] = "false".into();
    web
}

/// Runs the command with which `report` ends, and returns its output.
fn follow_advice(node: &Node, report: &str) -> String {
    let command = report.trim_end().strip_suffix("`.").and_then(|text| text.rsplit_once("run `orca ")).expect(report).1;
    node.ok(&Vec::from_iter(command.split(' ')))
}

#[test]
fn crash_is_explained_on_the_screen_by_why_and_in_the_alert() {
    let node = Node::start().with_busybox();
    let inbox = add_webhook(&node);
    deploy(&node, &stack(service(1, SERVE)), 0);

    // The rollback also removes the added replica, which may be the first to fail.
    let mut web = crashing(CRASH);
    web["deploy"]["replicas"] = 2.into();
    write_stack(&node, &stack(web));
    let terminal = PtySession::spawn(node.orca_command(&DEPLOY));
    terminal.wait_for_screen("To read the whole log");

    let screen = terminal.screen();
    assert_eq!(terminal.exit_code(), Some(123));
    assert_contains(&screen, "orca: release 2 of stack shop failed and was rolled back\n");
    assert_contains(&screen, "shop_web 1 of 1 serving release 1 busybox");
    assert_contains(&follow_advice(&node, &screen), "KeyError");

    node.wait_for("the alert is sent", || inbox.text().contains("Cause: "));
    for report in [screen, node.ok(&["why", "shop_web"]), inbox.text()] {
        assert_contains(&report, "Cause: service shop_web failed: it exited with code 3.");
        assert_contains(&report, "| KeyError: DATABASE_URL");
        assert!(!report.contains("early termination"), "{report}");
    }
}

#[test]
fn each_kind_of_failure_has_its_own_cause() {
    let node = Node::start().with_busybox();
    deploy(&node, &stack(service(1, SERVE)), 0);

    let mut unhealthy = service(2, SERVE);
    unhealthy["healthcheck"] = json!({"test": "echo no database; false", "interval": "200ms", "retries": 1});
    let mut silent = unhealthy.clone();
    silent["healthcheck"]["test"] = "exit 4".into();
    let mut hungry = crashing("exec dd if=/dev/zero of=/dev/null bs=200M count=1");
    hungry["deploy"]["resources"] = json!({"limits": {"memory": "32m"}});
    hungry["memswap_limit"] = "32m".into();
    let mut misplaced = service(2, SERVE);
    misplaced["deploy"]["placement"] = json!({"constraints": ["node.labels.zone==moon"]});
    misplaced["deploy"]["update_config"]["x-orca-progress-deadline"] = "2s".into();

    for (web, parts) in [
        (unhealthy, ["its health check fails.", "Output of the health check:\n  | no database"]),
        (silent, ["its health check fails", "it exited with code 4"]),
        (hungry, ["it ran out of memory", "Its memory limit is 32MiB"]),
        (misplaced, ["no suitable node", "node.labels.zone"]),
    ] {
        let report = deploy_with(&node, &stack(web), &["--quiet"], 123);
        parts.iter().for_each(|part| assert_contains(&report, part));
        follow_advice(&node, &report);
    }
}

#[test]
fn first_deployment_reports_its_crash_loop_as_json() {
    let node = Node::start().with_busybox();
    let mut web = crashing(CRASH);
    web["deploy"]["restart_policy"] = json!({"delay": "200ms"});

    let output = deploy_with(&node, &json!({"services": {"web": web}}), &["--progress=json"], 122);
    assert_eq!(history(&node), "1 paused");

    let last: Value = serde_json::from_str(output.lines().last().unwrap()).unwrap();
    let failure = &last["failure"];
    assert_eq!(last["outcome"], "failed");
    assert_eq!(failure["cause"], "service shop_web failed: it exited with code 3");
    assert_eq!(failure["output"]["log"].as_array().unwrap().len(), 20);
    assert_eq!(failure["services"][0]["serving"], 0);
    assert_contains(failure["next_command"].as_str().unwrap(), "orca service logs ");
}

#[test]
fn migration_is_blamed_before_its_dependents_and_a_timeout_names_the_port() {
    let node = Node::start().with_busybox();
    let release = |script: &str| {
        let mut app = service(1, &format!("echo serving on 80; {SERVE}"));
        app["depends_on"] = json!({"migrate": {"condition": "service_completed_successfully"}});
        app["x-orca-routes"] = json!([{"host": "shop.localhost", "target": 3456, "tls": "off"}]);
        json!({"services": {"app": app, "migrate": {"image": "busybox", "command": ["sh", "-c", script]}}})
    };

    let report = deploy(&node, &release("echo no such table; exit 7"), 7);
    assert_contains(
        &report,
        "Cause: job shop_migrate failed: it exited with code 7.\nEnd of the log:\n  | no such table",
    );

    deploy_with(&node, &release("true"), &["--detach"], 0);
    node.wait_for("the task waits for its port", || node.ok(&["why", "shop_app"]).contains("to listen"));
    let report = node.fails(124, &["stack", "deploy", "--timeout=3s", "-c", "stack.yml", "shop"]);
    assert_contains(&report, "shop_app is not ready: waiting for the container to listen on 0.0.0.0:3456");
}
