//! Tests that the managers undo a failed release as a whole.

use serde_json::json;

use super::{assert_contains, deploy, deploy_with, history, service, service_that_needs, wait_for_version};
use crate::support::Node;

fn logs(node: &Node, name: &str) -> String {
    node.ok(&["service", "logs", "--raw", name])
}

#[test]
fn failed_release_is_undone_as_a_whole_and_keeps_its_logs() {
    let node = Node::start().with_busybox();
    let release = |version| {
        // The worker has succeeded by the time that `web` fails.
        let mut web = service_that_needs(1, version, "exec sleep 999");
        web["depends_on"] = json!({"worker": {"condition": "service_healthy"}});
        json!({"services": {"web": web, "worker": service(version, "echo works $VERSION; exec sleep 999")}})
    };
    deploy(&node, &release(1), 0);

    let error = deploy(&node, &release(2), 123);
    assert_contains(&error, "service shop_web failed");
    assert_contains(&logs(&node, "shop_worker"), "works 2");
    assert_contains(&logs(&node, "shop_web"), "cannot start 2");
    wait_for_version(&node, "web", 1);
    wait_for_version(&node, "worker", 1);

    assert_contains(&node.ok(&["stack", "rollback", "shop"]), "already rolled back to release 1");
    assert_eq!(history(&node), "2 rolled back, 1 succeeded");

    // The managers need no client.
    deploy_with(&node, &release(3), &["--detach"], 0);
    node.wait_for("the release is undone", || history(&node).starts_with("3 rolled back"));
    wait_for_version(&node, "web", 1);
    wait_for_version(&node, "worker", 1);
    assert_contains(&logs(&node, "shop_web"), "cannot start 3");

    // A service that the failed release added stays until the next success.
    let mut extended = release(1);
    extended["services"]["mailer"] = service_that_needs(1, 4, "exec sleep 999");
    deploy(&node, &extended, 123);
    assert_contains(&logs(&node, "shop_mailer"), "cannot start 4");

    deploy(&node, &release(1), 0);
    node.wait_for("the failed service is removed", || !node.ok(&["service", "ls"]).contains("shop_mailer"));
}

#[test]
fn failed_migration_runs_once_for_each_deployment_and_never_in_a_rollback() {
    let node = Node::start().with_busybox();
    let log = node.file("db/log", "");
    let runs = || std::fs::read_to_string(&log).unwrap();
    let release = |version: u32| {
        let script = format!("echo -n {version} >>/db/log; test {version} != 2 || exit 7");
        let migrate = json!({"image": "busybox", "command": ["sh", "-c", script], "volumes": ["./db:/db"]});
        let mut web = service(version, "exec sleep 999");
        web["depends_on"] = json!({"migrate": {"condition": "service_completed_successfully"}});
        json!({"services": {"migrate": migrate, "web": web, "worker": service(version, "exec sleep 999")}})
    };
    deploy(&node, &release(1), 0);
    let web = || node.ok(&["ps", "-q", "--filter=name=shop_web"]);
    let stable = web();

    for expected in ["12", "122"] {
        deploy(&node, &release(2), 7);
        node.wait_for("the release is undone", || history(&node).split(',').next().unwrap().ends_with("rolled back"));
        wait_for_version(&node, "worker", 1);
        assert_eq!(web(), stable);
        assert_eq!(runs(), expected);
    }

    deploy(&node, &release(3), 0);
    node.ok(&["stack", "rollback", "shop"]);
    wait_for_version(&node, "web", 1);
    assert_eq!(runs(), "1223");
}

#[test]
fn service_that_declares_pause_undoes_nothing_and_scales_with_its_stable_revision() {
    let node = Node::start().with_busybox();
    let release = |version| {
        let mut web = service_that_needs(1, version, "exec sleep 999");
        web["deploy"]["update_config"]["failure_action"] = "pause".into();
        json!({"services": {"web": web, "worker": service(version, "exec sleep 999")}})
    };
    deploy(&node, &release(1), 0);

    assert_contains(&deploy(&node, &release(2), 122), "orca stack rollback shop 1");
    assert_eq!(history(&node), "2 paused, 1 succeeded");
    wait_for_version(&node, "web", 1);
    wait_for_version(&node, "worker", 2);

    assert_contains(&node.fails(0, &["service", "scale", "shop_web=2"]), "stable revision");
}
