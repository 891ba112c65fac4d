//! Tests for standalone services and stacks, on one node and on several.

use std::path::Path;
use std::process::Stdio;

use testkit::{Cluster, Host, busybox};

use crate::support::orca_binary;

fn start(hosts: usize) -> Cluster {
    let cluster = Cluster::start(Path::new(orca_binary()), hosts);
    let dir = tempfile::tempdir().unwrap();
    let tar = busybox(dir.path());
    for host in &cluster.hosts {
        host.ok(&["import", tar.to_str().unwrap(), "busybox", "-c", "CMD [\"sh\"]"]);
    }
    cluster
}

/// Runs `orca service create --network none --stop-grace-period 0s FLAGS... busybox COMMAND...`.
fn create(host: &Host, flags: &[&str], command: &[&str]) -> String {
    host.ok(&[&CREATE, flags, &["busybox"], command].concat())
}

const CREATE: [&str; 6] = ["service", "create", "--network", "none", "--stop-grace-period", "0s"];

fn sorted_lines(text: &str) -> Vec<String> {
    let mut lines: Vec<String> = text.lines().map(|line| line.trim().to_owned()).collect();
    lines.sort();
    lines
}

/// Returns the node of each task whose desired state is running, sorted.
fn running_nodes(host: &Host, service: &str) -> Vec<String> {
    sorted_lines(&host.ok(&["service", "ps", service, "--filter", "desired-state=running", "--format", "{{.Node}}"]))
}

