use model::RepositoryId;

use super::*;
use crate::backups::cluster::adopt::Discovery;
use crate::state::backups::Backups;

fn backed_up() -> (TestCluster, BackupRepository) {
    let mut world = deployed(database(&["data"]));
    back_up(&mut world, FIRST_DELAY, 100);
    let repository = first(&world);
    (world, repository)
}

/// Creates the target again. Its location also has `others` repositories of the same slot, from other clusters.
fn recreate(world: &mut TestCluster, others: u128) -> Backups {
    let mut saved = world.state.backups.clone();
    for number in 0..others {
        let id = RepositoryId::from_random(world.ids.next_id());
        let mut other = BackupRepository { id, path: format!("other{number}/volumes/data"), ..first(world) };
        other.backups[0].id = BackupId::from_random(world.ids.next_id());
        saved.repositories.insert(id, Arc::new(other));
    }

    // The policy gets a new record before the target exists again.
    commit(world, vec![BackupChange::RemoveTarget("offsite".into())]);
    after(world, Duration::ZERO);

    // Two histories know each repository.
    let mut found = Discovery::default();
    found.include(&saved, "offsite");
    found.include(&saved, "offsite");

    let former = StoredTarget::clone(&saved.targets["offsite"]);
    let target = StoredTarget { seed: Password("new".into()), version: 0, ..former };
    let (changes, _) = found.adopt(&world.state.backups, target);
    commit(world, changes);
    saved
}

#[test]
fn adopted_repository_keeps_its_password_and_is_never_changed() {
    let (mut world, old) = backed_up();
    let saved = recreate(&mut world, 0);
    let password = |backups: &Backups| backups.targets["offsite"].password_of(&old.path);
    assert_eq!(password(&world.state.backups), password(&saved));

    let due = after(&mut world, DAY * 40);
    assert_eq!(due.upkeep, None);
    assert_ne!(due.backups[0][0].repository, old.id);

    let mut adopted = BackupRepository::clone(&world.state.backups.repositories[&old.id]);
    records::remove(&mut adopted, world.now, |_| true);
    put(&mut world, adopted);
    assert_eq!(after(&mut world, DAY).upkeep, None);
    assert!(!world.state.backups.repositories.contains_key(&old.id));
}

#[test]
fn only_an_admin_restores_an_adopted_backup() {
    let (mut world, _) = backed_up();
    recreate(&mut world, 0);
    restore::prepare(&world.state, None, &restore_data()).unwrap();

    let refusal = restore::prepare(&world.state, Some(&Scope([STACK.into()].into())), &restore_data()).unwrap_err();
    assert_eq!(refusal.code(), Code::NotFound);

    super::rebuild::lose_all_nodes(&mut world, 0);
    let lost = world.state.lost_volumes().next().unwrap();
    assert_eq!(world.state.backup_of_lost(lost), None);
}

#[test]
fn restore_does_not_choose_between_clusters() {
    let (mut world, old) = backed_up();
    recreate(&mut world, 1);
    let mut request = restore_data();
    let refusal = restore::prepare(&world.state, None, &request).unwrap_err();
    assert!(refusal.message().contains("several clusters"), "{refusal}");

    request.selector.as_mut().unwrap().backup = old.backups[0].id.to_string();
    assert_eq!(restore::prepare(&world.state, None, &request).unwrap().volumes[0].1.id, old.id);
}

#[test]
fn adoption_leaves_room_for_new_repositories() {
    let (mut world, old) = backed_up();
    recreate(&mut world, 600);
    records::check_new_repository(&world.state.backups, &BackupRepository { stack: None, ..old }).unwrap();
}
