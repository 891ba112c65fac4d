//! Tests of `tools/scripts/isolate`, in which `make test` runs. They require root.
#![allow(clippy::unwrap_used)]

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};

use testkit::{Wait, stdout_of};

/// Mounts a loop device, and starts a process in its own session and a frozen cgroup, like a paused container. Then
/// prints its directory, and runs each line of its input.
const WORKLOAD: &str = r#"
    cd "$TMPDIR"
    mkdir mounted
    mkfs.ext4 -q disk 2M >/dev/null 2>&1
    mount -o loop disk mounted

    setsid sleep 600 &
    cgroup=/sys/fs/cgroup/freezer/paused
    [ -d /sys/fs/cgroup/freezer ] || cgroup=/sys/fs/cgroup/paused
    mkdir $cgroup
    echo $! >$cgroup/cgroup.procs
    if [ -e $cgroup/freezer.state ]; then echo FROZEN >$cgroup/freezer.state; else echo 1 >$cgroup/cgroup.freeze; fi

    pwd
    while read -r line; do eval "$line"; done
"#;

/// The workload in `isolate`, below a shell that stands for `make` and leads the process group.
struct Run {
    parent: Child,
    output: BufReader<ChildStdout>,
    dir: PathBuf,
}

impl Run {
    fn start() -> Self {
        let isolate = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tools/scripts/isolate");
        // A test that was started in the background inherits an ignored SIGINT.
        let mut command = Command::new("env");
        command.args(["--default-signal", "sh", "-c", r#""$@"; exit $?"#, "sh", isolate, "sh", "-ec", WORKLOAD]);
        let mut parent = command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();

        let output = BufReader::new(parent.stdout.take().unwrap());
        let mut run = Self { parent, output, dir: PathBuf::new() };
        run.dir = run.read_line().into();
        run
    }

    fn send(&mut self, line: &str) {
        writeln!(self.parent.stdin.as_ref().unwrap(), "{line}").unwrap();
    }

    fn read_line(&mut self) -> String {
        let mut line = String::new();
        self.output.read_line(&mut line).unwrap();
        line.trim().to_owned()
    }

    /// Lists the kinds of resources that the run has. A cgroup exists for as long as it has processes.
    fn resources(&self) -> Vec<&'static str> {
        let name = self.dir.file_name().unwrap().to_str().unwrap();
        // Other tests remove cgroups during the search, so it may fail.
        let cgroups = Command::new("find").args(["/sys/fs/cgroup", "-name", name]).output().unwrap().stdout;
        let devices = stdout_of(Command::new("losetup").arg("--all"));

        let kinds = [("cgroups", !cgroups.is_empty()), ("loop", devices.contains(name)), ("files", self.dir.exists())];
        kinds.into_iter().filter_map(|(kind, exists)| exists.then_some(kind)).collect()
    }

    fn wait_until_gone(&mut self, cause: &str) {
        Wait::every_millis(20).until(&format!("nothing is left after {cause}"), || self.resources().is_empty());
        assert_eq!(self.read_line(), "", "every process has closed the output");
    }
}

#[test]
fn interrupted_run_leaves_nothing_and_spares_other_runs() {
    let mut other = Run::start();

    // A minus sign selects the process group, as a terminal does.
    for (signal, scope) in [("INT", "-"), ("HUP", "-"), ("KILL", "-"), ("TERM", ""), ("KILL", "")] {
        let mut run = Run::start();
        let target = format!("{scope}{}", run.parent.id());
        // The shell's built-in command is used because procps may take a group for a signal number.
        stdout_of(Command::new("sh").args(["-c", &format!("kill -s {signal} -- {target}")]));

        run.wait_until_gone(&format!("kill -{signal} {target}"));
        run.parent.wait().unwrap();
    }

    let mut run = Run::start();
    run.send("exit");
    assert!(run.parent.wait().unwrap().success());
    assert_eq!(run.resources(), [""; 0], "a run returns only after the sweep");

    assert_eq!(other.resources(), ["cgroups", "loop", "files"]);
    other.send("echo alive; kill -KILL $$");
    assert_eq!(other.read_line(), "alive");

    other.wait_until_gone("the command is killed");
    assert_eq!(other.parent.wait().unwrap().code(), Some(128 + libc::SIGKILL));
}
