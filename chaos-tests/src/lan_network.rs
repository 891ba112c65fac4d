//! A service grows and shrinks on a network whose settings come from the nodes (ADR 102).

use std::time::Duration;

use manager::state::{Command, IdSource, State};
use model::{AttachmentSpec, NetworkMode, NetworkSpec, ServiceKind, ServiceMode, ServiceSpec, TaskState, UpdateConfig};
use testkit::Random;

use crate::RunConfig;
use crate::event::Author;
use crate::rollout::converge;
use crate::world::World;

const NETWORK: &str = "lan";
const SERVICE: &str = "dns";

/// Runs the scenario.
///
/// # Errors
/// Returns the violated invariant, or what did not converge.
pub fn run(seed: u64) -> Result<(), String> {
    let mut world = World::new(RunConfig { seed, nodes: Some(3), mutant: None });
    world.disable_chaos();
    world.run_until(Duration::from_secs(1));
    crate::malicious::init_swarm(&mut world);

    let spec = NetworkSpec {
        name: NETWORK.into(),
        driver: "macvlan".into(),
        config_from: Some("site".into()),
        ..NetworkSpec::default()
    };
    world.commit(Author::User, vec![Command::CreateNetwork { spec: Box::new(spec), ids: IdSource::new(1) }]);

    let mut random = Random::new(seed);
    for _ in 0..6 {
        let replicas = random.pick(&[0, 1, 2, 5]).unwrap_or_default();
        let command = scale(world.state(), replicas);
        world.commit(Author::User, vec![command]);
        converge(&mut world, |world| divergence(world.state(), replicas))?;
    }
    Ok(())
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
