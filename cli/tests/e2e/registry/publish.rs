//! Tests for `compose publish` to a real registry, and for running applications from `oci://` references.

use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;

use super::Registry;
use crate::support::{Node, orca_binary};

/// Runs `orca compose` in the node's network namespace, in `files/DIR`, with a test-local cache.
fn compose(node: &Node, dir: &str, args: &[&str]) -> Output {
    let mut command: Command = node.host_command(orca_binary());
    command.env("ORCA_HOST", node.address()).arg("compose").args(args).stdin(std::process::Stdio::null());
    command.env("ORCA_TRUST_REMOTE_COMPOSE", "1");
    command.env("XDG_CACHE_HOME", node.files().join("cache")).env("DOCKER_CONFIG", node.files().join("docker"));
    command.current_dir(node.files().join(dir)).output().unwrap()
}

fn ok(node: &Node, dir: &str, args: &[&str]) -> String {
    let output = compose(node, dir, args);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args:?}\n{error}\n{}", node.daemon_log());
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn fails(node: &Node, dir: &str, args: &[&str]) -> String {
    let output = compose(node, dir, args);
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{args:?}\n{error}");
    error
}

fn raw_manifest(node: &Node, name: &str) -> Value {
    let text = node.in_host(&["skopeo", "inspect", "--raw", "--tls-verify=false", &format!("docker://{name}")]);
    serde_json::from_str(&text).unwrap()
}

