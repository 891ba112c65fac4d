//! Tests that the daemon can be killed at any time without affecting containers.

use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::networks::fetch_by_name_script;
use crate::support::Node;

#[test]
fn containers_and_logs_survive_repeated_daemon_kills() {
    let mut node = Node::start().with_busybox();
    let file = node.file(
        "compose.yml",
        "name: steady\nservices: { web: { image: busybox, command: [httpd, -f, -p, '80', -h, /etc], ports: ['8084:80'] }, ask: { image: busybox, command: [sleep, '1000'] } }",
    );
    let file = file.to_str().unwrap().to_owned();
    node.ok(&["up", "-d", "-f", &file]);
    node.wait_for_listener("steady-web-1", 80);

    let script = r#"awk 'BEGIN { for (i = 1; i <= 1000000; i++) { print i; if (i % 10000 == 0) { fflush(); system("sleep 0.1") } } exit 37 }'"#;
    node.ok(&["run", "-d", "--name", "counter", "busybox", "sh", "-c", script]);
    for round in 0..20 {
        node.kill_daemon();
        assert!(node.get("http://127.0.0.1:8084/passwd").is_some(), "the port serves without a daemon (round {round})");
        node.start_daemon();
        // The daemon must not answer before it has recovered its containers.
        let names = node.ok(&["ps", "--format", "{{.Names}}"]);
        assert!(names.contains("steady-web-1"), "round {round}: {names}");
        assert!(names.contains("steady-ask-1"), "round {round}: {names}");
        let found = node.ok(&["compose", "-f", &file, "exec", "-T", "ask", "sh", "-c", &fetch_by_name_script("web")]);
        assert!(found.contains("root"), "names resolve");
    }

    assert_eq!(node.ok(&["wait", "counter"]), "37\n");
    let output = node.orca(&["logs", "counter"]);
    let lines: Vec<&[u8]> = output.stdout.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()).collect();
    assert_eq!(lines.len(), 1_000_000);

    for (index, line) in lines.into_iter().enumerate() {
        assert_eq!(line, (index + 1).to_string().as_bytes(), "every line once, in order");
    }
    node.ok(&["down", "-f", &file]);
}

#[test]
fn foreground_run_survives_daemon_restart_unless_piped() {
    let mut node = Node::start().with_busybox();
    let script = "trap 'exit 7' TERM; while :; do echo tick >&2; sleep 0.1; done";
    let files = node.files();
    let stderr = |name: &str| std::fs::read_to_string(files.join(name)).unwrap();
    let [mut unit, mut piped] = [("unit", Stdio::null()), ("piped", Stdio::piped())].map(|(name, stdout)| {
        let mut run = node.orca_command(&["run", "--rm", "--name", name, "busybox", "sh", "-c", script]);
        run.stdout(stdout).stderr(std::fs::File::create(files.join(name)).unwrap()).spawn().unwrap()
    });
    node.wait_for("both clients are attached", || stderr("unit").contains("tick") && stderr("piped").contains("tick"));

    node.kill_daemon();
    assert_eq!(piped.wait().unwrap().code(), Some(125));
    node.start_daemon();
    node.wait_for("the output resumes", || {
        stderr("unit").split_once("lost the connection").is_some_and(|(_, rest)| rest.contains("tick"))
    });

    kill_process(Pid::from_child(&unit), Signal::TERM).unwrap();
    assert_eq!(unit.wait().unwrap().code(), Some(7));
    node.ok(&["rm", "-f", "piped"]);
}

#[test]
fn restarting_container_does_not_take_the_address_of_one_that_is_recovered_later() {
    let mut node = Node::start().with_busybox();
    let inspect = |node: &Node, name: &str, format: &str| node.ok(&["inspect", "-f", format, name]);
    let mount = format!("{}:/files", node.files().display());
    let script = "test -e /files/fixed && touch /files/started && exec sleep 1000";
    node.ok(&["run", "-d", "--name", "public", "busybox", "sleep", "1000"]);
    node.ok(&["run", "-d", "--name", "private", "--restart", "always", "-v", &mount, "busybox", "sh", "-c", script]);
    node.wait_for("the backoff is long", || {
        inspect(&node, "private", "{{and .State.Restarting (ge .RestartCount 5)}}") == "true\n"
    });

    let bundle = node.data_dir().join("containers").join(inspect(&node, "public", "{{.Id}}").trim());
    node.kill_daemon();
    node.file("fixed", "");

    // A FIFO in place of a file that the daemon reads delays the recovery of the running container.
    let shell = |script: &str| Command::new("sh").args(["-ec", script]).current_dir(&bundle).spawn().unwrap();
    assert!(shell("mv shim.json saved; mkfifo shim.json").wait().unwrap().success());
    let mut slow_disk = shell("exec >shim.json; mv saved shim.json; sleep 1; cat shim.json");
    node.start_daemon();
    assert!(slow_disk.wait().unwrap().success());

    node.wait_for("the container has restarted", || {
        node.files().join("started").exists() && inspect(&node, "private", "{{.State.Status}}") == "running\n"
    });
    let address = "{{.NetworkSettings.Networks.bridge.IPAddress}}";
    assert_ne!(inspect(&node, "private", address), inspect(&node, "public", address));
}

#[test]
fn container_exit_is_recorded_if_daemon_was_down() {
    let mut node = Node::start().with_busybox();
    node.ok(&["run", "-d", "--name", "brief", "busybox", "sh", "-c", "sleep 0.5; exit 5"]);
    node.kill_daemon();
    std::thread::sleep(Duration::from_secs(1));
    node.start_daemon();
    assert_eq!(node.ok(&["wait", "brief"]), "5\n");
    assert!(node.ok(&["ps", "-a"]).contains("Exited (5)"));
    node.ok(&["rm", "brief"]);
}
