//! Tests for lifecycle hooks: `pre_start` steps, `post_start` commands, and `pre_stop` commands that run before the
//! stop signal.

use crate::support::Node;

/// Project in which each command appends a line to a file in the volume, to record the execution order.
const FILE: &str = r#"
name: hooked
services:
  db:
    image: busybox
    user: "1000"
    command: [sh, -c, "trap 'echo term >> /log/order; exit 0' TERM; echo begun; while :; do sleep 0.05 & wait $$!; done"]
    environment: {FROM: container}
    volumes: ["log:/log"]
    post_start:
      - command: chmod 777 /log
        user: root
      - command: [sh, -c, "sleep 0.3; echo post $$(id -u) $$(pwd) $$FROM $$MORE >> /log/order"]
        working_dir: /tmp
        environment: [MORE=hook]
    pre_stop:
      - command: sh -c 'sleep 0.3; echo pre >> /log/order'
      - command: "false"
      - command: sh -c 'echo last >> /log/order'
  web:
    image: busybox
    command: sh -c 'echo dependent >> /log/order; exec sleep 1000'
    stop_signal: SIGKILL
    volumes: ["log:/log"]
    depends_on: [db]
volumes: {log: {}}
"#;

#[test]
fn post_start_and_pre_stop_hooks_run_in_order() {
    let node = Node::start().with_busybox();
    let file = node.file("compose.yml", FILE);
    let compose = |args: &[&str]| node.ok(&[&["compose", "-f", file.to_str().unwrap()], args].concat());
    let order = || node.ok(&["run", "--rm", "-v", "hooked_log:/log", "busybox", "cat", "/log/order"]);
    compose(&["up", "-d"]);
    node.wait_for("the dependent service has started", || order().contains("dependent"));
    node.wait_for("the signal trap is set", || node.ok(&["logs", "hooked-db-1"]).contains("begun"));

    let after_start = "post 1000 /tmp container hook\ndependent\n";
    assert_eq!(order(), after_start, "a dependent waits for the hooks");
    let stop = node.orca(&["compose", "-f", file.to_str().unwrap(), "stop", "-t", "30", "db"]);
    let progress = String::from_utf8_lossy(&stop.stderr);
    assert!(stop.status.success(), "{progress}");
    assert!(progress.contains("pre_stop hook 2 (false) exited with status 1"), "{progress}");
    assert_eq!(order(), format!("{after_start}pre\nlast\nterm\n"), "a failing pre_stop hook does not prevent the stop");

    compose(&["start", "db"]);
    node.wait_for("the post_start hooks run again", || order().matches("post").count() == 2);
    compose(&["kill", "db"]);
    node.wait_for("db has exited", || compose(&["ps", "-q"]).lines().count() == 1);
    assert_eq!(order().matches("pre").count(), 1, "kill skips the pre_stop hooks");
    compose(&["down", "-v"]);
}

#[test]
fn failing_post_start_hook_fails_up_and_blocks_dependents() {
    let node = Node::start().with_busybox();
    let text = r#"
name: failing
services:
  app:
    image: busybox
    command: sleep 1000
    stop_signal: SIGKILL
    restart: always
    post_start: [{command: sh -c 'echo the table is locked >&2; exit 3'}]
  web: {image: busybox, command: sleep 1000, stop_signal: SIGKILL, depends_on: [app]}
"#;

    let file = node.file("compose.yml", text);
    let file = file.to_str().unwrap();
    let error = node.fails(1, &["up", "-d", "-f", file]);
    assert!(error.contains("failing-app-1: post_start hook 1"), "{error}");
    assert!(error.contains("exited with status 3: the table is locked"), "{error}");
    assert_eq!(node.ok(&["ps", "--format", "{{.Names}}"]), "failing-app-1\n", "the container keeps running");

    node.file("compose.yml", &text.replace("exit 3", "exit 0"));
    node.ok(&["up", "-d", "-f", file]);
    assert_eq!(node.ok(&["ps", "-q"]).lines().count(), 2, "up succeeds once the hook is fixed");
    node.ok(&["down", "-f", file]);
}

