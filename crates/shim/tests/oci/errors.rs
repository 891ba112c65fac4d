//! Operations and configurations that the OCI runtime spec requires to fail.

use std::process::{Command, Stdio};

use serde_json::{Value, json};

use super::{ConfigChange, assert_rejected, mount, set};
use crate::support::Sandbox;

/// The operations that the OCI runtime spec requires to fail without side effects, in test order. For the shim, the
/// bundle acts as the container ID, and `--cleanup` acts as `delete`.
const INVALID_OPERATIONS: &str = "start of what runs\ncreate with a used id\ndelete of what runs\nstate of what is not there\nkill of what has ended\n";

/// Returns the invalid operations that crun rejects. Also checks that the container keeps running until it is killed.
fn rejected_by_crun() -> String {
    let mut sandbox = Sandbox::new(&["sleep", "1000"]);
    sandbox.config["root"]["path"] = json!(sandbox.path().join("lower"));
    sandbox.write();
    let script = r#"
        umount /sys/fs/cgroup/unified 2>/dev/null
        bundle=$1; id=$2; shift 2
        run() { crun --cgroup-manager disabled --root "$bundle/crun" "$@" < /dev/null > /dev/null 2>&1; }
        state() { crun --cgroup-manager disabled --root "$bundle/crun" state "$id" | grep -o '"status": "[a-z]*"'; }
        run create --bundle "$bundle" "$id" && run start "$id" || exit 1
        run start "$id" || echo start of what runs
        run create --bundle "$bundle" "$id" || echo create with a used id
        run delete "$id" || echo delete of what runs
        run state "$id-other" || echo state of what is not there
        test "$(state)" = '"status": "running"' || exit 1
        run kill "$id" KILL
        until test "$(state)" = '"status": "stopped"'; do sleep 0.02; done
        run kill "$id" KILL || echo kill of what has ended
        run delete "$id""#;

    let output = Command::new("unshare")
        .args(["--mount", "sh", "-c", script, "sh"])
        .arg(sandbox.path())
        .arg(&sandbox.id)
        .stdin(Stdio::null())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn invalid_operations_fail_without_side_effects() {
    use model::shim::{Reply, Report, Request};
    assert_eq!(rejected_by_crun(), INVALID_OPERATIONS, "crun gives a different result, so the expectation is wrong");
    let mut sandbox = Sandbox::new(&["sleep", "1000"]);
    sandbox.spec.start_immediately = false;
    assert!(matches!(sandbox.launch(), Report::Created { .. }));

    let mut client = sandbox.connect();
    assert!(matches!(client.request(&Request::Start), Reply::Started { .. }));
    let mut rejected = String::new();
    let mut record = |is_error: bool, what: &str| {
        if is_error {
            rejected.push_str(what);
            rejected.push('\n');
        }
    };

    record(matches!(client.request(&Request::Start), Reply::Error(_)), "start of what runs");
    let mut second = sandbox.command().spawn().unwrap();
    record(!second.wait().unwrap().success(), "create with a used id");
    let mut delete = Command::new(env!("CARGO_BIN_EXE_orca-shim"));
    let delete = delete.args(["shim", "--cleanup", "--bundle"]).arg(sandbox.path()).output().unwrap();
    record(!delete.status.success(), "delete of what runs");

    let other = Sandbox::new(&["true"]);
    let socket = other.path().join(model::shim::SOCKET_FILE);
    record(std::os::unix::net::UnixStream::connect(socket).is_err(), "state of what is not there");

    // The container kept running throughout.
    assert!(matches!(client.request(&Request::Kill { signal: 9, all: false }), Reply::Ok));
    sandbox.wait();
    assert_eq!(sandbox.exit_record().exit_code, 137);

    let socket = sandbox.path().join(model::shim::SOCKET_FILE);
    record(std::os::unix::net::UnixStream::connect(socket).is_err(), "kill of what has ended");
    assert_eq!(rejected, INVALID_OPERATIONS);
}

#[test]
fn invalid_configurations_are_rejected() {
    fn case(name: &'static str, change: impl Fn(&mut Value) + 'static) -> (&'static str, ConfigChange) {
        (name, Box::new(change))
    }
    let limit = |kind: &str, soft: u64, hard: u64| json!({"type": kind, "soft": soft, "hard": hard});
    let ipc = |path: &'static str| {
        move |config: &mut Value| config["linux"]["namespaces"][1] = json!({"type": "ipc", "path": path})
    };
    assert_rejected(vec![
        case("process.args is empty", set("/process/args", json!([]))),
        case("an unknown rlimit", set("/process/rlimits", json!([limit("RLIMIT_X", 7, 8)]))),
        case("a soft limit above the hard one", set("/process/rlimits", json!([limit("RLIMIT_NOFILE", 9, 8)]))),
        case("a namespace path of the wrong type", ipc("/proc/self/ns/uts")),
        case("a namespace path that does not exist", ipc("/nonexistent")),
        case("an unknown namespace type", |config| {
            config["linux"]["namespaces"].as_array_mut().unwrap().push(json!({"type": "odd"}));
        }),
        case("a bind whose source does not exist", {
            mount(json!({"destination": "/s", "type": "bind", "source": "/nonexistent/x", "options": ["bind"]}))
        }),
        case("an unknown file system", mount(json!({"destination": "/s", "type": "odd", "source": "x"}))),
        case("an unknown sysctl", set("/linux/sysctl", json!({"net.odd": "1"}))),
        case("an unknown seccomp action", set("/linux/seccomp", json!({"defaultAction": "SCMP_ACT_ODD"}))),
        case("an unsupported ociVersion", set("/ociVersion", json!("9.0.0"))),
    ]);
}
