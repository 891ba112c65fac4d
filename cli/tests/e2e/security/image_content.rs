//! The files and the configuration of a hostile image cannot reach the host through volumes, `cp` or health checks.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use super::crafted::{Entry, archive, load};
use crate::support::Node;

/// Covers containerd CVE-2022-23648, and moby CVE-2026-41567, CVE-2026-41568 and CVE-2026-42306.
#[test]
fn volume_copy_up_and_cp_resolve_paths_inside_the_image() {
    let node = Node::start();
    let host = node.file("outside/secret", "host").parent().unwrap().to_owned();
    let inside = host.strip_prefix("/").unwrap().display().to_string();
    let trojan = format!("#!/bin/sh\ntouch /ran {}/ran\n", host.display());
    let mut entries = vec![Entry::symlink("out", &host), Entry::file(&format!("{inside}/own"), "image")];
    entries.extend(["bin/gzip", "bin/unpigz", "bin/xz"].map(|path| Entry::file(path, trojan.as_str())));
    load(&node, "evil:1", &json!({"Volumes": {"/out": {}}}), &entries);

    // The volume is filled from the image's directory of that name, not from the host's.
    node.ok(&["create", "--name", "box", "-v", "data:/out/new/deep", "evil:1", "true"]);
    let volumes = fs::read_dir(node.data_dir().join("volumes")).unwrap().map(|volume| volume.unwrap().path());
    let volumes: Vec<_> = volumes.map(|volume| volume.join("_data")).collect();
    assert!(volumes.iter().any(|volume| volume.join("own").exists()), "{volumes:?}");
    assert!(!volumes.iter().any(|volume| volume.join("secret").exists()));

    // `cp` mounts the stopped container's volumes through the symlink, and decompresses without running the container's
    // binaries.
    node.file("payload", "payload");
    assert!(
        Command::new("tar").args(["czf", "in.tgz", "payload"]).current_dir(node.files()).status().unwrap().success()
    );
    let input = fs::File::open(node.files().join("in.tgz")).unwrap();
    assert!(node.orca_command(&["cp", "-", "box:/out/"]).stdin(input).status().unwrap().success());
    assert!(volumes.iter().any(|volume| volume.join("payload").exists()));
    assert!(node.fails(1, &["cp", "box:/out/secret", "stolen"]).contains("could not find the file"));
    assert!(!node.ok(&["diff", "box"]).contains("/ran"));
    assert_eq!(fs::read_dir(&host).unwrap().count(), 1);
}

/// Covers containerd CVE-2022-31030 and CVE-2021-21334.
#[test]
fn hostile_configuration_is_rejected_or_bounded() {
    let node = Node::start();
    let oversized = archive(&node.files(), "large:1", &json!({"Env": vec!["A=b"; 10_001]}), &[]);
    let error = node.fails(1, &["load", "-i", oversized.to_str().unwrap()]);
    assert!(error.contains("large:1"), "{error}");
    assert!(error.contains("Env has 10001 entries"), "{error}");
    assert_eq!(node.ok(&["images", "-q"]), "");

    let check = json!({
        "Test": ["CMD-SHELL", "yes | head -c 3000000"],
        "Interval": i64::MAX, "Timeout": i64::MAX, "StartPeriod": i64::MAX, "StartInterval": 1, "Retries": -1,
    });
    load(&node, "noisy:1", &json!({"Healthcheck": check}), &[]);
    node.ok(&["run", "-d", "--name", "box", "-e", "PRIVATE=1", "noisy:1", "sleep", "1000"]);
    let health =
        || serde_json::from_str::<Value>(&node.ok(&["inspect", "-f", "{{json .State.Health}}", "box"])).unwrap();
    node.wait_for("the probe has passed", || health()["Status"] == "healthy");
    assert_eq!(health()["Log"][0]["Output"].as_str().unwrap().len(), 4096 + "...".len());

    // Containers of one image do not share their environment.
    assert!(node.ok(&["exec", "box", "env"]).contains("PRIVATE"));
    assert!(!node.ok(&["run", "--rm", "--no-healthcheck", "noisy:1", "env"]).contains("PRIVATE"));
}