#[test]
fn hanging_pre_stop_hook_does_not_block_service_removal() {
    let node = Node::start().with_busybox();
    let text = r#"
services:
  web:
    image: busybox
    command: sleep 1000
    network_mode: none
    stop_signal: SIGKILL
    stop_grace_period: 200ms
    pre_stop: [{command: sleep 1000}]
"#;

    let file = node.file("compose.yml", text).display().to_string();
    node.ok(&["stack", "deploy", "-q", "-c", &file, "shop"]);
    node.ok(&["service", "rm", "shop_web"]);
    node.wait_for("the container is removed", || node.ok(&["ps", "-aq"]).is_empty());
}

#[test]
fn interrupted_hook_reruns_after_daemon_restart() {
    let mut node = Node::start().with_busybox();
    let text = r#"
name: cut
services:
  app:
    image: busybox
    command: sleep 1000
    stop_signal: SIGKILL
    volumes: ["log:/log"]
    post_start:
      - command: sh -c 'echo first >> /log/order'
      - command: sh -c 'echo second >> /log/order; until [ -e /log/go ]; do sleep 0.05; done; echo done >> /log/order'
    pre_stop:
      - command: sh -c 'echo bye >> /log/order; until [ -e /log/leave ]; do sleep 0.05; done; echo left >> /log/order'
volumes: {log: {}}
"#;

    let file = node.file("compose.yml", text).display().to_string();
    let log = node.data_dir().join("volumes/cut_log/_data");
    let order = || std::fs::read_to_string(log.join("order")).unwrap_or_default();
    let mut up = node.orca_command(&["up", "-d", "-f", &file]).spawn().unwrap();
    node.wait_for("the second hook is running", || order() == "first\nsecond\n");
    node.kill_daemon();
    node.start_daemon();
    node.wait_for("the second hook is restarted", || order() == "first\nsecond\nsecond\n");
    std::fs::write(log.join("go"), "").unwrap();
    assert!(up.wait().unwrap().success(), "up kept waiting across the daemon restart");
    assert_eq!(order(), "first\nsecond\nsecond\ndone\n", "each hook completed once");

    let mut stop = node.orca_command(&["compose", "-f", &file, "stop"]).spawn().unwrap();
    node.wait_for("the pre_stop hook is running", || order().ends_with("bye\n"));
    node.kill_daemon();
    node.start_daemon();
    node.wait_for("the pre_stop hook is restarted", || order().ends_with("bye\nbye\n"));
    std::fs::write(log.join("leave"), "").unwrap();
    assert!(stop.wait().unwrap().success(), "stop kept waiting across the daemon restart");
    assert_eq!(node.ok(&["ps", "-q"]), "");
    assert!(order().ends_with("bye\nbye\nleft\n"), "{}", order());
    node.ok(&["down", "-v", "-f", &file]);
}

#[test]
fn down_waits_for_slow_hooks_and_reports_failed_ones() {
    let node = Node::start().with_busybox();
    let text = r#"
name: slow
services:
  plain: &plain
    image: busybox
    command: sleep 1000
    init: true
    stop_grace_period: 1s
    pre_stop: [{command: sh -c "sleep 3; exit 7"}]
  scaled: {<<: *plain, deploy: {x-orca-autoscale: {min: 1, max: 2, cpu: 70%}}}
  job: {<<: *plain, deploy: {x-orca-schedule: {cron: "* * * * * *"}}}
"#;
    node.file("compose.yml", text);
    node.ok(&["up", "-d"]);
    node.wait_for("all services run", || node.ok(&["ps", "-q"]).lines().count() == 3);

    let down = node.orca(&["down"]);
    let progress = String::from_utf8_lossy(&down.stderr);
    assert!(down.status.success(), "{progress}");
    assert_eq!(progress.matches("exited with status 7").count(), 2, "{progress}");
    assert!(progress.lines().any(|line| line.contains("job") && line.contains("timed out after 1s")), "{progress}");
}

#[test]
fn up_during_a_stop_hook_cancels_down_and_keeps_the_dependencies() {
    let node = Node::start().with_busybox();
    let text = r"
name: raced
services:
  db: {image: busybox, command: sleep 1000, init: true}
  app:
    image: busybox
    command: sleep 1000
    init: true
    depends_on: [db]
    volumes: [log:/log]
    pre_stop: [{command: sh -c 'touch /log/begun; until test -e /log/go; do sleep 0.05; done'}]
volumes: {log: {}}
";
    node.file("compose.yml", text);
    node.ok(&["up", "-d"]);
    let log = node.data_dir().join("volumes/raced_log/_data");
    let db_pid = || node.ok(&["inspect", "-f", "{{.State.Pid}}", "raced-db-1"]);
    let before = db_pid();

    let mut down = node.orca_command(&["down"]).spawn().unwrap();
    node.wait_for("the hook is running", || log.join("begun").exists());
    let mut up = node.orca_command(&["up", "-d"]).spawn().unwrap();
    node.wait_for("down has ended", || down.try_wait().unwrap().is_some());
    assert!(!down.wait().unwrap().success());

    std::fs::write(log.join("go"), "").unwrap();
    assert!(up.wait().unwrap().success());
    assert_eq!(db_pid(), before);
}

