//! Tests for attaching terminals and pipes to containers.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::fd::OwnedFd;
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, Winsize, tcgetattr, tcsetwinsize};
use testkit::TIMEOUT;

use crate::support::Node;

/// An `orca` process running on a dedicated pseudo-terminal.
pub struct PtySession {
    master: OwnedFd,
    child: Child,
    output: Arc<Mutex<Vec<u8>>>,
    /// The initial rows and columns.
    size: (u16, u16),
}

impl PtySession {
    fn start(node: &Node, args: &[&str]) -> Self {
        Self::spawn(node.orca_command(args))
    }

    pub fn spawn(command: Command) -> Self {
        Self::spawn_with_size(command, 30, 90)
    }

    pub fn spawn_with_size(mut command: Command, rows: u16, columns: u16) -> Self {
        let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
        grantpt(&master).unwrap();
        unlockpt(&master).unwrap();
        let name = ptsname(&master, Vec::new()).unwrap().into_string().unwrap();
        set_window_size(&master, rows, columns);

        let slave = || Stdio::from(File::options().read(true).write(true).open(&name).unwrap());
        let child = command.env("TERM", "xterm").stdin(slave()).stdout(slave()).stderr(slave()).spawn().unwrap();
        let output = Arc::new(Mutex::new(Vec::<u8>::new()));
        let reader = master.try_clone().unwrap();
        let sink = output.clone();

        std::thread::spawn(move || {
            let mut reader = File::from(reader);
            let mut buffer = [0; 4096];
            // Reading the master fails once the last slave descriptor is closed.
            while let Ok(count @ 1..) = reader.read(&mut buffer) {
                sink.lock().unwrap().extend_from_slice(&buffer[..count]);
            }
        });
        Self { master, child, output, size: (rows, columns) }
    }

    pub fn send_keys(&self, keys: &str) {
        File::from(self.master.try_clone().unwrap()).write_all(keys.as_bytes()).unwrap();
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.output.lock().unwrap()).into_owned()
    }

    /// Returns the lines that a terminal of the initial size shows, with single spaces between words.
    pub fn screen(&self) -> String {
        let (rows, columns) = self.size;
        let mut parser = vt100::Parser::new(rows.try_into().unwrap(), columns.try_into().unwrap(), 0);
        parser.process(self.text().as_bytes());
        let contents = parser.screen().contents();
        contents.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ") + "\n").collect()
    }

    pub fn wait_for(&self, text: &str) {
        self.wait_until_in(Self::text, text);
    }

    pub fn wait_for_screen(&self, text: &str) {
        self.wait_until_in(Self::screen, text);
    }

    fn wait_until_in(&self, read: fn(&Self) -> String, text: &str) {
        let started = Instant::now();
        while !read(self).contains(text) {
            assert!(started.elapsed() < TIMEOUT, "{text:?} is not in {:?}", read(self));
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Returns whether the terminal echoes and edits lines, as it does at the start.
    pub fn echoes(&self) -> bool {
        tcgetattr(&self.master).unwrap().local_modes.contains(LocalModes::ECHO | LocalModes::ICANON)
    }

    pub fn signal(&self, signal: rustix::process::Signal) {
        rustix::process::kill_process(rustix::process::Pid::from_child(&self.child), signal).unwrap();
    }

    /// Resizes the terminal. Sends SIGWINCH explicitly, because the child has no controlling terminal.
    fn resize(&self, rows: u16, columns: u16) {
        set_window_size(&self.master, rows, columns);
        self.signal(rustix::process::Signal::WINCH);
    }

    pub fn exit_code(mut self) -> Option<i32> {
        self.child.wait().unwrap().code()
    }
}

fn set_window_size(master: &OwnedFd, rows: u16, columns: u16) {
    tcsetwinsize(master, Winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 }).unwrap();
}

/// Runs `orca` with `input` on its standard input.
fn run_with_stdin(node: &Node, args: &[&str], input: &[u8]) -> Output {
    let mut command = node.orca_command(args);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input).unwrap();
    child.wait_with_output().unwrap()
}

