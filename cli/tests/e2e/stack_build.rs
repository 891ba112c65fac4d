//! Tests for `stack deploy --build`.

use std::fs;
use std::io::Write;
use std::process::Stdio;

use tempfile::TempDir;
use testkit::Host;

use crate::cluster::{start, with_busybox};

/// `migrate` uses the name that the image of `web` has under `up`.
const STACK: &str = "
services:
  migrate:
    image: shop-web
    command: sh -c 'cat /app/version; grep -qv bad /app/version'
    network_mode: none
    deploy: {mode: replicated-job, restart_policy: {condition: none}}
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
    assert!(serving.starts_with("shop_web:latest@"), "{serving}");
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

    // This manager has neither a build cache nor the base image.
    second.ok(&["rmi", "busybox"]);
    run(second, "v2", deploy, 0);
    run(first, "v2", "plan --stack shop -f", 0);
    assert_eq!(state(), before);

    run(first, "v4-bad", deploy, 1);
    let error = run(first, "v4-bad", deploy, 1);
    let tasks = first.ok(&["service", "ps", "-q", "shop_migrate"]);
    assert!(tasks.lines().any(|id| error.contains(&format!("service logs {id:.12}"))), "{error}");
    run(second, "v2", deploy, 0);
    assert_eq!(image(first), serving);

    for image in [previous, serving] {
        cluster.wait_for("every manager has the image", || third.orca(&["image", "inspect", &image]).status.success());
    }
}

/// Deploys `version`, and calls `meanwhile` after the command has started and before it builds.
fn deploy_around(host: &Host, version: &str, meanwhile: impl FnOnce()) -> std::process::Output {
    let directory = checkout(version);
    let stack = STACK.replace("context: .", &format!("context: {}", directory.path().display()));
    // With this name, the search for a lost image does not wait for Docker Hub.
    let name = "image: registry.orca/shop/web";
    let stack = stack.replace("image: shop-web", name).replace("build:", &format!("{name}\n    build:"));

    let mut command = host.orca_command(&["stack", "deploy", "shop", "--build", "-c", "-"]);
    command.env("TOKEN", "hunter2").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();

    // This is more than a pipe holds, so the write returns only when the command reads its file.
    let padded = format!("{stack}#{}\n", "x".repeat(200_000));
    child.stdin.as_mut().unwrap().write_all(padded.as_bytes()).unwrap();
    meanwhile();
    child.wait_with_output().unwrap()
}

#[test]
fn overtaken_build_and_rollback_to_a_lost_image_are_refused() {
    let mut cluster = start(1);
    cluster.form(1, 0);
    with_busybox(&cluster);
    let host = cluster.host(1);

    let slow = deploy_around(host, "v0", || assert!(deploy_around(host, "v1", || ()).status.success()));
    assert!(String::from_utf8_lossy(&slow.stderr).contains("release 1 of stack shop in the meantime"), "{slow:?}");
    assert_eq!(host.ok(&["stack", "history", "--format", "{{.Release}}", "shop"]), "1\n");
    let id = host.ok(&["image", "inspect", "--format", "{{.Id}}", &image(host)]);

    let scaled = deploy_around(host, "v2", || drop(host.ok(&["service", "scale", "shop_web=0"])));
    assert!(scaled.status.success(), "{scaled:?}");

    cluster.wait_for("the first image is gone", || {
        for container in host.ok(&["ps", "-aq", "--filter", "status=exited"]).lines() {
            host.orca(&["rm", "--force", container]);
        }
        host.orca(&["rmi", "--force", id.trim()]);
        !host.orca(&["image", "inspect", id.trim()]).status.success()
    });
    assert!(host.fails(&["stack", "rollback", "shop", "1"]).contains("no reachable node or registry has the image"));
}

#[test]
fn deployment_goes_on_when_a_manager_loses_power_while_it_copies_the_image() {
    let mut cluster = start(3);
    with_busybox(&cluster);
    cluster.form(3, 0);

    // New connections get no reply, so host3 cannot finish its copy.
    let rules = "table inet stall { chain out { type filter hook output priority 0; \
        tcp dport 2377 tcp flags syn counter drop; }; }";
    cluster.host(3).run(&["nft", rules]);

    let directory = checkout("v1");
    let mut command = cluster.host(1).orca_command(&["stack", "deploy", "shop", "--build", "--detach", "-c"]);
    command.arg(directory.path().join("compose.yml")).env("TOKEN", "hunter2").stderr(Stdio::piped());
    let deployment = command.spawn().unwrap();

    cluster.wait_for("host3 asks for the image", || {
        !cluster.host(3).run(&["nft", "list", "table", "inet", "stall"]).contains("packets 0 ")
    });
    cluster.cut_power(3);

    let output = deployment.wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("to the manager at 10.77.0.3"), "{output:?}");
}

#[test]
fn rebuilt_image_is_deployed() {
    let mut cluster = start(1);
    cluster.form(1, 0);
    with_busybox(&cluster);
    let host = cluster.host(1);

    let deploy = |flags: &str| {
        run(host, "v1", &format!("stack deploy shop {flags}"), 0);
        image(host)
    };
    let rebuild = || {
        let directory = checkout("v1");
        let mut command = host.orca_command(&["compose", "-p", "shop", "-f"]);
        command.arg(directory.path().join("compose.yml")).args(["build", "--no-cache"]);
        let output = command.env("TOKEN", "hunter2").output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };

    rebuild();
    let prebuilt = deploy("-c");
    assert!(prebuilt.starts_with("shop-web:latest@"), "{prebuilt}");
    assert_eq!(deploy("-c"), prebuilt);

    let first = deploy("--build -c");
    rebuild();
    let second = deploy("--build -c");
    assert_ne!(second, first);
    assert_eq!(deploy("--build -c"), second);

    let third = deploy("--build --no-cache -c");
    assert_ne!(third, second);
}
