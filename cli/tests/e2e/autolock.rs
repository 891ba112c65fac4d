//! Tests for autolock: managers that need an unlock key to start.

use testkit::Cluster;

use crate::cluster::{node_ls, start, with_busybox};

/// Returns the line of a host's Raft key file that says whether the key is wrapped.
fn raft_key_kind(cluster: &Cluster, number: usize) -> String {
    let text = std::fs::read_to_string(cluster.host(number).data_dir().join("raft/key")).unwrap();
    text.lines().nth(1).unwrap().to_owned()
}

fn unlock(cluster: &Cluster, number: usize, key: &str) -> String {
    let output = cluster.host(number).orca_with(&["swarm", "unlock"], key);
    if output.status.success() { String::new() } else { String::from_utf8_lossy(&output.stderr).into_owned() }
}

#[test]
fn locked_manager_needs_key_while_containers_keep_running() {
    let mut cluster = start(3);
    with_busybox(&cluster);
    let first = cluster.host(1);
    let init_output = first.ok(&["swarm", "init", "--autolock", "--advertise-addr", "10.77.0.1"]);
    let key = first.ok(&["swarm", "unlock-key", "-q"]);
    assert!(key.starts_with("ORCAKEY-1-"), "{init_output}");
    assert!(init_output.contains(key.trim()), "{init_output}");

    let token = first.ok(&["swarm", "join-token", "-q", "manager"]);
    for number in [2, 3] {
        cluster.host(number).ok(&["swarm", "join", "--token", token.trim(), "10.77.0.1"]);
    }

    // Every manager's Raft key is wrapped, and the unlock key is not stored on any disk.
    cluster.wait_for("all Raft keys are wrapped", || {
        (1..=3).all(|number| raft_key_kind(&cluster, number) == "kind wrapped")
    });

    // The manager's node key is wrapped too. Its agent uses a separate key with the worker role.
    let has_plain_node_key =
        |cluster: &Cluster, number: usize| cluster.host(number).data_dir().join("swarm/key.pem").exists();
    cluster.wait_for("no manager key is on disk in plain text", || {
        (1..=3).all(|number| !has_plain_node_key(&cluster, number))
    });

    let digits = key.trim().trim_start_matches("ORCAKEY-1-").to_owned();
    for number in 1..=3 {
        let data = cluster.host(number).data_dir();
        let found = std::process::Command::new("grep").args(["-rqF", &digits]).arg(data).status().unwrap();
        assert!(!found.success(), "the unlock key is on the disk of host{number}");
    }

    assert!(unlock(&cluster, 1, &key).contains("swarm is not locked"));
    let first = cluster.host(1);
    let id = first.ok(&["run", "-d", "--network", "none", "busybox", "sleep", "600"]);
    let pid = first.ok(&["inspect", "-f", "{{.State.Pid}}", id.trim()]);
    cluster.kill_daemon(1);
    cluster.start_daemon(1);

    let first = cluster.host(1);
    // The manager reports that it is locked, and its containers are unaffected.
    assert!(first.ok(&["info"]).contains(" Swarm: locked\n  Unlock With: orca swarm unlock\n"));
    let locked = "Swarm is encrypted and needs to be unlocked before it can be used";
    for args in
        [&["node", "ls"][..], &["swarm", "join-token", "worker"], &["swarm", "unlock-key"], &["stack", "ps", "x"]]
    {
        assert!(first.fails(args).contains(locked), "{args:?}");
    }

    assert!(first.fails(&["swarm", "init", "--force-new-cluster"]).contains(locked));
    assert_eq!(first.ok(&["inspect", "-f", "{{.State.Pid}}", id.trim()]), pid);
    cluster.wait_for("the locked node's agent has a session with another manager", || {
        !first.ok(&["info"]).contains("  Error: ")
            && node_ls(cluster.host(2)).contains(&"host1 Ready Active Unreachable".into())
    });

    // Only the correct key unlocks the manager.
    assert!(unlock(&cluster, 1, "").contains("expected a key that starts with ORCAKEY-1-"));
    assert!(unlock(&cluster, 1, &format!("ORCAKEY-1-{}", "1".repeat(50))).contains("invalid key"));
    assert!(first.ok(&["info"]).contains(" Swarm: locked"));
    assert_eq!(unlock(&cluster, 1, &key), "");

    let all_ready = |cluster: &Cluster| {
        node_ls(cluster.host(1)).len() == 3 && node_ls(cluster.host(1)).iter().all(|line| line.contains(" Ready "))
    };
    cluster.wait_for("all nodes are ready", || all_ready(&cluster));
    assert_eq!(cluster.host(1).ok(&["inspect", "-f", "{{.State.Pid}}", id.trim()]), pid);

    // After a rotation, only the new key is valid.
    let wrapped = |cluster: &Cluster| std::fs::read(cluster.host(1).data_dir().join("raft/key")).unwrap();
    let before = wrapped(&cluster);
    let next = cluster.host(1).ok(&["swarm", "unlock-key", "-q", "--rotate"]);
    assert_ne!(next, key);

    // The key file is rewritten asynchronously, so wait for its content to change.
    cluster.wait_for("the Raft key is rewrapped", || wrapped(&cluster) != before);
    cluster.kill_daemon(1);
    cluster.start_daemon(1);
    assert!(unlock(&cluster, 1, &key).contains("invalid key"));
    assert_eq!(unlock(&cluster, 1, &next), "");

    cluster.wait_for("all nodes are ready", || all_ready(&cluster));
    // No key is needed once autolock is disabled.
    cluster.host(1).ok(&["swarm", "update", "--autolock=false"]);
    assert!(cluster.host(1).fails(&["swarm", "unlock-key"]).contains("no unlock key is set"));

    cluster.wait_for("all keys are unwrapped", || {
        (1..=3).all(|number| raft_key_kind(&cluster, number) == "kind plain" && has_plain_node_key(&cluster, number))
    });
    cluster.kill_daemon(1);
    cluster.start_daemon(1);
    cluster.wait_for("all nodes are ready", || all_ready(&cluster));
}
