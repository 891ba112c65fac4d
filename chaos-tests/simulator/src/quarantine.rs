//! A service is quarantined while its nodes are drained. It is then changed, quarantined again and removed.

use std::time::Duration;

use manager::state::Command;
use model::{Availability, Quarantine, ServiceId, ServiceMode};

use crate::event::Author;
use crate::placement::deploy;
use crate::shutdown::{expect_replicas, service};
use crate::world::World;
use crate::{Failure, RunConfig, Summary, converge, simulate_with};

/// Runs the simulation.
///
/// # Errors
/// Returns the violated invariant or the reason for not converging, with the last events.
pub fn simulate(run: RunConfig) -> Result<Summary, Failure> {
    simulate_with(Some("quarantine"), RunConfig { nodes: run.nodes.or(Some(3)), ..run }, |world| {
        world.disable_chaos();
        world.run_until(Duration::from_secs(1));
        crate::malicious::init_swarm(world);

        let mut web = service("web", &mut world.random);
        for replicas in [3, 4] {
            web.mode = ServiceMode::Replicated { replicas };
            deploy(world, &web);
            expect_replicas(world, std::slice::from_ref(&web))?;

            let (service, expected_version) = find_service(world)?;
            let quarantine = Some(Quarantine { build: 1, is_unpublished: false });
            world.commit(Author::Nodes, vec![Command::SetQuarantine { service, quarantine, expected_version }]);
            drain_in_turn(world);
        }

        let (service, expected_version) = find_service(world)?;
        world.commit(Author::User, vec![Command::WithdrawService { service, expected_version }]);
        converge(world, |world| find_service(world).is_ok().then(|| "the quarantined service was not removed".into()))
    })
}

fn find_service(world: &World) -> Result<(ServiceId, u64), String> {
    let service = world.state().service_named("web").ok_or("the service is gone")?;
    Ok((service.id, service.meta.version))
}

fn drain_in_turn(world: &mut World) {
    for node in Vec::from_iter(world.nodes.iter().map(|node| node.id)) {
        for availability in [Availability::Drain, Availability::Active] {
            world.set_availability(node, availability);
            world.run_until(world.now() + Duration::from_secs(5));
        }
    }
}
