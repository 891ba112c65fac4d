//! The namespaces of a simulated host or switch.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::command::stdout_of;
use crate::wait::TIMEOUT;

/// A set of namespaces, kept alive by an init process that only reaps children.
pub struct Namespaces {
    unshare: Child,
    pub(super) init: u32,
}

impl Namespaces {
    /// Creates namespaces with the hostname `name`. The mount namespace is copied from `parent`, or from this process.
    pub fn new(name: &str, parent: Option<&Self>) -> Self {
        let script = "hostname \"$0\"; mount --make-rprivate /; while :; do sleep 600 & wait; done";
        let init = parent.map_or_else(std::process::id, |parent| parent.init);
        let unshare = Command::new("nsenter")
            .args(["-t", &init.to_string(), "--mount", "--", "unshare"])
            .args(["--net", "--mount", "--pid", "--uts", "--ipc", "--fork", "--kill-child", "--mount-proc", "--"])
            .args(["sh", "-c", script, name])
            .stdin(Stdio::null())
            // Use a new process group, so that terminal signals such as Ctrl-C do not reach the hosts.
            .process_group(0)
            .spawn()
            .unwrap();

        let children = format!("/proc/{0}/task/{0}/children", unshare.id());
        let start = Instant::now();
        let init = loop {
            let text = std::fs::read_to_string(&children).unwrap_or_default();
            // All namespaces are ready once the hostname has been set.
            if let Some(init) = text.split_whitespace().next().and_then(|pid| pid.parse().ok())
                && Command::new("nsenter")
                    .args(["-t", &format!("{init}"), "--uts", "hostname"])
                    .output()
                    .is_ok_and(|output| String::from_utf8_lossy(&output.stdout).trim() == name)
            {
                break init;
            }

            assert!(start.elapsed() < TIMEOUT, "timed out waiting for the namespaces");
            std::thread::sleep(Duration::from_millis(5));
        };

        let namespaces = Self { unshare, init };
        namespaces.run(&["ip", "link", "set", "lo", "up"]);
        namespaces
    }

    /// Returns a command that runs inside the namespaces.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["-t", &self.init.to_string(), "--net", "--mount", "--pid", "--uts", "--ipc", "--", program]);
        command.stdin(Stdio::null());
        command
    }

    /// Returns the path of the network namespace.
    pub fn network(&self) -> PathBuf {
        format!("/proc/{}/ns/net", self.init).into()
    }

    /// Runs a command inside the namespaces and returns its standard output. Panics if it fails.
    pub fn run(&self, args: &[&str]) -> String {
        stdout_of(self.command(args[0]).args(&args[1..]))
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        // Killing PID 1 kills every process in the PID namespace.
        let _ = Command::new("kill").args(["-9", &self.init.to_string()]).status();
        let _ = self.unshare.kill();
        let _ = self.unshare.wait();
    }
}
