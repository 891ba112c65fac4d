//! Tests how backups get their files: directly, with exclusions, and with hooks that fail.

use std::process::Stdio;

use crate::backups::{create_target, fails, in_volume, ok, words};
use crate::support::Node;

/// Starts the project `shop`. Its service `db` mounts the volume `data`, which is backed up with `settings`.
fn up(node: &Node, service: &str, settings: &str) {
    let text = format!(
        "services:
  db: {{image: busybox, network_mode: none, stop_grace_period: 0s, {service}}}
volumes:
  data:
    x-orca-backup: {{target: disk, schedule: '@yearly', {settings}}}
"
    );
    ok(node, &format!("compose -p shop -f {} up -d", node.file("compose.yml", &text).display()));
    node.wait_for("the policy applies", || ok(node, "backup ls").contains("shop_data"));
}

const SLEEPER: &str = "command: sleep 600, volumes: ['data:/d']";

fn start() -> Node {
    let node = Node::start().with_busybox();
    create_target(&node);
    node
}

fn shell(node: &Node, script: &str) -> String {
    node.ok(&["exec", "shop-db-1", "sh", "-c", script]).trim().to_owned()
}

fn has_shadow(node: &Node) -> bool {
    node.data_dir().join("volumes/.shadows/backup/shop_data/_data").exists()
}

/// Restores the newest backup as the volume `copy`, and lists its files.
fn restored_files(node: &Node) -> String {
    let listed = ok(node, "backup ls -q shop_data");
    ok(node, &format!("backup restore --name copy --backup {} shop_data", listed.lines().next().unwrap()));
    node.ok(&["run", "--rm", "-v=copy:/d", "-w=/d", "busybox", "sh", "-c", "find . -type f | sort"])
}

#[test]
fn volume_without_a_writer_is_read_directly_and_any_writer_fails_that_backup() {
    let node = start();
    // The hook holds the backup open, in a container that cannot write to the volume.
    let hook = "service: db, before: 'touch /busy; while [ -e /hang ]; do sleep 0.05; done'";
    up(&node, "command: sleep 600, volumes: ['data:/d:ro']", hook);

    ok(&node, "create --name stopped -v shop_data:/d busybox true");
    let copy = format!("cp {} stopped:/d/copied", node.file("copied", "text").display());
    for writer in ["run --rm -v shop_data:/d busybox touch /d/written", &copy] {
        node.wait_for("no shadow is left", || !has_shadow(&node));
        shell(&node, "rm -f /busy; touch /hang");
        let mut command = node.orca_command(&words("backup create shop_data"));
        let backup = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        node.wait_for("the hook runs", || shell(&node, "ls /").contains("busy"));
        assert!(!has_shadow(&node));

        let before = ok(&node, "backup ls -q shop_data");
        ok(&node, writer);
        shell(&node, "rm /hang");
        let error = String::from_utf8(backup.wait_with_output().unwrap().stderr).unwrap();
        assert!(error.contains("started during the backup"), "{writer}: {error}");
        assert_eq!(ok(&node, "backup ls -q shop_data"), before);

        ok(&node, "backup create shop_data");
    }
    assert_eq!(restored_files(&node), "./copied\n./written\n");
}

#[test]
fn live_backup_has_no_shadow_and_tolerates_changing_files() {
    let node = start();
    let churn = "mkdir -p /d/tmp; seq 300000 >/d/tmp/a; : >/d/tmp/a; rm -r /d/tmp";
    let service =
        format!("command: [sh, -c, 'while [ ! -e /end ]; do {churn}; done; sleep 600'], volumes: ['data:/d']");
    up(&node, &service, "pause: false, exclude: ['*.log'], before: 'touch /d/dump /d/a.log', after: 'rm /d/dump'");

    for _ in 0..3 {
        ok(&node, "backup create shop_data");
        assert!(!has_shadow(&node));
    }
    shell(&node, "touch /end");
    ok(&node, "backup verify shop_data");

    assert!(!in_volume(&node, "shop_data", "dump").exists());
    assert_eq!(restored_files(&node).replace("./tmp/a\n", ""), "./dump\n");
}

