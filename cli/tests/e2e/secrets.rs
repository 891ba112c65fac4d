//! Tests for cluster secrets and configs: creation, access, rotation, templating and removal, and that secrets do not
//! leak.

use std::io::Write;
use std::path::Path;
use std::process::Stdio;

use testkit::{Cluster, Host, busybox};

use crate::support::orca_binary;

const SECRET_MARKER: &str = "pl4nted-in-s3cret";

pub fn start_cluster(hosts: usize) -> Cluster {
    let mut cluster = Cluster::start(Path::new(orca_binary()), hosts);
    if hosts > 1 {
        cluster.form(1, hosts - 1);
    }
    let dir = tempfile::tempdir().unwrap();
    let tar = busybox(dir.path());
    for host in &cluster.hosts {
        host.ok(&["import", tar.to_str().unwrap(), "busybox", "-c", "CMD [\"sh\"]"]);
    }
    cluster
}

/// Creates a secret or config from `text` on standard input, and returns its ID.
fn create_object(host: &Host, kind: &str, flags: &[&str], name: &str, text: &str) -> String {
    let mut command = host.orca_command(&[&[kind, "create"], flags, &[name, "-"]].concat());
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success());
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

#[test]
fn secret_and_config_commands_match_docker() {
    let cluster = start_cluster(1);
    let host = cluster.host(1);
    let secret = create_object(host, "secret", &["--label", "tier=front"], "key", SECRET_MARKER);
    let config = create_object(host, "config", &[], "conf", "a: b\n");
    assert_eq!((secret.len(), config.len()), (25, 25));
    assert_eq!(
        host.ok(&["secret", "ls", "--format", "{{.ID}} {{.Name}} {{.Driver}}|{{.Label \"tier\"}}"]),
        format!("{secret} key |front\n")
    );
    assert!(host.ok(&["secret", "ls"]).starts_with("ID "));
    assert!(host.ok(&["config", "ls"]).contains("conf"));
    assert_eq!(host.ok(&["config", "ls", "-q", "--filter", "name=co"]).trim(), config);
    assert_eq!(host.ok(&["config", "ls", "-q", "--filter", "names=conf"]).trim(), config);
    for filter in ["name=onf", "name=^co", "names=co"] {
        assert_eq!(host.ok(&["config", "ls", "-q", "--filter", filter]), "", "{filter}");
    }
    assert_eq!(host.ok(&["secret", "ls", "-q", "--filter", "label=tier=back"]), "");
    assert_eq!(
        host.ok(&["config", "inspect", "-f", "{{json .Spec.Data}} {{.Spec.Name}}", &config[..5]]),
        "\"YTogYgo=\" conf\n"
    );
    let shown = host.ok(&["secret", "inspect", "key"]) + &host.ok(&["secret", "inspect", "--pretty", "key"]);
    assert!(shown.contains("\"Name\": \"key\""), "{shown}");
    assert!(!shown.contains(SECRET_MARKER), "{shown}");
    assert!(!shown.contains("Data"), "{shown}");
    assert!(host.ok(&["config", "inspect", "--pretty", "conf"]).ends_with("Data:\na: b\n\n"));
    // Errors name the offending object or argument.
    assert!(host.fails(&["secret", "create", "key", "/etc/hostname"]).contains("secret key already exists"));
    assert!(host.fails(&["secret", "create", "none", "/dev/null"]).contains("larger than 0 bytes"));
    assert!(host.fails(&["config", "create", "zeros", "/dev/zero"]).contains("larger than 16 MiB"));
    let large = host.orca_with(&["config", "create", "large", "-"], &"x".repeat(2 << 20));
    assert!(String::from_utf8_lossy(&large.stderr).contains("at most 1024000 are allowed"), "{large:?}");
    assert!(host.fails(&["secret", "create", "x", "/nonexistent"]).contains("/nonexistent"));
    assert!(host.fails(&["secret", "create", "--environment", "NOT_THERE", "x"]).contains("NOT_THERE"));
    assert!(host.fails(&["secret", "inspect", "nope"]).contains("No such secret: nope"));
    assert!(host.fails(&["secret", "create", "-d", "vault", "x"]).contains("--driver"));

    let service = ["service", "create", "-q", "--name", "web", "--network", "none", "--secret", "key", "--config"];
    host.ok(&[&service[..], &["source=conf,target=/etc/conf", "--stop-grace-period", "0s", "busybox", "sleep", "600"]]
        .concat());
    let refused = host.fails(&["secret", "rm", "key", "nope"]);
    assert!(refused.contains("secret 'key' is in use by the following service: web"), "{refused}");
    assert!(refused.contains("No such secret: nope"), "{refused}");
    // Rotate the secret as in Docker: remove the old one and add the new one under the same target.
    let mut command = host.orca_command(&["secret", "create", "--environment", "NEXT_KEY", "key2"]);
    assert!(command.env("NEXT_KEY", "another").status().unwrap().success());
    let rotate = ["service", "update", "-q", "--secret-rm", "key", "--secret-add", "source=key2,target=key", "web"];
    host.ok(&rotate);
    let shown = |host: &Host| {
        let id = host.ok(&["ps", "-q", "--filter", "status=running"]);
        host.ok(&["exec", id.trim(), "cat", "/run/secrets/key"])
    };
    assert_eq!(shown(host), "another");
    assert_eq!(host.ok(&["secret", "rm", "key"]), "key\n");
    assert_eq!(host.ok(&["secret", "ls", "--format", "{{.Name}}"]), "key2\n");
    // A rollback restores the previous secret's content.
    host.ok(&["service", "rollback", "-q", "web"]);
    assert_eq!(shown(host), SECRET_MARKER);
    host.ok(&["service", "rm", "web"]);
    assert_eq!(host.ok(&["secret", "rm", "key2"]) + &host.ok(&["config", "rm", "conf"]), "key2\nconf\n");
    assert_eq!(host.ok(&["secret", "ls", "-q"]) + &host.ok(&["config", "ls", "-q"]), "");
}

