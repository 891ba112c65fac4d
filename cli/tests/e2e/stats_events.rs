//! Tests for `orca stats` and `orca events`.

use std::process::Stdio;

use serde_json::Value;

use crate::attach::PtySession;
use crate::registry::Registry;
use crate::support::Node;

fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Returns all events so far that match `filters`.
fn events(node: &Node, filters: &[&str]) -> Vec<Value> {
    let filters = filters.iter().flat_map(|filter| ["--filter", filter]);
    let args: Vec<&str> =
        ["events", "--since", "1", "--until", "0s", "--format", "json"].into_iter().chain(filters).collect();
    json_lines(&node.ok(&args))
}

fn actions(node: &Node, filters: &[&str]) -> Vec<String> {
    events(node, filters).iter().map(|event| event["Action"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn container_lifecycle_emits_events_in_order() {
    let node = Node::start().with_busybox();
    node.ok(&["volume", "create", "data"]);
    node.ok(&[
        "run",
        "-d",
        "--name",
        "cu",
        "-l",
        "tier=front",
        "-v",
        "data:/d",
        "busybox",
        "sh",
        "-c",
        "trap 'exit 3' TERM; echo ready; while :; do sleep 0.05 & wait $!; done",
    ]);
    node.wait_for("the signal trap is set", || node.ok(&["logs", "cu"]) == "ready\n");

    node.ok(&["pause", "cu"]);
    node.ok(&["unpause", "cu"]);
    node.ok(&["exec", "cu", "true"]);
    node.ok(&["top", "cu"]);
    let file = node.files().join("copied");
    let file = file.to_str().unwrap();
    node.ok(&["cp", "cu:/etc/passwd", file]);
    node.ok(&["cp", file, "cu:/copied"]);
    node.ok(&["export", "-o", file, "cu"]);
    node.ok(&["commit", "-m", "for later", "cu", "kept:1"]);
    node.ok(&["rename", "cu", "do"]);
    node.ok(&["stop", "do"]);
    node.ok(&["start", "do"]);
    node.ok(&["rm", "-f", "do"]);
    assert_eq!(
        actions(&node, &["type=container"]),
        [
            "create",
            "start",
            "pause",
            "unpause",
            "exec_create: true",
            "exec_start: true",
            "exec_die",
            "top",
            "archive-path",
            "extract-to-dir",
            "export",
            "pause",
            "commit",
            "unpause",
            "rename",
            "kill",
            "die",
            "stop",
            "start",
            "kill",
            "die",
            "destroy"
        ]
    );

    let died = &events(&node, &["event=die"])[0];
    assert_eq!(died["Actor"]["Attributes"]["exitCode"], "3");
    assert_eq!(died["Actor"]["Attributes"]["tier"], "front");
    assert_eq!((died["from"].as_str(), died["Actor"]["Attributes"]["name"].as_str()), (Some("busybox"), Some("do")));

    let committed = &events(&node, &["event=commit"])[0]["Actor"]["Attributes"];
    assert_eq!((committed["imageRef"].as_str(), committed["comment"].as_str()), (Some("kept:1"), Some("for later")));
    assert_eq!(actions(&node, &["type=volume", "volume=data"]), ["create", "mount", "unmount", "mount", "unmount"]);
    assert_eq!(actions(&node, &["event=connect", "event=disconnect"])[..2], ["connect", "disconnect"]);
    assert_eq!(actions(&node, &["type=image"]), ["tag", "import", "tag"]);
    assert_eq!(actions(&node, &["label=tier=back"]), Vec::<String>::new());

    let text =
        node.ok(&["events", "--since", "1", "--until", "0s", "--filter", "event=create", "--filter", "type=container"]);
    assert!(text.contains(" container create "), "{text}");
    assert!(text.contains("image=busybox, name=cu, tier=front)"), "{text}");

    let error = node.fails(1, &["events", "--filter", "colour=red"]);
    assert!(error.contains("colour"), "{error}");
}

#[test]
fn terminal_and_image_operations_emit_events() {
    let node = Node::start().with_busybox();
    let run = ["run", "-it", "--name", "term", "busybox", "sh"];
    for (args, code) in [(&run[..], 0), (&["exec", "-it", "term", "sh"][..], 1)] {
        let session = PtySession::spawn(node.orca_command(args));
        session.wait_for("# ");
        session.send_keys("\x10\x11");
        assert_eq!(session.exit_code(), Some(code));
    }
    let detach_events = || actions(&node, &["event=detach", "event=exec_detach"]);
    node.wait_for("both detach events are emitted", || detach_events() == ["detach", "exec_detach"]);
    // `exec_die` is emitted even if the client has disconnected.
    let mut client =
        node.orca_command(&["exec", "-i", "term", "sh", "-c", "cat; exit 4"]).stdin(Stdio::piped()).spawn().unwrap();
    node.wait_for("the exec process has started", || {
        !actions(&node, &["event=exec_start: sh -c cat; exit 4"]).is_empty()
    });
    client.kill().unwrap();
    client.wait().unwrap();
    node.wait_for("exec_die is emitted", || {
        events(&node, &["event=exec_die"]).iter().any(|event| event["Actor"]["Attributes"]["exitCode"] == "4")
    });
    let size = &events(&node, &["event=resize"])[0]["Actor"]["Attributes"];
    assert_eq!((size["height"].as_str(), size["width"].as_str()), (Some("30"), Some("90")));

    let registry = Registry::start(&node, "127.0.0.1:5000", "");
    let name = registry.name("box:1");
    node.ok(&["tag", "busybox", &name]);
    node.ok(&["save", "-o", node.files().join("saved").to_str().unwrap(), "busybox"]);
    for subcommand in ["push", "rmi", "pull"] {
        node.ok(&[subcommand, &name]);
    }
    // `rmi` emits two `untag` events, because the repository digest is a reference too.
    let image_actions = ["tag", "import", "tag", "save", "push", "untag", "untag", "pull"];
    assert_eq!(actions(&node, &["type=image"]), image_actions);
    let pulled = &events(&node, &["event=pull"])[0]["Actor"];
    assert_eq!(
        (pulled["ID"].as_str(), pulled["Attributes"]["name"].as_str()),
        (Some(&*name), Some("127.0.0.1:5000/box"))
    );
}

#[test]
fn events_are_streamed_live() {
    let node = Node::start().with_busybox();
    let output = node.files().join("events");
    let mut listener = node
        .orca_command(&["events", "--format", "json", "--filter", "event=health_status", "--filter", "event=oom"])
        .stdout(std::fs::File::create(&output).unwrap())
        .spawn()
        .unwrap();

    // Keep starting containers, because events are received only once the listener has subscribed.
    node.wait_for("a health_status event arrives", || {
        node.ok(&[
            "run",
            "-d",
            "--rm",
            "--health-cmd",
            "true",
            "--health-interval",
            "50ms",
            "busybox",
            "sleep",
            "1000",
        ]);
        std::fs::read_to_string(&output).unwrap().contains("health_status: healthy")
    });

    node.fails(137, &["run", "--rm", "-m", "32m", "busybox", "sh", "-c", "x=$(yes | head -c 100000000); echo"]);
    node.wait_for("an oom event arrives", || std::fs::read_to_string(&output).unwrap().contains("\"oom\""));
    listener.kill().unwrap();
    listener.wait().unwrap();
}

#[test]
fn stats_reports_resource_usage() {
    let node = Node::start().with_busybox();
    node.ok(&["run", "-d", "--name", "busy", "-m", "64m", "busybox", "sh", "-c", "while :; do :; done"]);
    node.ok(&["run", "-d", "--name", "idle", "busybox", "sleep", "1000"]);
    node.ok(&["create", "--name", "made", "busybox"]);
    let rows = json_lines(&node.ok(&["stats", "--no-stream", "--format", "json"]));
    let names: Vec<&str> = rows.iter().map(|row| row["Name"].as_str().unwrap()).collect();
    assert_eq!(names, ["busy", "idle"]);

    let share = |row: &Value| row["CPUPerc"].as_str().unwrap().trim_end_matches('%').parse::<f64>().unwrap();
    assert!(share(&rows[0]) > share(&rows[1]), "{rows:?}");
    assert!(rows[0]["MemUsage"].as_str().unwrap().ends_with(" / 64MiB"), "{rows:?}");
    assert_eq!(rows[1]["PIDs"], "1");

    let all = node.ok(&["stats", "--no-stream", "-a"]);
    assert!(all.starts_with("CONTAINER ID   NAME"), "{all}");
    assert!(all.contains("0B / 0B"), "{all}");
    assert_eq!(json_lines(&node.ok(&["stats", "--no-stream", "--format", "json", "idle"])).len(), 1);

    let error = node.fails(1, &["stats", "no-such"]);
    assert!(error.contains("no-such"), "{error}");
}
