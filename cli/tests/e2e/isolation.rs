//! Tests for namespaces, security options, resource limits and devices, as seen by the container's process and by the
//! kernel.

use std::path::{Path, PathBuf};

use crate::support::{Node, orca_binary};

/// Returns the container's cgroup directory, under `controller` on cgroup v1 or in the unified hierarchy on v2.
fn cgroup_dir(controller: &str, id: &str) -> PathBuf {
    let unified = Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
    let root = Path::new("/sys/fs/cgroup").join(if unified { "" } else { controller });
    let nodes = std::fs::read_dir(&root).unwrap().flatten().map(|entry| entry.path());
    nodes.map(|node| node.join(id)).find(|path| path.exists()).unwrap_or_else(|| panic!("no {id} in {root:?}"))
}

fn is_cgroup_v2() -> bool {
    Path::new("/sys/fs/cgroup/cgroup.controllers").exists()
}

/// Returns the path of a block device on this machine.
fn block_device() -> String {
    let names = std::fs::read_dir("/sys/block").unwrap().flatten().map(|entry| entry.file_name());
    let paths = names.map(|name| format!("/dev/{}", name.to_string_lossy()));
    paths.filter(|path| Path::new(path).exists()).min_by_key(|path| path.contains("loop")).unwrap()
}

#[test]
fn namespace_sharing_flags_are_applied() {
    let node = Node::start().with_busybox();
    let run = |args: &[&str]| node.ok(&[&["run", "--rm"], args].concat());
    let host_value =
        |name: &str| std::fs::read_link(format!("/proc/self/ns/{name}")).unwrap().display().to_string() + "\n";
    for (flag, name) in
        [("--pid=host", "pid"), ("--ipc=host", "ipc"), ("--uts=host", "uts"), ("--cgroupns=host", "cgroup")]
    {
        let link = format!("/proc/self/ns/{name}");
        assert_eq!(run(&[flag, "busybox", "readlink", &link]), host_value(name), "{flag}");
        assert_ne!(
            run(&["--cgroupns=private", "busybox", "readlink", &link]),
            host_value(name),
            "{name} is private by default"
        );
    }
    assert_eq!(run(&["--userns=host", "busybox", "readlink", "/proc/self/ns/user"]), host_value("user"));
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    assert_eq!(run(&["--uts=host", "busybox", "hostname"]), name);

    node.ok(&[
        "run",
        "-d",
        "--name",
        "donor",
        "--ipc",
        "shareable",
        "--shm-size",
        "1m",
        "busybox",
        "sh",
        "-c",
        "echo hello > /dev/shm/greeting; sleep 1000",
    ]);
    node.wait_for("the donor has written to /dev/shm and runs sleep", || {
        node.ok(&["exec", "donor", "cat", "/proc/1/comm"]) == "sleep\n"
    });
    assert_eq!(run(&["--ipc=container:donor", "busybox", "cat", "/dev/shm/greeting"]), "hello\n");
    run(&["--ipc=container:donor", "busybox", "sh", "-c", "echo back > /dev/shm/answer"]);
    assert_eq!(node.ok(&["exec", "donor", "cat", "/dev/shm/answer"]), "back\n", "both containers share one /dev/shm");
    assert_eq!(run(&["--pid=container:donor", "busybox", "cat", "/proc/1/comm"]), "sleep\n");
    node.fails(3, &["run", "--rm", "--pid=container:donor", "busybox", "sh", "-c", "exit 3"]);
    assert_eq!(node.ok(&["exec", "donor", "cat", "/proc/1/comm"]), "sleep\n", "the donor is still running");
    assert!(run(&["--ipc=none", "busybox", "sh", "-c", "grep -c ' /dev/shm ' /proc/mounts || true"]).starts_with('0'));

    node.ok(&["run", "-d", "--name", "private", "busybox", "sleep", "1000"]);
    let error = node.fails(125, &["run", "--rm", "--ipc=container:private", "busybox", "true"]);
    assert!(error.contains("--ipc shareable"), "{error}");
    let error = node.fails(125, &["run", "--rm", "--pid=container:nobody", "busybox", "true"]);
    assert!(error.contains("No such container: nobody"), "{error}");
    node.ok(&["stop", "-t", "0", "donor"]);
    let error = node.fails(125, &["run", "--rm", "--pid=container:donor", "busybox", "true"]);
    assert!(error.contains("donor is not running"), "{error}");
}