#[test]
fn hung_pre_stop_hook_does_not_block_a_reset() {
    let mut node = Node::start().with_busybox();
    let text = r"
services:
  db: {image: busybox, command: sleep 1000, restart: always, pre_stop: [{command: sleep 1000}]}
  app: {image: busybox, command: sleep 1000, depends_on: [db], pre_stop: [{command: sleep 1000}]}
";
    node.file("compose.yml", text);
    node.ok(&["up", "-d"]);
    node.reset();
}

/// Project in which each `pre_start` step and each replica appends a line to a file in the volume.
const PRE_START_FILE: &str = r#"
name: stepped
services:
  db:
    image: busybox
    command: [sh, -c, "mkdir /www && echo up > /www/index.html; exec httpd -f -p 80 -h /www"]
    stop_signal: SIGKILL
    # Holds back the steps until the server listens.
    post_start: [{command: [sh, -c, "until netstat -ltn | grep -q :80; do sleep 0.05; done"]}]
  app:
    image: busybox
    user: "1000"
    working_dir: /tmp
    command: sh -c 'echo app >> /log/order; exec sleep 1000'
    stop_signal: SIGKILL
    environment: {FROM: service}
    volumes: ["log:/log", "/anonymous"]
    tmpfs: /scratch
    scale: 2
    depends_on: [db]
    pre_start:
      - command: chmod 777 /log
        user: root
      - command: [sh, -c, "wget -qO- http://db/ >> /log/order; echo $$(id -u) $$(pwd) $$FROM $$MORE $$(ls -d /scratch /anonymous 2>/dev/null | wc -l) >> /log/order"]
        environment: [MORE=step]
      - command: [sh, -c, "echo last >> /log/order"]
        image: busybox:other
volumes: {log: {}}
"#;

#[test]
fn pre_start_steps_run_once_before_replicas() {
    let node = Node::start().with_busybox();
    node.ok(&["tag", "busybox", "busybox:other"]);
    let file = node.file("compose.yml", PRE_START_FILE).display().to_string();
    let compose = |args: &[&str]| node.ok(&[&["compose", "-f", &file], args].concat());
    let log = node.data_dir().join("volumes/stepped_log/_data/order");
    let order = || std::fs::read_to_string(&log).unwrap_or_default();
    let steps = "up\n1000 /tmp service step 0\nlast\n";
    compose(&["up", "-d"]);
    node.wait_for("both replicas have started", || order().matches("app").count() == 2);
    assert_eq!(order(), format!("{steps}app\napp\n"), "the steps run once, in order, before the service");

    compose(&["up", "-d"]);
    compose(&["up", "-d", "--scale", "app=3"]);
    node.wait_for("the third replica has started", || order().matches("app").count() == 3);
    compose(&["restart", "app"]);
    node.wait_for("the replicas have restarted", || order().matches("app").count() == 6);
    compose(&["stop", "app"]);
    compose(&["start", "app"]);
    node.wait_for("the replicas have started again", || order().matches("app").count() == 9);
    assert_eq!(order().matches("last").count(), 1, "completed steps are not run again");
    assert_eq!(compose(&["config", "--images"]), "busybox\nbusybox:other\n");
    assert_eq!(
        compose(&["exec", "-T", "--index", "1", "app", "pwd"]),
        "/tmp\n",
        "exec runs in the service's container, not in a step's"
    );
    assert_eq!(compose(&["run", "--rm", "-T", "app", "true"]), "");
    assert_eq!(order().matches("last").count(), 1, "compose run does not trigger the steps");

    compose(&["up", "-d", "--force-recreate", "--no-deps", "app"]);
    assert_eq!(order().matches("last").count(), 2, "a recreated service runs its steps again");
    node.file("compose.yml", &PRE_START_FILE.replace("echo last", "echo changed"));
    compose(&["up", "-d"]);
    assert_eq!(order().matches("changed").count(), 1, "a service whose steps changed runs them again");

    let two = PRE_START_FILE.split("      - command: [sh, -c, \"echo last").next().unwrap().to_owned()
        + "volumes: {log: {}}\n";
    node.file("compose.yml", &two);
    compose(&["up", "-d"]);
    assert!(!compose(&["ps", "-aq"]).is_empty(), "the container of a deleted step is removed");
    assert!(!node.ok(&["ps", "-a"]).contains("pre_start-2"), "the container of a deleted step is removed");

    compose(&["down", "app"]);
    assert!(!node.ok(&["ps", "-a"]).contains("app"), "step containers are removed with their service");
    compose(&["down", "-v"]);
}

