//! A scenario that deploys a new release of a stack and kills the leader just before or after a chosen step. A new
//! leader takes over, and the stack must end up entirely on one release.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use manager::state::{ApplyStack, Command, IdSource};
use model::{
    ContainerSpec, Dependency, DependencyCondition, ServiceKind, ServiceMode, ServiceSpec, Stack, StackMember, Task,
    UpdateConfig, UpdateState,
};

use crate::RunConfig;
use crate::event::Author;
use crate::rollout::{converge, healthcheck, stray_process};
use crate::stacks::{Behaviour, deployment};
use crate::world::invariants::{Invariant, Observation};
use crate::world::{KillPoint, World};

const STACK: &str = "shop";
const REPLICAS: u32 = 2;
/// The name of the release whose migration fails.
const BAD: &str = "bad";

/// The kind of dependency that `web` waits for in each release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gate {
    /// A service that must become healthy.
    HealthyService,
    /// A job that must succeed.
    Job,
    /// A service that must exit successfully.
    CompletedService,
}

/// The change that the user makes to the stack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// Deploy a new release.
    Upgrade,
    /// Deploy a new release from a saved plan, which must take effect only once.
    Planned,
    /// Deploy a new release whose migration fails.
    Fails,
    /// Deploy two releases in quick succession. The later one wins.
    Twice,
    /// Roll back to the previous release.
    Rollback,
}

/// A stack release scenario.
#[derive(Debug, Clone, Copy)]
pub struct Release {
    /// The dependency that `web` waits for.
    pub gate: Gate,
    pub change: Change,
}

impl Release {
    /// Returns all release scenarios.
    pub fn all() -> Vec<Self> {
        let of = |gate, changes: &[Change]| changes.iter().map(|change| Self { gate, change: *change }).collect();
        let scenarios: [Vec<Self>; 3] = [
            of(Gate::HealthyService, &[Change::Upgrade]),
            of(Gate::Job, &[Change::Upgrade, Change::Planned, Change::Fails, Change::Twice, Change::Rollback]),
            of(Gate::CompletedService, &[Change::Upgrade, Change::Fails, Change::Rollback]),
        ];
        scenarios.concat()
    }

    /// Runs the scenario and returns the number of plans that the leaders committed.
    ///
    /// # Errors
    /// Returns the last events, followed by the violated invariant or the deviation from the documented outcome.
    pub fn run(self, kill_point: Option<KillPoint>) -> Result<u64, String> {
        let mut world = World::new(RunConfig { seed: 1, nodes: Some(3), mutant: None });
        world.disable_chaos();
        world.invariants.push(Box::new(Gated::default()));
        let changed = self.execute(&mut world, kill_point);
        changed.map_err(|what| format!("{}{self:?} {kill_point:?}: {what}", world.trace().text()))?;
        Ok(world.steps())
    }

    fn execute(self, world: &mut World, kill_point: Option<KillPoint>) -> Result<(), String> {
        self.deploy(world, "one");
        converge(world, |world| mismatch(world, "one", None))?;
        if self.change == Change::Rollback {
            self.deploy(world, "two");
            converge(world, |world| mismatch(world, "two", Some(UpdateState::Completed)))?;
        }

        world.set_kill_point(kill_point);
        let (release, state) = match self.change {
            Change::Upgrade => (self.deploy(world, "two"), UpdateState::Completed),
            Change::Planned => return self.apply_once(world),
            Change::Fails => {
                self.deploy(world, BAD);
                ("one", UpdateState::Paused)
            }
            Change::Twice => {
                self.deploy(world, "two");
                (self.deploy(world, "three"), UpdateState::Completed)
            }
            Change::Rollback => {
                let back = Command::RollbackStack {
                    stack: STACK.into(),
                    release: 1,
                    secrets: Default::default(),
                    ids: IdSource::new(1),
                };
                world.commit(Author::User, vec![back]);
                ("one", UpdateState::RollbackCompleted)
            }
        };
        converge(world, |world| mismatch(world, release, Some(state)))
    }

    /// Applies a saved plan twice, as a client would if the leader died before responding. The second attempt must have
    /// no effect.
    fn apply_once(self, world: &mut World) -> Result<(), String> {
        let command = self.command("two", Some(world.state().version));
        world.commit(Author::User, vec![command.clone()]);
        let divergence = |world: &World| mismatch(world, "two", Some(UpdateState::Completed));
        converge(world, divergence)?;
        let services = world.state().services.clone();
        world.commit(Author::User, vec![command]);
        if world.state().services != services {
            return Err("the same plan was applied twice".into());
        }
        converge(world, divergence)
    }

