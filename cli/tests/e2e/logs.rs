//! Tests for container logs and log drivers.

use std::io::{Read, Write};
use std::os::unix::net::{UnixDatagram, UnixListener};
use std::process::Stdio;

use crate::support::Node;

/// Returns a script that prints numbered lines in bursts of 2,000.
fn writer_script(lines: u32) -> String {
    format!(
        r#"awk 'BEGIN {{ for (i = 1; i <= {lines}; i++) {{ print "line " i; if (i % 2000 == 0) {{ fflush(); system("sleep 0.02") }} }} }}'"#
    )
}

fn line_numbers(text: &str) -> Vec<u32> {
    text.lines().map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect()
}

#[test]
fn logs_follow_prints_every_line_once_across_rotations() {
    let node = Node::start().with_busybox();
    let lines = 60_000;
    let options = ["--log-opt", "max-size=100k", "--log-opt", "max-file=200", "--log-opt", "compress=true"];
    let script = writer_script(lines);
    let args = [&["run", "-d", "--name", "writer"], &options[..], &["busybox", "sh", "-c", &script]].concat();
    node.ok(&args);
    let follower = node.orca_command(&["logs", "-f", "writer"]).stdout(Stdio::piped()).spawn().unwrap();
    let output = follower.wait_with_output().unwrap();
    let expected: Vec<u32> = (1..=lines).collect();
    assert!(line_numbers(&String::from_utf8(output.stdout).unwrap()) == expected, "every line once, in order");
    let log = inspect(&node, "writer", "LogPath");
    assert!(std::path::Path::new(&format!("{log}.40.gz")).exists(), "the log was rotated and compressed many times");

    assert!(line_numbers(&node.ok(&["logs", "writer"])) == expected);
    assert!(
        line_numbers(&node.ok(&["logs", "-n", "30000", "writer"])) == expected[30_000..],
        "--tail can start in a compressed file"
    );
    assert_eq!(line_numbers(&node.ok(&["logs", "--tail", "3", "writer"])), [59_998, 59_999, 60_000]);
    let stamped = node.ok(&["logs", "-t", "writer"]);
    let stamped: Vec<&str> = stamped.lines().collect();
    let time = |line: &str| line.split(' ').next().unwrap().to_owned();
    let since = time(stamped[20_000]);
    let until = time(stamped[40_000]);
    let in_range: Vec<u32> = stamped
        .iter()
        .filter(|line| (since.as_str()..=until.as_str()).contains(&line.split(' ').next().unwrap()))
        .map(|line| line_numbers(line)[0])
        .collect();
    assert!(in_range.contains(&20_001));
    assert!(in_range.contains(&40_001));
    assert!(line_numbers(&node.ok(&["logs", "--since", &since, "--until", &until, "writer"])) == in_range);
    assert_eq!(node.ok(&["logs", "--until", "1h", "writer"]), "");
    assert_eq!(node.ok(&["logs", "--since", "10m", "-n", "1", "writer"]), "line 60000\n");
    assert_eq!(node.ok(&["logs", "--since", "0", "--until", "0", "-n", "1", "writer"]), "line 60000\n");
    node.fails(1, &["logs", "--since", "soon", "writer"]);
}

fn inspect(node: &Node, container: &str, key: &str) -> String {
    let state: serde_json::Value = serde_json::from_str(&node.ok(&["inspect", container])).unwrap();
    state[0][key].as_str().unwrap().to_owned()
}

