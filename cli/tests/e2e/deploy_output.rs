//! Tests what a deployment shows on a terminal and in a log.

use crate::attach::PtySession;
use crate::support::Node;

/// Four of the six services share a Dockerfile. `web` listens once the file `listen` exists, and exits in version 2.
const STACK: &str = r#"
x-service: &service
  command: sleep 1000
  stop_signal: SIGKILL
  deploy: {update_config: {monitor: 100ms}}
x-app: &app
  <<: *service
  build: app
  environment: {VERSION: "${VERSION}"}
services:
  cache: {<<: *service, image: busybox}
  db: {<<: *service, image: busybox}
  cron:
    <<: *app
    deploy: {mode: replicated-job, x-orca-schedule: "0 3 * * *"}
  migrate:
    <<: *app
    command: "true"
    deploy: {mode: replicated-job}
  worker:
    <<: *app
    depends_on: {migrate: {condition: service_completed_successfully}}
  web:
    <<: *app
    command: sh -c '[ $$VERSION = 1 ] || exit 3; until [ -e /gate/listen ]; do sleep 0.05; done; exec httpd -f -p 8000'
    volumes: ["./gate:/gate:ro"]
    x-orca-routes: [{host: shop.localhost, target: 8000, tls: off}]
"#;

const DOCKERFILE: &str = "FROM busybox\nRUN --network=none echo compiled-$((6*7))\n";

fn start(file: &str) -> Node {
    let node = Node::start().with_busybox();
    node.file("compose.yml", file);
    node.file("app/Dockerfile", DOCKERFILE);
    node.file("gate/other", "");
    node
}

fn deploy(node: &Node, version: &str, rows: u16) -> PtySession {
    let mut command = node.orca_command(&["stack", "deploy", "--build", "-c", "compose.yml", "shop"]);
    command.env("VERSION", version);
    PtySession::spawn_with_size(command, rows, 80)
}

#[track_caller]
fn assert_lines_start_with(screen: &str, starts: &[&str]) {
    assert_eq!(screen.lines().count(), starts.len(), "{screen}");
    for (line, start) in screen.lines().zip(starts) {
        assert!(line.starts_with(start), "{start:?} in\n{screen}");
    }
}

#[test]
fn terminal_has_one_line_for_each_build_and_changed_service() {
    let node = start(STACK);

    let first = deploy(&node, "1", 24);
    first.wait_for_screen("waiting for the container to listen on 0.0.0.0:8000");
    first.wait_for_screen("✔ shop_worker 1/1 running");
    assert!(!first.screen().contains("✔ shop_web"), "{}", first.screen());

    node.file("gate/listen", "");
    first.wait_for_screen("Published");
    let success = [
        "✔ Built images shop_",
        "✔ shop_cache 1/1 running",
        "✔ shop_cron scheduled, next run",
        "✔ shop_db 1/1 running",
        "✔ shop_migrate completed",
        "✔ shop_web 1/1 running",
        "✔ shop_worker 1/1 running",
        "Release 1 of stack shop succeeded",
        "✔ Route http://shop.localhost Published",
    ];
    assert_lines_start_with(&first.screen(), &success);
    assert_eq!(first.exit_code(), Some(0));

    let same = deploy(&node, "1", 24);
    same.wait_for_screen("(release 1)");
    assert_lines_start_with(&same.screen(), &["✔ Unchanged images shop_", "Stack shop is up to date"]);
    assert_eq!(same.exit_code(), Some(0));

    let failed = deploy(&node, "2", 60);
    failed.wait_for_screen("orca: ");
    let screen = failed.screen();
    for line in ["✘ shop_web failed, rolled back", "- shop_worker rolled back", "- shop_cron rolled back"] {
        assert!(screen.contains(line), "{line:?} in\n{screen}");
    }
    assert!(!screen.contains("- shop_db"), "{screen}");
    assert_eq!(failed.exit_code(), Some(123));

    node.file("app/Dockerfile", "FROM busybox\nRUN --network=none echo broken-$((6*7)); false\n");
    let broken = deploy(&node, "1", 24);
    broken.wait_for_screen("orca: ");
    assert!(broken.screen().contains("broken-42"), "{}", broken.screen());
    assert_eq!(broken.exit_code(), Some(1));
}

/// Both services have a setting without effect in a stack, and another one under `up`.
const PAIR: &str = r#"
name: app
services:
  api:
    build: app
    command: sleep 1000
    stop_signal: SIGKILL
    network_mode: bridge
    deploy: {update_config: {monitor: 100ms}}
  web:
    build: app
    command: sleep 1000
    stop_signal: SIGKILL
    network_mode: bridge
    deploy: {update_config: {monitor: 100ms}}
"#;

#[test]
fn log_has_each_build_warning_and_error_once() {
    let node = start(PAIR);
    let count = |log: &str, text: &str| log.matches(text).count();

    for (command, code) in
        [("up -d", 0), ("stack deploy --build -c compose.yml shop", 0), ("plan --stack other --build", 2)]
    {
        let log = node.fails(code, &Vec::from_iter(command.split(' ')));
        assert_eq!(count(&log, "RUN --network=none"), 1, "{log}");
        assert_eq!(count(&log, "WARNING"), 1, "{log}");
        assert!(log.contains("(also web at line 1"), "{log}");

        if command.starts_with("stack") {
            assert_eq!(count(&log, "shop_web: 1/1 running"), 1, "{log}");
            assert!(log.ends_with("Release 1 of stack shop succeeded\n"), "{log}");
        }
    }

    let rebuilt = node.ok(&["compose", "build", "--no-cache"]);
    assert_eq!(count(&rebuilt, "compiled-42"), 1, "{rebuilt}");

    node.file("compose.yml", &PAIR.replace("network_mode: bridge", "env_file: bad.env"));
    node.file("bad.env", "A='unterminated\n");
    let error = node.fails(1, &["stack", "deploy", "-c", "compose.yml", "shop"]);
    assert_eq!(count(&error, "bad.env"), 1, "{error}");
}
