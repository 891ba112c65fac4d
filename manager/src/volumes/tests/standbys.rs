//! Tests the managers' part of standby copies.

use std::time::Duration;

use api::control::PromoteVolumeRequest;
use model::{
    Availability, Failover, MoveId, MoveOutcome, MovePhase, MoveReport, Standby, StandbyMode, StandbyPolicy,
    StandbyPromotion, StandbyReport, VolumeMove, VolumePolicy,
};

use super::restore::{restore, set_availability, swarm};
use super::*;
use crate::nodes::assignment::assignments;
use crate::scheduling::scheduler::may_unblock;
use crate::scheduling::scheduler::standby::promotion;
use crate::server::control::volumes::requested_promotion;

fn protect(spec: &mut ServiceSpec, failover: Failover) {
    let standby = Some(StandbyPolicy { failover, ..StandbyPolicy::default() });
    spec.volume_policies.insert("data".into(), VolumePolicy { standby, ..VolumePolicy::default() });
}

/// Returns a cluster with two services on the first node, and a fresh copy of their volumes on the second.
fn protected(failover: Failover) -> TestCluster {
    let mut world = cluster();
    let mut db = with_volumes("db", 1, &["data", "wal"]);
    protect(&mut db, failover);
    deploy(&mut world, [db, with_volumes("archiver", 1, &["wal"])]);
    transfer(&mut world, 2);
    world
}

fn standby(world: &TestCluster) -> &Standby {
    world.state.standbys.values().next().unwrap()
}

fn standby_nodes(world: &TestCluster) -> Vec<NodeId> {
    standby(world).live_copies().map(|copy| copy.node).collect()
}

fn modes(world: &TestCluster, number: u128) -> Vec<StandbyMode> {
    assignments(&world.state, node(number)).standbys.iter().map(|it| it.mode).collect()
}

fn fresh_report(world: &TestCluster, number: u128) -> StandbyReport {
    let assigned = assignments(&world.state, node(number)).standbys.remove(0);
    StandbyReport {
        as_of: world.now,
        volumes: assigned.volumes.into_keys().collect(),
        ..StandbyReport::new(assigned.id)
    }
}

fn transfer(world: &mut TestCluster, number: u128) {
    let reports = vec![fresh_report(world, number)];
    run(world, Command::ReportStandbys { node: node(number), reports });
}

fn describe(world: &mut TestCluster, number: u128, change: impl FnOnce(&mut NodeDescription)) {
    let mut description = world.state.nodes[&node(number)].description.clone();
    change(&mut description);
    run(world, Command::RegisterNode { node: node(number), description });
}

fn last_move(world: &TestCluster) -> VolumeMove {
    VolumeMove::clone(world.state.moves.back().unwrap())
}

fn activate(world: &mut TestCluster, outcome: MoveOutcome) {
    let VolumeMove { id, step, phase, volumes, .. } = last_move(world);
    assert_eq!(phase, MovePhase::Activating);
    describe(world, 2, |it| {
        it.move_reports = vec![MoveReport { id, step, outcome, bytes: 0, error: String::new() }];
        if outcome == MoveOutcome::Done {
            it.volumes.extend(volumes.keys().cloned());
            it.volume_ids.extend(volumes.into_iter().map(|(name, id)| (name, id.unwrap())));
        }
    });
}

fn promote(world: &mut TestCluster, is_source_off: bool) -> Command {
    let id = MoveId::from_random(world.ids.next_id());
    let new = promotion(standby(world), id, node(2), StandbyPromotion { is_automatic: false, is_source_off });
    Command::PutMove(Box::new(new))
}

#[test]
fn whole_group_fails_over_and_gets_a_new_standby() {
    let mut world = protected(Failover::Auto);
    assert_eq!(standby(&world).names(), "data, wal");
    assert!(world.task("archiver").fencing_token.is_some());
    let old = standby(&world).volumes["data"].unwrap();

    set_state(&mut world, 1, NodeState::Down);
    activate(&mut world, MoveOutcome::Done);
    assert_eq!(["db", "archiver"].map(|key| nodes(&world, key)).concat(), [Some(node(2)); 2]);
    assert!(standby(&world).volumes["data"].unwrap().supersedes(old));
    assert_eq!(standby(&world).last_failover.as_ref().unwrap().from, "n1");
    assert_eq!(standby_nodes(&world), [node(3)]);
    assert_eq!(decode_state(&encode_state(&world.state)).unwrap().standbys, world.state.standbys);

    // The machine joins again as another node.
    report_volumes(&mut world, 4, &["data"]);
    describe(&mut world, 4, |it| it.volume_ids = [("data".to_owned(), old)].into());
    assert_eq!(last_move(&world).actor(), Some(node(4)));
}

