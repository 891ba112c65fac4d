//! Tests for the space that Orca leaves to containers, and for what it says about its disk.

use std::fs;

use serde_json::Value;

use crate::registry::images::{Compression, RegistryContent};
use crate::registry::server::Server;
use crate::support::Node;

fn shell(node: &Node, user: &str, script: &str) {
    node.ok(&["run", "--rm", "--network", "none", "-u", user, "-v", "data:/data", "busybox", "sh", "-c", script]);
}

fn free_bytes(node: &Node) -> u64 {
    let disk = rustix::fs::statvfs(node.data_dir()).unwrap();
    disk.f_bavail * disk.f_frsize
}

#[test]
fn images_builds_and_snapshots_leave_space_for_an_unprivileged_writer() {
    let mut node = Node::prepare(&[]);
    node.mount_ext4_disk("200M");
    node.start_daemon();
    let node = node.with_busybox();
    shell(&node, "0", "chmod 777 /data && head -c 20000000 /dev/urandom >/data/rows");

    // Root can still write 40 MiB more than this.
    let ballast = usize::try_from(free_bytes(&node)).unwrap() - (16 << 20);
    fs::write(node.data_dir().join("ballast"), vec![1; ballast]).unwrap();

    let mut content = RegistryContent::default();
    let image = content.image("linux/amd64", &[&vec![1; 20 << 20]], Compression::Gzip);
    content.tag("1", &image);
    let server = Server::start(&node, move |request| content.respond(request));
    let name = format!("{}/x:1", server.address);

    let step = "for i in $(seq 200); do head -c 100000 /dev/urandom >/$i; sleep 0.01; done; sleep 600";
    node.file("Dockerfile", &format!("FROM busybox\nRUN --network=none {step}\n"));
    let files = node.files();

    let build = ["build", files.to_str().unwrap()];
    for command in [&["pull", &name][..], &["volume", "snapshot", "create", "data"], &build] {
        let error = node.fails(1, command);
        assert!(error.contains("the disk is full"), "{error}");
        assert!(error.contains("Its largest uses: "), "{error}");

        node.wait_for("the space is free again", || free_bytes(&node) > 8 << 20);
        shell(&node, "999", "dd if=/dev/zero of=/data/wal bs=1M count=2 conv=fsync && rm /data/wal");
    }

    let deploy = ["service", "create", "-d", "--name", "web", "--restart-condition", "none", &name, "true"];
    node.ok(&deploy);
    let errors = || node.ok(&["service", "ps", "--no-trunc", "--format", "{{.Error}}", "web"]);
    node.wait_for("the task names what takes the space", || errors().contains("Its largest uses: "));
    assert!(!errors().contains("no such image"), "{}", errors());
}

#[test]
fn usage_covers_the_disk_and_an_error_names_the_snapshot_to_remove() {
    let mut node = Node::prepare(&[]);
    node.mount_disk("112m");
    node.start_daemon();
    let node = node.with_busybox();
    shell(&node, "0", "head -c 41943040 /dev/urandom >/data/rows");
    node.ok(&["volume", "snapshot", "create", "data", "old"]);

    let usage: Value = serde_json::from_str(&node.ok(&["system", "df", "-v", "--format", "json"])).unwrap();
    let mebibytes = |name: &str| {
        let row = usage["Disk"].as_array().unwrap().iter().find(|row| row["Use"] == name).unwrap();
        row["Bytes"].as_u64().unwrap() >> 20
    };
    assert_eq!(mebibytes("volumes"), 40);
    assert_eq!(mebibytes("snapshots"), 40);
    assert_eq!(mebibytes("files outside Orca"), 0);

    assert!(node.ok(&["system", "df"]).contains("\nshadow copies "));
    let as_docker = node.orca_command(&["system", "df"]).env("ORCA_AS_DOCKER", "1").output().unwrap();
    assert_eq!(String::from_utf8(as_docker.stdout).unwrap().lines().count(), 5);

    let create = ["volume", "snapshot", "create", "data", "new"];
    let error = node.fails(1, &create);
    assert!(error.contains("`orca volume snapshot rm data old` frees up to 40 MiB"), "{error}");
    node.ok(&["volume", "snapshot", "rm", "data", "old"]);
    node.ok(&create);
}
