//! Runs the commands of the README and of the tutorial. Only code blocks marked `sh` are run.

use std::path::Path;
use std::process::Stdio;

use crate::support::{Node, orca_binary};

fn run_code_blocks(document: &str) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let text = std::fs::read_to_string(root.join(document)).unwrap();
    let script: String = text.split("```sh\n").skip(1).map(|block| block.split("```").next().unwrap()).collect();
    assert!(script.contains("orca "), "{document} has no commands to run");

    let node = Node::start_with_demo();
    let bin = Path::new(orca_binary()).parent().unwrap();
    let mut bash = node.host_command("bash");
    bash.args(["-euxo", "pipefail", "-c", &script]).current_dir(root).stdin(Stdio::null());
    bash.env("PATH", format!("{}:{}", bin.display(), std::env::var("PATH").unwrap()));
    let output = bash.env("ORCA_HOST", node.address()).output().unwrap();
    assert!(output.status.success(), "{document}:\n{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn readme_commands_work() {
    run_code_blocks("README.md");
}

#[test]
fn getting_started_commands_work() {
    run_code_blocks("docs/getting-started.md");
}
