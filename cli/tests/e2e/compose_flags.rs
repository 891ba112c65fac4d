//! Tests that the flags of `orca compose` and its subcommands behave as in Docker Compose.

use std::process::Output;

use crate::support::Node;

const FILE: &str = "
name: shop
services:
  web:
    image: busybox
    init: true
    command: sh -c \"echo web speaks; exec sleep 1000\"
    depends_on: [db]
  db:
    image: busybox
    init: true
    command: sh -c \"echo db speaks; exec sleep 1000\"
";

/// A project whose service `bad` fails once each of the others has spoken and created its file.
const WITH_JOBS: &str = "
name: shop
x-common: &common {image: busybox, volumes: ['.:/app'], working_dir: /app}
services:
  web:
    <<: *common
    init: true
    command: sh -c 'echo web speaks; touch web; exec sleep 1000'
    depends_on: [db]
  db:
    <<: *common
    init: true
    command: sh -c 'echo db speaks; touch db; exec sleep 1000'
  job:
    <<: *common
    command: sh -c 'echo job speaks; touch job'
    attach: false
    profiles: [jobs]
  bad:
    <<: *common
    command: sh -c 'for name in web db job; do until [ -e $$name ]; do sleep 0.05; done; done; sleep 0.3; exit 7'
    profiles: [jobs]
";

fn stdout_and_stderr(output: &Output) -> (String, String) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (text(&output.stdout), text(&output.stderr))
}

#[test]
fn up_honors_attach_abort_and_recreate_flags() {
    let node = Node::start().with_busybox();
    node.file("compose.yml", WITH_JOBS);
    // A job that succeeds does not stop the project. Only the failing job stops it, and sets the exit code.
    let up = |args: &[&str]| {
        let args = [&["compose", "--profile", "jobs", "up", "--abort-on-container-failure"], args].concat();
        let output = node.orca(&args);
        assert_eq!(output.status.code(), Some(7), "{:?}", stdout_and_stderr(&output));
        for name in ["web", "db", "job"] {
            std::fs::remove_file(node.files().join(name)).unwrap();
        }
        stdout_and_stderr(&output).0
    };

    let stdout = up(&[]);
    assert!(stdout.contains("web speaks"), "{stdout}");
    assert!(stdout.contains("db speaks"), "{stdout}");
    assert!(!stdout.contains("job speaks"), "{stdout}");

    let stdout = up(&["--force-recreate", "--attach", "job", "--attach", "bad"]);
    assert!(stdout.contains("job speaks"), "{stdout}");
    assert!(!stdout.contains("web speaks"), "{stdout}");
    let stdout = up(&["--force-recreate", "--no-attach", "web"]);
    assert!(stdout.contains("db speaks"), "{stdout}");
    assert!(!stdout.contains("web speaks"), "{stdout}");

    // `job` is not selected, so `bad` must not wait for it.
    node.file("job", "");
    let stdout = up(&["--force-recreate", "--always-recreate-deps", "web", "bad"]);
    assert!(stdout.contains("web speaks"), "dependencies are not attached: {stdout}");
    assert!(!stdout.contains("db speaks"), "dependencies are not attached: {stdout}");
    node.file("job", "");
    let stdout = up(&["--force-recreate", "--always-recreate-deps", "--attach-dependencies", "web", "bad"]);
    assert!(stdout.contains("web speaks"), "{stdout}");
    assert!(stdout.contains("db speaks"), "{stdout}");

    for wrong in [
        &["--attach", "nobody"][..],
        &["-d", "--attach", "db"],
        &["--attach", "db", "--attach-dependencies"],
        &["--menu=maybe"],
    ] {
        assert!(!node.orca(&[&["up"], wrong].concat()).status.success(), "{wrong:?}");
    }

    // Dependencies are recreated only on request.
    node.ok(&["up", "-d"]);
    let id = |name: &str| node.ok(&["inspect", "-f", "{{.Id}}", name]);
    let web = id("shop-web-1");
    let db = id("shop-db-1");
    node.ok(&["up", "-d", "--force-recreate", "web"]);
    assert!(id("shop-web-1") != web);
    assert!(id("shop-db-1") == db);

    let web = id("shop-web-1");
    node.ok(&["up", "-d", "--always-recreate-deps", "web"]);
    assert!(id("shop-web-1") == web);
    assert!(id("shop-db-1") != db);
}

