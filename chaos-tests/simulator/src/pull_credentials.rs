//! Services move between registries, get new credentials, roll back and are removed.

use std::time::Duration;

use manager::state::{Command, IdSource, PullCredentials, State};
use model::{SecretData, ServiceKind, ServiceSpec, UpdateConfig};
use testkit::Random;

use crate::RunConfig;
use crate::event::Author;
use crate::mutant::Mutant;
use crate::rollout::converge;
use crate::world::World;

const CHANGES: u128 = 30;

/// Runs the scenario.
///
/// # Errors
/// Returns the violated invariant.
pub fn run(seed: u64, mutant: Option<Mutant>) -> Result<(), String> {
    let mut world = World::new(RunConfig { seed, nodes: Some(3), mutant });
    world.disable_chaos();
    world.run_until(Duration::from_secs(1));

    let mut random = Random::new(seed);
    for number in 1..=CHANGES {
        let name = format!("web{}", random.below(2));
        let registry = format!("registry{}.test", random.below(3));
        let mut commands = vec![next_change(world.state(), &name, &registry, &mut random, IdSource::new(number))];
        if random.chance(50) {
            let data = SecretData::new(number.to_be_bytes().to_vec());
            let credentials = PullCredentials { registry, data, ..PullCredentials::default() };
            commands.push(Command::SetPullCredentials { services: vec![name], credentials });
        }

        world.commit(Author::User, commands);
        world.run_until(world.now() + random.millis(1, 3000));
    }

    converge(&mut world, |_| None)?;
    Ok(())
}

fn next_change(state: &State, name: &str, registry: &str, random: &mut Random, ids: IdSource) -> Command {
    let kind = ServiceKind::Swarm(UpdateConfig::default());
    let mut spec = Box::new(ServiceSpec { name: name.into(), kind, ..ServiceSpec::default() });
    spec.container.image = format!("{registry}/app");
    let Some(found) = state.service_named(name) else { return Command::CreateService { spec, ids } };

    let service = found.id;
    let expected_version = found.meta.version;
    match random.below(6) {
        0 => Command::WithdrawService { service, expected_version },
        1 => Command::RollbackService { service, failed: None, expected_version },
        _ => Command::UpdateService { service, spec, expected_version },
    }
}
