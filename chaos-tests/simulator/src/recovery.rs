//! A web application whose releases fail and are left that way. Nodes are then drained and lost, containers are stopped
//! from outside, and old backups are restored. No operator acts until the application has recovered.

use std::collections::BTreeMap;
use std::time::Duration;

use manager::state::{Command, IdSource, State};
use model::{
    AttachmentSpec, Availability, Dependency, DependencyCondition, FailureAction, GroupMember, MemberRole, NetworkMode,
    NetworkSpec, ProbeKind, ProbeSpec, ProbeTest, RestartCondition, RouteSpec, RouteTls, ServiceKind, ServiceMode,
    ServiceSpec, Stack, StackMember, UpdateConfig, UpdateOrder,
};
use testkit::Random;

use crate::event::Author;
use crate::rollout::healthcheck;
use crate::stacks::{Behaviour, IDLE_LABEL, deployment, volume_mount};
use crate::world::World;
use crate::world::invariants::self_healing;
use crate::{Failure, RunConfig, Summary, converge, run_phases, simulate_with};

const STACK: &str = "app";
const NETWORK: &str = "app_default";
/// The number of releases and faults in a run.
const STEPS: u16 = 8;
/// An outage after which the managers have given up the tasks that use the node's volumes.
const LONG_OUTAGE: Duration = Duration::from_secs(75);

/// Runs the simulation. After the application has recovered, a correct release must succeed.
///
/// # Errors
/// Returns the violated invariant or the reason for not converging, with the last events.
pub fn simulate(run: RunConfig) -> Result<Summary, Failure> {
    simulate_stack("recovery", run, application)
}

/// Like [`simulate`], with init steps, sidecars and probes.
///
/// # Errors
/// Returns the violated invariant or the reason for not converging, with the last events.
pub fn simulate_groups(run: RunConfig) -> Result<Summary, Failure> {
    simulate_stack("groups", run, |random| {
        let mut stack = application(random);
        stack.services.iter_mut().for_each(|service| add_group(service, random));
        stack.services.iter_mut().filter(|service| ["web", "worker"].contains(&service.key())).for_each(add_probes);
        stack
    })
}

/// Runs `scenario` on a swarm in which the generated stack has converged.
fn with_deployed_stack(
    name: &'static str,
    run: RunConfig,
    generate: fn(&mut Random) -> Stack,
    scenario: fn(&mut World, Stack) -> Result<(), String>,
) -> Result<Summary, Failure> {
    simulate_with(Some(name), RunConfig { nodes: run.nodes.or(Some(3)), ..run }, |world| {
        world.disable_chaos();
        world.run_until(Duration::from_secs(1));
        crate::malicious::init_swarm(world);

        let stack = generate(&mut world.random);
        deploy(world, stack.clone());
        converge(world, World::divergence)?;
        scenario(world, stack)
    })
}

fn simulate_stack(name: &'static str, run: RunConfig, generate: fn(&mut Random) -> Stack) -> Result<Summary, Failure> {
    with_deployed_stack(name, run, generate, |world, stack| {
        let mut backup = world.state().clone();
        for number in 1..=STEPS {
            if number == 1 || world.random.chance(25) {
                let release = random_release(&stack, number, &mut world.random);
                deploy(world, release);
            } else {
                disturb(world, &mut backup);
            }

            if world.random.chance(20) {
                world.enable_faults();
            }
            let pause = world.random.millis(200, 20_000);
            world.run_until(world.now() + pause);
            world.disable_chaos();
        }

        world.end_faults();
        if let Some(lost) = random_worker(world).filter(|_| world.random.chance(30)) {
            world.toggle_partition(lost);
        }
        converge(world, self_healing::outage)?;

        world.heal();
        converge(world, self_healing::outage)?;
        deploy(world, release(&stack, STEPS + 1));
        run_phases(world)
    })
}

/// Generates a database, a migration, a routed web service that waits for it, and workers.
fn application(random: &mut Random) -> Stack {
    let is_auto = random.chance(50);
    let service = |key: &str, random: &mut Random| service(key, is_auto, random);

    let mut db = service("db", random);
    db.container.mounts = vec![volume_mount("app_db")];

    let mut migrate = service("migrate", random);
    migrate.mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    migrate.container.command = Some(Behaviour::Finishes.command());
    migrate.container.healthcheck = None;
    migrate.container.restart.condition = RestartCondition::No;

    let mut web = service("web", random);
    let condition = DependencyCondition::ServiceCompletedSuccessfully;
    let replicas = random.pick(&[1, 2, 4]).unwrap_or(1);
    web.mode = ServiceMode::Replicated { replicas };
    web.min_available = (replicas > 1 && random.chance(35)).then_some(replicas / 2);
    web.depends_on = BTreeMap::from([("migrate".into(), Dependency::new(condition))]);
    web.routes = vec![RouteSpec { host: "app.test".into(), target: 80, tls: RouteTls::Off, ..RouteSpec::default() }];

    let mut worker = service("worker", random);
    if random.chance(50) {
        worker.mode = ServiceMode::Global;
    } else {
        worker.mode = ServiceMode::Replicated { replicas: 2 };
        worker.container.mounts = vec![volume_mount("app_worker_{{.Task.Slot}}")];
    }

    let networks = vec![NetworkSpec { name: NETWORK.into(), stack: Some(STACK.into()), ..NetworkSpec::default() }];
    Stack { name: STACK.into(), services: vec![db, migrate, web, worker], networks, ..Stack::default() }
}

