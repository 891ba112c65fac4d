//! Running programs on a test host.

use std::path::Path;
use std::process::{Command, Stdio};

/// Returns a command that runs `program` in the network namespace at `netns`, and in no other namespace of that host.
pub fn netns_command(netns: &Path, program: &str) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net={}", netns.display())).arg("--").arg(program);
    command
}

/// Runs `command` without input, and returns its standard output. Panics if it fails.
pub fn stdout_of(command: &mut Command) -> String {
    let output = command.stdin(Stdio::null()).output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}