#[test]
fn log_details_long_lines_and_driver_options_work() {
    let node = Node::start().with_busybox();
    let script = "head -c 50000 /dev/zero | tr '\\0' x; echo; echo error >&2";
    node.ok(&[
        "run",
        "-d",
        "--name",
        "one",
        "--label",
        "team=a b",
        "-e",
        "STAGE=test",
        "--log-opt",
        "labels=team",
        "--log-opt",
        "env-regex=^STA",
        "--log-opt",
        "tag={{.Name}}",
        "busybox",
        "sh",
        "-c",
        script,
    ]);
    node.ok(&["wait", "one"]);
    let output = node.orca(&["logs", "-t", "--details", "one"]);
    let stdout = String::from_utf8(output.stdout).unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    let prefix = "STAGE=test,tag=one,team=a+b ";
    assert!(stdout.ends_with("x\n"), "a long line is reassembled from its chunks");
    assert!(stdout.lines().count() == 1, "a long line is reassembled from its chunks");
    assert_eq!(stdout.len(), 31 + prefix.len() + 50_001);
    assert!(stdout[31..].starts_with(prefix), "{stderr}");
    assert!(stderr[31..].starts_with(prefix), "{stderr}");
    assert!(stderr.ends_with("error\n"));

    node.ok(&["run", "--name", "silent", "--log-driver", "none", "busybox", "echo", "hello"]);
    assert!(node.fails(1, &["logs", "silent"]).contains("stores no files"));
    node.ok(&["run", "--name", "small", "--log-driver", "local", "busybox", "echo", "hello"]);
    assert_eq!(node.ok(&["logs", "small"]), "hello\n");
    for (args, text) in [
        (["--log-driver", "splunk"], "use json-file"),
        (["--log-driver", "odd"], "no log driver named 'odd'"),
        (["--log-opt", "compress=true"], "requires max-size"),
        (["--log-opt", "tag={{.Nonsense}}"], ".Nonsense"),
        (["--log-opt", "fluentd-address=x"], "fluentd-address"),
    ] {
        let error = node.fails(125, &[&["run"], &args[..], &["busybox", "true"]].concat());
        assert!(error.contains(text), "{error}");
    }
}

#[test]
fn journald_and_syslog_drivers_deliver_every_line_and_keep_local_copy() {
    let dir = tempfile::tempdir().unwrap();
    let journal_path = dir.path().join("journal");
    let journal = UnixDatagram::bind(&journal_path).unwrap();
    let node = Node::start_with(&["--journal-socket", journal_path.to_str().unwrap(), "--log-driver", "journald"]);
    let node = node.with_busybox();
    node.ok(&[
        "run",
        "-d",
        "--name",
        "entry",
        "--log-opt",
        "tag=my/{{.Name}}",
        "busybox",
        "sh",
        "-c",
        "echo out; echo bad >&2",
    ]);
    node.ok(&["wait", "entry"]);
    let mut buffer = vec![0; 65536];
    let mut entry = || {
        let count = journal.recv(&mut buffer).unwrap();
        String::from_utf8(buffer[..count].to_vec()).unwrap()
    };
    let mut entries = [entry(), entry()];
    entries.sort();
    assert!(entries[0].starts_with("MESSAGE=bad\nPRIORITY=3\n"));
    assert!(entries[1].starts_with("MESSAGE=out\nPRIORITY=6\n"));
    for field in
        ["CONTAINER_NAME=entry\n", "CONTAINER_TAG=my/entry\n", "SYSLOG_IDENTIFIER=my/entry\n", "IMAGE_NAME=busybox\n"]
    {
        assert!(entries[0].contains(field), "{field}: {}", entries[0]);
    }
    assert_eq!(node.ok(&["logs", "entry"]), "out\n", "a local copy is kept for orca logs");

    let server_path = dir.path().join("syslog");
    let server = UnixListener::bind(&server_path).unwrap();
    let address = format!("syslog-address=unix://{}", server_path.display());
    let args = [
        "run",
        "-d",
        "--name",
        "sys",
        "--log-driver",
        "syslog",
        "--log-opt",
        &address,
        "--log-opt",
        "syslog-facility=local0",
    ];
    let script = "for i in 1 2 3; do echo line $i; done";
    node.ok(&[&args[..], &["--log-opt", "syslog-format=rfc5424", "busybox", "sh", "-c", script]].concat());
    let (mut stream, _) = server.accept().unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(lines.len(), 3, "{text}");
    assert!(lines[0].starts_with("<134>1 20"), "{text}");
    assert!(lines[2].ends_with(" - line 3"), "{text}");
    assert_eq!(node.ok(&["logs", "sys"]), "line 1\nline 2\nline 3\n");

    // With no listener on the journal socket, a non-blocking container keeps running and the driver reports the dropped
    // lines.
    drop(journal);
    std::fs::remove_file(&journal_path).unwrap();
    node.ok(&[
        "run",
        "-d",
        "--name",
        "alone",
        "--log-opt",
        "mode=non-blocking",
        "busybox",
        "sh",
        "-c",
        &writer_script(40_000),
    ]);
    assert_eq!(node.ok(&["wait", "alone"]), "0\n");
    assert_eq!(line_numbers(&node.ok(&["logs", "alone"])).len(), 40_000);
}

