//! Calls the runtime as container engines do. These tests need root.
#![allow(clippy::unwrap_used)]

use std::fs::{self, File};
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use cgroup::Cgroup;
use rustix::fs::SealFlags;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use testkit::{Wait, stdout_of};

const WAIT: Wait = Wait::every_millis(5);
const SLEEP: &str = "exec sleep 1000";

/// A busybox bundle for the container `c`, and the working directory of all commands.
struct Bundle(tempfile::TempDir);

impl Bundle {
    fn new(script: &str) -> Self {
        let bundle = Self(tempfile::Builder::new().prefix("orca-runtime-test").tempdir().unwrap());
        let archive = testkit::busybox(bundle.0.path());
        fs::create_dir(bundle.path("rootfs")).unwrap();
        stdout_of(
            Command::new("tar").arg("--no-overwrite-dir").arg("-xf").arg(archive).current_dir(bundle.path("rootfs")),
        );

        bundle.ok("spec");
        bundle.edit(|config| {
            config["process"]["args"] = json!(["sh", "-c", script]);
            config["process"]["terminal"] = json!(false);
            config["linux"]["cgroupsPath"] = json!(bundle.cgroup().path());
        });
        bundle
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn cgroup(&self) -> Cgroup {
        Cgroup::new(Path::new(self.0.path().file_name().unwrap()))
    }

    fn edit(&self, change: impl FnOnce(&mut Value)) {
        let mut config: Value = serde_json::from_str(&self.read("config.json")).unwrap();
        change(&mut config);
        fs::write(self.path("config.json"), config.to_string()).unwrap();
    }

    fn remove_dev_mounts(&self) {
        let is_kept = |mount: &Value| !mount["destination"].as_str().unwrap().starts_with("/dev");
        self.edit(|config| config["mounts"].as_array_mut().unwrap().retain(is_kept));
        let _ = fs::remove_dir_all(self.path("rootfs/dev"));
        fs::create_dir(self.path("rootfs/dev")).unwrap();
    }

    fn add_mount(&self, mount: Value) {
        self.edit(|config| config["mounts"].as_array_mut().unwrap().push(mount));
    }

    fn add_hook(&self, kind: &str, script: &str) {
        let script = format!("cd {}; {script}", self.0.path().display());
        self.edit(|config| config["hooks"][kind] = json!([{"path": "/bin/sh", "args": ["sh", "-c", script]}]));
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_orca-runtime"));
        command.args(["--root", "state"]).args(line.split(' ')).current_dir(self.0.path()).stdin(Stdio::null());
        command
    }

    /// Writes to the file `output`, because the container would keep a pipe open.
    fn spawn(&self, line: &str) -> Child {
        let output = File::create(self.path("output")).unwrap();
        self.command(line).stderr(output.try_clone().unwrap()).stdout(output).spawn().unwrap()
    }

    fn launch(&self, line: &str) {
        assert!(self.spawn(line).wait().unwrap().success(), "{line}: {}", self.read("output"));
    }

    fn ok(&self, line: &str) -> String {
        stdout_of(&mut self.command(line))
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(line)).unwrap()
    }

    fn status(&self) -> Value {
        self.json("state c")["status"].take()
    }

    #[track_caller]
    fn fails(&self, line: &str, code: i32, phrase: &str) {
        let output = self.command(line).output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{message}");
        assert!(message.contains(phrase), "{message}");
    }

    #[track_caller]
    fn assert_deleted(&self) {
        assert!(!self.path("state/c").exists());
        assert!(!self.cgroup().directory("pids").unwrap().exists());
    }
}

impl Drop for Bundle {
    fn drop(&mut self) {
        let _ = self.command("delete --force c").status();
    }
}

