//! Nodes announce their shutdown, go down and return: one after another, all together, and all in quick succession.

use std::time::Duration;

use manager::services::reconcile::evacuation;
use model::{Mount, MountSource, RestartCondition, ServiceKind, ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder};
use testkit::Random;

use crate::placement::deploy;
use crate::rollout::healthcheck;
use crate::stacks::volume_mount;
use crate::world::World;
use crate::{Failure, RunConfig, Summary, converge, simulate_with};

/// How long a real node waits for its evacuation.
const EVACUATION_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the containers of a node may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Outages after which the managers have given up none, some and all of the node's tasks.
const DOWNTIMES_SECS: [u64; 3] = [2, 15, 75];

/// Runs the simulation. After each reboot, every service must regain its replicas.
///
/// # Errors
/// Returns the violated invariant or the reason for not converging, with the last events.
pub fn simulate(run: RunConfig) -> Result<Summary, Failure> {
    simulate_with(Some("shutdown"), RunConfig { nodes: run.nodes.or(Some(3)), ..run }, |world| {
        world.disable_chaos();
        world.run_until(Duration::from_secs(1));
        crate::malicious::init_swarm(world);

        let services = services(world);
        services.iter().for_each(|spec| deploy(world, spec));
        expect_replicas(world, &services)?;

        let all = Vec::from_iter((0..world.nodes.len()).rev());
        for nodes in all.chunks(1).chain([all.as_slice()]) {
            nodes.iter().for_each(|node| world.announce_shutdown(*node));
            if !evacuate(world, nodes)? {
                return Err(format!("the evacuation of nodes {nodes:?} has not ended"));
            }
            reboot(world, nodes)?;
            expect_replicas(world, &services)?;
        }

        for &node in &all {
            world.announce_shutdown(node);
            let pause = world.random.millis(10, 2000);
            world.run_until(world.now() + pause);
        }
        // This may time out, because a replacement does not start once its own node is stopping.
        evacuate(world, &all)?;
        reboot(world, &all)?;
        expect_replicas(world, &services)
    })
}

/// Generates a service that can move, three that are bound to their nodes, and one that fits on only one node.
fn services(world: &mut World) -> [ServiceSpec; 5] {
    let random = &mut world.random;
    let mut web = service("web", random);
    web.mode = ServiceMode::Replicated { replicas: random.pick(&[1, 2, 3]).unwrap_or(1) };
    web.container.healthcheck = Some(healthcheck());

    let mut db = service("db", random);
    db.container.mounts = vec![volume_mount("db")];

    let mut files = service("files", random);
    let source = MountSource::Bind {
        path: "/srv/files".into(),
        create: true,
        propagation: Default::default(),
        recursive: Default::default(),
        relabel: None,
    };
    files.container.mounts = vec![Mount { target: "/data".into(), read_only: false, source }];

    let monitor = ServiceSpec { mode: ServiceMode::Global, ..service("monitor", random) };

    let mut gateway = service("gateway", random);
    gateway.placement.constraints.extend(format!("node.id=={}", world.nodes[0].id).parse().ok());
    [web, db, files, monitor, gateway]
}

pub(crate) fn service(name: &str, random: &mut Random) -> ServiceSpec {
    let order = random.pick(&[UpdateOrder::StopFirst, UpdateOrder::StartFirst]).unwrap_or_default();
    let kind = ServiceKind::Swarm(UpdateConfig { order, ..UpdateConfig::default() });

    let mut spec = ServiceSpec { name: name.into(), kind, ..ServiceSpec::default() };
    spec.container.restart.condition = RestartCondition::Always;
    spec.container.stop_grace_period = Some(Duration::from_secs(2));
    spec
}

/// Waits for the evacuation of `nodes`, and returns whether it has ended in time.
fn evacuate(world: &mut World, nodes: &[usize]) -> Result<bool, String> {
    poll(world, EVACUATION_TIMEOUT, |world| {
        nodes.iter().all(|node| !evacuation::is_in_progress(world.state(), world.nodes[*node].id))
    })
}

/// Stops the containers of `nodes`, and powers each node off for a random time.
fn reboot(world: &mut World, nodes: &[usize]) -> Result<(), String> {
    nodes.iter().for_each(|node| world.interrupt_containers(*node));
    let has_stopped = |world: &World| nodes.iter().all(|node| world.nodes[*node].running().next().is_none());
    if !poll(world, STOP_TIMEOUT, has_stopped)? {
        return Err(format!("the containers of nodes {nodes:?} have not stopped"));
    }

    for &node in nodes {
        let downtime = Duration::from_secs(world.random.pick(&DOWNTIMES_SECS).unwrap_or_default());
        world.power_off(node, downtime);
    }
    Ok(())
}

/// Advances virtual time until `is_done`, and returns whether that happened within `timeout`.
pub(crate) fn poll(world: &mut World, timeout: Duration, is_done: impl Fn(&World) -> bool) -> Result<bool, String> {
    let deadline = world.now() + timeout;
    while world.now() < deadline {
        world.run_until(world.now() + POLL_INTERVAL);
        if let Some(violation) = world.violation() {
            return Err(violation.to_owned());
        }
        if is_done(world) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Waits until all replicas serve. Convergence alone would accept a replica that fits on no node.
pub(crate) fn expect_replicas(world: &mut World, services: &[ServiceSpec]) -> Result<(), String> {
    converge(world, |world| world.divergence().or_else(|| services.iter().find_map(|spec| shortfall(world, spec))))
}

fn shortfall(world: &World, spec: &ServiceSpec) -> Option<String> {
    let state = world.state();
    let tasks = state.service_named(&spec.name).into_iter().flat_map(|service| state.tasks_of(service.id));
    let serving = tasks.filter(|task| task.is_live() && task.status.is_serving()).count();
    let desired = spec.mode.slots().map_or(world.nodes.len(), |slots| slots as usize);
    (serving != desired).then(|| format!("service {} has {serving} of {desired} replicas", spec.name))
}
