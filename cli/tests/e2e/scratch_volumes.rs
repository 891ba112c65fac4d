//! Tests for scratch volumes, `x-orca-fs-group`, `x-orca-non-root`, and variables from secrets and references.

use testkit::Host;

use crate::secrets::start_cluster;

const SECRET: &str = "pl4nted-in-a-variable";

const STACK: &str = r#"
services:
  web:
    image: busybox
    command: [sleep, "$$(SECONDS)"]
    stop_grace_period: 0s
    read_only: true
    user: "1001:1001"
    x-orca-non-root: true
    x-orca-fs-group: 2000
    x-orca-expand: true
    x-orca-secret-environment: {KEY: key, EMPTY: empty}
    environment: {SECONDS: "600", URL: "$$(KEY)@db-{{.Task.Index}}", ADDRESS: "{{.Task.IP}}"}
    secrets:
      - {source: key, target: /conf/keys/key, mode: 0400}
      - {source: empty, target: /sealed/empty}
    volumes:
      - {type: volume, source: work, target: /conf, volume: {subpath: app/conf}}
      - {type: volume, source: data, target: /data, volume: {subpath: a/b, x-orca-create-subpath: true}}
      - {type: tmpfs, target: /sealed, read_only: true}
      - work:/work
      - fast:/fast
secrets: {key: {file: key}, empty: {file: empty}}
volumes:
  data:
  work: {x-orca-scratch: true}
  fast: {x-orca-scratch: {memory: true, size: 1M}}
"#;

const PROJECT: &str = r#"
name: shop
services:
  web: {image: busybox, command: sleep 600, stop_grace_period: 0s, volumes: ["work:/work", "fast:/fast"]}
  helper: {extends: web, network_mode: "service:web"}
  other: {extends: web}
  root: {extends: web, profiles: [manual], x-orca-non-root: true}
volumes:
  work: {x-orca-scratch: true}
  fast: {x-orca-scratch: {memory: true}}
"#;

/// Counts the host's own scratch mounts. Its mount namespace also has copies of those of other tests.
fn scratch_mounts(host: &Host) -> usize {
    let own = format!("orca-scratch {}/", host.data_dir().parent().unwrap().display());
    host.run(&["cat", "/proc/self/mounts"]).matches(&own).count()
}

#[test]
fn hardened_task_gets_its_volumes_and_variables_and_leaves_nothing() {
    let cluster = start_cluster(1);
    let host = cluster.host(1);
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in [("compose.yml", STACK), ("key", SECRET), ("empty", "")] {
        std::fs::write(dir.path().join(name), text).unwrap();
    }

    host.ok(&["stack", "deploy", "-c", dir.path().join("compose.yml").to_str().unwrap(), "shop"]);
    cluster.wait_for("the task runs", || host.ok(&["ps", "-q"]).lines().count() == 1);
    let id = host.ok(&["ps", "-q", "--no-trunc"]).trim().to_owned();
    let shell = |script: &str| host.ok(&["exec", &id, "sh", "-ec", script]);

    assert_eq!(shell("echo $URL ${EMPTY-unset}."), format!("{SECRET}@db-0 .\n"));
    assert_eq!(shell("cat /conf/keys/key /sealed/empty"), SECRET);
    assert_eq!(shell("touch /conf/f /data/f /fast/f; stat -c %g /work/app/conf/f /data/f /fast/f"), "2000\n".repeat(3));
    shell("! head -c 2000000 /dev/zero > /fast/big");

    let inspected = host.ok(&["inspect", &id]);
    assert!(inspected.contains(&format!("\"IPAddress\": \"{}\"", shell("echo $ADDRESS").trim())), "{inspected}");
    assert!(!inspected.contains(SECRET), "{inspected}");
    let data = host.data_dir().display().to_string();
    assert_eq!(host.run(&["sh", "-c", &format!("grep -rl {SECRET} {data} || true")]).trim(), "");

    // The old task stays in the history.
    host.ok(&["service", "update", "--detach", "--force", "shop_web"]);
    let files = || host.run(&["ls", &format!("{data}/containers/{id}")]);
    cluster.wait_for("the old task's scratch volumes are freed", || !files().contains("scratch"));

    host.ok(&["stack", "rm", "shop"]);
    cluster.wait_for("no scratch volume is mounted", || scratch_mounts(host) == 0);
}

#[test]
fn scratch_volumes_follow_the_network_and_survive_restarts_under_up() {
    let mut cluster = start_cluster(1);
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    std::fs::write(path, PROJECT).unwrap();

    cluster.host(1).ok(&["compose", "-f", path, "up", "-d"]);
    cluster.host(1).ok(&["exec", "shop-helper-1", "touch", "/work/a", "/fast/b"]);
    cluster.kill_daemon(1);
    cluster.start_daemon(1);

    let host = cluster.host(1);
    host.ok(&["restart", "shop-web-1"]);
    let files = |container: &str| host.ok(&["exec", container, "find", "/work", "/fast", "-type", "f"]);
    assert_eq!(files("shop-web-1"), "/work/a\n/fast/b\n");
    assert_eq!(files("shop-other-1"), "");
    assert_eq!(scratch_mounts(host), 2);

    let error = host.fails(&["compose", "-f", path, "run", "--rm", "root", "true"]);
    assert!(error.contains("x-orca-non-root"), "{error}");

    host.ok(&["compose", "-f", path, "down"]);
    cluster.wait_for("no scratch volume is mounted", || scratch_mounts(host) == 0);
}

const CRASHES_ONCE: &str = r#"
name: shop
services:
  web:
    image: busybox
    x-orca-fresh-root: true
    restart: always
    stop_grace_period: 0s
    working_dir: /new/dir
    command: [sh, -ec, "mkdir lock; mkdir /work/ran && exit 1; echo recovered; exec sleep 600"]
    volumes: ["work:/work"]
volumes: {work: {x-orca-scratch: true}}
"#;

#[test]
fn restart_with_a_fresh_root_keeps_only_the_volumes() {
    let cluster = start_cluster(1);
    let host = cluster.host(1);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("compose.yml");
    std::fs::write(&file, CRASHES_ONCE).unwrap();
    let path = file.to_str().unwrap();

    host.ok(&["compose", "-f", path, "up", "-d"]);
    cluster.wait_for("the second run gets the lock", || host.ok(&["logs", "shop-web-1"]).contains("recovered"));
    host.ok(&["compose", "-f", path, "down"]);
}
