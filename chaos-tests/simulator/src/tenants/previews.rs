//! Hostile pull requests become previews of a deployer's stack, while the leader changes.
//!
//! The deployer may change the parent, but a preview may not: nothing that `invariants.rs` observes of the parent or of
//! another stack changes. Once the previews have expired, the state has no trace of them.

use std::time::Duration;

use manager::state::{Command, State};
use model::preview::{self, PreviewSettings};
use model::{NetworkSpec, ServiceKind, UpdateConfig};
use testkit::Random;

use super::invariants::Baseline;
use super::victims::{self, HOSTS, preview_settings};
use super::{ELECTION, NEIGHBOUR, SHARED, attacks, ids, network, on, private_network, route, service, stack, submit};
use crate::shutdown::poll;
use crate::stacks::deployment;
use crate::world::World;
use crate::{Failure, RunConfig, Summary, converge, simulate_with};

const REQUESTS: u32 = 40;
/// How many requests must change the state. The invariants would also hold if the leader refused everything.
const ACCEPTED_MIN: u32 = 8;
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs the simulation.
///
/// # Errors
/// Returns the violated invariant or the reason for not converging, with the last events.
pub fn simulate(run: RunConfig) -> Result<Summary, Failure> {
    simulate_with(Some("previews"), RunConfig { nodes: run.nodes.or(Some(3)), ..run }, |world| {
        world.disable_chaos();
        world.run_until(Duration::from_secs(1));
        crate::malicious::init_swarm(world);

        victims::prepare(world)?;
        victims::release(world, "busybox:1")?;
        converge(world, World::divergence)?;

        let baseline = Baseline::of(world);
        open_pull_requests(world, &baseline)?;
        if !poll(world, REMOVAL_TIMEOUT, |world| traces(world).is_empty())? {
            return Err(format!("expired previews have left {:?}", traces(world)));
        }
        baseline.check(world)?;
        victims::release(world, "busybox:2")
    })
}

fn open_pull_requests(world: &mut World, baseline: &Baseline) -> Result<(), String> {
    let mut accepted = 0;
    for _ in 0..REQUESTS {
        let entries = world.entries();
        let command = request(&world.manager.state, &mut world.random)?;
        if let Err(refusal) = submit(world, NEIGHBOUR, command) {
            world.trace.record(world.queue.now(), format!("refused: {refusal}"));
        }
        accepted += u32::from(world.entries() > entries);

        let mut pause = world.random.millis(1, 4000);
        if world.random.chance(5) {
            world.depose_leader();
            pause += ELECTION;
        }
        world.run_until(world.now() + pause);
        baseline.check(world)?;

        if world.state().previews.len() > preview_settings().max as usize {
            return Err("the parent has more previews than it allows".into());
        }
    }

    if accepted < ACCEPTED_MIN {
        return Err(format!("only {accepted} of {REQUESTS} requests for previews were accepted"));
    }
    Ok(())
}

/// Returns the removal of a preview, or a deployment whose file names what belongs to the parent or to others.
fn request(state: &State, random: &mut Random) -> Result<Command, String> {
    let name = preview::stack_name(NEIGHBOUR, &format!("pr-{}", random.below(4)))?;
    if random.chance(10) {
        return Ok(Command::RemoveStack { stack: name, services: Vec::new() });
    }

    let own = if random.chance(30) { format!("{NEIGHBOUR}_default") } else { private_network(&name) };
    let mut web = service(&name, "web", vec![on(SHARED), on(&own)], random);
    web.kind = ServiceKind::Swarm(UpdateConfig::default());
    web.container.image = format!("busybox:{}", random.below(3));
    web.routes = vec![route(HOSTS[1])];
    if random.chance(50) {
        attacks::add_claim(&mut web, state, random);
    }

    let mut stack = stack(&name, vec![web]);
    stack.networks = vec![NetworkSpec { stack: Some(name), ..network(&own, None) }];
    stack.previews = Some(PreviewSettings { ttl: Duration::from_secs(86_400), max: 1000, ..preview_settings() });
    Ok(Command::ApplyStack(Box::new(deployment(stack, ids(random)))))
}

/// Lists the objects of previews, in the state and on the nodes.
fn traces(world: &World) -> Vec<String> {
    let state = world.state();
    let names = (state.previews.keys().chain(state.releases.keys()))
        .chain(state.services.values().map(|service| &service.spec.name))
        .chain(state.networks.values().map(|network| &network.spec.name))
        .chain(world.nodes.iter().flat_map(|node| node.containers.values()).map(|container| &container.name));
    names.filter(|name| name.contains("--preview-")).cloned().collect()
}
