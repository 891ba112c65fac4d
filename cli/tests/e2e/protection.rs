//! Tests what Orca says about the protection of data, and the deployments that it refuses.

use crate::alerts::add_webhook;
use crate::support::Node;

const FILE: &str = "
services:
  db:
    image: db:17
    command: [sh, -c, 'date | tee /db/data/rows >/uploads/a; exec sleep 600']
    network_mode: none
    stop_grace_period: 0s
    deploy: {update_config: {monitor: 1ms}}
    SERVICE
volumes:
  data: {POLICY}
  uploads: {}
";
const EVERY_SECOND: &str = "x-orca-backup: {target: disk, schedule: '* * * * * *', max_pause: 5m}";
const YEARLY: &str = "x-orca-backup: {target: disk, schedule: '@yearly', max_pause: 5m}";

fn ok(node: &Node, command: &str) -> String {
    node.ok(&Vec::from_iter(command.split(' ')))
}

fn fails(node: &Node, command: &str, expected: &str) {
    let error = node.fails(1, &Vec::from_iter(command.split(' ')));
    assert!(error.contains(expected), "{command}: {error}");
}

/// Creates the image `name`, which declares the volume `/db/data`.
pub fn add_database_image(node: &Node, name: &str) {
    ok(node, "create --name base --network none busybox true");
    node.ok(&["commit", "--change", "VOLUME /db/data", "base", name]);
    ok(node, "rm base");
}

/// Starts a node with the image `db:17` and the target `disk`.
fn start() -> Node {
    let node = Node::start().with_busybox();
    add_database_image(&node, "db:17");
    ok(&node, &format!("backup target create disk {}", node.files().join("disk").display()));
    node
}

/// Writes the Compose file, and returns its path.
fn write(node: &Node, service: &str, policy: &str) -> String {
    node.file("compose.yml", &FILE.replace("SERVICE", service).replace("POLICY", policy)).display().to_string()
}

/// Waits until the explanation of `name` has `text`, and returns it.
fn wait_for_reason(node: &Node, name: &str, text: &str) -> String {
    let mut output = String::new();
    node.wait_for(text, || {
        output = String::from_utf8_lossy(&node.orca(&["why", name]).stdout).into_owned();
        output.contains(text)
    });
    output
}

#[test]
fn backup_or_standby_that_would_protect_nothing_is_refused() {
    let node = start();
    let label = "labels: {io.orca.backup: target=disk}\n    volumes: ['data:/db/data']";

    for (service, policy, expected) in [
        ("volumes: ['data:/db']", YEARLY, "keeps its data in /db/data"),
        ("volumes: ['data:/db/data/old']", YEARLY, "keeps its data in /db/data"),
        ("volumes: ['data:/data']", YEARLY, "keeps its data in /db/data"),
        ("volumes: ['uploads:/db/data']", YEARLY, "no service mounts the volume"),
        (label, "", "would make no copy"),
        ("volumes: ['data:/db/data']", "x-orca-standby: true", "standby copy"),
    ] {
        let file = write(&node, service, policy);
        fails(&node, &format!("compose -p shop -f {file} up -d"), expected);
        fails(&node, &format!("stack deploy -c {file} shop"), expected);
        fails(&node, &format!("plan -f {file} --stack shop"), expected);
    }
    assert_eq!(ok(&node, "ps -aq"), "");
}

#[test]
fn data_outside_the_backups_is_an_alert_until_it_is_declared() {
    let node = start();
    let _inbox = add_webhook(&node);
    let deploy =
        |service: &str, policy: &str| ok(&node, &format!("stack deploy -q -c {} shop", write(&node, service, policy)));

    let both = "volumes: ['data:/db/data', 'uploads:/uploads']";
    deploy(both, "");
    let text = ok(&node, "why shop");
    assert!(text.contains("No backup is scheduled for volume shop_data, volume shop_uploads."), "{text}");

    deploy(both, YEARLY);
    node.wait_for("the gap is an alert", || ok(&node, "alert ls").contains("The backups of shop_db lack"));
    let text = ok(&node, "why shop_db");
    let command = text.split_once("run `orca ").and_then(|(_, rest)| rest.split_once('`')).unwrap().0;
    ok(&node, command);
    let text = ok(&node, "why shop_uploads");
    assert!(text.contains("Target disk is on the same disk"), "{text}");

    deploy(&format!("{both}\n    labels: {{io.orca.volume.no-backup: /uploads}}"), YEARLY);
    let text = ok(&node, "why shop");
    assert!(!text.contains("lack"), "{text}");
}

#[test]
fn backup_without_files_is_not_ok() {
    let node = start();
    let service = "volumes: ['data:/empty']\n    labels: {io.orca.volume.no-backup: /db/data}";
    ok(&node, &format!("compose -p shop -f {} up -d", write(&node, service, EVERY_SECOND)));

    wait_for_reason(&node, "shop", "has no files");
    assert!(ok(&node, "backup ls --format {{.Status}} shop_data").starts_with("empty\n"));
}

#[test]
fn schedule_follows_a_container_of_docker_compose_and_its_end_is_reported() {
    let node = start();
    let up =
        |policy| ok(&node, &format!("compose -p shop -f {} up -d", write(&node, "volumes: ['data:/db/data']", policy)));
    let newest = || ok(&node, "backup ls -q shop_data").lines().next().map(str::to_owned);
    up(EVERY_SECOND);
    node.wait_for("a backup exists", || newest().is_some());

    // Docker's Compose creates the successor under another name, and then removes the original.
    let labels = ["project=shop", "service=db", "config-hash=other", "version=5", "container-number=1", "oneoff=False"];
    let labels = labels.map(|label| format!("--label com.docker.compose.{label}")).join(" ");
    ok(&node, &format!("create --name next --init --network none {labels} -v shop_data:/db/data db:17 sleep 600"));
    ok(&node, "rm --force shop-db-1");
    ok(&node, "rename next shop-db-1");
    ok(&node, "start shop-db-1");

    for _ in 0..2 {
        let before = newest();
        node.wait_for("the backups continue", || newest() != before);
    }
    assert!(ok(&node, "why shop").contains("volume shop_data"));

    up("");
    wait_for_reason(&node, "shop", "The scheduled backups of volume shop_data");
}
