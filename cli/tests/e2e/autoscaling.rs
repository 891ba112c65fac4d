//! Tests for autoscaling by CPU use.

use crate::support::Node;

const STACK: &str = r#"
services:
  spin:
    image: busybox
    command: sh -c "while :; do :; done"
    stop_signal: SIGKILL
    deploy:
      resources: {limits: {cpus: "0.05"}}
      x-orca-autoscale: {max: 2, cpu: 5%}
"#;

#[test]
fn cpu_use_adds_a_replica_that_a_deployment_keeps() {
    let node = Node::start().with_busybox();
    node.ok(&["swarm", "init", "--advertise-addr", "127.0.0.1"]);
    let file = node.file("stack.yml", STACK);
    let deploy = || node.ok(&["stack", "deploy", "-c", file.to_str().unwrap(), "app"]);
    let why = || node.ok(&["why", "app_spin"]);

    deploy();
    node.wait_for("a second replica runs", || node.ok(&["service", "ls"]).contains("2/2"));
    assert!(why().contains("CPU use was"), "{}", why());

    deploy();
    assert!(node.ok(&["service", "ls"]).contains("2/2"));
    assert_eq!(why().matches("Scaled from").count(), 1);

    node.ok(&["service", "scale", "app_spin=0"]);
    assert!(!why().contains("is autoscaled"), "{}", why());
}
