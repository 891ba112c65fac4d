//! Tests for commands that operate on running containers.

use serde_json::Value;

use crate::support::{Node, orca_binary};

fn inspect(node: &Node, name: &str) -> Value {
    serde_json::from_str::<Value>(&node.ok(&["inspect", name])).unwrap()[0].clone()
}

fn state(node: &Node, name: &str) -> String {
    inspect(node, name)["State"]["Status"].as_str().unwrap().to_owned()
}

#[test]
fn paused_container_stays_paused_until_unpaused_or_stopped() {
    let mut node = Node::start().with_busybox();
    let counts = "trap 'exit 5' TERM; while :; do date +%s%N > /tmp/beat; sleep 0.02 & wait $!; done";
    for name in ["one", "two", "three"] {
        node.ok(&["run", "-d", "--name", name, "busybox", "sh", "-c", counts]);
        node.wait_for("the signal trap is set", || {
            node.orca(&["exec", name, "test", "-e", "/tmp/beat"]).status.success()
        });
    }
    assert_eq!(node.ok(&["pause", "one", "two", "three"]), "one\ntwo\nthree\n");
    assert_eq!(state(&node, "one"), "paused");
    assert!(node.ok(&["ps"]).contains("(Paused)"));
    for (subcommand, expected) in [("pause", "already paused"), ("start", "paused"), ("exec", "paused")] {
        let args = if subcommand == "exec" { vec![subcommand, "one", "true"] } else { vec![subcommand, "one"] };
        let error = node.fails(1, &args);
        assert!(error.contains(expected), "{subcommand}: {error}");
    }
    node.kill_daemon();
    node.start_daemon();
    assert_eq!(state(&node, "one"), "paused", "a daemon restart does not unpause the container");

    node.ok(&["unpause", "one"]);
    assert_eq!(state(&node, "one"), "running");
    let beat = node.ok(&["exec", "one", "cat", "/tmp/beat"]);
    node.wait_for("the container is running again", || node.ok(&["exec", "one", "cat", "/tmp/beat"]) != beat);
    let error = node.fails(1, &["unpause", "one"]);
    assert!(error.contains("not paused"), "{error}");

    node.ok(&["stop", "two"]);
    assert_eq!(inspect(&node, "two")["State"]["ExitCode"], 5, "the container was unpaused and exited gracefully");
    node.ok(&["kill", "-s", "15", "three"]);
    assert_eq!(node.ok(&["wait", "three"]), "5\n");
    node.ok(&["pause", "one"]);
    node.ok(&["rm", "-f", "one"]);
    assert_eq!(node.ok(&["ps", "-q"]), "");
}

#[test]
fn rename_updates_dns_shell_completion_and_stored_state() {
    let mut node = Node::start().with_busybox();
    node.ok(&["network", "create", "named"]);
    node.ok(&["run", "-d", "--name", "old", "--network", "named", "busybox", "sleep", "1000"]);
    node.ok(&["run", "-d", "--name", "peer", "--network", "named", "busybox", "sleep", "1000"]);
    assert_eq!(node.ok(&["rename", "old", "new"]), "");

    node.ok(&["exec", "peer", "nslookup", "new"]);
    node.fails(1, &["exec", "peer", "nslookup", "old"]);
    // Shell completion offers the new name too.
    let script = r#"source <(orca completion bash); COMP_WORDBREAKS=$' \t\n:='
        for COMP_LINE in "orca exec -it n" "orca rm new " "orca run --rm busybox:l"; do
            COMP_POINT=${#COMP_LINE}; _orca; echo "${COMPREPLY[@]}"; done"#;
    let bin_dir = std::path::Path::new(orca_binary()).parent().unwrap().display().to_string();
    let path = format!("{bin_dir}:{}", std::env::var("PATH").unwrap());
    let mut shell = std::process::Command::new("bash");
    let completions = shell.args(["-c", script]).env("PATH", path).env("ORCA_HOST", node.address()).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&completions.stdout), "new\npeer\nlatest\n", "{completions:?}");

    let error = node.fails(1, &["rename", "new", "peer"]);
    assert!(error.contains("already in use"), "{error}");
    let error = node.fails(1, &["rename", "new", "new"]);
    assert!(error.contains("same as its current name"), "{error}");

    node.fails(1, &["rename", "new", "not a name"]);
    node.kill_daemon();
    node.start_daemon();
    assert_eq!(state(&node, "new"), "running");

    node.fails(1, &["inspect", "old"]);
    node.ok(&["run", "-d", "--name", "old", "busybox", "sleep", "1000"]);
}

