use model::{TargetContent, VolumeId};

use super::*;
use crate::backups::cluster::plan as cluster;
use crate::backups::{replacement, restored_copies};

const FULL: u64 = 1 << 20;

fn request(names: &[&str]) -> RestoreBackupRequest {
    let selector = Some(Selector { volume: names[0].into(), ..Selector::default() });
    let other_volumes = names[1..].iter().map(|name| (*name).to_owned()).collect();
    RestoreBackupRequest { selector, other_volumes, ..RestoreBackupRequest::default() }
}

fn of_backup(id: BackupId) -> RestoreBackupRequest {
    let selector = Some(Selector { backup: id.to_string(), ..Selector::default() });
    RestoreBackupRequest { selector, ..RestoreBackupRequest::default() }
}

fn refusal(world: &TestCluster, request: &RestoreBackupRequest) -> String {
    restore::prepare(&world.state, None, request).unwrap_err().message().to_owned()
}

fn chosen(world: &TestCluster, request: &RestoreBackupRequest) -> Vec<(String, BackupId)> {
    let restore = restore::prepare(&world.state, None, request).unwrap();
    restore.volumes.into_iter().map(|(name, repository)| (name, repository.backups[0].id)).collect()
}

fn run_restore(world: &mut TestCluster, request: &RestoreBackupRequest) {
    let restore = restore::prepare(&world.state, None, request).unwrap();
    commit(world, restore.changes());
    let changes = restored_copies::after_restore(&world.state, &restore, &[]);
    commit(world, changes);
}

/// Returns a cluster whose volume `data` was emptied after its first backup, with that backup and the next.
fn emptied() -> (TestCluster, BackupId, BackupId) {
    let mut world = deployed(database(&["data"]));
    let full = back_up(&mut world, FIRST_DELAY, FULL);
    let empty = back_up(&mut world, HOUR, 0);
    (world, full, empty)
}

fn back_up_as(world: &mut TestCluster, kind: BackupKind, change: impl Fn(VolumeId) -> VolumeId) {
    let mut set = after(world, HOUR).backups.remove(0);
    set[0].kind = kind;
    set[0].source.id = set[0].source.id.map(change);
    complete(world, set, FULL);
}

#[test]
fn volume_that_exists_is_restored_only_if_it_is_named() {
    let mut world = deployed(database(&["data", "wal"]));
    let id = back_up(&mut world, FIRST_DELAY, 100);
    world.state.nodes.modify(node(1), |it| it.description.volumes = ["data".into(), "wal".into()].into());
    let both = [("data".to_owned(), id), ("wal".to_owned(), id)];

    let message = refusal(&world, &request(&["data"]));
    assert!(message.contains(" data wal`"), "{message}");
    assert!(message.contains("`orca backup restore --alone data`"), "{message}");

    assert_eq!(chosen(&world, &request(&["wal", "data"])), both);
    assert_eq!(chosen(&world, &of_backup(id)), both);
    assert_eq!(chosen(&world, &RestoreBackupRequest { alone: true, ..request(&["data"]) }), both[..1]);
}

#[test]
fn paths_are_normalized_and_stay_in_the_volume() {
    let parse = |paths: &[&str]| {
        let paths = paths.iter().map(|path| (*path).to_owned()).collect();
        crate::backups::selection::paths(&RestoreBackupRequest { paths, ..restore_data() })
    };

    assert_eq!(parse(&["/a/b/", "./a", "ab//c"]).unwrap(), ["a", "ab/c"]);
    for path in ["", "/", "a/../b", ".."] {
        assert_eq!(parse(&[path]).unwrap_err().code(), Code::InvalidArgument, "{path}");
    }
}

#[test]
fn backup_that_expires_while_its_restore_waits_is_restored() {
    let mut world = deployed(database(&["data"]));
    let wanted = back_up(&mut world, FIRST_DELAY, 100);
    let set = crate::backups::selection::choose(&world.state, None, &restore_data()).unwrap();

    back_up(&mut world, HOUR, 100);
    back_up(&mut world, HOUR, 100);
    assert!(!kept(&world).contains(&wanted));

    let restore = restore::place(&world.state, None, &restore_data(), &set).unwrap();
    assert_eq!(restore.volumes[0].1.backups[0].id, wanted);
}

#[test]
fn backups_under_a_former_name_of_the_service_need_no_choice() {
    let mut world = deployed(database(&["data"]));
    let old = back_up(&mut world, FIRST_DELAY, 100);
    let id = model::RepositoryId::from_random(7);
    let former = BackupRepository { id, version: 0, owner: "former.1".parse().unwrap(), ..first(&world) };
    let new = back_up(&mut world, HOUR, 100);
    put(&mut world, former);

    assert_ne!(old, new);
    assert_eq!(chosen(&world, &restore_data()), [("data".to_owned(), new)]);
}