#[test]
fn resource_limits_are_written_to_cgroups() {
    let node = Node::start().with_busybox();
    let disk = block_device();
    let numbers = std::fs::read_to_string(format!("/sys/block/{}/dev", disk.trim_start_matches("/dev/"))).unwrap();
    let numbers = numbers.trim();
    let rate = |value: &str| format!("{disk}:{value}");
    let read_bps = rate("1mb");
    let write_bps = rate("2mb");
    let read_iops = rate("30");
    let write_iops = rate("40");
    let mut flags = vec![
        "-m",
        "64m",
        "--memory-reservation=32m",
        "--cpu-period=50000",
        "--cpu-quota=25000",
        "--cpu-shares=512",
        "--cpuset-cpus=0",
        "--cpuset-mems=0",
        "--pids-limit=33",
        "--cgroup-parent=nested/deep",
        "--device-read-bps",
        &read_bps,
        "--device-write-bps",
        &write_bps,
        "--device-read-iops",
        &read_iops,
        "--device-write-iops",
        &write_iops,
    ];
    if !is_cgroup_v2() {
        flags.extend(["--oom-kill-disable", "--memory-swappiness=7"]);
    }

    let output = node.orca(&[&["run", "-d"], &flags[..], &["busybox", "sleep", "1000"]].concat());
    assert!(output.status.success(), "{output:?}");
    let id = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    let id = id.trim();
    let read = |controller: &str, file: &str| {
        let path = cgroup_dir(controller, &format!("nested/deep/{id}")).join(file);
        std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path:?}: {error}")).trim().to_owned()
    };

    if is_cgroup_v2() {
        assert_eq!(read("", "cpu.max"), "25000 50000");
        assert_eq!(read("", "memory.low"), (32 << 20).to_string());
        assert_eq!(read("", "io.max"), format!("{numbers} rbps=1048576 wbps=2097152 riops=30 wiops=40"));
    } else {
        for (controller, file, value) in [
            ("memory", "memory.limit_in_bytes", (64 << 20).to_string()),
            ("memory", "memory.swappiness", "7".to_owned()),
            ("cpu", "cpu.cfs_period_us", "50000".to_owned()),
            ("cpu", "cpu.cfs_quota_us", "25000".to_owned()),
            ("cpu", "cpu.shares", "512".to_owned()),
            ("cpuset", "cpuset.cpus", "0".to_owned()),
            ("cpuset", "cpuset.mems", "0".to_owned()),
            ("pids", "pids.max", "33".to_owned()),
            ("blkio", "blkio.throttle.read_bps_device", format!("{numbers} 1048576")),
            ("blkio", "blkio.throttle.write_bps_device", format!("{numbers} 2097152")),
            ("blkio", "blkio.throttle.read_iops_device", format!("{numbers} 30")),
            ("blkio", "blkio.throttle.write_iops_device", format!("{numbers} 40")),
        ] {
            assert_eq!(read(controller, file), value, "{file}");
        }

        // Newer kernels ignore the soft limit. Orca prints a warning if and only if the limit was ignored.
        let is_reserved = read("memory", "memory.soft_limit_in_bytes") == (32 << 20).to_string();
        assert_ne!(is_reserved, stderr.contains("this kernel has no soft limits"), "{stderr}");
        assert!(read("memory", "memory.oom_control").contains("oom_kill_disable 1"));
    }
    node.ok(&["rm", "-f", id]);
}

