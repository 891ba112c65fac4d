//! A scenario that releases a stack and kills the leader around any one step. A new leader takes over, and the stack
//! must end up entirely on one release.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use manager::state::{ApplyStack, Command, IdSource, Recreate};
use model::{
    ContainerSpec, Dependency, DependencyCondition, ServiceMode, ServiceSpec, Stack, StackMember, Task, UpdateConfig,
    UpdateState,
};

use crate::Run;
use crate::event::Author;
use crate::invariants::{Invariant, Moment};
use crate::rollout::{come_to_rest, healthcheck, strays};
use crate::stacks::Behaviour;
use crate::world::{Strike, World};

const STACK: &str = "shop";
const REPLICAS: u32 = 2;
/// The name of the release whose migration fails.
const BAD: &str = "bad";

/// The kind of dependency that `web` waits for in each release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gate {
    /// A service that must become healthy.
    Serves,
    /// A job that must succeed.
    Job,
    /// A service that must exit successfully.
    Ends,
}

/// The change that the user makes to the stack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Course {
    /// Deploy a new release.
    Forth,
    /// Deploy a new release from a saved plan, which may be applied only once.
    Planned,
    /// Deploy a new release whose migration fails.
    Fails,
    /// Deploy two releases in quick succession. The later one wins.
    Twice,
    /// Roll back to the previous release.
    Back,
}

/// A stack release scenario.
#[derive(Debug, Clone, Copy)]
pub struct Release {
    /// The dependency that `web` waits for.
    pub gate: Gate,
    pub course: Course,
}

impl Release {
    /// Returns all release scenarios.
    pub fn all() -> Vec<Self> {
        let of = |gate, courses: &[Course]| courses.iter().map(|course| Self { gate, course: *course }).collect();
        let ways: [Vec<Self>; 3] = [
            of(Gate::Serves, &[Course::Forth]),
            of(Gate::Job, &[Course::Forth, Course::Planned, Course::Fails, Course::Twice, Course::Back]),
            of(Gate::Ends, &[Course::Forth, Course::Fails, Course::Back]),
        ];
        ways.concat()
    }

    /// Runs the scenario and returns the number of plans that the leaders committed.
    ///
    /// # Errors
    /// Returns the last events, followed by the violated invariant or the deviation from the documented outcome.
    pub fn run(self, strike: Option<Strike>) -> Result<u64, String> {
        let mut world = World::new(Run { seed: 1, nodes: Some(3), mutant: None });
        world.be_calm();
        world.invariants.push(Box::new(Gated::default()));
        let changed = self.change(&mut world, strike);
        changed.map_err(|what| format!("{}{self:?} {strike:?}: {what}", world.trace().text()))?;
        Ok(world.steps())
    }

    fn change(self, world: &mut World, strike: Option<Strike>) -> Result<(), String> {
        self.deploy(world, "one");
        come_to_rest(world, |world| unlike(world, "one", None))?;
        if self.course == Course::Back {
            self.deploy(world, "two");
            come_to_rest(world, |world| unlike(world, "two", Some(UpdateState::Completed)))?;
        }
        world.strike(strike);
        let (release, state) = match self.course {
            Course::Forth => (self.deploy(world, "two"), UpdateState::Completed),
            Course::Planned => return self.apply_once(world),
            Course::Fails => {
                self.deploy(world, BAD);
                ("one", UpdateState::Paused)
            }
            Course::Twice => {
                self.deploy(world, "two");
                (self.deploy(world, "three"), UpdateState::Completed)
            }
            Course::Back => {
                let back = Command::RollbackStack { stack: STACK.into(), release: 1, ids: IdSource::new(1) };
                world.commit(Author::User, vec![back]);
                ("one", UpdateState::RollbackCompleted)
            }
        };
        come_to_rest(world, |world| unlike(world, release, Some(state)))
    }

