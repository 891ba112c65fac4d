//! Tests for containers that run systemd or a container engine.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::kernel::{self, GuestOutput};
use crate::support::{Node, cached_rootfs, orca_binary};

const SCRIPTS: [(&str, &str); 4] = [
    ("docker.sh", include_str!("system_containers/docker.sh")),
    ("init.sh", include_str!("system_containers/init.sh")),
    ("orca.sh", include_str!("system_containers/orca.sh")),
    ("systemd.sh", include_str!("system_containers/systemd.sh")),
];
/// The memory limit that the scripts give a nested container, in bytes.
const NESTED_LIMIT: &str = "67108864";

/// Checks the output of `systemd.sh`.
fn check_systemd(output: &GuestOutput) {
    let assert_lines = |name: &str, lines: &[&str]| assert_eq!(output.lines(name), lines, "{name}: {output}");
    assert_lines("boot", &["running", "container"]);
    assert_lines("service", &["active", "0::/system.slice/demo.service", "hello"]);
    assert_lines("host-cgroups", &["0"]);
    assert_lines("limits", &["268435456", "200", "314572800", "300", "300"]);
    assert_lines("escape", &["0", "no-mount", "nested"]);
    assert_lines("shutdown", &["0", "A /stopped", "0"]);
}

#[test]
fn systemd_boots_and_stays_within_its_cgroups() {
    let node = Node::start();
    node.ok(&["import", cached_rootfs("systemd").to_str().unwrap(), "systemd"]);
    let script = node.file("systemd.sh", SCRIPTS[3].1);
    let prelude = r#"section() { echo "== $1"; }; orca() { "$0" "$@" 2>&1; }; network=bridge; . "$1"; section done"#;
    let orca = node.orca_command(&[]);
    let mut shell = Command::new("sh");
    shell.args(["-c", prelude, orca_binary()]).arg(script);

    let output = shell.envs(orca.get_envs().filter_map(|(name, value)| Some((name, value?)))).output().unwrap();
    check_systemd(&GuestOutput::parse(
        &String::from_utf8_lossy(&output.stdout),
        &String::from_utf8_lossy(&output.stderr),
    ));
}

#[test]
fn systemd_and_orca_run_in_containers_on_cgroup_v2() {
    let dir = kernel::guest_files("systemd", &SCRIPTS);
    std::fs::copy(cached_rootfs("systemd"), dir.path().join("systemd.tar")).unwrap();
    let guest = kernel::run_in_uml(dir.path());
    assert_eq!(guest.lines("nested"), [NESTED_LIMIT], "{guest}");
    check_systemd(&guest);
}

/// Runs `command` in a privileged container that has the scripts in `/test`, and checks the nested container's limit.
fn check_nested_engine(flags: &[&str], command: &[&str]) {
    let node = Node::start().with_busybox();
    let dir = kernel::guest_files("nested", &SCRIPTS);
    let files = format!("{}:/test:ro", dir.path().display());
    let run = ["run", "--rm", "--privileged", "-v", &files];
    assert_eq!(node.ok(&[&run[..], flags, &["busybox", "sh"], command].concat()).trim(), NESTED_LIMIT);
    assert_eq!(crate::leak_check::cgroups(&node), [""; 0], "the nested cgroups are removed too");
}

#[test]
fn orca_runs_in_a_privileged_container() {
    check_nested_engine(&["-v", "/var/lib/orca"], &["/test/orca.sh", "bridge"]);
}

#[test]
fn dockerd_runs_in_a_privileged_container() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let cache = std::env::var_os("COMPAT_CACHE").map_or_else(|| root.join("target/compat"), PathBuf::from);
    let docker = cache.join("docker");
    assert!(Command::new(root.join("chaos-tests/compat/install-docker")).arg(&docker).status().unwrap().success());
    let docker = docker.to_str().unwrap();
    // dockerd needs the host's libraries, runc and iptables.
    let binds = [docker, "/usr", "/lib", "/lib64", "/etc/alternatives"].map(|path| format!("-v={path}:{path}:ro"));
    let path = format!("-e=PATH={docker}/bin:/usr/sbin:/usr/bin:/bin");
    let flags: Vec<&str> = binds.iter().map(String::as_str).chain([&path, "-v=/var/lib/docker"]).collect();
    check_nested_engine(&flags, &["/test/docker.sh"]);
}