#[test]
fn terminal_can_detach_and_reattach() {
    let node = Node::start().with_busybox();
    let session = PtySession::start(&node, &["run", "-it", "--name", "term", "busybox", "sh"]);
    session.wait_for("# ");
    session.send_keys("stty size\r");
    session.wait_for("30 90");
    session.resize(40, 100);
    node.wait_for("the container sees the new size", || {
        session.send_keys("stty size\r");
        session.text().contains("40 100")
    });
    session.send_keys("\x10\x11");
    assert_eq!(session.exit_code(), Some(0));
    assert!(node.ok(&["ps"]).contains("term"), "the container keeps running after detach");

    let session = PtySession::start(&node, &["attach", "--detach-keys", "ctrl-a,d", "term"]);
    session.wait_for("# ");
    session.send_keys("echo mark$((40+2))\r");
    session.wait_for("mark42");
    session.send_keys("\x01d");
    assert_eq!(session.exit_code(), Some(1));

    let session = PtySession::start(&node, &["exec", "-it", "--detach-keys", "x,y", "term", "sh"]);
    session.wait_for("# ");
    session.send_keys("xy");
    assert_eq!(session.exit_code(), Some(1));

    let resize_script = "trap 'stty size | grep \"50 110\" && exit 5' WINCH; echo ready; while :; do sleep 0.05; done";
    let session = PtySession::start(&node, &["exec", "-it", "term", "sh", "-c", resize_script]);
    session.wait_for("ready");
    session.resize(50, 110);
    session.wait_for("50 110");
    assert_eq!(session.exit_code(), Some(5), "the exec process receives SIGWINCH");

    let session = PtySession::start(&node, &["attach", "term"]);
    session.send_keys("exit 7\r");
    assert_eq!(session.exit_code(), Some(7));
    let error = node.fails(1, &["attach", "term"]);
    assert!(error.contains("start it first"), "{error}");
    let error = node.fails(1, &["attach", "--detach-keys", "ctrl-", "term"]);
    assert!(error.contains("ctrl-") || error.contains("start it first"), "{error}");
}

#[test]
fn attach_and_start_connect_stdio_pipes() {
    let node = Node::start().with_busybox();
    let echoes = "read x; echo got $x; echo no >&2; read y; echo and $y; exit 3";
    node.ok(&["run", "-di", "--name", "echoes", "busybox", "sh", "-c", echoes]);
    for (run, command_args) in [&["attach", "echoes"][..], &["start", "-ai", "echoes"]].into_iter().enumerate() {
        std::thread::scope(|scope| {
            let first = scope.spawn(|| run_with_stdin(&node, command_args, b"it\n"));
            // EOF from a client does not close the stdin of a container that was started detached.
            node.wait_for("the container has read its input", || {
                node.ok(&["logs", "echoes"]).matches("got it").count() == run + 1
            });
            assert_eq!(
                run_with_stdin(&node, &["attach", "echoes"], b"more\n").stdout,
                b"and more\n",
                "{command_args:?}"
            );

            let output = first.join().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), "got it\nand more\n", "{command_args:?}");
            assert_eq!(String::from_utf8_lossy(&output.stderr), "no\n", "{command_args:?}");
            assert_eq!(output.status.code(), Some(3), "{command_args:?}");
        });
    }

    let both = ["busybox", "sh", "-c", "echo out; echo err >&2"];
    let output = node.orca(&[&["run", "--rm", "-a", "stderr"][..], &both].concat());
    assert_eq!((output.stdout, output.stderr), (Vec::new(), b"err\n".to_vec()));
    node.fails(1, &["run", "-d", "-a", "stdout", "busybox", "true"]);
    let error = node.fails(1, &["start", "-a", "echoes", "other"]);
    assert!(error.contains("multiple containers"), "{error}");
}

#[test]
fn slow_reader_loses_no_output() {
    let node = Node::start().with_busybox();
    let mut child =
        node.orca_command(&["run", "--rm", "busybox", "seq", "1", "1500000"]).stdout(Stdio::piped()).spawn().unwrap();
    std::thread::sleep(Duration::from_secs(2));
    let mut text = String::new();
    child.stdout.take().unwrap().read_to_string(&mut text).unwrap();
    assert_eq!(text.lines().count(), 1_500_000);
    assert!(child.wait().unwrap().success());
}

