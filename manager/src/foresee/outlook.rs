//! Summarizes a dry run per service, by comparing its tasks before the change and after convergence.

use std::collections::{BTreeMap, BTreeSet};

use model::{Difference, NetworkMode, NodeId, Place, Service, ServiceId, ServiceSpec, Task};

use super::Action;
use crate::scheduler::schedule;
use crate::state::{Event, State};

/// The predicted changes to one service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outlook {
    /// The full name of the service.
    pub name: String,
    /// Whether the service is created, updated or removed. It is `Unchanged` if only its tasks change.
    pub action: Action,
    /// The fields of the spec that change.
    pub differences: Vec<Difference>,
    pub image: String,
    /// The tasks that change.
    pub turns: Vec<Turn>,
    /// The number of tasks that do not change.
    pub kept: u32,
}

/// The predicted change to a task or its slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Turn {
    /// The task's name without the task ID.
    pub name: String,
    /// Whether the task is started, stopped, restarted, replaced or moved.
    pub action: Action,
    /// The node before the change.
    pub from: Option<NodeId>,
    /// The node after the change.
    pub to: Option<NodeId>,
    /// The reason why the task cannot be scheduled, if any.
    pub waits: Option<String>,
}

/// Returns the services that `events` affect, directly or through their tasks.
pub fn touched(state: &State, events: &[Event]) -> BTreeSet<ServiceId> {
    let service = |event: &Event| match event {
        Event::Service(id) => Some(*id),
        // A task that is already deleted can be skipped, because its replacement is in `events` too.
        Event::Task(id) => state.tasks.get(id).map(|task| task.service),
        _ => None,
    };
    events.iter().filter_map(service).collect()
}

/// Returns the changes to each of the given services. `declared` is the state right after the command, and `after` is
/// the converged state.
pub fn of(before: &State, declared: &State, after: &State, touched: &BTreeSet<ServiceId>) -> Vec<Outlook> {
    let refused = schedule(after).refused;
    let look = |id: &ServiceId| {
        let service = declared.services.get(id)?;
        let old = before.services.get(id).filter(|old| !old.removing);
        let action = match old {
            None => Action::Created,
            Some(_) if service.removing => Action::Removed,
            Some(old) if old.spec == service.spec && old.spec_version == service.spec_version => Action::Unchanged,
            Some(_) => Action::Updated,
        };
        let differences = old.map(|old| differences(before, declared, old, service)).unwrap_or_default();
        let (was, is) = (places(before, *id), places(after, *id));
        let mut turns = Vec::new();
        let mut kept = 0;
        for place in was.keys().chain(is.keys()).collect::<BTreeSet<_>>() {
            let (old, new) = (was.get(place).copied(), is.get(place).copied());
            let Some(action) = turn(old, new) else {
                kept += 1;
                continue;
            };
            let Some(task) = new.or(old) else { continue };
            let waits = new.filter(|task| task.node.is_none()).and_then(|task| refused.get(&task.id).cloned());
            let (from, to) = (old.and_then(|task| task.node), new.and_then(|task| task.node));
            turns.push(Turn { name: name(after, &service.spec, task), action, from, to, waits });
        }
        let (name, image) = (service.spec.name.clone(), service.spec.container.image.clone());
        Some(Outlook { name, action, differences, image, turns, kept })
    };
    let mut outlooks: Vec<Outlook> = touched.iter().filter_map(look).collect();
    outlooks.sort_by(|a, b| a.name.cmp(&b.name));
    outlooks
}

/// Returns the newest live task in each slot.
fn places(state: &State, service: ServiceId) -> BTreeMap<Place, &Task> {
    let mut places: BTreeMap<Place, &Task> = BTreeMap::new();
    for task in state.tasks_of(service).filter(|task| task.is_live()) {
        let newest = places.entry(task.place()).or_insert(task);
        if (task.meta.created_at, task.id) > (newest.meta.created_at, newest.id) {
            *newest = task;
        }
    }
    places
}

/// Returns the action that turns a slot's `old` task into its `new` one, or `None` if nothing changes.
fn turn(old: Option<&Task>, new: Option<&Task>) -> Option<Action> {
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
        (Some(old), Some(new)) if new.continues == Some(old.id) => Some(Action::Started),
        (Some(old), Some(new)) if old.node == new.node => Some(Action::Replaced),
        _ => Some(Action::Moved),
    }
}

fn name(state: &State, spec: &ServiceSpec, task: &Task) -> String {
    match task.place() {
        _ if !spec.rolls() => task.name.clone(),
        Place::Slot(slot) => format!("{}.{slot}", spec.name),
        Place::Node(node) => {
            let known = state.nodes.get(&node).map(|node| node.description.hostname.clone());
            format!("{}.{}", spec.name, known.filter(|name| !name.is_empty()).unwrap_or_else(|| node.to_string()))
        }
    }
}