#[test]
fn security_options_are_enforced() {
    let node = Node::start().with_busybox();
    let run = |args: &[&str]| node.ok(&[&["run", "--rm"], args].concat());
    let profile = node.file(
        "no-mkdir.json",
        r#"{"defaultAction":"SCMP_ACT_ALLOW","syscalls":[
        {"names":["mkdir","mkdirat"],"action":"SCMP_ACT_ERRNO","errnoRet":1},
        {"names":["rmdir"],"action":"SCMP_ACT_ERRNO","errnoRet":1,"excludes":{"caps":["CAP_SYS_ADMIN"]}}]}"#,
    );
    let option = format!("seccomp={}", profile.display());
    let error = node.fails(1, &["run", "--rm", "--security-opt", &option, "busybox", "sh", "-c", "mkdir /x; mkdir /y"]);
    assert!(error.contains("Operation not permitted"), "{error}");
    let rmdir = "rmdir /root && echo removed || echo kept";
    assert!(run(&["--security-opt", &option, "busybox", "sh", "-c", rmdir]).ends_with("kept\n"));
    assert_eq!(run(&["--security-opt", &option, "--cap-add=SYS_ADMIN", "busybox", "sh", "-c", rmdir]), "removed\n");
    let exec = node.ok(&["run", "-d", "--security-opt", &option, "busybox", "sleep", "1000"]);
    node.fails(1, &["exec", exec.trim(), "mkdir", "/x"]);

    let write = "echo 0 > /proc/sys/kernel/shmmni 2>/dev/null && echo written || echo protected";
    assert_eq!(run(&["busybox", "sh", "-c", write]), "protected\n");
    assert_eq!(run(&["--security-opt", "systempaths=unconfined", "busybox", "sh", "-c", write]), "written\n");
    assert_eq!(run(&["busybox", "sh", "-c", "wc -c < /proc/keys"]), "0\n", "masked");
    assert_ne!(run(&["--privileged", "busybox", "sh", "-c", "wc -c < /proc/keys"]), "0\n");
    assert_eq!(
        run(&["--privileged", "busybox", "sh", "-c", "test -c /dev/kmsg && grep -c Seccomp:.0 /proc/1/status"]),
        "1\n"
    );
    assert_eq!(run(&["--sysctl", "kernel.msgmax=4096", "busybox", "cat", "/proc/sys/kernel/msgmax"]), "4096\n");
    assert_eq!(run(&["--ulimit", "nofile=77:88", "busybox", "sh", "-c", "ulimit -n; ulimit -Hn"]), "77\n88\n");
    assert_eq!(
        run(&["--shm-size", "3m", "busybox", "sh", "-c", "df -k /dev/shm | tail -1 | awk '{print $2}'"]),
        "3072\n"
    );
    assert_eq!(
        run(&["--group-add", "extra", "--group-add", "77", "-u", "1000", "busybox", "id", "-G"]),
        "1000 77 2000\n"
    );
    assert_eq!(run(&["--oom-score-adj", "77", "busybox", "cat", "/proc/self/oom_score_adj"]), "77\n");
    let error = node.fails(1, &["run", "--rm", "--read-only", "busybox", "touch", "/x"]);
    assert!(error.contains("Read-only"), "{error}");
    assert_eq!(
        run(&["--security-opt", "apparmor=unconfined", "--security-opt", "label=disable", "busybox", "echo", "ok"]),
        "ok\n"
    );
}

