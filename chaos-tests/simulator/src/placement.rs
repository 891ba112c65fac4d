//! One scenario for each placement rule. The random simulation checks the same invariants, but reaches some of these
//! situations rarely, and never pauses an update.

use std::time::Duration;

use manager::state::{Command, IdSource};
use model::{Availability, RestartCondition, ServiceKind, ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder};

use crate::RunConfig;
use crate::event::Author;
use crate::mutant::Mutant;
use crate::mutant::placement::Rule;
use crate::rollout::{converge, healthcheck};
use crate::stacks::{Behaviour, volume_mount};
use crate::world::{KillPoint, World};

/// Runs the scenario for `rule` on two or three nodes, and returns the number of plans that the leaders committed.
///
/// # Errors
/// Returns the last events, followed by the violated invariant or the deviation from the expected outcome.
pub fn run(rule: Rule, mutant: Option<Mutant>, kill_point: Option<KillPoint>) -> Result<u64, String> {
    let nodes = if rule == Rule::MakesRoom { 3 } else { 2 };
    let mut world = World::new(RunConfig { seed: 1, nodes: Some(nodes), mutant });
    world.disable_chaos();
    world.run_until(Duration::from_secs(1));
    world.set_kill_point(kill_point);
    let spec = initial_spec(rule);

    // The first tasks go to node 0.
    world.nodes[0].fails_starts = rule == Rule::RetriesMove;
    world.set_availability(world.nodes[1].id, Availability::Pause);
    deploy(&mut world, &spec);
    world.run_until(Duration::from_secs(5));
    world.set_availability(world.nodes[1].id, Availability::Active);
    execute(rule, &mut world, spec)
        .map_err(|what| format!("{}{rule:?} {kill_point:?}: {what}", world.trace().text()))?;
    Ok(world.steps())
}

fn initial_spec(rule: Rule) -> ServiceSpec {
    let update = UpdateConfig { order: UpdateOrder::StartFirst, ..UpdateConfig::default() };
    let mut spec = ServiceSpec { name: "web".into(), kind: ServiceKind::Swarm(update), ..ServiceSpec::default() };
    let container = &mut spec.container;
    container.restart.condition = RestartCondition::Always;
    match rule {
        Rule::RetriesMove | Rule::PausedDrain | Rule::MakesRoom => {}
        Rule::StartFirstFallback => {
            (spec.mode, spec.placement.max_replicas) = (ServiceMode::Replicated { replicas: 2 }, 1)
        }
        Rule::OrderedStart | Rule::OrderedStop => spec.ordered = true,
        Rule::ScaleDownSpread | Rule::AntiAffinity => spec.mode = ServiceMode::Replicated { replicas: 2 },
        Rule::ShortOutage | Rule::SharedVolume => container.mounts = vec![volume_mount("data")],
        Rule::UnhealthyNotCounted => {
            (container.command, container.healthcheck) = (Some(Behaviour::Unhealthy.command()), Some(healthcheck()))
        }
        Rule::CrashLoopNotCounted => container.command = Some(Behaviour::Fails.command()),
        Rule::JobRunsOnce => {
            spec.mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
            container.restart.condition = RestartCondition::No;
        }
    }
    spec
}