fn exit_code_and_stderr(host: &Host, args: &[&str]) -> (Option<i32>, String) {
    let output = host.orca(args);
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn services_work_on_standalone_node() {
    let cluster = start(1);
    let host = cluster.host(1);
    let flags = ["--name", "web", "--replicas", "2", "--label", "tier=front", "--rollback-monitor", "200ms"];
    let id = create(host, &flags, &["sleep", "600"]);
    assert_eq!(id.trim().len(), 25);

    let row = host.ok(&["service", "ls", "--format", "{{.Name}} {{.Mode}} {{.Replicas}} {{.Image}}"]);
    assert_eq!(row, "web replicated 2/2 busybox:latest\n");
    assert_eq!(host.ok(&["service", "ls", "-q", "--filter", "label=tier=front"]).trim(), &id[..12]);
    assert_eq!(host.ok(&["service", "ls", "-q", "--filter", "mode=global"]), "");

    for (filter, count) in
        [("name=web.1", 1), ("name=eb", 0), ("label=tier=front", 2), ("label=x", 0), ("service=web", 2)]
    {
        assert_eq!(host.ok(&["service", "ps", "-q", "--filter", filter, "web"]).lines().count(), count, "{filter}");
    }

    // Errors for a duplicate name, an unknown service, and a rollback without a previous spec.
    assert!(host.fails(&["service", "create", "--name", "web", "busybox"]).contains("already exists"));
    assert!(host.fails(&["service", "inspect", "nope"]).contains("No such service: nope"));
    assert!(host.fails(&["service", "rollback", "web"]).contains("does not have a previous spec"));

    let inspected = "{{.Spec.Mode.Replicated.Replicas}} {{index .Spec.TaskTemplate.ContainerSpec.Args 0}}";
    assert_eq!(host.ok(&["service", "inspect", "-f", inspected, "web"]), "2 sleep\n");
    assert!(host.ok(&["service", "inspect", "--pretty", "web"]).contains("Service Mode:\tReplicated"));

    // Scale and update the service, and check the task history.
    host.ok(&["service", "scale", "web=1"]);
    let update =
        ["service", "update", "--update-monitor", "200ms", "--env-add", "A=1", "--update-order", "start-first"];
    host.ok(&[&update[..], &["web"]].concat());

    let history = host.ok(&["service", "ps", "web", "--format", "{{.DesiredState}} {{.CurrentState}}"]);
    let history = sorted_lines(&history);
    assert!(history.len() == 2);
    assert!(history[0].starts_with("Running Running"));
    assert!(history[1].starts_with("Shutdown Shut"));

    let state = "{{.UpdateStatus.State}} {{index .Spec.TaskTemplate.ContainerSpec.Env 0}}";
    assert_eq!(host.ok(&["service", "inspect", "-f", state, "web"]), "completed A=1\n");
    host.ok(&["service", "rollback", "-q", "web"]);
    assert_eq!(host.ok(&["service", "inspect", "-f", "{{.UpdateStatus.State}}", "web"]), "rollback_completed\n");

    // An unknown image is rejected before anything changes.
    assert!(host.fails(&["service", "update", "-q", "--image", "nope:1", "web"]).contains("nope:1"));
    // A failed update is reported and leaves the running task alone.
    let (exit, error) =
        exit_code_and_stderr(host, &["service", "update", "-q", "--no-resolve-image", "--image", "nope:1", "web"]);
    assert!(exit == Some(122), "{exit:?} {error}");
    assert!(error.contains("service web: update paused: "), "{exit:?} {error}");
    assert_eq!(running_nodes(host, "web").len(), 1, "the old task keeps running until the new one starts");

    let bad = ["service", "update", "-q", "--update-failure-action", "rollback", "--rollback-monitor", "200ms"];
    let (exit, error) =
        exit_code_and_stderr(host, &[&bad[..], &["--no-resolve-image", "--image", "nope:2", "web"]].concat());
    assert!(exit == Some(123), "{exit:?} {error}");
    assert!(error.contains("rolled back"), "{exit:?} {error}");

    // A finished rollback does not affect the result of the next command.
    host.ok(&["service", "scale", "-q", "web=2"]);
    let (exit, error) = exit_code_and_stderr(host, &["service", "scale", "-q", "web=2", "nope=2"]);
    assert!(exit == Some(1), "{exit:?} {error}");
    assert!(error.contains("No such service: nope"), "{exit:?} {error}");

    // Of two concurrent updates, the later one wins. The first command must not report the later update's outcome as
    // its own.
    let mut first =
        host.orca_command(&["service", "update", "-q", "--update-monitor", "1m", "--env-add", "B=1", "web"]);
    let first = first.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let state = ["service", "inspect", "-f", "{{with .UpdateStatus}}{{.State}}{{end}}", "web"];
    cluster.wait_for("the first update is in progress", || host.ok(&state) == "updating\n");
    host.ok(&[&bad[..], &["-d", "--no-resolve-image", "--image", "nope:3", "web"]].concat());

    let output = first.wait_with_output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.code() == Some(122), "{output:?}");
    assert!(error.contains("was changed again by root@"), "{output:?}");
    assert!(error.contains("the update failed and was rolled back"), "{error}");

    host.ok(&["service", "rm", "web"]);
    // A task that becomes unhealthy after its rollout is replaced by a task with a fresh file system.
    let check = ["--health-cmd", "test ! -e /sick", "--health-interval", "100ms", "--health-retries", "2"];
    create(host, &[&["--name", "frail", "--restart-delay", "0s", "-q"], &check[..]].concat(), &["sleep", "600"]);
    let healthy = || host.ok(&["ps", "-q", "--filter", "health=healthy"]);
    let before = healthy();
    host.ok(&["exec", "-d", before.trim(), "touch", "/sick"]);
    cluster.wait_for("a replacement task is healthy", || !["", &before].contains(&&*healthy()));

    let why = host.ok(&["why", "frail.1"]);
    let tasks = host.ok(&["service", "ps", "frail", "--no-trunc"]);
    assert!(why.contains("1 earlier attempt failed: its health check fails"), "{why}");
    assert!(tasks.contains("Failed"), "{tasks}");
    assert!(tasks.contains("its health check fails"), "{tasks}");

    host.ok(&["service", "rm", "frail"]);
    cluster.wait_for("the service's containers are removed", || host.ok(&["ps", "-aq"]).is_empty());
    assert!(host.fails(&["service", "ps", "web"]).contains("No such service"));
}

