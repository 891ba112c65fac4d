//! A container's working directory, command and standard streams cannot be used to reach the host.

use std::os::unix::fs::MetadataExt;

use serde_json::json;

use super::crafted::{Entry, load};
use crate::support::{Node, orca_binary};

const CLOSED: &str = "No such file or directory";
const OUTSIDE: &str = "outside the container's root file system";

/// Asserts that `orca ARGS` exits with `code` and prints `expected` on stderr.
#[track_caller]
pub fn assert_rejected(node: &Node, code: i32, args: &[&str], expected: &str) {
    let error = node.fails(code, args);
    assert!(error.contains(expected), "{args:?}: {error}");
}

/// Covers CVE-2024-21626.
#[test]
fn working_directory_and_command_cannot_reach_the_host() {
    let node = Node::start_with(&["--add-runtime", "runc=/usr/sbin/runc"]);
    // A static binary that exists only on the host.
    let up = format!("../../../../../../../../../../../..{}", orca_binary());
    let fds = 3..=12;
    let mut entries = vec![Entry::symlink("link", "/proc/self/fd/3"), Entry::directory("private")];
    entries.extend(fds.clone().map(|fd| Entry::symlink(&format!("host{fd}"), format!("/proc/self/fd/{fd}/{up}"))));
    entries.extend(fds.clone().map(|fd| Entry::file(&format!("script{fd}"), format!("#!/host{fd} --version\n"))));
    load(&node, "links:1", &json!({}), &entries);
    node.ok(&["run", "-d", "--name", "box", "links:1", "sleep", "1000"]);

    // Only the runtime's pipes and its socket are open, and they are not directories.
    let not_a_directory = |args: &[&str]| {
        let output = node.orca(args);
        let error = String::from_utf8_lossy(&output.stderr).to_lowercase();
        assert!(!output.status.success(), "{args:?}");
        assert!(error.contains("no such file or directory") || error.contains("not a directory"), "{args:?}: {error}");
    };
    for fd in fds {
        let own = format!("/proc/self/fd/{fd}");
        let init = format!("/proc/1/fd/{fd}");
        not_a_directory(&["run", "--rm", "-w", &own, "links:1", "true"]);
        not_a_directory(&["exec", "-w", &own, "box", "true"]);
        not_a_directory(&["run", "--rm", "links:1", &format!("{init}/{up}"), "--version"]);
        not_a_directory(&["exec", "box", &format!("/host{fd}"), "--version"]);
        not_a_directory(&["exec", "box", &format!("/script{fd}")]);
    }
    for cwd in ["/link", "/dev/fd/3", "/proc/thread-self/fd/3"] {
        assert_rejected(&node, 127, &["run", "--rm", "-w", cwd, "links:1", "true"], CLOSED);
        assert_rejected(&node, 125, &["run", "--rm", "--runtime=runc", "-w", cwd, "links:1", "true"], OUTSIDE);
    }
    node.file("context/Dockerfile", "FROM links:1\nWORKDIR /link\nRUN true\n");
    let build = node.orca(&["build", "context"]);
    let output = String::from_utf8_lossy(&[build.stdout, build.stderr].concat()).into_owned();
    assert!(!build.status.success(), "{output}");
    assert!(output.contains("cannot enter working directory"), "{output}");

    // In the host's PID namespace, the `/proc` links of other processes can be followed. The runtime catches this only
    // by checking the resulting working directory.
    let test_root = format!("/proc/{}/root", std::process::id());
    assert_rejected(&node, 125, &["run", "--rm", "--pid=host", "-w", &test_root, "links:1", "true"], OUTSIDE);
    node.ok(&["run", "-d", "--name", "shared", "--pid=host", "links:1", "sleep", "1000"]);
    assert_rejected(&node, 126, &["exec", "-w", &test_root, "shared", "true"], OUTSIDE);

    // These cases work in Docker, so they must keep working.
    assert_eq!(node.ok(&["run", "--rm", "-w", "/proc/self/cwd", "links:1", "pwd", "-P"]), "/\n");
    assert_eq!(node.ok(&["run", "--rm", "--runtime=runc", "-w", "/new/dir", "links:1", "pwd"]), "/new/dir\n");
    node.ok(&["exec", "box", "chmod", "700", "/private"]);
    assert_eq!(node.ok(&["exec", "-u", "user", "-w", "/private", "box", "pwd"]), "/private\n");
}

