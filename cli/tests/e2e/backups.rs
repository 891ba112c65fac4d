//! Tests `orca backup` with directory targets. Debian's restic judges the repositories.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use testkit::stdout_of;

use crate::cluster::{start, with_busybox};
use crate::cluster_volumes::wait_for_starts;
use crate::support::Node;
use crate::volume_moves;

pub fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}

pub fn ok(node: &Node, command: &str) -> String {
    node.ok(&words(command)).trim().to_owned()
}

pub fn fails(node: &Node, command: &str, expected: &str) {
    let error = node.fails(1, &words(command));
    assert!(error.contains(expected), "{command}: {error}");
}

pub fn spawn(node: &Node, command: &str) -> Child {
    node.orca_command(&words(command)).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
}

pub fn restic(location: &str, password: &Path, command: &str) -> String {
    let mut restic = Command::new("restic");
    stdout_of(restic.args(["--no-cache", "--no-lock", "-r", location, "-p"]).arg(password).args(words(command)))
}

/// Creates the target `disk`, and returns the file with its password.
pub fn create_target(node: &Node) -> PathBuf {
    let directory = node.files().join("disk");
    node.file("password", &node.ok(&["backup", "target", "create", "disk", directory.to_str().unwrap()]))
}

/// Returns a field of `orca backup ls` for the backup `id` of a volume.
pub fn field(node: &Node, volume: &str, id: &str, name: &str) -> String {
    let listed = ok(node, &format!("backup ls --format json {volume}"));
    let mut rows = listed.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    rows.find(|row| row["ID"] == id).unwrap()[name].as_str().unwrap().to_owned()
}

pub fn in_volume(node: &Node, volume: &str, file: &str) -> PathBuf {
    node.data_dir().join("volumes").join(volume).join("_data").join(file)
}

fn has_staged_files(node: &Node) -> bool {
    let mut entries = fs::read_dir(node.data_dir().join("volumes")).unwrap();
    entries.any(|entry| entry.unwrap().file_name().to_string_lossy().starts_with(".gone-"))
}

/// Returns a Compose file whose service `db` has two volumes that are backed up with `settings`.
fn compose_file(settings: &str) -> String {
    format!(
        r#"
services:
  db:
    image: busybox
    command: [sh, -c, "echo started >>/d/log; echo started >>/w/log; exec sleep 600"]
    network_mode: none
    stop_grace_period: 0s
    volumes: ["data:/d", "wal:/w"]
volumes:
  data:
    x-orca-backup: &backup {{target: disk, max_pause: 5m, {settings}}}
  wal:
    x-orca-backup: *backup
"#
    )
}

/// Starts the project `shop`, and returns the beginning of its commands.
pub fn up(node: &Node, settings: &str) -> String {
    let compose = format!("compose -p shop -f {}", node.file("compose.yml", &compose_file(settings)).display());
    ok(node, &format!("{compose} up -d"));
    node.wait_for("the service writes", || fs::read(in_volume(node, "shop_wal", "log")).is_ok_and(|it| !it.is_empty()));
    node.wait_for("the policies apply", || ok(node, "backup ls").contains("shop_wal"));
    compose
}

#[test]
fn project_is_backed_up_on_schedule_and_restored_as_a_whole() {
    let node = Node::start().with_busybox();
    let password = create_target(&node);
    let settings = r#"schedule: "* * * * * *", keep: {last: 2}, before: "mkdir /d/dump", after: "rmdir /d/dump""#;
    let compose = up(&node, settings);

    node.wait_for("a backup exists", || !ok(&node, "backup ls -q shop_data").is_empty());
    let first = ok(&node, "backup ls -q shop_data").lines().last().unwrap().to_owned();
    let manual = ok(&node, "backup create shop_data");
    node.wait_for("the first backup expires", || !ok(&node, "backup ls -q shop_data").contains(&first));
    assert_eq!(ok(&node, "backup ls --format {{.Kind}} shop_data").matches("scheduled").count(), 2);

    fails(&node, "backup restore shop_data shop_wal", "in use by running container");
    fails(&node, "backup target rm disk", "--force");
    ok(&node, &format!("{compose} down -v"));
    assert_eq!(ok(&node, &format!("backup restore --backup {manual}")), "shop_data\nshop_wal");
    assert_eq!(fs::read_to_string(in_volume(&node, "shop_wal", "log")).unwrap(), "started\n");
    assert!(in_volume(&node, "shop_data", "dump").exists(), "the backup is made between the hooks");
    assert_eq!(ok(&node, "volume ls -q --filter label=com.docker.compose.project=shop"), "shop_data\nshop_wal");

    let location = field(&node, "shop_data", &manual, "Location");
    let snapshot = field(&node, "shop_data", &manual, "Snapshot");
    restic(&location, &password, "check --read-data");
    assert_eq!(restic(&location, &password, &format!("dump {snapshot} /data/log")), "started\n");
}

