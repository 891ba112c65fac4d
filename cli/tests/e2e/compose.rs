//! Tests for `orca up` and `orca down`.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use crate::support::Node;

const APP: &str = r#"
name: app
services:
  web:
    image: orca/demo
    command: [whoami, --counter, "http://counter:8000/"]
    ports: ["8080:80"]
    deploy: { replicas: 2 }
    # Without a health check, `up --wait` can return before the server listens.
    healthcheck:
      test: [CMD, /orca, demo, health, "http://127.0.0.1/health"]
      interval: 1h
      start_period: 1m
      start_interval: 100ms
    depends_on: { counter: { condition: service_healthy } }
  counter:
    image: orca/demo
    command: [counter]
    volumes: ["count:/data"]
    healthcheck:
      test: [CMD, /orca, demo, health, "http://127.0.0.1:8000/health"]
      interval: 200ms
      retries: 300
volumes: { count: }
"#;

fn visits(page: &str) -> u32 {
    page.lines().find_map(|line| line.strip_prefix("visits ")).unwrap().parse().unwrap()
}

#[test]
fn application_starts_load_balances_and_keeps_data() {
    let node = Node::start_with_demo();
    let file = node.file("compose.yml", APP);
    let file = file.to_str().unwrap();
    node.ok(&["up", "-d", "--wait", "-f", file]);
    let mut tasks = std::collections::BTreeSet::new();
    let mut last = 0;
    for _ in 0..40 {
        let page = node.get("http://127.0.0.1:8080/").expect("the page is served");
        tasks.insert(page.lines().next().unwrap().to_owned());
        last = visits(&page);
    }
    assert_eq!(tasks.len(), 2, "both containers answer: {tasks:?}");
    assert_eq!(last, 40);

    let names = node.ok(&["compose", "-f", file, "ps", "--format", "json"]);
    assert_eq!(names.lines().count(), 3, "{names}");
    let before = node.ok(&["compose", "-f", file, "ps", "-q"]);
    node.ok(&["up", "-d", "-f", file]);
    assert_eq!(node.ok(&["compose", "-f", file, "ps", "-q"]), before, "an unchanged project is not recreated");

    node.ok(&["up", "-d", "--wait", "-f", file, "--scale", "web=3"]);
    assert_eq!(node.ok(&["compose", "-f", file, "ps", "-q", "web"]).lines().count(), 3);
    node.file("compose.yml", &APP.replace("8000/health", "8000/health?x"));
    node.ok(&["up", "-d", "--wait", "-f", file]);
    let after = node.ok(&["compose", "-f", file, "ps", "-q", "web"]);
    assert!(after.lines().all(|id| before.contains(id)), "only the changed service is recreated");

    assert!(node.ok(&["compose", "-f", file, "ls", "--format", "json"]).contains("\"app\""));
    assert_eq!(
        node.ok(&[
            "compose",
            "-f",
            file,
            "exec",
            "-T",
            "--index",
            "2",
            "web",
            "/orca",
            "demo",
            "health",
            "http://counter:8000/health"
        ]),
        "ok\n"
    );
    node.ok(&["down", "-f", file]);
    assert_eq!(node.ok(&["ps", "-aq"]), "");
    assert_eq!(node.ok(&["volume", "ls", "-q"]), "app_count\n");
    node.file("compose.yml", APP);
    node.ok(&["up", "-d", "--wait", "-f", file]);
    assert_eq!(visits(&node.get("http://127.0.0.1:8080/").unwrap()), 41, "the volume has kept the count");
    node.ok(&["down", "-v", "-f", file]);
    assert_eq!(node.ok(&["volume", "ls", "-q"]), "");
}

#[test]
fn stop_start_and_restart_keep_containers() {
    let node = Node::start_with_demo();
    let file = node.file("compose.yml", APP);
    let file = file.to_str().unwrap();
    node.ok(&["up", "-d", "--wait", "-f", file]);
    let compose = |args: &[&str]| node.ok(&[&["compose", "-f", file], args].concat());
    let before = compose(&["ps", "-q"]);
    compose(&["stop"]);
    assert_eq!(compose(&["ps", "-q"]), "");
    assert_eq!(compose(&["ps", "-aq"]), before);
    assert!(node.get("http://127.0.0.1:8080/").is_none());

    compose(&["start"]);
    assert_eq!(compose(&["ps", "-q"]), before);
    node.wait_for("the page is served after start", || node.get("http://127.0.0.1:8080/").is_some());
    compose(&["restart", "web"]);
    assert_eq!(compose(&["ps", "-q"]), before);

    node.wait_for("the page is served after restart", || node.get("http://127.0.0.1:8080/").is_some());
    assert!(compose(&["logs", "--tail", "1", "web"]).contains("web-1  | listening on"));
    compose(&["down", "-v"]);
}

