//! Tests of volumes and their nodes after the restore of an older backup.

use api::held_task::{self, HeldTask};
use model::{Availability, NodeSpec, RaftMember, TaskId, VolumeId};

use super::*;
use crate::nodes::assignment::assignments;
use crate::state::{ForceNewCluster, State};

/// Returns a swarm in which `db` has its volume on the first node. The ninth node is a worker.
pub(super) fn swarm() -> TestCluster {
    let mut world = TestCluster::joined();
    report_volumes(&mut world, 1, &[]);
    deploy(&mut world, [with_volumes("db", 1, &["data"])]);
    report_volumes(&mut world, 9, &[]);
    world
}

pub(super) fn set_availability(world: &mut TestCluster, number: u128, availability: Availability) {
    let known = world.state.nodes[&node(number)].clone();
    let spec = NodeSpec { availability, ..known.spec };
    run(world, Command::UpdateNode { node: known.id, spec, expected_version: known.meta.version });
}

/// Restores `backup`, lets the first node report its tasks, and returns them.
pub(super) fn restore(world: &mut TestCluster, backup: &State) -> Vec<HeldTask> {
    let tasks = held_task::report(&assignments(&world.state, node(1)), |_| false);
    let manager = RaftMember { raft: 1, address: "10.0.0.1:2377".into() };
    let seed = ForceNewCluster { node: node(1), key: vec![1], manager, address: "10.0.0.1".into() };

    world.state = crate::backups::recovery::restore(backup, seed, world.now).unwrap();
    world.elect(0);
    world.apply([Command::RebuildTasks { node: node(1), tasks: tasks.clone() }]);
    tasks
}

#[test]
fn drained_node_is_listed_and_cannot_activate_itself_by_its_report() {
    for (was_activated, was_updated) in [(false, false), (true, false), (true, true)] {
        let mut world = swarm();
        set_availability(&mut world, 1, Availability::Drain);
        set_availability(&mut world, 9, Availability::Drain);
        let backup = world.state.clone();
        if was_activated {
            set_availability(&mut world, 1, Availability::Active);
        }
        if was_updated {
            redeploy(&mut world);
        }

        let mut invented = restore(&mut world, &backup);
        invented.iter_mut().for_each(|task| task.id = TaskId::from_random(7));
        run(&mut world, Command::RebuildTasks { node: node(9), tasks: invented });

        let differences = world.state.restore_differences().join("\n");
        assert_eq!(nodes(&world, "db"), [None]);
        assert!(differences.contains("orca node update --availability active n1"), "{differences}");
        assert!(differences.contains("node n9: its availability is drain"), "{differences}");

        set_availability(&mut world, 1, Availability::Active);
        assert_eq!(nodes(&world, "db"), [Some(node(1))]);
    }
}

#[test]
fn copy_on_a_node_that_reports_late_is_a_conflict_until_it_is_given_up() {
    let mut world = swarm();
    let backup = world.state.clone();
    restore(&mut world, &backup);
    assert!(world.state.restore_differences().concat().contains("(n9) may have a newer one"));

    report_volumes(&mut world, 9, &["data"]);
    assert!(world.state.volume_conflicts().is_empty(), "no task has used that copy");

    let mut description = world.state.nodes[&node(9)].description.clone();
    description.volume_ids.insert("data".into(), VolumeId::from_random(u128::MAX));
    world.apply([Command::RegisterNode { node: node(9), description }]);
    assert_eq!(Vec::from_iter(world.state.volume_conflicts()), ["data"]);

    abandon(&mut world, 9);
    assert!(world.state.volume_conflicts().is_empty());
}

#[test]
fn operator_decides_about_drained_nodes_before_the_restore() {
    let mut world = swarm();
    set_availability(&mut world, 1, Availability::Drain);
    let mut backup = world.state.clone();
    set_availability(&mut world, 1, Availability::Active);

    assert!(backup.choose_availability(node(1), &[], false).unwrap_err().contains("n1 ("));
    assert!(backup.choose_availability(node(1), &["typo".into()], true).is_err());
    backup.choose_availability(node(1), &[], true).unwrap();
    backup.choose_availability(node(1), &["n1".into()], false).unwrap();

    restore(&mut world, &backup);
    run(&mut world, Command::RebuildTasks { node: node(9), tasks: Vec::new() });
    assert_eq!(nodes(&world, "db"), [Some(node(1))]);
}

#[test]
fn database_does_not_return_to_a_volume_that_a_later_release_has_replaced() {
    for key in ["db", "renamed"] {
        let release = |world: &mut TestCluster| {
            let newer = stack([with_volumes(key, 1, &["newer"])]);
            let command = world.apply_command(newer, |apply| apply.remove_orphans = true);
            world.apply([Command::AllowStorageChange, command]);
            world.finish();
        };
        let mut world = swarm();
        set_availability(&mut world, 9, Availability::Pause);
        let backup = world.state.clone();
        release(&mut world);

        restore(&mut world, &backup);
        run(&mut world, Command::RebuildTasks { node: node(9), tasks: Vec::new() });
        assert_eq!(world.task("db").status.state, TaskState::Failed);
        assert!(world.state.restore_differences().concat().contains("in place of data"));

        release(&mut world);
        assert!(world.live(key)[0].status.is_serving());
    }
}