    /// Applies a saved plan twice, as a client would if the leader died before responding. The second attempt must have
    /// no effect.
    fn apply_once(self, world: &mut World) -> Result<(), String> {
        let command = self.command("two", Some(world.state().version));
        world.commit(Author::User, vec![command.clone()]);
        let is_out = |world: &World| unlike(world, "two", Some(UpdateState::Completed));
        come_to_rest(world, is_out)?;
        let services = world.state().services.clone();
        world.commit(Author::User, vec![command]);
        if world.state().services != services {
            return Err("the same plan was applied twice".into());
        }
        come_to_rest(world, is_out)
    }

    fn deploy(self, world: &mut World, release: &'static str) -> &'static str {
        let command = self.command(release, None);
        world.commit(Author::User, vec![command]);
        release
    }

    fn command(self, release: &str, seen: Option<u64>) -> Command {
        Command::ApplyStack(Box::new(ApplyStack {
            stack: self.stack(release),
            recreate: Recreate::Changed,
            remove_orphans: false,
            start_stopped: true,
            no_start: false,
            force: Vec::new(),
            renew_volumes: false,
            keep_replicas: Vec::new(),
            seen,
            ids: IdSource::new(1),
        }))
    }

    fn stack(self, release: &str) -> Stack {
        let (behaviour, condition) = match self.gate {
            Gate::Serves => (Behaviour::Serves, DependencyCondition::ServiceHealthy),
            _ if release == BAD => (Behaviour::Fails, DependencyCondition::ServiceCompletedSuccessfully),
            _ => (Behaviour::Finishes, DependencyCondition::ServiceCompletedSuccessfully),
        };
        let mut gate = service("gate", release, behaviour);
        match self.gate {
            Gate::Serves => gate.container.healthcheck = Some(healthcheck()),
            Gate::Job => gate.mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 },
            Gate::Ends => {}
        }
        let on = Dependency { condition, restart: false, required: true };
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
    let update = Some(UpdateConfig { monitor: Duration::from_secs(1), ..UpdateConfig::default() });
    let stack = Some(StackMember { stack: STACK.into(), key: key.into() });
    ServiceSpec { name: format!("{STACK}_{key}"), stack, container, update, rollback: update, ..ServiceSpec::default() }
}

/// Returns how the stack differs from a complete deployment of `release` with the update state `state`, or `None` if it
/// matches.
fn unlike(world: &World, release: &str, state: Option<UpdateState>) -> Option<String> {
    let all: Vec<&Task> = world.state().tasks.values().map(Arc::as_ref).filter(|task| task.is_live()).collect();
    let Some(web) = world.state().service_of_stack(STACK, "web") else {
        return Some("the web service does not exist".into());
    };
    let now = web.update.as_ref().map(|update| update.state);
    if now != state {
        return Some(format!("the update state of web is {now:?}, expected {state:?}"));
    }
    let serving = all.iter().filter(|task| task.service == web.id && task.status.serves());
    let mut serving: Vec<(u32, &str)> = serving.map(|task| (task.slot, task.spec.container.image.as_str())).collect();
    serving.sort_unstable();
    let image = format!("web:{release}");
    let is_whole = serving.iter().copied().eq((1..=REPLICAS).map(|slot| (slot, image.as_str())));
    if is_whole {
        strays(world, &all)
    } else {
        Some(format!("serving tasks are {serving:?}, expected all replicas of release {release}"))
    }
}

/// An invariant that no `web` container starts before its release's gate has passed. Stores the releases whose gate has
/// passed.
#[derive(Debug, Default)]
struct Gated(BTreeSet<String>);

impl Invariant for Gated {
    fn check(&mut self, world: &World, moment: &Moment<'_>) -> Result<(), String> {
        let (node, container, begins) = match *moment {
            Moment::Begins { node, container } => (node, container, true),
            Moment::Ends { node, container, code: 0 } | Moment::Passes { node, container } => (node, container, false),
            _ => return Ok(()),
        };
        let Some(record) = world.nodes[node].containers.get(&container) else { return Ok(()) };
        match record.spec.image.split_once(':') {
            Some(("gate", release)) if !begins => drop(self.0.insert(release.to_owned())),
            Some(("web", release)) if begins && !self.0.contains(release) => {
                return Err(format!("{} started before its dependency was met", record.name));
            }
            _ => {}
        }
        Ok(())
    }
}
