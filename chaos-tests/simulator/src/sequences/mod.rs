//! Short stories that show the release rules at work. Each begins with a release that has succeeded.
//!
//! - `table`: the stories
//! - `file`: the notation of their stack files

mod file;
mod table;

use std::collections::BTreeSet;
use std::time::Duration;

use manager::rules::apply::apply;
use manager::state::{ApplyStack, Command, Entry, IdSource};
use model::{Availability, ContainerId, ReleaseStatus, RollbackSecrets, Service, ServiceSpec};

use self::file::STACK;
use crate::RunConfig;
use crate::event::Author;
use crate::mutant::Mutant;
use crate::stacks::deployment;
use crate::world::invariants::own_routes::routes_to;
use crate::world::invariants::{Invariant, Observation};
use crate::world::{Node, World};

pub use self::table::SEQUENCES;

/// How long an expectation may take to come true.
const TIMEOUT: Duration = Duration::from_secs(300);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a release that has ended must stay as it is.
const SETTLE_TIME: Duration = Duration::from_secs(15);

/// One story.
#[derive(Debug, Clone, Copy)]
pub struct Sequence {
    pub name: &'static str,
    /// The file of the first release.
    first: &'static str,
    steps: &'static [Step],
}

/// An action, or an expectation for which the story waits. Lists are sorted, and separated by spaces.
#[derive(Debug, Clone, Copy)]
enum Step {
    /// `stack deploy --prune` of this file.
    Deploy(&'static str),
    /// The same with `--allow-public`.
    DeployPublic(&'static str),
    /// The deployment of this file is refused, because it opens a path.
    Refused(&'static str),
    /// `stack rollback` without a number.
    Rollback,
    /// `service update --force` of the service with this key.
    Force(&'static str),
    Promote(&'static str),
    /// A node that runs this image is cut off.
    Lose(&'static str),
    Reconnect,
    /// A node that runs this image gets this availability.
    SetNode(&'static str, Availability),
    /// A process of this image exits with 0.
    Finish(&'static str),
    /// All health checks fail for this many seconds.
    Outage(u64),
    Wait(u64),

    /// The newest release has this status.
    Is(ReleaseStatus),
    /// It keeps this status, and no update is in progress.
    Ends(ReleaseStatus),
    /// The names of the services that its rollback has left out.
    Kept(&'static str),
    /// The image of each replica that runs, and of each scheduled job.
    Runs(&'static str),
    /// This many processes of the image have ever started.
    Started(&'static str, u32),
    /// Where every node sends requests, as `ROUTE>IMAGE:PORT`. A `!` follows if the route has an access rule.
    Routes(&'static str),
    /// From now on, every node always has a backend for this route.
    StaysUp(&'static str),
    /// The value of the secret in every running container.
    Secret(&'static str),
}

impl Sequence {
    /// Runs the story on three nodes.
    ///
    /// # Errors
    /// Returns the last events, followed by the step and its violated invariant or unmet expectation.
    pub fn run(&self, seed: u64, mutant: Option<Mutant>) -> Result<(), String> {
        let mut world = World::new(RunConfig { seed, nodes: Some(3), mutant });
        world.disable_chaos();
        world.run_until(Duration::from_secs(1));
        crate::malicious::init_swarm(&mut world);

        for step in [Step::Deploy(self.first), Step::Ends(ReleaseStatus::Succeeded)].iter().chain(self.steps) {
            let result = step.run(&mut world);
            let result = world.violation().map_or(result, |violation| Err(violation.into()));
            result.map_err(|what| format!("{}{}, seed {seed}, {step:?}: {what}", world.trace().text(), self.name))?;
        }
        Ok(())
    }
}

impl Step {
    fn run(self, world: &mut World) -> Result<(), String> {
        match self {
            Self::Deploy(file) => {
                let command = deploy(world, file)?;
                request(world, command)?;
            }
            Self::DeployPublic(file) => {
                let command = deploy(world, file)?;
                request_all(world, vec![Command::AllowPublic, command])?;
            }
            Self::Refused(file) => {
                let command = deploy(world, file)?;
                match request(world, command) {
                    Err(reason) if reason.contains("--allow-public") => {}
                    other => return Err(format!("the result is {other:?}")),
                }
            }
            Self::Rollback => roll_back(world)?,
            Self::Force(key) => {
                let Service { id: service, spec, meta, .. } = service(world, key)?;
                let spec = Box::new(ServiceSpec { force_update: spec.force_update + 1, ..spec });
                request(world, Command::UpdateService { service, spec, expected_version: meta.version })?;
            }
            Self::Promote(key) => {
                let Service { id: service, meta, .. } = service(world, key)?;
                request(world, Command::PromoteService { service, expected_version: meta.version })?;
            }
            Self::Lose(image) => world.toggle_partition(process(world, image)?.0),
            Self::Reconnect => world.end_faults(),
            Self::SetNode(image, to) => world.set_availability(world.nodes[process(world, image)?.0].id, to),
            Self::Finish(image) => {
                let (node, container) = process(world, image)?;
                world.schedule_exit(node, container, 1, 10, 0);
            }
            Self::Outage(seconds) => world.fail_health_checks(Duration::from_secs(seconds)),
            Self::Wait(seconds) => world.run_until(world.now() + Duration::from_secs(seconds)),

            Self::Is(expected) => expect(world, Some(expected), status)?,
            Self::Ends(expected) => {
                expect(world, (Some(expected), String::new()), |world| (status(world), updating(world)))?;
                world.run_until(world.now() + SETTLE_TIME);
                expect(world, Some(expected), status)?;
            }
            Self::Kept(names) => expect(world, names.to_owned(), |world| {
                list(world.state().newest_release(STACK).into_iter().flat_map(|release| release.kept.clone()))
            })?,
            Self::Runs(images) => expect(world, images.to_owned(), running)?,
            Self::Started(image, count) => expect(world, count, |world| world.starts.get(image).copied().unwrap_or(0))?,
            Self::Routes(routes) => expect(world, BTreeSet::from([routes.to_owned()]), |world| {
                world.nodes.iter().filter(|node| !node.partitioned).map(|node| routing(world, node)).collect()
            })?,
            Self::StaysUp(route) => world.invariants.push(Box::new(StaysUp(route))),
            Self::Secret(value) => expect(world, BTreeSet::from([value.to_owned()]), secrets)?,
        }
        Ok(())
    }
}

/// Advances virtual time until `observe` returns what is `expected`.
fn expect<T>(world: &mut World, expected: T, observe: impl Fn(&World) -> T) -> Result<(), String>
where
    T: PartialEq + std::fmt::Debug,
{
    let deadline = world.now() + TIMEOUT;
    loop {
        let found = observe(world);
        if found == expected {
            return Ok(());
        }
        if world.now() >= deadline || world.violation().is_some() {
            let failure = world.state().newest_release(STACK).and_then(|release| release.failure.as_ref());
            let tasks =
                Vec::from_iter(world.state().services.values().map(|it| (&it.update, world.describe_tasks(it))));
            return Err(format!("found {found:?}; {failure:?}; {tasks:?}"));
        }
        world.run_until(world.now() + CHECK_INTERVAL);
    }
}

/// Commits a user's command, or returns the reason for its refusal.
fn request(world: &mut World, command: Command) -> Result<(), String> {
    request_all(world, vec![command])
}

fn request_all(world: &mut World, commands: Vec<Command>) -> Result<(), String> {
    let entry = Entry::new(world.leader_wall_time(), commands);
    apply(&mut world.state().clone(), &entry).map_err(|error| error.to_string())?;
    world.commit(Author::User, entry.commands);
    Ok(())
}

fn deploy(world: &mut World, file: &str) -> Result<Command, String> {
    let request = deployment(file::parse(file)?, IdSource::new(world.random.next_u128()));
    Ok(Command::ApplyStack(Box::new(ApplyStack { remove_orphans: true, ..request })))
}

fn roll_back(world: &mut World) -> Result<(), String> {
    let release = world.state().rollback_target(STACK).ok_or("there is no release to return to")?.number;
    let ids = IdSource::new(world.random.next_u128());
    request(world, Command::RollbackStack { stack: STACK.into(), release, secrets: RollbackSecrets::Auto, ids })
}

fn service(world: &World, key: &str) -> Result<Service, String> {
    world.state().service_of_stack(STACK, key).cloned().ok_or_else(|| format!("there is no service {key}"))
}

/// Returns a container that runs `image`, with the index of its node.
fn process(world: &World, image: &str) -> Result<(usize, ContainerId), String> {
    let find = |(index, node): (usize, &Node)| Some((index, node.running().find(|(_, it)| it.spec.image == image)?.0));
    world.nodes.iter().enumerate().find_map(find).ok_or_else(|| format!("no process runs {image}"))
}

fn list(items: impl IntoIterator<Item = String>) -> String {
    let mut items = Vec::from_iter(items);
    items.sort();
    items.join(" ")
}

fn status(world: &World) -> Option<ReleaseStatus> {
    world.state().newest_release(STACK).map(|release| release.status)
}

fn updating(world: &World) -> String {
    let is_updating = |service: &&Service| service.update.as_ref().is_some_and(|it| it.state.is_in_progress());
    list(world.state().services.values().filter(is_updating).map(|service| service.spec.name.clone()))
}

/// Lists the images on the nodes that are neither lost nor drained.
fn running(world: &World) -> String {
    let is_usable = |node: &&Node| {
        let known = world.state().nodes.get(&node.id);
        !node.partitioned && known.is_some_and(|it| it.spec.availability != Availability::Drain)
    };
    let records = world.nodes.iter().filter(is_usable).flat_map(Node::running).map(|(_, record)| record);
    let replicas = records.filter(|record| !record.is_job).map(|record| &record.spec);

    let scheduled = world.state().services.values().filter(|it| it.is_scheduled()).map(|it| &it.spec.container);
    list(replicas.chain(scheduled).map(|spec| spec.image.clone()))
}

fn routing(world: &World, node: &Node) -> String {
    let mut found = BTreeSet::new();
    for endpoint in node.saved_assignments.iter().flat_map(|assigned| assigned.endpoints.values()) {
        for backend in endpoint.backends.iter().filter(|it| it.accepts_requests()) {
            let image = world.state().tasks.get(&backend.task).map_or("?", |task| &task.spec.container.image);
            for route in routes_to(endpoint, backend) {
                let mark = if route.is_protected() { "!" } else { "" };
                found.insert(format!("{}>{image}:{}{mark}", route.name(), route.target));
            }
        }
    }
    list(found)
}

fn secrets(world: &World) -> BTreeSet<String> {
    let files = world.nodes.iter().flat_map(Node::running).flat_map(|(_, record)| &record.spec.secrets);
    let secrets = files.filter_map(|file| world.state().secrets.get(&file.id?));
    secrets.map(|secret| String::from_utf8_lossy(secret.spec.data.reveal()).into_owned()).collect()
}

/// Every node has a backend for this route.
#[derive(Debug)]
struct StaysUp(&'static str);

impl Invariant for StaysUp {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Node(node) = *observation else { return Ok(()) };
        let is_served = routing(world, &world.nodes[node]).split(['>', ' ']).any(|name| name == self.0);
        if is_served { Ok(()) } else { Err(format!("node {node} has no backend for {}", self.0)) }
    }
}
