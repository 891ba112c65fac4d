//! Tests the managers' part of volume moves.

use model::{MoveId, MoveOutcome, MovePhase, MoveReport, ServiceMode, VolumeId, VolumeMove};

use super::*;
use crate::scheduling::scheduler::volume_move::prepare;

const ID: MoveId = MoveId::from_random(7);

fn start(world: &mut TestCluster, name: &str) -> Result<(), String> {
    let new = prepare(&world.state, ID, name, node(1), Some(node(2)))?;
    run(world, Command::PutMove(Box::new(new)));
    Ok(())
}

fn current(world: &TestCluster) -> VolumeMove {
    world.state.volume_move(ID).unwrap().clone()
}

/// Reports the outcome of the current step as its node would, and returns the phase that follows.
fn report(world: &mut TestCluster, outcome: MoveOutcome) -> MovePhase {
    let moving = current(world);
    let node = moving.actor().unwrap();
    let mut description = world.state.nodes[&node].description.clone();
    description.move_reports = vec![MoveReport { id: ID, step: moving.step, outcome, bytes: 0, error: "cause".into() }];
    match moving.phase {
        MovePhase::Releasing => description.volume_ids.clear(),
        MovePhase::Activating => {
            description.volume_ids.extend(moving.volumes.into_iter().map(|(name, id)| (name, id.unwrap())))
        }
        MovePhase::Returning if outcome == MoveOutcome::Done => {
            description.volume_ids.extend(moving.next_identities().into_iter().map(|(name, id)| (name, id.unwrap())))
        }
        _ => {}
    }

    run(world, Command::RegisterNode { node, description });
    current(world).phase
}

fn advance_to(world: &mut TestCluster, phase: MovePhase) {
    assert!((0..6).any(|_| report(world, MoveOutcome::Done) == phase));
}

fn database_in(phase: MovePhase) -> TestCluster {
    let mut world = with_database();
    start(&mut world, "data").unwrap();
    advance_to(&mut world, phase);
    world
}

#[test]
fn move_is_refused_if_an_anonymous_volume_would_stay_behind() {
    let mut world = with_database();
    let task = world.task("db");
    world.report(&task, task.status.state, |status| status.has_anonymous_volume = true);

    let refusal = start(&mut world, "data").unwrap_err();
    assert!(refusal.contains("would stay behind"), "{refusal}");
}

#[test]
fn volumes_of_one_task_move_together_with_all_their_users() {
    let mut world = cluster();
    deploy(&mut world, [with_volumes("db", 1, &["data", "wal"]), with_volumes("backup", 1, &["wal"])]);
    let placed = |world: &TestCluster| ["db", "backup"].map(|key| nodes(world, key)).concat();
    start(&mut world, "data").unwrap();
    assert_eq!((current(&world).names(), placed(&world)), ("data, wal".into(), vec![Some(node(1)); 2]));

    for phase in [MovePhase::Verifying, MovePhase::Releasing, MovePhase::Activating] {
        assert_eq!((report(&mut world, MoveOutcome::Done), placed(&world)), (phase, vec![None; 2]));
        assert!(reason(&world).contains("is being moved"), "{}", reason(&world));
        assert_eq!(decode_state(&encode_state(&world.state)).unwrap().moves, world.state.moves);
    }

    advance_to(&mut world, MovePhase::Complete);
    assert_eq!(placed(&world), [Some(node(2)); 2]);
}

#[test]
fn task_returns_to_the_source_if_the_final_copy_does_not_finish() {
    let mut world = database_in(MovePhase::Verifying);
    let late = Command::PutMove(Box::new(current(&world).next(MovePhase::Releasing)));
    set_state(&mut world, 2, NodeState::Down);
    assert_eq!((current(&world).phase, nodes(&world, "db")), (MovePhase::Copying, vec![Some(node(1))]));
    assert!(matches!(world.try_apply([late]), Err(ApplyError::Stale { .. })));
    let gives_up = (0..5).any(|_| {
        advance_to(&mut world, MovePhase::Verifying);
        report(&mut world, MoveOutcome::Retrying) == MovePhase::Failed
    });
    assert!(gives_up);
    assert!(nodes(&world, "db") == [Some(node(1))]);
}