#[test]
fn init_forwards_signals_and_reaps_orphans() {
    let node = Node::start().with_busybox();
    node.ok(&["run", "-d", "--init", "--name", "with", "busybox", "sh", "-c", "(sleep 0.01 &); sleep 1000"]);
    assert_eq!(node.ok(&["exec", "with", "cat", "/proc/1/comm"]), "docker-init\n");
    let states = || node.ok(&["top", "with", "-o", "pid,s,comm"]);
    node.wait_for("the orphan is reaped", || !states().contains(" Z ") && states().matches("sleep").count() == 1);
    node.fails(1, &["exec", "with", "sh", "-c", "echo x > /sbin/docker-init"]);
    node.ok(&["stop", "-t", "60", "with"]);
    assert_eq!(node.ok(&["wait", "with"]), "143\n", "the command received SIGTERM and had no handler");
    node.fails(9, &["run", "--rm", "--init", "busybox", "sh", "-c", "exit 9"]);
    node.fails(127, &["run", "--rm", "--init", "busybox", "no-such-program"]);
}

#[test]
fn run_proxies_signals_to_container() {
    let node = Node::start().with_busybox();
    let traps = "trap 'exit 11' USR1 ALRM; echo ready; while :; do sleep 0.05 & wait $!; done";
    let user = rustix::process::Signal::USR1;
    let alarm = rustix::process::Signal::ALARM;
    for (name, flag, signal) in [("piped", "--sig-proxy", alarm), ("shown", "--tty", user)] {
        let mut run = node.orca_command(&["run", flag, "--name", name, "busybox", "sh", "-c", traps]);
        let mut child = run.stdout(Stdio::piped()).spawn().unwrap();
        node.wait_for("the container is ready", || node.orca(&["logs", name]).stdout.starts_with(b"ready"));
        let pid = rustix::process::Pid::from_child(&child);
        rustix::process::kill_process(pid, signal).unwrap();
        assert_eq!(child.wait().unwrap().code(), Some(11), "{name}");
    }

    // Repeated SIGINT detaches the client from a process that ignores the signal. Being PID 1 is not enough, because
    // `sh -c` has a handler for SIGINT until it calls `exec`.
    let script = "trap '' INT; echo ready; exec sleep 1000";
    let mut run = node.orca_command(&["run", "--name", "deaf", "busybox", "sh", "-c", script]);
    let mut child = run.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    child.stdout.as_mut().unwrap().read_exact(&mut [0; 6]).unwrap();
    let pid = rustix::process::Pid::from_child(&child);

    node.wait_for("the client detaches", || {
        let exit_status = child.try_wait().unwrap();
        if exit_status.is_none() {
            rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
        }
        exit_status.is_some()
    });
    assert_eq!(child.wait().unwrap().code(), Some(1));
    assert_eq!(node.ok(&["ps", "--format", "{{.Names}}"]), "deaf\n", "the container keeps running");
}

#[test]
fn cidfile_auto_remove_and_container_prune_work() {
    let mut node = Node::start().with_busybox();
    let file = node.files().join("id");
    let path = file.to_str().unwrap();
    let id = node.ok(&["run", "-d", "--rm", "--name", "/gone", "--cidfile", path, "busybox", "sleep", "1000"]);
    assert_eq!(std::fs::read_to_string(&file).unwrap(), id.trim());
    node.fails(1, &["create", "--cidfile", path, "busybox"]);
    let state: serde_json::Value = serde_json::from_str(&node.ok(&["inspect", "gone"])).unwrap();
    assert_eq!(state[0]["HostConfig"]["ContainerIDFile"], path);
    let error = node.fails(1, &["update", "--restart", "always", "gone"]);
    assert!(error.contains("removed on exit"), "{error}");
    let pid = state[0]["State"]["Pid"].as_i64().unwrap();
    node.kill_daemon();
    let pid = rustix::process::Pid::from_raw(i32::try_from(pid).unwrap()).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::KILL).unwrap();
    node.start_daemon();
    node.wait_for("--rm removes a container that exited while the daemon was down", || {
        node.ok(&["ps", "-aq"]).is_empty()
    });

    node.ok(&["create", "--name", "made", "-l", "keep", "busybox"]);
    node.ok(&["run", "--name", "ended", "busybox", "true"]);
    node.ok(&["run", "-d", "--name", "runs", "busybox", "sleep", "1000"]);
    let text = node.ok(&["container", "prune", "-f", "--filter", "label!=keep"]);
    assert!(text.starts_with("Deleted Containers:\n"), "{text}");
    let names = node.ok(&["ps", "-a", "--format", "json"]);
    assert!(!names.contains("ended"), "{names}");
    assert!(names.contains("made"), "{names}");
    assert!(names.contains("runs"), "{names}");
}