#[test]
fn compose_commands_know_init_steps() {
    let node = Node::start().with_busybox();
    let text = r#"
name: steps
services:
  app: {image: busybox, command: sleep 1000, stop_signal: SIGKILL, pre_start: [{command: echo each, per_replica: true}]}
  setup: {image: busybox, command: sh -c 'echo locked; exit 3', network_mode: "service:app", x-orca-init-step: true}
"#;

    let file = node.file("compose.yml", text);
    let file = file.to_str().unwrap();
    let error = node.fails(1, &["up", "-d", "-f", file]);
    assert!(error.contains("steps-app-1.setup | locked"), "{error}");

    node.file("compose.yml", &text.replace("exit 3", "exit 0"));
    node.ok(&["up", "-d", "-f", file]);
    assert!(node.ok(&["compose", "-f", file, "logs", "setup"]).contains("locked"));
    assert!(node.ok(&["compose", "-f", file, "logs", "app"]).contains("each"));
    assert_eq!(node.ok(&["compose", "-f", file, "exec", "-T", "app", "echo", "main"]), "main\n");
    assert!(node.fails(1, &["compose", "-f", file, "run", "-T", "setup"]).contains("init step of app"));

    node.ok(&["down", "-f", file]);
    assert_eq!(node.ok(&["ps", "-aq"]), "");
}

#[test]
fn failing_pre_start_step_blocks_service() {
    let node = Node::start().with_busybox();
    let text = r#"
name: failing
services:
  app:
    image: busybox
    command: sleep 1000
    stop_signal: SIGKILL
    pre_start: [{command: sh -c 'echo the table is locked >&2; exit 3'}, {command: echo next}]
  web: {image: busybox, command: sleep 1000, stop_signal: SIGKILL, depends_on: [app]}
"#;

    let file = node.file("compose.yml", text);
    let file = file.to_str().unwrap();
    let error = node.fails(1, &["up", "-d", "-f", file]);
    assert!(error.contains("\"app-pre_start-0\" didn't complete successfully: exit 3"), "{error}");
    assert!(node.ok(&["ps", "-q"]).is_empty(), "neither the service nor its dependents have started");
    assert!(
        node.ok(&["compose", "-f", file, "logs", "app"]).contains("the table is locked"),
        "the step's logs are kept"
    );

    node.file("compose.yml", &text.replace("exit 3", "exit 0"));
    node.ok(&["up", "-d", "-f", file]);
    assert_eq!(node.ok(&["ps", "-q"]).lines().count(), 2, "up succeeds once the step is fixed");
    node.ok(&["down", "-f", file]);
}

#[test]
fn pre_start_steps_resume_after_daemon_restart() {
    let mut node = Node::start().with_busybox();
    let text = r#"
name: mid
services:
  app:
    image: busybox
    command: sh -c 'echo app >> /log/order; exec sleep 1000'
    stop_signal: SIGKILL
    volumes: ["log:/log"]
    pre_start:
      - command: sh -c 'echo first >> /log/order; until [ -e /log/go ]; do sleep 0.05; done'
      - command: sh -c 'echo second >> /log/order'
volumes: {log: {}}
"#;

    let file = node.file("compose.yml", text).display().to_string();
    let log = node.data_dir().join("volumes/mid_log/_data");
    let order = || std::fs::read_to_string(log.join("order")).unwrap_or_default();
    let mut up = node.orca_command(&["up", "-d", "-f", &file]).spawn().unwrap();
    node.wait_for("the first step is running", || order() == "first\n");
    node.kill_daemon();
    std::fs::write(log.join("go"), "").unwrap();
    node.start_daemon();
    assert!(up.wait().unwrap().success(), "up kept waiting across the daemon restart");

    node.wait_for("the service has started", || order().ends_with("app\n"));
    assert_eq!(order(), "first\nsecond\napp\n", "each step ran once");
    node.ok(&["down", "-v", "-f", &file]);
}