#[test]
fn attached_up_shows_logs_and_returns_service_exit_code() {
    let node = Node::start().with_busybox();
    let file = node.file(
        "compose.yml",
        r#"
name: jobs
services:
  helper:
    image: busybox
    command: [sh, -c, "echo helping; echo aside >&2; touch /app/helped; exec sleep 1000"]
    volumes: [".:/app"]
    stop_signal: SIGKILL
  first: { image: busybox, command: [sh, -c, "echo one; test -e /again || { touch /again; exit 1; }"], restart: on-failure }
  job:
    image: busybox
    command: [sh, -c, "until [ -e /app/helped ]; do sleep 0.05; done; echo working; exit 7"]
    volumes: [".:/app"]
    depends_on: { first: { condition: service_completed_successfully }, helper: { condition: service_started }, quiet: { condition: service_completed_successfully } }
  quiet: { image: busybox, attach: false, command: [sh, -c, "echo hidden"] }
"#,
    );

    let output = node.orca(&["up", "-f", file.to_str().unwrap(), "--exit-code-from", "job"]);
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(7), "{text}{}", String::from_utf8_lossy(&output.stderr));
    for line in ["first-1   | one", "helper-1  | helping", "job-1     | working", "job-1 exited with code 7"] {
        assert!(text.contains(line), "{line:?} is not in:\n{text}");
    }

    assert!(!text.contains("hidden"), "{text}");
    assert!(!text.contains("quiet-1"), "{text}");
    assert!(!text.contains("aside"), "{text}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("helper-1  | aside\n"), "{output:?}");
    assert_eq!(text.matches("| one\n").count(), 2, "each run's output is printed once:\n{text}");

    let output = node.orca(&["up", "-f", file.to_str().unwrap(), "job"]);
    assert!(output.status.success(), "{output:?}");
    assert!(output.stdout.starts_with(b"Attaching to job-1\njob-1  | working\n"), "{output:?}");
    assert_eq!(node.ok(&["ps", "--format", "{{.Names}}"]), "jobs-helper-1\n", "dependencies keep running");

    let logs = |args: &[&str]| node.ok(&[&["compose", "-f", file.to_str().unwrap(), "logs"], args].concat());
    assert!(!logs(&[]).contains("hidden"));
    assert!(logs(&["quiet"]).contains("hidden"));

    // A Compose file on standard input can be read only once.
    let input = std::fs::File::open(&file).unwrap();
    assert!(node.orca_command(&["down", "-f", "-"]).stdin(input).status().unwrap().success());
    assert_eq!(node.ok(&["ps", "-aq"]), "");
}

#[test]
fn ctrl_c_stops_the_application() {
    let node = Node::start().with_busybox();
    let file = node.file(
        "compose.yml",
        r#"
name: fg
services:
  web:
    image: busybox
    command: [sh, -c, 'trap "echo bye; exit 0" TERM; echo up; while :; do sleep 0.1; done']
    depends_on: [db]
  db: { image: busybox, command: sleep 1000, stop_signal: SIGKILL }
"#,
    );

    let start_up = |args: &[&str]| {
        let mut up = node.orca_command(&[&["up", "-f", file.to_str().unwrap()], args].concat());
        let mut child = up.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap() == "web-1  | up"));
        (child, lines)
    };

    // Dependencies of the named service keep running, as in Docker Compose.
    for (args, left) in [(&["web"][..], "fg-db-1\n"), (&[][..], "")] {
        let (mut child, mut lines) = start_up(args);
        let pid = rustix::process::Pid::from_child(&child);
        rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
        assert!(lines.any(|line| line.unwrap() == "web-1  | bye"));
        assert_eq!(child.wait().unwrap().code(), Some(130));
        assert_eq!(node.ok(&["ps", "--format", "{{.Names}}"]), left);
    }

    // `down` also stops the application, and the attached `up` then exits.
    let (mut child, _lines) = start_up(&[]);
    node.ok(&["down", "-f", file.to_str().unwrap()]);
    assert!(child.wait().unwrap().success());
}