#[test]
fn failover_waits_and_says_why() {
    let check = |failover, expected: &str, prepare: fn(&mut TestCluster)| {
        let mut world = protected(failover);
        prepare(&mut world);
        set_state(&mut world, 1, NodeState::Down);
        assert!(world.state.moves.is_empty(), "{expected}");
        assert!(standby(&world).waiting.contains(expected), "{}", standby(&world).waiting);

        set_state(&mut world, 1, NodeState::Ready);
        assert_eq!(standby(&world).waiting, "");
    };

    check(Failover::Manual, "manual", |_| ());
    check(Failover::Manual, "without a lease", |world| {
        // The archiver keeps its task.
        world.update("db", |spec| protect(spec, Failover::Auto));
        world.finish();
    });
    check(Failover::Auto, "max_loss", |world| world.now = world.now.plus(Duration::from_secs(301)));
    check(Failover::Auto, "on purpose", |world| describe(world, 1, |it| it.is_exiting = true));
    check(Failover::Auto, "on purpose", |world| describe(world, 1, |it| it.conditions.stopping = true));
}

#[test]
fn copy_from_before_a_restore_is_promoted_only_by_an_operator() {
    let mut world = protected(Failover::Auto);
    world.now = world.now.plus(Duration::from_secs(1));
    describe(&mut world, 1, |it| it.replaced_volumes = [("wal".to_owned(), model::Timestamp(1))].into());
    assert!(assignments(&world.state, node(2)).standbys[0].replaced_at.is_set());

    let mut lost = world.clone();
    set_state(&mut lost, 1, NodeState::Down);
    assert!(lost.state.moves.is_empty());
    assert!(standby(&lost).waiting.contains("before a restore"), "{}", standby(&lost).waiting);
    assert!(request_promotion(&mut lost).contains("before a restore"));

    transfer(&mut world, 2);
    describe(&mut world, 1, |it| it.engine_version = "next".into());
    assert!(!standby(&world).replaced_at.is_set());
    set_state(&mut world, 1, NodeState::Down);
    assert_eq!(standby(&world).waiting, "");
}

#[test]
fn promotion_names_a_volume_of_the_service_that_was_restored() {
    for (number, needs_move) in [(2, false), (3, true)] {
        let mut world = protected(Failover::Auto);
        describe(&mut world, 1, |it| it.is_exiting = true);
        set_state(&mut world, 1, NodeState::Down);
        let user = world.state.volumes.get("wal", node(1)).unwrap().users.first().unwrap().clone();
        let rebind = crate::state::backups::BackupChange::Rebind { volume: "wal".into(), user, node: node(number) };
        run(&mut world, Command::ChangeBackups(rebind));

        let loss = request_promotion(&mut world);
        assert!(loss.contains("volume wal, whose files are from another moment"), "{loss}");
        assert_eq!(loss.contains("orca volume move"), needs_move, "{loss}");
    }
}

#[test]
fn source_has_time_to_boot_after_a_power_cut() {
    let mut world = protected(Failover::Auto);
    describe(&mut world, 2, |it| it.boot_id += 1);
    world.apply([Command::SetNodeState { node: node(1), state: NodeState::Down }]);
    world.converge();
    world.now = world.now.plus(Duration::from_secs(300));
    world.converge();
    assert!(world.state.moves.is_empty());

    world.finish();
    assert_eq!(last_move(&world).phase, MovePhase::Activating);
}

