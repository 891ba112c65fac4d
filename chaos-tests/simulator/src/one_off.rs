//! Users run one-off tasks while nodes and managers fail. Some of their clients never attach.

use std::time::Duration;

use manager::state::{Command, IdSource, IntentAction};
use model::one_off::OneOff;
use model::{ServiceKind, ServiceMode, ServiceSpec, UpdateConfig};

use crate::event::Author;
use crate::stacks::Behaviour;
use crate::world::World;
use crate::{CHAOS_DURATION, RunConfig};

const ORIGIN: &str = "console";

/// Runs the scenario.
///
/// # Errors
/// Returns the violated invariant.
pub fn run(seed: u64) -> Result<(), String> {
    let mut world = World::new(RunConfig { seed, nodes: Some(3), mutant: None });
    let mut number = 0;
    while world.now() < CHAOS_DURATION && world.violation().is_none() {
        number += 1;
        let command = next_command(&mut world, number);
        world.commit(Author::User, vec![command]);
        world.run_until(world.now() + Duration::from_secs(4));
    }

    world.violation().map_or(Ok(()), |violation| Err(violation.to_owned()))
}

fn next_command(world: &mut World, number: u32) -> Command {
    let ids = IdSource::new(world.random.next_u128());
    let attaches = world.random.chance(50);
    let behaviour = if world.random.chance(50) { Behaviour::Fails } else { Behaviour::Serves };

    let state = world.state();
    let Some(origin) = state.service_named(ORIGIN) else {
        let spec = ServiceSpec {
            name: ORIGIN.into(),
            mode: ServiceMode::Replicated { replicas: 0 },
            kind: ServiceKind::Swarm(UpdateConfig::default()),
            ..ServiceSpec::default()
        };
        return Command::CreateService { spec: Box::new(spec), ids };
    };

    let mut waiting = state.services.values().filter(|job| attaches && job.spec.is_derived() && job.create_only);
    if let Some(task) = waiting.find_map(|job| state.tasks_of(job.id).next()) {
        return Command::SetIntent { tasks: vec![task.id], action: IntentAction::Start, ids };
    }

    let one_off = OneOff { command: behaviour.command(), is_attached: attaches, ..OneOff::default() };
    Command::CreateService { spec: Box::new(one_off.job(origin, number)), ids }
}
