//! The random simulation with a service that has canary releases. Users deploy good and bad versions, scale, promote
//! and roll back at any time, while the nodes report requests.

use std::time::Duration;

use manager::nodes::worker_input::CanaryLedger;
use manager::state::{Command, IdSource};
use model::proxy::{CanaryStats, RequestCounts};
use model::{
    AttachmentSpec, CanaryConfig, CanaryPhase, NetworkMode, NetworkSpec, Promotion, RestartCondition, RouteSpec,
    RouteTls, Service, ServiceKind, ServiceMode, ServiceSpec, Stack, StackMember, UpdateConfig, UpdateOrder,
    UpdateState,
};
use testkit::Random;

use crate::event::Author;
use crate::stacks::{Behaviour, deployment};
use crate::world::World;
use crate::{CHAOS_DURATION, Failure, RunConfig, Summary, converge, run_phases, simulate_with};

const STACK: &str = "canary";
const NAME: &str = "canary_web";
const NETWORK: &str = "canary_default";
/// The images of versions that answer every request, that answer with errors, and that get no requests.
const GOOD: &str = "image:good";
const BAD: &str = "image:bad";
const IDLE: &str = "image:idle";
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the simulation. After the faults are healed, the last release must end or wait for a user.
///
/// # Errors
/// Returns the violated invariant or the reason for not converging, with the last events.
pub fn simulate(run: RunConfig) -> Result<Summary, Failure> {
    simulate_with(Some("canary"), run, |world| {
        create(world);
        let mut ledger = CanaryLedger::default();
        while world.now() < CHAOS_DURATION * 2 && world.violation().is_none() {
            world.run_until(world.now() + REPORT_INTERVAL);
            if world.random.chance(5) {
                ledger = CanaryLedger::default();
            }
            report_requests(world, &mut ledger);
            user_action(world);
        }

        world.heal();
        converge(world, divergence)?;
        release_good_version(world)?;
        run_phases(world)
    })
}

fn create(world: &mut World) {
    let networks = vec![NetworkSpec { name: NETWORK.into(), stack: Some(STACK.into()), ..NetworkSpec::default() }];
    let services = vec![version(GOOD, Behaviour::Serves, &mut world.random)];
    let stack = Stack { name: STACK.into(), services, networks, ..Stack::default() };
    let apply = deployment(stack, IdSource::new(world.random.next_u128()));
    world.commit(Author::User, vec![Command::ApplyStack(Box::new(apply))]);
}

/// Deploys and promotes a new version, which must work whatever the earlier releases have left behind.
fn release_good_version(world: &mut World) -> Result<(), String> {
    let mut waiting = deploy_good_version(world, "image:next")?;
    // A canary is skipped if no stable task is ready. The next release then has ready ones.
    if waiting.update.as_ref().is_some_and(|update| update.state == UpdateState::Completed) {
        waiting = deploy_good_version(world, "image:last")?;
    }

    if !awaits_user(&waiting) {
        return Err(format!("a good version cannot be promoted: {:?}", waiting.update));
    }
    let promote = Command::PromoteService { service: waiting.id, expected_version: waiting.meta.version };
    world.commit(Author::User, vec![promote]);
    Ok(())
}

/// Returns the service once its release of `image` has ended or waits for a user.
fn deploy_good_version(world: &mut World, image: &str) -> Result<Service, String> {
    let current = |world: &World| world.state().service_named(NAME).cloned().ok_or("the service was not created");
    let Service { id: service, meta, .. } = current(world)?;
    let spec = Box::new(version(image, Behaviour::Serves, &mut world.random));
    world.commit(Author::User, vec![Command::UpdateService { service, spec, expected_version: meta.version }]);

    converge(world, divergence)?;
    Ok(current(world)?)
}

