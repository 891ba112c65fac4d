//! Tests clusters whose nodes differ: in their devices, their purpose, or in who can connect to them.

use crate::cluster::{start, with_busybox};
use crate::cluster_volumes::wait_for_starts;
use crate::volume_moves::{fails, files, ok, on_disk, with_database};

const GPU: &str = "{cdiVersion: 0.6.0, kind: nvidia.com/gpu, devices: [{name: '0', containerEdits: {env: [GPU=0]}}]}";

fn stack(deploy: &str) -> String {
    format!(
        "services:\n  a: {{image: busybox, command: sleep 600, stop_signal: SIGKILL, \
         deploy: {{replicas: 4, update_config: {{monitor: 0s}}, {deploy}}}}}"
    )
}

#[test]
fn devices_and_reservations_decide_the_node() {
    let specs = tempfile::tempdir().unwrap();
    std::fs::write(specs.path().join("gpu.yaml"), GPU).unwrap();
    let mut cluster = start(1);
    cluster.add(&["--cdi-spec-dir", specs.path().to_str().unwrap()]);
    with_busybox(&cluster);
    cluster.form(1, 1);

    let manager = cluster.host(1);
    let nodes = |name: &str, deploy: &str| {
        let deployed = manager.orca_with(&["stack", "deploy", "--timeout", "1m", "-c", "-", name], &stack(deploy));
        assert!(deployed.status.success(), "{deployed:?}");
        ok(manager, &format!("stack ps {name} --format {{{{.Node}}}}"))
    };
    let device = "resources: {reservations: {devices: [{driver: nvidia, count: 1, capabilities: [gpu]}]}}";
    assert_eq!(nodes("model", device), "host2\n".repeat(4));

    ok(manager, "stack rm model");
    assert!(nodes("old", "").contains("host2"));
    ok(manager, "node update --reserved host2");
    cluster.wait_for("other tasks leave", || ok(cluster.host(2), "ps -q").is_empty());
    assert_eq!(nodes("site", ""), "host1\n".repeat(4));
    assert_eq!(nodes("chosen", "placement: {constraints: [node.hostname==host2]}"), "host2\n".repeat(4));
}

#[test]
fn volume_leaves_a_node_behind_nat() {
    let cluster = start(2);
    let router = "table inet router { chain inbound { type filter hook input priority -10; \
                  iifname eth0 ct state new drop; }; }";
    cluster.host(2).run(&["nft", router]);
    let cluster = with_database(cluster);
    let (manager, worker) = (cluster.host(1), cluster.host(2));

    let before = files(&cluster);
    ok(manager, "volume move data --to host1");
    wait_for_starts(&cluster, "db.1", 2);
    assert_eq!(files(&cluster), before);

    ok(worker, "volume create old");
    ok(worker, "create --name reader -v old:/d busybox");
    fails(manager, "volume rm --node host2 old", "in use");
    ok(worker, "rm reader");
    ok(manager, "volume rm --node host2 old");
    assert!(!on_disk(worker).lines().any(|name| name == "old"));
}

#[test]
fn manager_serves_the_metrics_of_all_nodes() {
    let mut cluster = start(0);
    cluster.add(&crate::users::LISTEN);
    cluster.add(&[]);
    cluster.form(1, 1);

    let config = tempfile::tempdir().unwrap();
    let flag = format!("--config={}", config.path().display());
    let bundle = cluster.host(1).ok(&[&flag, "user", "create", "prometheus", "--role=viewer"]);
    let scrape = |cluster: &testkit::Cluster| {
        let curl = crate::users::curl_as_user(cluster.host(1).command("curl"), bundle.trim().as_ref(), "/metrics", &[]);
        crate::users::run(curl).unwrap()
    };

    let text = scrape(&cluster);
    assert!(text.contains("orca_node_scraped{orca_node=\"host2\"} 1"), "{text}");
    assert!(text.matches("orca_node=\"host2\"").count() > 5, "{text}");

    cluster.kill_daemon(2);
    assert!(scrape(&cluster).contains("orca_node_scraped{orca_node=\"host2\"} 0"));
}