#[test]
fn update_changes_limits_live_and_persists_them() {
    let mut node = Node::start().with_busybox();
    node.ok(&["run", "-d", "--name", "limited", "-m", "64m", "busybox", "sleep", "1000"]);
    let limit = |node: &Node| node.ok(&["stats", "--no-stream", "--format", "json", "limited"]);
    assert!(limit(&node).contains(" / 64MiB"));

    node.ok(&["update", "-m", "100m", "--pids-limit", "3", "--cpus", "0.5", "--restart", "on-failure:3", "limited"]);
    assert!(limit(&node).contains(" / 100MiB"));
    let error = node.fails(2, &["exec", "limited", "sh", "-c", "sleep 5 & sleep 5 & sleep 5 & sleep 5 & wait"]);
    assert!(error.contains("fork"), "the PID limit applies: {error}");

    // `--cpu-period` and `--cpu-quota` are accepted only if `--cpus` was not set.
    let error = node.fails(1, &["update", "--cpu-quota", "20000", "limited"]);
    assert!(error.contains("cpu_quota"), "{error}");
    node.ok(&["run", "-d", "--name", "timed", "busybox", "sleep", "1000"]);
    node.ok(&["update", "--cpu-period", "50000", "--cpu-quota", "20000", "--cpuset-mems", "0", "timed"]);

    let state: serde_json::Value = serde_json::from_str(&node.ok(&["inspect", "timed"])).unwrap();
    let config = &state[0]["HostConfig"];
    assert_eq!((&config["CpuPeriod"], &config["CpuQuota"]), (&50_000.into(), &20_000.into()));
    let id = state[0]["Id"].as_str().unwrap();
    let find = format!("find /sys/fs/cgroup -path '*{id}/cpu.cfs_quota_us' -o -path '*{id}/cpu.max'");
    let found = std::process::Command::new("sh").args(["-c", &format!("cat $({find})")]).output().unwrap();
    assert!(found.stdout.starts_with(b"20000"), "{}", String::from_utf8_lossy(&found.stdout));

    node.ok(&["update", "-m", "50m", "limited"]);
    assert!(limit(&node).contains(" / 50MiB"));
    let error = node.fails(1, &["update", "-m", "1m", "limited"]);
    assert!(error.contains("6 MiB"), "{error}");

    node.fails(1, &["update", "limited"]);
    node.kill_daemon();
    node.start_daemon();
    node.ok(&["restart", "-t", "0", "limited"]);
    assert!(limit(&node).contains(" / 50MiB"));

    let state: serde_json::Value = serde_json::from_str(&node.ok(&["inspect", "limited"])).unwrap();
    assert_eq!(state[0]["HostConfig"]["RestartPolicy"]["MaximumRetryCount"], 3);
    // A value of 0 removes a limit, even from a running container.
    node.ok(&["update", "-m", "0", "--pids-limit", "0", "--cpus", "0", "limited"]);
    assert!(!limit(&node).contains(" / 50MiB"));
    node.ok(&["exec", "limited", "sh", "-c", "sleep 0.1 & sleep 0.1 & sleep 0.1 & sleep 0.1 & wait"]);
}

