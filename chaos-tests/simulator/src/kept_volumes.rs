//! Releases fail on a service with a volume for each replica. They must neither reach more data than necessary, nor
//! leave the service down while a revision would work.

use std::collections::BTreeSet;
use std::time::Duration;

use model::{
    FailureAction, Healthcheck, RestartCondition, ServiceKind, ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder,
};

use crate::RunConfig;
use crate::placement::deploy;
use crate::rollout::{converge, healthcheck};
use crate::stacks::{Behaviour, volume_mount};
use crate::world::World;
use crate::world::invariants::self_healing::outage;
use crate::world::invariants::{Invariant, Observation};

const NAME: &str = "db";
const REPLICAS: u32 = 3;

/// Scales the service down. Then a release that crashes asks for all replicas again. A `parallelism` of 0 turns the
/// protection off, so that the invariant can break.
///
/// # Errors
/// Returns the last events, followed by the violated invariant or the reason for not converging.
pub fn run(seed: u64, parallelism: u32) -> Result<(), String> {
    simulate(seed, |world| release_crashing(world, seed, parallelism))
}

/// Scales the service to 0, and deploys a good release whose replicas work only if all of them run it. Does so twice.
///
/// # Errors
/// Like [`run`].
pub fn run_with_quorum(seed: u64) -> Result<(), String> {
    simulate(seed, |world| {
        let spec = |image, replicas| checked(image, replicas, seed & 1 != 0);
        let replicas = 2 + (seed / 2 % 4) as u32;
        deploy(world, &spec("v1", replicas));
        converge(world, World::divergence)?;
        world.quorum = replicas as usize;

        for [old, new] in [["v1", "v2"], ["v2", "v3"]] {
            deploy(world, &spec(old, 0));
            converge(world, World::divergence)?;
            deploy(world, &spec(new, replicas));
            world.run_until(world.now() + Duration::from_secs(30));
            converge(world, outage)?;
        }
        Ok(())
    })
}

/// Lets a release recover after its update has paused, and then deploys one that cannot start.
///
/// # Errors
/// Like [`run`].
pub fn run_with_paused_writer(seed: u64) -> Result<(), String> {
    simulate(seed, |world| {
        let spec = |image| checked(image, 1 + (seed % 3) as u32, false);
        deploy(world, &spec("v1"));
        converge(world, World::divergence)?;

        world.broken_image = Some("v2".into());
        deploy(world, &spec("v2"));
        converge(world, |world| world.state().services.values().any(|it| !it.is_paused()).then(|| "no pause".into()))?;
        world.broken_image = None;
        converge(world, outage)?;

        world.unstartable_image = Some("v3".into());
        deploy(world, &spec("v3"));
        world.run_until(world.now() + Duration::from_secs(60));
        converge(world, outage)
    })
}

fn simulate(seed: u64, scenario: impl FnOnce(&mut World) -> Result<(), String>) -> Result<(), String> {
    let mut world = World::new(RunConfig { seed, nodes: Some(2), mutant: None });
    world.disable_chaos();
    world.run_until(Duration::from_secs(1));
    scenario(&mut world).map_err(|what| format!("{}seed {seed}: {what}", world.trace().text()))
}

fn update_config(tolerate_restarts: bool) -> UpdateConfig {
    UpdateConfig {
        parallelism: 1,
        order: UpdateOrder::StopFirst,
        tolerate_restarts,
        monitor: Duration::from_secs(2),
        progress_deadline: Duration::from_secs(100),
        ..UpdateConfig::default()
    }
}

fn service(update: UpdateConfig) -> ServiceSpec {
    let mut spec = ServiceSpec { name: NAME.into(), kind: ServiceKind::Swarm(update), ..ServiceSpec::default() };
    spec.container.restart.condition = RestartCondition::Always;
    spec.container.mounts.push(volume_mount("data{{.Task.Slot}}"));
    spec
}

/// Returns the service with a health check.
fn checked(image: &str, replicas: u32, tolerate_restarts: bool) -> ServiceSpec {
    let mut spec = service(update_config(tolerate_restarts));
    spec.mode = ServiceMode::Replicated { replicas };
    spec.container.image = image.into();
    spec.container.healthcheck = Some(Healthcheck { retries: Some(10), ..healthcheck() });
    spec
}

fn release_crashing(world: &mut World, seed: u64, parallelism: u32) -> Result<(), String> {
    let failure_action = if seed & 8 == 0 { FailureAction::Pause } else { FailureAction::Continue };
    let update = UpdateConfig { parallelism, failure_action, ..update_config(seed & 1 != 0) };
    let mut spec = ServiceSpec { ordered: seed & 2 != 0, ..service(update) };

    for replicas in [REPLICAS, 1 + u32::from(seed & 4 != 0)] {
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
