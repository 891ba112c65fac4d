//! Compares the processes that the built-in runtime starts with those that runc starts.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::{Value, json};

use crate::support::Node;

fn node_with_runc() -> Node {
    Node::start_with(&["--add-runtime", "runc=/usr/sbin/runc"]).with_busybox()
}

/// Starts `command` in a container, and returns the container's ID.
fn start(node: &Node, runtime: &str, flags: &[&str], command: &[&str]) -> String {
    let run = ["run", "-d", "--runtime", runtime, "--network=none", "--hostname=same"];
    node.ok(&[&run[..], flags, &["busybox"], command].concat()).trim().to_owned()
}

/// Describes the init process and an exec of a new container, one fact per line.
fn process_state(node: &Node, runtime: &str, run_flags: &[&str], exec_flags: &[&str]) -> BTreeSet<String> {
    let id = start(node, runtime, run_flags, &["sleep", "1000"]);
    node.ok(&[&["exec", "-d"], exec_flags, &[id.as_str(), "sleep", "1000"]].concat());
    node.wait_for("both commands run", || node.ok(&["top", &id]).matches("sleep 1000").count() == 2);

    let pid = node.ok(&["inspect", "-f", "{{.State.Pid}}", &id]);
    let state = testkit::stdout_of(Command::new("python3").args(["-c", include_str!("process_state.py"), pid.trim()]));
    node.ok(&["rm", "-f", &id]);

    // An external runtime gets an empty pipe in place of /dev/null, because crun changes the owner of standard input.
    let comparable = |line: &&str| !line.contains("descriptor 0:") || line.contains("/dev/pts/");
    state.replace(&id, "ID").lines().filter(comparable).map(str::to_owned).collect()
}

/// Asserts that a container and an exec in it start alike under both runtimes. `node` must have the runtime `runc`.
pub fn assert_starts_as_under_runc(node: &Node, run_flags: &[&str], exec_flags: &[&str]) {
    let orca = process_state(node, "orca", run_flags, exec_flags);
    let mut runc = process_state(node, "runc", run_flags, exec_flags);

    for process in ["init", "exec"] {
        assert!(runc.contains(&format!("{process} SigBlk:\t0000000000000000")), "{run_flags:?}: {runc:#?}");

        // Only the built-in runtime is asked for a time namespace (docs/compatibility.md).
        for kind in ["time", "time_for_children"] {
            let fact = |is_hosts: &str| format!("{process} namespace {kind}: host's {is_hosts}, init's True");
            assert!(runc.remove(&fact("True")), "{run_flags:?}: {runc:#?}");
            runc.insert(fact("False"));
        }
    }

    // In an exec, runc races with the Go runtime to set this limit (opencontainers/runc#4195). It means to set init's.
    let open_files = runc.iter().find(|fact| fact.starts_with("init limits: 'Max open files")).unwrap().clone();
    runc.retain(|fact| !fact.starts_with("exec limits: 'Max open files"));
    runc.insert(open_files.replacen("init", "exec", 1));

    assert!(orca == runc, "{run_flags:?}\nonly Orca: {:#?}\nonly runc: {:#?}", &orca - &runc, &runc - &orca);
}

#[test]
fn seccomp_filter_and_process_state_match_runc() {
    let node = node_with_runc();
    assert_starts_as_under_runc(&node, &[], &[]);
    assert_starts_as_under_runc(&node, &["--privileged"], &["--user=1000"]);

    // This profile has only the native architecture, and kills by default.
    let mut profile: Value = serde_json::from_str(include_str!("../../../agent/data/seccomp.json")).unwrap();
    profile["archMap"] = json!([]);
    profile["defaultAction"] = json!("SCMP_ACT_KILL_PROCESS");
    let seccomp = format!("--security-opt=seccomp={}", node.file("profile.json", &profile.to_string()).display());
    let flags = [
        seccomp.as_str(),
        "--security-opt=no-new-privileges",
        "--tty",
        "--user=1000:1000",
        "--group-add=5",
        "--ulimit=nofile=100:200",
        "--oom-score-adj=5",
        "--workdir=/tmp",
    ];
    assert_starts_as_under_runc(&node, &flags, &["--tty"]);
}

#[test]
fn container_shares_its_session_keyring_only_with_its_execs() {
    let node = node_with_runc();
    // A user who owns no keys sees only those that the process possesses.
    let flags = ["--user=54321", "--security-opt=systempaths=unconfined"];
    let print_serial = "echo $(grep ' _ses' /proc/keys | cut -c1-8)";

    let mut seen = BTreeSet::new();
    for runtime in ["runc", "orca", "orca"] {
        let id = start(&node, runtime, &flags, &["sh", "-c", &format!("{print_serial}; exec sleep 1000")]);
        node.wait_for("the serial number is logged", || !node.ok(&["logs", &id]).is_empty());
        let serial = node.ok(&["logs", &id]);

        assert_eq!(serial.split_whitespace().count(), 1, "{runtime}: {serial:?}");
        assert_eq!(node.ok(&["exec", &id, "sh", "-c", print_serial]), serial, "{runtime}");
        assert!(seen.insert(serial), "{runtime}: another container has the same keyring");
    }
}