fn execute(rule: Rule, world: &mut World, mut spec: ServiceSpec) -> Result<(), String> {
    match rule {
        Rule::RetriesMove => expect_serving(world, [0, 1]),
        Rule::PausedDrain => {
            (spec.container.command, spec.container.healthcheck) =
                (Some(Behaviour::Fails.command()), Some(healthcheck()));
            spec.container.restart.condition = RestartCondition::No;
            deploy(world, &spec);
            expect_serving(world, [1, 0])?;
            world.set_availability(world.nodes[0].id, Availability::Drain);
            expect_serving(world, [0, 1])
        }
        Rule::StartFirstFallback => {
            expect_serving(world, [1, 1])?;
            deploy(world, &ServiceSpec { force_update: 1, ..spec });
            expect_serving(world, [1, 1])
        }
        Rule::ShortOutage => {
            world.toggle_partition(0);
            world.run_until(world.now() + Duration::from_secs(20));
            world.toggle_partition(0);
            expect_serving(world, [1, 0])
        }
        Rule::UnhealthyNotCounted | Rule::CrashLoopNotCounted => {
            world.run_until(world.now() + Duration::from_secs(10));
            expect_serving(world, [0, 0])
        }
        Rule::ScaleDownSpread => {
            deploy(world, &ServiceSpec { mode: ServiceMode::Replicated { replicas: 4 }, ..spec.clone() });
            expect_serving(world, [2, 2])?;
            deploy(world, &spec);
            expect_serving(world, [1, 1])
        }
        Rule::AntiAffinity => separate(world, spec),
        Rule::MakesRoom => make_room(world, spec),
        Rule::OrderedStart | Rule::OrderedStop => {
            deploy(world, &ServiceSpec { mode: ServiceMode::Replicated { replicas: 4 }, ..spec.clone() });
            expect_serving(world, [2, 2])?;
            deploy(world, &spec);
            expect_serving(world, [1, 0])
        }
        Rule::SharedVolume => {
            spec.container.entrypoint = Some(vec!["backup".into()]);
            deploy(world, &ServiceSpec { name: "backup".into(), ..spec });
            expect_serving(world, [2, 0])
        }
        Rule::JobRunsOnce => {
            world.set_availability(world.nodes[0].id, Availability::Drain);
            expect_serving(world, [1, 0])
        }
    }
}

/// Adds rules to two replicas on one node, updates them without a spare node, and frees a node for a waiting service.
fn separate(world: &mut World, mut spec: ServiceSpec) -> Result<(), String> {
    let other = ServiceSpec { name: "db".into(), ..spec.clone() };
    spec.placement.anti_affinity = ["web", "db"].into_iter().filter_map(|rule| rule.parse().ok()).collect();
    deploy(world, &spec);
    expect_serving(world, [1, 1])?;

    spec.force_update += 1;
    deploy(world, &spec);
    deploy(world, &other);
    expect_serving(world, [1, 1])?;

    deploy(world, &ServiceSpec { mode: ServiceMode::Replicated { replicas: 1 }, ..spec });
    expect_serving(world, [1, 2])
}

/// Cuts off the node of a service, while the replicas of one that avoids it are on all other nodes.
fn make_room(world: &mut World, spec: ServiceSpec) -> Result<(), String> {
    expect_spread(world, &[0, 0, 1])?;
    let home = world.nodes.iter().position(|node| node.running().next().is_some()).ok_or("nothing runs")?;

    let mut other = ServiceSpec { name: "worker".into(), mode: ServiceMode::Replicated { replicas: 4 }, ..spec };
    other.placement.anti_affinity.extend("web".parse().ok());
    deploy(world, &other);
    expect_spread(world, &[1, 2, 2])?;

    world.toggle_partition(home);
    expect_spread(world, &[1, 4]).map_err(|what| format!("no room was made: {what}"))
}

/// Waits until the reachable nodes run the `expected` numbers of containers, in ascending order.
fn expect_spread(world: &mut World, expected: &[usize]) -> Result<(), String> {
    converge(world, |world| {
        let mut counts = Vec::from_iter(world.nodes.iter().filter(|it| !it.partitioned).map(|it| it.running().count()));
        counts.sort_unstable();
        (counts != expected).then(|| format!("the nodes run {counts:?} containers instead of {expected:?}"))
    })
}

/// Creates or updates a service.
pub(crate) fn deploy(world: &mut World, spec: &ServiceSpec) {
    let spec = Box::new(spec.clone());
    let ids = IdSource::new(world.random.next_u128());
    let command = match world.state().service_named(&spec.name) {
        Some(service) => Command::UpdateService { service: service.id, spec, expected_version: service.meta.version },
        None => Command::CreateService { spec, ids },
    };
    world.commit(Author::User, vec![command]);
}

/// Waits until no update is in progress, and each node has the expected number of serving tasks.
fn expect_serving(world: &mut World, expected: [usize; 2]) -> Result<(), String> {
    converge(world, |world| {
        let state = world.state();
        if state.services.values().filter_map(|service| service.update.as_ref()).any(|it| it.state.is_in_progress()) {
            return Some("the update is still in progress".into());
        }
        let serving =
            [0, 1].map(|node| state.tasks_on(world.nodes[node].id).filter(|it| it.status.is_serving()).count());
        (serving != expected).then(|| format!("the nodes have {serving:?} serving tasks instead of {expected:?}"))
    })
}
