//! The command `features`. dockerd reads it to learn whether mounts can be recursively read-only.

use serde_json::{Value, json};

/// Returns what this build supports, whatever the host. Source: `features.md` of the OCI runtime specification.
pub fn features() -> Value {
    let actions = ["ALLOW", "ERRNO", "KILL", "KILL_PROCESS", "KILL_THREAD", "LOG", "TRACE", "TRAP"];
    let operators = ["EQ", "GE", "GT", "LE", "LT", "MASKED_EQ", "NE"];
    let linux = json!({
        "namespaces": ["cgroup", "ipc", "mount", "network", "pid", "time", "user", "uts"],
        "capabilities": prefixed("CAP_", &model::capability::ALL),
        "cgroup": {"v1": true, "v2": true, "systemd": true, "systemdUser": true},
        "seccomp": {
            "enabled": true,
            "actions": prefixed("SCMP_ACT_", &actions),
            "operators": prefixed("SCMP_CMP_", &operators),
        },
        "apparmor": {"enabled": true},
        "selinux": {"enabled": true},
        "intelRdt": {"enabled": false},
        "mountExtensions": {"idmap": {"enabled": runtime::mount_options().any(|option| option == "idmap")}},
    });

    json!({
        "ociVersionMin": "1.0.0",
        "ociVersionMax": "1.2.1",
        "hooks": ["prestart", "createRuntime", "createContainer", "startContainer", "poststart", "poststop"],
        "mountOptions": runtime::mount_options().collect::<Value>(),
        "linux": linux,
        "annotations": {"org.opencontainers.runc.checkpoint.enabled": "false"},
    })
}

fn prefixed(prefix: &str, names: &[&str]) -> Value {
    names.iter().map(|name| format!("{prefix}{name}")).collect()
}
