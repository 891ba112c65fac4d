//! Tests for the daemon's configuration file.

use std::process::Command;

use crate::support::{Node, orca_binary};

#[test]
fn sighup_applies_a_valid_file_and_ignores_an_invalid_one() {
    let mut node = Node::prepare(&[]);
    let file = node.file("daemon.json", r#"{"labels": ["zone=old"]}"#);
    node.add_args(&["--config-file", file.to_str().unwrap()]);
    node.start_daemon();
    let info = || node.ok(&["info", "--format", "json"]);
    let reload = |text: &str| {
        node.file("daemon.json", text);
        node.in_host(&["sh", "-c", &format!("kill -HUP {}", node.daemon_pid())]);
    };

    reload(r#"{"labels": ["zone=new"], "mtu": 1}"#);
    node.wait_for("the file is rejected", || node.daemon_log().contains("daemon.json:1: mtu"));
    assert!(info().contains("zone=old"));

    reload(
        r#"{"labels": ["zone=new"], "mtu": 1400, "insecure-registries": ["plain.test"],
            "runtimes": {"added": {"path": "/bin/true"}}}"#,
    );
    node.wait_for("the file is applied", || info().contains("changed keys: mtu"));
    let shown = info();
    for expected in ["zone=new", "plain.test", "/bin/true"] {
        assert!(shown.contains(expected), "{shown}");
    }

    let events = || node.ok(&["events", "--since", "1h", "--until", "0s", "--filter", "event=reload"]);
    node.wait_for("only the valid file has an event", || events().matches("daemon reload").count() == 1);
}

#[test]
fn fatal_error_has_the_error_priority_in_the_journal() {
    let script = r#"JOURNAL_STREAM=$(stat -Lc %d:%i /proc/self/fd/2) "$0" daemon --config-file /dev/null/missing"#;
    let output = Command::new("sh").args(["-c", script, orca_binary()]).output().unwrap();

    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.starts_with("<3>orca: "), "{error}");
    assert_eq!(output.status.code(), Some(1));
}