fn differences(before: &State, declared: &State, old: &Service, new: &Service) -> Vec<Difference> {
    let mut found = old.spec.differences(&new.spec);
    if new.spec_version != old.spec_version && !old.spec.is_made_anew_by(&new.spec) {
        let key = if has_other_network(before, declared, &new.spec.network) {
            "networks"
        } else if restarts_with_others(before, declared, &new.spec) {
            "depends_on"
        } else {
            "force"
        };
        found.retain(|known| known.key != key);
        found.push(Difference::of(key));
    }
    found
}

/// Returns whether the spec of any of the service's networks changes.
fn has_other_network(before: &State, declared: &State, network: &NetworkMode) -> bool {
    let spec = |state: &State, name: &str| state.network_named(name).map(|network| network.spec.clone());
    network.attachments().iter().any(|on| spec(before, &on.network) != spec(declared, &on.network))
}

/// Returns whether a dependency with `restart: true` is recreated, which restarts this service too.
fn restarts_with_others(before: &State, declared: &State, spec: &ServiceSpec) -> bool {
    let Some(member) = &spec.stack else { return false };
    let version =
        |state: &State, key: &str| state.service_of_stack(&member.stack, key).map(|service| service.spec_version);
    spec.depends_on.iter().any(|(key, on)| on.restart && version(before, key) != version(declared, key))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::foresee::foresee;
    use crate::state::{Command, IdSource};
    use crate::world::{STACK, World, dependency, description, node, replicas, rolling, service, stack};
    use model::{
        Availability, Dependency, DependencyCondition, NodeSpec, ServiceMode, Stack, UpdateConfig, UpdateOrder,
    };
    use proptest::prelude::*;

    fn told(world: &World, command: Command) -> Vec<String> {
        let foreseen = foresee(&world.state, STACK, command, world.now, &mut IdSource::new(99)).unwrap();
        let text = |outlook: &Outlook| {
            let keys: Vec<&str> = outlook.differences.iter().map(|difference| difference.key).collect();
            let places = |id: Option<NodeId>| (1..9).find(|number| id == Some(node(*number))).unwrap_or_default();
            let turn = |turn: &Turn| format!("{:?} {}-{}", turn.action, places(turn.from), places(turn.to));
            let turns: Vec<String> = outlook.turns.iter().map(turn).collect();
            format!("{} {:?} {keys:?} {turns:?} kept {}", outlook.name, outlook.action, outlook.kept)
        };
        foreseen.services.iter().map(text).collect()
    }

    fn shop(image: &str, count: u32) -> Stack {
        let slow = |config: &mut model::UpdateConfig| config.delay = Duration::from_secs(60);
        let mut web = rolling("web", slow);
        (web.mode, web.container.image) = (replicas(count), image.into());
        stack([rolling("db", |_| ()), web])
    }

    #[test]
    fn a_rolling_stack_is_told_whole_though_it_rolls_slowly() {
        let mut world = World::new(2);
        let first = world.apply_command(shop("a", 2), |_| ());
        let created = told(&world, first);
        assert!(created.len() == 2 && created[0].starts_with("shop-db Created [] [\"Started 0-"), "{created:?}");
        world.up(shop("a", 2)).unwrap();
        world.finish();
        let same = world.apply_command(shop("a", 2), |apply| apply.start_stopped = true);
        assert_eq!(told(&world, same), [""; 0], "the same file twice changes nothing");
        let more = world.apply_command(shop("a", 3), |_| ());
        let told_more = told(&world, more);
        assert!(told_more[0].starts_with("shop-web Updated [\"deploy.replicas\"] [\"Started 0-"), "{told_more:?}");
        assert!(told_more[0].ends_with("kept 2"), "{told_more:?}");
        let other = world.apply_command(shop("b", 2), |_| ());
        let told_other = told(&world, other);
        assert!(told_other[0].starts_with("shop-web Updated [\"image\"] [\"Replaced "), "{told_other:?}");
        assert!(told_other.len() == 1 && told_other[0].ends_with("kept 0"), "{told_other:?}");
        // The real update places the tasks where the dry run predicted.
        let command = world.apply_command(shop("b", 2), |_| ());
        let plan = foresee(&world.state, STACK, command, world.now, &mut IdSource::new(99)).unwrap();
        world.up(shop("b", 2)).unwrap();
        world.finish();
        let mut nodes: Vec<_> = world.live("web").into_iter().map(|task| (task.slot, task.node)).collect();
        nodes.sort();
        assert_eq!(
            nodes.into_iter().map(|(_, node)| node).collect::<Vec<_>>(),
            plan.services[0].turns.iter().map(|turn| turn.to).collect::<Vec<_>>()
        );
    }

    #[test]
    fn what_fits_nowhere_and_what_is_removed_is_told() {
        let mut world = World::new(1);
        let mut web = rolling("web", |_| ());
        web.placement.max_replicas = 1;
        web.mode = replicas(2);
        let command = world.apply_command(stack([web]), |_| ());
        let foreseen = foresee(&world.state, STACK, command, world.now, &mut IdSource::new(99)).unwrap();
        let mut waits: Vec<bool> = foreseen.services[0].turns.iter().map(|turn| turn.waits.is_some()).collect();
        waits.sort_unstable();
        assert_eq!(waits, [false, true]);
        world.up(shop("a", 1)).unwrap();
        world.finish();
        let rest = stack([rolling("db", |_| ())]);
        let pruned = world.apply_command(rest, |apply| apply.remove_orphans = true);
        assert_eq!(told(&world, pruned), ["shop-web Removed [] [\"Stopped 1-0\"] kept 0"]);
    }

    #[test]
    fn a_job_that_is_done_is_not_done_again() {
        let mut world = World::new(1);
        let job = || {
            let mut job = rolling("migrate", |_| ());
            job.mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
            job.container.restart.condition = model::RestartCondition::OnFailure;
            stack([job])
        };
        world.up(job()).unwrap();
        world.converge();
        let task = world.task("migrate");
        world.end(&task, model::TaskState::Complete, 0);
        world.converge();
        let again = world.apply_command(job(), |apply| apply.start_stopped = true);
        assert_eq!(told(&world, again), [""; 0]);
    }

    fn drain(world: &mut World, number: u128) {
        let seen = world.state.nodes[&node(number)].meta.version;
        let spec = NodeSpec { availability: Availability::Drain, ..NodeSpec::default() };
        world.take([Command::UpdateNode { node: node(number), spec, seen }]);
    }

    #[test]
    fn a_drain_before_it_changes_where_tasks_go() {
        let mut world = World::new(2);
        let mut there = world.clone();
        drain(&mut world, 1);
        let first = world.apply_command(shop("a", 1), |_| ());
        assert!(told(&world, first).iter().all(|line| line.contains("Started 0-2")));
        // A task that already runs on the drained node moves.
        there.up(shop("a", 1)).unwrap();
        there.finish();
        let (from, to) = if there.live("web")[0].node == Some(node(1)) { (1, 2) } else { (2, 1) };
        drain(&mut there, from);
        let other = there.apply_command(shop("b", 1), |_| ());
        let told = told(&there, other);
        assert!(told.iter().any(|line| line.contains(&format!("Moved {from}-{to}"))), "{told:?}");
    }

    #[test]
    fn who_restarts_with_what_it_depends_on_is_told() {
        type Make = fn(&str) -> ServiceSpec;
        let app = |made: Make, image: &str| {
            let (mut db, mut web) = (made("db"), made("web"));
            db.container.image = image.into();
            let started = dependency(DependencyCondition::ServiceStarted);
            web.depends_on.insert("db".into(), Dependency { restart: true, ..started });
            stack([db, web])
        };
        let cases: [(Make, &str); 2] = [
            (service, "shop-web Unchanged [] [\"Restarted 1-1\"] kept 0"),
            (|key| rolling(key, |_| ()), "shop-web Updated [\"depends_on\"] [\"Replaced 1-1\"] kept 0"),
        ];
        for (made, expected) in cases {
            let mut world = World::new(1);
            world.up(app(made, "a")).unwrap();
            world.finish();
            let command = world.apply_command(app(made, "b"), |_| ());
            let told = told(&world, command);
            assert!(told.len() == 2 && told[1] == expected, "{told:?}");
        }
    }

    /// Two services that share three nodes, so that the order in which tasks are placed matters.
    fn crowd(image: &str, count: u32, config: UpdateConfig) -> Stack {
        let service = |key: &str, count| {
            let mut spec = rolling(key, |update| *update = config);
            (spec.mode, spec.container.image) = (replicas(count), image.into());
            spec
        };
        stack([service("db", 2), service("web", count)])
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// A saved plan is compared with a new dry run of the same change, so the result must not depend on random IDs.
        /// The second change runs just after a node has joined.
        #[test]
        fn a_plan_is_the_same_by_any_ids_and_comes_true(
            seeds: [u32; 3],
            count in 1..7u32,
            parallelism in 0..3u32,
            order in prop_oneof![Just(UpdateOrder::StopFirst), Just(UpdateOrder::StartFirst)],
        ) {
            let ids = |seed: u32, image: u8| IdSource::new(((u128::from(seed) + 1) << 64) + (u128::from(image) << 32));
            let config = UpdateConfig { parallelism, order, ..UpdateConfig::default() };
            let mut world = World::new(2);
            world.ids = ids(seeds[2], 0);
            for image in [b'a', b'b'] {
                let declared = || crowd(&char::from(image).to_string(), count, config);
                let [plan, other] = [seeds[0], seeds[1]].map(|seed| {
                    let command = world.apply_command(declared(), |apply| apply.ids = ids(seed, image));
                    foresee(&world.state, STACK, command, world.now, &mut ids(seed, image)).unwrap().services
                });
                prop_assert_eq!(&plan, &other);
                world.up(declared()).unwrap();
                world.finish();
                let live: Vec<_> = ["db", "web"].into_iter().flat_map(|key| world.live(key)).collect();
                for turn in plan.iter().flat_map(|outlook| &outlook.turns) {
                    let task = live.iter().find(|task| task.name.starts_with(&format!("{}.", turn.name)));
                    prop_assert_eq!(task.map(|task| task.node), Some(turn.to), "{}: {:?}", turn.name, &plan);
                }
                world.take([Command::RegisterNode { node: node(3), description: description() }]);
            }
        }
    }
}
