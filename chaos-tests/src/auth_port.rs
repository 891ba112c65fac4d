//! A site and its authentication service get releases that change their routes. Some fail, and some are rolled back.

use std::collections::BTreeSet;
use std::time::Duration;

use manager::state::Command;
use model::{
    AuthCheck, FailureAction, ForwardAuth, RestartCondition, RouteSpec, RouteTls, ServiceKind, ServiceSpec,
    UpdateConfig, UpdateOrder,
};
use testkit::Random;

use crate::RunConfig;
use crate::event::Author;
use crate::mutant::Mutant;
use crate::placement::deploy;
use crate::rollout::converge;
use crate::stacks::Behaviour;
use crate::world::World;
use crate::world::invariants::{Invariant, Observation};

const AUTH: &str = "auth";
const SITE: &str = "web";
/// Each revision answers the checks on one of these ports and paths, and approves everyone on the others.
const PORTS: [u16; 3] = [80, 81, 82];
const PATHS: [&str; 2] = ["/check", "/verify"];
const STEPS: usize = 12;

/// Runs the scenario.
///
/// # Errors
/// Returns the violated invariant.
pub fn run(seed: u64, mutant: Option<Mutant>) -> Result<(), String> {
    let mut world = World::new(RunConfig { seed, nodes: Some(2), mutant });
    world.disable_chaos();
    world.run_until(Duration::from_secs(1));
    execute(&mut world, &mut Random::new(seed)).map_err(|what| format!("seed {seed}: {what}"))
}

fn execute(world: &mut World, random: &mut Random) -> Result<(), String> {
    deploy(world, &auth(random));
    deploy(world, &site(random));
    world.invariants.push(Box::new(AsksCheckPort));

    for _ in 0..STEPS {
        world.run_until(world.now() + random.millis(1, 12_000));
        match random.below(5) {
            0 | 1 => deploy(world, &auth(random)),
            2 => deploy(world, &site(random)),
            3 => roll_back(world, AUTH),
            _ => roll_back(world, SITE),
        }
    }

    world.run_until(world.now() + Duration::from_secs(40));
    converge(world, |_| None)
}

fn release(name: &str, routes: &[(&str, u16)], random: &mut Random) -> ServiceSpec {
    let update = UpdateConfig {
        order: if name == AUTH { UpdateOrder::StopFirst } else { UpdateOrder::StartFirst },
        failure_action: if random.chance(50) { FailureAction::Pause } else { FailureAction::Rollback },
        monitor: Duration::from_secs(2),
        progress_deadline: Duration::from_secs(20),
        ..UpdateConfig::default()
    };
    let route = |&(name, target): &(&str, u16)| RouteSpec { target, tls: RouteTls::Off, ..RouteSpec::named(name) };
    let routes = routes.iter().map(route).collect();

    let mut spec =
        ServiceSpec { name: name.into(), kind: ServiceKind::Swarm(update), routes, ..ServiceSpec::default() };
    spec.container.restart.condition = RestartCondition::Always;
    spec.container.image = format!("image:{}", random.below(3));
    spec.container.command = random.chance(30).then(|| Behaviour::Fails.command());
    spec
}

/// Returns a revision whose image names the port and path for the checks.
fn auth(random: &mut Random) -> ServiceSpec {
    let at = random.below(3) as usize;
    let check = AuthCheck { port: PORTS[at], path: PATHS[random.below(2) as usize].into() };
    let login = if random.chance(70) { "login.test" } else { "sso.test" };
    let stats = if random.chance(70) { "metrics.test" } else { "stats.test" };

    let mut spec = release(AUTH, &[(stats, PORTS[(at + 1) % PORTS.len()]), (login, check.port)], random);
    spec.container.image = image_with(&check);
    spec.routes[1].options.answers_forward_auth = Some(check.path);
    spec
}

fn image_with(check: &AuthCheck) -> String {
    format!("auth{}:{}", check.path, check.port)
}

fn site(random: &mut Random) -> ServiceSpec {
    let mut spec = release(SITE, &[("site.test", 80)], random);
    spec.routes[0].options.forward_auth = Some(ForwardAuth { service: AUTH.into(), query: String::new() });
    spec
}

fn roll_back(world: &mut World, name: &str) {
    let Some(service) = world.state().service_named(name) else { return };
    let command =
        Command::RollbackService { service: service.id, failed: None, expected_version: service.meta.version };
    world.commit(Author::User, vec![command]);
}

/// The checks reach a task only on its own port and path. While all tasks agree on those, the checks do reach them.
#[derive(Debug)]
struct AsksCheckPort;

impl Invariant for AsksCheckPort {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Dispatched(node) = *observation else { return Ok(()) };
        let session = world.manager.sessions.get(&node);
        let Some(auth) = session.and_then(|it| it.sent.endpoints.values().find(|it| it.name == AUTH)) else {
            return Ok(());
        };

        let asked = auth.routes.iter().find_map(RouteSpec::auth_check).map(|check| image_with(&check));
        let backends = auth.backends.iter().filter(|backend| backend.accepts_requests());
        let tasks = backends.filter_map(|backend| world.state().tasks.get(&backend.task));
        let images = BTreeSet::from_iter(tasks.map(|task| &task.spec.container.image));

        let is_open = asked.as_ref().is_some_and(|asked| images.iter().any(|image| *image != asked));
        let is_lost = images.len() == 1 && asked.is_none();
        if is_open || is_lost {
            return Err(format!("the checks for {asked:?} reach tasks with the images {images:?}"));
        }
        Ok(())
    }
}
