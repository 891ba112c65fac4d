//! Tests the alerts about lost managers.

use super::receivers::Inbox;
use crate::cluster::{deploy, start, with_busybox};
use crate::volume_moves::ok;

#[test]
fn lost_leader_and_lost_quorum_are_one_alert_each() {
    let mut cluster = start(3);
    with_busybox(&cluster);
    cluster.form(3, 0);
    deploy(cluster.host(1), 3);

    cluster.outside("10.77.0.200/24", "fd77::200/64");
    let inbox = Inbox::webhook(&cluster.outside_network());
    let monitor = Inbox::webhook(&cluster.outside_network());
    ok(cluster.host(1), "alert delay 12s");
    ok(cluster.host(1), &format!("alert target create ops http://10.77.0.200:{}", inbox.port));
    ok(cluster.host(1), &format!("alert target create beat --type heartbeat http://10.77.0.200:{}", monitor.port));

    cluster.kill_daemon(1);
    cluster.wait_for("the new leader has recorded its alert", || {
        let listed = cluster.host(3).orca(&["alert", "ls", "--format", "{{.Kind}}:{{.Sent}}"]);
        String::from_utf8_lossy(&listed.stdout).contains("node:ops")
    });
    assert!(inbox.text().contains("shop_web"), "{}", inbox.text());
    assert!(inbox.text().contains("The quorum is at risk"), "{}", inbox.text());

    cluster.kill_daemon(2);
    cluster.wait_for("the survivor reports the quorum", || !inbox.statuses("quorum").is_empty());
    let beats = monitor.count();

    cluster.start_daemon(1);
    cluster.start_daemon(2);
    cluster.wait_for("the heartbeat resumes", || monitor.count() > beats);
    for kind in ["quorum", "node"] {
        cluster.wait_for("the recovery is sent", || inbox.statuses(kind).len() > 1);
        assert_eq!(inbox.statuses(kind), ["firing", "resolved"], "{}", inbox.text());
    }
    assert!(inbox.statuses("service").is_empty(), "{}", inbox.text());
}
