//! Tests backups that hold the output of a command. The commands here are scripts that a test can replace.

mod lost;
mod mariadb;
mod postgres;
mod recipe;

use std::fs;
use std::path::Path;

use crate::backups::{create_target, fails, field, in_volume, ok, restic, spawn};
use crate::support::Node;

const DUMP: &str = "cat /d/rows";
const RESTORE: &str = "cat >/d/new && mv /d/new /d/rows";
const COMMANDS: &str = "dump: [sh, /scripts/dump], restore: [sh, /scripts/restore]";

/// The project `shop`, whose service has the volume `data` with a dump, and the volume `files`.
struct Shop {
    node: Node,
}

impl Shop {
    /// Starts the project, and lets its schedule make the only automatic backups of this year.
    fn start(node: Node) -> Self {
        let shop = Self { node };
        fs::create_dir(shop.node.files().join("scripts")).unwrap();
        shop.script("dump", DUMP);
        shop.script("restore", RESTORE);

        shop.up("* * * * * *", COMMANDS);
        shop.write("first");
        shop.node.wait_for("a dump is scheduled", || shop.list("{{.Kind}},{{.Content}}").contains("scheduled,dump"));
        shop.up("@yearly", COMMANDS);

        // This waits for a scheduled backup in progress.
        ok(&shop.node, "backup verify shop_data");
        shop
    }

    fn up(&self, schedule: &str, settings: &str) {
        let scripts = self.node.files().join("scripts");
        let file = format!(
            r#"
services:
  db:
    image: busybox
    command: [sleep, "600"]
    network_mode: none
    stop_grace_period: 0s
    volumes: ["data:/d", "files:/f", "{}:/scripts"]
volumes:
  data:
    x-orca-backup: {{target: disk, schedule: "{schedule}", max_pause: 5m, {settings}}}
  files:
    x-orca-backup: {{target: disk, schedule: "{schedule}", max_pause: 5m}}
"#,
            scripts.display()
        );
        self.node.file("compose.yml", &file);
        self.compose("up -d");
    }

    fn compose(&self, command: &str) {
        ok(&self.node, &format!("compose -p shop -f {}/compose.yml {command}", self.node.files().display()));
    }

    fn script(&self, name: &str, text: &str) {
        self.node.file(&format!("scripts/{name}"), text);
    }

    fn write(&self, rows: &str) {
        fs::write(in_volume(&self.node, "shop_data", "rows"), rows).unwrap();
    }

    fn rows(&self) -> String {
        fs::read_to_string(in_volume(&self.node, "shop_data", "rows")).unwrap()
    }

    fn has(&self, file: &str) -> bool {
        in_volume(&self.node, "shop_data", file).exists()
    }

    fn list(&self, format: &str) -> String {
        ok(&self.node, &format!("backup ls --format {format} shop_data"))
    }

    fn wait_for_no_script(&self) {
        self.node.wait_for("the command is gone", || !ok(&self.node, "exec shop-db-1 ps").contains("/scripts/"));
    }
}

/// Returns the first command in backticks that restores a backup, without `orca`.
fn advised_restore(text: &str) -> &str {
    let command = text.split('`').find(|part| part.starts_with("orca backup restore"));
    command.unwrap_or_else(|| panic!("no command in: {text}")).trim_start_matches("orca ")
}

#[test]
fn dump_is_restored_into_the_running_service_with_a_way_back() {
    let node = Node::start().with_busybox();
    let password = create_target(&node);
    let shop = Shop::start(node);
    let node = &shop.node;

    shop.write("good");
    shop.up("@yearly", &format!("{COMMANDS}, before: echo -n ' rows' >>/d/rows, after: touch /d/after"));
    let good = ok(node, "backup create shop_data");
    assert!(shop.has("after"));
    assert_eq!(field(node, "shop_files", &good, "Content"), "files");
    shop.up("@yearly", COMMANDS);

    let location = field(node, "shop_data", &good, "Location");
    let snapshot = field(node, "shop_data", &good, "Snapshot");
    restic(&location, &password, "check --read-data");
    assert_eq!(restic(&location, &password, &format!("dump {snapshot} /data/dump")), "good rows");

    shop.write("mistake");
    ok(node, "backup restore --alone shop_data");
    assert_eq!(shop.rows(), "good rows");
    let way_back = shop.list("{{.ID}}").lines().next().unwrap().to_owned();
    assert_eq!(field(node, "shop_data", &way_back, "Status"), "before restore");

    ok(node, "backup restore --alone shop_data");
    assert_eq!(shop.rows(), "good rows", "a repeated restore chooses the same dump");
    ok(node, &format!("backup restore --backup {way_back}"));
    assert_eq!(shop.rows(), "mistake");

    fails(node, &format!("backup restore --backup {good}"), "one at a time");
    fails(node, "backup restore --name shop_data shop_data", "another name");
    ok(node, "backup verify shop_data");

    // The policy changes to files, and back.
    shop.up("@yearly", "");
    let files = ok(node, "backup create shop_data");
    let error = node.fails(1, &["backup", "restore", "--backup", &good, "--alone", "shop_data"]);
    ok(node, advised_restore(&error));
    assert_eq!(fs::read_to_string(in_volume(node, "shop_data-dump", "dump")).unwrap(), "good rows");

    shop.write("later");
    shop.up("@yearly", COMMANDS);
    shop.compose("stop");
    ok(node, &format!("backup restore --backup {files}"));
    assert_eq!(shop.rows(), "mistake");
}