#[test]
fn ctrl_c_during_startup_stops_containers_unless_detached() {
    let node = Node::start().with_busybox();
    node.file(
        "compose.yml",
        r#"
name: slow
services:
  db: { image: busybox, command: [sh, -c, "echo begins; exec sleep 1000"], stop_signal: SIGKILL, healthcheck: { test: "false", interval: 10s } }
  web: { image: busybox, command: sleep 1000, depends_on: { db: { condition: service_healthy } } }
"#,
    );

    let stderr_file = node.files().join("said");
    let stdout_file = node.files().join("shown");
    let interrupted = |args: &[&str], output: &str| {
        let mut up = node.orca_command(args);
        let file = |path| std::fs::File::create(path).unwrap();
        let mut child = up.stdout(file(&stdout_file)).stderr(file(&stderr_file)).spawn().unwrap();
        let text = || std::fs::read_to_string(&stderr_file).unwrap();
        let is_shown = || std::fs::read_to_string(&stdout_file).unwrap().contains(output);
        node.wait_for("up is waiting for db to become healthy", || text().contains("db-1 Started") && is_shown());
        rustix::process::kill_process(rustix::process::Pid::from_child(&child), rustix::process::Signal::INT).unwrap();
        assert_eq!(child.wait().unwrap().code(), Some(130), "{}", text());
        text()
    };

    let running = || node.ok(&["ps", "--format", "{{.Names}}"]);
    let text = interrupted(&["up"], "db-1   | begins\n");
    assert!(text.contains("Gracefully Stopping"), "{text}{}", running());
    assert!(running().is_empty(), "{text}{}", running());

    let text = interrupted(&["up", "-d"], "");
    assert!(text.contains("continuing in background"), "{text}");
    assert!(text.contains("`orca up -d` to start any containers"), "{text}");
    node.wait_for("db keeps running", || running() == "slow-db-1\n");
    node.ok(&["down"]);
}

#[test]
fn failed_dependency_is_reported_with_its_output() {
    let node = Node::start().with_busybox();
    let file = node.file(
        "compose.yml",
        r#"
name: broken
services:
  first: { image: busybox, command: [sh, -c, "echo no such table; exit 1"] }
  second: { image: busybox, command: ["true"], depends_on: { first: { condition: service_completed_successfully } } }
"#,
    );

    let error = node.fails(1, &["up", "-d", "-f", file.to_str().unwrap()]);
    assert!(error.contains("didn't complete successfully: exit 1\nbroken-first-1 | no such table"), "{error}");
    node.ok(&["down", "-f", file.to_str().unwrap()]);
    node.file(
        "compose.yml",
        r#"
name: broken
services:
  first: { image: busybox, command: sleep 1000, init: true, healthcheck: { test: "echo no answer; false", interval: 100ms, retries: 1 } }
  second: { image: busybox, command: ["true"], depends_on: { first: { condition: service_healthy } } }
"#,
    );

    let error = node.fails(1, &["up", "-d"]);
    assert!(error.contains("broken-first-1 is unhealthy\nbroken-first-1 | no answer"), "{error}");
    node.ok(&["down"]);
}

#[test]
fn secrets_and_configs_are_mounted_as_files() {
    let node = Node::start().with_busybox();
    node.file(".env", "TOKEN=s3cret");
    let file = node.file(
        "compose.yml",
        r#"
name: files
services:
  show:
    image: busybox
    command: [sh, -c, "cat /run/secrets/token /etc/app.conf; stat -c %a,%u /run/secrets/token; sleep 1000"]
    secrets: [{ source: token, uid: "1000", mode: 0400 }]
    configs: [{ source: app, target: /etc/app.conf }]
secrets: { token: { environment: TOKEN } }
configs: { app: { content: "-conf\n" } }
"#,
    );

    node.ok(&["up", "-d", "-f", file.to_str().unwrap()]);
    let file = file.to_str().unwrap();
    node.wait_for("the container prints the secret and the config", || {
        node.ok(&["compose", "-f", file, "logs", "--no-log-prefix"]) == "s3cret-conf\n400,1000\n"
    });

    let found = std::process::Command::new("grep").args(["-rl", "s3cret"]).arg(node.data_dir()).output().unwrap();
    let found = String::from_utf8_lossy(&found.stdout);
    let outside: Vec<&str> =
        found.lines().filter(|path| !path.ends_with("json.log") && !path.contains("/log")).collect();
    assert!(outside.is_empty(), "the secret is on disk in plain text: {outside:?}");
    node.ok(&["down", "-f", file]);
}
