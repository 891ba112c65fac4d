//! Nothing in an image or a volume can redirect the runtime's mounts or writes.

use std::fs;

use serde_json::json;

use super::crafted::{Entry, load};
use super::runtime_paths::assert_rejected;
use crate::support::Node;

const RUNTIMES: [&str; 2] = ["--runtime=orca", "--runtime=runc"];

/// Covers CVE-2026-41579, CVE-2025-54867 and CVE-2023-28642.
#[test]
fn init_layer_hides_hostile_system_paths_in_image() {
    let node = Node::start_with(&["--add-runtime", "runc=/usr/sbin/runc"]).with_busybox();
    let file = node.file("canary/ptmx", "mine");
    let canary = file.parent().unwrap();
    let inside = Entry::directory(canary.to_str().unwrap().trim_start_matches('/'));
    let links = ["dev", "proc", "sys", "etc"].map(|name| Entry::symlink(name, canary));
    load(&node, "links:1", &json!({}), &[&[inside][..], &links[..]].concat());
    let files = [Entry::fifo("etc/hosts"), Entry::symlink("etc/hostname", &file), Entry::directory("etc/resolv.conf")];
    load(&node, "types:1", &json!({}), &[&files[..], &[Entry::file("dev", ""), Entry::fifo("proc")][..]].concat());
    let script =
        "cat /etc/hostname; test -c /dev/ptmx -a -f /etc/hosts -a -f /etc/resolv.conf -a -d /proc/1 -a -d /sys/fs";
    for runtime in RUNTIMES {
        for image in ["links:1", "types:1"] {
            assert_eq!(node.ok(&["run", "--rm", runtime, "-h", "box", image, "sh", "-c", script]), "box\n");
        }
    }
    assert_eq!((fs::read_dir(canary).unwrap().count(), fs::read_to_string(&file).unwrap().as_str()), (1, "mine"));

    // The init layer has the same files as Docker's, keeps the attributes of the image's directories, and never appears
    // in a build, diff or commit.
    node.file("context/Dockerfile", "FROM busybox\nRUN test ! -e /.dockerenv && chown 5:6 /etc && chmod 775 /etc\n");
    node.ok(&["build", "-t", "built:1", "context"]);
    let script = "test -f /.dockerenv && readlink /etc/mtab && stat -c '%a %u:%g' /etc";
    assert_eq!(node.ok(&["run", "--name", "box", "built:1", "sh", "-c", script]), "/proc/mounts\n775 5:6\n");
    assert_eq!(node.ok(&["diff", "box"]), "");
    node.ok(&["commit", "box", "committed:1"]);
    let mount = "type=image,source=committed:1,target=/image";
    let listed = node.ok(&["run", "--rm", "--mount", mount, "busybox", "ls", "-A", "/image", "/image/etc"]);
    assert_eq!(listed, "/image:\nbin\netc\nroot\ntmp\nvar\n\n/image/etc:\ngroup\npasswd\n");
}

