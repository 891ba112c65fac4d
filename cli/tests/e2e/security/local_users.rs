//! Users of the host cannot read the daemon's state or run programs from images.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::Node;

/// The first id of the remapped range: the host's view of root in a container (moby CVE-2021-21284).
const REMAPPED_ROOT: u32 = 1_910_000_000;
const NOBODY: u32 = 65_534;

/// Reads `path` as an unprivileged user, and returns the error message if that fails.
fn read_as(uid: u32, gid: u32, path: &Path) -> Result<(), String> {
    let output = Command::new("head").arg("-c1").arg(path).env("LC_ALL", "C").uid(uid).gid(gid).output().unwrap();
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

fn assert_private(paths: &[PathBuf]) {
    for path in paths {
        assert!(path.is_file(), "{path:?}");
        for (uid, gid) in [(NOBODY, NOBODY), (NOBODY, 0), (REMAPPED_ROOT, REMAPPED_ROOT)] {
            let error = read_as(uid, gid, path).expect_err(&format!("{uid}:{gid} can read {path:?}"));
            assert!(error.contains("Permission denied"), "{path:?}: {error}");
        }
    }
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Covers moby CVE-2021-41091 and CVE-2021-21284, and containerd CVE-2021-41103 and CVE-2024-25621.
#[test]
fn daemon_state_is_private_and_loose_permissions_are_fixed_at_startup() {
    let mut node = Node::prepare(&[]);
    set_mode(node.dir(), 0o755);
    let public = node.file("etc/passwd", "alice:x:1000:1000::/:\n");
    node.file("etc/group", "alice:x:1000:\n");
    for name in ["etc/subuid", "etc/subgid"] {
        node.file(name, &format!("alice:{REMAPPED_ROOT}:65536\n"));
    }
    node.add_args(&["--userns-remap", "alice", "--user-databases", public.parent().unwrap().to_str().unwrap()]);
    node.start_daemon();
    let mut node = node.with_busybox();
    read_as(NOBODY, NOBODY, &public).expect("only the daemon's own modes keep the user out");

    let run_as_user = |node: &Node, userns: &[&str]| {
        let container =
            ["--init", "-u", "1000", "-v", "data:/var/data", "busybox", "cat", "/var/data/seed", "/etc/hosts"];
        assert!(node.ok(&[&["run"], userns, &container].concat()).starts_with("from-the-image\n"));
    };
    run_as_user(&node, &[]);
    let container = node.ok(&["ps", "-aq", "--no-trunc"]);
    node.ok(&["save", "-o", "image.tar", "busybox"]);
    node.ok(&["export", "-o", "container.tar", container.trim()]);
    let data = node.data_dir();
    let run = node.run_dir();
    let snapshot = fs::read_dir(data.join("image/snapshots")).unwrap().next().unwrap().unwrap().path();
    let private = [
        data.join("agent.db"),
        data.join("volumes/data/_data/seed"),
        data.join("containers").join(container.trim()).join("config.json"),
        snapshot.join("fs/bin/busybox"),
        run.join("netd.log"),
        node.files().join("image.tar"),
        node.files().join("container.tar"),
    ];
    assert_private(&private);

    node.kill_daemon();
    let widened = ["", "image", "volumes", "containers", "agent.db"].map(|name| data.join(name));
    for path in widened.iter().chain([&run, &run.join("netd.log"), &run.join("shim"), &run.join("secrets")]) {
        set_mode(path, 0o777);
    }
    chown(&data, Some(NOBODY), None).unwrap();
    read_as(NOBODY, NOBODY, &private[0]).expect("the state is open before the restart");
    node.start_daemon();
    assert_private(&private);
    let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o7777;
    assert_eq!(widened.map(|path| mode(&path)), [0o700, 0o700, 0o700, 0o710, 0o700]);
    assert_eq!([mode(&run), mode(&run.join("shim")), mode(&run.join("secrets"))], [0o755, 0o700, 0o700]);
    run_as_user(&node, &["--rm"]);
    run_as_user(&node, &["--rm", "--userns=host"]);
}
