//! OCI hooks: when they run, what they receive, and how failures are handled.

use serde_json::{Value, json};

use super::{ConfigChange, assert_conforms, assert_rejected, row};

/// A shell script that waits for a hook's output and prints it.
pub const READ_HOOK_OUTPUT: &str = "for i in $(seq 200); do test -s /s/hook && break; sleep 0.05; done; cat /s/hook";

/// Returns a configuration change that adds the shell script `script` as a hook of type `kind`. Files that it writes to
/// `SHARED` appear at `/s` in the container.
pub fn hook(kind: &'static str, script: impl std::fmt::Display) -> impl Fn(&mut Value) {
    move |config| {
        let mounts = config["mounts"].as_array_mut().unwrap();
        if !mounts.iter().any(|mount| mount["destination"] == "/s") {
            mounts.push(json!({"destination": "/s", "type": "bind", "source": "SHARED", "options": ["rbind"]}));
        }
        // A hook that does not read the state from stdin can kill crun with SIGPIPE.
        let script = format!("state=$(cat); {script}");
        let hook = json!({"path": "/bin/sh", "args": ["sh", "-c", script], "env": ["A=b c"]});
        match config["hooks"][kind].as_array_mut() {
            Some(hooks) => hooks.push(hook),
            None => config["hooks"][kind] = json!([hook]),
        }
    }
}

#[test]
fn hook_behavior_matches_crun() {
    let in_order = |config: &mut Value| {
        hook("createRuntime", "echo one > SHARED/hook")(config);
        hook("createRuntime", "echo two >> SHARED/hook")(config);
    };
    let after_a_failure = |kind: &'static str, script: &'static str| {
        move |config: &mut Value| {
            hook(kind, "exit 1")(config);
            hook(kind, "kill -9 $$")(config);
            hook(kind, script)(config);
            config["hooks"][kind].as_array_mut().unwrap().insert(1, json!({"path": "/nonexistent"}));
        }
    };

    let with_uts = "test $(cat /s/hook) = $(readlink /proc/self/ns/uts) && echo its own || echo the hosts";
    assert_conforms(vec![
        row("hooks run in order", in_order, "cat /s/hook", "one\ntwo\n"),
        row("prestart", hook("prestart", "echo ran > SHARED/hook"), "cat /s/hook", "ran\n"),
        row(
            "hooks get only their configured environment",
            hook("createRuntime", "/usr/bin/env | grep -v -E '^(PWD|SHLVL|_)=' > SHARED/hook"),
            "cat /s/hook",
            "A=b c\n",
        ),
        row(
            "hooks receive the container state",
            hook(
                "createRuntime",
                r#"echo "$state" | grep -oE '"(bundle|id|ociVersion|pid|status)" *:' | tr -d ' :' | sort > SHARED/hook"#,
            ),
            "cat /s/hook",
            "\"bundle\"\n\"id\"\n\"ociVersion\"\n\"pid\"\n\"status\"\n",
        ),
        row(
            "createRuntime runs in the runtime's namespaces",
            hook("createRuntime", "readlink /proc/self/ns/uts > SHARED/hook"),
            with_uts,
            "the hosts\n",
        ),
        row(
            "createContainer runs in the container's namespaces",
            hook("createContainer", "readlink /proc/self/ns/uts > SHARED/hook"),
            with_uts,
            "its own\n",
        ),
        row(
            "startContainer runs in the container's root, before its process",
            hook("startContainer", "ls / | head -1 > /s/hook"),
            "cat /s/hook",
            "bin\n",
        ),
        row(
            "poststart runs after the container starts",
            hook("poststart", "echo ran > SHARED/hook"),
            READ_HOOK_OUTPUT,
            "ran\n",
        ),
        row(
            "a failing poststart hook does not stop the container",
            hook("poststart", "exit 1"),
            "sleep 0.2; echo on",
            "on\n",
        ),
        row(
            "remaining poststart hooks run after a failure",
            after_a_failure("poststart", "echo ran > SHARED/hook"),
            READ_HOOK_OUTPUT,
            "ran\n",
        ),
        row(
            "remaining poststop hooks run after a failure",
            after_a_failure("poststop", "echo gone > SHARED/after"),
            "echo on",
            "on\ngone\n",
        ),
        row(
            "poststop runs after the container is deleted",
            hook("poststop", "echo gone > SHARED/after"),
            "echo on",
            "on\ngone\n",
        ),
    ]);

    let fails = |kind| -> (&'static str, ConfigChange) { (kind, Box::new(hook(kind, "exit 1"))) };
    assert_rejected(["prestart", "createRuntime", "createContainer"].map(fails).into());
    let slow = |config: &mut Value| {
        hook("createRuntime", "sleep 60")(config);
        config["hooks"]["createRuntime"][0]["timeout"] = json!(1);
    };
    let missing = |config: &mut Value| config["hooks"]["createRuntime"] = json!([{"path": "/nonexistent"}]);
    assert_rejected(vec![("a hook that times out", Box::new(slow)), ("a hook that does not exist", Box::new(missing))]);
}