/// A misbehaving container must not affect other containers.
#[test]
fn log_flood_and_unread_stdin_do_not_block_other_containers() {
    let node = Node::start().with_busybox();
    node.ok(&["run", "-d", "--name", "flood", "--log-opt", "max-size=1m", "--log-opt", "max-file=2", "busybox", "yes"]);
    let mut non_reader = node
        .orca_command(&["run", "-i", "--name", "deaf", "busybox", "sleep", "1000"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();

    let mut stdin = non_reader.stdin.take().unwrap();
    let feeder = std::thread::spawn(move || while stdin.write_all(&[b'x'; 65536]).is_ok() {});
    let mut reader = node.orca_command(&["logs", "-f", "flood"]).stdout(Stdio::null()).spawn().unwrap();
    node.wait_for("both containers are running", || node.ok(&["ps", "-q"]).lines().count() == 2);
    for _ in 0..5 {
        node.ok(&["run", "--rm", "busybox", "true"]);
        node.ok(&["exec", "deaf", "true"]);
        node.ok(&["logs", "-n", "1", "flood"]);
    }

    node.ok(&["rm", "-f", "flood", "deaf"]);
    reader.wait().unwrap();
    non_reader.wait().unwrap();
    feeder.join().unwrap();
}

#[test]
fn compose_logs_shows_and_follows_project_output() {
    let node = Node::start().with_busybox();
    let file = node.file(
        "compose.yml",
        r#"
name: app
services:
  web:
    image: busybox
    command: [sh, -c, "echo one; echo two; printf three; exec sleep 1000"]
    stop_signal: SIGKILL
    deploy: { replicas: 2 }
    logging: { driver: local, options: { max-size: 1m, max-file: "3" } }
"#,
    );

    let compose = |args: &[&str]| node.ok(&[&["compose", "-f", file.to_str().unwrap()], args].concat());
    compose(&["up", "-d"]);
    node.wait_for("both replicas have logged their lines", || compose(&["logs", "web"]).matches("two").count() == 2);
    let mut lines: Vec<String> = compose(&["logs"]).lines().map(str::to_owned).collect();
    lines.sort();
    assert_eq!(lines, ["web-1  | one", "web-1  | two", "web-2  | one", "web-2  | two"]);
    assert_eq!(compose(&["logs", "--no-log-prefix", "--index", "2", "--tail", "1", "web"]), "two\n");

    let stamped = compose(&["logs", "-t", "--index", "1", "web"]);
    let (first, time) = stamped.lines().map(|line| (line, line.split(' ').nth(3).unwrap())).next().unwrap();
    assert!(first.starts_with("web-1  | 20"), "{first}");
    assert!(first.ends_with("Z one"), "{first}");
    assert!(compose(&["logs", "--index", "1", "--since", time, "web"]).starts_with("web-1  | one\n"));
    assert_eq!(compose(&["logs", "--until", "1h"]), "");

    // `logs -f` picks up new containers, follows them across restarts, and exits when none is left. No line is
    // repeated.
    let output_file = tempfile::NamedTempFile::new().unwrap();
    let mut follower = node.orca_command(&["compose", "-f", file.to_str().unwrap(), "logs", "-f", "--tail", "1"]);
    let mut follower = follower.stdout(output_file.reopen().unwrap()).spawn().unwrap();
    let count = |text: &str| std::fs::read_to_string(output_file.path()).unwrap().matches(text).count();
    node.wait_for("the existing lines are printed", || count("two\n") == 2);
    compose(&["up", "-d", "--scale", "web=3"]);
    node.wait_for("the new replica is followed", || count("web-3  | two\n") == 1);
    compose(&["restart", "web"]);
    node.wait_for("all replicas are followed after the restart", || count("two\n") == 6);
    compose(&["down"]);
    assert!(follower.wait().unwrap().success());
    assert_eq!((count("one\n"), count("two\n")), (4, 6));
}
