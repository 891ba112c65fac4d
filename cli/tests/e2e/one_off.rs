//! Tests for `orca service run SERVICE COMMAND`.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use crate::attach::PtySession;
use crate::cluster::{start, with_busybox};
use crate::support::{Node, orca_binary};
use crate::users::{LISTEN, as_user, assert_fails, create, run};

const STACK: &str = "services:
  web:
    image: busybox
    environment: {GREETING: hello}
    stop_grace_period: 0s
    deploy: {replicas: 0}
";

#[test]
fn command_runs_on_a_worker_and_ends_with_its_client() {
    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 1);
    let manager = cluster.host(1);
    assert!(manager.orca_with(&["stack", "deploy", "-c", "-", "shop"], STACK).status.success());
    let shell = |flag: &'static str, script: &'static str| {
        ["service", "run", "--constraint=node.role==worker", flag, "shop_web", "sh", "-c", script]
    };

    let piped = manager.orca_with(&shell("-i", "echo $GREETING; wc -c; exit 7"), &"x".repeat(3_000_000));
    assert_eq!(String::from_utf8_lossy(&piped.stdout), "hello\n3000000\n", "{piped:?}");
    assert_eq!(piped.status.code(), Some(7));
    assert_eq!(manager.orca(&["service", "run", "shop_web", "/none"]).status.code(), Some(127));

    let terminal = PtySession::spawn(manager.orca_command(&shell("-it", "stty size; read line; exit 3")));
    terminal.wait_for("30 90");
    terminal.send_keys("line\n");
    assert_eq!(terminal.exit_code(), Some(3));
    cluster.wait_for("the jobs are removed", || manager.ok(&["service", "ls", "-q"]).lines().count() == 1);

    let mut command = manager.orca_command(&shell("-uroot", "echo up; sleep 9999"));
    let mut client = command.stdout(Stdio::piped()).spawn().unwrap();
    assert_eq!(BufReader::new(client.stdout.as_mut().unwrap()).skip_until(b'\n').unwrap(), 3);
    assert_ne!(cluster.host(2).ok(&["ps", "-q"]), "");
    client.kill().unwrap();
    client.wait().unwrap();
    cluster.wait_for("the task is stopped", || cluster.host(2).ok(&["ps", "-q"]).is_empty());
}

#[test]
fn only_the_deployer_of_the_stack_runs_commands() {
    let node = Node::start_with(&LISTEN).with_busybox();
    node.ok(&["swarm", "init", "--advertise-addr=127.0.0.1"]);
    node.ok(&["stack", "deploy", "-c", node.file("shop.yml", STACK).to_str().unwrap(), "shop"]);
    let greet = |user: &[&str]| {
        let args = ["service", "run", "shop_web", "sh", "-c", "echo $GREETING"];
        as_user(node.host_command(orca_binary()), &create(&node, user), &args)
    };

    assert!(run(greet(&["ann", "--role=deployer", "--stack=shop"])).unwrap().starts_with("hello\n"));
    assert_fails(greet(&["bob", "--role=deployer", "--stack=blog", "--read-all"]), "outside the stacks");
    assert_fails(greet(&["eve", "--role=viewer"]), "permission denied");
}
