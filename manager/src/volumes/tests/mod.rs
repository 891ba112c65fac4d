//! Tests that each slot stays with its data.

mod anonymous_volumes;
mod host_paths;
mod moves;
mod restore;
mod standbys;
mod storage_changes;

use model::{CACHE_VOLUME_LABEL, Mount, MountSource, NodeDescription, NodeId, NodeState, ServiceSpec, TaskState};

use crate::scheduling::scheduler::schedule;
use crate::state::codec::{decode_state, encode_state};
use crate::state::{ApplyError, Command, NodeVolumes};
use crate::test_fixture::{AMPLE_PER_NODE, STACK, TestCluster, description, hourly, node, replicas, rolling, stack};

fn cluster() -> TestCluster {
    let mut world = TestCluster::new(0);
    (1..=3).for_each(|number| report_volumes(&mut world, number, &[]));
    world
}

fn report_volumes(world: &mut TestCluster, number: u128, names: &[&str]) {
    let volumes = names.iter().map(|name| (*name).to_owned()).collect();
    let description = NodeDescription { hostname: format!("n{number}"), volumes, ..description() };
    world.apply([Command::RegisterNode { node: node(number), description }]);
}

fn with_volumes(key: &str, count: u32, names: &[&str]) -> ServiceSpec {
    let mut spec = ServiceSpec { mode: replicas(count), ..rolling(key, |_| ()) };
    for name in names {
        let source =
            MountSource::Volume { name: Some((*name).into()), no_copy: false, subpath: None, spec: Default::default() };
        spec.container.mounts.push(Mount { target: format!("/{name}"), read_only: false, source });
    }
    spec
}

/// Lets the replicas on each node have their own copy of the volumes.
fn separate(mut spec: ServiceSpec) -> ServiceSpec {
    spec.placement.max_replicas = AMPLE_PER_NODE;
    spec
}

fn with_volume_label(mut service: ServiceSpec, label: &str) -> ServiceSpec {
    let MountSource::Volume { spec, .. } = &mut service.container.mounts[0].source else { unreachable!() };
    spec.labels.insert(label.into(), "true".into());
    service
}

fn deploy(world: &mut TestCluster, services: impl IntoIterator<Item = ServiceSpec>) {
    world.up(stack(services)).unwrap();
    world.finish();
}

/// Returns a cluster in which `db` has written to the volume `data` on the first node.
fn with_database() -> TestCluster {
    let mut world = cluster();
    deploy(&mut world, [with_volumes("db", 1, &["data"])]);
    assert_eq!(nodes(&world, "db"), [Some(node(1))]);
    world
}

fn run(world: &mut TestCluster, command: Command) {
    world.apply([command]);
    world.finish();
}

fn set_state(world: &mut TestCluster, number: u128, state: NodeState) {
    run(world, Command::SetNodeState { node: node(number), state });
}

fn redeploy(world: &mut TestCluster) {
    world.update("db", |spec| spec.force_update += 1);
    world.finish();
}

/// Replaces the task of `db`. An update would leave it running if its replacement fits nowhere.
fn restart_database(world: &mut TestCluster) {
    for count in [0, 1] {
        world.update("db", |spec| spec.mode = replicas(count));
        world.finish();
    }
}

/// Returns the node of each slot.
fn nodes(world: &TestCluster, key: &str) -> Vec<Option<NodeId>> {
    world.live(key).iter().map(|task| task.node).collect()
}

fn reason(world: &TestCluster) -> String {
    schedule(&world.state).unschedulable.into_values().next().unwrap()
}

#[test]
fn replicas_share_the_node_of_a_shared_or_single_copy_volume() {
    for label in [model::SHARED_VOLUME_LABEL, model::SINGLE_COPY_LABEL] {
        let mut world = cluster();
        deploy(&mut world, [with_volume_label(with_volumes("web", 3, &["uploads"]), label)]);
        assert_eq!(nodes(&world, "web"), [Some(node(1)); 3], "{label}");
    }
}

