//! Tests for in-place daemon upgrades, and for clusters whose managers run different versions.

mod previous_format;
mod rolling;

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use testkit::{Cluster, Host};

use crate::cluster::{node_ls, with_busybox};
use crate::support::orca_binary;
use crate::traffic::start_load;

/// Copies the `orca` binary into `dir`, because an upgrade overwrites the executable.
fn copy_of_orca(dir: &Path) -> PathBuf {
    let program = dir.join("orca");
    std::fs::copy(orca_binary(), &program).unwrap();
    program
}

fn write_executable(path: &Path, content: &[u8]) {
    std::fs::write(path, content).unwrap();
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
}

/// Returns the highest PID on a host whose command line matches `pattern`.
fn pid(host: &Host, pattern: &str) -> String {
    host.run(&["sh", "-c", &format!("pgrep -f '{pattern}' | sort -n | tail -n 1")]).trim().to_owned()
}

fn restart_with_current_version(cluster: &mut Cluster, number: usize) {
    cluster.stop_daemon(number);
    let host = &mut cluster.hosts[number - 1];
    (host.program, host.args) = (PathBuf::from(orca_binary()), Vec::new());
    cluster.start_daemon(number);
}

#[test]
fn daemon_upgrade_keeps_traffic_flowing_and_rolls_back_on_failure() {
    let dir = tempfile::tempdir().unwrap();
    let program = copy_of_orca(dir.path());
    let mut cluster = Cluster::start(&program, 2);

    // Upgrading host1 replaces its executable, so host2 must use a different file.
    restart_with_current_version(&mut cluster, 2);
    with_busybox(&cluster);
    cluster.form(1, 1);
    let host = cluster.host(1);
    let second = cluster.host(2);

    // Send requests to a container continuously, both by DNS name and from outside the cluster. The container's DNS
    // name, addresses and process must survive the upgrade.
    host.ok(&["network", "create", "n"]);
    let web = "mkdir /w; printf ok > /w/index.html; exec httpd -f -h /w";
    host.ok(&["run", "-d", "--name", "web", "--network", "n", "-p", "8080:80", "busybox", "sh", "-c", web]);
    cluster.wait_for("web listens", || host.ok(&["exec", "web", "netstat", "-ltn"]).contains(":80"));

    // These clients are as patient as the load generator, which fills the accept queue whenever `web` waits for a CPU.
    let client_script = "while :; do at=$(nslookup -timeout=20 -type=a web | sed -n 's/^Address: //p' | head -n 1); \
               printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 20 $at 80 | grep ok || echo lost $at; usleep 20000; done";
    host.ok(&["run", "-d", "--name", "client", "--network", "n", "busybox", "sh", "-c", client_script]);
    let responses = |host: &Host| host.ok(&["logs", "client"]).matches("ok").count();

    // Also query a task on the same node across the overlay network.
    host.ok(&["network", "create", "-d", "overlay", "--attachable", "across"]);
    let create_service = "service create -q --name far --network across --constraint node.hostname==host1 --update-monitor 0s \
               --stop-grace-period 0s busybox sh -c";
    host.ok(&create_service.split_whitespace().chain([web]).collect::<Vec<_>>());

    let client_script = client_script.replace("web", "far");
    second.ok(&["run", "-d", "--name", "client", "--network", "across", "busybox", "sh", "-c", &client_script]);
    cluster.wait_for("both servers respond", || responses(host) > 5 && responses(second) > 5);

    // The first requests may have been sent before the client's node had a route.
    let lost_across = || second.ok(&["logs", "client"]).matches("lost").count();
    let lost_at_first = lost_across();
    cluster.outside("10.77.0.200/24", "fd77::200/64");
    let clients = start_load(&cluster, &[1]);
    let pids = || host.ok(&["inspect", "-f", "{{.State.Pid}}", "web", "client"]);
    let containers = pids();
    let daemon = pid(host, "[d]aemon --log");
    let upgrade = |path: &Path| host.orca(&["daemon", "upgrade", path.to_str().unwrap()]);
    let refused = |path: &Path| {
        let output = upgrade(path);
        assert!(!output.status.success());
        String::from_utf8_lossy(&output.stderr).into_owned()
    };

    // A file that is not executable, or that cannot read the on-disk formats, is rejected before anything stops.
    let next = dir.path().join("next");
    write_executable(&next, b"hello");
    let error = refused(&next);
    assert!(error.contains("nothing has changed"), "{error}");

    write_executable(&next, b"#!/bin/sh\necho orca 0.0.1; echo '1 encrypted-records'\n");
    let error = refused(&next);
    assert!(error.contains("orca 0.0.1 reads cluster-state up to version 1"), "{error}");
    assert!(host.fails(&["daemon", "--log", "info", "upgrade"]).contains("--log with `daemon upgrade`"));

    // If the new binary fails to start, the previous one takes over again.
    let real = orca_binary();
    let script =
        format!("#!/bin/sh\n[ \"$1\" = formats ] && exec {real} formats\necho 'orca: no such luck' >&2\nexit 1\n");
    write_executable(&next, script.as_bytes());

    let error = refused(&next);
    assert!(error.contains("failed to start"), "{error}");
    assert!(error.contains("no such luck"), "{error}");
    assert_eq!((pids(), pid(host, "[d]aemon --log")), (containers.clone(), daemon.clone()));
    assert_eq!(std::fs::read(&program).unwrap().len(), std::fs::read(real).unwrap().len());

    // Appending bytes to the binary makes it count as a new version.
    let mut bytes = std::fs::read(real).unwrap();
    bytes.extend(b"next");
    write_executable(&next, &bytes);
    let netd = pid(host, "[n]etd --run-dir");
    let output = upgrade(&next);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(String::from_utf8_lossy(&output.stdout).starts_with("Upgraded from orca "));
    assert!(std::fs::read(&program).unwrap() == bytes);
    assert_eq!((pids(), pid(host, "[d]aemon --log")), (containers, daemon.clone()));

    cluster.wait_for("netd runs the new binary", || {
        let now = pid(host, "[n]etd --run-dir");
        let same = format!("test /proc/{now}/exe -ef /proc/{daemon}/exe && echo same");
        now != netd && host.command("sh").args(["-c", &same]).output().unwrap().stdout == b"same\n"
    });

    let before = (responses(host), responses(second));
    cluster.wait_for("both servers keep responding", || {
        responses(host) > before.0 + 5 && responses(second) > before.1 + 5
    });
    assert_eq!(lost_across(), lost_at_first, "no request across the overlay network was lost");

    second.ok(&["rm", "-f", "client"]);
    let local = host.ok(&["logs", "--timestamps", "client"]);
    assert_eq!(Vec::from_iter(local.lines().filter(|line| line.contains("lost"))), [""; 0]);
    let stats = clients.finish();
    assert!(stats.succeeded > 100, "{:?}", stats.lost);
    assert!(stats.lost.is_empty(), "{:?}", stats.lost);

    host.ok(&["rm", "-f", "web", "client"]);
    let zombies = format!("ps -o stat= --ppid {daemon} | grep -c Z || true");
    cluster.wait_for("the daemon has reaped its shims", || host.run(&["sh", "-c", &zombies]).trim() == "0");
}

