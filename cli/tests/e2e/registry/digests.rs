//! Tests for `compose config --resolve-image-digests` and `--lock-image-digests`, and for other reads of an image
//! that pull nothing.

use super::Registry;
use crate::support::Node;

#[test]
fn volume_of_an_image_that_only_a_registry_has_is_checked_against_the_backups() {
    let node = Node::start().with_busybox();
    let registry = Registry::start(&node, "127.0.0.1:5000", "");
    let image = registry.name("db:17");
    crate::protection::add_database_image(&node, &image);
    node.ok(&["push", "-q", &image]);
    node.ok(&["rmi", &image]);

    let file = format!(
        "services: {{db: {{image: '{image}', volumes: ['data:/db']}}}}\n\
         volumes: {{data: {{x-orca-backup: {{target: disk}}}}}}"
    );
    let file = node.file("compose.yml", &file);
    let error = node.fails(1, &["stack", "deploy", "-c", file.to_str().unwrap(), "shop"]);
    assert!(error.contains("keeps its data in /db/data"), "{error}");
}

#[test]
fn compose_config_pins_images_to_registry_digests() {
    let node = Node::start().with_busybox();
    let registry = Registry::start(&node, "127.0.0.1:5000", "");
    let web = registry.name("shop/web:1");
    for name in [&web, &registry.name("shop/db")] {
        node.ok(&["tag", "busybox", name]);
        node.ok(&["push", "-q", name]);
        node.ok(&["rmi", name]);
    }
    let accept =
        "Accept: application/vnd.oci.image.manifest.v1+json, application/vnd.docker.distribution.manifest.v2+json";
    let head = node.in_host(&["curl", "-fsSI", "-H", accept, "http://127.0.0.1:5000/v2/shop/web/manifests/1"]);
    let line = head.lines().find(|line| line.to_ascii_lowercase().starts_with("docker-content-digest:")).unwrap();
    let digest = line.split_once(':').unwrap().1.trim();
    let other = format!("sha256:{}", "0".repeat(64));
    let file = node.file(
        "compose.yml",
        &format!(
            "name: shop\nservices:\n  web: {{image: '{web}'}}\n  db: {{image: 127.0.0.1:5000/shop/db}}\n  \
             old: {{image: 'busybox:1.36@{other}'}}\n  built: {{build: .}}\n"
        ),
    );
    let file = file.to_str().unwrap();
    let config = |files: &[&str], args: &[&str]| {
        let files: Vec<&str> = files.iter().flat_map(|file| ["-f", *file]).collect();
        node.ok(&[&["compose"][..], &files, &["config"], args].concat())
    };
    let images = node.ok(&["images", "-q"]);
    let resolved = config(&[file], &["--resolve-image-digests"]);
    for image in [
        format!("{web}@{digest}"),
        format!("127.0.0.1:5000/shop/db:latest@{digest}"),
        format!("docker.io/library/busybox@{other}"),
    ] {
        assert!(resolved.contains(&format!("image: {image}\n")), "{image}\n{resolved}");
    }
    assert_eq!(node.ok(&["images", "-q"]), images, "nothing is pulled");
    node.ok(&["compose", "-f", file, "--dry-run", "config", "--resolve-image-digests", "-q"]);

    let lock = config(&[file], &["--lock-image-digests"]);
    assert_eq!(lock.matches("image: ").count(), 3, "{lock}");
    assert!(lock.contains("built: {}"), "matches Docker Compose's output: {lock}");
    let lock = node.file("lock.yml", &lock);
    assert_eq!(config(&[file, lock.to_str().unwrap()], &[]), resolved, "the lock file pins the resolved digests");

    let lost = node.file("lost.yml", "services: {a: {image: '127.0.0.1:5000/shop/lost:9'}}");
    let error = node.fails(1, &["compose", "-f", lost.to_str().unwrap(), "config", "--resolve-image-digests"]);
    assert!(error.contains("service a: manifest for 127.0.0.1:5000/shop/lost:9"), "{error}");
}
