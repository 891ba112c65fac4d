//! Pulls, and the objects that Orca and the kubelet must leave to each other.

use k8s_cri::v1 as wire;

use super::kubelet::{Kubelet, container};
use crate::registry::Registry;

fn spec(name: &str) -> Option<wire::ImageSpec> {
    Some(wire::ImageSpec { image: name.into(), ..Default::default() })
}

fn find(kubelet: &Kubelet, name: &str) -> Option<wire::Image> {
    kubelet
        .call(kubelet.images().image_status(wire::ImageStatusRequest { image: spec(name), verbose: false }))
        .unwrap()
        .image
}

#[test]
fn pulled_image_belongs_to_the_kubelet() {
    let kubelet = Kubelet::start();
    let node = &kubelet.node;
    let passwords = node.file("htpasswd", &node.in_host(&["htpasswd", "-Bbn", "-C", "4", "ci", "secret"]));
    let auth = format!("---auth:\n  htpasswd:\n    realm: test\n    path: {}\n", passwords.display());
    let registry = Registry::start(node, "127.0.0.1:5000", &auth);
    let name = registry.name("app:1");

    let archive = node.files().join("app.tar").display().to_string();
    node.ok(&["save", "-o", &archive, "busybox"]);
    let (from, to) = (format!("docker-archive:{archive}"), format!("docker://{name}"));
    node.in_host(&[
        "skopeo",
        "--insecure-policy",
        "copy",
        "-q",
        "--dest-tls-verify=false",
        "--dest-creds=ci:secret",
        &from,
        &to,
    ]);
    assert!(find(&kubelet, "docker.io/library/busybox:latest").unwrap().pinned);
    node.ok(&["rmi", "busybox"]);

    let pull = |password: &str| {
        let auth = Some(wire::AuthConfig { username: "ci".into(), password: password.into(), ..Default::default() });
        kubelet.call(kubelet.images().pull_image(wire::PullImageRequest {
            image: spec(&name),
            auth,
            sandbox_config: None,
        }))
    };
    assert!(pull("wrong").is_err());
    assert_eq!(find(&kubelet, &name), None);
    let id = pull("secret").unwrap().image_ref;

    node.ok(&["system", "prune", "-af"]);
    let image = find(&kubelet, &id).unwrap();
    assert_eq!(image.repo_tags, [name.as_str()]);
    assert!(!image.pinned);

    for _ in 0..2 {
        kubelet.call(kubelet.images().remove_image(wire::RemoveImageRequest { image: spec(&name) })).unwrap();
        assert_eq!(find(&kubelet, &id), None);
    }
}

#[test]
fn pruning_keeps_the_containers_of_pods_and_a_reset_removes_them() {
    let mut kubelet = Kubelet::start();
    let id = kubelet.run(&kubelet.run_pod("shop"), container("job", "true"));
    kubelet.wait_for_exit(&id);

    assert_eq!(kubelet.node.ok(&["ps", "-aq"]), "");
    kubelet.node.ok(&["system", "prune", "-af", "--volumes"]);
    assert_eq!(kubelet.status(&id).reason, "Completed");
    assert!(find(&kubelet, "busybox").is_some());

    kubelet.node.reset();
    assert_eq!(kubelet.remains(), [""; 0]);
}