#[test]
fn slow_reader_receives_end_of_exec_output() {
    let node = Node::start().with_busybox();
    node.ok(&["run", "-d", "--name", "box", "--network", "none", "busybox", "sleep", "1000"]);
    let script = "dd if=/dev/zero bs=64k & sleep 2; kill -9 $!; wait; echo the end >&2";
    let mut exec = node.orca_command(&["exec", "box", "sh", "-c", script]);
    let exec = exec.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    // Stall like a pager. The delay is longer than the time for which the shim waits for output from leftover
    // processes.
    std::thread::sleep(Duration::from_secs(14));
    let stderr = String::from_utf8(exec.wait_with_output().unwrap().stderr).unwrap();
    assert!(stderr.ends_with("the end\n"), "{stderr}");
}

#[test]
fn local_exec_uses_direct_pipes_without_data_loss() {
    let node = Node::start().with_busybox();
    node.ok(&["run", "-d", "--name", "box", "--network", "none", "busybox", "sleep", "1000"]);
    let script = "readlink /proc/self/fd/0 >&2; cat; sleep 1000 & exit 3";
    let mut exec = node.orca_command(&["exec", "-i", "box", "sh", "-c", script]);
    let mut exec = exec.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let pipe = BufReader::new(exec.stderr.as_mut().unwrap()).lines().next().unwrap().unwrap();
    let is_exec_pipe = |fd: &str| {
        std::fs::read_link(format!("/proc/{}/fd/{fd}", exec.id())).is_ok_and(|to| to.to_str() == Some(&pipe))
    };
    assert!((3..256).any(|fd| is_exec_pipe(&fd.to_string())), "the client holds the other end of {pipe}");
    assert!(!is_exec_pipe("0"), "the pipe is not the client's stdin");

    let sent: Vec<u8> = (0..5_000_000u32).flat_map(u32::to_be_bytes).collect();
    let mut stdin = exec.stdin.take().unwrap();
    let bytes = sent.clone();
    std::thread::spawn(move || stdin.write_all(&bytes));
    let output = exec.wait_with_output().unwrap();
    assert!(output.stdout == sent, "{} bytes", output.stdout.len());
    assert_eq!(output.status.code(), Some(3));
}

#[test]
fn nonblocking_stdio_pipes_lose_no_data() {
    let node = Node::start().with_busybox();
    node.ok(&["run", "-d", "--name", "box", "busybox", "sleep", "600"]);
    let script = "echo ready; cat; head -c 4000000 /dev/zero";
    for command_args in [&["exec", "-i", "box"][..], &["run", "-i", "--rm", "busybox"]] {
        let (input, mut feed) = std::io::pipe().unwrap();
        let (output_reader, output) = std::io::pipe().unwrap();
        rustix::io::ioctl_fionbio(&input, true).and(rustix::io::ioctl_fionbio(&output, true)).unwrap();
        let mut child =
            node.orca_command(command_args).args(["sh", "-c", script]).stdin(input).stdout(output).spawn().unwrap();
        let mut output_reader = BufReader::new(output_reader);
        let mut text = String::new();

        // By the first line of output, the client has found stdin empty, and it will soon find stdout full. Both cause
        // `EAGAIN`.
        output_reader.read_line(&mut text).unwrap();
        feed.write_all(b"late\n").unwrap();
        drop(feed);
        std::thread::sleep(Duration::from_millis(500));
        output_reader.read_to_string(&mut text).unwrap();
        assert!(child.wait().unwrap().success(), "{command_args:?}");
        assert!(text.starts_with("ready\nlate\n"), "{command_args:?}");
        assert_eq!(text.len(), 4_000_011, "{command_args:?}");
    }
}

#[test]
fn start_attached_repeats_a_finished_job_of_a_project() {
    let node = Node::start().with_busybox();
    let text = "name: app\nservices: { job: { image: busybox, command: [sh, -c, 'echo migrated; exit 3'] } }";
    node.ok(&["up", "-d", "-f", node.file("compose.yml", text).to_str().unwrap()]);

    for _ in 0..3 {
        node.ok(&["wait", "app-job-1"]);
        let output = node.orca(&["start", "-a", "app-job-1"]);
        assert_eq!(output.status.code(), Some(3), "{output:?}");
        assert_eq!(output.stdout, b"migrated\n");
    }
}