#[test]
fn autoscaled_replicas_spread_only_if_each_has_its_own_volume() {
    for (name, second) in [("uploads", 1), ("uploads-{{.Task.Slot}}", 2)] {
        let mut world = cluster();
        let autoscale = Some("max=3,cpu=1".parse().unwrap());
        let web = with_volume_label(with_volumes("web", 2, &[name]), model::SHARED_VOLUME_LABEL);
        deploy(&mut world, [ServiceSpec { autoscale, ..web }]);
        assert_eq!(nodes(&world, "web"), [Some(node(1)), Some(node(second))], "{name}");
    }
}

#[test]
fn slots_keep_their_nodes_through_updates_scaling_and_node_loss() {
    for name in ["data", "data-{{.Task.Slot}}", "data-{{.Node.Hostname}}", "{{.Service.Name}}"] {
        let mut world = cluster();
        let mut db = with_volumes("db", 2, &[name]);
        db.placement.max_replicas = 1;
        deploy(&mut world, [db]);
        let before = [Some(node(1)), Some(node(2))];
        redeploy(&mut world);
        assert_eq!(nodes(&world, "db"), before, "{name}");

        set_state(&mut world, 1, NodeState::Down);
        for count in [0, 2] {
            world.update("db", |spec| spec.mode = replicas(count));
            world.finish();
        }

        assert_eq!(nodes(&world, "db"), [None, before[1]], "{name}");
        assert!(reason(&world).contains(" is on n1 (down); "), "{}", reason(&world));
        set_state(&mut world, 1, NodeState::Ready);
        assert_eq!(nodes(&world, "db"), before, "{name}");
        assert_eq!(decode_state(&encode_state(&world.state)).unwrap().volumes, world.state.volumes);
    }
}

#[test]
fn services_that_share_volumes_run_on_one_node() {
    let mut world = cluster();
    let mut backup = with_volumes("z", 1, &["aa", "bb"]);
    backup.placement.constraints = vec!["node.hostname!=n1".parse().unwrap()];
    let pair = with_volume_label(with_volumes("a", 2, &["aa"]), model::SHARED_VOLUME_LABEL);
    deploy(&mut world, [pair, with_volumes("b", 1, &["bb"]), backup]);
    assert_eq!(["a", "b", "z"].map(|key| nodes(&world, key)).concat(), [Some(node(2)); 4]);
}

#[test]
fn first_task_uses_a_volume_that_an_operator_created() {
    let mut world = cluster();
    report_volumes(&mut world, 3, &["data"]);
    deploy(&mut world, [with_volumes("db", 1, &["data"])]);
    assert_eq!(nodes(&world, "db"), [Some(node(3))]);
}

#[test]
fn another_copy_is_used_only_after_the_data_is_abandoned() {
    let mut world = with_database();
    let abandon = Command::AbandonVolume { name: "data".into(), node: node(1) };
    assert!(matches!(world.try_apply([abandon.clone()]), Err(ApplyError::VolumeInUse { .. })));
    report_volumes(&mut world, 3, &["data"]);
    set_state(&mut world, 1, NodeState::Down);

    let pending = world.live("db").remove(0);
    let assign = Command::AssignTask { task: pending.id, node: node(3), expected_version: pending.meta.version };
    assert!(matches!(world.try_apply([assign]), Err(ApplyError::Stale { kind: "volume", .. })));
    run(&mut world, abandon);
    assert!(world.state.audit_log.events().any(|event| event.action == "abandon" && event.name == "data"));

    report_volumes(&mut world, 1, &["data"]);
    redeploy(&mut world);
    assert_eq!(nodes(&world, "db"), [Some(node(3))]);
}

#[test]
fn node_with_data_is_removed_only_if_the_loss_is_accepted() {
    let mut world = with_database();
    let remove = |volumes| Command::RemoveNode { node: node(1), force: true, volumes };
    let expected = ApplyError::NodeHasVolumes { node: "n1".into(), volumes: vec!["data".into()] };
    assert_eq!(world.try_apply([remove(NodeVolumes::Protect)]), Err(expected));
    let mut kept = world.clone();
    run(&mut kept, remove(NodeVolumes::Keep));
    assert_eq!(nodes(&kept, "db"), [None]);
    run(&mut world, remove(NodeVolumes::Abandon));
    assert_eq!(nodes(&world, "db"), [Some(node(2))]);
}