#[test]
fn container_passes_through_each_status() {
    let bundle = Bundle::new(SLEEP);
    bundle.add_hook("poststart", "cat >started");
    bundle.add_hook("poststop", "cat >stopped");

    bundle.launch("create --pid-file pid c");
    let pid: i32 = bundle.read("pid").parse().unwrap();
    assert_eq!(bundle.status(), "created");
    assert_eq!(bundle.json("list --format json")[0]["pid"], pid);
    bundle.fails("create c", 1, "already exists");
    bundle.fails("create d", 1, "has processes");

    // Later commands must not depend on this file.
    fs::remove_file(bundle.path("config.json")).unwrap();
    bundle.ok("start c");
    assert_eq!(bundle.status(), "running");
    assert!(bundle.read("started").contains("\"running\""));
    assert_eq!(bundle.json("ps --format json c"), json!([pid]));
    bundle.fails("start c", 1, "cannot start a running container");
    bundle.fails("delete c", 1, "cannot delete a running container");

    bundle.ok("pause c");
    assert_eq!(bundle.status(), "paused");
    bundle.fails("exec c true", 255, "paused");
    bundle.ok("resume c");
    bundle.ok("exec c true");

    bundle.ok("pause c");
    bundle.ok("kill c 9");
    WAIT.until("the container stops", || bundle.status() == "stopped");
    bundle.fails("kill c", 1, "container not running");
    bundle.ok("kill --all c 9");

    bundle.ok("delete c");
    bundle.assert_deleted();
    assert!(bundle.read("stopped").contains("\"stopped\""));
    bundle.fails("state c", 1, "container does not exist");
    bundle.ok("delete --force c");
}

#[test]
fn failed_create_logs_the_cause_and_leaves_nothing() {
    let bundle = Bundle::new(SLEEP);
    bundle.fails("create --pid-file missing/pid c", 1, "missing/pid");
    bundle.assert_deleted();
    bundle.fails("create --preserve-fds 100 c", 1, "preserve file descriptor");

    for (program, phrase) in [
        ("nope", "executable file not found in"),
        ("/nope", "no such file or directory"),
        ("/etc/passwd", "permission denied"),
    ] {
        bundle.edit(|config| config["process"]["args"] = json!([program]));
        bundle.fails("--log log --log-format json create c", 1, phrase);
        bundle.assert_deleted();

        let entry: Value = serde_json::from_str(bundle.read("log").lines().last().unwrap()).unwrap();
        assert_eq!(entry["level"], "error");
        assert!(entry["msg"].as_str().unwrap().contains(phrase));
    }
}

#[test]
fn killed_create_can_be_deleted() {
    let bundle = Bundle::new(SLEEP);
    bundle.add_hook("createRuntime", "touch waiting; while [ -e waiting ]; do sleep 0.05; done");
    let mut create = bundle.spawn("create c");
    WAIT.until("the hook runs", || bundle.path("waiting").exists());
    assert_eq!(bundle.status(), "creating");

    create.kill().unwrap();
    create.wait().unwrap();
    WAIT.until("the container stops", || bundle.status() == "stopped");
    bundle.ok("delete c");
    bundle.assert_deleted();
}

#[test]
fn run_forwards_signals_and_the_exit_code() {
    let bundle = Bundle::new("trap 'exit 42' TERM; echo ready; while :; do sleep 0.05; done");
    let mut run = bundle.spawn("run c");
    WAIT.until("the trap is set", || bundle.read("output") == "ready\n");

    kill_process(Pid::from_child(&run), Signal::TERM).unwrap();
    assert_eq!(run.wait().unwrap().code(), Some(42));
    bundle.assert_deleted();
}

#[test]
fn terminal_is_relayed_or_sent_to_the_console_socket() {
    let bundle = Bundle::new("read count; seq $count; tty");
    bundle.edit(|config| config["process"]["terminal"] = json!(true));

    fs::write(bundle.path("input"), "20000\n").unwrap();
    let output = bundle.command("run c").stdin(File::open(bundle.path("input")).unwrap()).output().unwrap();
    assert!(
        output.stdout.ends_with(b"19999\r\n20000\r\n/dev/pts/0\r\n"),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );

    bundle.fails("create c", 1, "--console-socket");
    let listener = UnixListener::bind(bundle.path("console")).unwrap();
    // `ok` returns only if the container keeps none of the caller's streams.
    bundle.ok("create --console-socket console c");
    let mut received = sys::descriptors::receive(listener.accept().unwrap().0, &mut [0; 64], 1).unwrap();
    let mut master = File::from(received.descriptors.remove(0));

    bundle.ok("start c");
    master.write_all(b"1\n").unwrap();
    assert!(BufReader::new(master).lines().any(|line| line.unwrap() == "/dev/pts/0"));
}

