//! Tests with directory trees deep enough to overflow the stack of a recursive traversal.

use std::path::Path;

use rustix::fs::{Mode, OFlags, mkdirat, open, openat};

use crate::support::Node;

const DEPTH: usize = 30_000;

/// Creates `DEPTH` nested directories in `dir`, as a container can by calling `mkdir("d"); chdir("d")` in a loop.
fn nest(dir: &Path) {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let mut current = open(dir, flags, Mode::empty()).unwrap();
    for _ in 0..DEPTH {
        mkdirat(&current, "d", Mode::RWXU).unwrap();
        current = openat(&current, "d", flags, Mode::empty()).unwrap();
    }
}

#[test]
fn deeply_nested_directories_do_not_crash_the_daemon() {
    let mut node = Node::prepare(&[]);
    node.mount_disk_with("tmpfs", "size=512m,nr_inodes=0");
    node.start_daemon();
    let node = node.with_busybox();
    let id = node.ok(&["run", "-d", "--name", "deep", "-v", "data:/data", "busybox", "sleep", "1000"]);
    let pid = node.ok(&["inspect", "-f", "{{.State.Pid}}", "deep"]);
    for dir in ["tmp", "data"] {
        nest(&Path::new("/proc").join(pid.trim()).join("root").join(dir));
    }

    node.ok(&["ps", "--size"]);
    for args in [&["diff", "deep"][..], &["commit", "deep"]] {
        assert!(node.fails(1, args).contains("deeper than"), "{args:?}");
    }

    node.ok(&["volume", "snapshot", "create", "data"]);
    node.ok(&["rm", "-f", "deep"]);
    node.ok(&["volume", "rm", "data"]);
    assert!(!node.data_dir().join("containers").join(id.trim()).exists());
    assert_eq!(std::fs::read_dir(node.data_dir().join("volumes")).unwrap().count(), 0);
}
