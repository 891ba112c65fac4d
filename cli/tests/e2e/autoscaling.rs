//! Tests for autoscaling.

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

/// Only the second replica answers, and only once `/done` exists.
const SLOW_STACK: &str = r#"
services:
  web:
    image: busybox
    environment:
      SLOT: "{{.Task.Slot}}"
      SCRIPT: |
        #!/bin/sh
        touch /busy; until [ -e /done ]; do sleep 0.1; done; printf 'Content-Type: text/plain\r\n\r\nfinished'
    command:
      - sh
      - -c
      - mkdir -p /www/cgi-bin; cd /www; printf %s "$$SCRIPT" >cgi-bin/$$SLOT; chmod +x cgi-bin/*; exec httpd -f
    stop_signal: SIGKILL
    stop_grace_period: 100ms
    x-orca-routes: [{host: slow.test, target: 80, tls: off}]
    deploy:
      x-orca-autoscale: {min: 2, max: 2}
"#;

#[test]
fn request_outlasts_the_grace_period_of_a_removed_replica() {
    let node = Node::start().with_busybox();
    node.ok(&["swarm", "init", "--advertise-addr", "127.0.0.1"]);
    node.ok(&["stack", "deploy", "-c", node.file("stack.yml", SLOW_STACK).to_str().unwrap(), "app"]);
    let second = node.ok(&["ps", "-qf", "name=app_web.2"]);

    let mut curl = node.host_command("curl");
    curl.args(["-sf", "--noproxy", "*", "--retry", "30", "--retry-delay", "1", "--retry-all-errors"]);
    curl.args(["-H", "Host: slow.test", "http://127.0.0.1/cgi-bin/2"]);
    let request = curl.stdout(std::process::Stdio::piped()).spawn().unwrap();
    node.wait_for("the request arrives", || node.orca(&["exec", second.trim(), "ls", "/busy"]).status.success());

    node.ok(&["service", "update", "-d", "--autoscale", "min=1,max=1", "app_web"]);
    node.ok(&["exec", "-d", second.trim(), "sh", "-c", "sleep 2; touch /done"]);
    assert_eq!(request.wait_with_output().unwrap().stdout, b"finished");
    node.wait_for("the replica stops", || node.ok(&["ps", "-q"]).lines().count() == 1);
}

const IDLE_STACK: &str = r#"
services:
  web:
    image: busybox
    command: httpd -f
    stop_signal: SIGKILL
    volumes: [data:/data]
    x-orca-routes: [{host: idle.test, target: 80, tls: off}]
    deploy:
      x-orca-autoscale: {min: 0, max: 1, idle: 3s}
volumes: {data: {}}
"#;

#[test]
fn drain_fails_if_an_idle_service_could_not_wake() {
    let node = Node::start().with_busybox();
    node.ok(&["swarm", "init", "--advertise-addr", "127.0.0.1"]);
    node.ok(&["stack", "deploy", "-d", "-c", node.file("stack.yml", IDLE_STACK).to_str().unwrap(), "app"]);
    node.wait_for("the volume exists", || node.ok(&["volume", "ls", "-q"]).contains("app_data"));
    node.wait_for("the service is idle", || node.ok(&["service", "ls"]).contains("0/0"));

    let drained = node.orca(&["node", "drain", "self"]);
    let error = String::from_utf8_lossy(&drained.stderr);
    assert!(!drained.status.success());
    assert!(error.contains("Service app_web: Idle"), "{error}");
}

#[test]
fn hung_stop_hook_does_not_keep_a_project_from_waking() {
    let node = Node::start().with_busybox();
    let hook = r#"command: sh -c "touch /data/page; exec httpd -f -h /data"
    stop_grace_period: 1s
    pre_stop: [{command: sleep 100000}]"#;
    node.file("compose.yml", &IDLE_STACK.replace("command: httpd -f", hook));
    node.ok(&["up", "-d", "-p", "app"]);
    node.wait_for("the replica stops", || node.ok(&["ps", "-q"]).is_empty());

    let mut curl = node.host_command("curl");
    curl.args(["-sf", "--noproxy", "*", "-H", "Host: idle.test", "http://127.0.0.1/page"]);
    assert!(curl.status().unwrap().success());
}

#[test]
fn stop_waits_for_a_replica_that_is_scaling_down() {
    let node = Node::start().with_busybox();
    let services = r#"services:
  db: {image: busybox, command: httpd -f -h /etc, stop_signal: SIGKILL}
  web:
    depends_on: [db]
    stop_grace_period: 60s
    pre_stop: [{command: sh -c "touch /data/begun; sleep 4; wget db/hostname -O /data/flushed"}]"#;
    node.file("compose.yml", &IDLE_STACK.replace("services:\n  web:", services));
    node.ok(&["up", "-d", "-p", "app"]);

    let data = node.data_dir().join("volumes/app_data/_data");
    node.wait_for("the hook is running", || data.join("begun").exists());
    node.ok(&["compose", "-p", "app", "stop"]);

    assert_eq!(node.ok(&["ps", "-q"]), "");
    assert_ne!(std::fs::read_to_string(data.join("flushed")).unwrap(), "");
}
