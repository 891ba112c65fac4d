//! Tests for accessing containers on other nodes from any manager.

use std::io::Read;
use std::process::{Child, Stdio};

use testkit::Host;

use crate::attach::PtySession;
use crate::cluster::{node_ls, start, task_nodes, with_busybox};

const STACK: &str = "services:
  web:
    image: busybox
    command: sh -c 'echo begin; while [ ! -e /stop ]; do sleep 0.1; done; echo end'
    network_mode: none
    stop_grace_period: 0s
    deploy:
      replicas: 3
      restart_policy:
        condition: none
";

fn deploy(host: &Host) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), STACK).unwrap();
    host.ok(&["stack", "deploy", "-c", file.path().to_str().unwrap(), "shop"]);
}

/// Returns the name and ID of the task on `node`.
fn task_on(host: &Host, node: &str) -> (String, String) {
    let text = host.ok(&["stack", "ps", "shop", "--no-trunc", "--format", "{{.Node}} {{.Name}} {{.ID}}"]);
    let line = text.lines().find(|line| line.starts_with(node)).unwrap();
    let mut fields = line.split(' ').skip(1).map(str::to_owned);
    (fields.next().unwrap(), fields.next().unwrap())
}

fn spawn(host: &Host, args: &[&str]) -> Child {
    host.orca_command(args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

fn wait_for_output(child: Child) -> (Option<i32>, String, String) {
    let output = child.wait_with_output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

#[test]
fn remote_container_is_accessible_from_every_manager() {
    let mut cluster = start(3);
    with_busybox(&cluster);
    cluster.form(2, 1);
    let first = cluster.host(1);
    let second = cluster.host(2);
    let third = cluster.host(3);
    cluster.wait_for("two managers are reachable", || {
        node_ls(first).iter().any(|line| line == "host2 Ready Active Reachable")
    });
    deploy(first);
    cluster.wait_for("each node runs one task", || task_nodes(first) == ["host1", "host2", "host3"]);

    let (name, task) = task_on(first, "host3");
    // `exec` passes exit codes and streams, both from the leader and from another manager.
    first.ok(&["exec", &name, "sh", "-c", "echo mark > /mark"]);
    let container_id = third.ok(&["ps", "-q", "--no-trunc"]);
    let container_id = container_id.trim();
    assert_eq!(third.ok(&["exec", container_id, "cat", "/mark"]), "mark\n");

    for reference in [&name, &task, &container_id.to_owned(), &container_id[..8].to_owned(), &format!("/{name}")] {
        assert_eq!(second.ok(&["exec", reference, "cat", "/mark"]), "mark\n", "{reference}");
    }

    for host in [first, second] {
        assert_eq!(host.orca(&["exec", &name, "sh", "-c", "exit 7"]).status.code(), Some(7));
        assert_eq!(host.orca(&["exec", &name, "/none"]).status.code(), Some(127));
        let piped = host.orca_with(&["exec", "-i", &name, "wc", "-c"], &"x".repeat(3_000_000));
        assert_eq!(String::from_utf8_lossy(&piped.stdout).trim(), "3000000");

        let sum = host.ok(&["exec", &name, "sh", "-c", "head -c 20000000 /dev/zero"]);
        assert_eq!(sum.len(), 20_000_000);
        assert_eq!(host.ok(&["exec", "-t", &name, "sh", "-c", "test -t 1 && echo yes"]), "yes\r\n");
        let script = "stty size; read line; echo got $line; exit 3";
        let terminal = PtySession::spawn(host.orca_command(&["exec", "-it", &name, "sh", "-c", script]));
        terminal.wait_for("30 90");
        terminal.send_keys("line\n");
        terminal.wait_for("got line");
        assert_eq!(terminal.exit_code(), Some(3));
    }

    // `cp`, `diff`, `top`, `stats` and `inspect`.
    let local_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(local_file.path(), "given\n").unwrap();
    second.ok(&["cp", local_file.path().to_str().unwrap(), &format!("{name}:/given")]);
    second.ok(&["cp", &format!("{name}:/given"), local_file.path().to_str().unwrap()]);
    assert_eq!(std::fs::read_to_string(local_file.path()).unwrap(), "given\n");
    assert!(first.ok(&["diff", &name]).contains("A /given"));
    assert!(first.ok(&["top", &name]).contains("sleep 0.1"));

    let (local_task, _) = task_on(first, "host1");
    let stats = first.ok(&["stats", "--no-stream", "--format", "{{.Name}}", &local_task, &name]);
    assert_eq!(stats.lines().count(), 2, "{stats}");
    assert_eq!(first.ok(&["inspect", "-f", "{{.Id}}", &name]).trim(), container_id);
    assert_eq!(first.ok(&["inspect", "-f", "{{.Description.Hostname}}", "host3"]), "host3\n");

    // Events from all nodes, and filtered to one node.
    let events = ["events", "--since", "10m", "--until", "0s", "--filter", "event=start", "--format"];
    let format = "{{index .Actor.Attributes \"node\"}}";
    let event_nodes = |more: &[&str]| {
        let text = second.ok(&[&events[..], &[format], more].concat());
        let mut nodes: Vec<String> = text.lines().map(str::to_owned).collect();
        nodes.sort();
        nodes
    };
    assert_eq!(event_nodes(&[]), ["host1", "host2", "host3"]);
    assert_eq!(event_nodes(&["--filter", "node=host3"]), ["host3"]);

    // Cluster events record the user who made the change.
    let swarm_events = second.ok(&["events", "--until", "0s", "--filter", "scope=swarm"]);
    let has = |fields: &[&str]| swarm_events.lines().any(|line| fields.iter().all(|word| line.contains(word)));
    assert!(has(&["service create", "name=shop_web", "by=root@host1"]), "{swarm_events}");
    assert!(has(&["node create", "name=host3"]), "{swarm_events}");

    // `rm` is not forwarded to other nodes, and workers cannot access remote containers.
    assert!(first.fails(&["rm", &name]).contains("No such container"));
    assert!(first.fails(&["exec", "nobody", "true"]).contains("No such container: nobody"));
    let error = third.fails(&["exec", &local_task, "true"]);
    assert!(error.contains("No such container"), "{error}");
    assert!(error.contains("not a manager"), "{error}");

    // As on the local node, an exec process gets EOF on stdin when its client disconnects.
    let mut client = second.orca_command(&["exec", "-i", &name, "cat"]);
    let mut client = client.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    cluster.wait_for("the exec process is running", || first.ok(&["top", &name]).contains(" cat"));
    client.kill().unwrap();
    client.wait().unwrap();
    cluster.wait_for("the exec process has exited", || !first.ok(&["top", &name]).contains(" cat"));

    // `logs -f` and `attach` stream until the container exits.
    let mut follower = spawn(second, &["logs", "-f", &name]);
    let mut first_line = [0; 6];
    follower.stdout.as_mut().unwrap().read_exact(&mut first_line).unwrap();
    assert_eq!(&first_line, b"begin\n");

    let attached = spawn(first, &["attach", "--no-stdin", &name]);
    let attaches = ["events", "--since", "10m", "--until", "0s", "--filter", "event=attach"];
    cluster.wait_for("the client has attached", || first.ok(&attaches).contains("node=host3"));
    first.ok(&["exec", "-d", &name, "touch", "/stop"]);
    assert_eq!(wait_for_output(follower), (Some(0), "end\n".into(), String::new()));
    assert_eq!(wait_for_output(attached), (Some(0), "end\n".into(), String::new()));

    // The logs and details of an exited container are still available.
    assert_eq!(second.ok(&["logs", &name]), "begin\nend\n");
    assert!(first.fails(&["exec", &name, "true"]).contains("node host3: "));

    // Service logs are merged by time. Following picks up tasks that start later, and stops when the service is
    // removed.
    assert_eq!(second.ok(&["service", "logs", "--raw", "--since", "10m", "shop_web"]), "begin\nbegin\nbegin\nend\n");
    let output_file = tempfile::NamedTempFile::new().unwrap();
    let mut follower = second.orca_command(&["service", "logs", "-f", "--no-task-ids", "--tail", "1", "shop_web"]);
    let follower = follower.stdout(output_file.reopen().unwrap()).stderr(Stdio::piped()).spawn().unwrap();
    let lines =
        || -> Vec<String> { std::fs::read_to_string(output_file.path()).unwrap().lines().map(str::to_owned).collect() };
    cluster.wait_for("the existing log lines are printed", || lines().len() == 3);
    assert_eq!(lines()[2], format!("{name}@host3    | end"));

    first.ok(&["service", "scale", "-d", "shop_web=5"]);
    let later = |slot: &str| lines()[3..].iter().any(|line| line.starts_with(slot) && line.ends_with("    | begin"));
    cluster.wait_for("the logs of the new tasks are printed", || {
        ["shop_web.4@host", "shop_web.5@host"].iter().all(|slot| later(slot))
    });
    first.ok(&["stack", "rm", "shop"]);
    assert_eq!(wait_for_output(follower), (Some(0), String::new(), String::new()));
}

#[test]
fn commands_report_that_node_is_down() {
    let mut cluster = start(3);
    with_busybox(&cluster);
    cluster.form(1, 2);
    deploy(cluster.host(1));
    cluster.wait_for("each node runs one task", || task_nodes(cluster.host(1)) == ["host1", "host2", "host3"]);

    let (_, lost) = task_on(cluster.host(1), "host3");
    let (other, _) = task_on(cluster.host(1), "host2");
    let long_exec = spawn(cluster.host(1), &["exec", &lost, "sleep", "600"]);
    let output_file = tempfile::NamedTempFile::new().unwrap();
    let mut events = cluster.host(1).orca_command(&["events", "--filter", "event=exec_start"]);
    let mut events = events.stdout(output_file.reopen().unwrap()).stderr(Stdio::piped()).spawn().unwrap();
    let lines = tempfile::NamedTempFile::new().unwrap();
    let mut follower =
        cluster.host(1).orca_command(&["service", "logs", "-f", "--tail", "0", "--no-task-ids", "shop_web"]);
    let follower = follower.stdout(lines.reopen().unwrap()).stderr(Stdio::piped()).spawn().unwrap();
    cluster.wait_for("the exec process is running", || cluster.host(1).ok(&["top", &lost]).contains("sleep 600"));
    cluster.cut_power(3);

    let first = cluster.host(1);
    let error = first.fails(&["exec", &lost, "true"]);
    assert!(error.contains("node host3 is not responding") || error.contains("node host3 is down"), "{error}");
    let (code, _, error) = wait_for_output(long_exec);
    assert!(code == Some(1), "{code:?} {error}");
    assert!(error.contains("node host3"), "{code:?} {error}");

    cluster.wait_for("host3 is down", || node_ls(first).contains(&"host3 Down Active".to_owned()));
    let down = first.ok(&["events", "--since", "10m", "--until", "0s", "--filter", "node=host3"]);
    assert!(down.contains("node update"), "{down}");
    assert!(down.contains("state.new=down"), "{down}");

    cluster.wait_for("host3's task is rescheduled", || {
        let why = first.ok(&["why", "host3"]);
        why.contains("Node host3 (worker) is down:") && why.contains(" moved to host")
    });
    let error = first.fails(&["logs", "-f", &lost]);
    assert!(error.contains("node host3 is down"), "{error}");

    // If only a node's daemon restarts, the next request to that node waits for the daemon to reconnect.
    cluster.host(1).ok(&["swarm", "update", "--dispatcher-heartbeat", "60s"]);
    cluster.kill_daemon(2);
    cluster.start_daemon(2);
    let first = cluster.host(1);
    assert_eq!(first.ok(&["exec", &other, "echo", "there"]), "there\n");

    let has_event = |node: &str| std::fs::read_to_string(output_file.path()).unwrap().contains(node);
    cluster.wait_for("events from host2 arrive again", || has_event("node=host2"));
    events.kill().unwrap();
    let warned = wait_for_output(events).2;
    assert!(warned.contains("node host3 are missing"), "{warned}");

    // `service logs -f` also warns about the lost node, and prints the logs of the replacement task.
    let lines = || std::fs::read_to_string(lines.path()).unwrap();
    cluster.wait_for("the replacement task's logs are printed", || lines().ends_with("    | begin\n"));
    assert!(lines().starts_with("shop_web."), "{}", lines());
    assert!(lines().lines().count() == 1, "{}", lines());

    first.ok(&["stack", "rm", "shop"]);
    let (code, _, warned) = wait_for_output(follower);
    assert!(code == Some(1), "{code:?} {warned}");
    assert!(warned.contains("incomplete log stream: shop_web."), "{code:?} {warned}");
}
