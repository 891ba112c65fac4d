//! Tests `orca backup rebuild` with a directory target.

use std::fs;
use std::path::Path;
use std::process::Command;

use api::backup::RebuildStatus;
use api::swarm::RebuildRequest;
use base64::prelude::{BASE64_STANDARD, Engine};
use prost::Message;
use testkit::{Cluster, Host, busybox, stdout_of};

use crate::cluster::start;
use crate::volume_moves::{fails, ok};

const COMPOSE: &str = r#"
services:
  db:
    image: only-here
    command: [sh, -c, "cat /run/secrets/key >>/d/log; exec sleep 600"]
    stop_grace_period: 0s
    secrets: [key]
    volumes: ["data:/d"]
    EXTRA
secrets:
  key: {environment: KEY}
volumes:
  data:
    x-orca-backup: {target: disk, schedule: "@yearly", max_pause: 5m}
"#;

/// Creates the image and the target `dir/disk`, and runs `command`, in which `FILE` is the Compose file.
fn deploy(host: &Host, dir: &Path, extra: &str, command: &str) {
    ok(host, &format!("import {} only-here", busybox(dir).display()));
    fs::write(dir.join("password"), ok(host, &format!("backup target create disk {}/disk", dir.display()))).unwrap();

    let file = dir.join("compose.yml");
    fs::write(&file, COMPOSE.replace("EXTRA", extra)).unwrap();
    let command = command.replace("FILE", file.to_str().unwrap());
    stdout_of(host.orca_command(&Vec::from_iter(command.split(' '))).env("KEY", "tiger"));
}

fn wait_for_log(cluster: &Cluster, host: usize, expected: &str) {
    let log = cluster.host(host).data_dir().join("volumes/shop_data/_data/log");
    cluster.wait_for(&format!("the log is {expected}"), || fs::read_to_string(&log).is_ok_and(|it| it == expected));
}

#[test]
fn destroyed_cluster_is_rebuilt_from_a_copy_of_its_target() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().display();
    let mut cluster = start(4);
    cluster.form(1, 1);

    let old = cluster.host(1);
    ok(old, "swarm update --autolock");
    ok(old, "node update --label-add tier=db host2");
    let placement = "deploy: {placement: {constraints: [node.hostname==host2, node.labels.tier==db]}}";
    deploy(old, dir.path(), placement, "stack deploy -d -c FILE shop");
    wait_for_log(&cluster, 2, "tiger");
    cluster.wait_for("the policy applies", || ok(old, "backup ls").contains("shop_data"));

    ok(old, &format!("import --message unused {} registry.orca/base:1", busybox(dir.path()).display()));
    ok(old, "push registry.orca/base:1");
    let base = "image inspect --format {{.Id}} registry.orca/base:1";
    let base_id = ok(old, base);

    // In this order, the saved state does not know the volume's backup.
    ok(old, "backup create --cluster");
    ok(old, "backup verify --copy cluster");
    ok(old, "backup create shop_data");
    let rebuild = format!("backup rebuild {path}/copy --advertise-addr 10.77.0.3 --password-file {path}/password");
    fails(old, &rebuild, "not blank");
    fails(cluster.host(3), &rebuild.replace("/copy", "/disk"), "the original cluster is still running");

    cluster.cut_power(1);
    cluster.cut_power(2);
    stdout_of(Command::new("mv").args(["disk", "copy"]).current_dir(dir.path()));

    let new = cluster.host(3);
    fails(new, &rebuild.replace("/password", "/compose.yml"), "password");
    let report = ok(new, &rebuild);
    assert!(report.contains("Node host2 has no replacement"), "{report}");
    assert!(report.contains("Autolock is off"), "{report}");
    assert_eq!(ok(new, base), base_id, "an image that no service uses");

    // The managers finish without the client, even after a crash.
    let token = ok(new, "swarm join-token -q worker");
    ok(cluster.host(4), &format!("swarm join --token {} 10.77.0.3", token.trim()));
    cluster.kill_daemon(3);
    cluster.start_daemon(3);
    wait_for_log(&cluster, 4, "tigertiger");

    let new = cluster.host(3);
    assert!(ok(new, &rebuild).contains("host4 replaces host2"));
    fails(new, &rebuild.replace("/copy", "/typo"), "other arguments: the URL");
    assert_eq!(ok(new, "backup target ls --format {{.Location}},{{.Retention}}"), format!("{path}/copy,held\n"));
    ok(new, "backup target confirm disk");
    assert_eq!(ok(new, "backup target ls --format {{.Retention}}"), "active\n");
}