#[test]
fn job_exits_with_code_of_failed_task() {
    let cluster = start(1);
    let host = cluster.host(1);
    let flags = ["--mode", "replicated-job", "--replicas", "3", "--max-concurrent", "2", "--name", "good", "-q"];
    create(host, &flags, &["true"]);
    assert_eq!(host.ok(&["service", "ls", "--format", "{{.Replicas}}"]), "0/0 (3/3 completed)\n");

    let flags = ["--mode", "replicated-job", "--restart-condition", "none", "--name", "bad", "-q"];
    let (exit, error) = exit_code_and_stderr(host, &[&CREATE, &flags[..], &["busybox", "sh", "-c", "exit 7"]].concat());
    assert!(exit == Some(7), "{exit:?} {error}");
    assert!(error.contains("job bad failed"), "{exit:?} {error}");

    // `--force` runs the job again.
    host.ok(&["service", "update", "-q", "--force", "good"]);
    assert_eq!(host.ok(&["service", "ps", "good", "-q"]).lines().count(), 6);
    host.ok(&[&CREATE, &["--mode", "global-job", "--restart-condition", "any", "-q", "busybox", "true"][..]].concat());
}

#[test]
fn placement_follows_constraints_and_global_mode() {
    let mut cluster = start(3);
    cluster.form(1, 1);
    let first = cluster.host(1);
    create(first, &["--name", "agents", "--mode", "global", "-q"], &["sleep", "600"]);
    assert_eq!(running_nodes(first, "agents"), ["host1", "host2"]);

    // A node that joins gets a task of the global service immediately.
    let token = first.ok(&["swarm", "join-token", "-q", "worker"]);
    cluster.host(3).ok(&["swarm", "join", "--token", token.trim(), &first.address()]);
    cluster.wait_for("host3 runs a task", || running_nodes(first, "agents") == ["host1", "host2", "host3"]);
    first.ok(&["node", "update", "--label-add", "disk=ssd", "host2"]);

    let flags = ["--name", "db", "--constraint", "node.labels.disk==ssd", "--replicas", "2", "-q"];
    create(first, &flags, &["sleep", "600"]);
    assert_eq!(running_nodes(first, "db"), ["host2", "host2"]);

    // An unschedulable service reports why: during the wait, on timeout, and later in `service ps`.
    let flags = ["--name", "none", "--timeout", "10s", "--constraint", "node.labels.disk==tape"];
    let (exit, error) = exit_code_and_stderr(first, &[&CREATE, &flags[..], &["busybox", "sleep", "600"]].concat());
    let why = "3 nodes: constraint node.labels.disk==tape not met";
    assert!(exit == Some(124), "{error}");
    assert!(error.matches(why).count() >= 2, "{error}");
    assert!(first.ok(&["service", "ps", "none", "--no-trunc", "--format", "{{.Error}}"]).contains(why));

    create(first, &["--name", "tapes", "--mode", "global", "--constraint", "node.labels.disk==tape", "-q"], &["true"]);
    // When the label moves to another node, the tasks follow. A drained node loses its tasks.
    first.ok(&["node", "update", "--label-add", "disk=ssd", "host3"]);
    first.ok(&["node", "update", "--label-rm", "disk", "host2"]);
    cluster.wait_for("the tasks move to host3", || running_nodes(first, "db") == ["host3", "host3"]);
    first.ok(&["node", "update", "--availability", "drain", "host2"]);
    cluster.wait_for("host2 has no tasks", || running_nodes(first, "agents") == ["host1", "host3"]);

    // Roll the global service across the nodes, one at a time.
    first.ok(&[
        "service",
        "update",
        "-q",
        "--update-monitor",
        "200ms",
        "--rollback-monitor",
        "200ms",
        "--force",
        "agents",
    ]);
    assert_eq!(running_nodes(first, "agents"), ["host1", "host3"]);

    first.ok(&["service", "scale", "db=3"]);
    assert_eq!(running_nodes(first, "db"), ["host3", "host3", "host3"]);
}

