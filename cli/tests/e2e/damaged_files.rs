//! Tests that a damaged state file stops the daemon and harms nothing else.

use std::fs;

use crate::support::Node;

#[test]
fn daemon_names_a_damaged_file_and_recovers_when_it_is_restored() {
    let mut node = Node::start().with_busybox();
    node.ok(&["swarm", "init", "--advertise-addr", "127.0.0.1"]);
    node.ok(&["secret", "create", "precious", node.file("secret", "tiger").to_str().unwrap()]);
    node.ok(&["create", "--name", "kept", "--network", "none", "busybox", "true"]);
    node.kill_daemon();
    for file in ["node.json", "agent.db", "raft/key", "raft/log.redb", "swarm/node.json", "swarm/key.pem"] {
        let path = node.data_dir().join(file);
        let (original, saved) = (fs::read(&path).unwrap(), node.files().join("saved"));
        fs::copy(&path, &saved).unwrap();
        let (truncated, corrupt) = (original[..original.len() / 3].to_vec(), vec![b'x'; original.len()]);
        let missing = (file != "agent.db").then_some(None);
        for damage in [Some(Vec::new()), Some(truncated), Some(corrupt)].into_iter().chain(missing) {
            damage.as_ref().map_or_else(|| fs::remove_file(&path), |bytes| fs::write(&path, bytes)).unwrap();
            let mut daemon = node.host_command("timeout");
            daemon.args(["60", env!("CARGO_BIN_EXE_orca"), "daemon", "--data-dir"]).arg(node.data_dir());
            let output = daemon.arg("--run-dir").arg(node.run_dir()).output().unwrap();
            let (error, size) = (String::from_utf8_lossy(&output.stderr), damage.map(|bytes| bytes.len()));
            assert!(error.contains(path.to_str().unwrap()) && error.contains("run `mv "), "{file}, {size:?}: {error}");
        }
        fs::copy(&saved, &path).unwrap();
    }
    node.start_daemon();
    assert!(node.ok(&["secret", "ls"]).contains("precious") && node.ok(&["ps", "-a"]).contains("kept"));
}