#[test]
fn exec_applies_its_options_and_keeps_the_confinement() {
    let bundle = Bundle::new(SLEEP);
    let rule = json!({"names": ["sync"], "action": "SCMP_ACT_KILL_PROCESS"});
    bundle.edit(|config| config["linux"]["seccomp"] = json!({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule]}));
    bundle.launch("run --detach c");

    let mut exec = bundle.command("exec -u 1:2 -e TERM=x --cwd /tmp c sh -c");
    assert_eq!(stdout_of(exec.arg("echo $(id -u) $(id -g) $TERM $PWD")), "1 2 x /tmp\n");
    bundle.fails("exec c sync", 128 + libc::SIGSYS, "");
    bundle.fails("exec --detach c nope", 255, "executable file not found");

    let status = bundle.ok("exec --cap CAP_CHOWN c cat /proc/self/status");
    assert!(status.contains("CapEff:\t0000000020000421"), "{status}");
    assert!(status.contains("CapInh:\t0000000000000000"), "{status}");
    assert!(status.contains("SigBlk:\t0000000000000000"), "{status}");

    let process = json!({"user": {}, "cwd": "/", "args": ["/bin/grep", "CapBnd", "/proc/self/status"]});
    fs::write(bundle.path("process.json"), process.to_string()).unwrap();
    assert_eq!(bundle.ok("exec --process process.json c"), "CapBnd:\t0000000020000420\n");
}

#[test]
fn update_changes_only_the_given_limits() {
    let bundle = Bundle::new(SLEEP);
    bundle.launch("run --detach c");
    bundle.ok("update --memory 64m --pids-limit 20 c");

    // dockerd sends 0 for what it does not change.
    fs::write(bundle.path("limits"), r#"{"memory": {"limit": 0}, "pids": {"limit": 30}}"#).unwrap();
    bundle.ok("update --resources limits c");

    let event = bundle.json("events --stats c");
    assert_eq!(event["data"]["memory"]["usage"]["limit"], 64 << 20);
    assert_eq!(event["data"]["pids"]["limit"], 30);
}

/// CVE-2019-5736.
#[test]
fn executable_in_the_container_is_read_only_and_not_a_copy() {
    let bundle = Bundle::new(SLEEP);
    bundle.launch("create --pid-file pid c");
    let executable = File::open(format!("/proc/{}/exe", bundle.read("pid"))).unwrap();
    bundle.ok("delete c");

    let error = File::options().write(true).open(format!("/proc/self/fd/{}", executable.as_raw_fd())).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ReadOnlyFilesystem);
}

#[test]
fn executable_is_a_sealed_copy_if_an_overlay_is_impossible() {
    let bundle = Bundle::new(SLEEP);
    // The kernel rejects layers that contain each other.
    stdout_of(Command::new("cp").arg(env!("CARGO_BIN_EXE_orca-runtime")).arg(bundle.path("copy")));
    let script = "./copy --root state create --pid-file pid c >output 2>&1";
    stdout_of(Command::new("sh").args(["-c", script]).current_dir(bundle.0.path()));

    let executable = File::open(format!("/proc/{}/exe", bundle.read("pid"))).unwrap();
    let seals = rustix::fs::fcntl_get_seals(executable).unwrap();
    assert!(seals.contains(SealFlags::WRITE | SealFlags::GROW | SealFlags::SHRINK | SealFlags::SEAL));
}

#[test]
fn engines_can_probe_the_runtime() {
    let bundle = Bundle(tempfile::tempdir().unwrap());
    assert!(bundle.ok("--version").starts_with("orca-runtime version "));
    assert!(bundle.json("features")["mountOptions"].as_array().unwrap().contains(&json!("rro")));
    assert_eq!(bundle.ok("list"), "ID   PID   STATUS   BUNDLE   CREATED   OWNER\n");
    bundle.fails("checkpoint --help", 1, "not supported");
}

#[test]
fn exec_stays_out_of_a_user_namespace_that_the_container_created() {
    let bundle = Bundle::new("exec busybox unshare -U sh -c 'echo ready; exec sleep 1000'");
    bundle.launch("run --detach c");
    WAIT.until("the namespace exists", || bundle.read("output") == "ready\n");

    assert_eq!(bundle.ok("exec c cat /proc/self/uid_map"), fs::read_to_string("/proc/self/uid_map").unwrap());
}

