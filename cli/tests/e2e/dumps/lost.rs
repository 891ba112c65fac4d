//! Gets a dump back after the loss of its node, and of the whole cluster.

use std::fs;
use std::path::Path;

use testkit::{Cluster, Host};

use super::advised_restore;
use crate::cluster::{start, with_busybox};
use crate::volume_moves::{fails, ok};

/// The service initializes an empty volume, as a database does.
const COMPOSE: &str = r#"
services:
  db:
    image: busybox
    command: [sh, -c, "test -e /d/rows || echo empty >/d/rows; exec sleep 600"]
    stop_grace_period: 0s
    volumes: ["data:/d"]
volumes:
  data:
    x-orca-backup: {target: disk, schedule: "@yearly", dump: [cat, /d/rows], restore: [dd, of=/d/rows]}
"#;

fn rows(host: &Host, volume: &str) -> String {
    fs::read_to_string(host.data_dir().join("volumes").join(volume).join("_data/rows")).unwrap_or_default()
}

/// Creates the target `dir/disk`, and returns the path of the Compose file.
fn prepare(manager: &Host, dir: &Path) -> String {
    let password = ok(manager, &format!("backup target create disk {}/disk", dir.display()));
    fs::write(dir.join("password"), password).unwrap();
    fs::write(dir.join("compose.yml"), COMPOSE).unwrap();
    format!("{}/compose.yml", dir.display())
}

fn fill_and_dump(cluster: &Cluster, host: usize, volume: &str) {
    let manager = cluster.host(1);
    let home = cluster.host(host);
    cluster.wait_for("the service starts", || rows(home, volume) == "empty\n");
    fs::write(home.data_dir().join("volumes").join(volume).join("_data/rows"), "orders").unwrap();

    cluster.wait_for("the policy applies", || ok(manager, "backup ls").contains(volume));
    ok(manager, &format!("backup create {volume}"));
}

/// Runs a command that must fail, and returns what it says.
fn error_of(host: &Host, command: &str) -> String {
    let output = host.orca_command(&Vec::from_iter(command.split(' '))).output().unwrap();
    assert!(!output.status.success(), "{command}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// Checks that the empty volume gets no backup, and that the command in `error` fills it.
fn finish(cluster: &Cluster, host: usize, volume: &str, error: &str) {
    let host = cluster.host(host);
    cluster.wait_for("the service starts", || rows(host, volume) == "empty\n");
    cluster.wait_for("the failure is shown", || ok(host, &format!("backup ls {volume}")).contains("restore failed"));
    cluster.wait_for("the policy applies", || {
        error_of(host, &format!("backup create --node self {volume}")).contains("until its dump is loaded")
    });

    let restore = Vec::from_iter(advised_restore(error).split(' '));
    cluster.wait_for("the dump is loaded", || host.orca_command(&restore).output().unwrap().status.success());
    assert_eq!(rows(host, volume), "orders");

    ok(host, &format!("backup create --node self {volume}"));
    assert!(!ok(host, &format!("backup ls {volume}")).contains("restore failed"));
}

#[test]
fn stack_and_project_of_a_lost_worker_get_their_dumps_on_another_node() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 1);

    let manager = cluster.host(1);
    let file = prepare(manager, dir.path());
    ok(manager, "node update --availability pause host1");
    ok(manager, &format!("stack deploy -d -c {file} shop"));
    ok(cluster.host(2), &format!("compose -p wiki -f {file} up -d"));
    fill_and_dump(&cluster, 2, "shop_data");
    fill_and_dump(&cluster, 2, "wiki_data");
    ok(manager, "node update --availability active host1");

    cluster.cut_power(2);
    let manager = cluster.host(1);
    cluster.wait_for("the node is down", || ok(manager, "node ls").contains("Down"));
    fails(manager, "backup restore --node host1 shop_data", "--accept-data-loss");
    let error = error_of(manager, "backup restore --node host1 --accept-data-loss shop_data");
    finish(&cluster, 1, "shop_data", &error);

    let error = error_of(manager, "backup restore --node host1 wiki_data");
    ok(manager, &format!("compose -p wiki -f {file} up -d"));
    finish(&cluster, 1, "wiki_data", &error);
}

#[test]
fn rebuild_is_not_finished_until_the_dump_is_loaded() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 0);

    let old = cluster.host(1);
    let file = prepare(old, dir.path());
    ok(old, &format!("stack deploy -d -c {file} shop"));
    // In this order, the rebuild learns from the snapshot that it is a dump.
    fill_and_dump(&cluster, 1, "shop_data");
    cluster.cut_power(1);

    let path = dir.path().display();
    let rebuild = format!("backup rebuild {path}/disk --advertise-addr 10.77.0.2 --password-file {path}/password");
    let error = error_of(cluster.host(2), &rebuild);
    finish(&cluster, 2, "shop_data", &error);
    assert!(ok(cluster.host(2), &rebuild).contains("Rebuilt cluster"));
}