#[test]
fn task_waits_for_replaced_data_and_follows_it_to_another_node() {
    let mut world = with_database();
    let description = world.state.nodes[&node(1)].description.clone();
    report_volumes(&mut world, 1, &["data"]);
    restart_database(&mut world);
    assert!(reason(&world).starts_with("volume data is missing on n1"), "{}", reason(&world));
    run(&mut world, Command::RegisterNode { node: node(4), description });
    assert_eq!(nodes(&world, "db"), [Some(node(4))]);
}

#[test]
fn removed_stack_finds_its_volume_again_but_does_not_require_it() {
    let mut world = with_database();
    run(&mut world, Command::RemoveStack { stack: STACK.into(), services: Vec::new() });
    let mut wiped = world.clone();
    report_volumes(&mut wiped, 1, &[]);
    assert_eq!(wiped.state.volumes.values().count(), 0);
    report_volumes(&mut world, 2, &["data"]);
    set_state(&mut world, 1, NodeState::Down);
    deploy(&mut world, [with_volumes("db", 1, &["data"])]);
    assert_eq!(nodes(&world, "db"), [None]);
}

#[test]
fn volume_is_not_recorded_if_no_task_started_or_it_is_not_local() {
    for state in [TaskState::Rejected, TaskState::Running] {
        let mut world = cluster();
        world.up(stack([with_volumes("db", 1, &["data"])])).unwrap();
        world.reconcile();
        assert_eq!(world.state.volumes.values().count(), 1);
        world.report(&world.task("db"), state, |_| ());
        assert_eq!(world.state.volumes.values().count(), 0);
    }
}

#[test]
fn cache_volume_does_not_affect_placement() {
    let mut world = with_database();
    world.update("db", |spec| spec.labels = [(CACHE_VOLUME_LABEL.into(), "true".into())].into());
    set_state(&mut world, 1, NodeState::Down);
    assert_eq!(nodes(&world, "db"), [Some(node(2))]);
}

#[test]
fn renamed_node_does_not_give_a_slot_a_new_volume() {
    let mut world = cluster();
    deploy(&mut world, [with_volumes("db", 1, &["data-{{.Node.Hostname}}"])]);
    let description = NodeDescription { hostname: "new".into(), ..world.state.nodes[&node(1)].description.clone() };
    run(&mut world, Command::RegisterNode { node: node(1), description });
    restart_database(&mut world);
    assert!(reason(&world).starts_with("volume data-n1 is named after n1"), "{}", reason(&world));
}

#[test]
fn scheduled_backup_runs_only_on_the_node_with_the_data() {
    for (state, expected) in [(NodeState::Ready, Some(node(1))), (NodeState::Down, None)] {
        let mut world = with_database();
        world.up(stack([world.service("db").spec.clone(), hourly(with_volumes("backup", 1, &["data"]))])).unwrap();
        let service = world.service("backup").id;
        world.apply([Command::SetNodeState { node: node(1), state }, Command::RunJob { service, request: 0 }]);
        world.converge();
        assert_eq!(world.task("backup").node, expected);
    }
}

fn abandon(world: &mut TestCluster, number: u128) {
    run(world, Command::AbandonVolume { name: "data".into(), node: node(number) });
}

#[test]
fn lost_member_never_takes_the_copy_of_a_sibling() {
    for name in ["data", "data-{{.Node.Hostname}}"] {
        let mut world = cluster();
        deploy(&mut world, [separate(with_volumes("db", 3, &[name]))]);
        run(&mut world, Command::RemoveNode { node: node(3), force: true, volumes: NodeVolumes::Abandon });
        assert!(reason(&world).contains("a node without another replica's copy"), "{}", reason(&world));
        assert_eq!(decode_state(&encode_state(&world.state)).unwrap().volumes, world.state.volumes);

        report_volumes(&mut world, 4, &[]);
        world.finish();
        assert_eq!(nodes(&world, "db"), [1, 2, 4].map(|number| Some(node(number))));
    }
}

