//! Tests changes to backup targets, and what each target receives.

use std::fs;
use std::path::Path;
use std::process::Command;

use testkit::stdout_of;

use crate::backups::{create_target, fails, field, in_volume, ok, restic};
use crate::support::Node;

#[test]
fn only_marked_targets_get_the_secrets() {
    let node = Node::start().with_busybox();
    create_target(&node);
    let client = node.files().join("client");
    fs::create_dir(&client).unwrap();
    ok(&node, &format!("backup target create client {}", client.display()));
    assert_eq!(
        ok(&node, "backup target ls --format {{.Name}}:{{.Content}}"),
        "client:volumes\ndisk:volumes, cluster state"
    );

    ok(&node, "run --rm -v data:/d busybox touch /d/f");
    ok(&node, "backup create --target client data");
    ok(&node, "backup create --cluster");
    fails(&node, "backup create --cluster --target client", "--cluster-state");
    assert!(!client.join("clusters").exists());

    ok(&node, "backup target update --cluster-state client");
    ok(&node, "backup create --cluster --target client");
    assert!(client.join("clusters").exists());
}

#[test]
fn target_moves_only_to_a_location_with_its_backups() {
    let node = Node::start().with_busybox();
    create_target(&node);
    ok(&node, "run --rm -v data:/d busybox touch /d/f");
    let id = ok(&node, "backup create data");
    ok(&node, "backup create --cluster");

    let [old, new] = ["disk", "new"].map(|name| node.files().join(name));
    let copy = || stdout_of(Command::new("cp").arg("-aT").args([&old, &new]));
    let update = format!("backup target update --url {} disk", new.display());
    fails(&node, &update, "is missing");

    copy();
    let repository = field(&node, "data", &id, "Location");
    fs::remove_dir_all(new.join(Path::new(&repository).strip_prefix(&old).unwrap()).join("data")).unwrap();
    fails(&node, &update, "lacks backups of volume data");
    assert_eq!(field(&node, "data", &id, "Location"), repository);

    copy();
    ok(&node, &update);
    fs::remove_dir_all(&old).unwrap();
    ok(&node, "backup restore --name copy data");
    assert!(in_volume(&node, "copy", "f").exists());
    ok(&node, "backup create data");
    ok(&node, "backup verify");
}

#[test]
fn new_password_opens_all_earlier_backups_and_the_old_one_none() {
    let node = Node::start().with_busybox();
    let old = create_target(&node);
    let new = node.file("new", "another password");
    ok(&node, "run --rm -v data:/d busybox touch /d/f");
    let id = ok(&node, "backup create data");
    let saved = ok(&node, "backup create --cluster");
    let saved_at = field(&node, "(cluster)", &saved, "CreatedAt");

    let check = |file: &Path| format!("backup target check --password-file {} disk", file.display());
    fails(&node, &check(&new), "wrong password");
    ok(&node, &format!("backup target update --password-file {} disk", new.display()));
    ok(&node, &check(&new));
    fails(&node, &check(&old), "wrong password");

    let location = field(&node, "data", &id, "Location");
    assert!(restic(&location, &new, "ls latest").contains("/data/f"));
    assert_eq!(fs::read_dir(Path::new(&location).join("keys")).unwrap().count(), 2, "the operator's and the node's");

    // That state is encrypted with the old password.
    let disk = node.files().join("disk");
    let rebuild = |file: &Path| {
        format!("backup rebuild {} --dry-run --at {saved_at} --password-file {}", disk.display(), file.display())
    };
    ok(&node, &rebuild(&new));
    fails(&node, &rebuild(&old), "wrong password");
}