#[test]
fn only_granted_devices_are_accessible() {
    let node = Node::start().with_busybox();
    let run = |args: &[&str]| node.ok(&[&["run", "--rm"], args].concat());
    let disk = format!("{}:/dev/one:r", block_device());
    let script = "head -c 1 /dev/one > /dev/null && echo readable; echo x > /dev/one || echo read-only";
    assert_eq!(run(&["--device", &disk, "busybox", "sh", "-c", script]), "readable\nread-only\n");

    // Character device 1:11 is `/dev/kmsg`. A container may create the node but not open it.
    let open_it = "mknod /tmp/kmsg c 1 11 && (true < /tmp/kmsg) 2>/dev/null && echo opened || echo denied";
    assert_eq!(run(&["--cap-add=SYSLOG", "busybox", "sh", "-c", open_it]), "denied\n");
    let rule = ["--cap-add=SYSLOG", "--device-cgroup-rule", "c 1:11 r", "busybox", "sh", "-c", open_it];
    assert_eq!(run(&rule), "opened\n");

    let directory = node.files().join("devices");
    std::fs::create_dir_all(&directory).unwrap();
    node.in_host(&["mknod", directory.join("null").to_str().unwrap(), "c", "1", "3"]);
    let device = format!("{}:/dev/group", directory.display());
    assert_eq!(run(&["--device", &device, "busybox", "sh", "-c", "echo x > /dev/group/null && echo ok"]), "ok\n");
}

#[test]
fn unsupported_run_flags_fail_with_specific_errors() {
    let node = Node::start().with_busybox();
    for (flags, expected) in [
        (&["--storage-opt", "size=1g"][..], "has no limit"),
        (&["--gpus", "all"], "no device of kind nvidia.com/gpu"),
        (&["--device", "v.test/c=x"], "v.test/c"),
        (&["--isolation", "hyperv"], "isolation"),
        (&["--io-maxbandwidth", "2"], "Windows"),
        (&["--runtime", "kata"], "--add-runtime"),
        (&["--pid", "container"], "container:NAME"),
        (&["--userns", "auto"], "host"),
        (&["--security-opt", "seccomp=/nonexistent.json"], "/nonexistent.json"),
        (&["--security-opt", "proc-opts=x"], "expected apparmor"),
        (&["--sysctl", "vm.swappiness=1"], "whole host"),
        (&["--network", "host", "--sysctl", "net.core.somaxconn=1"], "the host's"),
        (&["--uts", "host", "--hostname", "x"], "hostname"),
        (&["--cpuset-cpus", "4000"], "available on this node: 0"),
        (&["--cpus", "1", "--cpu-quota", "5000"], "cpu_quota"),
        (&["--cgroup-parent", "../x"], "cgroup_parent"),
        (&["--device", "/etc/passwd"], "not a device"),
        (&["--device-read-bps", "/dev/null:1"], "not a block device"),
        (&["--device-cgroup-rule", "x"], "device cgroup rule"),
        (&["--oom-score-adj", "-1001"], "oom_score_adj"),
    ] {
        let error = node.fails(125, &[&["run", "--rm"], flags, &["busybox", "true"]].concat());
        assert!(error.contains(expected), "{flags:?}: {error}");
    }
    assert_eq!(node.ok(&["ps", "-aq"]), "");
}

#[test]
fn container_and_its_execs_share_a_private_time_namespace() {
    let node = Node::start().with_busybox();
    node.ok(&["run", "-d", "--name", "clock", "--stop-timeout", "0", "busybox", "sleep", "1000"]);

    let namespace = node.ok(&["exec", "clock", "readlink", "/proc/1/ns/time"]);
    assert_ne!(namespace.trim(), std::fs::read_link("/proc/self/ns/time").unwrap().to_str().unwrap());
    assert_eq!(node.ok(&["exec", "clock", "readlink", "/proc/self/ns/time"]), namespace);
}

#[test]
fn compose_services_share_namespaces() {
    let node = Node::start().with_busybox();
    let file = node.file("compose.yaml", "name: share\nservices:\n  donor:\n    image: busybox\n    ipc: shareable\n    command: sh -c 'echo hi > /dev/shm/x; exec sleep 1000'\n    stop_grace_period: 0s\n  guest:\n    image: busybox\n    pid: service:donor\n    ipc: service:donor\n    oom_score_adj: 5\n    command: sh -c 'until grep -qx sleep /proc/1/comm; do sleep 0.1; done; cat /dev/shm/x /proc/1/comm; sleep 1000'\n");
    let file = file.to_str().unwrap();
    node.ok(&["compose", "-f", file, "up", "-d"]);
    node.wait_for("the guest sees the donor's IPC and PID namespaces", || {
        node.ok(&["logs", "share-guest-1"]) == "hi\nsleep\n"
    });
    node.ok(&["compose", "-f", file, "down"]);
}