#[test]
fn http_hook_waits_for_the_end_of_a_long_response() {
    let node = Node::start().with_busybox();
    let text = r##"
name: flushing
services:
  db:
    image: busybox
    command: httpd -f -h /www
    init: true
    volumes: ["data:/data"]
    configs: [{source: flush, target: /www/cgi-bin/flush, mode: 0755}]
    x-orca-probes: {readiness: {tcp: {port: 80}, interval: 200ms}}
    pre_stop: [{command: [], x-orca-http: {port: 80, path: /cgi-bin/flush}}]
configs:
  flush: {content: "#!/bin/sh\necho; head -c 1000000 /dev/zero && sleep 1 && touch /data/flushed"}
volumes: {data: {}}
"##;
    node.file("compose.yml", text);
    node.ok(&["up", "-d", "--wait"]);

    node.ok(&["down"]);
    assert_eq!(node.ok(&["run", "--rm", "-v", "flushing_data:/data", "busybox", "ls", "/data"]), "flushed\n");
}

/// Project whose slow hook needs another service.
const FLUSH_FILE: &str = r#"
name: scaled
services:
  db: {image: busybox, command: httpd -f -h /etc, stop_signal: SIGKILL}
  app:
    image: busybox
    command: sleep 1000
    init: true
    depends_on: [db]
    volumes: [data:/data]
    pre_stop: [{command: sh -c "touch /data/begun; sleep 4; wget db/hostname -O /data/flushed"}]
volumes: {data: {}}
"#;

#[test]
fn no_deps_keeps_the_stop_order() {
    let node = Node::start().with_busybox();
    node.file("compose.yml", FLUSH_FILE);
    let flushed = node.data_dir().join("volumes/scaled_data/_data/flushed");

    for stop in [&["down"][..], &["compose", "-p", "scaled", "stop"]] {
        node.ok(&["up", "-d"]);
        node.ok(&["up", "-d", "--no-deps", "--force-recreate", "app"]);
        node.wait_for_listener("scaled-db-1", 80);
        std::fs::write(&flushed, "").unwrap();

        node.ok(stop);
        assert_ne!(std::fs::read_to_string(&flushed).unwrap(), "", "{stop:?}");
    }

    node.ok(&["up", "-d", "--no-deps", "--force-recreate", "app"]);
    assert_eq!(node.ok(&["ps", "--format", "{{.Names}}"]), "scaled-app-1\n");
}

#[test]
fn hook_ends_before_its_dependency_is_replaced_or_restarted() {
    let node = Node::start().with_busybox();
    let text = FLUSH_FILE.replace("httpd -f -h /etc", "sh -c 'cat /proc/uptime >/etc/run; exec httpd -f -h /etc'");
    let text = text.replace("db/hostname", "db/run").replace("sleep 4", "sleep 1");
    let new_network = format!("{text}networks: {{default: {{internal: true}}}}");
    let flushed = node.data_dir().join("volumes/scaled_data/_data/flushed");
    node.file("compose.yml", &text);
    node.ok(&["up", "-d"]);

    for (file, command) in [
        (&text, &["up", "-d", "--force-recreate"][..]),
        (&text, &["compose", "restart"]),
        (&new_network, &["up", "-d"]),
    ] {
        node.wait_for_listener("scaled-db-1", 80);
        let run = node.ok(&["exec", "scaled-db-1", "cat", "/etc/run"]);
        node.file("compose.yml", file);

        node.ok(command);
        assert_eq!(std::fs::read_to_string(&flushed).unwrap(), run, "{command:?}");
        assert_eq!(node.ok(&["ps", "-q"]).lines().count(), 2, "{command:?}");
    }
}

