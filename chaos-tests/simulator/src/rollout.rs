//! A scenario that runs a rolling update and kills the leader just before or after a chosen step. A new leader takes
//! over, and the outcome must match the documented behaviour.

use std::time::Duration;

use manager::state::{Command, IdSource};
use model::{
    ContainerSpec, FailureAction, HealthTest, Healthcheck, Service, ServiceKind, ServiceMode, ServiceSpec, Task,
    UpdateConfig, UpdateOrder, UpdateState,
};

use crate::RunConfig;
use crate::event::Author;
use crate::mutant::Mutant;
use crate::stacks::Behaviour;
use crate::world::invariants::{Invariant, Observation};
use crate::world::{KillPoint, Shim, World};

const REPLICAS: u32 = 3;
const NAME: &str = "web";
const OLD: &str = "image:old";
const NEW: &str = "image:new";
/// How long a rollout may take.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The interval between convergence checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A rolling update scenario.
#[derive(Debug, Clone, Copy)]
pub struct Rollout {
    /// Whether the old container stops before the new one starts.
    pub order: UpdateOrder,
    /// The action to take if the update fails.
    pub action: FailureAction,
    /// The behaviour of the new containers.
    pub release: Behaviour,
    /// The bug to inject, if any.
    pub mutant: Option<Mutant>,
}

impl Rollout {
    /// Returns every combination of update order, failure action and container behaviour.
    pub fn all() -> Vec<Self> {
        let orders = [UpdateOrder::StopFirst, UpdateOrder::StartFirst];
        let actions = [FailureAction::Pause, FailureAction::Continue, FailureAction::Rollback];
        let releases = [Behaviour::Serves, Behaviour::Fails, Behaviour::Unhealthy];
        let cases = orders.into_iter().flat_map(|order| actions.map(|action| (order, action)));
        let cases = cases.flat_map(|(order, action)| releases.map(|release| (order, action, release)));
        cases.map(|(order, action, release)| Self { order, action, release, mutant: None }).collect()
    }

    /// Runs the rolling update and returns the number of plans that the leaders committed.
    ///
    /// # Errors
    /// Returns the last events, followed by the violated invariant or the deviation from the documented outcome.
    pub fn run(self, kill_point: Option<KillPoint>) -> Result<u64, String> {
        let mut world = World::new(RunConfig { seed: 1, nodes: Some(3), mutant: self.mutant });
        world.disable_chaos();
        let rolled_out = self.roll_out(&mut world, kill_point);
        rolled_out.map_err(|what| format!("{}{self:?} {kill_point:?}: {what}", world.trace().text()))?;
        Ok(world.steps())
    }

    fn roll_out(self, world: &mut World, kill_point: Option<KillPoint>) -> Result<(), String> {
        let ids = IdSource::new(1);
        world.commit(Author::User, vec![Command::CreateService { spec: Box::new(self.spec(OLD)), ids }]);
        converge_service(world, |_, service, tasks| {
            let served = all_serve(tasks, service.spec_version);
            (!served).then(|| "the old release is not serving".into())
        })?;
        world.invariants.push(Box::new(MinRunning(self.min_running())));
        world.set_kill_point(kill_point);

        let service = world.state().service_named(NAME).ok_or("the service no longer exists")?;
        let (service, expected_version) = (service.id, service.meta.version);
        let update = Command::UpdateService { service, spec: Box::new(self.spec(NEW)), expected_version };
        world.commit(Author::User, vec![update]);
        converge_service(world, |world, service, tasks| {
            self.mismatch(service, tasks).or_else(|| stray_process(world, tasks))
        })
    }

    fn spec(self, image: &str) -> ServiceSpec {
        let behaviour = if image == NEW { self.release } else { Behaviour::Serves };
        let container = ContainerSpec {
            image: image.into(),
            command: Some(behaviour.command()),
            healthcheck: Some(healthcheck()),
            stop_grace_period: Some(Duration::from_secs(2)),
            ..ContainerSpec::default()
        };

        let update = UpdateConfig {
            failure_action: self.action,
            order: self.order,
            monitor: Duration::from_secs(1),
            progress_deadline: Duration::from_secs(30),
            ..UpdateConfig::default()
        };

        let rollback = UpdateConfig { failure_action: FailureAction::Pause, ..update };
        let mode = ServiceMode::Replicated { replicas: REPLICAS };
        ServiceSpec {
            name: NAME.into(),
            mode,
            container,
            kind: ServiceKind::Swarm(update),
            rollback: Some(rollback),
            ..ServiceSpec::default()
        }
    }

    fn succeeds(self) -> bool {
        self.release == Behaviour::Serves
    }