#[test]
fn common_docker_compose_script_idioms_work() {
    let node = Node::start().with_busybox();
    let file = "
name: habits
services:
  web: {image: busybox, stop_grace_period: 10m, command: sh -c \"trap '' TERM; while :; do sleep 0.05; done\"}
  db: {image: busybox, command: sleep 1000}
";

    node.file("compose.yml", file);
    node.file(".env", "COLOUR=red\n");
    let compose = |args: &[&str]| node.ok(&[&["compose"], args].concat());
    compose(&["up", "-d", "web"]);

    // Naming a service that has no containers is not an error. Naming a service that is not in the file is an error.
    assert_eq!((compose(&["ps", "-q", "db"]), compose(&["stop", "db"])), (String::new(), String::new()));
    compose(&["down", "db"]);
    assert!(node.fails(1, &["compose", "ps", "-q", "dp"]).contains("no such service: dp"));
    assert!(node.fails(1, &["compose", "-p", "other", "start"]).contains("no container found for project"));

    node.file("jobs.yml", "services: {job: {image: busybox, profiles: [jobs]}}");
    assert!(node.fails(1, &["up", "-d", "-f", "jobs.yml"]).contains("no service selected"));
    // `exec` and `run` take variables from `.env`, and `--entrypoint` accepts several words.
    assert_eq!(compose(&["exec", "-T", "-e", "COLOUR", "web", "sh", "-c", "echo $COLOUR"]), "red\n");

    let args = ["run", "--rm", "-T", "-e", "COLOUR", "--entrypoint", "sh -c 'echo $COLOUR $0'", "web", "more"];
    assert_eq!(compose(&args), "red more\n");
    // A one-off container is not a replica. `exec` picks it last, and `ps` lists it only with `--all`.
    compose(&["run", "-d", "--name", "by-hand", "web"]);
    assert_eq!(compose(&["exec", "-T", "web", "hostname"]), node.ok(&["exec", "habits-web-1", "hostname"]));

    let names = |flag: &str| compose(&["ps", flag, "--format", "{{.Name}}"]);
    assert_eq!((names("--orphans"), names("-a")), ("habits-web-1\n".into(), "by-hand\nhabits-web-1\n".into()));
    // `-t 0` overrides the ten-minute grace period of the container being replaced.
    node.file("compose.yml", &file.replace("0.05", "0.06"));
    compose(&["up", "-d", "-t", "0", "web"]);
    assert!(compose(&["top", "web"]).starts_with("SERVICE  #"));

    let images: serde_json::Value = serde_json::from_str(&compose(&["images", "--format", "json"])).unwrap();
    assert_eq!(images[0]["Repository"], "busybox");
    compose(&["down", "-t", "0", "--remove-orphans"]);
}

#[test]
fn output_flags_and_orphans_are_handled_like_compose() {
    let node = Node::start().with_busybox();
    node.file("compose.yml", FILE);
    let compose = |args: &[&str]| node.ok(&[&["compose"], args].concat());
    let stderr = |args: &[&str]| stdout_and_stderr(&node.orca(&[&["compose"], args].concat())).1;

    // Progress is plain text, JSON or suppressed. Conflicting flags and unknown values are rejected.
    assert!(stderr(&["--progress", "plain", "up", "-d"]).contains(" Container shop-web-1 Started\n"));
    assert_eq!(stderr(&["--progress", "quiet", "restart", "-t", "0"]), "");
    let lines = stderr(&["--progress=json", "up", "-d", "--force-recreate"]);
    let objects: Vec<serde_json::Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert!(
        objects.iter().any(|o| o["id"] == "Container shop-db-1" && o["status"] == "Done" && o["text"] == "Started"),
        "{lines}"
    );

    let error: serde_json::Value = serde_json::from_str(&stderr(&["--progress=json", "start", "nobody"])).unwrap();
    assert!(error["error"] == true);
    assert!(error["message"].as_str().unwrap().contains("nobody"));
    assert!(stderr(&["--progress", "tty", "up", "-d", "--force-recreate"]).contains("\x1b["));
    assert!(stderr(&["--progress", "tty", "--ansi", "never", "ps"]).contains("--progress"));

    node.fails(1, &["compose", "--ansi", "perhaps", "ps"]);
    node.wait_for("a line is logged", || compose(&["logs"]).contains("speaks"));
    let mut coloured = node.orca_command(&["compose", "--ansi", "always", "logs"]);
    let coloured = stdout_and_stderr(&coloured.env_remove("NO_COLOR").output().unwrap()).0;
    assert!(coloured.contains("\x1b["));
    assert!(!compose(&["--parallel", "-1", "logs"]).contains("\x1b["));

    // Orphans: services that are no longer in the file.
    node.ok(&["compose", "-p", "other", "up", "-d", "db"]);
    assert_eq!(compose(&["ls", "-q", "--filter", "name=^sh"]), "shop\n");
    node.file("compose.yml", &FILE.replace("  web:", "  app:"));
    assert!(compose(&["ps", "--services"]).contains("web"));
    assert!(!compose(&["ps", "--services", "--orphans=false"]).contains("web"));

    compose(&["kill"]);
    node.wait_for("only the services in the file are killed", || compose(&["ps", "--services"]) == "web\n");
    assert_eq!(compose(&["convert", "--services"]), compose(&["config", "--services"]));
    assert_eq!(compose(&["config", "--services"]), "db\napp\n", "dependencies are listed first");
}
