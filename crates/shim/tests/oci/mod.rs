//! OCI runtime spec conformance tests: each case checks what the process sees for a given configuration. Every case
//! runs under crun first, to validate the expectation, and then under the shim with the same bundle.

mod errors;
mod files;
mod hooks;
mod namespaces;
mod process;

use std::process::{Command, Stdio};

use rustix::fs::FileType;
use serde_json::{Value, json};

use crate::support::Sandbox;

/// A function that modifies the default configuration for a test case.
type ConfigChange = Box<dyn Fn(&mut Value)>;

/// A test case for one requirement of the OCI runtime spec.
struct Row {
    name: &'static str,
    change: ConfigChange,
    script: String,
    expected: String,
}

fn row(
    name: &'static str,
    change: impl Fn(&mut Value) + 'static,
    script: impl Into<String>,
    expected: impl Into<String>,
) -> Row {
    Row { name, change: Box::new(change), script: script.into(), expected: expected.into() }
}

/// Creates the bundle for a test case.
fn sandbox(row: &Row) -> Sandbox {
    let mut sandbox = Sandbox::new(&["sh", "-c", &row.script]);
    std::fs::create_dir(sandbox.path().join("shared")).unwrap();
    std::fs::write(sandbox.path().join("shared/file"), "shared\n").unwrap();
    let shared = sandbox.path().join("shared");
    let null = rustix::fs::makedev(1, 3);
    rustix::fs::mknodat(rustix::fs::CWD, shared.join("null"), FileType::CharacterDevice, 0o666.into(), null).unwrap();
    (row.change)(&mut sandbox.config);
    let text = sandbox.config.to_string().replace("SHARED", shared.to_str().unwrap());
    sandbox.config = serde_json::from_str(&text).unwrap();
    sandbox
}

/// Runs a test case under crun and returns its output followed by `=` and the exit code.
fn run_with_crun(row: &Row) -> String {
    let mut sandbox = sandbox(row);
    sandbox.config["root"]["path"] = json!(sandbox.path().join("lower"));
    sandbox.write();

    // Debian's crun does not support hybrid cgroups, so expose only the v1 hierarchies.
    let script = "umount /sys/fs/cgroup/unified 2>/dev/null; exec crun --cgroup-manager cgroupfs \"$@\"";
    let output = Command::new("unshare")
        // Let crun receive the host's later mounts, as the shim does.
        .args(["--mount", "--propagation", "slave", "sh", "-c", script, "sh", "--root"])
        .arg(sandbox.path().join("crun"))
        .args(["run", "--bundle"])
        .arg(sandbox.path())
        .arg(&sandbox.id)
        .stdin(Stdio::null())
        .output()
        .unwrap();

    let text = String::from_utf8_lossy(&output.stdout);
    let error = String::from_utf8_lossy(&output.stderr);
    format!("{text}{error}{}={}", poststop_output(&sandbox), output.status.code().unwrap())
}

/// Returns the output that a hook wrote after the container exited.
fn poststop_output(sandbox: &Sandbox) -> String {
    std::fs::read_to_string(sandbox.path().join("shared/after")).unwrap_or_default()
}

/// Runs a test case under the shim and returns its output followed by `=` and the exit code.
fn run_with_shim(row: &Row) -> String {
    let mut sandbox = sandbox(row);
    let code = match sandbox.launch() {
        model::shim::Report::Started { .. } => {
            sandbox.wait();
            sandbox.exit_record().exit_code
        }
        other => panic!("{}: {other:?}", row.name),
    };

    let lines = sandbox.log();
    let of = |name: &str| {
        lines.iter().filter(|(stream, _)| stream == name).map(|(_, text)| text.as_str()).collect::<String>()
    };
    format!("{}{}{}={code}", of("stdout"), of("stderr"), poststop_output(&sandbox))
}

/// Asserts that crun and the shim both reject each configuration without running the command.
fn assert_rejected(changes: Vec<(&'static str, ConfigChange)>) {
    for (name, change) in changes {
        let row = Row { name, change, script: "echo ran".into(), expected: String::new() };
        let output = run_with_crun(&row);
        assert!(!output.contains("ran\n"), "{name}: crun accepted the configuration: {output}");
        assert!(!output.ends_with("=0"), "{name}: crun accepted the configuration: {output}");
        let mut sandbox = sandbox(&row);
        match sandbox.launch() {
            model::shim::Report::Failed(failure) => assert!(!failure.message.is_empty(), "{name}"),
            other => panic!("{name}: {other:?}"),
        }
        assert!(sandbox.log().is_empty(), "{name}: {:?}", sandbox.log());
    }
}

fn assert_conforms(rows: Vec<Row>) {
    for row in rows {
        let expected = if row.expected.contains('=') && !row.expected.ends_with('\n') {
            row.expected.clone()
        } else {
            format!("{}=0", row.expected)
        };
        assert_eq!(
            run_with_crun(&row),
            expected,
            "{}: crun gives a different result, so the expectation is wrong",
            row.name
        );
        assert_eq!(run_with_shim(&row), expected, "{}", row.name);
    }
}

fn host_namespace(name: &str) -> String {
    std::fs::read_link(format!("/proc/self/ns/{name}")).unwrap().display().to_string()
}

fn set(path: &'static str, value: Value) -> impl Fn(&mut Value) {
    move |config| {
        let (parent, key) = path.rsplit_once('/').unwrap();
        config.pointer_mut(parent).unwrap()[key] = value.clone();
    }
}

fn mount(mount: Value) -> impl Fn(&mut Value) {
    move |config| config["mounts"].as_array_mut().unwrap().push(mount.clone())
}
