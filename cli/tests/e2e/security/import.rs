//! `swarm join --import` needs a manager's approval, and replica counts are bounded.

use crate::cluster::{start, with_busybox};

/// Extracts the import ID from the error that `swarm join --import` prints while the import awaits approval.
pub fn requested_id(error: &str) -> String {
    let (_, rest) = error.split_once("`orca swarm import approve ").unwrap_or_else(|| panic!("{error}"));
    rest.split('`').next().unwrap().to_owned()
}

const PROJECT: &str = "
services:
  web:
    image: busybox
    command: sleep 600
    stop_grace_period: 0s
    cap_add: [NET_ADMIN]
    networks: {net: {ipv4_address: 10.97.0.5}}
networks: {net: {driver: overlay, attachable: true, ipam: {config: [{subnet: 10.97.0.0/24}]}}}
";

#[test]
fn import_needs_approval_of_exact_content() {
    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 0);
    let joiner = cluster.host(2);
    assert!(joiner.orca_with(&["compose", "-p", "mine", "-f", "-", "up", "-d"], PROJECT).status.success());
    let inspect = ["inspect", "-f", "{{.Id}} {{.State.Pid}}", "mine-web-1"];
    let container = joiner.ok(&inspect);
    let manager = cluster.host(1);
    let (token, address) = (manager.ok(&["swarm", "join-token", "-q", "worker"]), manager.address());
    let join = ["swarm", "join", "--import", "--token", token.trim(), &address];

    // Without approval neither side changes.
    let first = requested_id(&joiner.fails(&join));
    assert_eq!(manager.ok(&["service", "ls", "-q"]), "");
    assert!(!manager.ok(&["network", "ls"]).contains("mine_net"));
    assert_eq!(manager.ok(&["node", "ls", "-q"]).lines().count(), 1);
    assert_eq!(joiner.ok(&inspect), container);
    assert_eq!(manager.ok(&["swarm", "import", "ls", "-q"]).trim(), first);
    assert!(manager.fails(&["swarm", "import", "approve", &first]).contains("no terminal"));
    assert_eq!(requested_id(&joiner.fails(&join)), first);
    let shown = manager.ok(&["swarm", "import", "approve", "--yes", &first]);
    for text in
        ["mine-web (project mine)", "NET_ADMIN", "10.97.0.0/24", "EVERY node will send its traffic", &joiner.address()]
    {
        assert!(shown.contains(text), "{text}: {shown}");
    }

    // The approval does not cover a secret that was added after it.
    assert!(joiner.orca_with(&["secret", "create", "key", "-"], "canary").status.success());
    let second = requested_id(&joiner.fails(&join));
    assert_ne!(second, first);
    manager.ok(&["swarm", "import", "rm", &first]);
    let shown = manager.ok(&["swarm", "import", "approve", "--yes", &second]);
    assert!(shown.contains("Secrets:\n  key\n") && !shown.contains("canary"), "{shown}");

    // An approval is stored in the Raft log, so it survives a leader restart.
    cluster.kill_daemon(1);
    cluster.start_daemon(1);
    let (manager, joiner) = (cluster.host(1), cluster.host(2));
    assert_eq!(manager.ok(&["swarm", "import", "ls", "-q"]).trim(), second);
    joiner.ok(&join);
    cluster.wait_for("the service runs", || manager.ok(&["service", "ls"]).contains("1/1"));
    assert_eq!(joiner.ok(&inspect), container);
    assert_eq!(manager.ok(&["swarm", "import", "ls", "-q"]), "");
    assert!(manager.fails(&["swarm", "import", "approve", "--yes", &second]).contains("no pending import"));
    assert!(manager.ok(&["system", "audit"]).contains(&second));

    // Every command rejects an absurd replica count with the same error.
    manager.ok(&["service", "create", "-d", "--name", "idle", "--replicas", "0", "busybox"]);
    let huge = "services: {web: {image: busybox, deploy: {replicas: 4294967295}}}";
    for args in [
        "service create -d --replicas 4294967295 busybox",
        "service create -d --mode replicated-job --replicas 4294967295 busybox",
        "service scale -d idle=4294967295",
        "service update -d --replicas 4294967295 idle",
        "stack deploy -d -c - huge",
        "compose -p huge -f - up -d",
    ] {
        let output = manager.orca_with(&Vec::from_iter(args.split(' ')), huge);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains("4294967295 replicas are too many"), "{args}: {error}");
    }
}