#[test]
fn configs_and_containers_that_need_several_messages_arrive() {
    let cluster = start_cluster(1);
    let host = cluster.host(1);
    for name in ["a", "b"] {
        create_object(host, "config", &[], name, &name.repeat(500_000));
    }

    // A listed container has its labels twice, so each of these fills a page.
    let labels = Vec::from_iter((0..6).map(|key| format!("--container-label=k{key}={}", "x".repeat(100_000))));
    let mut create = vec!["service", "create", "-q", "--replicas=2", "--network=none", "--config=a", "--config=b"];
    create.extend(labels.iter().map(String::as_str));
    create.extend(["--name=web", "--stop-grace-period=0s", "busybox", "sleep", "600"]);
    host.ok(&create);

    let ids = host.ok(&["ps", "-q"]);
    assert_eq!(ids.lines().count(), 2);
    for id in ids.lines() {
        assert_eq!(host.ok(&["exec", id, "sh", "-c", "cat /a /b | wc -c"]).trim(), "1000000");
    }
}

#[test]
fn changed_secret_file_triggers_rolling_update() {
    let cluster = start_cluster(1);
    let host = cluster.host(1);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("compose.yml");
    let text = "services:\n  web:\n    image: busybox\n    command: sleep 600\n    stop_grace_period: 0s\n    networks: [none]\n    \
                secrets: [key]\n    configs: [{source: conf, target: /etc/conf}]\nnetworks: {none: {}}\nsecrets: {key: {file: ./key}}\n\
                configs: {conf: {file: ./conf, template_driver: golang}}\n";
    std::fs::write(&file, text).unwrap();
    std::fs::write(dir.path().join("key"), "one").unwrap();
    std::fs::write(dir.path().join("conf"), "{{.Service.Name}}.{{.Task.Slot}} key={{secret \"key\"}}").unwrap();

    let deploy = || host.ok(&["stack", "deploy", "-c", file.to_str().unwrap(), "shop"]);
    let shown = || {
        let id = host.ok(&["ps", "-q", "--filter", "status=running"]);
        host.ok(&["exec", id.trim(), "cat", "/etc/conf"])
    };
    deploy();
    cluster.wait_for("the first version runs", || host.ok(&["ps", "-q"]).lines().count() == 1);
    assert_eq!(shown(), "shop_web.1 key=one");

    let version = || host.ok(&["service", "inspect", "-f", "{{.Version.Index}}", "shop_web"]);
    let before = version();
    deploy();
    assert_eq!(version(), before, "the same files change nothing");

    std::fs::write(dir.path().join("key"), "two").unwrap();
    deploy();
    cluster.wait_for("the second version runs", || {
        host.ok(&["ps", "-q"]).lines().count() == 1 && shown().ends_with("two")
    });
    host.ok(&["stack", "rm", "shop"]);

    let left = || host.ok(&["secret", "ls", "-q"]) + &host.ok(&["config", "ls", "-q"]);
    cluster.wait_for("the stack's secrets and configs are removed", || left().is_empty());
}