#[test]
fn task_waits_until_one_of_several_copies_is_chosen() {
    let mut world = with_database();
    let lost = world.state.volumes.get("data", node(1)).unwrap().id;
    (2..=3).for_each(|number| report_volumes(&mut world, number, &["data"]));
    run(&mut world, Command::RemoveNode { node: node(1), force: true, volumes: NodeVolumes::Abandon });
    assert!(reason(&world).contains("--accept-data-loss --node n2 data`"), "{}", reason(&world));

    world.apply([Command::AbandonVolume { name: "data".into(), node: node(2) }]);
    report_volumes(&mut world, 2, &["data"]);
    world.reconcile();
    let binding = |number| crate::nodes::assignment::assignments(&world.state, node(number)).volumes["data"].clone();
    assert_eq!(binding(3).replaces, lost);
    assert_eq!(binding(2), model::VolumeBinding { elsewhere: Some("n3".into()), ..Default::default() });

    world.finish();
    assert_eq!(nodes(&world, "db"), [Some(node(3))]);
    assert_eq!(world.state.volumes.all_abandoned().count(), 0);
}

#[test]
fn replicas_need_no_choice_if_each_gets_a_prepared_copy() {
    let mut world = cluster();
    (2..=3).for_each(|number| report_volumes(&mut world, number, &["data"]));
    deploy(&mut world, [separate(with_volumes("db", 2, &["data"]))]);
    assert_eq!(nodes(&world, "db"), [Some(node(2)), Some(node(3))]);
}

#[test]
fn restored_record_of_a_replaced_copy_needs_a_choice() {
    for (given_up, chosen) in [(1, 2), (2, 1)] {
        let mut world = with_database();
        let mut description =
            NodeDescription { hostname: "n2".into(), ..world.state.nodes[&node(1)].description.clone() };
        description.volume_ids.values_mut().for_each(|id| *id = id.next_generation(7));
        run(&mut world, Command::RegisterNode { node: node(2), description });
        assert_eq!(nodes(&world, "db"), [None]);
        assert!(reason(&world).contains("the one on n2 is newer"), "{}", reason(&world));

        report_volumes(&mut world, 1, &["data"]);
        abandon(&mut world, given_up);
        assert_eq!(nodes(&world, "db"), [Some(node(chosen))]);
    }
}

#[test]
fn recreated_service_finds_a_machine_that_has_joined_again() {
    let mut world = with_database();
    let mut description = world.state.nodes[&node(1)].description.clone();
    run(&mut world, Command::RemoveStack { stack: STACK.into(), services: Vec::new() });
    run(&mut world, Command::RemoveNode { node: node(1), force: true, volumes: NodeVolumes::Keep });
    run(&mut world, Command::RegisterNode { node: node(4), description: description.clone() });
    deploy(&mut world, [with_volumes("db", 1, &["data"])]);
    assert_eq!(nodes(&world, "db"), [Some(node(4))]);

    description.hostname = "new".into();
    run(&mut world, Command::RegisterNode { node: node(4), description });
    assert_eq!(world.state.volumes.get("data", node(4)).unwrap().hostname, "new");
}

#[test]
fn missing_data_can_be_given_up_while_its_task_still_runs() {
    let mut world = with_database();
    (1..=2).for_each(|number| report_volumes(&mut world, number, &["data"]));
    abandon(&mut world, 1);
    assert_eq!(nodes(&world, "db"), [Some(node(2))]);
}

#[test]
fn labels_of_a_failed_target_do_not_apply_to_the_stable_revision() {
    let mut world = with_database();
    world.update("db", |spec| {
        spec.labels.insert(CACHE_VOLUME_LABEL.into(), "true".into());
        spec.placement.constraints = vec!["node.labels.typo==1".parse().unwrap()];
    });
    world.finish();

    let service = world.service("db").clone();
    let assigned = crate::nodes::assignment::assignments(&world.state, node(1));
    let is_cache = |version| assigned.endpoints[&service.id].labels_for(version).contains_key(CACHE_VOLUME_LABEL);
    assert!(is_cache(service.spec_version));
    assert!(!is_cache(service.stable_version()));
    assert_eq!(world.state.services_sharing("data").count(), 1);

    set_state(&mut world, 1, NodeState::Down);
    assert_eq!(nodes(&world, "db"), [None]);
}

