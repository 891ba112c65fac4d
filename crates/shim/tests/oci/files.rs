//! The container's file system: mounts, devices, and masked and read-only paths.

use std::path::{Path, PathBuf};
use std::process::Command;

use model::shim::Report;
use serde_json::{Value, json};

use super::hooks::{READ_HOOK_OUTPUT, hook};
use super::{assert_conforms, mount, row, sandbox, set};
use crate::support::{Sandbox, WAIT};

#[test]
fn file_system_settings_match_crun() {
    assert_conforms(vec![
        row(
            "root.readonly",
            set("/root/readonly", json!(true)),
            "{ echo > /x; } 2>&1 || echo refused",
            "sh: can't create /x: Read-only file system\nrefused\n",
        ),
        row(
            "mounts: tmpfs and its options",
            mount(
                json!({"destination": "/t", "type": "tmpfs", "source": "tmpfs", "options": ["nosuid", "nodev", "noexec", "ro", "size=64k", "mode=700"]}),
            ),
            "grep ' /t ' /proc/mounts",
            "tmpfs /t tmpfs ro,nosuid,nodev,noexec,relatime,size=64k,mode=700 0 0\n",
        ),
        row(
            "mounts: read-only bind",
            mount(json!({"destination": "/s", "type": "bind", "source": "SHARED", "options": ["rbind", "ro"]})),
            "cat /s/file; { echo > /s/file; } 2>&1 || echo refused",
            "shared\nsh: can't create /s/file: Read-only file system\nrefused\n",
        ),
        row(
            "mounts: bind of a single file",
            mount(json!({"destination": "/etc/one", "type": "bind", "source": "SHARED/file", "options": ["bind"]})),
            "cat /etc/one",
            "shared\n",
        ),
        row(
            "mounts: a bind at /dev is visible and not modified",
            bind_host_dev,
            "ls /dev; grep -c ' /dev/shm ' /proc/mounts",
            "file\nnull\nshm\n1\n",
        ),
        row(
            "mounts: applied in order",
            |config| {
                let mounts = config["mounts"].as_array_mut().unwrap();
                mounts.push(json!({"destination": "/t", "type": "tmpfs", "source": "tmpfs"}));
                mounts.push(json!({"destination": "/t/s", "type": "bind", "source": "SHARED", "options": ["rbind"]}));
            },
            "cat /t/s/file",
            "shared\n",
        ),
        row(
            "linux.maskedPaths",
            set("/linux/maskedPaths", json!(["/proc/keys", "/sys/fs", "/not/there"])),
            "wc -c < /proc/keys; ls /sys/fs | wc -l",
            "0\n0\n",
        ),
        row(
            "linux.readonlyPaths",
            set("/linux/readonlyPaths", json!(["/proc/sys", "/not/there"])),
            "{ echo 1 > /proc/sys/kernel/shmmni; } 2>&1 || echo refused",
            "sh: can't create /proc/sys/kernel/shmmni: Read-only file system\nrefused\n",
        ),
        row(
            "default devices and links",
            |_| {},
            "for n in null zero full random urandom tty; do test -c /dev/$n || echo no $n; done; readlink /dev/stdin; readlink /dev/stdout; readlink /dev/stderr; readlink /dev/fd; readlink /dev/ptmx; echo x > /dev/null; head -c 3 /dev/zero | wc -c",
            "/proc/self/fd/0\n/proc/self/fd/1\n/proc/self/fd/2\n/proc/self/fd\npts/ptmx\n3\n",
        ),
        row(
            "linux.devices",
            set(
                "/linux/devices",
                json!([{"path": "/dev/mine", "type": "c", "major": 1, "minor": 5, "fileMode": 0o640, "uid": 33, "gid": 34}]),
            ),
            "ls -ln /dev/mine | while read mode links uid gid major minor rest; do echo $mode $uid $gid $major $minor; done",
            "crw-r----- 33 34 1, 5\n",
        ),
        row(
            "linux.rootfsPropagation: the root mount is not shared by default",
            |_| {},
            "grep ' / / ' /proc/self/mountinfo | grep -c shared: || true",
            "0\n",
        ),
    ]);
}

#[test]
fn mount_options_match_crun() {
    let shown = |options: &'static [&'static str], expected: &'static str| {
        let tmpfs = json!({"destination": "/t", "type": "tmpfs", "source": "tmpfs", "options": options});
        row(options[0], mount(tmpfs), "grep ' /t ' /proc/mounts", format!("tmpfs /t tmpfs {expected} 0 0\n"))
    };
    assert_conforms(vec![
        shown(&["defaults"], "rw,relatime"),
        shown(&["rw", "suid", "dev", "exec", "async"], "rw,relatime"),
        shown(&["ro"], "ro,relatime"),
        shown(&["nosuid"], "rw,nosuid,relatime"),
        shown(&["nodev"], "rw,nodev,relatime"),
        shown(&["noexec"], "rw,noexec,relatime"),
        shown(&["noatime"], "rw,noatime"),
        shown(&["relatime"], "rw,relatime"),
        shown(&["strictatime"], "rw"),
        shown(&["nodiratime"], "rw,nodiratime,relatime"),
        row(
            "a relative destination is resolved from /",
            mount(json!({"destination": "t", "type": "tmpfs", "source": "tmpfs"})),
            "grep -c ' /t ' /proc/mounts",
            "1\n",
        ),
    ]);
}

