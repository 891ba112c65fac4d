//! Summarizes a dry run per service, by comparing its tasks before the change and after convergence.

use std::collections::{BTreeMap, BTreeSet};

use model::{FieldDiff, NetworkMode, NodeId, Service, ServiceId, ServiceSpec, SlotKey, Task};

use super::Action;
use crate::scheduling::scheduler::schedule;
use crate::state::{Event, State};

/// The predicted changes to one service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceDiff {
    /// The full name of the service.
    pub name: String,
    /// Whether the service is created, updated or removed. It is `Unchanged` if only its tasks change.
    pub action: Action,
    /// The fields of the spec that change.
    pub differences: Vec<FieldDiff>,
    pub image: String,
    /// The tasks that change.
    pub task_changes: Vec<TaskChange>,
    /// The number of tasks that do not change.
    pub unchanged_tasks: u32,
}

/// The predicted change to a task or its slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskChange {
    /// The task's name without the task ID.
    pub name: String,
    /// Whether the task is started, stopped, restarted, replaced or moved.
    pub action: Action,
    /// The node before the change.
    pub from: Option<NodeId>,
    /// The node after the change.
    pub to: Option<NodeId>,
    /// The reason why the task cannot be scheduled, if any.
    pub pending_reason: Option<String>,
}

/// Returns the services that `events` affect, directly or through their tasks.
pub fn affected_services(before: &State, after: &State, events: &[Event]) -> BTreeSet<ServiceId> {
    let service = |event: &Event| match event {
        // A new release is announced through a service that may not change.
        Event::Service(id) => (before.services.get(id) != after.services.get(id)).then_some(*id),
        // A task that is already deleted can be skipped, because its replacement is in `events` too.
        Event::Task(id) => after.tasks.get(id).map(|task| task.service),
        _ => None,
    };
    events.iter().filter_map(service).collect()
}

/// Returns the changes to each of the given services. `declared` is the state right after the command, and `after` is
/// the converged state.
pub fn diff_services(
    before: &State,
    declared: &State,
    after: &State,
    touched: &BTreeSet<ServiceId>,
) -> Vec<ServiceDiff> {
    let refused = schedule(after).unschedulable;
    let diff_service = |id: &ServiceId| {
        let service = declared.services.get(id)?;
        let old = before.services.get(id).filter(|old| !old.removing);
        let action = match old {
            None => Action::Created,
            Some(_) if service.removing || service.retiring => Action::Removed,
            Some(old) if old.spec == service.spec && old.spec_version == service.spec_version => Action::Unchanged,
            Some(_) => Action::Updated,
        };

        let mut differences = old.map(|old| differences(before, declared, old, service)).unwrap_or_default();
        add_schedule_values(&mut differences, old, service);
        differences.extend(canary_release(service).filter(|_| action == Action::Updated));
        let was = newest_task_per_slot(before, *id);
        let is = newest_task_per_slot(after, *id);
        let mut task_changes = Vec::new();
        let mut unchanged_tasks = 0;
        for slot_key in was.keys().chain(is.keys()).collect::<BTreeSet<_>>() {
            let old = was.get(slot_key).copied();
            let new = is.get(slot_key).copied();
            // A run in progress continues, and must not make a saved plan stale.
            if service.is_scheduled() && !service.removing && new.or(old).is_some_and(|task| task.run.is_some()) {
                continue;
            }

            // A pending task starts because its new node was changed.
            let is_placed = old.is_some_and(|task| task.node.is_none())
                && new.and_then(|task| task.node).is_some_and(|id| before.nodes.get(&id) != declared.nodes.get(&id));
            let Some(action) = slot_action(old, new).or(is_placed.then_some(Action::Started)) else {
                unchanged_tasks += 1;
                continue;
            };
            let Some(task) = new.or(old) else { continue };
            let pending_reason = new.filter(|task| task.node.is_none()).and_then(|task| refused.get(&task.id).cloned());
            let from = old.and_then(|task| task.node);
            let to = new.and_then(|task| task.node);

            task_changes.push(TaskChange {
                name: display_name(after, &service.spec, task),
                action,
                from,
                to,
                pending_reason,
            });
        }

        let name = service.spec.name.clone();
        let image = service.spec.container.image.clone();
        Some(ServiceDiff { name, action, differences, image, task_changes, unchanged_tasks })
    };

    let mut diffs: Vec<ServiceDiff> = touched.iter().filter_map(diff_service).collect();
    diffs.sort_by(|a, b| a.name.cmp(&b.name));
    diffs
}