#[test]
fn promotion_without_a_lease_needs_a_confirmation_and_a_lost_source() {
    let mut world = protected(Failover::Manual);
    let confirmed = promote(&mut world, true);
    assert!(matches!(world.try_apply([confirmed.clone()]), Err(ApplyError::Stale { .. })));

    set_state(&mut world, 1, NodeState::Down);
    let unconfirmed = promote(&mut world, false);
    run(&mut world, unconfirmed);
    assert_eq!(last_move(&world).phase, MovePhase::Failed);

    run(&mut world, confirmed);
    activate(&mut world, MoveOutcome::Done);
    assert_eq!(nodes(&world, "db"), [Some(node(2))]);
}

#[test]
fn failed_activation_keeps_the_slots_bound_to_the_source() {
    let mut world = protected(Failover::Auto);
    let before = world.state.volumes.clone();
    set_state(&mut world, 1, NodeState::Down);
    activate(&mut world, MoveOutcome::Failed);
    assert_eq!(world.state.volumes, before);
    assert_eq!(world.state.moves.len(), 1);
}

#[test]
fn operator_is_warned_and_can_promote_a_copy_that_its_standby_node_has_refused() {
    let mut world = protected(Failover::Auto);
    set_state(&mut world, 1, NodeState::Down);
    activate(&mut world, MoveOutcome::Failed);
    assert!(standby(&world).waiting.contains("an intact copy"), "{}", standby(&world).waiting);

    let request = PromoteVolumeRequest {
        name: "data".into(),
        source: node(1).to_string(),
        dry_run: false,
        accept_data_loss: true,
        is_source_off: false,
    };
    let (response, mut commands) = requested_promotion(&world.state, request).unwrap();
    assert!(response.loss.contains("was refused"), "{}", response.loss);

    run(&mut world, commands.remove(0));
    activate(&mut world, MoveOutcome::Done);
    assert_eq!(nodes(&world, "db"), [Some(node(2))]);
}

#[test]
fn lost_standby_node_is_retired_only_when_its_replacement_has_a_copy() {
    let mut world = protected(Failover::Manual);
    set_state(&mut world, 2, NodeState::Down);
    assert_eq!(standby_nodes(&world), [node(2), node(3)]);

    transfer(&mut world, 3);
    assert_eq!(modes(&world, 2), [StandbyMode::Discard]);
    let reports = vec![StandbyReport { is_discarded: true, ..fresh_report(&world, 2) }];
    run(&mut world, Command::ReportStandbys { node: node(2), reports });
    assert_eq!(standby(&world).copies.len(), 1);
}

#[test]
fn copy_is_deleted_only_while_the_source_has_the_data() {
    let mut world = protected(Failover::Auto);
    let ids = world.state.nodes[&node(1)].description.volume_ids.clone();
    describe(&mut world, 1, |it| it.volume_ids.clear());
    world.update("db", |spec| spec.volume_policies.clear());
    world.finish();
    assert_eq!(modes(&world, 2), [StandbyMode::Keep]);

    describe(&mut world, 1, |it| it.volume_ids = ids);
    assert_eq!(modes(&world, 2), [StandbyMode::Discard]);
}

#[test]
fn drain_moves_the_volumes_to_their_standby() {
    let mut world = protected(Failover::Manual);
    set_availability(&mut world, 1, Availability::Drain);

    let moving = last_move(&world);
    assert_eq!(moving.standby, Some(fresh_report(&world, 2).id));
    assert_eq!(moving.promotion, None);
}

#[test]
fn standby_node_learns_no_identity_and_reports_only_on_its_own_copy() {
    let mut world = protected(Failover::Manual);
    assert!(assignments(&world.state, node(2)).standbys[0].volumes.values().all(Option::is_none));

    let before = world.state.clone();
    let mut report = fresh_report(&world, 2);
    report.as_of = model::Timestamp(i64::MAX);
    report.volumes.insert("other".into());
    world.apply([Command::ReportStandbys { node: node(3), reports: vec![report.clone()] }]);
    assert_eq!(world.state.version, before.version);

    world.apply([Command::ReportStandbys { node: node(2), reports: vec![report] }]);
    let stored = &standby(&world).copies[0].report;
    assert_eq!(stored.as_of, standby(&world).since);
    assert_eq!(stored.volumes.len(), 2);
    assert!(!may_unblock(&before, &world.state));
}