#[test]
fn verified_copy_takes_over_from_a_removed_source_with_a_new_identity() {
    let mut world = database_in(MovePhase::Releasing);
    let before = current(&world).volumes;
    run(&mut world, Command::RemoveNode { node: node(1), force: true, volumes: NodeVolumes::Keep });
    advance_to(&mut world, MovePhase::Complete);
    assert_eq!(nodes(&world, "db"), [Some(node(2))]);
    assert_ne!(world.live("db")[0].volumes, before);
}

#[test]
fn slot_returns_to_the_source_if_the_target_is_removed_after_the_verification() {
    for phase in [MovePhase::Releasing, MovePhase::Activating] {
        let mut world = database_in(phase);
        set_state(&mut world, 1, NodeState::Down);
        report_volumes(&mut world, 3, &["data"]);
        run(&mut world, Command::RemoveNode { node: node(2), force: true, volumes: NodeVolumes::Protect });
        set_state(&mut world, 1, NodeState::Ready);
        assert_eq!((current(&world).phase, nodes(&world, "db")), (MovePhase::Failed, vec![Some(node(1))]));
    }
}

#[test]
fn slot_returns_to_the_source_if_the_target_dies_after_the_verification() {
    let mut world = database_in(MovePhase::Activating);
    let activating = current(&world);
    set_state(&mut world, 2, NodeState::Down);
    assert_eq!(nodes(&world, "db"), [None]);
    assert_eq!(decode_state(&encode_state(&world.state)).unwrap().moves, world.state.moves);

    let late = Command::PutMove(Box::new(activating.next(MovePhase::Cleaning)));
    assert!(matches!(world.try_apply([late]), Err(ApplyError::Stale { .. })));
    assert_eq!(report(&mut world, MoveOutcome::Done), MovePhase::Failed);
    assert_eq!(nodes(&world, "db"), [Some(node(1))]);

    // The target had activated its copy.
    let running = world.live("db")[0].id;
    let mut description = world.state.nodes[&node(2)].description.clone();
    description.volumes.insert("data".into());
    description.volume_ids.insert("data".into(), activating.volumes["data"].unwrap());
    run(&mut world, Command::RegisterNode { node: node(2), description });
    assert_eq!(world.live("db")[0].id, running);
    assert_eq!(world.state.move_of("data", node(2)).unwrap().phase, MovePhase::Cleaning);
}

#[test]
fn move_waits_for_its_target_if_the_source_cannot_take_the_volume_back() {
    let mut world = database_in(MovePhase::Activating);
    set_state(&mut world, 2, NodeState::Down);
    assert_eq!(report(&mut world, MoveOutcome::Retrying), MovePhase::Returning);
    assert_eq!(nodes(&world, "db"), [None]);

    set_state(&mut world, 2, NodeState::Ready);
    advance_to(&mut world, MovePhase::Complete);
    assert_eq!(nodes(&world, "db"), [Some(node(2))]);
}

#[test]
fn move_completes_if_the_source_dies_while_it_releases() {
    let mut world = database_in(MovePhase::Releasing);
    set_state(&mut world, 1, NodeState::Down);
    assert_eq!(report(&mut world, MoveOutcome::Done), MovePhase::Cleaning);
    assert_eq!(nodes(&world, "db"), [Some(node(2))]);
}

#[test]
fn restored_move_waits_for_a_node_that_has_not_reported() {
    for (phase, silent) in [(MovePhase::Releasing, 1), (MovePhase::Activating, 2)] {
        let mut world = database_in(phase);
        world.state.restore.unreported.insert(node(silent));
        set_state(&mut world, silent, NodeState::Down);

        assert_eq!(current(&world).phase, phase);
        assert_eq!(nodes(&world, "db"), [None]);
    }
}

/// Returns managers that were restored with a move in `phase`. Both of its nodes are down and have not reported.
fn restored_in(phase: MovePhase) -> TestCluster {
    let mut world = database_in(MovePhase::Activating);
    if phase == MovePhase::Returning {
        set_state(&mut world, 2, NodeState::Down);
    }

    world.state.restore.at = world.now;
    world.state.restore.unreported = [node(1), node(2)].into_iter().collect();
    world.apply([1, 2].map(|number| Command::SetNodeState { node: node(number), state: NodeState::Down }));
    world
}