#[test]
fn earlier_backups_of_an_emptied_volume_stay_until_two_weeks_after_it_is_accepted() {
    let (mut world, full, _) = emptied();
    for _ in 0..30 {
        back_up(&mut world, DAY, 0);
    }
    assert_eq!(first(&world).summary().last_before_replacement().unwrap().id, full);

    let mut saved = first(&world).clone();
    saved.backups.last_mut().unwrap().kind = model::BackupKind::BeforeRestore;
    assert_ne!(saved.summary().last_good(), saved.last_good(), "data that a restore has replaced protects nothing");

    change_records(&mut world, replacement::settle);
    for day in 1..=14 {
        let newest = back_up(&mut world, DAY, 0);
        assert_eq!(chosen(&world, &restore_data())[0].1, newest);
        assert_eq!(kept(&world).contains(&full), day < 14, "day {day}");
    }
}

#[test]
fn replacement_is_not_chosen_before_or_after_the_data_is_restored() {
    let (mut world, full, empty) = emptied();
    let message = refusal(&world, &restore_data());
    for id in [full, empty] {
        assert!(message.contains(&format!("`orca backup restore --backup {:.12} data`", id.to_string())), "{message}");
    }

    run_restore(&mut world, &of_backup(full));
    assert_eq!(chosen(&world, &restore_data())[0].1, full);

    let next = back_up(&mut world, HOUR, FULL);
    assert_eq!(chosen(&world, &restore_data())[0].1, next);
}

#[test]
fn restoring_a_smaller_backup_is_no_replacement() {
    let mut world = deployed(database(&["data"]));
    let small = back_up(&mut world, FIRST_DELAY, 100);
    back_up(&mut world, HOUR, FULL);

    run_restore(&mut world, &of_backup(small));
    back_up(&mut world, HOUR, 100);
    assert!(!first(&world).replaced_at.is_set());
}

#[test]
fn other_volume_is_a_replacement_but_a_moved_one_is_not() {
    for kind in [BackupKind::Scheduled, BackupKind::Manual] {
        let mut world = deployed(database(&["data"]));
        back_up_as(&mut world, kind, |id| id);
        back_up_as(&mut world, kind, |id| id.next_generation(1));
        assert!(!first(&world).replaced_at.is_set(), "{kind}");

        back_up_as(&mut world, kind, |_| VolumeId::from_random(u128::MAX / 3));
        assert_eq!(first(&world).replaced_at, first(&world).last_good().unwrap().at, "{kind}");
    }
}

#[test]
fn copy_that_follows_an_abandoned_one_is_a_replacement() {
    let mut world = deployed(database(&["data"]));
    back_up(&mut world, FIRST_DELAY, FULL);
    let mut set = after(&mut world, HOUR).backups.remove(0);

    world.apply([Command::SetNodeState { node: node(1), state: NodeState::Down }]);
    world.apply([Command::AbandonVolume { name: "data".into(), node: node(1) }]);
    set[0].source.id = set[0].source.id.map(|id| id.next_generation(1));
    complete(&mut world, set, FULL);
    assert!(first(&world).replaced_at.is_set());
}

#[test]
fn rebuild_lets_the_operator_choose_between_the_data_and_its_replacement() {
    let (mut world, full, empty) = emptied();
    super::rebuild::lose_all_nodes(&mut world, 0);

    let lost = world.state.lost_volumes().next().unwrap();
    assert_eq!(world.state.backup_of_lost(lost), None);
    let reason = world.state.describe_lost(lost);
    for id in [full, empty] {
        assert!(reason.contains(&format!("--backup {:.12}", id.to_string())), "{reason}");
    }
}

#[test]
fn cluster_is_backed_up_only_to_targets_that_are_marked_for_it() {
    let mut world = deployed(database(&[]));
    let step = |world: &mut TestCluster| {
        world.now = world.now.plus(HOUR);
        let next = cluster::plan(&world.state, node(1), &Activity::default(), world.now, &mut world.ids);
        commit(world, next.changes);
        next.backups.len()
    };
    assert_eq!([(); 3].map(|()| step(&mut world)), [0, 0, 1]);

    let mut stored = StoredTarget::clone(&world.state.backups.targets["offsite"]);
    stored.target.content = TargetContent::Volumes;
    commit(&mut world, vec![BackupChange::PutTarget(Box::new(stored))]);
    assert_eq!([(); 3].map(|()| step(&mut world)), [0; 3]);
    assert_eq!(world.state.backups.all().count(), 0);
}
