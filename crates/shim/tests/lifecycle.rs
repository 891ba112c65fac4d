//! The container lifecycle from start to exit record: exit codes, failures, signals, limits and cleanup.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use model::shim::*;
use rustix::fs::{CWD, FileType, Mode, mknodat};
use serde_json::json;

use crate::support::{Sandbox, WAIT};

#[test]
fn exit_keeps_logs_and_exit_code_and_cleans_up() {
    let mut sandbox = Sandbox::new(&["sh", "-c", "echo out; echo err >&2; echo -n tail; exit 37"]);
    let record = sandbox.run();
    assert_eq!((record.exit_code, record.signal, record.oom_killed, record.run_generation), (37, None, false, 1));
    assert!(record.started_at > 0);
    assert!(record.finished_at >= record.started_at);

    let log = sandbox.log();
    assert!(log.contains(&("stdout".into(), "out\n".into())));
    assert!(log.contains(&("stderr".into(), "err\n".into())));
    assert!(log.contains(&("stdout".into(), "tail".into())));
    assert_eq!(sandbox.container_cgroups(), Vec::<std::path::PathBuf>::new());

    for name in ["state", SOCKET_FILE, ERROR_FILE, SHIM_LOG_FILE, ".exit.json.tmp"] {
        assert!(
            !sandbox.path().join(name).exists(),
            "{name} was not removed: {:?}",
            fs::read_to_string(sandbox.path().join(name))
        );
    }

    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
    assert!(!mounts.contains(&sandbox.id), "the snapshot is mounted in the host's namespace");
}

#[test]
fn created_container_waits_for_start_request() {
    let mut sandbox = Sandbox::new(&["echo", "hello"]);
    sandbox.spec.start_immediately = false;
    let Report::Created { pid } = sandbox.launch() else { panic!() };
    let mut client = sandbox.connect();
    let Reply::State(state) = client.request(&Request::State) else { panic!() };
    assert_eq!((state.status, state.pid, state.started_at), (Status::Created, pid, None));
    assert!(matches!(
        client.request(&Request::Exec(crate::support::exec(&["true"]))),
        Reply::Error(Failure { class: ErrorClass::WrongState, .. })
    ));

    let mut waiter = sandbox.connect();
    waiter.send(&Request::Wait);
    assert!(matches!(client.request(&Request::Start), Reply::Started { .. }));
    assert!(matches!(waiter.reply(), Reply::Exit(ExitRecord { exit_code: 0, .. })));
    assert_eq!(sandbox.wait(), 0);
    assert_eq!(sandbox.output(), "hello\n");
}

#[test]
fn volatile_overlay_layer_keeps_its_files_across_restarts() {
    let mut sandbox = Sandbox::new(&["sh", "-c", "grep -c volatile /proc/mounts; cat /kept; echo first > /kept"]);
    sandbox.spec.snapshot.as_mut().unwrap().volatile = true;
    sandbox.run();
    sandbox.spec.run_generation = 2;
    assert_eq!(sandbox.run().run_generation, 2);
    let output: Vec<String> = sandbox.log().into_iter().filter(|(from, _)| from == "stdout").map(|(_, l)| l).collect();
    assert_eq!(output, ["1\n", "1\n", "first\n"]);
}

#[test]
fn created_container_can_be_killed() {
    let mut sandbox = Sandbox::new(&["echo", "never"]);
    sandbox.spec.start_immediately = false;
    sandbox.launch();
    assert_eq!(sandbox.connect().request(&Request::Kill { signal: 9, all: false }), Reply::Ok);
    sandbox.wait();
    let record = sandbox.exit_record();
    assert_eq!((record.exit_code, record.started_at), (137, 0));
    assert_eq!(sandbox.output(), "");
}