#[test]
fn drain_stops_no_task_until_its_volumes_have_a_target() {
    let mut world = protected(Failover::Manual);
    let running = world.task("db").id;
    set_state(&mut world, 3, NodeState::Down);
    set_state(&mut world, 2, NodeState::Down);
    set_availability(&mut world, 1, Availability::Drain);
    assert!(standby(&world).problem.contains("drained node"));

    set_state(&mut world, 3, NodeState::Ready);
    assert_eq!(last_move(&world).target, node(3));
    assert_eq!(world.live("db")[0].id, running);
}

#[test]
fn drain_restarts_the_tasks_after_a_failed_move_and_tries_again() {
    let mut world = protected(Failover::Manual);
    set_availability(&mut world, 1, Availability::Drain);
    let VolumeMove { id, step, .. } = last_move(&world);
    let done = MoveReport { id, step, outcome: MoveOutcome::Done, bytes: 0, error: String::new() };
    describe(&mut world, 2, |it| it.move_reports = vec![done]);
    assert_eq!(nodes(&world, "db"), [None]);

    set_state(&mut world, 2, NodeState::Down);
    assert_eq!(world.state.volume_move(id).unwrap().phase, MovePhase::Failed);
    assert_eq!(nodes(&world, "db"), [Some(node(1))]);
    assert_eq!(last_move(&world).target, node(3));
}

#[test]
fn change_of_failover_adds_and_removes_the_lease() {
    let mut world = protected(Failover::Manual);
    for failover in [Failover::Auto, Failover::Manual] {
        world.update("db", |spec| protect(spec, failover));
        world.finish();
        assert_eq!(world.live("db")[0].fencing_token.is_some(), failover == Failover::Auto);
    }
}

/// Requests a promotion that may lose data, and returns the stated loss.
fn request_promotion(world: &mut TestCluster) -> String {
    let source = node(1).to_string();
    let request = PromoteVolumeRequest { name: "data".into(), source, accept_data_loss: true, ..Default::default() };
    let (response, commands) = requested_promotion(&world.state, request).unwrap();
    commands.into_iter().for_each(|command| run(world, command));
    response.loss
}

#[test]
fn promotion_with_a_healthy_source_is_one_ordinary_move() {
    let mut world = protected(Failover::Manual);
    for _ in 0..2 {
        assert_eq!(request_promotion(&mut world), "");
        assert_eq!(world.state.moves.len(), 1);
    }

    let moving = last_move(&world);
    assert_eq!((moving.phase, moving.promotion), (MovePhase::Copying, None));
    assert_eq!(moving.standby, Some(fresh_report(&world, 2).id));
    assert_eq!(nodes(&world, "db"), [Some(node(1))]);
}

#[test]
fn standby_node_that_is_lost_during_a_move_is_replaced() {
    let mut world = protected(Failover::Manual);
    request_promotion(&mut world);
    set_state(&mut world, 2, NodeState::Down);
    assert_eq!(last_move(&world).phase, MovePhase::Failed);
    assert_eq!(modes(&world, 3), [StandbyMode::Refresh]);
}

#[test]
fn restored_state_keeps_the_copy_and_does_not_fail_over() {
    let mut world = swarm();
    world.update("db", |spec| protect(spec, Failover::Auto));
    world.finish();
    transfer(&mut world, 9);
    assert!(world.state.unleased_writer(standby(&world)).is_none());

    let backup = world.state.clone();
    restore(&mut world, &backup);
    report_volumes(&mut world, 9, &[]);
    world.apply([Command::RebuildTasks { node: node(9), tasks: Vec::new() }]);
    set_state(&mut world, 1, NodeState::Down);

    assert!(world.state.moves.is_empty());
    assert!(standby(&world).waiting.contains("without a lease"), "{}", standby(&world).waiting);
    assert_eq!(modes(&world, 9), [StandbyMode::Keep]);
}

#[test]
fn images_of_a_standby_node_stay_needed_while_the_source_is_lost() {
    let mut world = protected(Failover::Manual);
    set_state(&mut world, 1, NodeState::Down);

    let assigned = assignments(&world.state, node(2));
    let images = &assigned.standbys[0].needs.images;
    assert!(!images.is_empty());
    assert!(images.iter().all(|image| assigned.images.contains_key(image)));
}

