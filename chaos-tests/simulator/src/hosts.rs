//! Services of different stacks compete for a few hosts through creations, updates, rollbacks and removals.

use std::time::Duration;

use manager::state::{Command, IdSource, State};
use model::confinement::CONFINED_LABEL;
use model::{RouteSpec, STACK_LABEL, ServiceKind, ServiceSpec, UpdateConfig};
use testkit::Random;

use crate::RunConfig;
use crate::event::Author;
use crate::mutant::Mutant;
use crate::rollout::converge;
use crate::world::World;

/// The part of a name before the underscore is the service's stack. A deployer owns `blog`, and admins own the rest.
const SERVICES: [&str; 4] = ["shop_web", "shop_api", "blog_web", "solo"];
const ROUTES: [&str; 6] = ["a.x.test", "a.x.test/api", "b.x.test", "*.x.test", "x.test", "y.test"];
const CHANGES: u128 = 60;

/// Runs the scenario.
///
/// # Errors
/// Returns the violated invariant.
pub fn run(seed: u64, mutant: Option<Mutant>) -> Result<(), String> {
    let mut world = World::new(RunConfig { seed, nodes: Some(1), mutant });
    world.disable_chaos();
    world.run_until(Duration::from_secs(1));
    crate::malicious::init_swarm(&mut world);
    let mut random = Random::new(seed);
    for number in 1..=CHANGES {
        let command = next_change(world.state(), &mut random, IdSource::new(number));
        world.commit(Author::User, vec![command]);
        if number.is_multiple_of(5)
            && let Some(command) = toggle_maintenance(world.state())
        {
            world.commit(Author::User, vec![command]);
        }
        world.run_until(world.now() + random.millis(1, 500));
    }

    converge(&mut world, |_| None)?;
    Ok(())
}

fn toggle_maintenance(state: &State) -> Option<Command> {
    let service = state.routed_services().next()?;
    let maintenance = service.maintenance.is_none().then(model::Maintenance::default);
    Some(Command::SetMaintenance { services: vec![service.id], maintenance })
}

fn next_change(state: &State, random: &mut Random, ids: IdSource) -> Command {
    let mut choose = |names: &[&'static str]| names[random.below(names.len() as u64) as usize];
    let name = choose(&SERVICES);
    let mut route = RouteSpec { target: 80, ..RouteSpec::named(choose(&ROUTES)) };
    if !route.path.is_empty() && name == "shop_api" {
        route.allow.extend(model::IpSubnet::new(std::net::Ipv4Addr::LOCALHOST.into(), 8));
    }

    let routes = vec![route];
    let Some(found) = state.service_named(name) else {
        let stack = name.split_once('_').map(|(stack, _)| stack);
        let labels = [(STACK_LABEL, stack), (CONFINED_LABEL, stack.filter(|stack| *stack == "blog"))];
        let labels = labels.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?.to_owned()))).collect();
        let kind = ServiceKind::Swarm(UpdateConfig::default());
        let spec = Box::new(ServiceSpec { name: name.into(), labels, routes, kind, ..ServiceSpec::default() });
        return Command::CreateService { spec, ids };
    };

    let service = found.id;
    let expected_version = found.meta.version;
    match random.below(8) {
        0 => Command::WithdrawService { service, expected_version },
        1 => Command::RollbackService { service, failed: None, expected_version },
        2 | 3 => Command::RollbackService { service, failed: Some("a task failed".into()), expected_version },
        _ => Command::UpdateService {
            service,
            spec: Box::new(ServiceSpec { routes, ..found.spec.clone() }),
            expected_version,
        },
    }
}
