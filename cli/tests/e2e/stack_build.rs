//! Tests for `stack deploy --build`.

use std::fs;

use tempfile::TempDir;
use testkit::Host;

use crate::cluster::{start, with_busybox};

const STACK: &str = "
services:
  migrate:
    image: shop_web
    command: cat /app/version
    network_mode: none
    deploy: {mode: replicated-job}
  web:
    build: {context: ., secrets: [token]}
    command: sleep 600
    network_mode: none
    stop_grace_period: 0s
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 0s}}
secrets:
  token: {environment: TOKEN}
";

/// Gives another image whenever its `RUN` is executed.
const DOCKERFILE: &str = "
FROM busybox AS build
COPY . /app
RUN --network=none --mount=type=secret,id=token,required grep v /app/version && cat /proc/sys/kernel/random/uuid >/app/id
FROM busybox
COPY --from=build /app /app
";

fn checkout(version: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in [("compose.yml", STACK), ("Dockerfile", DOCKERFILE), ("version", version)] {
        fs::write(directory.path().join(name), text).unwrap();
    }
    directory
}

/// Runs a command in a fresh checkout, checks its exit code, and returns its standard error.
fn run(host: &Host, version: &str, line: &str, code: i32) -> String {
    let directory = checkout(version);
    let mut command = host.orca_command(&Vec::from_iter(line.split(' ')));
    let file = directory.path().join("compose.yml");
    let output = command.arg(file).env("TOKEN", "hunter2").output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

fn image(host: &Host) -> String {
    let format = "{{.Spec.TaskTemplate.ContainerSpec.Image}}";
    host.ok(&["service", "inspect", "--format", format, "shop_web"]).trim().to_owned()
}

#[test]
fn only_a_changed_source_that_builds_makes_a_release() {
    let deploy = "stack deploy shop --build -c";
    let mut cluster = start(3);
    cluster.form(3, 0);
    with_busybox(&cluster);
    let [first, second, third] = [1, 2, 3].map(|number| cluster.host(number));
    first.ok(&["swarm", "update", "--dispatcher-heartbeat", "1m"]);

    run(first, "v1", deploy, 0);
    let previous = image(first);
    let progress = run(first, "v2", deploy, 0);
    assert!(progress.contains("send changed files: 1"), "{progress}");
    let serving = image(first);
    assert_ne!(serving, previous);

    let state = || {
        let releases = first.ok(&["stack", "history", "shop"]).lines().count();
        let tagged = first.ok(&["image", "inspect", "--format", "{{.Id}}", "shop_web"]);
        (releases, tagged, image(first), first.ok(&["service", "ps", "-q", "shop_migrate"]))
    };
    let before = state();

    let error = run(first, "broken", deploy, 1);
    assert!(error.contains("grep v /app/version"), "{error}");
    run(first, "v3", "plan --stack shop --build -f", 2);
    assert_eq!(state(), before);

    // This manager has no build cache.
    run(second, "v2", deploy, 0);
    run(first, "v2", "plan --stack shop -f", 0);
    assert_eq!(state(), before);

    for image in [previous, serving] {
        cluster.wait_for("every manager has the image", || third.orca(&["image", "inspect", &image]).status.success());
    }
}