#[test]
fn top_lists_processes_without_ps_binary() {
    let node = Node::start().with_busybox();
    node.ok(&["run", "-d", "--name", "cu", "-u", "1000", "busybox", "sh", "-c", "sleep 987 & sleep 654"]);
    node.wait_for("both sleep processes are running", || {
        let table = node.ok(&["top", "cu"]);
        table.contains("sleep 987") && table.contains("sleep 654") && !table.contains("sh -c")
    });
    let table = node.ok(&["top", "cu"]);
    let header: Vec<&str> = table.lines().next().unwrap().split_whitespace().collect();
    assert_eq!(header, ["UID", "PID", "PPID", "C", "STIME", "TTY", "TIME", "CMD"]);
    assert!(table.contains("sleep 987"), "{table}");
    assert!(table.contains("sleep 654"), "{table}");

    let pid = inspect(&node, "cu")["State"]["Pid"].to_string();
    let chosen = node.ok(&["top", "cu", "-o", "pid,uid,stat,comm=NAME"]);
    let first: Vec<&str> = chosen.lines().nth(1).unwrap().split_whitespace().collect();
    assert_eq!(first[..2], [pid.as_str(), "1000"], "{chosen}");
    assert!(chosen.lines().next().unwrap().ends_with("NAME"));
    assert!(node.ok(&["top", "cu", "aux"]).contains("%CPU"));

    let error = node.fails(1, &["top", "cu", "-o", "pid,colour"]);
    assert!(error.contains("colour"), "{error}");
    node.ok(&["stop", "-t", "0", "cu"]);
    let error = node.fails(1, &["top", "cu"]);
    assert!(error.contains("not running"), "{error}");
}

#[test]
fn stop_kill_and_restart_honor_signals_and_timeouts() {
    let node = Node::start().with_busybox();
    let traps = "for s in USR1 USR2 HUP TERM; do trap \"exit $(kill -l $s)\" $s; done; echo ready; \
                 while :; do sleep 0.05 & wait $!; done";
    let wait_for_traps = |name: &str, runs: usize| {
        node.wait_for("the signal traps are set", || node.ok(&["logs", name]).matches("ready").count() == runs);
    };
    let run = |name: &str, extra: &[&str]| {
        let args = [&["run", "-d", "--name", name], extra, &["busybox", "sh", "-c", traps]].concat();
        node.ok(&args);
        wait_for_traps(name, 1);
    };

    for (name, signal) in [("an", "SIGUSR1"), ("by", "1"), ("cu", "usr2")] {
        run(name, &[]);
        // Use a long timeout, so that a ten-second stall of the machine is not mistaken for a container that ignores
        // the signal.
        node.ok(&["stop", "-t", "100", "-s", signal, name]);
    }

    assert_eq!(node.ok(&["wait", "an", "by", "cu"]), "10\n1\n12\n");
    run("do", &["--stop-signal", "SIGHUP"]);
    node.ok(&["stop", "do"]);
    assert_eq!(node.ok(&["wait", "do"]), "1\n");

    run("er", &["--restart", "always"]);
    let pid = inspect(&node, "er")["State"]["Pid"].clone();
    node.ok(&["restart", "-s", "USR1", "-t", "30", "er"]);
    assert_ne!(inspect(&node, "er")["State"]["Pid"], pid);

    wait_for_traps("er", 2);
    node.ok(&["kill", "-s", "sigusr1", "er"]);
    wait_for_traps("er", 3);
    node.wait_for("the container has restarted", || {
        inspect(&node, "er")["RestartCount"] == 1 && state(&node, "er") == "running"
    });
    node.ok(&["kill", "-s", "term", "er"]);
    assert_eq!(node.ok(&["wait", "er"]), "15\n", "a container terminated by the user is not restarted");

    node.ok(&["run", "-d", "--restart", "always", "--name", "fails", "busybox", "false"]);
    node.wait_for("the container is waiting to restart", || {
        let fails = inspect(&node, "fails");
        fails["RestartCount"].as_u64() >= Some(3) && fails["State"]["Status"] == "restarting"
    });
    node.ok(&["kill", "fails"]);
    assert_eq!(state(&node, "fails"), "exited");

    for (own, other) in [("left", "right"), ("right", "left")] {
        let waits = format!(
            "trap 'touch /met/{own}; until [ -e /met/{other} ]; do sleep 0.02; done; exit' TERM; touch /set; \
                             while :; do sleep 0.05; done"
        );
        node.ok(&["run", "-d", "--name", own, "-v", "met:/met", "busybox", "sh", "-c", &waits]);
        node.wait_for("the signal trap is set", || node.orca(&["exec", own, "test", "-e", "/set"]).status.success());
    }

    assert_eq!(
        node.ok(&["stop", "-t", "100", "right", "left"]),
        "right\nleft\n",
        "containers stop concurrently, because each waits for the other"
    );
    assert_eq!(node.ok(&["wait", "left", "right"]), "0\n0\n");

    let error = node.fails(1, &["kill", "-s", "NOSUCH", "er"]);
    assert!(error.contains("not running") || error.contains("NOSUCH"), "{error}");
    let error = node.fails(1, &["wait", "an", "no-such"]);
    assert!(error.contains("no-such"), "{error}");

    let error = node.fails(1, &["rm", "-l", "an"]);
    assert!(error.contains("--link"), "{error}");
    node.ok(&["rm", "-f", "no-such", "an"]);

    // Plain `inspect` would also match a network whose random id starts with "an".
    node.fails(1, &["container", "inspect", "an"]);
}