fn write_label(host: &Host, label: &str) {
    host.ok(&["node", "update", "--label-add", &format!("{label}=yes"), "host1"]);
}

fn reachable_managers(cluster: &Cluster, via: usize) -> usize {
    let nodes = node_ls(cluster.host(via));
    nodes.iter().filter(|line| line.ends_with("Reachable") || line.ends_with("Leader")).count()
}

/// Returns the number of the host that leads, if `host` knows one.
fn leader(host: &Host) -> Option<usize> {
    let nodes = host.orca(&["node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}"]).stdout;
    String::from_utf8_lossy(&nodes)
        .lines()
        .find_map(|line| line.strip_prefix("host")?.strip_suffix(" Leader")?.parse().ok())
}

fn feature_level(host: &Host) -> String {
    host.ok(&["swarm", "verify"]).lines().nth(1).unwrap().split_whitespace().nth(2).unwrap().to_owned()
}

fn assert_three_managers_agree(host: &Host) {
    let report = host.ok(&["swarm", "verify"]);
    let states: Vec<&str> =
        report.lines().skip(1).filter_map(|line| line.split_once("sha256:")).map(|two| two.1).collect();
    assert!(states.len() == 3, "{report}");
    assert!(states.iter().all(|state| *state == states[0]), "{report}");
}

/// Script that sets a series of labels through a manager and prints each accepted label.
const WRITE_LABELS_SCRIPT: &str =
    "for n in 1 2 3 4 5 6 7 8; do $0 node update --label-add $1$n=yes host1 >&2 || exit; echo $1$n; done";