#[test]
fn volume_of_a_removed_service_does_not_keep_its_node_in_the_cluster() {
    let mut world = with_database();
    run(&mut world, Command::RemoveStack { stack: STACK.into(), services: Vec::new() });
    run(&mut world, Command::RemoveNode { node: node(1), force: true, volumes: NodeVolumes::Protect });
    assert!(world.state.volumes.get("data", node(1)).is_some(), "the data was not given up");
}

/// Returns a cluster in which `db` was rolled back from a revision that had started on `data`, and that copy's node.
fn after_failed_release() -> (TestCluster, u128) {
    let mut world = cluster();
    deploy(&mut world, [with_volumes("db", 1, &[])]);
    world.update("db", |spec| spec.container.mounts = with_volumes("db", 1, &["data"]).container.mounts);
    world.converge();

    let service = world.service("db").clone();
    assert!(service.has_new_target());
    run(
        &mut world,
        Command::RollbackService { service: service.id, failed: None, expected_version: service.meta.version },
    );
    let home = (1..=3).find(|number| world.state.volumes.get("data", node(*number)).is_some()).unwrap();
    (world, home)
}

fn mount_volumes(world: &mut TestCluster, names: &[&str]) {
    world.update("db", |spec| spec.container.mounts = with_volumes("db", 1, names).container.mounts);
    world.finish();
}

#[test]
fn volume_of_a_failed_release_is_not_in_use() {
    let (mut world, home) = after_failed_release();
    assert!(crate::nodes::assignment::assignments(&world.state, node(home)).volumes.is_empty());

    report_volumes(&mut world, home, &[]);
    assert_eq!(world.state.volumes.values().count(), 0);
}

#[test]
fn volume_of_a_failed_release_does_not_win_over_an_imported_copy() {
    let (mut world, home) = after_failed_release();
    let other = home % 3 + 1;
    report_volumes(&mut world, other, &["data"]);
    mount_volumes(&mut world, &["data"]);
    assert!(world.live("db").iter().all(|task| task.volumes.is_empty()));

    abandon(&mut world, home);
    redeploy(&mut world);
    assert_eq!(nodes(&world, "db"), [Some(node(other))]);
}

#[test]
fn volume_of_the_rollback_target_stays_in_use() {
    let mut world = with_database();
    mount_volumes(&mut world, &[]);
    assert!(world.state.volumes.get("data", node(1)).unwrap().id.is_some());
}

#[test]
fn later_service_shares_the_copy_that_outlasts_scaling() {
    for count in [1, 2] {
        let mut world = cluster();
        let db = |count| separate(with_volumes("db", count, &["data"]));
        for step in [1, 2, count] {
            deploy(&mut world, [db(step)]);
        }

        deploy(&mut world, [db(count), with_volumes("a", 1, &["data"]), with_volumes("b", 1, &["data"])]);
        assert_eq!(["a", "b"].map(|key| nodes(&world, key)).concat(), [Some(node(1)); 2]);
    }
}

#[test]
fn new_global_service_does_not_start_away_from_its_data() {
    let mut renamed = ServiceSpec { mode: model::ServiceMode::Global, ..with_volumes("pg", 1, &["data"]) };
    renamed.placement.constraints.push("node.hostname==n2".parse().unwrap());
    let error = with_database().up_with(stack([renamed]), |apply| apply.remove_orphans = true).unwrap_err();
    assert!(error.to_string().contains("volume data is on n1"), "{error}");
}

#[test]
fn movable_task_does_not_take_the_room_of_a_database_on_its_returning_node() {
    let large = |key, volumes: &[&str]| {
        let mut spec = with_volumes(key, 1, volumes);
        spec.container.resources.reservations.memory = description().memory / 3 * 2;
        spec
    };
    let mut world = cluster();
    deploy(&mut world, [large("db", &["data"])]);
    deploy(&mut world, [large("db", &["data"]), large("app", &[])]);

    (1..=3).for_each(|number| set_state(&mut world, number, NodeState::Down));
    (1..=2).for_each(|number| set_state(&mut world, number, NodeState::Ready));
    assert_eq!(nodes(&world, "db"), [Some(node(1))]);
    assert_eq!(nodes(&world, "app"), [Some(node(2))]);
}
