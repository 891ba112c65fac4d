//! Tests that a damaged state file stops the daemon and harms nothing else.
//!
//! The write-ahead file is only used under load, so `manager/src/raft/storage.rs` tests it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::process::{Output, Stdio};

use crate::support::{Node, orca_binary};

/// Files that hold no state: locks, markers, metrics, reserved space, and the copy of the binary.
const STATELESS: [&str; 13] = [
    "crashes",
    "daemon.lock",
    "formats",
    "init",
    "metrics",
    "origin",
    "reserve",
    "image/lock",
    "image/index.created",
    "image/index.spare",
    "projects/raft/log.created",
    "raft/log.created",
    "swarm/member",
];
/// Files that an operator may move away to reset them.
const OPTIONAL: [&str; 2] = ["agent.db", "contents.key"];

/// Returns the contents of the node's state files, so that a new file cannot go untested.
fn state_files(node: &Node) -> BTreeMap<String, Vec<u8>> {
    let entries = ["", "image", "projects/raft", "raft", "swarm"]
        .into_iter()
        .flat_map(|dir| fs::read_dir(node.data_dir().join(dir)).unwrap());
    let files = entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_file());
    let names = files.map(|path| path.strip_prefix(node.data_dir()).unwrap().display().to_string());
    let is_state =
        |name: &String| !STATELESS.contains(&name.as_str()) && !name.ends_with(".intake") && !name.ends_with(".new");
    names.filter(is_state).map(|name| (name.clone(), fs::read(node.data_dir().join(name)).unwrap())).collect()
}

fn unlock(node: &Node) -> Output {
    node.orca_command(&["swarm", "unlock"])
        .stdin(File::open(node.files().join("unlock-key")).unwrap())
        .output()
        .unwrap()
}

/// Starts a daemon and unlocks it if necessary. Returns the error output of the step that failed.
fn start_error(node: &Node) -> String {
    let log = node.file("attempt.log", "");
    let mut command = node.host_command(orca_binary());
    command.args(["daemon", "--data-dir"]).arg(node.data_dir()).arg("--run-dir").arg(node.run_dir());
    command.env("ORCA_NO_DEMO_IMAGE", "true").stdout(Stdio::null()).stderr(File::create(&log).unwrap());
    let mut daemon = command.spawn().unwrap();
    let is_ready = || std::os::unix::net::UnixStream::connect(node.run_dir().join("orca.sock")).is_ok();
    node.wait_for("the daemon exits or is ready", || daemon.try_wait().unwrap().is_some() || is_ready());
    let error = if is_ready() { unlock(node).stderr } else { fs::read(log).unwrap() };
    daemon.kill().unwrap();
    daemon.wait().unwrap();
    String::from_utf8_lossy(&error).into_owned()
}

/// Damages each selected file in every way, restores it, and starts the daemon again. Returns the names of the files.
fn damage_each(node: &mut Node, is_selected: impl Fn(&str) -> bool) -> Vec<String> {
    node.kill_daemon();
    let files: Vec<String> = state_files(node).into_keys().filter(|file| is_selected(file)).collect();
    let key = fs::read_to_string(node.data_dir().join("raft/key")).unwrap();
    let cluster = key.lines().find_map(|line| line.strip_prefix("cluster ")).unwrap();
    let mut problems = Vec::new();
    for file in &files {
        let path = node.data_dir().join(file);
        let saved = node.files().join("saved");
        let before = state_files(node);
        let original = &before[file];
        fs::copy(&path, &saved).unwrap();

        let mut kinds = vec![
            ("empty", Some(Vec::new())),
            // The length is odd, because a database that has lost only whole, unused pages is still valid.
            ("truncated", Some(original[..(original.len() * 2 / 3) | 1].to_vec())),
            ("corrupt", Some(vec![0xff; original.len()])),
        ];

        if let Some(text) = str::from_utf8(original).ok().filter(|text| text.contains(cluster)) {
            let other = model::ClusterId::from_random(1).to_string();
            kinds.push(("of another cluster", Some(text.replace(cluster, &other).into_bytes())));
        }

        kinds.extend((!OPTIONAL.contains(&file.as_str())).then_some(("missing", None)));
        for (kind, damage) in kinds {
            damage.map_or_else(|| fs::remove_file(&path), |bytes| fs::write(&path, bytes)).unwrap();
            let error = start_error(node);
            if !error.contains(path.to_str().unwrap()) || !error.contains("run `mv ") {
                problems.push(format!("{file} is {kind}: {error}"));
            }
        }

        fs::copy(&saved, &path).unwrap();
        // Opening a database changes its bytes, so the caller checks the databases by their records.
        let after = state_files(node);
        let changed = before.keys().filter(|other| !other.ends_with("db") && after.get(*other) != before.get(*other));
        problems.extend(changed.map(|other| format!("damage to {file} changed {other}")));
    }

    // Fail only with a running daemon, which removes the node's containers.
    eprintln!("{}", problems.join("\n"));
    node.start_daemon();
    assert!(problems.is_empty());
    files
}