/// Sends a node's first report after a restore, in which `data` has the identity `id`.
fn reconnect(world: &mut TestCluster, number: u128, id: Option<VolumeId>) {
    let mut description = world.state.nodes[&node(number)].description.clone();
    description.volumes.insert("data".into());
    description.volume_ids.extend(id.map(|id| ("data".to_owned(), id)));

    world.apply([Command::RegisterNode { node: node(number), description }]);
    run(world, Command::RebuildTasks { node: node(number), tasks: Vec::new() });
}

#[test]
fn restored_move_stays_on_the_source_that_it_has_returned_to() {
    for phase in [MovePhase::Activating, MovePhase::Returning] {
        for first in [0, 1] {
            let mut world = restored_in(phase);
            let returned = current(&world).next_identities();
            let mut copies = [(1, returned["data"]), (2, current(&world).volumes["data"])];
            copies.rotate_left(first);
            for (number, id) in copies {
                reconnect(&mut world, number, id);
            }

            // Tasks have run on the source, so its fence is gone.
            assert_eq!(report(&mut world, MoveOutcome::Retrying), MovePhase::Failed);
            assert_eq!(nodes(&world, "db"), [Some(node(1))]);
            assert_eq!(world.live("db")[0].volumes, returned);
            assert_eq!(world.state.move_of("data", node(2)).unwrap().phase, MovePhase::Cleaning);
        }
    }
}

#[test]
fn restored_move_uses_its_target_once_the_source_has_reported_or_is_removed() {
    for is_removed in [false, true] {
        let mut world = restored_in(MovePhase::Activating);
        reconnect(&mut world, 2, None);
        assert_eq!(report(&mut world, MoveOutcome::Done), MovePhase::Activating);
        assert_eq!(nodes(&world, "db"), [None]);

        if is_removed {
            run(&mut world, Command::RemoveNode { node: node(1), force: true, volumes: NodeVolumes::Keep });
        } else {
            reconnect(&mut world, 1, None);
        }
        assert_eq!(nodes(&world, "db"), [Some(node(2))]);
    }
}

#[test]
fn restored_return_yields_to_a_target_that_has_taken_over() {
    let mut world = restored_in(MovePhase::Returning);
    let activated = current(&world).next_identities()["data"].map(|id| id.next_generation(ID.bits()));
    reconnect(&mut world, 1, None);
    assert_eq!(report(&mut world, MoveOutcome::Done), MovePhase::Returning);

    reconnect(&mut world, 2, activated);
    assert_eq!(report(&mut world, MoveOutcome::Done), MovePhase::Cleaning);
    assert_eq!(nodes(&world, "db"), [Some(node(2))]);
    assert_eq!(world.live("db")[0].volumes["data"], activated);
}

#[test]
fn target_supersedes_a_source_that_dies_while_it_takes_the_volume_back() {
    let mut world = database_in(MovePhase::Activating);
    set_state(&mut world, 2, NodeState::Down);
    set_state(&mut world, 1, NodeState::Down);
    assert_eq!(current(&world).phase, MovePhase::Returning);
    let taken = current(&world).next_identities()["data"].unwrap();

    set_state(&mut world, 2, NodeState::Ready);
    assert_eq!(report(&mut world, MoveOutcome::Done), MovePhase::Cleaning);
    assert_eq!(nodes(&world, "db"), [Some(node(2))]);
    assert!(world.live("db")[0].volumes["data"].unwrap().supersedes(taken));
}

#[test]
fn unsuitable_target_is_rejected_before_a_task_stops() {
    let mut world = with_database();
    report_volumes(&mut world, 2, &["data"]);
    assert!(start(&mut world, "data").unwrap_err().contains("already has a volume named data"));
    assert_eq!(prepare(&world.state, ID, "data", node(1), None).unwrap().target, node(3));
    report_volumes(&mut world, 2, &[]);
    start(&mut world, "data").unwrap();
    let excluded = "node.hostname!=n2".parse().unwrap();
    world.update("db", |spec| spec.placement.constraints = vec![excluded]);
    world.finish();
    let running = world.live("db");
    assert_eq!((report(&mut world, MoveOutcome::Done), world.live("db")), (MovePhase::Failed, running));

    let mut world = cluster();
    deploy(&mut world, [with_volumes("db", 1, &["data-{{.Node.Hostname}}"])]);
    assert!(start(&mut world, "data-n1").unwrap_err().contains("names the volume after its node"));
}

