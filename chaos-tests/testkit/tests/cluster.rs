//! Tests `cargo run -p testkit -- up 5`: it starts a cluster, executes prompt commands and cleans up on exit.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

/// The commands entered at the prompt.
const INPUT: &str =
    "orca 2 node ls -q\nkill 2\nstart 2\ncut 5\norca 1 node inspect -f back:{{.Status.State}} host2\nfly 1\nquit\n";

#[test]
fn prompt_starts_cluster_injects_faults_and_cleans_up() {
    assert!(
        include_str!("../Cargo.toml").contains("default-run = \"cluster\""),
        "Cargo.toml must set default-run, or cargo run would need --bin"
    );

    let program = Path::new(env!("CARGO_BIN_EXE_cluster"));
    let mut up = Command::new(program);
    up.args(["up", "5"]).env("ORCA_NO_DEMO_IMAGE", "true");

    // A workspace-wide test run has already built the binary. Pass it to avoid a rebuild.
    let orca = program.with_file_name("orca");
    if orca.exists() {
        up.arg("--orca").arg(orca);
    }

    let mut up = up.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    up.stdin.take().unwrap().write_all(INPUT.as_bytes()).unwrap();
    let output = up.wait_with_output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stdout}{stderr}");

    let sockets: Vec<&str> = stdout.lines().filter_map(|line| line.split("ORCA_HOST=unix://").nth(1)).collect();
    assert_eq!(sockets.len(), 5, "{stdout}");
    let ids = stdout.lines().filter(|line| line.trim_start_matches("> ").len() == 25).count();
    assert!(ids == 5, "{stdout}{stderr}");
    assert!(stdout.contains("back:ready"), "{stdout}{stderr}");
    assert!(stderr.contains("unknown host command fly"), "{stderr}");

    // The cluster's directory is removed, and none of its processes remain.
    let dir = Path::new(sockets[0]).ancestors().nth(3).unwrap();
    assert!(!dir.exists(), "{} was not removed", dir.display());
    let left = Command::new("pgrep").args(["-af", dir.to_str().unwrap()]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&left.stdout), "");
}