#[test]
fn mixed_version_managers_stay_consistent_during_upgrade() {
    let mut cluster = Cluster::empty(Path::new(orca_binary()), None);
    (0..3).for_each(|_| cluster.add(&["--feature-level", "0"]));
    cluster.add(&[]);
    with_busybox(&cluster);
    cluster.form(3, 0);
    cluster.wait_for("three managers are reachable", || reachable_managers(&cluster, 1) == 3);

    let fourth = cluster.host(4);
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = "services:\n  a:\n    image: busybox\n    command: sleep 600\n    stop_grace_period: 0s\n";
    std::fs::write(file.path(), text).unwrap();
    fourth.ok(&["compose", "-p", "mine", "-f", file.path().to_str().unwrap(), "up", "-d"]);

    let container = fourth.ok(&["inspect", "-f", "{{.Id}} {{.State.Pid}}", "mine-a-1"]);
    assert_eq!(feature_level(cluster.host(2)), "0");
    let mut labels = Vec::new();
    for (turn, number) in [2, 3, 1].into_iter().enumerate() {
        for via in 1..=3 {
            labels.push(format!("turn{turn}by{via}"));
            write_label(cluster.host(via), labels.last().unwrap());
        }

        assert_eq!(feature_level(cluster.host(number)), "0");
        // Keep writing through another manager during the restart.
        let other = cluster.host(number % 3 + 1);
        let mut writer = Command::new("sh");
        writer.args(["-c", WRITE_LABELS_SCRIPT, other.program().to_str().unwrap(), &format!("during{turn}n")]);

        let writer =
            writer.env("ORCA_HOST", other.socket()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        restart_with_current_version(&mut cluster, number);
        cluster.wait_for("three managers are reachable", || reachable_managers(&cluster, number) == 3);
        let written = writer.wait_with_output().unwrap();
        assert!(written.status.success(), "{written:?}");
        labels.extend(String::from_utf8_lossy(&written.stdout).lines().map(str::to_owned));
    }

    // The last upgrade raises the level. A new node joins without restarting its container.
    let first = cluster.host(1);
    let token = first.ok(&["swarm", "join-token", "-q", "worker"]);
    let join = ["swarm", "join", "--token", token.trim(), "10.77.0.1"];
    cluster.wait_for("the feature level is raised", || feature_level(first) == api::feature_level::LEVEL.to_string());
    cluster.host(4).ok(&join);
    write_label(first, "last");
    assert_eq!(feature_level(first), api::feature_level::LEVEL.to_string());
    assert_eq!(cluster.host(4).ok(&["inspect", "-f", "{{.Id}} {{.State.Pid}}", "mine-a-1"]), container);

    // All managers have the same state, including every acknowledged write.
    assert_three_managers_agree(first);
    let written = first.ok(&["node", "inspect", "-f", "{{json .Spec.Labels}}", "host1"]);
    assert!(labels.iter().all(|label| written.contains(label)), "{written}");
}

#[test]
fn managers_with_different_rules_lead_in_turn_and_replay_to_the_same_state() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(Path::new(orca_binary()), 3);
    for number in 1..=3 {
        let program = dir.path().join(number.to_string());
        let script = format!("#!/bin/sh\nORCA_RULES_VARIANT=host{number} exec {} \"$@\"\n", orca_binary());
        write_executable(&program, script.as_bytes());

        cluster.stop_daemon(number);
        cluster.hosts[number - 1].program = program;
        cluster.start_daemon(number);
    }
    cluster.form(3, 0);

    // Each leader accepts the configs that the other two would refuse, and labels them in its own way.
    let mut expected = Vec::new();
    let mut leaders = BTreeSet::new();
    for turn in 0..30 {
        cluster.wait_for("three managers are reachable", || reachable_managers(&cluster, 1) == 3);
        let host = cluster.host(1);
        let leads = leader(host).unwrap();
        for number in 1..=3 {
            let name = format!("turn{turn}-host{number}");
            if host.orca_with(&["config", "create", &name, "-"], "x").status.success() {
                let rules = host.ok(&["config", "inspect", "-f", "{{index .Spec.Labels \"decided-by\"}}", &name]);
                assert_ne!(rules.trim(), format!("host{number}"));
                expected.push(format!("{name} decided-by={}", rules.trim()));
                leaders.insert(rules);
            }
        }
        if leaders.len() == 3 {
            break;
        }

        // Without a chance to pass the leadership on, any of the others may win.
        cluster.kill_daemon(leads);
        let other = cluster.host(leads % 3 + 1);
        cluster.wait_for("another manager leads", || leader(other).is_some_and(|next| next != leads));
        cluster.start_daemon(leads);
    }
    assert_eq!(leaders.len(), 3);

    (1..=3).for_each(|number| cluster.kill_daemon(number));
    (1..=3).for_each(|number| cluster.start_daemon(number));
    let host = cluster.host(1);
    cluster.wait_for("the managers have replayed their logs", || host.orca(&["swarm", "verify"]).status.success());
    assert_three_managers_agree(host);

    let stored = host.ok(&["config", "ls", "--format", "{{.Name}} {{.Labels}}"]);
    assert_eq!(BTreeSet::from_iter(stored.lines()), expected.iter().map(String::as_str).collect());
}