#[test]
fn published_application_runs_from_another_directory() {
    let node = Node::start().with_busybox();
    let registry = Registry::start(&node, "127.0.0.1:5000", "");
    node.file(
        "app/compose.yml",
        "services:\n  web:\n    extends: {service: base, file: base/base.yml}\n    env_file: ./web.env # its own\n    environment: {TIER: front}\n",
    );
    node.file(
        "app/base/base.yml",
        "services:\n  base:\n    image: busybox\n    command: sleep 1000\n    init: true\n    env_file: [base.env]\n",
    );
    node.file("app/base/base.env", "FROM_BASE=1\n");
    node.file("app/web.env", "FROM_WEB=2\n");
    node.file("app/more.yml", "services:\n  web: {labels: {second: file}}\n");
    std::fs::create_dir_all(node.files().join("elsewhere")).unwrap();
    let name = registry.name("team/shop:1");
    let files = ["-f", "compose.yml", "-f", "more.yml"];
    let publish = |more: &[&'static str]| [&files[..], &["publish"], more, &[&name]].concat();

    let declined = compose(&node, "app", &publish(&[]));
    assert_eq!(declined.status.code(), Some(130));
    let error = String::from_utf8_lossy(&declined.stderr);
    for expected in ["--with-env", "env_file ./web.env", "env_file base.env"] {
        assert!(error.contains(expected), "{error}");
    }
    ok(&node, "app", &publish(&["-y"]));
    assert!(!raw_manifest(&node, &name).to_string().contains("envfile"), "env files need --with-env");
    let message = ok(&node, "app", &publish(&["--with-env"]));
    assert!(message.starts_with(&format!("{name}@sha256:")), "{message}");
    let manifest = raw_manifest(&node, &name);
    assert_eq!(manifest["artifactType"], "application/vnd.docker.compose.project");
    assert_eq!(manifest["config"]["mediaType"], "application/vnd.oci.empty.v1+json");
    let layers = manifest["layers"].as_array().unwrap();
    let kinds: Vec<&str> = layers.iter().map(|layer| layer["mediaType"].as_str().unwrap()).collect();
    let file = "application/vnd.docker.compose.file+yaml";
    let env = "application/vnd.docker.compose.envfile";
    assert_eq!(kinds, [file, file, file, env, env]);
    assert_eq!(layers[1]["annotations"]["com.docker.compose.file"], "more.yml");
    assert_eq!(layers[2]["annotations"]["com.docker.compose.extends"], "true");

    // With `--app`, the application's images are copied from their repositories too.
    node.ok(&["tag", "busybox", &registry.name("base:1")]);
    node.ok(&["push", &registry.name("base:1")]);
    node.file("whole/compose.yml", &format!("services: {{a: {{image: '{}'}}}}", registry.name("base:1")));
    let whole = registry.name("team/whole:1");
    ok(&node, "whole", &["publish", "-y", "--app", &whole]);
    let base: Value = serde_json::from_str(&raw_manifest(&node, &registry.name("base:1")).to_string()).unwrap();
    let layer = base["layers"][0]["digest"].as_str().unwrap();
    let url = format!("http://{}/v2/team/whole/blobs/{layer}", registry.address);
    node.in_host(&["curl", "-fsSo", "/dev/null", &url]);

    // Load the application by tag, through `include`, and by digest from the cache.
    let remote = format!("oci://{name}");
    let whole = ok(&node, "elsewhere", &["-f", &remote, "config"]);
    assert!(whole.starts_with("name: shop\n"), "{whole}");
    assert!(whole.contains("FROM_WEB: \"2\""), "{whole}");
    assert!(whole.contains("second: file"), "{whole}");
    ok(&node, "elsewhere", &["-f", &remote, "up", "-d"]);
    let shown = node.ok(&["exec", "shop-web-1", "sh", "-c", "echo $FROM_BASE $FROM_WEB $TIER"]);
    assert_eq!(shown, "1 2 front\n");
    assert!(ok(&node, "elsewhere", &["-f", &remote, "ps", "-q"]).len() > 1);
    ok(&node, "elsewhere", &["-f", &remote, "down"]);
    node.file(
        "elsewhere/compose.yml",
        &format!("name: other\ninclude: ['{remote}']\nservices: {{web: {{labels: {{own: one}}}}}}\n"),
    );
    let included = ok(&node, "elsewhere", &["config"]);
    assert!(included.contains("own: one"), "{included}");
    assert!(included.contains("FROM_BASE: \"1\""), "{included}");
    let digest = message.trim().split('@').nth(1).unwrap();
    drop(registry);
    let pinned = format!("oci://127.0.0.1:5000/team/shop@{digest}");
    assert_eq!(ok(&node, "elsewhere", &["-f", &pinned, "config"]), whole);
    let error = fails(&node, "elsewhere", &["-f", &remote, "config"]);
    assert!(error.contains("cannot reach 127.0.0.1:5000"), "{error}");
}

#[test]
fn unsafe_publish_and_invalid_remote_projects_are_rejected() {
    let node = Node::start().with_busybox();
    let registry = Registry::start(&node, "127.0.0.1:5000", "");
    let name = registry.name("app");
    let publish = |text: &str, more: &[&str]| {
        node.file("app/compose.yml", text);
        compose(&node, "app", &[&["publish"], more, &[&name]].concat())
    };
    let error = |output: Output| String::from_utf8_lossy(&output.stderr).into_owned();
    let bind = "services: {a: {image: busybox, command: sleep 1000, init: true, volumes: ['./data:/data']}}";
    let message = error(publish(bind, &[]));
    assert!(message.contains("app/data"), "the prompt was not confirmed: {message}");
    assert!(message.contains("cancelled"), "the prompt was not confirmed: {message}");
    let message = error(publish("services: {a: {image: busybox, labels: {DB_PASSWORD: correct-horse}}}", &[]));
    assert!(message.contains("compose.yml:1: password or key"), "{message}");
    assert!(message.contains("cancelled"), "{message}");
    let message = error(publish("include: [x.yml]\nservices: {a: {image: busybox}}", &["-y"]));
    assert!(message.contains("x.yml"), "{message}");
    node.file("app/x.yml", "services: {b: {image: busybox}}");
    let message = error(publish("include: [x.yml]\nservices: {a: {image: busybox}}", &["-y"]));
    assert!(message.contains("includes the local file x.yml"), "{message}");
    let message = error(publish("services: {a: {build: .}}", &["-y"]));
    assert!(message.contains("services a have a build section and no image"), "{message}");

    // Publish as OCI 1.0, for older registries. The project bind-mounts a directory that only its author has.
    let output = publish(bind, &["-y", "--oci-version", "1.0"]);
    assert!(output.status.success(), "{}", error(output));
    assert_eq!(
        raw_manifest(&node, &name)["config"]["mediaType"],
        "application/vnd.docker.compose.config.empty.v1+json"
    );
    let remote = format!("oci://{name}");
    let message = fails(&node, ".", &["-f", &remote, "up", "-d"]);
    assert!(message.contains("needs ./data"), "{message}");
    assert!(message.contains("--project-directory"), "{message}");
    node.file("mine/data/here", "yes");
    let mine = node.files().join("mine");
    ok(&node, ".", &["-f", &remote, "--project-directory", mine.to_str().unwrap(), "-p", "mine", "up", "-d", "--yes"]);
    assert_eq!(node.ok(&["exec", "mine-a-1", "cat", "/data/here"]), "yes");
    ok(&node, ".", &["-p", "mine", "down"]);

    let text = format!("services: {{a: {{image: '{}'}}}}", registry.name("missing:1"));
    node.file("app/compose.yml", &text);
    let message = fails(&node, "app", &["publish", "-y", "--app", &registry.name("whole")]);
    assert!(message.contains("missing:1 not found"), "{message}");
    assert!(fails(&node, ".", &["-f", &format!("oci://{}", registry.name("whole")), "config"]).contains("not found"));

    let image = registry.name("box:1");
    node.ok(&["tag", "busybox", &image]);
    node.ok(&["push", &image]);
    let message = fails(&node, ".", &["-f", &format!("oci://{image}"), "config"]);
    assert!(message.contains("is not a Compose application"), "{message}");
    assert!(fails(&node, ".", &["-f", &format!("oci://{}", registry.name("none")), "config"]).contains("not found"));
    assert!(Path::new(&node.files().join("cache/orca/compose")).is_dir());
}