#[test]
fn move_waits_for_a_running_job() {
    let mut world = cluster();
    let mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    let mut job = ServiceSpec { mode, ..with_volumes("job", 1, &["data"]) };
    job.container.restart.condition = model::RestartCondition::OnFailure;
    deploy(&mut world, [job]);
    start(&mut world, "data").unwrap();
    assert_eq!(report(&mut world, MoveOutcome::Done), MovePhase::Copying);
    world.exit(&world.task("job"), TaskState::Complete, 0);
    world.finish();
    assert_eq!(current(&world).phase, MovePhase::Verifying);
}

#[test]
fn old_records_follow_a_moved_volume_unless_the_old_files_are_back() {
    let mut moved = database_in(MovePhase::Complete).state.nodes[&node(2)].description.clone();
    moved.volumes.insert("data".into());

    for (home, has_old_files, expected) in [(2, true, None), (2, false, Some(node(2))), (1, false, Some(node(1)))] {
        let mut world = with_database();
        if !has_old_files {
            report_volumes(&mut world, 1, &[]);
            restart_database(&mut world);
        }
        run(&mut world, Command::RegisterNode { node: node(home), description: moved.clone() });
        assert_eq!(nodes(&world, "db"), [expected]);
    }
}

/// Treats the state as a backup that was just restored. Returns the identity that a move has given `data` since.
fn restore_before_release(world: &mut TestCluster) -> Option<VolumeId> {
    world.state.restore.at = world.now;
    world.state.restore.unreported = [node(1), node(2)].into_iter().collect();
    world.state.volumes.get("data", node(1)).unwrap().id.map(|id| id.next_generation(ID.bits()))
}

/// Returns a node's registration with a copy of `data` that has the identity `id`, or was handed to `target`.
fn with_copy(world: &TestCluster, number: u128, id: Option<VolumeId>, target: Option<u128>) -> Command {
    let description = NodeDescription {
        volumes: ["data".to_owned()].into(),
        volume_ids: id.into_iter().map(|id| ("data".to_owned(), id)).collect(),
        handovers: target.into_iter().map(|target| ("data".to_owned(), node(target))).collect(),
        ..world.state.nodes[&node(number)].description.clone()
    };
    Command::RegisterNode { node: node(number), description }
}

fn report_copy(world: &mut TestCluster, number: u128, id: Option<VolumeId>, target: Option<u128>) {
    let register = with_copy(world, number, id, target);
    world.apply([register, Command::RebuildTasks { node: node(number), tasks: Vec::new() }]);
}

fn homes(world: &TestCluster) -> Vec<NodeId> {
    world.state.volumes.named("data").map(|copy| copy.node).collect()
}

#[test]
fn restored_records_follow_a_handover() {
    let mut copying = with_database();
    start(&mut copying, "data").unwrap();

    for backup in [with_database(), copying, database_in(MovePhase::Verifying)] {
        for first in [0, 1] {
            let mut world = backup.clone();
            let moved = restore_before_release(&mut world);
            let mut reports = [(1, None, Some(2)), (2, moved, None)];
            reports.rotate_left(first);
            for (number, id, target) in reports {
                assert_eq!(homes(&world), [node(1)]);
                report_copy(&mut world, number, id, target);
            }

            world.finish();
            assert_eq!(nodes(&world, "db"), [Some(node(2))]);
            assert_eq!(world.live("db")[0].volumes["data"], moved);

            let cleanup = world.state.move_of("data", node(1)).unwrap();
            assert_eq!(cleanup.phase, MovePhase::Cleaning);
            assert!(cleanup.promotion.is_some(), "the old files are renamed, and not deleted");
        }
    }
}

