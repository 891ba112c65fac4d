//! Tests for importing images from archives.

use testkit::busybox;

use crate::support::Node;

#[test]
fn imported_image_can_be_listed_inspected_and_removed() {
    let node = Node::start();
    let tar = busybox(&node.files());
    let id = node.ok(&["import", "-c", "ENV A=b", "-c", "ENTRYPOINT [\"/bin/echo\"]", tar.to_str().unwrap(), "box:1"]);
    assert!(id.starts_with("sha256:"), "{id}");
    assert_eq!(node.ok(&["run", "--rm", "box:1", "hi"]), "hi\n");
    assert!(node.ok(&["images"]).lines().any(|line| line.starts_with("box ") && line.contains(" 1 ")));

    let image: serde_json::Value = serde_json::from_str(&node.ok(&["image", "inspect", "box:1"])).unwrap();
    assert_eq!(image[0]["Config"]["Entrypoint"][0], "/bin/echo");
    let container = node.ok(&["create", "box:1"]);
    let error = node.fails(1, &["rmi", "box:1"]);
    assert!(error.contains("container"), "{error}");

    node.ok(&["rm", container.trim()]);
    assert!(node.ok(&["rmi", "box:1"]).contains("Deleted: sha256:"));
    assert!(!node.ok(&["images", "-q"]).contains(&id[7..19]));
}

#[test]
fn truncated_import_leaves_no_image() {
    let node = Node::start();
    let tar = busybox(&node.files());
    let bytes = std::fs::read(&tar).unwrap();
    let truncated = node.files().join("cut.tar");
    std::fs::write(&truncated, &bytes[..bytes.len() / 2]).unwrap();
    let before = node.ok(&["images", "-aq"]);
    let error = node.fails(1, &["import", truncated.to_str().unwrap(), "cut"]);
    assert!(!error.is_empty());
    assert_eq!(node.ok(&["images", "-aq"]), before);
}