    /// Returns the minimum number of containers that must be running at all times, given that one slot is updated at a
    /// time.
    fn min_running(self) -> usize {
        match self.order {
            UpdateOrder::StartFirst => REPLICAS as usize,
            UpdateOrder::Auto | UpdateOrder::StopFirst => REPLICAS as usize - 1,
        }
    }

    /// Returns how the service differs from the documented outcome, or `None` if it matches.
    fn mismatch(self, service: &Service, tasks: &[&Task]) -> Option<String> {
        let state = service.update.as_ref().map(|update| update.state);
        let (expected, image) = match self.action {
            _ if self.succeeds() => (UpdateState::Completed, NEW),
            FailureAction::Auto | FailureAction::Continue | FailureAction::Pause => (UpdateState::Paused, NEW),
            FailureAction::Rollback => (UpdateState::RollbackCompleted, OLD),
        };

        if state != Some(expected) || service.spec.container.image != image {
            return Some(format!(
                "the update state is {state:?} with image {}, expected {expected:?}",
                service.spec.container.image
            ));
        }

        let is_of = |task: &&&Task, image: &str| task.spec.container.image == image;
        let old = tasks.iter().filter(|task| is_of(task, OLD) && task.status.is_serving()).count();
        let new = tasks.iter().filter(|task| is_of(task, NEW)).count();
        let is_as_documented = match expected {
            UpdateState::Paused => (old, new) == (REPLICAS as usize, 0),
            _ => all_serve(tasks, service.spec_version),
        };
        (!is_as_documented)
            .then(|| format!("unexpected task counts: {old} serving on the old release, {new} on the new release"))
    }
}

/// Returns a health check that reaches a result within seconds.
pub(crate) fn healthcheck() -> Healthcheck {
    Healthcheck {
        test: Some(HealthTest::Exec(vec!["probe".into()])),
        interval: Some(Duration::from_secs(2)),
        retries: Some(2),
        ..Healthcheck::default()
    }
}

/// Returns whether each slot has exactly one task, and all tasks are serving with the spec `version`.
fn all_serve(tasks: &[&Task], version: u64) -> bool {
    let mut slots: Vec<u32> = tasks.iter().map(|task| task.slot).collect();
    slots.sort_unstable();
    slots.into_iter().eq(1..=REPLICAS)
        && tasks.iter().all(|task| task.spec_version == version && task.status.is_serving())
}

/// Describes a running process that belongs to none of `tasks`, if there is one.
pub(crate) fn stray_process(world: &World, tasks: &[&Task]) -> Option<String> {
    let running = world.nodes.iter().flat_map(|node| {
        let shims = node.shims.iter().filter(|(_, shim)| shim.is_running());
        shims.filter_map(|(id, _)| node.containers.get(id))
    });
    let stray = running.into_iter().find(|record| tasks.iter().all(|task| task.id != record.task));
    stray.map(|record| format!("{} is still running", record.name))
}

/// Advances virtual time until `divergence` finds no problem with the service and its live tasks, and the leader has no
/// work left.
fn converge_service(
    world: &mut World,
    divergence: impl Fn(&World, &Service, &[&Task]) -> Option<String>,
) -> Result<(), String> {
    converge(world, |world| {
        let Some(service) = world.state().service_named(NAME) else {
            return Some("the service no longer exists".into());
        };
        let tasks: Vec<&Task> = world.state().tasks_of(service.id).filter(|task| task.is_live()).collect();
        divergence(world, service, &tasks)
    })
}

/// Advances virtual time until `divergence` finds no problem and the leader has no work left.
pub(crate) fn converge(world: &mut World, divergence: impl Fn(&World) -> Option<String>) -> Result<(), String> {
    let deadline = world.now() + TIMEOUT;
    loop {
        world.run_until(world.now() + CHECK_INTERVAL);
        if let Some(violation) = world.violation() {
            return Err(violation.to_owned());
        }
        match divergence(world).or_else(|| world.pending_command()) {
            None => return Ok(()),
            Some(what) if world.now() >= deadline => return Err(what),
            Some(_) => {}
        }
    }
}

/// An invariant that at least this many containers of the service are running at all times.
#[derive(Debug)]
struct MinRunning(usize);

impl Invariant for MinRunning {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Exited { .. } = observation else { return Ok(()) };
        let running =
            world.nodes.iter().flat_map(|node| node.shims.values()).filter(|shim| Shim::is_running(shim)).count();
        if running < self.0 {
            Err(format!("only {running} containers are running, expected at least {}", self.0))
        } else {
            Ok(())
        }
    }
}