#[test]
fn handover_counts_only_if_it_leads_to_the_newer_copy() {
    for (first, second, home) in [(None, Some(3), 1), (Some(2), None, 1), (Some(2), Some(1), 1), (Some(2), Some(3), 3)]
    {
        let mut world = with_database();
        let moved = restore_before_release(&mut world);
        report_copy(&mut world, 3, moved, None);
        report_copy(&mut world, 1, None, first);
        report_copy(&mut world, 2, None, second);
        assert_eq!(homes(&world), [node(home)], "{first:?} {second:?}");
    }

    let mut world = with_database();
    restore_before_release(&mut world);
    report_copy(&mut world, 1, None, Some(2));
    report_copy(&mut world, 2, Some(VolumeId::from_random(u128::MAX)), None);
    assert_eq!(homes(&world), [node(1)], "the target has other data");
}

/// An earlier restore has removed the source's fence, so the source cannot repeat the release.
#[test]
fn restored_release_that_fails_starts_no_task_on_the_older_copy() {
    for (handover, expected) in [(Some(2), Some(node(2))), (None, None)] {
        let mut world = database_in(MovePhase::Releasing);
        let moved = restore_before_release(&mut world);
        report_copy(&mut world, 1, None, handover);
        assert_eq!(report(&mut world, MoveOutcome::Failed), MovePhase::Releasing, "the target is silent");

        report_copy(&mut world, 2, moved, None);
        world.finish();
        assert_eq!(nodes(&world, "db"), [expected]);
    }
}

#[test]
fn handover_in_the_backup_does_not_count() {
    let mut world = with_database();
    let register = with_copy(&world, 1, None, Some(2));
    world.apply([register]);

    let moved = restore_before_release(&mut world);
    report_copy(&mut world, 2, moved, None);
    assert_eq!(homes(&world), [node(1)]);
}

#[test]
fn choice_after_an_unrecorded_move_names_a_node_without_a_hostname() {
    let mut world = with_database();
    let old = world.state.volumes.get("data", node(1)).unwrap().clone();
    let moved = old.id.map(|id| id.next_generation(ID.bits()));
    world.state.volumes.insert(model::ClusterVolume { hostname: String::new(), ..old });

    reconnect(&mut world, 2, moved);
    assert_eq!(nodes(&world, "db"), [None]);
    assert!(reason(&world).contains(&format!("--node {} data`", node(1))), "{}", reason(&world));

    abandon(&mut world, 1);
    assert_eq!(nodes(&world, "db"), [Some(node(2))]);
}

#[test]
fn stable_revision_follows_a_volume_that_moves_for_its_target() {
    let mut world = with_database();
    for host in ["n1", "n2"] {
        let mut spec = with_volumes("db", 1, &["data"]);
        spec.container.image = host.into();
        spec.placement.constraints = vec![format!("node.hostname=={host}").parse().unwrap()];
        deploy(&mut world, [spec]);
    }
    assert!(world.service("db").is_paused());

    start(&mut world, "data").unwrap();
    advance_to(&mut world, MovePhase::Complete);
    assert_eq!(nodes(&world, "db"), [Some(node(2))]);
    assert_eq!(world.live("db")[0].spec.container.image, "n1");

    run(
        &mut world,
        Command::RollbackStack {
            stack: STACK.into(),
            release: 2,
            secrets: model::RollbackSecrets::Auto,
            ids: crate::state::IdSource::new(7),
        },
    );
    assert!(!world.service("db").has_new_target());
    assert_eq!(nodes(&world, "db"), [Some(node(2))]);
}

#[test]
fn rollback_to_old_constraints_does_not_stop_a_moved_database() {
    let mut world = with_database();
    world.update("db", |spec| spec.placement.constraints = vec!["node.hostname==n1".parse().unwrap()]);
    world.update("db", |spec| spec.placement.constraints.clear());
    start(&mut world, "data").unwrap();
    advance_to(&mut world, MovePhase::Complete);
    let running = world.live("db")[0].id;

    let service = world.service("db").id;
    let expected_version = world.service("db").meta.version;
    run(&mut world, Command::RollbackService { service, failed: None, expected_version });
    assert!(world.live("db").iter().any(|task| task.id == running));
}

#[test]
fn source_learns_that_the_verified_copy_is_incomplete() {
    let mut world = database_in(MovePhase::Verifying);
    assert_eq!(current(&world).kept_name("data"), None);

    advance_to(&mut world, MovePhase::Cleaning);
    let warning = current(&world).warning().unwrap();
    assert!(warning.starts_with("cause. The old node keeps all files until you run `orca volume rm data-kept-"));
}