#[test]
fn backup_fails_while_no_container_can_make_its_dump() {
    let node = Node::start().with_busybox();
    create_target(&node);
    let compose = up(&node, r#"schedule: "@yearly", before: "date >/d/dump""#);

    ok(&node, &format!("{compose} stop"));
    fails(&node, "backup create shop_data", "no running container can run the backup hooks");

    ok(&node, &format!("{compose} start"));
    node.wait_for("a backup succeeds", || node.orca(&words("backup create shop_data")).status.success());
    assert!(in_volume(&node, "shop_data", "dump").exists());
}

#[test]
fn stack_and_project_of_a_lost_worker_are_restored_on_another_node() {
    use volume_moves::{fails, ok};

    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 1);
    let dir = tempfile::tempdir().unwrap();
    let password = dir.path().join("password");
    fs::write(&password, " correct horse\r\n").unwrap();
    let file = dir.path().join("compose.yml");
    fs::write(&file, compose_file(r#"schedule: "@yearly", before: "echo dumped >/d/dump""#)).unwrap();

    let manager = cluster.host(1);
    let directory = dir.path().join("disk");
    ok(manager, &format!("backup target create --password-file {} disk {}", password.display(), directory.display()));
    assert_eq!(ok(manager, "backup target ls --format {{.Node}}"), "host1\n");

    ok(manager, "node update --availability pause host1");
    ok(manager, &format!("stack deploy -d -c {} shop", file.display()));
    ok(cluster.host(2), &format!("compose -p wiki -f {} up -d", file.display()));
    wait_for_starts(&cluster, "shop_db.1", 1);
    ok(manager, "node update --availability active host1");
    for volume in ["shop_wal", "wiki_wal"] {
        cluster.wait_for("the policy applies", || ok(manager, "backup ls").contains(volume));
        ok(manager, &format!("backup create {volume}"));
    }

    let locations = ok(manager, "backup ls --format {{.Location}} shop_data");
    assert_eq!(restic(locations.lines().next().unwrap(), &password, "dump latest /data/dump"), "dumped\n");

    cluster.cut_power(2);
    let manager = cluster.host(1);
    cluster.wait_for("the node is down", || ok(manager, "node ls").contains("Down"));
    let advice = "`orca backup restore --node NODE --accept-data-loss shop_data`";
    for name in ["host2", "shop", "shop_data"] {
        assert!(ok(manager, &format!("why {name}")).contains(advice), "why {name}");
    }
    assert!(ok(manager, "why wiki").contains("backup in disk ("));
    cluster.wait_for("the service names the backup", || ok(manager, "why shop_db").contains(advice));
    fails(manager, "backup restore shop_data", "--node");
    fails(manager, "backup restore --node host1 shop_data", "--accept-data-loss");
    ok(manager, "backup restore --node host1 --accept-data-loss shop_data");
    wait_for_starts(&cluster, "shop_db.1", 2);

    ok(manager, "backup restore --node self wiki_data");
    let dump = manager.data_dir().join("volumes/wiki_data/_data/dump");
    assert_eq!(std::fs::read_to_string(dump).unwrap(), "dumped\n");

    cluster.boot(2);
    cluster.wait_for("the old copy is set aside", || ok(cluster.host(2), "volume ls -q").contains("shop_data-aside-"));
}

#[test]
fn restored_managers_find_the_backups_that_were_made_since() {
    use volume_moves::ok;

    let mut cluster = start(1);
    with_busybox(&cluster);
    cluster.form(1, 0);
    let host = cluster.host(1);
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    let back_up = |content: &str| {
        host.ok(&["run", "--rm", "-v=notes:/d", "busybox", "sh", "-c", &format!("echo {content} >/d/file")]);
        ok(host, "backup create --target disk notes");
    };

    ok(host, &format!("backup target create disk {}", path("disk")));
    back_up("old");
    fs::write(path("key"), ok(host, &format!("swarm backup -q {}", path("managers")))).unwrap();
    back_up("new");
    let listed = ok(host, "backup ls -q notes");

    back_up("removed");
    let all = ok(host, "backup ls -q notes");
    ok(host, &format!("backup rm {}", all.lines().find(|id| !listed.contains(id)).unwrap()));

    ok(host, "swarm leave --force");
    ok(host, &format!("swarm restore --key-file {} --advertise-addr 10.77.0.1 {}", path("key"), path("managers")));
    cluster.wait_for("both backups are listed", || ok(host, "backup ls -q notes") == listed);
}

#[test]
fn leaving_the_swarm_warns_about_the_lost_targets() {
    let node = Node::start();
    ok(&node, "swarm init --advertise-addr 127.0.0.1");
    create_target(&node);

    let warning = String::from_utf8(node.orca(&words("swarm leave --force")).stderr).unwrap();
    assert!(warning.contains("no longer has the backup targets (disk)"), "{warning}");
    assert!(!warning.contains("alert"), "{warning}");
}

#[test]
fn worker_whose_project_has_backups_leaves_only_by_force() {
    use volume_moves::{fails, ok};

    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 1);
    let [manager, worker] = [1, 2].map(|number| cluster.host(number));
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("compose.yml");
    fs::write(&file, compose_file(r#"schedule: "@yearly""#)).unwrap();

    fails(manager, &format!("compose -p wiki -f {} up -d", file.display()), "no such backup target: disk");
    ok(manager, &format!("backup target create disk {}/disk", dir.path().display()));
    ok(worker, &format!("compose -p wiki -f {} up -d", file.display()));

    fails(worker, "swarm leave", "wiki_data, wiki_wal. Use --force");
    ok(worker, "swarm leave --force");
}

#[test]
fn faults_of_the_target_are_reported_and_damage_no_volume() {
    let node = Node::start().with_busybox();
    let write = |bytes: u32| {
        node.ok(&[
            "run",
            "--rm",
            "-v",
            "data:/d",
            "busybox",
            "sh",
            "-c",
            &format!("head -c {bytes} /dev/urandom >/d/f"),
        ]);
        fs::read(in_volume(&node, "data", "f")).unwrap()
    };
    let original = write(500_000);

    let disk = node.files().join("disk").display().to_string();
    fs::create_dir(&disk).unwrap();
    node.in_host(&["mount", "-t", "tmpfs", "-o", "size=2m", "orca-test", &disk]);
    create_target(&node);
    let wrong = node.file("wrong", "another password");
    fails(&node, &format!("backup target create --password-file {} again {disk}", wrong.display()), "wrong password");
    fails(&node, &format!("backup target create inside {}/b", node.data_dir().display()), "data directory");

    let good = ok(&node, "backup create data --target disk");
    let packs = Path::new(&field(&node, "data", &good, "Location")).join("data");
    let packs = fs::read_dir(packs).unwrap().flat_map(|group| fs::read_dir(group.unwrap().path()).unwrap());
    let pack = packs.map(|pack| pack.unwrap().path()).max_by_key(|pack| pack.metadata().unwrap().len()).unwrap();
    fails(&node, &format!("backup rm {good}"), "last good backup");

    let current = write(3_000_000);
    fails(&node, "backup create data", "No space left");
    assert_eq!(ok(&node, "backup ls --format {{.Status}} data"), "backup failed\nok");
    ok(&node, "backup restore --name copy data");
    assert!(fs::read(in_volume(&node, "copy", "f")).unwrap() == original);

    node.in_host(&["mount", "-o", "remount,size=16m", &disk]);
    let mut bytes = fs::read(&pack).unwrap();
    bytes[1000] ^= 1;
    fs::write(&pack, bytes).unwrap();
    fails(&node, "backup restore data", "volume data");
    assert!(fs::read(in_volume(&node, "data", "f")).unwrap() == current);
    assert!(!has_staged_files(&node));
    fails(&node, "backup verify", "damaged");
    assert_eq!(field(&node, "data", &good, "Status"), "damaged");

    node.in_host(&["umount", "-l", &disk]);
    fails(&node, "backup create data", "mount the target's disk");
    assert_eq!(fs::read_dir(&disk).unwrap().count(), 0, "nothing is written below the mount point");
    assert_eq!(ok(&node, &format!("backup rm {good}")), good);
}

#[test]
fn new_target_finds_the_backups_in_its_location() {
    let node = Node::start().with_busybox();
    let password = create_target(&node);
    ok(&node, "run --rm -v data:/d busybox touch /d/f");
    let id = ok(&node, "backup create data");
    ok(&node, "backup target rm --force disk");
    ok(&node, "volume rm data");

    // A damaged history does not hide the others.
    let disk = node.files().join("disk");
    fs::create_dir(disk.join("clusters/0-0")).unwrap();
    fs::write(disk.join("clusters/0-0/config"), "corrupt").unwrap();

    let reinstalled = Node::start();
    for node in [&node, &reinstalled] {
        ok(node, &format!("backup target create --password-file {} again {}", password.display(), disk.display()));
        assert_eq!(ok(node, "backup ls -q data"), id);
        ok(node, "backup restore --node self data");
        assert!(in_volume(node, "data", "f").exists());
    }
}

#[test]
fn volumes_of_a_node_share_its_size_limit() {
    let node = Node::start().with_busybox();
    create_target(&node);
    ok(&node, "backup target update --node-limit 1m disk");
    for volume in ["one", "two"] {
        ok(&node, &format!("run --rm -v {volume}:/d busybox dd if=/dev/urandom of=/d/f bs=1k count=700"));
    }

    ok(&node, "backup create one");
    fails(&node, "backup create two", "--node-limit");
    ok(&node, "backup verify one");

    ok(&node, "backup target update --node-limit 0 disk");
    ok(&node, "backup create two");
}

#[test]
fn repository_is_repaired_or_replaced_without_a_person() {
    let node = Node::start().with_busybox();
    let password = create_target(&node);
    ok(&node, "run --rm -v data:/d busybox touch /d/f");
    let old = ok(&node, "backup create data");
    let location = field(&node, "data", &old, "Location");

    fs::write(Path::new(&location).join("config"), "corrupt").unwrap();
    fs::remove_dir_all(Path::new(&location).join("index")).unwrap();
    let notes = String::from_utf8(node.orca(&words("backup verify data")).stderr).unwrap();
    assert!(notes.contains("Repaired the config and the index"), "{notes}");

    fs::remove_dir_all(Path::new(&location).join("keys")).unwrap();
    ok(&node, "backup create data");
    assert_eq!(field(&node, "data", &old, "Status"), "damaged");
    assert!(restic(&location, &password, "ls latest").contains("/data/f"));
}

#[test]
fn killed_daemon_damages_neither_volumes_nor_backups() {
    let mut node = Node::start().with_busybox();
    create_target(&node);
    let hooks = r#"before: "touch /w/busy; while [ -e /w/hang ]; do sleep 0.1; done", after: "rm -f /w/busy""#;
    let compose = up(&node, &format!(r#"schedule: "@yearly", {hooks}"#));
    let [busy, hang] = ["busy", "hang"].map(|file| in_volume(&node, "shop_wal", file));
    let good = ok(&node, "backup create shop_data");

    fs::write(&hang, "").unwrap();
    let mut backup = spawn(&node, "backup create shop_data");
    node.wait_for("the hook runs", || busy.exists());
    node.kill_daemon();
    assert!(!backup.wait().unwrap().success());
    fs::remove_file(&hang).unwrap();
    node.start_daemon();
    node.wait_for("the after hook runs", || !busy.exists());

    ok(&node, &format!("{compose} stop"));
    let log = in_volume(&node, "shop_data", "log");
    fs::write(&log, "newer\n").unwrap();
    let command = format!("backup restore --backup {good}");
    let mut restore = spawn(&node, &command);
    node.wait_for("the restore begins", || has_staged_files(&node) || restore.try_wait().unwrap().is_some());
    node.kill_daemon();
    restore.wait().unwrap();
    node.start_daemon();

    node.wait_for("the restore is repeated", || node.orca(&words(&command)).status.success());
    assert_eq!(fs::read_to_string(&log).unwrap(), "started\n");
    let mut snapshots = fs::read_dir(node.data_dir().join("volumes/shop_data/snapshots")).unwrap();
    assert!(snapshots.any(|it| fs::read_to_string(it.unwrap().path().join("_data/log")).unwrap() == "newer\n"));
    assert!(!has_staged_files(&node));

    ok(&node, &format!("{compose} start"));
    ok(&node, "backup verify");
}
