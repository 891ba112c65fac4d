//! Tests for anti-affinity and ordered replicas.

use crate::support::Node;

const STACK: &str = r#"
services:
  db:
    image: busybox
    command: sleep 1000
    stop_signal: SIGKILL
    deploy:
      replicas: 3
      x-orca-ordered: true
      placement: {x-orca-anti-affinity: [db]}
"#;

#[test]
fn second_replica_waits_for_a_node_and_the_third_for_the_second() {
    let node = Node::start().with_busybox();
    node.ok(&["swarm", "init", "--advertise-addr", "127.0.0.1"]);
    let file = node.file("stack.yml", STACK);
    node.ok(&["stack", "deploy", "--detach=true", "-c", file.to_str().unwrap(), "app"]);

    let why = || node.ok(&["why", "app_db"]);
    node.wait_for("the second replica is pending", || why().contains("anti-affinity with app_db"));
    assert!(why().contains("the next one starts once app_db.2."), "{}", why());

    node.ok(&["service", "update", "--detach", "--anti-affinity", "none", "app_db"]);
    node.wait_for("all replicas run", || node.ok(&["service", "ls"]).contains("3/3"));
}