#[test]
fn daemon_names_a_damaged_file_and_recovers_when_it_is_restored() {
    // A restored manager depends on a Raft snapshot.
    let mut node = Node::start().with_busybox();
    node.ok(&["swarm", "init", "--advertise-addr", "127.0.0.1"]);
    node.ok(&["secret", "create", "precious", node.file("secret", "tiger").to_str().unwrap()]);
    node.file("backup-key", &node.ok(&["swarm", "backup", "-q", "backup"]));
    node.ok(&["swarm", "leave", "--force"]);
    node.ok(&["swarm", "restore", "--discard", "--key-file=backup-key", "--advertise-addr=127.0.0.1", "backup"]);
    node.ok(&[
        "service",
        "create",
        "--name=kept",
        "--secret=precious",
        "--stop-grace-period=0s",
        "busybox",
        "sleep",
        "600",
    ]);
    let container = node.ok(&["ps", "-q"]);
    let assert_intact = |node: &Node| {
        assert!(node.ok(&["secret", "ls"]).contains("precious"));
        assert!(node.ok(&["images"]).contains("busybox"));
        assert_eq!(node.ok(&["exec", container.trim(), "cat", "/run/secrets/precious"]), "tiger");
    };

    node.file("unlock-key", "");
    assert_eq!(
        damage_each(&mut node, |_| true).join(" "),
        "agent.db contents.key image/index.json node.json projects/raft/key projects/raft/log.redb projects/raft/snapshot raft/key raft/log.redb raft/snapshot swarm/key.pem swarm/node.json"
    );
    assert_intact(&node);

    node.kill_daemon();
    fs::remove_file(node.data_dir().join("contents.key")).unwrap();
    node.start_daemon();
    node.wait_for("the secrets are stored again", || node.data_dir().join("contents.key").exists());

    // Disabling autolock deletes the agent's key, and enabling it again must create a new one.
    for (flag, deleted) in
        [("--autolock=true", "key.pem"), ("--autolock=false", "agent.pem"), ("--autolock=true", "key.pem")]
    {
        node.ok(&["swarm", "update", flag]);
        node.wait_for("the setting is applied", || !node.data_dir().join("swarm").join(deleted).exists());
    }
    node.file("unlock-key", &node.ok(&["swarm", "unlock-key", "-q"]));
    assert_eq!(
        damage_each(&mut node, |file| file.starts_with("raft/") || file.starts_with("swarm/")).join(" "),
        "raft/key raft/log.redb raft/snapshot swarm/agent.pem swarm/key.sealed swarm/node.json"
    );
    assert!(unlock(&node).status.success());
    assert_intact(&node);
}

#[test]
fn container_that_the_data_directory_does_not_know_is_killed_at_startup() {
    let mut node = Node::start().with_busybox();
    let database = node.data_dir().join("agent.db");
    let saved = node.files().join("saved");
    node.ok(&["run", "-d", "--name=known", "busybox", "sleep", "600"]);
    node.kill_daemon();
    fs::copy(&database, &saved).unwrap();

    node.start_daemon();
    let id = node.ok(&["run", "-d", "--name=later", "--cgroup-parent=nested", "busybox", "sleep", "600"]);
    let pid = node.ok(&["inspect", "-f", "{{.State.Pid}}", "later"]);
    node.ok(&["pause", "later"]);

    node.kill_daemon();
    fs::copy(&saved, &database).unwrap();
    fs::remove_dir_all(node.data_dir().join("containers").join(id.trim())).unwrap();
    node.start_daemon();

    assert!(fs::read_link(format!("/proc/{}/exe", pid.trim())).is_err());
    node.ok(&["exec", "known", "true"]);
    node.wait_for("the shim has exited", || crate::leak_check::processes(id.trim()).is_empty());
}
