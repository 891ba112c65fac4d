//! Tests that alerts reach their targets.

mod managers;
pub mod receivers;
mod targets;

use self::receivers::{Inbox, Security};
use crate::full_disk::fill_disk;
use crate::support::Node;
use crate::syslog::write_certificates;

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}

/// Adds the target `ops`, with the shortest delay.
pub fn add_webhook(node: &Node) -> Inbox {
    let inbox = Inbox::webhook(&node.netns_path());
    let url = node.file("url", &format!("http://127.0.0.1:{}/hunter2\n", inbox.port));
    node.ok(&words("alert delay 1s"));
    node.ok(&words(&format!("alert target create ops --url-file {}", url.display())));
    inbox
}

#[test]
fn failing_project_is_reported_once_across_a_restart_and_swarm_init() {
    let mut node = Node::start().with_busybox();
    let inbox = add_webhook(&node);
    assert!(inbox.text().contains("Test of alert target ops"));

    let broken = "alert target create broken http://127.0.0.1:1/hunter2";
    assert!(node.fails(1, &words(broken)).contains("failed to send a test to http://127.0.0.1:1: "));
    node.ok(&words(&format!("{broken} --no-test")));
    let silence = node.ok(&words("alert silence create --stack app --for 1h"));

    let service = "{image: busybox, command: sleep 1000, stop_grace_period: 0s, environment: {KEY: hunter2}, \
                   healthcheck: {test: 'echo $$KEY; false', interval: 200ms, retries: 1}}";
    let file = node.file("compose.yml", &format!("name: app\nservices: {{web: {service}}}"));
    let up = ["up", "-d", "-f", file.to_str().unwrap()];
    let lists =
        |node: &Node, row: &str| node.ok(&words("alert ls --format {{.Kind}}:{{.Status}}:{{.Sent}}")).contains(row);
    node.ok(&up);
    node.wait_for("the alert is silenced", || lists(&node, "service:silenced:"));
    assert!(inbox.statuses("service").is_empty());

    for (names, warns) in [("--service typo", true), ("--stack typo", true), ("--stack app", false)] {
        let output = node.orca(&words(&format!("alert silence create --kind job --for 1h {names}")));
        assert_eq!(String::from_utf8_lossy(&output.stderr).contains("no service"), warns, "{names}");
    }

    node.ok(&["alert", "silence", "rm", silence.trim()]);
    node.wait_for("the delivery is recorded", || lists(&node, "service:firing:ops"));
    node.wait_for("the broken target is reported", || inbox.text().contains("alert target broken fail"));
    assert!(inbox.text().contains("its health check fails"), "{}", inbox.text());

    // With the default delay, a moment of unknown health does not count as a recovery.
    node.ok(&words("alert delay 1m"));
    node.kill_daemon();
    node.start_daemon();
    node.ok(&words("swarm init --advertise-addr 127.0.0.1"));
    node.ok(&["down", "-f", file.to_str().unwrap()]);
    node.ok(&words("alert delay 1s"));
    node.wait_for("the recovery is sent", || inbox.statuses("service").len() > 1);
    assert_eq!(inbox.statuses("service"), ["firing", "resolved"]);

    node.ok(&up);
    node.wait_for("the project of a swarm member is reported", || inbox.statuses("service").len() > 2);
    for text in [inbox.text(), node.ok(&words("alert target ls --format json"))] {
        assert!(!text.contains("hunter2"), "{text}");
    }
}

#[test]
fn full_disk_is_reported_although_raft_cannot_write() {
    let mut node = Node::prepare(&[]);
    node.mount_disk("96m");
    node.start_daemon();
    let inbox = add_webhook(&node);

    let ballast = node.data_dir().join("ballast");
    fill_disk(&ballast);
    node.wait_for("the disk is reported", || inbox.text().contains("has a full disk"));

    std::fs::remove_file(ballast).unwrap();
    node.wait_for("the delivery is recorded afterwards", || {
        node.ok(&words("alert ls -a --format {{.Kind}}:{{.Sent}}")).contains("disk:ops")
    });
}

#[test]
fn mail_is_sent_only_to_a_trusted_server_with_encryption() {
    let node = Node::start();
    write_certificates(&node.files());
    let password = node.file("password", "hunter2\n");
    let create = |scheme: &str, inbox: &Inbox| {
        format!(
            "alert target create {scheme} {scheme}://localhost:{} --from orca@example.com --to ops@example.com \
             --user ann --password-file {}",
            inbox.port,
            password.display()
        )
    };

    let plain = Inbox::smtp(&node.netns_path(), &node.files(), Security::None);
    assert!(node.fails(1, &words(&create("smtp", &plain))).contains("STARTTLS"));
    assert!(!plain.text().contains("AUTH"));

    for (scheme, security) in [("smtp", Security::StartTls), ("smtps", Security::Tls)] {
        let inbox = Inbox::smtp(&node.netns_path(), &node.files(), security);
        let create = create(scheme, &inbox);
        assert!(node.fails(1, &words(&create)).contains("certificate"));

        node.ok(&words(&format!("{create} --ca-file {}", node.files().join("ca.pem").display())));
        for expected in ["AUTH PLAIN AGFubgBodW50ZXIy", "RCPT TO:<ops@example.com>", "The target works."] {
            assert!(inbox.text().contains(expected), "{}", inbox.text());
        }
    }
}
