//! Tests for garbage collection under disk pressure.

use std::fs;

use serde_json::Value;

use super::Registry;
use crate::support::Node;

/// Makes all images and build cache records old. The image `newest` is considered last.
fn backdate(node: &Node, newest: &str) {
    let path = node.data_dir().join("image/index.json");
    let mut catalog: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    for record in catalog["images"].as_object_mut().unwrap().values_mut() {
        record["tagged"] = i64::from(record["tags"][0] == newest).into();
    }
    fs::write(path, catalog.to_string()).unwrap();
    for entry in fs::read_dir(node.data_dir().join("image/build-cache")).unwrap() {
        fs::File::open(entry.unwrap().path()).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    }
}

#[test]
fn disk_pressure_deletes_only_build_cache_and_the_unused_images_of_projects() {
    let mut node = Node::prepare(&[]);
    node.mount_disk("160m");
    node.start_daemon();
    let mut node = node.with_busybox();
    let registry = Registry::start(&node, "127.0.0.1:5000", "");
    let names = [registry.name("unused:1"), registry.name("used:1"), registry.name("manual:1")];
    let tar = node.files().join("busybox.tar");
    for name in &names {
        node.ok(&["import", "-c", &format!("LABEL name={name}"), tar.to_str().unwrap(), name]);
        for command in ["push", "rmi"] {
            node.ok(&[command, name]);
        }
    }

    let [unused, used, manual] = &names;
    let project = format!("name: old\nservices: {{ a: {{ image: '{unused}' }}, b: {{ image: '{used}' }} }}");
    node.ok(&["compose", "-f", node.file("old.yml", &project).to_str().unwrap(), "pull"]);
    node.ok(&["pull", manual]);
    node.ok(&["create", used, "true"]);
    node.file("Dockerfile", "FROM busybox\nCOPY Dockerfile /\n");
    node.ok(&["build", "-t", "built", node.files().to_str().unwrap()]);
    node.kill_daemon();
    backdate(&node, unused);
    node.start_daemon();

    let disk = rustix::fs::statvfs(node.data_dir()).unwrap();
    let ballast = usize::try_from(disk.f_bavail * disk.f_frsize).unwrap() - (12 << 20);
    fs::write(node.data_dir().join("ballast"), vec![0; ballast]).unwrap();
    let events = ["events", "--since", "1", "--until", "0s", "--filter", "event=delete"];
    node.wait_for("the unused image is deleted", || node.ok(&events).contains(unused.as_str()));
    node.fails(1, &["image", "inspect", unused]);
    node.ok(&["image", "inspect", "busybox", used, manual]);
    assert_eq!(fs::read_dir(node.data_dir().join("image/build-cache")).unwrap().count(), 0);
    // The only node still runs new tasks.
    let file = node.file("compose.yml", "name: app\nservices: { web: { image: built, command: [cat, /Dockerfile] } }");
    assert!(node.ok(&["up", "-f", file.to_str().unwrap()]).contains("FROM busybox"));
}
