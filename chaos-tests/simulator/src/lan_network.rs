//! Services on macvlan networks.

use std::time::Duration;

use manager::state::{Command, IdSource, State};
use model::{
    AttachmentSpec, Availability, IpSubnet, NetworkMode, NetworkSpec, ServiceKind, ServiceMode, ServiceSpec, TaskState,
    UpdateConfig,
};
use testkit::Random;

use crate::RunConfig;
use crate::event::Author;
use crate::rollout::converge;
use crate::world::World;

const NETWORK: &str = "lan";
const SERVICE: &str = "dns";

/// Grows and shrinks a service on a network whose settings come from the nodes.
///
/// # Errors
/// Returns the violated invariant, or what did not converge.
pub fn run(seed: u64) -> Result<(), String> {
    let mut world = start(seed, NetworkSpec { config_from: Some("site".into()), ..NetworkSpec::default() });
    let mut random = Random::new(seed);
    for _ in 0..6 {
        let replicas = random.pick(&[0, 1, 2, 5]).unwrap_or_default();
        let command = scale(world.state(), replicas);
        world.commit(Author::User, vec![command]);
        converge(&mut world, |world| divergence(world.state(), replicas))?;
    }
    Ok(())
}

/// Drains or cuts off the node of a task that has the only address of its network, several times. The network is
/// attachable, so a node keeps the address until another needs it.
///
/// # Errors
/// Returns the violated invariant, or what did not converge.
pub fn fail_over(seed: u64) -> Result<(), String> {
    let mut spec = NetworkSpec { attachable: true, ..NetworkSpec::default() };
    spec.options.insert("parent".into(), "eth0".into());
    spec.subnets.extend(IpSubnet::new([10, 7, 0, 0].into(), 24));
    spec.ipam.ranges.extend(IpSubnet::new([10, 7, 0, 16].into(), 32));
    let mut world = start(seed, spec);
    world.commit(Author::User, vec![scale(world.state(), 1)]);
    converge(&mut world, |world| divergence(world.state(), 1))?;

    let holder = |world: &World| world.state().network_named(NETWORK)?.leases.keys().next().copied();
    for _ in 0..4 {
        let index = world.nodes.iter().position(|node| Some(node.id) == holder(&world)).ok_or("no node has a lease")?;
        let node = world.nodes[index].id;
        match index {
            0 => world.set_availability(node, Availability::Drain),
            _ => world.toggle_partition(index),
        }

        converge(&mut world, |world| match holder(world) == Some(node) {
            true => Some(format!("node {node} keeps the address")),
            false => divergence(world.state(), 1),
        })?;
        world.heal();
        converge(&mut world, |world| divergence(world.state(), 1))?;
    }
    Ok(())
}

fn start(seed: u64, network: NetworkSpec) -> World {
    let mut world = World::new(RunConfig { seed, nodes: Some(3), mutant: None });
    world.disable_chaos();
    world.run_until(Duration::from_secs(1));
    crate::malicious::init_swarm(&mut world);

    let spec = Box::new(NetworkSpec { name: NETWORK.into(), driver: "macvlan".into(), ..network });
    world.commit(Author::User, vec![Command::CreateNetwork { spec, ids: IdSource::new(1) }]);
    world
}

fn scale(state: &State, replicas: u32) -> Command {
    let mut spec = Box::new(ServiceSpec {
        name: SERVICE.into(),
        kind: ServiceKind::Swarm(UpdateConfig::default()),
        mode: ServiceMode::Replicated { replicas },
        network: NetworkMode::Networks(vec![AttachmentSpec { network: NETWORK.into(), ..AttachmentSpec::default() }]),
        ..ServiceSpec::default()
    });
    spec.container.image = "app".into();

    match state.service_named(SERVICE) {
        Some(found) => Command::UpdateService { service: found.id, spec, expected_version: found.meta.version },
        None => Command::CreateService { spec, ids: IdSource::new(2) },
    }
}

/// Checks that all replicas run on nodes that know the network, and that no worker knows it without need.
fn divergence(state: &State, replicas: u32) -> Option<String> {
    let Some((network, service)) = state.network_named(NETWORK).zip(state.service_named(SERVICE)) else {
        return Some("the network or the service was rejected".into());
    };

    let running = state.tasks_of(service.id).filter(|task| task.status.state == TaskState::Running);
    let attached = running.filter_map(|task| task.node).filter(|node| network.leases.contains_key(node)).count();
    if u32::try_from(attached) != Ok(replicas) {
        return Some(format!("{attached} of {replicas} replicas run on nodes that have the network"));
    }

    let stale = network.leases.keys().find(|node| !state.may_hold_lease(network, **node))?;
    Some(format!("node {stale} keeps the network without a task"))
}
