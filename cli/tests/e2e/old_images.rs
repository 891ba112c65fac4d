//! Tests for the removal of the images that stacks brought.

use std::collections::BTreeSet;
use std::fs;

use testkit::Host;

use crate::cluster::{start, with_busybox};
use crate::registry::images::{Compression, RegistryContent};
use crate::registry::server::Server;
use crate::support::Node;

fn count(listing: &str) -> usize {
    BTreeSet::from_iter(listing.lines()).len()
}

#[test]
fn pulled_image_goes_with_its_last_release_unless_a_user_has_asked_for_it() {
    let node = Node::start();
    let mut content = RegistryContent::default();
    for version in 1..=3 {
        let image = content.image("linux/amd64", &[&[version; 8]], Compression::Gzip);
        content.tag(&version.to_string(), &image);
    }
    let server = Server::start(&node, move |request| content.respond(request));
    let name = |version: u8| format!("{}/x:{version}", server.address);
    let images = || count(&node.ok(&["images", "-aq"]));

    node.ok(&["pull", &name(1)]);
    for version in 1..=3 {
        let settings = "command: [missing], network_mode: none, deploy: {restart_policy: {condition: none}}";
        let file = node.file("stack.yml", &format!("services: {{web: {{image: '{}', {settings}}}}}", name(version)));
        node.ok(&["stack", "deploy", "--detach", "-c", file.to_str().unwrap(), "shop"]);
        node.wait_for("the node has the image", || images() == usize::from(version));
    }
    node.ok(&["pull", &name(2)]);

    node.ok(&["stack", "rm", "shop"]);
    node.wait_for("the stack's own image is deleted", || images() == 2);
    node.ok(&["image", "inspect", &name(1), &name(2)]);
}

fn deploy_build(host: &Host, version: u32) {
    let directory = tempfile::tempdir().unwrap();
    let stack = format!(
        "services: {{web: {{image: 'registry.orca/shop:{version}', build: ., command: sleep 600, network_mode: none, \
         stop_grace_period: 0s, deploy: {{replicas: 0, update_config: {{monitor: 0s}}}}}}}}"
    );
    let file = directory.path().join("compose.yml");
    fs::write(&file, stack).unwrap();
    fs::write(directory.path().join("Dockerfile"), format!("FROM busybox\nENV VERSION={version}\n")).unwrap();

    host.ok(&["stack", "deploy", "-q", "--build", "-c", file.to_str().unwrap(), "shop"]);
}

#[test]
fn every_manager_keeps_the_built_images_of_exactly_the_kept_releases() {
    let mut cluster = start(2);
    cluster.form(2, 0);
    with_busybox(&cluster);
    let first = cluster.host(1);
    let tags = |host: &Host| {
        let listing = host.ok(&["images", "--format", "{{.Tag}}", "registry.orca/shop"]);
        BTreeSet::from_iter(listing.lines().filter_map(|tag| tag.parse::<u32>().ok()))
    };

    for version in 1..=11 {
        deploy_build(first, version);
    }
    for host in &cluster.hosts {
        cluster.wait_for("the first image is deleted", || tags(host) == BTreeSet::from_iter(2..=11));
        host.ok(&["image", "prune", "-af"]);
        assert_eq!(count(&host.ok(&["images", "-aq"])), 10);
    }

    first.ok(&["stack", "rollback", "shop", "2"]);
    first.ok(&["service", "scale", "shop_web=1"]);
    let version = |host: &Host| {
        let running = host.ok(&["ps", "-q"]);
        running.lines().next().map(|id| host.ok(&["exec", id, "sh", "-c", "echo $VERSION"]))
    };
    assert_eq!(cluster.hosts.iter().find_map(version).as_deref(), Some("2\n"));
}

#[test]
fn node_that_leaves_its_cluster_keeps_the_only_copy_of_an_image() {
    let mut cluster = start(1);
    cluster.form(1, 0);
    with_busybox(&cluster);
    let host = cluster.host(1);
    let has_image =
        |version: u32| host.orca(&["image", "inspect", &format!("registry.orca/shop:{version}")]).status.success();

    deploy_build(host, 1);
    host.ok(&["swarm", "leave", "--force"]);
    host.ok(&["swarm", "init", "--advertise-addr", &host.address()]);

    // The removal of a later image shows that the node has looked for unused ones.
    deploy_build(host, 2);
    host.ok(&["service", "scale", "shop_web=1"]);
    host.ok(&["stack", "rm", "shop"]);
    cluster.wait_for("the second image is deleted", || !has_image(2));
    assert!(has_image(1));
}