fn run(program: &str, args: &[&str], path: &Path) {
    let output = Command::new(program).args(args).arg(path).output().unwrap();
    assert!(output.status.success(), "{program} {args:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Binds the bundle's `shared` directory at `/dev` and mounts a tmpfs below it.
fn bind_host_dev(config: &mut Value) {
    let dev = json!({"destination": "/dev", "type": "bind", "source": "SHARED", "options": ["rbind"]});
    let shm = json!({"destination": "/dev/shm", "type": "tmpfs", "source": "shm", "options": ["mode=700"]});
    config["mounts"].as_array_mut().unwrap().splice(1..3, [dev, shm]);
}

#[test]
fn mounts_below_dev_bind_do_not_propagate_to_host() {
    let mut sandbox = sandbox(&row("dev", bind_host_dev, "echo > /dev/shm/x", ""));
    let shared = sandbox.path().join("shared");
    let _mount = SharedMount::new(&shared);
    assert_eq!(sandbox.run().exit_code, 0);
    let table = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
    assert!(shared.join("shm").is_dir(), "{table}");
    assert!(!table.contains("/shared/shm "), "{table}");
}

#[test]
fn new_host_mounts_propagate_only_into_slave_bind_mounts() {
    let dir = tempfile::tempdir().unwrap();
    let _mount = SharedMount::new(dir.path());
    let source = dir.path().to_str().unwrap().to_owned();
    let on_the_host = format!("nsenter --mount=/proc/{}/ns/mnt", std::process::id());
    let later = format!(
        "at=$(mktemp -d {source}/XXXXXX) && {on_the_host} mount -t tmpfs later $at && basename $at > SHARED/hook"
    );
    let change = move |config: &mut Value| {
        config["linux"]["rootfsPropagation"] = json!("slave");
        for (target, propagation) in [("/own", "rprivate"), ("/own/hosts", "rslave"), ("/alone", "private")] {
            let options = ["rbind", propagation];
            mount(json!({"destination": target, "type": "bind", "source": source, "options": options}))(config);
        }
        hook("poststart", &later)(config);
    };

    let script = format!(
        "name=$({READ_HOOK_OUTPUT}); for at in /own /own/hosts /alone; do grep -c \" $at/$name \" /proc/self/mountinfo; done; true"
    );
    assert_conforms(vec![row(
        "mounts: private binds receive no host mounts, but an rslave bind inside one does",
        change,
        script,
        "0\n1\n0\n",
    )]);
}

/// Turns a directory into a shared mount until this guard is dropped.
struct SharedMount(PathBuf);

impl SharedMount {
    fn new(path: &Path) -> Self {
        run("mount", &["--bind", path.to_str().unwrap()], path);
        let guard = Self(path.to_owned());
        run("mount", &["--make-shared"], path);
        guard
    }
}

impl Drop for SharedMount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--recursive").arg(&self.0).status();
    }
}

/// Returns a container that has the bundle's `shared` directory bound at `/s` with `rshared` propagation.
fn with_shared_bind(script: &str) -> (Sandbox, PathBuf) {
    let bind = json!({"destination": "/s", "type": "bind", "source": "SHARED", "options": ["rbind", "rshared"]});
    let mut sandbox = sandbox(&row("rshared", mount(bind), script, ""));
    for set in ["bounding", "effective", "permitted"] {
        let capabilities = sandbox.config["process"]["capabilities"][set].as_array_mut().unwrap();
        capabilities.push(json!("CAP_SYS_ADMIN"));
    }
    let shared = sandbox.path().join("shared");
    (sandbox, shared)
}

#[test]
fn shared_bind_propagates_mounts_in_both_directions() {
    let script = "mkdir /s/own /s/hosts; busybox mount -t tmpfs own /s/own && echo > /s/own/x
        until test -e /s/hosts/y; do sleep 0.02; done; echo seen";
    let (mut sandbox, shared) = with_shared_bind(script);
    let failure = |report: Report| match report {
        Report::Failed(failure) => failure.message,
        other => panic!("{other:?}"),
    };
    let message = failure(sandbox.launch());
    assert!(message.contains("is not a shared mount; run `mount --make-shared /"), "{message}");

    let _mount = SharedMount::new(&shared);
    sandbox.start();
    WAIT.until("the container's mount appears on the host", || shared.join("own/x").exists());
    run("mount", &["-t", "tmpfs", "hosts"], &shared.join("hosts"));
    std::fs::write(shared.join("hosts/y"), "").unwrap();
    sandbox.wait();
    assert_eq!(sandbox.output(), "seen\n");
    // The mounts stay on the host after the container exits.
    assert!(shared.join("own/x").exists());
    assert!(shared.join("hosts/y").exists());

    let within = json!({"destination": "/s/own", "type": "tmpfs", "source": "tmpfs"});
    mount(within)(&mut sandbox.config);
    let message = failure(sandbox.launch());
    assert!(message.contains("the container has /s/own mounted there"), "{message}");
}