#[test]
fn dump_that_fails_or_is_cut_short_is_no_backup() {
    let node = Node::start().with_busybox();
    let disk = node.files().join("disk").display().to_string();
    fs::create_dir(&disk).unwrap();
    node.in_host(&["mount", "-t", "tmpfs", "-o", "size=4m", "orca-test", &disk]);
    create_target(&node);
    let mut shop = Shop::start(node);
    let before = ok(&shop.node, "backup ls -q shop_data");

    for (script, expected) in [
        ("echo half; seq 1000 >&2; echo 'No space left' >&2; exit 3", "1000 No space left"),
        ("true", "wrote no dump"),
        ("cat /dev/urandom; true", "No space left"),
    ] {
        shop.script("dump", script);
        fails(&shop.node, "backup create shop_data", expected);
        shop.wait_for_no_script();
    }

    shop.script("dump", "echo half; touch /d/busy; sleep 600; true");
    let mut backup = spawn(&shop.node, "backup create shop_data");
    shop.node.wait_for("the command runs", || shop.has("busy"));
    shop.node.kill_daemon();
    assert!(!backup.wait().unwrap().success());
    shop.node.start_daemon();
    shop.wait_for_no_script();

    shop.up("@yearly", &format!("{COMMANDS}, timeout: 1s"));
    fails(&shop.node, "backup create shop_data", "printed nothing for 1s");
    shop.wait_for_no_script();

    shop.up("@yearly", COMMANDS);
    shop.script("dump", "echo half; touch /d/stopping; sleep 600; true");
    let mut backup = spawn(&shop.node, "backup create shop_data");
    shop.node.wait_for("the command runs", || shop.has("stopping"));
    shop.compose("stop");
    assert!(!backup.wait().unwrap().success());

    fails(&shop.node, "backup create shop_data", "no running container can run the command `dump`");
    assert_eq!(ok(&shop.node, "backup ls -q shop_data"), before);
    ok(&shop.node, "backup verify shop_data");
}

#[test]
fn restore_command_never_takes_a_part_of_a_dump_for_the_whole() {
    let node = Node::start().with_busybox();
    create_target(&node);
    let mut shop = Shop::start(node);
    shop.script("dump", "head -c 12000000 /dev/urandom");
    let large = ok(&shop.node, "backup create shop_data");
    let restore = format!("backup restore --backup {large} --alone shop_data");

    shop.script("dump", "exit 1");
    fails(&shop.node, &restore, "--accept-data-loss");
    shop.script("restore", "head -c 10");
    fails(&shop.node, &format!("{restore} --accept-data-loss"), "before it had read the whole dump");
    shop.script("dump", DUMP);

    // The command reads on only after the daemon is gone.
    shop.script("restore", &format!("touch /d/busy; while [ -e /d/busy ]; do usleep 1000; done; {RESTORE}"));
    let mut interrupted = spawn(&shop.node, &restore);
    shop.node.wait_for("the command runs", || shop.has("busy"));
    shop.node.kill_daemon();
    fs::remove_file(in_volume(&shop.node, "shop_data", "busy")).unwrap();
    assert!(!interrupted.wait().unwrap().success());
    shop.node.start_daemon();
    shop.wait_for_no_script();
    assert_eq!(shop.rows(), "first");

    fails(&shop.node, "backup create shop_data", "until its dump is loaded");
    ok(&shop.node, "backup accept shop_data");

    // A restore that has not started does not suspend the backups.
    shop.compose("stop");
    fails(&shop.node, &format!("{restore} --accept-data-loss"), "no running container");
    shop.compose("start");
    ok(&shop.node, "backup create shop_data");

    let packs = Path::new(&field(&shop.node, "shop_data", &large, "Location")).join("data");
    let packs = fs::read_dir(packs).unwrap().flat_map(|group| fs::read_dir(group.unwrap().path()).unwrap());
    let pack = packs.map(|pack| pack.unwrap().path()).max_by_key(|pack| pack.metadata().unwrap().len()).unwrap();
    let mut bytes = fs::read(&pack).unwrap();
    bytes[1000] ^= 1;
    fs::write(&pack, bytes).unwrap();

    shop.script("restore", "touch /d/started");
    fails(&shop.node, &restore, "corrupt");
    assert!(!shop.has("started"));
}
