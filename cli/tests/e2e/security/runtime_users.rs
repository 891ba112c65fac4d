//! An image's passwd and group files cannot change the identity of a numeric user, or block the runtime.

use serde_json::json;

use super::crafted::{Entry, load};
use super::runtime_paths::assert_rejected;
use crate::support::Node;

const RANGE: &str = "must be in range 0-2147483647";

/// Covers CVE-2024-40635, CVE-2023-25173 and CVE-2022-36109.
#[test]
fn run_exec_and_health_checks_agree_on_the_user() {
    let node = Node::start_with(&["--add-runtime", "runc=/usr/sbin/runc"]);
    let passwd = "root:x:0:0::/root:\n1000:x:0:0::/:\nbig:x:4294967295:0::/:\napp:x:7:8::/home/app:\n";
    let files = [Entry::file("etc/passwd", passwd), Entry::file("etc/group", "1002:x:0:\nvideo:x:44:app\n")];
    load(&node, "users:1", &json!({}), &files);
    let print_identity = ["sh", "-c", "echo $(id -u) $(id -g) / $(grep Groups: /proc/self/status | cut -f2) / $HOME"];
    let identity_of = |command: &[&str]| node.ok(&[command, &print_identity[..]].concat());
    for (name, runtime) in [("embedded", "--runtime=orca"), ("external", "--runtime=runc")] {
        let health = ["--health-cmd", "id -u", "--health-interval", "200ms"];
        let run = ["run", "-d", "--name", name, runtime, "-u", "1000:1001", "--group-add", "99"];
        node.ok(&[&run[..], &health, &["users:1", "sleep", "1000"]].concat());
        assert_eq!(identity_of(&["exec", name]), "1000 1001 / 99 1001 / /\n");

        let log = || node.ok(&["inspect", "-f", "{{range .State.Health.Log}}{{.Output}}{{end}}", name]);
        node.wait_for("a health check has run", || !log().trim().is_empty());
        assert_eq!(log().lines().next(), Some("1000"));
        for (user, expected) in [("1000", "1000 0 / 0 99 / /\n"), ("app", "7 8 / 8 44 99 / /home/app\n")] {
            assert_eq!(identity_of(&["run", "--rm", runtime, "-u", user, "--group-add", "99", "users:1"]), expected);
            assert_eq!(identity_of(&["exec", "-u", user, name]), expected);
        }

        for user in ["4294967295", "2147483648", "0:4294967295", "big"] {
            assert_rejected(&node, 125, &["run", "--rm", runtime, "-u", user, "users:1", "true"], RANGE);
            assert_rejected(&node, 126, &["exec", "-u", user, name, "true"], RANGE);
        }
    }
    assert_eq!(identity_of(&["exec", "-u", "1000:1002", "embedded"]), "1000 1002 / 99 1002 / /\n");
    assert_rejected(
        &node,
        126,
        &["exec", "-u", "1000:1002", "external", "true"],
        "a group of this name with another id",
    );
    let run = ["run", "--rm", "--runtime=runc", "--group-add", "1002", "users:1", "true"];
    assert_rejected(&node, 125, &run, "a group of this name with another id");

    // As in Docker, a configured `HOME` applies to every user.
    node.ok(&["run", "-d", "--name", "home", "-e", "HOME=/set", "users:1", "sleep", "1000"]);
    assert_eq!(identity_of(&["exec", "-u", "app", "home"]), "7 8 / 8 44 / /set\n");

    for (replace, expected) in [
        ("mkfifo /etc/passwd", "it is not a regular file"),
        ("mknod /etc/passwd c 1 5", "it is not a regular file"),
        ("ln -s /proc/kmsg /etc/passwd", "it is a symlink to \"/proc/kmsg\""),
        ("truncate -s 1000000000 /etc/passwd", "it is larger than"),
    ] {
        node.ok(&["exec", "home", "sh", "-c", &format!("rm /etc/passwd && {replace}")]);
        assert_rejected(&node, 126, &["exec", "-u", "app", "home", "true"], expected);
    }
    // runc would block on the FIFO even for a numeric user. The embedded runtime does not need the file.
    for (name, runtime) in [("embedded", "--runtime=orca"), ("external", "--runtime=runc")] {
        // Use a container without a health check. A probe that has passed validation would still find the FIFO.
        node.ok(&["rm", "-f", name]);
        node.ok(&["run", "-d", "--name", name, runtime, "-u", "1000:1001", "users:1", "sleep", "1000"]);
        node.ok(&["exec", "-u", "0", name, "sh", "-c", "rm /etc/passwd && mkfifo /etc/passwd"]);
    }
    node.ok(&["exec", "embedded", "true"]);
    assert_rejected(&node, 126, &["exec", "external", "true"], "it is not a regular file");
    load(&node, "fifo:1", &json!({}), &[Entry::fifo("etc/group")]);
    assert_rejected(&node, 125, &["run", "--rm", "fifo:1", "true"], "it is not a regular file");
}
