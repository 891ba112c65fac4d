//! Tests for a cluster whose nodes are far apart: a round trip takes 200 ms, and 1% of all packets are lost.

use std::process::Command;
use std::time::{Duration, Instant};

use testkit::{Cluster, Host};

use crate::cluster::{deploy, node_ls, start, task_nodes, with_busybox};
use crate::users::Stream;

/// How long the test watches for an election that packet loss causes.
const OBSERVATION: Duration = Duration::from_secs(20);

fn slow_links(cluster: &Cluster) -> Command {
    let mut python = cluster.outside_command("python3");
    python.args(["-c", include_str!("slow_links.py"), "switch", "100", "1"]);
    python.args((1..=cluster.hosts.len()).map(|number| format!("port{number}")));
    python
}

fn leader(via: &Host) -> Option<String> {
    let line = node_ls(via).into_iter().find(|line| line.ends_with("Leader"))?;
    line.split(' ').next().map(str::to_owned)
}

#[test]
fn cluster_forms_deploys_and_replaces_its_leader() {
    let mut cluster = start(4);
    with_busybox(&cluster);
    let _links = Stream::open(slow_links(&cluster));
    cluster.form(3, 1);

    // A follower forwards the deployment.
    deploy(cluster.host(2), 4);
    assert_eq!(task_nodes(cluster.host(2)), ["host1", "host2", "host3", "host4"]);

    let started_at = Instant::now();
    while started_at.elapsed() < OBSERVATION {
        let nodes = node_ls(cluster.host(3));
        assert_eq!(nodes.iter().filter(|line| line.contains(" Ready ")).count(), 4, "{nodes:?}");
        assert_eq!(nodes[0], "host1 Ready Active Leader");
    }

    cluster.cut_power(1);
    cluster.wait_for("another manager leads", || leader(cluster.host(2)).is_some_and(|name| name != "host1"));
    deploy(cluster.host(3), 6);
    cluster.wait_for("the tasks run on the other nodes", || {
        task_nodes(cluster.host(2)).iter().filter(|node| *node != "host1").count() == 6
    });
}
