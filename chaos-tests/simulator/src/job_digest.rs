//! A job with a digest is deployed again with other settings, suspended and resumed, while nodes and managers fail.

use std::collections::BTreeMap;
use std::time::Duration;

use manager::state::{Command, IdSource};
use model::{
    ContainerId, RestartCondition, ServiceKind, ServiceMode, ServiceSpec, Stack, StackMember, TaskState, UpdateConfig,
    job_label,
};
use testkit::Random;

use crate::RunConfig;
use crate::event::Author;
use crate::mutant::Mutant;
use crate::rollout::converge;
use crate::stacks::{Behaviour, deployment};
use crate::world::World;
use crate::world::invariants::{Invariant, Observation};

const STACK: &str = "shop";
const NAME: &str = "shop_seed";
const COMPLETIONS: u32 = 6;

/// Runs the scenario.
///
/// # Errors
/// Returns the violated invariant, or the reason why the job has not completed.
pub fn run(seed: u64, mutant: Option<Mutant>) -> Result<(), String> {
    let mut world = World::new(RunConfig { seed, nodes: Some(3), mutant });
    world.disable_chaos();
    world.run_until(Duration::from_secs(7));
    world.invariants.push(Box::<SucceedsOnce>::default());
    execute(&mut world, &mut Random::new(seed)).map_err(|what| format!("seed {seed}: {what}"))
}

fn execute(world: &mut World, random: &mut Random) -> Result<(), String> {
    world.enable_faults();
    for level in 0..12 {
        let behaviour = if random.chance(25) { Behaviour::Fails } else { Behaviour::Finishes };
        deploy(world, level, behaviour, if random.chance(20) { 0 } else { COMPLETIONS });
        world.run_until(world.now() + random.millis(100, 6_000));
    }

    world.heal();
    converge(world, |_| None)?;
    deploy(world, 12, Behaviour::Finishes, COMPLETIONS);
    converge(world, |world| {
        let done = world.state().tasks.values().filter(|it| it.is_live() && it.status.state == TaskState::Complete);
        (done.count() != COMPLETIONS as usize).then(|| "the job has not completed".into())
    })
}

fn deploy(world: &mut World, level: u32, behaviour: Behaviour, total_completions: u32) {
    let mut job = ServiceSpec {
        name: NAME.into(),
        stack: Some(StackMember { stack: STACK.into(), key: "seed".into() }),
        labels: [(job_label::DIGEST.into(), "seed".into())].into(),
        mode: ServiceMode::ReplicatedJob { max_concurrent: 2, total_completions },
        kind: ServiceKind::Swarm(UpdateConfig::default()),
        ..ServiceSpec::default()
    };
    job.container.command = Some(behaviour.command());
    job.container.env.insert("LEVEL".into(), level.to_string());
    job.container.restart.condition = RestartCondition::OnFailure;

    let stack = Stack { name: STACK.into(), services: vec![job], ..Stack::default() };
    let apply = deployment(stack, IdSource::new(world.random.next_u128()));
    world.commit(Author::User, vec![Command::ApplyStack(Box::new(apply))]);
}

/// No task starts in a slot whose success the managers have recorded, under whichever spec version.
#[derive(Debug, Default)]
struct SucceedsOnce {
    /// The container that has succeeded, by slot.
    done: BTreeMap<u32, Option<ContainerId>>,
}

impl Invariant for SucceedsOnce {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let live = || world.state().tasks.values().filter(|task| task.is_live());
        match *observation {
            Observation::Entry { .. } => {
                for task in live().filter(|task| task.status.state == TaskState::Complete) {
                    self.done.entry(task.slot).or_insert(task.status.container.as_ref().map(|it| it.id));
                }
            }
            Observation::Started { node, container } => {
                let record = world.nodes[node].containers.get(&container);
                if let Some(task) = live().find(|task| record.is_some_and(|it| it.task == task.id))
                    && self.done.get(&task.slot).is_some_and(|by| *by != Some(container))
                {
                    return Err(format!("{} repeats work that has succeeded", task.name));
                }
            }
            Observation::Restored => self.done.clear(),
            _ => {}
        }
        Ok(())
    }
}
