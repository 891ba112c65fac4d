//! Containers of a rootless daemon that has no cgroups.

use std::os::unix::fs::MetadataExt;

use rustix::process::{Pid, Signal, kill_process};

use super::{GID, UID, shell, start, words};
use crate::leak_check::processes;
use crate::support::Node;

#[test]
fn options_for_root_work_or_name_a_remedy() {
    let node = start().with_busybox();
    for (flags, script) in [
        ("--network host", "test -d /sys/class/net/lo; test -z \"$(find /sys/fs/cgroup -name tasks)\""),
        ("--network none --pid host --ipc host", "test $$ != 1; test -d /proc/$$"),
        ("--network none --privileged --init", "mount -t tmpfs none /tmp"),
        ("--network none --device /dev/zero:/dev/other", "head -c 1 /dev/other"),
        ("--network none --oom-score-adj=-1000 --ulimit nofile=1048576 --ulimit memlock=-1", "true"),
        ("--network none -v /var/run/docker.sock:/api", "test -S /api"),
    ] {
        shell(&node, &format!("run --rm {flags} busybox"), script);
    }

    for (flags, remedy) in [("-u 70000", "/etc/subuid"), ("-v /etc/orca-missing:/data", "a path that you own")] {
        let error = node.fails(125, &words(&format!("run --rm --network none {flags} busybox true")));
        assert!(error.contains(remedy), "{error}");
    }
}

#[test]
fn orphans_in_a_shared_pid_namespace_end_with_their_container() {
    let mut node = start().with_busybox();
    node.ok(&words("run -d --name owner --network none -v data:/data busybox sleep 1000"));
    let orphan = format!("sleep 47{}", std::process::id());
    let run = |node: &Node, mode: &str| {
        let script = format!("n=47{}; (sleep $n &); exec sleep 1000", std::process::id());
        let id = shell(node, &format!("run -d --network none --pid {mode} busybox"), &script);
        node.wait_for("the orphan", || node.ok(&["top", &id]).contains(&orphan));
        assert_eq!(processes(&orphan).len(), 1);
        id
    };

    let id = run(&node, "container:owner");
    node.ok(&["stop", &id]);
    assert!(processes(&orphan).is_empty());

    let id = run(&node, "host");
    node.kill_daemon();
    let shims = processes(&format!("--bundle {}/containers/{id}", node.data_dir().display()));
    kill_process(Pid::from_raw(shims.into_iter().next().unwrap().0).unwrap(), Signal::KILL).unwrap();
    node.start_daemon();
    node.wait_for("the cleanup", || processes(&orphan).is_empty());

    assert_eq!(node.ok(&words("stats --no-stream --format {{.PIDs}} owner")).trim(), "1");
    assert!(node.fails(1, &["pause", "owner"]).contains("owner has no cgroup"));
    assert!(node.fails(1, &words("volume export data")).contains("stop its containers first"));
}

#[test]
fn keep_id_gives_bind_mounts_to_the_user_and_the_image_to_root() {
    let node = start().with_busybox();
    let file = node.file("note", "text");
    let mounts = format!("-v {}:/mine -v data:/data", node.files().display());
    node.ok(&words(&format!("run -d --name dev --userns keep-id {mounts} busybox sleep 1000")));
    assert_eq!(node.ok(&words("inspect -f {{.HostConfig.UsernsMode}} dev")).trim(), "keep-id");

    let seen = shell(&node, "exec dev", "touch /mine/new /data/new; id -un; stat -c %u / /bin/sh /mine/note");
    assert_eq!(seen, format!("tester\n0\n0\n{UID}"));
    let created = std::fs::metadata(node.files().join("new")).unwrap();
    assert_eq!((created.uid(), created.gid()), (UID, GID));

    shell(&node, "exec -u 0 dev", "touch /by-root");
    node.ok(&["cp", file.to_str().unwrap(), "dev:/copied"]);
    node.ok(&words("commit dev saved"));
    let script = "stat -c %u /by-root /copied; ! grep tester /etc/passwd";
    assert_eq!(shell(&node, "run --rm --network none saved", script), format!("0\n{UID}"));

    let line = format!("run --rm --network host --userns keep-id:uid=700000,gid=7 {mounts} busybox");
    assert_eq!(shell(&node, &line, "id -u; stat -c %u:%g /mine/note"), "700000\n700000:7");
}