#[test]
fn service_commands_reach_the_members_of_a_group() {
    let cluster = start(1);
    let host = cluster.host(1);
    let text = r#"
services:
  web: {image: busybox, command: sleep 600, stop_signal: SIGKILL, deploy: {update_config: {monitor: 200ms}}}
  proxy: {image: busybox, command: sleep 600, stop_signal: SIGKILL, network_mode: "service:web"}
  setup: {image: busybox, command: echo prepared, network_mode: "service:web", x-orca-init-step: true}
"#;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    host.ok(&["stack", "deploy", "-c", file.path().to_str().unwrap(), "shop"]);

    assert_eq!(host.ok(&["stack", "services", "shop", "--format", "{{.Name}} {{.Members}}"]), "shop_web setup,proxy\n");
    assert_eq!(host.ok(&["service", "logs", "--raw", "shop_setup"]), "prepared\n");
    assert!(host.ok(&["service", "logs", "shop_web"]).contains(".setup@"));
    assert_eq!(host.ok(&["service", "logs", "--member", "web", "shop_web"]), "");
    let pretty = host.ok(&["service", "inspect", "--pretty", "shop_proxy"]);
    assert!(pretty.contains("proxy (sidecar):\tbusybox:latest@sha256:"), "{pretty}");
    assert!(host.fails(&["service", "scale", "shop_proxy=2"]).contains("runs in the tasks of shop_web"));

    host.ok(&["service", "update", "--member", "proxy", "--env-add", "WHO=proxy", "shop_web"]);
    assert_eq!(host.ok(&["exec", "shop_web.1.proxy", "sh", "-c", "echo $WHO"]), "proxy\n");
    assert_eq!(host.ok(&["exec", "shop_web.1", "sh", "-c", "echo $WHO"]), "\n");
    let refusal = String::from_utf8(host.orca(&["restart", "shop_web.1"]).stderr).unwrap();
    assert!(refusal.contains("`orca service update --force shop_web`"), "{refusal}");
}

#[test]
fn stack_deploy_reports_outcome_and_is_idempotent() {
    let cluster = start(1);
    let host = cluster.host(1);
    let file = |image: &str, replicas: u32| {
        let text = format!(
            "services:\n  web:\n    image: {image}\n    command: sleep 600\n    network_mode: none\n    stop_grace_period: 0s\n    \
             pre_start: [{{image: busybox, command: [echo, prepared]}}]\n    \
             deploy:\n      replicas: {replicas}\n      update_config: {{monitor: 200ms, order: start-first}}\n  \
             once:\n    image: busybox\n    command: 'true'\n    network_mode: none\n    deploy: {{mode: replicated-job}}\n"
        );
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        file
    };

    let first = file("busybox", 2);
    let deploy = |file: &tempfile::NamedTempFile| {
        vec!["stack".into(), "deploy".into(), "-c".into(), file.path().to_str().unwrap().to_owned(), "shop".to_owned()]
    };
    let run = |args: Vec<String>| host.orca(&args.iter().map(String::as_str).collect::<Vec<_>>());
    let output = run(deploy(&first));
    let out = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{output:?}");
    assert!(out.contains("Creating service shop_web"), "{output:?}");
    assert_eq!(host.ok(&["stack", "ls", "--format", "{{.Name}} {{.Services}}"]), "shop 2\n");

    let rows = host.ok(&["stack", "services", "shop", "--format", "{{.Name}} {{.Replicas}}"]);
    assert_eq!(
        sorted_lines(&rows),
        ["shop_once 0/0 (1/1 completed)", "shop_web 2/2", "shop_web-pre_start-0 0/0 (1/1 completed)"]
    );
    assert_eq!(host.ok(&["service", "logs", "--raw", "shop_web-pre_start-0"]), "prepared\n");

    // Deploying the same file again changes nothing.
    let before = host.ok(&["ps", "-q"]);
    assert!(run(deploy(&first)).status.success());
    assert_eq!(sorted_lines(&host.ok(&["ps", "-q"])), sorted_lines(&before));

    let bad = file("nope:1", 2);
    let bad = run([deploy(&bad), vec!["--resolve-image".into(), "never".into()]].concat());
    assert_eq!(bad.status.code(), Some(123), "{bad:?}");
    assert!(String::from_utf8_lossy(&bad.stderr).contains("rolled back"), "{bad:?}");

    let config = host.ok(&["stack", "config", "-c", first.path().to_str().unwrap()]);
    assert!(config.contains("order: start-first"), "{config}");
    host.ok(&["stack", "rm", "shop"]);
    assert_eq!(host.ok(&["stack", "ls", "--format", "{{.Name}}"]), "");
}

