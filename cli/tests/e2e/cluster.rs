//! Tests for clusters of several nodes, each on a separate simulated host.

use std::path::Path;

use testkit::{Cluster, Host, busybox};

use crate::cluster_identity::certificate;
use crate::support::orca_binary;

pub fn start(hosts: usize) -> Cluster {
    Cluster::start(Path::new(orca_binary()), hosts)
}

/// Imports the busybox test image on every host.
pub fn with_busybox(cluster: &Cluster) {
    let dir = tempfile::tempdir().unwrap();
    let tar = busybox(dir.path());
    for host in &cluster.hosts {
        host.ok(&["import", tar.to_str().unwrap(), "busybox", "-c", "CMD [\"sh\"]"]);
    }
}

/// Deploys the stack `shop` with `replicas` replicas.
pub fn deploy(host: &Host, replicas: u32) {
    let text = format!(
        "services:\n  web:\n    image: busybox\n    command: sleep 600\n    network_mode: none\n    stop_grace_period: 0s\n    deploy:\n      replicas: {replicas}\n"
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    host.ok(&["stack", "deploy", "-c", file.path().to_str().unwrap(), "shop"]);
}

/// Returns the node name of each running task of the stack `shop`, sorted.
pub fn task_nodes(host: &Host) -> Vec<String> {
    let output = host.orca(&["stack", "ps", "shop", "--format", "{{.Node}} {{.CurrentState}}"]);
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let running = text.lines().filter(|line| line.contains("Running"));
    let mut placement: Vec<String> = running.filter_map(|line| Some(line.split(' ').next()?.to_owned())).collect();
    placement.sort();
    placement
}

pub fn node_ls(host: &Host) -> Vec<String> {
    let format = "{{.Hostname}} {{.Status}} {{.Availability}} {{.ManagerStatus}}";
    let output = host.orca(&["node", "ls", "--format", format]);
    String::from_utf8_lossy(&output.stdout).lines().map(|line| line.trim().to_owned()).collect()
}

#[test]
fn workers_join_run_tasks_and_leave() {
    let mut cluster = start(3);
    with_busybox(&cluster);
    let first = cluster.host(1);

    // A standalone node is not a cluster yet. Creating the cluster does not affect its containers.
    assert!(first.fails(&["node", "ls"]).contains("orca swarm init"));
    assert!(first.ok(&["info"]).contains(" Swarm: inactive"));
    first.ok(&["run", "-d", "--name", "before", "--network", "none", "busybox", "sleep", "600"]);
    let pid = first.ok(&["inspect", "-f", "{{.State.Pid}}", "before"]);
    cluster.form(1, 2);

    let first = cluster.host(1);
    assert_eq!(first.ok(&["inspect", "-f", "{{.State.Pid}}", "before"]), pid);
    assert!(first.fails(&["swarm", "init"]).contains("already part of a swarm"));
    let expected = ["host1 Ready Active Leader", "host2 Ready Active", "host3 Ready Active"];
    assert_eq!(node_ls(first), expected);
    assert!(first.ok(&["node", "ls"]).contains("ENGINE VERSION"));

    let info = first.ok(&["info"]);
    assert!(info.contains(" Swarm: active"), "{info}");
    assert!(info.contains("  Nodes: 3"), "{info}");
    assert!(info.contains("  Managers: 1"), "{info}");

    // Tasks are spread across the nodes.
    deploy(first, 6);
    assert_eq!(task_nodes(first), ["host1", "host1", "host2", "host2", "host3", "host3"]);
    assert_eq!(cluster.host(2).ok(&["ps", "-q"]).lines().count(), 2);

    // A worker rejects cluster commands and points to a manager.
    assert!(cluster.host(2).fails(&["node", "ls"]).contains("not a manager"));
    // A worker keeps its role and its containers across a daemon restart.
    let before = cluster.host(2).ok(&["ps", "-q"]);
    cluster.host(2).ok(&["restart", before.lines().next().unwrap()]);
    cluster.kill_daemon(2);
    cluster.start_daemon(2);
    assert_eq!(cluster.host(2).ok(&["ps", "-q"]), before);

    let first = cluster.host(1);
    cluster.wait_for("host2 is active again", || cluster.host(2).ok(&["info"]).contains(" Swarm: active"));
    assert!(cluster.host(2).ok(&["info"]).contains("  Is Manager: false"));

    // When a worker leaves, its tasks are rescheduled and its containers are removed.
    let third = cluster.host(3);
    third.ok(&["swarm", "leave"]);
    cluster.wait_for("host3 is down", || node_ls(first).contains(&"host3 Down Active".to_owned()));
    cluster.wait_for("host3's tasks are rescheduled", || {
        task_nodes(first) == ["host1", "host1", "host1", "host2", "host2", "host2"]
    });
    cluster.wait_for("host3 has no containers left", || third.ok(&["ps", "-aq"]).is_empty());
    first.ok(&["node", "rm", "host3"]);
    assert_eq!(node_ls(first).len(), 2);

    // A node that is force-removed while it is up is locked out immediately.
    let error = first.fails(&["node", "rm", "host2"]);
    assert!(error.contains("is not down"), "{error}");
    first.ok(&["node", "rm", "--force", "host2"]);
    cluster
        .wait_for("host2 reports its removal", || cluster.host(2).ok(&["info"]).contains("removed from the cluster"));
    cluster.wait_for("host2 has stopped its tasks", || cluster.host(2).ok(&["ps", "-q"]).is_empty());

    let token = first.ok(&["swarm", "join-token", "-q", "worker"]);
    let error = cluster.host(2).fails(&["swarm", "join", "--token", token.trim(), &first.address()]);
    assert!(error.contains("`orca swarm leave --force`"), "{error}");
    assert!(!error.contains("no manager"), "{error}");
    cluster.wait_for("host1 runs all tasks", || task_nodes(first).len() == 6);
}

#[test]
fn name_of_a_cluster_network_wins_over_a_prefix_of_several_local_ids() {
    let mut cluster = start(1);
    cluster.form(1, 0);
    let host = cluster.host(1);

    // An ID starts with one of 36 characters.
    let mut seen = std::collections::BTreeSet::new();
    let create = |number| host.ok(&["network", "create", "--config-only", &format!("local{number}")]);
    let prefix = (0..37).map(|number| create(number)[..1].to_owned()).find(|it| !seen.insert(it.clone())).unwrap();
    assert!(host.fails(&["network", "inspect", &prefix]).contains("ambiguous"));

    host.ok(&["network", "create", "-d", "overlay", &prefix]);
    assert_eq!(host.ok(&["network", "inspect", "-f", "{{.Driver}}", &prefix]), "overlay\n");
}

/// Asserts that the settings passed to `swarm init` are in effect.
fn assert_init_settings_apply(cluster: &Cluster) {
    let first = cluster.host(1);
    let node_cert = api::identity::certificate(&certificate(first)).unwrap();
    let left = api::identity::not_after(&node_cert).unwrap().since(manager::raft::store::now()).as_secs();
    assert!((35 * 3600..=36 * 3600).contains(&left), "{left} s");

    first.ok(&["network", "create", "-d", "overlay", "wide"]);
    let subnet = first.ok(&["network", "inspect", "-f", "{{(index .IPAM.Config 0).Subnet}}", "wide"]);
    assert!(subnet.starts_with("10.99."), "{subnet}");
    assert!(subnet.ends_with("/26\n"), "{subnet}");

    cluster.wait_for("the data path port is open", || first.run(&["ss", "-Hlnu"]).contains(":4999 "));
    let one = [
        "service",
        "create",
        "-q",
        "--name",
        "one",
        "--network",
        "none",
        "--stop-grace-period",
        "0s",
        "busybox",
        "sleep",
        "600",
    ];

    first.ok(&one);
    first.ok(&["service", "update", "-q", "--force", "one"]);
    cluster.wait_for("the previous task is dropped from the history", || {
        first.ok(&["service", "ps", "-q", "one"]).lines().count() == 1
    });
    first.ok(&["service", "rm", "one"]);
}

#[test]
fn join_requires_valid_token() {
    let cluster = start(2);
    with_busybox(&cluster);
    let first = cluster.host(1);
    let second = cluster.host(2);
    let address = first.address();
    let pool = ["--default-addr-pool", "10.99.0.0/16", "--default-addr-pool-mask-length", "26"];
    let flags = ["--data-path-port", "4999", "--cert-expiry", "36h", "--task-history-limit", "0"];
    first.ok(&[&["swarm", "init", "--advertise-addr", &address], &pool[..], &flags].concat());
    assert_init_settings_apply(&cluster);

    let token = first.ok(&["swarm", "join-token", "-q", "worker"]);
    let token = token.trim();
    let join = |token: &str| second.fails(&["swarm", "join", "--token", token, &address]);

    // Joining does not silently discard the node's local secrets and firewall rules.
    assert!(second.orca_with(&["secret", "create", "key", "-"], "tiger").status.success());
    second.ok(&["firewall", "deny", "198.51.100.7"]);
    let error = join(token);
    assert!(error.contains("has local state"), "{error}");
    assert!(error.contains("secrets key; firewall rules (1)"), "{error}");

    second.ok(&["secret", "rm", "key"]);
    second.ok(&["firewall", "rm", "198.51.100.7"]);
    assert!(join("").contains("expected a token that starts with ORCATKN-1-"));
    assert!(join("SWMTKN-1-a-b").contains("Docker Swarm"));
    assert!(join(&token[..token.len() - 3]).contains("truncated"));

    // A token with the right cluster but the wrong secret.
    let (prefix, secret) = token.rsplit_once('-').unwrap();
    let wrong = if secret.ends_with('1') { "2" } else { "1" };
    let error = join(&format!("{prefix}-{}{wrong}", &secret[..24]));
    assert!(error.contains("join token is not valid"), "{error}");

    // Given another cluster's token, the node detects that the manager does not match the token, and sends nothing to
    // it.
    second.ok(&["swarm", "init", "--advertise-addr", &second.address()]);
    let other = second.ok(&["swarm", "join-token", "-q", "worker"]);
    second.ok(&["swarm", "leave", "--force"]);

    let error = join(other.trim());
    assert!(error.contains("not a manager of the cluster that issued the join token"), "{error}");
    // A token that has been rotated.
    let next = first.ok(&["swarm", "join-token", "-q", "--rotate", "worker"]);
    assert_ne!(next.trim(), token);
    assert!(join(token).contains("join token is not valid"));

    // An address where no manager listens.
    let error = second.fails(&["swarm", "join", "--token", next.trim(), "10.77.0.1:999"]);
    assert!(error.contains("10.77.0.1:999"), "{error}");
    let file = tempfile::NamedTempFile::new().unwrap();
    let project = "services:\n  a: {image: busybox, command: sleep 600, stop_grace_period: 0s, network_mode: none}\n";
    std::fs::write(file.path(), project).unwrap();
    second.ok(&["stack", "deploy", "-c", file.path().to_str().unwrap(), "mine"]);
    assert!(join(next.trim()).contains("that is not part of the cluster: stacks and services mine"));

    second.ok(&["swarm", "join", "--discard", "--token", next.trim(), &address]);
    cluster.wait_for("the discarded containers are removed", || second.ok(&["ps", "-aq"]).is_empty());
    // Random bytes sent to the cluster port do no harm.
    let noise = format!("head -c 100000 /dev/urandom > /dev/tcp/{address}/2377");
    second.run(&["bash", "-c", &format!("{noise}; true")]);
    assert_eq!(node_ls(first).len(), 2);
}

/// Asks host `via`, which must be running, for the host number of the leader.
fn leader(cluster: &Cluster, via: usize) -> Option<usize> {
    let nodes = node_ls(cluster.host(via));
    let leader = nodes.iter().find(|line| line.ends_with(" Leader"))?;
    leader.split(' ').next()?.strip_prefix("host")?.parse().ok()
}

#[test]
fn cluster_survives_loss_of_leader_and_worker() {
    let mut cluster = start(4);
    with_busybox(&cluster);
    cluster.form(3, 1);
    let managers = |cluster: &Cluster, via: usize| {
        node_ls(cluster.host(via)).iter().filter(|line| line.ends_with("Reachable") || line.ends_with("Leader")).count()
    };
    assert_eq!(managers(&cluster, 2), 3);

    // Any manager accepts commands.
    deploy(cluster.host(3), 4);
    cluster.wait_for("each node runs one task", || task_nodes(cluster.host(2)) == ["host1", "host2", "host3", "host4"]);

    // When the worker loses power, its task is rescheduled.
    cluster.cut_power(4);
    let took = cluster.wait_for("the task is rescheduled", || {
        let placement = task_nodes(cluster.host(1));
        placement.len() == 4 && !placement.contains(&"host4".to_owned())
    });
    eprintln!("the worker's tasks were rescheduled after {} ms", took.as_millis());

    // When the leader loses power, the next write still succeeds.
    let first = leader(&cluster, 1).unwrap();
    let other = if first == 1 { 2 } else { 1 };

    // Meanwhile, a `service create` waits for the worker to return.
    let late = ["service", "create", "-q", "--name", "late", "--network", "none", "--stop-grace-period", "0s"];
    let late = [&late[..], &["--constraint", "node.hostname==host4", "busybox", "sleep", "600"]].concat();
    let late = cluster.host(other).orca_command(&late).stderr(std::process::Stdio::piped()).spawn().unwrap();
    let late_service_exists = || !cluster.host(other).ok(&["service", "ls", "-q", "--filter", "name=late"]).is_empty();
    cluster.wait_for("the service exists", late_service_exists);
    cluster.cut_power(first);

    let prefix = std::time::Instant::now();
    cluster.host(other).ok(&["swarm", "join-token", "--rotate", "-q", "worker"]);
    eprintln!("a write took {} ms after the leader was lost", prefix.elapsed().as_millis());
    assert_ne!(leader(&cluster, other).unwrap(), first);

    // A demotion that would lose the quorum is rejected.
    let needed = cluster.host(other).fails(&["node", "demote", &cluster.host(other).name()]);
    assert!(needed.contains(&format!("{} (", cluster.host(first).name())), "{needed}");
    assert!(needed.contains("not respond"), "{needed}");

    // Both nodes return with their previous roles.
    cluster.boot(first);
    cluster.boot(4);
    cluster.wait_for("all nodes are ready again", || {
        let nodes = node_ls(cluster.host(other));
        nodes.len() == 4 && nodes.iter().all(|line| line.contains(" Ready ")) && managers(&cluster, other) == 3
    });

    let late = late.wait_with_output().unwrap();
    assert!(late.status.success(), "service create kept waiting across the failover: {late:?}");
    // A leader that shuts down gracefully transfers leadership, so there is no wait for an election.
    let second = leader(&cluster, other).unwrap();
    let via = if second == 1 { 2 } else { 1 };
    let transfers = |cluster: &Cluster| cluster.host(second).daemon_log().matches("transferring leadership").count();
    let before = transfers(&cluster);
    cluster.stop_daemon(second);
    assert_eq!(transfers(&cluster), before + 1);

    cluster.host(via).ok(&["swarm", "join-token", "--rotate", "-q", "worker"]);
    cluster.start_daemon(second);
    cluster.wait_for("three managers are reachable again", || managers(&cluster, other) == 3);

    // Demote one manager and promote the worker. A manager that is disconnected is reported as down.
    let name = cluster.host(first).name();
    cluster.host(other).ok(&["node", "demote", &name]);
    assert_eq!(managers(&cluster, other), 2, "demote waits until the manager has left the Raft group");

    cluster.wait_for("the demoted node reports that it is a worker", || {
        cluster.host(first).ok(&["info"]).contains("  Is Manager: false")
    });
    cluster.host(other).ok(&["node", "promote", "host4"]);
    cluster.wait_for("three managers are reachable again", || managers(&cluster, other) == 3);
    cluster.wait_for("host4 reports that it is a manager", || {
        cluster.host(4).ok(&["info"]).contains("  Is Manager: true")
    });
    cluster.unplug(4);
    cluster
        .wait_for("host4 is down", || node_ls(cluster.host(other)).iter().any(|line| line.starts_with("host4 Down")));
    cluster.plug(4);
    cluster.wait_for("host4 is up", || node_ls(cluster.host(other)).iter().any(|line| line.starts_with("host4 Ready")));

    // A manager demoted with `node update --role` can also be removed immediately.
    cluster.host(other).ok(&["node", "update", "--role", "worker", "host4"]);
    cluster.host(other).ok(&["node", "rm", "--force", "host4"]);
}

#[test]
fn drain_pause_and_rebalance_control_task_placement() {
    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 1);
    let first = cluster.host(1);
    deploy(first, 4);
    first.ok(&["node", "update", "--availability", "drain", "--label-add", "rack=b", "host2"]);
    cluster.wait_for("host1 runs all tasks", || task_nodes(first) == ["host1"; 4]);
    assert!(first.ok(&["node", "ls"]).contains("Drain"));

    let labels = first.ok(&["node", "inspect", "-f", "{{.Spec.Labels.rack}} {{.Spec.Availability}}", "host2"]);
    assert_eq!(labels, "b drain\n");
    assert!(first.ok(&["node", "inspect", "--pretty", "self"]).contains("Leader:\t\tYes"));
    assert_eq!(first.ok(&["node", "ps", "-q", "host1"]).lines().count(), 4);
    assert_eq!(first.ok(&["node", "ps", "-q", "--filter", "name=.", "host1"]), "", "a name is not a pattern");
    assert!(first.fails(&["node", "demote", "host1"]).contains("last manager"));

    // When the node is active again, tasks stay where they are until the user rebalances.
    first.ok(&["node", "update", "--availability", "active", "host2"]);
    let plan = first.ok(&["service", "rebalance", "--plan"]);
    assert_eq!(plan.matches("host1 -> host2 (host1 has").count(), 2, "{plan}");
    assert_eq!(task_nodes(first), ["host1"; 4]);

    first.ok(&["service", "rebalance", "shop_web"]);
    cluster.wait_for("the moved tasks have stopped on host1", || {
        task_nodes(first) == ["host1", "host1", "host2", "host2"]
    });

    // A paused node keeps its tasks, but gets no new tasks and no replacements.
    let containers = || cluster.host(2).ok(&["ps", "-q"]);
    let before = containers();
    first.ok(&["node", "update", "--availability", "pause", "host2"]);
    first.ok(&["service", "scale", "-q", "shop_web=6"]);
    assert_eq!((task_nodes(first).join(" "), containers()), ("host1 host1 host1 host1 host2 host2".into(), before));

    let again = ["service", "update", "-q", "--force", "--update-parallelism", "0", "--update-monitor", "200ms"];
    first.ok(&[&again[..], &["shop_web"]].concat());
    cluster.wait_for("host2 has no tasks", || task_nodes(first) == ["host1"; 6] && containers().is_empty());
    first.ok(&["node", "update", "--availability", "active", "host2"]);

    // A recreated service is placed on the node that holds its volume, even if that node is busy.
    let volume_service =
        ["service", "create", "-q", "--name", "keeper", "--network", "none", "--stop-grace-period", "0s"];
    let volume_service = [&volume_service[..], &["--mount", "type=volume,source=kept,target=/kept"]].concat();
    first.ok(&[&volume_service[..], &["--constraint", "node.hostname==host2", "busybox", "sleep", "600"]].concat());
    cluster
        .wait_for("the managers have recorded the volume", || first.ok(&["node", "inspect", "host2"]).contains("kept"));
    first.ok(&["service", "rm", "keeper"]);

    let busy = ["service", "create", "-q", "--network", "none", "--replicas", "3", "--stop-grace-period", "0s"];
    first.ok(&[&busy[..], &["--constraint", "node.hostname==host2", "busybox", "sleep", "600"]].concat());
    first.ok(&[&volume_service[..], &["busybox", "sleep", "600"]].concat());
    assert_eq!(first.ok(&["service", "ps", "keeper", "--format", "{{.Node}}"]).trim(), "host2");
    assert!(first.fails(&["service", "rebalance", "keeper"]).contains("it uses node-local volumes"));

    first.ok(&["stack", "rm", "shop"]);
    assert!(first.fails(&["stack", "ps", "shop"]).contains("nothing found in stack: shop"));
}