#[test]
fn migration_that_the_backup_lacks_runs_again_before_the_new_code() {
    const STACK: &str = "
services:
  migrate: {image: busybox, command: [sh, -c, 'sleep 1; echo RELEASE >/d/schema'], volumes: ['data:/d'], restart: 'no'}
  web:
    image: busybox
    command: [sh, -c, 'echo code RELEASE, schema $$(cat /d/schema) >/d/log; exec sleep 600']
    stop_grace_period: 0s
    volumes: ['data:/d']
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 1ms}}
volumes:
  data:
";
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().display();
    let mut cluster = start(2);
    let old = cluster.host(1);
    ok(old, &format!("import {} busybox", busybox(dir.path()).display()));
    fs::write(dir.path().join("password"), ok(old, &format!("backup target create disk {path}/disk"))).unwrap();
    let deploy = |release: &str| {
        fs::write(dir.path().join("compose.yml"), STACK.replace("RELEASE", release)).unwrap();
        ok(old, &format!("stack deploy -c {path}/compose.yml shop"));
    };

    deploy("1");
    ok(old, "backup create --target disk shop_data");
    deploy("2");
    ok(old, "backup create --cluster");
    cluster.cut_power(1);

    let report = ok(cluster.host(2), &format!("backup rebuild {path}/disk --password-file {path}/password"));
    assert!(report.contains("shop_migrate"), "{report}");
    wait_for_log(&cluster, 2, "code 2, schema 2\n");
}

/// Runs the helper that `--dry-run` uses on a server without Orca.
fn preview_without_daemon(host: &Host, dir: &Path) -> RebuildStatus {
    let password = fs::read_to_string(dir.join("password")).unwrap().trim().to_owned();
    let request = RebuildRequest { url: format!("{}/disk", dir.display()), password, ..RebuildRequest::default() };
    let file = dir.join("request");
    fs::write(&file, request.encode_to_vec()).unwrap();

    let reply = host.orca_command(&["rebuild-preview"]).stdin(fs::File::open(file).unwrap()).output().unwrap();
    assert!(reply.status.success(), "{reply:?}");
    RebuildStatus::decode(BASE64_STANDARD.decode(reply.stdout.trim_ascii()).unwrap().as_slice()).unwrap()
}

#[test]
fn rehearsal_with_a_project_is_kept_apart_from_its_original() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = start(2);
    let [old, new] = [1, 2].map(|number| cluster.host(number));
    deploy(old, dir.path(), "", "compose -p shop -f FILE up -d");
    wait_for_log(&cluster, 1, "tiger");
    ok(old, "backup create shop_data");
    ok(old, "backup create --cluster");

    let rebuild = format!("backup rebuild {0}/disk --password-file {0}/password", dir.path().display());
    assert_eq!(preview_without_daemon(new, dir.path()).volumes[0].name, "shop_data");
    ok(new, &rebuild);
    wait_for_log(&cluster, 2, "tigertiger");

    let id = ok(new, "backup create shop_data");
    let listed = ok(new, "backup ls --format {{.ID}}{{.Location}} shop_data");
    let location = listed.lines().find_map(|line| line.strip_prefix(id.trim())).unwrap();
    assert!(!ok(old, "backup ls").contains(location), "the rehearsal has its own repository");

    ok(new, "backup create --cluster");
    fails(old, &format!("{rebuild} --dry-run"), "may be a rehearsal");
}
