//! A service with a volume for each replica is scaled down, and a release that crashes asks for all replicas again.

use std::collections::BTreeSet;
use std::time::Duration;

use model::{FailureAction, RestartCondition, ServiceKind, ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder};

use crate::RunConfig;
use crate::placement::deploy;
use crate::rollout::converge;
use crate::stacks::{Behaviour, volume_mount};
use crate::world::World;
use crate::world::invariants::{Invariant, Observation};

const NAME: &str = "db";
const REPLICAS: u32 = 3;

/// Runs the scenario. A `parallelism` of 0 turns the protection off, so that the invariant can break.
///
/// # Errors
/// Returns the last events, followed by the violated invariant or the reason for not converging.
pub fn run(seed: u64, parallelism: u32) -> Result<(), String> {
    let mut world = World::new(RunConfig { seed, nodes: Some(2), mutant: None });
    world.disable_chaos();
    world.run_until(Duration::from_secs(1));
    execute(&mut world, seed, parallelism).map_err(|what| format!("{}seed {seed}: {what}", world.trace().text()))
}

fn execute(world: &mut World, seed: u64, parallelism: u32) -> Result<(), String> {
    let update = UpdateConfig {
        parallelism,
        order: UpdateOrder::StopFirst,
        tolerate_restarts: seed & 1 != 0,
        failure_action: if seed & 8 == 0 { FailureAction::Pause } else { FailureAction::Continue },
        monitor: Duration::from_secs(2),
        progress_deadline: Duration::from_secs(100),
        ..UpdateConfig::default()
    };
    let kind = ServiceKind::Swarm(update);
    let mut spec = ServiceSpec { name: NAME.into(), kind, ordered: seed & 2 != 0, ..ServiceSpec::default() };
    spec.container.restart.condition = RestartCondition::Always;
    spec.container.mounts.push(volume_mount("data{{.Task.Slot}}"));

    for replicas in [REPLICAS, u32::from(seed & 4 != 0)] {
        deploy(world, &ServiceSpec { mode: ServiceMode::Replicated { replicas }, ..spec.clone() });
        converge(world, World::divergence)?;
    }

    world.invariants.push(Box::new(SparesVolumes::default()));
    spec.container.command = Some(Behaviour::Fails.command());
    deploy(world, &ServiceSpec { mode: ServiceMode::Replicated { replicas: REPLICAS }, ..spec });

    world.run_until(world.now() + Duration::from_secs(150));
    converge(world, |world| {
        let mut running = world.nodes.iter().flat_map(|node| node.running());
        let works = running.any(|(_, record)| Behaviour::from_spec(&record.spec) == Behaviour::Serves);
        (!works && update.failure_action == FailureAction::Pause).then(|| "no replica works".into())
    })
}

/// The release that crashes does not start in every slot.
#[derive(Debug, Default)]
struct SparesVolumes(BTreeSet<u32>);

impl Invariant for SparesVolumes {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Started { node, container } = *observation else { return Ok(()) };
        let record = world.nodes[node].containers.get(&container);
        let crashing = record.filter(|record| Behaviour::from_spec(&record.spec) == Behaviour::Fails);
        self.0.extend(crashing.and_then(|record| world.state().tasks.get(&record.task)).map(|task| task.slot));

        let is_spared = self.0.len() < REPLICAS as usize;
        if is_spared { Ok(()) } else { Err("a release that crashes has reached every volume".into()) }
    }
}
