//! Namespaces, resource limits, and properties that the runtime must ignore.

use serde_json::{Value, json};

use super::hooks::{READ_HOOK_OUTPUT, hook};
use super::{assert_conforms, host_namespace, row, set};

#[test]
fn namespaces_match_crun() {
    let mut rows = vec![
        row("hostname", set("/hostname", json!("named")), "cat /proc/sys/kernel/hostname", "named\n"),
        row("domainname", |config| config["domainname"] = json!("nis"), "cat /proc/sys/kernel/domainname", "nis\n"),
        row(
            "linux.sysctl",
            set("/linux/sysctl", json!({"net.core.somaxconn": "77"})),
            "cat /proc/sys/net/core/somaxconn",
            "77\n",
        ),
        row("the process is PID 1", |_| {}, "echo $$", "1\n"),
        row(
            "hooks.createRuntime",
            |config| {
                config["mounts"]
                    .as_array_mut()
                    .unwrap()
                    .push(json!({"destination": "/s", "type": "bind", "source": "SHARED", "options": ["rbind"]}));
                config["hooks"] = json!({"createRuntime": [{"path": "/bin/sh", "args": ["sh", "-c", "grep -q ociVersion && echo ran > SHARED/hook"]}]});
            },
            "cat /s/hook",
            "ran\n",
        ),
    ];

    for kind in ["pid", "ipc", "uts", "mount", "network", "cgroup"] {
        let file = match kind {
            "mount" => "mnt",
            "network" => "net",
            other => other,
        };

        let script = format!(
            "test \"$(readlink /proc/self/ns/{file})\" = '{}' && echo the hosts || echo its own",
            host_namespace(file)
        );
        rows.push(row(kind, |_| {}, script.clone(), "its own\n"));

        if kind != "mount" {
            let without = move |config: &mut Value| {
                config["linux"]["namespaces"].as_array_mut().unwrap().retain(|namespace| namespace["type"] != kind);
                if kind == "uts" {
                    config.as_object_mut().unwrap().remove("hostname");
                }
            };
            rows.push(row(kind, without, script.clone(), "the hosts\n"));
        }

        if matches!(kind, "ipc" | "network" | "pid") {
            let path = format!("/proc/{}/ns/{file}", std::process::id());
            let joined = move |config: &mut Value| {
                for namespace in config["linux"]["namespaces"].as_array_mut().unwrap() {
                    if namespace["type"] == kind {
                        namespace["path"] = json!(path);
                    }
                }
            };
            rows.push(row(kind, joined, script, "the hosts\n"));
        }
    }
    assert_conforms(rows);
}

#[test]
fn resource_limits_match_crun() {
    // Read the limits of the init process's cgroups (v1 or v2) from the host.
    let limits = r#"
        pid=$(echo "$state" | grep -oE '"pid" *: *[0-9]+' | grep -oE '[0-9]+')
        in_group() { echo "/sys/fs/cgroup/$1$(grep "^[0-9]*:$1:" "/proc/$pid/cgroup" | cut -d: -f3)/$2"; }
        of() { cat "$(in_group "$1" "$2")" 2> /dev/null || cat "$(in_group '' "$3")"; }
        { of memory memory.limit_in_bytes memory.max; of pids pids.max pids.max
          of cpu cpu.cfs_quota_us cpu.max; of cpuset cpuset.cpus cpuset.cpus; } | cut -d' ' -f1 > SHARED/all
        mv SHARED/all SHARED/hook"#;

    let limited = move |config: &mut Value| {
        let resources = config["linux"]["resources"].as_object_mut().unwrap();
        resources.insert("memory".into(), json!({"limit": 64 << 20}));
        resources.insert("pids".into(), json!({"limit": 33}));
        resources.insert("cpu".into(), json!({"quota": 50_000, "period": 100_000, "cpus": "0"}));
        hook("poststart", limits)(config);
    };
    assert_conforms(vec![row("linux.resources", limited, READ_HOOK_OUTPUT, "67108864\n33\n50000\n0\n")]);
}

#[test]
fn rootfs_propagation_matches_crun() {
    let kind = "busybox awk '$5 == \"/\"' /proc/self/mountinfo | grep -oE ' (shared|master|unbindable)'; true";
    let row = |mode: &'static str, expected| row(mode, set("/linux/rootfsPropagation", json!(mode)), kind, expected);
    assert_conforms(vec![
        row("shared", " shared\n"),
        row("slave", ""),
        row("private", ""),
        row("unbindable", " unbindable\n"),
    ]);
}

#[test]
fn unknown_and_optional_properties_match_crun() {
    assert_conforms(vec![
        row("unknown properties", |config| config["process"]["odd"] = json!({"x": 1}), "echo on", "on\n"),
        row("annotations", set("/annotations", json!({"org.example": "x"})), "echo on", "on\n"),
        row(
            "process.consoleSize without a terminal",
            set("/process/consoleSize", json!({"height": 5, "width": 5})),
            "echo on",
            "on\n",
        ),
        row("linux.personality", set("/linux/personality", json!({"domain": "LINUX32"})), "busybox uname -m", "i686\n"),
    ]);
}
