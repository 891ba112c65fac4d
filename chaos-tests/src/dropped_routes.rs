//! Releases of a service remove routes, and give their ports and paths other uses. Some fail, and some are undone
//! or replaced.

use std::collections::BTreeMap;
use std::time::Duration;

use manager::state::Command;
use model::route_lookup::{find_route, loses_protection};
use model::{
    Availability, CanaryConfig, FailureAction, IpSubnet, Promotion, RestartCondition, RouteSpec, RouteTls, ServiceKind,
    ServiceMode, ServiceSpec, Task, UpdateConfig, UpdateOrder,
};
use testkit::Random;

use crate::RunConfig;
use crate::event::Author;
use crate::mutant::Mutant;
use crate::placement::deploy;
use crate::rollout::converge;
use crate::stacks::{Behaviour, volume_mount};
use crate::world::World;
use crate::world::invariants::{Invariant, Observation};

const NAME: &str = "web";
const ROUTES: [&str; 5] = ["a.test", "a.test/api", "a.test/admin", "b.test", "b.test/admin"];

/// Runs the scenario.
///
/// # Errors
/// Returns the violated invariant.
pub fn run(seed: u64, mutant: Option<Mutant>) -> Result<(), String> {
    simulate(seed, mutant, None)
}

/// Like [`run`], but the release has a canary or is blue-green, and a user promotes it.
///
/// # Errors
/// Like [`run`].
pub fn run_with_canary(seed: u64) -> Result<(), String> {
    let weight = if seed.is_multiple_of(2) { 0 } else { 50 };
    simulate(seed, None, Some(CanaryConfig { weight, promote: Promotion::Manual, ..CanaryConfig::default() }))
}

/// A task of a global service outlasts an update on a paused node. The other node is then cut off, and returns.
///
/// # Errors
/// Like [`run`].
pub fn run_with_leftover(seed: u64, mutant: Option<Mutant>) -> Result<(), String> {
    let mut world = World::new(RunConfig { seed, nodes: Some(2), mutant });
    world.disable_chaos();
    world.run_until(Duration::from_secs(1));
    outlast(&mut world, &mut Random::new(seed)).map_err(|what| format!("seed {seed}: {what}"))
}

fn outlast(world: &mut World, random: &mut Random) -> Result<(), String> {
    let kind = ServiceKind::Swarm(UpdateConfig { monitor: Duration::from_secs(2), ..UpdateConfig::default() });
    let mut old = ServiceSpec { name: NAME.into(), mode: ServiceMode::Global, kind, ..ServiceSpec::default() };
    old.container.restart.condition = RestartCondition::Always;
    old.routes = random_routes(random);
    let mut new = ServiceSpec { routes: random_routes(random), ..old.clone() };
    new.container.image = "new".into();

    // The newer of two rules of one kind would apply.
    let ranges = old.routes.iter_mut().chain(&mut new.routes).flat_map(|route| &mut route.allow);
    ranges.for_each(|range| *range = IpSubnet::new([10, 0, 0, 0].into(), 16).unwrap_or(*range));

    deploy(world, &old);
    converge(world, World::divergence)?;
    world.set_availability(world.nodes[1].id, Availability::Pause);
    deploy(world, &new);
    converge(world, |world| world.state().service_named(NAME)?.has_candidate().then(|| "no update".into()))?;

    let shares_route = old.routes.iter().any(|own| new.routes.iter().any(|it| it.has_same_name(own)));
    world.invariants.push(Box::new(DeclaredOnly { first: new, second: old }));
    for (node, must_serve) in [(1, shares_route), (0, true)] {
        world.toggle_partition(0);
        world.run_until(world.now() + Duration::from_secs(60));
        converge(world, |world| {
            let endpoints = world.manager.sessions.get(&1).into_iter().flat_map(|it| it.sent.endpoints.values());
            let mut reached = endpoints.flat_map(|it| &it.backends).filter(|it| it.accepts_requests());
            let serves = reached.any(|it| it.node == world.nodes[node].id);
            (must_serve && !serves).then(|| format!("the task on node {node} gets no requests"))
        })?;
    }
    Ok(())
}

fn simulate(seed: u64, mutant: Option<Mutant>, canary: Option<CanaryConfig>) -> Result<(), String> {
    let mut world = World::new(RunConfig { seed, nodes: Some(2), mutant });
    world.disable_chaos();
    world.run_until(Duration::from_secs(1));
    execute(&mut world, &mut Random::new(seed), canary).map_err(|what| format!("seed {seed}: {what}"))
}