/// Generates a service. If `is_auto`, it declares no failure action.
fn service(key: &str, is_auto: bool, random: &mut Random) -> ServiceSpec {
    let actions = [FailureAction::Auto, FailureAction::Pause, FailureAction::Rollback, FailureAction::Continue];
    let update = UpdateConfig {
        order: random.pick(&[UpdateOrder::StopFirst, UpdateOrder::StartFirst]).unwrap_or_default(),
        failure_action: random.pick(&actions).filter(|_| !is_auto).unwrap_or(FailureAction::Auto),
        parallelism: 1 + u32::from(random.chance(25)),
        monitor: Duration::from_secs(1),
        progress_deadline: Duration::from_secs(30),
        ..UpdateConfig::default()
    };
    let mut spec = ServiceSpec {
        name: format!("{STACK}_{key}"),
        stack: Some(StackMember { stack: STACK.into(), key: key.into() }),
        network: NetworkMode::Networks(vec![AttachmentSpec { network: NETWORK.into(), ..AttachmentSpec::default() }]),
        kind: ServiceKind::Swarm(update),
        rollback: Some(UpdateConfig { failure_action: FailureAction::Pause, ..update }),
        ..ServiceSpec::default()
    };

    spec.container.image = "image:0".into();
    spec.container.healthcheck = Some(healthcheck());
    spec.container.restart.condition = RestartCondition::Always;
    spec.container.stop_grace_period = Some(Duration::from_secs(4));
    spec
}

/// Gives a service an init step and sidecars. The sidecars mount its volumes, and so does either the main container or
/// the init step.
fn add_group(service: &mut ServiceSpec, random: &mut Random) {
    let [mut init, mut proxy, shipper] = ["init", "proxy", "shipper"].map(|name| {
        let mut member = GroupMember { name: format!("{}-{name}", service.key()), ..GroupMember::default() };
        member.container.image.clone_from(&service.container.image);
        member.container.mounts.clone_from(&service.container.mounts);
        member.container.stop_grace_period = Some(Duration::from_secs(1));
        member
    });

    init.role = MemberRole::InitStep;
    init.container.command = Some(Behaviour::Finishes.command());
    proxy.is_health_awaited = random.chance(50);
    proxy.container.healthcheck = proxy.is_health_awaited.then(healthcheck);

    if proxy.is_health_awaited {
        service.group.stops_together = true;
        service.container.pre_stop = vec![model::Hook { command: vec!["hook".into()], ..model::Hook::default() }];
    }

    service.group.before = vec![init, proxy];
    service.group.after.extend(random.chance(50).then_some(shipper));
    if random.chance(50) {
        service.container.mounts.clear();
    } else {
        service.group.before[0].container.mounts.clear();
    }
}

/// Overrides the health check with probes of the same timing. Faults then make a task unready instead of unhealthy.
fn add_probes(service: &mut ServiceSpec) {
    let interval = Duration::from_secs(2);
    let probe =
        |initial_delay, retries| ProbeSpec { initial_delay, interval, retries, ..ProbeSpec::new(ProbeTest::Tcp(80)) };

    service.container.probes.insert(ProbeKind::Readiness, probe(interval, 2));
    service.container.probes.insert(ProbeKind::Liveness, probe(interval * 2, 1));
}

/// Returns a correct release, which has new images and listens on a new port.
fn release(stack: &Stack, number: u16) -> Stack {
    let mut next = stack.clone();
    for service in &mut next.services {
        service.containers_mut().for_each(|container| container.image = format!("image:{number}"));
        service.routes.iter_mut().for_each(|route| route.target += number);
    }
    next
}

/// Returns a release in which each service may crash, stay unhealthy or fit on no node. It may stop the web service.
fn random_release(stack: &Stack, number: u16, random: &mut Random) -> Stack {
    let mut next = release(stack, number);
    for service in &mut next.services {
        match random.below(9) {
            0 if !service.mode.is_job() => service.container.command = Some(Behaviour::Unhealthy.command()),
            0 | 1 => service.container.command = Some(Behaviour::Fails.command()),
            2 if !service.mode.is_global() => service.placement.constraints.extend("node.labels.typo==1".parse().ok()),
            3 if !service.routes.is_empty() => service.mode = ServiceMode::Replicated { replicas: 0 },
            4 if !service.group.is_empty() && !service.mode.is_job() => {
                let member = usize::from(random.chance(50));
                let container = &mut service.group.before[member].container;
                container.command = Some(Behaviour::Fails.command());
                // Without a check, a run that outlasts the monitoring period would prove the release.
                container.healthcheck = Some(healthcheck());
            }
            5 if !service.mode.is_job() => {
                service.container.command = Some(Behaviour::Fails.command());
                service.container.labels.insert(IDLE_LABEL.into(), String::new());
            }
            _ => {}
        }
    }
    next
}

fn deploy(world: &mut World, stack: Stack) {
    let apply = deployment(stack, IdSource::new(world.random.next_u128()));
    world.commit(Author::User, vec![Command::ApplyStack(Box::new(apply))]);
}

/// Picks a node other than the first, which stays active so that tasks without volumes always fit somewhere.
fn random_worker(world: &mut World) -> Option<usize> {
    world.random.pick(&Vec::from_iter(1..world.nodes.len()))
}

fn disturb(world: &mut World, backup: &mut State) {
    let node = world.random.below(world.nodes.len() as u64) as usize;
    match (world.random.below(12), random_worker(world)) {
        (0 | 1, Some(worker)) => world.set_availability(world.nodes[worker].id, Availability::Drain),
        (2, _) => world.toggle_partition(node),
        (3, _) => {
            world.toggle_partition(node);
            world.run_until(world.now() + LONG_OUTAGE);
            world.toggle_partition(node);
        }
        (4 | 5, _) => world.fail_health_checks(Duration::from_secs(6)),
        (6, _) => *backup = world.state().clone(),
        (7 | 8, _) => world.restore(backup),
        (9, _) => world.move_random_volume(),
        _ => world.end_from_outside(node),
    }
}