/// Shows the old and the new times of a schedule, also for a job that is created.
fn add_schedule_values(differences: &mut Vec<FieldDiff>, old: Option<&Service>, new: &Service) {
    let key = "deploy.x-orca-schedule";
    let times = |service: &Service| service.spec.schedule.as_ref().map(ToString::to_string);
    let [before, after] = [old, Some(new)].map(|it| it.and_then(times).unwrap_or_else(|| "none".into()));
    if before != after {
        differences.retain(|known| known.key != key);
        differences.push(FieldDiff { key: key.into(), values: Some((before, after)) });
    }
}

/// Describes the canary release that precedes the predicted task changes.
fn canary_release(service: &Service) -> Option<FieldDiff> {
    let config = service.spec.canary().filter(|_| service.is_in_canary())?;
    let count = service.spec.canary_replicas();
    let tasks = if count == 1 { "task" } else { "tasks" };
    let duration = config.observation().map(|duration| format!(" for {duration:?}")).unwrap_or_default();
    let first = match config.steps {
        Some(steps) => format!("up to {count} extra {tasks} with {steps}% of requests{duration} each"),
        None => format!("{count} extra {tasks} with {}% of requests{duration}", config.weight),
    };
    Some(FieldDiff { key: "canary".into(), values: Some((first, format!("{} promotion", config.promote))) })
}

/// Returns the newest live task in each slot.
fn newest_task_per_slot(state: &State, service: ServiceId) -> BTreeMap<SlotKey, &Task> {
    let mut slots: BTreeMap<SlotKey, &Task> = BTreeMap::new();
    for task in state.tasks_of(service).filter(|task| task.is_live() && !task.is_canary()) {
        let newest = slots.entry(task.slot_key()).or_insert(task);
        if (task.meta.created_at, task.id) > (newest.meta.created_at, newest.id) {
            *newest = task;
        }
    }
    slots
}

/// Returns the action that turns a slot's `old` task into its `new` one, or `None` if nothing changes.
fn slot_action(old: Option<&Task>, new: Option<&Task>) -> Option<Action> {
    let runs = |task: &Task| !task.status.state.is_terminal() && !task.intent.stopped;
    match (old, new) {
        (None, _) => Some(Action::Started),
        (Some(_), None) => Some(Action::Stopped),
        (Some(old), Some(new)) if old.id == new.id => match (runs(old), runs(new)) {
            (false, true) => Some(Action::Started),
            (true, false) if new.intent.stopped => Some(Action::Stopped),
            _ if new.intent.restarts > old.intent.restarts => Some(Action::Restarted),
            _ => None,
        },
        // The new task starts the old task's container again.
        (Some(old), Some(new)) if new.predecessor == Some(old.id) => Some(Action::Started),
        (Some(old), Some(new)) if old.node == new.node => Some(Action::Replaced),
        _ => Some(Action::Moved),
    }
}

fn display_name(state: &State, spec: &ServiceSpec, task: &Task) -> String {
    match task.slot_key() {
        _ if !spec.is_swarm() => task.name.clone(),
        SlotKey::Slot(slot) => format!("{}.{slot}", spec.name),
        SlotKey::Node(node) => {
            let known = state.nodes.get(&node).map(|node| node.description.hostname.clone());
            format!("{}.{}", spec.name, known.filter(|name| !name.is_empty()).unwrap_or_else(|| node.to_string()))
        }
    }
}

fn differences(before: &State, declared: &State, old: &Service, new: &Service) -> Vec<FieldDiff> {
    let mut found = old.spec.differences(&new.spec);

    // Every reason outside the spec advances the restart counter.
    let unforced = ServiceSpec { force_update: old.spec.force_update, ..new.spec.clone() };
    if new.spec_version != old.spec_version && !old.spec.needs_recreate(&unforced) && !new.changes_only_traffic() {
        let key = if has_changed_network(before, declared, &new.spec.network) {
            "networks"
        } else if restarts_with_dependency(before, declared, &new.spec) {
            "depends_on"
        } else {
            "force"
        };
        found.retain(|known| known.key != key && known.key != "force");
        found.push(FieldDiff::key_only(key));
    }
    found
}

/// Returns whether the spec of any of the service's networks changes.
fn has_changed_network(before: &State, declared: &State, network: &NetworkMode) -> bool {
    let spec = |state: &State, name: &str| state.network_named(name).map(|network| network.spec.clone());
    network.attachments().iter().any(|on| spec(before, &on.network) != spec(declared, &on.network))
}

