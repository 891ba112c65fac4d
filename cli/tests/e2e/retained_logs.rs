//! Tests for the logs that outlive their tasks.

use std::path::Path;
use std::time::UNIX_EPOCH;

use crate::cluster;
use crate::support::{Node, orca_binary};
use crate::users::{LISTEN, as_user, create, curl, run};

const STACK: &str = "services:
  web: {image: busybox, command: sh -c 'echo $$WORD; sleep 9999', environment: [WORD], stop_grace_period: 0s}
";

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Returns the arguments that create a service whose one task runs `script` and then sleeps.
fn create_service(name: &str, flags: &str, script: &str) -> Vec<String> {
    let line = format!("service create -d --stop-grace-period=0s --name={name} {flags} busybox sh -c");
    line.split_whitespace().map(str::to_owned).chain([format!("{script}; touch /done; sleep 9999")]).collect()
}

/// Starts the node's only running service, and waits until its script has ended.
fn start_service(node: &Node, name: &str, flags: &str, script: &str) {
    node.ok(&Vec::from_iter(create_service(name, flags, script).iter().map(String::as_str)));
    node.wait_for("the script has ended", || node.orca(&["exec", name, "ls", "/done"]).status.success());
}

/// Runs `command`, and waits until the node has no containers.
fn remove_all(node: &Node, command: &str) {
    node.ok(&words(command));
    node.wait_for("the containers are removed", || node.ok(&words("ps -aq")).is_empty());
}

fn run_and_remove(node: &Node, name: &str, flags: &str, script: &str) {
    start_service(node, name, flags, script);
    remove_all(node, &format!("service rm {name}"));
}

fn retained(node: &Node) -> usize {
    std::fs::read_dir(node.data_dir().join("logs")).into_iter().flatten().count()
}

#[test]
fn logs_outlive_their_tasks_their_service_and_the_daemon() {
    let mut node = Node::start().with_busybox();
    start_service(&node, "web", "", "echo one; echo two");
    let task = node.ok(&words("service ps -q web"));
    remove_all(&node, "service rm web");
    run_and_remove(&node, "web", "", "echo three");
    run_and_remove(&node, "secret", "--log-driver=none", "echo hidden");
    node.ok(&words("run --rm busybox echo standalone"));
    assert_eq!(retained(&node), 2);

    node.kill_daemon();
    node.start_daemon();
    assert!(node.fails(1, &words("service logs web")).contains("web"));
    assert!(node.fails(1, &words("service logs --since 1h secret")).contains("secret"));
    assert_eq!(node.ok(&words("service logs --raw --since 1h web")), "one\ntwo\nthree\n");
    assert_eq!(node.ok(&["service", "logs", "--raw", "--since", "1h", task.trim()]), "one\ntwo\n");

    start_service(&node, "web", "", "echo four");
    node.wait_for("the line is logged", || node.ok(&words("service logs --raw web")) == "four\n");
    assert_eq!(node.ok(&words("service logs --raw --since 1h --tail 2 web")), "two\nthree\nfour\n");

    let stamped = node.ok(&words("service logs -t --since 1h web"));
    let third = words(stamped.lines().nth(2).unwrap());
    assert!(stamped.contains(&format!(" web.1.{:.12}@", task.trim())), "{stamped}");
    assert_eq!(node.ok(&["service", "logs", "--raw", "--until", third[0], "web"]), "one\ntwo\nthree\n");
    assert_eq!(node.ok(&["service", "logs", "--raw", "--since", third[0], "web"]), "three\nfour\n");

    let soon = UNIX_EPOCH.elapsed().unwrap().as_secs() + 1;
    let followed = node.ok(&words(&format!("service logs --raw --follow --since 1h --until {soon} web")));
    assert_eq!(followed, "one\ntwo\nthree\nfour\n");

    node.ok(&words("system prune --force"));
    assert_eq!(retained(&node), 2);
    node.reset();
    assert_eq!(retained(&node), 0);
}