#[track_caller]
fn assert_launch_fails(mut sandbox: Sandbox, class: ErrorClass, code: i32, text: &str) {
    let Report::Failed(failure) = sandbox.launch() else { panic!("expected container creation to fail") };
    assert_eq!(failure.class, class, "{failure:?}");
    assert!(failure.message.contains(text), "{failure:?}");
    assert_eq!(sandbox.wait(), code);
    let left: Failure = serde_json::from_slice(&fs::read(sandbox.path().join(ERROR_FILE)).unwrap()).unwrap();
    assert_eq!(left, failure);
    assert_eq!(sandbox.container_cgroups(), Vec::<std::path::PathBuf>::new());
    for name in ["state", SOCKET_FILE, EXIT_FILE] {
        assert!(!sandbox.path().join(name).exists(), "{name} was not removed");
    }
}

#[test]
fn exec_failures_use_docker_exit_codes() {
    assert_launch_fails(Sandbox::new(&["nothing-here"]), ErrorClass::CommandNotFound, 127, "nothing-here");
    assert_launch_fails(Sandbox::new(&["/bin/none"]), ErrorClass::CommandNotFound, 127, "/bin/none");
    assert_launch_fails(Sandbox::new(&["plain"]), ErrorClass::CommandNotFound, 127, "not found in $PATH");
    assert_launch_fails(Sandbox::new(&["/bin/plain"]), ErrorClass::CommandNotExecutable, 126, "permission denied");
    assert_launch_fails(Sandbox::new(&["/bin"]), ErrorClass::CommandNotExecutable, 126, "is a directory");
    // As with runc, a file that only execve(2) rejects is a container that starts and fails.
    let mut sandbox = Sandbox::new(&["garbage"]);
    assert_eq!(sandbox.run().exit_code, 1);
}

#[test]
fn missing_working_directory_error_names_the_path() {
    let mut sandbox = Sandbox::new(&["true"]);
    sandbox.config["process"]["cwd"] = json!("/not/there");
    assert_launch_fails(sandbox, ErrorClass::BadWorkingDirectory, 126, "/not/there");
}

#[test]
fn invalid_bundles_are_rejected() {
    let mut sandbox = Sandbox::new(&["true"]);
    sandbox.spec.cgroup = "/".into();
    sandbox.config["linux"]["cgroupsPath"] = json!("");
    assert_invalid_bundle(sandbox, "cgroup");

    let mut sandbox = Sandbox::new(&["true"]);
    sandbox.config["mounts"][0] = json!({"destination": "/sys/fs/cgroup", "type": "cgroup", "source": "cgroup"});
    assert_invalid_bundle(sandbox, "/sys/fs/cgroup");
    let mut sandbox = Sandbox::new(&["true"]);
    sandbox.config["process"]["oomScoreAdj"] = json!(-900);
    assert_invalid_bundle(sandbox, "CAP_SYS_RESOURCE");

    let mut sandbox = Sandbox::new(&["true"]);
    sandbox.spec.version = 99;
    assert_invalid_bundle(sandbox, "99");
}

#[track_caller]
fn assert_invalid_bundle(mut sandbox: Sandbox, text: &str) {
    let Report::Failed(failure) = sandbox.launch() else { panic!("expected container creation to fail") };
    assert_eq!(failure.class, ErrorClass::InvalidBundle);
    assert!(failure.message.contains(text), "{failure:?}");
    assert_eq!(sandbox.wait(), 125);
    assert!(!sandbox.path().join(SOCKET_FILE).exists());
}

#[test]
fn home_is_set_from_passwd_and_working_directory_is_created() {
    let mut sandbox = Sandbox::new(&["sh", "-c", "id -u; id -g; id -G; pwd; echo $HOME; umask"]);
    sandbox.config["process"]["user"] = json!({"uid": 33, "gid": 34, "additionalGids": [34, 44]});
    sandbox.spec.create_cwd = true;
    sandbox.config["process"]["cwd"] = json!("/srv/new");
    sandbox.config["process"]["noNewPrivileges"] = json!(false);
    assert_eq!(sandbox.run().exit_code, 0);
    assert_eq!(sandbox.output(), "33\n34\n34 44\n/srv/new\n/tmp\n0022\n");
}

