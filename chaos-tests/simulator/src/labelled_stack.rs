//! A stack that is created object by object, as by `docker stack deploy`, and then removed as a whole.

use std::collections::BTreeMap;
use std::time::Duration;

use manager::state::{Command, IdSource};
use model::{STACK_LABEL, SecretData, SecretSpec, ServiceKind, ServiceSpec, UpdateConfig};

use crate::RunConfig;
use crate::event::Author;
use crate::mutant::Mutant;
use crate::rollout::converge;
use crate::world::{KillPoint, World};

/// Runs the scenario, and returns the number of plans that the leaders committed.
///
/// # Errors
/// Returns the violated invariant, or what the removal left behind.
pub fn run(mutant: Option<Mutant>, kill_point: Option<KillPoint>) -> Result<u64, String> {
    let mut world = World::new(RunConfig { seed: 1, nodes: Some(1), mutant });
    world.disable_chaos();
    world.run_until(Duration::from_secs(1));
    crate::malicious::init_swarm(&mut world);
    world.set_kill_point(kill_point);

    let labels = BTreeMap::from([(STACK_LABEL.to_owned(), "shop".to_owned())]);
    let secret = SecretSpec {
        name: "shop_key".into(),
        labels: labels.clone(),
        stack: None,
        data: SecretData::new(vec![1]),
        template: false,
    };

    let service = ServiceSpec {
        name: "shop_web".into(),
        labels,
        kind: ServiceKind::Swarm(UpdateConfig::default()),
        ..ServiceSpec::default()
    };

    for command in [
        Command::CreateSecret { spec: Box::new(secret), ids: IdSource::new(1) },
        Command::CreateService { spec: Box::new(service), ids: IdSource::new(2) },
        Command::RemoveStack { stack: "shop".into(), services: Vec::new() },
    ] {
        world.commit(Author::User, vec![command]);
        world.run_until(world.now() + Duration::from_secs(5));
    }

    converge(&mut world, |world| {
        let left = world.state().services.len() + world.state().secrets.len();
        (left > 0).then(|| format!("{left} objects of the stack remain"))
    })?;
    Ok(world.steps())
}