fn execute(world: &mut World, random: &mut Random, canary: Option<CanaryConfig>) -> Result<(), String> {
    let update = UpdateConfig {
        order: if random.chance(50) && canary.is_none() { UpdateOrder::StopFirst } else { UpdateOrder::StartFirst },
        failure_action: if random.chance(70) { FailureAction::Pause } else { FailureAction::Rollback },
        monitor: Duration::from_secs(2),
        progress_deadline: Duration::from_secs(20),
        canary,
        ..UpdateConfig::default()
    };
    let mode = ServiceMode::Replicated { replicas: 1 + random.below(3) as u32 };
    let mut first = ServiceSpec { name: NAME.into(), mode, kind: ServiceKind::Swarm(update), ..ServiceSpec::default() };
    first.container.restart.condition = RestartCondition::Always;
    if update.order == UpdateOrder::StopFirst && random.chance(50) {
        first.container.mounts.push(volume_mount("data{{.Task.Slot}}"));
    }
    first.routes = random_routes(random);

    let mut second = ServiceSpec { routes: random_routes(random), ..first.clone() };
    second.container.image = "second".into();
    second.container.command = random.chance(40).then(|| Behaviour::Fails.command());

    // A canary with a share of the requests is refused unless it keeps the names and ports.
    if canary.is_some_and(|config| !config.is_blue_green()) {
        second.routes.retain(|new| first.routes.iter().all(|old| !old.has_same_name(new)));
        let opened = |old: &RouteSpec| RouteSpec { allow: Vec::new(), ..old.clone() };
        second.routes.extend(first.routes.iter().map(|old| if random.chance(50) { opened(old) } else { old.clone() }));
    }

    deploy(world, &first);
    converge(world, World::divergence)?;
    world.invariants.push(Box::new(DeclaredOnly { first: first.clone(), second: second.clone() }));

    deploy(world, &second);
    if canary.is_some() {
        world.run_until(world.now() + Duration::from_secs(10));
        if let Some(web) = world.state().service_named(NAME) {
            let command = Command::PromoteService { service: web.id, expected_version: web.meta.version };
            world.commit(Author::User, vec![command]);
        }
    }

    world.run_until(world.now() + random.millis(1, if canary.is_some() { 4_000 } else { 15_000 }));
    match (world.state().service_named(NAME).filter(|it| it.has_candidate()), random.below(4)) {
        (Some(web), 0) => {
            let command =
                Command::RollbackService { service: web.id, failed: None, expected_version: web.meta.version };
            world.commit(Author::User, vec![command]);
        }
        (Some(_), 1) => deploy(world, &first),
        // The newer of two rules of one kind would apply.
        (Some(_), 2) if first.routes.iter().all(|route| !route.is_protected()) => {
            let mut third = first.clone();
            third.container.command = Some(Behaviour::Fails.command());
            deploy(world, &third);
        }
        _ => {}
    }

    world.run_until(world.now() + Duration::from_secs(40));
    converge(world, |_| None)
}

fn random_routes(random: &mut Random) -> Vec<RouteSpec> {
    let always = random.pick(&ROUTES);
    let mut routes = Vec::new();
    for name in ROUTES {
        if Some(name) == always || random.chance(35) {
            let range = IpSubnet::new([10, random.below(2) as u8, 0, 0].into(), 16).filter(|_| random.chance(35));
            let target = 80 + random.below(2) as u16;
            routes.push(RouteSpec {
                target,
                tls: RouteTls::Off,
                allow: Vec::from_iter(range),
                ..RouteSpec::named(name)
            });
        }
    }
    routes
}

/// A request reaches a task of the second release only on a port and path that one of its routes exposes, with the
/// rules of that route. The hosts that it lacks count as aliases. Its new open routes reach no other tasks, and
/// those keep their protection.
#[derive(Debug)]
struct DeclaredOnly {
    first: ServiceSpec,
    second: ServiceSpec,
}

impl DeclaredOnly {
    fn admits(&self, name: &str, used: &RouteSpec) -> bool {
        let own = BTreeMap::from_iter(self.second.routes.iter().map(|route| (route.name(), route)));
        let RouteSpec { path, .. } = RouteSpec::named(name);
        let exposes =
            |it: &RouteSpec| path.starts_with(&it.path) && it.target == used.target && !loses_protection(it, used);

        own.values().any(|it| exposes(it)) && find_route(&own, name).is_none_or(|it| !loses_protection(it, used))
    }

    fn is_second(&self, task: &Task) -> bool {
        task.spec.container.image != self.first.container.image
    }
}

impl Invariant for DeclaredOnly {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Dispatched(node) = *observation else { return Ok(()) };
        let Some(session) = world.manager.sessions.get(&node) else { return Ok(()) };

        for endpoint in session.sent.endpoints.values() {
            let has_share = endpoint.canary.is_some_and(|split| split.weight > 0);
            let backends = endpoint.backends.iter().filter(|it| it.accepts_requests() && (has_share || !it.is_canary));
            let tasks = Vec::from_iter(backends.filter_map(|it| world.state().tasks.get(&it.task)));

            let is_new = |route: &&RouteSpec| self.first.routes.iter().all(|it| !it.has_same_name(route));
            let mut new = endpoint.routes.iter().filter(is_new);
            let has_first = tasks.iter().any(|task| !self.is_second(task));
            if let Some(open) = new.find(|it| !it.is_protected() && has_first) {
                return Err(format!("the new route {} exposes a task of the first release", open.name()));
            }

            let was_protected =
                |route: &RouteSpec| self.first.routes.iter().any(|it| it.has_same_name(route) && it.is_protected());
            let mut opened = endpoint.routes.iter().filter(|it| was_protected(it) && !it.is_protected());
            if let Some(open) = opened.next().filter(|_| has_first) {
                return Err(format!("route {} has lost its protection for a task of the first release", open.name()));
            }
            if !tasks.iter().any(|task| self.is_second(task)) {
                continue;
            }

            let table = BTreeMap::from_iter(endpoint.routes.iter().map(|route| (route.name(), route)));
            for name in ROUTES.into_iter().chain(["b.test/api"]) {
                if let Some(used) = find_route(&table, name).filter(|it| !it.is_closed() && !self.admits(name, it)) {
                    return Err(format!(
                        "{name} reaches a release that has not declared it so: {} was deployed over {}, and {} is used",
                        describe(&self.second.routes),
                        describe(&self.first.routes),
                        describe(std::slice::from_ref(used)),
                    ));
                }
            }
        }
        Ok(())
    }
}

fn describe(routes: &[RouteSpec]) -> String {
    let describe = |it: &RouteSpec| {
        format!("{}:{} {}", it.name(), it.target, String::from_iter(it.allow.iter().map(ToString::to_string)))
    };
    format!("{:?}", Vec::from_iter(routes.iter().map(describe)))
}