#[test]
fn killed_container_exits_with_128_plus_signal() {
    let mut sandbox = Sandbox::new(&["sleep", "100"]);
    sandbox.start();
    let mut client = sandbox.connect();
    assert!(matches!(client.request(&Request::Kill { signal: 99, all: false }), Reply::Error(_)));
    assert_eq!(client.request(&Request::Kill { signal: 9, all: false }), Reply::Ok);
    sandbox.wait();
    let record = sandbox.exit_record();
    assert_eq!((record.exit_code, record.signal, record.oom_killed), (137, Some(9), false));
}

#[test]
fn process_in_a_nested_cgroup_is_killed_at_exit() {
    let mut sandbox = Sandbox::new(&["sleep", "1000"]);
    sandbox.start();
    let cgroup = sandbox.container_cgroups().into_iter().find(|dir| dir.join("pids.max").exists()).unwrap();
    let nested = cgroup.join("outer/inner");
    fs::create_dir_all(&nested).unwrap();

    // This process is outside the container's PID namespace, so the kernel does not kill it together with init.
    let mut process = std::process::Command::new("sleep").arg("100").spawn().unwrap();
    fs::write(nested.join("cgroup.procs"), process.id().to_string()).unwrap();
    assert_eq!(sandbox.connect().request(&Request::Kill { signal: 9, all: false }), Reply::Ok);
    assert!(!process.wait().unwrap().success());

    sandbox.wait();
    assert!(!cgroup.exists());
}

#[test]
fn oom_kill_is_recorded() {
    let mut sandbox = Sandbox::new(&["dd", "if=/dev/zero", "of=/dev/null", "bs=200M", "count=1"]);
    sandbox.config["linux"]["resources"]["memory"] = json!({"limit": 16 << 20});
    let record = sandbox.run();
    assert_eq!((record.exit_code, record.oom_killed), (137, true));
}

#[test]
fn resource_limits_apply_and_privileges_are_dropped() {
    let mut sandbox = Sandbox::new(&["sleep", "100"]);
    sandbox.config["linux"]["resources"]["memory"] = json!({"limit": 64 << 20});
    sandbox.config["linux"]["resources"]["pids"] = json!({"limit": 50});
    sandbox.config["linux"]["resources"]["cpu"] = json!({"quota": 50000, "period": 100_000});
    sandbox.config["process"]["noNewPrivileges"] = json!(true);

    let pid = sandbox.start();
    let memory_limit = sandbox.cgroup_value("memory.max").or_else(|| sandbox.cgroup_value("memory.limit_in_bytes"));
    assert_eq!(memory_limit, Some(64 << 20));
    assert_eq!(sandbox.cgroup_value("pids.max"), Some(50));
    assert_eq!(sandbox.cgroup_value("pids.current"), Some(1));

    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim().to_owned();
    assert_eq!(field("NoNewPrivs:"), "1");
    assert_eq!(field("CapEff:"), "00000000a80425fb");
    assert_eq!((field("CapInh:"), field("CapAmb:")), ("0000000000000000".into(), "0000000000000000".into()));
    assert_eq!((field("SigBlk:"), field("SigIgn:")), ("0000000000000000".into(), "0000000000000000".into()));

    for dir in sandbox.container_cgroups() {
        if dir.join("cpu.cfs_quota_us").exists() {
            assert_eq!(fs::read_to_string(dir.join("cpu.cfs_quota_us")).unwrap().trim(), "50000");
        }
    }

    sandbox.connect().request(&Request::Kill { signal: 9, all: true });
    sandbox.wait();
}

#[test]
fn sigpipe_terminates_writer_silently() {
    // If SIGPIPE were still ignored, which is Rust's default, `yes` would print an error instead.
    let mut sandbox = Sandbox::new(&["sh", "-c", "yes | head -n 1"]);
    assert_eq!(sandbox.run().exit_code, 0);
    assert_eq!(sandbox.log(), vec![("stdout".to_owned(), "y\n".to_owned())]);
}

