//! A hostile deployer attacks an admin's stack and another deployer's, all on one shared network.
//!
//! Its random requests pass through the leader's real checks, while its grants and the leader change. Nothing that
//! `invariants.rs` observes of the other stacks may change, and they must still be able to deploy afterwards.

mod attacks;
mod invariants;
pub mod previews;
mod victims;

use std::time::Duration;

use manager::rules::admit::admit;
use manager::state::{Command, IdSource};
use manager::users::deployer::{Refusal, Scope};
use model::grants::{Grant, GrantChange, Resource};
use model::{
    AttachmentSpec, NetworkMode, NetworkSpec, RouteSpec, RouteTls, STACK_LABEL, ServiceSpec, Stack, StackMember,
};
use testkit::Random;

use self::invariants::Baseline;
use crate::event::{Author, command_label};
use crate::mutant::Mutant;
use crate::world::World;
use crate::{Failure, RunConfig, Summary, converge, simulate_with};

/// The stack of the hostile deployer.
const HOSTILE: &str = "shop";
/// The stack of an honest deployer. Its names also start with the hostile stack's prefix.
const NEIGHBOUR: &str = "shop_eu";
/// The stack that an admin deploys.
const ADMIN: &str = "wiki";
/// The network that all stacks may join.
const SHARED: &str = "front";

const REQUESTS: u32 = 100;
/// How many requests must change the state. The invariants would also hold if the leader refused everything.
const ACCEPTED_MIN: u32 = 10;
const REQUESTS_PER_GRANT: u32 = 5;
/// Longer than any simulated election.
const ELECTION: Duration = Duration::from_secs(2);

/// Runs the simulation.
///
/// # Errors
/// Returns the violated invariant or the reason for not converging, with the last events.
pub fn simulate(run: RunConfig) -> Result<Summary, Failure> {
    simulate_with(Some("tenants"), RunConfig { nodes: run.nodes.or(Some(3)), ..run }, |world| {
        world.disable_chaos();
        world.run_until(Duration::from_secs(1));
        crate::malicious::init_swarm(world);

        victims::prepare(world)?;
        victims::release(world, "busybox:1")?;
        converge(world, World::divergence)?;

        attack(world)?;
        victims::release(world, "busybox:2")
    })
}

fn attack(world: &mut World) -> Result<(), String> {
    let baseline = Baseline::of(world);
    let mut accepted = 0;

    for number in 0..REQUESTS {
        if number.is_multiple_of(REQUESTS_PER_GRANT) {
            change_hostile_grants(world)?;
        }

        let entries = world.entries();
        let command = attacks::request(&world.manager.state, &mut world.random);
        if let Err(refusal) = submit(world, HOSTILE, command) {
            world.trace.record(world.queue.now(), format!("refused: {refusal}"));
        }
        accepted += u32::from(world.entries() > entries);

        let mut pause = world.random.millis(1, 600);
        if world.random.chance(2) {
            world.depose_leader();
            pause += ELECTION;
        }
        world.run_until(world.now() + pause);
        baseline.check(world)?;
    }

    if accepted < ACCEPTED_MIN {
        return Err(format!("only {accepted} of {REQUESTS} hostile requests were accepted"));
    }
    Ok(())
}

/// Commits `command` if the deployer of `stack` may send it.
fn submit(world: &mut World, stack: &str, command: Command) -> Result<(), String> {
    let scope = Scope([stack.to_owned()].into());
    let mut commands = vec![command];
    let is_ignored = |refusal: &Refusal| matches!(world.mutant, Some(Mutant::Tenant(bug)) if bug.ignores(refusal));

    if let Err(refusal) = admit(world.state(), &scope, &mut commands, world.leader_wall_time())
        && !is_ignored(&refusal)
    {
        return Err(refusal.to_string());
    }

    if let Some(Mutant::Tenant(bug)) = world.mutant {
        bug.break_request(&mut commands);
    }

    let names = Vec::from_iter(commands.iter().map(command_label)).join(", ");
    world.trace.record(world.queue.now(), format!("admitted for the deployer of {stack}: {names}"));
    world.commit(Author::User, commands);
    Ok(())
}

/// Gives the hostile stack a random set of grants, none of which covers anything of the other stacks.
fn change_hostile_grants(world: &mut World) -> Result<(), String> {
    let mut items = vec!["port 25", "route shop.test", "subnet 10.77.0.0/16", "node engine.labels.disk==ssd"];
    items.retain(|_| world.random.chance(50));
    let network = format!("network {SHARED}");
    items.extend(world.random.chance(90).then_some(network.as_str()));

    let mut change = grants(HOSTILE, &items)?;
    change.limits.insert(Resource::Replicas, 4 + world.random.below(20));
    world.commit(Author::User, vec![Command::ChangeGrants(change)]);
    Ok(())
}

/// Returns the change that replaces the grants of `stack` with `items`.
fn grants(stack: &str, items: &[&str]) -> Result<Box<GrantChange>, String> {
    let add: Result<Vec<Grant>, _> = items.iter().map(|item| item.parse::<Grant>()).collect();
    let add = add.map_err(|error| format!("invalid grant in {items:?}: {error}"))?;
    Ok(Box::new(GrantChange { stack: stack.into(), reset: true, add, ..GrantChange::default() }))
}

fn ids(random: &mut Random) -> IdSource {
    IdSource::new(random.next_u128())
}

fn private_network(stack: &str) -> String {
    format!("{stack}_default")
}

/// Returns a stack with `services` and its private network.
fn stack(name: &str, services: Vec<ServiceSpec>) -> Stack {
    let network = NetworkSpec { stack: Some(name.into()), ..network(&private_network(name), None) };
    Stack { name: name.into(), services, networks: vec![network], ..Stack::default() }
}

fn network(name: &str, subnet: Option<&str>) -> NetworkSpec {
    let subnets = subnet.into_iter().filter_map(|text| text.parse().ok()).collect();
    NetworkSpec { name: name.into(), driver: "overlay".into(), subnets, ..NetworkSpec::default() }
}

fn service(stack: &str, key: &str, networks: Vec<AttachmentSpec>, random: &mut Random) -> ServiceSpec {
    ServiceSpec {
        stack: Some(StackMember { stack: stack.into(), key: key.into() }),
        labels: [(STACK_LABEL.to_owned(), stack.to_owned())].into(),
        network: NetworkMode::Networks(networks),
        ..crate::shutdown::service(&format!("{stack}_{key}"), random)
    }
}

fn on(network: &str) -> AttachmentSpec {
    AttachmentSpec { network: network.into(), ..AttachmentSpec::default() }
}

fn route(name: &str) -> RouteSpec {
    RouteSpec { target: 80, tls: RouteTls::Off, ..RouteSpec::named(name) }
}