    fn deploy(self, world: &mut World, release: &'static str) -> &'static str {
        let command = self.command(release, None);
        world.commit(Author::User, vec![command]);
        release
    }

    fn command(self, release: &str, expected_version: Option<u64>) -> Command {
        Command::ApplyStack(Box::new(ApplyStack {
            expected_version,
            ..deployment(self.stack(release), IdSource::new(1))
        }))
    }

    fn stack(self, release: &str) -> Stack {
        let (behaviour, condition) = match self.gate {
            Gate::HealthyService => (Behaviour::Serves, DependencyCondition::ServiceHealthy),
            _ if release == BAD => (Behaviour::Fails, DependencyCondition::ServiceCompletedSuccessfully),
            _ => (Behaviour::Finishes, DependencyCondition::ServiceCompletedSuccessfully),
        };

        let mut gate = service("gate", release, behaviour);
        match self.gate {
            Gate::HealthyService => gate.container.healthcheck = Some(healthcheck()),
            Gate::Job => gate.mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 },
            Gate::CompletedService => {}
        }

        let on = Dependency::new(condition);
        let web = ServiceSpec {
            mode: ServiceMode::Replicated { replicas: REPLICAS },
            depends_on: BTreeMap::from([("gate".to_owned(), on)]),
            ..service("web", release, Behaviour::Serves)
        };
        Stack { name: STACK.into(), services: vec![gate, web], ..Stack::default() }
    }
}

fn service(key: &str, release: &str, behaviour: Behaviour) -> ServiceSpec {
    let container = ContainerSpec {
        image: format!("{key}:{release}"),
        command: Some(behaviour.command()),
        stop_grace_period: Some(Duration::from_secs(2)),
        ..ContainerSpec::default()
    };

    let update = UpdateConfig { monitor: Duration::from_secs(1), ..UpdateConfig::default() };
    let stack = Some(StackMember { stack: STACK.into(), key: key.into() });
    ServiceSpec {
        name: format!("{STACK}_{key}"),
        stack,
        container,
        kind: ServiceKind::Swarm(update),
        rollback: Some(update),
        ..ServiceSpec::default()
    }
}

/// Returns how the stack differs from a complete deployment of `release` with the update state `state`, or `None` if it
/// matches.
fn mismatch(world: &World, release: &str, state: Option<UpdateState>) -> Option<String> {
    let all: Vec<&Task> = world.state().tasks.values().map(Arc::as_ref).filter(|task| task.is_live()).collect();
    let Some(web) = world.state().service_of_stack(STACK, "web") else {
        return Some("the web service does not exist".into());
    };
    let now = web.update.as_ref().map(|update| update.state);
    if now != state {
        return Some(format!("the update state of web is {now:?}, expected {state:?}"));
    }

    let serving = all.iter().filter(|task| task.service == web.id && task.status.is_serving());
    let mut serving: Vec<(u32, &str)> = serving.map(|task| (task.slot, task.spec.container.image.as_str())).collect();
    serving.sort_unstable();
    let image = format!("web:{release}");
    let is_complete = serving.iter().copied().eq((1..=REPLICAS).map(|slot| (slot, image.as_str())));

    if is_complete {
        stray_process(world, &all)
    } else {
        Some(format!("serving tasks are {serving:?}, expected all replicas of release {release}"))
    }
}

/// An invariant that no `web` container starts before the `gate` service of the same release has met its dependency
/// condition. Stores the names of the releases for which that has happened.
#[derive(Debug, Default)]
struct Gated(BTreeSet<String>);

impl Invariant for Gated {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let (node, container, is_start) = match *observation {
            Observation::Started { node, container } => (node, container, true),
            Observation::Exited { node, container, code: 0 } | Observation::HealthCheckPassed { node, container } => {
                (node, container, false)
            }
            _ => return Ok(()),
        };

        let Some(record) = world.nodes[node].containers.get(&container) else { return Ok(()) };
        match record.spec.image.split_once(':') {
            Some(("gate", release)) if !is_start => drop(self.0.insert(release.to_owned())),
            Some(("web", release)) if is_start && !self.0.contains(release) => {
                return Err(format!("{} started before its dependency was met", record.name));
            }
            _ => {}
        }
        Ok(())
    }
}
