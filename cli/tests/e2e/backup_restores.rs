//! Tests what `orca backup restore` chooses, and what it leaves alone.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};

use crate::backups::{create_target, fails, in_volume, ok, up};
use crate::support::Node;

/// Runs a command that must be refused, and returns the commands that it advises, without `orca`.
fn advice(node: &Node, command: &str) -> Vec<String> {
    let error = node.fails(1, &Vec::from_iter(command.split(' ')));
    error.split('`').filter_map(|part| part.strip_prefix("orca ")).map(str::to_owned).collect()
}

fn sh(node: &Node, script: &str) -> String {
    node.ok(&["run", "--rm", "--network=none", "-v=data:/d", "-w=/d", "busybox", "sh", "-ec", script])
}

#[test]
fn restore_changes_only_the_volumes_that_it_names() {
    let node = Node::start().with_busybox();
    create_target(&node);
    let compose = up(&node, r#"schedule: "@yearly""#);
    ok(&node, "backup create shop_data");
    ok(&node, &format!("{compose} stop"));

    let today = ["shop_data", "shop_wal"].map(|volume| in_volume(&node, volume, "today"));
    today.iter().for_each(|file| fs::write(file, "").unwrap());
    let remaining = || today.each_ref().map(|file| file.exists());

    let commands = advice(&node, "backup restore shop_data");
    assert_eq!(remaining(), [true, true]);
    assert_eq!(ok(&node, &commands[1]), "shop_data");
    assert_eq!(remaining(), [false, true]);
    assert_eq!(ok(&node, &commands[0]), "shop_data\nshop_wal");
    assert_eq!(remaining(), [false, false]);
}

#[test]
fn replaced_volume_is_not_restored_in_place_of_its_data() {
    let node = Node::start().with_busybox();
    create_target(&node);
    let replace = || {
        ok(&node, "volume rm data");
        sh(&node, "seq 999 >catalog");
        ok(&node, "backup create data");
    };
    let orders = in_volume(&node, "data", "orders");
    sh(&node, "seq 999 >catalog; seq 9 >orders");
    ok(&node, "backup create data");

    replace();
    assert_eq!(ok(&node, "backup ls --format {{.Status}} data"), "replaced\nok");
    let commands = advice(&node, "backup restore data");
    assert!(ok(&node, "why data").contains("may be gone"));
    ok(&node, "volume rm data");
    ok(&node, &commands[0]);
    assert!(orders.exists());

    // Neither the rejected backup nor the restored volume counts as a replacement.
    ok(&node, "backup restore data");
    assert!(orders.exists());
    ok(&node, "backup create data");
    fails(&node, "backup accept data", "no backup has found");

    replace();
    let explained = ok(&node, "why data");
    ok(&node, explained.split_once("intended, run `orca ").and_then(|(_, rest)| rest.split_once('`')).unwrap().0);
    assert!(!ok(&node, "why data").contains("may be gone"));
    ok(&node, "backup restore data");
    assert!(!orders.exists());
}

#[test]
fn single_paths_are_restored_and_can_be_put_back() {
    let node = Node::start().with_busybox();
    create_target(&node);
    sh(&node, "mkdir -p a/b dir; echo old | tee a/b/file dir/one other; chown 7 a/b/file; ln -s /etc link");
    ok(&node, "backup create data");
    sh(&node, "rm -r a; echo new | tee dir/one dir/two other");
    let files = || sh(&node, "grep -r . a dir other 2>/dev/null | sort");
    let before = files();
    let other = in_volume(&node, "data", "other").metadata().unwrap().ino();

    fails(&node, "backup restore --path dir --path nothing data", "has no path nothing");
    fails(&node, "backup restore --path link/passwd data", "has no path link/passwd");
    fails(&node, "backup restore --path ../other data", "invalid path");
    assert_eq!(files(), before);
    assert_eq!(ok(&node, "backup ls --format {{.Status}} data"), "ok");

    let elsewhere = node.files().join("elsewhere");
    fs::create_dir(&elsewhere).unwrap();
    symlink(&elsewhere, in_volume(&node, "data", "a")).unwrap();
    fails(&node, "backup restore --path a/b/file data", "symlink");
    assert_eq!(fs::read_dir(&elsewhere).unwrap().count(), 0);
    fs::remove_file(in_volume(&node, "data", "a")).unwrap();

    ok(&node, "backup restore --path /a/b/file --path dir/ data");
    assert_eq!(files(), "a/b/file:old\ndir/one:old\nother:new\n");
    assert_eq!(in_volume(&node, "data", "a/b/file").metadata().unwrap().uid(), 7);
    assert_eq!(in_volume(&node, "data", "other").metadata().unwrap().ino(), other);

    let snapshot = ok(&node, "volume snapshot ls -q data");
    ok(&node, &format!("volume snapshot restore data {snapshot}"));
    assert_eq!(files(), before);

    ok(&node, "backup restore --name part --path link data");
    assert_eq!(fs::read_dir(in_volume(&node, "part", "")).unwrap().count(), 1);
    assert!(in_volume(&node, "part", "link").is_symlink());
}