fn removal(number: u128, volumes: NodeVolumes) -> [Command; 1] {
    [Command::RemoveNode { node: node(number), force: true, volumes }]
}

#[test]
fn standby_node_of_the_last_copy_is_protected_even_after_it_has_left() {
    let mut world = swarm();
    world.update("db", |spec| protect(spec, Failover::Manual));
    world.finish();
    transfer(&mut world, 9);
    assert!(!world.state.has_last_copy(standby(&world), node(9)));

    set_state(&mut world, 1, NodeState::Down);
    assert!(matches!(world.try_apply(removal(9, NodeVolumes::Protect)), Err(ApplyError::NodeHasLastCopy { .. })));

    run(&mut world, Command::NodeLeft { node: node(9) });
    assert!(standby(&world).waiting.contains("with its copy"), "{}", standby(&world).waiting);
    assert!(matches!(world.try_apply(removal(9, NodeVolumes::Protect)), Err(ApplyError::NodeHasLastCopy { .. })));
    world.apply(removal(9, NodeVolumes::Keep));
}

#[test]
fn removal_of_a_dead_source_advises_a_promotion() {
    let mut world = protected(Failover::Manual);
    set_state(&mut world, 1, NodeState::Down);

    let error = world.try_apply(removal(1, NodeVolumes::Protect)).unwrap_err().to_string();
    assert!(error.contains("promote VOLUME` for those with a standby copy: data, wal."), "{error}");
}

#[test]
fn loss_window_runs_until_the_promotion() {
    for failover in [Failover::Manual, Failover::Auto] {
        let mut world = protected(failover);
        set_state(&mut world, 1, NodeState::Down);
        let noticed = standby(&world).lost_at;
        world.now = world.now.plus(Duration::from_secs(40));
        if failover == Failover::Manual {
            let confirmed = promote(&mut world, true);
            run(&mut world, confirmed);
        }
        activate(&mut world, MoveOutcome::Done);

        let last = standby(&world).last_failover.as_ref().unwrap();
        assert_eq!(last.lost_at, last.at);
        assert!(last.lost_at > noticed);
    }
}

fn warnings_of(world: &mut TestCluster, change: impl FnOnce(&mut TestCluster)) -> String {
    let before = world.state.clone();
    change(world);
    crate::rules::warnings::between(&before, &world.state).join("\n")
}

#[test]
fn only_the_loss_of_the_last_possible_standby_node_warns() {
    let changes: [fn(&mut TestCluster); 2] = [
        |world| set_availability(world, 2, Availability::Drain),
        |world| run(world, Command::NodeLeft { node: node(2) }),
    ];

    for change in changes {
        let mut world = protected(Failover::Manual);
        assert_eq!(warnings_of(&mut world, |world| set_availability(world, 3, Availability::Drain)), "");

        let warnings = warnings_of(&mut world, change);
        assert!(warnings.contains("no node is left for the standby copy of volume data, wal"), "{warnings}");
    }
}

#[test]
fn removal_of_a_source_warns_that_it_cancels_the_failover() {
    let mut world = protected(Failover::Auto);
    let warnings = warnings_of(&mut world, |world| {
        // No failover begins while the leases expire.
        describe(world, 1, |it| it.is_exiting = true);
        run(world, Command::NodeLeft { node: node(1) });
        world.apply(removal(1, NodeVolumes::Keep));
    });
    assert!(warnings.contains("until you run `orca volume promote data`"), "{warnings}");
}

#[test]
fn deployment_names_the_unchanged_service_that_prevents_a_failover() {
    let mut world = protected(Failover::Manual);
    let warnings = warnings_of(&mut world, |world| world.update("db", |spec| protect(spec, Failover::Auto)));
    assert!(warnings.contains("will not work until you run `orca service update --force shop-archiver`"), "{warnings}");
    assert!(!warnings.contains("--force shop-db"), "{warnings}");

    world.finish();
    assert!(!warnings_of(&mut world, |world| world.update("archiver", |it| it.force_update += 1)).contains("--force"));
    world.finish();
    transfer(&mut world, 2);
    set_state(&mut world, 1, NodeState::Down);
    assert_eq!(last_move(&world).phase, MovePhase::Activating);
}
