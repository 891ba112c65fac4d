//! The random simulation with scheduled jobs, which users also run, update and stop. Each new leader's clock is off by
//! seconds or by a day.

use std::time::Duration;

use manager::state::{Command, IdSource};
use model::{OverlapPolicy, RestartCondition, Schedule, Service, ServiceKind, ServiceMode, ServiceSpec};
use testkit::Random;

use crate::event::Author;
use crate::stacks::Behaviour;
use crate::world::World;
use crate::{CHAOS_DURATION, Failure, RunConfig, Summary, converge, run_phases, simulate_with};

/// Runs the simulation. After the faults are healed, every job must finish new runs.
///
/// # Errors
/// Returns the violated invariant or the reason for not converging, with the last events.
pub fn simulate(run: RunConfig) -> Result<Summary, Failure> {
    simulate_with(Some("schedules"), run, |world| {
        for overlap in [OverlapPolicy::Skip, OverlapPolicy::Queue, OverlapPolicy::Replace] {
            let spec = Box::new(job(overlap, &mut world.random));
            let ids = IdSource::new(world.random.next_u128());
            world.commit(Author::User, vec![Command::CreateService { spec, ids }]);
        }

        while world.now() < CHAOS_DURATION && world.violation().is_none() {
            world.run_until(world.now() + Duration::from_millis(2700));
            user_action(world);
        }

        world.heal();
        for_each_job(world, |job| Command::PauseSchedule { service: job.id, paused: false });
        let healed = jobs(world);
        converge(world, |world| {
            let is_stuck = |(now, then): &(Service, &Service)| now.runs.last_number < then.runs.last_number + 3;
            let (stuck, _) = jobs(world).into_iter().zip(&healed).find(is_stuck)?;
            Some(format!("job {} no longer runs: {:?}", stuck.spec.name, stuck.runs))
        })?;

        for_each_job(world, |job| Command::WithdrawService { service: job.id, expected_version: job.meta.version });
        run_phases(world)
    })
}

fn job(overlap: OverlapPolicy, random: &mut Random) -> ServiceSpec {
    let behaviour =
        random.pick(&[Behaviour::Finishes, Behaviour::Fails, Behaviour::Serves]).unwrap_or(Behaviour::Finishes);
    let schedule = Schedule {
        overlap,
        deadline: random.chance(30).then_some(Duration::from_secs(2)),
        timeout: (behaviour == Behaviour::Serves).then_some(Duration::from_secs(6)),
        history: 2,
        ..Schedule::new("*/4 * * * * *")
    };

    let update = random.chance(70).then(model::UpdateConfig::default);
    let mode = match update.is_some() && random.chance(30) {
        true => ServiceMode::GlobalJob,
        false => ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 + u32::from(random.chance(30)) },
    };
    let name = format!("cron-{}", overlap.as_str());
    let mut spec = ServiceSpec {
        name,
        mode,
        kind: update.map_or(ServiceKind::Project, ServiceKind::Swarm),
        schedule: Some(schedule),
        ..ServiceSpec::default()
    };

    spec.container.command = Some(behaviour.command());
    spec.container.restart.condition =
        if random.chance(30) { RestartCondition::OnFailure } else { RestartCondition::No };
    spec
}

fn jobs(world: &World) -> Vec<Service> {
    world.state().services.values().filter(|service| service.is_scheduled()).cloned().collect()
}

fn for_each_job(world: &mut World, command: impl Fn(&Service) -> Command) {
    let commands = jobs(world).iter().map(command).collect();
    world.commit(Author::User, commands);
}

fn user_action(world: &mut World) {
    let jobs = jobs(world);
    let Some(Service { id: service, spec, meta, runs, .. }) = world.random.pick(&jobs) else { return };
    let command = match world.random.below(6) {
        roll if roll == 0 || runs.paused => Command::PauseSchedule { service, paused: !runs.paused },
        1 | 2 => Command::RunJob { service, request: 0 },
        _ => {
            let spec = Box::new(ServiceSpec { force_update: spec.force_update + 1, ..spec });
            Command::UpdateService { service, spec, expected_version: meta.version }
        }
    };
    world.commit(Author::User, vec![command]);
}