#[test]
fn runtime_files_and_privileges_stay_out_of_the_container() {
    let node = Node::start();
    let entries = [Entry::fifo("etc/nsswitch.conf")];
    load(&node, "odd:1", &json!({"Env": ["HOME="]}), &entries);

    // Looking up HOME through NSS would block on the FIFO, or load the image's libraries (as in CVE-2019-14271).
    assert_eq!(node.ok(&["run", "--rm", "odd:1", "sh", "-c", "echo $HOME"]), "/root\n");

    // CVE-2019-5736: the container can run the shims' executable, but can change neither its content nor its mode.
    let change = "exec 3</proc/1/exe; stat -fLc %t /proc/1/exe; chmod u+x /proc/self/fd/3 2>&1; \
                  ! true 2>/dev/null >>/proc/self/fd/3";
    let exe = node.ok(&["run", "--rm", "odd:1", "/proc/self/exe", "init", "sh", "-c", change]);
    assert!(exe.starts_with(&format!("{:x}\n", libc::OVERLAYFS_SUPER_MAGIC)), "{exe}");
    assert!(exe.contains("Read-only file system"), "{exe}");

    let init = node.ok(&["run", "--rm", "--init", "odd:1", "sh", "-c", "chmod u+w /proc/1/exe 2>&1; true"]);
    assert!(init.contains("Read-only file system"), "{init}");

    // Standard input must not be the host's /dev/null, because root in the container could then change its mode.
    node.ok(&["run", "-d", "--name", "box", "odd:1", "sleep", "1000"]);
    let host = std::fs::metadata("/dev/null").unwrap();
    for stdin in ["/proc/self/fd/0", "/proc/1/fd/0"] {
        let found = node.ok(&["exec", "box", "stat", "-L", "-c", "%t:%T %d:%i", stdin]);
        assert!(found.starts_with("1:3 "), "{found}");
        assert!(found != format!("1:3 {}:{}\n", host.dev(), host.ino()), "{found}");
    }
    node.ok(&["exec", "-t", "box", "true"]);
    for fd in 3..=8 {
        let host_terminals = format!("/proc/self/fd/{fd}/../../../../../../../../../../../../dev/pts/ptmx");
        node.ok(&["exec", "box", "ln", "-sfn", &host_terminals, "/dev/ptmx"]);
        assert_rejected(&node, 126, &["exec", "-t", "box", "true"], "could not create pseudo terminal");
    }
    node.ok(&["exec", "box", "sh", "-c", "rm /dev/null && mkfifo /dev/null"]);
    assert_eq!(node.ok(&["exec", "box", "wc", "-c"]), "0\n");

    // CVE-2022-24769, CVE-2022-27650, CVE-2022-29162: no inheritable capabilities.
    let empty = "CapInh:\t0000000000000000\nCapAmb:\t0000000000000000\n";
    let status = ["grep", "-E", "CapInh|CapAmb", "/proc/self/status"];
    for command in [&["run", "--rm", "odd:1"][..], &["exec", "box"], &["exec", "--privileged", "box"]] {
        assert_eq!(node.ok(&[command, &status[..]].concat()), empty, "{command:?}");
    }

    // CVE-2023-25809: cgroups are read-only, with or without a cgroup namespace.
    let options = "grep -E ' /sys/fs/cgroup[^ ]* cgroup2? ' /proc/mounts | cut -d' ' -f4 | cut -c1-2 | sort -u";
    for namespace in ["--cgroupns=host", "--cgroupns=private"] {
        assert_eq!(node.ok(&["run", "--rm", namespace, "odd:1", "sh", "-c", options]), "ro\n");
    }
}