#[test]
fn hook_of_a_sharer_ends_before_the_owner_of_its_network_stops() {
    let node = Node::start().with_busybox();
    let text = FLUSH_FILE.replace("httpd -f -h /etc", "sh -c 'cat /proc/uptime >/etc/run; exec httpd -f -h /etc'");
    let text = text.replace("db/hostname", "127.0.0.1/run").replace("sleep 4", "sleep 1");
    let text = text.replace("depends_on: [db]", "network_mode: service:db");
    let new_network = format!("{text}networks: {{default: {{internal: true}}}}");
    let flushed = node.data_dir().join("volumes/scaled_data/_data/flushed");
    node.file("compose.yml", &text);
    node.ok(&["up", "-d"]);

    for (file, command) in [
        (&text, &["up", "-d", "--force-recreate", "db"][..]),
        (&text, &["compose", "restart", "--no-deps", "db"]),
        (&new_network, &["up", "-d", "db"]),
        (&text, &["up", "-d"]),
    ] {
        node.wait_for_listener("scaled-db-1", 80);
        let run = node.ok(&["exec", "scaled-db-1", "cat", "/etc/run"]);
        node.file("compose.yml", file);

        node.ok(command);
        assert_eq!(std::fs::read_to_string(&flushed).unwrap(), run, "{command:?}");

        let network_of = |name| node.ok(&["exec", name, "readlink", "/proc/self/ns/net"]);
        assert_eq!(network_of("scaled-app-1"), network_of("scaled-db-1"), "{command:?}");
    }
}

#[test]
fn chain_of_sharers_returns_once_its_broken_owner_is_repaired() {
    let node = Node::start().with_busybox();
    let tail = "  tail: {image: busybox, command: sleep 1000, stop_signal: SIGKILL, network_mode: service:app}\n";
    let text = FLUSH_FILE.replace("depends_on: [db]", "network_mode: service:db").replace("sleep 4", "true");
    let text = text.replace("db/hostname", "127.0.0.1/hostname").replace("  app:\n", &format!("{tail}  app:\n"));
    node.file("compose.yml", &text);
    node.ok(&["up", "-d"]);

    node.file("compose.yml", &text.replace("httpd -f -h /etc", "/missing"));
    assert!(!node.orca(&["up", "-d", "db"]).status.success());
    for name in ["scaled-app-1", "scaled-tail-1"] {
        node.wait_for("the sharer has given up", || {
            !node.ok(&["inspect", "-f", "{{.State.Error}}", name]).trim().is_empty()
        });
    }

    node.file("compose.yml", &text);
    node.ok(&["up", "-d", "db"]);
    let network_of = |name| node.ok(&["exec", name, "readlink", "/proc/self/ns/net"]);
    assert_eq!(network_of("scaled-app-1"), network_of("scaled-db-1"));
    assert_eq!(network_of("scaled-tail-1"), network_of("scaled-db-1"));
}

#[test]
fn down_follows_a_dependency_that_only_the_file_has() {
    let node = Node::start().with_busybox();
    node.file("compose.yml", &FLUSH_FILE.replace("depends_on: [db]", ""));
    node.ok(&["up", "-d"]);
    node.wait_for_listener("scaled-db-1", 80);

    node.file("compose.yml", FLUSH_FILE);
    node.ok(&["down"]);
    assert_ne!(std::fs::read_to_string(node.data_dir().join("volumes/scaled_data/_data/flushed")).unwrap(), "");
}

#[test]
fn down_ignores_a_service_that_is_removed_during_a_hook() {
    let node = Node::start().with_busybox();
    let text = FLUSH_FILE.replace("sleep 4", "until test -e /data/go; do sleep 0.05; done");
    node.file("compose.yml", &text.replace("services:", "services:\n  other: {image: busybox, command: id}"));
    node.ok(&["up", "-d"]);

    let data = node.data_dir().join("volumes/scaled_data/_data");
    let mut down = node.orca_command(&["down"]).spawn().unwrap();
    node.wait_for("the hook is running", || data.join("begun").exists());
    node.ok(&["down", "other"]);
    std::fs::write(data.join("go"), "").unwrap();

    assert!(down.wait().unwrap().success());
    assert_eq!(node.ok(&["ps", "-aq"]), "");
}

#[test]
fn down_keeps_the_dependencies_of_a_replica_that_is_already_stopping() {
    let node = Node::start().with_busybox();
    node.file("compose.yml", FLUSH_FILE);
    node.ok(&["up", "-d"]);
    node.wait_for_listener("scaled-db-1", 80);

    let data = node.data_dir().join("volumes/scaled_data/_data");
    let mut scale = node.orca_command(&["up", "-d", "--scale", "app=0"]).spawn().unwrap();
    node.wait_for("the hook is running", || data.join("begun").exists());
    scale.kill().unwrap();
    scale.wait().unwrap();

    node.ok(&["down"]);
    assert_ne!(std::fs::read_to_string(data.join("flushed")).unwrap(), "");
}