#[test]
fn shim_is_single_threaded_and_outlives_its_parent() {
    let mut sandbox = Sandbox::new(&["sh", "-c", "cat; echo survived; exit 5"]);
    sandbox.spec.stdin = StdinMode::Open;
    sandbox.write();
    // Simulates a daemon that starts the shim and is then killed.
    let mut daemon = std::process::Command::new("/bin/sh")
        .args(["-c", "\"$0\" shim --bundle \"$1\" > \"$1/report\"; sleep 100"])
        .arg(env!("CARGO_BIN_EXE_orca-shim"))
        .arg(sandbox.path())
        .process_group_zero()
        .spawn()
        .unwrap();

    let report = sandbox.path().join("report");
    WAIT.until("the shim writes its report", || fs::read_to_string(&report).is_ok_and(|text| text.ends_with('\n')));
    let shim = fs::read_dir("/proc")
        .unwrap()
        .flatten()
        .find(|entry| {
            let line = fs::read(entry.path().join("cmdline")).unwrap_or_default();
            let text = String::from_utf8_lossy(&line).into_owned();
            text.contains(&sandbox.id) && text.contains("orca-shim") && !text.starts_with("/bin/sh")
        })
        .unwrap()
        .path();

    let status = fs::read_to_string(shim.join("status")).unwrap();
    assert!(status.lines().any(|line| line == "Threads:\t1"), "{status}");
    // SAFETY: kill(2) takes plain integers. It targets the process group of this test's child.
    unsafe { libc::kill(-i32::try_from(daemon.id()).unwrap(), libc::SIGKILL) };
    daemon.wait().unwrap();

    assert_eq!(sandbox.connect().request(&Request::CloseStdin), Reply::Ok);
    WAIT.until("the exit record is written", || sandbox.path().join(EXIT_FILE).exists());
    assert_eq!(sandbox.exit_record().exit_code, 5);
    assert_eq!(sandbox.output(), "survived\n");
    WAIT.until("the shim exits", || !sandbox.path().join(SOCKET_FILE).exists());
}

/// Returns the current boot time plus `after`. Leases use the boot-time clock.
fn boottime(after: Duration) -> Duration {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    Duration::new(now.tv_sec.cast_unsigned(), u32::try_from(now.tv_nsec).unwrap()) + after
}