/// Covers CVE-2019-16884, CVE-2019-19921, CVE-2023-27561, CVE-2025-31133, CVE-2025-52565 and CVE-2025-62161.
#[test]
fn mount_targets_are_resolved_and_validated() {
    let node = Node::start_with(&["--add-runtime", "runc=/usr/sbin/runc"]);
    let targets = ["/", "/proc", "/proc/sys/kernel", "/dev", "/dev/null", "/dev/pts", "/sys/firmware"];
    let mut entries: Vec<_> =
        targets.iter().enumerate().map(|(index, target)| Entry::symlink(&format!("to{index}"), target)).collect();
    entries.extend([Entry::symlink("loop", "loop"), Entry::symlink("up", "../../../missing/dir")]);
    entries.extend([Entry::directory("data"), Entry::symlink("data/link", "/proc"), Entry::symlink("sbin", "/proc")]);
    load(&node, "links:1", &json!({}), &entries);
    let source = node.file("source/file", "from the host\n");
    let source = source.parent().unwrap().display().to_string();
    for runtime in RUNTIMES {
        let reject = |mounts: &[&str], expected: &str| {
            assert_rejected(
                &node,
                125,
                &[&["run", "--rm", runtime][..], mounts, &["links:1", "true"]].concat(),
                expected,
            );
        };
        for (index, target) in targets.iter().enumerate() {
            reject(&["-v", &format!("{source}:/to{index}")], &format!("redirects it to {target:?}"));
        }
        reject(&["--init"], "redirects it to \"/proc/docker-init\"");
        reject(&["--tmpfs", "/loop"], "Too many levels of symbolic links");
        // The symlink is in the volume, which is filled from the image.
        reject(&["-v", "/data", "--tmpfs", "/data/link"], "redirects it to \"/proc\"");

        // Symlinks to ordinary places are followed inside the container, and lxcfs may replace files in /proc.
        let up = format!("{source}:/up");
        let meminfo = format!("{source}/file:/proc/meminfo");
        let read = ["links:1", "cat", "/missing/dir/file", "/proc/meminfo"];
        let text = node.ok(&[&["run", "--rm", runtime, "-v", &up, "-v", &meminfo][..], &read].concat());
        assert_eq!(text, "from the host\nfrom the host\n");
        let nested = format!("{source}/file:/data/a/file:ro");
        let mounts = ["-v", "/data", "--tmpfs", "/data/a", "-v", &nested, "-w", "/data/a", "--read-only"];
        let text = node.ok(&[&["run", "--rm", runtime][..], &mounts, &["links:1", "cat", "file"]].concat());
        assert_eq!(text, "from the host\n");
    }

    let fakes = [Entry::symlink("dev/null", "/proc/sys/kernel/core_pattern"), Entry::symlink("sys/firmware", "/tmp")];
    for (index, (volume, runtime, expected)) in [
        ("/proc", RUNTIMES[0], "only procfs can be mounted on /proc"),
        ("/proc/self/attr", RUNTIMES[0], "it is inside /proc"),
        ("/dev/null", RUNTIMES[0], "only the null device"),
        ("/dev/pts", RUNTIMES[1], "its source is not on devpts"),
    ]
    .into_iter()
    .enumerate()
    {
        let image = format!("volume:{index}");
        load(&node, &image, &json!({"Volumes": {volume: {}}}), &fakes);
        assert_rejected(&node, 125, &["run", "--rm", runtime, &image, "true"], expected);
    }

    // These volumes are ignored, so the files of the image stay hidden.
    for (image, volume, runtime) in [("volume:4", "/dev", RUNTIMES[1]), ("volume:5", "/sys", RUNTIMES[0])] {
        load(&node, image, &json!({"Volumes": {volume: {}}}), &fakes);
        let is_real = "test -c /dev/null && test -d /sys/kernel && test ! -L /sys/firmware";
        node.ok(&["run", "--rm", runtime, image, "sh", "-c", is_real]);
    }

    // The user may ask for these volumes, but their contents are still validated.
    assert_rejected(
        &node,
        125,
        &["run", "--rm", RUNTIMES[1], "-v", "/dev", "volume:4", "true"],
        "its source has no null device",
    );
    assert_rejected(&node, 125, &["run", "--rm", "-v", "/sys", "volume:5", "true"], "it is a masked or read-only path");
    // The embedded runtime masks paths before it mounts the volume on /dev.
    let masks = "grep ' /proc/keys ' /proc/self/mountinfo | cut -d' ' -f4";
    assert_eq!(node.ok(&["run", "--rm", "-v", "/dev", "volume:4", "sh", "-c", masks]), "/null\n");

    // The mounts are validated again on restart, after the container has planted a symlink in its own writable layer.
    let mount = format!("{source}:/a/sys");
    let script = "umount /a/sys && rm -r /a && ln -s /proc /a";
    let privileges = ["--cap-add=SYS_ADMIN", "--security-opt=apparmor=unconfined"];
    node.ok(&[&["run", "--name", "again", "-v", &mount][..], &privileges, &["links:1", "sh", "-c", script]].concat());
    let error = String::from_utf8_lossy(&node.orca(&["start", "again"]).stderr).into_owned();
    assert!(error.contains("redirects it to \"/proc/sys\""), "{error}");
}

#[test]
fn daemon_refuses_to_read_oversized_hostname_file() {
    let node = Node::start().with_busybox();
    node.ok(&["run", "-d", "--name", "box", "busybox", "sleep", "1000"]);
    let join = ["run", "--rm", "--network", "container:box", "busybox", "true"];
    node.ok(&join);
    node.ok(&["exec", "box", "truncate", "-s", "20000000", "/etc/hostname"]);
    assert_rejected(&node, 125, &join, "the container has made it larger than");
}

#[test]
fn host_console_cannot_be_opened() {
    let node = Node::start_with(&["--add-runtime", "runc=/usr/sbin/runc"]).with_busybox();
    let script = "mknod /dev/host c 5 1 || exit; (exec 3>/dev/host) 2>&1; (exec 3</dev/host) 2>&1; true";
    for runtime in RUNTIMES {
        let output = node.ok(&["run", "--rm", runtime, "busybox", "sh", "-c", script]);
        assert_eq!(output.matches("Operation not permitted").count(), 2, "{runtime}: {output}");
    }
    let output = node.ok(&["run", "--rm", "-t", "busybox", "sh", "-c", "test -t 1 && echo terminal"]);
    assert_eq!(output.trim(), "terminal");
}