#[test]
fn empty_file_in_the_image_gives_no_control_over_a_device_of_the_host() {
    let bundle = Bundle::new("echo >/dev/zero || exit 2; chmod 666 /dev/zero");
    bundle.remove_dev_mounts();
    fs::write(bundle.path("rootfs/dev/zero"), "").unwrap();
    bundle.fails("run c", 1, "chmod: /dev/zero: Read-only file system");
}

/// CVE-2026-88264.
#[test]
fn console_symlink_creates_no_file_on_the_host() {
    let bundle = Bundle::new("true");
    bundle.remove_dev_mounts();
    bundle.add_mount(json!({"destination": "/dev/pts", "type": "devpts"}));
    bundle.edit(|config| config["process"]["terminal"] = json!(true));
    symlink(bundle.path("canary"), bundle.path("rootfs/dev/console")).unwrap();

    bundle.fails("run c", 1, "cannot mount /dev/console");
    assert!(!bundle.path("canary").exists());
}

/// CVE-2025-31133, CVE-2026-88265.
#[test]
fn null_symlink_becomes_neither_a_mask_nor_a_stream() {
    let bundle = Bundle::new("cat - /masked && echo end");
    bundle.remove_dev_mounts();
    bundle.edit(|config| config["linux"]["maskedPaths"] = json!(["/masked"]));
    fs::write(bundle.path("rootfs/masked"), "secret").unwrap();
    symlink("../etc/passwd", bundle.path("rootfs/dev/null")).unwrap();

    assert_eq!(bundle.ok("run --detach c"), "end\n");
}

/// CVE-2019-19921. The hook acts as another container with the same root directory.
#[test]
fn renamed_proc_does_not_evade_the_masks() {
    let bundle = Bundle::new("true");
    bundle.add_hook("createRuntime", "mv rootfs/proc rootfs/moved && mkdir -p rootfs/proc/sys");
    bundle.fails("run c", 1, "has moved the mount point");
}

#[test]
fn unknown_capability_is_a_warning_and_exec_gets_its_affinity() {
    let bundle = Bundle::new(SLEEP);
    let cpu = nix::sched::sched_getcpu().unwrap().to_string();
    bundle.edit(|config| {
        config["process"]["capabilities"]["bounding"].as_array_mut().unwrap().push(json!("CAP_FLY"));
        config["process"]["execCPUAffinity"] = json!({"final": cpu});
    });
    bundle.launch("run --detach c");
    assert!(bundle.read("output").contains("CAP_FLY"));

    let status = bundle.ok("exec c cat /proc/self/status");
    assert!(status.contains(&format!("Cpus_allowed_list:\t{cpu}\n")), "{status}");
}

/// CVE-2026-115521.
#[test]
fn forged_proc_cannot_keep_the_root_writable() {
    let bundle = Bundle::new("touch /file");
    bundle.edit(|config| {
        config["root"]["readonly"] = json!(true);
        config["mounts"].as_array_mut().unwrap().retain(|mount| mount["type"] != "proc");
    });
    fs::create_dir_all(bundle.path("rootfs/proc/self/fd")).unwrap();
    for fd in 0..100 {
        symlink("/dev/shm", bundle.path(&format!("rootfs/proc/self/fd/{fd}"))).unwrap();
    }
    bundle.fails("run c", 1, "/file: Read-only file system");

    bundle.add_mount(json!({"destination": "/proc/1", "type": "tmpfs"}));
    bundle.fails("run c", 1, "inside /proc");
}

/// CVE-2026-84042.
#[test]
fn hook_from_the_image_is_confined() {
    let bundle = Bundle::new("cat /dev/status");
    let hook = json!({"path": "/bin/sh", "args": ["sh", "-c", "cat /proc/self/status >/dev/status"]});
    bundle.edit(|config| config["hooks"]["startContainer"] = json!([hook]));

    let status = bundle.ok("run c");
    assert!(status.contains("CapPrm:\t0000000020000420"), "{status}");
}

/// GHSA-g54h-m393-cpwq. No driver has this number, so an allowed access would fail with another error.
#[test]
fn devices_are_denied_without_a_deny_rule() {
    let bundle = Bundle::new("cat /dev/probe");
    bundle.edit(|config| {
        config["linux"]["resources"]["devices"] = json!([]);
        config["linux"]["devices"] = json!([{"path": "/dev/probe", "type": "c", "major": 1, "minor": 200}]);
    });
    bundle.fails("run c", 1, "/dev/probe': Operation not permitted");
}