#[test]
fn manual_backup_needs_no_space_for_quiet_files_and_misses_no_change() {
    let mut node = Node::prepare(&[]);
    node.mount_ext4_disk("200m");
    node.start_daemon();
    let node = node.with_busybox();
    create_target(&node);
    up(&node, SLEEPER, "max_pause: 5m, before: 'test ! -e /change || { rm -f /d/removed; echo new >/d/changed; }'");

    let free_kib: u64 = shell(&node, "df -Pk /d | awk 'END {print $4}'").parse().unwrap();
    shell(&node, &format!("dd if=/dev/zero of=/d/large bs=4k count={}", free_kib / 4 * 55 / 100));
    shell(&node, "cd /d; echo old | tee quiet changed removed; sleep 3; touch /change");
    ok(&node, "backup create shop_data");

    assert_eq!(restored_files(&node), "./changed\n./large\n./quiet\n");
    assert_eq!(ok(&node, "run --rm -v copy:/d busybox cat /d/changed /d/quiet"), "new\nold");
}

#[test]
fn volume_that_outgrows_its_disk_is_reported_before_it_fails_and_exclusions_help() {
    let mut node = Node::prepare(&[]);
    node.mount_disk("200m");
    node.start_daemon();
    let node = node.with_busybox();
    create_target(&node);
    up(&node, SLEEPER, "max_pause: 5m");
    let free_kib: u64 = shell(&node, "df -Pk /d | awk 'END {print $4}'").parse().unwrap();
    let fill = |name: &str, percent: u64| {
        shell(&node, &format!("dd if=/dev/zero of=/d/cache/{name} bs=4k count={}", free_kib / 4 * percent / 100));
    };

    shell(&node, "mkdir /d/cache; touch /d/kept");
    fill("a", 41);
    ok(&node, "backup create shop_data");
    let why = ok(&node, "why shop_data");
    assert!(why.contains("needed a shadow copy"), "{why}");
    assert!(why.contains("`exclude`"), "{why}");

    fill("b", 10);
    fails(&node, "backup create shop_data", "`pause: false`");

    up(&node, SLEEPER, "max_pause: 5m, exclude: [cache]");
    node.wait_for("a backup succeeds", || node.orca(&words("backup create shop_data")).status.success());
    assert!(!ok(&node, "why shop_data").contains("shadow copy"));
    assert_eq!(restored_files(&node), "./kept\n");
}

#[test]
fn failure_anywhere_in_the_before_hook_fails_the_backup() {
    let node = start();
    up(&node, SLEEPER, "before: 'test ! -e /pipe | gzip >/d/dump; test ! -e /list; true'");
    ok(&node, "backup create shop_data");

    for failure in ["/pipe", "/list"] {
        shell(&node, &format!("touch {failure}"));
        fails(&node, "backup create shop_data", "exited with status 1");
        shell(&node, &format!("rm {failure}"));
    }
}

#[test]
fn stopped_hooks_and_probes_leave_no_process_and_run_no_further_command() {
    let node = start();
    let script = "test -e /hang || exit 0; (sleep 4321 & while :; do :; done) & sleep 4321 | cat; touch /next";
    let probe = format!("healthcheck: {{test: '{script}', interval: 100ms, timeout: 1s, retries: 1}}");
    // PID 1 never reaps, so every orphan would stay as a zombie.
    up(&node, &format!("{SLEEPER}, {probe}"), &format!("timeout: 1s, before: '{script}'"));

    shell(&node, "touch /hang");
    fails(&node, "backup create shop_data", "timed out");
    node.wait_for("a probe times out", || ok(&node, "ps").contains("unhealthy"));
    shell(&node, "rm /hang");

    node.wait_for("only PID 1 and ps are left", || ok(&node, "exec shop-db-1 ps").lines().count() == 3);
    assert!(!shell(&node, "ls /").contains("next"));
}