#[test]
fn chatty_service_evicts_its_own_logs_and_no_log_takes_the_reserve() {
    let mut node = Node::prepare(&[]);
    node.mount_disk("400m");
    let file = node.file("daemon.json", r#"{"log-retention-size": "1m"}"#);
    node.add_args(&["--config-file", file.to_str().unwrap()]);
    node.start_daemon();
    let node = node.with_busybox();
    let logs = |name: &str| node.ok(&["service", "logs", "--raw", "--since", "1h", name]);

    run_and_remove(&node, "quiet", "", "echo important");
    run_and_remove(&node, "chatty", "--log-opt=max-size=200k --log-opt=max-file=20", "seq 40000");
    node.wait_for("the oldest lines are deleted", || !logs("chatty").starts_with("1\n"));
    assert!(logs("chatty").ends_with("39999\n40000\n"));
    assert_eq!(logs("quiet"), "important\n");

    // The disk is left with 1 MiB, where the reserve is 8 MiB.
    let filler = node.data_dir().join("filler");
    let script = format!("cat /dev/zero >{0}; truncate -s -1M {0}", filler.display());
    node.in_host(&["sh", "-c", &script]);
    node.wait_for("the logs make room", || retained(&node) == 0);
    std::fs::remove_file(filler).unwrap();

    run_and_remove(&node, "quiet", "", "echo brief");
    assert_eq!(logs("quiet"), "brief\n");
    node.file("daemon.json", r#"{"log-retention": "1s"}"#);
    node.in_host(&["sh", "-c", &format!("kill -HUP {}", node.daemon_pid())]);
    node.wait_for("the log expires", || retained(&node) == 0);
}

#[test]
fn logs_that_exceed_the_merge_buffer_stay_in_time_order() {
    let node = Node::start_with(&["--log-retention-size=200m"]).with_busybox();
    let script =
        |first: u32| format!(r#"awk 'BEGIN {{ for (i = 0; i < 12000; i++) printf "%d %4000s\n", {first} + i, "" }}'"#);
    run_and_remove(&node, "web", "", &script(0));
    start_service(&node, "web", "", &format!("{}; echo 24000", script(12_000)));
    node.wait_for("all is logged", || node.ok(&words("service logs --raw --tail 1 web")) == "24000\n");

    let text = node.ok(&words("service logs --raw --since 1h web"));
    let numbers = text.lines().map(|line| line.trim().parse::<u32>().unwrap());
    assert!(numbers.eq(0..=24_000), "every line once, in order");
}

#[test]
fn user_reads_only_the_retained_logs_of_its_current_services() {
    let node = Node::start_with(&LISTEN).with_busybox();
    node.ok(&words("swarm init --advertise-addr 127.0.0.1"));
    let file = node.file("stack.yml", STACK);
    let orca = |user: &Path, line: &str| run(as_user(node.host_command(orca_binary()), user, &words(line)));
    let deploy = |word: &str| {
        let mut command = node.orca_command(&["stack", "deploy", "--detach", "-c", file.to_str().unwrap(), "shop"]);
        command.env("WORD", word);
        run(command).unwrap();
        node.wait_for("the task has logged", || node.ok(&words("service logs --raw shop_web")).contains(word));
    };

    deploy("former");
    let container = node.ok(&words("ps -q --no-trunc"));
    remove_all(&node, "stack rm shop");
    assert_eq!(node.ok(&words("stack logs --raw shop")), "former\n");

    let owner = create(&node, &["ci", "--role=deployer", "--stack=shop"]);
    let outsider = create(&node, &["bob", "--role=deployer", "--stack=blog"]);
    let viewer = create(&node, &["ann", "--role=viewer"]);
    assert!(orca(&owner, "stack logs shop").is_err());
    assert!(orca(&owner, "service logs --since 1h shop_web").is_err());

    node.wait_for("the network is removed", || !node.ok(&words("network ls")).contains("shop_"));
    deploy("current");
    remove_all(&node, "service scale -d shop_web=0");
    assert_eq!(orca(&viewer, "stack logs --raw shop").unwrap(), "former\ncurrent\n");
    assert_eq!(orca(&owner, "stack logs --raw shop").unwrap(), "current\n");
    assert!(orca(&owner, &format!("logs {}", container.trim())).is_err());
    assert!(orca(&outsider, "stack logs shop").is_err());
    assert!(orca(&outsider, "service logs --since 1h shop_web").is_err());

    let api = |user: &Path| run(curl(&node, user, "/services/shop_web/logs?stdout=1&since=1", &[])).unwrap();
    assert!(api(&viewer).contains("former"));
    assert!(api(&owner).contains("current"));
    assert!(!api(&owner).contains("former"));
}

#[test]
fn node_that_no_longer_runs_a_service_serves_its_logs() {
    let mut cluster = cluster::start(2);
    cluster::with_busybox(&cluster);
    cluster.form(1, 1);
    let [manager, worker] = [1, 2].map(|number| cluster.host(number));
    let logs = || manager.ok(&words("service logs --no-task-ids --since 1h web"));

    let create = create_service("web", "--constraint=node.hostname==host2", "echo up");
    manager.ok(&Vec::from_iter(create.iter().map(String::as_str)));
    cluster.wait_for("the worker's task has logged", || logs().contains("up"));
    manager.ok(&words("service scale -d web=0"));
    cluster.wait_for("its container is removed", || worker.ok(&words("ps -aq")).is_empty());

    let moved = "--constraint-rm=node.hostname==host2 --constraint-add=node.hostname==host1";
    manager.ok(&words(&format!("service update -d --replicas=1 {moved} web")));
    cluster.wait_for("the manager's task has logged", || logs().contains("host1"));
    assert_eq!(logs(), "web.1@host2    | up\nweb.1@host1    | up\n");
}
