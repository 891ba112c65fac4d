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
  job: {image: busybox, command: 'sh -c \"echo job speaks; exit 0\"', attach: false, profiles: [jobs]}
  bad: {image: busybox, command: 'sh -c \"sleep 0.3; exit 7\"', profiles: [jobs]}
";

fn text(output: &Output) -> (String, String) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (text(&output.stdout), text(&output.stderr))
}

#[test]
fn what_the_foreground_shows_and_when_it_ends() {
    let node = Node::start().with_busybox();
    node.file("compose.yml", FILE);
    // A job that succeeds is ignored. The failing job is the only thing that stops the project, and it sets the exit
    // code.
    let all = |args: &[&str]| {
        let args = [&["compose", "--profile", "jobs", "up", "--abort-on-container-failure"], args].concat();
        let output = node.orca(&args);
        assert_eq!(output.status.code(), Some(7), "{:?}", text(&output));
        text(&output).0
    };
    let shown = all(&[]);
    assert!(shown.contains("web speaks") && shown.contains("db speaks") && !shown.contains("job speaks"), "{shown}");
    let shown = all(&["--force-recreate", "--attach", "job", "--attach", "bad"]);
    assert!(shown.contains("job speaks") && !shown.contains("web speaks"), "{shown}");
    let shown = all(&["--force-recreate", "--no-attach", "web"]);
    assert!(shown.contains("db speaks") && !shown.contains("web speaks"), "{shown}");
    let shown = all(&["--force-recreate", "--always-recreate-deps", "web", "bad"]);
    assert!(shown.contains("web speaks") && !shown.contains("db speaks"), "dependencies are not attached: {shown}");
    let shown = all(&["--force-recreate", "--always-recreate-deps", "--attach-dependencies", "web", "bad"]);
    assert!(shown.contains("web speaks") && shown.contains("db speaks"), "{shown}");
    for wrong in [
        &["--attach", "nobody"][..],
        &["-d", "--attach", "db"],
        &["--attach", "db", "--attach-dependencies"],
        &["--menu"],
    ] {
        assert!(!node.orca(&[&["up"], wrong].concat()).status.success(), "{wrong:?}");
    }
    // Dependencies are recreated only on request.
    node.ok(&["up", "-d"]);
    let id = |name: &str| node.ok(&["inspect", "-f", "{{.Id}}", name]);
    let (web, db) = (id("shop-web-1"), id("shop-db-1"));
    node.ok(&["up", "-d", "--force-recreate", "web"]);
    assert!(id("shop-web-1") != web && id("shop-db-1") == db);
    let web = id("shop-web-1");
    node.ok(&["up", "-d", "--always-recreate-deps", "web"]);
    assert!(id("shop-web-1") == web && id("shop-db-1") != db);
}

#[test]
fn scripts_for_docker_compose_go_on() {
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
    // A service without containers is not an error, but a service that is not in the file is.
    assert_eq!((compose(&["ps", "-q", "db"]), compose(&["stop", "db"])), (String::new(), String::new()));
    compose(&["down", "db"]);
    assert!(node.fails(1, &["compose", "ps", "-q", "dp"]).contains("No such service: dp"));
    assert!(node.fails(1, &["compose", "start", "db"]).contains("no container to start"));
    assert!(node.fails(1, &["compose", "-p", "other", "start"]).contains("no container to start"));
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
    assert!(compose(&["top", "web"]).starts_with("SERVICE   #"));
    let images: serde_json::Value = serde_json::from_str(&compose(&["images", "--format", "json"])).unwrap();
    assert_eq!(images[0]["Repository"], "busybox");
    compose(&["down", "-t", "0", "--remove-orphans"]);
}

#[test]
fn verbs_and_their_manner() {
    let node = Node::start().with_busybox();
    node.file("compose.yml", FILE);
    let compose = |args: &[&str]| node.ok(&[&["compose"], args].concat());
    let said = |args: &[&str]| text(&node.orca(&[&["compose"], args].concat())).1;
    // Progress is plain text, JSON or suppressed. Conflicting flags and unknown values are rejected.
    assert!(said(&["--progress", "plain", "up", "-d"]).contains(" Container shop-web-1  Started\n"));
    assert_eq!(said(&["--progress", "quiet", "restart", "-t", "0"]), "");
    let lines = said(&["--progress=json", "up", "-d", "--force-recreate"]);
    let objects: Vec<serde_json::Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert!(
        objects.iter().any(|o| o["id"] == "Container shop-db-1" && o["status"] == "Done" && o["text"] == "Started"),
        "{lines}"
    );
    let error: serde_json::Value = serde_json::from_str(&said(&["--progress=json", "start", "nobody"])).unwrap();
    assert!(error["error"] == true && error["message"].as_str().unwrap().contains("nobody"));
    assert!(said(&["--progress", "tty", "up", "-d", "--force-recreate"]).contains("\x1b["));
    assert!(said(&["--progress", "tty", "--ansi", "never", "ps"]).contains("--progress"));
    node.fails(1, &["compose", "--ansi", "perhaps", "ps"]);
    let mut coloured = node.orca_command(&["compose", "--ansi", "always", "logs"]);
    let coloured = text(&coloured.env_remove("NO_COLOR").output().unwrap()).0;
    assert!(coloured.contains("\x1b[") && !compose(&["--parallel", "-1", "logs"]).contains("\x1b["));
    // Orphans: services that are no longer in the file.
    node.ok(&["compose", "-p", "other", "up", "-d", "db"]);
    assert_eq!(compose(&["ls", "-q", "--filter", "name=^sh"]), "shop\n");
    node.file("compose.yml", &FILE.replace("  web:", "  app:"));
    assert!(
        compose(&["ps", "--services"]).contains("web")
            && !compose(&["ps", "--services", "--orphans=false"]).contains("web")
    );
    compose(&["kill"]);
    node.wait_for("only the services in the file are killed", || compose(&["ps", "--services"]) == "web\n");
    assert_eq!(compose(&["convert", "--services"]), compose(&["config", "--services"]));
    assert_eq!(compose(&["config", "--services"]), "db\napp\n", "dependencies are listed first");
}