fn version(image: &str, behaviour: Behaviour, random: &mut Random) -> ServiceSpec {
    let (weight, promote) = if random.chance(25) { (0, Promotion::Manual) } else { (75, Promotion::Auto) };
    let steps = "25/75".parse().ok().filter(|_| weight > 0 && random.chance(50));
    let duration = Some(Duration::from_secs(3));
    let start_timeout = Duration::from_secs(20);
    let canary = Some(CanaryConfig { weight, steps, promote, duration, start_timeout, ..CanaryConfig::default() });
    let rollback = UpdateConfig { order: UpdateOrder::StartFirst, monitor: REPORT_INTERVAL, ..UpdateConfig::default() };
    let mut spec = ServiceSpec {
        name: NAME.into(),
        stack: Some(StackMember { stack: STACK.into(), key: "web".into() }),
        mode: ServiceMode::Replicated { replicas: 2 },
        network: NetworkMode::Networks(vec![AttachmentSpec { network: NETWORK.into(), ..AttachmentSpec::default() }]),
        routes: vec![RouteSpec { host: "canary.test".into(), target: 80, tls: RouteTls::Off, ..RouteSpec::default() }],
        kind: ServiceKind::Swarm(UpdateConfig { canary, ..rollback }),
        rollback: Some(rollback),
        force_update: random.below(3),
        ..ServiceSpec::default()
    };

    (spec.container.image, spec.container.command) = (image.into(), Some(behaviour.command()));
    spec.container.restart.condition = RestartCondition::Always;
    spec
}

/// Reports counts that grow with the time.
fn report_requests(world: &mut World, ledger: &mut CanaryLedger) -> Option<()> {
    let state = world.state();
    let now = world.now();
    let service = state.service_named(NAME).filter(|service| service.spec.container.image != IDLE)?;
    let counts = |class: usize| {
        let mut counts = RequestCounts::default();
        (counts.responses[class], counts.latencies[0]) = (now.as_secs() * 10, now.as_secs() * 10);
        counts
    };

    let canary = counts(if service.spec.container.image == BAD { 4 } else { 1 });
    let stats =
        CanaryStats { service: service.id, release: service.traffic_split()?.release, stable: counts(1), canary };
    let command = state.nodes.keys().filter_map(|node| ledger.record(state, *node, &stats, now)).last()?;
    world.commit(Author::User, vec![command]);
    Some(())
}

fn user_action(world: &mut World) {
    let Some(current) = world.state().service_named(NAME).cloned() else { return };
    let service = current.id;
    let expected_version = current.meta.version;
    let random = &mut world.random;
    let update = |spec| Command::UpdateService { service, spec: Box::new(spec), expected_version };
    let command = match random.below(50) {
        0 | 1 => update(version(GOOD, Behaviour::Serves, random)),
        2 => update(version(BAD, Behaviour::Serves, random)),
        3 => update(version(IDLE, Behaviour::Serves, random)),
        4 => update(version(GOOD, Behaviour::Fails, random)),
        5..8 => update(ServiceSpec {
            mode: ServiceMode::Replicated { replicas: 1 + random.below(3) as u32 },
            ..current.spec
        }),
        8 if current.unfinished_canary().is_some() => {
            Command::RollbackService { service, failed: None, expected_version }
        }
        9..20 if awaits_user(&current) => Command::PromoteService { service, expected_version },
        _ => return,
    };
    world.commit(Author::User, vec![command]);
}

fn awaits_user(service: &Service) -> bool {
    service.canary().is_some_and(|canary| matches!(canary.phase, CanaryPhase::Waiting | CanaryPhase::Inconclusive))
}

fn divergence(world: &World) -> Option<String> {
    let service = world.state().service_named(NAME)?;
    if let Some(update) = service.update.as_ref().filter(|it| it.state.is_in_progress() && !awaits_user(service)) {
        return Some(format!("the release has not ended: {}; {}", update.message, world.describe_tasks(service)));
    }
    let mut canaries = world.state().tasks_of(service.id).filter(|task| task.is_canary() && task.is_live());
    let left = canaries.next().filter(|_| service.unfinished_canary().is_none())?;
    Some(format!("{} outlives its release", left.name))
}