#[test]
fn foreground_process_gets_pipes_and_loses_no_output() {
    let script = "for n in 0 1 2; do test -p /proc/self/fd/$n || exit 1; done; cat >/dev/stdout; echo end >/dev/stderr";
    let bundle = Bundle::new(script);
    bundle.edit(|config| config["process"]["user"] = json!({"uid": 33, "gid": 33}));
    let input = "line\n".repeat(100_000);
    fs::write(bundle.path("input"), &input).unwrap();

    let check = |command: &mut Command| {
        command.stdin(File::open(bundle.path("input")).unwrap());
        command.stdout(File::create(bundle.path("copy")).unwrap());
        command.stderr(File::create(bundle.path("errors")).unwrap());
        assert!(command.status().unwrap().success(), "{}", bundle.read("errors"));
        assert_eq!(bundle.read("copy").len(), input.len());
        assert_eq!(bundle.read("errors"), "end\n");
    };
    check(&mut bundle.command("run c"));
    bundle.launch("create c");
    check(bundle.command("exec c sh -c").arg(script));

    let mut endless = bundle.command("exec c cat /dev/zero").stdout(Stdio::piped()).spawn().unwrap();
    drop(endless.stdout.take());
    assert_eq!(endless.wait().unwrap().code(), Some(128 + libc::SIGPIPE));
}

#[test]
fn kill_stops_a_created_container_and_processes_that_outlive_the_main_one() {
    let bundle = Bundle::new("sleep 1000 & exit");
    bundle.launch("create c");
    bundle.ok("kill c");
    WAIT.until("the container stops", || bundle.status() == "stopped");
    bundle.ok("delete c");

    bundle.edit(|config| config["linux"]["namespaces"].as_array_mut().unwrap().retain(|it| it["type"] != "pid"));
    bundle.launch("run --detach c");
    WAIT.until("the main process exits", || bundle.status() == "stopped");
    bundle.ok("kill c KILL");
    WAIT.until("the other process exits", || bundle.cgroup().processes().is_empty());
}

#[test]
fn only_hooks_outside_the_container_inherit_the_environment() {
    let bundle = Bundle::new("true");
    for kind in ["prestart", "createRuntime", "createContainer", "poststart", "poststop"] {
        bundle.add_hook(kind, "echo ${INHERITED:-no} >>seen");
    }
    stdout_of(bundle.command("run c").env("INHERITED", "yes"));
    assert_eq!(bundle.read("seen"), "yes\nyes\nno\nyes\nyes\n");
}

#[test]
fn only_a_tmpfs_can_be_remounted() {
    let bundle = Bundle::new("grep ' /m ' /proc/mounts");
    bundle.add_mount(json!({"destination": "/m", "type": "tmpfs", "options": ["size=1m,mode=700"]}));
    bundle.add_mount(json!({"destination": "/m", "type": "tmpfs", "options": ["remount", "ro", "size=2m"]}));
    let line = bundle.ok("run c");
    assert!([" ro,", "size=2048k", "mode=700"].into_iter().all(|part| line.contains(part)), "{line}");

    bundle.add_mount(json!({"destination": "/bin", "type": "tmpfs", "options": ["remount"]}));
    bundle.fails("run c", 1, "only a tmpfs");
}

#[test]
fn command_is_checked_for_its_user_and_found_under_an_old_seccomp_profile() {
    let bundle = Bundle::new("true");
    fs::write(bundle.path("rootfs/private"), "#!/bin/sh\n").unwrap();
    rustix::fs::chmod(bundle.path("rootfs/private"), rustix::fs::Mode::RWXU).unwrap();
    bundle.edit(|config| {
        config["process"]["user"] = json!({"uid": 33, "gid": 33});
        config["process"]["args"] = json!(["/private"]);
    });
    assert!(!bundle.spawn("create c").wait().unwrap().success());
    assert!(bundle.read("output").contains("permission denied"));

    let rule = json!({"names": ["statx", "faccessat2"], "action": "SCMP_ACT_ERRNO"});
    bundle.edit(|config| {
        config["process"]["args"] = json!(["true"]);
        config["process"]["noNewPrivileges"] = json!(false);
        config["linux"]["seccomp"] = json!({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule]});
    });
    bundle.ok("run c");
}
