//! Tests for manifest lists and `image copy` between transports, verified with skopeo.

use std::process::Output;

use serde_json::Value;

use super::Registry;
use crate::support::{Node, orca_binary};

/// Runs `orca` in the node's network namespace.
fn orca(node: &Node, args: &[&str]) -> Output {
    let mut command = node.host_command(orca_binary());
    command.env("ORCA_HOST", node.address()).env("DOCKER_CONFIG", node.files().join("docker"));
    command.args(args).stdin(std::process::Stdio::null()).output().unwrap()
}

fn ok(node: &Node, args: &[&str]) -> String {
    let output = orca(node, args);
    assert!(output.status.success(), "{args:?}\n{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn fails(node: &Node, args: &[&str]) -> String {
    let output = orca(node, args);
    assert_eq!(output.status.code(), Some(1), "{args:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn raw_manifest(node: &Node, name: &str) -> String {
    node.in_host(&["skopeo", "inspect", "--raw", "--tls-verify=false", &format!("docker://{name}")])
}

/// Copies a manifest list through OCI directories and archives, and copies single images through the node's image
/// store. Checks that skopeo reads what Orca writes, and that Orca reads what skopeo writes.
fn check_copy_round_trips(node: &Node, registry: &Registry, list: &str, digest: &str) {
    let at = |kind: &str, file: &str| format!("{kind}:{}", node.files().join(file).display());
    let copy = |more: &[&str], from: &str, to: &str| ok(node, &[&["image", "copy"], more, &[from, to]].concat());
    let skopeo =
        |location: &str, flag: &str| node.in_host(&["skopeo", "inspect", "--tls-verify=false", flag, location]);
    let directory = at("oci", "copied:1");
    let archive = at("oci-archive", "copied.tar:1");
    assert_eq!(copy(&["--all"], list, &directory), format!("{directory}@{digest}\n"));
    copy(&[], &directory, &archive);
    let back = registry.name("back/app:1");
    assert_eq!(copy(&[], &archive, &back), format!("{back}@{digest}\n"));
    assert_eq!(
        (skopeo(&directory, "--raw"), raw_manifest(node, &back)),
        (raw_manifest(node, list), raw_manifest(node, list))
    );

    // A node also stores all platforms.
    copy(&[], list, "docker-daemon:all:1");
    let all = registry.name("all:1");
    assert_eq!(copy(&[], "docker-daemon:all:1", &all), format!("{all}@{digest}\n"));

    // A `docker-archive` holds only one platform.
    let docker = at("docker-archive", "docker.tar:team/app:2");
    assert!(fails(node, &["image", "copy", "--all", list, &docker]).contains("one platform"));
    assert!(fails(node, &["image", "copy", "--platform", "linux/s390x", list, &docker]).contains("linux/s390x"));
    copy(&[], &archive, &docker);
    copy(&[], &docker, "docker-daemon:team/app:3");
    assert_eq!(node.ok(&["run", "--rm", "--network", "none", "team/app:3", "echo", "here"]), "here\n");
    let pushed = registry.name("of/node:1");
    let old = at("docker-archive", "old.tar:old/app:1");
    copy(&[], "docker-daemon:team/app:3", &pushed);
    node.in_host(&["skopeo", "copy", "-q", "--src-tls-verify=false", &format!("docker://{pushed}"), &old]);
    let again = registry.name("of/skopeo:1");
    copy(&[], &old, &again);
    let config = |location: &str| skopeo(location, "--config");
    let remote = |name: &str| config(&format!("docker://{name}"));
    assert_eq!([config(&docker), remote(&again)], [remote(&pushed), remote(&pushed)]);
    std::fs::write(node.files().join("cut.tar"), &std::fs::read(node.files().join("copied.tar")).unwrap()[..9000])
        .unwrap();
    assert!(fails(node, &["image", "copy", &at("oci-archive", "cut.tar"), &again]).contains("truncated"));
}

#[test]
fn manifest_lists_are_created_pushed_and_copied() {
    let node = Node::start().with_busybox();
    let registry = Registry::start(&node, "127.0.0.1:5000", "");
    let one = registry.name("one:1");
    let two = registry.name("two:1");
    let list = registry.name("team/app:1");
    node.ok(&["tag", "busybox", &one]);
    node.ok(&["run", "--name", "maker", "busybox", "sh", "-c", "echo other > /other"]);
    node.ok(&["commit", "maker", &two]);
    for name in [&one, &two] {
        node.ok(&["push", name]);
    }
    assert_eq!(ok(&node, &["manifest", "create", &list, &one, &two]), format!("Created manifest list {list}\n"));
    assert!(fails(&node, &["manifest", "create", &list, &one]).contains("--amend"));
    ok(&node, &["manifest", "create", "--amend", &list, &one]);
    ok(&node, &["manifest", "annotate", &list, &two, "--arch", "arm64", "--variant", "v8", "--os-features", "a,b"]);
    let shown: Value = serde_json::from_str(&ok(&node, &["manifest", "inspect", &list])).unwrap();
    assert_eq!(shown["manifests"].as_array().unwrap().len(), 2);
    let platform = &shown["manifests"][1]["platform"];
    assert_eq!((&platform["architecture"], &platform["os.features"][1]), (&"arm64".into(), &"b".into()), "{shown}");

    let pushed = ok(&node, &["manifest", "push", "--purge", &list]);
    assert!(pushed.contains(&format!("Pushed ref {}@sha256:", registry.name("team/app"))), "{pushed}");
    assert_eq!(serde_json::from_str::<Value>(&raw_manifest(&node, &list)).unwrap(), shown);
    assert!(
        fails(&node, &["manifest", "rm", &list]).contains("o such manifest list"),
        "--purge removed the local list"
    );
    let remote = ok(&node, &["manifest", "inspect", &list]);
    assert_eq!(serde_json::from_str::<Value>(&remote).unwrap(), shown);
    let verbose: Value = serde_json::from_str(&ok(&node, &["manifest", "inspect", "-v", &list])).unwrap();
    assert_eq!(verbose[1]["Descriptor"], shown["manifests"][1]);
    assert!(verbose[0]["OCIManifest"]["layers"].is_array(), "{verbose}");
    // A pull selects the native platform's image from the list.
    node.ok(&["pull", "-q", &list]);
    assert_eq!(node.ok(&["run", "--rm", &list, "ls", "/"]).matches("other").count(), 0);

    // Copy all platforms to another registry, twice. The second time, everything already exists.
    let other = Registry::start(&node, "127.0.0.1:5001", "");
    let copy = other.name("mirror/app:2");
    let digest = pushed.lines().last().unwrap();
    for _ in 0..2 {
        assert_eq!(ok(&node, &["image", "copy", &list, &copy]), format!("{copy}@{digest}\n"));
    }
    assert_eq!(raw_manifest(&node, &copy), raw_manifest(&node, &list));
    let to = format!("oci:{}", node.files().join("all").display());
    node.in_host(&["skopeo", "copy", "-q", "-a", "--src-tls-verify=false", &format!("docker://{copy}"), &to]);

    check_copy_round_trips(&node, &other, &list, digest);

    assert!(fails(&node, &["image", "copy", &registry.name("none"), &copy]).contains("not found"));
    assert!(
        fails(&node, &["image", "copy", &list, &format!("{}@{digest}", other.name("x"))]).contains("specify a tag")
    );
    let nested_error = fails(&node, &["manifest", "create", &registry.name("x"), &list]);
    assert!(nested_error.contains("is a manifest list"), "{nested_error}");
    assert!(fails(&node, &["manifest", "push", &registry.name("x")]).contains("o such manifest list"));
}