/// Returns whether a dependency with `restart: true` is recreated, which restarts this service too.
fn restarts_with_dependency(before: &State, declared: &State, spec: &ServiceSpec) -> bool {
    let Some(member) = &spec.stack else { return false };
    let version =
        |state: &State, key: &str| state.service_of_stack(&member.stack, key).map(|service| service.spec_version);
    spec.depends_on.iter().any(|(key, on)| on.restart && version(before, key) != version(declared, key))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use model::{
        Availability, Dependency, DependencyCondition, NodeSpec, ServiceMode, Stack, UpdateConfig, UpdateOrder,
    };
    use proptest::prelude::*;

    use super::*;
    use crate::rules::dry_run::dry_run;
    use crate::state::{Command, IdSource};
    use crate::test_fixture::{STACK, TestCluster, dependency, description, node, replicas, rolling, service, stack};

    fn summarize(world: &TestCluster, command: Command) -> Vec<String> {
        let result = dry_run(&world.state, STACK, command, world.now, &mut IdSource::new(99)).unwrap();
        let text = |diff: &ServiceDiff| {
            let keys: Vec<&str> = diff.differences.iter().map(|difference| &*difference.key).collect();
            let places = |id: Option<NodeId>| (1..9).find(|number| id == Some(node(*number))).unwrap_or_default();
            let change =
                |change: &TaskChange| format!("{:?} {}-{}", change.action, places(change.from), places(change.to));
            let task_changes: Vec<String> = diff.task_changes.iter().map(change).collect();
            format!("{} {:?} {keys:?} {task_changes:?} kept {}", diff.name, diff.action, diff.unchanged_tasks)
        };
        result.services.iter().map(text).collect()
    }

    fn shop(image: &str, count: u32) -> Stack {
        let slow = |config: &mut model::UpdateConfig| config.delay = Duration::from_secs(60);
        let mut web = rolling("web", slow);
        (web.mode, web.container.image) = (replicas(count), image.into());
        stack([rolling("db", |_| ()), web])
    }

    #[test]
    fn dry_run_predicts_whole_update_without_waiting_for_update_delay() {
        let mut world = TestCluster::new(2);
        let first = world.apply_command(shop("a", 2), |_| ());
        let created = summarize(&world, first);
        assert!(created.len() == 2, "{created:?}");
        assert!(created[0].starts_with("shop-db Created [] [\"Started 0-"), "{created:?}");

        world.up(shop("a", 2)).unwrap();
        world.finish();
        let same = world.apply_command(shop("a", 2), |apply| apply.start_stopped = true);
        assert_eq!(summarize(&world, same), [""; 0], "the same file twice changes nothing");

        let more = world.apply_command(shop("a", 3), |_| ());
        let scaled = summarize(&world, more);
        assert!(scaled[0].starts_with("shop-web Updated [\"deploy.replicas\"] [\"Started 0-"), "{scaled:?}");
        assert!(scaled[0].ends_with("kept 2"), "{scaled:?}");

        let other = world.apply_command(shop("b", 2), |_| ());
        let updated = summarize(&world, other);
        assert!(updated[0].starts_with("shop-web Updated [\"image\"] [\"Replaced "), "{updated:?}");
        assert!(updated.len() == 1, "{updated:?}");
        assert!(updated[0].ends_with("kept 0"), "{updated:?}");

        // The real update places the tasks where the dry run predicted.
        let command = world.apply_command(shop("b", 2), |_| ());
        let plan = dry_run(&world.state, STACK, command, world.now, &mut IdSource::new(99)).unwrap();
        world.up(shop("b", 2)).unwrap();
        world.finish();

        let mut nodes: Vec<_> = world.live("web").into_iter().map(|task| (task.slot, task.node)).collect();
        nodes.sort();
        assert_eq!(
            nodes.into_iter().map(|(_, node)| node).collect::<Vec<_>>(),
            plan.services[0].task_changes.iter().map(|change| change.to).collect::<Vec<_>>()
        );
    }

    #[test]
    fn reports_unschedulable_tasks_and_removed_services() {
        let mut world = TestCluster::new(1);
        let mut web = rolling("web", |_| ());
        web.placement.max_replicas = 1;
        web.mode = replicas(2);
        let command = world.apply_command(stack([web]), |_| ());
        let result = dry_run(&world.state, STACK, command, world.now, &mut IdSource::new(99)).unwrap();
        let mut pending_reason: Vec<bool> =
            result.services[0].task_changes.iter().map(|change| change.pending_reason.is_some()).collect();
        pending_reason.sort_unstable();
        assert_eq!(pending_reason, [false, true]);
        world.up(shop("a", 1)).unwrap();
        world.finish();
        let rest = stack([rolling("db", |_| ())]);
        let pruned = world.apply_command(rest, |apply| apply.remove_orphans = true);
        assert_eq!(summarize(&world, pruned), ["shop-web Removed [] [\"Stopped 1-0\"] kept 0"]);

        let updated = stack([rolling("db", |update| update.parallelism = 2)]);
        let pruned = world.apply_command(updated, |apply| apply.remove_orphans = true);
        assert_eq!(summarize(&world, pruned)[1], "shop-web Removed [] [\"Stopped 1-0\"] kept 0");
    }

    #[test]
    fn completed_job_is_not_rerun() {
        let mut world = TestCluster::new(1);
        let job = || {
            let mut job = rolling("migrate", |_| ());
            job.mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
            job.container.restart.condition = model::RestartCondition::OnFailure;
            stack([job])
        };

        world.up(job()).unwrap();
        world.converge();
        let task = world.task("migrate");
        world.exit(&task, model::TaskState::Complete, 0);
        world.converge();

        let again = world.apply_command(job(), |apply| apply.start_stopped = true);
        assert_eq!(summarize(&world, again), [""; 0]);
    }

    fn drain(world: &mut TestCluster, number: u128) {
        let expected_version = world.state.nodes[&node(number)].meta.version;
        let spec = NodeSpec { availability: Availability::Drain, ..NodeSpec::default() };
        world.apply([Command::UpdateNode { node: node(number), spec, expected_version }]);
    }

    #[test]
    fn drained_node_changes_predicted_placement() {
        let mut world = TestCluster::new(2);
        let mut there = world.clone();
        drain(&mut world, 1);
        let first = world.apply_command(shop("a", 1), |_| ());
        assert!(summarize(&world, first).iter().all(|line| line.contains("Started 0-2")));

        // A task that already runs on the drained node moves.
        there.up(shop("a", 1)).unwrap();
        there.finish();
        let (from, to) = if there.live("web")[0].node == Some(node(1)) { (1, 2) } else { (2, 1) };
        drain(&mut there, from);

        let other = there.apply_command(shop("b", 1), |_| ());
        let lines = summarize(&there, other);
        assert!(lines.iter().any(|line| line.contains(&format!("Moved {from}-{to}"))), "{lines:?}");
    }

    #[test]
    fn reports_restart_caused_by_dependency() {
        type Make = fn(&str) -> ServiceSpec;
        let app = |make_spec: Make, image: &str| {
            let mut db = make_spec("db");
            let mut web = make_spec("web");
            db.container.image = image.into();
            let started = dependency(DependencyCondition::ServiceStarted);
            web.depends_on.insert("db".into(), Dependency { restart: true, ..started });
            stack([db, web])
        };

        let cases: [(Make, &str); 2] = [
            (service, "shop-web Unchanged [] [\"Restarted 1-1\"] kept 0"),
            (|key| rolling(key, |_| ()), "shop-web Updated [\"depends_on\"] [\"Replaced 1-1\"] kept 0"),
        ];
        for (make_spec, expected) in cases {
            let mut world = TestCluster::new(1);
            world.up(app(make_spec, "a")).unwrap();
            world.finish();
            let command = world.apply_command(app(make_spec, "b"), |_| ());
            let lines = summarize(&world, command);
            assert!(lines.len() == 2, "{lines:?}");
            assert!(lines[1] == expected, "{lines:?}");
        }
    }

    /// Two services that share three nodes, so that the order in which tasks are placed matters.
    fn competing_services(image: &str, count: u32, config: UpdateConfig) -> Stack {
        let service = |key: &str, count| {
            let mut spec = rolling(key, |update| *update = config);
            (spec.mode, spec.container.image) = (replicas(count), image.into());
            spec
        };
        stack([service("db", 2), service("web", count)])
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// The result of a dry run must not depend on random IDs, because a saved plan is later compared with a new dry
        /// run of the same change. The second change in this test runs just after a node has joined.
        #[test]
        fn plan_is_independent_of_ids_and_matches_outcome(
            seeds: [u32; 3],
            count in 1..7u32,
            parallelism in 0..3u32,
            order in prop_oneof![Just(UpdateOrder::StopFirst), Just(UpdateOrder::StartFirst)],
        ) {
            let ids = |seed: u32, image: u8| IdSource::new(((u128::from(seed) + 1) << 64) + (u128::from(image) << 32));
            let config = UpdateConfig { parallelism, order, ..UpdateConfig::default() };
            let mut world = TestCluster::new(2);
            world.ids = ids(seeds[2], 0);
            for image in *b"ab" {
                let declared = || competing_services(&char::from(image).to_string(), count, config);
                let [plan, other] = [seeds[0], seeds[1]].map(|seed| {
                    let command = world.apply_command(declared(), |apply| apply.ids = ids(seed, image));
                    dry_run(&world.state, STACK, command, world.now, &mut ids(seed, image)).unwrap().services
                });
                prop_assert_eq!(&plan, &other);
                world.up(declared()).unwrap();
                world.finish();
                let live: Vec<_> = ["db", "web"].into_iter().flat_map(|key| world.live(key)).collect();
                for change in plan.iter().flat_map(|diff| &diff.task_changes) {
                    let task = live.iter().find(|task| task.name.starts_with(&format!("{}.", change.name)));
                    prop_assert_eq!(task.map(|task| task.node), Some(change.to), "{}: {:?}", change.name, &plan);
                }
                world.apply([Command::RegisterNode { node: node(3), description: description() }]);
            }
        }
    }
}