#[test]
fn successor_on_another_node_holds_a_database_only_if_its_own_node_has_stopped_it() {
    for (is_stopped, is_first) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut world = swarm();
        let backup = world.state.clone();
        let old = restore(&mut world.clone(), &backup).remove(0);
        let new = HeldTask { id: TaskId::from_random(7), volumes: vec![7], ..old.clone() };
        world.state.restore.unreported = [node(1), node(9)].into_iter().collect();

        let mut reports = [(1, Vec::from_iter((!is_stopped).then_some(old))), (9, vec![new])];
        reports.rotate_left(usize::from(is_first));
        for (number, tasks) in reports {
            run(&mut world, Command::RebuildTasks { node: node(number), tasks });
        }
        world.finish();

        assert_eq!(world.task("db").status.is_serving(), !is_stopped);
        assert_eq!(world.state.stopped_by_restore().count(), usize::from(is_stopped));
    }
}

#[test]
fn restore_names_a_service_whose_image_is_gone() {
    let mut world = swarm();
    let backup = world.state.clone();
    redeploy(&mut world);

    restore(&mut world, &backup);
    world.apply([Command::RebuildTasks { node: node(9), tasks: Vec::new() }]);
    assert!(world.state.is_preparing_tasks());

    world.reconcile();
    world.report(&world.live("db")[0], TaskState::Rejected, |status| status.error = Some("no such image".into()));
    assert!(!world.state.is_preparing_tasks());
    assert!(world.state.restore_differences().concat().contains("no such image"));
}

#[test]
fn node_with_the_data_of_a_global_service_is_protected() {
    let mut world = swarm();
    let mut agent = ServiceSpec { mode: model::ServiceMode::Global, ..with_volumes("agent", 1, &["own"]) };
    agent.container.image = "agent".into();
    deploy(&mut world, [agent]);
    report_volumes(&mut world, 9, &["own"]);

    let remove = |volumes| [Command::RemoveNode { node: node(9), force: true, volumes }];
    assert!(matches!(world.try_apply(remove(NodeVolumes::Protect)), Err(ApplyError::NodeHasVolumes { .. })));
    world.apply(remove(NodeVolumes::Abandon));
}

#[test]
fn forcing_a_new_cluster_does_not_choose_between_copies() {
    let mut world = TestCluster::joined();
    report_volumes(&mut world, 1, &["data"]);
    report_volumes(&mut world, 9, &["data"]);
    world.state.nodes.modify(node(9), |lost| lost.spec.role = model::NodeRole::Manager);
    deploy(&mut world, [with_volumes("db", 1, &["data"])]);

    let manager = RaftMember { raft: 1, address: "10.0.0.1:2377".into() };
    let seed = ForceNewCluster { node: node(1), key: vec![1], manager, address: "10.0.0.1".into() };
    world.apply([Command::ForceNewCluster(Box::new(seed))]);
    assert!(world.state.awaits_task_reports(), "the log may be outdated, like a backup");
    run(&mut world, Command::RebuildTasks { node: node(1), tasks: Vec::new() });
    assert_eq!(nodes(&world, "db"), [None]);
    assert!(reason(&world).contains("2 candidate copies"));

    let blocked = world.state.cluster_mut().removed.clone();
    run(&mut world, Command::RemoveNode { node: node(9), force: false, volumes: NodeVolumes::Abandon });
    assert_eq!(nodes(&world, "db"), [Some(node(1))]);
    assert_eq!(world.state.cluster_mut().removed, blocked);
}

#[test]
fn node_that_reports_late_does_not_return_to_a_replaced_volume() {
    let mut world = swarm();
    let backup = world.state.clone();
    let old = restore(&mut world.clone(), &backup).remove(0);
    world.state.restore.unreported.insert(node(1));
    set_state(&mut world, 1, NodeState::Down);
    assert_eq!(nodes(&world, "db"), [None]);

    let tasks = vec![HeldTask { id: TaskId::from_random(7), volumes: vec![7], ..old }];
    world.apply([Command::RebuildTasks { node: node(1), tasks }]);
    set_state(&mut world, 1, NodeState::Ready);

    assert_eq!(world.task("db").status.state, TaskState::Failed);
    assert_eq!(world.state.stopped_by_restore().count(), 1);
}

#[test]
fn stack_does_not_roll_back_to_a_pruned_volume() {
    let rollback = || {
        [
            Command::AllowStorageChange,
            Command::RollbackStack {
                stack: STACK.into(),
                release: 1,
                secrets: model::RollbackSecrets::Auto,
                ids: crate::state::IdSource::new(7),
            },
        ]
    };

    for (mode, template, successor, pruned) in [
        (replicas(1), "data", "db", "data"),
        (replicas(1), "data", "renamed", "data"),
        (replicas(2), "data-{{.Task.Slot}}", "db", "data-2"),
        (replicas(1), "data-{{.Node.Hostname}}", "db", "data-n1"),
        (model::ServiceMode::Global, "data", "db", "data"),
    ] {
        let mut world = TestCluster::joined();
        report_volumes(&mut world, 1, &[]);
        deploy(&mut world, [ServiceSpec { mode, ..with_volumes("db", 1, &[template]) }]);
        // The second update replaces the definition that protects the volume.
        for name in ["newer", "newest"] {
            let next = ServiceSpec { mode, ..with_volumes(successor, 1, &[name]) };
            let next = stack([if mode == replicas(2) { separate(next) } else { next }]);
            let command = world.apply_command(next, |apply| apply.remove_orphans = true);
            world.apply([Command::AllowStorageChange, command]);
            world.finish();
        }

        report_volumes(&mut world, 1, &["data-1", "newer", "newest"]);
        let result = world.try_apply(rollback());
        assert!(matches!(result, Err(ApplyError::ReleaseVolumeGone { .. })), "{mode:?} {template} {successor}");

        report_volumes(&mut world, 1, &["data-1", "newer", "newest", pruned]);
        world.apply(rollback());
    }
}