#[test]
fn port_lists_published_ports() {
    let node = Node::start().with_busybox();
    node.ok(&["run", "-d", "--name", "cu", "-p", "8080:80", "-p", "127.0.0.1:5353:53/udp", "busybox", "sleep", "1000"]);
    assert!(node.ok(&["port", "cu"]).contains("53/udp -> 127.0.0.1:5353\n"));
    assert!(node.ok(&["port", "cu", "80"]).contains("0.0.0.0:8080\n"));
    assert_eq!(node.ok(&["port", "cu", "53/udp"]), "127.0.0.1:5353\n");
    let error = node.fails(1, &["port", "cu", "81"]);
    assert!(error.contains("81/tcp"), "{error}");
}

#[test]
fn exec_has_same_confinement_as_init_process() {
    let node = Node::start().with_busybox();
    let show_confinement = "grep -E '^(CapEff|CapBnd|CapPrm|CapInh|CapAmb|NoNewPrivs|Seccomp):' /proc/self/status; \
                 ulimit -n; ulimit -c; sed 's/.*://' /proc/self/cgroup | sort -u";
    let confined: &[&str] =
        &["--security-opt", "no-new-privileges", "--ulimit", "nofile=123:456", "--ulimit", "core=0"];

    for (number, extra) in [&[][..], confined, &["--privileged"], &["--cap-drop", "ALL"]].iter().enumerate() {
        let name = format!("c{number}");
        // Write to a temporary file and rename it, so that the file is never read half-written.
        let command = format!("({show_confinement}) > /tmp/part; mv /tmp/part /tmp/first; sleep 1000");
        let args = [&["run", "-d", "--name", &name], *extra, &["busybox", "sh", "-c", &command]].concat();
        node.ok(&args);
        node.wait_for("the init process has written its status", || {
            !node.orca(&["exec", &name, "cat", "/tmp/first"]).stdout.is_empty()
        });
        let first = node.ok(&["exec", &name, "cat", "/tmp/first"]);
        assert_eq!(node.ok(&["exec", &name, "sh", "-c", show_confinement]), first, "{extra:?}");
    }

    let all = node.ok(&["exec", "--privileged", "c3", "sh", "-c", show_confinement]);
    assert!(all.contains("Seccomp:\t2"), "{all}");
    assert!(!all.contains("CapEff:\t0000000000000000"), "{all}");
}