#[test]
fn secret_reaches_only_nodes_that_use_it_and_is_never_plaintext_on_disk() {
    let cluster = start_cluster(3);
    let leader = cluster.host(1);
    create_object(leader, "secret", &[], "key", SECRET_MARKER);
    create_object(
        leader,
        "config",
        &["--template-driver", "golang"],
        "conf",
        "on {{.Node.Hostname}} with {{secret \"key\"}}",
    );
    let constraint = format!("node.hostname=={}", cluster.host(2).name());
    let flags = [
        "service",
        "create",
        "-q",
        "--name",
        "web",
        "--network",
        "none",
        "--constraint",
        &constraint,
        "--secret",
        "key",
    ];
    leader.ok(&[
        &flags[..],
        &["--config", "source=conf,target=/etc/conf", "--stop-grace-period", "0s", "busybox", "sleep", "600"],
    ]
    .concat());
    let worker = cluster.host(2);
    let id = worker.ok(&["ps", "-q"]);
    let expected = format!("on {} with {SECRET_MARKER}", worker.name());
    assert_eq!(worker.ok(&["exec", id.trim(), "cat", "/etc/conf"]), expected);
    let backup = leader.data_dir().join("../backup");
    leader.ok(&["swarm", "backup", backup.to_str().unwrap()]);

    for (number, host) in (1..).zip(&cluster.hosts) {
        let base = host.data_dir().parent().unwrap().display().to_string();
        let mut found = stdout_lines(host.command("grep").args(["-rlaF", SECRET_MARKER, &base]));
        // The secret is only in memory, only on the node whose task uses it, and only while that task exists.
        let secrets_dir = format!("{base}/run/secrets/");
        if number == 2 {
            assert_eq!(found.iter().filter(|path| path.starts_with(&secrets_dir)).count(), 2, "{found:?}");
        }

        found.retain(|path| number != 2 || !path.starts_with(&secrets_dir));
        assert!(found.is_empty(), "host {number}: {found:?}");
        let all = "cat /proc/[0-9]*/cmdline /proc/[0-9]*/environ 2>/dev/null | tr '\\0' '\\n'";
        let process_info = stdout_lines(host.command("sh").args(["-c", all]));
        assert!(!process_info.iter().any(|line| line.contains(SECRET_MARKER)), "host {number}: {process_info:?}");
    }
    leader.ok(&["service", "rm", "web"]);
    cluster.wait_for("the task's container is removed", || worker.ok(&["ps", "-aq"]).is_empty());
    let base = worker.data_dir().parent().unwrap().display().to_string();
    assert_eq!(stdout_lines(worker.command("grep").args(["-rlaF", SECRET_MARKER, &base])), Vec::<String>::new());
}

fn stdout_lines(command: &mut std::process::Command) -> Vec<String> {
    let output = command.stdin(Stdio::null()).output().unwrap();
    String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
}
