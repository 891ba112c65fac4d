//! A stop-first update of two replicas waits for a task that keeps crashing, and then loses that task's slot.

use std::time::Duration;

use model::{Availability, RestartCondition, ServiceKind, ServiceMode, ServiceSpec, Task, UpdateConfig, UpdateOrder};

use crate::RunConfig;
use crate::mutant::Mutant;
use crate::placement::deploy;
use crate::rollout::converge;
use crate::stacks::{Behaviour, volume_mount};
use crate::world::World;
use crate::world::invariants::{Invariant, Observation};

const NAME: &str = "web";

/// How the slot goes away.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// An ordered service is scaled down.
    ScaleDown,
    /// A service whose replicas have their own volumes is scaled down.
    ScaleDownWithVolumes,
    /// The node of a global service's task is drained.
    Drain,
    /// The node of a global service's task is cut off.
    Partition,
    /// The node of a global service with a volume is cut off before it can report the first crash. The monitoring
    /// period ends before it is marked down, and restarts are not tolerated.
    UnreportedCrash,
}

/// Runs the scenario.
///
/// # Errors
/// Returns the last events, followed by the violated invariant or the reason for not converging.
pub fn run(seed: u64, loss: Loss, mutant: Option<Mutant>) -> Result<(), String> {
    let mut world = World::new(RunConfig { seed, nodes: Some(2), mutant });
    world.disable_chaos();
    world.run_until(Duration::from_secs(1));
    execute(&mut world, loss).map_err(|what| format!("{}seed {seed}, {loss:?}: {what}", world.trace().text()))
}

fn execute(world: &mut World, loss: Loss) -> Result<(), String> {
    let update = UpdateConfig {
        order: UpdateOrder::StopFirst,
        tolerate_restarts: loss != Loss::UnreportedCrash,
        monitor: Duration::from_secs(2),
        progress_deadline: Duration::from_secs(100),
        ..UpdateConfig::default()
    };
    let ordered = loss == Loss::ScaleDown;
    let is_global = matches!(loss, Loss::Drain | Loss::Partition | Loss::UnreportedCrash);
    let mode = if is_global { ServiceMode::Global } else { ServiceMode::Replicated { replicas: 2 } };
    let kind = ServiceKind::Swarm(update);
    let mut spec = ServiceSpec { name: NAME.into(), kind, mode, ordered, ..ServiceSpec::default() };
    spec.container.restart.condition = RestartCondition::Always;
    spec.container.mounts.extend((loss == Loss::ScaleDownWithVolumes).then(|| volume_mount("data{{.Task.Slot}}")));
    spec.container.mounts.extend((loss == Loss::UnreportedCrash).then(|| volume_mount("data")));
    deploy(world, &spec);
    converge(world, World::divergence)?;

    world.invariants.push(Box::new(KeepsLastReplica));
    spec.container.command = Some(Behaviour::Fails.command());
    deploy(world, &spec);
    let crashes = |task: &&Task| task.is_live() && Behaviour::from_spec(&task.spec.container) == Behaviour::Fails;
    let has_started = |world: &World| world.state().tasks.in_order().filter(crashes).any(|it| it.status.is_serving());
    let until = world.now() + world.random.millis(10_000, 30_000);
    while world.now() < until && !(loss == Loss::UnreportedCrash && has_started(world)) {
        world.run_until(world.now() + Duration::from_millis(50));
    }

    let crashing = world.state().tasks.in_order().find(crashes);
    let node = crashing.and_then(|task| world.nodes.iter().position(|node| Some(node.id) == task.node));
    let node = node.ok_or("the update has not started a task")?;
    match loss {
        Loss::ScaleDown | Loss::ScaleDownWithVolumes => {
            deploy(world, &ServiceSpec { mode: ServiceMode::Replicated { replicas: 1 }, ..spec })
        }
        Loss::Drain => world.set_availability(world.nodes[node].id, Availability::Drain),
        Loss::Partition | Loss::UnreportedCrash => world.toggle_partition(node),
    }

    world.run_until(world.now() + Duration::from_secs(60));
    converge(world, |world| {
        let is_paused = world.state().service_named(NAME).is_some_and(|service| service.is_paused());
        (!is_paused).then(|| "the update has not paused".into())
    })
}

/// A working container always runs.
#[derive(Debug)]
struct KeepsLastReplica;

impl Invariant for KeepsLastReplica {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Exited { .. } = observation else { return Ok(()) };
        let mut running = world.nodes.iter().flat_map(|node| node.running());
        if running.any(|(_, record)| Behaviour::from_spec(&record.spec) == Behaviour::Serves) {
            Ok(())
        } else {
            Err("the last working replica was stopped for a release that crashes".into())
        }
    }
}