fn create_fifo(path: &Path) {
    mknodat(CWD, path, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();
}

/// Renews the lease whenever the shim reads the FIFO `file`, until the container has written to `log`. Returns the end
/// of the last lease. The shim blocks on the FIFO, so no renewal is late, however slow the machine is.
fn renew_until_output(file: &Path, log: &Path) -> Duration {
    loop {
        let mut fifo = fs::File::options().write(true).open(file).unwrap();
        let until = boottime(Duration::from_secs(1));
        fifo.write_all(lease_text(until).as_bytes()).unwrap();

        // The shim's read ends when `fifo` is closed. Its next read gets a new file.
        fs::remove_file(file).unwrap();
        if fs::metadata(log).is_ok_and(|log| log.len() > 0) {
            fs::write(file, lease_text(until)).unwrap();
            return until;
        }
        create_fifo(file);
    }
}

#[test]
fn container_is_killed_when_node_lease_expires() {
    let mut sandbox = Sandbox::new(&["sh", "-c", "echo began; exec sleep 100"]);
    let file = sandbox.path().join("lease");
    let grace = Duration::from_millis(300);
    sandbox.spec.lease = Some(Lease { file: file.clone(), grace });
    create_fifo(&file);
    let renewals = std::thread::spawn({
        let file = file.clone();
        let log = sandbox.spec.log.path.clone();
        move || renew_until_output(&file, &log)
    });

    // A timely renewal keeps the container running. With no agent in this test, only the shim can kill it.
    sandbox.start();
    assert_eq!(sandbox.wait(), 0);
    let end = boottime(Duration::ZERO);

    WAIT.until("the shim has read a renewal", || renewals.is_finished());
    let until = renewals.join().unwrap();
    assert_eq!((sandbox.exit_record().exit_code, sandbox.output().as_str()), (137, "began\n"));
    assert!(end >= until + grace, "the container was killed {:?} too early", until + grace - end);

    // Without a lease, the container does not start. It is created with one, or the shim could kill it first.
    fs::write(&file, lease_text(boottime(Duration::from_secs(3600)))).unwrap();
    sandbox.spec.start_immediately = false;
    sandbox.launch();
    fs::remove_file(&file).unwrap();
    let reply = sandbox.connect().request(&Request::Start);
    assert!(matches!(&reply, Reply::Error(failure) if failure.message.contains("no lease")), "{reply:?}");

    sandbox.wait();
    assert_eq!(sandbox.output(), "began\n");
}

#[test]
fn lease_is_enforced_while_an_exec_blocks_the_shim() {
    let mut sandbox = Sandbox::new(&["sleep", "1000"]);
    let file = sandbox.path().join("lease");
    fs::write(&file, lease_text(boottime(Duration::from_secs(3600)))).unwrap();
    sandbox.spec.lease = Some(Lease { file: file.clone(), grace: Duration::ZERO });
    let pid = sandbox.start();

    // The first exec reads the configuration.
    let config = sandbox.path().join("config.json");
    fs::remove_file(&config).unwrap();
    create_fifo(&config);
    let mut client = sandbox.connect();
    client.send(&Request::Exec(crate::support::exec(&["true"])));
    let writer = fs::File::create(&config).unwrap();

    fs::remove_file(&file).unwrap();
    let status = format!("/proc/{pid}/status");
    WAIT.until("the container is killed", || fs::read_to_string(&status).unwrap().contains("zombie"));

    drop(writer);
    sandbox.wait();
    assert_eq!(sandbox.exit_record().exit_code, 137);
}

#[test]
fn cleanup_removes_container_of_killed_shim() {
    let mut sandbox = Sandbox::new(&["sh", "-c", "sleep 1000 & sleep 1000"]);
    let pid = sandbox.start();
    let cleanup = |sandbox: &Sandbox| {
        std::process::Command::new(env!("CARGO_BIN_EXE_orca-shim"))
            .args(["shim", "--cleanup", "--bundle"])
            .arg(sandbox.path())
            .output()
            .unwrap()
    };

    let refused = cleanup(&sandbox);
    assert!(!refused.status.success());
    assert!(String::from_utf8_lossy(&refused.stderr).contains("running shim"));
    sandbox.kill_shim();
    let done = cleanup(&sandbox);
    assert!(done.status.success(), "{done:?}");

    let record = sandbox.exit_record();
    assert_eq!((record.exit_code, record.reason.as_deref()), (137, Some("shim died")));
    assert_eq!(sandbox.container_cgroups(), Vec::<std::path::PathBuf>::new());
    let stat = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    assert!(!stat.contains("sleep"));
    assert!(cleanup(&sandbox).status.success());
}

#[test]
fn nested_cgroups_are_removed_with_the_container() {
    let mut sandbox = Sandbox::new(&["sleep", "100"]);
    sandbox.start();
    let nested: Vec<_> = sandbox.container_cgroups().into_iter().map(|dir| dir.join("nested/deep")).collect();
    for dir in &nested {
        fs::create_dir_all(dir).unwrap();
    }
    assert!(!nested.is_empty());
    sandbox.connect().request(&Request::Kill { signal: 9, all: true });
    sandbox.wait();
    assert_eq!(sandbox.container_cgroups(), Vec::<std::path::PathBuf>::new());
}

#[test]
fn mounts_many_layers_with_special_characters_in_paths() {
    let mut sandbox = Sandbox::new(&["sh", "-c", "cat /layer-*/name | wc -l"]);
    let mut snapshot = sandbox.spec.snapshot.take().unwrap();
    for number in 0..120 {
        let layer = sandbox.path().join(format!("a:layer,with\\odd-{}-{number}", "x".repeat(60)));
        fs::create_dir_all(layer.join(format!("layer-{number}"))).unwrap();
        fs::write(layer.join(format!("layer-{number}/name")), "x\n").unwrap();
        snapshot.lower.insert(0, layer);
    }
    sandbox.spec.snapshot = Some(snapshot);
    assert_eq!(sandbox.run().exit_code, 0);
    assert_eq!(sandbox.output().trim(), "120");
}

trait ProcessGroup {
    fn process_group_zero(&mut self) -> &mut Self;
}

impl ProcessGroup for std::process::Command {
    fn process_group_zero(&mut self) -> &mut Self {
        std::os::unix::process::CommandExt::process_group(self, 0)
    }
}