#[test]
fn container_sees_its_cgroup_limits_read_only() {
    let node = Node::start().with_busybox();
    let run = |script: &str| node.orca(&["run", "--rm", "-m", "64m", "--cpus", "0.5", "busybox", "sh", "-c", script]);
    let (memory, cpus, expected) = match is_cgroup_v2() {
        true => ("memory.max", "cpu.max", "67108864\n50000 100000\n"),
        false => ("memory/memory.limit_in_bytes", "cpu/cpu.cfs_quota_us", "67108864\n50000\n"),
    };
    let read = run(&format!("cd /sys/fs/cgroup && cat {memory} {cpus}"));
    assert_eq!(String::from_utf8_lossy(&read.stdout), expected);

    for script in [format!("echo 1 > {memory}"), "mkdir pids/x || mkdir x".into(), "touch x".into()] {
        let output = run(&format!("cd /sys/fs/cgroup && {script}"));
        assert!(!output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    }
    node.ok(&["run", "--rm", "-v", "/sys/fs/cgroup:/sys/fs/cgroup:ro", "busybox", "true"]);
}

#[test]
fn default_seccomp_profile_denies_namespaces_in_clone() {
    let node = Node::start().with_busybox();
    let source = node.file(
        "clone.c",
        "#include <errno.h>\n#include <linux/sched.h>\n#include <sys/syscall.h>\n#include <unistd.h>\n\
         int main(void) { return syscall(SYS_clone, CLONE_NEWUSER, 0, 0, 0, 0) < 0 ? errno : 0; }\n",
    );

    let program = source.with_extension("");
    let compiled = std::process::Command::new("gcc").args(["-static", "-o"]).args([&program, &source]).status();
    assert!(compiled.unwrap().success());
    let mount = format!("{}:/clone", program.display());
    const EPERM: i32 = 1;
    node.fails(EPERM, &["run", "--rm", "-v", &mount, "busybox", "/clone"]);

    // This capability changes the profile. Neither container may get the other's cached filter.
    node.ok(&["run", "--rm", "--cap-add=SYS_ADMIN", "-v", &mount, "busybox", "/clone"]);
    node.ok(&["run", "-d", "--name", "cached", "-v", &mount, "busybox", "sleep", "1000"]);
    assert_eq!(node.ok(&["exec", "cached", "sh", "-c", "/clone; echo $?"]), format!("{EPERM}\n"));
}

#[test]
fn daemon_raises_its_file_limit_but_not_that_of_containers() {
    use std::os::unix::fs::PermissionsExt;

    let mut node = Node::prepare(&[]);
    let dir = tempfile::tempdir().unwrap();
    let wrapper = dir.path().join("orca");
    let script = format!("#!/bin/sh\nulimit -n 1000; ulimit -Sn 500; exec '{}' \"$@\"\n", orca_binary());
    std::fs::write(&wrapper, script).unwrap();
    std::fs::set_permissions(&wrapper, std::fs::Permissions::from_mode(0o755)).unwrap();
    node.start_daemon_from(wrapper.to_str().unwrap());
    let node = node.with_busybox();
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", node.daemon_pid())).unwrap();
    let soft = limits.lines().find_map(|line| line.strip_prefix("Max open files")?.split_whitespace().next());
    assert_eq!(soft, Some("1000"));
    assert_eq!(node.ok(&["run", "--rm", "busybox", "sh", "-c", "ulimit -n; ulimit -Hn"]), "500\n1000\n");
}
