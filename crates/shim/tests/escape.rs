//! Container escapes that need control over the bundle or over timing. The end-to-end security tests cover the rest.

use std::fs;
use std::os::unix::fs::symlink;

use model::shim::{ErrorClass, Reply, Report, Request};
use serde_json::json;

use crate::support::{Sandbox, exec};

fn launch_error(sandbox: &mut Sandbox) -> String {
    match sandbox.launch() {
        Report::Failed(failure) => failure.message,
        other => panic!("{other:?}"),
    }
}

/// Returns a container with the volume `outer` at `/data` and the volume `inner` at `/data/a/b`.
fn with_nested_volumes(script: &str) -> Sandbox {
    let mut sandbox = Sandbox::new(&["sh", "-c", script]);
    for (name, target) in [("outer", "/data"), ("inner", "/data/a/b")] {
        let source = sandbox.path().join(name);
        fs::create_dir_all(source.join("a")).unwrap();
        fs::write(source.join("name"), name).unwrap();
        let mount = json!({"destination": target, "type": "bind", "source": source, "options": ["rbind", "rprivate"]});
        sandbox.config["mounts"].as_array_mut().unwrap().push(mount);
    }
    sandbox
}

/// CVE-2021-30465, CVE-2024-45310. The hook simulates another container that wins the race after the shim's validation.
#[test]
fn symlink_swapped_into_a_volume_cannot_redirect_a_nested_mount() {
    let mut control = with_nested_volumes("cat name; ls -a /dev | grep orca; true");
    control.config["process"]["cwd"] = json!("/data/a/b");
    assert_eq!((control.run().exit_code, control.output().as_str()), (0, "inner"));

    let mut sandbox = with_nested_volumes("true");
    let swapped = sandbox.path().join("outer/a");
    let script = format!("cat >/dev/null; mv {0} {0}.old && ln -s /tmp {0}", swapped.display());
    sandbox.config["hooks"] = json!({"createRuntime": [{"path": "/bin/sh", "args": ["sh", "-c", script]}]});
    let message = launch_error(&mut sandbox);
    assert!(message.contains("cannot mount on \"/data/a/b\": Too many levels of symbolic links"), "{message}");
    assert!(!sandbox.path().join("upper/tmp/b").exists());
}

/// CVE-2025-54867, CVE-2026-41579. The symlink is placed in the writable layer, where the init layer cannot hide it.
#[test]
fn kernel_directories_must_be_directories() {
    for name in ["dev", "proc", "sys"] {
        let mut sandbox = Sandbox::new(&["true"]);
        let canary = sandbox.path().join("canary");
        fs::create_dir(&canary).unwrap();
        symlink(&canary, sandbox.path().join("upper").join(name)).unwrap();
        let message = launch_error(&mut sandbox);
        assert!(message.contains(&format!("cannot mount on \"/{name}\": it is not a directory")), "{message}");
        assert_eq!(fs::read_dir(&canary).unwrap().count(), 0);
    }
    assert_eq!(Sandbox::new(&["true"]).run().exit_code, 0);
}

/// CVE-2024-21626. The test inspects the process between `create` and `start`, when it has already resolved its working
/// directory and its command.
#[test]
fn created_process_has_no_host_file_open_and_no_privileges() {
    let mut sandbox = Sandbox::new(&["true"]);
    sandbox.spec.start_immediately = false;
    sandbox.config["process"]["user"] = json!({"uid": 33, "gid": 34});
    let Report::Created { pid, .. } = sandbox.launch() else { panic!("expected the container to be created") };
    let links = |pid: i64| -> Vec<String> {
        let entries = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
        let own = entries.filter(|entry| entry.file_name() != "0").filter_map(|entry| fs::read_link(entry.path()).ok());
        own.map(|link| link.display().to_string()).collect()
    };

    let of_container = links(pid.into());
    let of_shim = links(sandbox.shim_pid().into());
    assert!(of_shim.iter().any(|link| link.starts_with('/')), "{of_shim:?}");
    for link in &of_container {
        assert!(link.starts_with("pipe:") || (link.starts_with("socket:") && !of_shim.contains(link)), "{link}");
    }

    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    assert!(status.contains("Uid:\t33\t33\t33\t33"), "{status}");
    assert!(status.contains("CapEff:\t00000000a80425fb"), "{status}");
}

/// CVE-2016-9962: the container cannot inspect a runtime process that has joined its PID namespace.
#[test]
fn process_entering_a_pid_namespace_cannot_be_inspected() {
    let mut first = Sandbox::new(&["sleep", "1000"]);
    let init = first.start();
    let mut joining = Sandbox::new(&["sleep", "1000"]);
    joining.spec.start_immediately = false;
    joining.config["linux"]["namespaces"][0] = json!({"type": "pid", "path": format!("/proc/{init}/ns/pid")});

    let Report::Created { pid, .. } = joining.launch() else { panic!("expected the container to be created") };
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let inner = status.lines().find(|line| line.starts_with("NSpid:")).unwrap().rsplit('\t').next().unwrap();
    let inspect = || {
        let mut client = first.connect();
        client.send(&Request::Exec(exec(&["ls", &format!("/proc/{inner}/root/")])));
        client.read_until_exit()
    };

    let (_, error, _) = inspect();
    assert!(error.contains("Permission denied"), "{error}");
    assert!(matches!(joining.connect().request(&Request::Start), Reply::Started { .. }));
    assert_eq!(inspect().2, Reply::ExecExit { exit_code: 0 });
}

/// CVE-2019-16884, CVE-2025-52881, CVE-2025-62596.
#[test]
fn security_label_is_only_written_to_procfs() {
    let mut sandbox = Sandbox::new(&["true"]);
    let fake = sandbox.path().join("lower/proc/thread-self/attr");
    fs::create_dir_all(&fake).unwrap();
    fs::write(fake.join("exec"), "").unwrap();
    sandbox.config["mounts"].as_array_mut().unwrap().remove(0);
    sandbox.config["process"]["selinuxLabel"] = json!("system_u:system_r:container_t:s0");
    let Report::Failed(failure) = sandbox.launch() else { panic!("expected container creation to fail") };
    assert_eq!(failure.class, ErrorClass::Runtime);
    assert!(failure.message.contains("/proc is not procfs"), "{failure:?}");
    assert!(!sandbox.path().join("upper/proc/thread-self/attr/exec").exists());
}