#[test]
fn interrupted_wait_is_reported_and_operation_continues() {
    let mut cluster = start(1);
    let host = cluster.host(1);
    let sick = ["--health-cmd", "false", "--health-interval", "1s", "--health-retries", "100"];
    let slow = [&CREATE[..], &["--name", "slow", "--timeout", "1s"], &sick, &["busybox", "sleep", "600"]].concat();
    let (exit, error) = exit_code_and_stderr(host, &slow);
    assert!(exit == Some(124), "{exit:?} {error}");
    assert!(error.contains("not converged within 1s"), "{exit:?} {error}");
    assert!(error.contains("run `orca service ps slow` to check progress"), "{error}");
    cluster.wait_for("the task is created", || running_nodes(host, "slow").len() == 1);

    // A daemon restart does not end the wait, but Ctrl-C does.
    let stderr_file = tempfile::NamedTempFile::new().unwrap();
    let text = || std::fs::read_to_string(stderr_file.path()).unwrap();
    let mut waiting = host.orca_command(&["service", "update", "--force", "slow"]);
    let mut waiting = waiting.stdout(Stdio::null()).stderr(stderr_file.reopen().unwrap()).spawn().unwrap();
    let state = ["service", "inspect", "-f", "{{.UpdateStatus.State}}", "slow"];
    cluster.wait_for("the update is in progress", || host.orca(&state).stdout == b"updating\n");
    cluster.kill_daemon(1);
    cluster.wait_for("the client reports the lost connection", || text().contains("to the managers Lost"));
    cluster.start_daemon(1);
    cluster.wait_for("the client reports that it has reconnected", || text().contains("to the managers Restored"));

    let pid = rustix::process::Pid::from_child(&waiting);
    rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
    assert_eq!(waiting.wait().unwrap().code(), Some(130), "{}", text());
    assert!(text().contains("Operation continuing in background"), "{}", text());

    let host = cluster.host(1);
    assert_eq!(host.ok(&state), "updating\n");
    // A rejected request has a different exit code (1) from a failed operation.
    assert_eq!(exit_code_and_stderr(host, &["service", "create", "--name", "slow", "busybox"]).0, Some(1));
    assert_eq!(exit_code_and_stderr(host, &["service", "scale", "nope=2"]).0, Some(1));

    // The wait ends early if the service cannot recover without intervention.
    for (flags, command, why) in [
        (&["--health-cmd", "false", "--health-interval", "100ms"][..], "sleep 600", "its health check fails"),
        (&["--restart-max-attempts", "1"][..], "exit 3", "exited with code 3"),
    ] {
        let args = [&CREATE[..], &["-q", "--update-monitor", "15s"], flags, &["busybox", "sh", "-c", command]].concat();
        let (exit, error) = exit_code_and_stderr(host, &args);
        assert!(exit == Some(122), "{exit:?} {error}");
        assert!(error.contains(why), "{exit:?} {error}");
    }
}
