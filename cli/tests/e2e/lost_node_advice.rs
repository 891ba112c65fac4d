//! Runs the commands that `orca why` advises after the loss of a node.

use testkit::Host;

use crate::cluster::{start, with_busybox};
use crate::cluster_volumes::{create_database, wait_for_starts};

/// Returns the first command that the explanation of `service` has after `purpose`.
fn advice(manager: &Host, service: &str, purpose: &str) -> Option<String> {
    let text = manager.ok(&["why", service]);
    let command = text.split_once(purpose)?.1.split_once("`orca ")?.1.split_once('`')?.0;
    Some(command.to_owned())
}

#[test]
fn advice_for_a_lost_node_brings_its_services_back() {
    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 1);

    let manager = cluster.host(1);
    manager.ok(&["node", "update", "--availability", "pause", "host1"]);
    create_database(manager, "data", &["--restart-delay", "1ms"]);
    let cache = "service create -q --name cache --network none --restart-delay 1ms --update-monitor 1ms --init \
                 --mount dst=/cache busybox sleep 600";
    manager.ok(&Vec::from_iter(cache.split(' ')));
    manager.ok(&["node", "update", "--availability", "active", "host1"]);

    // The manager's audit log names a container on another node.
    wait_for_starts(&cluster, "db", 1);
    let entered = manager.ok(&["system", "audit", "--filter", "action=exec", "--format", "{{.Name}} {{.Changes}}"]);
    let entry = entered.lines().last().unwrap();
    assert!(entry.starts_with("db.1."), "{entered}");
    assert!(entry.ends_with("on node host2"), "{entered}");

    cluster.stop_daemon(2);
    cluster.cut_power(2);
    let manager = cluster.host(1);
    for (service, purpose) in [("db", "start without the data"), ("cache", "to start elsewhere without")] {
        let mut command = None;
        cluster.wait_for(&format!("there is advice for {service}"), || {
            command = advice(manager, service, purpose);
            command.is_some()
        });

        manager.ok(&Vec::from_iter(command.as_deref().unwrap().split(' ')));
        cluster
            .wait_for(&format!("{service} runs again"), || manager.orca(&["exec", service, "true"]).status.success());
    }
}
